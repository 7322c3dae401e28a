//! Flags and variables that are refused.

use crate::process::{command, within};

#[tokio::test]
async fn bad_settings_are_refused_by_name_and_create_nothing() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(directory.path().join("old/member/snap")).unwrap();
    for (arguments, named) in [
        ("--auth-token jwt", "--auth-token"),
        ("ETCD_DATA_DIR=data\r", "ETCD_DATA_DIR"),
        ("ETCD_CERT_FILE= ETCD_CLIENT_PORT=tcp://a:1 --force-new-cluster", "finds no store"),
        ("ETCD_AUTO_COMPACTION_RETENTION=1", "ETCD_AUTO_COMPACTION_RETENTION"),
        (
            "--listen-client-urls http://0.0.0.0:1 --advertise-client-urls http://a:1",
            "--allow-insecure",
        ),
        (
            "ETCD_LISTEN_PEER_URLS=http://0.0.0.0:1 --initial-advertise-peer-urls http://a:1",
            "--allow-insecure",
        ),
        ("--listen-client-urls http://0.0.0.0:1 --allow-insecure", "--advertise-client-urls"),
        ("--listen-client-urls https://127.0.0.1:1", "--cert-file"),
        ("--listen-client-urls https://127.0.0.1:1 --cert-file no.pem --key-file no.key", "no.pem"),
        ("--listen-client-urls 127.0.0.1:1", "http://HOST:PORT"),
        ("--client-cert-auth", "--trusted-ca-file"),
        ("ETCD_PEER_CLIENT_CERT_AUTH=true", "--peer-trusted-ca-file"),
        ("--initial-cluster a=http://127.0.0.1:1", "--name"),
        ("--name a --initial-cluster a=http://127.0.0.1:1,a=http://127.0.0.1:2", "same ID"),
        ("--initial-cluster-state existing", "--initial-cluster"),
        ("--election-timeout 5000", "--heartbeat-interval"),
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
