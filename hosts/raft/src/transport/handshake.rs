//! Opens a connection: TLS if configured, a [`Hello`], and in reply an empty frame or the reason for a refusal.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use lessor::MemberId;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::caller::Credential;
use super::frame::Connection;
use super::platform::{Platform, Stream, timeout};
use super::resolver::Resolver;
use crate::codec::{PROTOCOL, to_postcard};
use crate::limits::MAX_HANDSHAKE_BYTES;

const MAGIC: &[u8] = b"lessor-raft\0";
/// Release 0.1.10 speaks [`PROTOCOL`], but announces this one or a later one. So each message's header decides.
const OLDEST_HELLO: u16 = 4;
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before each retry of a handshake that the peer cut off.
const RETRY_DELAYS_MS: [u64; 5] = [5, 10, 20, 40, 80];
/// The beginnings of four refusals. They give the [`RefusalKind`], so they are part of the protocol.
const OTHER_PROTOCOL: &str = "protocol ";
const OTHER_GROUP: &str = "this is a member of the group ";
const OTHER_STORE: &str = "another store ";
const OTHER_MEMBER: &str = "this is member ";
const CLIENT_CERTIFICATE: &str = "the certificate is only fit for a client; on the peer port, use one whose extended key usage has serverAuth too";
/// The receiver's ID in a handshake that is meant for whichever member is at the address.
pub(super) const ANY_MEMBER: MemberId = MemberId(0);

/// A member's reason for refusing a connection. It comes inside an [`io::Error`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    kind: RefusalKind,
    message: String,
}

/// The cause of a [`Refusal`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RefusalKind {
    /// The member runs a release that is too old or too new.
    OtherProtocol,
    /// The member's group has another name. The message gives both names.
    OtherGroup,
    /// The member has another ID than the caller expects, or the caller's own.
    OtherMember,
    /// The member has another store than the caller expects.
    OtherStore,
    /// Any other cause, which only the message gives.
    Unclassified,
}

impl Refusal {
    /// The refusal in an error, if it is one.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    /// The cause.
    #[must_use]
    pub fn kind(&self) -> RefusalKind {
        self.kind
    }

    fn decode(frame: &[u8]) -> Self {
        let message = String::from_utf8_lossy(frame).into_owned();
        let kinds = [
            (OTHER_PROTOCOL, RefusalKind::OtherProtocol),
            (OTHER_GROUP, RefusalKind::OtherGroup),
            (OTHER_MEMBER, RefusalKind::OtherMember),
            (OTHER_STORE, RefusalKind::OtherStore),
        ];
        let found = kinds.into_iter().find(|(start, _)| message.starts_with(start));
        Self { kind: found.map_or(RefusalKind::Unclassified, |(_, kind)| kind), message }
    }
}

/// Who may use a port: as a member or administrator, or on a [listener for clients](crate::ClientListener) as a client.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub enum Security {
    /// Any host that reaches the port: keep it in a private network or a tunnel.
    #[default]
    None,
    /// The holders of a certificate of the group.
    #[cfg(feature = "tls")]
    Tls(crate::Tls),
}

impl Security {
    /// Whether a listener at this address admits other hosts without a certificate.
    pub(crate) fn is_open_at(&self, address: &str) -> bool {
        let host = address.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        matches!(self, Self::None) && !is_loopback
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The oldest protocol that understands what will be sent. The other fields may differ between protocols.
    protocol: u16,
    group: String,
    /// The sender's ID, or 0 for an admin client.
    pub(super) from: MemberId,
    /// The receiver's ID. An admin client and gossip may give [`ANY_MEMBER`].
    pub(super) to: MemberId,
    /// Where peers reach the sender. An admin client has none, unless it runs in a member.
    pub(super) address: String,
    /// Whether calls follow, instead of Raft messages.
    pub(super) is_rpc: bool,
    /// The store that the caller expects, if it knows one. It is appended to the frame without a tag.
    #[serde(skip)]
    pub(super) callee: Option<Callee>,
}

/// The random numbers that identify a member's store. Two groups may share a name and member IDs, but not these.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Callee {
    pub(super) store: u32,
    /// The number of the store's last start, which distinguishes it from a copy. `None` accepts any start.
    pub(super) start: Option<u32>,
}

impl Hello {
    pub(crate) fn of_member(group: &str, member: MemberId, address: &str) -> Self {
        let group = group.to_owned();
        let address = address.to_owned();
        Self {
            protocol: PROTOCOL,
            group,
            from: member,
            to: member,
            address,
            is_rpc: false,
            callee: None,
        }
    }

