//! How soon a member reaches a peer after a restart, a move or a partition.

use std::time::Duration;

use lessor::MemberId;
use tokio::time::sleep;

use super::network::{Network, reaches};
use crate::Transport as _;

#[tokio::test(start_paused = true)]
async fn a_dead_address_delays_the_next_by_its_head_start() {
    let network = Network::default();
    network.black_hole("old");
    let mut moved = network.start(2, "new", &[]).await;
    let mut restarted = network.start(1, "a", &[(2, "old")]).await;
    restarted.set_address(MemberId(2), "new".to_owned());
    assert!(reaches(&mut restarted, (2, &mut moved), 150).await);
}

#[tokio::test(start_paused = true)]
async fn an_address_learned_during_a_dial_joins_it() {
    let network = Network::default();
    network.black_hole("old");
    let mut restarted = network.start(1, "a", &[(2, "old")]).await;
    sleep(Duration::from_millis(10)).await;
    let mut moved = network.start(2, "new", &[(1, "a")]).await;
    assert!(reaches(&mut restarted, (2, &mut moved), 650).await);
}

#[tokio::test(start_paused = true)]
async fn another_member_at_an_old_address_does_not_win() {
    let network = Network::default();
    let _other = network.start(3, "old", &[]).await;
    let mut moved = network.start(2, "new", &[]).await;
    let mut restarted = network.start(1, "a", &[(2, "old")]).await;
    restarted.set_address(MemberId(2), "new".to_owned());
    assert!(reaches(&mut restarted, (2, &mut moved), 50).await);
}

#[tokio::test(start_paused = true)]
async fn a_responsive_configured_address_is_the_only_one_dialled() {
    let network = Network::default();
    let mut tunnelled = network.start(2, "tunnel", &[]).await;
    let _direct = network.start(2, "direct", &[]).await;
    let mut member = network.start(1, "a", &[(2, "tunnel")]).await;
    member.set_address(MemberId(2), "direct".to_owned());
    assert!(reaches(&mut member, (2, &mut tunnelled), 50).await);
    sleep(Duration::from_secs(10)).await;
    assert_eq!((network.connections_to("tunnel"), network.connections_to("direct")), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_reached_soon_after_a_partition_of_any_length() {
    for partition in (0..8_000).step_by(50).chain([600_000]) {
        let network = Network::default();
        let mut peer = network.start(2, "b", &[]).await;
        let mut member = network.start(1, "a", &[(2, "b")]).await;
        sleep(Duration::from_millis(10)).await;
        network.black_hole("b");
        network.sever();
        sleep(Duration::from_millis(partition)).await;
        network.heal();
        let limit = 1_500_u64.saturating_sub(partition).max(600) + 50;
        assert!(reaches(&mut member, (2, &mut peer), limit).await, "after {partition} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_half_open_connection_to_a_moved_peer_is_replaced() {
    let network = Network::default();
    let peer = network.start(2, "old", &[]).await;
    let mut member = network.start(1, "a", &[(2, "old")]).await;
    sleep(Duration::from_millis(10)).await;
    network.black_hole("old");
    network.sever();
    drop(peer);
    let mut peer = network.start(2, "new", &[(1, "a")]).await;
    assert!(reaches(&mut member, (2, &mut peer), 1_650).await);
    sleep(Duration::from_millis(10)).await;
    assert_eq!(member.poll_unreachable(), Some(MemberId(2)), "entries may have been lost");
}

#[tokio::test(start_paused = true)]
async fn a_slow_connection_is_kept() {
    let network = Network::default();
    let _peer = network.start(2, "b", &[]).await;
    let mut member = network.start(1, "a", &[(2, "b")]).await;
    sleep(Duration::from_millis(10)).await;
    network.delay(Duration::from_millis(900));
    sleep(Duration::from_secs(20)).await;
    assert!(network.connections_to("b") > 2, "a keepalive was overdue");
    assert_eq!(member.poll_unreachable(), None);
}

#[tokio::test(start_paused = true)]
async fn a_look_up_may_take_longer_than_a_handshake() {
    let network = Network::default();
    network.set_name("name", "b", Duration::from_secs(3));
    let mut peer = network.start(2, "b", &[]).await;
    let mut member = network.start(1, "a", &[(2, "name")]).await;
    assert!(reaches(&mut member, (2, &mut peer), 3_100).await);
}

#[tokio::test(start_paused = true)]
async fn a_new_ip_is_found_with_the_next_look_up() {
    for delay in [0, 3_000] {
        let network = Network::default();
        network.set_name("name", "old", Duration::from_millis(delay));
        network.black_hole("old");
        let mut moved = network.start(2, "new", &[]).await;
        let mut member = network.start(1, "a", &[(2, "name")]).await;
        sleep(Duration::from_secs(20)).await;
        network.set_name("name", "new", Duration::from_millis(delay));
        assert!(reaches(&mut member, (2, &mut moved), 2 * delay + 650).await, "{delay} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn hung_look_ups_are_bounded_and_the_last_result_stands_in() {
    let network = Network::default();
    network.set_name("name", "b", Duration::ZERO);
    let mut member = network.start(1, "a", &[(2, "name")]).await;
    sleep(Duration::from_millis(50)).await;
    let before = network.look_ups();
    network.set_name("name", "b", Duration::from_secs(3_600));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(network.look_ups() - before, crate::limits::MAX_LOOK_UPS_PER_NAME);
    let mut peer = network.start(2, "b", &[]).await;
    assert!(reaches(&mut member, (2, &mut peer), 250).await);
}

#[tokio::test(start_paused = true)]
async fn an_id_outside_the_group_is_dialled_only_for_a_message() {
    let network = Network::default();
    let mut member = network.start(1, "a", &[(2, "outside"), (3, "late")]).await;
    sleep(Duration::from_secs(1)).await;
    member.set_peers(&[MemberId(3)]);
    let mut outside = network.start(2, "outside", &[]).await;
    let _late = network.start(3, "late", &[]).await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!((network.connections_to("outside"), network.connections_to("late")), (0, 2));
    assert!(reaches(&mut member, (2, &mut outside), 50).await);
}
