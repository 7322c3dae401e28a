//! The command line, against a cluster whose members run in this process.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use lessor::driver::{Handle, Runtime as _, TokioRuntime};
use lessor::{LeaseId, MemberId};
use lessor_raft::{Config, Remedy, member_id};
use serde_json::Value;
use tempfile::TempDir;
use test_support::ports::free_address;
use test_support::timing::{assert_timely, eventually};
use tokio::process::Command;

struct Site {
    directory: TempDir,
    members: Vec<(MemberId, String)>,
}

impl Site {
    /// Creates a site with a free address for each member.
    fn new(members: usize) -> Self {
        let addresses = std::iter::repeat_with(free_address).take(members);
        Self {
            directory: tempfile::tempdir().unwrap(),
            members: (1..).map(MemberId).zip(addresses).collect(),
        }
    }

    /// Opens a member on the store `ID.redb`. It joins unless it is among the first `founders`.
    async fn open(&self, id: u64, founders: u64) -> Handle {
        let members =
            self.members.iter().filter(|(member, _)| member.0 <= founders.max(id)).cloned();
        let mut config =
            Config::new(MemberId(id), self.directory.path().join(format!("{id}.redb")), members);
        config.joins = id > founders;
        config.leases.lock_ttl = Some(Duration::ZERO);
        lessor_raft::open(config).await.unwrap()
    }

    /// Runs the program, in which `ALL` stands for the members. Returns all that it prints.
    async fn run(&self, line: &str, exit_code: i32) -> String {
        let (code, text) = self.try_run(line).await;
        assert_eq!(code, Some(exit_code), "{line}: {text}");
        text
    }

    /// Runs a command that an election or a timeout can fail, and retries it if the machine was overloaded.
    async fn run_timely(&self, line: &str) -> String {
        eventually(line, async || {
            let (code, text) = self.try_run(line).await;
            assert_timely(code == Some(0), format_args!("{line}: {text}"));
            (code == Some(0)).then_some(text)
        })
        .await
    }

    async fn try_run(&self, line: &str) -> (Option<i32>, String) {
        let all: Vec<_> =
            self.members.iter().map(|(id, address)| format!("{id}={address}")).collect();
        let mut program = Command::new(env!("CARGO_BIN_EXE_lessor-raft"));
        program.current_dir(&self.directory).args(line.replace("ALL", &all.join(" ")).split(' '));
        let output = program.output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code(), text)
    }

    /// Runs a block of the manual on a member's store.
    async fn run_block(&self, block: &str, id: u64) {
        let programs = Path::new(env!("CARGO_BIN_EXE_lessor-raft")).parent().unwrap();
        let script = format!("PATH=$0:$PATH STORE={id}.redb\n{block}");
        let mut shell = Command::new("sh");
        shell.current_dir(&self.directory).args(["-euc", &script]).arg(programs);
        let output = shell.output().await.unwrap();
        assert!(output.status.success(), "{block}: {output:?}");
    }

    /// Waits for a status that meets a condition.
    async fn await_status(&self, exit_code: i32, holds: impl Fn(&Value) -> bool) {
        eventually("a status", async || {
            let (code, text) = self.try_run("status --json ALL").await;
            (code == Some(exit_code) && holds(&serde_json::from_str(&text).unwrap())).then_some(())
        })
        .await;
    }
}

async fn grant(handle: &Handle) -> LeaseId {
    let day = Duration::from_secs(86_400);
    eventually("a grant", async || handle.grant(None, day).await.ok()).await.id
}

