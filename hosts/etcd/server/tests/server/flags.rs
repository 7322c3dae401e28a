//! Flags and variables that are honoured, ignored or refused.

use test_support::ports::free_address;

use crate::process::{Server, command, served, within};

#[tokio::test]
async fn invalid_settings_create_nothing() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("old/member/snap")).unwrap();
    std::fs::write(
        directory.path().join("old/tls.yml"),
        "peer-transport-security: {allowed-cn: [a]}",
    )
    .unwrap();
    for (arguments, named) in [
        ("--auth-token jwt", "--auth-token"),
        ("ETCD_DATA_DIR=data\r", "ETCD_DATA_DIR"),
        ("ETCD_CERT_FILE= ETCD_CLIENT_PORT=tcp://a:1 --force-new-cluster", "finds no store"),
        ("ETCD_AUTO_TLS=true --peer-crl-file a --discovery-srv b", "ETCD_AUTO_TLS: it generates"),
        ("ETCD_AUTO_TLS=true --peer-crl-file a --discovery-srv b", "--peer-crl-file: revocation"),
        ("--auto-compaction-retention soon", "--auto-compaction-retention"),
        ("--nmae a", "--name"),
        ("--auto-tls false", "'false'"),
        ("--data-dir", "--data-dir"),
        ("--config-file missing.yml", "missing.yml"),
        ("--config-file old/tls.yml", "-hostname needs https peer URLs"),
        ("--peer-cert-allowed-cn a --peer-cert-allowed-hostname b", "not both"),
        ("--peer-cert-allowed-hostname a:1", "without a port"),
        ("--client-cert-allowed-hostname a", "an authority of its own"),
        ("ETCD_ALLOW_INSECURE=true --listen-client-urls http://0.0.0.0:1", "--allow-insecure"),
        (
            "--listen-client-urls http://0.0.0.0:1 --advertise-client-urls http://a:1",
            "--allow-insecure",
        ),
        (
            "ETCD_LISTEN_PEER_URLS=http://0.0.0.0:1 --initial-advertise-peer-urls http://a:1",
            "--allow-insecure",
        ),
        ("--listen-client-urls https://127.0.0.1:1", "--cert-file"),
        ("--listen-client-urls https://127.0.0.1:1 --cert-file no.pem --key-file no.key", "no.pem"),
        ("--listen-client-urls 127.0.0.1:1", "http://HOST:PORT"),
        ("--client-cert-auth", "--trusted-ca-file"),
        ("ETCD_PEER_CLIENT_CERT_AUTH=true", "--peer-trusted-ca-file"),
        ("--initial-cluster a=http://127.0.0.1:1", "--name"),
        ("--name a --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:1", "same ID or URL"),
        ("--initial-cluster-state existing", "--initial-cluster"),
        ("--election-timeout 400", "--heartbeat-interval"),
        ("--quota-backend-bytes 5", "at least"),
        ("--data-dir old", "etcd's data files"),
    ] {
        let (variables, flags): (Vec<_>, Vec<_>) =
            arguments.split(' ').partition(|word| word.starts_with("ETCD_"));
        let variables = variables.iter().filter_map(|variable| variable.split_once('='));
        let output =
            within(command(directory.path()).envs(variables).args(flags).output()).await.unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.code() == Some(2) && message.contains(named),
            "{arguments}: {message}"
        );
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 1);
}

