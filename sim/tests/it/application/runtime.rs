//! Unmodified tokio in a simulated process.
#![expect(
    clippy::disallowed_methods,
    reason = "applications use what the simulator's own code must not"
)]

use std::time::Duration;

use lessor_sim::{Client, Simulation};
use test_support::printed::ran_with_warnings_captured;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};

use super::{SECOND, failure_of, replay};

#[test]
fn timers_are_exact() {
    let simulation = Simulation::new(Vec::new).client("a", async |client| {
        let mut tasks = JoinSet::new();
        for millis in [1, 7, 64, 999, 4_097, 15_000] {
            let client = client.clone();
            let duration = Duration::from_millis(millis);
            tasks.spawn(async move {
                let start = client.elapsed();
                timeout(duration, sleep(2 * duration + SECOND)).await.unwrap_err();
                client.state(|late| late.push(client.elapsed() - start - duration));
            });
        }
        tasks.join_all().await;
        Ok(())
    });
    // tokio rounds a deadline up to a millisecond.
    let is_exact =
        |late: &Vec<Duration>| late.len() == 6 && late.iter().all(|it| it.as_micros() < 1_100);
    replay(simulation.finally("exact", is_exact), &[]).unwrap();
}

#[test]
fn select_and_watch_are_seeded() {
    let simulation = Simulation::new(String::new).clients(["a", "b"], async |client| {
        let (sender, receiver) = watch::channel(());
        for name in '0'..='3' {
            let client = client.clone();
            let mut receiver = receiver.clone();
            tokio::spawn(async move {
                while receiver.changed().await.is_ok() {
                    client.state(|order| order.push(name));
                }
            });
        }
        loop {
            sleep(SECOND).await;
            let branch = tokio::select! { () = async {} => 'x', () = async {} => 'y' };
            client.state(|order| order.push(branch));
            sender.send(())?;
        }
    });
    let is_varied = |order: &String| ["x", "y", "01", "10"].iter().all(|it| order.contains(it));
    replay(simulation.finally("varied", is_varied), &[]).unwrap();
}

#[test]
fn wake_up_from_outside_is_immediate() {
    let simulation = Simulation::new(|| (None, None))
        .client("receiver", async |client| {
            let (sender, mut receiver) = mpsc::unbounded_channel::<Duration>();
            client.state(|state| state.0 = Some(sender));
            let task = async move {
                let sent = receiver.recv().await.unwrap();
                client.state(|state| *state = (None, Some((client.elapsed() - sent).as_micros())));
            };
            Ok(tokio::spawn(task).await?)
        })
        .client("sender", async |client| {
            sleep(SECOND).await;
            Ok(client.state(|state| state.0.as_ref().unwrap().send(client.elapsed()))?)
        });
    replay(simulation.finally("immediate", |state| matches!(state.1, Some(..10))), &[]).unwrap();
}

#[test]
fn faults_reach_all_tasks() {
    // The ticks of a task on tokio and of one on madsim. The fault lasts from 5.5 s to 13.5 s.
    for (action, expected) in [("pause", 5 + 7), ("kill", 5 + 6), ("cut-off", 19)] {
        let simulation = Simulation::new(|| [0; 2]).client("a", async |client| {
            let tick = async |client: Client<[u32; 2]>, task: usize| loop {
                if task == 0 {
                    sleep(SECOND).await;
                } else {
                    madsim::time::sleep(SECOND).await;
                }
                client.state(|ticks| ticks[task] += 1);
            };
            tokio::spawn(tick(client.clone(), 0));
            madsim::task::spawn(tick(client, 1));
            std::future::pending().await
        });
        let fault = format!("client = 'a', action = '{action}', lasts = '8s'");
        let simulation = simulation.finally(action, move |ticks| *ticks == [expected; 2]);
        replay(simulation, &[("5500ms", &fault)]).unwrap();
    }
}

#[test]
fn destructors_of_a_killed_process_have_no_effect() {
    struct CleanUp(Client<u32>);
    impl Drop for CleanUp {
        fn drop(&mut self) {
            let client = self.0.clone();
            client.state(|dropped| *dropped += 1);
            client.storage().put("clean", []);
            tokio::spawn(async move { client.state(|dropped| *dropped += 100) });
        }
    }
    let simulation = Simulation::new(|| 0).client("a", async |client| {
        assert_eq!(client.storage().get("clean"), None);
        let hold = async |_guard: CleanUp| std::future::pending::<()>().await;
        tokio::spawn(hold(CleanUp(client.clone())));
        client.handle().executor().spawn(hold(CleanUp(client.clone())));
        hold(CleanUp(client)).await;
        Ok(())
    });
    let kill = "client = 'a', action = 'kill', lasts = '1s'";
    let simulation = simulation.finally("dropped", |dropped| *dropped == 3 * 4);
    replay(simulation, &["2s", "4s", "6s", "8s"].map(|at| (at, kill))).unwrap();
}

