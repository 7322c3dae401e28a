//! A queue of messages to one member, over a connection that is reopened whenever it fails or stalls.

use std::convert::identity;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lessor::MemberId;
use tokio::sync::mpsc;
use tracing::{info, warn};

use super::dialer::Dialer;
use super::frame::{Connection, FrameReader};
use super::platform::Task;
use crate::knobs;

const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// A lane redials after this long without a keepalive, which is then overdue by half of its interval.
const STALL_TIMEOUT: Duration = Duration::from_millis(1_500);

pub(super) struct Lane {
    queue: mpsc::Sender<Queued>,
    /// Each message holds a clone until it is written or dropped.
    unsent: Arc<()>,
    health: Arc<Health>,
    _task: Task,
}

#[derive(Default)]
struct Health {
    has_lost: AtomicBool,
    is_failing: AtomicBool,
}

struct Queued {
    message: Vec<u8>,
    _unsent: Arc<()>,
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

impl Lane {
    pub(super) fn open(dialer: &Arc<Dialer>, to: MemberId, name: &'static str) -> Self {
        let (queue, queued) = mpsc::channel(knobs::UNSENT_MESSAGES.get());
        let health = Arc::<Health>::default();
        let run = run_outbound(dialer.clone(), to, name, queued, health.clone());
        Self {
            queue,
            unsent: Arc::new(()),
            health,
            _task: Task::spawn(&*dialer.endpoint.platform, run),
        }
    }

    /// Drops the message if the queue is full.
    pub(super) fn send(&self, message: Vec<u8>) {
        if self.queue.try_send(Queued { message, _unsent: self.unsent.clone() }).is_err() {
            self.health.has_lost.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.health.is_failing.load(Ordering::Relaxed)
    }

    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.unsent) > 1
    }

    /// Whether messages may have been lost since the last call.
    pub(super) fn take_loss(&self) -> bool {
        self.health.has_lost.swap(false, Ordering::Relaxed)
    }
}

async fn run_outbound(
    dialer: Arc<Dialer>,
    to: MemberId,
    lane: &str,
    mut queue: mpsc::Receiver<Queued>,
    health: Arc<Health>,
) {
    let mut logged = None;
    let mut replacement = None;
    loop {
        let ended: io::Result<()> = async {
            let Connection { mut reader, mut writer } = match replacement.take() {
                Some(connection) => connection,
                None => dialer.connect(to, false).await?,
            };
            info!(member = to.0, lane, "connected");
            logged = None;
            health.is_failing.store(false, Ordering::Relaxed);
            tokio::select! {
                biased;
                ended = writer.send_loop(&mut queue, identity) => ended,
                connection = replace_when_stalled(&mut reader, &dialer, to) => {
                    replacement = Some(connection?);
                    Err(io::Error::other("the connection has stalled"))
                }
            }
        }
        .await;
        let Err(error) = ended.map_err(|error| error.to_string()) else { return };
        if logged.as_ref() != Some(&error) {
            warn!(member = to.0, lane, error, "cannot reach a member; retrying");
            logged = Some(error);
        }
        while queue.try_recv().is_ok() {}
        health.has_lost.store(true, Ordering::Relaxed);
        if replacement.is_none() {
            health.is_failing.store(true, Ordering::Relaxed);
            dialer.endpoint.platform.sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Reads keepalives, and dials while one is overdue. A handshake that overtakes it shows that the connection is
/// half-open or in retransmission backoff. On a link that is merely slow the keepalive comes first.
async fn replace_when_stalled(
    reader: &mut FrameReader,
    dialer: &Dialer,
    to: MemberId,
) -> io::Result<Connection> {
    let platform = &*dialer.endpoint.platform;
    loop {
        let redial = async {
            platform.sleep(STALL_TIMEOUT).await;
            loop {
                if let Ok(connection) = dialer.connect(to, false).await {
                    return connection;
                }
                platform.sleep(RECONNECT_DELAY).await;
            }
        };
        tokio::select! {
            biased;
            keepalive = reader.read(0) => drop(keepalive?),
            connection = redial => return Ok(connection),
        }
    }
}
