//! Administers a running member over its peer port.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lessor::driver::LogError;
use lessor::{LogIndex, MemberId, Request, RequestError};

use crate::storage::backup::NewFile;
use crate::transport::handshake::{Endpoint, Hello};
use crate::transport::platform::{Platform, TokioPlatform, run_blocking, timeout};
use crate::transport::resolver::Resolver;
use crate::transport::rpc::client::{Client, RpcError};
use crate::transport::rpc::{Call, Reply};
use crate::{GroupError, Roster, Security, Status};

/// A client of one member. It authenticates as a peer does: with `Security::Tls` it needs a certificate of the group.
///
/// Each call opens a connection on the current tokio runtime, and fails if the member is silent for 3 s. A call that
/// the member is still working on has no timeout.
#[derive(Clone, Debug)]
pub struct Admin {
    security: Security,
    group: String,
    member: MemberId,
    address: String,
    /// The platform that runs the calls; `None` means the current tokio runtime.
    platform: Option<Arc<dyn Platform>>,
    resolver: Arc<Resolver>,
    /// The peer address of the member in which this client runs, or else empty.
    own_address: String,
}

/// Why a call of an [`Admin`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// The connection failed. The call may have taken effect, and can be repeated.
    #[error(transparent)]
    Connection(#[from] io::Error),
    /// The member refused a membership change.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The leadership did not move.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The member's peer port does not serve this call, for this reason.
    #[error("{0}")]
    Forbidden(String),
    /// The backup could not be taken or written. No file was created.
    #[error("backup failed: {0}")]
    Backup(LogError),
}

/// Asks the member at an address for its status, as [`Admin::status`] does.
///
/// # Errors
///
/// The member does not respond.
pub async fn status(
    security: &Security,
    group: &str,
    member: MemberId,
    address: &str,
) -> io::Result<Status> {
    Admin::new(security, group, member, address).status().await
}

impl Admin {
    /// A client of the member with this ID and address, in the group of this name.
    #[must_use]
    pub fn new(security: &Security, group: &str, member: MemberId, address: &str) -> Self {
        Self {
            security: security.clone(),
            group: group.to_owned(),
            member,
            address: address.to_owned(),
            platform: None,
            resolver: Arc::default(),
            own_address: String::new(),
        }
    }

    /// The roster of whichever member listens at an address. Its [`member`](Roster::member) is that member's ID.
    ///
    /// # Errors
    ///
    /// The member does not respond.
    pub async fn roster_at(security: &Security, group: &str, address: &str) -> io::Result<Roster> {
        Self::new(security, group, MemberId(0), address).roster().await
    }

    /// Returns the member's roster. It is public for the simulator, which needs [`with_platform`](Self::with_platform).
    #[doc(hidden)]
    pub async fn roster(&self) -> io::Result<Roster> {
        let Reply::Roster(roster) = call(&self.connect(), Call::Roster).await? else {
            return Err(unexpected());
        };
        roster.map(Roster::from).ok_or_else(not_running)
    }

    /// The status of the member.
    ///
    /// # Errors
    ///
    /// The member does not respond.
    pub async fn status(&self) -> io::Result<Status> {
        let Reply::Status(status) = call(&self.connect(), Call::Status).await? else {
            return Err(unexpected());
        };
        status.map(Status::from).ok_or_else(not_running)
    }

    /// Calls [`Group::add`](crate::Group::add) at the member, which must lead.
    ///
    /// # Errors
    ///
    /// [`AdminError::Group`] or [`AdminError::Connection`].
    pub async fn add(&self, member: MemberId) -> Result<(), AdminError> {
        self.change(Call::Add(member)).await
    }

    /// Calls [`Group::register`](crate::Group::register) at the member, which must lead.
    ///
    /// # Errors
    ///
    /// [`AdminError::Group`] or [`AdminError::Connection`].
    pub async fn register(&self, member: MemberId, address: &str) -> Result<(), AdminError> {
        self.change(Call::Register(member, address.to_owned())).await
    }

    /// Calls [`Group::remove`](crate::Group::remove) at the member, which must lead.
    ///
    /// # Errors
    ///
    /// [`AdminError::Group`] or [`AdminError::Connection`].
    pub async fn remove(&self, member: MemberId) -> Result<(), AdminError> {
        self.change(Call::Remove(member)).await
    }

    /// Makes the member the leader.
    ///
    /// # Errors
    ///
    /// [`AdminError::Request`] or [`AdminError::Connection`].
    pub async fn promote(&self) -> Result<(), AdminError> {
        self.request(Request::Promote).await
    }

    /// Makes the member hand its leadership over, if it leads.
    ///
    /// # Errors
    ///
    /// [`AdminError::Request`] or [`AdminError::Connection`].
    pub async fn demote(&self) -> Result<(), AdminError> {
        self.request(Request::Demote).await
    }

