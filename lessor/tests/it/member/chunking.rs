//! Large commands are applied in chunks, and other requests are served in between.

use std::time::Duration;

use lessor::{
    Command, Config, Effect, Entry, Error, Instant, Item, LeaseId, Lessor, LogIndex, Member,
    Output, Proposal, Request, RequestError, Response, Role, StateAt, Term, Ticket, Ttl, Write,
};

/// The writes and the digest equal those of a single call, and the invariants hold between chunks.
#[test]
fn chunked_apply_matches_atomic_apply() {
    let commands = [
        Command::Attach { id: id(1), items: items(0..4_500) },
        Command::Attach { id: id(2), items: items(1_500..6_000) },
        Command::Detach { id: id(2), items: items(1_000..3_700) },
        Command::Attach { id: id(2), items: Vec::new() },
        Command::Revoke { id: id(2) },
        Command::Revoke { id: id(1) },
        Command::Claim { id: id(3), items: items(500..1_500) },
        Command::Claim { id: id(3), items: items(0..3_700) },
    ];
    let mut at_once = lessor();
    let mut chunked = at_once.clone();
    let mut calls = Vec::new();
    for command in commands {
        at_once.apply(NOW, command.clone()).unwrap();
        let mut done = chunked.begin(NOW, command).unwrap();
        calls.push(1);
        while !done {
            assert!(chunked.is_applying());
            chunked.check();
            done = chunked.resume_apply(NOW).unwrap();
            *calls.last_mut().unwrap() += 1;
        }
        chunked.check();
        assert!(!chunked.is_applying());
        assert_eq!(effects(&mut chunked), effects(&mut at_once));
        assert_eq!(chunked.snapshot(), at_once.snapshot());
        assert_eq!(chunked.digest(), at_once.digest());
    }
    assert_eq!(calls, [5, 5, 3, 1, 3, 2, 1, 8]);
    assert_eq!(chunked.resume_apply(NOW), Ok(true), "there is nothing to do");
}

/// Between the chunks of a revoke, one lease is renewed, another expires, and the role changes.
#[test]
fn requests_are_served_between_chunks() {
    let mut lessor = lessor();
    lessor.apply(NOW, Command::Attach { id: id(1), items: items(0..4_500) }).unwrap();
    lessor.renew(NOW, Ticket(1), id(1));
    effects(&mut lessor);
    assert_eq!(lessor.begin(NOW, Command::Revoke { id: id(1) }), Ok(false));

    let later = NOW + Duration::from_secs(10);
    lessor.handle_timeout(later);
    lessor.renew(later, Ticket(2), id(3));
    lessor.renew(later, Ticket(3), id(1));
    let ttl = Ttl::from_secs(30);
    let served = effects(&mut lessor);
    assert!(matches!(&served[0], Effect::Expired(batch) if batch.leases == [id(2)]));
    assert_eq!(served[1], Effect::Renewed { ticket: Ticket(2), result: Ok(ttl) });
    assert_eq!(served[2], Effect::Renewed { ticket: Ticket(3), result: Ok(ttl) });
    lessor.demote(later);
    lessor.promote(later, Duration::ZERO);
    lessor.handle_timeout(later + Duration::from_secs(30));
    lessor.renew(later + Duration::from_secs(30), Ticket(4), id(1));
    effects(&mut lessor);
    lessor.check();

    while lessor.resume_apply(later) == Ok(false) {
        assert_eq!(effects(&mut lessor), [], "all is deleted at once, at the end");
    }
    let ended = effects(&mut lessor);
    assert!(matches!(&ended[0], Effect::RangeDelete(all) if all.items == items(0..4_500)));
    assert_eq!(ended[1], Effect::Write(Write::DeleteLease(id(1))));
    let result = Err(Error::LeaseNotFound);
    assert_eq!(ended[2..], [Effect::Renewed { ticket: Ticket(4), result }]);
    lessor.check();
}

#[test]
fn rejection_and_recovery_clear_partial_apply() {
    let mut lessor = lessor();
    let unknown = Command::Attach { id: id(9), items: items(0..4_500) };
    assert_eq!(lessor.begin(NOW, unknown), Err(Error::LeaseNotFound));
    assert!(!lessor.is_applying());
    let before = lessor.snapshot();
    let attach = Command::Attach { id: id(1), items: items(0..4_500) };
    assert_eq!(lessor.begin(NOW, attach), Ok(false));
    lessor.recover(NOW, &before).unwrap();
    assert!(!lessor.is_applying());
    lessor.check();
    assert_eq!(lessor.snapshot(), before);
}