#[test]
fn panic_in_a_task_fails() {
    let text = failure_of(async |_| {
        // Whichever of these tasks is dropped first wakes the other two.
        let [a, b, c] = [(); 3].map(|()| mpsc::channel::<()>(1));
        let [d, e, f] = [(); 3].map(|()| mpsc::channel::<()>(1));
        for (senders, mut one, mut other) in
            [((b.0, f.0), a.1, d.1), ((c.0, d.0), b.1, e.1), ((a.0, e.0), c.1, f.1)]
        {
            tokio::spawn(async move { (tokio::join!(one.recv(), other.recv()), senders) });
        }
        tokio::spawn(async { panic!("out of range") });
        interval(SECOND).tick().await;
        std::future::pending().await
    });
    assert!(text.contains("runtime.rs") && text.contains("out of range"), "{text}");
}

#[test]
fn caught_panic_is_no_failure() {
    let simulation = Simulation::new(|| ()).client("a", async |_| {
        std::panic::catch_unwind(|| panic!("caught")).unwrap_err();
        Ok(tokio::spawn(async {}).await?)
    });
    replay(simulation, &[]).unwrap();
}

#[test]
#[expect(clippy::unit_arg, reason = "each client is one expression")]
fn what_cannot_be_simulated_names_the_seam() {
    let thread = failure_of(async |_| Ok(std::thread::spawn(|| {}).join().unwrap()));
    let in_place = failure_of(async |_| Ok(tokio::task::block_in_place(|| {})));
    let runtime = failure_of(async |_| Ok(tokio::runtime::Runtime::new()?.shutdown_background()));
    let nested = failure_of(async |_| Ok(tokio::runtime::Handle::current().block_on(async {})));
    let outside = failure_of(async |client| Ok(client.call("", |_| drop(sleep(SECOND))).await));
    for (text, remedy) in [
        (thread, "Use `tokio::spawn`"),
        (in_place, "`block_in_place` cannot"),
        (runtime, "Use `tokio::spawn`"),
        (nested, "Await your async code"),
        (outside, "Move this out of `call`"),
    ] {
        assert!(text.contains(remedy), "{text}");
    }
}

#[test]
fn busy_loop_fails() {
    let simulation = Simulation::new(|| ()).client("a", async |_| {
        loop {
            tokio::task::yield_now().await;
        }
    });
    let text = replay(simulation, &[]).unwrap_err().to_string();
    assert!(text.contains("sleep in the loop"), "{text}");
}

#[test]
fn task_panic_can_be_allowed() {
    let simulation = |fails_later: bool| {
        let main = async move |client: Client<u32>| {
            while client.state(|restarts| *restarts < 3) {
                tokio::spawn(async { panic!("handled") }).await.unwrap_err();
                client.state(|restarts| *restarts += 1);
            }
            assert!(!fails_later, "unhandled");
            Ok(())
        };
        Simulation::new(|| 0).client("a", main).finally("restarts", |restarts| *restarts == 3)
    };
    assert!(replay(simulation(false), &[]).is_err());
    replay(simulation(false).allow_task_panics(), &[]).unwrap();
    let text = replay(simulation(true).allow_task_panics(), &[]).unwrap_err().to_string();
    assert!(text.lines().next().unwrap().contains("unhandled"), "{text}");
    assert!(text.contains("a task has panicked at"), "{text}");
}

#[test]
fn process_has_one_clock() {
    if ran_with_warnings_captured() {
        return;
    }
    let main = async |client: Client<Duration>| loop {
        let executor = client.handle().executor();
        let start = Instant::now();
        let own = executor.now();
        sleep(10 * SECOND).await;
        assert_eq!(start.elapsed().abs_diff(executor.now().saturating_since(own)).as_micros(), 0);
        let std = std::time::Instant::now();
        let tokio = Instant::now().into_std();
        client.state(|gap| *gap = std.max(tokio) - std.min(tokio));
    };
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(Duration::default)
        .client("a", main)
        .invariant("they agree", |gap| *gap < Duration::from_micros(10))
        .seeds(0..4)
        .regressions(directory.path())
        .run();
}

