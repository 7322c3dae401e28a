//! Runs the fuzzer of one part: a random sequence of steps against a model. docs/internals/testing.md has the method.
//!
//! A fuzzer is a closure. It draws its settings from the [`Case`], offers the enabled actions to [`Case::next`] until
//! that returns `None`, and panics when the part breaks a rule.
#![expect(clippy::disallowed_methods, reason = "they select the seeds, and do not affect a case")]

use std::any::type_name;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::{Duration, Instant};

use lessor_spec::harness::seeds::{self, Record, SEEDS, SHRINK, chosen_seeds};
use lessor_spec::harness::shell::quote_path;
use proptest::strategy::{Just, Strategy, ValueTree as _};
use proptest::test_runner::{Config, TestCaseError, TestError, TestRunner};

use self::case::Step;
pub use self::case::{Case, Offers, when};

mod case;

/// No further seed starts after this many milliseconds.
const MILLIS: &str = "LESSOR_FUZZ_MILLIS";

/// The settings of a fuzzer.
pub struct Fuzzer {
    /// How many seeds `cargo test` runs.
    pub seeds: u64,
    /// The most steps of a case.
    pub steps: usize,
    /// The situations that those seeds must [reach](Case::reach).
    pub situations: &'static [&'static str],
}

/// Why a case has failed.
struct Failure {
    message: String,
    location: String,
}

thread_local! {
    /// `Some` on a fuzzer's thread, with the first panic of the current case.
    static PANIC: RefCell<Option<Option<Failure>>> = const { RefCell::new(None) };
}

impl Fuzzer {
    /// Runs the seeds, and prints how many it has run in which time.
    ///
    /// # Panics
    ///
    /// With the shrunk steps of the first seed that fails, and the command that replays it.
    pub fn run<A: Copy + Debug + Eq, F: Fn(&mut Case<A>) + Sync>(&self, fuzzer: F) {
        let test = type_name::<F>().trim_end_matches("::{{closure}}");
        let test = test.split_once("::").map_or(test, |(_, test)| test);
        if let Err(report) = on_own_thread(|| self.search(&fuzzer, test)) {
            panic!("{report}");
        }
    }

    /// Whether one of the default seeds fails with a message that contains `text`. It tests an injected bug.
    pub fn finds<A: Copy + Debug + Eq>(
        &self,
        text: &str,
        fuzzer: impl Fn(&mut Case<A>) + Sync,
    ) -> bool {
        let failure = |seed| check(&fuzzer, &mut Case::drawn(seed, self.steps));
        on_own_thread(|| (0..self.seeds).filter_map(failure).any(|it| it.message.contains(text)))
    }

    fn search<A: Copy + Debug + Eq>(
        &self,
        fuzzer: &impl Fn(&mut Case<A>),
        test: &str,
    ) -> Result<(), String> {
        let chosen = chosen_seeds()?;
        let time = variable(MILLIS)?.map_or(Duration::MAX, Duration::from_millis);
        let start = Instant::now();
        let mut reached = BTreeSet::new();
        let mut count = 0_u64;
        for seed in chosen.clone().unwrap_or(0..self.seeds).take_while(|_| start.elapsed() < time) {
            let mut case = Case::drawn(seed, self.steps);
            if let Some(failure) = check(fuzzer, &mut case) {
                let finding = failure.message.lines().next().unwrap_or_default().to_owned();
                println!("seed {seed}: {finding}");
                Record::Failed { seed, id: String::new(), title: String::new(), finding }
                    .write()?;
                return Err(report(fuzzer, test, seed, case.into_steps(), &failure)?);
            }
            reached.append(&mut case.reached.borrow_mut());
            count += 1;
        }
        println!("{test}: {count} seeds in {:.2} s", start.elapsed().as_secs_f64());
        let missed = Vec::from_iter(self.situations.iter().filter(|it| !reached.contains(*it)));
        match (count, chosen) {
            (0, _) => Err(format!("no seed has run; check {SEEDS} and {MILLIS}")),
            (_, None) if count == self.seeds && !missed.is_empty() => {
                Err(format!("no seed reaches {missed:?}"))
            }
            _ => Record::Clean { seeds: count }.write(),
        }
    }
}

/// Runs one case. Any panic on this thread fails it, even one that a runtime catches for a task.
fn check<A>(fuzzer: &impl Fn(&mut Case<A>), case: &mut Case<A>) -> Option<Failure> {
    let has_unwound = panic::catch_unwind(AssertUnwindSafe(|| fuzzer(case))).is_err();
    let unseen =
        || Failure { message: "a panic without a message".into(), location: String::new() };
    PANIC.replace(Some(None)).flatten().or(has_unwound.then(unseen))
}

