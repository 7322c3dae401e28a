//! The flags, checked against each other.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::Member;
use lessor_etcd::{Settings, with_tables};
use lessor_raft::internal::PemFile;
use lessor_raft::internal::{Advice, Diagnosis, Platform};
use lessor_raft::{ClientListener, Security, Tls, member_id};

use super::flags::{Args, ClusterState, CompactionMode, duration};
use super::tls::{Certificates, ClientTls, peer_access};
use crate::Failure;
use crate::compactor::Retention;
use crate::config::{Config, PROBE_INTERVAL};
use crate::data_dir::{DataDir, FORCED, STORE};
use crate::limits::{MAX_REQUEST_BYTES, MAX_STREAMS_PER_CONNECTION};
use crate::url::Url;

const MIN_PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

const MIN_QUOTA: u64 = 1 << 20;

/// Builds the configuration from the flags. Adds what the operator should know to `warnings`.
pub(super) fn configure(
    args: Args,
    platform: Arc<dyn Platform>,
    warnings: &mut Vec<String>,
) -> Result<(Config, Certificates), Failure> {
    let data_dir = data_dir(&args, &*platform, warnings)?;
    let token =
        args.initial_cluster_token.clone().map_or_else(|| data_dir.token(), |it| Ok(Some(it)));
    let token = token.map_err(Failure::flags)?;
    with_data_dir(args, data_dir, token, platform, warnings).map_err(Failure::flags)
}

fn with_data_dir(
    mut args: Args,
    data_dir: DataDir,
    token: Option<String>,
    platform: Arc<dyn Platform>,
    warnings: &mut Vec<String>,
) -> Result<(Config, Certificates), String> {
    args.listen_client_urls.append(&mut args.listen_client_http_urls);
    let members = members(&args, warnings)?;
    let id = member_id(&args.name);
    let peer_url = members[0].1.clone();
    let advertised = advertised_client_urls(&args, warnings);
    let listen = peer_listener(&args, &peer_url, warnings);
    let security = peer_security(&args, listen, &members, warnings)?;
    peer_access::restrict(&args, &security, warnings)?;
    let native = args
        .listen_native_url
        .as_ref()
        .map(|url| native_listener(&args, url, &security))
        .transpose()?;
    let tls = client_tls(&args, warnings)?;
    let forces_new_cluster = args.force_new_cluster;
    let joins = args.initial_cluster_state == ClusterState::Existing;
    if forces_new_cluster && (members.len() > 1 || joins) {
        return Err("--force-new-cluster starts a cluster of one; remove the other members from \
                --initial-cluster, and --initial-cluster-state=existing"
            .to_owned());
    }
    if args.keep_revision && args.min_revision > 0 {
        return Err(
            "--keep-revision and --min-revision contradict each other; remove one".to_owned()
        );
    }
    if args.min_index.is_some() && !forces_new_cluster {
        return Err(
            "--min-index applies only to --force-new-cluster; add that flag, or remove this one"
                .to_owned(),
        );
    }
    if args.salvage && !forces_new_cluster {
        return Err(
            "--salvage takes the member out of its cluster; add --force-new-cluster, or remove it"
                .to_owned(),
        );
    }

    for path in [&args.cert_file, &args.peer_cert_file].into_iter().flatten() {
        let checked = PemFile::read(path).and_then(|file| file.check_validity());
        warnings.extend(checked.err().map(|error| error.to_string()));
    }
    let addresses = members.iter().map(|(name, url)| (member_id(name), url.address.clone()));
    let mut raft = lessor_raft::Config::new(id, data_dir.path.join(STORE), addresses);
    raft.listen = Some(listen.address.clone());
    raft.security = security;
    raft.allow_insecure = args.allow_insecure;
    raft.admin_refusal = admin_refusal(&args, &raft.security);
    raft.joins = joins;
    let lacks_token = token.is_none();
    raft.group = token.unwrap_or(raft.group);
    raft.requires_all_founders = args.require_all_founders;
    raft.leases.lock_ttl = args.lock_ttl;
    raft.store = with_tables;
    raft.recovery_tag = args.min_revision;
    raft.is_upkeep = Some(lessor_etcd::internal::is_upkeep);
    // Reads are served from memory.
    raft.cache_bytes = 4 << 20;
    set_timing(&mut raft, &args)?;

    let mut node = node_settings(&args, warnings)?;
    // As in etcd.
    node.limits.request_timeout = Duration::from_secs(5) + 2 * raft.leases.extend;
    raft.max_request_bytes = raft.max_request_bytes.max(node.limits.request_bytes + 1_024);
    let pings = (args.grpc_keepalive_interval, args.grpc_keepalive_timeout);
    let certificates = Certificates {
        clients: tls,
        peers: tls_of(&raft.security),
        native: native.as_ref().and_then(|listener| tls_of(&listener.security)),
    };
    certificates.compare_authorities();
    let config = Config {
        platform,
        lacks_token,
        is_token_confirmed: data_dir
            .has_token(args.initial_cluster_token.as_deref())
            .unwrap_or(false),
        data_dir,
        raft,
        node,
        has_peer_tls: certificates.peers.is_some(),
        native,
        max_connections: args.max_connections,
        max_streams: args.max_streams,
        streams_per_connection: match args.max_concurrent_streams {
            streams @ 1..MAX_STREAMS_PER_CONNECTION => streams,
            _ => MAX_STREAMS_PER_CONNECTION,
        },
        pings: Some(pings).filter(|(interval, timeout)| !interval.min(timeout).is_zero()),
        retention: retention(args.auto_compaction_mode, &args.auto_compaction_retention)?,
        serves_json: args.enable_grpc_gateway,
        allowed_origins: args.cors,
        serves_admin: args.enable_admin_api,
        forces_new_cluster,
        salvages: args.salvage,
        keeps_revision: args.keep_revision,
        min_index: args.min_index,
        min_revision: args.min_revision.cast_signed(),
        probe_interval: PROBE_INTERVAL,
        client_urls: args.listen_client_urls,
        metrics_urls: args.listen_metrics_urls,
        own: Member {
            id: id.0,
            name: args.name,
            peer_ur_ls: vec![peer_url.to_string()],
            client_ur_ls: advertised,
            is_learner: false,
        },
    };
    Ok((config, certificates))
}

