//! A service registry: a name stays registered for as long as its process renews its lease. Names and addresses are in
//! the registry's own table, in the same file as the leases, and are deleted when their lease ends.
//!
//! Without a command, the example runs a demo of about ten seconds, in a temporary directory or in the given one, and
//! fails if one of its checks does not hold:
//!
//! ```sh
//! cargo run --example service_registry --features recording,tokio,redb [-- FOLDER]
//! ```
//!
//! To try it by hand, run two steps in turn, because only one process at a time can open an embedded store:
//!
//! ```sh
//! service_registry register web 10.0.0.7:8080 --ttl 5   # until killed: kill -9
//! service_registry watch                                # afterwards
//! ```
//!
//! The name survives the kill because its lease is durable, but no process renews it any more. Deadlines are not
//! stored, so the next process that opens the store gives the lease its full TTL again, plus
//! [`Config::extend`](lessor::Config::extend) (1 s): `watch` shows `web` for six seconds, and then it is gone.
//!
//! `list` prints the registered services and exits. A directory before the command selects where the store is; the
//! default is in the system's temporary directory. Each run of the engine is recorded; view the recording with
//! `cargo sim replay FOLDER/flight --html flight.html`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;

use lessor::backend::{HostTables, RedbBackend};
use lessor::driver::{FlightRecorder, Granted, Handle};
use lessor::redb::{
    self, Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use lessor::{Config, HostCommand, LogIndex, RangeDelete};
use tokio::time::{Instant, sleep, timeout};

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

/// The address of each service, by its name.
const SERVICES: TableDefinition<&[u8], &[u8]> = TableDefinition::new("services");

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let shared = std::env::temp_dir().join("lessor-service-registry");
    let (folder, command) = match &arguments[..] {
        [] | ["register" | "list" | "watch", ..] => (shared.as_path(), &arguments[..]),
        [folder, command @ ..] => (Path::new(folder), command),
    };
    let outcome = match *command {
        [] if arguments.is_empty() => story_in_a_new_folder().await,
        [] if !arguments[0].starts_with('-') => story(folder).await,
        ["register", name, address] => register(folder, name, address, "5").await,
        ["register", name, address, "--ttl", secs] => register(folder, name, address, secs).await,
        ["list"] => list(folder).await,
        ["watch"] => watch(folder).await,
        _ => Err(USAGE.into()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("service_registry: {error}");
            ExitCode::FAILURE
        }
    }
}

struct Registry {
    leases: Handle,
    database: Arc<Database>,
}

impl Registry {
    async fn open(folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let store =
            RedbBackend::open(folder.join("registry.redb"))?.host_tables(Services).range_deleter(
                |write, delete| remove(write, delete).map_err(|error| error.to_string()),
            );
        let database = store.database();
        let recorder = FlightRecorder::create(folder.join("flight"))?;
        let leases = lessor::open_observed(store, Config::default(), recorder).await?;
        Ok(Self { leases, database })
    }

    /// The address of each service that is registered, by its name.
    fn services(&self) -> Result<BTreeMap<String, String>> {
        let read = self.database.begin_read()?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mut services = BTreeMap::new();
        // Before the first command there is no table.
        if let Ok(table) = read.open_table(SERVICES) {
            for row in table.iter()? {
                let (name, address) = row?;
                services.insert(text(name.value()), text(address.value()));
            }
        }
        Ok(services)
    }

    /// Stops the engine and releases the file, so that it can be opened again.
    async fn stop(self) -> Result<()> {
        Ok(self.leases.stop().await?)
    }

