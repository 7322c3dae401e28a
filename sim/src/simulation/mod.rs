//! An application under the simulator, as an ordinary `#[test]`.

use std::fmt::Debug;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lessor::backend::{Backend, RedbBackend};
use lessor::{Config, MemberId};

pub use self::campaign::Campaign;
pub use self::failure::Failure;
use self::invocation::Invocation;
use self::isolation::Isolation;
use self::job::Executor;
use self::liveness::Denial;
use self::runner::{Mode, Runner};
use self::script::Invariant;
use crate::generate::{Deployed, Plan};
use crate::host::Testbed;
use crate::host::app::server::{Behaviour, MachineProgram, Monitor, Program};
use crate::host::app::{
    AnyApplication, Application, Client, ClientError, Condition, LogFilter, RunStatus, Store, When,
};
use crate::scenario::{PartName, Script};

mod baseline;
mod campaign;
mod debug;
mod failure;
mod invocation;
mod isolation;
mod job;
mod liveness;
mod reporting;
mod runner;
mod script;
mod search;
#[cfg(tokio_unstable)]
mod self_test;

/// Runs an application's clients against a cluster under faults, once per seed. docs/simulate/applications.md is the guide.
///
/// `S` is the state that the clients of one run share: external resources, and whatever the invariants need.
/// The [crate's documentation](crate) has an example.
#[must_use = "call `run`"]
pub struct Simulation<S> {
    application: Application<S>,
    members: u8,
    config: Config,
    duration: Option<Duration>,
    overtime: Duration,
    seeds: Range<u64>,
    time: Option<Duration>,
    threads: Option<u16>,
    regressions: Option<PathBuf>,
    is_on_raft: bool,
    behaviours: &'static [Behaviour],
    /// The kinds of warnings that the simulation's monitor can give, the gravest first.
    warnings: &'static [&'static str],
    left_out: Vec<String>,
    keeps_going: bool,
    shrink_time: Duration,
    denial: Denial,
    log_filter: Option<String>,
    mode: Mode,
    script: Option<Script>,
    /// The testbed of a [`Campaign`], which has no application.
    testbed: Option<Testbed>,
}

