//! Runs the steps of a test.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::{Config, Instant, Item, LeaseId, Request, RequestError, Response, Ttl};

use self::calls::Pending;
use self::process::Process;
use crate::call::Answer;
use crate::failure::{Property, Violation};
use crate::history::moment;
use crate::judge::Judge;
use crate::transcript::Recorder;
use crate::{Directory, Failure, Guarantees, Host, HostError, Step, Transcript};

mod calls;
mod process;
mod roles;

const RESPONSE: Property = ("H4", "response");
const TIMER: Property = ("H5", "timer");
const OWN_FILES: Property = ("H6", "own files");
const INVARIANT: Property = ("H7", "invariant");
const SPURIOUS_EXIT: Property = ("S43", "no spurious exit");

/// The time between two turns, so that a response precedes the next request.
const TICK: Duration = Duration::from_millis(1);

/// How often the state is read while the last leases expire.
const FINAL_READS: u32 = 12;

pub(crate) const NO_FSYNC: &str = "No fsync was seen. If the code does sync, it uses a raw system call or io_uring, which this test \
    cannot see.";

/// Runs a host in a new directory through the steps, and checks every response.
///
/// It reads the state back between the steps. After the last, it cuts the power, lets every lease expire, and cuts the
/// power again. Finally it asks for a lease ID and for fencing tokens, before and after one more cut.
///
/// # Errors
///
/// The first promise that the host breaks.
///
/// # Panics
///
/// If no temporary directory can be written.
pub fn check<H: Host>(steps: &[Step]) -> Result<Transcript, Failure> {
    let start: Start<'_> = |now, config, directory| Ok(Box::new(H::start(now, config, directory)?));
    check_erased(std::any::type_name::<H>(), Run::new(start, H::guarantees()), steps)
}

/// The runner does not know the host's type, so that a test does not compile it again for each host.
type Start<'h> = fn(Instant, &Config, &Path) -> Result<Box<dyn Host + 'h>, HostError>;

fn check_erased(
    host: &'static str,
    mut run: Run<'_>,
    steps: &[Step],
) -> Result<Transcript, Failure> {
    #[cfg(feature = "tracing")]
    let _captured = run.recorder.capture();
    let result = run.take_all(steps);
    run.recorder.take_logged(run.now);
    let transcript = run.recorder.finish();
    let directory = run.directory.clone();
    let needs_files = run.guarantees.is_durable() && run.has_changed && directory.can_cut_power();
    let violation = if needs_files && !directory.was_written() {
        let expected = "a durable host to write in the directory that `start` gets";
        let got = "no write there; keep its files in that directory, or declare `Guarantees::without_durability`";
        Some(Violation::new(OWN_FILES, expected, got))
    } else {
        result.err()
    };
    let lacks_fsync = directory.was_written() && !directory.was_synced() && run.has_lost;
    directory.kill();
    (0..run.processes.len()).for_each(|process| run.end(process));
    let Some(mut violation) = violation else { return Ok(transcript) };
    violation.message = run.recorder.stable(&violation.message);
    let note = lacks_fsync.then_some(NO_FSYNC);
    Err(Failure { violation, note, transcript, host, steps: steps.to_vec() })
}

struct Run<'h> {
    start_host: Start<'h>,
    config: Config,
    guarantees: Guarantees,
    directory: Directory,
    /// The true time.
    now: Duration,
    /// What the clock of a new process shows.
    origin: Duration,
    /// One process, or two with a standby. `None` while it is down.
    processes: Vec<Option<Process<'h>>>,
    /// The process that served last, and the one that had the last turn.
    primary: usize,
    active: usize,
    /// Whether `primary` is known to serve.
    is_served: bool,
    /// The failure that waits for the next step.
    armed: Option<Step>,
    pending: BTreeMap<u64, Pending>,
    last_call: u64,
    /// The responses of the current turn.
    responses: Arc<Mutex<Vec<(u64, Answer)>>>,
    /// The responses since the host last had no open call.
    answers: BTreeMap<u64, Answer>,
    /// The leases and items that requests have named, which are read back.
    leases: BTreeSet<LeaseId>,
    items: BTreeSet<Item>,
    /// What the last reads showed, in words.
    state: String,
    /// Whether the host has acknowledged a grant, and whether a power cut has lost anything.
    has_changed: bool,
    has_lost: bool,
    judge: Judge,
    recorder: Recorder,
}

