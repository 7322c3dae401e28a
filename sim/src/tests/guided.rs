//! Coverage-guided campaigns: the coverage of runs, and the mutation of scenarios.

use crate::campaign::guided::Corpus;
use crate::host::Testbed;
use crate::record::reach::Reach;
use crate::scenario::Script;
use crate::tests::generate;

#[test]
fn impossible_coverage_is_never_reached() {
    let mut reach = Reach::default();
    for seed in 0..30 {
        let found = Testbed::new().replay(&generate(seed)).reach;
        reach.struck.extend(found.struck);
        reach.states.extend(found.states);
    }
    let impossible: Vec<_> = reach.struck.keys().filter(|cell| cell.why_not().is_some()).collect();
    assert!(impossible.is_empty(), "{impossible:?}");
    assert!(reach.struck.len() > 50 && reach.states.len() > 100, "{reach:?}");
}

#[test]
fn novel_scenarios_are_kept_and_mutated() {
    let testbed = Testbed::new();
    let mut corpus = Corpus::default();
    assert!(corpus.mutate(7).is_none());
    let scenario = generate(3);
    let report = testbed.replay(&scenario);
    corpus.add(&scenario, &report);
    assert_eq!(corpus.idle(), 0);
    corpus.add(&scenario, &report);
    assert_eq!(corpus.idle(), 1);
    let changed: Vec<_> = (0..40).filter_map(|seed| corpus.mutate(seed)).collect();
    let moved = changed.iter().filter(|one| one.steps != scenario.steps).count();
    assert!(changed.len() > 20 && moved > 10, "{moved} of {}", changed.len());
    for one in changed {
        let text = one.to_toml();
        let read =
            Script::from_toml("guided.toml", &text).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(read.to_toml(), text);
    }
}