impl<S: Debug + Send + 'static> Simulation<S> {
    /// Creates a simulation. `state` creates the shared state of each run.
    pub fn new(state: impl Fn() -> S + Send + Sync + 'static) -> Self {
        Self {
            application: Application::new(state),
            members: 3,
            config: Config::default(),
            duration: None,
            overtime: Duration::ZERO,
            seeds: 0..100,
            time: None,
            threads: None,
            regressions: None,
            is_on_raft: false,
            behaviours: &[],
            warnings: &[],
            left_out: Vec::new(),
            keeps_going: false,
            shrink_time: Duration::from_secs(30),
            denial: Denial::None,
            log_filter: None,
            mode: Mode::Application,
            script: None,
            testbed: None,
        }
    }

    /// The size of the cluster, from 1 to 7. The default is 3.
    pub fn members(self, members: u8) -> Self {
        Self { members, ..self }
    }

    /// The members' settings. The simulator picks the hash key and the ID salt.
    pub fn config(self, config: Config) -> Self {
        Self { config, ..self }
    }

    /// The virtual duration of each run, from 3 s to a day. All faults end within its first two thirds, and most of
    /// them last at most a third of it.
    ///
    /// The default is six times the longest TTL that the clients ask for, and at least 60 s. TTLs above 120 s do not count.
    pub fn duration(self, duration: Duration) -> Self {
        Self { duration: Some(duration), ..self }
    }

    /// Lengthens the fault-free end of each run, for clients that recover slowly by design. The default is zero.
    pub fn overtime(self, overtime: Duration) -> Self {
        Self { overtime, ..self }
    }

    /// Runs the steps and expectations of a scenario file on each seed, in place of the drawn faults, and prints the
    /// summary of `fuzz FILE`, with a line for each invariant. A failing seed is saved whole, because without its steps
    /// it would ask another question.
    ///
    /// What a file in the short form leaves out comes from the test and its program: [`members`](Self::members),
    /// [`config`](Self::config), [`duration`](Self::duration) as a minimum, and times that fit the program's start-up
    /// and TTL. An older file decides all of these itself. The other settings apply to any file.
    ///
    /// The test also fails if an expectation is missed or never checked, or if a step never takes effect.
    pub fn script(self, script: Script) -> Self {
        Self { script: Some(script), ..self }
    }

    /// The seeds to run. The default is `0..100`, and the environment variable `LESSOR_SIM_SEEDS` overrides this
    /// setting.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { seeds, time: None, ..self }
    }

    /// Runs seeds for this long in real time, in place of a number of them, and at least one. They begin where
    /// [`seeds`](Self::seeds) do. `LESSOR_SIM_SEEDS` overrides this setting.
    pub fn time(self, time: Duration) -> Self {
        Self { time: Some(time), ..self }
    }

    /// How many seeds run at once, at least 1; by default one per core. The environment variable `LESSOR_SIM_THREADS`
    /// overrides this setting. The result does not depend on the number of threads.
    pub fn threads(self, threads: u16) -> Self {
        Self { threads: Some(threads), ..self }
    }

    /// The directory in which shrunk failures are saved. They are replayed before any seed. The default is
    /// `sim-regressions/<test>` in the package.
    pub fn regressions(self, directory: impl Into<PathBuf>) -> Self {
        Self { regressions: Some(directory.into()), ..self }
    }

    /// Runs every seed on `lessor-raft`, instead of every tenth. The members then have the
    /// [addresses](Client::member_addresses) that a program's own `lessor_raft::connect` needs.
    pub fn on_raft(self) -> Self {
        Self { is_on_raft: true, ..self }
    }

    /// Runs each seed in a fresh process, so that no static keeps a value from another seed. A program that handles
    /// SIGTERM needs this too. The clients of one seed still share their statics.
    ///
    /// Each process runs the test from its start, and skips the simulations that come before this one.
    pub fn process_per_seed(mut self) -> Self {
        self.application.options.is_isolated = true;
        self
    }

    /// Allows tasks started with `tokio::spawn` to panic, for a program that handles such panics. The trace shows each
    /// panic. A panic in a client's `main` still fails the test.
    pub fn allow_task_panics(mut self) -> Self {
        self.application.options.allows_task_panics = true;
        self
    }

    /// Treats a panic in a client's `main` as a crash, after which the client restarts. With
    /// [`process_per_seed`](Self::process_per_seed), `process::exit` counts as a crash too; each call costs a replay of
    /// the seed up to that point.
    pub fn allow_crashes(mut self) -> Self {
        self.application.options.allows_crashes = true;
        self
    }

    /// Fails the test at a warning about a stuck client, and shrinks its seed. Only the simulations of `lessor-etcd-sim`
    /// have such warnings. A warning that a correct program can cause too is only printed. The test also fails if no
    /// client reaches the members, or if all return right after a spawn.
    pub fn deny_warnings(self) -> Self {
        Self { denial: self.denial.max(Denial::Certain), ..self }
    }

    /// Fails the test at every warning about a client, including those that later releases add, and if a client cannot
    /// be judged. A correct program can cause some of them; accept those with
    /// [`allow_lost_keys`](Self::allow_lost_keys) or [`leave_out`](Self::leave_out).
    pub fn deny_all_warnings(self) -> Self {
        Self { denial: Denial::All, ..self }
    }

    /// Allows clients to lose the keys with these prefixes, such as `"jobs/"`, without a warning. Use it for a lock that
    /// a client rightly does not take again, because its work is done. Other keys still warn.
    pub fn allow_lost_keys(mut self, prefixes: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        self.application.losable.extend(prefixes.into_iter().map(|it| it.as_ref().to_vec()));
        self
    }

    /// Runs all seeds despite a failure, and reports the first seed that violates each invariant.
    pub fn keep_going(self) -> Self {
        Self { keeps_going: true, ..self }
    }

    /// Sets how long a failure is shrunk; by default 30 s. With `Duration::MAX`, the result does not depend on the
    /// machine's speed. `LESSOR_SIM_SHRINK` overrides it.
    pub fn shrink_time(self, shrink_time: Duration) -> Self {
        Self { shrink_time, ..self }
    }

    /// Disables kinds of faults, behaviours of etcd, or warnings, such as `"client-half-open"`. A failure's report
    /// lists the kinds of its faults. Saved failures that contain a disabled kind are skipped. An unknown name fails
    /// the test, with a list of the valid names.
    pub fn leave_out(mut self, kinds: impl IntoIterator<Item: Into<String>>) -> Self {
        self.left_out.extend(kinds.into_iter().map(Into::into));
        self
    }

    /// Selects which lines of `tracing` and `log` appear in the report and the timeline, as in `"warn,my_app=debug"`.
    /// By default all lines of `tracing` appear, and none of `log`. Setting a filter installs the test program's logger
    /// for `log`.
    pub fn log_filter(self, directives: &str) -> Self {
        Self { log_filter: Some(directives.to_owned()), ..self }
    }

    /// Gives each member, whenever it starts, a store with host commands of your own. `prepare` corresponds to
    /// `lessor_raft::Config::store`, and `wrap` to the argument of `lessor_raft::open_with_backend`. `wrap` can put
    /// into the shared state whatever clients need to read the member's tables. All seeds of a cluster then run on
    /// `lessor-raft`.
    pub fn store<B: Backend>(
        mut self,
        prepare: fn(RedbBackend) -> RedbBackend,
        wrap: impl Fn(&mut S, MemberId, Box<dyn Backend>) -> B + Send + Sync + 'static,
    ) -> Self {
        let wrap = move |state: &mut S, member, inner| {
            Box::new(wrap(state, member, inner)) as Box<dyn Backend>
        };
        self.application.store = Some(Store { prepare, wrap: Box::new(wrap) });
        self
    }

    /// Runs a server on each member. `open` wraps the member's store, and returns the program that reads it.
    #[doc(hidden)]
    pub fn servers(
        self,
        prepare: fn(RedbBackend) -> RedbBackend,
        open: impl Fn(Box<dyn Backend>) -> (Box<dyn Backend>, Program) + Send + Sync + 'static,
    ) -> Self {
        self.servers_with_state(prepare, move |_, _, store| {
            let (store, program) = open(store);
            (store, Box::new(|seat, _| program(seat)))
        })
    }

    /// As [`servers`](Self::servers), for programs that use the state of the run and their machine. Not a stable API.
    #[doc(hidden)]
    pub fn servers_with_state(
        self,
        prepare: fn(RedbBackend) -> RedbBackend,
        open: impl Fn(&mut S, MemberId, Box<dyn Backend>) -> (Box<dyn Backend>, MachineProgram)
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let mut this = self.store(prepare, |_, _, store| store);
        this.application.server = Some(Box::new(open));
        this.application.options.has_servers = true;
        this
    }

    /// Declares the behaviours of etcd that the servers can imitate. Each seed decides which are on. Not a stable API.
    #[doc(hidden)]
    pub fn behaviours(self, behaviours: &'static [Behaviour]) -> Self {
        Self { behaviours, ..self }
    }

    /// Gives each run a monitor, which has these kinds of warnings, the gravest first. Not a stable API.
    #[doc(hidden)]
    pub fn monitor(
        mut self,
        new: fn() -> Arc<dyn Monitor>,
        warnings: &'static [&'static str],
    ) -> Self {
        self.application.monitor = Some(new);
        Self { warnings, ..self }
    }

    /// Tests the members too: seeds lower these knobs and the built-in ones, keep short logs, and restart all members.
    /// With servers they also add and remove members. Not a stable API.
    #[doc(hidden)]
    pub fn knobs(mut self, knobs: &[lessor::internal::knobs::Knob]) -> Self {
        self.application.knobs.extend(knobs);
        self.mode = Mode::Members;
        self
    }

    /// Tests programs on [hosts](crate::machine) that a client operates. Each seed lowers these knobs, and runs the
    /// episodes that `plan` draws instead of faults, so shrinking removes episodes. The client ends the run. Not a
    /// stable API.
    #[doc(hidden)]
    pub fn episodes(mut self, knobs: &[lessor::internal::knobs::Knob], plan: Plan) -> Self {
        self.application.knobs.extend(knobs);
        self.application.options.has_hosts = true;
        Self {
            mode: Mode::Operator(plan),
            members: 1,
            duration: Some(Duration::from_secs(3_600)),
            ..self
        }
    }

    /// Adds an [`invariant`](Self::invariant) whose closure describes the violation, if there is one. Not a stable API.
    #[doc(hidden)]
    pub fn property(
        mut self,
        name: &str,
        violation: impl Fn(&S) -> Option<crate::host::app::server::Note> + Send + Sync + 'static,
    ) -> Self {
        let violation = Arc::new(violation);
        let explain = Some(violation.clone() as _);
        let holds = Box::new(move |state: &S, _: &RunStatus| violation(state).is_none());
        let condition = Condition { name: name.to_owned(), when: When::Always, holds, explain };
        self.application.conditions.push(Arc::new(condition));
        self
    }

    /// Adds a client process. `main` restarts after the process is killed, and one second after it returns an error.
    /// When `main` returns, its tasks end. A panic fails the test, even in a spawned task.
    ///
    /// With `--cfg tokio_unstable` the client runs in a tokio runtime of its own, which on Linux has simulated sockets.
    pub fn client(
        self,
        name: &str,
        main: impl AsyncFn(Client<S>) -> Result<(), ClientError> + Send + Sync + 'static,
    ) -> Self {
        self.clients([name], main)
    }

    /// Adds several [processes](Self::client) that run the same code.
    pub fn clients(
        mut self,
        names: impl IntoIterator<Item: Into<String>>,
        main: impl AsyncFn(Client<S>) -> Result<(), ClientError> + Send + Sync + 'static,
    ) -> Self {
        self.application.add_clients(names, main);
        self
    }

    /// Adds a condition that must hold after every access to the state.
    pub fn invariant(self, name: &str, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.invariant_with(name, move |state, _| holds(state))
    }

    /// An [`invariant`](Self::invariant) that also sees the time, and which clients are paused or dead.
    ///
    /// ```
    /// # let _ = lessor_sim::Simulation::new(Vec::<String>::new)
    /// .invariant_with("at most two hold", |holders, run| holders.iter().filter(|it| run.is_running(it)).count() <= 2)
    /// # ;
    /// ```
    pub fn invariant_with(
        self,
        name: &str,
        holds: impl Fn(&S, &RunStatus) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with_condition(name, When::Always, holds)
    }

    /// Adds a condition that must hold at the end of each run, whose last third has no drawn faults.
    pub fn finally(self, name: &str, holds: impl Fn(&S) -> bool + Send + Sync + 'static) -> Self {
        self.finally_with(name, move |state, _| holds(state))
    }

    /// A [`finally`](Self::finally) condition that also sees the run's status. In this example the state is the
    /// [time](Client::elapsed) of the last write:
    ///
    /// ```
    /// # let _ = lessor_sim::Simulation::new(std::time::Duration::default)
    /// .finally_with("progress after the faults", |last_write, run| *last_write > run.faults_end())
    /// # ;
    /// ```
    pub fn finally_with(
        self,
        name: &str,
        holds: impl Fn(&S, &RunStatus) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with_condition(name, When::AtTheEnd, holds)
    }

    /// Requires that some seed reaches a situation, such as a failover, without which the invariants would prove
    /// little. The condition is evaluated after every access to the state. It is not required if only saved failures
    /// are replayed, or if `LESSOR_SIM_SEEDS` selects a single seed.
    pub fn sometimes(
        self,
        name: &str,
        holds: impl Fn(&S, &RunStatus) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.with_condition(name, When::Sometimes(Arc::default()), holds)
    }

    /// Replays the saved failures, then runs the seeds on all cores.
    ///
    /// # Panics
    ///
    /// With the [`Failure`], if there is one.
    #[track_caller]
    pub fn run(self) {
        if let Err(failure) = self.try_run() {
            panic!("{failure}");
        }
    }

    /// As [`run`](Self::run), for a test that expects a failure.
    ///
    /// # Errors
    ///
    /// If an invariant or a property of the engine is violated, a client panics or is not deterministic, no client ever
    /// uses the state that the invariants read, no seed reaches a required situation, or the settings are invalid.
    pub fn try_run(mut self) -> Result<(), Failure> {
        let isolation = Isolation::next();
        let empty = self.empty_scenario().map_err(Failure::other)?;
        if let Some(directives) = &self.log_filter {
            self.application.options.log_filter =
                LogFilter::install(directives).map_err(Failure::other)?;
        }
        let application = Arc::new(self.application);
        let is_exercised =
            (!application.conditions.is_empty()).then(|| application.is_exercised.clone());
        let situations =
            Vec::from_iter(application.conditions.iter().filter_map(|it| match &it.when {
                When::Sometimes(is_reached) => Some((it.name.clone(), is_reached.clone())),
                When::Always | When::AtTheEnd => None,
            }));
        let invariants =
            Vec::from_iter(application.conditions.iter().filter_map(|it| match it.when {
                When::Always => Some(Invariant { name: it.name.clone(), is_final: false }),
                When::AtTheEnd => Some(Invariant { name: it.name.clone(), is_final: true }),
                When::Sometimes(_) => None,
            }));
        let flags =
            is_exercised.iter().chain(situations.iter().map(|(_, flag)| flag)).cloned().collect();
        let tallies = self.testbed.is_some();
        let testbed =
            self.testbed.unwrap_or_else(|| Testbed::new().with_application(application.clone()));
        let executor = Executor { testbed, tallies, flags };
        if isolation.serve(&executor) {
            return Ok(());
        }
        let invocation = Invocation::read(
            self.seeds,
            self.time,
            self.threads,
            self.regressions,
            self.shrink_time,
        )
        .map_err(Failure::other)?;
        #[cfg(tokio_unstable)]
        self_test::check_tokio().map_err(Failure::other)?;
        let deployed = Deployed {
            empty,
            clients: application.names(),
            has_servers: application.options.has_servers,
            is_on_raft: self.is_on_raft,
            behaviours: self.behaviours,
            left_out: self.left_out,
        };
        let mut kinds = [&deployed.kinds(), self.warnings].concat();
        kinds.extend(baseline::KINDS.iter().filter(|kind| !self.warnings.contains(kind)));
        if let Some(unknown) = deployed.left_out.iter().find(|it| !kinds.contains(&it.as_str())) {
            return Err(Failure::other(format!(
                "`leave_out` does not know {unknown:?}; use one of {}",
                kinds.join(", ")
            )));
        }
        Runner {
            executor,
            isolation,
            is_isolated: application.options.is_isolated,
            mode: self.mode,
            knobs: application.knobs.clone(),
            deployed,
            overtime: self.overtime,
            follows_ttls: self.duration.is_none(),
            keeps_going: self.keeps_going,
            denial: self.denial,
            warnings: self.warnings,
            calibrated: None,
            question: None,
            invocation,
            is_exercised,
            situations,
            totals: std::sync::Mutex::default(),
        }
        .run(self.script.as_ref(), invariants)
    }

    fn with_condition(
        mut self,
        name: &str,
        when: When,
        holds: impl Fn(&S, &RunStatus) -> bool + Send + Sync + 'static,
    ) -> Self {
        let condition =
            Condition { name: name.to_owned(), when, holds: Box::new(holds), explain: None };
        self.application.conditions.push(Arc::new(condition));
        self
    }

    fn empty_scenario(&self) -> Result<Script, String> {
        let members = &self.members;
        let duration = self.duration.unwrap_or(Duration::from_secs(60));
        let clients = self.application.names();
        if !(1..=7).contains(members) {
            return Err(format!("a simulation has {members} members; use 1 to 7"));
        }
        if !(3..=86_400).contains(&duration.as_secs()) {
            return Err(format!("a simulation lasts {duration:?}; use 3 s to a day"));
        }
        if clients.is_empty() && self.testbed.is_none() {
            return Err("the simulation has no client; add one with `client`".to_owned());
        }
        if self.overtime.as_secs() > 86_400 {
            return Err(format!(
                "a simulation has an overtime of {:?}; use up to a day",
                self.overtime
            ));
        }
        check_names("client", &clients)?;
        check_names(
            "invariant",
            &Vec::from_iter(self.application.conditions.iter().map(|it| it.name.clone())),
        )?;
        self.config.check().map_err(|error| error.to_string())?;
        let mut empty =
            Script::blank("simulation", *members, Duration::from_secs(duration.as_secs()));
        empty.config.all = self.config.clone().with_hash_key(empty.config.all.hash_key);
        empty.store = if self.application.store.is_some() {
            PartName::APPLICATION
        } else {
            PartName::JOURNAL
        };
        // Round-trip through TOML, so that a saved failure has the same settings as the run.
        Script::from_toml("simulation", &empty.to_toml()).map_err(|error| error.to_string())
    }
}

fn check_names(kind: &str, names: &[String]) -> Result<(), String> {
    for (position, name) in names.iter().enumerate() {
        if name.is_empty() || name.contains(|c: char| c == ']' || c.is_control()) {
            return Err(format!("invalid {kind} name {name:?}: use one line of text without `]`"));
        }
        if names[..position].contains(name) {
            return Err(format!("the {kind} name {name:?} is used twice; rename one"));
        }
    }
    Ok(())
}
