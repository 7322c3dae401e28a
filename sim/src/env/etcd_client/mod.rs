//! `KeepAlive` of etcd's Go client: one gRPC stream to one member, which forwards the renews.
//!
//! The rules are those of `client/v3/lease.go` in etcd 3.5.16, and of grpc-go 1.59. A member here has no gRPC server, so
//! this also says when `lessor-server` retries a renew, and when it ends a stream.

use std::time::Duration;

use lessor::{MemberId, RequestError, Response};
use rand_chacha::rand_core::Rng;

use self::channel::Channel;
pub(crate) use self::channel::Reach;

mod channel;
#[cfg(test)]
mod tests;

/// `retryConnWait`: the period of the loop that sends renews, and the pause before a new stream.
const TICK: Duration = Duration::from_millis(500);
/// The period of `deadlineLoop`.
const DEADLINE_TICK: Duration = Duration::from_secs(1);
/// `defaultTTL`: the deadline for the first response.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// A server's pause before it tries a failed renew again.
const SERVER_RETRY: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(crate) struct EtcdClient {
    channel: Channel,
    stream: Option<Stream>,
    /// When the send loop next runs or, without a stream, when the client may open one.
    tick_at: Duration,
    renew_at: Duration,
    deadline: Duration,
    /// When the client next compares the time with its deadline.
    check_at: Duration,
    /// The leader that a member has named in place of forwarding.
    redirect: Option<MemberId>,
    servers: Servers,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Servers {
    pub(crate) count: u8,
    /// The only member that the client knows, unless it knows all.
    pub(crate) endpoint: Option<MemberId>,
    pub(crate) forward: bool,
    pub(crate) election_timeout: Duration,
}

#[derive(Clone, Debug)]
struct Stream {
    member: MemberId,
    opened: Duration,
    /// Since when the server has worked on a renew without success.
    held_since: Option<Duration>,
    retry_at: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Output {
    Renew(MemberId),
    /// The stream to this member has failed, for this reason.
    Broken(MemberId, &'static str),
    /// The client has closed its keep-alive channel for good.
    GaveUp,
}

impl Servers {
    /// How long a server tries to serve a renew.
    pub(crate) fn request_timeout(self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// The stream requires a leader. A member that has missed its leader waits three election timeouts for another.
    fn leader_timeout(self) -> Duration {
        3 * self.election_timeout
    }
}

impl EtcdClient {
    pub(crate) fn new(now: Duration, pings: bool, servers: Servers, random: &mut dyn Rng) -> Self {
        let endpoints = servers.endpoint.map_or(1..=servers.count.into(), |it| it.0..=it.0);
        // The timers of the two loops drift apart, so in an old session a check may come at any time between renews.
        let phase = DEADLINE_TICK * (random.next_u32() % 1_000) / 1_000;
        Self {
            channel: Channel::new(now, endpoints, pings),
            stream: None,
            tick_at: now,
            renew_at: now,
            deadline: now + FIRST_TIMEOUT,
            check_at: now + phase,
            redirect: None,
            servers,
        }
    }

    pub(crate) fn renew_at(&self) -> Duration {
        self.renew_at
    }

    pub(crate) fn servers(&self) -> Servers {
        self.servers
    }

    /// Handles the exit of a process whose kernel closes its connections.
    pub(crate) fn handle_exit(&mut self, now: Duration, member: MemberId) {
        self.channel.close(now, member);
    }

    /// Handles the response to a renew that was `sent` to `member`, unless that was on an earlier stream. Returns
    /// whether it was handled.
    pub(crate) fn handle_response(
        &mut self,
        now: Duration,
        sent: Duration,
        member: MemberId,
        response: &Result<Response, RequestError>,
    ) -> bool {
        let stream = self.stream.as_mut().filter(|it| it.member == member && it.opened <= sent);
        let Some(stream) = stream else { return false };
        match response {
            Ok(Response::Renewed { ttl }) => {
                stream.held_since = None;
                stream.retry_at = None;
                self.channel.handle_read(now, member);
                // The client counts from the response, not from the request.
                self.renew_at = now + ttl.as_duration() / 3;
                self.deadline = now + ttl.as_duration();
            }
            Err(RequestError::Refused(_)) => {
                self.deadline = now;
                self.check_at = now;
            }
            Err(RequestError::NotPrimary { leader }) if !self.servers.forward => {
                self.redirect = *leader;
                self.stream = None;
                self.tick_at = now + SERVER_RETRY;
            }
            Ok(_) | Err(_) => stream.retry_at = stream.held_since.and(Some(now + SERVER_RETRY)),
        }
        true
    }

    /// Does what is due. Call it at [`poll_timeout`](Self::poll_timeout), and after each input.
    pub(crate) fn poll(
        &mut self,
        now: Duration,
        reach: &dyn Fn(MemberId) -> Reach,
        random: &mut dyn Rng,
    ) -> Option<Output> {
        if now >= self.check_at {
            if now >= self.deadline {
                return Some(Output::GaveUp);
            }
            self.check_at = now + DEADLINE_TICK;
        }
        if let Some(Stream { member, .. }) = self.stream
            && !self.channel.is_ready(member)
        {
            return Some(self.break_stream(now, member, "connection closed"));
        }
        self.channel.connect(now, reach, random);
        let is_tick = now >= self.tick_at;
        if is_tick && self.stream.is_none() {
            let member = self.channel.pick(now, self.redirect.take(), random)?;
            self.stream = Some(Stream { member, opened: now, held_since: None, retry_at: None });
        }
        let member = self.stream.as_ref()?.member;
        match self.run_stream(now, is_tick, reach(member)) {
            Ok(sends) => sends.then_some(Output::Renew(member)),
            Err(why) => Some(self.break_stream(now, member, why)),
        }
    }

    /// When [`poll`](Self::poll) has work, after it was called at `now`.
    pub(crate) fn poll_timeout(&self, now: Duration) -> Duration {
        // A client without a stream whose pause is over waits for a connection.
        let tick = Some(self.tick_at).filter(|at| *at > now);
        let retry = self.stream.as_ref().and_then(|it| it.retry_at);
        let channel = self.channel.poll_timeout(self.stream.as_ref().map(|it| it.member));
        [tick, retry, channel].into_iter().flatten().fold(self.check_at, Duration::min)
    }

    /// Returns whether a renew goes out, or why the stream fails.
    fn run_stream(
        &mut self,
        now: Duration,
        is_tick: bool,
        reach: Reach,
    ) -> Result<bool, &'static str> {
        let stream = self.stream.as_mut().expect("the caller has one");
        if is_tick {
            self.tick_at = now + TICK;
        }
        // The client repeats its renew at each tick, until it has a response.
        let is_retry = stream.retry_at.take_if(|at| now >= *at).is_some();
        let writes = is_retry || is_tick && now >= self.renew_at;
        let sends =
            self.channel.transmit(now, stream.member, reach, writes)? && now >= self.renew_at;
        let Reach::Serving { leaderless, .. } = reach else {
            stream.held_since = None;
            return Ok(sends);
        };
        if self.channel.is_stalled(stream.member) {
            return Ok(false);
        }
        stream.held_since = stream.held_since.or(sends.then_some(now));
        if leaderless >= self.servers.leader_timeout() {
            Err("no leader")
        } else if stream.held_since.is_some_and(|at| now >= at + self.servers.request_timeout()) {
            Err("request timed out")
        } else {
            Ok(sends)
        }
    }

    fn break_stream(&mut self, now: Duration, member: MemberId, why: &'static str) -> Output {
        self.stream = None;
        self.tick_at = now + TICK;
        Output::Broken(member, why)
    }
}
