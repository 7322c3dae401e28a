//! The seeds that have one subject.

use lessor_sim::host::Testbed;
use lessor_sim::record::coverage::Mark;

/// A campaign must reach every mark from 5,000 seeds on, and then has about 25 seeds of each of these subjects.
#[test]
fn subjects_reach_the_rare_marks() {
    const SEEDS: usize = 6;
    let aims: [(&str, &[Mark]); 3] = [
        ("overtaking", &[Mark::InstalledInPart]),
        ("stalls", &[Mark::Stalled, Mark::GuardOutlived, Mark::PrimaryStill]),
        ("crowds", &[Mark::ThousandLeases, Mark::FullBatch, Mark::Missed]),
    ];
    for log in ["modelled", "raft"] {
        let testbed = Testbed::new().with_log(log).expect("it is built in");
        for (subject, marks) in aims {
            let scenarios = (0..5_000).map(|seed| testbed.scenario(seed));
            let aimed = scenarios.filter(|it| it.story.contains(subject)).take(SEEDS);
            let reports = Vec::from_iter(aimed.map(|it| testbed.replay(&it)));
            for mark in marks {
                let reached = reports.iter().filter(|it| it.marks[*mark as usize] > 0).count();
                assert!(reached >= SEEDS / 3, "{mark:?} on {log}: {reached} of {SEEDS}");
            }
        }
    }
}
