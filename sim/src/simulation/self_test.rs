//! Checks that the tokio of this build still works as the simulator needs. Any version may change its unstable API.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::oneshot;

use super::job::Executor;
use super::runner::CHECK;
use crate::host::Testbed;
use crate::host::app::{Application, Client, Condition, When};
use crate::scenario::Script;

/// The latest tokio version with which the simulator's own tests have run.
const TESTED: &str = "1.55.0";
const SLEEP: Duration = Duration::from_millis(700);

/// Runs the self-test once per test program, and caches the result.
pub(super) fn check_tokio() -> Result<(), String> {
    static RESULT: LazyLock<Result<(), String>> = LazyLock::new(|| check(SLEEP));
    RESULT.clone()
}

/// Runs a tokio task that is woken from outside, sleeps, and then makes random choices. The run must take `expected`,
/// and two runs must have the same trace.
#[expect(clippy::disallowed_methods, reason = "it tests that the random choice is seeded")]
fn check(expected: Duration) -> Result<(), String> {
    let mut application = Application::new(|| None);
    application.add_clients(["self-test"], async |client: Client<Option<(Duration, u32)>>| {
        let start = client.elapsed();
        let (wake, woken) = oneshot::channel();
        let task = tokio::spawn(async {
            woken.await?;
            tokio::time::sleep(SLEEP / 2).await;
            let mut choices = 0;
            for _ in 0..u32::BITS {
                choices = choices << 1 | tokio::select! { () = async {} => 0, () = async {} => 1 };
            }
            Ok::<_, oneshot::error::RecvError>(choices)
        });
        client.sleep(SLEEP / 2).await;
        wake.send(()).map_err(|()| "the task has ended")?;
        let choices = task.await??;
        client.state(|state| *state = Some((client.elapsed() - start, choices)));
        Ok(())
    });
    let is_on_time =
        move |(took, _): (Duration, u32)| took.abs_diff(expected) < Duration::from_millis(10);
    application.conditions.push(Arc::new(Condition {
        name: "timers and wake-ups are exact".to_owned(),
        when: When::AtTheEnd,
        holds: Box::new(move |state, _| state.is_some_and(is_on_time)),
        explain: None,
    }));
    let executor = Executor {
        tallies: false,
        testbed: Testbed::new().with_application(Arc::new(application)),
        flags: Vec::new(),
    };
    let scenario = Script::blank("self-test", 1, Duration::from_secs(2));
    let run = || executor.run(&scenario, &CHECK, BTreeMap::new(), None);
    let problem = match (run(), run()) {
        (Err(text), _) | (_, Err(text)) => text,
        (Ok(first), _) if first.has_failed() => first.finding,
        (Ok(first), Ok(second)) if first.hash != second.hash => {
            "`select!` is not seeded".to_owned()
        }
        (Ok(_), Ok(_)) => return Ok(()),
    };
    Err(format!(
        "the simulator does not work with this version of tokio: {problem}. Run `cargo update tokio --precise {TESTED}`, \
         or update lessor"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_timer_names_the_remedy() {
        assert_eq!(check(SLEEP), Ok(()));
        let text = check(SLEEP / 2).unwrap_err();
        assert!(text.contains("cargo update tokio --precise"), "{text}");
    }
}
