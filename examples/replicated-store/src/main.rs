//! An `EpochLessor` in the apply loop of a replicated store, under the simulator.
//!
//! The host has neither a `Backend` nor a tap. The variable `BUG` injects a bug.

use std::process::ExitCode;

use lessor_sim::host::Testbed;

use self::bug::Bug;
use self::host::Replicated;

mod bug;
mod call;
mod host;
mod node;
mod snapshot_file;
mod store;

#[expect(clippy::disallowed_methods, reason = "it selects the host before a simulation starts")]
fn main() -> ExitCode {
    let Ok(name) = std::env::var("BUG") else {
        return lessor_sim::main(replicated(None).called("cargo run --release --"));
    };
    let Some((_, bug)) = Bug::ALL.into_iter().find(|(known, _)| *known == name) else {
        let known = Bug::ALL.map(|(name, _)| name).join(", ");
        eprintln!("error: BUG is \"{name}\"; unset it, or use one of: {known}");
        return ExitCode::from(2);
    };
    lessor_sim::main(replicated(Some(bug)).called(&format!("BUG={name} cargo run --release --")))
}

fn replicated(bug: Option<Bug>) -> Testbed {
    Testbed::new().host("replicated", Replicated { bug })
}

#[cfg(test)]
mod tests {
    use lessor_sim::host::Options;
    use lessor_sim::record::report::{Report, Verdict};
    use lessor_sim::record::trace::Focus;
    use lessor_sim::scenario::Script;

    use super::*;

    fn first_failure(testbed: &Testbed, seeds: u64) -> Option<Report> {
        let mut reports = (0..seeds).map(|seed| testbed.replay(&testbed.scenario(seed)));
        reports.find(|report| report.verdict() != Verdict::Clean)
    }

    #[test]
    fn correct_host_is_clean() {
        let on_raft = replicated(None).with_log("raft").unwrap();
        for (testbed, seeds) in [(replicated(None), 100), (on_raft, 10)] {
            assert_eq!(first_failure(&testbed, seeds).map(|it| (it.seed, it.violations)), None);
        }
    }

    fn run(testbed: &Testbed, text: &str) -> Report {
        testbed.replay(&Script::from_toml("x", text).unwrap())
    }

    #[test]
    fn readme_file_judges_this_host() {
        let file = include_str!("../../../scenarios/failover.toml");
        // Only the audit lets a lease end.
        let file = &format!("{file}ending = {{}}");
        let guards = file.replace("client = \"etcd\", pings", "keep_alive");
        for text in [file, &guards] {
            assert_eq!(run(&replicated(None), text).verdict(), Verdict::Clean);
            assert_ne!(run(&replicated(Some(Bug::KeysStay)), text).violations, []);
        }
    }

    #[test]
    fn trace_describes_the_entries() {
        let testbed = replicated(None);
        let trace = |focus| {
            let options = Options { focus, ..Options::default() };
            testbed.replay_with(&testbed.scenario(0), &options).trace.to_string()
        };
        let all = trace(Focus { all: true, ..Focus::default() });
        assert!(all.contains(" takeover by process ") && !all.contains("host command of"), "{all}");
        let is_grant = |line: &&str| line.contains(" commits #") && line.contains(": grant lease ");
        let grant = all.lines().find(is_grant).unwrap();
        let id = grant.split(": grant lease ").nth(1).unwrap().split(',').next().unwrap();
        let of_lease = trace(Focus { leases: [id.parse().unwrap()].into(), ..Focus::default() });
        let is_takeover = |line: &str| line.contains(" commits #") && line.contains("takeover by");
        assert!(of_lease.contains(grant) && !of_lease.lines().any(is_takeover), "{of_lease}");
    }

    #[test]
    fn file_says_what_this_host_lacks() {
        let testbed = replicated(None);
        for (action, lack) in [
            ("recipe = { op = 'lock' }", Some("need a `Handle`")),
            ("recipe = { op = 'open' }", None),
        ] {
            let text = format!(
                "schema = 8\nmembers = 3\nduration = '3s'\nstep = [{{ at = '0s', {action} }}]"
            );
            let report = run(&testbed, &text);
            assert_eq!(report.verdict(), lack.map_or(Verdict::Clean, |_| Verdict::Vacuous));
            assert!(report.findings().all(|it| it.contains(lack.unwrap())), "{action}");
        }
    }

    #[test]
    fn each_bug_is_found() {
        for (name, bug) in Bug::ALL {
            let testbed = replicated(Some(bug));
            let report =
                first_failure(&testbed, 100).unwrap_or_else(|| panic!("{name} is not found"));
            println!("{name}: seed {}: {}", report.seed, report.violations[0]);
        }
    }
}
