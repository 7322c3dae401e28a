//! The sans-IO member, with a scripted log.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::backend::{Backend, MemoryBackend};
use lessor::{
    Change, Command, Config, Confirmation, Entry, Error, Instant, Item, LeaseId, LeaseOrder,
    LeaseRecord, LogIndex, Member, MemberId, MemberInput, Output, Proposal, Request, RequestError,
    RequestId, Response, Role, Snapshot, StateAt, Term, Ticket, Ttl, Write,
};
use lessor_spec::Specification;

/// Reading a lease's TTL must not copy its items.
#[test]
fn time_to_live_and_item_pages() {
    let mut host = Host::with_lease(7, 10);
    let items: Vec<Item> = (0..10).map(|number| Item::from(format!("{number}"))).collect();
    host.submit(Request::Attach { id: id(7), items: items.clone() });
    let proposal = host.proposals().remove(0);
    host.commit(vec![entry(host.member.applied().0 + 1, 1, Some(proposal))]);
    host.take();
    let mut submit = |request| {
        host.submit(request);
        host.confirm();
        host.answers().remove(0).1.unwrap()
    };
    let Response::TimeToLive(Some(found)) = submit(Request::TimeToLive { id: id(7) }) else {
        panic!("the lease is there")
    };
    assert_eq!((found.record.id, found.items), (id(7), 10));
    assert!(found.remaining <= Duration::from_secs(10));
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let request = Request::Items { id: id(7), after: after.clone(), limit: 4 };
        let Response::Items(Some(page)) = submit(request) else { panic!("the lease is there") };
        after = page.last().cloned().or(after);
        seen.extend(page.iter().cloned());
        if page.len() < 4 {
            break;
        }
    }
    assert_eq!(seen, items);
    let none = Request::Items { id: id(8), after: None, limit: 4 };
    assert_eq!(submit(none), Response::Items(None));
    assert_eq!(submit(Request::TimeToLive { id: id(8) }), Response::TimeToLive(None));
}

/// A primary at index 9, whose lease 7 is retired and holds an item.
fn with_retired_lease() -> Host {
    let retired = Some(Ttl::from_millis(1 << 48));
    let record = |id| LeaseRecord { id, ttl: Ttl::from_secs(60), remaining: retired };
    let leases = [id(7), RequestId(1).lease()].map(record).into();
    let snapshot = Snapshot { leases, items: vec![("lock".into(), id(7))] };
    let mut host = Host::new();
    let state = StateAt { applied: LogIndex(9), snapshot, ..StateAt::default() };
    host.member.handle_installed(host.now, &state).unwrap();
    host.member.handle_role(host.now, leader(1, 0));
    host.take();
    host
}

#[test]
fn grant_of_retired_lease_is_not_proposed() {
    let mut host = with_retired_lease();
    for request in
        [grant(7, 10), Request::GrantOnce { request: RequestId(1), ttl: Ttl::from_secs(9) }]
    {
        host.submit(request);
        host.confirm();
        assert_eq!(host.proposals(), []);
        assert_eq!(host.answers(), [(host.tickets, Err(Error::LeaseExists.into()))]);
    }
}

#[test]
fn refused_renew_postpones_no_expiry() {
    let mut host = with_retired_lease();
    host.sleep(60);
    host.submit(Request::Renew { id: id(7) });
    host.sleep(1);
    for _ in 0..2 {
        host.confirm();
    }
    assert_eq!(host.answers(), [(1, Err(Error::LeaseNotFound.into()))]);
    assert!(host.proposals().iter().any(|it| it.command == Command::Revoke { id: id(7) }));
}

/// A primary of 0.2.1 proposes such a grant. It deletes the retired lease's item, so a response that shows that depends
/// on the grant's commit.
#[test]
fn read_awaits_commit_of_replacing_grant() {
    let mut host = with_retired_lease();
    host.submit(grant(8, 10));
    let command = Command::Grant { id: id(7), ttl: Ttl::from_secs(10) };
    let proposal = Proposal { command, ..host.proposals().remove(0) };
    host.commit(vec![entry(10, 1, Some(proposal))]);
    host.submit(Request::LeaseOf { item: "lock".into() });
    while let Some(output) = host.member.poll_output() {
        assert!(!matches!(output, Output::Answer { .. }), "{output:?} precedes the commit");
        if let Output::Confirm(confirmation) = output {
            host.confirm_number(confirmation);
        }
    }
    host.member.handle_persisted(host.now, LogIndex(10));
    assert_eq!(host.answers().pop(), Some((2, Ok(Response::LeaseOf(None)))));
}