#[test]
fn report_has_spans_and_filtered_logs() {
    use tracing::Instrument as _;
    let main = async |client: Client<bool>| {
        let work = async {
            tracing::Span::current().record("attempt", 2);
            sleep(SECOND).await;
            tracing::warn!(key = "k", "traced");
            tracing::debug!("too verbose");
            log::warn!("logged");
            log::debug!("too verbose");
            log::debug!(target: "chatty", "selected");
        };
        work.instrument(tracing::warn_span!("job", id = 7, attempt = tracing::field::Empty)).await;
        client.state(|is_done| *is_done = true);
        Ok(())
    };
    let simulation = || Simulation::new(|| false).client("a", main).invariant("busy", |done| !done);
    let text = replay(simulation().log_filter("warn,chatty=debug"), &[]).unwrap_err().to_string();
    for line in [r#"job{id=7 attempt=2}: traced key="k""#, "a: logged", "a: selected"] {
        assert!(text.contains(line), "{line}: {text}");
    }
    assert!(!text.contains("too verbose"), "{text}");
    let text = replay(simulation().log_filter("a=loud"), &[]).unwrap_err().to_string();
    assert!(text.contains("\"a=loud\" is invalid"), "{text}");
}

#[test]
#[cfg(target_os = "linux")]
fn blocking_work_is_deterministic() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "content").unwrap();
    let main = async move |client: Client<usize>| loop {
        let mut tasks = JoinSet::new();
        for number in 0..4 {
            tasks.spawn_blocking(move || number);
            tasks.spawn(async move { number + 4 });
        }
        tracing::info!("{:?}", tasks.join_all().await);
        let length = tokio::fs::read(&file).await?.len();
        client.state(|read| *read = length);
        sleep(SECOND).await;
    };
    let simulation =
        Simulation::new(|| 0).clients(["a", "b"], main).finally("is read", |it| *it == 7);
    simulation.duration(9 * SECOND).seeds(0..17).regressions(directory.path().join("saved")).run();
}

#[test]
#[cfg(target_os = "linux")]
fn fork_does_not_reseed_rand() {
    let draws = |forks: bool| {
        let (sender, numbers) = std::sync::mpsc::channel();
        let main = move |client: Client<()>| {
            let sender = sender.clone();
            async move {
                sender.send(rand::random::<u64>())?;
                // A changed PATH makes std call `fork` instead of `posix_spawn`.
                let fork = || drop(std::process::Command::new("absent").env("PATH", "").status());
                client.call("fork", move |()| forks.then(fork).is_some()).await;
                (0..100).try_for_each(|_| sender.send(rand::random()))?;
                Ok(())
            }
        };
        Simulation::new(|| ()).client("a", main).leave_out(["idle-client"]).seeds(0..1).run();
        Vec::from_iter(numbers.try_iter().take(101))
    };
    let unforked = draws(false);
    assert_eq!((unforked.len(), draws(true)), (101, unforked));
}

#[test]
#[cfg(target_os = "linux")]
fn rand_0_8_is_seeded() {
    let draw = |seed| {
        let directory = tempfile::tempdir().unwrap();
        let main = async |client: Client<u64>| {
            let number = rand::random();
            tracing::info!(number);
            client.state(|state| *state = number);
            Ok(())
        };
        // raft-rs uses the same thread-local generator, before any client does.
        let simulation =
            Simulation::new(|| 0).on_raft().client("a", main).invariant("zero", |it| *it == 0);
        let failure =
            simulation.seeds(seed..seed + 1).regressions(directory.path()).try_run().unwrap_err();
        // Each failure runs twice, so an unseeded generator would be reported as nondeterminism instead.
        assert_eq!(failure.invariant(), Some("zero"), "{failure}");
    };
    (0..2).for_each(draw);
}

#[test]
fn ready_tasks_run_in_varied_order() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(Vec::new)
        .client("a", async |client| {
            loop {
                let mut tasks = JoinSet::new();
                client.state(Vec::clear);
                for number in 0..2 {
                    let client = client.clone();
                    tasks.spawn(async move {
                        tokio::task::consume_budget().await;
                        client.state(|order| order.push(number));
                    });
                }
                tasks.join_all().await;
                sleep(SECOND).await;
            }
        })
        .sometimes("in order", |order, _| *order == [0, 1])
        .sometimes("overtaken", |order, _| *order == [1, 0])
        .seeds(0..8)
        .regressions(directory.path())
        .run();
}