    /// Writes a consistent copy of the member's leases and host tables to a new file, verifies it, and returns its log
    /// index. A backup of the leader has every change that was acknowledged before the call.
    ///
    /// The member first copies its store within its own directory. Its writes wait for that; renews do not.
    ///
    /// # Errors
    ///
    /// [`AdminError::Backup`], also if the file exists, or [`AdminError::Connection`].
    pub async fn backup(&self, path: impl AsRef<Path>) -> Result<LogIndex, AdminError> {
        let platform = self.platform();
        let client = self.connect();
        let path = path.as_ref();
        let failed =
            |error: LogError| AdminError::Backup(format!("{}: {error}", path.display()).into());
        let files = platform.files();
        let name = path.to_owned();
        let create = move || Ok(NewFile::create(files, &name)?);
        let mut copy = run_blocking(&*platform, create).await.map_err(failed)?;
        let mut offset = 0;
        loop {
            let data = self.backup_chunk(&client, offset).await?;
            if data.is_empty() {
                break;
            }
            offset += data.len() as u64;
            let append = move || Ok(copy.write_all(&data).map(|()| copy)?);
            copy = run_blocking(&*platform, append).await.map_err(failed)?;
        }
        run_blocking(&*platform, move || copy.finish_backup()).await.map_err(failed)
    }

    #[doc(hidden)]
    #[must_use]
    pub fn with_platform(self, platform: Arc<dyn Platform>) -> Self {
        Self { platform: Some(platform), ..self }
    }

    /// Makes the calls on behalf of the member at this peer address. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn in_member(self, own_address: String) -> Self {
        Self { own_address, ..self }
    }

    /// Runs calls of this client with a timeout that starts once the member's name has been looked up. Not a stable API.
    #[doc(hidden)]
    pub async fn within<T>(
        &self,
        limit: Duration,
        calls: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let platform = self.platform();
        self.resolver.resolve(&*platform, &self.address).await?;
        timeout(&*platform, limit, calls).await?
    }

    /// Copies the member's store into memory, for the simulator.
    #[doc(hidden)]
    pub async fn download(&self) -> Result<Vec<u8>, AdminError> {
        let client = self.connect();
        let mut bytes = Vec::new();
        loop {
            match self.backup_chunk(&client, bytes.len() as u64).await? {
                chunk if chunk.is_empty() => return Ok(bytes),
                chunk => bytes.extend_from_slice(&chunk),
            }
        }
    }

    async fn backup_chunk(&self, client: &Client, offset: u64) -> Result<Bytes, AdminError> {
        let Reply::Backup(chunk) = privileged_call(client, Call::Backup { offset }).await? else {
            return Err(unexpected().into());
        };
        let failed = |why| AdminError::Backup(format!("member {}: {why}", self.member).into());
        let data = chunk.map_err(failed)?.verify();
        Ok(data.ok_or_else(|| io::Error::other("checksum mismatch in a backup chunk"))?)
    }

    async fn change(&self, change: Call) -> Result<(), AdminError> {
        let Reply::Changed(result) = privileged_call(&self.connect(), change).await? else {
            return Err(unexpected().into());
        };
        Ok(result.map_err(GroupError::from)?)
    }

    async fn request(&self, request: Request) -> Result<(), AdminError> {
        let client = self.connect();
        let Reply::Response(result) = privileged_call(&client, Call::Request(request)).await?
        else {
            return Err(unexpected().into());
        };
        Ok(result.map(drop)?)
    }

    fn platform(&self) -> Arc<dyn Platform> {
        self.platform.clone().unwrap_or_else(|| Arc::new(TokioPlatform::current()))
    }

    fn connect(&self) -> Client {
        let platform = self.platform();
        let endpoint = Endpoint::new(platform.clone(), self.security.clone())
            .with_resolver(self.resolver.clone());
        let hello = Hello::of_admin(&self.group, self.member).at(self.own_address.clone());
        let address = self.address.clone();
        Client::new(&*platform, async move { endpoint.connect(&address, &hello).await })
    }
}

async fn call(client: &Client, call: Call) -> io::Result<Reply> {
    client.call(call).await.map_err(|error| match error {
        RpcError::NotSent(error) => error,
        RpcError::NoReply => {
            io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was lost before the reply")
        }
    })
}

async fn privileged_call(client: &Client, privileged: Call) -> Result<Reply, AdminError> {
    let reply = call(client, privileged).await?;
    if let Reply::Forbidden(why) = reply { Err(AdminError::Forbidden(why)) } else { Ok(reply) }
}

fn not_running() -> io::Error {
    io::Error::other("the member is starting or stopping")
}

fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the reply does not match the call")
}
