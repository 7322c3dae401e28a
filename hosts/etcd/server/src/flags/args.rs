//! The command line. A flag with etcd's name has etcd's meaning.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{Parser, ValueEnum};
use tracing::Level;

/// Serves leases, keys, watches, locks and elections over etcd's v3 protocol, as gRPC and as JSON.
#[derive(Parser)]
#[command(
    version,
    after_help = "\
Without arguments it runs one durable member on 127.0.0.1:2379. `lessor-raft` administers a cluster.
Exit codes: 0 stopped by a signal · 1 the member failed or was removed · 2 bad flags"
)]
pub(crate) struct Args {
    /// This member's name. A positive number is also its ID; any other name is hashed
    #[arg(long, env = "ETCD_NAME", default_value = "default", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    /// The directory of its store [default: its name, followed by .lessor]
    #[arg(long, env = "ETCD_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where to serve clients
    #[arg(
        long,
        env = "ETCD_LISTEN_CLIENT_URLS",
        value_name = "URLS",
        value_delimiter = ',',
        default_value = "http://127.0.0.1:2379"
    )]
    pub(crate) listen_client_urls: Vec<Url>,
    /// The client URLs in the member list [default: --listen-client-urls]
    #[arg(long, env = "ETCD_ADVERTISE_CLIENT_URLS", value_name = "URLS", value_delimiter = ',')]
    pub(crate) advertise_client_urls: Vec<Url>,
    /// Where to serve only the health checks, /metrics and /version, to any host
    #[arg(long, env = "ETCD_LISTEN_METRICS_URLS", value_name = "URLS", value_delimiter = ',')]
    pub(crate) listen_metrics_urls: Vec<Url>,
    /// Where to listen for other members [default: the advertised URL, or http://127.0.0.1:2380]
    #[arg(long, env = "ETCD_LISTEN_PEER_URLS", value_name = "URL")]
    pub(crate) listen_peer_urls: Option<Url>,
    /// Where other members reach this one [default: its entry in --initial-cluster, or --listen-peer-urls]
    #[arg(long, env = "ETCD_INITIAL_ADVERTISE_PEER_URLS", value_name = "URL")]
    pub(crate) initial_advertise_peer_urls: Option<Url>,
    /// All members with their peer URLs [default: this one alone]
    #[arg(long, env = "ETCD_INITIAL_CLUSTER", value_name = "NAME=URL,…", value_delimiter = ',', value_parser = member)]
    pub(crate) initial_cluster: Vec<(String, Url)>,
    /// With `existing`, a new member waits for `lessor-raft member add`
    #[arg(long, env = "ETCD_INITIAL_CLUSTER_STATE", value_name = "STATE", default_value = "new")]
    pub(crate) initial_cluster_state: ClusterState,
    /// The cluster's name: `--group` of `lessor-raft`
    #[arg(long, env = "ETCD_INITIAL_CLUSTER_TOKEN", value_name = "NAME", default_value = "leases")]
    pub(crate) initial_cluster_token: String,
    /// Makes this member's store a cluster of one, after the others are lost for good
    #[arg(long, env = "ETCD_FORCE_NEW_CLUSTER", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "false", default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub(crate) force_new_cluster: Option<bool>,
    /// In milliseconds
    #[arg(long, env = "ETCD_HEARTBEAT_INTERVAL", value_name = "MS", default_value_t = 100, value_parser = clap::value_parser!(u64).range(10..=5_000))]
    pub(crate) heartbeat_interval: u64,
    /// In milliseconds; must be ten heartbeat intervals
    #[arg(long, env = "ETCD_ELECTION_TIMEOUT", value_name = "MS")]
    pub(crate) election_timeout: Option<u64>,
    /// The limit for keys, leases and history, which are all in memory; 0 is the default of 1 GiB
    #[arg(
        long,
        env = "ETCD_QUOTA_BACKEND_BYTES",
        value_name = "BYTES",
        default_value_t = 0,
        hide_default_value = true
    )]
    pub(crate) quota_backend_bytes: u64,
    /// How often idle watches get a progress notification, such as 500ms, 5s or 10m
    #[arg(long, env = "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", alias = "watch-progress-notify-interval", value_name = "TIME", default_value = "10m", value_parser = interval)]
    pub(crate) experimental_watch_progress_notify_interval: Duration,
    /// The server's certificate chain for https client URLs, in PEM
    #[arg(long, env = "ETCD_CERT_FILE", value_name = "FILE", requires = "key_file")]
    pub(crate) cert_file: Option<PathBuf>,
    /// Its private key
    #[arg(long, env = "ETCD_KEY_FILE", value_name = "FILE", requires = "cert_file")]
    pub(crate) key_file: Option<PathBuf>,
    /// Requires of clients a certificate that one of these authorities has signed
    #[arg(long, env = "ETCD_TRUSTED_CA_FILE", value_name = "FILE", requires = "cert_file")]
    pub(crate) trusted_ca_file: Option<PathBuf>,
    /// Refuses to start without --trusted-ca-file
    #[arg(long, env = "ETCD_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub(crate) client_cert_auth: Option<bool>,
    /// This member's certificate chain for https peer URLs, in PEM
    #[arg(long, env = "ETCD_PEER_CERT_FILE", value_name = "FILE", requires_all = ["peer_key_file", "peer_trusted_ca_file"])]
    pub(crate) peer_cert_file: Option<PathBuf>,
    /// Its private key
    #[arg(long, env = "ETCD_PEER_KEY_FILE", value_name = "FILE", requires = "peer_cert_file")]
    pub(crate) peer_key_file: Option<PathBuf>,
    /// The authorities that sign the members' certificates
    #[arg(
        long,
        env = "ETCD_PEER_TRUSTED_CA_FILE",
        value_name = "FILE",
        requires = "peer_cert_file"
    )]
    pub(crate) peer_trusted_ca_file: Option<PathBuf>,
    /// Refuses to start without --peer-trusted-ca-file
    #[arg(long, env = "ETCD_PEER_CLIENT_CERT_AUTH", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new())]
    pub(crate) peer_client_cert_auth: Option<bool>,
    /// Allows listeners beyond loopback without client certificates: any host that reaches them has full access
    #[arg(long, env = "LESSOR_ALLOW_INSECURE", value_parser = BoolishValueParser::new())]
    pub(crate) allow_insecure: bool,
    /// Client connections; further ones are closed
    #[arg(long, env = "LESSOR_MAX_CONNECTIONS", value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=1 << 24))]
    pub(crate) max_connections: u32,
    /// Watch streams, observers and waiting locks; keep-alive streams have the same limit to themselves
    #[arg(long, env = "LESSOR_MAX_STREAMS", value_name = "N", default_value_t = 16_384, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_streams: u32,
    /// debug, info, warn or error
    #[arg(long, env = "ETCD_LOG_LEVEL", value_name = "LEVEL", default_value = "info")]
    pub(crate) log_level: Level,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum ClusterState {
    New,
    Existing,
}

