//! The flags, checked against each other.

use std::time::Duration;

use lessor::MemberId;
use lessor_etcd::proto::etcdserverpb::Member;
use lessor_etcd::{Settings, with_tables};
use lessor_raft::{Security, Tls};
use tokio_rustls::TlsAcceptor;

use crate::args::{Args, ClusterState, Url};
use crate::tls;

const STORE: &str = "lessor.redb";
/// Exists from a start with `--force-new-cluster` until one without.
pub(crate) const FORCED: &str = "forced";
const MIN_QUOTA: u64 = 1 << 20;

pub(crate) struct Config {
    pub(crate) raft: lessor_raft::Config,
    pub(crate) node: Settings,
    /// This member's entry in the member list.
    pub(crate) own: Member,
    pub(crate) client_urls: Vec<Url>,
    pub(crate) metrics_urls: Vec<Url>,
    pub(crate) tls: Option<TlsAcceptor>,
    pub(crate) max_connections: u32,
    pub(crate) max_streams: u32,
    pub(crate) forces_new_cluster: bool,
}

impl Config {
    pub(crate) fn new(args: Args) -> Result<Self, String> {
        let members = members(&args)?;
        let (id, peer_url) = (member_id(&args.name), members[0].1.clone());
        let advertised = advertised_client_urls(&args)?;
        let listen = args.listen_peer_urls.as_ref().unwrap_or(&peer_url);
        let security = peer_security(&args, listen, &members)?;
        let tls = client_tls(&args)?;
        let forces_new_cluster = args.force_new_cluster == Some(true);
        let joins = args.initial_cluster_state == ClusterState::Existing;
        if forces_new_cluster && (members.len() > 1 || joins) {
            return Err(
                "--force-new-cluster starts a cluster of one; remove the other members from \
                --initial-cluster, and --initial-cluster-state=existing"
                    .to_owned(),
            );
        }

        let directory =
            args.data_dir.clone().unwrap_or_else(|| format!("{}.lessor", args.name).into());
        if directory.join("member/snap").exists() {
            let directory = directory.display();
            return Err(format!(
                "{directory} has etcd's data files, which cannot be read; use another --data-dir"
            ));
        }
        if forces_new_cluster && !directory.join(STORE).exists() {
            return Err(format!(
                "--force-new-cluster finds no store in {}; set --data-dir",
                directory.display()
            ));
        }
        if forces_new_cluster && directory.join(FORCED).exists() {
            return Err("the last start had --force-new-cluster too, and another would drop the members added since; remove the flag".to_owned());
        }
        let addresses = members.iter().map(|(name, url)| (member_id(name), url.address.clone()));
        let mut raft = lessor_raft::Config::new(id, directory.join(STORE), addresses);
        (raft.listen, raft.security, raft.joins) = (Some(listen.address.clone()), security, joins);
        (raft.group, raft.store) = (args.initial_cluster_token.clone(), with_tables);
        // Reads are served from memory.
        raft.cache_bytes = 4 << 20;
        set_timing(&mut raft, &args)?;

        let mut node = Settings::default();
        (node.member, node.blocking_reads) = (id, 2);
        node.progress_interval = args.experimental_watch_progress_notify_interval;
        match args.quota_backend_bytes {
            0 => {}
            quota @ ..MIN_QUOTA => {
                return Err(format!("--quota-backend-bytes is {quota}; use at least {MIN_QUOTA}"));
            }
            quota => node.quota = quota,
        }
        let own = Member {
            id: id.0,
            name: args.name,
            peer_ur_ls: vec![peer_url.to_string()],
            client_ur_ls: advertised,
            is_learner: false,
        };
        let Args {
            listen_client_urls: client_urls,
            listen_metrics_urls: metrics_urls,
            max_connections,
            max_streams,
            ..
        } = args;
        Ok(Self {
            raft,
            node,
            own,
            client_urls,
            metrics_urls,
            tls,
            max_connections,
            max_streams,
            forces_new_cluster,
        })
    }

    /// As `lessor-raft` takes it.
    pub(crate) fn member_list(&self) -> String {
        Vec::from_iter(self.raft.members.iter().map(|(id, address)| format!("{id}={address}")))
            .join(" ")
    }
}

/// Stored in the log, so it must never change.
fn member_id(name: &str) -> MemberId {
    let number = name.parse().ok().filter(|number| *number > 0);
    MemberId(number.unwrap_or_else(|| crc32fast::hash(name.as_bytes()).max(1).into()))
}

