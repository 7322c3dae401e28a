//! A scenario file on a user's program.

use std::future::pending;
use std::path::Path;
use std::sync::Arc;

use lessor::concurrency::{Mutex, Session};
use lessor_sim::scenario::Script;
use lessor_sim::{Client, ClientError, Simulation};
use test_support::printed::{assert_prints_with, ran_with_warnings_captured};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::SECOND;
use crate::roles::replay;

const HEAD: &str = "schema = 8\nmembers = 3\nduration = '12s'\ntimes_from = 'first-primary'\n";
const TAKEOVER: &str = "step = [{ at = '3s..5s', client = { action = 'kill', lasts = '1h' } }]\n\
    expect = [{ at = '12s', lock = 'x', holder = 'b' }]";

fn script(body: &str) -> Script {
    Script::from_toml("takeover", &format!("{HEAD}{body}")).unwrap()
}

fn standby(directory: &Path, campaigns: bool) -> Simulation<()> {
    let main = async move |client: Client<()>| {
        let session = Session::new(client.handle(), 3 * SECOND).await?;
        if client.name() == "b" {
            client.sleep(if campaigns { SECOND } else { 999 * SECOND }).await;
        }
        let _guard = Mutex::new(&session, "x")?.lock().await?;
        pending().await
    };
    Simulation::new(|| ()).clients(["a", "b"], main).seeds(0..3).regressions(directory)
}

#[test]
fn idle_standby_fails_and_is_replayed() {
    let directory = tempfile::tempdir().unwrap();
    let test = |campaigns| standby(directory.path(), campaigns).on_raft().script(script(TAKEOVER));
    for seeds in [0..3, 0..0] {
        let text = test(false).seeds(seeds).try_run().unwrap_err().to_string();
        assert!(text.contains("expected b alone to hold x, but no client holds x"), "{text}");
    }
    test(true).run();
}

#[test]
fn vacuous_file_fails() {
    if ran_with_warnings_captured() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let idle = "step = [{ at = '3s', client = { action = 'partition', lasts = '1h' } }]";
    assert_prints_with(&[("LESSOR_SIM_SEEDS", "2..3")], &["counted in 0 of 1"], || {
        standby(directory.path(), true).script(script(idle)).run();
    });
    let failure = standby(directory.path(), true).script(script(idle)).try_run().unwrap_err();
    assert!(failure.to_string().contains("counted in 0 of 3"), "{failure}");
    let question = format!("{idle}\nexpect = [{{ at = '4s', primary = 'any' }}]");
    for (body, passes) in [(&*question, false), (idle, true), (TAKEOVER, true)] {
        std::fs::write(directory.path().join("a.toml"), format!("{HEAD}{body}")).unwrap();
        assert_eq!(standby(directory.path(), true).seeds(0..0).try_run().is_ok(), passes);
    }
}

