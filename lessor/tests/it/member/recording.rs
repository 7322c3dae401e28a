//! A recording that starts during the commit of an attach knows that a renew need not wait for it.

use std::time::Duration;

use lessor::recording::{Begin, Reader, Record, Writer};
use lessor::{
    Command, Config, Entry, Instant, LeaseId, LogIndex, Member, Output, Proposal, Request, Role,
    StateAt, Term, Ticket, Ttl,
};

const ID: LeaseId = LeaseId::new(7).unwrap();
const NOW: Instant = Instant::ZERO;

#[test]
fn format_6_restores_what_a_renew_waits_for() {
    let fixture = include_bytes!("../../fixtures/recording-6.rec");
    assert!(is_renew_served(&record_attach_in_flight(true)));
    assert!(!is_renew_served(&record_attach_in_flight(false)));
    assert!(is_renew_served(fixture));
}

fn record_attach_in_flight(is_grant_durable: bool) -> Vec<u8> {
    let config = Config::default();
    let mut member = Member::new(&config, &StateAt::default()).unwrap();
    let term = Term(1);
    member.handle_role(NOW, Role::Leader { term, barrier: LogIndex(0) });
    let grant = Command::Grant { id: ID, ttl: Ttl::from_secs(10) };
    let attach = Command::Attach { id: ID, items: vec!["a".into()] };
    for (sequence, command) in (1..).zip([grant, attach]) {
        let proposal = Some(Proposal { term, sequence, command });
        member.handle_committed(NOW, vec![Entry { index: LogIndex(sequence), term, proposal }]);
        while member.poll_output().is_some() {}
    }
    if is_grant_durable {
        member.handle_persisted(NOW, LogIndex(1));
    }
    let mut writer = Writer::new();
    writer.start(Begin::NextFile, Duration::ZERO, NOW, &config, &member);
    let mut block = Vec::new();
    writer.take_records(&mut block);
    [Writer::HEADER, &Writer::head(&block), &block].concat()
}

fn is_renew_served(file: &[u8]) -> bool {
    let mut reader = Reader::new(file).unwrap();
    let Some(Record::Start(start)) = reader.next() else { panic!("the file has no start") };
    assert_eq!(reader.unread(), 0);
    let mut member = start.member;
    member.request(NOW, Ticket(1), Request::Renew { id: ID });
    let Some(Output::Confirm(confirmation)) = member.poll_output() else { panic!("no ReadIndex") };
    member.handle_confirmed(NOW, confirmation, Some(LogIndex(2)));
    std::iter::from_fn(|| member.poll_output())
        .any(|output| matches!(output, Output::Answer { answer: Ok(_), .. }))
}

#[test]
fn recording_has_the_width_of_its_ids() {
    let generated = |file: &[u8]| {
        let Some(Record::Start(start)) = Reader::new(file).unwrap().next() else { panic!() };
        let mut member = start.member;
        member.request(NOW, Ticket(1), Request::Grant { id: None, ttl: Ttl::from_secs(10) });
        let Some(Output::Propose(Proposal { command: Command::Grant { id, .. }, .. })) =
            member.poll_output()
        else {
            panic!("no grant is proposed")
        };
        id.get()
    };
    let wide = generated(include_bytes!("../../fixtures/recording-6.rec"));
    assert!(wide >= 1 << 53, "{wide}");
    for file in
        [include_bytes!("../../fixtures/recording-8.rec"), &record_attach_in_flight(true)[..]]
    {
        assert_eq!(generated(file), wide % (1 << 53));
    }
}