    pub(crate) fn of_admin(group: &str, to: MemberId) -> Self {
        Self::of_member(group, MemberId(0), "").to(to, true)
    }

    pub(crate) fn at(self, address: String) -> Self {
        Self { address, ..self }
    }

    /// Whether the sender is an admin client outside of any member.
    pub(super) fn is_operator(&self) -> bool {
        self.is_admin() && self.address.is_empty()
    }

    pub(super) fn is_admin(&self) -> bool {
        self.from == MemberId(0)
    }

    pub(super) fn to(&self, to: MemberId, is_rpc: bool) -> Self {
        Self { to, is_rpc, ..self.clone() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let callee = self.callee.as_ref().map(to_postcard).unwrap_or_default();
        [MAGIC, &to_postcard(self), &callee].concat()
    }

    pub(super) fn decode(frame: &[u8]) -> Option<Self> {
        let (hello, rest) = postcard::take_from_bytes(frame.strip_prefix(MAGIC)?).ok()?;
        Some(Self { callee: postcard::from_bytes(rest).ok(), ..hello })
    }

    /// Whether the caller means the process with this store.
    pub(super) fn is_for(&self, own: Callee) -> bool {
        self.callee.is_none_or(|it| it.store == own.store && it.start.or(own.start) == own.start)
    }

    /// Decodes the hello of a caller of this member, or says why it is refused.
    pub(crate) fn check(&self, frame: &[u8]) -> Result<Self, String> {
        let Some(bytes) = frame.strip_prefix(MAGIC) else {
            return Err("the handshake is not that of lessor-raft; check the address".into());
        };
        let protocol: u16 = postcard::from_bytes(bytes).unwrap_or_default();
        if !(OLDEST_HELLO..=PROTOCOL).contains(&protocol) {
            return Err(format!(
                "{OTHER_PROTOCOL}{protocol} is not supported, only {PROTOCOL}; upgrade the older side"
            ));
        }
        let hello = Self::decode(frame).ok_or("malformed handshake")?;
        let Self { group, from: own, .. } = self;
        if hello.group != *group {
            return Err(format!(
                "{OTHER_GROUP}{group:?}, not of {:?}; check the addresses",
                hello.group
            ));
        }
        if hello.to != *own && !(hello.to == ANY_MEMBER && (hello.is_admin() || !hello.is_rpc)) {
            return Err(format!(
                "{OTHER_MEMBER}{own}, not member {}; check the addresses",
                hello.to
            ));
        }
        if hello.from == *own {
            return Err(format!("this is member {own} too; give each member its own ID"));
        }
        if self.callee.is_some_and(|store| !hello.is_for(store)) {
            return Err(format!(
                "{OTHER_STORE}of member {own} is expected by member {} at {:?}; if it is of another group, check the addresses",
                hello.from, hello.address
            ));
        }
        Ok(hello)
    }
}

impl fmt::Display for Hello {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { protocol, group, from, to, address, is_rpc, .. } = self;
        write!(f, "handshake for {} of ", if *is_rpc { "RPCs" } else { "Raft messages" })?;
        match from {
            MemberId(0) => f.write_str("an admin client"),
            member => write!(f, "member {member} at {address}"),
        }?;
        write!(f, " to member {to}, group {group:?}, protocol {protocol}")
    }
}

/// The local end of connections.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) platform: Arc<dyn Platform>,
    security: Security,
    resolver: Arc<Resolver>,
}

/// An address whose host name has been looked up.
pub(crate) struct Resolved<'a> {
    #[cfg_attr(
        not(feature = "tls"),
        expect(dead_code, reason = "a certificate must have the name")
    )]
    name: &'a str,
    addresses: Vec<String>,
}

impl Endpoint {
    pub(crate) fn new(platform: Arc<dyn Platform>, security: Security) -> Self {
        Self { platform, security, resolver: Arc::default() }
    }

    pub(crate) fn with_resolver(self, resolver: Arc<Resolver>) -> Self {
        Self { resolver, ..self }
    }

