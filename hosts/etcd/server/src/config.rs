//! The settings of a server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lessor::MemberId;
use lessor_etcd::Settings;
use lessor_etcd::proto::etcdserverpb::Member;
use lessor_raft::internal::{Platform, TokioPlatform};
use lessor_raft::{Admin, ClientListener};

use crate::compactor::Retention;
use crate::data_dir::{DataDir, STORE};
use crate::limits::{DEFAULT_MAX_STREAMS, MAX_STREAMS_PER_CONNECTION};
use crate::url::Url;

/// The time between two health probes. While probes succeed, [`Config::probe_interval`] applies instead.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Config {
    pub(crate) platform: Arc<dyn Platform>,
    pub(crate) data_dir: DataDir,
    pub(crate) raft: lessor_raft::Config,
    pub(crate) node: Settings,
    /// This member's entry in the member list.
    pub(crate) own: Member,
    pub(crate) client_urls: Vec<Url>,
    pub(crate) metrics_urls: Vec<Url>,
    pub(crate) has_peer_tls: bool,
    /// Whether neither a flag nor the data directory gives the token, as after a restore.
    pub(crate) lacks_token: bool,
    /// Whether the data directory has the token that the flags give, or that is their default.
    pub(crate) is_token_confirmed: bool,
    /// The listener for native clients.
    pub(crate) native: Option<ClientListener>,
    pub(crate) max_connections: u32,
    pub(crate) max_streams: u32,
    pub(crate) streams_per_connection: u32,
    /// The interval and the timeout of HTTP/2 pings.
    pub(crate) pings: Option<(Duration, Duration)>,
    pub(crate) retention: Option<Retention>,
    pub(crate) serves_json: bool,
    /// The origins of the web pages that may use the JSON gateway; `*` stands for all.
    pub(crate) allowed_origins: Vec<String>,
    pub(crate) serves_admin: bool,
    pub(crate) forces_new_cluster: bool,
    pub(crate) salvages: bool,
    pub(crate) keeps_revision: bool,
    pub(crate) min_index: Option<u64>,
    pub(crate) min_revision: i64,
    /// The time between two health probes, while they succeed.
    pub(crate) probe_interval: Duration,
}

impl Config {
    /// Returns the default settings, minus everything that needs a file, a socket or a thread. Pings are off, since by
    /// default the first would come only after two hours.
    pub(crate) fn embedded(id: MemberId, client_url: String) -> Self {
        let mut node = Settings::default();
        node.member = id;
        let platform = Arc::new(TokioPlatform::current());
        Self {
            data_dir: DataDir { files: platform.files(), path: PathBuf::new() },
            platform,
            raft: lessor_raft::Config::new(id, STORE, []),
            node,
            own: Member {
                id: id.0,
                name: id.to_string(),
                client_ur_ls: vec![client_url],
                ..Member::default()
            },
            client_urls: Vec::new(),
            metrics_urls: Vec::new(),
            has_peer_tls: false,
            lacks_token: false,
            is_token_confirmed: false,
            native: None,
            max_connections: u32::MAX,
            max_streams: DEFAULT_MAX_STREAMS,
            streams_per_connection: MAX_STREAMS_PER_CONNECTION,
            pings: None,
            retention: None,
            serves_json: false,
            allowed_origins: Vec::new(),
            serves_admin: false,
            forces_new_cluster: false,
            salvages: false,
            keeps_revision: false,
            min_index: None,
            min_revision: 0,
            // No load balancer checks an embedded member's health, and each probe is a quorum round.
            probe_interval: Duration::from_secs(4),
        }
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.data_dir.path
    }

    /// Returns an admin client for a peer port. With the ID 0, the client accepts any member at that address.
    pub(crate) fn admin(&self, member: MemberId, address: &str) -> Admin {
        Admin::new(&self.raft.security, &self.raft.group, member, address)
            .with_platform(self.platform.clone())
            .in_member(self.raft.members.get(&self.raft.member).cloned().unwrap_or_default())
    }

    /// Returns the shortest election timeout.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.raft.tick * self.raft.election_ticks
    }

    /// Returns how long a member may be without a leader before it fails the calls that require one. etcd allows its
    /// open streams the same time.
    pub(crate) fn leader_grace(&self) -> Duration {
        3 * self.election_timeout()
    }

    /// Formats the members as `lessor-raft` takes them: `ID=ADDRESS`, separated by spaces.
    pub(crate) fn member_list(&self) -> String {
        Vec::from_iter(self.raft.members.iter().map(|(id, address)| format!("{id}={address}")))
            .join(" ")
    }
}
