//! Serves the commands on stdin, and prints each answer.

use std::error::Error;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, io, thread};

use job_queue::{Call, Operation, Queue};
use lessor::{Config, Instant, Start, Ttl};

fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let (directory, start) = match &Vec::from_iter(env::args().skip(1))[..] {
        [directory] => (directory.clone(), Start::now()),
        [directory, flag] if flag == "--restored" => {
            (directory.clone(), Start::now().after_restore())
        }
        _ => return Err("usage: job-queue DIRECTORY [--restored]".into()),
    };
    let mut queue = Queue::open(directory.as_ref(), &Config::default(), start)
        .map_err(|error| format!("cannot open {directory}: {error}"))?;
    let started = std::time::Instant::now();
    let now = move || Instant::ZERO + started.elapsed();

    let (sender, inbox) = mpsc::channel();
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let Some(operation) = parse(&line) else {
                eprintln!("use enqueue TEXT, take SECONDS, extend RECEIPT, ack RECEIPT or list");
                continue;
            };
            let reply = Box::new(|answer| println!("{answer:?}"));
            let _ = sender.send(Call { operation, arrived: now(), reply });
        }
    });
    loop {
        let timeout = queue.deadline().map_or(Duration::MAX, |at| at.saturating_since(now()));
        let first = match inbox.recv_timeout(timeout) {
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
            first => first.ok(),
        };
        // The clock is read first, so that every call that has arrived by then is in this turn.
        let now = now();
        queue.turn(now, first.into_iter().chain(inbox.try_iter()).collect())?;
    }
}

fn parse(line: &str) -> Option<Operation> {
    match line.split_once(' ').unwrap_or((line, "")) {
        ("list", "") => Some(Operation::List),
        ("enqueue", text) => Some(Operation::Enqueue(text.into())),
        ("take", seconds) => seconds.parse().ok().map(Ttl::from_secs).map(Operation::Take),
        ("extend", receipt) => receipt.parse().ok().map(Operation::Extend),
        ("ack", receipt) => receipt.parse().ok().map(Operation::Ack),
        _ => None,
    }
}