fn tls_of(security: &Security) -> Option<Tls> {
    if let Security::Tls(tls) = security { Some(tls.clone()) } else { None }
}

/// Parses `--auto-compaction-retention`. Returns `None` for 0, which turns it off.
fn retention(mode: CompactionMode, text: &str) -> Result<Option<Retention>, String> {
    let retention = match (mode, text.parse::<u32>()) {
        (_, Ok(0)) => return Ok(None),
        (CompactionMode::Periodic, Ok(hours)) => {
            Ok(Retention::Time(Duration::from_hours(hours.into())))
        }
        (CompactionMode::Periodic, Err(_)) => duration(text).map(Retention::Time),
        (CompactionMode::Revision, Ok(revisions)) => Ok(Retention::Revisions(revisions.into())),
        (CompactionMode::Revision, Err(_)) => Err("expected a number of revisions".to_owned()),
    };
    let retention =
        retention.map_err(|why| format!("--auto-compaction-retention is {text:?}: {why}"))?;
    Ok(Some(retention).filter(|it| *it != Retention::Time(Duration::ZERO)))
}

fn data_dir(
    args: &Args,
    platform: &dyn Platform,
    warnings: &mut Vec<String>,
) -> Result<DataDir, Failure> {
    let path = args.data_dir.clone().unwrap_or_else(|| format!("{}.lessor", args.name).into());
    let directory = DataDir { files: platform.files(), path };
    let shown = directory.path.display();
    let has_store = directory.has(STORE)?;
    if directory.has("member/snap")? {
        return Err(Failure::flags(format!(
            "{shown} has etcd's data files, which cannot be read; use another --data-dir"
        )));
    }
    // An existing store knows its members, so only a new member needs --initial-cluster to join.
    let joins = args.initial_cluster_state == ClusterState::Existing;
    if joins && args.initial_cluster.is_empty() && !has_store {
        return Err(Failure::flags(format!(
            "--initial-cluster-state=existing finds no store in {shown}; list all members in --initial-cluster, or set --data-dir"
        )));
    }
    let of_etcd = format!("{}.etcd", args.name);
    if args.data_dir.is_none() && Path::new(&of_etcd).exists() {
        warnings.push(format!("etcd's data in {of_etcd} cannot be read; using {shown}"));
    }
    let refuse = |diagnosis| Failure::flags(Failure::new(&diagnosis, &directory.path.join(STORE)));
    if args.force_new_cluster && !has_store {
        let diagnosis = Diagnosis::new(format!("--force-new-cluster finds no store in {shown}"))
            .advise(Advice::Reconfigure("set --data-dir".into()))
            .advise_after("If the store is lost,", Advice::Restore);
        return Err(refuse(diagnosis));
    }
    if args.force_new_cluster && directory.has(FORCED)? {
        let condition = "the last start had --force-new-cluster too, and another would drop the members added since";
        let diagnosis = Diagnosis::new(condition)
            .advise(Advice::StopForcing)
            .advise_after("To recover once more,", Advice::Delete(directory.path.join(FORCED)));
        return Err(refuse(diagnosis));
    }
    Ok(directory)
}

