//! The ways in which a run or a task can end. Each that must fail stands beside the most similar one that must pass.
#![expect(
    clippy::disallowed_methods,
    reason = "applications use what the simulator's own code must not"
)]

use std::future::pending;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use lessor_sim::host::{Options, Testbed};
use lessor_sim::record::report::Verdict;
use lessor_sim::scenario::Script;
use lessor_sim::{Client, ClientError, Simulation};
use test_support::printed::{
    assert_clean, assert_prints, assert_prints_with, ran_with_warnings_captured,
};
use tokio::task::{LocalSet, spawn_local, yield_now};
use tokio::time::sleep;

use super::{SECOND, replay};

fn with_client(
    main: impl AsyncFn(Client<u32>) -> Result<(), ClientError> + Send + Sync + 'static,
) -> Simulation<u32> {
    Simulation::new(|| 0).client("a", main)
}

/// Asserts that the first line of the failure has the panic's message, and its location in this file.
#[track_caller]
fn assert_panics(simulation: Simulation<u32>, message: &str) {
    let text = replay(simulation, &[]).unwrap_err().to_string();
    let first = text.lines().next().unwrap();
    assert!(first.contains("endings.rs") && first.contains(message), "{text}");
}

#[track_caller]
fn assert_passes(simulation: Simulation<u32>) {
    replay(simulation, &[]).unwrap();
}

#[derive(Clone, Copy, PartialEq)]
enum Panicking {
    Nothing,
    Main,
    Task,
    Invariant,
}

fn with_hook(change_hook: fn(), panicking: Panicking) -> Simulation<u32> {
    let main = async move |client: Client<u32>| {
        change_hook();
        assert!(panicking != Panicking::Main, "of main");
        tokio::spawn(async move { assert!(panicking != Panicking::Task, "of a task") });
        client.state(|count| *count += 1);
        pending().await
    };
    with_client(main).invariant("asserts", move |_| {
        assert!(panicking != Panicking::Invariant, "of an invariant");
        true
    })
}

#[test]
fn replaced_hook_hides_no_panic() {
    let replace = || panic::set_hook(Box::new(|info| eprintln!("{info}")));
    assert_panics(with_hook(replace, Panicking::Main), "of main");
    assert_panics(with_hook(replace, Panicking::Task), "of a task");
    assert_panics(with_hook(replace, Panicking::Invariant), "of an invariant");
    assert_passes(with_hook(replace, Panicking::Nothing));
    assert_panics(with_hook(|| {}, Panicking::Task), "of a task");
}

/// The simulator's hook is neither called nor dropped. Each run has its own process, to spare the other tests.
#[test]
#[cfg(target_os = "linux")]
fn leaked_hook_hides_no_panic() {
    let run = |panicking| {
        let simulation = with_hook(|| std::mem::forget(panic::take_hook()), panicking);
        replay(simulation.process_per_seed(), &[]).err().map(|it| it.to_string())
    };
    let results = [Panicking::Main, Panicking::Task, Panicking::Nothing].map(run);
    let [main, task, nothing] = results;
    assert!(main.as_ref().is_some_and(|it| it.contains("panicked: of main")), "{main:?}");
    assert!(task.as_ref().is_some_and(|it| it.contains("a task has unwound")), "{task:?}");
    assert_eq!(nothing, None);
}

#[test]
fn resumed_panic_counts_where_it_is_resumed() {
    let resuming = |resumes: bool| {
        with_client(async move |_| {
            let error = tokio::spawn(async { panic!("of a task") }).await.unwrap_err();
            if resumes {
                panic::resume_unwind(error.into_panic());
            }
            Ok(())
        })
        .allow_task_panics()
    };
    assert_panics(resuming(true), "of a task");
    assert_passes(resuming(true).allow_crashes());
    assert_passes(resuming(false));
}