/// A page over very many leases must not block other requests.
#[test]
fn page_awaits_index_without_blocking() {
    let record = |number| LeaseRecord { id: id(number), ttl: Ttl::from_secs(60), remaining: None };
    let leases: Vec<_> = (1..=2_500).map(record).collect();
    let snapshot = Snapshot { leases, items: Vec::new() };
    for order in [LeaseOrder::Id, LeaseOrder::Expiry] {
        let mut host = Host::primary();
        host.member.handle_role(host.now, Role::Follower { leader: None });
        let state =
            StateAt { applied: LogIndex(9), snapshot: snapshot.clone(), ..StateAt::default() };
        host.member.handle_installed(host.now, &state).unwrap();
        host.member.handle_role(host.now, leader(2, 0));
        for _ in 0..3 {
            host.submit(Request::Leases { order, after: None, limit: 2 });
            host.confirm();
        }
        host.submit(Request::Renew { id: id(7) });
        host.confirm();
        let renewed = Ok(Response::Renewed { ttl: Ttl::from_secs(60) });
        assert_eq!(host.answers(), [(4, renewed)], "the renew alone");
        host.member.forget(host.now, Ticket(2));
        host.member.handle_timeout(host.now);
        assert_eq!(host.answers(), [], "2,000 are in order");
        host.member.handle_timeout(host.now);
        let answers = host.answers();
        assert_eq!(answers.iter().map(|(ticket, _)| *ticket).collect::<Vec<_>>(), [1, 3]);
        for (_, answer) in answers {
            let Ok(Response::Leases(page)) = answer else { panic!("a page, not {answer:?}") };
            assert!(page.iter().map(|lease| lease.record.id).eq([id(1), id(2)]), "{page:?}");
        }
        host.submit(Request::Leases { order, after: None, limit: 2 });
        host.confirm();
        assert_eq!(host.answers().len(), 1, "at once from now on");
    }
}

/// The page must not depend on some later input to wake it.
#[test]
fn expiry_page_survives_repromotion() {
    let record = |number| LeaseRecord { id: id(number), ttl: Ttl::from_secs(60), remaining: None };
    let snapshot = Snapshot { leases: vec![record(1), record(2)], items: Vec::new() };
    let stored = StateAt { applied: LogIndex(9), snapshot, ..StateAt::default() };
    let mut host = Host::with(&Config::default().with_chunk_size(NonZeroU32::MIN));
    host.member.handle_installed(host.now, &stored).unwrap();
    host.member.handle_role(host.now, leader(1, 0));
    host.submit(Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 2 });
    host.confirm();
    host.submit(Request::Promote);
    assert_eq!(host.answers(), [(2, Ok(Response::Done))]);
    assert_eq!(host.member.poll_timeout(), Some(Instant::ZERO), "at once");
    host.member.handle_timeout(host.now);
    assert!(matches!(&*host.answers(), [(1, Ok(Response::Leases(page)))] if page.len() == 2));
}

// Promotion

#[test]
fn promotion_awaits_barrier() {
    let mut host = Host::new();
    host.member.handle_role(host.now, leader(1, 2));
    host.commit(vec![entry(1, 0, None)]);
    assert!(!host.member.is_primary());
    host.commit(vec![entry(2, 0, None)]);
    assert!(host.member.is_primary());
}

/// A checkpoint from the first leadership could otherwise commit after a renew in the second.
#[test]
fn abandoned_term_is_not_resumed() {
    let mut host = Host::primary();
    host.member.handle_role(host.now, Role::Follower { leader: None });
    host.member.handle_role(host.now, leader(1, 0));
    assert!(!host.member.is_primary());
    host.member.handle_role(host.now, leader(2, 0));
    assert!(host.member.is_primary());
}

/// D18: otherwise a later request could have an earlier deadline than the one before it in the queue.
#[test]
fn request_timeout_with_backward_clock() {
    let mut host = Host::primary();
    host.member.handle_timeout(Instant::from_secs(10));
    host.member.request(Instant::from_secs(7), Ticket(1), grant(7, 10));
    let request_timeout = Config::default().request_timeout;
    assert_eq!(
        host.member.poll_timeout(),
        Some(Instant::from_secs(10).saturating_add(request_timeout))
    );
}

#[test]
fn follower_returns_leader_hint() {
    let mut host = Host::new();
    let leader = Some(MemberId(3));
    host.member.handle_role(host.now, Role::Follower { leader });
    host.submit(grant(7, 10));
    assert_eq!(host.answers(), [(1, Err(RequestError::NotPrimary { leader }))]);
    let not_primary = RequestError::from(Error::NotPrimary);
    assert_eq!(not_primary, RequestError::NotPrimary { leader: None });
    assert_eq!(RequestError::from(Error::LeaseExists), RequestError::Refused(Error::LeaseExists));
}

// Proposals and their responses

