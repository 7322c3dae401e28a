//! What the driver does with a log that breaks its contract.

use std::sync::Arc;
use std::time::Duration;

use lessor::backend::MemoryBackend;
use lessor::driver::{
    CallError, Driver, DriverError, Handle, Log, LogError, LogEvent, TokioRuntime,
};
use lessor::{
    Command, Config, Confirmation, ContractViolation, Entry, Instant, LeaseId, LogContract,
    LogIndex, Member, MemberInput, Proposal, Role, StateAt, Term, Ttl,
};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Ttl = Ttl::from_secs(60);

#[derive(PartialEq, Debug)]
enum Call {
    Propose(Proposal),
    Confirm(Confirmation),
    Resign,
}

/// A log through which the test plays the role of the consensus library.
struct ScriptedLog(UnboundedSender<Call>, UnboundedReceiver<LogEvent>);

impl Log for ScriptedLog {
    fn start(&mut self, _: LogIndex) -> Result<(), LogError> {
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        self.0.send(Call::Propose(proposal)).unwrap();
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.0.send(Call::Confirm(confirmation)).unwrap();
    }

    fn applied(&mut self, _: LogIndex) {}

    fn campaign(&mut self) {}

    fn resign(&mut self) {
        self.0.send(Call::Resign).unwrap();
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        Ok(self.1.recv().await.ok_or("the test has ended")?)
    }
}

struct Engine {
    handle: Handle,
    calls: UnboundedReceiver<Call>,
    events: UnboundedSender<LogEvent>,
    task: JoinHandle<Result<(), Arc<DriverError>>>,
}

impl Engine {
    async fn after(events: impl IntoIterator<Item = LogEvent>) -> Self {
        let (sender, calls) = unbounded_channel();
        let (script, receiver) = unbounded_channel();
        let log = ScriptedLog(sender, receiver);
        let backend = MemoryBackend::new();
        let (handle, driver) =
            Driver::open(&Config::default(), TokioRuntime::new(), backend, log).await.unwrap();
        events.into_iter().for_each(|event| script.send(event).unwrap());
        Self { handle, calls, events: script, task: tokio::spawn(driver.run()) }
    }

    async fn broken_rule(self) -> &'static str {
        let error = timeout(SECOND, self.task).await.expect("it ends").unwrap().unwrap_err();
        let DriverError::Log(error) = &*error else { panic!("{error}") };
        let rule = error.downcast_ref::<ContractViolation>().unwrap().rule();
        assert!(error.to_string().contains(&format!("`{rule}`")), "{error}");
        rule
    }
}

fn id(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}

fn leads(term: u64, barrier: u64) -> LogEvent {
    LogEvent::Role(Role::Leader { term: Term(term), barrier: LogIndex(barrier) })
}

fn entry(index: u64, term: u64, proposal: Option<(u64, Command)>) -> LogEvent {
    let term = Term(term);
    let proposal = proposal.map(|(sequence, command)| Proposal { term, sequence, command });
    LogEvent::Committed(vec![Entry { index: LogIndex(index), term, proposal }])
}

fn grant(index: u64, term: u64, sequence: u64) -> LogEvent {
    entry(index, term, Some((sequence, Command::Grant { id: id(index.cast_signed()), ttl: TTL })))
}

/// Lease 1 claimed the lock before the restart. That entry must not answer the claim of lease 2.
#[tokio::test(start_paused = true)]
async fn resumed_term_answers_no_request() {
    let mut engine = Engine::after([grant(1, 1, 1), grant(2, 1, 2), leads(2, 2)]).await;
    let handle = engine.handle.clone();
    handle.promote().await.unwrap();
    let claim = tokio::spawn(async move { handle.claim(id(2), ["lock"]).await });
    let Some(Call::Propose(Proposal { sequence, .. })) = engine.calls.recv().await else {
        panic!("it proposes the claim")
    };
    let earlier = Command::Claim { id: id(1), items: vec!["lock".into()] };
    engine.events.send(entry(3, 2, Some((sequence, earlier)))).unwrap();
    let response = claim.await.unwrap();
    assert!(matches!(response, Err(CallError::Failed(_))), "{response:?}");
    assert_eq!(engine.broken_rule().await, "new-term");
}

#[tokio::test(start_paused = true)]
async fn broken_rule_ends_the_engine() {
    for (rule, events) in [
        ("no-gaps", vec![entry(1, 1, None), entry(3, 1, None)]),
        ("new-term", vec![grant(1, 1, 1), leads(1, 1)]),
        ("new-term", vec![leads(1, 0), grant(1, 1, 1)]),
    ] {
        assert_eq!(Engine::after(events).await.broken_rule().await, rule);
    }
}

