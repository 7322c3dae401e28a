//! The selection, on traces that are written line by line.

use lessor::LeaseId;
use lessor_spec::{Clause, Deviation};

use super::*;
use crate::record::tag::Tag;

/// The role of member 1, and its follower 2.
const LEADER: Option<(MemberId, char)> = Some((MemberId(1), 'P'));
const FOLLOWER: Option<(MemberId, char)> = Some((MemberId(2), 'F'));

#[derive(Default)]
struct Story(Trace, u64);

fn lease(id: i64) -> Subject {
    Subject::Lease(LeaseId::new(id).unwrap())
}

impl Story {
    /// Adds a line, one second after the last.
    fn add(&mut self, member: Option<(MemberId, char)>, tag: impl Into<Tag>, words: &str) {
        self.1 += 1;
        let mark = self.0.mark();
        self.0.show(Line {
            at: Duration::from_secs(self.1),
            member,
            kind: "",
            words: words.into(),
        });
        self.0.tag_since(mark, || Some(tag.into()));
    }

    fn add_of_client(&mut self, name: &str, tag: impl Into<Tag>, words: &str) {
        self.add(None, Tag { client: Some(name.into()), ..tag.into() }, words);
    }

    /// The text of each line of the evidence for a failure with these subjects.
    fn evidence(&self, subjects: &[Subject]) -> Vec<String> {
        let failure =
            Failure { at: Duration::MAX, subjects: subjects.into(), ..Failure::default() };
        let context = Context { failures: vec![failure], ..Context::default() };
        let trace = self.0.clone().with_context(context);
        Evidence::select(&trace, Duration::MAX).rows.iter().map(|(run, _)| run.text()).collect()
    }
}

#[test]
fn subjects_are_typed_not_textual() {
    let mut story = Story::default();
    story.add(LEADER, Tag::new(Topic::Entry, [lease(7)]), "no number in this text");
    story.add(LEADER, Tag::new(Topic::Entry, [lease(8)]), "grant lease 7");
    assert_eq!(story.evidence(&[lease(7)]), ["no number in this text"]);
}

#[test]
fn rare_lines_outlast_frequent_ones() {
    let mut story = Story::default();
    story.add(LEADER, Topic::Fault, "is paused");
    story.add(LEADER, Tag::new(Topic::Entry, [lease(7)]), "grant");
    for round in 0..100 {
        story.add(LEADER, Topic::Leadership, &format!("term {round}"));
        story.add(LEADER, Tag::new(Topic::Entry, [lease(7)]), &format!("attach {round}"));
        story.add(None, Tag::new(Topic::Renew, [lease(7)]), &format!("renew {round}"));
    }
    let shown = story.evidence(&[lease(7)]);
    assert_eq!(shown[..2], ["is paused", "grant"]);
    assert!(shown.len() <= 20 && shown.contains(&"renew 99".into()), "{shown:?}");
}

#[test]
fn compared_event_is_shown_however_old() {
    let mut story = Story::default();
    for round in 1..=20 {
        story.add(None, Tag::new(Topic::Renew, [lease(7)]), &format!("renew {round}"));
    }
    assert_eq!(story.evidence(&[lease(7)])[0], "renew 17");
    assert_eq!(story.evidence(&[lease(7), Subject::Event(Duration::from_secs(3))])[0], "renew 3");
}

#[test]
fn followers_are_shown_only_if_at_fault() {
    let mut story = Story::default();
    story.add(LEADER, Tag::new(Topic::Entry, [lease(7)]), "at the leader");
    story.add(FOLLOWER, Tag::new(Topic::Entry, [lease(7)]), "at the follower");
    assert_eq!(story.evidence(&[lease(7)]), ["at the leader"]);
    let of_follower = story.evidence(&[lease(7), Subject::Member(MemberId(2))]);
    assert_eq!(of_follower, ["at the leader", "at the follower"]);
}

#[test]
fn named_topic_is_shown_instead_of_heartbeats() {
    let mut story = Story::default();
    story.add(FOLLOWER, Topic::Snapshot, "snapshot");
    story.add(FOLLOWER, Topic::Timer, "timer");
    for round in 0..20 {
        story.add(FOLLOWER, Topic::Message, &format!("heartbeat {round}"));
    }
    let member = Subject::Member(MemberId(2));
    assert_eq!(story.evidence(std::slice::from_ref(&member)), ["snapshot"]);
    assert_eq!(story.evidence(&[member, Subject::Topic(Topic::Timer)]), ["snapshot", "timer"]);
}

#[test]
fn wrong_response_shows_the_rounds_of_its_member() {
    let mut story = Story::default();
    story.add(LEADER, Topic::ReadIndex, "round 1");
    story.add(LEADER, Topic::ReadIndex, "round 2");
    story.add(FOLLOWER, Topic::ReadIndex, "another member's round");
    story.add(LEADER, Topic::Request, "request");
    story.add(LEADER, Topic::Response, "response");
    for (clause, rounds) in [(Clause::Answer, 2), (Clause::Waits, 2), (Clause::Proposal, 0)] {
        let lease = LeaseId::new(7);
        let deviation = Deviation { clause, expected: String::new(), came: String::new(), lease };
        let shown =
            story.evidence(&Failure::subjects_of(&Finding::from(&deviation).of(MemberId(1))));
        assert_eq!(shown.iter().filter(|it| it.contains("round")).count(), rounds, "{shown:?}");
    }
}

#[test]
fn repeats_of_each_client_are_one_line() {
    let mut story = Story::default();
    for _ in 0..12 {
        story.add_of_client("a", Topic::Error, "a: TTL 0");
        story.add_of_client("b", Topic::Call, "b: sent");
        story.add_of_client("b", Topic::Call, "b: done");
    }
    story.add_of_client("b", Topic::Call, "b: other");
    let expected = [
        "a: TTL 0 (12 times until 34.000)",
        "b: sent (12 times until 35.000)",
        "b: done (12 times until 36.000)",
        "b: other",
    ];
    assert_eq!(story.evidence(&[Subject::AllClients]), expected);
}

#[test]
fn checked_response_leaves_out_unrelated_clients() {
    let key = |name: &str| [Subject::item(&name.into())];
    let mut story = Story::default();
    story.add_of_client("b", Tag::new(Topic::Call, key("x")), "b: put x");
    story.add_of_client("c", Tag::new(Topic::Call, key("y")), "c: put y");
    story.add_of_client("a", Tag::new(Topic::Call, key("x")), "a: get x");
    let client = Subject::Client("a".into());
    assert_eq!(story.evidence(&[client.clone(), Subject::LastCall]), ["b: put x", "a: get x"]);
    assert_eq!(story.evidence(&[client, Subject::AllClients]).len(), 3);
}

#[test]
fn disk_operations_before_earlier_faults() {
    let mut story = Story::default();
    for round in 1..=4 {
        story.add(LEADER, Topic::DiskWrite, &format!("write {round}"));
        story.add(LEADER, Topic::Fault, &format!("trigger {round}"));
        story.add(LEADER, Topic::Fault, &format!("power cut {round}"));
    }
    let writes = |subjects| {
        let mut evidence = story.evidence(subjects);
        evidence.retain(|line| line.starts_with("write"));
        evidence
    };
    let subjects = [Subject::Member(MemberId(1)), Subject::Topic(Topic::Disk)];
    assert_eq!(writes(&subjects), ["write 2", "write 3", "write 4"]);
    assert_eq!(writes(&subjects[..1]), [""; 0]);
}