/// Why a step ends early.
enum Stop {
    /// The kill or the power cut has come.
    Failed,
    Violated(Violation),
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violated(violation)
    }
}

impl<'h> Run<'h> {
    fn new(start_host: Start<'h>, guarantees: Guarantees) -> Self {
        let config = Config::default().with_checkpoint_interval(Duration::from_secs(3));
        let directory = Directory::new().expect("a temporary directory can be created");
        Self {
            judge: Judge::new(config.clone(), guarantees.is_durable()),
            recorder: Recorder::new(directory.clone()),
            start_host,
            config,
            guarantees,
            directory,
            now: Duration::ZERO,
            origin: Duration::ZERO,
            processes: (0..=u8::from(guarantees.has_standby())).map(|_| None).collect(),
            primary: 0,
            active: 0,
            is_served: false,
            armed: None,
            pending: BTreeMap::new(),
            last_call: 0,
            responses: Arc::default(),
            answers: BTreeMap::new(),
            leases: BTreeSet::new(),
            items: BTreeSet::new(),
            state: calls::NO_LEASES.to_owned(),
            has_changed: false,
            has_lost: false,
        }
    }

    fn take_all(&mut self, steps: &[Step]) -> Result<(), Violation> {
        let steps = Vec::from_iter(steps.iter().filter(|step| self.applies(step)));
        for (position, step) in steps.iter().enumerate() {
            if step.is_failure() {
                self.arm(step)?;
            } else if let Step::Clock(secs) = step {
                self.origin = Duration::from_secs((*secs).into());
            } else {
                self.attempt(|run| run.take(step))?;
                // A read would give the host a turn before the next failure, or handle the queued requests.
                let is_next_failure = steps.get(position + 1).is_some_and(|it| it.is_failure());
                if self.pending.is_empty() && !matches!(step, Step::Stall(_)) && !is_next_failure {
                    self.attempt(Self::read_back)?;
                }
            }
        }
        self.attempt(Self::settle)?;
        self.attempt(Self::read_back)?;
        self.cut_and_read_back()?;
        // A lease that ends early shows only until its proper end.
        let interval = (self.judge.last_end(self.now) - self.now) / FINAL_READS;
        for _ in 0..FINAL_READS {
            self.attempt(|run| run.wait_until(run.now + interval))?;
            self.attempt(Self::read_back)?;
        }
        self.cut_and_read_back()?;
        self.check_counters()
    }

    /// No ID or token may be issued again, not even the token of a claim that changes nothing else.
    fn check_counters(&mut self) -> Result<(), Violation> {
        let grant = Request::Grant { id: None, ttl: Ttl::from_secs(60) };
        let mut claim = None;
        self.attempt(|run| {
            if let Some(Response::Granted { id, .. }) = run.try_call(grant.clone())? {
                let claim = claim.insert(Request::Claim { id, items: vec!["z".into()] });
                run.try_call(claim.clone())?;
                run.try_call(claim.clone())?;
            }
            Ok(())
        })?;
        self.cut_and_read_back()?;
        self.attempt(|run| {
            claim.into_iter().chain([grant]).try_for_each(|it| run.try_call(it).map(drop))
        })
    }

    fn applies(&self, step: &Step) -> bool {
        let serves = |request| self.guarantees.serves(request);
        match step {
            Step::Call(request) | Step::Queue(request) => serves(request),
            Step::CallStandby(request) => self.guarantees.has_standby() && serves(request),
            Step::Demote => self.guarantees.has_standby() && serves(&Request::Demote),
            Step::Promote => self.guarantees.has_standby() && serves(&Request::Promote),
            Step::Wait(_)
            | Step::Stall(_)
            | Step::Kill { .. }
            | Step::KillAtSync { .. }
            | Step::PowerCut { .. }
            | Step::Clock(_) => true,
        }
    }