/// Checks a script in which this process proposes each grant of term 2 once. Returns the rules of the error and of the
/// warning.
fn verdict(applied: u64, events: Vec<LogEvent>) -> [Option<&'static str>; 2] {
    let mut contract = LogContract::new(LogIndex(applied));
    let error = events.into_iter().find_map(|event| {
        if let LogEvent::Committed(entries) = &event {
            let proposals = entries.iter().flat_map(|entry| &entry.proposal);
            proposals.filter(|it| it.term == Term(2)).for_each(|it| contract.handle_proposal(it));
        }
        contract.check_input(&event.into_input().unwrap()).err()
    });
    [error, contract.poll_warning()].map(|violation| violation.map(|it| it.rule()))
}

#[test]
fn low_barrier_needs_proof() {
    let older = || grant(1, 1, 1);
    assert_eq!(verdict(0, vec![leads(2, 0), older(), grant(2, 2, 1)]), [Some("barrier"), None]);
    assert_eq!(verdict(0, vec![older(), leads(2, 0), grant(2, 2, 1)]), [None, Some("barrier")]);
    assert_eq!(verdict(0, vec![leads(2, 1), older(), grant(2, 2, 1)]), [None, None]);
    // The leader of term 3 has committed the older entry.
    assert_eq!(verdict(0, vec![leads(2, 0), older(), grant(2, 3, 1)]), [None, None]);
}

#[test]
fn store_above_barrier() {
    assert_eq!(verdict(5, vec![leads(2, 4)]), [Some("barrier"), None]);
    assert_eq!(verdict(5, vec![leads(2, 5)]), [None, None]);
    let snapshot = LogEvent::Installed(StateAt { applied: LogIndex(5), ..StateAt::default() });
    assert_eq!(verdict(0, vec![snapshot, leads(2, 4)]), [None, None]);
}

#[test]
fn disorder_ends_only_its_leader() {
    for first in [1, 2] {
        let script = |role| vec![role, grant(1, 2, first), grant(2, 2, 1)];
        assert_eq!(verdict(0, script(leads(2, 0))), [Some("in-order"), None]);
        assert_eq!(verdict(0, script(leads(3, 2))), [None, Some("in-order")]);
    }
}

#[tokio::test(start_paused = true)]
async fn once_resumed_term_is_replayed() {
    let engine = Engine::after([grant(1, 1, 1), grant(2, 1, 1), leads(2, 2)]).await;
    engine.handle.promote().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn repeats_and_late_roles_are_allowed() {
    let events = [grant(1, 1, 1), grant(1, 1, 1), entry(2, 2, None), leads(2, 1), leads(2, 1)];
    Engine::after(events).await.handle.promote().await.unwrap();
}

async fn after_failed_read_index() -> Engine {
    let mut engine = Engine::after([leads(1, 0)]).await;
    let handle = engine.handle.clone();
    handle.promote().await.unwrap();
    tokio::spawn(async move { handle.lease_of("a").await });
    let Some(Call::Confirm(confirmation)) = engine.calls.recv().await else { panic!("it reads") };
    engine.events.send(LogEvent::Confirmed { confirmation, committed: None }).unwrap();
    engine
}

#[tokio::test(start_paused = true)]
async fn abandoned_term_is_resigned() {
    let mut engine = after_failed_read_index().await;
    for _ in 0..3 {
        assert_eq!(timeout(6 * SECOND, engine.calls.recv()).await, Ok(Some(Call::Resign)));
    }
    engine.events.send(leads(2, 0)).unwrap();
    engine.handle.promote().await.unwrap();
    sleep(60 * SECOND).await;
    assert!(engine.calls.is_empty());
}

#[tokio::test(start_paused = true)]
async fn deposed_leader_is_not_asked_to_resign() {
    let engine = after_failed_read_index().await;
    engine.events.send(LogEvent::Role(Role::Follower { leader: None })).unwrap();
    sleep(60 * SECOND).await;
    assert!(engine.calls.is_empty());
}

#[test]
fn ignored_resignation_is_reported() {
    let mut contract = LogContract::new(LogIndex(0));
    let role = Role::Leader { term: Term(1), barrier: LogIndex(0) };
    contract.check_input(&MemberInput::Role(role)).unwrap();
    let follower = Member::new(&Config::default(), &StateAt::default()).unwrap();
    contract.handle_member(Instant::ZERO, &follower);
    assert_eq!(contract.poll_resign(Instant::ZERO), None);
    assert_eq!(contract.poll_resign(contract.poll_timeout().unwrap()), Some(Ok(())));
    let second = contract.poll_resign(contract.poll_timeout().unwrap());
    assert_eq!(second.unwrap().unwrap_err().rule(), "resign");
}
