//! Property tests of what a campaign reports, over generated files.

use std::process::Command;

use quickcheck::{Arbitrary, Gen};
use serde_json::Value;
use test_support::properties::{ensure, holds};

const CASES: usize = 25;

/// Each fault with its fields, and the words of the event that its effect causes at its member.
const FAULTS: [(&str, &str); 7] = [
    ("kill = { for = '1s',", "process killed"),
    ("crash = {", "power lost"),
    ("crash = { when = 'before-commit',", "power lost"),
    ("pause = { for = '3s',", "is paused"),
    ("stop = {", "graceful stop"),
    ("late-commit = { for = '1s',", "the connection broke"),
    ("lose-requests = { for = '1s',", "lost in transit"),
];

const OPPOSITES: [[&str; 2]; 7] = [
    ["lease = 7, present = true", "lease = 7, present = false"],
    ["lease = 7, items = []", "lease = 7, present = false"],
    ["primary = 'any'", "primary = 'none'"],
    ["primary = 1", "primary = { not = 1 }"],
    ["lock = 'x', holder = 'any'", "lock = 'x', holder = 'none'"],
    ["lock = 'x', holder = 'app-1'", "lock = 'x', holders_at_most = 0"],
    ["lapsed = 0", "lapsed = 1"],
];

#[derive(Clone, Debug)]
struct File {
    /// Indexes into `FAULTS`, each with a member. They are 2 s apart, so that no two share an event.
    faults: Vec<(usize, &'static str)>,
    grant_at: u8,
    check_at: u8,
}

impl Arbitrary for File {
    fn arbitrary(random: &mut Gen) -> Self {
        // Few kinds make it likely that one repeats.
        let kinds = [(); 2].map(|()| usize::arbitrary(random) % FAULTS.len());
        let members = ["1", "2", "'leader'", "'follower'"];
        let faults = (0..4)
            .map(|_| (*random.choose(&kinds).unwrap(), *random.choose(&members).unwrap()))
            .collect();
        Self { faults, grant_at: u8::arbitrary(random) % 9, check_at: u8::arbitrary(random) % 12 }
    }

    fn shrink(&self) -> Box<dyn Iterator<Item = Self>> {
        let mut shorter = self.clone();
        Box::new(shorter.faults.pop().map(|_| shorter).into_iter())
    }
}

impl File {
    fn text(&self, separator: &str) -> String {
        let Self { faults, grant_at, check_at } = self;
        let faults = faults.iter().zip((1..).step_by(2));
        let mut steps = Vec::from_iter(faults.map(|((kind, member), at)| {
            format!("{{ at = '{at}s', {} member = {member} }} }}", FAULTS[*kind].0)
        }));
        steps.push(format!("{{ at = '{grant_at}.5s', grant = {{ lease = 7, ttl = '3s' }} }}"));
        steps.push("{ at = '0s', recipe = { op = 'lock', ttl = '6s', hold = '9s' } }".to_owned());
        let expects = OPPOSITES.map(|[one, other]| {
            let period = format!("from = '{check_at}s', to = '{check_at}.9s'");
            let instant = format!("at = '{check_at}.2s'");
            [(&instant, one), (&instant, other), (&period, other)]
                .map(|(when, what)| format!("{{ {when}, {what} }}"))
        });
        let body = format!(
            "store = 'journal'\nstep = [{}]\nexpect = [{}]",
            steps.join(separator),
            expects.concat().join(separator)
        );
        super::file(&body)
    }

    /// Returns the standard output of a command that reads the file.
    fn sim(&self, separator: &str, arguments: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("a.toml"), self.text(separator)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_lessor-sim"));
        String::from_utf8(
            command.current_dir(&directory).args(arguments.split(' ')).output().unwrap().stdout,
        )
        .unwrap()
    }

    /// The steps and the expectations of a campaign over one seed, without their lines.
    fn results(&self, separator: &str) -> [Vec<Value>; 2] {
        let json: Value =
            serde_json::from_str(&self.sim(separator, "fuzz a.toml --seeds 1 --json -")).unwrap();
        ["steps", "expectations"].map(|field| {
            let mut results = json["files"][0][field].as_array().unwrap().clone();
            for result in &mut results {
                result["line"].take();
                result["caveats"].take();
            }
            results
        })
    }
}

#[test]
fn layout_changes_no_result() {
    holds(CASES, |file: &File| {
        let [packed, spread] = [", ", ",\n"].map(|separator| file.results(separator));
        ensure(packed == spread, || format!("{packed:?} on one line, but {spread:?} on several"))
    });
}

#[test]
fn opposites_are_never_both_met() {
    holds(CASES, |file: &File| {
        let [_, expectations] = file.results(", ");
        ensure(expectations.iter().any(|it| it["met"] == 1), || "nothing was met".to_owned())?;
        expectations.chunks(3).try_for_each(|group| {
            let [one, other, throughout] = [0, 1, 2].map(|index| group[index]["met"] == 1);
            ensure(!(one && (other || throughout)), || format!("both were met: {group:?}"))
        })
    });
}

#[test]
fn effective_fault_has_its_own_event() {
    holds(CASES, |file: &File| {
        let [steps, _] = file.results(", ");
        let trace = file.sim(", ", "replay a.toml");
        let mut events = Vec::from_iter(trace.lines().filter(|line| line.starts_with("    ")));
        // The first step is the recipe. Each fault takes the last event of its kind that is left.
        for (number, (kind, _)) in file.faults.iter().enumerate().rev() {
            let step = &steps[number + 1];
            if step["effective"] == 1 {
                let own = events.iter().rposition(|event| event.contains(FAULTS[*kind].1));
                let event = events.remove(own.ok_or(format!("{step} has no event"))?);
                let second: u64 = event.split('.').next().unwrap().trim().parse().unwrap();
                ensure(second > 2 * number as u64, || {
                    format!("{step} has only the earlier {event}")
                })?;
            }
        }
        Ok(())
    });
}
