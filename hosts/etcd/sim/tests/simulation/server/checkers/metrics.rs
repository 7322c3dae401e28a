//! `/metrics`, under the names that etcd's dashboards use.

use test_support::etcd::spec::{KeySpace, RESERVED_LEASE};

use super::Call;
use super::maintenance::{VERSION, may_be_full};
use crate::server::model::{Model, sample};
use crate::server::property::Property::Monitoring;
use crate::server::property::{Violation, violated};

/// The gRPC status codes, as Go spells them.
const CODES: &str = "OK Canceled Unknown InvalidArgument DeadlineExceeded NotFound AlreadyExists PermissionDenied \
    ResourceExhausted FailedPrecondition Aborted OutOfRange Unimplemented Internal Unavailable";

/// The samples with integer values, each with its name and labels.
pub(crate) struct Samples<'a>(Vec<(&'a str, &'a str, u64)>);

impl<'a> Samples<'a> {
    pub(crate) fn parse(text: &'a str) -> Self {
        let sample = |line: &'a str| {
            let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            Some((name, labels, value.parse().ok()?))
        };
        Self(text.lines().filter_map(sample).collect())
    }

    /// The sum of the series that have all of these labels; `None` if there is none.
    fn sum(&self, name: &str, labels: &[(&str, &str)]) -> Option<u64> {
        let labels = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}=\"{value}\"")));
        let found = self
            .0
            .iter()
            .filter(|it| it.0 == name && labels.iter().all(|label| it.1.contains(label)));
        found.map(|it| it.2).reduce(|sum, value| sum + value)
    }
}

/// The gauges describe one state of the member. A member that has stopped keeps their last values.
pub(crate) fn gauges(model: &Model, call: &Call, samples: &Samples<'_>) -> Result<(), Violation> {
    let process = model.process(call.process);
    let quota = call.settings.quota;
    let states = call.local_states(model);
    let before = model.states[process.loaded.unwrap_or(0)].grants;
    let names = [
        "etcd_debugging_mvcc_keys_total",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_debugging_mvcc_compact_revision",
        "lessor_leases",
        "etcd_server_quota_backend_bytes",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_debugging_lease_granted_total",
        "etcd_debugging_mvcc_current_revision",
    ];
    let found = names.map(|name| samples.sum(name, &[]));
    let fits = |state: &KeySpace| {
        let [exact @ .., Some(size), Some(granted), Some(revision)] = found else { return false };
        let live = state.live_bytes();
        let used = state.live_bytes() + state.history_bytes();
        let leases = state.leases.keys().filter(|id| **id != RESERVED_LEASE).count();
        let compacted = state.compacted.max(0).cast_unsigned();
        let has_size = |is_full, needed: u64| {
            size == needed.max(used) && may_be_full(model, call, state, is_full)
        };
        exact == [state.keys().count() as u64, used, compacted, leases as u64, quota].map(Some)
            && (has_size(true, quota) || has_size(false, live * 16 / 15))
            && (state.grants.saturating_sub(before)..=state.grants).contains(&granted)
            && (state.revision()..=model.latest().revision()).contains(&revision.cast_signed())
    };
    let id = format!("{:x}", process.member.0);
    let is_named = samples.sum("etcd_server_id", &[("server_id", &id)]) == Some(1)
        && samples.sum("etcd_server_version", &[("server_version", VERSION)]) == Some(1);
    Monitoring.require(is_named && (process.has_stopped || states.iter().any(fits)), || {
        format!("member {id} has the metrics {:?}", Vec::from_iter(names.iter().zip(found)))
    })
}

/// An idle server has counted each call once, with the outcome that its client has seen.
pub(crate) fn counters(
    model: &Model,
    process: usize,
    samples: &Samples<'_>,
) -> Result<(), Violation> {
    let traffic = &model.process(process).traffic;
    let require = |name, labels: &[(&str, &str)], least: usize, most: usize| {
        let found = samples.sum(name, labels);
        Monitoring
            .require(found.is_some_and(|it| (least as u64..=most as u64).contains(&it)), || {
                format!("{name} {labels:?} is {found:?}, expected {least} to {most}")
            })
    };
    // Code 12 is `Unimplemented`. The server does not count methods that it lacks.
    for ((path, code), count) in traffic.outcomes.iter().filter(|((_, code), _)| *code != 12) {
        let (service, method) = path.split_once('/').unwrap();
        let code = CODES.split(' ').nth(usize::try_from(*code).unwrap()).unwrap();
        let labels = [("grpc_service", service), ("grpc_method", method), ("grpc_code", code)];
        require("grpc_server_handled_total", &labels, *count, traffic.requests)?;
        let handled =
            samples.sum("grpc_server_handled_total", &labels[..2]).unwrap().try_into().unwrap();
        require("grpc_server_started_total", &labels[..2], handled, handled)?;
        require("grpc_server_handling_seconds_count", &labels[..2], handled, handled)?;
    }
    require("grpc_server_started_total", &[("grpc_type", "unary")], 1, traffic.requests)?;
    require("etcd_network_client_grpc_sent_bytes_total", &[], traffic.response_bytes, usize::MAX)?;
    require("etcd_network_client_grpc_received_bytes_total", &[], 1, usize::MAX)?;
    let unavailable = samples.sum("grpc_server_handled_total", &[("grpc_code", "Unavailable")]);
    require(
        "etcd_server_proposals_failed_total",
        &[],
        0,
        unavailable.unwrap_or(0).try_into().unwrap(),
    )?;
    [
        "etcd_server_proposals_pending",
        "lessor_server_waiting_streams",
        "lessor_server_keep_alive_streams",
    ]
    .into_iter()
    .try_for_each(|name| require(name, &[], 0, 0))
}

#[test]
fn canary_missing_metrics() {
    let samples = Samples::parse("# TYPE a counter\na{b=\"c\"} 2\na{b=\"d\"} 3\n");
    assert_eq!([samples.sum("a", &[]), samples.sum("a", &[("b", "d")])], [Some(5), Some(3)]);
    let results = [gauges(&sample(), &Call::at(0), &samples), counters(&sample(), 0, &samples)];
    assert_eq!(results.map(violated), [Some(Monitoring); 2]);
}