#[tokio::test]
async fn flag_parsing_matches_etcd() {
    let peer = free_address();
    let mut server = Server::new(
        "http",
        &format!(
            "-name=a -initial-cluster a=http://{peer}, --listen-peer-urls http://{peer},http://localhost:1 \
            --logger zap --log-outputs stderr,log --log-level info --snapshot-count=10000 --enable-pprof --cert-file= \
            --heartbeat-interval 20 --election-timeout 3000 --experimental-initial-corrupt-check=true \
            --experimental-watch-progress-notify-interval 1m30s --max-request-bytes 0x400 --max-txn-ops 1 \
            --max-txn-ops 2 --auto-compaction-mode revision --auto-compaction-retention 1000 --client-cert-auth=false"
        ),
    );
    server.variables = [("ETCD_AUTO_TLS", "false"), ("ETCD_NAME", "b")]
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    server.spawn().ready().await;
    let ignored = "ETCD_AUTO_TLS, --enable-pprof, --experimental-initial-corrupt-check, --logger, --snapshot-count";
    assert!(server.logged("no effect").await.ends_with(ignored));
    assert!(
        std::fs::read_to_string(server.directory.path().join("log"))
            .unwrap()
            .contains("name=\"a\"")
    );
    let put = async |bytes| {
        served(async || server.client.put("a", vec![0; bytes], 0).await).await.is_ok()
    };
    assert_eq!([put(1_000).await, put(1_024).await], [true, false]);
    let txn = async |count| {
        let ranges = vec![r#"{"request_range":{"key":"YQ=="}}"#; count].join(",");
        server.post("kv/txn", &format!(r#"{{"success":[{ranges}]}}"#)).await.0
    };
    assert!(txn(2).await != 400 && txn(3).await == 400);
    // The minimum TTL is one and a half election timeouts, rounded up.
    assert_eq!(server.post("lease/grant", r#"{"TTL":1}"#).await.1["TTL"], "5");
}

#[tokio::test]
async fn config_file_overrides_flags() {
    let mut server = Server::new("http", "--name flag --config-file etcd.yml --enable-admin-api");
    let client = &server.address;
    let peer = free_address();
    let text = format!(
        "\u{feff}# A comment\r\nname: 'file'\r\ndata-dir:\r\nlisten-client-urls: http://{client}\r\nlisten-peer-urls: http://{peer}\r\n\
        quota-backend-bytes: 2e6\r\nexperimental-watch-progress-notify-interval: 5000000000\r\nproxy: 'off'\r\n\
        client-transport-security:\r\n  cert-file:\r\n  auto-tls: false\r\nlog-outputs: [stderr]\r\ntypo: 1\r\n"
    );
    std::fs::write(server.directory.path().join("etcd.yml"), text).unwrap();
    server.spawn().ready().await;
    assert!(
        server
            .logged("the configuration file replaces")
            .await
            .ends_with("--listen-client-urls, --name")
    );
    server.logged("typo is not a known setting").await;
    assert!(server.directory.path().join("file.lessor").exists());
    assert!(
        server.http("GET /metrics", "").await.1.contains("\nlessor_server_quota_bytes 2000000\n")
    );
    assert_eq!(server.post("maintenance/defragment", "{}").await.0, 200);
}

#[tokio::test]
async fn later_list_wins() {
    let busy = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = Server::new("http", &format!("--listen-peer-urls http://{}", free_address()));
    server
        .arguments
        .insert(0, format!("--listen-client-urls=http://{}", busy.local_addr().unwrap()));
    server.spawn().ready().await;
    assert_eq!(server.http("GET /livez", "").await.0, 200);
}

#[tokio::test]
async fn only_debug_logs_have_spans() {
    for (level, has_span) in [("info", false), ("debug", true)] {
        let server = Server::start(&format!("--log-level {level}")).await;
        let line = server.logged("role changed").await;
        assert_eq!(line.contains("member{"), has_span, "{line}");
    }
}

#[tokio::test]
async fn debug_log_names_expired_leases() {
    let mut server = Server::start("--log-level debug").await;
    let mut ids = Vec::new();
    for _ in 0..120 {
        ids.push(served(async || server.client.grant(2).await).await.unwrap().to_string());
    }
    // The restart gives all leases one deadline, so they expire in one batch.
    server.signal("KILL").await;
    let line = server.spawn().logged("leases expired").await;
    let count = line.split("leases=").nth(1).and_then(|rest| rest.split(' ').next());
    let count: usize = count.unwrap().parse().unwrap();
    let named = line.split(['[', ']', ',', ' ']).filter(|word| ids.iter().any(|id| id == word));
    assert_eq!(named.count(), count.min(100), "{line}");
}
