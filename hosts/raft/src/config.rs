//! The settings of a member.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::backend::RedbBackend;
use lessor::{Command, MemberId};

use crate::limits::LogLimits;
use crate::storage::journal_file::WrapJournal;
use crate::storage::origin::hash;
use crate::{ClientListener, OpenError, Security};

pub(crate) const DEFAULT_CACHE_BYTES: usize = 32 << 20;
pub(crate) const DEFAULT_GROUP: &str = "leases";

/// The settings of a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Which member of the group this is.
    pub member: MemberId,
    /// The file with the member's leases and log. While the member runs, and after a crash, the newest entries are in
    /// `<path>.journal`.
    pub path: PathBuf,
    /// The address of each member, this one included, such as `10.0.0.7:7400`. All members must list the same IDs when
    /// they bootstrap the group. Each member's own address is replicated, so a member that moves changes only its own
    /// list.
    pub members: BTreeMap<MemberId, String>,
    /// The address on which the member listens. Default: the address that the others use.
    pub listen: Option<String>,
    /// The name of the group, which keeps the members of two groups apart. Default `leases`.
    pub group: String,
    /// The unit of time of the group: a leader sends a heartbeat with each tick. Default 100 ms. Make it longer than a
    /// round trip.
    pub tick: Duration,
    /// The election timeout: after this many ticks without a heartbeat, and at most twice as many, another member
    /// starts an election. Default 10.
    pub election_ticks: u32,
    /// Whether the member joins an existing group with an empty store, and waits for [`add`](crate::Group::add). By
    /// default it bootstraps the group with the other listed members. This has no effect once the member has a store.
    pub joins: bool,
    /// Whether the group's first election waits for every founder. Otherwise two founders with empty stores can be a
    /// majority, and serve a second, empty group. Default true.
    pub requires_all_founders: bool,
    /// The settings of the lease engine.
    pub leases: lessor::Config,
    /// Whether a follower forwards requests to the leader. If not, it refuses them and names the leader
    /// ([`RequestError::NotPrimary`](lessor::RequestError::NotPrimary)). Default true.
    pub forwards: bool,
    /// Configures the store once it is open, for example with the [tables](RedbBackend::host_tables) that execute your
    /// own commands. It must be the same at all members. Default: no change.
    pub store: fn(RedbBackend) -> RedbBackend,
    /// Who may act as a member, the same for all of them. Default: no TLS, which is allowed only on loopback.
    pub security: Security,
    /// Allows an address beyond loopback without TLS: any host that reaches it can act as a member, and download the
    /// store. Default false.
    pub allow_insecure: bool,
    /// The largest request, in bytes of keys and payload. See
    /// [`Handle::with_max_request_bytes`](lessor::driver::Handle::with_max_request_bytes). Default 8 MiB.
    pub max_request_bytes: usize,
    /// How many bytes of applied entries are kept, in memory and on disk. The leader keeps up to twice as many for a
    /// member that is catching up, which must cover the writes during a snapshot transfer. Default 32 MiB; below that,
    /// messages and windows shrink in proportion. A [deferred](lessor::backend::Backend::defer) commit counts from its flush.
    pub max_log_bytes: u64,
    /// The size of redb's page cache, in bytes. Default 32 MiB.
    pub cache_bytes: usize,
    /// The listener for the clients that [`connect`](crate::connect) to this member. Default: none.
    pub clients: Option<ClientListener>,
    /// Wraps the journal's storage, so that tests can inject a slow disk.
    #[doc(hidden)]
    pub wrap_journal: Option<WrapJournal>,
    /// Identifies the changes that the host makes in a restored store. Founders with different tags refuse each other.
    /// Not a stable API.
    #[doc(hidden)]
    pub recovery_tag: u64,
    /// Recognises the commands that the host proposes without a client. They do not count as writes when a recovered
    /// group and its old one decide which of them stops. Not a stable API.
    #[doc(hidden)]
    pub is_upkeep: Option<fn(&Command) -> bool>,
    /// If set, the peer port gives an [`Admin`](crate::Admin) only the status and the roster, and this reason for refusing
    /// the rest. Not a stable API.
    #[doc(hidden)]
    pub admin_refusal: Option<&'static str>,
    /// A member ID that was in the list twice.
    twice: Option<MemberId>,
}

impl Config {
    /// The settings of this member, with everything else at its default.
    #[must_use]
    pub fn new(
        member: MemberId,
        path: impl AsRef<Path>,
        members: impl IntoIterator<Item = (MemberId, String)>,
    ) -> Self {
        let mut by_number = BTreeMap::new();
        let mut twice = None;
        for (member, address) in members {
            twice = by_number.insert(member, address).map(|_| member).or(twice);
        }
        Self {
            member,
            path: path.as_ref().to_owned(),
            members: by_number,
            listen: None,
            group: DEFAULT_GROUP.to_owned(),
            tick: Duration::from_millis(100),
            election_ticks: 10,
            joins: false,
            requires_all_founders: true,
            leases: lessor::Config::default(),
            forwards: true,
            store: |store| store,
            security: Security::default(),
            allow_insecure: false,
            max_request_bytes: 8 << 20,
            max_log_bytes: LogLimits::DEFAULT.log,
            cache_bytes: DEFAULT_CACHE_BYTES,
            clients: None,
            wrap_journal: None,
            recovery_tag: 0,
            is_upkeep: None,
            admin_refusal: None,
            twice,
        }
    }

    /// Validates the list of members and the listener, and returns this member's address.
    pub(crate) fn check(&self) -> Result<String, OpenError> {
        if let Some(member) = self.twice {
            return Err(OpenError::Twice(member));
        }
        let mut by_address = BTreeMap::new();
        for (member, address) in &self.members {
            if let Some(other) = by_address.insert(address, *member) {
                let members = (other, *member);
                let address = address.clone();
                return Err(OpenError::SameAddress { members, address });
            }
        }
        let address = self.members.get(&self.member).ok_or(OpenError::NotAMember(self.member))?;
        let listen = self.listen.as_ref().unwrap_or(address);
        if self.security.is_open_at(listen) && !self.allow_insecure {
            return Err(OpenError::InsecurePeerPort(listen.clone()));
        }
        Ok(address.clone())
    }

    /// Returns the store's absolute path, because the program may change its working directory later.
    pub(crate) fn absolute_path(&self) -> PathBuf {
        std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone())
    }

    /// Returns the group's ID: a nonzero hash of its name and its founders' IDs.
    pub(crate) fn group_id(&self) -> u64 {
        let founders: Vec<MemberId> = self.members.keys().copied().collect();
        hash(&(&self.group, founders)).max(1)
    }
}

/// The settings of a [`RaftLog`](crate::RaftLog).
#[derive(Clone, Debug)]
pub struct Settings {
    /// This member.
    pub member: MemberId,
    /// The members that bootstrap the group, including this one; empty if it joins. Ignored once the member has a log.
    pub founders: Vec<MemberId>,
    /// The ID of the group, such as a hash of its initial members. Ignored by a member that joins or has a log.
    pub group: u64,
    /// The shortest election timeout, in ticks; the longest is twice that. A leader steps down after this long
    /// without a quorum.
    pub election_ticks: u32,
    /// How many applied entries are kept for members that are down. One that misses more gets a snapshot.
    pub keep: u64,
    /// RNG seed for election timeouts and store IDs. It must differ on every start and at every member.
    pub seed: u64,
}
