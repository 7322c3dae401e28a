//! However a host or a store reaches its files, faults hit them, or the verdict says that none has.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::{MemoryBackend, RedbBackend};
use lessor::driver::{CallError, Runtime as _};
use lessor::{LeaseId, LogIndex, Request, RequestError, Response};
use lessor_sim::host::{Guarantees, Host, HostError, Mount, Seat, StorageBackend as _, Testbed};
use lessor_sim::record::report::{Report, Verdict};
use lessor_sim::scenario::Script;
use lessor_sim::{Campaign, Simulation};
use tokio::sync::{mpsc, oneshot};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wiring {
    Disk,
    File,
    Directory,
    Elsewhere,
    Thread,
}

/// Grants one lease, which never ends, and stores that as one byte.
#[derive(Clone, Copy)]
struct OneLease {
    wiring: Wiring,
    blocks: bool,
    responds_early: bool,
}

enum Store {
    Mount(Mount),
    Real(File),
}

impl Store {
    fn real(directory: &Path) -> io::Result<Self> {
        let file = File::options().append(true).create(true).open(directory.join("lease"))?;
        File::open(directory)?.sync_all()?;
        Ok(Self::Real(file))
    }

    fn is_granted(&self) -> io::Result<bool> {
        match self {
            Self::Mount(mount) => Ok(mount.len()? > 0),
            Self::Real(file) => Ok(file.metadata()?.len() > 0),
        }
    }

    /// Its third operation is an fsync.
    fn grant(&self) -> io::Result<()> {
        match self {
            Self::Mount(mount) => mount
                .set_len(1)
                .and_then(|()| mount.write(0, &[1]))
                .and_then(|()| mount.sync_data()),
            Self::Real(file) => {
                [b"1", b"2"].into_iter().try_for_each(|byte| (&*file).write_all(byte))?;
                file.sync_data()
            }
        }
    }
}

impl Host for OneLease {
    fn guarantees(&self) -> Guarantees {
        Guarantees::default().without_replication()
    }

    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        let store = Arc::new(match self.wiring {
            Wiring::Disk => Store::Mount(seat.disk()),
            Wiring::File => Store::Mount(seat.file("lease")),
            Wiring::Directory => Store::real(&seat.directory())?,
            Wiring::Elsewhere => Store::Real(tempfile::tempfile()?),
            #[expect(clippy::disallowed_methods, reason = "this is the mistake")]
            Wiring::Thread => return std::thread::spawn(|| Ok(())).join().unwrap(),
        });
        let (sender, mut inbox) = mpsc::unbounded_channel();
        seat.serve_with(move |request| {
            let (reply, response) = oneshot::channel();
            let _ = sender.send((request, reply));
            async {
                response.await.unwrap_or(Err(RequestError::Unknown)).map_err(CallError::Request)
            }
        });
        while let Some((request, reply)) = inbox.recv().await {
            let Request::Grant { ttl, .. } = request else {
                let found = store.is_granted()?.then(Vec::new);
                let _ = reply.send(Ok(Response::Items(found)));
                continue;
            };
            let granted =
                Response::Granted { id: LeaseId::new(7).unwrap(), ttl, index: LogIndex(1) };
            let mut reply = Some(reply);
            reply.take_if(|_| self.responds_early).map(|reply| reply.send(Ok(granted.clone())));
            let store = store.clone();
            // The panic of a machine without power must not count.
            if self.blocks {
                seat.runtime().run_blocking(move || store.grant()).await?;
            } else {
                store.grant().unwrap();
            }
            reply.map(|reply| reply.send(Ok(granted)));
        }
        Ok(())
    }
}

fn run(host: OneLease, head: &str, steps: &str) -> Report {
    let text = format!(
        "schema = 11\n{head}\nduration = '5s'\ntimes_from = 'start'\nstep = [{steps} {{ at = '1s', grant = {{ lease = 7, ttl = '600s' }} }},
        {{ at = '3s', items = {{ lease = 7, limit = 1 }} }}]"
    );
    Testbed::new().host("mine", host).replay(&Script::from_toml("x", &text).unwrap())
}

const CUT_AT_FSYNC: &str = "{ at = '1s', crash = { member = 1, when = 'during-commit', disk_operation = 3, unsynced = 'drop', for = '1s' } },";
const CORRECT: OneLease =
    OneLease { wiring: Wiring::Directory, blocks: false, responds_early: false };

