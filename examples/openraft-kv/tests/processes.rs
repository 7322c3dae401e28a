//! The service as three real processes on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

/// Returns an address whose port is below the ephemeral range. Clients use the numbers 1 to 3, and Raft 4 to 6.
fn address(number: u32) -> String {
    format!("127.0.0.1:{}", 24_000 + std::process::id() % 1_000 * 8 + number)
}

fn start(directory: &Path, id: u32) -> Option<Process> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_openraft-kv"));
    command.arg(id.to_string()).arg(directory.join(id.to_string())).arg(address(id));
    Some(Process(command.args([4, 5, 6].map(address)).spawn().unwrap()))
}

fn call_at(id: u32, request: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address(id)).ok()?;
    writeln!(stream, "{request}").ok()?;
    BufReader::new(stream).lines().next()?.ok()
}

/// Sends the request to each member in turn until a response begins with `start`. Returns the member and the rest of
/// the response.
#[track_caller]
fn expect(request: &str, start: &str) -> (u32, String) {
    let mut last = None;
    for id in (1..=3).cycle().take(6_000) {
        last = call_at(id, request);
        if let Some(rest) = last.as_ref().and_then(|it| it.strip_prefix(start)) {
            return (id, rest.trim().to_owned());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("{request}: the last response is {last:?}");
}

#[test]
fn leases_survive_failover_and_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut members = [1, 2, 3].map(|id| start(directory.path(), id));
    let [(_, winner), (leader, loser)] = [(); 2].map(|()| expect("grant 3600", "ok"));
    expect(&format!("put owner first {winner}"), "ok");
    expect(&format!("create owner second {loser}"), "error exists");
    let token: u64 = expect(&format!("lock job {loser}"), "ok").1.parse().unwrap();
    assert!(call_at(leader, &format!("lock job {winner}")).unwrap().starts_with("error"));

    // This member misses so many entries that it needs a snapshot.
    members[leader as usize - 1] = None;
    (0..300).for_each(|number| drop(expect(&format!("put count {number}"), "ok")));
    members[leader as usize - 1] = start(directory.path(), leader);
    // Revoking the loser's lease must not delete the winner's key.
    let (second, _) = expect(&format!("revoke {loser}"), "ok");
    // Now a quorum needs the restarted member.
    members[second as usize - 1] = None;
    expect("put count done", "ok");
    assert_eq!(expect("get owner", "ok").1, "first");
    assert!(expect(&format!("lock job {winner}"), "ok").1.parse::<u64>().unwrap() > token);

    expect(&format!("revoke {winner}"), "ok");
    expect("get owner", "error not found");
    let (_, short) = expect("grant 10", "ok");
    expect(&format!("create owner third {short}"), "ok");
    expect("get owner", "error not found");
}
