//! The stages of [`open`](crate::open), on any platform.

use std::sync::{Arc, OnceLock};

use lessor::driver::{Forward, Handle, Runtime};
use redb::Database;
use tracing::warn;

use crate::storage::backup::BackupSource;
use crate::storage::group_name;
use crate::storage::journal_file::JournalFile;
use crate::storage::snapshot::Spools;
use crate::transport::handshake::{Endpoint, Hello};
use crate::transport::platform::Platform;
use crate::transport::rpc::forward::Forwarder;
use crate::transport::rpc::server::Service;
use crate::{Config, Group, OpenError, RaftLog, Settings, Tcp};

/// A member whose configuration is valid.
pub struct Startup {
    /// The settings of its log.
    pub settings: Settings,
    config: Config,
    platform: Arc<dyn Platform>,
    address: String,
}

impl Startup {
    /// Checks the configuration. `seed` is [`Settings::seed`].
    pub fn new(config: Config, platform: Arc<dyn Platform>, seed: u64) -> Result<Self, OpenError> {
        let address = config.check()?;
        if config.members.len().is_multiple_of(2) && !config.joins {
            warn!(
                members = config.members.len(),
                "an even cluster size adds no fault tolerance; use an odd number of members"
            );
        }
        let settings = Settings {
            member: config.member,
            founders: config.members.keys().copied().filter(|_| !config.joins).collect(),
            group: config.group_id(),
            election_ticks: config.election_ticks,
            keep: 10_000,
            seed,
        };
        Ok(Self { settings, config, platform, address })
    }

    /// Listens, and starts to dial the other members.
    pub async fn bind(&self) -> Result<Tcp, OpenError> {
        let Config { member, members, group, listen, security, .. } = &self.config;
        let listen = listen.as_ref().unwrap_or(&self.address);
        let others = members.clone().into_iter().filter(|(other, _)| other != member);
        let endpoint = Endpoint::new(self.platform.clone(), security.clone());
        let own = Hello::of_member(group, *member, &self.address);
        let transport = Tcp::bind_on(endpoint, own, listen, others).await;
        transport.map_err(|error| OpenError::Listen { address: listen.clone(), error })
    }

    /// Reads the log. This blocks.
    pub fn open_log<R: Runtime>(
        self,
        runtime: R,
        transport: Tcp,
        database: Arc<Database>,
        journal: Box<dyn JournalFile>,
        spools: Spools,
    ) -> Result<(RaftLog<R, Tcp>, Server), OpenError> {
        let Self { settings, config, platform, .. } = self;
        let request_timeout = config.leases.request_timeout;
        let forwarder = Forwarder { route: Arc::downgrade(&transport.route), request_timeout };
        let service = transport.service.clone();
        let failed = |error| OpenError::Log { path: config.path.clone(), error };
        let mut log = RaftLog::open_with_journal(
            runtime,
            transport,
            database.clone(),
            Some(journal),
            settings,
            config.tick,
        )
        .map_err(failed)?
        .with_max_log_bytes(config.max_log_bytes)
        .with_request_timeout(request_timeout)
        .with_spools(spools.clone());
        group_name::save(&database, &config.group).map_err(|error| failed(error.into()))?;
        log.founding.requires_all = config.requires_all_founders;
        log.founding.tag = config.recovery_tag;
        log.founding.is_upkeep = config.is_upkeep;
        log.founding.addresses.clone_from(&config.members);
        let store = BackupSource {
            database: Arc::downgrade(&database),
            path: config.absolute_path(),
            spools,
            group: log.group(),
            platform: platform.clone(),
        };
        // From here on, only the log keeps the database open.
        drop(database);
        let server = Server { group: log.group(), config, platform, forwarder, service, store };
        Ok((log, server))
    }
}

/// The RPC server of a member whose engine is not open yet.
pub struct Server {
    config: Config,
    platform: Arc<dyn Platform>,
    forwarder: Forwarder,
    service: Arc<OnceLock<Service>>,
    pub(crate) store: BackupSource,
    group: Group,
}

impl Server {
    /// Returns the forwarder that sends this member's requests to the leader.
    pub fn forwarder(&self) -> Arc<dyn Forward> {
        Arc::new(self.forwarder.clone())
    }

    /// Starts to serve calls, and returns the handle for local callers.
    pub fn serve(self, handle: Handle) -> Handle {
        let Self { config, platform, forwarder, service, store, group } = self;
        let handle = handle.with_max_request_bytes(config.max_request_bytes);
        let admin_refusal = config.admin_refusal;
        service.get_or_init(|| Service {
            handle: handle.downgrade(),
            group,
            store,
            platform,
            admin_refusal,
        });
        if config.forwards { handle.forwarding(forwarder) } else { handle }
    }
}