#[test]
fn response_awaits_commit() {
    let mut host = Host::primary();
    host.submit(grant(7, 10));
    let proposal = host.proposals().remove(0);
    host.member.handle_committed(host.now, vec![entry(1, 1, Some(proposal))]);
    let outputs = host.outputs();
    let granted = Ok(Response::Granted { id: id(7), ttl: Ttl::from_secs(10), index: LogIndex(1) });
    assert!(
        matches!(&outputs[0], Output::Commit(transaction) if transaction.applied == LogIndex(1))
    );
    assert_eq!(outputs[1], Output::Answer { ticket: Ticket(1), answer: granted });
}

#[test]
fn commits_coalesce_until_polled() {
    let mut host = Host::primary();
    for number in 1..=3 {
        host.submit(grant(number, 10));
    }
    let mut proposals = host.proposals().into_iter();
    let mut next = |index| vec![entry(index, 1, proposals.next())];
    host.member.handle_committed(host.now, next(1));
    host.member.handle_committed(host.now, next(2));
    let Some(Output::Commit(first)) = host.member.poll_output() else { panic!("no commit") };
    assert_eq!((first.after, first.applied, first.changes.len()), (LogIndex(0), LogIndex(2), 2));
    host.member.handle_committed(host.now, next(3));
    assert_eq!(host.outputs(), [], "nothing is done beside a commit that speaks of it");
    host.member.handle_persisted(host.now, first.applied);
    let commits: Vec<_> = host.outputs().into_iter().filter_map(commit).collect();
    assert_eq!(commits.len(), 1);
    assert_eq!((commits[0].after, commits[0].applied), (LogIndex(2), LogIndex(3)));
}

#[test]
fn commits_coalesce_behind_unpolled_outputs() {
    let mut host = Host::primary();
    host.submit(grant(1, 10));
    host.submit(grant(2, 10));
    let mut proposals = host.proposals().into_iter();
    let mut next = |index| vec![entry(index, 1, proposals.next())];
    host.submit(grant(3, 10));
    host.member.handle_committed(host.now, next(1));
    host.member.handle_committed(host.now, next(2));
    let commits: Vec<_> = host.outputs().into_iter().filter_map(commit).collect();
    assert_eq!(commits.len(), 1);
    assert_eq!((commits[0].applied, commits[0].changes.len()), (LogIndex(2), 2));
}

#[test]
fn entry_is_applied_once() {
    let mut host = Host::primary();
    host.submit(grant(7, 10));
    let proposal = host.proposals().remove(0);
    host.commit(vec![entry(1, 1, Some(proposal.clone()))]);
    let digest = host.member.lessor().digest();
    host.take();
    host.commit(vec![entry(1, 1, Some(proposal))]);
    assert_eq!(host.take(), []);
    assert_eq!(host.member.lessor().digest(), digest);
}

/// etcd #12528, #15247: a deposed primary's proposal has no effect in a later term.
#[test]
fn fenced_entry_is_skipped() {
    let mut host = Host::new();
    let command = Command::Grant { id: id(7), ttl: Ttl::from_secs(10) };
    let proposal = Proposal { term: Term(1), sequence: 1, command };
    host.commit(vec![entry(1, 2, Some(proposal))]);
    assert!(host.member.lessor().is_empty());
    assert_eq!(host.member.applied(), LogIndex(1));
}

#[test]
fn overtaken_proposal_has_unknown_outcome() {
    let mut host = Host::primary();
    host.submit(grant(1, 10));
    host.submit(grant(2, 10));
    let second = host.proposals().remove(1);
    host.commit(vec![entry(1, 1, Some(second))]);
    let granted = Response::Granted { id: id(2), ttl: Ttl::from_secs(10), index: LogIndex(1) };
    assert_eq!(host.answers(), [(1, Err(RequestError::Unknown)), (2, Ok(granted))]);
}

/// Sequence numbers of different leaders are unrelated.
#[test]
fn old_term_entry_settles_no_proposal() {
    let mut host = Host::new();
    host.member.handle_role(host.now, leader(2, 0));
    host.submit(grant(1, 10));
    let command = Command::Grant { id: id(2), ttl: Ttl::from_secs(10) };
    host.commit(vec![entry(1, 1, Some(Proposal { term: Term(1), sequence: 99, command }))]);
    assert_eq!(host.answers(), []);
    let proposal = host.proposals().remove(0);
    host.commit(vec![entry(2, 2, Some(proposal))]);
    assert_eq!(host.answers().len(), 1);
}

#[test]
fn unknown_outcome_on_step_down_or_timeout() {
    let mut host = Host::primary();
    host.submit(grant(1, 10));
    host.sleep(7);
    host.submit(grant(2, 10));
    assert_eq!(host.answers(), [(1, Err(RequestError::Unknown))]);
    host.member.handle_role(host.now, Role::Follower { leader: None });
    assert_eq!(host.answers(), [(2, Err(RequestError::Unknown))]);
    assert!(!host.member.is_primary());
}

