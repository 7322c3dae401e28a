//! The state that the clients of a run share, and the test's conditions on it.

use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, TryLockError};
use std::time::Duration;

use super::monitor::{Monitor, Note};
use crate::host::{Shared, lock, panics};
use crate::judge::{Finding, Subject};
use crate::record::trace::shortened;

/// What a condition sees of the run besides the state; see
/// [`Simulation::invariant_with`](crate::Simulation::invariant_with).
///
/// The methods that take a client's name panic if the simulation has no such client.
pub struct RunStatus(Shared);

impl RunStatus {
    /// The true time since the start, as [`Client::elapsed`](crate::Client::elapsed) reads it.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.0.now()
    }

    /// The time at which all faults end, or have ended. In a script without an `ending`, that is when its last step is
    /// over, or has begun if it outlasts the run.
    #[must_use]
    pub fn faults_end(&self) -> Duration {
        self.0.world().scenario().faults_end()
    }

    /// Whether the client is paused, and so cannot notice that it has lost a lease.
    #[must_use]
    #[track_caller]
    pub fn is_paused(&self, client: &str) -> bool {
        let client = self.position(client);
        self.0.world().clients[client].is_paused(self.0.now())
    }

    /// Whether the client has no process: it was killed, has exited, or has not started yet.
    #[must_use]
    #[track_caller]
    pub fn is_dead(&self, client: &str) -> bool {
        let client = self.position(client);
        !self.0.world().clients[client].is_up()
    }

    /// Whether the client is neither paused nor dead.
    #[must_use]
    #[track_caller]
    pub fn is_running(&self, client: &str) -> bool {
        !self.is_paused(client) && !self.is_dead(client)
    }

    #[track_caller]
    fn position(&self, name: &str) -> usize {
        let position = self.0.world().clients.position(name);
        let Some(position) = position else {
            panic!("the simulation has no client {name:?}; use a name from `Client::name`");
        };
        position
    }
}

impl Debug for RunStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RunStatus").field("elapsed", &self.elapsed()).finish_non_exhaustive()
    }
}

pub(crate) struct Condition<S> {
    pub(crate) name: String,
    pub(crate) when: When,
    pub(crate) holds: Box<Predicate<S>>,
    /// Describes a violation. Without it, a failure shows the state.
    pub(crate) explain: Option<Arc<Explain<S>>>,
}

type Explain<S> = dyn Fn(&S) -> Option<Note> + Send + Sync;
type Predicate<S> = dyn Fn(&S, &RunStatus) -> bool + Send + Sync;

/// When a condition must hold.
pub(crate) enum When {
    Always,
    AtTheEnd,
    /// The condition must hold at least once in some run. The flag is set when it has.
    Sometimes(Arc<AtomicBool>),
}

/// The shared state of one run.
pub(super) struct RunState<S> {
    pub(super) value: Mutex<S>,
    conditions: Vec<Arc<Condition<S>>>,
    is_exercised: Arc<AtomicBool>,
    monitor: Option<Arc<dyn Monitor>>,
    /// The text of the value, as it was last shown.
    shown: Mutex<String>,
}

impl<S: Debug> RunState<S> {
    pub(super) fn new(
        value: S,
        conditions: Vec<Arc<Condition<S>>>,
        is_exercised: Arc<AtomicBool>,
        monitor: Option<Arc<dyn Monitor>>,
    ) -> Self {
        Self {
            value: Mutex::new(value),
            conditions,
            is_exercised,
            monitor,
            shown: Mutex::default(),
        }
    }

    pub(super) fn finish(&self, shared: &Shared) {
        let value = lock(&self.value);
        let text = format!("{value:?}");
        shared.world().application_ends(text);
        self.check(shared, &value, None);
    }

    /// Runs the test's closure on the state, and checks the conditions. A panic in either fails the run, even if the
    /// client catches it.
    pub(super) fn access<T>(
        &self,
        shared: &Shared,
        client: usize,
        access: impl FnOnce(&mut S) -> T,
    ) -> T {
        panics::catch(|| self.access_and_check(shared, client, access)).unwrap_or_else(|panic| {
            shared.update(|world| world.panicked(panic.clone()));
            panics::resume(panic)
        })
    }

    fn access_and_check<T>(
        &self,
        shared: &Shared,
        client: usize,
        access: impl FnOnce(&mut S) -> T,
    ) -> T {
        assert!(
            !matches!(self.value.try_lock(), Err(TryLockError::WouldBlock)),
            "`Client::state` was called within `state` or `call`; use that closure's argument"
        );
        self.is_exercised.store(true, Ordering::Relaxed);
        shared.world().client_accesses_state();
        let mut value = lock(&self.value);
        let result = access(&mut value);
        if shared.world().explains_failure() {
            let text = format!("{value:?}");
            let mut shown = lock(&self.shown);
            if text != *shown {
                shared.world().show_state(client, &format!("state: {}", change(&shown, &text)));
                *shown = text;
            }
        }
        self.check(shared, &value, Some(client));
        result
    }

    /// `client` has just accessed the state; `None` at the end of the run.
    fn check(&self, shared: &Shared, value: &S, client: Option<usize>) {
        // Destructors still access the state after the run.
        if shared.world().has_ended() {
            return;
        }
        let status = RunStatus(shared.clone());
        for (number, Condition { name, when, holds, explain }) in
            (1..).zip(self.conditions.iter().map(|it| &**it))
        {
            let is_violated = match when {
                When::Always => !holds(value, &status),
                When::AtTheEnd => client.is_none() && !holds(value, &status),
                When::Sometimes(is_reached) => {
                    // Evaluate the condition even after it has been reached, in case it has a side effect on the run.
                    is_reached.fetch_or(holds(value, &status), Ordering::Relaxed);
                    false
                }
            };
            if is_violated {
                let state = || shortened(&format!("{value:?}"), 2_000);
                let explained = explain.as_ref().and_then(|explain| explain(value));
                let client =
                    client.map(|it| Subject::Client(shared.world().clients.name(it).to_owned()));
                // A condition that explains itself has checked a response.
                let named =
                    explained.iter().flat_map(|note| note.subjects().chain([Subject::LastCall]));
                let finding = Finding {
                    id: format!("A{number}").into(),
                    title: name.as_str().into(),
                    subjects: client.into_iter().chain(named).collect(),
                    is_liveness: matches!(when, When::AtTheEnd),
                    message: explained.map_or_else(
                        || format!("the invariant does not hold for {}", state()),
                        |note| shortened(&note.text, 2_000),
                    ),
                    is_of_application: true,
                    clause: None,
                    exit: None,
                    member: None,
                    lease: None,
                };
                let open_calls =
                    self.monitor.as_ref().map(|it| it.open_calls()).unwrap_or_default();
                return shared.update(|world| world.application_fails(finding, &open_calls));
            }
        }
    }
}

/// The new text, from shortly before its first difference to the old one if it is long.
fn change(old: &str, new: &str) -> String {
    let same = old.chars().zip(new.chars()).take_while(|(old, new)| old == new).count();
    let skipped = same.saturating_sub(30).min(new.chars().count().saturating_sub(SHOWN));
    let mut rest = new.chars().skip(skipped);
    let shown: String = rest.by_ref().take(SHOWN).collect();
    let ellipsis = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{shown}{}", ellipsis(skipped > 0), ellipsis(rest.next().is_some()))
}

/// The most characters of the state that one line shows.
const SHOWN: usize = 100;