/// Another lease holds the last item, so the conflict appears only in a later chunk. Nothing is attached.
#[test]
fn chunked_claim_is_atomic() {
    let mut lessor = lessor();
    lessor.apply(NOW, Command::Attach { id: id(2), items: items(4_498..4_499) }).unwrap();
    lessor.apply(NOW, Command::Attach { id: id(1), items: items(4_499..4_500) }).unwrap();
    effects(&mut lessor);
    let before = lessor.snapshot();
    let claim = || Command::Claim { id: id(3), items: items(0..4_500) };
    assert_eq!(lessor.begin(NOW, claim()), Ok(false));
    let refusal =
        std::iter::from_fn(|| Some(lessor.resume_apply(NOW))).find(|one| *one != Ok(false));
    assert_eq!(refusal, Some(Err(Error::ItemHeld(id(2)))));
    assert!(!lessor.is_applying());
    assert_eq!((effects(&mut lessor), lessor.snapshot()), (Vec::new(), before));
    assert_eq!(lessor.apply(NOW, claim()), refusal.unwrap().map(drop));
    lessor.check();
}

/// A renew does not wait for an attach, even to its own lease. If a queued entry revokes its lease, it waits and fails.
#[test]
fn renew_during_partial_apply() {
    let mut member = leader();
    let granted = (1..=3).map(|number| Command::Grant { id: id(number), ttl: Ttl::from_secs(30) });
    commit(&mut member, granted);
    member.handle_persisted(NOW, LogIndex(3));
    commit(
        &mut member,
        [Command::Attach { id: id(1), items: items(0..4_500) }, Command::Revoke { id: id(2) }],
    );
    assert!(member.is_applying());
    for number in 1..=3_u8 {
        let request = Request::Renew { id: id(number.into()) };
        member.request(NOW, Ticket(number.into()), request);
    }
    member.request(NOW, Ticket(4), Request::TimeToLive { id: id(3) });
    let renewed = Ok(Response::Renewed { ttl: Ttl::from_secs(30) });
    assert_eq!(answers(&mut member), [(Ticket(1), renewed.clone()), (Ticket(3), renewed)]);
    let mut chunks = 0;
    while member.is_applying() {
        assert_eq!(answers(&mut member), [], "what it speaks of may be half done");
        member.resume_apply(NOW);
        chunks += 1;
    }
    assert_eq!(chunks, 5, "four more of the items, and one of what is behind");
    member.handle_persisted(NOW, LogIndex(5));
    let rest = answers(&mut member);
    assert_eq!(rest.len(), 2, "{rest:?}");
    let gone = Err(RequestError::Refused(Error::LeaseNotFound));
    assert!(rest.contains(&(Ticket(2), gone)));
    assert!(rest.iter().any(|(ticket, answer)| *ticket == Ticket(4) && answer.is_ok()));
}

/// A renew that waits for uncommitted entries is served once they are known, even during a chunked command.
#[test]
fn blocked_renew_overtakes_partial_apply() {
    let mut member = leader();
    let granted = (1..=3).map(|number| Command::Grant { id: id(number), ttl: Ttl::from_secs(30) });
    commit(&mut member, granted);
    member.handle_persisted(NOW, LogIndex(3));
    member.request(NOW, Ticket(1), Request::Renew { id: id(3) });
    assert_eq!(answers(&mut member), [], "5 entries are committed");
    let attach = Command::Attach { id: id(1), items: items(0..4_500) };
    commit(&mut member, [attach]);
    assert!(member.is_applying());
    assert_eq!(answers(&mut member), [], "one of them may revoke the lease");
    let index = LogIndex(5);
    let term = Term(1);
    member.handle_committed(NOW, vec![Entry { index, term, proposal: None }]);
    assert!(member.is_applying());
    let renewed = Ok(Response::Renewed { ttl: Ttl::from_secs(30) });
    assert_eq!(answers(&mut member), [(Ticket(1), renewed)]);
}

/// The chunk size also limits the items of many small commands together.
#[test]
fn entry_batch_fits_one_chunk() {
    let mut member = leader();
    commit(&mut member, [Command::Grant { id: id(1), ttl: Ttl::from_secs(30) }]);
    let attach =
        |number: u32| Command::Attach { id: id(1), items: items(number * 400..(number + 1) * 400) };
    commit(&mut member, (0..5).map(attach));
    let attached = |member: &Member| member.lessor().items(id(1)).count();
    let mut applied = vec![attached(&member)];
    while member.is_applying() {
        member.resume_apply(NOW);
        applied.push(attached(&member));
    }
    assert_eq!(applied, [800, 1_600, 2_000]);
}

#[test]
fn renew_overtakes_unrelated_backlog() {
    let mut member = leader();
    commit(
        &mut member,
        (1..=3).map(|number| Command::Grant { id: id(number), ttl: Ttl::from_secs(30) }),
    );
    member.handle_persisted(NOW, LogIndex(3));
    // Each command fills one call, and none is split.
    let attach = || Command::Attach { id: id(1), items: items(0..1_000) };
    commit(&mut member, [attach(), attach(), Command::Revoke { id: id(2) }]);
    member.request(NOW, Ticket(2), Request::Renew { id: id(2) });
    member.request(NOW, Ticket(3), Request::Renew { id: id(3) });
    member.request(NOW, Ticket(4), Request::TimeToLive { id: id(3) });
    assert_eq!(
        answers(&mut member),
        [(Ticket(3), Ok(Response::Renewed { ttl: Ttl::from_secs(30) }))]
    );
}