    /// Looks up the host name. No timeout of a handshake may include this.
    pub(crate) async fn resolve<'a>(&self, name: &'a str) -> io::Result<Resolved<'a>> {
        Ok(Resolved { name, addresses: self.resolver.resolve(&*self.platform, name).await? })
    }

    /// Connects, and retries a handshake that ends without a reply: until the first byte arrives, a flooded peer cannot
    /// distinguish the connection from the silent connections that it evicts. No call has been sent yet, so this is
    /// safe.
    pub(crate) async fn connect(&self, address: &str, hello: &Hello) -> io::Result<Connection> {
        let address = &self.resolve(address).await?;
        for delay in RETRY_DELAYS_MS.map(Duration::from_millis) {
            match self.connect_once(address, hello).await {
                Err(error) if is_hang_up(&error) => self.platform.sleep(delay).await,
                result => return result,
            }
        }
        self.connect_once(address, hello).await
    }

    /// Opens a connection, with TLS if configured.
    pub(crate) async fn dial(&self, address: &Resolved<'_>) -> io::Result<Connection> {
        let mut stream = Err(io::Error::other("the name has no address"));
        for candidate in &address.addresses {
            stream = self.platform.connect(candidate).await;
            if stream.is_ok() {
                break;
            }
        }
        let stream = stream?;
        let stream = match &self.security {
            Security::None => stream,
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.connect(stream, address.name).await?,
        };
        Ok(Connection::new(self.platform.clone(), stream))
    }

    /// The other end of [`dial`](Self::dial). It also returns what the caller has proved.
    pub(crate) async fn secure_incoming(
        &self,
        stream: Stream,
    ) -> io::Result<(Connection, Credential)> {
        let (stream, credential) = match &self.security {
            Security::None => (stream, Credential::Peer),
            #[cfg(feature = "tls")]
            Security::Tls(tls) => tls.accept(stream).await?,
        };
        Ok((Connection::new(self.platform.clone(), stream), credential))
    }

    async fn connect_once(&self, address: &Resolved<'_>, hello: &Hello) -> io::Result<Connection> {
        let handshake = async {
            let mut connection = self.dial(address).await?;
            connection.writer.send(&hello.encode()).await?;
            match connection.reader.read(MAX_HANDSHAKE_BYTES).await {
                Ok(refusal) if refusal.is_empty() => Ok(connection),
                Ok(refusal) => Err(io::Error::other(Refusal::decode(&refusal))),
                Err(error)
                    if error.kind() == io::ErrorKind::InvalidData && error.get_ref().is_none() =>
                {
                    Err(io::Error::other(
                        "the reply is not that of lessor-raft; check the address, and whether only one side uses TLS",
                    ))
                }
                Err(error) => Err(error),
            }
        };
        timeout(&*self.platform, HANDSHAKE_TIMEOUT, handshake).await?
    }

    pub(super) async fn accept(
        &self,
        stream: Stream,
        own: &Hello,
        on_first_byte: impl FnOnce(),
        on_refusal: impl Fn(String),
    ) -> io::Result<(Connection, Hello, Credential)> {
        let handshake = async {
            // The buffer holds only the first byte; later reads bypass it.
            let mut stream = BufReader::with_capacity(1, stream);
            if stream.fill_buf().await?.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            on_first_byte();
            let secured = self.secure_incoming(Box::new(stream)).await;
            let (mut connection, credential) =
                secured.inspect_err(|error| on_refusal(error.to_string()))?;
            let frame = connection.reader.read(MAX_HANDSHAKE_BYTES).await?;
            let hello = if let Credential::Client = credential {
                Err(CLIENT_CERTIFICATE.into())
            } else {
                own.check(&frame)
            };
            let refusal = hello.as_ref().err().inspect(|why| on_refusal((*why).clone()));
            connection.writer.send(refusal.map_or(&[], String::as_bytes)).await?;
            Ok((connection, hello.map_err(io::Error::other)?, credential))
        };
        timeout(&*self.platform, HANDSHAKE_TIMEOUT, handshake).await?
    }
}

fn is_hang_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_has_its_kind() {
        let callee = |store| Some(Callee { store, start: None });
        let own = Hello { callee: callee(1), ..Hello::of_member("leases", MemberId(2), "") };
        let valid = Hello::of_member("leases", MemberId(1), "").to(MemberId(2), false);
        for (hello, kind) in [
            (Hello { protocol: PROTOCOL + 1, ..valid.clone() }, RefusalKind::OtherProtocol),
            (Hello { group: "other".into(), ..valid.clone() }, RefusalKind::OtherGroup),
            (valid.to(MemberId(3), false), RefusalKind::OtherMember),
            (Hello { callee: callee(2), ..valid.clone() }, RefusalKind::OtherStore),
        ] {
            let why = own.check(&hello.encode()).unwrap_err();
            assert_eq!(Refusal::decode(why.as_bytes()).kind(), kind, "{why}");
        }
        assert_eq!(Refusal::decode(b"malformed handshake").kind(), RefusalKind::Unclassified);
    }
}
