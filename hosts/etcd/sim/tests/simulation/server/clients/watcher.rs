//! A client that creates and cancels watches on one stream. It reads slowly at times, and resumes at other members.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream;
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    WatchCancelRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use test_support::etcd::requests;
use tokio::sync::mpsc;

use crate::server::api::Responses;
use crate::server::checkers;
use crate::server::checkers::stream::{Sent, StreamChecker};
use crate::server::checkers::watch::WatchChecker;
use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::property::Property::Availability;

pub(super) async fn run(client: &Client) {
    client.set_pending(client.name(), Some("its events"));
    let mut watches = Vec::new();
    loop {
        let connection = Connection::any(client).await;
        let mut stream = WatchStream::new(&connection);
        watches.retain(|_| !client.one_in(4));
        watches.resize_with(3, || WatchChecker::new(requests::watch(client)));
        if client.one_in(4) && !client.until_audit().is_zero() {
            connection.put(requests::put(client)).await;
        }
        for watch in watches {
            stream.create(watch);
        }
        if follow(client, &mut stream).await.is_some() {
            client.set_pending(client.name(), None);
            return;
        }
        watches = stream.checker.into_watches();
    }
}

/// Returns `Some` if the stream has lasted into the audit, and has caught up there.
async fn follow(client: &Client, stream: &mut WatchStream<'_>) -> Option<()> {
    let end = client.executor().now().saturating_add(client.millis(4_000));
    while !client.until_audit().is_zero() {
        match client.below(100) {
            _ if client.executor().now() >= end => return None,
            0..12 => stream.send(Sent::Progress),
            12..18 => stream.create(WatchChecker::new(requests::watch(client))),
            18..23 => {
                stream.send(Sent::Cancel(client.pick(&[stream.checker.ids(), vec![1]].concat())));
            }
            23 => stream.send_request(None),
            24 => stream.requests = None,
            25..35 => client.pause(800).await,
            _ => {}
        }
        stream.poll(client.millis(1_000)).await?;
    }
    while !client.model(|model| stream.checker.is_current(model)) {
        stream.poll(client.millis(200)).await?;
    }
    Some(())
}

pub(super) struct WatchStream<'a> {
    connection: &'a Connection<'a>,
    /// `None` once the client has closed its half of the stream.
    requests: Option<mpsc::UnboundedSender<WatchRequest>>,
    responses: Responses<WatchResponse>,
    checker: StreamChecker,
}

impl<'a> WatchStream<'a> {
    pub(super) fn new(connection: &'a Connection<'a>) -> Self {
        let (requests, mut receiver) = mpsc::unbounded_channel();
        let responses = connection.api.watch(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
        let checker = StreamChecker::new(connection.api.server.settings.clone());
        Self { connection, requests: Some(requests), responses, checker }
    }

    pub(super) fn create(&mut self, watch: WatchChecker) {
        self.send(Sent::Create(watch, self.connection.begin().revealed));
    }

    pub(super) fn send(&mut self, sent: Sent) {
        self.send_request(Some(match &sent {
            Sent::Create(watch, _) => RequestUnion::CreateRequest(watch.request().clone()),
            Sent::Cancel(id) => RequestUnion::CancelRequest(WatchCancelRequest { watch_id: *id }),
            Sent::Progress => RequestUnion::ProgressRequest(WatchProgressRequest {}),
        }));
        if self.requests.is_some() {
            self.checker.note(sent);
        }
    }

    /// Checks the next response. Returns `None` if the stream has failed or ended.
    pub(super) async fn next(&mut self) -> Option<WatchResponse> {
        let Self { connection, requests, responses, checker } = self;
        loop {
            let Some(response) = connection.disturb(responses.next()).await else { continue };
            let Some(response) = response else {
                connection.client.check(|_| checker.check_end(requests.is_none()));
                return None;
            };
            let call = connection.begin();
            connection.excuse_removal();
            connection.client.check(|model| match &response {
                Ok(response) => checker.check(model, response),
                Err(error) => {
                    let describe =
                        || "etcd's Go client gives up a watch after `no leader`".to_owned();
                    Availability
                        .require(*error != Error::NoLeader || call.requires_leader, describe)?;
                    checkers::end_of_stream(model, &call, *error)
                }
            });
            return response.ok();
        }
    }

    async fn poll(&mut self, timeout: Duration) -> Option<()> {
        let executor = self.connection.client.executor();
        executor.timeout(timeout, self.next()).await.map_or(Some(()), |response| response.map(drop))
    }

    fn send_request(&self, request_union: Option<RequestUnion>) {
        if let Some(requests) = &self.requests {
            let request = WatchRequest { request_union };
            // If the stream has failed, its responses report that.
            let _ = requests.send(request);
        }
    }
}
