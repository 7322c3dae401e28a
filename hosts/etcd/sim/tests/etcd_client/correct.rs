//! Correct clients cause no warning. Each process draws a program from ordinary parts, so each seed tests new ones.
//!
//! `LESSOR_SIM_SEEDS=2000` runs it for longer.

use std::future::pending;
use std::time::Duration;

use etcd_client::{
    Compare, CompareOp, Error, GetOptions, LockOptions, PutOptions, ResignOptions, Txn, TxnOp,
    WatchOptions,
};
use futures_util::future::try_join_all;
use lessor_etcd_sim::{Client, etcd_simulation};
use lessor_sim::ClientError;
use test_support::printed::assert_clean;
use tokio::time::{sleep, timeout};

use crate::holders::{grant, put_if_absent};
use crate::mistakes::{SECOND, etcd};

type Etcd = etcd_client::Client;

const TIMEOUT: Duration = Duration::from_secs(2);

/// One task of a program.
#[derive(Clone, Copy, Debug)]
enum Part {
    Hold {
        claim: Claim,
        renewal: Renewal,
        tenure: Tenure,
        retry: Retry,
    },
    /// Lists all keys, and follows their changes.
    Mirror {
        resumes: bool,
        retry: Retry,
    },
    /// Watches for a moment, and cancels by an ID of its own.
    Glance,
    /// Writes a key whose lease it never renews.
    Expiring,
}

#[derive(Clone, Copy, Debug)]
enum Claim {
    Register,
    Lock,
    Campaign,
    /// Repeats a transaction until it has created the key.
    Poll,
    /// As `Poll`, but watches the key between two attempts.
    Standby,
}

#[derive(Clone, Copy, Debug)]
enum Renewal {
    OneStream,
    StreamForEach,
}

#[derive(Clone, Copy, Debug)]
enum Tenure {
    ForEver,
    /// Gives the key up after a while, and claims it again.
    Turns(Release),
    /// Gives the key up after a while, for good.
    Once(Release),
}

#[derive(Clone, Copy, Debug)]
enum Release {
    /// Deletes the key, and lets the lease expire.
    Key,
    Revoke,
    /// Stops renewing, right after a renew has succeeded.
    Expiry,
}

/// What a part does after an error.
#[derive(Clone, Copy, Debug)]
enum Retry {
    After(Duration),
    Exit,
}

impl Part {
    fn draw(client: &Client<()>) -> Self {
        fn pick<T: Copy>(client: &Client<()>, all: &[T]) -> T {
            all[usize::try_from(client.handle().executor().random() % all.len() as u64).unwrap()]
        }
        let pauses = [SECOND / 5, SECOND, 4 * SECOND].map(Retry::After);
        let retry = pick(client, &[&pauses[..], &[Retry::Exit]].concat());
        let release = pick(client, &[Release::Key, Release::Revoke, Release::Expiry]);
        let hold = Self::Hold {
            claim: pick(
                client,
                &[Claim::Register, Claim::Lock, Claim::Campaign, Claim::Poll, Claim::Standby],
            ),
            renewal: pick(client, &[Renewal::OneStream, Renewal::StreamForEach]),
            tenure: pick(client, &[Tenure::ForEver, Tenure::Turns(release), Tenure::Once(release)]),
            retry,
        };
        let mirror = Self::Mirror { resumes: pick(client, &[false, true]), retry };
        pick(client, &[hold, hold, hold, hold, hold, mirror, mirror, Self::Glance, Self::Expiring])
    }

    async fn run(self, mut etcd: Etcd) -> Result<(), ClientError> {
        loop {
            let (result, retry) = match self {
                Self::Hold { claim, renewal, tenure, retry } => {
                    (hold(&mut etcd, claim, renewal, tenure).await, retry)
                }
                Self::Mirror { resumes, retry } => (mirror(&mut etcd, resumes).await, retry),
                Self::Glance => (glance(&mut etcd).await, Retry::Exit),
                Self::Expiring => (write_expiring(&mut etcd).await, Retry::After(SECOND)),
            };
            match (result, retry) {
                (Ok(()), _) if matches!(self, Self::Hold { tenure: Tenure::Turns(_), .. }) => {
                    sleep(3 * SECOND).await;
                }
                (Ok(()), _) => return Ok(()),
                (Err(_), Retry::After(pause)) => sleep(pause).await,
                (Err(error), Retry::Exit) => return Err(error),
            }
        }
    }
}

/// What a claim has won.
enum Won {
    Key(Vec<u8>),
    Lock(Vec<u8>),
    Leadership(etcd_client::LeaderKey),
}

async fn hold(
    etcd: &mut Etcd,
    claim: Claim,
    renewal: Renewal,
    tenure: Tenure,
) -> Result<(), ClientError> {
    let lease = timeout(TIMEOUT, grant(etcd)).await??;
    let mut renewer = etcd.clone();
    let work = async {
        let won = win(etcd, claim, lease).await?;
        let (Tenure::Turns(release) | Tenure::Once(release)) = tenure else {
            return pending().await;
        };
        sleep(4 * SECOND).await;
        if matches!(release, Release::Key) {
            timeout(TIMEOUT, release_key(etcd, won, lease)).await??;
        }
        Ok::<_, ClientError>(release)
    };
    let release = tokio::select! {
        biased;
        error = keep_alive(&mut renewer, lease, renewal) => return Err(error.unwrap_err()),
        release = work => release?,
    };
    match release {
        Release::Key => {}
        Release::Revoke => _ = timeout(TIMEOUT, etcd.lease_revoke(lease)).await??,
        Release::Expiry => drop(timeout(TIMEOUT, etcd.lease_keep_alive(lease)).await??),
    }
    Ok(())
}

