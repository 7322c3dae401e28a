//! Resolves this member's ID. A name has its [first ID](lessor_raft::member_id) until that ID is retired. A replacement
//! ID is kept in a file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use lessor::driver::DriverError;
use lessor::{LogIndex, MemberId};
use lessor_raft::internal::{Advice, Diagnosis, Recovery};
use lessor_raft::{OpenError, RaftError, Refusal, RefusalKind, Roster, is_replacement_id};
use tracing::{info, warn};

use crate::config::Config;
use crate::data_dir::{JOINING, STORE};
use crate::{Failure, remedy};

/// The file with a replacement ID. Format 1 is one line: `1`, the ID and the name, with spaces between them.
const FILE: &str = "member-id";
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The peers' responses, keyed by each peer's first ID.
type Replies = BTreeMap<MemberId, io::Result<Roster>>;

/// Replaces the IDs in the configuration, which come from names, by the actual ones.
pub(crate) async fn resolve(config: &mut Config) -> Result<(), Failure> {
    let first = config.raft.member;
    let id = if config.data_dir.has(STORE)? {
        if config.data_dir.has(JOINING)? && config.raft.members.len() > 1 {
            config.raft.joins = true;
            let replies = ask_others(config).await;
            use_actual_ids(config, &replies);
        }
        config.data_dir.read(FILE)?.map_or(Ok(first), |text| stored_id(config, &text))?
    } else {
        let id = discover(config).await?;
        // It is durable before the store exists, and without a store it does not count.
        let text = (id != first).then(|| format!("1 {id} {}\n", config.own.name));
        config.data_dir.set(FILE, text.as_deref())?;
        config.data_dir.set(JOINING, config.raft.joins.then_some(""))?;
        id
    };
    if id != first {
        let address = config.raft.members.remove(&first).expect("the list has this member");
        config.raft.members.insert(id, address);
        config.raft.joins |= config.raft.members.len() > 1;
        config.raft.member = id;
        config.node.member = id;
        config.own.id = id.0;
    }
    Ok(())
}

/// Returns the failure with its advice, if the store does not open because the file with its ID is lost, corrupt,
/// or left over from an earlier store.
#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
pub(crate) fn explain(config: &Config, error: &OpenError) -> Option<Failure> {
    let (OpenError::Log { error: cause, .. } | OpenError::Engine(DriverError::Log(cause))) = error
    else {
        return None;
    };
    let cause: &RaftError = cause.downcast_ref()?;
    let diagnosis = Diagnosis::new(Diagnosis::from(cause).condition()).in_file(&config.raft.path);
    let diagnosis = match cause {
        RaftError::WrongMember { stored, .. } if is_replacement_id(*stored) => {
            let line = format!("1 {stored} {}", config.own.name);
            let advice = Advice::WriteLine(config.directory().join(FILE), line);
            diagnosis.advise_after("if --name and --data-dir are right,", advice)
        }
        RaftError::NotEmpty if config.raft.joins => {
            let how = "a restored member needs --initial-cluster-state=new, and only the store in its data directory";
            diagnosis.advise(Advice::Reconfigure(how.into()))
        }
        _ => return None,
    };
    Some(Failure::new(&diagnosis, &config.raft.path))
}

/// Fails if a majority of the members have another token. If this member's store has served with its token, their names
/// lead to another cluster instead.
pub(crate) async fn check_token(config: &Config, roster: &Roster) -> Result<(), Failure> {
    if config.is_token_confirmed && roster.committed.0 > 1 {
        return Ok(());
    }
    let raft = &config.raft;
    let voters = roster.members.iter().filter(|entry| entry.votes);
    let mut addresses =
        Vec::from_iter(voters.map(|it| it.address.as_ref().or(raft.members.get(&it.member))));
    if addresses.is_empty() {
        addresses.extend(raft.members.values().map(Some));
    }
    // A peer checks the token before the member ID.
    let ask = async |address: &String| config.admin(MemberId(0), address).status().await;
    let asked = join_all(addresses.iter().flatten().map(|address| ask(address))).await;
    let refusals =
        Vec::from_iter(asked.iter().filter_map(|result| other_token(result.as_ref().err()?)));
    if 2 * refusals.len() > addresses.len() {
        Err(wrong_token(config, refusals[0]))
    } else {
        Ok(())
    }
}

