//! Starts, stops and calls member processes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::{Backend, RedbBackend};
use lessor::{LeaseOrder, MemberId, Request, RequestError, Response, Ttl};
use lessor_raft::Status;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::ports::free_address;
use test_support::timing::{assert_timely, eventually, within};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::member::{GUARD_TTL, Op, REPLY, SPEC_VARIABLE, Spec};
use super::network::Network;
use crate::values::StreamingValues;

pub(super) type Outcome = Result<Response, RequestError>;

pub(super) const GRANT: Request = Request::Grant { id: None, ttl: Ttl::from_secs(86_400) };

pub(super) struct Cluster {
    processes: Mutex<BTreeMap<u64, Process>>,
    specs: Mutex<BTreeMap<u64, Spec>>,
    program: Mutex<PathBuf>,
    pub(super) network: Arc<Network>,
    /// The member that served last.
    serving: AtomicU64,
    directory: TempDir,
}

/// Returns the member program of an earlier release, if there is one, and otherwise that of this build.
pub(super) fn released() -> PathBuf {
    std::env::var_os("LESSOR_RAFT_RELEASED").map_or_else(current, PathBuf::from)
}

pub(super) fn current() -> PathBuf {
    std::env::current_exe().unwrap()
}

impl Cluster {
    /// Starts members 1 to 3, and makes member 1 the leader.
    pub(super) async fn start(program: PathBuf, faulty_disk: bool) -> Self {
        let network = Arc::<Network>::default();
        let directory = tempfile::tempdir().unwrap();
        let listens = [(); 3].map(|()| free_address());
        let mut members = Vec::new();
        for (id, listen) in (1..).zip(&listens) {
            members.push((MemberId(id), network.proxy(id, listen.clone()).await));
        }
        let spec = |(id, listen): (u64, _)| {
            let store = directory.path().join(id.to_string());
            let clients = Some(free_address());
            (
                id,
                Spec {
                    id,
                    store,
                    listen,
                    clients,
                    members: members.clone(),
                    joins: false,
                    faulty_disk,
                },
            )
        };
        let specs = Mutex::new((1..).zip(listens).map(spec).collect());
        let cluster = Self {
            processes: Mutex::default(),
            specs,
            program: program.into(),
            network,
            serving: 1.into(),
            directory,
        };
        (1..=3).for_each(|id| cluster.launch(id));
        cluster.settle().await;
        cluster.promote(1).await;
        cluster
    }

    /// Sets the program for the members that are launched from now on.
    pub(super) fn set_program(&self, program: PathBuf) {
        *self.program.lock().unwrap() = program;
    }

    pub(super) fn launch(&self, id: u64) {
        let process = Process::spawn(&self.program.lock().unwrap(), &self.spec(id));
        assert!(self.processes.lock().unwrap().insert(id, process).is_none());
    }

    /// Launches a new member, which waits to be added.
    pub(super) async fn launch_joiner(&self) -> u64 {
        let newest = self.specs.lock().unwrap().values().last().unwrap().clone();
        let id = newest.id + 1;
        let members = self
            .running()
            .into_iter()
            .flat_map(|id| self.spec(id).members.into_iter().filter(move |(of, _)| of.0 == id));
        let store = self.directory.path().join(id.to_string());
        let members = members.collect();
        self.launch_at_new_address(Spec { id, store, members, joins: true, ..newest }).await;
        id
    }

    /// Launches a member at a new address, which only its own list has.
    pub(super) async fn launch_at_new_address(&self, mut spec: Spec) {
        let id = spec.id;
        spec.listen = free_address();
        spec.clients = None;
        spec.members.retain(|(other, _)| other.0 != id);
        spec.members.push((MemberId(id), self.network.proxy(id, spec.listen.clone()).await));
        self.launch_as(spec).await;
    }

    pub(super) async fn launch_as(&self, spec: Spec) {
        let id = spec.id;
        self.specs.lock().unwrap().insert(id, spec);
        self.launch(id);
        self.status(id).await;
    }

