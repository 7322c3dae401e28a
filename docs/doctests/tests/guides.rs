//! The code of guides that is no doctest: the program of `bare-core.md`, with its property test and
//! both of its loops, and the excerpts in `property-tests.md`.
#![expect(clippy::disallowed_methods, reason = "the loops run on threads and on the real clock")]
#![expect(
    clippy::needless_pass_by_value,
    clippy::wildcard_enum_match_arm,
    reason = "the guide keeps to the default lints"
)]

use lessor::Ttl;

include!(concat!(env!("OUT_DIR"), "/bare_core.rs"));

type Inbox = Box<dyn Fn(Call)>;

fn clock() -> impl Fn() -> Instant + Send {
    let started = std::time::Instant::now();
    move || Instant::ZERO + started.elapsed()
}

/// A value ends with its lease. `spawn` starts a loop, and returns its inbox.
fn check_loop(spawn: impl FnOnce(Service) -> Inbox) {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::default().with_min_ttl(Ttl::MIN);
    let inbox = spawn(Service::open(directory.path(), &config, Start::now()).unwrap());
    let call = |operation| {
        let (sender, answer) = std::sync::mpsc::channel();
        let reply = Box::new(move |answer| sender.send(answer).unwrap());
        inbox(Call { operation, arrived: Instant::ZERO, reply });
        answer.recv().unwrap().unwrap()
    };
    let get = || call(Operation::Get { key: "web".into() });
    let lease = LeaseId::new(7);
    call(Operation::Lease(Request::Grant { id: lease, ttl: Ttl::MAX }));
    call(Operation::Put { key: "web".into(), value: "up".into(), lease });
    assert_eq!(get(), Answer::Value(Some("up".into())));
    call(Operation::Lease(Request::Revoke { id: lease.unwrap() }));
    assert_eq!(get(), Answer::Value(None));

    // On a busy machine, the timer may run only in the turn of the first lookup.
    call(Operation::Lease(Request::Grant { id: lease, ttl: Ttl::from_millis(300) }));
    let lookup = || call(Operation::Lease(Request::Lookup { id: lease.unwrap() }));
    std::thread::sleep(Duration::from_millis(300));
    lookup();
    assert_eq!(lookup(), Answer::Lease(Response::Lookup(None)));
}

#[test]
fn blocking_loop() {
    check_loop(|service| {
        let (sender, inbox) = std::sync::mpsc::channel();
        std::thread::spawn(move || run(service, inbox, clock()).unwrap());
        Box::new(move |call| sender.send(call).unwrap())
    });
}

#[test]
fn tokio_loop() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    check_loop(|service| {
        let (sender, inbox) = tokio::sync::mpsc::unbounded_channel();
        runtime.spawn(run_on_tokio(service, inbox, clock()));
        Box::new(move |call| sender.send(call).ok().unwrap())
    });
}

#[test]
fn guide_has_the_model_of_the_job_queue() {
    let source = include_str!("../../../examples/job-queue/tests/model.rs");
    let blocks = Vec::from_iter(
        include_str!("../../use/property-tests.md").split("```rust,ignore\n").skip(1),
    );
    assert!(!blocks.is_empty());
    for block in blocks {
        let (code, _) = block.split_once("```").unwrap();
        assert!(source.contains(code), "{code}");
    }
}
