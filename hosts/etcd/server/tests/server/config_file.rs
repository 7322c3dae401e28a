//! The YAML of `--config-file`. Each data directory is the one that etcd 3.5.16 chooses.

use test_support::ports::free_address;

use crate::cluster::{listed, put, three};
use crate::process::Server;

fn spawn(text: &str) -> Server {
    let mut server = Server::new("http", "--config-file etcd.yml");
    let client = &server.address;
    let peer = free_address();
    let text =
        format!("listen-client-urls: http://{client}\nlisten-peer-urls: http://{peer}\n{text}\n");
    std::fs::write(server.directory.path().join("etcd.yml"), text).unwrap();
    server.spawn();
    server
}

#[tokio::test]
async fn precedence_matches_etcd() {
    for (text, warning) in [
        ("base: &base {data-dir: a}\n<<: [*base, {data-dir: b}]", ""),
        ("<<: {data-dir: b}\ndata-dir: a", ""),
        ("data-dir: b\n<<: {data-dir: a}", "replaces all of the earlier data-dir"),
        ("data-dir: b\ndata-dir: a", "line 4 of the configuration file"),
        ("Data-dir: a\ndata-dir:", ""),
        ("data-dir: a\nData-dir: b", "data-dir replaces Data-dir"),
        ("data-dir: a\n---\ndata-dir: b", "only the first document"),
        (
            "data-dir: a\n<<: {peer-transport-security: {client-cert-auth: yes}}\npeer-transport-security: {auto-tls: no}",
            "replaces all of the earlier peer-transport-security",
        ),
    ] {
        let mut server = spawn(text);
        server.ready().await;
        assert!(server.directory.path().join("a").exists(), "{text}");
        server.logged(warning).await;
    }
}

#[tokio::test]
async fn settings_are_not_dropped() {
    for (text, error) in [
        ("client-transport-security: {<<: {client-cert-auth: on}}", "--client-cert-auth needs"),
        ("Peer-Transport-Security: {Client-Cert-Auth: Y}", "--peer-client-cert-auth needs"),
        ("client-transport-security: {auto-tls: yes}", "generates no certificates"),
        ("client-transport-security:\n- client-cert-auth: true", "is no mapping"),
        (
            "client-transport-security:\n  cert-file:\n    client-cert-auth: true",
            "has nested values",
        ),
        ("peer-transport-security: {allowed-cn: ['a,b']}", "have no comma"),
        ("<<: 3", "needs a mapping"),
        ("a: &a [*a]", "its own alias"),
        ("election-timeout: 01_44", "--election-timeout is 100"),
    ] {
        let mut server = spawn(text);
        let first = server.logged("").await;
        assert!(first.starts_with("lessor-server: "), "{text}: {first}");
        assert_eq!(server.exit().await.code(), Some(2));
        server.logged(error).await;
    }
}

#[tokio::test]
async fn existing_member_needs_no_list() {
    let (mut servers, peers) = three("").await;
    put(&servers[0], "a", "", 0).await;
    servers[0].signal("TERM").await;
    let flags = "--name 1 --data-dir . --initial-cluster-state existing --listen-peer-urls";
    servers[0].respawn(&format!("{flags} http://{}", peers[0])).ready().await;
    put(&servers[1], "ab", "", 0).await;
    assert_eq!((servers[0].client.count("a").await, listed(&servers[0]).await), (2, vec![1, 2, 3]));
}
