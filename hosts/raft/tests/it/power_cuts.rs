//! Cuts the power of a member's real files, at each disk operation of its creation, writes, compaction and recovery.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::driver::Handle;
use lessor::{Item, LeaseId, LogIndex, MemberId, Ttl};
use lessor_raft::Config;
use lessor_test::Directory;

/// The acknowledged claims.
#[derive(Clone, Default)]
struct Claims {
    holders: BTreeMap<Item, LeaseId>,
    token: LogIndex,
}

/// A machine, and what its power cuts have lost.
struct Machine {
    directory: Directory,
    cuts: Vec<String>,
}

impl Machine {
    fn new() -> Self {
        Self { directory: Directory::new().unwrap(), cuts: Vec::new() }
    }

    fn store(&self) -> PathBuf {
        self.directory.path().join("leases.redb")
    }

    /// Opens the member, checks the claims, adds some, and stops. Returns whether the power has lasted.
    async fn live(&mut self, claims: &mut Claims, writes: usize) -> bool {
        let leases = open(&self.store())
            .await
            .unwrap_or_else(|error| panic!("{error}, after {:#?}", self.cuts));
        for (item, holder) in &claims.holders {
            let found = leases.lease_of(item.clone()).await.unwrap();
            assert_eq!(found, Some(*holder), "after {:#?}", self.cuts);
        }
        for number in 0..writes {
            let id = leases.grant(None, Ttl::from_secs(3_600)).await.unwrap().id;
            let item = Item::new(format!("{id}/{}", "x".repeat(700 * number)));
            let token = leases.claim(id, [item.clone()]).await.unwrap();
            if self.directory.is_running() {
                assert!(
                    token > claims.token,
                    "{token} follows {}, after {:#?}",
                    claims.token,
                    self.cuts
                );
                claims.holders.insert(item, id);
                claims.token = token;
            }
        }
        leases.stop().await.unwrap();
        self.directory.is_running()
    }

    fn cut_and_restart(&mut self, seed: u64) {
        self.directory.cut_power(seed);
        let moment = self.directory.interrupted();
        let losses = self.directory.restart().unwrap();
        self.cuts
            .push(format!("the cut with seed {seed} before {moment:?}, which lost {losses:?}"));
    }
}

async fn open(store: &Path) -> Result<Handle, Box<dyn std::error::Error>> {
    let mut config = Config::new(MemberId(1), store, [(MemberId(1), "127.0.0.1:0".to_owned())]);
    config.tick = Duration::from_millis(2);
    config.max_log_bytes = 4 << 10;
    config.leases =
        config.leases.with_lock_ttl(Duration::ZERO).with_request_timeout(Duration::from_secs(600));
    let leases = lessor_raft::open(config).await?;
    leases.promote().await?;
    Ok(leases)
}

/// The first seed loses all that is not synced, and the other a part.
fn seeds(operation: u32) -> [u64; 2] {
    [0, 2 + u64::from(operation)]
}

#[tokio::test]
#[ignore = "it takes minutes; `just release stores` runs it"]
async fn creation_writes_and_compaction() {
    let mut operation = 0;
    let mut journal_writes = 0;
    loop {
        let mut has_lasted = true;
        for seed in seeds(operation) {
            let mut machine = Machine::new();
            let mut claims = Claims::default();
            machine.directory.cut_power_after(operation, seed);
            has_lasted &= machine.live(&mut claims, 6).await;
            let is_journal =
                machine.directory.interrupted().is_some_and(|it| it.contains(".journal"));
            journal_writes = if is_journal { journal_writes + 1 } else { 0 };
            machine.cut_and_restart(seed);
            // The second cut hits the recovery from the first.
            machine.directory.cut_power_after(operation % 23, seed);
            machine.live(&mut claims, 1).await;
            machine.cut_and_restart(seed);
            machine.live(&mut claims, 1).await;
        }
        if has_lasted {
            return assert!(operation > 1_050, "a whole life has only {operation} disk operations");
        }
        // The journal is created by 1,024 writes of zeros, of which the first and the last few are enough.
        operation += if journal_writes == 24 && operation < 1_000 { 1_000 } else { 1 };
    }
}

#[tokio::test]
async fn restore_is_whole_or_can_be_repeated() {
    let mut source = Machine::new();
    let mut claims = Claims::default();
    source.live(&mut claims, 3).await;
    let restore =
        |to: &Machine| lessor_raft::restore(source.store(), to.store(), LogIndex(0), |store| store);
    for operation in 0.. {
        let mut has_lasted = true;
        for seed in seeds(operation) {
            let mut machine = Machine::new();
            machine.directory.cut_power_after(operation, seed);
            restore(&machine).unwrap();
            let is_acknowledged = machine.directory.is_running();
            has_lasted &= is_acknowledged;
            machine.cut_and_restart(seed);
            if !is_acknowledged && !machine.store().exists() {
                restore(&machine).unwrap();
            }
            machine.live(&mut claims.clone(), 1).await;
        }
        if has_lasted {
            return assert!(operation > 5, "a restore has only {operation} disk operations");
        }
    }
}