#[test]
fn task_may_catch_its_panic() {
    let catching = |resumes: bool| {
        with_client(async move |_| {
            tokio::spawn(async move {
                let payload = panic::catch_unwind(|| panic!("caught")).unwrap_err();
                if resumes {
                    yield_now().await;
                    panic::resume_unwind(payload);
                }
            });
            pending().await
        })
    };
    assert_passes(catching(false));
    assert_panics(catching(true), "caught");
}

#[test]
#[cfg(target_os = "linux")]
fn blocking_task_may_catch_its_panic() {
    let blocking = |work: fn()| {
        with_client(async move |_| {
            let _ = tokio::task::spawn_blocking(work).await;
            Ok(())
        })
    };
    assert_passes(blocking(|| drop(panic::catch_unwind(|| panic!("caught")))));
    assert_panics(blocking(|| panic!("of a blocking task")), "of a blocking task");
}

#[test]
fn local_task_counts() {
    let local = |panics: bool| {
        with_client(async move |_| {
            let run =
                async { spawn_local(async move { assert!(!panics, "of a local task") }).await };
            let _ = LocalSet::new().run_until(run).await;
            Ok(())
        })
    };
    assert_panics(local(true), "of a local task");
    assert_passes(local(false));
}

#[test]
fn caught_panic_is_not_blamed_for_a_later_one() {
    let main = async |_| {
        panic::catch_unwind(|| panic!("caught")).unwrap_err();
        panic!("fatal")
    };
    assert_panics(with_client(main), "fatal");
}

#[test]
fn client_cannot_catch_the_panic_of_an_invariant() {
    let simulation = |limit: u32| {
        let main = async |client: Client<u32>| {
            let _ = panic::catch_unwind(AssertUnwindSafe(|| client.state(|count| *count = 1)));
            let _ = tokio::spawn(async move { client.state(|count| *count = 2) }).await;
            Ok(())
        };
        with_client(main).allow_task_panics().invariant("asserts", move |count| {
            assert_ne!(*count, limit, "of an invariant");
            true
        })
    };
    assert_panics(simulation(1), "of an invariant");
    assert_panics(simulation(2), "of an invariant");
    assert_passes(simulation(3));
}

/// The client keeps the simulator busy from before the final checks until after the end of the run.
#[test]
fn busy_client_does_not_skip_the_final_checks() {
    let simulation = |holds: bool| {
        let main = async |client: Client<u32>| {
            client.state(|_| ());
            client.sleep(20 * SECOND - SECOND / 300 - client.elapsed()).await;
            while client.elapsed() < 20 * SECOND + SECOND / 1_000 {
                yield_now().await;
            }
            Ok(())
        };
        with_client(main).finally("at the end", move |_| holds)
    };
    assert_eq!(replay(simulation(false), &[]).unwrap_err().invariant(), Some("at the end"));
    assert_passes(simulation(true));
}

#[test]
#[cfg(target_os = "linux")]
fn exit_outside_a_client_fails() {
    let main = async |client: Client<u32>| client.call("exit", |_| std::process::exit(0)).await;
    let text = replay(with_client(main).process_per_seed(), &[]).unwrap_err().to_string();
    assert!(text.contains("exit status: 101") && text.contains("outside any client's"), "{text}");
}

#[test]
fn cancelled_replay_is_not_clean() {
    let scenario = Script::from_toml("cancelled", "schema = 2\nduration = '2s'").unwrap();
    let verdict = |is_cancelled: bool| {
        let give_up = Some(Arc::new(AtomicBool::new(is_cancelled)));
        Testbed::new().replay_with(&scenario, &Options { give_up, ..Options::default() }).verdict()
    };
    assert_eq!([verdict(true), verdict(false)], [Verdict::Stopped, Verdict::Clean]);
}