/// The example in the guide of 0.1.8.
#[test]
fn released_guide_passes() {
    let text = r#"
        schema = 8
        members = 3
        duration = "16s"
        step = [{ at = "5s..10s", client = { action = "kill", lasts = "1h" } }]
        expect = [{ at = "16s", lock = "job", holder = "any" }]
    "#;
    Simulation::new(|| ())
        .clients(["a", "b"], async |client| {
            let session = Session::new(client.handle(), lessor::Ttl::from_secs(5)).await?;
            let guard = Mutex::new(&session, "job")?.lock().await?;
            Err(guard.lost().await.into())
        })
        .script(Script::from_toml("kill-the-holder", text).unwrap())
        .seeds(0..20)
        .run();
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Kind {
    Herd,
    Recipe(&'static str),
    /// An application that only uses the cluster, or one that also uses all else that a fault can hit.
    Application {
        uses_all: bool,
    },
}

#[test]
fn client_fault_changes_its_client_or_is_reported() {
    let actions = [
        "pause",
        "kill",
        "cut-off",
        "delay",
        "overtake",
        "stall",
        "disconnect",
        "quota",
        "half-open",
        "stop",
        "partition",
        "fail-calls",
        "lose-responses",
        "hang-calls",
        "clock-forward",
        "clock-back",
    ];
    // Each kind is hit by so many of the first actions.
    for (kind, hits) in [
        (Kind::Herd, 0),
        (Kind::Recipe("modelled"), 8),
        (Kind::Recipe("raft"), 9),
        (Kind::Application { uses_all: false }, 8),
        (Kind::Application { uses_all: true }, 16),
    ] {
        let (_, undisturbed) = run(kind, "");
        assert!(!undisturbed.is_empty());
        for (number, action) in actions.iter().enumerate() {
            let step = format!(
                "{{ at = '2.5s', client = {{ client = 'app-1', action = '{action}', lasts = '6s' }} }}"
            );
            let (has_effect, behaviour) = run(kind, &step);
            assert_eq!(
                [has_effect, behaviour != undisturbed],
                [number < hits; 2],
                "{action} on {kind:?}: {behaviour:#?}, not {undisturbed:#?}"
            );
        }
    }
}

/// Returns whether the step is said to take effect, and what the client did in which second.
fn run(kind: Kind, step: &str) -> (bool, Vec<String>) {
    let (body, word) = match kind {
        Kind::Application { uses_all } => return run_application(uses_all, step),
        Kind::Herd => (
            format!("herd = [{{ leases = 1, ttl = '5s', renew_every = '1s' }}]\nstep = [{step}]"),
            "renewed",
        ),
        Kind::Recipe(log) => {
            let work = "{ at = '0s', recipe = { op = 'lock', ttl = '1m' } }, { at = '3s', recipe = { op = 'lock' } }";
            (format!("log.name = '{log}'\nstep = [{work}, {step}]"), "acquires")
        }
    };
    let report = replay(&format!("{HEAD}{body}"), 0);
    let lines = report.trace.lines().iter().filter(|line| line.words.contains(word));
    let has_effect = report.faults.get("client").is_some_and(|it| it.effective == 1);
    (has_effect, lines.map(|line| line.at.as_secs().to_string()).collect())
}

fn run_application(uses_all: bool, step: &str) -> (bool, Vec<String>) {
    let directory = tempfile::tempdir().unwrap();
    let last = Arc::new(std::sync::Mutex::new(Vec::new()));
    let shown = last.clone();
    let result = Simulation::new(Vec::<String>::new)
        .client("app-1", async move |client| {
            tokio::select! {
                biased;
                () = async { client.stop_requested().await }, if uses_all => Ok(()),
                result = work(&client, uses_all) => result,
            }
        })
        .client("echo", async |client| {
            let mut stream = client.listen(7)?.accept().await?;
            loop {
                let byte = stream.read_u8().await?;
                stream.write_u8(byte).await?;
            }
        })
        .finally("records", move |state| {
            shown.lock().unwrap().clone_from(state);
            true
        })
        .script(script(&format!("step = [{step}]")))
        .leave_out(["idle-client"])
        .duration(6 * SECOND)
        .seeds(0..1)
        .regressions(directory.path())
        .try_run();
    assert!(
        result.as_ref().err().is_none_or(|it| it.to_string().contains("why not: ")),
        "{result:?}"
    );
    (result.is_ok(), last.lock().unwrap().clone())
}

async fn work(client: &Client<Vec<String>>, uses_all: bool) -> Result<(), ClientError> {
    client.sleep(SECOND).await;
    let mut stream = client.connect("echo", 7).await?;
    for _ in 0..3 {
        client.handle().grant(None, 60 * SECOND).await?;
        let mut done = client.elapsed().as_secs().to_string();
        if uses_all {
            stream.write_u8(1).await?;
            stream.read_u8().await?;
            timeout(SECOND / 4, client.try_call("call", |_| ())).await??;
            done +=
                &format!(" {:.0?}", client.system_time().duration_since(std::time::UNIX_EPOCH)?);
        }
        client.state(|state| state.push(done));
        client.sleep(SECOND).await;
    }
    pending().await
}

#[test]
fn fault_after_the_program_is_vacuous() {
    let directory = tempfile::tempdir().unwrap();
    let kill = "step = [{ at = '6s', kill = { member = 'leader', for = '1s' } }]";
    let test = |seconds: u32| {
        let main = async move |client: Client<()>| {
            let session = Session::new(client.handle(), 9 * SECOND).await?;
            client.sleep(seconds * SECOND).await;
            drop(session);
            Ok(())
        };
        let simulation = Simulation::new(|| ()).clients(["a"], main).seeds(0..2);
        simulation.regressions(directory.path()).script(script(kill)).try_run()
    };
    let failure = test(2).unwrap_err().to_string();
    assert!(failure.starts_with("vacuous") && failure.contains("was live"), "{failure}");
    test(8).unwrap();
}
