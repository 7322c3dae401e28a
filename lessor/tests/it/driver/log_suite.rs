//! The log contract suite: the local log passes it, and it detects each violation.

use std::time::Duration;

use lessor::driver::{LocalLog, Log, LogError, LogEvent, TokioRuntime};
use lessor::testing::{LogChecker, LogViolation, log_suite};
use lessor::{
    Command, Confirmation, Entry, LeaseId, LogIndex, MemberId, Proposal, Role, StateAt, Term,
};

const PACE: Duration = Duration::from_millis(1);

#[tokio::test(start_paused = true)]
async fn local_log_contract() {
    for seed in 0..20 {
        let logs = vec![(MemberId(1), LocalLog::new())];
        let checker = log_suite(&TokioRuntime::new(), logs, PACE, seed).await.unwrap();
        assert!(checker.committed() > 50, "{} proposals", checker.committed());
    }
}

/// A restart derives its term from the applied index, so promotions without a write must raise that too.
#[tokio::test]
async fn local_log_term_stays_below_next_index() {
    let mut log = LocalLog::new();
    log.start(LogIndex(0)).unwrap();
    for _ in 0..3 {
        log.resign();
        log.campaign();
    }
    log.propose(proposal(4, 1));
    loop {
        if let LogEvent::Committed(entries) = log.next().await.unwrap()
            && let Some(entry) = entries.iter().find(|entry| entry.proposal.is_some())
        {
            return assert_eq!((entry.term, entry.index), (Term(4), LogIndex(4)));
        }
    }
}

/// A log that loses every proposal.
#[derive(Default)]
struct LossyLog(LocalLog);

impl Log for LossyLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.0.start(applied)
    }

    fn propose(&mut self, _: Proposal) {}

    fn confirm(&mut self, confirmation: Confirmation) {
        self.0.confirm(confirmation);
    }

    fn applied(&mut self, applied: LogIndex) {
        self.0.applied(applied);
    }

    fn campaign(&mut self) {
        self.0.campaign();
    }

    fn resign(&mut self) {
        self.0.resign();
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        self.0.next().await
    }
}

#[tokio::test(start_paused = true)]
async fn canary_log_never_commits() {
    let logs = vec![(MemberId(1), LossyLog::default())];
    let breach = log_suite(&TokioRuntime::new(), logs, PACE, 1).await.unwrap_err();
    assert!(matches!(breach, LogViolation::Stuck { .. }), "{breach}");
}

const ONE: MemberId = MemberId(1);
const TWO: MemberId = MemberId(2);

/// Returns the violation's message, without the rule's name at its end.
fn text(violation: &LogViolation) -> String {
    let rule = format!(" (rule `{}`)", violation.rule());
    violation.to_string().strip_suffix(&rule).unwrap().to_owned()
}

fn proposal(term: u64, sequence: u64) -> Proposal {
    let command = Command::Revoke { id: LeaseId::new(1).unwrap() };
    Proposal { term: Term(term), sequence, command }
}

fn committed(index: u64, term: u64, proposal: Option<Proposal>) -> LogEvent {
    LogEvent::Committed(vec![Entry { index: LogIndex(index), term: Term(term), proposal }])
}

fn leads(term: u64, barrier: u64) -> LogEvent {
    LogEvent::Role(Role::Leader { term: Term(term), barrier: LogIndex(barrier) })
}

fn confirmed(committed: Option<u64>) -> LogEvent {
    let committed = committed.map(LogIndex);
    LogEvent::Confirmed { confirmation: Confirmation(1), committed }
}

/// Member 1 leads term 1 and has made proposals 1 and 2. The first is committed, after the log's own no-op.
fn led() -> LogChecker {
    let mut checker = LogChecker::new();
    for sequence in [1, 2] {
        checker.propose(&proposal(1, sequence));
    }
    for event in [leads(1, 0), committed(1, 1, None), committed(2, 1, Some(proposal(1, 1)))] {
        checker.handle_event(ONE, &event).unwrap();
    }
    checker
}