#[test]
fn rejection_is_returned_on_apply() {
    let mut host = Host::primary();
    host.submit(Request::Revoke { id: id(7) });
    let proposal = host.proposals().remove(0);
    host.commit(vec![entry(1, 1, Some(proposal))]);
    assert_eq!(host.answers(), [(1, Err(Error::LeaseNotFound.into()))]);
}

#[test]
fn min_ttl_applies_only_at_proposal() {
    let mut host = Host::primary();
    host.submit(Request::Grant { id: Some(id(7)), ttl: Ttl::MIN });
    let raised = host.proposals().remove(0).command;
    assert_eq!(raised, Command::Grant { id: id(7), ttl: Ttl::from_secs(2) });
    let mut follower = Host::new();
    let command = Command::Grant { id: id(8), ttl: Ttl::MIN };
    follower.commit(vec![entry(1, 1, Some(Proposal { term: Term(1), sequence: 1, command }))]);
    assert_eq!(follower.member.lessor().lookup(id(8)).unwrap().record.ttl, Ttl::MIN);
}

#[test]
fn generated_ids_are_unique() {
    let mut host = Host::primary();
    for _ in 0..100 {
        host.submit(Request::Grant { id: None, ttl: Ttl::from_secs(10) });
    }
    let mut ids: Vec<_> = host
        .proposals()
        .into_iter()
        .map(|proposal| {
            let Command::Grant { id, .. } = proposal.command else { panic!("no grant") };
            id
        })
        .collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), 100);
}

/// Otherwise a duplicate revoke of the old lease would end the new one.
#[test]
fn duplicate_grant_needs_no_proposal() {
    let mut host = Host::with_lease(7, 10);
    host.submit(grant(7, 20));
    assert_eq!(host.proposals(), []);
    host.confirm();
    assert_eq!(host.answers(), [(2, Err(Error::LeaseExists.into()))]);
}

// Renews and reads

#[test]
fn renew_awaits_read_index_and_apply() {
    let mut host = Host::with_lease(7, 10);
    host.submit(Request::Renew { id: id(7) });
    let asked = host.confirmations();
    assert_eq!(host.answers(), []);
    let committed = Some(LogIndex(2));
    host.member.handle_confirmed(host.now, *asked.last().unwrap(), committed);
    assert_eq!(host.answers(), [], "entry 2 was committed by then, and is not applied");
    host.commit(vec![entry(2, 1, None)]);
    assert_eq!(host.answers(), [(2, Ok(Response::Renewed { ttl: Ttl::from_secs(10) }))]);
}

#[test]
fn concurrent_requests_share_read_index() {
    let mut host = Host::with_lease(7, 10);
    for _ in 0..10 {
        host.submit(Request::Lookup { id: id(7) });
    }
    // One ReadIndex for the first request, and one for all that arrived after it was sent.
    assert_eq!(host.confirmations().len(), 1);
    host.confirm_number(host.asked);
    assert_eq!(host.answers().len(), 1);
    host.confirm();
    assert_eq!(host.answers().len(), 9);
}

#[test]
fn failed_read_index_demotes() {
    let mut host = Host::with_lease(7, 10);
    host.submit(Request::Renew { id: id(7) });
    let asked = host.confirmations();
    host.member.handle_confirmed(host.now, asked[0], None);
    assert_eq!(host.answers(), [(2, Err(RequestError::NotPrimary { leader: None }))]);
    assert!(!host.member.is_primary());
}

/// If only the latest ReadIndex counted, a slow log could starve all reads.
#[test]
fn superseded_read_index_still_counts() {
    let mut host = Host::with_lease(7, 1_000);
    host.submit(Request::Lookup { id: id(7) });
    let first = host.confirmations()[0];
    host.sleep(4);
    host.submit(Request::Lookup { id: id(7) });
    host.sleep(3);
    let second = host.confirmations()[0];
    assert!(first < second, "the first request has timed out, so a new ReadIndex is sent");
    host.submit(Request::Lookup { id: id(7) });
    host.answers();
    host.member.handle_confirmed(host.now, first, Some(LogIndex(1)));
    assert_eq!(host.answers(), [], "a ReadIndex does not cover later requests");
    host.member.handle_confirmed(host.now, second, Some(LogIndex(1)));
    assert_eq!(host.answers().len(), 1);
}

