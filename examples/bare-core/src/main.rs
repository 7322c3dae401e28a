//! A host of the bare core: one `Lessor` and a file of its own, without a log, a `Backend` or a tap.
//!
//! The simulator checks it from its clients' histories alone. The environment variable `BUG` injects a bug.

use std::process::ExitCode;

use lessor_sim::host::Testbed;

use self::bug::Bug;
use self::busy::{Busy, Punctuality};
use self::host::BareCore;

mod bug;
mod busy;
mod engine;
mod host;
mod journal;

#[expect(
    clippy::disallowed_methods,
    reason = "the variable selects the host before a simulation starts"
)]
fn main() -> ExitCode {
    let Ok(name) = std::env::var("BUG") else { return lessor_sim::main(testbed(None)) };
    let Some((_, bug)) = Bug::ALL.into_iter().find(|(known, _)| *known == name) else {
        let known = Bug::ALL.map(|(name, _)| name).join(", ");
        eprintln!("error: BUG is \"{name}\"; unset it, or use one of: {known}");
        return ExitCode::from(2);
    };
    lessor_sim::main(testbed(Some(bug)).called(&format!("BUG={name} cargo run --release --")))
}

fn testbed(bug: Option<Bug>) -> Testbed {
    Testbed::new()
        .host("bare-core", BareCore { bug })
        .with_fault::<Busy>("busy")
        .with_checker(Punctuality::new)
}

#[cfg(test)]
mod tests {
    use lessor_sim::record::report::{Report, Verdict};

    use super::*;

    fn first_failure(bug: Option<Bug>) -> Option<Report> {
        let testbed = testbed(bug);
        let mut reports = (0..100).map(|seed| testbed.replay(&testbed.scenario(seed)));
        reports.find(|report| report.verdict() != Verdict::Clean)
    }

    #[test]
    fn correct_host_is_clean() {
        assert_eq!(first_failure(None).map(|report| (report.seed, report.violations)), None);
    }

    #[test]
    fn guide_has_this_loop() {
        let guide = include_str!("../../../docs/use/own-log.md");
        let (_, block) = guide.split_once("```rust,ignore\nloop {").unwrap();
        let (block, _) = block.split_once("```").unwrap();
        let words = |code: &str| String::from_iter(code.split_whitespace());
        assert!(words(include_str!("host.rs")).contains(&words(&format!("loop {{{block}"))));
    }

    #[test]
    fn each_bug_is_found() {
        for (name, bug) in Bug::ALL {
            let report = first_failure(Some(bug)).unwrap_or_else(|| panic!("{name} is not found"));
            assert_eq!(report.verdict(), Verdict::Safety, "{name}");
            println!("{name}: seed {}: {}", report.seed, report.violations[0]);
        }
    }
}
