//! `LESSOR_SIM_BREAK`, in a process of its own, because it is an environment variable.
#![expect(clippy::disallowed_methods, reason = "the test starts itself with other variables")]

use std::process::{Command, Stdio};

use lessor_sim::{Client, Simulation};

use super::SECOND;

#[inline(never)]
fn harmless_access(client: &Client<u64>) {
    client.state(|count| *count += 1);
    std::hint::black_box("harmless");
}

#[inline(never)]
fn fatal_access(client: &Client<u64>) {
    client.state(|count| *count += 100);
    std::hint::black_box("fatal");
}

#[test]
fn gdb_stops_in_the_client() {
    if std::env::var_os("LESSOR_SIM_BREAK").is_some() {
        let simulation = Simulation::new(|| 0).members(1).client("a", async |client| {
            harmless_access(&client);
            fatal_access(&client);
            harmless_access(&client);
            Ok(())
        });
        return simulation.invariant("small", |count| *count < 100).duration(3 * SECOND).run();
    }
    let Some(gdb) = crate::evidence::gdb() else { return };
    let run = |at, seeds| {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", "application::debugger::gdb_stops_in_the_client", "--nocapture"]);
        test.envs([
            ("LESSOR_SIM_BREAK", at),
            ("LESSOR_SIM_SEEDS", seeds),
            ("LESSOR_SIM_DEBUGGER", gdb),
        ]);
        let output = test.stdin(Stdio::null()).output().unwrap();
        assert!(!output.status.success(), "a run in a debugger passes no test");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for (at, frame, other) in [
        ("violation", "fatal_access", "harmless_access"),
        ("0 a: state: 1", "harmless_access", "fatal_access"),
    ] {
        let text = run(at, "0..1");
        assert!(text.contains(frame) && !text.contains(other), "{text}");
    }
    assert!(run("violation", "0..2").contains("needs a single run"));
}