/// `http://host:port` or `https://host:port`.
#[derive(Clone, PartialEq)]
pub(crate) struct Url {
    pub(crate) is_tls: bool,
    /// Host and port.
    pub(crate) address: String,
    host: String,
}

impl Url {
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    pub(crate) fn is_wildcard(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.trim_start_matches('[').trim_end_matches(']').parse().ok()
    }
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = "expected one URL of the form http://HOST:PORT or https://HOST:PORT";
        let uri: http::Uri = text.trim().parse().map_err(|_| invalid)?;
        match (
            uri.scheme_str(),
            uri.host(),
            uri.port_u16(),
            uri.path_and_query().map(http::uri::PathAndQuery::as_str),
        ) {
            (Some(scheme @ ("http" | "https")), Some(host), Some(port), Some("/"))
                if !host.is_empty() =>
            {
                Ok(Self {
                    is_tls: scheme == "https",
                    address: format!("{host}:{port}"),
                    host: host.to_owned(),
                })
            }
            _ => Err(invalid),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}

fn member(text: &str) -> Result<(String, Url), &'static str> {
    let (name, url) = text.split_once('=').ok_or("expected NAME=URL")?;
    Ok((name.trim().to_owned(), url.parse()?))
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
    let millis = units.iter().find_map(|(unit, millis)| {
        text.strip_suffix(unit)?.parse::<u32>().ok().map(|it| u64::from(it) * millis)
    });
    millis
        .filter(|millis| *millis >= 100)
        .map(Duration::from_millis)
        .ok_or("expected at least 100ms, in whole ms, s, m or h")
}