#[test]
fn old_term_read_index_is_ignored() {
    let mut host = Host::with_lease(7, 10);
    host.submit(Request::Renew { id: id(7) });
    let old = host.confirmations()[0];
    host.member.handle_role(host.now, Role::Follower { leader: None });
    host.member.handle_role(host.now, leader(2, 1));
    host.submit(Request::Renew { id: id(7) });
    host.answers();
    host.member.handle_confirmed(host.now, old, None);
    assert!(host.member.is_primary());
    host.member.handle_confirmed(host.now, old, Some(LogIndex(1)));
    assert_eq!(host.answers(), []);
}

/// S1c: the response waits until the checkpoint reset is durable.
#[test]
fn renew_awaits_durable_checkpoint_reset() {
    let mut host = Host::with_lease(7, 1_000);
    let checkpoint = lessor::Checkpoint { id: id(7), remaining: Some(Ttl::from_secs(500)) };
    let command = Command::Checkpoint { checkpoints: vec![checkpoint] };
    host.commit(vec![entry(2, 1, Some(Proposal { term: Term(1), sequence: 99, command }))]);
    host.take();
    host.submit(Request::Renew { id: id(7) });
    host.confirm();
    let unset = host.proposals().remove(0);
    assert_eq!(host.answers(), []);
    host.member.handle_committed(host.now, vec![entry(3, 1, Some(unset))]);
    let outputs = host.outputs();
    assert!(matches!(outputs[0], Output::Commit(_)));
    assert!(matches!(outputs[1], Output::Answer { answer: Ok(Response::Renewed { .. }), .. }));
}

// Expired leases

#[test]
fn expiry_revokes_after_read_index() {
    let mut host = Host::with_lease(7, 10);
    host.sleep(10);
    let outputs = host.take();
    assert!(outputs.iter().any(|output| matches!(output, Output::Expired(_))));
    assert!(!outputs.iter().any(|output| matches!(output, Output::Propose(_))));
    host.confirm();
    let revokes: Vec<_> = host.proposals().into_iter().map(|p| p.command).collect();
    assert_eq!(revokes, [Command::Revoke { id: id(7) }]);
}

/// A log that confirms only after the request timeout must not keep expired leases forever.
#[test]
fn late_read_index_revokes_once() {
    let mut host = Host::with_lease(7, 10);
    host.sleep(10);
    let [first] = host.confirmations()[..] else { panic!("one ReadIndex") };
    // The retry sends a new ReadIndex, since the first may be lost.
    host.sleep(3);
    host.sleep(3);
    assert_eq!(host.confirmations().len(), 2);
    host.confirm_number(first);
    let revokes: Vec<_> = host.proposals().into_iter().map(|p| p.command).collect();
    assert_eq!(revokes, [Command::Revoke { id: id(7) }]);
    host.confirm_number(Confirmation(first.0 + 2));
    assert_eq!(host.proposals(), [], "nothing of it waits any more");
}

/// With a slow log, the revoke of an expired lease could otherwise end a new lease with the same ID.
#[test]
fn revoke_awaits_in_flight_grant() {
    let mut host = Host::primary();
    host.submit(grant(7, 2));
    host.submit(Request::Revoke { id: id(7) });
    host.submit(grant(7, 60));
    let [first, revoke, second] = &host.proposals()[..] else { panic!("three proposals") };
    host.commit(vec![entry(1, 1, Some(first.clone()))]);
    host.sleep(2);
    host.confirm();
    let [nothing] = &host.proposals()[..] else { panic!("no revoke") };
    assert_eq!(nothing.command, Command::Checkpoint { checkpoints: Vec::new() });
    // If the log loses the other two proposals, the lease is revoked at the next retry.
    let mut lost = host.member.clone();
    lost.handle_committed(host.now, vec![entry(2, 1, Some(nothing.clone()))]);
    let mut other = Host { member: lost, unseen: Vec::new(), ..Host::new() };
    other.now = host.now;
    other.asked = host.asked;
    other.sleep(3);
    other.confirm();
    assert_eq!(other.proposals()[0].command, Command::Revoke { id: id(7) });
    // If the proposals commit instead, the new lease is not revoked.
    host.commit(vec![entry(2, 1, Some(revoke.clone())), entry(3, 1, Some(second.clone()))]);
    host.sleep(3);
    host.confirm();
    assert_eq!(host.proposals(), []);
}

/// By the time the ReadIndex completes, the ID may belong to a new lease.
#[test]
fn regranted_lease_is_not_revoked() {
    let mut host = Host::with_lease(7, 10);
    host.sleep(10);
    host.take();
    let command = |sequence, command| Some(Proposal { term: Term(1), sequence, command });
    let granted = Command::Grant { id: id(7), ttl: Ttl::from_secs(60) };
    host.commit(vec![
        entry(2, 1, command(50, Command::Revoke { id: id(7) })),
        entry(3, 1, command(51, granted)),
    ]);
    host.confirm();
    assert_eq!(host.proposals(), []);
}

