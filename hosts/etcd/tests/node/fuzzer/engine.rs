//! The fuzzer as the members' engine: it executes and fails their requests, applies the log, and restarts them.

use lessor::backend::BackendError;
use lessor::{Request, RequestError, Response};
use lessor_etcd::{KeyStore, Replica};
use test_support::fuzz::Case;

use super::faults::REQUEST_TIMEOUT;
use super::member::{Member, Sent};
use super::streams::WatchStream;
use super::words::engine_request;
use super::{BACKOFF, Step, World};

const NO_LEADER: RequestError = RequestError::NotPrimary { leader: None };

impl World {
    pub(super) fn execute(&mut self, case: &Case<Step>, at: usize, position: usize) {
        let mut sent = self.members[at].requests.remove(position);
        let before = self.log.end();
        let outcome = self.log.execute(&sent.request);
        let end = self.log.end();
        case.say(|| {
            let entry = (end > before).then(|| format!(" as entry {end}, {}", self.log.0[end]));
            format!("the leader executes {}{}", name(at, &sent), entry.unwrap_or_default())
        });
        self.note_proposal(&mut sent);
        if let Some(call) = self.calls.iter_mut().find(|it| Some(it.number) == sent.call) {
            if sent.is_write() && end > before {
                call.entry = Some(end);
            } else if let Ok(Response::Renewed { .. }) = outcome {
                call.renewed_at = Some(self.faults[at].time);
            }
        }
        if let [before, entry] = &self.log.0[before..] {
            self.locks.handle_entry(at, sent.responder.is_some(), entry, &before.state);
        }
        if sent.responder.is_some() {
            self.members[at].responses.push((sent, outcome));
        }
    }

    pub(super) fn respond(&mut self, case: &Case<Step>, at: usize, position: usize) {
        let (sent, outcome) = self.members[at].responses.remove(position);
        case.say(|| format!("the leader responds to {}", name(at, &sent)));
        drop(sent.responder.map(|responder| responder.send(outcome)));
    }

    pub(super) fn serve(&mut self, case: &Case<Step>, at: usize) {
        (0..self.members[at].requests.len()).for_each(|_| self.execute(case, at, 0));
        (0..self.members[at].responses.len()).for_each(|_| self.respond(case, at, 0));
    }

    /// Fails a request. One that is in doubt may have been executed, or may still be.
    pub(super) fn fail(&mut self, case: &Case<Step>, at: usize) {
        let Member { requests, responses, .. } = &mut self.members[at];
        let position = case.index(requests.len() + responses.len());
        if let Some(position) = position.checked_sub(requests.len()) {
            let (mut sent, _) = responses.remove(position);
            return self.fail_with(case, at, &mut sent, RequestError::Unknown);
        }
        let mut sent = requests.remove(position);
        let error = case.pick(&[NO_LEADER, RequestError::Unknown]);
        self.fail_with(case, at, &mut sent, error);
        if error == RequestError::Unknown && case.one_in(2) {
            self.members[at].requests.insert(position, sent);
        }
    }

    /// Lets a member apply nothing, or also find no leader, beyond its timeouts. Only a queue may keep a caller.
    pub(super) async fn stall(&mut self, case: &Case<Step>, at: usize, has_leader: bool) {
        let fault = if has_leader { "applies nothing" } else { "has no leader" };
        let time = REQUEST_TIMEOUT * 3;
        case.say(|| format!("member {at} {fault} for {time:?}"));
        for _ in 0..12 {
            while !has_leader && let Some(mut sent) = self.members[at].requests.pop() {
                self.fail_with(case, at, &mut sent, NO_LEADER);
            }
            self.serve(case, at);
            self.observe(case, time / 12).await;
        }
        let mut calls = self.calls.iter().filter(|call| call.member == at);
        if let Some(call) = calls.find(|call| call.rpc.queued_lease().is_none()) {
            panic!("{call} hangs for {time:?} while its member {fault}; expected a timeout");
        }
    }

    pub(super) async fn apply(&mut self, case: &Case<Step>, at: usize, end: usize) {
        let before = self.members[at].applied();
        if end > before {
            let may_defer = case.one_in(2);
            let how = if may_defer { ", in memory if it can" } else { "" };
            case.say(|| format!("member {at} applies up to entry {end}{how}"));
            let result = self.members[at].apply(&self.log, end, may_defer);
            self.handle_commit(case, at, [before, end], result).await;
        }
    }

