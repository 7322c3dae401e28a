//! Tests of the world without a host.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::MemberId;

use super::{HostAction, World};
use crate::env::packet::Content;
use crate::judge::PropertyDef;
use crate::record::coverage::MARKS;
use crate::scenario::{Fault, PartName, Script, Span};

#[test]
fn unmet_needs_hide() {
    let scenario = Script { members: 3, store: PartName::REDB_KEYS, ..scenario() };
    let mut world = World::new(&scenario);
    let of_other_parts = [
        "L19",
        "commit-gone",
        "descriptors",
        "refuse",
        "reset",
        "throttle",
        "group-grew",
        "group-shrank",
        "host-command",
        "host-command-refused",
    ];
    let hidden = world.report().hidden;
    assert!(PropertyDef::CATALOGUE.iter().all(|property| hidden.contains(property.id)));
    assert!(MARKS.iter().all(|(_, mark, _)| hidden.contains(mark)));
    world.parts_mut().is_tapped = true;
    world.parts_mut().log = crate::judge::parts::LogPart::Testbed { is_started: true };
    assert_eq!(world.report().hidden, BTreeSet::from(of_other_parts));
    world.has_no_handle();
    let hidden = world.report().hidden;
    assert!(["S18", "guard-lost", "subscribe"].iter().all(|name| hidden.contains(name)));
}

#[test]
fn delayed_message_arrives_intact() {
    let from = MemberId(1);
    let to = MemberId(2);
    let mut world = World::new(&Script { members: 2, ..scenario() });
    let by = Duration::from_secs(1);
    world.faults.outcomes.begin(Duration::ZERO, 0, Some("delay"), 1);
    world.faults.active_mut().begin(0, Fault::Delay { from, to, by: Span(by), span: None });
    world.send_datagram(Content::Bytes { from, to, bytes: vec![1] });
    world.set_now(Duration::from_millis(500));
    world.send_datagram(Content::Bytes { from, to, bytes: vec![2] });
    let mut received = Vec::new();
    for millis in 500..2_000 {
        world.set_now(Duration::from_millis(millis));
        world.advance();
        while let Some(action) = world.poll_action() {
            if let HostAction::Receive(_, _, bytes) = action {
                received.push((millis, bytes));
            }
        }
    }
    assert_eq!(received, [(1_001, vec![1]), (1_501, vec![2])]);
}

#[test]
fn serving_member_is_not_down() {
    let host = PartName::new("own").unwrap();
    let mut world = World::new(&Script { members: 2, host, ..scenario() });
    world.record_events(&<_>::default());
    for member in world.members() {
        world.end_process(member);
        world.restart(member);
    }
    world.booted(MemberId(1));
    world.spins(MemberId(1), 1);
    assert_eq!(world.report().trace.context().conditions, ["member 2 is down since 0.000"]);
}

fn scenario() -> Script {
    let text = "schema = 1\nduration = \"99s\"\n";
    Script::from_toml("x.toml", text).expect("it is one")
}
