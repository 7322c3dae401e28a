//! What neither the suites nor the simulator demand of a host, on a group of one with a manual clock.

use lessor::backend::MemoryBackend;
use lessor::{Config, Instant, LeaseId, MemberId, Request, Response, Ticket, Ttl};
use own_host::{Action, Event, Node};

const TTL: Ttl = Ttl::from_secs(10);

#[test]
fn recreated_group_issues_other_ids() {
    assert_ne!(leader_with_lease(1).1, leader_with_lease(2).1);
}

#[test]
fn timely_renew_survives_a_late_turn() {
    let (mut node, id) = leader_with_lease(1);
    let renew = request(Instant::from_secs(9), Request::Renew { id });
    assert_eq!(
        run(&mut node, Instant::from_secs(11), vec![renew]),
        [Response::Renewed { ttl: TTL }]
    );
}

#[test]
fn cancelled_request_gets_no_response() {
    let (mut node, id) = leader_with_lease(1);
    let events = vec![request(Instant::ZERO, Request::Renew { id }), Event::Cancel(Ticket(1))];
    assert_eq!(run(&mut node, Instant::ZERO, events), []);
}

#[test]
fn timer_fires_at_the_expiry() {
    let (mut node, _) = leader_with_lease(1);
    run(&mut node, Instant::from_millis(9_950), Vec::new());
    assert_eq!(node.poll_timeout(), Instant::from_secs(10));
}

/// Promotes a new member, and grants a lease at time zero.
fn leader_with_lease(id_salt: u64) -> (Node, LeaseId) {
    let member = MemberId(1);
    let store = MemoryBackend::new();
    let file = tempfile::tempfile().unwrap();
    let mut node = Node::open(&Config::default(), member, &[member], store, file, id_salt).unwrap();
    let mut call = |it| run(&mut node, Instant::ZERO, vec![request(Instant::ZERO, it)]);
    assert_eq!(call(Request::Promote), [Response::Done]);
    let [Response::Granted { id, .. }] = call(Request::Grant { id: None, ttl: TTL })[..] else {
        panic!("the grant has no response");
    };
    (node, id)
}

fn request(arrived: Instant, request: Request) -> Event {
    Event::Request { arrived, ticket: Ticket(1), request }
}

/// Takes turns until no job is left, and returns the responses.
fn run(node: &mut Node, now: Instant, mut events: Vec<Event>) -> Vec<Response> {
    let mut responses = Vec::new();
    loop {
        for action in node.turn(now, std::mem::take(&mut events)).unwrap() {
            match action {
                Action::Run(job) => events.push(job()),
                Action::Respond(_, answer) => responses.push(answer.unwrap()),
                Action::Warn(warning) => panic!("{warning}"),
                Action::Send(..) | Action::Notify(_) => {}
            }
        }
        if events.is_empty() {
            return responses;
        }
    }
}