fn report<A: Copy + Debug + Eq>(
    fuzzer: &impl Fn(&mut Case<A>),
    test: &str,
    seed: u64,
    mut steps: Vec<Step<A>>,
    original: &Failure,
) -> Result<String, String> {
    let fails = |steps: Vec<Step<A>>| {
        check(fuzzer, &mut Case::replayed(seed, steps))
            .is_some_and(|it| it.location == original.location)
    };
    if variable(SHRINK)? != Some(0) {
        steps = shrink(steps, &fails);
    }
    let mut case = Case::replayed(seed, steps).with_words();
    let again = check(fuzzer, &mut case);
    let mut text = match &again {
        Some(Failure { message, location }) => {
            format!("{message}\nat {location}, after these steps:\n")
        }
        None => format!(
            "{}\nA replay passes, so the fuzzer is not deterministic. Its steps:\n",
            original.message
        ),
    };
    for line in case.into_words() {
        let _ = writeln!(text, "  {line}");
    }
    Ok(format!("{text}replay: {} {}", seeds::only_seed(seed), replay_command(test)))
}

/// The command that runs a test of this build. Another selection of packages would have other features, so if cargo's
/// arguments are unknown, it names the test program.
fn replay_command(test: &str) -> String {
    match seeds::cargo_arguments() {
        Some(arguments) => seeds::test_command(&arguments, Some(test)),
        None => {
            format!("{} --exact {test}", quote_path(std::env::current_exe().unwrap_or_default()))
        }
    }
}

/// Removes steps until each of the others is needed.
fn shrink<A: Copy + Debug>(
    mut steps: Vec<Step<A>>,
    fails: &dyn Fn(Vec<Step<A>>) -> bool,
) -> Vec<Step<A>> {
    let config =
        Config { failure_persistence: None, max_shrink_iters: u32::MAX - 1, ..Config::default() };
    let mut runner = TestRunner::new(config);
    let kept = |steps: Vec<Option<Step<A>>>| Vec::from_iter(steps.into_iter().flatten());
    loop {
        // Each step starts as `Some`, and proptest shrinks it to `None`.
        let optional = |step: &Step<A>| proptest::option::weighted(1.0 - 1e-9, Just(*step));
        let tree = Vec::from_iter(steps.iter().map(optional)).new_tree(&mut runner);
        let Some(tree) = tree.ok().filter(|it| it.current().iter().all(Option::is_some)) else {
            continue;
        };
        let test =
            |steps| if fails(kept(steps)) { Err(TestCaseError::fail("fails")) } else { Ok(()) };
        let Err(TestError::Fail(_, shrunk)) = runner.run_one(tree, test) else { return steps };
        let shrunk = kept(shrunk);
        if shrunk.len() == steps.len() {
            return steps;
        }
        steps = shrunk;
    }
}

/// Runs `work` on a new thread, whose panics are kept instead of printed. A case can set that thread's knobs.
fn on_own_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let is_kept = Cell::new(false);
            let _ = PANIC.try_with(|kept| {
                let Some(first) = &mut *kept.borrow_mut() else { return };
                let message = info.payload_as_str().unwrap_or_default().to_owned();
                let location = info.location().map(ToString::to_string).unwrap_or_default();
                first.get_or_insert(Failure { message, location });
                is_kept.set(true);
            });
            if !is_kept.get() {
                print(info);
            }
        }));
    });
    let work = || {
        PANIC.set(Some(None));
        work()
    };
    std::thread::scope(|scope| scope.spawn(work).join()).expect("each case catches its panic")
}

fn variable(name: &str) -> Result<Option<u64>, String> {
    let parse =
        |text: String| text.parse().map_err(|_| format!("{name} is {text:?}; use a whole number"));
    std::env::var(name).ok().map(parse).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FUZZER: Fuzzer = Fuzzer { seeds: 50, steps: 100, situations: &["full"] };

    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    enum Action {
        Push,
        Pop,
        Idle,
    }

    /// A stack of three, whose last push fails if it has a bug.
    fn stack(case: &mut Case<Action>, has_bug: bool) {
        let mut len = 0;
        while let Some(action) = case.next(|offers| {
            offers.add(u32::from(len < 3), Action::Push);
            offers.add(u32::from(len > 0), Action::Pop);
            offers.optional(5, Action::Idle);
        }) {
            case.say(|| format!("{action:?} at {len}"));
            match action {
                Action::Push => len += 1,
                Action::Pop => len -= 1,
                Action::Idle => {}
            }
            case.reach("full", len == 3);
            assert!(!has_bug || len < 3, "overflow");
        }
    }

    fn failure(fuzzer: &Fuzzer, has_bug: bool) -> Option<String> {
        on_own_thread(|| fuzzer.search(&|case: &mut Case<_>| stack(case, has_bug), "stack")).err()
    }

    #[test]
    fn failure_is_shrunk_and_replayable() {
        assert_eq!(failure(&FUZZER, false), None);
        let text = failure(&FUZZER, true).unwrap();
        assert!(
            text.starts_with("overflow") && text.contains("replay: LESSOR_SIM_SEEDS="),
            "{text}"
        );
        assert!(text.contains(":\n  Push at 0\n  Push at 1\n  Push at 2\nreplay"), "{text}");
    }

    #[test]
    fn unreached_situation_fails() {
        let text = failure(&Fuzzer { steps: 2, ..FUZZER }, false).unwrap();
        assert_eq!(text, "no seed reaches [\"full\"]");
    }

    #[test]
    fn caught_panic_fails() {
        let catching = |_: &mut Case<Action>| drop(panic::catch_unwind(|| panic!("in a task")));
        assert!(FUZZER.finds("in a task", catching));
        assert!(!FUZZER.finds("", |case| stack(case, false)));
    }
}