/// Five minutes after a promotion, the checkpoints of all leases may be due at once.
#[test]
fn checkpoints_are_chunked() {
    let mut lessor = Lessor::new(&Config::default());
    lessor.promote(NOW, Duration::ZERO);
    for number in 1..=25_000 {
        lessor.apply(NOW, Command::Grant { id: id(number), ttl: Ttl::from_secs(3_600) }).unwrap();
    }
    effects(&mut lessor);
    let later = NOW + Duration::from_secs(600);
    let mut proposed = Vec::new();
    while lessor.poll_timeout().is_some_and(|at| at <= later) {
        lessor.handle_timeout(later);
        let checkpoints = effects(&mut lessor).into_iter().map(|effect| {
            if let Effect::Checkpoint(checkpoints) = effect { checkpoints.len() } else { 0 }
        });
        proposed.push(checkpoints.sum::<usize>());
    }
    assert_eq!(proposed, [10_000, 10_000, 5_000]);
}

/// A partially applied command must never appear in a snapshot.
#[test]
fn no_snapshot_after_stop_mid_command() {
    let mut member = leader();
    commit(&mut member, [Command::Grant { id: id(1), ttl: Ttl::from_secs(30) }]);
    assert_eq!(member.state().unwrap().applied, LogIndex(1));
    commit(&mut member, [Command::Attach { id: id(1), items: items(0..4_500) }]);
    member.stop(NOW);
    assert_eq!(member.state(), None);
}

/// The response waits for a revoke that the stopped member will never finish.
#[test]
fn stop_mid_command_responds_to_renew() {
    let mut member = leader();
    commit(&mut member, [Command::Grant { id: id(1), ttl: Ttl::from_secs(30) }]);
    for chunk in [0..1_000, 1_000..2_000] {
        commit(&mut member, [Command::Attach { id: id(1), items: items(chunk) }]);
    }
    member.request(NOW, Ticket(1), Request::Renew { id: id(1) });
    let Some(Output::Confirm(round)) = member.poll_output() else { panic!("no ReadIndex round") };
    commit(&mut member, [Command::Revoke { id: id(1) }]);
    member.handle_confirmed(NOW, round, Some(LogIndex(3)));
    assert_eq!(answers(&mut member), []);
    member.stop(NOW);
    assert_eq!(answers(&mut member), [(Ticket(1), Err(RequestError::Unknown))]);
}

fn leader() -> Member {
    let mut member = Member::new(&Config::default(), &StateAt::default()).unwrap();
    member.handle_role(NOW, Role::Leader { term: Term(1), barrier: LogIndex(0) });
    member
}

/// Delivers the commands as committed entries of the member's term.
fn commit(member: &mut Member, commands: impl IntoIterator<Item = Command>) {
    let mut index = member.applied();
    let entries = commands.into_iter().map(|command| {
        index = index.next();
        let proposal = Proposal { term: Term(1), sequence: 1_000 + index.0, command };
        Entry { index, term: Term(1), proposal: Some(proposal) }
    });
    member.handle_committed(NOW, entries.collect());
}

/// Confirms the member's ReadIndex, and returns its responses.
fn answers(member: &mut Member) -> Vec<(Ticket, Result<Response, RequestError>)> {
    let mut answers = Vec::new();
    while let Some(output) = member.poll_output() {
        match output {
            Output::Answer { ticket, answer } => answers.push((ticket, answer)),
            Output::Confirm(confirmation) => {
                member.handle_confirmed(NOW, confirmation, Some(LogIndex(5)));
            }
            Output::Propose(_)
            | Output::Campaign
            | Output::Resign
            | Output::Commit(_)
            | Output::Waits(_)
            | Output::Expired(_) => {}
        }
    }
    answers
}

/// A primary with three leases, of which the second expires first.
fn lessor() -> Lessor {
    let mut lessor = Lessor::new(&Config::default());
    lessor.promote(NOW, Duration::ZERO);
    for (number, secs) in [(1, 30), (2, 10), (3, 30)] {
        let ttl = Ttl::from_secs(secs);
        lessor.apply(NOW, Command::Grant { id: id(number), ttl }).unwrap();
    }
    effects(&mut lessor);
    lessor
}

fn items(numbers: std::ops::Range<u32>) -> Vec<Item> {
    numbers.map(|number| Item::from(format!("{number:05}"))).collect()
}

fn effects(lessor: &mut Lessor) -> Vec<Effect> {
    std::iter::from_fn(|| lessor.poll_effect()).collect()
}

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

const NOW: Instant = Instant::from_secs(1);
