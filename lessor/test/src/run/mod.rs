//! Runs the steps of a test.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::{Config, Instant, Ttl};

use self::backup::Backup;
use self::calls::Pending;
use self::faults::{Armed, DiskErrors};
use self::process::Process;
use crate::delays::Delays;
use crate::failure::{Property, Violation, pasted_test};
use crate::history::moment;
use crate::model::Event;
use crate::transcript::Recorder;
use crate::{
    Directory, Exchange, Failure, Guarantees, Host, HostError, Leases, Model, Restore, Step,
    Transcript,
};

mod backup;
mod calls;
mod faults;
mod panics;
mod process;
mod roles;
mod watchdog;

const RESPONSE: Property = ("H4", "response");
const TIMER: Property = ("H5", "timer");
const OWN_FILES: Property = ("H6", "own files");
const INVARIANT: Property = ("H7", "invariant");
const MODEL: Property = ("H9", "your model");
const SPURIOUS_EXIT: Property = ("S43", "no spurious exit");

/// The time between two turns, so that a response precedes the next request.
const TICK: Duration = Duration::from_millis(1);

/// How often the probes are sent while the last leases expire.
const FINAL_PROBES: u32 = 12;
/// How often they are sent during a wait. A probe wakes the host, so a late timer must show before the next.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A wait ends early once it has had both this time and these turns.
const LONG_WAIT: (Duration, u32) = (Duration::from_secs(10), 40);

pub(crate) const NO_FSYNC: &str = "No fsync was seen. If the code does sync, it uses a raw system call or io_uring, which this test \
    cannot see.";

/// Runs a host of lessor's own requests through the steps, and checks every response.
///
/// It is [`check_model`] with the model [`Leases`], which at the end also asks for a lease ID and
/// for fencing tokens, before and after one more cut.
///
/// # Errors
///
/// The first promise that the host breaks.
///
/// # Panics
///
/// If no temporary directory can be written.
pub fn check<H: Host>(steps: &[Step]) -> Result<Transcript, Failure> {
    check_model::<H, Leases>(steps)
}

/// Runs a host in a new directory through the steps, and passes every answer to a new model.
///
/// The model's probes follow each step. After the last, the power fails, the leases get the time to
/// expire, and the power fails again.
///
/// # Errors
///
/// The first promise that the host breaks.
///
/// # Panics
///
/// If no temporary directory can be written, or if the model panics.
pub fn check_model<H: Host<M>, M: Model>(steps: &[Step<M::Choice>]) -> Result<Transcript, Failure> {
    let host = Erased {
        start: |now, config, directory| Ok(Box::new(H::start(now, config, directory)?)),
        restore: H::restore(),
    };
    check_erased(&host, H::guarantees(), std::any::type_name::<H>(), steps)
}

/// The runner does not know the host's type, so that a test does not compile it again for each host.
struct Erased<'h, M> {
    start: Start<'h, M>,
    restore: Option<Restore>,
}

type Start<'h, M> = fn(Instant, &Config, &Path) -> Result<Box<dyn Host<M> + 'h>, HostError>;

fn check_erased<M: Model>(
    host: &Erased<'_, M>,
    guarantees: Guarantees,
    name: &str,
    steps: &[Step<M::Choice>],
) -> Result<Transcript, Failure> {
    let test = Arc::new(pasted_test::<M>(name, steps));
    watchdog::watch(&test);
    let run = |first_cut| Run::new(host, guarantees, steps).finish(steps, first_cut, &test);
    match run(true) {
        // The first cut of the closing must not seem to be a cause if it is none.
        (Err(failure), Stage::Expiry) => match run(false) {
            (Err(simpler), Stage::Expiry) => Err(simpler),
            _ => Err(failure),
        },
        (result, _) => result,
    }
}

/// How far a run has got.
#[derive(Clone, Copy)]
enum Stage {
    Steps,
    Expiry,
    LastCuts,
}

type Answers<M> = Arc<Mutex<Vec<(u64, Option<<M as Model>::Answer>)>>>;

struct Run<'h, M: Model> {
    host: Erased<'h, M>,
    config: Config,
    guarantees: Guarantees,
    directory: Directory,
    model: M,
    stage: Stage,
    /// The true time.
    now: Duration,
    /// What the clock of a new process shows.
    origin: Duration,
    delays: Delays,
    /// One process, or two with a standby. `None` while it is down.
    processes: Vec<Option<Process<'h, M>>>,
    /// The process that served last, and the one that had the last turn.
    primary: usize,
    active: usize,
    /// Whether `primary` is known to serve.
    is_served: bool,
    armed: Option<Armed>,
    disk_errors: DiskErrors,
    backup: Option<Backup>,
    /// Whether no process has served since a backup was put back.
    is_restored: bool,
    pending: BTreeMap<u64, Pending<M>>,
    last_call: u64,
    /// The answers of the current turn.
    answers: Answers<M>,
    /// The calls that have ended since the host last had no open call.
    exchanges: BTreeMap<u64, Exchange<M>>,
    sends_probes: bool,
    /// What the last probes showed, in words.
    state: String,
    /// Whether a power cut has lost anything.
    has_lost: bool,
    /// Whether a failure has kept a disk operation from happening.
    was_interrupted: bool,
    recorder: Recorder,
}

