//! The Raft log passes the contract suite of `Log`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::driver::{Log, LogEvent, TokioRuntime};
use lessor::testing::log_suite;
use lessor::{LogIndex, MemberId, Role};
use lessor_raft::{RaftLog, Settings, Transport};
use redb::Database;
use redb::backends::InMemoryBackend;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

const TICK: Duration = Duration::from_millis(10);

type Message = (MemberId, Vec<u8>);

/// The peers that each member has last given to its transport.
type Peers = Arc<Mutex<BTreeMap<MemberId, Vec<MemberId>>>>;

/// Channels between the members.
struct Channels {
    member: MemberId,
    inbox: UnboundedReceiver<Message>,
    others: BTreeMap<MemberId, UnboundedSender<Message>>,
    peers: Peers,
}

impl Transport for Channels {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.others[&to].send((self.member, message)).unwrap();
    }

    async fn recv(&mut self) -> Message {
        self.inbox.recv().await.unwrap()
    }

    fn set_peers(&mut self, peers: &[MemberId]) {
        self.peers.lock().unwrap().insert(self.member, peers.to_vec());
    }
}

fn group(
    members: u64,
    seed: u64,
    peers: &Peers,
) -> Vec<(MemberId, RaftLog<TokioRuntime, Channels>)> {
    let founders: Vec<MemberId> = (1..=members).map(MemberId).collect();
    let (senders, inboxes): (Vec<_>, Vec<_>) = founders.iter().map(|_| unbounded_channel()).unzip();
    let others: BTreeMap<_, _> = founders.iter().copied().zip(senders).collect();
    let open = |(member, inbox): (&MemberId, _)| {
        let member = *member;
        let founders = founders.clone();
        let seed = seed * 10 + member.0;
        let settings = Settings { member, founders, group: 1, election_ticks: 10, keep: 20, seed };
        let transport = Channels { member, inbox, others: others.clone(), peers: peers.clone() };
        let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
        let log = RaftLog::open(TokioRuntime::new(), transport, Arc::new(database), settings, TICK);
        (member, log.unwrap())
    };
    founders.iter().zip(inboxes).map(open).collect()
}

#[tokio::test(start_paused = true)]
async fn raft_log_contract() {
    for (members, seed) in [(1, 1), (2, 2), (3, 3), (3, 4), (5, 5)] {
        let logs = group(members, seed, &Peers::default());
        let checker = log_suite(&TokioRuntime::new(), logs, TICK, seed).await;
        let checker = checker.unwrap_or_else(|breach| panic!("{members} members: {breach}"));
        assert!(checker.committed() > 50, "{} proposals of {members} members", checker.committed());
    }
}

#[tokio::test(start_paused = true)]
async fn transport_learns_its_peers() {
    let peers = Peers::default();
    log_suite(&TokioRuntime::new(), group(3, 1, &peers), TICK, 1).await.unwrap();
    assert_eq!(peers.lock().unwrap().get(&MemberId(1)), Some(&vec![MemberId(2), MemberId(3)]));
}

/// Always has another message, each of which takes a millisecond.
struct Flood(u32);

impl Transport for Flood {
    fn send(&mut self, _: MemberId, _: Vec<u8>) {}

    async fn recv(&mut self) -> Message {
        self.0 = self.0.checked_sub(1).expect("no election during the flood");
        // The clock moves on the first poll; a second one would let the log wait for its timer.
        let _ = tokio::time::advance(Duration::from_millis(1)).now_or_never();
        (MemberId(2), Vec::new())
    }
}

#[tokio::test(start_paused = true)]
async fn incoming_messages_do_not_starve_ticks() {
    let member = MemberId(1);
    let settings = Settings {
        member,
        founders: vec![member],
        group: 1,
        election_ticks: 10,
        keep: 20,
        seed: 1,
    };
    let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
    let mut log =
        RaftLog::open(TokioRuntime::new(), Flood(20_000_000), Arc::new(database), settings, TICK)
            .unwrap();
    log.start(LogIndex(0)).unwrap();
    while !matches!(log.next().await.unwrap(), LogEvent::Role(Role::Leader { .. })) {}
}
