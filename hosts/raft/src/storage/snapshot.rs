//! The blocking work of a snapshot transfer. A snapshot is the leases in postcard, followed by the host's bytes.
//!
//! The leader spools it first, because redb frees no page while a read transaction is open, and a transfer can take
//! minutes. The follower spools it too, so that it is installed in one transaction.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use lessor::{LogIndex, StateAt};

use super::spool::Spool;
use crate::codec::to_postcard;
use crate::lock;

/// An encoded snapshot.
#[derive(Clone)]
pub(crate) struct Image {
    pub(crate) index: u64,
    pub(crate) spool: Spool,
    pub(crate) len: u64,
    /// The encoded leases end at or before this offset.
    pub(crate) leases_len: u64,
}

/// Jobs run one at a time, in order. `transfer` identifies the snapshot transfer.
pub(crate) enum Job {
    Encode(StateAt),
    Read { transfer: u64, spool: Spool, offset: u64, len: u64 },
    Append { transfer: u64, spool: Spool, data: Bytes },
    Decode { transfer: u64, image: Image },
}

pub(crate) enum JobResult {
    Encoded(io::Result<Image>),
    Read { transfer: u64, offset: u64, data: io::Result<Vec<u8>> },
    Appended { transfer: u64, len: io::Result<u64> },
    Decoded { transfer: u64, state: io::Result<StateAt> },
}

/// Where snapshots are spooled. By default in memory, and the host's bytes travel in [`StateAt`].
#[derive(Clone, Default)]
pub struct Spools(Option<Arc<Exchange>>);

/// Passes spools between the log and a [`StreamingBackend`](super::backend::StreamingBackend), past the driver.
pub(super) struct Exchange {
    pub(super) directory: Option<PathBuf>,
    pub(super) outgoing: Mutex<Option<Image>>,
    /// The received snapshot, positioned at the host's bytes; `None` if there are none.
    pub(super) incoming: Mutex<Option<Spool>>,
}

impl Spools {
    pub(super) fn shared(exchange: Arc<Exchange>) -> Self {
        Self(Some(exchange))
    }

    pub(crate) fn create(&self) -> Spool {
        Spool::new(self.0.as_ref().and_then(|exchange| exchange.directory.as_deref()))
    }

    pub(crate) fn run(&self, job: Job) -> JobResult {
        match job {
            Job::Encode(state) => JobResult::Encoded(match &self.0 {
                Some(exchange) => {
                    Ok(lock(&exchange.outgoing).take().expect("the backend has spooled it"))
                }
                None => encode(&state, self.create()),
            }),
            Job::Read { transfer, spool, offset, len } => {
                JobResult::Read { transfer, offset, data: spool.read_at(offset, len) }
            }
            Job::Append { transfer, mut spool, data } => JobResult::Appended {
                transfer,
                len: spool.write_all(&data).and_then(|()| spool.len()),
            },
            Job::Decode { transfer, image } => {
                JobResult::Decoded { transfer, state: self.decode(&image) }
            }
        }
    }

    fn decode(&self, image: &Image) -> io::Result<StateAt> {
        let Some(exchange) = &self.0 else {
            return decode(image.index, &image.spool.read_at(0, image.len)?);
        };
        let mut state = decode(image.index, &image.spool.read_at(0, image.leases_len)?)?;
        let host_start = image.leases_len - std::mem::take(&mut state.host).len() as u64;
        *lock(&exchange.incoming) = (host_start < image.len).then(|| image.spool.at(host_start));
        Ok(state)
    }
}

pub(super) fn encode(state: &StateAt, mut spool: Spool) -> io::Result<Image> {
    spool.write_all(&to_postcard(&state.snapshot))?;
    let leases_len = spool.len()?;
    spool.write_all(&state.host)?;
    Ok(Image { index: state.applied.0, len: spool.len()?, leases_len, spool })
}

pub(crate) fn decode(index: u64, bytes: &[u8]) -> io::Result<StateAt> {
    let (snapshot, host) = postcard::take_from_bytes(bytes).map_err(io::Error::other)?;
    Ok(StateAt { applied: LogIndex(index), snapshot, host: host.to_vec() })
}
