//! `lessor-server` on each member, with drawn settings.

use std::future::ready;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _};
use lessor::MemberId;
use lessor::backend::Backend;
use lessor_server::embedded::{Member, Options, serve_with};
use lessor_sim::server::{Program, ServerSeat};

use crate::connection::default_settings;
use crate::spec::SPARE_VISITS;
use crate::store::ObservedStore;
use crate::{State, lock};

pub(crate) fn open(
    state: &mut State,
    id: MemberId,
    inner: Box<dyn Backend>,
) -> (Box<dyn Backend>, Program) {
    let (store, model) = (ObservedStore::new(inner, id, &state.model), state.model.clone());
    let (process, replica) = lock(&model).replica(id).expect("it has just opened");
    let run = async move |ServerSeat { handle, group, listener, stop, .. }| {
        let options = draw_options(id, || handle.executor().random());
        lock(&model).set_server(process, options.node.clone());
        let member =
            Member { id, client_url: format!("http://member-{id}"), handle, group, replica };
        let terminated = async {
            stop.notified().await;
            lock(&model).note_stopped(process);
        };
        serve_with(member, options, listener.filter_map(|it| ready(it.ok())), terminated).await;
    };
    (Box::new(store), Box::new(|seat| run(seat).boxed()))
}

/// The limits leave room for the audit, which uses the same servers.
fn draw_options(member: MemberId, random: impl Fn() -> u64) -> Options {
    let pick = |choices: [usize; 3]| choices[usize::try_from(random() % 3).unwrap()];
    let mut node = default_settings(member);
    node.watch_batch_bytes = pick([0, 60, node.watch_batch_bytes]);
    let limits = &mut node.limits;
    limits.operations = pick([3, 5, limits.operations]);
    limits.depth = pick([1, 2, limits.depth]);
    limits.read_bytes = pick([600, 2_000, limits.read_bytes]);
    limits.small_read_keys = pick([0, 2, SPARE_VISITS]);
    limits.small_read_bytes = pick([0, 80, 600]);
    limits.stream_bytes = pick([774, 1_100, limits.stream_bytes]);
    limits.changes_per_poll = pick([1, 3, limits.changes_per_poll]);
    limits.lock_ttl = 2;
    if random().is_multiple_of(2) {
        limits.request_timeout = Duration::from_millis(300 + random() % 1_000);
    }
    let retention =
        random().is_multiple_of(3).then(|| Duration::from_millis(100 + random() % 3_000));
    Options { node, retention, serves_json: true }
}