async fn win(etcd: &mut Etcd, claim: Claim, lease: i64) -> Result<Won, ClientError> {
    Ok(match claim {
        Claim::Register => {
            let key = format!("services/{lease}");
            timeout(TIMEOUT, etcd.put(&*key, "", Some(PutOptions::new().with_lease(lease))))
                .await??;
            Won::Key(key.into())
        }
        Claim::Lock => Won::Lock(
            etcd.lock("lock", Some(LockOptions::new().with_lease(lease))).await?.key().into(),
        ),
        Claim::Campaign => Won::Leadership(
            etcd.campaign("election", "", lease).await?.take_leader().ok_or("no leader key")?,
        ),
        Claim::Poll | Claim::Standby => {
            while let (false, revision) =
                timeout(TIMEOUT, put_if_absent(etcd, "leader", lease)).await??
            {
                if matches!(claim, Claim::Standby) {
                    let options = WatchOptions::new().with_start_revision(revision + 1);
                    let mut watch = etcd.watch("leader", Some(options)).await?;
                    while watch
                        .message()
                        .await?
                        .is_some_and(|it| it.events().is_empty() && !it.canceled())
                    {
                    }
                } else {
                    sleep(TIMEOUT).await;
                }
            }
            Won::Key("leader".into())
        }
    })
}

async fn release_key(etcd: &mut Etcd, won: Won, lease: i64) -> Result<(), Error> {
    match won {
        Won::Key(key) => {
            let is_own = Compare::lease(&*key, CompareOp::Equal, lease);
            etcd.txn(Txn::new().when([is_own]).and_then([TxnOp::delete(key, None)])).await.map(drop)
        }
        Won::Lock(key) => etcd.unlock(key).await.map(drop),
        Won::Leadership(key) => {
            etcd.resign(Some(ResignOptions::new().with_leader(key))).await.map(drop)
        }
    }
}

/// Renews until that fails.
async fn keep_alive(etcd: &mut Etcd, lease: i64, renewal: Renewal) -> Result<(), ClientError> {
    loop {
        let (mut keeper, mut responses) = timeout(TIMEOUT, etcd.lease_keep_alive(lease)).await??;
        sleep(TIMEOUT).await;
        if matches!(renewal, Renewal::StreamForEach) {
            continue;
        }
        loop {
            keeper.keep_alive().await?;
            let response = timeout(TIMEOUT, responses.message()).await??;
            response.filter(|it| it.ttl() > 0).ok_or("the lease has expired")?;
            sleep(TIMEOUT).await;
        }
    }
}

async fn mirror(etcd: &mut Etcd, resumes: bool) -> Result<(), ClientError> {
    let listed = timeout(TIMEOUT, etcd.get("", Some(GetOptions::new().with_all_keys()))).await??;
    let mut next = listed.header().ok_or("no header")?.revision() + 1;
    loop {
        let options = WatchOptions::new().with_all_keys().with_start_revision(next);
        let mut watch = etcd.watch("", Some(options)).await?;
        while let Ok(Some(response)) = watch.message().await {
            if response.canceled() {
                return Err("the history is compacted".into());
            }
            let last = response.events().last().and_then(etcd_client::Event::kv);
            next = last.map_or(next, |it| it.mod_revision() + 1);
        }
        if !resumes {
            return Err("the watch has ended".into());
        }
        sleep(SECOND).await;
    }
}

async fn glance(etcd: &mut Etcd) -> Result<(), ClientError> {
    let options = WatchOptions::new().with_prefix().with_watch_id(7);
    let mut watch = etcd.watch("services/", Some(options)).await?;
    watch.cancel(7).await?;
    while let Ok(Some(_)) = watch.message().await {}
    Ok(())
}

async fn write_expiring(etcd: &mut Etcd) -> Result<(), ClientError> {
    let lease = timeout(TIMEOUT, grant(etcd)).await??;
    timeout(TIMEOUT, etcd.put("notice", "", Some(PutOptions::new().with_lease(lease)))).await??;
    Ok(())
}

#[test]
fn generated_clients_cause_no_warning() {
    let simulation = etcd_simulation(|| ())
        .clients(["a", "b", "c"], async |client| {
            let etcd = etcd(&client).await?;
            let count = 1 + client.handle().executor().random() % 3;
            let parts = Vec::from_iter((0..count).map(|_| Part::draw(&client)));
            tracing::info!(?parts);
            try_join_all(parts.into_iter().map(|part| part.run(etcd.clone()))).await?;
            pending().await
        })
        .deny_warnings()
        .keep_going()
        .seeds(0..24);
    assert_clean(|| simulation.run());
}
