//! Runs the examples in the manual. The published crates cannot: the pages are outside their packages.
//!
//! An example that needs a cluster defines functions, and its last line passes them to a check in this file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::backend::HostTables;
use lessor::driver::Handle;
use lessor::redb::backends::InMemoryBackend;
use lessor::redb::{Database, ReadableDatabase};
use lessor::{HostCommand, LogIndex, MemberId, Ttl};
use lessor_raft::{Config, Group, GroupError, OpenError, Security, TlsError};
use test_support::certificates::{authority, issue};
use test_support::ports::free_address;

// The README's `console` blocks have attributes for `.ci/tutorial`.
#[allow(rustdoc::invalid_codeblock_attributes)]
#[doc = include_str!("../../README.md")]
mod readme {}

#[doc = include_str!("../use/locks.md")]
mod locks {}

#[doc = include_str!("../simulate/applications.md")]
mod applications {}

#[doc = include_str!("../use/embedding.md")]
mod embedding {}

#[doc = include_str!("../use/etcd-lease.md")]
mod etcd_lease {}

#[doc = include_str!("../use/host-keys.md")]
mod host_keys {}

#[doc = include_str!("../use/own-log.md")]
mod own_log {}

#[doc = include_str!("../use/bare-core.md")]
mod bare_core {}

#[doc = include_str!("../use/property-tests.md")]
mod property_tests {}

#[doc = include_str!("../use/replicated-store.md")]
mod replicated_store {}

#[doc = include_str!("../operate/cluster.md")]
mod cluster {}

/// A snapshot can be taken before the first command, and restoring one replaces the tables.
pub fn check_snapshots(mut host: impl HostTables) {
    let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
    let empty = host.save(&database.begin_read().unwrap()).unwrap();
    let write = database.begin_write().unwrap();
    let command =
        HostCommand { lease: None, items: vec!["a".into(), "b".into()], payload: vec![7] };
    host.apply(&write, LogIndex(1), &command).unwrap();
    write.commit().unwrap();
    let full = host.save(&database.begin_read().unwrap()).unwrap();
    assert_ne!(empty, full);
    for snapshot in [empty, full] {
        let write = database.begin_write().unwrap();
        host.restore(&write, &snapshot).unwrap();
        write.commit().unwrap();
        assert_eq!(host.save(&database.begin_read().unwrap()).unwrap(), snapshot);
    }
}

/// A lease survives the death of the leader.
#[tokio::main]
pub async fn check_failover(
    start: impl AsyncFn(MemberId, PathBuf, Vec<(MemberId, String)>) -> Result<Handle, OpenError>,
) {
    let directory = tempfile::tempdir().unwrap();
    let members = addresses(3);
    let mut handles = Vec::new();
    for (id, _) in &members {
        handles.push(
            start(*id, directory.path().join(id.to_string()), members.clone()).await.unwrap(),
        );
    }
    retry(|| handles[0].promote()).await;
    let lease = retry(|| handles[0].grant(None, Ttl::from_secs(86_400))).await;
    handles[0].abort();
    assert_eq!(retry(|| handles[1].renew(lease.id)).await, lease.ttl);
}

/// Member 4 takes the place of member 3, which is down.
#[tokio::main]
pub async fn check_replacement(
    join: impl AsyncFn(Config) -> Result<Handle, OpenError>,
    replace: impl AsyncFn(Group) -> Result<(), GroupError>,
) {
    let directory = tempfile::tempdir().unwrap();
    let members = addresses(4);
    let config = |id: u64, known| {
        Config::new(MemberId(id), directory.path().join(id.to_string()), members[..known].to_vec())
    };
    let (leader, group) = lessor_raft::open_with_group(config(1, 3)).await.unwrap();
    let _others = [
        lessor_raft::open(config(2, 3)).await.unwrap(),
        lessor_raft::open(config(3, 3)).await.unwrap(),
        join(config(4, 4)).await.unwrap(),
    ];
    // On a slow machine the leader may change at any time.
    let members = retry(|| async {
        leader.promote().await.map_err(drop)?;
        replace(group.clone()).await.map_err(drop)?;
        group.members().await.map_err(drop)
    })
    .await;
    let voters = members.iter().filter(|member| member.votes).map(|member| member.member.0);
    assert_eq!(voters.collect::<Vec<_>>(), [1, 2, 4]);
}

/// A member responds only to a caller with a certificate.
#[tokio::main]
pub async fn check_tls(secure: impl Fn(&mut Config, &Path) -> Result<(), TlsError>) {
    let directory = tempfile::tempdir().unwrap();
    let authority = authority("members", None);
    let member = issue(&authority, &["127.0.0.1"], |_| {});
    for (name, pem) in [
        ("authority.pem", authority.pem()),
        ("member-1.pem", member.certificate.pem()),
        ("member-1.key", member.key.serialize_pem()),
    ] {
        std::fs::write(directory.path().join(name), pem).unwrap();
    }
    let (id, address) = addresses(1).remove(0);
    let mut config = Config::new(id, directory.path().join("store"), [(id, address.clone())]);
    secure(&mut config, directory.path()).unwrap();
    let _member = lessor_raft::open(config.clone()).await.unwrap();
    lessor_raft::status(&config.security, "leases", id, &address).await.unwrap();
    lessor_raft::status(&Security::None, "leases", id, &address).await.unwrap_err();
}

/// A client takes a lock from a group of one.
#[tokio::main]
pub async fn check_remote_client(
    serve: impl Fn(&mut Config, &str),
    lock: impl AsyncFn(Vec<String>) -> Result<(), Box<dyn std::error::Error>>,
) {
    let directory = tempfile::tempdir().unwrap();
    let mut members = addresses(2);
    let (_, for_clients) = members.pop().unwrap();
    let mut config = Config::new(MemberId(1), directory.path().join("store"), members);
    serve(&mut config, &for_clients);
    let _member = lessor_raft::open(config).await.unwrap();
    retry(|| lock(vec![for_clients.clone()])).await;
}

fn addresses(members: usize) -> Vec<(MemberId, String)> {
    (1..).map(MemberId).map(|id| (id, free_address())).take(members).collect()
}

/// Repeats a call until the group has a leader.
async fn retry<T, E, F: Future<Output = Result<T, E>>>(call: impl Fn() -> F) -> T {
    for _ in 0..12_000 {
        if let Ok(value) = call().await {
            return value;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the group does not serve");
}
