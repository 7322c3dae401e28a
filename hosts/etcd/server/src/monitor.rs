//! Background work: follows the Raft status, probes this member's health, keeps the member list current, and compacts.

use std::convert::Infallible;
use std::time::Duration;

use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::{Member, MemberListRequest};
use lessor_raft::{MemberState, Status};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::compactor::Compactor;
use crate::config::{Config, PROBE_INTERVAL};
use crate::data_dir::JOINING;
use crate::engine::Engine;
use crate::service::Service;
use crate::{Failure, identity};

/// How often the status is read while there is no leader. With a leader, it is read at each change of the role, and at
/// each probe interval.
const STATUS_INTERVAL: Duration = Duration::from_millis(50);
const IDENTITY_INTERVAL: Duration = Duration::from_secs(2);
/// A new cluster gets this long for its first election, before a founder asks whether an old one runs in its place.
const BOOTSTRAP_GRACE: Duration = Duration::from_secs(10);
/// The timeout of a health probe, which outlasts an election. This constant and the next count election timeouts.
const PROBE_TIMEOUT: u32 = 4;
const UNHEALTHY_WITHOUT_LEADER: f64 = 1.5;

/// Returns when the engine has ended, and with an error if this member was removed, or has the wrong token or ID.
pub(crate) async fn run(service: &Service, engine: &Engine) -> Result<(), Failure> {
    tokio::select! {
        biased;
        ended = follow_status(service, engine) => ended,
        Err(failure) = check_identity(service, engine), if engine.has_data_dir() => Err(failure),
        never = probe(service, engine) => match never {},
        never = compact(service, engine) => match never {},
    }
}

async fn follow_status(service: &Service, engine: &Engine) -> Result<(), Failure> {
    let mut leaderless = Duration::ZERO;
    let mut notified = None;
    let election = service.config.election_timeout();
    while let (changed, Ok(status)) = (engine.group.role_changed(), engine.group.status().await) {
        let has_leader = status.leader.is_some();
        leaderless = if has_leader { Duration::ZERO } else { leaderless + STATUS_INTERVAL };
        if leaderless > election.mul_f64(UNHEALTHY_WITHOUT_LEADER) {
            service.set_health(Err(Error::NoLeader));
        }
        service.set_leader_lost(leaderless > service.config.leader_grace());
        let is_removed = status.state == MemberState::Removed;
        if notified != status.wait {
            notified.clone_from(&status.wait);
            service.process.machine.notify_wait(notified.as_ref());
        }
        service.set_status(status);
        if is_removed {
            let message = "this member was removed from the cluster; once `lessor-raft status` shows a leader among the others, delete its data directory";
            return Err(message.to_owned().into());
        }
        if has_leader {
            let _ = timeout(service.config.probe_interval, changed).await;
        } else {
            sleep(STATUS_INTERVAL).await;
        }
    }
    Ok(())
}

/// Finds out why a member that has never been healthy has no leader.
async fn check_identity(service: &Service, engine: &Engine) -> Result<Infallible, Failure> {
    let config = &service.config;
    let mut waited = Duration::ZERO;
    loop {
        sleep(IDENTITY_INTERVAL).await;
        waited += IDENTITY_INTERVAL;
        // Once the cluster has accepted this member, an objection can only come from another cluster.
        if !service.was_healthy()
            && let Ok(roster) = engine.group.roster().await
            && roster.leader.is_none()
        {
            identity::check_token(config, &roster).await?;
            let is_empty_founder = !config.raft.joins && roster.committed.0 <= 1;
            if is_empty_founder && waited >= BOOTSTRAP_GRACE {
                identity::check_founder(config, roster).await?;
            }
        }
    }
}

