//! Generated scenarios allow the audit to check liveness.

use super::generate;
use crate::generate::{ENDLESS, add_stress};
use crate::host::Testbed;
use crate::judge::bound::Bounds;
use crate::scenario::Script;

const LOST_REVOKE: &str = r#"
schema = 11
members = 3
duration = "10s"
ending.at = "9s"
log.name = "modelled"
step = [
    { at = "3s", grant = { ttl = "2s" } },
    { at = "4s", lose = { member = "leader", count = 1, what = "expired" } },
]
"#;

#[test]
fn lost_revoke_without_retries() {
    let mut scenario = Script::from_toml("x.toml", LOST_REVOKE).unwrap().drawn();
    scenario.config.all.retry_interval = ENDLESS;
    assert!(!Testbed::new().replay(&scenario).is_liveness_checked());
    for seed in 0..5 {
        let mut scenario = scenario.with_seed(seed);
        add_stress(&mut scenario, &[]);
        assert!(Testbed::new().replay(&scenario).is_liveness_checked(), "seed {seed}");
    }
}

#[test]
fn request_timeout_fits_the_network() {
    for seed in 0..3_000 {
        let scenario = generate(seed);
        let bounds = Bounds::new(&scenario);
        for config in scenario.config.own.values().chain([&scenario.config.all]) {
            assert!(bounds.allows_requests(config.request_timeout), "seed {seed}");
        }
    }
}
