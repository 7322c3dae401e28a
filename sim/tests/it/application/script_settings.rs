//! A script replaces only the drawn faults: the test's other settings, and its program's pace, still apply.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use lessor::concurrency::Session;
use lessor_sim::scenario::Script;
use lessor_sim::{Failure, Simulation};
use test_support::printed::{assert_prints, ran_with_warnings_captured};

use super::SECOND;

const OLD: &str = "schema = 8\nmembers = 3\nduration = '16s'\n";

fn script(text: &str) -> Script {
    Script::from_toml("x", text).unwrap()
}

fn outage(keys: &str) -> Script {
    script(&format!("schema = 9\nstep = [{{ kill = {{ member = 'all'{keys} }} }}]"))
}

/// The state is the time of the last write.
fn writer(directory: &Path) -> Simulation<Duration> {
    Simulation::new(Duration::default)
        .client("writer", async |client| {
            loop {
                client.handle().grant(None, 3 * SECOND).await?;
                client.state(|last| *last = client.elapsed());
                client.sleep(SECOND).await;
            }
        })
        .seeds(0..1)
        .regressions(directory)
}

/// The state says whether the client has lost its session, which it opens after `delay`.
fn holder(directory: &Path, delay: Duration, ttl: Duration) -> Simulation<bool> {
    Simulation::new(|| false)
        .client("holder", async move |client| {
            client.sleep(delay).await;
            let session = Session::new(client.handle(), ttl).await?;
            client.state(|_| ());
            session.lost().await;
            client.state(|is_lost| *is_lost = true);
            pending().await
        })
        .invariant("kept", |is_lost| !is_lost)
        .seeds(0..1)
        .regressions(directory)
}

fn saved(failure: &Failure) -> String {
    std::fs::read_to_string(failure.scenario().unwrap_or_else(|| panic!("{failure}"))).unwrap()
}

#[test]
fn run_lasts_the_duration_of_the_file_and_the_overtime() {
    for ending in ["ending.at = '15s'", "ending.at = '3s'", ""] {
        let directory = tempfile::tempdir().unwrap();
        let test = |overtime, seeds| {
            writer(directory.path())
                .script(script(&format!("{OLD}{ending}")))
                .finally_with("lasts 20 s", |_, run| run.elapsed().as_secs() == 20)
                .overtime(overtime * SECOND)
                .seeds(seeds)
                .try_run()
        };
        assert!(saved(&test(0, 0..1).unwrap_err()).contains("duration = \"16s\""), "{ending}");
        test(4, 0..0).unwrap_err();
        test(5, 0..1).unwrap();
    }
}

#[test]
fn saved_failure_of_drawn_faults_gets_the_overtime_too() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("a.toml"),
        "schema = 8\nduration = '6s'\nending.at = '4s'",
    )
    .unwrap();
    let test = || {
        writer(directory.path())
            .finally_with("lasts 8 s", |_, run| run.elapsed().as_secs() == 8)
            .overtime(3 * SECOND)
            .seeds(0..0)
    };
    test().run();
    test().script(script(OLD)).run();
}

#[test]
fn faults_end_with_the_last_step() {
    let kill = |length| format!("step = [{{ at = '3s', kill = {{ member = 2{length} }} }}]\n");
    for (body, seconds) in [
        (kill(", for = '4s'"), 7),
        (kill(", for = '1h'"), 3),
        (kill(""), 3),
        (kill(", for = '4s'") + "ending.at = '9s'", 9),
        (kill(", for = '4s'") + "ending.at = '16s'", 7),
    ] {
        let directory = tempfile::tempdir().unwrap();
        writer(directory.path())
            .script(script(&format!("{OLD}{body}")))
            .finally_with("progress", |last, run| *last > run.faults_end())
            .finally_with("the end", move |_, run| run.faults_end() == seconds * SECOND)
            .run();
    }
}

#[test]
fn short_form_waits_for_the_program() {
    for (delay, ttl, keys, passes) in [
        (18, 3, ", for = '4s'", false),
        (0, 40, "", false),
        (0, 200, "", false),
        (18, 40, ", for = '4s'", true),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let test = holder(directory.path(), delay * SECOND, ttl * SECOND).script(outage(keys));
        let result = test.try_run();
        let violated = result.as_ref().err().map(Failure::invariant);
        assert_eq!(violated, (!passes).then_some(Some("kept")), "{delay}, {ttl}: {result:?}");
    }
}