    /// Waits until the registered services differ from `services`, and returns the new ones.
    async fn changed(
        &self,
        services: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>> {
        loop {
            let now = self.services()?;
            if now != *services {
                return Ok(now);
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// The registry's state machine, which stores the services beside the leases.
struct Services;

impl HostTables for Services {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        let mut services = write.open_table(SERVICES)?;
        for name in &command.items {
            services.insert(name.key(), &*command.payload)?;
        }
        Ok(Vec::new())
    }

    fn save(&mut self, _: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        unreachable!("only members of a group send each other what they have")
    }

    fn restore(&mut self, _: &WriteTransaction, _: &[u8]) -> Result<(), redb::Error> {
        unreachable!("only members of a group send each other what they have")
    }
}

/// Deletes the services of a lease that has ended.
fn remove(write: &WriteTransaction, delete: &RangeDelete) -> Result<(), redb::Error> {
    let mut services = write.open_table(SERVICES)?;
    for name in &delete.items {
        services.remove(name.key())?;
    }
    Ok(())
}

/// Registers a service and keeps it registered until the process is killed.
async fn register(folder: &Path, name: &str, address: &str, secs: &str) -> Result<()> {
    let log = Clock::start();
    let Registry { leases, .. } = Registry::open(folder).await?;
    let Granted { id, ttl, .. } = leases.grant(None, Duration::from_secs(secs.parse()?)).await?;
    let items = vec![name.into()];
    let payload = address.into();
    leases.host(HostCommand { lease: Some(id), items, payload }).await?;
    let mut alive = leases.keep_alive(id).await?;
    log.say(&format!("registered {name} at {address} under lease {id}, ttl {ttl}"));
    Err(alive.lost().await.into())
}

/// Shows the services that are registered.
async fn list(folder: &Path) -> Result<()> {
    let log = Clock::start();
    let registry = Registry::open(folder).await?;
    show(&log, &registry.services()?);
    registry.stop().await
}

/// Shows the registered services, and shows them again after each change, until there are none.
async fn watch(folder: &Path) -> Result<()> {
    let log = Clock::start();
    let registry = Registry::open(folder).await?;
    let mut services = registry.services()?;
    show(&log, &services);
    while !services.is_empty() {
        services = registry.changed(&services).await?;
        show(&log, &services);
    }
    registry.stop().await
}

async fn story_in_a_new_folder() -> Result<()> {
    let folder = tempfile::tempdir()?;
    story(folder.path()).await
}

/// Runs the demo: registers a service in a child process, kills the child, and reopens its store. Checks that the name
/// survives the kill and then expires.
async fn story(folder: &Path) -> Result<()> {
    let log = Clock::start();
    let ttl = Duration::from_secs(3);
    let extend = Config::default().extend;
    log.say("another process registers web with a ttl of 3 s, and keeps it alive");
    let mut child = Registered::spawn(folder, "web", "10.0.0.7:8080", ttl)?;
    sleep(Duration::from_secs(4)).await;
    if let Some(status) = child.0.try_wait()? {
        return Err(format!("it lost its lease: {status}").into());
    }
    log.say("after 4 s it is still alive; kill -9");
    child.kill()?;

    let registry = Registry::open(folder).await?;
    let opened = Clock::start().0;
    let services = registry.services()?;
    log.say("its store, opened again:");
    show(&log, &services);
    if services.get("web").is_none_or(|address| address != "10.0.0.7:8080") {
        return Err("it has forgotten where web is".into());
    }
    let gone = timeout(2 * (ttl + extend), registry.changed(&services)).await??;
    let after = opened.elapsed();
    log.say(&format!("nobody renews it, so it goes {after:.1?} after the store was opened"));
    if !gone.is_empty() || after + Duration::from_millis(50) < ttl + extend {
        return Err("that is not what was promised".into());
    }
    registry.stop().await?;

    let registry = Registry::open(folder).await?;
    let services = registry.services()?;
    log.say("the store, opened once more:");
    show(&log, &services);
    registry.stop().await?;
    if services.is_empty() { Ok(()) } else { Err("it came back".into()) }
}

fn show(log: &Clock, services: &BTreeMap<String, String>) {
    if services.is_empty() {
        log.say("  no service is registered");
    }
    for (name, address) in services {
        log.say(&format!("  {name} at {address}"));
    }
}

/// A process that has registered a service. It is killed when this is dropped.
struct Registered(Child);

impl Registered {
    fn spawn(folder: &Path, name: &str, address: &str, ttl: Duration) -> Result<Self> {
        let program: PathBuf = std::env::current_exe()?;
        let child = Command::new(program)
            .arg(folder)
            .args(["register", name, address, "--ttl", &ttl.as_secs().to_string()])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut registered = Self(child);
        let out = registered.0.stdout.take().ok_or("it has no output")?;
        let mut line = String::new();
        BufReader::new(out).read_line(&mut line)?;
        if !line.contains("registered") {
            return Err("it could not register".into());
        }
        println!("    child: {}", line.trim());
        Ok(registered)
    }

    fn kill(&mut self) -> Result<()> {
        self.0.kill()?;
        self.0.wait()?;
        Ok(())
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        // The child process may have exited already.
        let _ = self.kill();
    }
}

/// Puts the time since the start before each line.
struct Clock(Instant);

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "a program that says when things happen")]
    fn start() -> Self {
        Self(Instant::now())
    }

    fn say(&self, what: &str) {
        let mut out = std::io::stdout().lock();
        // The reader of stdout may have closed the pipe.
        let _ = writeln!(out, "{:5.1} s  {what}", self.0.elapsed().as_secs_f32());
        let _ = out.flush();
    }
}

const USAGE: &str =
    "usage: service_registry [FOLDER] [register NAME ADDRESS [--ttl SECONDS] | list | watch]";
