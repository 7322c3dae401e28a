//! The command line. A flag with etcd's name has etcd's meaning.

use std::path::PathBuf;
use std::time::Duration;

use clap::ArgAction::Set;
use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{Arg, Parser, ValueEnum};
use tokio_rustls::rustls::pki_types::ServerName;
use tracing::Level;

use super::values::{duration, host, level, member, number, origin, quota};
use crate::limits::DEFAULT_MAX_STREAMS;
use crate::url::Url;

/// Serves leases, keys, watches, locks and elections over etcd's v3 protocol, as gRPC and as JSON.
#[derive(Parser)]
#[command(
    version,
    after_help = "\
Without arguments it runs one durable member on 127.0.0.1:2379. `lessor-raft` administers a cluster.
A flag that etcd has too can be set as a variable, such as ETCD_DATA_DIR. etcd's other flags are ignored with a
warning, or refused if they ask for security that this server does not give.
Exit codes: 0 stopped by a signal · 1 the member failed or was removed · 2 bad flags"
)]
pub(crate) struct Args {
    /// etcd's configuration file, in YAML. It replaces all of etcd's flags and variables
    #[arg(long, value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// This member's name. A positive number is also its first ID; any other name is hashed
    #[arg(long, default_value = "default", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// The directory of its store [default: its name, followed by .lessor]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where to serve clients
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2379"
    )]
    pub(crate) listen_client_urls: Vec<Url>,
    /// More URLs for clients; each serves both gRPC and JSON
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(crate) listen_client_http_urls: Vec<Url>,
    /// The client URLs in the member list [default: --listen-client-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(crate) advertise_client_urls: Vec<Url>,
    /// Where to serve only the health checks, /metrics and /version, to any host
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(crate) listen_metrics_urls: Vec<Url>,
    /// Where to serve lessor's own clients, those of `lessor_raft::connect`; https needs --trusted-ca-file [default: nowhere]
    #[arg(long, env = "LESSOR_LISTEN_NATIVE_URL", value_name = "URL")]
    pub(crate) listen_native_url: Option<Url>,
    /// Where to listen for other members; one URL is used [default: the advertised URL, or http://127.0.0.1:2380]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(crate) listen_peer_urls: Vec<Url>,
    /// Where other members reach this one [default: its entry in --initial-cluster, or --listen-peer-urls]
    #[arg(long, value_name = "URLS", value_delimiter = ',')]
    pub(crate) initial_advertise_peer_urls: Vec<Url>,
    /// All members with their peer URLs [default: this one alone]
    #[arg(long, value_name = "NAME=URL,…", value_delimiter = ',', value_parser = member)]
    pub(crate) initial_cluster: Vec<(String, Url)>,
    /// With `existing`, a new member joins once it is added
    #[arg(long, value_name = "STATE", default_value = "new")]
    pub(crate) initial_cluster_state: ClusterState,
    /// The cluster's name: `--group` of `lessor-raft` [default: that of the data directory or the restored backup, or leases]
    #[arg(long, value_name = "NAME")]
    pub(crate) initial_cluster_token: Option<String>,
    /// Makes the first election wait for all members of --initial-cluster, so that empty disks cannot lead to a second cluster
    #[arg(long, env = "LESSOR_REQUIRE_ALL_FOUNDERS", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) require_all_founders: bool,
    /// Makes this member's store a cluster of one, after the others are lost for good
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) force_new_cluster: bool,
    /// With --force-new-cluster: accepts a missing or damaged journal, and loses the writes from the damage on
    #[arg(long, env = "LESSOR_SALVAGE", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) salvage: bool,
    /// Keeps the revision and history of a restored or forced store, and a forced one's log index; by default they skip ahead of the old cluster
    #[arg(long, env = "LESSOR_KEEP_REVISION", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) keep_revision: bool,
    /// With --force-new-cluster: a log index that the old cluster never reached [default: microseconds since 1970]
    #[arg(long, env = "LESSOR_MIN_INDEX", value_name = "INDEX", value_parser = number::<u64>(1..=1 << 62))]
    pub(crate) min_index: Option<u64>,
    /// The least revision of a restored or forced store, if the clock does not give one above the old cluster's
    #[arg(long, env = "LESSOR_MIN_REVISION", value_name = "REVISION", default_value_t = 0, hide_default_value = true, value_parser = number::<u64>(0..=1 << 62))]
    pub(crate) min_revision: u64,
    /// The longest TTL that guards a lock, such as 30s: a restored or forced cluster waits 2 s longer before it serves, or with 0 not at all [default: the longest stored TTL that has a lock or is up to 5m, and at least 60s]
    #[arg(long, env = "LESSOR_LOCK_TTL", value_name = "TIME", value_parser = duration)]
    pub(crate) lock_ttl: Option<Duration>,
    /// In milliseconds
    #[arg(long, value_name = "MS", default_value_t = 100, value_parser = number::<u64>(1..=10_000))]
    pub(crate) heartbeat_interval: u64,
    /// In milliseconds; at least five heartbeat intervals [default: ten]
    #[arg(long, value_name = "MS", value_parser = number::<u64>(5..=50_000))]
    pub(crate) election_timeout: Option<u64>,
    /// The limit for keys, leases and history, which are all in memory; 0 is the default of 1 GiB, and -1 none
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 0,
        hide_default_value = true, value_parser = quota
    )]
    pub(crate) quota_backend_bytes: u64,
    /// What --auto-compaction-retention counts
    #[arg(long, value_name = "MODE", default_value = "periodic")]
    pub(crate) auto_compaction_mode: CompactionMode,
    /// How much history to keep at most: hours, a time such as 30m, or revisions; with 0 only the quota compacts
    #[arg(long, value_name = "AMOUNT", default_value = "0")]
    pub(crate) auto_compaction_retention: String,
    /// The largest write
    #[arg(long, value_name = "BYTES", default_value_t = lessor_etcd::Node::MAX_REQUEST_BYTES, value_parser = number::<usize>(1..=1 << 30))]
    pub(crate) max_request_bytes: usize,
    /// The longest list in a transaction
    #[arg(long, value_name = "N", default_value_t = 128, value_parser = number::<usize>(1..=1 << 24))]
    pub(crate) max_txn_ops: usize,
    /// Calls and streams of one connection; more than the default is lowered to it
    #[arg(long, value_name = "N", default_value_t = 4_096, value_parser = number::<u32>(0..=u32::MAX.into()))]
    pub(crate) max_concurrent_streams: u32,
    /// How often to ping a gRPC client; 0 for never
    #[arg(long, value_name = "TIME", default_value = "2h", value_parser = duration)]
    pub(crate) grpc_keepalive_interval: Duration,
    /// How long to wait for its response before closing the connection; 0 for no pings
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = duration)]
    pub(crate) grpc_keepalive_timeout: Duration,
    /// Serves JSON below /v3/
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) enable_grpc_gateway: bool,
    /// The web pages that may send requests, such as https://admin.example.com, or * for all [default: none]
    #[arg(long, value_name = "ORIGINS", value_delimiter = ',', value_parser = origin)]
    pub(crate) cors: Vec<String>,
    /// How often idle watches get a progress notification, such as 500ms, 5s or 10m
    #[arg(long, alias = "watch-progress-notify-interval", value_name = "TIME", default_value = "10m", value_parser = duration)]
    pub(crate) experimental_watch_progress_notify_interval: Duration,
    /// The server's certificate chain for https client URLs, in PEM
    #[arg(long, value_name = "FILE", requires = "key_file")]
    pub(crate) cert_file: Option<PathBuf>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub(crate) key_file: Option<PathBuf>,
    /// Requires of clients a certificate that one of these authorities has signed
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    pub(crate) trusted_ca_file: Option<PathBuf>,
    /// Refuses to start without --trusted-ca-file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) client_cert_auth: bool,
    /// The oldest TLS version for clients; peers always use 1.3
    #[arg(long, value_name = "VERSION", default_value = "TLS1.2")]
    pub(crate) tls_min_version: TlsVersion,
    /// The newest
    #[arg(long, value_name = "VERSION", default_value = "TLS1.3")]
    pub(crate) tls_max_version: TlsVersion,
    /// The cipher suites for TLS 1.2, by their IANA names [default: all with ECDHE and AEAD]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) cipher_suites: Vec<String>,
    /// This member's certificate chain for https peer URLs, in PEM
    #[arg(long, value_name = "FILE", requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub(crate) peer_cert_file: Option<PathBuf>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    pub(crate) peer_key_file: Option<PathBuf>,
    /// The authorities that sign the members' certificates
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    pub(crate) peer_trusted_ca_file: Option<PathBuf>,
    /// Refuses to start without --peer-trusted-ca-file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) peer_client_cert_auth: bool,
    /// Accepts only peer certificates with one of these common names
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) peer_cert_allowed_cn: Vec<String>,
    /// Accepts only peer certificates that are valid for one of these host names or IP addresses
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = host)]
    pub(crate) peer_cert_allowed_hostname: Vec<ServerName<'static>>,
    /// Allows listeners without client certificates beyond loopback, and `lessor-raft` on a plain peer port beside clients with certificates: any caller that reaches them has full access
    #[arg(long, env = "LESSOR_ALLOW_INSECURE", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) allow_insecure: bool,
    /// Lets every client add and remove members, move the leader, defragment, and download all data
    #[arg(long, env = "LESSOR_ENABLE_ADMIN_API", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", hide_default_value = true, action = Set, value_parser = BoolishValueParser::new())]
    pub(crate) enable_admin_api: bool,
    /// Client connections; further ones are closed
    #[arg(long, env = "LESSOR_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1 << 24))]
    pub(crate) max_connections: u32,
    /// Watch streams, observers and waiting locks; keep-alive streams have the same limit to themselves
    #[arg(long, env = "LESSOR_MAX_STREAMS", value_name = "N", default_value_t = DEFAULT_MAX_STREAMS, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_streams: u32,
    /// debug, info, warn or error
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = level)]
    pub(crate) log_level: Level,
    /// stderr, stdout, or files to append to
    #[arg(
        long,
        alias = "log-output",
        value_name = "TARGETS",
        value_delimiter = ',',
        default_value = "stderr"
    )]
    pub(crate) log_outputs: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum ClusterState {
    New,
    Existing,
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum CompactionMode {
    Periodic,
    Revision,
}

#[derive(Clone, Copy, PartialEq, PartialOrd, ValueEnum)]
pub(crate) enum TlsVersion {
    #[value(name = "TLS1.2")]
    Tls12,
    #[value(name = "TLS1.3")]
    Tls13,
}

pub(super) fn is_boolean(argument: &Arg) -> bool {
    argument.get_value_names().is_some_and(|names| names == ["BOOL"])
}

pub(super) fn is_allowlist(argument: &Arg) -> bool {
    argument.get_long().is_some_and(|name| name.contains("-allowed-"))
}

pub(super) fn is_duration(argument: &Arg) -> bool {
    argument.get_value_names().is_some_and(|names| names == ["TIME"])
}

/// Whether the argument takes a number. In a configuration file, a duration can be a number too.
pub(super) fn is_number(argument: &Arg) -> bool {
    let names = argument.get_value_names().unwrap_or_default();
    names.iter().any(|name| ["BYTES", "MS", "N", "TIME"].contains(&name.as_str()))
}