/// A late renew must not keep the lease alive until the retry.
#[test]
fn retained_lease_expires_after_cancelled_renew() {
    let mut host = Host::with_lease(7, 10);
    let expires =
        |host: &mut Host| host.take().iter().any(|output| matches!(output, Output::Expired(_)));
    host.sleep(8);
    host.submit(Request::Renew { id: id(7) });
    host.sleep(2);
    host.submit(Request::Renew { id: id(7) });
    host.sleep(3);
    assert!(!expires(&mut host), "the first renew came in time");
    host.sleep(2);
    assert!(expires(&mut host), "it has waited for too long");
}

// Miscellaneous

#[test]
fn stop_responds_to_all_requests() {
    let mut host = Host::with_lease(7, 10);
    host.submit(Request::Revoke { id: id(7) });
    host.submit(Request::Renew { id: id(7) });
    host.member.stop(host.now);
    host.member.stop(host.now);
    let not_primary = Err(RequestError::NotPrimary { leader: None });
    assert_eq!(host.answers(), [(2, Err(RequestError::Unknown)), (3, not_primary)]);
    host.submit(Request::Renew { id: id(7) });
    assert_eq!(host.answers(), [(4, Err(RequestError::Stopped))]);
    assert_eq!(host.member.poll_timeout(), None);
}

#[test]
fn snapshot_installs_in_one_transaction() {
    let mut host = Host::with_lease(7, 10);
    let record = LeaseRecord { id: id(8), ttl: Ttl::from_secs(5), remaining: None };
    let items = vec![(Item::from("a"), id(8))];
    let state = StateAt {
        applied: LogIndex(9),
        snapshot: Snapshot { leases: vec![record], items },
        ..StateAt::default()
    };
    host.member.handle_installed(host.now, &state).unwrap();
    let commits: Vec<_> = host.take().into_iter().filter_map(commit).collect();
    assert_eq!(commits.len(), 1);
    assert!(commits[0].reset);
    assert_eq!((commits[0].after, commits[0].applied), (LogIndex(1), LogIndex(9)));
    let writes = [Write::PutLease(record), Write::PutItem("a".into(), id(8))];
    assert_eq!(commits[0].changes, writes.map(Change::Write));
    assert_eq!(host.member.state().as_ref(), Some(&state));
    assert!(!host.member.is_primary());
    host.member.handle_installed(host.now, &StateAt::default()).unwrap();
    assert_eq!(host.member.state().as_ref(), Some(&state), "one that is behind is ignored");
}

/// Members that differ in role, settings and deliveries: same indexes, same digests, same stores.
#[test]
fn state_is_independent_of_delivery() {
    let slow = Config::default().with_min_ttl(Ttl::from_secs(60)).with_hash_key(7);
    let commands = (1..=400_u64).map(|step| {
        let id = id(i64::try_from(step * 7 % 23).unwrap() + 1);
        let items =
            vec![Item::from(format!("k{}", step % 11)), Item::from(format!("k{}", step % 5))];
        match step % 6 {
            0 | 1 => Command::Grant { id, ttl: Ttl::from_millis(step) },
            2 | 3 => Command::Attach { id, items },
            4 => Command::Detach { id, items },
            _ => Command::Revoke { id },
        }
    });
    let log: Vec<Entry> = (1..)
        .zip(commands)
        .map(|(index, command)| {
            entry(index, 1, Some(Proposal { term: Term(1), sequence: index, command }))
        })
        .collect();
    let mut ends = Vec::new();
    for (config, size, leads) in [(Config::default(), 1, true), (slow, 37, false)] {
        let mut store = MemoryBackend::new();
        let mut host = Host::with(&config);
        if leads {
            host.member.handle_role(host.now, leader(1, 0));
        }
        for chunk in log.chunks(size) {
            host.member.handle_committed(host.now, chunk.to_vec());
            for transaction in host.outputs().into_iter().filter_map(commit) {
                store.commit(transaction).unwrap();
            }
        }
        host.member.check();
        let stored = store.load().unwrap();
        assert_eq!(stored.snapshot, host.member.lessor().snapshot());
        assert_eq!(stored.digest, host.member.lessor().digest());
        ends.push(stored);
    }
    assert_eq!(ends[0], ends[1]);
    assert!(ends[0].snapshot.leases.len() > 3);
}

