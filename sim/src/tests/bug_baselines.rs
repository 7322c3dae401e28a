//! Every known bug has a baseline for the scheduled run to compare with, and is listed with its properties.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::campaign::bank::{Baseline, Bug};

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
        for bug in Bug::load_all(&directory, Bug::load).unwrap() {
            let found = baseline.bugs[&bug.name].properties();
            let meant = bug.head.breaks.iter().any(|id| found.contains(id.as_str()));
            assert!(found.is_empty() || meant, "{} is found by {found:?}", bug.name);
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "`just bless` sets the variable")]
fn properties_list_the_bugs_of_the_headers() {
    let mut bugs = BTreeMap::<String, Vec<String>>::new();
    for bank in ["", "raft/"] {
        for bug in Bug::load_all(&load(bank).0, Bug::load).unwrap() {
            let (number, _) = bug.name.split_once('-').unwrap();
            for id in &bug.head.breaks {
                bugs.entry(id.clone()).or_default().push(format!("{bank}{number}"));
            }
        }
    }
    let rows = bugs.iter().map(|(id, numbers)| format!("{id}: bug {}\n", numbers.join(", ")));
    let expected = String::from_iter(rows);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/judge/known_bugs.txt");
    if std::env::var_os("INSTA_UPDATE").is_some_and(|mode| mode == "always") {
        std::fs::write(&path, &expected).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), expected, "run: just bless");
}
