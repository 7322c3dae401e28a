//! Messages, jobs and members in words, for the report of a failure.

use raft::eraftpb::Message;

use super::world::{Machine, Packet, Setup, World};
use crate::codec;
use crate::storage::snapshot::Job;

pub(super) fn describe_packet(Packet { from, to, bytes }: &Packet) -> String {
    let envelope = codec::decode(bytes).unwrap();
    let content = match (envelope.message, envelope.control) {
        (Some(it), _) => describe_message(&it),
        (_, Some(codec::Control::Chunk(chunk))) => format!("a chunk at offset {}", chunk.offset),
        (_, Some(codec::Control::ChunkAck(ack))) => format!("an ack of offset {}", ack.offset),
        (_, Some(codec::Control::Gossip { .. })) => "gossip".to_owned(),
        (None, None) => "a notice".to_owned(),
    };
    format!("member {from} to member {to}: {content}")
}

pub(super) fn describe_message(message: &Message) -> String {
    format!(
        "{:?} of term {}, index {}, commit {}, {} entries{}",
        message.msg_type,
        message.term,
        message.index,
        message.commit,
        message.entries.len(),
        if message.reject { ", rejected" } else { "" }
    )
}

pub(super) fn describe_setup(setup: Setup) -> String {
    let Setup { election_ticks, keep, limits, has_addresses, requires_all, .. } = setup;
    let addresses = if has_addresses { "addresses" } else { "no addresses" };
    let founding = if requires_all { "; the first election needs all" } else { "" };
    format!(
        "{addresses}, a timeout of {election_ticks} ticks, and a log of {keep} entries or {} bytes{founding}",
        limits.log
    )
}

/// A machine's next job.
pub(super) fn describe_job(machine: &Machine) -> &'static str {
    match machine.jobs[0] {
        Job::Encode(_) => "encoding a snapshot",
        Job::Read { .. } => "reading a chunk",
        Job::Append { .. } => "spooling a chunk",
        Job::Decode { .. } => "decoding a snapshot",
    }
}

pub(super) fn describe_member(world: &World, member: u64) -> String {
    if world.ended.contains_key(&member) {
        return format!("member {member} has stopped");
    }
    let Machine { peer, stored, .. } = &world.machines[&member];
    let status = peer.status();
    let role = match status.leader {
        Some(leader) if leader.0 == member => "leads".to_owned(),
        Some(leader) => format!("follows member {leader}"),
        None if peer.is_waiting() => "waits because of a conflict".to_owned(),
        None => "knows no leader".to_owned(),
    };
    format!(
        "member {member} {role} in term {}, with voters {:?}; it has entries up to #{}, has committed {} and stored #{stored}; snapshots in progress: {}",
        status.term,
        peer.voters().members.voters,
        peer.last_index(),
        status.committed,
        peer.stats().snapshots
    )
}
