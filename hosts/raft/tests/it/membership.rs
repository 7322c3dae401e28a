//! Failover, restarts, recovery and membership changes.

use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use lessor::backend::RedbBackend;
use lessor::driver::CallError;
use lessor::{MemberId, Request, Response};
use lessor_raft::{GroupError, MemberState};
use test_support::timing::{assert_timely, eventually, within};
use tokio::time::timeout;

use crate::group::{DAY, Group, lease};
use crate::values::{Values, put};

fn grant(id: i64) -> Request {
    Request::Grant { id: Some(lease(id)), ttl: DAY }
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_and_catch_up() {
    let mut group = Group::bootstrap(3).await;
    let (first, _) = group.submit(grant(1)).await;
    group.kill(first).await;

    let (second, _) = group.submit(Request::Renew { id: lease(1) }).await;
    assert_ne!(second, first);
    group.submit(grant(2)).await;

    // Now the quorum depends on the old leader.
    group.open(first).await.unwrap();
    group.kill(second).await;
    for id in [1, 2] {
        group.submit(Request::Renew { id: lease(id) }).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn full_cluster_restart() {
    let mut group = Group::bootstrap(3).await;
    group.submit(grant(1)).await;
    for handle in group.handles.iter_mut().filter_map(Option::take) {
        handle.stop().await.unwrap();
    }
    for member in 1..=3 {
        group.open(member).await.unwrap();
    }
    group.submit(Request::Renew { id: lease(1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_member_gets_snapshot() {
    let mut group = Group::bootstrap(3).await;
    let (leader, _) = group.submit(grant(1)).await;
    let away = leader % 3 + 1;
    group.kill(away).await;
    // These are more entries than the log keeps.
    let grant_one = async |id| drop(group.submit(grant(id)).await);
    stream::iter(2..14_000).for_each_concurrent(1_000, grant_one).await;
    group.open(away).await.unwrap();
    // With another member down, the lagging one is part of the quorum, so it must have caught up.
    let other = 6 - leader - away;
    group.kill(other).await;
    group.submit(grant(20_000)).await;
    group.kill(leader).await;
    group.open(other).await.unwrap();
    let (_, found) = group.submit(Request::Lookup { id: lease(13_999) }).await;
    assert!(matches!(found, Response::Lookup(Some(_))), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_from_standalone_store() {
    let mut group = Group::prepare(3);
    let engine = lessor::open(group.store(1), lessor::Config::default()).await.unwrap();
    engine.grant(Some(lease(1)), DAY).await.unwrap();
    engine.stop().await.unwrap();

    let error = group.open(1).await.unwrap_err().to_string();
    assert!(error.contains("bootstrap the group with this member alone"), "{error}");

    group.addresses.truncate(1);
    group.open(1).await.unwrap();
    group.submit(Request::Renew { id: lease(1) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_from_majority_loss() {
    let mut group = Group::bootstrap(3).await;
    let (leader, _) = group.submit(grant(1)).await;
    for member in 1..=3 {
        group.kill(member).await;
    }
    let engine = lessor::open(group.store(leader), lessor::Config::default()).await;
    let error = engine.unwrap_err().to_string();
    assert!(error.ends_with("open it as one, or take it out of the group first"), "{error}");

    // Forcing the store open writes changes that the cluster's log lacks.
    let store = RedbBackend::open(group.store(leader)).unwrap().synced_by_host();
    let engine = lessor::open_store(store, lessor::Config::default()).await.unwrap();
    engine.renew(lease(1)).await.unwrap();
    // More changes than the log has unapplied entries.
    for id in 2..30 {
        engine.grant(Some(lease(id)), DAY).await.unwrap();
    }
    engine.stop().await.unwrap();

    let error = group.open(leader).await.unwrap_err().to_string();
    assert!(error.contains("but its log ends at"), "{error}");
    lessor_raft::leave_group(group.store(leader), |store| store).unwrap();
    group.addresses.retain(|(member, _)| member.0 == leader);
    group.open(leader).await.unwrap();
    for id in [1, 2] {
        let (_, found) = group.submit(Request::Lookup { id: lease(id) }).await;
        assert!(matches!(found, Response::Lookup(Some(_))), "{found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_after_a_lagging_member_leaves() {
    // An attach can be repeated after a timeout, and its index is a fencing token.
    let token = async |group: &Group, id| {
        group.submit(grant(id)).await;
        let attach = Request::Attach { id: lease(id), items: vec!["a".into()] };
        let (_, Response::Applied { index }) = group.submit(attach).await else { panic!() };
        index
    };
    let mut group = Group::bootstrap(3).await;
    token(&group, 1).await;
    group.kill(1).await;
    for id in 2..20 {
        token(&group, id).await;
    }
    let last = token(&group, 20).await;
    for member in 2..=3 {
        group.kill(member).await;
    }
    lessor_raft::leave_group(group.store(1), |store| store).unwrap();
    group.addresses.truncate(1);
    group.open(1).await.unwrap();
    assert!(token(&group, 21).await > last);
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_engine_after_leave() {
    for members in [1, 3] {
        let mut group = Group::bootstrap(members).await;
        let (leader, _) = group.submit(grant(1)).await;
        for member in 1..=members {
            group.kill(member).await;
        }
        // An operator may repeat the command.
        for _ in 0..2 {
            lessor_raft::leave_group(group.store(leader), |store| store).unwrap();
        }
        let lock_ttl = Duration::from_millis(1);
        #[expect(clippy::disallowed_methods, reason = "the engine waits in real time")]
        let started = tokio::time::Instant::now();
        let config = lessor::Config::default().with_lock_ttl(lock_ttl);
        let engine = lessor::open(group.store(leader), config).await.unwrap();
        assert!(started.elapsed() > Duration::from_secs(2));
        assert!(engine.lookup(lease(1)).await.unwrap().is_some());
        assert_eq!(
            engine.renew(lease(1)).await.unwrap_err().refusal(),
            Some(lessor::Error::LeaseNotFound)
        );
    }
}

/// The last changes are only in the log, until its next checkpoint makes the lease tables durable.
#[tokio::test(flavor = "multi_thread")]
async fn standalone_store_keeps_acknowledged_writes() {
    let group = Group::bootstrap(1).await;
    let copy = group.store(2);
    for id in 1..4 {
        group.submit(grant(id)).await;
        // What a `kill -9` would leave. Two equal reads show that no write came between.
        let read = || [group.store(1), group.journal(1)].map(|path| std::fs::read(path).unwrap());
        let bytes = eventually("a quiet store", async || Some(read()).filter(|it| *it == read()));
        let [store, journal] = bytes.await;
        std::fs::write(&copy, store).unwrap();
        std::fs::write(group.journal(2), journal).unwrap();
        lessor_raft::leave_group(&copy, |store| store).unwrap();
        let config = lessor::Config::default().with_lock_ttl(Duration::ZERO);
        let engine = lessor::open(&copy, config).await.unwrap();
        assert!(engine.lookup(lease(id)).await.unwrap().is_some(), "{id} was acknowledged");
        engine.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_member_after_disk_loss() {
    let mut group = Group::prepare(4);
    let addresses = group.addresses.clone();
    group.addresses.truncate(3);
    for member in 1..=3 {
        group.open(member).await.unwrap();
    }
    let (leader, _) = group.submit(grant(1)).await;
    let lost = leader % 3 + 1;
    group.kill(lost).await;
    std::fs::remove_file(group.store(lost)).unwrap();

    // The others learn the new member's address when it connects.
    group.addresses = addresses;
    let mut config = group.config(4);
    config.joins = true;
    group.open_as(4, config).await.unwrap();
    let replace = async |leader| {
        let membership = group.membership(leader);
        membership.add(MemberId(4)).await?;
        membership.remove(MemberId(lost)).await?;
        membership.members().await
    };
    let members = group.at_leader(replace).await.unwrap();
    assert!(members.iter().all(|member| member.votes && member.member.0 != lost), "{members:?}");
    assert_eq!(members.len(), 3);

    // Now the new member is needed for a quorum, also after a restart.
    group.kill(leader).await;
    group.submit(Request::Renew { id: lease(1) }).await;
    group.kill(4).await;
    group.open(4).await.unwrap();
    group.submit(Request::Renew { id: lease(1) }).await;
}

/// A new member counts towards the quorum only once it has caught up. Until then, two of three suffice.
#[tokio::test(flavor = "multi_thread")]
async fn absent_joiner_blocks_nothing() {
    let mut group = Group::bootstrap(3).await;
    let (leader, _) = group.submit(grant(1)).await;
    group.kill(leader % 3 + 1).await;
    let joins = group.at_leader(async |leader| group.membership(leader).add(MemberId(4)).await);
    let serves = async {
        let members = async |leader| group.membership(leader).members().await;
        let has_learner =
            async || (group.at_leader(members).await.unwrap().len() == 4).then_some(());
        eventually("a learner", has_learner).await;
        group.submit(grant(2)).await;
    };
    tokio::select! {
        biased;
        result = joins => panic!("member 4 does not run: {result:?}"),
        () = serves => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_membership_change_rejected() {
    let mut group = Group::bootstrap(3).await;
    let not_leader = |leader| Err(GroupError::NotLeader { leader: Some(MemberId(leader)) });
    let away = eventually("a follower that names the leader", async || {
        let leader = group.leader().await;
        let follower = leader % 3 + 1;
        (group.membership(follower).remove(MemberId(9)).await == not_leader(leader))
            .then_some(follower)
    })
    .await;
    let refused =
        group.at_leader(async |leader| group.membership(leader).remove(MemberId(leader)).await);
    assert_eq!(refused.await, Err(GroupError::Leads));
    let refused = group.at_leader(async |leader| group.membership(leader).add(MemberId(0)).await);
    assert_eq!(refused.await, Err(GroupError::Zero));

    group.kill(away).await;
    assert_eq!(group.membership(away).members().await, Err(GroupError::Stopped));
    let remove_the_other = async |leader| {
        let other = MemberId(6 - leader - away);
        match group.membership(leader).remove(other).await {
            Err(GroupError::NoMajority(member)) if member == other => Ok(()),
            result => result.map(|()| panic!("member {other} was removed")),
        }
    };
    group.at_leader(remove_the_other).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_snapshot_is_retried() {
    let mut group = Group::prepare(2);
    for member in [1, 2] {
        let mut config = group.config(member);
        config.members.retain(|other, _| other.0 <= member);
        config.joins = member == 2;
        config.store = |store| store.host_tables(Values);
        group.open_as(member, config).await.unwrap();
    }
    group.submit(grant(1)).await;
    let add = group.membership(1).add(MemberId(2));
    timeout(Duration::from_secs(1), add).await.expect_err("the host cannot take a snapshot yet");
    group.submit(put("key", "value")).await;
    group.at_leader(async |leader| group.membership(leader).add(MemberId(2)).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn non_voter_responds_to_calls() {
    async fn call_everything(group: &Group) {
        let handle = group.handles[1].as_ref().unwrap();
        let membership = group.membership(2);
        for request in [Request::Promote, grant(9), Request::Renew { id: lease(1) }] {
            let response = handle.request(request).await;
            assert!(matches!(response, Err(CallError::Request(_))), "{response:?}");
        }
        handle.demote().await.unwrap();
        membership.add(MemberId(3)).await.unwrap_err();
        membership.remove(MemberId(1)).await.unwrap_err();
        membership.members().await.unwrap_err();
        membership.status().await.unwrap();
    }
    let mut group = Group::prepare(2);
    let mut first = group.config(1);
    let mut second = group.config(2);
    first.members.pop_last();
    second.joins = true;
    second.leases = second.leases.with_request_timeout(Duration::from_millis(500));
    group.open_as(1, first).await.unwrap();
    group.open_as(2, second).await.unwrap();
    group.submit(grant(1)).await;
    call_everything(&group).await;
    group.at_leader(async |leader| group.membership(leader).add(MemberId(2)).await).await.unwrap();
    remove(&group, 2).await;
    call_everything(&group).await;
}

async fn reaches(group: &Group, member: u64, state: MemberState) {
    eventually(&format!("member {member} is {state:?}"), async || {
        (group.membership(member).status().await.unwrap().state == state).then_some(())
    })
    .await;
}

/// Removes a member, even if it has just won an election.
async fn remove(group: &Group, member: u64) {
    let remove = async |leader| group.membership(leader).remove(MemberId(member)).await;
    while let Err(error) = group.at_leader(remove).await {
        assert!(matches!(error, GroupError::Leads | GroupError::NoMajority(_)), "{error}");
        if let Some(handle) = &group.handles[usize::try_from(member - 1).unwrap()] {
            let _ = handle.demote().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_removed_while_down() {
    let mut group = Group::bootstrap(3).await;
    let (leader, _) = group.submit(grant(1)).await;
    let removed = leader % 3 + 1;
    reaches(&group, removed, MemberState::Voter).await;
    group.kill(removed).await;
    remove(&group, removed).await;
    group.open(removed).await.unwrap();
    reaches(&group, removed, MemberState::Removed).await;
    for handle in group.handles.iter_mut().filter_map(Option::take) {
        handle.stop().await.unwrap();
    }
    group.open(removed).await.unwrap();
    reaches(&group, removed, MemberState::Removed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_membership_changes() {
    let group = Group::bootstrap(3).await;
    group.settle().await;
    let leader = group.leader().await;
    let term = group.term().await;
    let membership = group.membership(leader);
    let absent = MemberId(9);
    let results = tokio::join!(biased; membership.add(absent), membership.add(absent), membership.remove(absent));
    let removed = Err(GroupError::Removed(absent));
    let is_expected = results == (removed, removed, Ok(()));
    assert!(is_expected || group.term().await > term, "{results:?}");

    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let [one, other] = others.map(|id| membership.remove(MemberId(id)));
    let results = tokio::join!(biased; one, other);
    // An election or a slow disk may refuse a change.
    assert_timely(is_expected && results == (Ok(()), Ok(())), format_args!("{results:?}"));
    for member in others {
        remove(&group, member).await;
        reaches(&group, member, MemberState::Removed).await;
    }
    group.submit(grant(2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_size_limit() {
    let mut group = Group::prepare(1);
    let mut config = group.config(1);
    config.max_request_bytes = 100;
    group.open_as(1, config).await.unwrap();
    group.submit(grant(1)).await;
    let handle = group.handles[0].as_ref().unwrap();
    let attach = |len| Request::Attach { id: lease(1), items: vec!["k".repeat(len).into()] };
    group.submit(attach(99)).await;
    assert_eq!(
        crate::remote::rejection(handle.request(attach(100)).await),
        Some(lessor::driver::RejectionKind::TooLarge)
    );
    let error = handle.check_size(&attach(100)).unwrap_err();
    assert_eq!((error.size, error.limit), (101, 100));
}

#[tokio::test(flavor = "multi_thread")]
async fn size_limit_of_the_leader_is_a_rejection() {
    let mut group = Group::prepare(2);
    for (member, limit) in [(1, 100), (2, 1_000)] {
        let mut config = group.config(member);
        config.max_request_bytes = limit;
        config.forwards = true;
        group.open_as(member, config).await.unwrap();
    }
    let [leader, follower] = [0, 1].map(|at| group.handles[at].as_ref().unwrap());
    let kind = eventually("a rejection", async || {
        leader.promote().await.ok()?;
        crate::remote::rejection(follower.attach(lease(1), [vec![1; 100]]).await)
    });
    assert_eq!(kind.await, lessor::driver::RejectionKind::TooLarge);
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_watch_needs_no_heartbeat() {
    let mut group = Group::bootstrap(3).await;
    group.submit(grant(20)).await;
    for member in 1..=3 {
        group.kill(member).await;
    }
    for member in 1..=3 {
        let mut config = group.config(member);
        config.tick = Duration::from_secs(3_600);
        config.leases = config.leases.with_request_timeout(config.tick);
        group.open_as(member, config).await.unwrap();
    }
    let mut handles = Vec::from_iter(group.handles.iter().flatten());
    // A member whose log is behind cannot win.
    let elected = async {
        let mut try_timeout = Duration::from_secs(2);
        while !matches!(timeout(try_timeout, handles[0].promote()).await, Ok(Ok(()))) {
            handles.rotate_left(1);
            try_timeout += try_timeout / 2;
        }
    };
    within("an election", elected).await;
    let mut watch = handles[1].watch("item").await.unwrap();
    // More commits than are announced in one tick.
    for id in 1..20 {
        handles[0].request(grant(id)).await.unwrap();
    }
    handles[0].attach(lease(1), ["item"]).await.unwrap();
    let attached = async {
        while !matches!(watch.recv().await.unwrap(), lessor::driver::WatchEvent::Attached(..)) {}
    };
    within("the commit at the follower", attached).await;
}
