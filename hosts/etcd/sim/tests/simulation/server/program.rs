//! `lessor-server` on each member, with drawn flags.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::MemberId;
use lessor::backend::Backend;
use lessor::driver::Handle;
use lessor_etcd::proto::etcdserverpb;
use lessor_etcd::{Node, Settings};
use lessor_server::internal::embedded::{self, Load, Member, Options, Started, no_connections};
use lessor_sim::internal::server::{Machine, MachineProgram, ServerSeat};

use crate::server::model::Model;
use crate::server::profile::{Profile, Retention, pick};
use crate::server::store::ObservedStore;
use crate::server::{State, engine_faults, lock};

pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const METRICS_PORT: u16 = 2381;
pub(crate) const NATIVE_PORT: u16 = 2382;

pub(crate) fn url(member: MemberId, port: u16) -> String {
    format!("http://member-{member}:{port}")
}

/// What the clients know of a running server.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) settings: Settings,
    pub(crate) flags: Flags,
    pub(crate) load: Load,
}

#[derive(Clone, Copy)]
pub(crate) struct Flags {
    pub(crate) max_streams: usize,
    pub(crate) serves_json: bool,
    pub(crate) serves_admin: bool,
}

pub(crate) fn open(
    state: &mut State,
    id: MemberId,
    inner: Box<dyn Backend>,
) -> (Box<dyn Backend>, MachineProgram) {
    let store = ObservedStore::new(inner, id, &state.model);
    let model = state.model.clone();
    let process = lock(&model).last_process(id).expect("it has just opened");
    (Box::new(store), Box::new(move |seat, machine| run(model, process, seat, machine).boxed()))
}

async fn run(model: Arc<Mutex<Model>>, process: usize, seat: ServerSeat, machine: Machine) {
    let ServerSeat { member: id, mut handle, group, stop, .. } = seat;
    let executor = handle.executor().clone();
    let random = || executor.random();
    let lent = Arc::new(machine.clone());
    lock(&model).process_mut(process).machine = Arc::downgrade(&lent);
    let (profile, replica) = {
        let mut model = lock(&model);
        (model.profile(&random), model.process(process).replica.clone())
    };
    let (flags, text) = draw_flags(id, &machine.peers(), profile, &random);
    let mut server = Options::from_flags(Arc::new(machine.clone()), &text).unwrap();
    if profile.has_metrics {
        server.enable_metrics();
    }
    draw_settings(server.settings(), profile, &random);
    let settings = server.settings().clone();
    let reader = Arc::new(Node::new(handle.clone(), replica.clone(), Settings::default()));
    tokio::spawn(lend(reader.clone(), model.clone(), process));
    if profile.has_engine_faults {
        tokio::spawn(write_stale_members(reader, handle.clone(), model.clone()));
        handle = engine_faults::inject(handle, &machine, model.clone(), process);
    }
    let on_start = |Started { load, .. }| {
        let settings = settings.clone();
        lock(&model).process_mut(process).server = Some(Server { settings, flags, load });
    };
    let terminated = async {
        stop.notified().await;
        lock(&model).process_mut(process).has_stopped = true;
    };
    server.member = Some(Member { id, client_url: url(id, CLIENT_PORT), handle, group, replica });
    // The simulator reports how the engine has ended.
    let _ = embedded::run(server, no_connections(), on_start, terminated).await;
}

/// Gives the store a node with which to read during its commits. After a sync the node can read without a leader.
async fn lend(node: Arc<Node>, model: Arc<Mutex<Model>>, process: usize) {
    while node.sync().await.is_err() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    lock(&model).process_mut(process).probe = Arc::downgrade(&node);
    std::future::pending::<()>().await;
}

/// A deposed leader's view of the members, or an earlier process's entry, can enter the log late. The servers must
/// correct it.
async fn write_stale_members(node: Arc<Node>, handle: Handle, model: Arc<Mutex<Model>>) {
    let random = || handle.executor().random();
    tokio::time::sleep(Duration::from_millis(random() % 15_000)).await;
    if !lock(&model).is_calm {
        let member = |id| etcdserverpb::Member {
            id,
            is_learner: random().is_multiple_of(2),
            ..Default::default()
        };
        let ids = [3, 1, 2].into_iter().filter(|_| !random().is_multiple_of(4));
        // Either write may fail, like any other.
        let _ = node.set_membership(ids.map(member).collect()).await;
        let _ = node.publish(member(1 + random() % 3)).await;
    }
}

/// The limits leave room for the audit, which uses the same servers.
fn draw_flags(
    id: MemberId,
    peers: &[(MemberId, String)],
    profile: Profile,
    random: &dyn Fn() -> u64,
) -> (Flags, String) {
    let flags @ Flags { max_streams, serves_json, serves_admin } = Flags {
        max_streams: pick(random, &[3, 5, 16_384, 16_384]),
        serves_json: !random().is_multiple_of(8),
        serves_admin: !random().is_multiple_of(3),
    };
    let cluster =
        Vec::from_iter(peers.iter().map(|(id, address)| format!("{id}=http://{address}")));
    let [clients, metrics, native] =
        [CLIENT_PORT, METRICS_PORT, NATIVE_PORT].map(|port| url(id, port));
    // The simulator has opened the store, so the data directory stays empty.
    let mut text = format!(
        "--name {id} --data-dir /data --allow-insecure=true --initial-cluster {} \
        --listen-client-urls {clients} --listen-metrics-urls {metrics} --listen-native-url {native} \
        --max-streams {max_streams} --enable-grpc-gateway={serves_json} --enable-admin-api={serves_admin} \
        --experimental-watch-progress-notify-interval 400ms",
        cluster.join(",")
    );
    for (flag, values) in [
        ("max-request-bytes", ["120", "140"]),
        ("max-txn-ops", ["3", "5"]),
        ("grpc-keepalive-interval", ["500ms --grpc-keepalive-timeout 1s", "1s"]),
    ] {
        if let Some(value) = values.get(usize::try_from(random() % 5).unwrap()) {
            write!(text, " --{flag} {value}").unwrap();
        }
    }
    text += &match profile.retention {
        Some(Retention::Time(time)) => {
            format!(" --auto-compaction-retention {}ms", time.as_millis())
        }
        Some(Retention::Revisions(count)) => {
            format!(" --auto-compaction-mode revision --auto-compaction-retention {count}")
        }
        None => String::new(),
    };
    (flags, text)
}

/// Draws the settings that no flag can set this low.
fn draw_settings(settings: &mut Settings, profile: Profile, random: &dyn Fn() -> u64) {
    // Members with different quotas must still agree.
    settings.quota = profile.quota * pick(random, &[1, 1, 1, 1, 1, 1, 1, 2]);
    settings.watch_batch_bytes = pick(random, &[0, 1, 60, 60, 1 << 20, 1 << 20]);
    let limits = &mut settings.limits;
    let millis = |bound| Duration::from_millis(random() % bound);
    limits.nested_operations = pick(random, &[4, 9, 1_024, 1_024, 1_024]);
    limits.lock_ttl = 2;
    let short = Duration::from_millis(300) + millis(1_000);
    limits.request_timeout = pick(random, &[short, limits.request_timeout]);
    limits.apply_timeout = pick(random, &[Duration::ZERO, millis(20), limits.apply_timeout]);
}
