//! Every known bug has a baseline for the scheduled run to compare with.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use lessor_sim::campaign::bank::{Baseline, Bug};

fn load(bank: &str) -> (PathBuf, Baseline) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios/bugs").join(bank);
    let baseline = std::fs::read(directory.join("baseline.json")).unwrap();
    (directory, serde_json::from_slice(&baseline).unwrap())
}

#[test]
fn every_known_bug_is_found() {
    for bank in ["", "raft", "etcd", "recovery"] {
        let (directory, baseline) = load(bank);
        let files = directory.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        let names =
            files.filter_map(|name| Some(name.to_str()?.strip_suffix(".patch")?.to_owned()));
        assert!(BTreeSet::from_iter(names).iter().eq(baseline.bugs.keys()), "{directory:?}");
        for (name, figures) in &baseline.bugs {
            assert!(figures.is_found(), "{name}");
            assert!(bank.is_empty() || figures.hits > 0, "no campaign finds {name}");
        }
    }
}

/// The runner checks this for the other banks, whose simulations have their own properties.
#[test]
fn campaigns_find_bugs_by_a_named_property() {
    for bank in ["", "raft"] {
        let (directory, baseline) = load(bank);
        for bug in Bug::load_all(&directory).unwrap() {
            let found = baseline.bugs[&bug.name].properties();
            let meant = bug.head.breaks.iter().any(|id| found.contains(id.as_str()));
            assert!(found.is_empty() || meant, "{} is found by {found:?}", bug.name);
        }
    }
}
