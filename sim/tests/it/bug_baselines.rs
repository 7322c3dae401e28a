//! Every known bug has a baseline for the scheduled run to compare with.

use std::path::Path;

use lessor_sim::campaign::bank::{Baseline, Bug};

#[test]
fn engine_bugs_have_matching_baselines() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/bugs");
    let bugs = Bug::load_all(&directory).unwrap();
    let baseline = std::fs::read(directory.join("baseline.json")).unwrap();
    let baseline: Baseline = serde_json::from_slice(&baseline).unwrap();
    assert!(bugs.iter().map(|bug| &bug.name).eq(baseline.bugs.keys()), "{directory:?}");
    for (bug, figures) in bugs.iter().zip(baseline.bugs.values()) {
        assert!(figures.is_found(), "{}", bug.name);
        let found = figures.properties();
        let meant = bug.head.breaks.iter().any(|id| found.contains(id.as_str()));
        assert!(found.is_empty() || meant, "{} is found by {found:?}", bug.name);
    }
}

#[test]
fn raft_bugs_have_baselines() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/bugs/raft");
    let bugs = Bug::load_all(&directory).unwrap();
    let baseline = std::fs::read(directory.join("baseline.json")).unwrap();
    let baseline: Baseline = serde_json::from_slice(&baseline).unwrap();
    assert!(bugs.iter().map(|bug| &bug.name).eq(baseline.bugs.keys()), "{directory:?}");
    for bug in bugs.iter().filter(|bug| bug.head.origin.contains("reverse of a fix")) {
        assert!(baseline.bugs[&bug.name].hits > 0, "no campaign finds {}", bug.name);
    }
}