    /// Kills a member with SIGKILL.
    pub(super) async fn kill(&self, id: u64) {
        let mut process = self.processes.lock().unwrap().remove(&id).unwrap();
        process.child.kill().await.unwrap();
    }

    /// Stops a member with `Handle::stop`.
    pub(super) async fn stop(&self, id: u64) {
        let Process { mut child, calls } = self.processes.lock().unwrap().remove(&id).unwrap();
        drop(calls);
        assert!(child.wait().await.unwrap().success(), "member {id}");
    }

    pub(super) fn running(&self) -> Vec<u64> {
        self.processes.lock().unwrap().keys().copied().collect()
    }

    pub(super) fn spec(&self, id: u64) -> Spec {
        self.specs.lock().unwrap()[&id].clone()
    }

    pub(super) fn pid(&self, id: u64) -> String {
        self.processes.lock().unwrap()[&id].child.id().unwrap().to_string()
    }

    pub(super) fn file_bytes(&self, id: u64) -> u64 {
        self.spec(id).store.metadata().unwrap().len()
    }

    /// Sends an operation now. The reply is `None` if the process is gone.
    pub(super) fn try_call<T: DeserializeOwned>(
        &self,
        id: u64,
        op: Op,
    ) -> impl Future<Output = Option<T>> + use<T> {
        let (sender, reply) = oneshot::channel();
        if let Some(process) = self.processes.lock().unwrap().get(&id) {
            let _ = process.calls.send((op, sender));
        }
        async { Some(serde_json::from_value(reply.await.ok()?).unwrap()) }
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, id: u64, op: Op) -> T {
        self.try_call(id, op.clone())
            .await
            .unwrap_or_else(|| panic!("member {id} has ended: {op:?}"))
    }

    /// Runs an operation whose reply is a number.
    pub(super) async fn run(&self, id: u64, op: Op) -> u64 {
        self.call(id, op).await
    }

    pub(super) async fn request(&self, id: u64, request: Request) -> Outcome {
        self.call(id, Op::Request(request)).await
    }

    pub(super) async fn status(&self, id: u64) -> Status {
        self.call(id, Op::Status).await
    }

    /// Tries one member after another until one serves or refuses.
    pub(super) async fn submit(&self, request: &Request) -> Outcome {
        let served = async {
            let mut id = self.serving.load(Relaxed);
            let mut try_timeout = Duration::from_secs(1);
            loop {
                match timeout(try_timeout, self.try_call(id, Op::Request(request.clone()))).await {
                    Ok(Some(outcome @ (Ok(_) | Err(RequestError::Refused(_))))) => {
                        self.serving.store(id, Relaxed);
                        return outcome;
                    }
                    Ok(_) => {}
                    // The member may be paused, or the whole machine slow.
                    Err(_) => try_timeout += try_timeout / 4,
                }
                sleep(Duration::from_millis(10)).await;
                id = self.running().into_iter().min_by_key(|other| *other <= id).unwrap_or(id);
            }
        };
        within("a member that serves", served).await
    }

    pub(super) async fn demote(&self, id: u64) {
        eventually("demote", async || self.request(id, Request::Demote).await.ok()).await;
    }

    pub(super) async fn promote(&self, id: u64) {
        eventually("promote", async || self.request(id, Request::Promote).await.ok()).await;
        self.settle().await;
    }

    /// Makes a membership change at whichever member leads.
    pub(super) async fn change(&self, op: Op) {
        eventually("membership change", async || {
            let leader = self.leader().await;
            if matches!(op, Op::Remove(id) if id == leader) {
                self.demote(leader).await;
            }
            self.call::<bool>(leader, op.clone()).await.then_some(())
        })
        .await;
    }

    pub(super) async fn leader(&self) -> u64 {
        eventually("a leader", async || {
            for id in self.running() {
                if self.status(id).await.leader == Some(MemberId(id)) {
                    return Some(id);
                }
            }
            None
        })
        .await
    }