fn node_settings(args: &Args, warnings: &mut Vec<String>) -> Result<Settings, String> {
    let mut node = Settings::default();
    node.member = member_id(&args.name);
    node.blocking_reads = 2;
    if !args.experimental_watch_progress_notify_interval.is_zero() {
        node.progress_interval =
            args.experimental_watch_progress_notify_interval.max(MIN_PROGRESS_INTERVAL);
    }
    match args.quota_backend_bytes {
        0 => {}
        quota @ ..MIN_QUOTA => {
            return Err(format!("--quota-backend-bytes is {quota}; use at least {MIN_QUOTA}"));
        }
        quota => node.quota = quota,
    }
    if args.max_request_bytes > MAX_REQUEST_BYTES {
        warnings.push(format!("--max-request-bytes is lowered to {MAX_REQUEST_BYTES}"));
    }
    let limits = &mut node.limits;
    limits.request_bytes = args.max_request_bytes.min(MAX_REQUEST_BYTES);
    limits.operations = args.max_txn_ops;
    limits.nested_operations = limits.nested_operations.max(8 * args.max_txn_ops);
    Ok(node)
}

/// All members with one URL each, this one first.
fn members(args: &Args, warnings: &mut Vec<String>) -> Result<Vec<(String, Url)>, String> {
    let Args { name, initial_advertise_peer_urls: advertised, .. } = args;
    let mut members: Vec<(String, Url)> = Vec::new();
    for (name, url) in &args.initial_cluster {
        match members.iter().find(|(other, at)| member_id(other) == member_id(name) || at == url) {
            None => members.push((name.clone(), url.clone())),
            Some((other, first)) if other == name => {
                warnings.push(format!(
                    "a member has one peer URL: {first} is used for {name:?}, not {url}"
                ));
            }
            Some((other, _)) => {
                return Err(format!(
                    "members {other:?} and {name:?} have the same ID or URL; give each its own name and URL"
                ));
            }
        }
    }
    if members.is_empty() {
        let url = advertised.first().or(args.listen_peer_urls.first()).cloned();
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
    if let Some(first) =
        advertised.first().filter(|_| !advertised.iter().any(|it| it.resolves_like(url)))
    {
        return Err(format!(
            "--initial-advertise-peer-urls is {first}, but --initial-cluster has {url}; make them equal"
        ));
    }
    if let Some((_, url)) = members.iter().find(|(_, url)| url.is_wildcard()) {
        let message = format!(
            "peers cannot reach {url}; name a host in --initial-cluster or --initial-advertise-peer-urls"
        );
        if members.len() > 1 {
            return Err(message);
        }
        warnings.push(message);
    }
    Ok(members)
}

/// Chooses the peer listener: of several URLs, the one that peers most likely dial.
fn peer_listener<'a>(args: &'a Args, advertised: &'a Url, warnings: &mut Vec<String>) -> &'a Url {
    let rank = |url: &&Url| (*url != advertised, !url.is_wildcard(), url.is_loopback());
    let listen = args.listen_peer_urls.iter().min_by_key(rank).unwrap_or(advertised);
    if args.listen_peer_urls.len() > 1 {
        warnings.push(format!(
            "a member has one peer listener: of --listen-peer-urls, {listen} is used"
        ));
    }
    listen
}

fn advertised_client_urls(args: &Args, warnings: &mut Vec<String>) -> Vec<String> {
    let urls = if args.advertise_client_urls.is_empty() {
        &args.listen_client_urls
    } else {
        &args.advertise_client_urls
    };
    warnings.extend(urls.iter().find(|url| url.is_wildcard()).map(|url| {
        format!("clients that follow the member list cannot reach {url}; name a host in --advertise-client-urls")
    }));
    urls.iter().map(ToString::to_string).collect()
}

fn peer_security(
    args: &Args,
    listen: &Url,
    members: &[(String, Url)],
    warnings: &mut Vec<String>,
) -> Result<Security, String> {
    const FLAGS: &str = "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file";
    let files = args
        .peer_trusted_ca_file
        .as_ref()
        .zip(args.peer_cert_file.as_ref())
        .zip(args.peer_key_file.as_ref());
    let mut urls = members.iter().map(|(_, url)| url).chain([listen]);
    if let Some(url) = urls.find(|url| url.is_tls != (listen.is_tls && files.is_some())) {
        return Err(format!(
            "the peer URL is {url}; use https for all members together with {FLAGS}, or neither"
        ));
    }
    match files {
        Some(((authorities, certificate), key)) if listen.is_tls => {
            Tls::load(authorities, certificate, key)
                .map(Security::Tls)
                .map_err(|error| error.to_string())
        }
        _ if args.peer_client_cert_auth => {
            Err(format!("--peer-client-cert-auth needs https peer URLs and {FLAGS}"))
        }
        _ => {
            warnings.extend(
                files.map(|_| {
                    format!("--peer-cert-file is not used, since the peer URL is {listen}")
                }),
            );
            require_loopback(args, listen, FLAGS).map(|()| Security::None)
        }
    }
}

/// A peer port without TLS must not give away what the client ports keep for the holders of certificates.
fn admin_refusal(args: &Args, of_peers: &Security) -> Option<&'static str> {
    let mut client_urls = args.listen_client_urls.iter().chain(&args.listen_native_url);
    let requires_certificates = args.trusted_ca_file.is_some() && client_urls.all(|url| url.is_tls);
    (requires_certificates && matches!(of_peers, Security::None) && !args.allow_insecure).then_some(
        "this server requires certificates of its clients, but its peer port has no TLS, so that shows only the status; \
        give the members https peer URLs, or use etcdctl with --enable-admin-api",
    )
}