#[tokio::test(flavor = "multi_thread")]
async fn status_with_unreachable_member() {
    let site = Site::new(3);
    let handles = [site.open(1, 3).await, site.open(2, 3).await, site.open(3, 3).await];
    grant(&handles[0]).await;
    eventually("a leader and two followers", async || {
        let (code, table) = site.try_run("status ALL").await;
        let roles = (table.matches("leader").count(), table.matches("follower").count());
        (code == Some(0) && roles == (1, 2)).then_some(())
    })
    .await;

    handles[2].stop().await.unwrap();
    site.await_status(1, |json| {
        json["members"][2]["error"].is_string() && json["members"][0]["status"]["member"] == 1
    })
    .await;
    assert!(
        site.run("status 10.0.0.1:7400", 2)
            .await
            .contains("write the member's name or ID, `=` and its address")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_leader() {
    let site = Site::new(2);
    assert!(site.run("member add 2 ALL", 1).await.contains("no member responds"));
    let first = site.open(1, 1).await;
    let lease = grant(&first).await;
    assert!(site.run("member remove 1 ALL", 1).await.contains("no voter can take over"));
    assert!(site.run("member add 2 --timeout 1 ALL", 1).await.contains("timed out"));
    site.run("transfer --to 2 ALL", 1).await;
    site.run("transfer --to 9 ALL", 2).await;

    let second = site.open(2, 1).await;
    site.run_timely("member add 2 ALL").await;
    for (command, leader) in
        [("transfer --to 2 ALL", 2), ("transfer ALL", 1), ("member remove 1 ALL", 2)]
    {
        site.run_timely(command).await;
        let status: Value =
            serde_json::from_str(&site.run_timely("status --json ALL").await).unwrap();
        assert_timely(status["leader"] == leader, format_args!("{command}: {status:#}"));
    }
    assert!(site.run("member remove 9 ALL", 2).await.contains("knows no member"));
    assert!(site.run_timely("member remove 1 ALL").await.contains("was removed already"));
    assert!(site.run("member add 1 ALL", 1).await.contains("cannot be reused"));
    first.stop().await.unwrap();
    eventually("a renew", async || second.renew(lease).await.ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacement_keeps_member_name() {
    let mut site = Site::new(2);
    let [a, b] = [0, 1].map(|at| site.members[at].1.clone());
    let named = format!("a=http://{a},b=http://{b}");
    site.members[0].0 = member_id("a");
    let open = async |member: MemberId, address: &str, joins| {
        // The replacement is given a wrong ID for its peer.
        let peer = if lessor_raft::is_replacement_id(member) {
            (MemberId(9), a.clone())
        } else {
            site.members[0].clone()
        };
        let members = [peer, (member, address.to_owned())];
        let path = site.directory.path().join(member.to_string());
        let mut config = Config::new(member, path, BTreeMap::from(members));
        config.joins = joins;
        lessor_raft::open_with_group(config).await.unwrap()
    };
    let (first, group) = open(member_id("a"), &a, false).await;
    grant(&first).await;
    let (second, _) = open(member_id("b"), &b, true).await;
    site.run_timely(&format!("member add b {named}")).await;
    assert!(site.run(&format!("member remove typo {named}"), 2).await.contains("knows no member"));
    let hexadecimal = format!("{:x}", member_id("b").0);
    for member in [&hexadecimal, &hexadecimal, "b"] {
        site.run_timely(&format!("member remove {member} {named}")).await;
    }
    second.stop().await.unwrap();

    let replacement = group.roster().await.unwrap().replacement_id(&b);
    eventually("a free port", async || TcpListener::bind(&b).ok()).await;
    let (third, _) = open(replacement, &b, true).await;
    let added = site.run_timely(&format!("member add b {named}")).await;
    assert!(added.starts_with(&format!("member {replacement} votes\n")), "{added}");
    eventually("its address", async || group.roster().await.ok()?.at(&b).cloned()).await;
    let status = site.run_timely(&format!("status --json {named}")).await;
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status["members"][0]["member"], member_id("a").0);
    for id in [&status["members"][1]["member"], &status["members"][1]["status"]["member"]] {
        assert_eq!(*id, replacement.to_string());
    }
    let rounded = format!("{:.0}", replacement.0 as f64 + 1024.0);
    assert!(
        site.run(&format!("member remove {rounded} {named}"), 2).await.contains("knows no member")
    );
    assert!(site.run(&format!("member remove b a={a}"), 2).await.contains("add b=ADDRESS"));
    for member in ["b", "b", &replacement.to_string()] {
        site.run_timely(&format!("member remove {member} {named}")).await;
    }
    assert_eq!(group.roster().await.unwrap().members.len(), 1);
    third.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn fencing_tokens_increase_across_restores() {
    let site = Site::new(2);
    let path = |name| site.directory.path().join(name);
    let mut leases = site.open(1, 1).await;
    let lease = grant(&leases).await;
    leases.claim(lease, ["lock"]).await.unwrap();
    // The backup is taken under load.
    let load = async {
        loop {
            grant(&leases).await;
        }
    };
    tokio::select! {
        biased;
        _ = site.run_timely("backup copy ALL") => {}
        () = load => {}
    }
    let backup = fs::read(path("copy")).unwrap();
    assert!(site.run("backup copy ALL", 2).await.contains("exists"));
    assert!(site.run("restore copy 1.redb", 2).await.contains("exists"));

    for _ in 0..2 {
        for _ in 0..20 {
            grant(&leases).await;
        }
        let before = leases.claim(lease, ["lock"]).await.unwrap();
        leases.stop().await.unwrap();
        fs::remove_file(path("1.redb")).unwrap();
        assert!(site.run("restore copy 1.redb", 0).await.contains("the first start waits"));
        leases = site.open(1, 1).await;
        grant(&leases).await;
        assert_eq!(leases.lease_of("lock").await, Ok(Some(lease)));
        let after = leases.claim(lease, ["lock"]).await.unwrap();
        println!("token {before}, then {after}");
        assert!(after > before);
    }
    let _second = site.open(2, 1).await;
    site.run_timely("member add 2 ALL").await;

    assert_eq!(fs::read(path("copy")).unwrap(), backup);
    site.run("restore copy new --min-index 18446744073709551615", 2).await;
    for bad in [&backup[..backup.len() / 2], b"", b"not a store"] {
        fs::write(path("copy"), bad).unwrap();
        assert!(site.run("restore copy new", 2).await.contains("copy: not an intact lease store"));
    }
    assert_eq!(
        fs::read_dir(&site.directory).unwrap().count(),
        5,
        "a failed restore leaves only the copy, and two stores with their journals"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn compact_stopped_store() {
    let site = Site::new(1);
    site.run("compact 1.redb", 2).await;
    let leases = site.open(1, 1).await;
    let kept = grant(&leases).await;
    let revoked = grant(&leases).await;
    // The hole that these keys leave must be large enough for the pages of the key after them.
    for part in 0..8 {
        let keys = || (0..500).map(|key| format!("{part}/{key:01000}"));
        eventually("an attach", async || leases.attach(revoked, keys()).await.ok()).await;
    }
    leases.attach(kept, ["k".repeat(300_000)]).await.unwrap();
    let is_gone = async || leases.revoke(revoked).await.err()?.refusal();
    assert_eq!(eventually("a revoke", is_gone).await, lessor::Error::LeaseNotFound);
    assert!(site.run("compact 1.redb", 2).await.contains("open elsewhere"));
    leases.stop().await.unwrap();

    let bytes = || site.directory.path().join("1.redb").metadata().unwrap().len();
    let before = bytes();
    site.run("compact 1.redb", 0).await;
    assert!(bytes() < before, "{} of {before}", bytes());
    let leases = site.open(1, 1).await;
    grant(&leases).await;
    leases.renew(kept).await.unwrap();
}

/// Copies of the files of an idle member are what its crash would leave.
#[tokio::test(flavor = "multi_thread")]
async fn crashed_store() {
    let site = Site::new(1);
    let path = |name: &str| site.directory.path().join(name);
    let leases = site.open(1, 1).await;
    let id = grant(&leases).await;
    for (from, to) in [("1.redb", "crashed"), ("1.redb.journal", "journal")] {
        fs::copy(path(from), path(to)).unwrap();
    }
    leases.stop().await.unwrap();
    assert!(!path("1.redb.journal").exists());

    for line in ["restore crashed new", "leave crashed"] {
        assert!(site.run(line, 2).await.contains("crashed.journal, which is missing"), "{line}");
    }
    fs::copy(path("crashed"), path("1.redb")).unwrap();
    let config = Config::new(MemberId(1), path("1.redb"), site.members.clone());
    assert_eq!(lessor_raft::open(config).await.unwrap_err().remedy(), Remedy::Replace);

    for line in ["compact 1.redb", "leave 1.redb", "restore crashed 1.redb"] {
        fs::copy(path("crashed"), path("1.redb")).unwrap();
        for journal in ["1.redb.journal", "crashed.journal"] {
            fs::copy(path("journal"), path(journal)).unwrap();
        }
        if line.starts_with("restore") {
            fs::remove_file(path("1.redb")).unwrap();
        }
        let is_recovery = !line.starts_with("compact");
        assert_eq!(site.run(line, 0).await.contains("waits"), is_recovery, "{line}");
        let leases = site.open(1, 1).await;
        grant(&leases).await;
        assert!(leases.lookup(id).await.unwrap().is_some(), "{line}");
        let refusal = leases.renew(id).await.err().map(|error| error.refusal());
        assert_eq!(refusal, is_recovery.then_some(Some(lessor::Error::LeaseNotFound)), "{line}");
        leases.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_advances_the_index() {
    let site = Site::new(1);
    for (line, advances) in [("leave --min-index 0 1.redb", false), ("leave 1.redb", true)] {
        let leases = site.open(1, 1).await;
        grant(&leases).await;
        leases.stop().await.unwrap();
        site.run(line, 0).await;
        let store = site.directory.path().join("1.redb");
        let unchanged = lessor::LogIndex(0);
        let index = lessor_raft::salvage(store, unchanged, |store| store).unwrap().index;
        assert_eq!(index.0 > 1 << 50, advances, "{line}: {index}");
    }
}

/// A store is recovered on a host whose clock is fast, and then on one with the right time.
#[tokio::test(flavor = "multi_thread")]
async fn recovery_after_a_fast_clock() {
    for (seconds_ahead, is_refused) in [(30, false), (86_400, true)] {
        let site = Site::new(1);
        let path = |name| site.directory.path().join(name);
        let token = async || {
            let leases = site.open(1, 1).await;
            let lease = grant(&leases).await;
            let token = leases.claim(lease, [lease.to_string()]).await.unwrap();
            leases.stop().await.unwrap();
            token
        };
        token().await;
        let now = TokioRuntime::new().unix_micros().unwrap();
        site.run(&format!("leave 1.redb --min-index {}", now + seconds_ahead * 1_000_000), 0).await;
        token().await;
        fs::copy(path("1.redb"), path("copy")).unwrap();
        token().await;
        let lost = token().await;
        fs::remove_file(path("1.redb")).unwrap();

        let mut restore = "restore copy 1.redb".to_owned();
        if is_refused {
            let before = site.run("status --store copy", 0).await;
            site.run("leave copy", 2).await;
            assert_eq!(site.run("status --store copy", 0).await, before);
            let refusal = site.run(&restore, 2).await;
            assert!(refusal.contains("clock") && refusal.contains("--min-index"), "{refusal}");
            let suggested = refusal.split_once("such as ").unwrap().1.split(' ').next().unwrap();
            restore += &format!(" --min-index {suggested}");
        }
        site.run(&restore, 0).await;
        assert!(token().await > lost);
    }
}

/// The step `recovery` of hosts/etcd/consumers runs the page's other sections.
#[tokio::test(flavor = "multi_thread")]
async fn recovery_page() {
    let mut sections = include_str!("../../../../docs/operate/recovery.md").split("\n## ");
    let section = sections.find(|it| it.starts_with("A group in your own program")).unwrap();
    let blocks = Vec::from_iter(section.split("```").filter_map(|it| it.strip_prefix("sh\n")));
    let [restore, leave, salvage] = blocks[..] else { panic!("run each of {blocks:?}") };
    let site = Site::new(2);
    let remove = |name: &str| fs::remove_file(site.directory.path().join(name)).unwrap();
    let open = async |founders| [site.open(1, founders).await, site.open(2, founders).await];
    let members = open(2).await;
    let id = grant(&members[0]).await;
    let check_and_stop = async |members: &[Handle]| {
        for leases in members {
            assert!(eventually("a read", async || leases.lookup(id).await.ok()).await.is_some());
        }
        for leases in members {
            leases.stop().await.unwrap();
        }
    };
    site.run_timely("backup backup.redb ALL").await;
    check_and_stop(&members).await;

    for member in [1, 2] {
        remove(&format!("{member}.redb"));
        site.run_block(restore, member).await;
    }
    check_and_stop(&open(2).await).await;

    remove("2.redb");
    site.run_block(leave, 1).await;
    let members = open(1).await;
    site.run_timely("member add 2 ALL").await;
    // The columns have grown to the 16 digits of the new indexes.
    let table = site.run_timely("status ALL").await;
    let width = |word| table.lines().find(|line| line.contains(word)).expect(&table).len();
    assert_eq!(width("last-index"), width("leader"), "{table}");
    // Once the lock is free, the store is as after a crash.
    members[0].abort();
    members[1].stop().await.unwrap();
    eventually("the lock", async || (site.try_run("compact 1.redb").await.0? == 0).then_some(()))
        .await;

    remove("1.redb.journal");
    assert!(site.run("leave 1.redb", 2).await.contains("leave --salvage"));
    site.run_block(salvage, 1).await;
    check_and_stop(&[site.open(1, 1).await]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn status_shows_the_end_of_the_log() {
    let site = Site::new(3);
    let handles = [site.open(1, 3).await, site.open(2, 3).await, site.open(3, 3).await];
    grant(&handles[2]).await;
    handles[2].stop().await.unwrap();
    for _ in 0..100 {
        grant(&handles[0]).await;
    }
    handles.iter().for_each(Handle::abort);
    let last_index = async |id| {
        let line = format!("status --json --store {id}.redb");
        let read = async || serde_json::from_str::<Value>(&site.try_run(&line).await.1).ok();
        eventually("the lock", read).await["last_index"].as_u64().unwrap()
    };
    let longest = last_index(1).await;
    assert!(longest >= last_index(3).await + 100);
    assert!(site.run("status --store 1.redb", 0).await.contains(&format!("last-index {longest}")));
    let _survivor = site.open(1, 3).await;
    site.await_status(1, |json| json["members"][0]["status"]["last_index"] == longest).await;
    assert!(site.run("status --store missing", 2).await.contains("no such file"));
    site.run("status", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn add_emptied_voter() {
    let site = Site::new(3);
    let handles = [site.open(1, 3).await, site.open(2, 3).await, site.open(3, 3).await];
    grant(&handles[2]).await;
    site.run_timely("member add 3 ALL").await;
    handles[2].stop().await.unwrap();
    fs::remove_file(site.directory.path().join("3.redb")).unwrap();
    let _emptied = site.open(3, 2).await;
    let (code, text) = site.try_run("member add 3 ALL").await;
    assert_timely(code == Some(1) && text.contains("member remove"), text);
}

#[tokio::test(flavor = "multi_thread")]
async fn namesake_is_not_administered() {
    let mut site = Site::new(3);
    let handles = [site.open(2, 3).await, site.open(3, 3).await, site.open(1, 3).await];
    grant(&handles[0]).await;
    handles[2].stop().await.unwrap();
    let other = Site::new(1);
    let namesake = other.open(1, 1).await;
    grant(&namesake).await;
    site.members[0] = other.members[0].clone();
    site.await_status(1, |json| {
        json["members"][0]["error"] == "a member of another group responds here"
    })
    .await;
    assert!(site.run_timely("member remove 1 ALL").await.contains("is removed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_the_wait() {
    let site = Site::new(2);
    let says = async |text: &str| {
        let shown = async || site.try_run("status ALL").await.1.contains(text).then_some(());
        eventually(text, shown).await;
    };
    let first = site.open(1, 2).await;
    says(&format!("member 1 is waiting for the founders 2={},", site.members[1].1)).await;
    let second = site.open(2, 2).await;
    grant(&first).await;
    assert!(!site.run_timely("status ALL").await.contains("waiting"));
    for member in [second, first] {
        member.stop().await.unwrap();
    }

    site.run("leave 1.redb", 0).await;
    let path = site.directory.path().join("1.redb");
    let mut config = Config::new(MemberId(1), path, site.members[..1].to_vec());
    config.leases.lock_ttl = Some(Duration::from_secs(3_600));
    let _forced = lessor_raft::open(config).await.unwrap();
    says("member 1 is waiting until the holders of lost locks have given up: 3").await;
}
