//! A connection to one process of a member, whose calls can be delayed or cancelled.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use lessor::MemberId;
use lessor_etcd::Error;

use crate::server::checkers::{self, Call};
use crate::server::client::Client;
use crate::server::front::Front;
use crate::server::model::Permit;

/// HTTP/2's default flow-control window for a stream.
const WINDOW: u32 = 65_535;

pub(crate) struct Connection<'a> {
    pub(crate) client: &'a Client,
    pub(crate) api: Front,
    /// The index of the server's process in the model.
    pub(crate) process: usize,
    is_disturbed: bool,
}

impl<'a> Connection<'a> {
    /// Connects to any member, even one that is isolated. The connection's calls use random headers.
    pub(crate) async fn any(client: &'a Client) -> Self {
        loop {
            client.pause(100).await;
            let window = client.pick(&[100, WINDOW, WINDOW, WINDOW]);
            if let Some(mut it) = Self::try_open(client, client.member(), window).await {
                it.is_disturbed = client.one_in(2);
                it.api.requires_leader = client.one_in(3);
                it.api.has_deadlines = it.is_disturbed;
                return it;
            }
        }
    }

    pub(crate) async fn open(client: &'a Client, member: MemberId) -> Self {
        loop {
            client.pause(30).await;
            match Self::try_open(client, member, WINDOW).await {
                Some(connection) => return connection,
                None => client.pause(300).await,
            }
        }
    }

    pub(crate) async fn try_open(
        client: &'a Client,
        member: MemberId,
        window: u32,
    ) -> Option<Self> {
        let process = client.model(|model| model.last_process(member))?;
        let api = Box::pin(Front::connect(client, process, window)).await?;
        tracing::info!("connects to member {member}");
        Some(Self { client, api, process, is_disturbed: false })
    }

    /// What is known at the start of a call.
    pub(crate) fn begin(&self) -> Call {
        let process = self.process;
        let settings = self.api.server.settings.clone();
        let (start, applied, revealed) = self
            .client
            .model(|it| (it.position(), it.applied(process), it.process(process).revealed));
        Call {
            start,
            process,
            applied,
            revealed,
            settings,
            requires_leader: self.api.requires_leader,
            took: Duration::ZERO,
        }
    }

    /// A member that is being removed stops by itself.
    pub(crate) fn excuse_removal(&self) {
        if !self.client.process.remaining_members().contains(&self.api.server.settings.member) {
            self.client.model(|model| model.process_mut(self.process).has_stopped = true);
        }
    }

    /// Makes a call that may write what `permit` names. Returns `None` if it was cancelled or the cluster was
    /// unavailable.
    pub(crate) async fn call<T>(
        &self,
        permit: Option<Permit>,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<(Call, Result<T, Error>)> {
        let client = self.client;
        let call = self.begin();
        let began = self.client.executor().now();
        if let Some(permit) = &permit {
            client.model(|model| model.permit(permit));
        }
        let result = self.disturb(Box::pin(request)).await?;
        let call = Call { took: client.executor().now().saturating_since(began), ..call };
        let Err(error) = result else { return Some((call, result)) };
        if let Some(permit) = permit.filter(|permit| permit.is_void_after(error)) {
            client.check(|model| model.use_up(&permit));
        }
        self.excuse_removal();
        client.check(|model| checkers::availability(model, &call, error, call.took));
        (!checkers::is_unavailable(error)).then_some((call, result))
    }

    /// Runs a future, and at random delays or drops it each time that it is woken. Returns `None` if it was dropped.
    pub(crate) async fn disturb<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        if !self.is_disturbed {
            return Some(future.await);
        }
        let mut future = pin!(future);
        loop {
            if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
                return Some(output);
            }
            if self.client.one_in(50) {
                return None;
            }
            let mut is_woken = false;
            poll_fn(|_| {
                if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }
            })
            .await;
            match self.client.below(50) {
                0 => return None,
                1 => self.client.pause(1_500).await,
                2..8 => self.client.pause(150).await,
                _ => {}
            }
        }
    }
}