#[test]
fn cuts_aim_at_every_file_inside_and_outside_run_blocking() {
    for (wiring, loss) in [
        (Wiring::Disk, "the disk was not synced, and lost a write of 1 bytes at byte 0"),
        (Wiring::File, "`lease` was not synced, and lost a write of 1 bytes at byte 0"),
        (Wiring::Directory, "`lease` was not synced, and lost its last 2 of 2 bytes"),
    ] {
        for blocks in [false, true] {
            let early = run(OneLease { wiring, blocks, responds_early: true }, "", CUT_AT_FSYNC);
            assert_eq!(early.violations[0].id(), "S38", "{wiring:?}, {blocks}");
            assert!(early.trace.to_string().contains(loss), "{}", early.trace);
            let correct = run(OneLease { wiring, blocks, responds_early: false }, "", CUT_AT_FSYNC);
            assert_eq!(correct.verdict(), Verdict::Clean, "{}", correct.trace);
        }
    }
}

#[test]
fn appends_and_fsyncs_in_a_directory_fail() {
    for (fault, error) in [
        ("fail-sync = { member = 1, count = 1 }", "Input/output error"),
        ("full-disk = { member = 1, for = '1s' }", "No space left"),
    ] {
        let steps =
            format!("{{ at = '900ms', {fault} }}, {{ at = '2s', restart = {{ member = 1 }} }},");
        let report = run(OneLease { blocks: true, ..CORRECT }, "", &steps);
        assert!(
            report.verdict() == Verdict::Clean && report.trace.to_string().contains(error),
            "{}",
            report.trace
        );
    }
}

#[test]
fn file_is_vacuous_if_the_storage_is_never_written() {
    let elsewhere = run(OneLease { wiring: Wiring::Elsewhere, ..CORRECT }, "", "");
    assert_eq!(elsewhere.verdict(), Verdict::Vacuous);
    assert!(elsewhere.findings().all(|it| it.contains("never wrote to its simulated storage")));
    assert_eq!(run(CORRECT, "", "").verdict(), Verdict::Clean);
}

#[test]
fn registered_parts_are_the_default_of_a_file() {
    let runs_mine = |head| run(CORRECT, head, "").trace.to_string().contains("the host \"mine\"");
    assert!(runs_mine("") && runs_mine("members = 1") && !runs_mine("host = 'driver'"));
    let testbed = Testbed::new().backend("mine", RedbBackend::with_storage);
    for (text, is_mine) in
        [("schema = 2", true), ("schema = 11", true), ("schema = 11\nstore = 'redb'", false)]
    {
        let file = Script::from_toml("x", &format!("{text}\nduration = '1s'")).unwrap();
        for file in [Script::from_toml("x", &file.to_toml()).unwrap(), file] {
            assert_eq!(
                testbed.replay(&file).trace.to_string().contains("the store \"mine\""),
                is_mine,
                "{text}"
            );
        }
    }
}

#[test]
fn thread_is_refused_with_the_remedy() {
    let report = run(OneLease { wiring: Wiring::Thread, ..CORRECT }, "", "");
    assert!(
        report
            .findings()
            .any(|it| it.contains("has refused a thread") && it.contains("run_blocking"))
    );
}

#[test]
fn store_in_a_directory_is_tested() {
    let regressions = tempfile::tempdir().unwrap();
    let campaign = |testbed| {
        Campaign::new(testbed)
            .seeds(0..20)
            .regressions(regressions.path())
            .shrink_time(Duration::ZERO)
    };
    campaign(
        Testbed::new()
            .backend_in_directory("mine", |directory| RedbBackend::open(directory.join("leases"))),
    )
    .run();
    let volatile = Testbed::new().backend_in_directory("mine", |_| Ok(MemoryBackend::new()));
    let failure = campaign(volatile).try_run().unwrap_err();
    assert!(failure.scenario().is_some(), "{failure}");
}

#[test]
fn client_has_a_directory_that_loses_power() {
    for syncs in [true, false] {
        let regressions = tempfile::tempdir().unwrap();
        let starts = Arc::new(Mutex::new(0));
        let counted = starts.clone();
        let outcome = Simulation::new(|| (false, false))
            .client("writer", async move |client| {
                let path = client.directory().join("mark");
                client.state(|(is_written, is_lost)| *is_lost |= *is_written && !path.exists());
                File::create(&path)?;
                if syncs {
                    File::open(client.directory())?.sync_all()?;
                }
                *counted.lock().unwrap() +=
                    client.state(|(is_written, _)| u32::from(std::mem::replace(is_written, true)));
                let lease = client.handle().grant(None, Duration::from_secs(5)).await?;
                client.handle().keep_alive(lease.id).await?.lost().await;
                Ok(())
            })
            .invariant("the mark stays", |(_, is_lost)| !is_lost)
            .seeds(0..30)
            .shrink_time(Duration::ZERO)
            .regressions(regressions.path())
            .try_run();
        assert!(*starts.lock().unwrap() > 0);
        assert_eq!(outcome.is_ok(), syncs, "{outcome:?}");
        assert!(outcome.err().is_none_or(|it| {
            it.to_string().contains("`mark` was created, and its directory was not synced")
        }));
    }
}
