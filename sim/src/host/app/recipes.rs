//! The built-in application: three clients that lock, campaign and watch, and report to the recipes' checkers.

use std::time::Duration;

use lessor::Ttl;
use lessor::concurrency::{Election, Error, Leader, Mutex, MutexGuard, Session};
use lessor::driver::simulation::QUEUES;

use super::application::Application;
use super::client::{Client, ClientError};
use crate::judge::RecipeEvent;

pub(in crate::host) fn recipes() -> Application<()> {
    let mut application = Application::new(|| ());
    application.add_clients(["app-1", "app-2", "app-3"], main);
    application
}

async fn main(client: Client<()>) -> Result<(), ClientError> {
    let session = Session::new(client.handle(), Ttl::from_secs(3 + below(&client, 10))).await?;
    client.process.announce(&RecipeEvent::Opened(session.lease()));
    let election = Election::new(&session, NAME)?;
    tokio::select! {
        biased;
        result = contend(&client, &session, &election) => result?,
        result = observe(&client, &election) => result?,
        result = watch(&client) => result?,
    }
    Ok(())
}

async fn contend(client: &Client<()>, session: &Session, election: &Election) -> Result<(), Error> {
    let (mutex, executor) = (Mutex::new(session, NAME)?, client.handle().executor());
    while !client.process.shared.world().faults_are_over() {
        let (choice, waits_for_release) = (below(client, 10), below(client, 2) == 0);
        client
            .process
            .announce(&RecipeEvent::Waits { is_election: choice < 3, is_try: choice == 3 });
        let guard = match choice {
            0..3 => {
                let leadership = election.campaign(session.lease().to_string()).await?;
                hold(client, &leadership, Some(election)).await?;
                if waits_for_release {
                    leadership.resign().await?;
                }
                None
            }
            3 => mutex.try_lock().await?,
            4 | 5 => executor.timeout(span(client), mutex.lock()).await.transpose()?,
            _ => Some(mutex.lock().await?),
        };
        if let Some(guard) = guard {
            hold(client, &guard, None).await?;
            if waits_for_release {
                guard.unlock().await?;
            }
        }
        client.process.announce(&RecipeEvent::Released);
        client.sleep(span(client)).await;
        if below(client, 20) == 0 {
            session.close().await?;
        }
    }
    // The session stays open, so that an item that was left behind stays too.
    Err(session.lost().await)
}

async fn hold(
    client: &Client<()>,
    guard: &MutexGuard,
    election: Option<&Election>,
) -> Result<(), Error> {
    client.process.announce(&RecipeEvent::Acquired(guard.token()));
    if let Some(election) = election {
        let leader = election.leader().await?;
        client.process.announce(&RecipeEvent::ReadLeader(leader.map(|leader| leader.token)));
    }
    guard.run(client.sleep(span(client) * 2)).await?;
    client.process.announce(&RecipeEvent::Released);
    Ok(())
}

async fn observe(client: &Client<()>, election: &Election) -> Result<(), Error> {
    let mut observation = election.observe().await?;
    loop {
        if let Some(Leader { token, lease, value, .. }) = observation.recv().await? {
            let is_intact = value == lease.to_string().as_bytes();
            client.process.announce(&RecipeEvent::Observed { token, is_intact });
        }
    }
}

async fn watch(client: &Client<()>) -> Result<(), Error> {
    // With and without the ordered index. Other clients use the item `a`.
    let (key, is_prefix): (&[u8], _) = match below(client, 5) {
        0 => (QUEUES, true),
        1 => (b"a", false),
        2 => (b"a", true),
        _ => (b"", true),
    };
    client.sleep(span(client) * 4).await;
    let handle = client.handle();
    let mut watch =
        if is_prefix { handle.watch_prefix(key).await? } else { handle.watch(key).await? };
    loop {
        let event = &watch.recv().await?;
        client.process.announce(&RecipeEvent::Watched {
            key,
            is_prefix,
            index: watch.index(),
            event,
        });
    }
}

fn below(client: &Client<()>, end: u64) -> u64 {
    client.handle().executor().random() % end
}

/// Up to a second, often much less.
fn span(client: &Client<()>) -> Duration {
    Duration::from_millis(1 + below(client, 1_000 >> below(client, 4)))
}

const NAME: &str = "x";
