//! The settings of a member.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::MemberId;
use lessor::backend::RedbBackend;

use crate::limits::LogLimits;
use crate::storage::journal_file::WrapJournal;
use crate::storage::origin::hash;
use crate::{ClientListener, OpenError, Security};

pub(crate) const DEFAULT_CACHE_BYTES: usize = 32 << 20;

/// The settings of a member.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// Which member of the group this is.
    pub member: MemberId,
    /// The file with its leases and its log. While it runs, and after a crash, its last entries are in `<path>.journal`.
    pub path: PathBuf,
    /// The address of each member, this one included, such as `10.0.0.7:7400`. All members must have the same numbers in
    /// it when they bootstrap the group. Its own address is replicated, so a member that moves changes only its own list.
    pub members: BTreeMap<MemberId, String>,
    /// Where it listens. Default: the address that the others use.
    pub listen: Option<String>,
    /// The name of the group, which keeps the members of two groups apart. Default `leases`.
    pub group: String,
    /// The unit of time of the group: a leader sends a heartbeat with each tick. Default 100 ms. Make it longer than a
    /// round trip.
    pub tick: Duration,
    /// After so many ticks without a heartbeat, and at most twice as many, another member takes over. Default 10.
    pub election_ticks: u32,
    /// Whether it joins a group that exists, with an empty store. It waits for [`add`](crate::Group::add). Default:
    /// it founds the group with the others of the list. Once it has a store, this has no effect.
    pub joins: bool,
    /// Whether the group's first election waits for every founder; set it at all of them. Otherwise a founder that has
    /// never run and one that has lost its store can be a majority, and serve an empty group. Default: a majority will do.
    pub requires_all_founders: bool,
    /// The settings of the lease engine.
    pub leases: lessor::Config,
    /// Whether a member that does not lead takes requests to the one that does. If not, it refuses them and names that
    /// one ([`RequestError::NotPrimary`](lessor::RequestError::NotPrimary)). Default: it takes them.
    pub forwards: bool,
    /// What is set on the store when it is open, such as the [tables](RedbBackend::host_tables) that carry out your own
    /// commands. It must be the same at all members. Default: nothing.
    pub store: fn(RedbBackend) -> RedbBackend,
    /// Who may act as a member, the same for all of them. Default: any host that reaches the port.
    pub security: Security,
    /// The largest request, in bytes of keys and payload. See
    /// [`Handle::with_max_request_bytes`](lessor::driver::Handle::with_max_request_bytes). Default 8 MiB.
    pub max_request_bytes: usize,
    /// How many bytes of applied entries are kept, in memory and on disk. The leader keeps up to twice as many for a
    /// member that is catching up, which must cover the writes during a snapshot transfer. Default 32 MiB; below that,
    /// messages and windows shrink in proportion. A [deferred](lessor::backend::Backend::defer) commit counts from its flush.
    pub max_log_bytes: u64,
    /// The size of redb's page cache, in bytes. Default 32 MiB.
    pub cache_bytes: usize,
    /// Where it serves the processes that [`connect`](crate::connect) to it. Default: nowhere.
    pub clients: Option<ClientListener>,
    /// For tests of slow disks.
    #[doc(hidden)]
    pub wrap_journal: Option<WrapJournal>,
    /// Stands for what the host changes in a restored store. Founders with different tags refuse each other. Not a stable API.
    #[doc(hidden)]
    pub recovery_tag: u64,
    /// A number that was in the list twice.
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
            group: "leases".to_owned(),
            tick: Duration::from_millis(100),
            election_ticks: 10,
            joins: false,
            requires_all_founders: false,
            leases: lessor::Config::default(),
            forwards: true,
            store: |store| store,
            security: Security::default(),
            max_request_bytes: 8 << 20,
            max_log_bytes: LogLimits::DEFAULT.log,
            cache_bytes: DEFAULT_CACHE_BYTES,
            clients: None,
            wrap_journal: None,
            recovery_tag: 0,
            twice,
        }
    }

    /// Whether the list of members makes sense. Returns the address of this one.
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
        self.members.get(&self.member).cloned().ok_or(OpenError::NotAMember(self.member))
    }

    /// The program may change its working directory later.
    pub(crate) fn absolute_path(&self) -> PathBuf {
        std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone())
    }

    /// A number that only members have whose group was founded with the same name and the same list.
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
    /// The members that bootstrap the group, including this one; empty if it joins. Ignored once it has a log.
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
