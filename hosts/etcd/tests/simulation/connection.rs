//! A node on one member's replica, or a connection to its server, whose calls can be delayed or cancelled at any await.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use lessor::{MemberId, Term};
use lessor_etcd::{Error, Node, Settings};

use crate::MEMBERS;
use crate::api::Api;
use crate::checkers::{self, Call};
use crate::client::Client;
use crate::front::Front;
use crate::model::Permit;
use crate::spec::SPARE_VISITS;

pub(crate) struct Connection<'a> {
    pub(crate) client: &'a Client,
    pub(crate) api: Api,
    pub(crate) settings: Settings,
    /// Its index in the model.
    pub(crate) process: usize,
    /// The highest revision of a KV response.
    revealed: Cell<i64>,
    is_disturbed: bool,
}

impl<'a> Connection<'a> {
    /// To any member, even one that is cut off or has stopped, and with any limits.
    pub(crate) async fn any(client: &'a Client) -> Self {
        let (settings, is_disturbed) = (draw_settings(client), client.one_in(2));
        let mut connection = Self { is_disturbed, ..Self::open(client, settings).await };
        if let Api::Front(front) = &mut connection.api {
            (front.requires_leader, front.has_deadlines) = (client.one_in(3), is_disturbed);
        }
        connection
    }

    pub(crate) async fn open(client: &'a Client, settings: Settings) -> Self {
        loop {
            client.pause(100).await;
            if let Some(connection) = Box::pin(Self::try_open(client, settings.clone())).await {
                tracing::info!("connects to member {}", settings.member);
                return connection;
            }
        }
    }

    /// A server has settings of its own.
    async fn try_open(client: &'a Client, mut settings: Settings) -> Option<Self> {
        let member = settings.member;
        let (process, replica) = client.model(|model| model.replica(member))?;
        let api = if client.process.has_servers() {
            settings = client.model(|model| model.process(process).server.clone())?;
            let front = Front::connect(&client.process, member).await?;
            client.model(|model| model.replica(member)).filter(|it| it.0 == process)?;
            Api::Front(front)
        } else {
            let node = Node::new(client.handle().clone(), replica, settings.clone());
            node.set_term(Term(checkers::TERM));
            Api::Node(node)
        };
        Some(Self { client, api, settings, process, revealed: Cell::new(0), is_disturbed: false })
    }

    /// What is known at the start of a call.
    pub(crate) fn begin(&self) -> Call {
        let (process, settings) = (self.process, self.settings.clone());
        let (start, applied) = self.client.model(|it| (it.position(), it.applied(process)));
        let requires_leader = matches!(&self.api, Api::Front(front) if front.requires_leader);
        Call { start, process, applied, revealed: self.revealed.get(), settings, requires_leader }
    }

    pub(crate) fn reveal(&self, revision: i64) {
        self.revealed.set(self.revealed.get().max(revision));
    }

    /// Makes a call that may write what `permit` names. Returns `None` if it was cancelled or the cluster was
    /// unavailable.
    pub(crate) async fn call<T>(
        &self,
        permit: Option<Permit>,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Option<(Call, Result<T, Error>)> {
        let (client, call, began) = (self.client, self.begin(), self.client.executor().now());
        if let Some(permit) = &permit {
            client.model(|model| model.permit(permit));
        }
        let result = self.disturb(Box::pin(request)).await?;
        let Err(error) = result else { return Some((call, result)) };
        if let Some(permit) = permit.filter(|permit| permit.is_void_after(error)) {
            client.check(|model| model.use_up(&permit));
        }
        let waited = client.executor().now().saturating_since(began);
        client.check(|model| checkers::availability(model, &call, error, waited));
        (!checkers::is_unavailable(error)).then_some((call, result))
    }

    /// Each time that the future is woken, it may have to wait, or be dropped.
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

pub(crate) fn default_settings(member: MemberId) -> Settings {
    let mut settings = Settings::default();
    (settings.member, settings.progress_interval) = (member, Duration::from_millis(400));
    // With the default, a watch that spins takes ten minutes to reach the simulator's limit on polls.
    settings.limits.changes_per_poll = 30;
    settings
}

/// Each limit is either small enough to be crossed, or the product's.
fn draw_settings(client: &Client) -> Settings {
    let mut settings = default_settings(client.pick(&MEMBERS));
    // Members with different quotas must still agree.
    settings.quota = client.profile().quota * client.pick(&[1, 1, 1, 1, 1, 1, 1, 2]);
    settings.watch_batch_bytes = client.pick(&[0, 1, 60, 60, 1 << 20, 1 << 20]);
    let limits = &mut settings.limits;
    for (limit, small) in [
        (&mut limits.request_bytes, [120, 140]),
        (&mut limits.operations, [3, 5]),
        (&mut limits.depth, [1, 2]),
        (&mut limits.nested_operations, [4, 9]),
        (&mut limits.read_bytes, [100, 600]),
        (&mut limits.small_read_keys, [0, 2]),
        (&mut limits.small_read_bytes, [0, 80]),
        (&mut limits.stream_bytes, [774, 1_100]),
        (&mut limits.changes_per_poll, [1, 3]),
    ] {
        *limit = client.pick(&[small[0], small[1], *limit, *limit, *limit]);
    }
    // As in the product, a small read has less than a large one.
    limits.small_read_keys = limits.small_read_keys.min(SPARE_VISITS);
    limits.small_read_bytes = limits.small_read_bytes.min(limits.read_bytes);
    limits.request_timeout = client.pick(&[client.millis(1_000), limits.request_timeout]);
    limits.apply_timeout = client.pick(&[client.millis(20), limits.apply_timeout]);
    limits.lock_ttl = 2;
    settings
}
