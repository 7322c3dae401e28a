//! Short-lived connections to processes that are not accepted as members, over which both sides learn whom they have met.

use std::collections::BTreeMap;
use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use lessor::MemberId;
use tokio::sync::mpsc;

use super::dialer::Dialer;
use super::platform::{Task, timeout};

const MAX_CONNECTIONS: usize = 64;
const MAX_UNSENT: usize = 16;
const LIFETIME: Duration = Duration::from_secs(3);

/// The connections, by the receiver's ID and address.
#[derive(Default)]
pub(super) struct Outsiders(BTreeMap<(MemberId, String), Outsider>);

type Outsider = (mpsc::Sender<Vec<u8>>, Task);

impl Outsiders {
    /// Sends a message, which may be lost. Gossip repeats it for as long as the process is there.
    pub(super) fn send(
        &mut self,
        dialer: &Arc<Dialer>,
        to: MemberId,
        address: &str,
        message: Vec<u8>,
    ) {
        self.0.retain(|_, (_, task)| !task.is_finished());
        let key = (to, address.to_owned());
        if self.0.len() < MAX_CONNECTIONS && !self.0.contains_key(&key) {
            let (queue, queued) = mpsc::channel(MAX_UNSENT);
            let run = run(dialer.clone(), to, address.to_owned(), queued);
            self.0.insert(key.clone(), (queue, Task::spawn(&*dialer.endpoint.platform, run)));
        }
        if let Some((queue, _)) = self.0.get(&key) {
            let _ = queue.try_send(message);
        }
    }
}

async fn run(
    dialer: Arc<Dialer>,
    to: MemberId,
    address: String,
    mut queue: mpsc::Receiver<Vec<u8>>,
) {
    let hello = dialer.own.to(to, false);
    let Ok(mut connection) = dialer.endpoint.connect(&address, &hello).await else { return };
    let send = connection.writer.send_loop(&mut queue, identity);
    tokio::select! {
        biased;
        _ = timeout(&*dialer.endpoint.platform, LIFETIME, send) => {}
        _ = connection.reader.next() => {}
    }
}
