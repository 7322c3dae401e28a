//! Administers a group of `lessor-raft`: its members over the peer port, and the stores of stopped ones.

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::Parser;
use lessor::LogIndex;
use lessor_raft::AdminError;
use lessor_raft::internal::Recovery;

use self::args::{Cli, Command, MemberCommand};
use self::group::Group;

mod args;
mod group;
mod names;
mod report;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    run(Cli::parse().command).await.unwrap_or_else(|Failure { code, message }| {
        eprintln!("lessor-raft: {message}");
        ExitCode::from(code)
    })
}

async fn run(command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Status { store: Some(store), json, .. } => {
            let (applied, log) =
                Recovery::new(LogIndex(0)).inspect(&store).map_err(Failure::input)?;
            if json {
                println!("{:#}", report::exact(report::store_as_json(applied, log.as_ref())));
            } else {
                println!("{}: {}", store.display(), report::store_as_text(applied, log.as_ref()));
            }
        }
        Command::Status { group, json, store: None } => {
            let found = Group::new(group).await?.statuses().await;
            if json {
                println!("{:#}", report::exact(report::as_json(&found)));
            } else {
                print!("{}", report::as_table(&found));
            }
            if report::leader(&found).is_none() || found.iter().any(|(.., status)| status.is_err())
            {
                return Ok(ExitCode::FAILURE);
            }
        }
        Command::Member(MemberCommand::Add { member, leader }) => {
            let group = Group::new(leader.group).await?;
            let id = group.names.id(&member);
            let advice = format!(
                "member {id} may be a learner now: check that it runs, then repeat this or remove it"
            );
            within(leader.timeout, &advice, group.add(id)).await?;
            println!("member {id} votes");
        }
        Command::Member(MemberCommand::Remove { member, leader }) => {
            let group = Group::new(leader.group).await?;
            let id = group.names.id(&member);
            if within(leader.timeout, SEE_STATUS, group.remove(id)).await? {
                println!("member {id} is removed; stop it and delete its store");
            } else {
                group.names.check_removed(&member).map_err(Failure::input)?;
                println!("member {id} was removed already");
            }
        }
        Command::Transfer { to, leader } => {
            let group = Group::new(leader.group).await?;
            let to = to.map(|member| group.names.id(&member));
            let successor = within(leader.timeout, SEE_STATUS, group.transfer(to)).await?;
            println!("member {successor} leads");
        }
        Command::Backup { file, from, leader } => {
            let group = Group::new(leader.group).await?;
            let from = match from {
                Some(member) => group.names.id(&member),
                None => within(leader.timeout, SEE_STATUS, group.leader()).await?,
            };
            let index = group.member(from)?.backup(&file).await.map_err(|error| {
                if let AdminError::Backup(_) = error {
                    Failure::input(error)
                } else {
                    Failure::group(error)
                }
            })?;
            println!("{}: backup of member {from} at index {}", file.display(), index.0);
        }
        Command::Restore { backup, store, min_index } => {
            let index = lessor_raft::restore(backup, &store, or_now(min_index)?, |store| store)
                .map_err(Failure::input)?;
            println!(
                "{}: restored at index {}; restore the same backup at every member, or start one alone and add the others",
                store.display(),
                index.0
            );
            println!("{WAIT_FOR_HOLDERS}");
        }
        Command::Resume { store, after_rehearsal } => {
            let resumed = Recovery::new(LogIndex(0)).resume(&store, after_rehearsal);
            if resumed.map_err(Failure::input)? {
                remove_server_marker(&store)?;
                println!("{}: resumed; start the member", store.display());
            } else {
                println!("{}: not barred, so nothing was changed", store.display());
            }
        }
        Command::Compact { store } => {
            let bytes = || store.metadata().map_or(0, |metadata| metadata.len());
            let before = bytes();
            lessor_raft::compact(&store).map_err(Failure::input)?;
            println!("{}: {before} bytes before, {} now", store.display(), bytes());
        }
        Command::Leave { store, min_index, salvage } => {
            let recovery = Recovery { salvages: salvage, ..Recovery::new(or_now(min_index)?) };
            let left = recovery.leave(&store, |store| store).map_err(Failure::input)?;
            if salvage {
                println!("{}: {left}", store.display());
            }
            println!("{WAIT_FOR_HOLDERS}");
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Deletes the empty file `removed` beside the store, with which lessor-server tells a service manager not to start it.
fn remove_server_marker(store: &Path) -> Result<(), Failure> {
    let marker = store.with_file_name("removed");
    let remove = || {
        let is_marker =
            store.ends_with("lessor.redb") && marker.try_exists()? && marker.metadata()?.len() == 0;
        if is_marker { std::fs::remove_file(&marker) } else { Ok(()) }
    };
    remove().map_err(|error| {
        Failure::input(format!(
            "resumed, but cannot delete {}: {error}; delete it, and start the member",
            marker.display()
        ))
    })
}

fn or_now(min_index: Option<u64>) -> Result<LogIndex, Failure> {
    let now = || SystemTime::UNIX_EPOCH.elapsed().ok()?.as_micros().try_into().ok();
    let index = min_index.or_else(now).map(LogIndex);
    index.ok_or_else(|| Failure::input("the system clock is wrong; give --min-index"))
}

const WAIT_FOR_HOLDERS: &str = "the first start waits for the holders of lost locks, by default for over a minute, \
    and no old lease can be renewed (docs/operate/recovery.md#lock-holders)";
const SEE_STATUS: &str = "see `lessor-raft status`, then repeat this";

async fn within<T>(
    seconds: u32,
    advice: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let result = tokio::time::timeout(Duration::from_secs(seconds.into()), work).await;
    result.map_err(|_| Failure::group(format!("timed out after {seconds} s; {advice}")))?
}

struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    fn group(message: impl Display) -> Self {
        Self { code: 1, message: message.to_string() }
    }

    fn input(message: impl Display) -> Self {
        Self { code: 2, message: message.to_string() }
    }
}
