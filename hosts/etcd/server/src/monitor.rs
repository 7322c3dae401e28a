//! Background work: follows the Raft status, probes this member's health, and keeps the member list current.

use std::convert::Infallible;
use std::time::Duration;

use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::{Member, MemberListRequest};
use lessor_raft::{Group, MemberState};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::service::Service;

const STATUS_INTERVAL: Duration = Duration::from_millis(50);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Outlasts an election.
const PROBE_TIMEOUT_TICKS: u32 = 40;
/// Short enough for a client to renew at another member.
const LEADERLESS_TICKS: u32 = 15;

/// Returns when the engine has ended, and with an error if this member was removed.
pub(crate) async fn run(service: &Service, group: &Group, own: &Member) -> Result<(), String> {
    tokio::select! {
        biased;
        ended = follow_status(service, group) => ended,
        never = probe(service, group, own) => match never {},
    }
}

async fn follow_status(service: &Service, group: &Group) -> Result<(), String> {
    let mut leaderless = Duration::ZERO;
    while let Ok(status) = group.status().await {
        leaderless =
            if status.leader.is_some() { Duration::ZERO } else { leaderless + STATUS_INTERVAL };
        if leaderless > service.tick * LEADERLESS_TICKS {
            service.set_health(Err(Error::NoLeader));
        }
        if status.state == Some(MemberState::Removed) {
            return Err(
                "this member was removed from the cluster; delete its data directory".to_owned()
            );
        }
        service.set_status(status);
        sleep(STATUS_INTERVAL).await;
    }
    Ok(())
}

async fn probe(service: &Service, group: &Group, own: &Member) -> Infallible {
    loop {
        let synced = timeout(service.tick * PROBE_TIMEOUT_TICKS, service.node.sync()).await;
        let has_leader = service.status().leader.is_some();
        let mut health =
            synced.unwrap_or(Err(if has_leader { Error::Lagging } else { Error::NoLeader }));
        if health.is_ok()
            && let Err(error) = update_members(service, group, own).await
        {
            warn!(%error, "cannot update the member list; will retry");
            // Clients that follow the list could not find a member that was never in it.
            health = service.health();
        }
        match health {
            _ if health == service.health() => {}
            Ok(()) => info!("ready to serve clients"),
            Err(error) => warn!(%error, "this member cannot serve reads"),
        }
        service.set_health(health);
        service.metrics.run_upkeep();
        sleep(PROBE_INTERVAL).await;
    }
}

/// Each member maintains its own entry, and the leader the set of entries.
async fn update_members(service: &Service, group: &Group, own: &Member) -> Result<(), Error> {
    let listed = service.node.member_list(MemberListRequest::default()).await?.members;
    let mut changed = false;
    if !listed.iter().any(|member| Member { is_learner: false, ..member.clone() } == *own) {
        service.node.publish(own.clone()).await?;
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
            service.node.set_membership(actual).await?;
            changed = true;
        }
    }
    if changed { service.node.sync().await } else { Ok(()) }
}
