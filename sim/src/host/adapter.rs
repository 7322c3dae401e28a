//! The event loop of a host that was written for `lessor-test`.

use std::marker::PhantomData;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::driver::{CallError, Runtime as _};
use lessor::{Error, Instant, Request, RequestError};
use lessor_test::Call;
use lessor_test::internal::Replies;
use send_wrapper::SendWrapper;
use tokio::sync::{mpsc, oneshot};

use super::{Guarantees, Host, HostError, Seat, SimRuntime, lock, panics};
use crate::world::Sharing;

/// How often a process that does not serve is asked again.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a standby has to take over by itself, before its operator promotes it.
const PROMOTION_DELAY: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

pub(super) struct Adapter<H>(pub(super) PhantomData<fn() -> H>);

impl<H: lessor_test::Host + 'static> Host for Adapter<H> {
    fn guarantees(&self) -> Guarantees {
        let guarantees = H::guarantees();
        if guarantees.has_standby() { guarantees } else { guarantees.without_replication() }
    }

    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        let sharing = if H::guarantees().has_standby() { Sharing::Shared } else { Sharing::Own };
        let directory = seat.shared.directory(seat.member, sharing);
        let runtime = seat.runtime();
        let disk = seat.shared.world().disk(seat.member);
        let mut operations = disk.operations();
        // A run has one thread, so the host need not be `Send`.
        let mut host = SendWrapper::new(caught(|| {
            H::start(runtime.now(), &seat.config(), &directory.path())
        })?);
        let calls = Calls {
            replies: Replies::new(&directory),
            runtime: runtime.clone(),
            news: Arc::default(),
        };
        let _waiting = Waiting(calls.replies.clone());
        let mut inbox = calls.serve(&seat);
        let mut role = Role::Standby { probe_at: Instant::ZERO, vacant_since: runtime.now() };
        seat.report_role(false);
        loop {
            seat.check_invariant(caught(|| host.invariant()));
            if std::mem::replace(&mut operations, disk.operations()) < operations {
                let latency = seat.shared.world().disk_latency(seat.member);
                seat.shared.time.sleep(latency).await;
            } else {
                // A deadline that stays due must not keep the other tasks from running.
                madsim::task::yield_now().await;
            }
            let deadline = host.deadline().unwrap_or(Instant::MAX).min(role.deadline());
            let mut turn = Vec::new();
            tokio::select! {
                biased;
                () = seat.stopped() => return Ok(()),
                _ = inbox.recv_many(&mut turn, usize::MAX) => {}
                () = runtime.sleep_until(deadline) => {}
            }
            let now = runtime.now();
            let is_idle = turn.is_empty();
            turn.extend(
                role.poll_request(now, &seat, H::guarantees()).map(|request| calls.probe(request)),
            );
            // A standby is paused after it has read its clock, for as long as no client needs it.
            let has_primary =
                || seat.shared.world().reported_primary().is_some_and(|it| it != seat.member);
            while is_idle
                && inbox.is_empty()
                && has_primary()
                && runtime.now() < now.saturating_add(LONGEST_PAUSE)
            {
                tokio::select! {
                    biased;
                    () = seat.stopped() => return Ok(()),
                    () = seat.shared.time.sleep(PROBE_INTERVAL) => {}
                }
            }
            caught(|| host.turn(now, turn))?;
            calls.replies.poll();
            let news = lock(&calls.news).take();
            role.handle_news(now, &seat, news);
        }
    }
}

/// Turns a panic of the host into an error with its location.
fn caught<T>(work: impl FnOnce() -> Result<T, HostError>) -> Result<T, HostError> {
    panics::catch(work).unwrap_or_else(|panic| {
        if panic.is_of_testbed() { panics::resume(panic) } else { Err(panic.to_string().into()) }
    })
}

/// Creates the calls of one process.
#[derive(Clone)]
struct Calls {
    replies: Replies,
    runtime: SimRuntime,
    /// Whether the process is the primary, if a response has just shown that.
    news: Arc<Mutex<Option<bool>>>,
}

/// Drops the replies that wait for a channel, when the process ends.
struct Waiting(Replies);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.clear();
    }
}

impl Calls {
    fn serve(&self, seat: &Seat) -> mpsc::UnboundedReceiver<Call> {
        let (sender, inbox) = mpsc::unbounded_channel();
        let calls = self.clone();
        seat.serve_with(move |request| {
            let (reply, response) = oneshot::channel();
            let is_demotion = request == Request::Demote;
            let news = calls.news.clone();
            let deliver = move |answer: Option<Result<_, _>>| {
                let answer = answer.unwrap_or(Err(RequestError::Unknown));
                if answer.as_ref().map_or_else(is_not_primary, |_| is_demotion) {
                    *lock(&news) = Some(false);
                }
                // The client may have given up.
                let _ = reply.send(answer);
            };
            let _ = sender.send(calls.replies.call(request, calls.runtime.now(), deliver));
            let SimRuntime { shared, member } = calls.runtime.clone();
            async move {
                let answer = response.await.unwrap_or(Err(RequestError::Unknown));
                // A standby need not know where its primary is, but its clients do.
                let leader = shared.world().reported_primary().filter(|it| *it != member);
                let redirect = |error| {
                    if is_not_primary(&error) { RequestError::NotPrimary { leader } } else { error }
                };
                answer.map_err(redirect).map_err(CallError::Request)
            }
        });
        inbox
    }

    /// A call whose response shows whether the process is the primary.
    fn probe(&self, request: Request) -> Call {
        let news = self.news.clone();
        let is_read = request != Request::Promote;
        self.replies.call(request, self.runtime.now(), move |answer| {
            let is_served =
                matches!(answer, Some(Ok(_) | Err(RequestError::Refused(Error::LeaseNotFound))));
            if is_read && is_served {
                *lock(&news) = Some(true);
            }
        })
    }
}

/// What the responses have shown of a process.
enum Role {
    Primary,
    Standby {
        probe_at: Instant,
        /// When another process was last the primary, or this one was last promoted.
        vacant_since: Instant,
    },
}

impl Role {
    fn deadline(&self) -> Instant {
        match self {
            Self::Primary => Instant::MAX,
            Self::Standby { probe_at, .. } => *probe_at,
        }
    }

    /// The probe or the operator's promotion that is due.
    fn poll_request(
        &mut self,
        now: Instant,
        seat: &Seat,
        guarantees: Guarantees,
    ) -> Option<Request> {
        let Self::Standby { probe_at, vacant_since } = self else { return None };
        (*probe_at <= now).then_some(())?;
        *probe_at = now.saturating_add(PROBE_INTERVAL);
        if seat.shared.world().reported_primary().is_some() {
            *vacant_since = now;
        }
        let can_promote = guarantees.has_standby() && guarantees.serves(&Request::Promote);
        if can_promote && now.saturating_since(*vacant_since) >= PROMOTION_DELAY {
            *vacant_since = now;
            return Some(Request::Promote);
        }
        Some(guarantees.probe())
    }

    fn handle_news(&mut self, now: Instant, seat: &Seat, is_primary: Option<bool>) {
        match (&self, is_primary) {
            (Self::Standby { .. }, Some(true)) => *self = Self::Primary,
            (Self::Primary, Some(false)) => {
                *self = Self::Standby { probe_at: now, vacant_since: now }
            }
            _ => return,
        }
        seat.report_role(matches!(self, Self::Primary));
    }
}

fn is_not_primary(error: &RequestError) -> bool {
    matches!(error, RequestError::NotPrimary { .. } | RequestError::Refused(Error::NotPrimary))
}
