//! A user's fault is parsed, generated, replayed, counted and shrunk.

use std::time::Duration;

use lessor::Output;
use lessor_sim::campaign::seeds::fingerprint;
use lessor_sim::campaign::shrink::{Budget, shrink};
use lessor_sim::env::active_faults::Link;
use lessor_sim::env::packet::Packet;
use lessor_sim::fault::{Context, Injector, Rng};
use lessor_sim::host::Testbed;
use lessor_sim::judge::{Event, Kind, Property};
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::{Fault, Scenario};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KillOnExpiry {
    leases: usize,
}

impl Injector for KillOnExpiry {
    fn generate(_: &mut Rng, _: &Scenario) -> Option<Self> {
        Some(Self { leases: 1 })
    }

    fn on_event(&mut self, context: &mut Context, event: &Event<'_>) {
        if matches!(event.kind, Kind::Output(Output::Expired(it)) if it.leases.len() >= self.leases)
        {
            context.inject(Fault::Kill { member: context.member() });
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Mute {}

impl Injector for Mute {
    fn on_message(&mut self, context: &mut Context, packet: &Packet, link: &mut Link) {
        link.blocked |= packet.from() == context.member();
    }
}

fn testbed() -> Testbed {
    Testbed::new().with_fault::<KillOnExpiry>("kill-on-expiry").with_fault::<Mute>("mute")
}

fn scenario(inject: &str) -> Scenario {
    let text = format!(
        r#"schema = 2
        members = 3
        duration = "30s"
        step = [
            {{ at = "1s", grant = {{ lease = 7, ttl = "3s" }} }},
            {{ at = "2s", inject = {{ member = 1, {inject} }} }},
            {{ at = "3s", lookup = {{ lease = 7 }} }},
            {{ at = "9s", grant = {{ lease = 8, ttl = "3s", answer = "ok" }} }},
        ]"#
    );
    Scenario::parse("x.toml", &text).unwrap()
}

#[test]
fn triggered_fault_survives_shrinking() {
    let scenario = scenario("fault = 'kill-on-expiry', leases = 1, for = '20s'");
    let report = testbed().replay(&scenario);
    let lines = report.trace.lines();
    let last = |kind| lines.iter().rfind(|line| line.kind == kind).unwrap().at;
    assert!(last("fault") - last("expire") < Duration::from_micros(100), "{}", report.trace);
    assert_eq!((report.faults["kill-on-expiry"].effective, report.unmet.len()), (1, 1));

    let budget = Budget { time: Duration::MAX, jobs: Some(1), interrupted: <_>::default() };
    let goal = fingerprint(&report);
    let shrunk = shrink(&testbed(), &scenario, &goal, &budget, |_| {}).scenario;
    let loaded = Scenario::parse("x.toml", &shrunk.to_toml()).unwrap();
    assert!(loaded.steps.len() < 4);
    assert_eq!(fingerprint(&testbed().replay(&loaded)), goal);
}

#[test]
fn fault_duration_and_vacuity() {
    let replay = |inject| testbed().replay(&scenario(inject));
    assert_eq!(replay("fault = 'mute'").unmet.len(), 1);
    assert_eq!(replay("fault = 'mute', for = '2s'").verdict(), Verdict::Clean);
    assert_eq!(replay("fault = 'kill-on-expiry', leases = 2").verdict(), Verdict::Vacuous);
}

#[test]
fn seeds_use_registered_fault() {
    let own_faults = |seed| {
        let mut generated = testbed().scenario(seed);
        assert_eq!(Scenario::parse(&generated.name, &generated.to_toml()).unwrap(), generated);
        let own = generated
            .steps
            .extract_if(.., |step| step.action_in_words().contains("kill-on-expiry"))
            .count();
        assert_eq!(generated, Testbed::new().scenario(seed));
        own
    };
    // Calm seeds get no fault.
    assert_eq!((0..10).map(own_faults).max(), Some(1));
}

#[test]
fn unknown_fault_or_parameter_rejected() {
    for (inject, hint) in [
        ("fault = 'mut'", "mute"),
        ("fault = 'kill-on-expiry', lease = 1", "leases"),
        ("fault = 'tune', max_log_bytes = 4096, kep = 8", "keep"),
        ("fault = 'descriptors', limit = 5", "the members need 24"),
    ] {
        let error = testbed().validate(&scenario(inject)).unwrap_err().to_string();
        assert!(error.contains("line 6") && error.contains(hint), "{error}");
    }
}

#[test]
fn edited_stores_are_rejected() {
    let edits = "newer-format zero-format missing-index missing-meta missing-table zero-id zero-ttl \
                 long-checkpoint extra-lease orphan-item";
    // Seed 4 opens custom storage, and seed 5 a file.
    for (edit, seed) in edits.split(' ').flat_map(|edit| [(edit, 4), (edit, 5)]) {
        let mut scenario = scenario(&format!("fault = 'edit-store', edit = '{edit}'"));
        scenario.steps.truncate(2);
        let report = testbed().replay(&Scenario { seed, ..scenario });
        assert_eq!(report.verdict(), Verdict::Clean, "{edit}: {report:#?}");
        let (_, rejections) = report.judged.iter().find(|(of, _)| *of == Property::S4d).unwrap();
        assert_eq!(rejections, 1, "{edit} with seed {seed}");
    }
}
