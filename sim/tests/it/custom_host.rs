//! Custom hosts without a lessor: a port with its own lease table on the modelled log, and a table without a log. Their
//! responses are checked; properties that need their internals are not.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "what these hosts do not serve they do not name"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use lessor::driver::{CallError, Log, LogEvent, Runtime};
use lessor::{
    Command, Config, Error, Instant, LeaseId, LogIndex, MemberId, Proposal, Request, RequestError,
    Response, Role, Term, Ttl,
};
use lessor_sim::host::{Guarantees, Host, HostError, Seat, SimLog, Testbed};
use lessor_sim::judge::Violation;
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;
use tokio::sync::{mpsc, oneshot};

type Reply = oneshot::Sender<Result<Response, RequestError>>;

/// A port of the engine, with its own lease table and no lessor, member or store.
struct Port {
    /// Responds to a revoke before it is committed.
    hasty: bool,
}

impl Host for Port {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let mut log = seat.log()?;
        log.start(LogIndex(0))?;
        let (sender, mut asked) = mpsc::unbounded_channel();
        seat.serve_with(move |request| {
            let (reply, answer) = oneshot::channel();
            let _ = sender.send((request, reply));
            async { answer.await.unwrap_or(Err(RequestError::Unknown)).map_err(CallError::Request) }
        });
        let runtime = seat.runtime();
        let config = seat.config();
        let mut table = Table { hasty: self.hasty, config, ..Table::default() };
        loop {
            tokio::select! {
                biased;
                event = log.next() => {
                    table.handle_event(runtime.now(), event?);
                }
                Some((request, reply)) = asked.recv() => {
                    table.asked(runtime.now(), &mut log, &request, reply);
                }
                () = runtime.sleep_until(table.next_end()) => table.expire(runtime.now(), &mut log),
                () = seat.stopped() => return Ok(()),
            }
        }
    }
}

/// The leases with their deadlines, if this member leads.
#[derive(Default)]
struct Table {
    hasty: bool,
    config: Config,
    leads: Option<Term>,
    sequence: u64,
    leases: BTreeMap<LeaseId, (Ttl, Instant)>,
    waiting: BTreeMap<u64, Reply>,
}

impl Table {
    fn handle_event(&mut self, now: Instant, event: LogEvent) {
        match event {
            LogEvent::Role(role) => {
                self.waiting.clear();
                self.leads = match role {
                    Role::Leader { term, .. } => Some(term),
                    Role::Follower { .. } => None,
                };
                for (ttl, end) in self.leases.values_mut() {
                    *end = now + ttl.as_duration() + self.config.extend;
                }
            }
            LogEvent::Committed(entries) => {
                for entry in entries {
                    let Some(proposal) = entry.proposal.filter(|of| of.term == entry.term) else {
                        continue;
                    };
                    let answer = self.apply(now, entry.index, &proposal.command);
                    let ours = self.leads == Some(proposal.term);
                    if let Some(reply) = self.waiting.remove(&proposal.sequence).filter(|_| ours) {
                        let _ = reply.send(answer);
                    }
                }
            }
            LogEvent::Confirmed { .. } | LogEvent::Installed(_) | LogEvent::StateWanted => {}
        }
    }

    fn apply(
        &mut self,
        now: Instant,
        index: LogIndex,
        command: &Command,
    ) -> Result<Response, RequestError> {
        match *command {
            Command::Grant { id, .. } if self.leases.contains_key(&id) => {
                Err(RequestError::Refused(Error::LeaseExists))
            }
            Command::Grant { id, ttl } => {
                self.leases.insert(id, (ttl, now + ttl.as_duration()));
                Ok(Response::Granted { id, ttl, index })
            }
            Command::Revoke { id } => match self.leases.remove(&id) {
                Some(_) => Ok(Response::Applied { index }),
                None => Err(RequestError::Refused(Error::LeaseNotFound)),
            },
            _ => Err(RequestError::Unknown),
        }
    }