#[test]
fn attach_rejects_empty_item() {
    let mut host = Host::with_lease(7, 60);
    let attach =
        |keys: [&str; 2]| Request::Attach { id: id(7), items: keys.map(Item::from).into() };
    host.submit(attach(["a", ""]));
    host.submit(Request::Claim { id: id(7), items: vec!["".into()] });
    let refused = RequestError::Refused(Error::EmptyItem);
    assert_eq!(host.answers(), [(2, Err(refused)), (3, Err(refused))]);
    assert_eq!(host.proposals(), []);
    host.submit(attach(["a", "b"]));
    assert_eq!(host.proposals().len(), 1);
    // The log of an earlier version may contain an empty item, which can still be detached.
    let command = Command::Attach { id: id(7), items: vec!["".into()] };
    host.commit(vec![entry(2, 1, Some(Proposal { term: Term(1), sequence: 9, command }))]);
    assert_eq!(host.member.lessor().lease_of(&"".into()), Some(id(7)));
    host.submit(Request::Detach { id: id(7), items: vec!["".into()] });
    assert_eq!(host.proposals().len(), 1);
}

// Claims and idempotent grants

#[test]
fn claim_returns_index_or_holder() {
    let mut host = Host::with_lease(7, 60);
    host.submit(grant(8, 60));
    for number in [7, 8, 7] {
        host.submit(Request::Claim { id: id(number), items: vec!["lock".into()] });
    }
    let proposals = host.proposals().into_iter();
    host.commit((2..).zip(proposals).map(|(at, one)| entry(at, 1, Some(one))).collect());
    let at = |index| Ok(Response::Applied { index: LogIndex(index) });
    let granted = Response::Granted { id: id(8), ttl: Ttl::from_secs(60), index: LogIndex(2) };
    let held = Err(RequestError::Refused(Error::ItemHeld(id(7))));
    assert_eq!(host.answers(), [(2, Ok(granted)), (3, at(3)), (4, held), (5, at(5))]);
}

/// The first attempt has an unknown outcome, but was applied.
#[test]
fn grant_once_is_idempotent() {
    let mut host = Host::primary();
    let request_id = RequestId(7);
    let submit = |host: &mut Host, secs| {
        host.submit(Request::GrantOnce { request: request_id, ttl: Ttl::from_secs(secs) });
    };
    let granted = |index| {
        let ttl = Ttl::from_secs(10);
        Ok(Response::Granted { id: request_id.lease(), ttl, index: LogIndex(index) })
    };
    submit(&mut host, 10);
    host.sleep(7);
    assert_eq!(host.answers(), [(1, Err(RequestError::Unknown))]);
    // The first attempt is in flight when the second is made, with another TTL.
    submit(&mut host, 20);
    let both = host.proposals().into_iter();
    host.commit((1..).zip(both).map(|(at, one)| entry(at, 1, Some(one))).collect());
    assert_eq!(host.answers(), [(2, granted(2))]);
    // The lease exists, so the request is a read and proposes nothing.
    submit(&mut host, 30);
    assert_eq!((host.answers(), host.proposals()), (Vec::new(), Vec::new()));
    host.confirm();
    assert_eq!(host.answers(), [(3, granted(2))]);
    // The lease has ended, so a new one is granted.
    host.submit(Request::Revoke { id: request_id.lease() });
    let revoke = host.proposals();
    host.commit(vec![entry(3, 1, revoke.into_iter().next())]);
    submit(&mut host, 10);
    let again = host.proposals();
    host.commit(vec![entry(4, 1, again.into_iter().next())]);
    assert_eq!(host.answers()[1..], [(5, granted(4))]);
}

/// A member with a clock, and its outputs that the test has not yet taken.
struct Host {
    member: Member,
    now: Instant,
    tickets: u64,
    /// The latest ReadIndex.
    asked: Confirmation,
    unseen: Vec<Output>,
}

impl Host {
    fn with(config: &Config) -> Self {
        let member = Member::new(config, &StateAt::default()).unwrap();
        let asked = Confirmation(0);
        Self { member, now: Instant::ZERO, tickets: 0, asked, unseen: Vec::new() }
    }

    fn new() -> Self {
        Self::with(&Config::default())
    }

    /// Leads term 1, with nothing in the log.
    fn primary() -> Self {
        let mut host = Self::new();
        host.member.handle_role(host.now, leader(1, 0));
        assert!(host.member.is_primary());
        host
    }

    /// A primary that has granted one lease, at index 1.
    fn with_lease(number: i64, secs: u64) -> Self {
        let mut host = Self::primary();
        host.submit(grant(number, secs));
        let proposal = host.proposals().remove(0);
        host.commit(vec![entry(1, 1, Some(proposal))]);
        assert_eq!(host.answers().len(), 1);
        host.take();
        host
    }

    fn submit(&mut self, request: Request) {
        self.tickets += 1;
        self.member.request(self.now, Ticket(self.tickets), request);
    }

    fn commit(&mut self, entries: Vec<Entry>) {
        self.member.handle_committed(self.now, entries);
    }

    fn sleep(&mut self, secs: u64) {
        self.now = self.now.saturating_add(Duration::from_secs(secs));
        self.member.handle_timeout(self.now);
    }