/// Why a step ends early.
enum Stop {
    /// The kill or the power cut has come.
    Failed,
    /// This process ends after an error of its disk, in this way.
    Exit(usize, String),
    Violated(Violation),
}

impl Stop {
    fn unserved(process: usize) -> Self {
        Self::Exit(process, "does not serve, and is restarted".to_owned())
    }
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Violated(violation)
    }
}

impl<'h, M: Model> Run<'h, M> {
    fn new(host: &Erased<'h, M>, guarantees: Guarantees, steps: &[Step<M::Choice>]) -> Self {
        let config = config(steps);
        let directory = Directory::new().expect("a temporary directory can be created");
        let mut model = M::default();
        model.hear(Event::Began(&config, guarantees));
        let delays = Delays::new(&config);
        Self {
            host: Erased { ..*host },
            recorder: Recorder::new(directory.clone()),
            disk_errors: DiskErrors::new(&directory),
            config,
            guarantees,
            directory,
            model,
            stage: Stage::Steps,
            now: Duration::ZERO,
            origin: Duration::ZERO,
            delays,
            processes: (0..=u8::from(guarantees.has_standby())).map(|_| None).collect(),
            primary: 0,
            active: 0,
            is_served: false,
            armed: None,
            backup: None,
            is_restored: false,
            pending: BTreeMap::new(),
            last_call: 0,
            answers: Arc::default(),
            exchanges: BTreeMap::new(),
            sends_probes: true,
            state: M::describe_probes(&[]),
            has_lost: false,
            was_interrupted: false,
        }
    }

    fn finish(
        mut self,
        steps: &[Step<M::Choice>],
        first_cut: bool,
        test: &str,
    ) -> (Result<Transcript, Failure>, Stage) {
        #[cfg(feature = "tracing")]
        let _captured = self.recorder.capture();
        let result = self.take_all(steps).and_then(|()| self.close(first_cut));
        self.recorder.take_logged(self.now);
        let transcript = self.recorder.finish();
        let directory = self.directory.clone();
        let needs_files =
            self.guarantees.is_durable() && self.model.needs_files() && directory.can_cut_power();
        let violation = if needs_files && !directory.was_written() && !self.was_interrupted {
            let expected = "a durable host to write in the directory that `start` gets";
            let got = "no write there; keep its files in that directory, or declare `Guarantees::without_durability`";
            Some(Violation::new(OWN_FILES, expected, got))
        } else {
            result.err()
        };
        let lacks_fsync = directory.was_written() && !directory.was_synced() && self.has_lost;
        directory.kill();
        (0..self.processes.len()).for_each(|process| drop(self.drop_process(process)));
        let Some(mut violation) = violation else { return (Ok(transcript), self.stage) };
        violation.message = self.recorder.stable(&violation.message);
        let note = lacks_fsync.then_some(NO_FSYNC);
        (Err(Failure { violation, note, transcript, test: test.to_owned() }), self.stage)
    }

    fn take_all(&mut self, steps: &[Step<M::Choice>]) -> Result<(), Violation> {
        let steps = Vec::from_iter(steps.iter().filter(|step| self.applies(step)));
        for (position, step) in steps.iter().enumerate() {
            if step.is_failure() {
                self.arm(step)?;
                continue;
            }
            if let Step::Clock(secs) = step {
                self.origin = Duration::from_secs((*secs).into());
                continue;
            }
            if let Step::StopProbes = step {
                self.sends_probes = false;
                continue;
            }
            if let (Step::Restore, Some(restore)) = (step, self.host.restore) {
                self.restore(restore)?;
            } else {
                self.attempt(|run| run.take(step))?;
            }
            // A probe would give the host a turn before the next failure, or handle the queued requests.
            let is_next_failure = steps.get(position + 1).is_some_and(|it| it.is_failure());
            if self.pending.is_empty() && !matches!(step, Step::Stall(_)) && !is_next_failure {
                self.attempt(Self::probe)?;
            }
        }
        Ok(())
    }

