//! What `Replica` adds to a member: its start, the log's contract, and the single timer.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::backend::Stored;
use lessor::{
    Command, Config, Entry, Instant, LeaseId, LeaseRecord, LogIndex, MemberInput, Output, Replica,
    ReplicaError, Request, Role, Term, Ticket, Ttl,
};

const NOW: Instant = Instant::from_secs(1);
const TTL: Ttl = Ttl::from_secs(10);

fn leader(config: &Config, id_salt: u64) -> Replica {
    let mut replica = Replica::open(config, Stored::default(), id_salt).unwrap();
    let role = Role::Leader { term: Term(1), barrier: LogIndex(0) };
    replica.handle_input(NOW, MemberInput::Role(role)).unwrap();
    replica
}

fn send(replica: &mut Replica, request: Request) {
    replica.handle_input(NOW, MemberInput::Request { ticket: Ticket(1), request }).unwrap();
}

fn entries(indexes: impl IntoIterator<Item = u64>) -> MemberInput {
    let entry = |index| Entry { index: LogIndex(index), term: Term(1), proposal: None };
    MemberInput::Committed(indexes.into_iter().map(entry).collect())
}

#[test]
fn salt_decides_lease_ids() {
    let first_id = |id_salt| {
        let mut replica = leader(&Config::default().with_id_salt(9), id_salt);
        send(&mut replica, Request::Grant { id: None, ttl: TTL });
        let Some(Output::Propose(proposal)) = replica.poll_output() else { panic!("no proposal") };
        let Command::Grant { id, .. } = proposal.command else { panic!("no grant") };
        id
    };
    assert_eq!(first_id(1), first_id(1));
    assert_ne!(first_id(1), first_id(2));
}

#[test]
fn open_checks_the_digest() {
    let mut stored = Stored::default();
    let id = LeaseId::new(7).unwrap();
    stored.snapshot.leases.push(LeaseRecord { id, ttl: TTL, remaining: None });
    let error = Replica::open(&Config::default(), stored.clone(), 1).unwrap_err();
    let ReplicaError::Digest { found, .. } = error else { panic!("{error}") };
    stored.digest = found;
    let replica = Replica::open(&Config::default(), stored, 1).unwrap();
    assert!(replica.member().lessor().lookup(id).is_some());
}

#[test]
fn timer_applies_the_remaining_chunks() {
    let mut config = Config::default();
    config.chunk_size = NonZeroU32::MIN;
    let mut replica = Replica::open(&config, Stored::default(), 1).unwrap();
    replica.handle_input(NOW, entries(1..=3)).unwrap();
    assert!(replica.poll_timeout().is_some_and(|due| due <= NOW));
    replica.handle_timeout(NOW);
    assert_eq!(replica.member().applied(), LogIndex(2));
    replica.handle_input(NOW, MemberInput::Timeout).unwrap();
    assert_eq!(replica.member().applied(), LogIndex(3));
    assert_eq!(replica.poll_timeout(), None);
}

#[test]
fn timer_resigns_a_term_that_was_left() {
    let mut replica = leader(&Config::default(), 1);
    send(&mut replica, Request::LeaseOf { item: "lock".into() });
    let Some(Output::Confirm(confirmation)) = replica.poll_output() else { panic!("no round") };
    replica.handle_input(NOW, MemberInput::Confirmed { confirmation, committed: None }).unwrap();
    assert!(matches!(replica.poll_output(), Some(Output::Answer { answer: Err(_), .. })));
    for (seconds, warning) in [(1, None), (6, Some("resign"))] {
        let due = NOW.saturating_add(Duration::from_secs(seconds));
        assert_eq!(replica.poll_timeout(), Some(due));
        replica.handle_timeout(due);
        assert_eq!(replica.poll_output(), Some(Output::Resign));
        assert_eq!(replica.poll_output(), None);
        assert_eq!(replica.poll_warning().map(|it| it.rule()), warning);
    }
    let follows = MemberInput::Role(Role::Follower { leader: None });
    replica.handle_input(Instant::from_secs(8), follows).unwrap();
    assert_eq!(replica.poll_timeout(), None);
}

#[test]
fn violation_ends_the_replica() {
    let mut replica = leader(&Config::default(), 1);
    replica.handle_input(NOW, entries([1])).unwrap();
    send(&mut replica, Request::Grant { id: None, ttl: TTL });
    assert!(replica.poll_timeout().is_some());
    let error = replica.handle_input(NOW, entries([3])).unwrap_err();
    assert!(matches!(&error, ReplicaError::Log(it) if it.rule() == "no-gaps"), "{error}");
    assert_eq!(replica.handle_input(NOW, entries([2])), Err(error));
    assert_eq!(replica.poll_output(), None);
    assert_eq!(replica.poll_timeout(), None);
}
