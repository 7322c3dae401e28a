//! A correct custom part must not make a campaign vacuous.

use std::collections::BTreeSet;

use crate::host::{Host, HostError, Seat, Testbed};
use crate::judge::PropertyDef;
use crate::record::coverage::MARKS;
use crate::record::report::{Report, Verdict};
use crate::scenario::{PartName, Script};
use lessor::backend::RedbBackend;
use lessor::driver::Driver;

struct HandleHost {
    tap: bool,
}

impl Host for HandleHost {
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let backend = seat.open_backend().await?;
        let config = seat.config();
        let runtime = seat.runtime();
        let log = seat.log()?;
        let (handle, driver) = Driver::open(&config, runtime, backend, log).await?;
        seat.serve(handle);
        let driver = if self.tap { driver.observe(seat.tap()) } else { driver };
        Ok(driver.run().await?)
    }
}

fn observed(report: &Report) -> BTreeSet<&'static str> {
    let properties = report.judged.by_id().take(PropertyDef::CATALOGUE.len());
    let marks = MARKS.iter().map(|(_, name, _)| *name).zip(report.marks);
    let faults = report.faults.iter().map(|(name, count)| (*name, count.effective));
    let all = properties.chain(marks).chain(faults);
    all.filter(|(_, count)| *count > 0).map(|(name, _)| name).collect()
}

#[test]
fn handle_host_matches_built_in_coverage() {
    for tap in [true, false] {
        let testbed = Testbed::new().host("own", HandleHost { tap });
        let mut all = BTreeSet::new();
        let scenarios = (0..).map(|seed| testbed.scenario(seed));
        for scenario in scenarios.filter(|one| one.forwards && one.herds.is_empty()).take(3) {
            let own = testbed.replay(&scenario);
            assert_eq!(
                own.verdict(),
                Verdict::Clean,
                "tap {tap}, {}: {:?}",
                own.name,
                own.violations
            );
            let built_in = testbed.replay(&Script { host: PartName::DRIVER, ..scenario });
            let mut missing = &(&observed(&built_in) - &observed(&own)) - &own.hidden;
            // Without the tap no trigger fires, so its faults are not even injected.
            missing.retain(|it| {
                tap || !built_in.faults.contains_key(it) || own.faults.contains_key(it)
            });
            assert!(missing.is_empty(), "tap {tap}, {}: {missing:?}", own.name);
            all.extend(observed(&own));
        }
        assert!(all.contains("S22"), "tap {tap}");
    }
}

#[test]
fn custom_parts_need_not_reach_host_commands() {
    let host = Testbed::new().host("own", HandleHost { tap: true });
    let store = Testbed::new().backend("own", RedbBackend::with_storage);
    for testbed in [host, store] {
        let hidden = testbed.replay(&testbed.scenario(3)).hidden;
        assert!(hidden.contains("host-command") && hidden.contains("host-command-refused"));
    }
}

#[test]
fn untapped_host_raises_no_false_alarm() {
    let testbed = Testbed::new().host("own", HandleHost { tap: false });
    for text in [
        include_str!("../../../scenarios/alone-loses-no-promise.toml"),
        include_str!("../../../scenarios/guard-keeps-its-lease.toml"),
        include_str!("../../../scenarios/subscriber-stalls.toml"),
        "schema = 1\nduration = \"1m\"\n[ending]\nat = \"1s\"",
    ] {
        let script = Script::from_toml("own.toml", &format!("host = 'own'\n{text}")).unwrap();
        let mut report = testbed.replay(&script);
        // An expectation on a store is reported as unchecked, and not as missed.
        report.without_effect.retain(|line| !line.contains("`Seat::tap` shows a member's store"));
        assert!(report.unmet.is_empty(), "{:?}", report.unmet);
        assert_eq!((report.violations, report.without_effect), (vec![], vec![]), "{text}");
    }
}
