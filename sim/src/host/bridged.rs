//! Puts [`Bridge`] between a member and its log, which then plays the part of a consensus library.

use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use lessor::driver::{Bridge, BridgeLog, Log, LogCall, LogError, LogEvent};
use lessor::{Confirmation, LogIndex, Proposal, Role, StateAt, Term};
use tokio::sync::mpsc;

use super::log::SimLog;

/// A member's log, directly or through a bridge.
pub(super) enum MemberLog {
    Direct(SimLog),
    Bridged(Box<Bridged>),
}

pub(super) struct Bridged {
    log: BridgeLog,
    library: Library,
}

/// The glue that a user writes around a consensus library.
struct Library {
    log: SimLog,
    bridge: Bridge,
    calls: mpsc::UnboundedReceiver<LogCall>,
    /// The last term that the member has led.
    led: Term,
    /// The term and the index of the last entry or snapshot.
    delivered: (Term, LogIndex),
    snapshot: Option<BoxFuture<'static, Option<StateAt>>>,
    has_failed: bool,
}

impl MemberLog {
    pub(super) fn new(log: SimLog, is_bridged: bool) -> Self {
        if !is_bridged {
            return Self::Direct(log);
        }
        let (bridge_log, bridge, calls) = Bridge::open();
        let delivered = (Term(0), LogIndex(0));
        let library = Library {
            log,
            bridge,
            calls,
            led: Term(0),
            delivered,
            snapshot: None,
            has_failed: false,
        };
        Self::Bridged(Box::new(Bridged { log: bridge_log, library }))
    }
}

impl Log for MemberLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        if let Self::Bridged(bridged) = self {
            bridged.library.delivered.1 = applied;
            bridged.log.start(applied)?;
        }
        self.inner().start(applied)
    }

    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool {
        self.inner().set_recovery_wait(applied, wait)
    }

    fn propose(&mut self, proposal: Proposal) {
        match self {
            Self::Direct(log) => log.propose(proposal),
            Self::Bridged(bridged) => bridged.call(|log| log.propose(proposal)),
        }
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        match self {
            Self::Direct(log) => log.confirm(confirmation),
            Self::Bridged(bridged) => bridged.call(|log| log.confirm(confirmation)),
        }
    }

    fn applied(&mut self, applied: LogIndex) {
        if let Self::Bridged(bridged) = self {
            bridged.log.applied(applied);
        }
        self.inner().applied(applied);
    }

    fn deferred(&mut self, applied: LogIndex) {
        if let Self::Bridged(bridged) = self {
            bridged.log.deferred(applied);
        }
        self.inner().deferred(applied);
    }

    fn campaign(&mut self) {
        match self {
            Self::Direct(log) => log.campaign(),
            Self::Bridged(bridged) => bridged.call(BridgeLog::campaign),
        }
    }

    fn resign(&mut self) {
        match self {
            Self::Direct(log) => log.resign(),
            Self::Bridged(bridged) => bridged.call(BridgeLog::resign),
        }
    }

    fn state(&mut self, state: StateAt) {
        match self {
            Self::Direct(log) => log.state(state),
            Self::Bridged(bridged) => bridged.log.state(state),
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        match self {
            Self::Direct(log) => log.next().await,
            Self::Bridged(bridged) => Box::pin(bridged.next()).await,
        }
    }

    async fn close(&mut self) {
        self.inner().close().await;
    }
}

impl MemberLog {
    fn inner(&mut self) -> &mut SimLog {
        match self {
            Self::Direct(log) => log,
            Self::Bridged(bridged) => &mut bridged.library.log,
        }
    }
}

impl Bridged {
    /// Makes a call on the log, and passes it to the library at once, because the world expects to see a proposal when
    /// the member makes it.
    fn call(&mut self, call: impl FnOnce(&mut BridgeLog)) {
        call(&mut self.log);
        let Library { log, calls, .. } = &mut self.library;
        while let Ok(call) = calls.try_recv() {
            match call {
                LogCall::Propose(proposal) => log.propose(proposal),
                LogCall::Confirm(confirmation) => log.confirm(confirmation),
                LogCall::Campaign => log.campaign(),
                LogCall::Resign => log.resign(),
                other => unreachable!("the simulator does not know {other:?}"),
            }
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            tokio::select! {
                biased;
                event = self.log.next() => return event,
                () = self.library.step() => {}
            }
        }
    }
}

impl Library {
    async fn step(&mut self) {
        if self.has_failed {
            return pending().await;
        }
        let snapshot =
            poll_fn(|cx| self.snapshot.as_mut().map_or(Poll::Pending, |it| it.poll_unpin(cx)));
        tokio::select! {
            biased;
            state = snapshot => {
                self.snapshot = None;
                state.into_iter().for_each(|state| self.log.state(state));
            }
            event = self.log.next() => match event {
                Ok(event) => self.report(event),
                Err(error) => {
                    self.has_failed = true;
                    self.bridge.fail(error);
                }
            },
        }
    }

    fn report(&mut self, event: LogEvent) {
        match event {
            LogEvent::Committed(entries) => {
                for entry in entries {
                    self.delivered = self.delivered.max((entry.term, entry.index));
                    self.bridge.commit(entry);
                }
            }
            LogEvent::Role(Role::Leader { term, .. }) => {
                self.led = term;
                self.bridge.leads(term);
            }
            LogEvent::Role(Role::Follower { leader }) => self.bridge.follows(leader),
            LogEvent::Confirmed { confirmation, committed } => {
                self.bridge.confirm(confirmation, committed.map(|index| (self.led, index)));
            }
            LogEvent::Installed(state) => {
                // The event lacks the snapshot's term, which is at least that of the last entry.
                self.delivered.1 = state.applied;
                self.bridge.install(self.delivered.0, state);
            }
            LogEvent::StateWanted => {
                let bridge = self.bridge.clone();
                let index = self.delivered.1;
                self.snapshot = Some(Box::pin(async move { bridge.state(index).await }));
            }
        }
    }
}
