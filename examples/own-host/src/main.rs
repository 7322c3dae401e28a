//! Takes three members through a failover.

mod threads;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response, Ttl};
use own_host::{Error, Event};

use self::threads::{Cluster, MEMBERS};

const RETRY_DELAY: Duration = Duration::from_millis(100);

fn main() -> Result<(), Error> {
    let directory = tempfile::tempdir()?;
    let cluster = Arc::new(Cluster::default());
    let threads = MEMBERS.map(|member| {
        let cluster = cluster.clone();
        let directory = directory.path().to_owned();
        thread::spawn(move || {
            if let Err(error) = cluster.run(member, &directory) {
                eprintln!("member {member} has failed: {error}");
                std::process::exit(1);
            }
        })
    });

    let id = grant(&cluster, Ttl::from_secs(600))?;
    let (leader, _) = call(&cluster, &Request::Claim { id, items: vec!["lock".into()] })?;
    println!("member {leader} leads, and lease {id} holds the lock");
    let unrenewed = grant(&cluster, Ttl::from_secs(2))?;

    cluster.send(leader, Event::Stop);
    while !threads[leader.0 as usize - 1].is_finished() {
        thread::sleep(RETRY_DELAY);
    }
    println!("member {leader} has stopped");
    call(&cluster, &Request::Renew { id })?;
    let (successor, holder) = call(&cluster, &Request::LeaseOf { item: "lock".into() })?;
    assert_eq!(holder, Response::LeaseOf(Some(id)));
    println!("member {successor} leads, and lease {id} still holds the lock");

    while call(&cluster, &Request::Lookup { id: unrenewed })?.1 != Response::Lookup(None) {
        thread::sleep(RETRY_DELAY);
    }
    println!("lease {unrenewed} was not renewed, and is gone");
    for (member, thread) in MEMBERS.into_iter().zip(threads) {
        cluster.send(member, Event::Stop);
        thread.join().map_err(|_| "a member has panicked")?;
    }
    Ok(())
}

fn grant(cluster: &Cluster, ttl: Ttl) -> Result<LeaseId, Error> {
    match call(cluster, &Request::Grant { id: None, ttl })? {
        (_, Response::Granted { id, .. }) => Ok(id),
        (_, other) => Err(format!("a grant got the response {other:?}").into()),
    }
}

/// Tries each member in turn, and returns the one that has responded.
fn call(cluster: &Cluster, request: &Request) -> Result<(MemberId, Response), Error> {
    for member in MEMBERS.into_iter().cycle().take(3_000) {
        match cluster.call(member, request.clone()) {
            Ok(response) => return Ok((member, response)),
            Err(RequestError::Refused(error)) => return Err(error.into()),
            Err(_) => thread::sleep(RETRY_DELAY),
        }
    }
    Err("no member serves".into())
}