fn client_tls(args: &Args, warnings: &mut Vec<String>) -> Result<Option<Arc<ClientTls>>, String> {
    let files = args.cert_file.as_ref().zip(args.key_file.as_ref());
    if args.client_cert_auth && args.trusted_ca_file.is_none() {
        return Err("--client-cert-auth needs --trusted-ca-file".to_owned());
    }
    for url in &args.listen_client_urls {
        if !url.is_tls || args.trusted_ca_file.is_none() {
            require_loopback(args, url, "--cert-file, --key-file and --trusted-ca-file")?;
        }
    }
    let unused = "--cert-file is set, but no listener uses it; use https in --listen-client-urls";
    match (
        args.listen_client_urls
            .iter()
            .chain(&args.listen_metrics_urls)
            .chain(&args.listen_native_url)
            .find(|url| url.is_tls),
        files,
    ) {
        (Some(_), Some((certificate, key))) => {
            Ok(Some(ClientTls::load(certificate, key, args)?.into()))
        }
        (Some(url), None) => Err(format!("{url} needs --cert-file and --key-file")),
        (None, Some(_)) if args.client_cert_auth => Err(unused.to_owned()),
        (None, _) => {
            warnings.extend(files.map(|_| unused.to_owned()));
            Ok(None)
        }
    }
}

fn native_listener(
    args: &Args,
    url: &Url,
    of_members: &Security,
) -> Result<ClientListener, String> {
    const FLAGS: &str = "--cert-file, --key-file and --trusted-ca-file";
    let mut listener = ClientListener::new(&url.address);
    listener.allow_insecure = args.allow_insecure;
    match (&args.trusted_ca_file, &args.cert_file, &args.key_file) {
        _ if !url.is_tls => require_loopback(args, url, FLAGS)?,
        (Some(authorities), Some(certificate), Some(key)) => {
            let tls =
                Tls::load(authorities, certificate, key).map_err(|error| error.to_string())?;
            listener.security = Security::Tls(tls);
        }
        _ => return Err(format!("--listen-native-url {url} needs {FLAGS}")),
    }
    listener.check(of_members).map_err(|error| format!("--listen-native-url: {error}"))?;
    Ok(listener)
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
    let heartbeat = args.heartbeat_interval;
    let election = args.election_timeout.unwrap_or(heartbeat * 10);
    if election < 5 * heartbeat {
        return Err(format!(
            "--election-timeout is {election}, but must be at least five times --heartbeat-interval ({heartbeat}); change either"
        ));
    }
    raft.tick = Duration::from_millis(heartbeat);
    raft.election_ticks = u32::try_from(election / heartbeat).expect("the flags have a range");
    raft.leases = raft.leases.clone().with_election_timeout(Duration::from_millis(election));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::CompactionMode::{Periodic, Revision};
    use super::*;

    #[test]
    fn parse_retention() {
        let minutes = |count| Ok(Some(Retention::Time(Duration::from_mins(count))));
        assert_eq!(retention(Periodic, "2"), minutes(120));
        assert_eq!(retention(Periodic, "1h54m"), minutes(114));
        assert_eq!(retention(Revision, "30"), Ok(Some(Retention::Revisions(30))));
        assert_eq!(["0", "0s"].map(|text| retention(Periodic, text)), [Ok(None), Ok(None)]);
        assert!(retention(Revision, "5m").is_err());
    }
}
