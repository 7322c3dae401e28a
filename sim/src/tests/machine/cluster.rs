//! A member of `lessor-raft` on real files and a loopback socket, and the tools that work on its store.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;

use lessor::backend::BackendError;
use lessor::driver::{Granted, Handle};
use lessor::{LogIndex, MemberId};
use lessor_raft::{Admin, Config, MemberState, OpenError, Remedy, Security};

use super::{Done, Failure, LONG, ensure};

/// Backs up a member, restores it, and takes its store out of the cluster. Does nothing without
/// loopback sockets.
pub(super) async fn run_member(directory: &Path) -> Done {
    let [store, backup, restored] =
        ["member", "backup", "restored"].map(|name| directory.join(name));
    let Some((leases, address)) = open_on_free_port(&store).await? else { return Ok(()) };
    let admin = Admin::new(&Security::None, "leases", ID, &address);
    admin.promote().await?;
    let lease = leases.grant(None, LONG).await?;
    let status = lessor_raft::status(&Security::None, "leases", ID, &address).await?;
    let is_leading = (status.leader, status.state) == (Some(ID), MemberState::Voter);
    ensure(is_leading && status.committed >= lease.index, "a sole member has a wrong status")?;
    ensure(admin.backup(&backup).await? >= lease.index, "a backup lacks an acknowledged grant")?;
    ensure(admin.backup(&backup).await.is_err(), "a backup replaces a file")?;
    let in_use = config(ID, &directory.join("other"), &address);
    needs(in_use, Remedy::Restart, "an address that is in use").await?;
    admin.demote().await?;
    leases.stop().await?;

    let other = MemberId(2);
    needs(config(other, &store, ANY_PORT), Remedy::Reconfigure, "another member's store").await?;
    let unlisted = Config::new(other, &store, [(ID, address)]);
    needs(unlisted, Remedy::Reconfigure, "a list without the member").await?;
    let alone = lessor::open(&store, lessor::Config::default()).await.err();
    let is_refused = alone.is_some_and(|error| {
        matches!(error, lessor::driver::DriverError::Backend(BackendError::OfGroup { .. }))
    });
    ensure(is_refused, "a member's store opens outside of its group")?;

    let min_index = LogIndex(1_000);
    let plain = |store| store;
    let index = lessor_raft::restore(&backup, &restored, min_index, plain)?;
    ensure(index == min_index, "a restore does not advance the index")?;
    let again = lessor_raft::restore(&backup, &restored, min_index, plain);
    ensure(again.is_err(), "a restore replaces a file")?;
    fs::write(&backup, "not a store")?;
    let corrupt = lessor_raft::restore(&backup, directory.join("none"), min_index, plain);
    ensure(corrupt.is_err() && !directory.join("none").exists(), "a corrupt backup is restored")?;

    let before = fs::metadata(&store)?.len();
    lessor_raft::leave_group(&store, plain)?;
    lessor_raft::compact(&store)?;
    ensure(fs::metadata(&store)?.len() <= before, "compaction grows a store")?;
    ensure(lessor_raft::compact(directory.join("none")).is_err(), "a missing store is compacted")?;
    has_lease(&store, lease).await?;
    has_lease(&restored, lease).await
}

/// Opens a member on a free port, and returns its handle and address. Returns `None` without loopback sockets.
async fn open_on_free_port(store: &Path) -> Result<Option<(Handle, String)>, Failure> {
    for _ in 0..10 {
        let Ok(address) = TcpListener::bind(ANY_PORT).and_then(|free| free.local_addr()) else {
            return Ok(None);
        };
        match lessor_raft::open(config(ID, store, &address.to_string())).await {
            // Another process took the port first.
            Err(OpenError::Listen { .. }) => {}
            opened => return Ok(Some((opened?, address.to_string()))),
        }
    }
    Err("a member cannot listen on a free port".into())
}

fn config(member: MemberId, store: &Path, address: &str) -> Config {
    let mut config = Config::new(member, store, [(member, address.to_owned())]);
    config.tick = Duration::from_millis(10);
    config
}

async fn needs(config: Config, remedy: Remedy, mistake: &str) -> Done {
    let named = lessor_raft::open(config).await.err().map(|error| error.remedy());
    ensure(named == Some(remedy), &format!("{mistake} has the remedy {named:?}, not {remedy:?}"))
}

async fn has_lease(store: &Path, lease: Granted) -> Done {
    let config = lessor::Config::default().with_lock_ttl(Duration::ZERO);
    let leases = lessor::open(store, config).await?;
    ensure(leases.lookup(lease.id).await?.is_some(), "a lease is lost on the way out of a group")?;
    Ok(leases.stop().await?)
}

const ID: MemberId = MemberId(1);
const ANY_PORT: &str = "127.0.0.1:0";
