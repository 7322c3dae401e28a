//! Which faults a test's seeds inject, and how the test steers the search.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use lessor::concurrency::Session;
use lessor_sim::Simulation;
use test_support::printed::ran_with_warnings_captured;
use tokio::time::sleep;

use super::SECOND;

#[test]
fn faults_outlast_a_long_ttl() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let simulation = |ttl: u32| {
        Simulation::new(|| false)
            .client("a", async move |client| {
                Session::new(client.handle(), ttl * SECOND).await?.lost().await;
                client.state(|is_lost| *is_lost = true);
                Ok(())
            })
            .sometimes("the session is lost", |is_lost, _| *is_lost)
            .members(1)
            .seeds(0..8)
            .regressions(directory.path())
    };
    simulation(60).run();
    simulation(30).duration(60 * SECOND).seeds(0..30).run();
    simulation(60).duration(60 * SECOND).try_run().unwrap_err();
}

#[test]
fn stops_get_their_turn() {
    let stops = Arc::new(AtomicU32::new(0));
    let counted = stops.clone();
    let directory = tempfile::tempdir().unwrap();
    Simulation::new(|| ())
        .client("a", async move |client| {
            let stopped = client.stop_requested();
            let _session = Session::new(client.handle(), 5 * SECOND).await?;
            stopped.await;
            counted.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
        .members(1)
        .seeds(1..16)
        .regressions(directory.path())
        .run();
    assert!(stops.load(Ordering::Relaxed) >= 4, "{stops:?}");
}

/// The state is how often the client has started, and whether it has overslept.
fn fragile(directory: &tempfile::TempDir) -> Simulation<(u32, bool)> {
    Simulation::new(|| (0, false))
        .client("a", async |client| {
            client.state(|(starts, _)| *starts += 1);
            loop {
                let before = client.elapsed();
                sleep(SECOND).await;
                client.state(|(_, is_late)| *is_late = client.elapsed() > before + 2 * SECOND);
            }
        })
        .invariant("starts once", |(starts, _)| *starts < 2)
        .invariant("is on time", |(_, is_late)| !is_late)
        .members(1)
        .duration(15 * SECOND)
        .seeds(0..12)
        .regressions(directory.path())
}

#[test]
fn search_can_keep_going() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    assert!(fragile(&directory).try_run().unwrap_err().others().is_empty());
    let failure = fragile(&directory).keep_going().try_run().unwrap_err();
    let mut names =
        Vec::from_iter(failure.others().iter().chain([&failure]).filter_map(|it| it.invariant()));
    names.sort_unstable();
    assert_eq!(names, ["is on time", "starts once"], "{failure}");
}

#[test]
fn kinds_can_be_left_out() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let text = fragile(&directory).leave_out(["client-kill"]).try_run().unwrap_err().to_string();
    assert!(text.contains("is on time") && text.contains("kinds:    client-pause\n"), "{text}");
    fragile(&directory).leave_out(["client-kill", "client-pause", "crash", "kill", "stop"]).run();
    let text = fragile(&directory).leave_out(["kills"]).try_run().unwrap_err().to_string();
    assert!(text.contains("does not know \"kills\"") && text.contains("client-kill"), "{text}");
}