/// All members, this one first.
fn members(args: &Args) -> Result<Vec<(String, Url)>, String> {
    let Args { name, initial_advertise_peer_urls: advertised, .. } = args;
    let mut members = args.initial_cluster.clone();
    if members.is_empty() {
        if args.initial_cluster_state == ClusterState::Existing {
            return Err(
                "--initial-cluster-state=existing needs --initial-cluster with all members"
                    .to_owned(),
            );
        }
        let url = advertised.as_ref().or(args.listen_peer_urls.as_ref()).cloned();
        members.push((name.clone(), url.map_or_else(|| "http://127.0.0.1:2380".parse(), Ok)?));
    }
    let own = members.iter().position(|(other, _)| other == name);
    members.swap(
        0,
        own.ok_or_else(|| {
            format!("--initial-cluster has no member {name:?}; add it, or set --name")
        })?,
    );
    let url = &members[0].1;
    if let Some(advertised) = advertised.as_ref().filter(|advertised| *advertised != url) {
        return Err(format!(
            "--initial-advertise-peer-urls is {advertised}, but --initial-cluster has {url}; make them equal"
        ));
    }
    for (position, (name, url)) in members.iter().enumerate() {
        if url.is_wildcard() {
            return Err(format!(
                "peers cannot reach {url}; name a host in --initial-cluster or --initial-advertise-peer-urls"
            ));
        }
        let mut earlier = members[..position].iter();
        if let Some((other, _)) =
            earlier.find(|(other, at)| member_id(other) == member_id(name) || at == url)
        {
            return Err(format!(
                "members {other:?} and {name:?} have the same ID or URL; give each its own name and one URL"
            ));
        }
    }
    Ok(members)
}

fn advertised_client_urls(args: &Args) -> Result<Vec<String>, String> {
    let urls = if args.advertise_client_urls.is_empty() {
        &args.listen_client_urls
    } else {
        &args.advertise_client_urls
    };
    match urls.iter().find(|url| url.is_wildcard()) {
        Some(url) => {
            Err(format!("clients cannot reach {url}; name a host in --advertise-client-urls"))
        }
        None => Ok(urls.iter().map(ToString::to_string).collect()),
    }
}

fn peer_security(args: &Args, listen: &Url, members: &[(String, Url)]) -> Result<Security, String> {
    const FLAGS: &str = "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
    let files = args
        .peer_trusted_ca_file
        .as_ref()
        .zip(args.peer_cert_file.as_ref())
        .zip(args.peer_key_file.as_ref());
    let mut urls = members.iter().map(|(_, url)| url).chain([listen]);
    if let Some(url) = urls.find(|url| url.is_tls != files.is_some()) {
        return Err(format!(
            "the peer URL is {url}; use https for all members together with {FLAGS}, or neither"
        ));
    }
    match files {
        Some(((authorities, certificate), key)) => Tls::load(authorities, certificate, key)
            .map(Security::Tls)
            .map_err(|error| error.to_string()),
        None if args.peer_client_cert_auth == Some(true) => {
            Err(format!("--peer-client-cert-auth needs {FLAGS}"))
        }
        None => require_loopback(args, listen, FLAGS).map(|()| Security::None),
    }
}

fn client_tls(args: &Args) -> Result<Option<TlsAcceptor>, String> {
    let (files, authorities) =
        (args.cert_file.as_ref().zip(args.key_file.as_ref()), args.trusted_ca_file.as_deref());
    if args.client_cert_auth == Some(true) && authorities.is_none() {
        return Err("--client-cert-auth needs --trusted-ca-file".to_owned());
    }
    for url in &args.listen_client_urls {
        if !url.is_tls || authorities.is_none() {
            require_loopback(args, url, "--cert-file, --key-file and --trusted-ca-file")?;
        }
    }
    match (
        args.listen_client_urls.iter().chain(&args.listen_metrics_urls).find(|url| url.is_tls),
        files,
    ) {
        (Some(_), Some((certificate, key))) => {
            tls::acceptor(certificate, key, authorities).map(Some)
        }
        (Some(url), None) => Err(format!("{url} needs --cert-file and --key-file")),
        (None, Some(_)) => {
            Err("--cert-file is set, but no listener uses it; use https in --listen-client-urls"
                .to_owned())
        }
        (None, None) => Ok(None),
    }
}

fn require_loopback(args: &Args, url: &Url, flags: &str) -> Result<(), String> {
    if url.is_loopback() || args.allow_insecure {
        return Ok(());
    }
    Err(format!(
        "any host that reaches {url} would have full access; use https with {flags}, or pass --allow-insecure"
    ))
}

fn set_timing(raft: &mut lessor_raft::Config, args: &Args) -> Result<(), String> {
    let (heartbeat, election) = (args.heartbeat_interval, args.heartbeat_interval * 10);
    if let Some(given) = args.election_timeout.filter(|given| *given != election) {
        return Err(format!(
            "--election-timeout is {given}, but must be ten times --heartbeat-interval ({heartbeat}); change either"
        ));
    }
    raft.tick = Duration::from_millis(heartbeat);
    // As in etcd: a lease outlasts an election, and a new leader adds that time to each.
    raft.leases.min_ttl = lessor::Ttl::from_secs((election * 3 / 2).div_ceil(1_000));
    raft.leases.extend = Duration::from_millis(election);
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn member_ids_never_change() {
        assert_eq!(
            ["7", "default", "0", ""].map(|name| super::member_id(name).0),
            [7, 3_814_588_639, 4_108_050_209, 1]
        );
    }
}
