//! Comparisons that the oracle or the host has already made.
//!
//! - S12, determinism: members with equal inputs produce equal outputs. Needs `twins`. Nor does
//!   an idle timer spin.
//! - S15, no panic: no input causes a panic.
//! - S21, flight recording: replaying a recording reproduces the outputs. Needs `twins`.
//! - S23, metrics: an idle engine's metrics match its history. Its gauges are zero once it ends.
//! - SPEC, specification: a member with few leases matches `lessor-spec` at each input and output.
//!   A deviation counts only if nothing else fails, because other properties explain more.

use strum::VariantArray;

use super::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::model::{Metric, Metrics};

#[derive(Debug, Default)]
pub(super) struct Conformance;

impl FactCheck for Conformance {
    wants!(
        Deviated DigestReported MetricsReported Panicked RecordingReplayed TimerFired TwinCompared
    );

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::TwinCompared { differs: None, .. } => checks.pass(&[PropertyDef::S12]),
            Fact::TwinCompared { differs: Some(what), lease } => {
                Err(Finding::new(PropertyDef::S12, what.clone()).about(*lease))
            }
            Fact::TimerFired { idle: true } => {
                let what = "expected an idle timer to advance, but it is due again immediately";
                Err(Finding::new(PropertyDef::S12, what.to_owned()))
            }
            Fact::DigestReported { .. } => checks.pass(&[PropertyDef::S15]),
            Fact::Panicked { what } => Err(Finding::new(PropertyDef::S15, (*what).to_owned())),
            Fact::RecordingReplayed { differs: None } => checks.pass(&[PropertyDef::S21]),
            Fact::RecordingReplayed { differs: Some(what) } => {
                Err(Finding::new(PropertyDef::S21, what.clone()))
            }
            Fact::MetricsReported { shown, least, most } => {
                check_metrics(shown, least, most, checks)
            }
            Fact::Deviated(deviation) => Err(Finding::from(*deviation)),
            _ => Ok(()),
        }
    }
}

fn check_metrics(
    shown: &Metrics,
    least: &Metrics,
    most: &Metrics,
    checks: &mut Judgements,
) -> Result<(), Finding> {
    let is_wrong =
        |metric: &&Metric| !(least[**metric]..=most[**metric]).contains(&shown[**metric]);
    let Some(&metric) = Metric::VARIANTS.iter().find(is_wrong) else {
        return checks.pass(&[PropertyDef::S23]);
    };
    let name: &str = metric.into();
    let shown = shown[metric];
    let (bound, right) = match (least[metric], most[metric]) {
        (least, most) if least == most => ("", least),
        (least, _) if shown < least => ("at least ", least),
        (_, most) => ("at most ", most),
    };
    let what = format!("expected {name} to be {bound}{right}, got {shown}");
    Err(Finding::new(PropertyDef::S23, what))
}

#[cfg(test)]
mod tests {
    use lessor::{
        Config, Digest, Instant, LeaseId, LogIndex, Member, MemberInput, Role, StateAt, Term,
    };
    use lessor_spec::Specification;

    use super::super::harness::{Checked, History};
    use super::*;

    /// The member is promoted before it has applied its log.
    #[test]
    fn canary_early_promotion_deviates() {
        let config = Config::default();
        let state = StateAt::default();
        let now = Instant::ZERO;
        let mut specification = Specification::new(&config, &state);
        let mut member = Member::new(&config, &state).expect("an empty state is consistent");
        let leads =
            |barrier| MemberInput::Role(Role::Leader { term: Term(1), barrier: LogIndex(barrier) });
        specification.input(now, &leads(3));
        member.handle_input(now, leads(0)).expect("nothing is installed");
        let deviation = specification.handled(&member).expect_err("it leads");
        let mut history = History::<Conformance>::default();
        let other = history.check(Fact::Deviated(&deviation));
        assert_eq!(other.map_err(|broken| broken.property), Err(PropertyDef::SPEC));
    }

    #[test]
    fn canary_panic() {
        let mut history = History::<Conformance>::default();
        let stands = Fact::DigestReported { applied: LogIndex(0), digest: Digest::default() };
        assert_eq!(history.check(stands), Ok(Checked::Holds));
        let panicked = history.check(Fact::Panicked { what: "panicked at lessor.rs:1: no" });
        assert_eq!(panicked.map_err(|broken| broken.property), Err(PropertyDef::S15));
    }

    #[test]
    fn canary_twin_output_differs() {
        let mut history = History::<Conformance>::default();
        assert_eq!(
            history.check(Fact::TwinCompared { differs: None, lease: None }),
            Ok(Checked::Holds)
        );
        let differs = Some("expected no output, like its twin".to_owned());
        let other = history.check(Fact::TwinCompared { differs, lease: LeaseId::new(7) });
        assert_eq!(other.map_err(|broken| broken.property), Err(PropertyDef::S12));
    }

    #[test]
    fn canary_recording_replay_differs() {
        let mut history = History::<Conformance>::default();
        assert_eq!(history.check(Fact::RecordingReplayed { differs: None }), Ok(Checked::Holds));
        let lacks =
            history.check(Fact::RecordingReplayed { differs: Some("it has 8 of 9".to_owned()) });
        assert_eq!(lacks.map_err(|broken| broken.property), Err(PropertyDef::S21));
    }

    #[test]
    fn canary_metric_out_of_bounds() {
        let mut history = History::<Conformance>::default();
        let mut see = |shown| {
            let mut least = Metrics::default();
            let mut most = Metrics::default();
            least[Metric::Revoked] = 2.0;
            most[Metric::Revoked] = 3.0;
            let mut metrics = least;
            metrics[Metric::Revoked] = shown;
            let fact = Fact::MetricsReported { shown: &metrics, least: &least, most: &most };
            history.check(fact).map_err(|broken| (broken.property, broken.what))
        };
        let wrong = |what: &str| {
            let what = format!("expected lessor_lease_revoked_total to be {what}");
            Err((PropertyDef::S23, what))
        };
        assert_eq!(see(2.0), Ok(Checked::Holds));
        assert_eq!(see(1.0), wrong("at least 2, got 1"));
        assert_eq!(see(4.0), wrong("at most 3, got 4"));
    }

    #[test]
    fn canary_timer_spins() {
        let mut history = History::<Conformance>::default();
        history.holds(Fact::TimerFired { idle: false });
        assert_eq!(
            history.check(Fact::TimerFired { idle: true }).unwrap_err().property,
            PropertyDef::S12
        );
    }
}
