//! Serves the calls of one connection concurrently.

use std::collections::BTreeMap;
use std::convert::identity;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use lessor::driver::{LogError, WeakHandle};
use lessor::{Request, RequestError, Response};
use tokio::sync::{OnceCell, mpsc};
use tokio::task::unconstrained;

use super::{Call, GroupErrorRecord, Reply};
use crate::Group;
use crate::codec::Checksummed;
use crate::knobs;
use crate::storage::backup::BackupSource;
use crate::storage::spool::Spool;
use crate::transport::admission::Slot;
use crate::transport::caller::UNTRUSTED;
use crate::transport::frame::Connection;
use crate::transport::platform::{Platform, run_blocking};

const NO_LEADER: RequestError = RequestError::NotPrimary { leader: None };

/// The member that serves the RPCs.
pub(crate) struct Service {
    pub(crate) handle: WeakHandle,
    pub(crate) group: Group,
    pub(crate) store: BackupSource,
    pub(crate) platform: Arc<dyn Platform>,
    /// See [`Config::admin_refusal`](crate::Config::admin_refusal).
    pub(crate) admin_refusal: Option<&'static str>,
}

/// Returns when the connection ends, which cancels its calls.
pub(in crate::transport) async fn serve(
    Connection { reader, mut writer }: Connection,
    service: &OnceLock<Service>,
    slot: &Slot,
    is_trusted: bool,
    is_operator: bool,
) {
    let (replies, mut queued) = mpsc::channel(knobs::UNSENT_CALLS.get());
    let backup = &OnceCell::new();
    let mut calls = pin!(stream::unfold(reader, |mut reader| async move {
        Some((Call::decode(&reader.next().await.ok()?)?, reader))
    }));
    let dispatch_loop = async {
        let mut running = FuturesUnordered::new();
        let mut cancels = BTreeMap::<u64, AbortHandle>::new();
        loop {
            tokio::select! {
                biased;
                Some(finished) = running.next() => if let Ok((id, reply)) = finished {
                    cancels.remove(&id);
                    let _ = replies.send(Reply::encode(&reply, id)).await;
                },
                call = calls.next() => match call {
                    None => return,
                    Some((id, Call::Cancel)) => cancels.remove(&id).iter().for_each(AbortHandle::abort),
                    Some((id, call)) => {
                        let (work, cancel) = abortable(async move { (id, dispatch(service.get(), call, backup, is_trusted, is_operator).await) });
                        cancels.insert(id, cancel);
                        // The calls share one task, whose tokio budget would make every ready call yield in turn.
                        running.push(unconstrained(work));
                    }
                },
            }
            slot.record_use(!cancels.is_empty());
        }
    };
    tokio::select! {
        biased;
        _ = writer.send_loop(&mut queued, identity::<Vec<u8>>) => {}
        () = dispatch_loop => {}
    }
}

async fn dispatch(
    service: Option<&Service>,
    call: Call,
    backup: &OnceCell<Spool>,
    is_trusted: bool,
    is_operator: bool,
) -> Reply {
    // A joiner needs the status and the roster before it is added.
    if !matches!(call, Call::Status | Call::Roster) && !is_trusted {
        return Reply::Forbidden(UNTRUSTED.to_owned());
    }
    if let Some(why) = service.and_then(|service| service.admin_refusal)
        && !is_always_served(&call, is_operator)
    {
        return Reply::Forbidden(why.to_owned());
    }
    match (call, service) {
        (Call::Request(request), Some(service)) => Reply::Response(service.request(request).await),
        (Call::Request(_), None) => Reply::Response(Err(NO_LEADER)),
        (Call::Status, Some(service)) => {
            Reply::Status(service.group.status().await.ok().map(Into::into))
        }
        (Call::Status, None) => Reply::Status(None),
        (Call::Add(member), Some(service)) => {
            Reply::Changed(service.group.add(member).await.map_err(Into::into))
        }
        (Call::Remove(member), Some(service)) => {
            Reply::Changed(service.group.remove(member).await.map_err(Into::into))
        }
        (Call::Register(member, address), Some(service)) => {
            Reply::Changed(service.group.register(member, &address).await.map_err(Into::into))
        }
        (Call::Roster, Some(service)) => {
            let mut roster = service.group.roster().await.ok();
            // With the ID of a store, a client could pose as a member.
            if let Some(roster) = roster.as_mut().filter(|_| !is_trusted) {
                roster.stores.clear();
            }
            Reply::Roster(roster.map(Into::into))
        }
        (Call::Roster, None) => Reply::Roster(None),
        (Call::Add(_) | Call::Remove(_) | Call::Register(..), None) => {
            Reply::Changed(Err(GroupErrorRecord::NotLeader(None)))
        }
        (Call::Backup { offset }, Some(service)) => {
            Reply::Backup(service.backup(backup, offset).await.map_err(|error| error.to_string()))
        }
        (Call::Backup { .. }, None) => Reply::Backup(Err("it is still starting; try again".into())),
        (Call::Cancel, _) => unreachable!("handled by the connection"),
    }
}

/// Members forward requests and membership changes, but none takes a backup of another.
fn is_always_served(call: &Call, is_operator: bool) -> bool {
    match call {
        Call::Status | Call::Roster | Call::Cancel => true,
        Call::Request(_) | Call::Add(_) | Call::Remove(_) | Call::Register(..) => !is_operator,
        Call::Backup { .. } => false,
    }
}

impl Service {
    async fn request(&self, request: Request) -> Result<Response, RequestError> {
        let handle = self.handle.upgrade().ok_or(NO_LEADER)?;
        let on_response = self.platform.observe_request(&request);
        let response = handle.request(request).await;
        if let Some(callback) = on_response {
            callback();
        }
        match response.map_err(RequestError::from) {
            // The caller would conclude from `Stopped` that its own member has stopped.
            Err(RequestError::Stopped) => Err(NO_LEADER),
            response => response,
        }
    }

    async fn backup(&self, backup: &OnceCell<Spool>, offset: u64) -> Result<Checksummed, LogError> {
        let spool = backup.get_or_try_init(|| self.store.spool()).await?.clone();
        let read = move || spool.read_at(offset, knobs::BACKUP_CHUNK_BYTES.get() as u64);
        Ok(Checksummed::new(run_blocking(&*self.platform, read).await?))
    }
}
