//! A user's fault is parsed, generated, replayed, counted and shrunk.

use std::time::Duration;

use super::shrink;
use crate::campaign::fingerprint;
use crate::env::active_faults::Link;
use crate::env::packet::Packet;
use crate::fault::{Context, Injector, Rng};
use crate::host::Testbed;
use crate::judge::{Event, Kind};
use crate::record::report::Verdict;
use crate::scenario::{Fault, ScenarioError, Script};
use lessor::Output;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct KillOnExpiry {
    leases: usize,
}

impl Injector for KillOnExpiry {
    fn generate(_: &mut Rng, _: &Script) -> Option<Self> {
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

fn scenario(inject: &str) -> Script {
    parse(inject).unwrap()
}

fn parse(inject: &str) -> Result<Script, ScenarioError> {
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
    Script::from_toml("x.toml", &text)
}

#[test]
fn triggered_fault_survives_shrinking() {
    let scenario = scenario("fault = 'kill-on-expiry', leases = 1, for = '20s'");
    let report = testbed().replay(&scenario);
    let lines = report.trace.lines();
    let last = |kind| lines.iter().rfind(|line| line.kind == kind).unwrap().at;
    assert!(last("fault") - last("expire") < Duration::from_micros(100), "{}", report.trace);
    assert_eq!((report.faults["kill-on-expiry"].effective, report.unmet.len()), (1, 1));

    let goal = fingerprint(&report);
    let shrunk = shrink(&testbed(), &scenario, &goal);
    let loaded = Script::from_toml("x.toml", &shrunk.to_toml()).unwrap();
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
        assert_eq!(Script::from_toml(&generated.name, &generated.to_toml()).unwrap(), generated);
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
        ("fault = 'descriptors', limit = 5", "the members need 24"),
    ] {
        let error = match parse(inject) {
            Ok(scenario) => testbed().validate(&scenario).unwrap_err().to_string(),
            Err(error) => error.to_string(),
        };
        assert!(error.contains("6: ") && error.contains(hint), "{error}");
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
        let report = testbed().replay(&Script { seed, ..scenario });
        assert_eq!(report.verdict(), Verdict::Clean, "{edit}: {report:#?}");
        assert_eq!(report.judged.of("S4d"), 1, "{edit} with seed {seed}");
    }
}

/// Injects one fault at its start.
#[derive(Serialize, Deserialize)]
struct Once {
    inner: Fault,
}

impl Injector for Once {
    fn on_wake(&mut self, context: &mut Context) {
        context.inject(self.inner.clone());
    }
}

#[test]
fn custom_fault_injects_each_kind_as_a_step_does() {
    let on_raft = "log.name = 'raft'";
    let modelled = "log.name = 'modelled'";
    for (name, fields, log, effects) in [
        ("client", "action = 'pause', client = 'app-1', lasts = '1s'", modelled, 1),
        ("descriptors", "member = 1, limit = 24", on_raft, 0),
        ("edit-store", "member = 1, edit = 'zero-id'", modelled, 1),
        ("flap", "member = 1, down = '1s', up = '1s', for = '3s'", modelled, 1),
        ("full-spool", "member = 1", on_raft, 0),
        ("late-commit", "member = 1, for = '2s'", modelled, 1),
        ("lose-lock", "member = 1, for = '4s'", modelled, 1),
        ("refuse", "member = 1, for = '2s'", on_raft, 0),
        ("reset", "member = 1", on_raft, 1),
        ("throttle", "member = 1, bytes_per_second = 9000, for = '2s'", on_raft, 1),
        ("throttle-disk", "member = 1, bytes_per_second = 90000, for = '2s'", modelled, 1),
        ("trigger", "member = 1, on = 'commit', requests = ['renew']", modelled, 1),
    ] {
        let step = format!("{name} = {{ {fields} }}");
        let inject = format!("inject = {{ fault = 'once', member = 1, inner = {{ {step} }} }}");
        for action in [step, inject] {
            let text = format!(
                "schema = 11\nmay_miss = true\nduration = '6s'\n{log}\nstep = [\n\
                 {{ at = '0s', recipe = {{ op = 'open' }} }},\n\
                 {{ at = '1s', {action} }},\n\
                 {{ at = '2s', grant = {{ ttl = '9s' }} }}]"
            );
            let scenario = Script::from_toml("x.toml", &text).unwrap();
            let report = Testbed::new().with_fault::<Once>("once").replay(&scenario);
            assert_eq!(report.verdict(), Verdict::Clean, "{action}: {:?}", report.violations);
            let count = report.faults[name];
            assert_eq!((count.ordered, count.effective), (1, effects), "{action}");
        }
    }
}
