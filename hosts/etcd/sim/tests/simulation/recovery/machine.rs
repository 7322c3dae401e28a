//! A simulated host with its volume, and the server or tool that runs on it.

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock};

use lessor_raft::internal::{Advice, Platform as _};
use lessor_server::internal::embedded::{self, Failure, Options, Started, no_connections};
use lessor_sim::internal::machine::{self, Host, Interruption, Volume};
use lessor_sim::internal::server::Note;
use tokio::sync::Notify;

use super::client::Keys;
use super::run::{Run, lock};

pub(crate) struct Machine {
    pub(crate) run: Arc<Run>,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) host: Host,
    pub(crate) disk: Mutex<Volume>,
    /// The keys that this machine's member has served, and which its files must therefore hold.
    pub(crate) served: Mutex<Keys>,
    process: Mutex<Arc<Process>>,
}

pub(crate) struct Process {
    pub(crate) platform: machine::Process,
    server: Mutex<Option<Started>>,
    terminated: Notify,
    /// The failure with which the process has exited, unless it was killed.
    failure: OnceLock<Failure>,
}

impl Machine {
    pub(crate) fn new(run: &Arc<Run>, name: &str, address: String) -> Arc<Self> {
        let host = run.host(address.trim_end_matches(":2380"));
        let disk = Volume::default();
        let process = Process::new(host.boot(&disk));
        process.end();
        Arc::new(Self {
            run: run.clone(),
            name: name.to_owned(),
            address,
            host,
            disk: disk.into(),
            served: Mutex::default(),
            process: process.into(),
        })
    }

    pub(crate) fn note(&self, what: impl fmt::Display) {
        self.host.note(&what.to_string());
    }

    pub(crate) fn note_write(&self, note: &Note) {
        self.host.note_write(note);
    }

    /// The last process, which may have ended.
    pub(crate) fn process(&self) -> Arc<Process> {
        lock(&self.process).clone()
    }

    /// Ends the last process, and starts another.
    pub(crate) fn new_process(&self) -> Arc<Process> {
        self.process().end();
        let run = Arc::downgrade(&self.run);
        let user = self.address.clone();
        let names = move |name: &str| lock(&run.upgrade()?.names).look_up(&user, name);
        let platform = self.host.boot(&lock(&self.disk)).with_names(Arc::new(names));
        *lock(&self.process) = Process::new(platform);
        self.process()
    }

    pub(crate) fn start_server(&self, flags: String) -> Arc<Process> {
        let process = self.new_process();
        let host = self.host.clone();
        self.process().platform.spawn_detached(Box::pin(async move {
            let on_start = |server| *lock(&process.server) = Some(server);
            let platform = Arc::new(process.platform.clone());
            let server = async {
                let options = Options::from_flags(platform, &flags)?;
                embedded::run(options, no_connections(), on_start, process.terminated.notified())
                    .await
            };
            if let Err(failure) = Box::pin(server).await
                && !process.has_ended()
            {
                host.note(&format!("exits: {}", failure.message));
                let _ = process.failure.set(failure);
            }
            process.end();
        }));
        self.process()
    }

    pub(crate) async fn terminate(&self) {
        self.note("gets SIGTERM");
        self.process().terminated.notify_one();
        self.process().run(std::future::pending::<()>()).await;
    }

    /// Arms a random fault for one of the process's next `steps` disk steps.
    pub(crate) fn arm(&self, steps: usize) {
        use Interruption::{FailedFsync, Kill, PowerCut};
        if self.run.one_in(3) {
            // The range is wider because most I/O operations are reads and writes, which do not count as steps.
            return self.process().platform.arm_io_error(self.run.below(steps * 25));
        }
        let fault = self.run.pick(&[Kill, PowerCut, FailedFsync]);
        self.process().platform.arm(self.run.below(steps), fault);
    }

    pub(crate) fn wipe(self: &Arc<Self>) {
        self.process().end();
        self.note("gets an empty data directory");
        lock(&self.disk).clear();
        lock(&self.served).clear();
    }
}

impl Process {
    fn new(platform: machine::Process) -> Arc<Self> {
        Arc::new(Self {
            platform,
            server: Mutex::default(),
            terminated: Notify::new(),
            failure: OnceLock::new(),
        })
    }

    pub(crate) fn server(&self) -> Option<Started> {
        lock(&self.server).clone().filter(|_| !self.has_ended())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.platform.has_ended()
    }

    pub(crate) fn error(&self) -> Option<String> {
        self.failure.get().map(|failure| failure.message.clone())
    }

    /// The advice with which the process has exited.
    pub(crate) fn advice(&self) -> &[Advice] {
        self.failure.get().map_or(&[], |failure| &failure.advice)
    }

    pub(crate) fn advises(&self, advice: &Advice) -> bool {
        self.advice().contains(advice)
    }

    /// Runs `work` in the process. Returns `None` if the process ends first.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.platform.run(Box::pin(work)).await
    }

    pub(crate) fn kill(&self) {
        self.platform.interrupt(Interruption::Kill);
    }

    pub(crate) fn cut_power(&self) {
        self.platform.interrupt(Interruption::PowerCut);
    }

    /// Returns whether the armed fault has happened.
    pub(crate) fn disarm(&self) -> bool {
        self.platform.disarm()
    }

    pub(crate) fn end(&self) {
        self.platform.end();
        lock(&self.server).take();
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.address.trim_end_matches(":2380"))
    }
}
