//! A client that observes an election, at times slowly. It also queries the leader, and changes the leader faster than
//! it reads.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use lessor_etcd::proto::v3electionpb::{LeaderRequest, LeaderResponse};

use super::locker;
use crate::server::api::Responses;
use crate::server::checkers;
use crate::server::checkers::election::ObserverChecker;
use crate::server::client::Client;
use crate::server::connection::Connection;

pub(super) async fn run(client: &Client) {
    client.set_pending(client.name(), Some("the present leader"));
    let asks = client.repeat_until_audit(async || {
        let connection = Connection::any(client).await;
        if client.one_in(3) {
            client.executor().timeout(client.millis(2_000), Box::pin(lead(&connection))).await;
        } else {
            connection.leader(locker::name(client)).await;
        }
        client.pause(1_000).await;
    });
    join(asks, async { while follow(client).await.is_none() {} }).await;
    client.set_pending(client.name(), None);
}

/// Concurrent proclamations often share a commit.
async fn lead(connection: &Connection<'_>) -> Option<()> {
    let held = connection.campaign(locker::name(connection.client), 0).await?;
    join_all([(); 4].map(|()| connection.proclaim(held.leader.clone()))).await;
    connection.resign(held.leader).await
}

/// Returns `Some` if the stream has lasted into the audit, and has caught up there.
async fn follow(client: &Client) -> Option<()> {
    let connection = Connection::any(client).await;
    let mut observer = Observer::new(&connection, locker::name(client));
    while !client.until_audit().is_zero() {
        if client.one_in(15) {
            return None;
        } else if client.one_in(5) {
            client.pause(1_500).await;
        }
        observer.poll(client.millis(1_000)).await?;
    }
    while !client.model(|model| observer.checker.is_current(model)) {
        observer.poll(client.millis(200)).await?;
    }
    Some(())
}

pub(super) struct Observer<'a> {
    connection: &'a Connection<'a>,
    responses: Responses<LeaderResponse>,
    checker: ObserverChecker,
}

impl<'a> Observer<'a> {
    pub(super) fn new(connection: &'a Connection<'a>, name: &[u8]) -> Self {
        let responses = connection.api.observe(&LeaderRequest { name: name.into() });
        let checker = connection.client.model(|model| ObserverChecker::new(model, name));
        Self { connection, responses, checker }
    }

    /// Checks the next response. Returns `None` if the stream has failed.
    pub(super) async fn next(&mut self) -> Option<()> {
        let Self { connection, responses, checker } = self;
        let Some(response) = connection.disturb(responses.next()).await else { return Some(()) };
        let response = response.expect("it ends with an error");
        let call = connection.begin();
        connection.excuse_removal();
        connection.client.check(|model| match &response {
            Ok(response) => checker.check(model, response),
            Err(error) => checkers::end_of_stream(model, &call, *error),
        });
        response.ok().map(drop)
    }

    async fn poll(&mut self, timeout: Duration) -> Option<()> {
        self.connection.client.executor().timeout(timeout, self.next()).await.unwrap_or(Some(()))
    }
}