    fn take(&mut self, step: &Step) -> Result<(), Stop> {
        let standby = self.processes.len() - 1 - self.primary;
        let span = |millis: &u32| Duration::from_millis((*millis).into());
        match step {
            // Reads in the same turn must not show what the failure then undoes.
            Step::Call(request) if self.armed.is_some() => {
                self.send(self.primary, request.clone(), true);
                self.read_back()
            }
            Step::Call(request) => self.call(self.primary, request.clone(), true).map(drop),
            Step::CallStandby(request) => self.call(standby, request.clone(), true).map(drop),
            Step::Queue(request) => {
                self.recorder.push(self.now, format_args!("{request} arrives"));
                self.send(self.primary, request.clone(), true);
                Ok(())
            }
            Step::Wait(millis) => {
                self.settle()?;
                self.wait_until(self.now + span(millis))
            }
            Step::Stall(millis) => {
                let end = self.now + span(millis);
                self.recorder
                    .push(self.now, format_args!("the host is busy until {}", moment(end)));
                self.now = end;
                self.judge.stalled_until = Duration::MAX;
                Ok(())
            }
            Step::Demote => self.change_roles(self.primary, Request::Demote, standby),
            Step::Promote => self.change_roles(standby, Request::Promote, standby),
            Step::Kill { .. }
            | Step::KillAtSync { .. }
            | Step::PowerCut { .. }
            | Step::Clock(_) => unreachable!("`take_all` handles these"),
        }
    }

    /// Lets a failure wait for the next step. One that waits already comes first.
    fn arm(&mut self, failure: &Step) -> Result<(), Violation> {
        if self.armed.is_some() {
            self.attempt(|_| Ok(()))?;
        }
        if let Step::Kill { after } = *failure {
            self.directory.kill_after(after.into());
        } else if let Step::KillAtSync { after } = *failure {
            self.directory.kill_at_sync(after.into());
        } else if let Step::PowerCut { after, seed } = *failure {
            self.directory.cut_power_after(after.into(), seed.into());
        }
        self.armed = Some(failure.clone());
        Ok(())
    }

    fn cut_and_read_back(&mut self) -> Result<(), Violation> {
        self.armed = Some(Step::PowerCut { after: 0, seed: 0 });
        self.attempt(|_| Ok(()))?;
        self.attempt(Self::read_back)
    }

    /// Starts what is down, does the work, and then carries out the failure that has waited for it.
    fn attempt(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Violation> {
        let is_early = match self.start_all().and_then(|()| work(self)) {
            Ok(()) => false,
            Err(Stop::Failed) => true,
            Err(Stop::Violated(violation)) => return Err(violation),
        };
        let failure = self.armed.take();
        let (what, ending) = match failure {
            Some(Step::PowerCut { seed, .. }) => {
                self.directory.cut_power(seed.into());
                ("the power fails".to_owned(), 0..self.processes.len())
            }
            Some(_) => {
                self.directory.kill();
                let victim = if is_early { self.active } else { self.primary };
                (format!("{} is killed", self.name(victim)), victim..victim + 1)
            }
            None => return Ok(()),
        };
        let moment = self.directory.interrupted().map(|it| format!(", before {it}"));
        self.recorder.push(self.now, what + &moment.unwrap_or_default());
        ending.for_each(|process| self.end(process));
        let has_survivor = self.processes.iter().any(Option::is_some);
        for loss in self.directory.restart_with(has_survivor).unwrap_or_else(|it| panic!("{it}")) {
            self.has_lost = true;
            self.recorder.push(self.now, format_args!("  lost: {loss}"));
        }
        self.now += TICK;
        if let Some(Step::KillAtSync { .. }) = failure {
            self.attempt(Self::read_back)?;
            self.cut_and_read_back()?;
        }
        Ok(())
    }

    fn name(&self, process: usize) -> String {
        if self.processes.len() == 1 {
            "the host".to_owned()
        } else {
            format!("process {}", process + 1)
        }
    }
}

fn is_not_primary(answer: &Answer) -> bool {
    matches!(
        answer,
        Err(RequestError::NotPrimary { .. } | RequestError::Refused(lessor::Error::NotPrimary))
    )
}
