//! Sessions, locks and elections on tokio, in virtual time. The simulator tests them under faults.

use std::future::pending;
use std::time::Duration;

use lessor::backend::MemoryBackend;
use lessor::concurrency::{Election, Error, Mutex, Session};
use lessor::driver::{Driver, Handle, LocalLog, TokioRuntime};
use lessor::{Config, Item, Ttl};
use tokio::time::{sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn engine() -> Handle {
    let config = Config::default();
    let (handle, driver) =
        Driver::open(&config, TokioRuntime::new(), MemoryBackend::new(), LocalLog::new())
            .await
            .unwrap();
    tokio::spawn(driver.run());
    handle
}

async fn contender(leases: &Handle) -> (Session, Mutex) {
    let session = Session::new(leases, Ttl::from_secs(10)).await.unwrap();
    (session.clone(), Mutex::new(&session, "a").unwrap())
}

async fn items(leases: &Handle, session: &Session) -> Vec<Item> {
    sleep(SECOND).await;
    leases.items(session.lease(), None, 9).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn lock_waiters_are_fifo() {
    let leases = engine().await;
    let (session, own) = contender(&leases).await;
    let (_, other) = contender(&leases).await;
    let index = async || leases.detach(session.lease(), ["none"]).await.unwrap().0;
    let mut guard = own.lock().await.unwrap();
    let mut waiters = Vec::new();
    for mutex in [other.clone(), own.clone(), own, other] {
        waiters.push(tokio::spawn(async move { mutex.lock().await.unwrap() }));
        sleep(SECOND).await;
    }
    for waiter in waiters {
        let before = index().await;
        let token = guard.token();
        sleep(60 * SECOND).await;
        assert!(!waiter.is_finished());
        guard.unlock().await.unwrap();
        guard = waiter.await.unwrap();
        assert!(guard.token() > token);
        assert_eq!(index().await, before + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_try_lock() {
    let leases = engine().await;
    let (_, first) = contender(&leases).await;
    let (session, second) = contender(&leases).await;
    let (won, lost) = tokio::join!(first.try_lock(), second.try_lock());
    assert!(matches!((&won, lost), (Ok(Some(_)), Ok(None))));
    for wait in [Duration::ZERO, SECOND] {
        assert!(timeout(wait, second.lock()).await.is_err());
        assert_eq!(items(&leases, &session).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn lock_loss_cancels_work() {
    for cause in 0..4 {
        let leases = engine().await;
        let (session, mutex) = contender(&leases).await;
        let guard = mutex.lock().await.unwrap();
        let lose = async {
            let items = items(&leases, &session).await;
            match cause {
                0 => drop(leases.detach(session.lease(), items).await),
                1 => session.close().await.unwrap(),
                2 => drop(leases.revoke(session.lease()).await),
                _ => leases.demote().await.unwrap(),
            }
        };
        let error = tokio::join!(guard.run(pending::<()>()), lose).0.unwrap_err();
        assert!(
            matches!(
                (cause, &error),
                (0, Error::LockLost) | (1, Error::SessionClosed) | (2 | 3, Error::SessionLost(_))
            ),
            "{cause}: {error}"
        );
        assert_eq!((guard.is_valid(), session.is_valid()), (false, cause == 0));
        assert!(guard.run(async {}).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn session_lifetime() {
    let leases = engine().await;
    let (session, mutex) = contender(&leases).await;
    let id = session.lease();
    let guard = mutex.lock().await.unwrap();
    drop((session, mutex));
    guard.run(sleep(60 * SECOND)).await.unwrap();
    drop(guard);
    sleep(SECOND).await;
    assert_eq!(leases.lookup(id).await, Ok(None));
    leases.demote().await.unwrap();
    assert!(matches!(Session::new(&leases, SECOND).await, Err(Error::Unavailable(_))));
}

#[tokio::test(start_paused = true)]
async fn observe_leader_values() {
    let (session, _) = contender(&engine().await).await;
    let election = Election::new(&session, "a").unwrap();
    let mut observation = election.observe().await.unwrap();
    for value in [&b""[..], b"/\xff\0"] {
        assert_eq!((observation.recv().await, election.leader().await), (Ok(None), Ok(None)));
        let leadership = election.campaign(value).await.unwrap();
        let leader = election.leader().await.unwrap().unwrap();
        assert_eq!(
            (&*leader.value, leader.token, leader.lease),
            (value, leadership.token(), session.lease())
        );
        leadership.resign().await.unwrap();
        assert_eq!(observation.recv().await, Ok(Some(leader)));
    }
}

#[tokio::test(start_paused = true)]
async fn name_limits_and_key_layout() {
    let leases = engine().await;
    let (session, mutex) = contender(&leases).await;
    assert_eq!(Mutex::new(&session, "").unwrap_err(), Error::EmptyName);
    assert!(matches!(
        Election::new(&session, [0; 1_025]),
        Err(Error::NameTooLong { length: 1_025, .. })
    ));
    let election = Election::new(&session, "a").unwrap();
    assert!(matches!(election.campaign([0; 16_385]).await, Err(Error::ValueTooLong { .. })));

    let leadership = election.campaign("v").await.unwrap();
    let guard = mutex.lock().await.unwrap();
    let elected = leadership.token().0;
    let locked = guard.token().0;
    let expected = [
        format!("lessor.queue/election/1:a/leader/{elected:020}/v"),
        format!("lessor.queue/election/1:a/ticket/{elected:020}"),
        format!("lessor.queue/lock/1:a/ticket/{locked:020}"),
    ];
    assert_eq!(items(&leases, &session).await, expected.map(Item::from));
    assert!(Mutex::new(&session, "a/ticket").unwrap().try_lock().await.unwrap().is_some());
}