    fn close(&mut self, first_cut: bool) -> Result<(), Violation> {
        self.attempt(Self::settle)?;
        self.sends_probes = true;
        self.attempt(Self::probe)?;
        self.stage = Stage::Expiry;
        if first_cut {
            self.cut_and_probe()?;
        }
        let (time, steps) = self.model.closing();
        self.recorder
            .push(self.now, format_args!("the clients wait until {}", moment(self.now + time)));
        // A lease that ends early shows only until its proper end.
        for _ in 0..FINAL_PROBES {
            self.attempt(|run| run.wait_until(run.now + time / FINAL_PROBES))?;
            self.attempt(Self::probe)?;
        }
        self.stage = Stage::LastCuts;
        self.cut_and_probe()?;
        self.take_all(&steps)
    }

    fn applies(&self, step: &Step<M::Choice>) -> bool {
        match step {
            Step::CallStandby(_) | Step::PauseStandby(_) | Step::Demote | Step::Promote => {
                self.guarantees.has_standby()
            }
            Step::Backup | Step::Restore => self.host.restore.is_some(),
            Step::Configure { .. } => false,
            Step::Call(_)
            | Step::Queue(_)
            | Step::Repeat(..)
            | Step::Wait(_)
            | Step::Stall(_)
            | Step::Kill { .. }
            | Step::KillAtSync { .. }
            | Step::PowerCut { .. }
            | Step::PowerCutAtSync { .. }
            | Step::FailWrite { .. }
            | Step::FailSync { .. }
            | Step::FillDisk { .. }
            | Step::Clock(_)
            | Step::StopProbes => true,
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`take_all` handles the others")]
    fn take(&mut self, step: &Step<M::Choice>) -> Result<(), Stop> {
        let standby = self.processes.len() - 1 - self.primary;
        let span = |millis: &u32| Duration::from_millis((*millis).into());
        match step {
            Step::Call(choice) | Step::Queue(choice) | Step::CallStandby(choice) => {
                let Some(request) = self.model.request(choice) else { return Ok(()) };
                if let Step::Queue(_) = step {
                    self.recorder
                        .push(self.now, format_args!("{} arrives", M::describe(&request, None)));
                }
                let to = if let Step::CallStandby(_) = step { standby } else { self.primary };
                self.send(to, request, true);
                match step {
                    Step::Queue(_) => Ok(()),
                    // Probes in the same turn must not show what the failure then undoes.
                    Step::Call(_) if self.armed.is_some() => self.probe(),
                    _ => self.settle(),
                }
            }
            Step::Repeat(times, choices) => self.repeat(*times, choices),
            Step::Wait(millis) => self.wait(span(millis)),
            Step::Stall(millis) => {
                let end = self.now + span(millis);
                self.recorder
                    .push(self.now, format_args!("the host is busy until {}", moment(end)));
                self.now = end;
                self.delays.handle_stall();
                Ok(())
            }
            Step::PauseStandby(millis) => {
                self.settle()?;
                let at = self.pause(standby);
                self.wait_until(at)?;
                self.recorder.push(
                    at,
                    format_args!(
                        "{} reads its clock for a turn, and is paused",
                        self.name(standby)
                    ),
                );
                self.wait(span(millis))
            }
            Step::Demote => self.change_roles(self.primary, self.model.demotion(), standby),
            Step::Promote => self.change_roles(standby, self.model.promotion(), standby),
            Step::Backup => self.back_up(),
            _ => unreachable!(),
        }
    }

    fn repeat(&mut self, times: u16, choices: &[M::Choice]) -> Result<(), Stop> {
        for round in 0..times {
            if round == 1 {
                self.recorder
                    .push(self.now, format_args!("the clients do that {times} times in all"));
            }
            for choice in choices {
                let Some(request) = self.model.request(choice) else { continue };
                self.call(self.primary, request, round == 0)?;
            }
        }
        Ok(())
    }

    fn wait(&mut self, span: Duration) -> Result<(), Stop> {
        self.settle()?;
        let (least, turns) = LONG_WAIT;
        let [start, end] = [self.now, self.now + span];
        if !span.is_zero() {
            self.recorder.push(start, format_args!("the clients wait for up to {span:?}"));
        }
        let first_end = end.min(start + least);
        // A lease that ends too early or too late shows that only for a while.
        while self.now + PROBE_INTERVAL < first_end {
            self.wait_until(self.now + PROBE_INTERVAL)?;
            self.probe()?;
        }
        self.wait_until(first_end)?;
        for _ in 0..turns {
            if !self.next_turn(end)? {
                return self.wait_until(end);
            }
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

fn config<C>(steps: &[Step<C>]) -> Config {
    let drawn = steps.iter().find_map(|step| {
        let Step::Configure { checkpoint_interval, min_ttl, extend } = *step else { return None };
        Some([checkpoint_interval, min_ttl, extend])
    });
    let [interval, min_ttl, extend] =
        drawn.unwrap_or([3_000, 2_000, 1_000]).map(|millis| Duration::from_millis(millis.into()));
    Config::default()
        .with_checkpoint_interval(interval)
        .with_min_ttl(Ttl::from(min_ttl))
        .with_extend(extend)
}
