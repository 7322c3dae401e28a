//! Two hosts of the bare core: a `Lessor` with a file of its own, and one in the apply loop of a replicated store.
//!
//! Neither has a `Backend` or a tap. `REPLICATED=1` selects the second, and the variable `BUG` injects a bug.

use std::process::ExitCode;

use lessor_sim::host::Testbed;

use self::adapter::for_each_bug;
use self::bug::Bug;
use self::busy::{Busy, Punctuality};
use self::host::Server;
use self::replicated::Replicated;

mod adapter;
mod bug;
mod busy;
mod call;
mod engine;
mod host;
mod journal;
mod replicated;

#[expect(
    clippy::disallowed_methods,
    reason = "the variables select the host before a simulation starts"
)]
fn main() -> ExitCode {
    let run = |testbed: Testbed, variable: &str| {
        lessor_sim::main(testbed.called(&format!("{variable} cargo run --release --")))
    };
    let Ok(name) = std::env::var("BUG") else {
        if std::env::var("REPLICATED").is_ok_and(|value| !matches!(&*value, "" | "0")) {
            return run(replicated(None), "REPLICATED=1");
        }
        return lessor_sim::main(standalone::<Server>());
    };
    let Some((_, testbed)) = with_bugs().find(|(known, _)| *known == name) else {
        let known = Vec::from_iter(with_bugs().map(|(name, _)| name)).join(", ");
        eprintln!("error: BUG is \"{name}\"; unset it, or use one of: {known}");
        return ExitCode::from(2);
    };
    run(testbed, &format!("BUG={name}"))
}

fn with_bugs() -> impl Iterator<Item = (&'static str, Testbed)> {
    let standalone =
        Bug::STANDALONE.map(|(name, _)| name).into_iter().zip(for_each_bug!(standalone));
    standalone.chain(Bug::REPLICATED.map(|(name, bug)| (name, replicated(Some(bug)))))
}

fn replicated(bug: Option<Bug>) -> Testbed {
    Testbed::new().host("replicated", Replicated { bug })
}

fn standalone<H: lessor_test::Host + 'static>() -> Testbed {
    Testbed::new()
        .test_host::<H>("bare-core")
        .with_fault::<Busy>("busy")
        .with_checker(Punctuality::new)
}

#[cfg(test)]
mod tests {
    use lessor_sim::host::Options;
    use lessor_sim::record::report::{Report, Verdict};
    use lessor_sim::record::trace::Focus;
    use lessor_sim::scenario::Script;

    use super::*;

    const GUIDE: &str = include_str!("../../../docs/use/bare-core.md");

    fn first_failure(testbed: &Testbed, seeds: u64) -> Option<Report> {
        let mut reports = (0..seeds).map(|seed| testbed.replay(&testbed.scenario(seed)));
        reports.find(|report| report.verdict() != Verdict::Clean)
    }

    #[test]
    fn correct_hosts_are_clean() {
        let on_raft = replicated(None).with_log("raft").unwrap();
        for (testbed, seeds) in
            [(standalone::<Server>(), 100), (replicated(None), 100), (on_raft, 10)]
        {
            assert_eq!(first_failure(&testbed, seeds).map(|it| (it.seed, it.violations)), None);
        }
    }

    fn run(testbed: &Testbed, text: &str) -> Report {
        testbed.replay(&Script::from_toml("x", text).unwrap())
    }

    #[test]
    fn readme_file_judges_this_host() {
        let file = include_str!("../../../scenarios/failover.toml");
        // A standalone host gets one member, whose power loss is an outage.
        let brief = file.replace("25s", "2s");
        assert_eq!(run(&standalone::<Server>(), &brief).verdict(), Verdict::Clean);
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

    /// Each paragraph of the guide's excerpts is in the source.
    #[test]
    fn guide_has_this_code() {
        let source = [include_str!("host.rs"), include_str!("adapter.rs")].concat();
        let lines = source.lines().filter(|line| !line.contains("tracing::"));
        let correct = String::from_iter(lines.flat_map(str::split_whitespace));
        let blocks = Vec::from_iter(GUIDE.split("```rust,ignore").skip(1));
        assert!(!blocks.is_empty());
        let paragraphs = blocks.iter().flat_map(|it| it.split_once("```").unwrap().0.split("\n\n"));
        for code in paragraphs.filter(|it| !it.trim_start().starts_with("use ")) {
            assert!(correct.contains(&String::from_iter(code.split_whitespace())), "{code}");
        }
    }

    #[test]
    fn each_bug_is_found() {
        for (name, testbed) in with_bugs() {
            let report =
                first_failure(&testbed, 100).unwrap_or_else(|| panic!("{name} is not found"));
            println!("{name}: seed {}: {}", report.seed, report.violations[0]);
        }
    }
}