    /// Waits until every running member serves, and has caught up.
    pub(super) async fn settle(&self) {
        for id in self.running() {
            let granted = eventually("a grant", async || self.request(id, GRANT).await.ok()).await;
            let Response::Granted { index, .. } = granted else { panic!("{granted:?}") };
            eventually("catching up", async || {
                (self.status(id).await.applied >= index).then_some(())
            })
            .await;
        }
    }

    /// Asserts that no keep-alive was lost at these members since the last call.
    pub(super) async fn assert_none_lost(&self, members: &[u64]) {
        let mut lost = Vec::new();
        for id in members {
            lost.extend(
                self.call::<Vec<String>>(*id, Op::Lost)
                    .await
                    .iter()
                    .map(|why| format!("member {id}: {why}")),
            );
        }
        assert_timely(
            lost.is_empty(),
            format_args!("{} keep-alives lost: {:?}", lost.len(), lost.first()),
        );
    }

    /// Stops all members. Their leases and host tables must be equal.
    pub(super) async fn stop_and_compare(&self) {
        // A lease that expires now would be gone from only some stores.
        let next = Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 1 };
        while let Ok(Response::Leases(leases)) = self.submit(&next).await
            && let Some(lease) =
                leases.first().filter(|it| it.record.ttl.as_duration() <= GUARD_TTL)
        {
            let _ = self.submit(&Request::Revoke { id: lease.record.id }).await;
        }
        let members = self.running();
        let mut states = Vec::new();
        let end = self.status(self.leader().await).await.committed;
        for id in &members {
            eventually("catching up", async || {
                (self.status(*id).await.applied >= end).then_some(())
            })
            .await;
        }
        for id in &members {
            self.stop(*id).await;
        }
        for id in &members {
            let mut store = RedbBackend::open(self.spec(*id).store)
                .unwrap()
                .synced_by_host()
                .host_tables(StreamingValues);
            states.push((
                store.load().unwrap().digest,
                crc32fast::hash(&store.host_state().unwrap()),
            ));
        }
        assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
    }
}

struct Process {
    child: Child,
    calls: mpsc::UnboundedSender<(Op, oneshot::Sender<Value>)>,
}

impl Process {
    fn spawn(program: &Path, spec: &Spec) -> Self {
        // A write beyond the file size limit must fail, not kill.
        let mut child = Command::new("sh")
            .args(["-c", "trap '' XFSZ; exec \"$@\"", "sh"])
            .arg(program)
            .args(["--exact", "processes::member_process", "--nocapture"])
            .env(SPEC_VARIABLE, json!(spec).to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        // The harness captures `eprintln!`, so a member's errors show only if the test fails.
        let mut errors = BufReader::new(child.stderr.take().unwrap()).lines();
        tokio::spawn(async move {
            while let Ok(Some(line)) = errors.next_line().await {
                eprintln!("{line}");
            }
        });
        let mut input = child.stdin.take().unwrap();
        let output = child.stdout.take().unwrap();
        let (calls, mut queued) = mpsc::unbounded_channel::<(Op, oneshot::Sender<Value>)>();
        let callers = Arc::new(Mutex::new(BTreeMap::new()));
        let while_running = Arc::downgrade(&callers);
        tokio::spawn(async move {
            for id in 0_u64.. {
                let Some(((op, caller), callers)) =
                    queued.recv().await.zip(while_running.upgrade())
                else {
                    return;
                };
                callers.lock().unwrap().insert(id, caller);
                let _ = input.write_all(format!("{}\n", json!((id, op))).as_bytes()).await;
            }
        });
        tokio::spawn(async move {
            let mut lines = BufReader::new(output).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // A killed process may leave half a line.
                let Some(Ok((id, reply))) =
                    line.strip_prefix(REPLY).map(serde_json::from_str::<(u64, _)>)
                else {
                    continue;
                };
                let _ = callers.lock().unwrap().remove(&id).unwrap().send(reply);
            }
        });
        Self { child, calls }
    }
}