    /// Confirms the latest ReadIndex.
    fn confirm(&mut self) {
        self.confirmations();
        self.confirm_number(self.asked);
    }

    fn confirm_number(&mut self, confirmation: Confirmation) {
        self.member.handle_confirmed(self.now, confirmation, Some(self.member.applied()));
    }

    /// Drains the member's outputs. Commits complete immediately.
    fn outputs(&mut self) -> Vec<Output> {
        let mut outputs = Vec::new();
        while let Some(output) = self.member.poll_output() {
            if let Output::Commit(transaction) = &output {
                self.member.handle_persisted(self.now, transaction.applied);
            }
            outputs.push(output);
        }
        outputs
    }

    fn take(&mut self) -> Vec<Output> {
        let new = self.outputs();
        for output in &new {
            if let Output::Confirm(confirmation) = output {
                self.asked = *confirmation;
            }
        }
        self.unseen.extend(new);
        std::mem::take(&mut self.unseen)
    }

    /// Takes the outputs that `pick` picks, and leaves the others.
    fn pick<T>(&mut self, pick: impl Fn(&Output) -> Option<T>) -> Vec<T> {
        let mut picked = Vec::new();
        let mut left = Vec::new();
        for output in self.take() {
            match pick(&output) {
                Some(wanted) => picked.push(wanted),
                None => left.push(output),
            }
        }
        self.unseen = left;
        picked
    }

    fn proposals(&mut self) -> Vec<Proposal> {
        self.pick(|output| {
            if let Output::Propose(proposal) = output { Some(proposal.clone()) } else { None }
        })
    }

    fn confirmations(&mut self) -> Vec<Confirmation> {
        self.pick(|output| if let Output::Confirm(asked) = output { Some(*asked) } else { None })
    }

    fn answers(&mut self) -> Vec<(u64, Result<Response, RequestError>)> {
        self.pick(|output| {
            if let Output::Answer { ticket, answer } = output {
                Some((ticket.0, answer.clone()))
            } else {
                None
            }
        })
    }
}

fn commit(output: Output) -> Option<lessor::Transaction> {
    if let Output::Commit(transaction) = output { Some(transaction) } else { None }
}

fn leader(term: u64, barrier: u64) -> Role {
    Role::Leader { term: Term(term), barrier: LogIndex(barrier) }
}

fn entry(index: u64, term: u64, proposal: Option<Proposal>) -> Entry {
    Entry { index: LogIndex(index), term: Term(term), proposal }
}

fn grant(number: i64, secs: u64) -> Request {
    Request::Grant { id: Some(id(number)), ttl: Ttl::from_secs(secs) }
}

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

/// A busy host polls the response only after the request's deadline.
#[test]
fn ready_response_survives_timeout() {
    let config = Config::default();
    let state = StateAt::default();
    let mut specification = Specification::new(&config, &state);
    let mut member = Member::new(&config, &state).unwrap();
    let role = Role::Leader { term: Term(1), barrier: LogIndex(0) };
    let promote = MemberInput::Request { ticket: Ticket(1), request: Request::Promote };
    let inputs = [(0, MemberInput::Role(role)), (0, promote), (60, MemberInput::Timeout)];
    for (secs, input) in inputs {
        let now = Instant::from_secs(secs);
        specification.input(now, &input);
        member.handle_input(now, input).unwrap();
        specification.handled(&member).unwrap();
    }
    let answer = Output::Answer { ticket: Ticket(1), answer: Ok(Response::Done) };
    assert_eq!(member.poll_output(), Some(answer));
}

#[test]
fn lost_checkpoints_delay_no_renew() {
    let mut host = Host::with_lease(7, 3_600);
    let interval = Config::default().checkpoint_interval.as_secs();
    // The log loses a checkpoint, the resets of a renew, and the next checkpoint.
    host.sleep(interval);
    host.submit(Request::Renew { id: id(7) });
    host.confirm();
    for secs in [3, 3, interval] {
        host.sleep(secs);
    }
    assert_eq!(host.proposals().len(), 5);
    assert_eq!(host.answers(), [(2, Err(RequestError::Unknown))]);

    host.submit(Request::Renew { id: id(7) });
    host.confirm();
    let reset = host.proposals().remove(0);
    host.commit(vec![entry(2, 1, Some(reset))]);
    assert_eq!(host.answers(), [(3, Ok(Response::Renewed { ttl: Ttl::from_secs(3_600) }))]);
}

#[test]
fn saturated_clock_keeps_timeout() {
    let mut host = Host::with(&Config::default().with_request_timeout(Duration::ZERO));
    host.now = Instant::MAX;
    host.submit(Request::Promote);
    assert!(host.member.poll_timeout().is_some());
}