/// Fails if this founder can never bootstrap, because at least half of the founders' addresses belong to a cluster without
/// its ID, or with another store under it. An emptied member takes a founder's ID if no peer responds at its start. Raft
/// cannot tell it so once all other founders have been replaced, since they refuse a handshake for their first IDs.
pub(crate) async fn check_founder(config: &Config, mut own: Roster) -> Result<(), Failure> {
    let id = config.raft.member;
    // This founder has met none of the others, so its group so far is itself.
    own.members.retain(|entry| entry.member == id);
    let excludes = |roster: &&Roster| match roster.get(id) {
        Some(entry) => entry.has_store && roster.is_other_group(&own),
        None => !roster.members.is_empty(),
    };
    let replies = ask_others(config).await;
    if 2 * replies.values().flatten().filter(excludes).count() < config.raft.members.len() {
        return Ok(());
    }
    let diagnosis = Diagnosis::new(format!(
        "member {:?} has an empty store with the ID {id}, but its peers run a cluster without that store",
        config.own.name
    ));
    Err(Failure::new(&diagnosis.advise(Advice::ReplaceEmpty), &config.raft.path))
}

/// Finds the ID for this member, whose data directory is empty, by asking its peers.
async fn discover(config: &mut Config) -> Result<MemberId, Failure> {
    let raft = &config.raft;
    let first = raft.member;
    let address = raft.members[&raft.member].clone();
    let mut has_warned = false;
    let (roster, replies) = loop {
        let replies = ask_others(config).await;
        if let Some(roster) = newest(&replies) {
            break (roster.clone(), replies);
        }
        let errors = Vec::from_iter(replies.values().filter_map(|reply| reply.as_ref().err()));
        if !raft.joins || replies.is_empty() {
            return Ok(first);
        }
        if let Some(refusal) = errors.iter().find_map(|error| other_token(error)) {
            return Err(wrong_token(config, refusal));
        }
        if !std::mem::replace(&mut has_warned, true) {
            let errors = Vec::from_iter(errors.iter().map(ToString::to_string)).join("; ");
            warn!(errors, "no member of --initial-cluster responds; waiting for one");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    };
    let id = choose(&roster, first, &address).map_err(|lost| {
        let name = &config.own.name;
        let condition = format!(
            "member {name:?} (ID {lost}, in hexadecimal {:x}) has lost its store, and must not vote again",
            lost.0
        );
        let mut diagnosis = Diagnosis::new(condition).advise(Advice::ReplaceEmpty);
        if replies.values().flatten().all(|roster| roster.committed.0 <= 1) {
            let lead = "If `lessor-raft status` shows the last index 1 at all other members, the cluster has no data, and can";
            diagnosis = diagnosis.advise_after(lead, Advice::StartOver);
        }
        Failure::new(&diagnosis, &config.raft.path)
    })?;
    // The cluster runs without this member, so the member must not bootstrap it, whatever --initial-cluster-state says.
    if roster.get(id).is_none() {
        config.raft.joins = true;
        info!(id = id.0, "not a member of the running cluster; waiting for `member add`");
    }
    // A founder keeps its list, from which the cluster's ID is derived. Its peers' replacements dial it.
    if config.raft.joins || id != first {
        use_actual_ids(config, &replies);
    }
    Ok(id)
}

async fn ask_others(config: &Config) -> Replies {
    let ask = async |address: &str| {
        let admin = config.admin(MemberId(0), address);
        admin.within(ASK_TIMEOUT, admin.roster()).await
    };
    let mut others = config.raft.members.clone();
    others.remove(&config.raft.member);
    let replies = join_all(others.values().map(|address| ask(address))).await;
    others.into_keys().zip(replies).collect()
}

fn newest(replies: &Replies) -> Option<&Roster> {
    Roster::prevailing(replies.values().flatten())
}

/// Puts the peers' replacement IDs into the configuration. A peer that has been replaced refuses a connection to its
/// first ID.
fn use_actual_ids(config: &mut Config, replies: &Replies) {
    let (Some(roster), members) = (newest(replies), &mut config.raft.members) else { return };
    for (first, reply) in replies.iter().filter(|(first, _)| roster.get(**first).is_none()) {
        let listed = roster.at(&members[first]).map(|entry| entry.member);
        // A cluster that has just been recovered lists no addresses yet.
        let actual = listed.or(reply
            .as_ref()
            .ok()
            .filter(|own| !own.is_other_group(roster))
            .map(|own| own.member));
        if let Some(id) = actual.filter(|id| is_replacement_id(*id))
            && let Some(address) = members.remove(first)
        {
            members.insert(id, address);
        }
    }
}

/// Returns the ID for an empty store. The error is the ID of a member that has lost its store.
fn choose(roster: &Roster, first: MemberId, address: &str) -> Result<MemberId, MemberId> {
    let added = || roster.at(address).filter(|entry| is_replacement_id(entry.member));
    match roster.get(first).or_else(added) {
        Some(entry) if entry.has_store => Err(entry.member),
        Some(entry) => Ok(entry.member),
        None if roster.retired.contains(&first) => Ok(roster.replacement_id(address)),
        None => Ok(first),
    }
}

fn other_token(error: &io::Error) -> Option<&Refusal> {
    Refusal::of(error).filter(|refusal| refusal.kind() == RefusalKind::OtherGroup)
}

fn wrong_token(config: &Config, refusal: &Refusal) -> Failure {
    let diagnosis =
        Diagnosis::new(format!("the cluster has another token, and its members reply: {refusal}"));
    Failure::flags(Failure::new(&diagnosis.advise(Advice::SetToken), &config.raft.path))
}

fn parse(text: &str, name: &str, file: &Path) -> Result<MemberId, Diagnosis> {
    let delete = Advice::Delete(file.to_owned());
    let fields = text.strip_prefix("1 ").and_then(|rest| rest.strip_suffix('\n')?.split_once(' '));
    match fields.and_then(|(id, stored)| Some((id.parse().ok()?, stored))) {
        Some((id, stored)) if stored == name => Ok(MemberId(id)),
        Some((_, stored)) => {
            Err(Diagnosis::new(format!("the store is that of {stored:?}, not {name:?}"))
                .advise(Advice::Reconfigure("check --name and --data-dir".into()))
                .advise_after("If they are right,", delete))
        }
        None => Err(Diagnosis::new("expected `1 ID NAME`")
            .advise_after("if it has a later format,", Advice::Upgrade)
            .advise_after("Otherwise the next start gives its content, once you", delete)),
    }
}

/// Returns the ID in the file, unless it is corrupt. A recovery would adopt a corrupt ID, and new members would not find this
/// one under it. A store that has already adopted such an ID keeps it.
fn stored_id(config: &Config, text: &str) -> Result<MemberId, Failure> {
    let file = config.directory().join(FILE);
    let in_file = |it: Diagnosis| Failure::new(&it.in_file(&file), &config.raft.path);
    let id = parse(text, &config.own.name, &file).map_err(in_file)?;
    if is_replacement_id(id) {
        return Ok(id);
    }
    let recovery = Recovery { files: config.platform.files(), ..Recovery::new(LogIndex(0)) };
    match recovery.inspect(&config.raft.path) {
        Ok((_, Some(log))) if log.member == id => Ok(id),
        // A salvage expects damage, and needs no ID from the file.
        Err(error) if !config.salvages => Err(remedy::of_open(&error, config)),
        Ok(_) | Err(_) => Err(in_file(
            Diagnosis::new(format!("the file is corrupt, because {id} is no replacement ID"))
                .advise_after(
                    "the next start gives its content, once you",
                    Advice::Delete(file.clone()),
                ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_format_1_is_read() {
        let text = include_str!("../tests/fixtures/member-id-1");
        let parse = |text, name| parse(text, name, FILE.as_ref());
        assert_eq!(parse(text, "lessor 1").unwrap(), MemberId(4_611_686_018_427_387_911));
        assert!(parse(text, "lessor").unwrap_err().condition().contains("\"lessor 1\""));
        assert_eq!(parse("2 7 a\n", "a").unwrap_err().advice()[0], Advice::Upgrade);
    }
}
