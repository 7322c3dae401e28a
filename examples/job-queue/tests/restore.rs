//! The queue after a backup was put back.

use std::fs;
use std::sync::mpsc;

use job_queue::{Answer, Call, Operation, Queue};
use lessor::{Config, Error, Instant, LeaseId, Start, Ttl};
use lessor_test::Directory;

const TAKE: Operation = Operation::Take(Ttl::from_secs(30));

fn call(queue: &mut Queue, secs: u64, operation: Operation) -> Answer {
    let now = Instant::from_secs(secs);
    let (sender, answer) = mpsc::channel();
    let reply = Box::new(move |answer| sender.send(answer).unwrap());
    queue.turn(now, vec![Call { operation, arrived: now, reply }]).unwrap();
    answer.recv().unwrap()
}

fn receipt(answer: Answer) -> LeaseId {
    let Answer::Taken { receipt, .. } = answer else { panic!("{answer:?}") };
    receipt
}

#[test]
fn power_fails_at_any_second_of_a_restore() {
    for cut_at in 0..100 {
        let directory = Directory::new().unwrap();
        let journal = directory.path().join("journal");
        let open = |start| Queue::open(&directory.path(), &Config::default(), start).unwrap();
        let mut queue = open(Start::now());
        for text in ["a", "b"] {
            call(&mut queue, 0, Operation::Enqueue(text.into()));
        }
        let old = receipt(call(&mut queue, 0, TAKE));
        let backup = fs::read(&journal).unwrap();
        let lost = receipt(call(&mut queue, 0, TAKE));
        drop(queue);
        fs::write(&journal, backup).unwrap();

        let mut queue = open(Start::now().after_restore());
        let mut taken = Vec::new();
        for secs in 0..140 {
            if secs == cut_at {
                directory.cut_power(secs);
                drop(queue);
                directory.restart().unwrap();
                queue = open(Start::now());
            }
            assert!(matches!(call(&mut queue, secs, Operation::Extend(old)), Answer::Refused(_)));
            match call(&mut queue, secs, TAKE) {
                Answer::Taken { text, receipt, .. } => {
                    assert!(![old, lost].contains(&receipt));
                    assert_eq!(call(&mut queue, secs, Operation::Ack(receipt)), Answer::Done);
                    taken.push((text, secs));
                }
                Answer::Refused(Error::NotPrimary) | Answer::Empty => {}
                other => panic!("{other:?}"),
            }
        }
        // The wait takes 62 s, and a restart repeats up to 5. The old receipt then lasts for its TTL.
        let [(free, waited), (held, ended)] = &taken[..] else { panic!("{cut_at}: {taken:?}") };
        assert!(free == "b" && (62..=67).contains(waited), "{cut_at}: {taken:?}");
        assert!(held == "a" && *ended >= waited + 30, "{cut_at}: {taken:?}");
    }
}
