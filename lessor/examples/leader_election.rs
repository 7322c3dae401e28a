//! A leader election among three candidates, and a resource that rejects a deposed leader by its fencing token.
//!
//! Run it with `cargo run --example leader_election --features tokio,redb`.

use std::error::Error;

use lessor::concurrency::{Election, Session};
use lessor::{Config, LogIndex, Ttl};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let leases = lessor::open(directory.path().join("election.redb"), Config::default()).await?;
    let mut resource = Resource::default();

    let session = Session::new(&leases, TTL).await?;
    let deposed = Election::new(&session, "office")?.campaign("node-1").await?;
    assert!(resource.write("node-1", deposed.token()));

    let mut candidates = tokio::task::JoinSet::new();
    for name in ["node-2", "node-3"] {
        let election = Election::new(&Session::new(&leases, TTL).await?, "office")?;
        candidates.spawn(async move { (name, election.campaign(name).await) });
    }

    // Simulate a first leader that was paused until its lease expired.
    leases.revoke(session.lease()).await?;
    while let Some((name, leadership)) = candidates.join_next().await.transpose()? {
        let leadership = leadership?;
        assert!(resource.write(name, leadership.token()));
        leadership.resign().await?;
    }
    assert!(!resource.write("node-1", deposed.token()));
    println!("node-1: {}", deposed.lost().await);
    Ok(leases.stop().await?)
}

/// A shared resource that knows nothing of leases, and only compares fencing tokens.
#[derive(Default)]
struct Resource {
    highest: LogIndex,
}

impl Resource {
    fn write(&mut self, name: &str, token: LogIndex) -> bool {
        self.highest = self.highest.max(token);
        let accepted = token == self.highest;
        println!(
            "{name} writes with token {token}: {}",
            if accepted { "accepted" } else { "rejected" }
        );
        accepted
    }
}

const TTL: Ttl = Ttl::from_secs(10);
