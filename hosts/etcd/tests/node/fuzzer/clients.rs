//! The clients, which start calls and read streams.

use std::fmt;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor_etcd::Error;
use test_support::fuzz::Case;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::calls::{Answer, Body, Rpc};
use super::faults::Faults;
use super::results::Returned;
use super::{Step, World, words};

pub(super) struct Call {
    pub(super) number: usize,
    pub(super) member: usize,
    pub(super) rpc: Rpc,
    /// The end of the log when the call began.
    pub(super) start: usize,
    /// What its member had applied, revealed and met by then.
    pub(super) applied: usize,
    pub(super) revealed: i64,
    pub(super) faults: Faults,
    /// Whether the call has sent a write that may be applied, and that write's entry.
    pub(super) has_proposed: bool,
    pub(super) entry: Option<usize>,
    /// When the leader last renewed a lease for this call.
    pub(super) renewed_at: Option<Duration>,
    task: JoinHandle<Result<Answer, Error>>,
}

impl World {
    pub(super) fn call(&mut self, case: &Case<Step>, at: usize, rpc: Rpc) {
        self.last_call += 1;
        let number = self.last_call;
        case.say(|| format!("member {at} gets call {number}: {rpc}"));
        let member = &self.members[at];
        self.calls.push(Call {
            task: tokio::spawn(member.attribute(number, rpc.clone().call(member.node.clone()))),
            number,
            member: at,
            rpc,
            start: self.log.end(),
            applied: member.applied(),
            revealed: member.revealed,
            faults: self.faults[at],
            has_proposed: false,
            entry: None,
            renewed_at: None,
        });
    }

    pub(super) fn read_streams(&mut self, case: &Case<Step>, at: usize, count: usize) {
        let state = self.log.latest();
        let faults = self.faults[at];
        for _ in 0..count {
            let watched = self.watches[at].as_mut().map_or(Ok(None), |it| it.read(state, faults));
            let observed =
                self.observers[at].as_mut().map_or(Ok(None), |it| it.read(state, faults));
            if let (Ok(None), Ok(None)) = (&watched, &observed) {
                return;
            }
            match watched {
                Ok(None) => {}
                Ok(Some(response)) => {
                    case.say(|| {
                        format!("    watcher {at} gets \"{}\"", words::response("Watch", &response))
                    });
                    case.reach("events", !response.events.is_empty());
                    case.reach("compacted watch", response.compact_revision > 0);
                }
                Err(error) => {
                    case.say(|| format!("    watcher {at} fails with {error:?}"));
                    self.watches[at] = None;
                }
            }
            match observed {
                Ok(None) => {}
                Ok(Some(response)) => {
                    case.say(|| format!("    observer {at} gets {}", words::fields(&response)));
                    case.reach("leader", true);
                }
                Err(error) => {
                    case.say(|| format!("    observer {at} fails with {error:?}"));
                    self.observers[at] = None;
                }
            }
        }
    }

    /// Lets time pass and all tasks run, and checks the calls that have returned.
    pub(super) async fn observe(&mut self, case: &Case<Step>, time: Duration) {
        // Calls that are ready return at once, and are checked at that time.
        for time in [Duration::ZERO, time] {
            if time.is_zero() {
                tokio::task::yield_now().await;
            } else {
                sleep(time).await;
            }
            for (member, faults) in self.members.iter_mut().zip(&mut self.faults) {
                member.receive();
                faults.time += time;
                if member.applied() < self.log.end() {
                    faults.lag += time;
                }
            }
            while let Some(position) = self.calls.iter().position(|it| it.task.is_finished()) {
                let call = self.calls.remove(position);
                self.handle_returned(case, call);
            }
        }
    }

    fn handle_returned(&mut self, case: &Case<Step>, mut call: Call) {
        let result = tokio::task::unconstrained(&mut call.task).now_or_never().unwrap().unwrap();
        case.say(|| match &result {
            Ok(answer) => format!("    call {} returns {answer}", call.number),
            Err(error) => format!("    call {} fails with {error:?}", call.number),
        });
        case.reach("lagging", matches!(result, Err(Error::Lagging)));
        case.reach("no leader", matches!(result, Err(Error::NoLeader)));
        case.reach("stopped", matches!(result, Err(Error::Stopped)));
        let faults = self.faults[call.member].since(call.faults);
        let quota = self.settings.quota;
        Returned { call: &call, result: &result, log: &self.log, faults, quota }.check();
        let Ok(Answer { revision, body, hash }) = result else { return };
        if faults.stops == 0 {
            let revealed = &mut self.members[call.member].revealed;
            *revealed = revision.max(*revealed);
        }
        case.reach("renewed", matches!(body, Body::Ttl(1..)));
        if let Body::Held { .. } = body {
            case.reach("lock", true);
            self.locks.handle_returned(self.log.latest(), revision);
        } else if let (Body::Hashed { compacted, revision }, Some(hash)) = (body, hash) {
            let (first, by) =
                *self.hashes.entry((compacted, revision)).or_insert((hash, call.number));
            assert!(
                hash == first,
                "{call} returns the hash {hash}; expected {first}, like call {by}"
            );
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "call {} ({}) at member {}", self.number, self.rpc, self.member)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.task.abort();
    }
}