#[test]
fn canary_each_broken_rule() {
    let breach = |member, events: &[LogEvent]| {
        let mut checker = led();
        let (last, before) = events.split_last().unwrap();
        for event in before {
            checker.handle_event(member, event).unwrap();
        }
        text(&checker.handle_event(member, last).unwrap_err())
    };
    let follows = LogEvent::Role(Role::Follower { leader: None });
    let cases = [
        (ONE, vec![committed(4, 1, None)], "log gap: member 1 received #4 after #2"),
        (TWO, vec![committed(1, 2, None)], "member 2 diverges from its peers at entry #1"),
        (
            ONE,
            vec![committed(3, 2, Some(proposal(1, 2)))],
            "entry #3 of term 2 was not proposed in that term",
        ),
        (
            ONE,
            vec![committed(3, 1, Some(proposal(1, 9)))],
            "entry #3 of term 1 was not proposed in that term",
        ),
        (
            ONE,
            vec![committed(3, 1, Some(proposal(1, 1)))],
            "proposal 1 of term 1 at #3 is out of order or duplicated",
        ),
        (TWO, vec![leads(1, 0)], "members 1 and 2 both lead term 1"),
        (ONE, vec![follows, leads(1, 0)], "member 1 leads term 1 after leading it or a later term"),
    ];
    for (member, events, expected) in cases {
        assert_eq!(breach(member, &events), expected);
    }
}

#[test]
fn canary_wrong_barrier() {
    for (barrier, is_right) in [(1, false), (2, true), (3, false)] {
        let mut checker = led();
        checker.handle_event(TWO, &leads(2, barrier)).unwrap();
        let first = checker.handle_event(ONE, &committed(3, 2, None));
        assert_eq!(first.is_ok(), is_right, "{barrier}: {first:?}");
    }
    let mut checker = led();
    checker.handle_event(ONE, &committed(3, 2, None)).unwrap();
    let late_barrier = text(&checker.handle_event(TWO, &leads(2, 1)).unwrap_err());
    assert_eq!(late_barrier, "entry #3 of term 2 contradicts its leader's barrier #1");
}

#[test]
fn canary_stale_read_index() {
    let read_index = |answer| {
        let mut checker = led();
        checker.confirm(ONE, Confirmation(1));
        checker.handle_event(ONE, &confirmed(answer)).map_err(|breach| text(&breach))
    };
    assert_eq!((read_index(Some(2)), read_index(None)), (Ok(()), Ok(())));
    let stale = "stale read index #1 at member 1: commit #2 or a newer leader preceded the request";
    assert_eq!(read_index(Some(1)), Err(stale.to_owned()));
    let mut checker = led();
    checker.confirm(TWO, Confirmation(1));
    let breach = checker.handle_event(TWO, &confirmed(Some(2))).unwrap_err();
    assert_eq!(text(&breach), "member 2 is confirmed as the leader and does not lead");
    // Another member leads by now.
    let mut checker = led();
    checker.handle_event(TWO, &leads(2, 2)).unwrap();
    checker.confirm(ONE, Confirmation(1));
    assert!(matches!(
        checker.handle_event(ONE, &confirmed(Some(2))),
        Err(LogViolation::Stale { .. })
    ));
}

#[test]
fn resume_after_restart_or_snapshot() {
    let mut checker = led();
    checker.start(ONE, LogIndex(1));
    checker.handle_event(ONE, &committed(2, 1, Some(proposal(1, 1)))).unwrap();
    let state = StateAt { applied: LogIndex(2), ..StateAt::default() };
    checker.handle_event(TWO, &LogEvent::Installed(state)).unwrap();
    checker.handle_event(TWO, &committed(3, 1, Some(proposal(1, 2)))).unwrap();
    assert_eq!((checker.applied(TWO), checker.committed()), (LogIndex(3), 2));
}