    pub(super) async fn install(&mut self, case: &Case<Step>, at: usize) {
        let [member, source] = self.members.get_disjoint_mut([at, 1 - at]).unwrap();
        let span = [member.applied(), source.applied()];
        case.say(|| format!("member {at} installs a snapshot at entry {}", source.applied()));
        source.store.0.lock().unwrap().fails_after_effect = None;
        let result = member.install(source);
        case.reach("snapshot", result.is_ok());
        self.locks.handle_gap(at, source.replica.revision());
        self.handle_commit(case, at, span, result).await;
    }

    pub(super) async fn fsync(&mut self, case: &Case<Step>, at: usize) {
        case.say(|| format!("member {at} flushes and fsyncs"));
        let applied = self.members[at].applied();
        let result = self.members[at].fsync();
        self.handle_commit(case, at, [applied; 2], result).await;
    }

    /// Drops a member's engine and store, which must end its calls and streams, and starts a new process.
    pub(super) async fn restart(&mut self, case: &Case<Step>, at: usize) {
        let loses_power = case.one_in(2);
        let purges = case.one_in(4);
        case.say(|| {
            let end = if loses_power { "loses power" } else { "crashes" };
            format!("member {at} {end}{}", if purges { ", and its store is purged" } else { "" })
        });
        self.locks.handle_gap(at, i64::MAX);
        self.faults[at].stops += 1;
        let store = self.members[at].store.clone();
        let stored = store.crash(loses_power);
        if purges {
            KeyStore::new(store.clone(), Replica::new()).purge().expect("a purge fails");
        }
        self.members[at] = Member::start(at, store, &self.settings);
        case.say(|| format!("member {at} restarts at entry {stored}"));
        self.members[at].check(&self.log, stored);

        self.read_streams(case, at, 100);
        self.observe(case, BACKOFF).await;
        self.read_streams(case, at, 100);
        let call = self.calls.iter().find(|call| call.member == at).map(ToString::to_string);
        let watcher = self.watches[at].take().filter(WatchStream::is_in_use).map(|_| "watcher");
        let observer = self.observers[at].take().map(|_| "observer");
        if let Some(waiter) = call.or(watcher.or(observer).map(|it| format!("{it} {at}"))) {
            panic!("{waiter} hangs after its store was dropped; expected the error Stopped");
        }
    }

    /// Checks a member that has committed the entries in a span. Its readers must not see a commit that has failed.
    async fn handle_commit(
        &mut self,
        case: &Case<Step>,
        at: usize,
        [before, end]: [usize; 2],
        result: Result<(), BackendError>,
    ) {
        let Err(error) = result else { return self.members[at].check(&self.log, end) };
        case.say(|| format!("    the commit fails: {error}"));
        assert!(
            error.to_string().contains("no power"),
            "a commit of member {at} fails with \"{error}\"; expected success"
        );
        case.reach("failed commit", true);
        self.members[at].check_position(&self.log, before);
        self.restart(case, at).await;
    }

    fn fail_with(&mut self, case: &Case<Step>, at: usize, sent: &mut Sent, error: RequestError) {
        let Some(responder) = sent.responder.take() else {
            return case.say(|| format!("{} may be lost", name(at, sent)));
        };
        if error == NO_LEADER {
            case.say(|| format!("{} finds no leader", name(at, sent)));
            self.faults[at].refusals += 1;
        } else {
            case.say(|| format!("{} times out", name(at, sent)));
            self.faults[at].timeouts += 1;
            self.note_proposal(sent);
        }
        drop(responder.send(Err(error)));
    }

    /// A write is never repeated once it may have been proposed.
    fn note_proposal(&mut self, sent: &mut Sent) {
        if sent.is_write()
            && !std::mem::replace(&mut sent.may_be_proposed, true)
            && let Some(call) = self.calls.iter_mut().find(|it| Some(it.number) == sent.call)
        {
            assert!(
                !call.has_proposed,
                "{call} repeats a write that may be applied; expected the error Timeout"
            );
            call.has_proposed = true;
        }
    }
}

fn name(at: usize, sent: &Sent) -> String {
    match (sent.call, &sent.request) {
        (Some(call), Request::GrantOnce { .. }) => format!("the ReadIndex of call {call}"),
        (Some(call), _) if sent.is_write() => format!("the write of call {call}"),
        (Some(call), request) => format!("\"{}\" of call {call}", engine_request(request)),
        (None, request) => format!("\"{}\" of member {at}", engine_request(request)),
    }
}
