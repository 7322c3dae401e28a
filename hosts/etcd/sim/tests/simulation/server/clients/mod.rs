//! The workloads. Each makes its calls through the checked wrappers in [`calls`] and [`monitoring`].

use crate::server::client::Client;
use crate::server::profile::Activity;

pub(crate) mod auditor;
mod calls;
mod limits;
mod locker;
mod malformed;
mod monitoring;
mod native;
mod observer;
mod operator;
mod renewer;
mod reopener;
mod watcher;
mod writer;

/// Returns at once unless the seed has drawn this client.
pub(crate) async fn run(client: &Client, activity: Activity) {
    // A client that starts during the audit has nothing to catch up with, and would disturb the audit.
    if !client.profile().is_active(client.name()) || client.until_audit().is_zero() {
        return client.set_pending(client.name(), None);
    }
    match activity {
        Activity::Writer => writer::run(client).await,
        Activity::Watcher => watcher::run(client).await,
        Activity::Locker => locker::run(client).await,
        Activity::Observer => observer::run(client).await,
        Activity::Renewer => renewer::run(client).await,
        Activity::Operator => operator::run(client).await,
        Activity::Native => native::run(client).await,
        Activity::Malformed => malformed::run(client).await,
        Activity::Reopener => reopener::run(client).await,
    }
}
