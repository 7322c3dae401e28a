//! Follows a run from the clients' side. It shows their calls in the trace, keeps a record of what each process
//! believes, and warns where that differs from etcd's state at the end.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use lessor_etcd::Node;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use lessor_sim::internal::server::{Caller, Connection, Decoder, Machine, Monitor, Scope, Warning};

use self::calls::Calls;
use self::history::History;
use self::http2::Http2Decoder;
use self::record::Record;
use self::warnings::Comparison;
pub(crate) use self::warnings::WARNINGS;

mod calls;
mod faultless;
mod history;
mod http2;
mod record;
mod replacement;
mod warnings;

#[derive(Default)]
pub(crate) struct EtcdMonitor {
    history: Mutex<History>,
    processes: Mutex<BTreeMap<(usize, u64), Followed>>,
}

struct Followed {
    caller: Caller,
    record: Arc<Mutex<Record>>,
}

/// Identifies a call within its process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CallId(u64);

/// How a call has ended, for the client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallEnd {
    /// The server has ended it without an error.
    Finished,
    /// The client has dropped it.
    Cancelled,
    Failed,
}

impl EtcdMonitor {
    pub(crate) fn for_run() -> Arc<dyn Monitor> {
        Arc::new(Self::default())
    }

    pub(crate) fn of(machine: &Machine) -> Option<Arc<Self>> {
        let monitor = machine.monitor()? as Arc<dyn Any + Send + Sync>;
        Some(monitor.downcast().expect("`simulation` has set it"))
    }

    /// How long a member delays these bytes of a request, because its client repeats it in a busy loop.
    pub(crate) fn delay(&self, caller: &Caller, method: &str, bytes: &[u8]) -> Duration {
        let processes = lock(&self.processes);
        processes
            .get(&caller.id())
            .map_or(Duration::ZERO, |it| lock(&it.record).retries.delay(method, bytes))
    }
}

impl Monitor for EtcdMonitor {
    fn decoder(self: Arc<Self>, connection: Connection) -> Box<dyn Decoder> {
        let mut processes = lock(&self.processes);
        let caller = connection.caller.clone();
        let followed = processes
            .entry(caller.id())
            .or_insert_with(|| Followed { caller, record: Arc::default() });
        Box::new(Http2Decoder::new(Calls::new(connection, followed.record.clone())))
    }

    fn warnings(&self, scope: &Scope<'_>) -> Vec<Warning> {
        let history = lock(&self.history);
        let processes = lock(&self.processes);
        let all = Vec::from_iter(
            processes.values().map(|it| (&it.caller, it.caller.name(), lock(&it.record))),
        );
        let mut warnings = Vec::new();
        for (caller, name, record) in all.iter().filter(|it| scope.is_faultless || it.0.is_alive())
        {
            let others = all.iter().filter(|(caller, other, _)| caller.is_alive() && other != name);
            let others = others.map(|(_, name, record)| (name.as_str(), &**record)).collect();
            let comparison = Comparison {
                caller,
                record,
                history: &history,
                others,
                scope,
                now: caller.elapsed(),
            };
            if caller.is_alive() && !record.is_opaque {
                warnings.extend(comparison.differences());
            }
            if scope.is_faultless {
                warnings.extend(comparison.faultless());
            }
        }
        // A client keeps its gravest warning of each kind.
        warnings.sort_by_key(|it| (it.severity, WARNINGS.iter().position(|kind| *kind == it.kind)));
        let mut seen = BTreeSet::new();
        warnings.retain(|it| seen.insert((it.client.clone(), it.kind.clone())));
        warnings
    }

    fn open_calls(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for Followed { caller, record } in lock(&self.processes).values() {
            let record = lock(record);
            for call in record.calls.values().filter(|it| !it.has_response && caller.is_alive()) {
                lines.push(format!(
                    "{} has had no response to `{}` from member-{} since {:.3?}",
                    caller.name(),
                    call.describe(),
                    call.connection.member,
                    call.sent_at
                ));
            }
        }
        lines
    }
}

/// Records the writes that a member applies. The first member to apply a revision shows it in the trace.
pub(crate) async fn follow_writes(machine: Machine, node: Node) {
    let Some(monitor) = EtcdMonitor::of(&machine) else { return };
    let mut compacted = 0;
    loop {
        let start_revision = compacted.max(lock(&monitor.history).revision() + 1);
        let all = WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            start_revision,
            ..Default::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(all)) };
        let mut responses = Box::pin(node.watch(stream::iter([request])));
        while let Some(Ok(response)) = responses.next().await {
            let lines = lock(&monitor.history).record(machine.elapsed(), &response.events);
            lines.into_iter().for_each(|line| machine.note_write(line));
            compacted = response.compact_revision;
            if response.canceled {
                break;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}