async fn probe(service: &Service, engine: &Engine) -> Infallible {
    loop {
        let mut health =
            engine.node.sync_within(service.config.election_timeout() * PROBE_TIMEOUT).await;
        // If the leader is slow instead, as with a large commit, no other member would serve a stream better.
        if health == Err(Error::Lagging) {
            service.lagging.notify_waiters();
        }
        if health.is_err() && service.status().leader.is_none() {
            health = Err(Error::NoLeader);
        }
        if health.is_ok()
            && let Err(error) = update_members(engine, &service.config.own).await
        {
            warn!(%error, "cannot update the member list; will retry");
            // Keep the previous health: clients that follow the list could not find a member that was never in it.
            health = service.health();
        }
        // A rolling replacement goes on once a member is ready, and the next removal needs this member's vote.
        if health.is_ok() && !votes(service, engine).await {
            health = Err(Error::Learner);
        }
        if health.is_ok() && !service.was_healthy() && engine.has_data_dir() {
            note_first_health(&service.config).await;
        }
        match health {
            _ if health == service.health() => {}
            Ok(()) => report_ready(service),
            Err(Error::Learner) => info!("not ready until this member votes"),
            Err(error) => warn!(%error, "this member cannot serve reads"),
        }
        service.set_health(health);
        service.process.extensions.iter().for_each(|extensions| extensions.run_upkeep());
        sleep(if health.is_ok() { service.config.probe_interval } else { PROBE_INTERVAL }).await;
    }
}

async fn votes(service: &Service, engine: &Engine) -> bool {
    let is_voter = |status: Status| status.state == MemberState::Voter;
    // The saved status may be a probe interval old.
    is_voter(service.status()) || engine.group.status().await.is_ok_and(is_voter)
}

/// Saves the token, and removes the `JOINING` marker. The cluster has accepted this member and its token, so later
/// starts need no flag for either.
async fn note_first_health(config: &Config) {
    let directory = config.data_dir.clone();
    let token = config.raft.group.clone();
    let save = move || {
        let saved = directory.save_token(&token).and_then(|()| directory.set(JOINING, None));
        saved.unwrap_or_else(|error| warn!("{error}"));
    };
    config.platform.run_blocking(Box::new(save)).await;
}

fn report_ready(service: &Service) {
    info!("ready to serve clients");
    service.process.machine.notify_ready();
}

/// Runs the automatic compaction. Only the leader compacts, but every member samples revisions, so that a new leader
/// can take over.
async fn compact(service: &Service, engine: &Engine) -> Infallible {
    let Some(mut compactor) = service.config.retention.map(Compactor::new) else {
        return std::future::pending().await;
    };
    loop {
        let status = service.status();
        let revision = engine.node.header().unwrap_or_default().revision;
        if let Some(target) = compactor.handle_tick(revision)
            && status.leader == Some(status.member)
            && engine.node.usage().await.is_ok_and(|usage| usage.compacted < target)
            && let Err(error) = engine.node.compact_automatically(target).await
        {
            warn!(%error, revision = target, "automatic compaction failed; will retry");
        }
        sleep(compactor.interval()).await;
    }
}

/// Updates the replicated member list. Each member maintains its own entry, and the leader maintains the set of
/// entries.
async fn update_members(Engine { node, group, .. }: &Engine, own: &Member) -> Result<(), Error> {
    let listed = node.member_list(MemberListRequest::default()).await?.members;
    let mut changed = false;
    if !listed.iter().any(|member| Member { is_learner: false, ..member.clone() } == *own) {
        node.publish(own.clone()).await?;
        changed = true;
    }
    if let Ok(actual) = group.members().await {
        let entry = |id, is_learner| Member { id, is_learner, ..Member::default() };
        let actual =
            Vec::from_iter(actual.iter().map(|member| entry(member.member.0, !member.votes)));
        if !listed
            .iter()
            .map(|member| entry(member.id, member.is_learner))
            .eq(actual.iter().cloned())
        {
            node.set_membership(actual).await?;
            changed = true;
        }
    }
    if changed { node.sync().await } else { Ok(()) }
}
