//! A gRPC channel with the policy `round_robin`: a TCP connection to each member, as grpc-go keeps it on Linux.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use lessor::MemberId;
use rand_chacha::rand_core::Rng;

/// etcdctl asks for a ping after 2 s of silence, which grpc-go raises to this.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// etcdctl's timeout for a ping. grpc-go also makes it the socket's `TCP_USER_TIMEOUT`.
const PING_TIMEOUT: Duration = Duration::from_secs(6);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// The backoff between dials grows by 60% each time, with a jitter of 20%.
const FIRST_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(120);
/// Linux's first retransmission timeouts, for a SYN and for data on a local network.
const SYN_RTO: Duration = Duration::from_secs(1);
const DATA_RTO: Duration = Duration::from_millis(210);
const MAX_RTO: Duration = Duration::from_secs(120);
/// Linux's timers of a few seconds fire up to this much late.
const TIMER_SLACK_MS: u32 = 256;

/// What a packet finds at a member's address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reach {
    /// The process with this number runs, and has known for this long that it has no leader.
    Serving { process: u64, leaderless: Duration },
    /// The kernel acknowledges packets, but its process does not read them.
    Frozen { process: u64 },
    /// No process listens, so the kernel sends a reset.
    Refusing,
    /// The machine has no power, or the packet is dropped.
    Silent,
}

#[derive(Clone, Debug)]
pub(super) struct Channel {
    connections: BTreeMap<MemberId, Connection>,
    /// The last pick. grpc-go draws a new start whenever the set of ready connections changes.
    turn: Option<usize>,
    pings: bool,
}

#[derive(Clone, Debug)]
enum Connection {
    /// The dial begins at the SYN's first transmission, and `backoff` follows if it fails.
    Dialing { syn: Segment, backoff: Duration },
    Ready {
        process: u64,
        ping_at: Duration,
        /// How long a segment may stay unacknowledged.
        timeout: Duration,
        unacknowledged: Option<Segment>,
    },
}

/// When TCP first transmits a segment, and when it does so next.
#[derive(Clone, Copy, Debug)]
struct Segment {
    first: Duration,
    next: Duration,
}

impl Segment {
    fn at(first: Duration) -> Self {
        Self { first, next: first }
    }

    /// Since Linux 6.5 the first timeouts do not double, so a SYN goes out again after 1, 2, 3, 4, 5, 7, 11 and 19 s.
    fn back_off_syn(&mut self) {
        let doubled = (self.next - self.first).saturating_sub(3 * SYN_RTO);
        self.wait(doubled.max(SYN_RTO), CONNECT_TIMEOUT);
    }

    /// A loss probe precedes the first timeout, so data goes out again after 0.2, 0.4, 0.8, … 6.7 and 13.4 s.
    fn back_off_data(&mut self, timeout: Duration) {
        self.wait((self.next - self.first).max(DATA_RTO), timeout);
    }

    fn wait(&mut self, rto: Duration, timeout: Duration) {
        self.next += rto.min(MAX_RTO);
        self.next = self.next.min(self.first.saturating_add(timeout));
    }
}

impl Channel {
    pub(super) fn new(now: Duration, members: RangeInclusive<u64>, pings: bool) -> Self {
        let dialing = |member| (MemberId(member), Connection::dial(now));
        Self { connections: members.map(dialing).collect(), turn: None, pings }
    }

    pub(super) fn is_ready(&self, member: MemberId) -> bool {
        matches!(self.connections.get(&member), Some(Connection::Ready { .. }))
    }

    /// Whether the connection waits for a retransmission.
    pub(super) fn is_stalled(&self, member: MemberId) -> bool {
        matches!(self.connections[&member], Connection::Ready { unacknowledged: Some(_), .. })
    }

    pub(super) fn close(&mut self, now: Duration, member: MemberId) {
        if self.is_ready(member) {
            self.connections.insert(member, Connection::dial(now));
            self.turn = None;
        }
    }

    pub(super) fn handle_read(&mut self, now: Duration, member: MemberId) {
        if let Some(Connection::Ready { ping_at, .. }) = self.connections.get_mut(&member) {
            *ping_at = now + PING_INTERVAL;
        }
    }