    fn asked(&mut self, now: Instant, log: &mut SimLog, request: &Request, reply: Reply) {
        let Some(_) = self.leads else {
            let _ = reply.send(Err(RequestError::NotPrimary { leader: None }));
            return;
        };
        match *request {
            Request::Grant { id: Some(id), ttl } => {
                // Like the engine, it raises a TTL to the minimum.
                let ttl = ttl.max(self.config.min_ttl);
                self.propose(log, Command::Grant { id, ttl }, Some(reply));
            }
            Request::Revoke { id } if self.hasty => {
                self.propose(log, Command::Revoke { id }, None);
                let _ = reply.send(Ok(Response::Applied { index: LogIndex(1) }));
            }
            Request::Revoke { id } => self.propose(log, Command::Revoke { id }, Some(reply)),
            Request::Renew { id } => {
                let lease = self.leases.get_mut(&id).filter(|(_, end)| *end > now);
                let _ = reply.send(match lease {
                    Some((ttl, end)) => {
                        *end = now + ttl.as_duration();
                        Ok(Response::Renewed { ttl: *ttl })
                    }
                    None => Err(RequestError::Refused(Error::LeaseNotFound)),
                });
            }
            // Other requests get no response, so their outcome is unknown.
            _ => {}
        }
    }

    fn propose(&mut self, log: &mut SimLog, command: Command, reply: Option<Reply>) {
        let Some(term) = self.leads else { return };
        self.sequence += 1;
        if let Some(reply) = reply {
            self.waiting.insert(self.sequence, reply);
        }
        log.propose(Proposal { term, sequence: self.sequence, command });
    }

    fn next_end(&self) -> Instant {
        let ends = self.leases.values().map(|(_, end)| *end);
        ends.min().filter(|_| self.leads.is_some()).unwrap_or(Instant::MAX)
    }

    fn expire(&mut self, now: Instant, log: &mut SimLog) {
        let retry = now + self.config.retry_interval;
        let due = self.leases.iter_mut().filter(|(_, (_, end))| *end <= now);
        let due = due.map(|(id, (_, end))| {
            *end = retry;
            *id
        });
        for id in due.collect::<Vec<_>>() {
            self.propose(log, Command::Revoke { id }, None);
        }
    }
}

/// A single member's lease table, without a log.
struct NoLog;

impl Host for NoLog {
    fn guarantees(&self) -> Guarantees {
        Guarantees::default().without_durability()
    }

    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        let leases = Mutex::new(BTreeMap::new());
        seat.serve_with(move |request| {
            let mut leases = leases.lock().expect("the mutex is not poisoned");
            let answer = match request {
                Request::Grant { id: Some(id), ttl } => {
                    leases.insert(id, ttl);
                    Ok(Response::Granted { id, ttl, index: LogIndex(1) })
                }
                Request::Renew { id } => leases
                    .get(&id)
                    .map(|ttl| Response::Renewed { ttl: *ttl })
                    .ok_or(RequestError::Refused(Error::LeaseNotFound)),
                _ => Err(RequestError::Unknown),
            };
            async { answer.map_err(CallError::Request) }
        });
        seat.stopped().await;
        Ok(())
    }
}

/// The same, with members that gossip their grants.
struct Gossip;

impl Host for Gossip {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let mut network = seat.network();
        let other = MemberId(3 - seat.member().0);
        let (sender, mut granted) = mpsc::unbounded_channel();
        let leases = Arc::new(Mutex::new(BTreeSet::new()));
        let known = leases.clone();
        seat.serve_with(move |request| {
            let answer = match request {
                Request::Grant { id: Some(id), ttl } => {
                    let _ = sender.send(id);
                    Ok(Response::Granted { id, ttl, index: LogIndex(1) })
                }
                Request::Renew { id }
                    if known.lock().expect("the mutex is not poisoned").contains(&id) =>
                {
                    Ok(Response::Renewed { ttl: Ttl::from_secs(10) })
                }
                _ => Err(RequestError::Refused(Error::LeaseNotFound)),
            };
            async { answer.map_err(CallError::Request) }
        });
        loop {
            tokio::select! {
                biased;
                (from, bytes) = network.recv() => {
                    assert_eq!(from, other);
                    let id = i64::from_le_bytes(bytes.try_into().expect("it is an id"));
                    leases.lock().expect("the mutex is not poisoned").extend(LeaseId::new(id));
                }
                Some(id) = granted.recv() => network.send(other, id.get().to_le_bytes().to_vec()),
                () = seat.stopped() => return Ok(()),
            }
        }
    }
}

const STORY: &str = r#"
schema = 1
members = 2
duration = "60s"
[[step]]
at = "1s"
grant = { lease = 7, ttl = "10s", answer = "ok" }
[[step]]
at = "5s"
renew = { lease = 7, answer = "ok" }
[[step]]
at = "6s"
renew = { lease = 8, answer = "not-found" }
[[step]]
at = "7s"
grant = { lease = 9, ttl = "30s", answer = "ok" }
[[step]]
at = "20s"
revoke = { lease = 9, answer = "ok" }
"#;

