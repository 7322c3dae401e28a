//! Coverage-guided campaigns: the coverage of runs, and the mutation of scenarios.

use lessor_sim::campaign::guided::Corpus;
use lessor_sim::generate::generate;
use lessor_sim::host::Testbed;
use lessor_sim::record::reach::Reach;
use lessor_sim::scenario::Scenario;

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
    assert!(corpus.mutated(7).is_none());
    let scenario = generate(3);
    let report = testbed.replay(&scenario);
    corpus.learn(&scenario, &report);
    assert_eq!(corpus.idle(), 0);
    corpus.learn(&scenario, &report);
    assert_eq!(corpus.idle(), 1);
    let changed: Vec<_> = (0..40).filter_map(|seed| corpus.mutated(seed)).collect();
    let moved = changed.iter().filter(|one| one.steps != scenario.steps).count();
    assert!(changed.len() > 20 && moved > 10, "{moved} of {}", changed.len());
    for one in changed {
        let text = one.to_toml();
        let read = Scenario::parse("guided.toml", &text).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(read.to_toml(), text);
    }
}
