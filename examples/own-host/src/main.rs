//! A custom host: an event loop around lessor's `Member`, without the driver.
//!
//! The feature `hasty` injects a bug: when a commit ends, the host reports all applied entries as durable, though those
//! applied during the commit are only in the next one.

use std::collections::BTreeMap;
use std::future::{Future, pending, ready};
use std::pin::Pin;
use std::process::ExitCode;

use lessor::backend::{Backend, BackendError};
use lessor::driver::{CallError, Log, Observer, Runtime};
use lessor::{Instant, LogIndex, Member, MemberInput, Output};
use lessor::{Request, RequestError, Response, StateAt, Ticket};
use lessor_sim::host::{Host, HostError, Seat, SimBackend, SimLog, SimRuntime, Tap, Testbed};
use tokio::sync::{mpsc, oneshot};

fn main() -> ExitCode {
    lessor_sim::main(Testbed::new().host("plain-loop", PlainLoop))
}

struct PlainLoop;

impl Host for PlainLoop {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let runtime = seat.runtime();
        let mut backend = seat.open_backend().await?;
        let (stored, backend) = runtime.run_blocking(move || (backend.load(), backend)).await;
        let stored = stored?;
        let backend = Some(backend);
        let id_salt = Some(seat.config().id_salt.unwrap_or(stored.id_salt));
        let digest = stored.digest;
        let at = StateAt::from(stored);
        let member = Member::new(&seat.config().with_id_salt(id_salt), &at)?;
        if member.lessor().digest() != digest {
            return Err("the store has another digest than its leases".into());
        }
        let mut log = seat.log()?;
        let tap = seat.tap();
        log.start(at.applied)?;
        let (sender, requests) = mpsc::unbounded_channel();
        seat.serve_with(move |request| {
            let (reply, answer) = oneshot::channel();
            // If the loop has ended, it drops the reply, and the request's outcome is unknown.
            let _ = sender.send((request, reply));
            async { answer.await.unwrap_or(Err(RequestError::Unknown)).map_err(CallError::Request) }
        });
        let committing = Box::pin(pending());
        let running = Running {
            runtime,
            member,
            log,
            tap,
            backend,
            committing,
            callers: BTreeMap::new(),
            tickets: 0,
            requests,
        };
        running.run(&seat).await
    }
}

type Reply = oneshot::Sender<Result<Response, RequestError>>;
type Committed = ((Result<(), BackendError>, SimBackend), LogIndex);

struct Running {
    runtime: SimRuntime,
    member: Member,
    log: SimLog,
    tap: Tap,
    /// The store, or `None` while a commit is in flight.
    backend: Option<SimBackend>,
    committing: Pin<Box<dyn Future<Output = Committed> + Send>>,
    callers: BTreeMap<Ticket, Reply>,
    tickets: u64,
    requests: mpsc::UnboundedReceiver<(Request, Reply)>,
}

impl Running {
    async fn run(mut self, seat: &Seat) -> Result<(), HostError> {
        let outcome = self.run_until_ended(seat).await;
        // The next process must find the store closed, even if the log failed during a commit.
        if self.backend.is_none() {
            drop(self.committing.await);
        }
        self.log.close().await;
        outcome
    }

    async fn run_until_ended(&mut self, seat: &Seat) -> Result<(), HostError> {
        loop {
            while let Some(output) = self.member.poll_output() {
                self.tap.output(&output);
                self.handle_output(output)?;
            }
            if self.requests.is_closed() && self.requests.is_empty() && self.backend.is_some() {
                if self.member.is_stopped() {
                    return Ok(());
                }
                if self.member.is_idle() {
                    self.input(MemberInput::Stop)?;
                    continue;
                }
            }
            let timer = self.member.poll_timeout().unwrap_or(Instant::MAX);
            // Requests take priority over the timer, because a renew may have arrived before its
            // lease was due.
            let input = tokio::select! {
                biased;
                ((result, backend), applied) = &mut self.committing => {
                    self.backend = Some(backend);
                    self.committing = Box::pin(pending());
                    result?;
                    self.log.applied(applied);
                    let hasty = cfg!(feature = "hasty");
                    MemberInput::Persisted(if hasty { self.member.applied() } else { applied })
                }
                event = self.log.next() => match event?.into_input() {
                    Some(input) => input,
                    // The modelled log makes the snapshots for lagging members.
                    None => continue,
                },
                Some((request, reply)) = self.requests.recv() => {
                    self.tickets += 1;
                    self.callers.insert(Ticket(self.tickets), reply);
                    MemberInput::Request { ticket: Ticket(self.tickets), request }
                }
                () = self.runtime.sleep_until(timer) => MemberInput::Timeout,
                () = seat.stopped() => {
                    self.requests.close();
                    continue;
                }
                () = ready(()), if self.member.is_applying() => MemberInput::GoOn,
            };
            self.input(input)?;
        }
    }

    fn input(&mut self, input: MemberInput) -> Result<(), HostError> {
        let now = self.runtime.now();
        let gone = self.callers.extract_if(.., |_, reply| reply.is_closed());
        let gone = gone.map(|(ticket, _)| MemberInput::Forget(ticket));
        for input in gone.chain([input]).collect::<Vec<_>>() {
            self.tap.before(now, &input);
            self.member.handle_input(now, input)?;
            self.tap.after(now, &self.member);
        }
        Ok(())
    }

    fn handle_output(&mut self, output: Output) -> Result<(), HostError> {
        match output {
            Output::Propose(proposal) => self.log.propose(proposal),
            Output::Confirm(confirmation) => self.log.confirm(confirmation),
            Output::Campaign => self.log.campaign(),
            Output::Resign => self.log.resign(),
            Output::Commit(transaction) => {
                let applied = transaction.applied;
                let mut backend = self.backend.take().ok_or("one commit at a time")?;
                let commit = move || (backend.commit(transaction), backend);
                let commit = self.runtime.run_blocking(commit);
                self.committing = Box::pin(async move { (commit.await, applied) });
            }
            Output::Answer { ticket, answer } => {
                self.callers.remove(&ticket).map(|reply| reply.send(answer));
            }
            // This host has no subscribers and no request limit.
            Output::Expired(_) | Output::Waits(_) => {}
        }
        Ok(())
    }
}