#[test]
fn client_that_abandons_its_task_proves_nothing() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let starting = |waits: bool| {
        let main = async move |client: Client<u32>| {
            let lease = client.handle().grant(None, 2 * SECOND).await?.id;
            tokio::spawn(async move {
                while client.handle().renew(lease).await.is_ok() {
                    sleep(SECOND).await;
                }
            });
            if waits { pending().await } else { Ok(()) }
        };
        let simulation = with_client(main).members(1).duration(12 * SECOND).seeds(0..1);
        simulation.regressions(directory.path())
    };
    let failure = starting(false).deny_all_warnings().try_run().unwrap_err();
    let text = failure.to_string();
    assert_eq!(failure.invariant(), Some("early-exit"), "{text}");
    assert!(text.contains("endings.rs") && text.contains("proves nothing"), "{text}");
    starting(false).run();
    assert_eq!(
        starting(false).deny_warnings().try_run().unwrap_err().invariant(),
        Some("early-exit")
    );
    starting(false).deny_all_warnings().leave_out(["early-exit"]).run();
    starting(true).deny_all_warnings().run();
}

#[test]
fn lease_ends_without_a_fault() {
    let run = |is_on_raft: bool, revokes: bool| {
        let directory = tempfile::tempdir().unwrap();
        let simulation = with_client(async move |client| {
            let lease = client.handle().grant(None, 2 * SECOND).await?.id;
            if revokes {
                client.handle().revoke(lease).await?;
            }
            sleep(4 * SECOND).await;
            let _ = client.handle().renew(lease).await;
            pending().await
        });
        let simulation = if is_on_raft { simulation.on_raft() } else { simulation };
        simulation
            .duration(12 * SECOND)
            .seeds(0..1)
            .deny_warnings()
            .regressions(directory.path())
            .run();
    };
    for is_on_raft in [false, true] {
        assert_prints(&["(unrenewed-lease)", "passed with warnings"], || run(is_on_raft, false));
        assert_clean(|| run(is_on_raft, true));
    }
}

/// A client whose state counts its starts. The seeds kill it, so only in the run without faults does it live for long.
fn restarting(is_long_lived: fn(&mut u32)) -> Simulation<u32> {
    let main = async move |client: Client<u32>| {
        client.state(|starts| *starts += 1);
        for _ in 0..55 {
            client.handle().grant(None, 2 * SECOND).await?;
            sleep(SECOND).await;
        }
        client.state(is_long_lived);
        pending().await
    };
    with_client(main).members(1).seeds(1..2)
}

#[test]
fn failure_without_faults_fails_the_test() {
    let violating: fn() -> _ =
        || restarting(|state| *state = 99).invariant("is young", |it| *it != 99);
    for simulation in [violating, || restarting(|_| panic!("is young no more"))] {
        let directory = tempfile::tempdir().unwrap();
        let run = |simulation: Simulation<u32>| simulation.regressions(directory.path()).try_run();
        assert_prints(&["without faults: "], || {
            let text = run(simulation()).unwrap_err().to_string();
            assert!(text.contains("is young") && text.contains("faults:   0\n"), "{text}");
            // Only the saved scenario runs now.
            run(simulation().seeds(0..0)).unwrap_err();
        });
    }
}

#[test]
fn final_condition_may_need_a_fault() {
    let directory = tempfile::tempdir().unwrap();
    let simulation = || {
        restarting(|_| ()).finally("restarts", |starts| *starts > 1).regressions(directory.path())
    };
    assert_prints(&["needs-fault", "passed with warnings"], || simulation().deny_warnings().run());
    assert_clean(|| simulation().deny_all_warnings().leave_out(["needs-fault"]).run());
    let record = ["failed\t", "\tneeds-fault\tneeds-fault\t"];
    assert_prints_with(&[("LESSOR_SIM_RESULTS", "/dev/stdout")], &record, || {
        let failure = simulation().deny_all_warnings().try_run().unwrap_err();
        assert_eq!(failure.invariant(), Some("needs-fault"), "{failure}");
    });
}
