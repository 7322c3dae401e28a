//! What a seed does: it founds a cluster, gives it a past, and several times disturbs it, crashes all of it, and recovers it. Each
//! episode begins and ends with a cluster that serves, so shrinking can remove any of them.

use std::sync::Arc;

use super::cluster::Cluster;
use super::disasters::id_of;
use super::remote::RemoteClient;
use super::run::Run;

/// The episodes that configure the whole run, each with its chance in percent.
const SETTINGS: [(&str, u32); 8] = [
    ("three-members", 60),
    ("five-members", 17),
    ("grown-from-one", 30),
    ("slow-network", 67),
    ("remote-client", 30),
    ("interrupted-commands", 90),
    ("interrupted-forces", 60),
    ("recoveries-wait", 40),
];

/// One or two of these follow the founding.
const PASTS: [&str; 6] =
    ["member-replaced", "member-replaced", "member-moves", "slow-names", "force", "restore"];

/// Each of these may precede a disaster, with its chance in percent.
const INCIDENTS: [(&str, u32); 7] = [
    ("defragmentations-fail", 15),
    ("member-renamed", 25),
    ("membership-mistake", 33),
    ("disk-fills", 10),
    ("io-errors", 30),
    ("offline-tools", 20),
    ("lock-is-lost", 20),
];

/// So may these, which need a majority without the affected member.
const MAJORITY_INCIDENTS: [(&str, u32); 12] = [
    ("wrong-names", 18),
    ("disk-lost-with-own-list", 10),
    ("old-majority-returns", 12),
    ("address-passes-to-namesake", 12),
    ("drill", 12),
    ("one-member-recovered", 10),
    ("disk-copies-start", 10),
    ("recovery-undone", 10),
    ("one-member-restored", 12),
    ("removed-store-reused", 12),
    ("retired-founder-starts", 5),
    ("member-replaced", 25),
];

/// All members crash, and one of these follows.
const DISASTERS: [&str; 8] = [
    "backup-during-restart",
    "damaged-restart",
    "damaged-restart",
    "damaged-restart",
    "force",
    "force",
    "restore",
    "restore",
];

pub(crate) fn plan(below: &mut dyn FnMut(u32) -> u32) -> Vec<&'static str> {
    let mut names = Vec::from_iter(SETTINGS.iter().filter(|it| below(100) < it.1).map(|it| it.0));
    let has_peers = names.contains(&"three-members") || names.contains(&"five-members");
    names.push("founding");
    names.extend((0..=below(2)).map(|_| PASTS[below(6) as usize]));
    for _ in 0..=below(2) {
        // A sole member has its files damaged instead, since it has no peer to hide a wrong recovery.
        let drawn = MAJORITY_INCIDENTS.iter().filter(|it| below(100) < it.1);
        names.extend(drawn.map(|it| if has_peers { it.0 } else { "damaged-restart" }));
        names.extend(INCIDENTS.iter().filter(|it| below(100) < it.1).map(|it| it.0));
        names.push(DISASTERS[below(8) as usize]);
    }
    names
}

pub(crate) async fn play(run: &Arc<Run>) {
    run.reseed(run.setting("founding").unwrap_or(0));
    let mut cluster = Cluster::new(run);
    if run.setting("grown-from-one").is_some() {
        Box::pin(cluster.grow()).await;
    } else {
        cluster.found().await;
    }
    Box::pin(cluster.must_back_up()).await;
    for (name, seed) in run.operator.episodes() {
        if name == "founding" || SETTINGS.iter().any(|it| it.0 == name) {
            continue;
        }
        run.note(format_args!("episode {name}"));
        run.reseed(seed);
        if DISASTERS.contains(&&*name) {
            Box::pin(disaster(&mut cluster, &name)).await;
        } else {
            Box::pin(incident(&mut cluster, &name)).await;
        }
        cluster.settle().await;
    }
}

async fn incident(cluster: &mut Cluster, name: &str) {
    let machine = &cluster.run.pick(&cluster.members);
    let is_by_rpcs = cluster.run.one_in(3);
    let id = id_of(&cluster.roster().await, machine);
    match name {
        "defragmentations-fail" => Box::pin(cluster.fail_defragmentations(machine)).await,
        "member-renamed" => Box::pin(cluster.rename_by_mistake(machine)).await,
        "disk-fills" => Box::pin(cluster.fill_disk(machine)).await,
        "io-errors" => Box::pin(cluster.fail_operations(machine)).await,
        "offline-tools" => Box::pin(cluster.run_offline_tools(machine)).await,
        "lock-is-lost" => Box::pin(cluster.lose_lock(machine)).await,
        "member-moves" => Box::pin(cluster.move_member(machine)).await,
        "slow-names" => Box::pin(cluster.restart_with_slow_names(machine)).await,
        "membership-mistake" => {
            Box::pin(cluster.make_mistake(machine, id)).await;
            Box::pin(cluster.defragment(machine)).await;
        }
        // Shrinking may have removed the peers.
        _ if cluster.members.len() == 1 && MAJORITY_INCIDENTS.iter().any(|it| it.0 == name) => {}
        "address-passes-to-namesake" => Box::pin(cluster.pass_address_to_namesake(machine)).await,
        "wrong-names" => Box::pin(cluster.restart_with_wrong_names()).await,
        "disk-lost-with-own-list" => Box::pin(cluster.lose_disk_with_own_list(machine)).await,
        "old-majority-returns" => Box::pin(cluster.return_old_majority(machine)).await,
        "drill" => Box::pin(cluster.drill(machine)).await,
        "one-member-recovered" => Box::pin(cluster.recover_one_by_mistake(machine)).await,
        "disk-copies-start" => Box::pin(cluster.start_disk_copies()).await,
        "recovery-undone" => Box::pin(cluster.undo_recovery(machine)).await,
        "one-member-restored" => Box::pin(cluster.restore_at_one_by_mistake()).await,
        "removed-store-reused" => Box::pin(cluster.reuse_removed_store()).await,
        "retired-founder-starts" => Box::pin(cluster.start_retired_founder(machine)).await,
        // After a replacement the member's ID no longer follows from its name.
        "member-replaced" if is_by_rpcs => Box::pin(cluster.replace_by_rpcs(machine, id)).await,
        "member-replaced" => {
            cluster.crash(machine).await;
            Box::pin(cluster.replace(machine, id)).await;
        }
        _ => panic!("no episode is named {name:?}; {} lists them", file!()),
    }
}

async fn disaster(cluster: &mut Cluster, name: &str) {
    let machine = &cluster.run.pick(&cluster.members);
    let roster = &cluster.roster().await;
    let client = match cluster.run.setting("remote-client") {
        Some(_) => Some(Box::pin(RemoteClient::connect(cluster)).await),
        None => None,
    };
    Box::pin(cluster.crash_all()).await;
    match name {
        "backup-during-restart" => Box::pin(cluster.back_up_during_restart(machine)).await,
        "damaged-restart" => Box::pin(cluster.restart_damaged(roster)).await,
        "force" => Box::pin(cluster.force(machine)).await,
        _ => Box::pin(cluster.restore_any(machine)).await,
    }
    if let Some(client) = client {
        cluster.settle().await;
        Box::pin(client.must_resume(&cluster.run)).await;
    }
}
