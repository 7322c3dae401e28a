//! What the members of a growing cluster dial, if their configured lists name IDs outside the group, as after a force.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lessor::MemberId;
use lessor::backend::MemoryBackend;
use lessor::driver::{Driver, Handle, TokioRuntime};
use redb::Database;
use redb::backends::InMemoryBackend;
use tokio::time::sleep;

use super::network::Network;
use crate::{Group, RaftLog, Settings};

const TICK: Duration = Duration::from_millis(100);
const MEMBERS: [u64; 4] = [1, 2, 3, 4];
/// One of these IDs goes down after each change. Each member has its own address for it, which tells who dials.
const OUTSIDERS: [u64; 4] = [11, 12, 13, 14];

fn address(id: u64, dialler: u64) -> String {
    if MEMBERS.contains(&id) { format!("member-{id}") } else { format!("{id}-for-{dialler}") }
}

/// Member 1 starts as a group of one, and the others wait to be added.
async fn start(network: &Network, id: u64) -> (Handle, Group) {
    let others = MEMBERS.into_iter().chain(OUTSIDERS).filter(|other| *other != id);
    let addresses = Vec::from_iter(others.map(|other| (other, address(other, id))));
    let addresses = Vec::from_iter(addresses.iter().map(|(id, address)| (*id, address.as_str())));
    let transport = network.start(id, &address(id, id), &addresses).await;
    let member = MemberId(id);
    let founders = Vec::from_iter((id == 1).then_some(member));
    let settings = Settings { member, founders, group: 1, election_ticks: 5, keep: 100, seed: id };
    let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
    let log =
        RaftLog::open(TokioRuntime::new(), transport, Arc::new(database), settings, TICK).unwrap();
    let group = log.group();
    let config = lessor::Config::default();
    let (handle, driver) =
        Driver::open(&config, TokioRuntime::new(), MemoryBackend::default(), log).await.unwrap();
    tokio::spawn(driver.run());
    (handle, group)
}

#[tokio::test(start_paused = true)]
async fn every_member_stops_dialling_an_outsider_that_goes_down() {
    let network = Network::default();
    let mut outsiders = BTreeMap::new();
    let mut members = Vec::new();
    for member in MEMBERS {
        for id in OUTSIDERS {
            outsiders.insert((id, member), network.start(id, &address(id, member), &[]).await);
        }
        members.push(start(&network, member).await);
    }
    sleep(20 * TICK).await;
    let (_, leader) = &members[0];
    let changes = [(2, &[1, 2][..]), (3, &[1, 2, 3]), (2, &[1, 3]), (4, &[1, 3, 4])];
    for ((changed, group), id) in changes.into_iter().zip(OUTSIDERS) {
        if group.contains(&changed) {
            leader.add(MemberId(changed)).await.unwrap();
        } else {
            leader.remove(MemberId(changed)).await.unwrap();
        }
        // A member tells its transport every ten election timeouts. The first time, the outsider is still up.
        sleep(60 * TICK).await;
        outsiders.retain(|(outsider, _), _| *outsider != id);
        sleep(120 * TICK).await;
        for member in MEMBERS.into_iter().filter(|it| group.contains(it) || *it == 4) {
            let address = address(id, member);
            let before = network.connections_to(&address);
            let _back = network.start(id, &address, &[]).await;
            sleep(30 * TICK).await;
            let dials = network.connections_to(&address) > before;
            // A joiner finds its group only by dialling.
            assert_eq!(dials, !group.contains(&member), "member {member} beside {group:?}");
        }
    }
}