fn replay(testbed: &Testbed, text: &str) -> Report {
    testbed.replay(&scenario(text))
}

fn scenario(text: &str) -> Script {
    Script::from_toml("story.toml", text).expect("it is one")
}

#[test]
fn port_is_checked_against_log() {
    let testbed = Testbed::new().host("own", Port { hasty: false });
    let report = replay(&testbed, STORY);
    assert_eq!(report.verdict(), Verdict::Clean, "{report:#?}");
    for property in ["S14", "S2", "S5"] {
        assert!(report.judged.of(property) > 0, "{property:?} was not checked");
        assert!(!report.hidden.contains(property), "{property:?}");
    }
    // No member is observed, and there is no store.
    for property in ["S1", "S3", "S4", "S6", "S12"] {
        assert_eq!(report.judged.of(property), 0);
        assert!(report.hidden.contains(property), "{property:?} seems to hold");
    }
}

#[test]
fn canary_response_before_commit() {
    let testbed = Testbed::new().host("own", Port { hasty: true });
    let report = replay(&testbed, STORY);
    assert_eq!(report.violations.first().map(Violation::id), Some("S14"));
    // The violation's causes include neither other leases nor later events.
    let events = testbed.events(&scenario(STORY), &report);
    let events: Vec<serde_json::Value> =
        events.lines().map(|line| serde_json::from_str(line).expect("it is JSON")).collect();
    let judged = events.iter().find(|event| event["because"].is_array()).expect("there is one");
    let is_cause =
        |it: &&serde_json::Value| judged["because"].as_array().unwrap().contains(&it["n"]);
    let causes = Vec::from_iter(events.iter().filter(is_cause));
    assert!(causes.iter().any(|it| it["op"] == "revoke" && it["lease"] == 9), "{causes:#?}");
    assert!(causes.iter().all(|it| it["t"].as_u64() <= judged["t"].as_u64() && it["lease"] != 7));
}

#[test]
fn self_replicating_host() {
    let testbed = Testbed::new().host("own", Gossip);
    let story = |isolate| {
        format!(
            "schema = 1\nmembers = 2\nduration = \"9s\"\nmay_miss = true\n{isolate}\
             [[step]]\nat = \"1s\"\ngrant = {{ lease = 7, ttl = \"10s\", member = 1, answer = \"ok\" }}\n\
             [[step]]\nat = \"2s\"\nrenew = {{ lease = 7, member = 2, answer = \"ok\" }}\n"
        )
    };
    let report = replay(&testbed, &story(""));
    assert_eq!(report.verdict(), Verdict::Clean, "{report:#?}");
    let cut = "[[step]]\nat = \"0s\"\nisolate = { member = 1 }\n";
    let report = replay(&testbed, &story(cut));
    let violated = Vec::from_iter(report.violations.iter().map(Violation::id));
    assert_eq!(violated, ["S38"], "the message is lost, and with it the lease");
}

#[test]
fn logless_host_checks_only_responses() {
    let testbed = Testbed::new().host("own", NoLog);
    let until_revoke = STORY.split("[[step]]\nat = \"20s\"").next().expect("there is a beginning");
    let report = replay(&testbed, until_revoke);
    assert_eq!(report.verdict(), Verdict::Clean, "{report:#?}");
    for property in ["S1", "S2", "S5", "S14", "L1", "L6", "SPEC"] {
        assert!(report.judged.of(property) == 0 && report.hidden.contains(property), "{property}");
    }
    // Its responses are compared with the scenario's expectations.
    let report = replay(&testbed, STORY);
    assert_eq!(report.verdict(), Verdict::Safety);
    assert_eq!(report.unmet.len(), 1, "{:?}", report.unmet);
}

/// Yields forever, so that virtual time only creeps.
struct Spinner;

impl Host for Spinner {
    async fn run(&self, _: Seat) -> Result<(), HostError> {
        std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            std::task::Poll::Pending
        })
        .await
    }
}

#[test]
fn canary_spinning_host() {
    let report = replay(&Testbed::new().host("own", Spinner), STORY);
    let violation = &report.violations[0];
    assert!(violation.id() == "S12" && violation.message().contains("spins"), "{violation:?}");
}