    /// Advances the dials that are due.
    pub(super) fn connect(
        &mut self,
        now: Duration,
        reach: &dyn Fn(MemberId) -> Reach,
        random: &mut dyn Rng,
    ) {
        for (member, connection) in &mut self.connections {
            let Connection::Dialing { syn, backoff } = connection else { continue };
            if now < syn.next {
                continue;
            }
            let is_in_time = now < syn.first + CONNECT_TIMEOUT;
            match reach(*member) {
                Reach::Serving { process, .. } if is_in_time => {
                    let ping_at = now + PING_INTERVAL;
                    // The socket's timeout counts from the first retransmission, which follows a loss probe.
                    let slack = Duration::from_millis((random.next_u32() % TIMER_SLACK_MS).into());
                    let timeout = if self.pings {
                        PING_TIMEOUT + 2 * DATA_RTO + slack
                    } else {
                        Duration::MAX
                    };
                    *connection =
                        Connection::Ready { process, ping_at, timeout, unacknowledged: None };
                    self.turn = None;
                }
                // The handshake of HTTP/2 completes as soon as the process resumes.
                Reach::Frozen { .. } if is_in_time => syn.next = now + DATA_RTO,
                Reach::Silent if is_in_time => syn.back_off_syn(),
                Reach::Serving { .. } | Reach::Frozen { .. } | Reach::Silent | Reach::Refusing => {
                    let permille = if *backoff == FIRST_BACKOFF {
                        1_000
                    } else {
                        800 + random.next_u32() % 401
                    };
                    *syn = Segment::at(now + *backoff * permille / 1_000);
                    *backoff = (*backoff * 8 / 5).min(MAX_BACKOFF);
                }
            }
        }
    }

    /// Picks the connection for a new stream. An idle one sends no pings, so it stays ready although its peer is silent.
    pub(super) fn pick(
        &mut self,
        now: Duration,
        preferred: Option<MemberId>,
        random: &mut dyn Rng,
    ) -> Option<MemberId> {
        let ready =
            Vec::from_iter(self.connections.keys().copied().filter(|it| self.is_ready(*it)));
        let turn = self.turn.map_or_else(|| random.next_u32() as usize, |last| last + 1);
        let member = match preferred.filter(|it| ready.contains(it)) {
            Some(member) => member,
            None => ready[*self.turn.insert(turn.checked_rem(ready.len())?)],
        };
        if let Some(Connection::Ready { ping_at, .. }) = self.connections.get_mut(&member) {
            *ping_at = now.max(*ping_at);
        }
        Some(member)
    }

    /// Runs the connection that has the stream, to which the client perhaps `writes`. Returns whether the stream's data
    /// goes out now, or why the connection has closed.
    pub(super) fn transmit(
        &mut self,
        now: Duration,
        member: MemberId,
        reach: Reach,
        writes: bool,
    ) -> Result<bool, &'static str> {
        let connection = self.connections.get_mut(&member).expect("it was picked");
        connection.transmit(now, reach, writes, self.pings).inspect_err(|_| self.close(now, member))
    }

    /// The time of the next dial, or of the next retransmission to the member that has the stream.
    pub(super) fn poll_timeout(&self, stream: Option<MemberId>) -> Option<Duration> {
        let segments = self.connections.iter().filter_map(|(member, it)| match *it {
            Connection::Dialing { syn, .. } => Some(syn),
            Connection::Ready { unacknowledged, .. } => {
                unacknowledged.filter(|_| stream == Some(*member))
            }
        });
        segments.map(|segment| segment.next).min()
    }
}

impl Connection {
    fn dial(now: Duration) -> Self {
        Self::Dialing { syn: Segment::at(now), backoff: FIRST_BACKOFF }
    }

    fn transmit(
        &mut self,
        now: Duration,
        reach: Reach,
        writes: bool,
        pings: bool,
    ) -> Result<bool, &'static str> {
        let Self::Ready { process: peer, ping_at, timeout, unacknowledged } = self else {
            unreachable!("a stream ends with its connection")
        };
        if unacknowledged.is_some_and(|it| now - it.first >= *timeout) {
            return Err("connection timed out");
        }
        if pings && now >= *ping_at + PING_TIMEOUT {
            return Err("ping timed out");
        }
        let is_pinging = pings && now >= *ping_at;
        // New data waits behind a lost segment.
        let sends = unacknowledged.map_or(writes, |it| now >= it.next);
        if !sends && (!is_pinging || unacknowledged.is_some()) {
            return Ok(false);
        }
        match reach {
            Reach::Silent => {
                unacknowledged.get_or_insert(Segment::at(now)).back_off_data(*timeout);
            }
            Reach::Frozen { process } if process == *peer => *unacknowledged = None,
            Reach::Serving { process, .. } if process == *peer => {
                *unacknowledged = None;
                if is_pinging {
                    *ping_at = now + PING_INTERVAL;
                }
            }
            Reach::Serving { .. } | Reach::Frozen { .. } | Reach::Refusing => {
                return Err("connection reset");
            }
        }
        Ok(sends)
    }
}