/// A second client, whose lease has a short TTL.
fn beside_a_short_ttl(test: Simulation<bool>) -> Simulation<bool> {
    test.client("other", async |client| {
        client.handle().grant(None, 3 * SECOND).await?;
        pending().await
    })
}

#[test]
fn short_form_waits_for_the_longest_ttl() {
    let directory = tempfile::tempdir().unwrap();
    let test = beside_a_short_ttl(holder(directory.path(), Duration::ZERO, 200 * SECOND));
    assert_eq!(test.script(outage("")).try_run().unwrap_err().invariant(), Some("kept"));
}

#[test]
fn ttl_that_outlasts_the_run_is_noted() {
    let directory = tempfile::tempdir().unwrap();
    let test = || {
        beside_a_short_ttl(holder(directory.path(), Duration::ZERO, 720 * SECOND))
            .script(outage(""))
    };
    assert_prints(&["note: the program's TTL of 720s can outlast the run"], || test().run());
    assert_prints(&["1 seed\n  assumed: ", "\"kept\" was missed"], || {
        test().duration(800 * SECOND).try_run().unwrap_err();
    });
}

#[test]
fn short_form_has_the_settings_of_the_test() {
    for (text, keys) in [
        ("schema = 9", ["members = 2", "min_ttl = \"7s\"", "duration = \"40s\""]),
        (
            "schema = 9\nmembers = 1\nconfig.min_ttl = '5s'\nduration = '9s'",
            ["members = 1", "min_ttl = \"5s\"", "duration = \"9s\""],
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let test = writer(directory.path())
            .members(2)
            .config(lessor::Config::default().with_min_ttl(7 * SECOND))
            .duration(40 * SECOND)
            .script(script(text));
        let saved = saved(&test.finally("fails", |_| false).try_run().unwrap_err());
        assert!(keys.iter().all(|key| saved.contains(key)), "{saved}");
    }
}

#[test]
fn invariants_are_counted_by_part_of_a_range() {
    let directory = tempfile::tempdir().unwrap();
    let texts = [
        "invariant \"kept\" was missed in ",
        "1s to 6.8s: missed in 0 of ",
        "24.2s to 30s: missed in ",
        "invariant \"ends\" was met in ",
        "another failure had ended the run",
    ];
    assert_prints(&texts, || {
        let test = holder(directory.path(), Duration::ZERO, 15 * SECOND).finally("ends", |_| true);
        test.script(outage(", for = '1s..30s'")).seeds(0..8).try_run().unwrap_err();
    });
}

#[test]
fn saved_seed_of_another_question_is_skipped() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let test = |text: &str, seeds| {
        holder(directory.path(), Duration::ZERO, 15 * SECOND)
            .script(script(text))
            .seeds(seeds)
            .try_run()
    };
    let wide = "schema = 10\nstep = [{ kill = { member = 'all', for = '16s..30s' } }]";
    let narrow = wide.replace("16s..30s", "1s..2s");
    let failure = test(wide, 0..1).unwrap_err();
    test(&narrow, 0..1).unwrap();
    test(&format!("# The same question.\n{}", wide.replace(" = ", "=")), 0..0).unwrap_err();
    // Release 0.1.9 did not record the question.
    let unmarked = saved(&failure).replace("# Script: ", "# ");
    std::fs::write(failure.scenario().unwrap(), unmarked).unwrap();
    test(&narrow, 0..1).unwrap_err();
}

#[test]
fn leave_out_spares_the_steps_of_a_script() {
    let directory = tempfile::tempdir().unwrap();
    let test = || holder(directory.path(), Duration::ZERO, 3 * SECOND).leave_out(["kill"]);
    for seeds in [0..1, 0..0] {
        test().script(outage("")).seeds(seeds).try_run().unwrap_err();
    }
}

/// The steps change their order from seed to seed, and the restart never takes effect.
#[test]
fn process_per_seed_counts_each_step() {
    let directory = tempfile::tempdir().unwrap();
    let steps = "step = [{ at = '3s', restart = { member = 3 } }, { at = '1s..5s', kill = { member = 2 } }]";
    let test = writer(directory.path()).process_per_seed().seeds(0..6);
    let failure = test.script(script(&format!("{OLD}{steps}"))).try_run().unwrap_err();
    assert!(failure.to_string().contains("member = 3 } counted in 0 of 6"), "{failure}");
}
