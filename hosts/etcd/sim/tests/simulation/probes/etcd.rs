//! Each RPC of KV, Watch, Lease, Lock and Election at one member of three, with and without a leader.

use std::time::Duration;

use futures_util::future::join_all;
use lessor_etcd_sim::{Simulation, etcd_simulation, simulation};
use tokio::time::sleep;

use super::rpc::{self, Call, Connection, without_fields};
use super::{Probe, SECOND, Transcript, replay};

/// The other two members are paused between these seconds.
const OUTAGE: [u32; 2] = [20, 44];
/// Longer than any immediate response takes.
const MOMENT: Duration = Duration::from_millis(700);

/// The name and the call of each case. The calls run in this order. Revision 1 is the empty store.
const SEQUENCE: &[(&str, &str)] = &[
    ("LeaseGrant", "LeaseGrant ID:1 TTL:600"),
    ("LeaseGrant of a used ID", "LeaseGrant ID:1 TTL:600"),
    ("LeaseGrant below the minimum", "LeaseGrant ID:9 TTL:1"),
    ("LeaseRevoke", "LeaseRevoke ID:9"),
    ("LeaseRevoke of no lease", "LeaseRevoke ID:9"),
    ("LeaseLeases", "LeaseLeases"),
    ("LeaseKeepAlive", "LeaseKeepAlive ID:1"),
    ("LeaseKeepAlive of no lease", "LeaseKeepAlive ID:9"),
    ("LeaseTimeToLive of no lease", "LeaseTimeToLive ID:9"),
    ("Put", r#"Put key:"a" value:"1""#),
    ("Put with the previous value", r#"Put key:"a" value:"2" lease:1 prev_kv:true"#),
    ("Put with no lease", r#"Put key:"a" lease:9"#),
    ("Put without a key", r#"Put value:"1""#),
    ("Range", r#"Range key:"a" range_end:"b""#),
    ("Range of the future", r#"Range key:"a" revision:99"#),
    ("Txn", r#"Txn compare{key:"a" target:VERSION version:2} success{request_put{key:"b"}}"#),
    (
        "Txn that fails",
        r#"Txn compare{key:"a" target:VERSION version:1} failure{request_range{key:"b"}}"#,
    ),
    ("DeleteRange", r#"DeleteRange key:"b" prev_kv:true"#),
    ("Compact", "Compact revision:3"),
    ("Compact again", "Compact revision:3"),
    ("Range of a compacted revision", r#"Range key:"a" revision:2"#),
    ("Lock", r#"Lock name:"l" lease:1"#),
    ("Lock again", r#"Lock name:"l" lease:1"#),
    ("Lock again, its key", r#"Range key:"l/1""#),
    ("Lock with no lease", r#"Lock name:"l" lease:9"#),
    ("Unlock", r#"Unlock key:"l/1""#),
    ("Unlock again", r#"Unlock key:"l/1""#),
    ("Leader of no election", r#"Leader name:"e""#),
    ("Campaign", r#"Campaign name:"e" lease:1 value:"x""#),
    ("Campaign again", r#"Campaign name:"e" lease:1 value:"x""#),
    ("Campaign again, its key", r#"Leader name:"e""#),
    ("Campaign with another value", r#"Campaign name:"e" lease:1 value:"y""#),
    ("Campaign with no lease", r#"Campaign name:"e" lease:9"#),
    ("Proclaim", r#"Proclaim leader{name:"e" key:"e/1" rev:8 lease:1} value:"z""#),
    ("Proclaim of no leader", r#"Proclaim leader{name:"e" key:"e/1" rev:7 lease:1}"#),
    ("Proclaim without a leader key", "Proclaim"),
    ("Leader", r#"Leader name:"e""#),
    ("Observe", r#"Observe name:"e""#),
    ("Resign", r#"Resign leader{name:"e" key:"e/1" rev:8 lease:1}"#),
    ("Resign again", r#"Resign leader{name:"e" key:"e/1" rev:8 lease:1}"#),
];

/// These calls run concurrently, each with and without requiring a leader.
const WITHOUT_LEADER: &[(&str, &str)] = &[
    ("Range", r#"Range key:"z""#),
    ("Range, serializable", r#"Range key:"z" serializable:true"#),
    ("Put", r#"Put key:"y""#),
    ("DeleteRange", r#"DeleteRange key:"z""#),
    ("Txn", r#"Txn success{request_put{key:"y"}}"#),
    ("Txn that only reads", r#"Txn success{request_range{key:"z"}}"#),
    ("Compact", "Compact revision:4"),
    ("Watch", r#"Watch create_request{key:"z"}"#),
    ("LeaseGrant", "LeaseGrant TTL:600"),
    ("LeaseRevoke", "LeaseRevoke ID:9"),
    ("LeaseKeepAlive", "LeaseKeepAlive ID:1"),
    ("LeaseTimeToLive", "LeaseTimeToLive ID:9"),
    ("LeaseLeases", "LeaseLeases"),
    ("Lock", r#"Lock name:"m" lease:1"#),
    ("Unlock", r#"Unlock key:"z/1""#),
    ("Campaign", r#"Campaign name:"n" lease:1"#),
    ("Proclaim", r#"Proclaim leader{name:"z" key:"z/1" rev:7 lease:1}"#),
    ("Leader", r#"Leader name:"z""#),
    ("Observe", r#"Observe name:"z""#),
    ("Resign", r#"Resign leader{name:"z" key:"z/1" rev:7 lease:1}"#),
];

struct Etcd {
    probe: Probe,
    connection: Connection,
}

async fn run(probe: Probe, address: &str) {
    probe.at(4).await;
    let etcd = Etcd { connection: Connection::open(address).await, probe };
    for (case, call) in SEQUENCE {
        etcd.probe.note(case, etcd.call(call).await);
    }
    for lease in 2..=4 {
        etcd.call(&format!("LeaseGrant ID:{lease} TTL:600")).await;
    }
    etcd.watches().await;
    etcd.queue("Lock", "p").await;
    etcd.queue("Campaign", "q").await;
    etcd.outage().await;
}

impl Etcd {
    async fn call(&self, call: &str) -> String {
        self.connection.start(call).next(5 * SECOND).await
    }

    /// Starts a call, and returns once the server has had time to begin handling it.
    async fn start(&self, call: &str) -> Call {
        let call = self.connection.start(call);
        sleep(MOMENT / 2).await;
        call
    }

    async fn watches(&self) {
        let note = |case: &str, outcome| self.probe.note(&format!("Watch, {case}"), outcome);
        let mut watch = self.connection.start(r#"Watch create_request{key:"w" prev_kv:true}"#);
        note("created", watch.next(MOMENT).await);
        self.call(r#"Put key:"w" value:"1""#).await;
        note("a put, at once", watch.next(MOMENT).await);
        self.call(r#"DeleteRange key:"w""#).await;
        note("a delete, at once", watch.next(MOMENT).await);
        watch.send("progress_request{}");
        note("progress", watch.next(MOMENT).await);
        watch.send("cancel_request{watch_id:0}");
        note("cancelled", watch.next(MOMENT).await);
        for (case, revision) in [("from an old revision", 3), ("from a compacted revision", 2)] {
            watch.send(&format!(r#"create_request{{key:"a" start_revision:{revision}}}"#));
            note(case, [watch.next(MOMENT).await, watch.next(MOMENT).await].join(" "));
        }
    }

    /// Lease 1 holds the lock or the leadership, and other leases wait. The calls differ in what they write, so only
    /// some cases record revisions.
    async fn queue(&self, method: &str, name: &str) {
        let note =
            |case: &str, outcome: String| self.probe.note(&format!("{method}, {case}"), outcome);
        let call = |lease| format!(r#"{method} name:"{name}" lease:{lease}"#);
        let key = |lease| format!(r#"key:"{name}/{lease}""#);
        let read =
            async |lease| without_revisions(&self.call(&format!("Range {}", key(lease))).await);
        let delete = async |lease| self.call(&format!("DeleteRange {}", key(lease))).await;
        self.call(&call(1)).await;

        drop(self.start(&call(2)).await);
        sleep(MOMENT / 2).await;
        note("the key of a cancelled waiter", read(2).await);

        let mut first = self.start(&call(2)).await;
        let second = self.start(&call(2)).await;
        note("the key of a waiter that calls again", read(2).await);
        drop(second);
        sleep(MOMENT / 2).await;
        note("the key of two waiters after one is cancelled", read(2).await);

        let mut third = self.start(&call(3)).await;
        let released = revision(&delete(1).await);
        note("a waiter whose key is gone", without_revisions(&first.next(MOMENT).await));
        let won = third.next(MOMENT).await;
        note("a waiter that wins", without_revisions(&won));
        note("the header of that, after the release", (revision(&won) - released).to_string());
        self.call(&call(3)).await;
        note("the key of that winner after it calls again", read(3).await);
    }

    async fn outage(&self) {
        let note = |case: &str, outcome: &str| self.probe.note(case, without_revisions(outcome));
        let strict = self.connection.requiring_leader();
        let sides = [("", &self.connection), (", required", &strict)];
        let mut open = Vec::new();
        for (suffix, connection) in sides {
            for call in
                [r#"Watch create_request{key:"v"}"#, "LeaseKeepAlive ID:1", r#"Observe name:"q""#]
            {
                let mut stream = connection.start(call);
                stream.next(MOMENT).await;
                open.push((
                    format!("no leader{suffix}, an open {}", &call[..call.find(' ').unwrap()]),
                    stream,
                ));
            }
        }
        let mut waiters = [("Lock", "p"), ("Campaign", "q")].map(|(method, name)| {
            (method, name, strict.start(&format!(r#"{method} name:"{name}" lease:4"#)))
        });

        self.probe.at(OUTAGE[0] + 5).await;
        let calls =
            sides.iter().flat_map(|side| WITHOUT_LEADER.iter().map(move |call| (side, call)));
        join_all(calls.map(async |((suffix, connection), (case, call))| {
            // etcd serves reads in rounds of 7 s, and this call may have missed the first round.
            let outcome = connection.start(call).next(16 * SECOND).await;
            // The order of a listing differs.
            let outcome = if outcome.contains("leases") { "a list" } else { &outcome };
            note(&format!("no leader{suffix}, {case}"), outcome);
        }))
        .await;
        for (case, stream) in &mut open {
            note(case, &stream.next(Duration::ZERO).await);
        }

        self.probe.at(OUTAGE[1] + 10).await;
        for (method, name, waiter) in &mut waiters {
            self.call(&format!(r#"DeleteRange key:"{name}/3""#)).await;
            note(
                &format!("no leader, required, a waiting {method}, afterwards"),
                &waiter.next(MOMENT).await,
            );
        }
    }
}

fn without_revisions(text: &str) -> String {
    without_fields(text, &["revision", "rev"])
}

/// Returns the revision in a response's header, or 0 for an error.
fn revision(text: &str) -> i64 {
    let digits =
        text.split_once("revision:").map(|(_, rest)| rest.split([',', '}']).next().unwrap());
    digits.map_or(0, |digits| digits.parse().unwrap())
}

fn simulate(simulation: Simulation<()>, behaviours: &[&str]) -> Transcript {
    rpc::preload();
    let [start, end] = OUTAGE;
    let mut scenario = "schema = 3\nmembers = 3\nduration = '60s'\nforwards = true\nstore = 'application'\n[log]\nname = 'raft'\n".to_owned();
    scenario.extend(
        behaviours
            .iter()
            .map(|name| format!("[[step]]\nat = '0s'\nimitate = {{ behaviour = '{name}' }}\n")),
    );
    scenario.extend([2, 3].map(|member| {
        format!(
            "[[step]]\nat = '{start}s'\npause = {{ member = {member}, for = '{}s' }}\n",
            end - start
        )
    }));
    let transcript = Transcript::default();
    let own = transcript.clone();
    let main = async move |client| {
        run(Probe::simulated(&client, &own), "member-1:2379").await;
        Ok(())
    };
    replay(simulation.client("probe", main), &scenario);
    transcript
}

#[test]
fn imitation_agrees_with_etcd() {
    let behaviours = [
        "failover-reads",
        "leaderless-timeouts",
        "lock-errors",
        "lock-queues",
        "ping-policy",
        "stalled-leader",
    ];
    simulate(etcd_simulation(|| ()), &behaviours)
        .assert_differs_as_listed("etcd.txt", "imitation.txt");
}

#[test]
fn server_agrees_with_etcd() {
    simulate(simulation(|| ()), &[]).assert_differs_as_listed("etcd.txt", "server.txt");
}

#[tokio::test]
#[ignore = "needs a new etcd cluster; run `just consumers probes`"]
async fn real_etcd() {
    let address = std::env::var("PROBE_ADDRESS").expect("the address of one member");
    let others = std::env::var("PROBE_OTHERS").expect("the process IDs of the other two");
    let probe = Probe::real();
    let faults = async {
        for (second, signal) in OUTAGE.into_iter().zip(["-STOP", "-CONT"]) {
            probe.at(second).await;
            let status =
                std::process::Command::new("kill").arg(signal).args(others.split(' ')).status();
            assert!(status.unwrap().success());
        }
    };
    tokio::join!(faults, run(probe.clone(), &address));
    probe.transcript.assert_is_recorded("etcd.txt");
}
