//! Custom checkers.

use super::shrink;
use crate::campaign::fingerprint;
use crate::campaign::seeds::{Plan, run_campaign};
use crate::host::Testbed;
use crate::judge::{Check, Checker, Event, Fact, Kind, PropertyDef, Scene};
use crate::record::report::Verdict;
use crate::scenario::Script;
use lessor::{LeaseId, MemberId};

/// Checks that at most this many leases exist. With `None` the checker does not apply.
struct Quota(Option<usize>);

impl Checker for Quota {
    const PROPERTY: PropertyDef = PropertyDef::safety("Q1", "lease quota");

    fn applies(&self) -> bool {
        self.0.is_some()
    }

    fn on_fact(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) -> Check {
        let Fact::EntryCommitted { .. } = fact else { return Check::skip() };
        let leases = scene.state.leases.len();
        if Some(leases) <= self.0 { Check::pass() } else { Check::fail("fewer leases", leases) }
    }
}

/// Fails at the first response after a fault.
struct Silence {
    faulted: bool,
}

impl Checker for Silence {
    const PROPERTY: PropertyDef = PropertyDef::liveness("A1", "silence");

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.faulted |= matches!(event.kind, Kind::Fault { .. });
        if self.faulted
            && let Kind::Answered { request, .. } = event.kind
        {
            return Check::fail("none", "[a] response")
                .with_member(MemberId(1))
                .with_lease(request.lease());
        }
        Check::skip()
    }
}

fn scenario() -> Script {
    let text = "schema = 1\nstore = \"journal\"\nduration = \"5s\"\n\
        [[step]]\nat = \"1s\"\ngrant = { lease = 7, ttl = \"30s\" }\n\
        [[step]]\nat = \"2s\"\npause = { member = 1, for = \"1s\" }\n\
        [[step]]\nat = \"4s\"\ngrant = { lease = 8, ttl = \"30s\" }\n";
    Script::from_toml("two.toml", text).unwrap()
}

#[test]
fn failure_names_custom_property() {
    let testbed = Testbed::new().with_checker(|_| Silence { faulted: false });
    let report = testbed.replay(&scenario());
    assert_eq!((report.verdict(), &*fingerprint(&report)), (Verdict::Liveness, "A1"));
    let violation = &report.violations[0];
    assert_eq!((violation.member(), violation.lease()), (Some(MemberId(1)), LeaseId::new(8)));
    assert_eq!((violation.id(), violation.message()), ("A1", "expected none, got [a] response"));
    let json = serde_json::to_value(violation).unwrap();
    assert_eq!(json["property"], "A1");
    assert_eq!(json["what"], "expected none, got [a] response");
    for text in [report.findings().collect(), testbed.events(&scenario(), &report)] {
        assert!(text.contains("silence") && !text.contains("L12"), "{text}");
    }
}

#[test]
fn failure_shrinks() {
    let testbed = Testbed::new().with_checker(|scenario| Quota(Some(scenario.members.into())));
    let shrunk = shrink(&testbed, &scenario(), "Q1");
    assert_eq!((shrunk.steps.len(), testbed.replay(&shrunk).verdict()), (2, Verdict::Safety));
}

#[test]
fn campaign_counts_applicable_checks() {
    let [active, inactive] = [Some(usize::MAX), None].map(|quota| {
        let plan = Plan {
            start: 3,
            seeds: Some(1),
            shard: (1, 1),
            jobs: Some(1),
            time: None,
            keep_going: false,
            guided: false,
            until_stable: None,
            program: "unused".into(),
            testbed: Testbed::new().with_checker(move |_| Quota(quota)),
        };
        run_campaign(&plan, None, &false.into(), |_| {}, |_, _, _, _| {})
    });
    assert!(active.judged["Q1"] > 0 && !active.hidden.contains("Q1"));
    assert!(inactive.judged["Q1"] == 0 && inactive.hidden.contains("Q1"));
    assert_eq!(active.seeds[0].hash, inactive.seeds[0].hash);
}

#[test]
#[should_panic(expected = "already in use")]
fn duplicate_id_rejected() {
    let _ = Testbed::new().with_checker(|_| Quota(None)).with_checker(|_| Quota(None));
}

#[test]
#[should_panic(expected = "invalid property ID")]
fn id_must_be_valid_file_name() {
    struct Invalid;
    impl Checker for Invalid {
        const PROPERTY: PropertyDef = PropertyDef::safety("A/1", "invalid");
    }
    let _ = Testbed::new().with_checker(|_| Invalid);
}
