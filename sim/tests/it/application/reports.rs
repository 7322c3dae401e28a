//! What a failed simulation shows, and when it fails.

use lessor::concurrency::{Mutex, Session};
use lessor::driver::WatchEvent;
use lessor_sim::Simulation;
use test_support::printed::{assert_prints_with, ran_with_warnings_captured};
use tokio::time::sleep;

use super::{SECOND, replay};

#[test]
fn deadlock_is_shown_as_its_cycle() {
    let simulation = Simulation::new(|| 0).clients(["a", "b", "c"], async |client| {
        let session = Session::new(client.handle(), 5 * SECOND).await?;
        let (first, second) = match client.name() {
            "a" => ("x", "y"),
            "b" => ("y", "x"),
            _ => ("z", "x"),
        };
        let _first = Mutex::new(&session, first)?.lock().await?;
        sleep(3 * SECOND).await;
        let _second = Mutex::new(&session, second)?.lock().await?;
        client.state(|done| *done += 1);
        Ok(())
    });
    let text =
        replay(simulation.finally("all finish", |done| *done == 3), &[]).unwrap_err().to_string();
    let cycle = text.lines().find_map(|line| line.strip_prefix("deadlock: ")).expect(&text);
    let mut waits: Vec<_> = cycle.split("; ").collect();
    waits.sort_unstable();
    assert_eq!(waits, ["a waits for y, which b holds", "b waits for x, which a holds"]);
    assert!(text.contains("\nwaiting: c waits for x, which a holds"), "{text}");
}

#[test]
fn failure_shows_attaches_resynchronisations_and_state() {
    let simulation = Simulation::new(Vec::new).client("a", async |client| {
        let leases = client.handle();
        let session = Session::new(leases, 60 * SECOND).await?;
        drop(Mutex::new(&session, "x")?.lock().await?);
        leases.attach(session.lease(), ["service/web"]).await?;
        let mut watch = leases.watch_prefix("service/").await?;
        loop {
            if let WatchEvent::Holders(all) = watch.recv().await? {
                client.state(|lists| lists.push((all.len(), client.elapsed().as_secs())));
            }
        }
    });
    let simulation = simulation.invariant("one list", |lists| lists.len() < 2);
    let failure = replay(simulation, &[("5s", "action = 'disconnect', lasts = '3s'")]).unwrap_err();
    let text = failure.to_string();
    let page = std::fs::read_to_string(failure.timeline().unwrap()).unwrap();
    for part in [
        "a: releases x",
        "a: attach",
        "a: its watch of service/ misses events",
        "a: state: [(1, 0), (1, 8)]",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(page.contains("<html"));
}

#[test]
fn failure_shows_fault_and_expiry() {
    let simulation = Simulation::new(|| false).client("a", async |client| {
        let _session = Session::new(client.handle(), 3 * SECOND).await?;
        sleep(15 * SECOND).await;
        client.state(|is_done| *is_done = true);
        Ok(())
    });
    let simulation = simulation.invariant("never done", |is_done| !is_done);
    let failure = replay(simulation, &[("5s", "action = 'pause', lasts = '7s'")]).unwrap_err();
    let text = failure.to_string();
    assert!(text.contains("a: paused") && text.contains("expired: "), "{text}");
    assert!(text.matches("renewed").count() <= 1, "{text}");
}

#[test]
fn conditions_see_paused_and_dead_clients() {
    let simulation = Simulation::new(|| ())
        .client("a", async |_| std::future::pending().await)
        .client("observer", async |client| {
            loop {
                sleep(SECOND).await;
                client.state(|()| ());
            }
        })
        .invariant_with("status", |(), run| {
            let second = run.elapsed().as_secs();
            let expected = ((3..5).contains(&second), (8..12).contains(&second));
            (run.is_paused("a"), run.is_dead("a")) == expected
                && run.is_running("a") == (expected == (false, false))
        });
    let faults = [
        ("3s", "client = 'a', action = 'pause', lasts = '2s'"),
        ("8s", "client = 'a', action = 'kill', lasts = '4s'"),
    ];
    replay(simulation, &faults).unwrap();
}

#[test]
fn situation_must_be_reached() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let simulation = || {
        Simulation::new(|| 0)
            .client("a", async |client| {
                client.state(|starts| *starts += 1);
                std::future::pending().await
            })
            .duration(6 * SECOND)
            .seeds(0..20)
            .threads(1)
            .regressions(directory.path())
    };
    simulation().sometimes("restarts", |starts, _| *starts > 1).run();
    let failure = simulation().sometimes("never", |starts, _| *starts > 99).try_run().unwrap_err();
    assert_eq!(failure.invariant(), Some("never"), "{failure}");
}

#[test]
fn replayed_seed_may_miss_a_situation() {
    let warning = r#"warning: none of the seeds 3..4 reaches the situation "never""#;
    for (seeds, printed, missed) in [("3..4", &[warning][..], None), ("3..5", &[], Some("never"))] {
        assert_prints_with(&[("LESSOR_SIM_SEEDS", seeds)], printed, || {
            let simulation = Simulation::new(|| ()).client("a", async |client| {
                client.state(|_| ());
                Ok(())
            });
            let failure =
                simulation.duration(6 * SECOND).sometimes("never", |_, _| false).try_run().err();
            assert_eq!(failure.as_ref().map(|it| it.invariant().unwrap()), missed);
        });
    }
}

#[test]
fn most_seeds_start_clients_after_an_election() {
    use std::sync::atomic::{AtomicU32, Ordering};
    static EARLY: AtomicU32 = AtomicU32::new(0);
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(|| ())
        .client("a", async |client| {
            EARLY.fetch_add(
                client.handle().grant(None, SECOND).await.is_err().into(),
                Ordering::Relaxed,
            );
            Ok(())
        })
        .duration(9 * SECOND)
        .seeds(0..40)
        .regressions(directory.path())
        .run();
    assert!((1..20).contains(&EARLY.load(Ordering::Relaxed)), "{EARLY:?}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "this runs outside the simulation")]
fn warning_shows_although_the_harness_captures_the_output() {
    if std::env::var_os("CHILD").is_some() {
        return Simulation::new(|| ()).client("idle", async |_| Ok(())).seeds(0..1).run();
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env("CHILD", "1")
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && errors.contains("never sends a request"), "{errors}");
}
