//! The peer port gives a caller nothing that the client port would refuse it.

use lessor::MemberId;
use lessor_raft::{Admin, Security, Tls};
use test_support::certificates::{self, Authority, DnType, ExtendedKeyUsagePurpose};
use test_support::ports::free_address;

use self::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use crate::process::{Server, eventually};
use crate::recovery::file;

const WARNING: &str = "a client can download the store";
const FILES: &str = "--cert-file member --key-file member --trusted-ca-file clients \
    --peer-cert-file member --peer-key-file member --peer-trusted-ca-file peers";

/// Every authority has the same name, so that only signatures tell them apart.
fn authority(parent: Option<&Authority>) -> Authority {
    certificates::authority("authority", parent)
}

/// A key and its certificate, in PEM.
fn issue(authority: &Authority, name: &str) -> String {
    issue_for(authority, name, &[])
}

fn issue_for(authority: &Authority, name: &str, usages: &[ExtendedKeyUsagePurpose]) -> String {
    let identity = certificates::issue(authority, &["127.0.0.1", &format!("{name}.test")], |it| {
        it.extended_key_usages = usages.into();
        it.distinguished_name.push(DnType::CommonName, name);
        it.distinguished_name.push(DnType::OrganizationName, "member");
    });
    identity.key.serialize_pem() + &identity.certificate.pem()
}

fn write(server: &Server, name: &str, text: &str) {
    let [new, path] = ["new", name].map(|name| server.directory.path().join(name));
    std::fs::write(&new, text).and_then(|()| std::fs::rename(new, path)).unwrap();
}

/// Returns a server that is not yet started, and its peer address.
fn prepare(root: &Authority, flags: &str) -> (Server, String) {
    let peer = free_address();
    let server =
        Server::new("https", &format!("{FILES} --listen-peer-urls https://{peer} {flags}"));
    ["peers", "clients"].iter().for_each(|name| write(&server, name, &root.pem()));
    write(&server, "member", &issue(root, "member"));
    (server, peer)
}

#[tokio::test]
async fn allowed_names() {
    let root = authority(None);
    for flags in [
        "--peer-cert-allowed-cn client --peer-cert-allowed-cn other,member",
        "--peer-cert-allowed-hostname other.test,member.test",
        "--config-file etcd.yml",
    ] {
        let (mut server, peer) = prepare(&root, flags);
        let file = format!(
            "listen-client-urls: http://{}\nlisten-peer-urls: https://{peer}\npeer-transport-security: \
            {{cert-file: member, key-file: member, trusted-ca-file: peers, allowed-cn: [other, member]}}",
            server.address
        );
        write(&server, "etcd.yml", &file);
        server.spawn().ready().await;
        let is_served = async |name| {
            write(&server, "caller", &issue(&root, name));
            let [peers, own] = ["peers", "caller"].map(|name| server.directory.path().join(name));
            let security = Security::Tls(Tls::load(peers, &own, &own).unwrap());
            Admin::roster_at(&security, "leases", &peer).await.is_ok()
        };
        eventually(async || {
            assert!(!is_served("client").await, "{flags}");
            server.times_logged("to --peer-cert-allowed-") > 0
        })
        .await;

        write(&server, "member", &issue(&root, "client"));
        server.logged("keeping the old certificates for peers").await;
        write(&server, "member", &issue(&root, "other"));
        server.logged("reloaded the certificates for peers").await;
        eventually(async || is_served("member").await).await;
        assert!(!is_served("client").await, "{flags}");
        assert_eq!(server.times_logged(WARNING), 0);
    }
}

#[tokio::test]
async fn shared_authority_warning() {
    let root = authority(None);
    let (mut server, _) = prepare(&root, "");
    let in_chain = authority(Some(&root));
    write(&server, "member", &(issue(&in_chain, "member") + &in_chain.pem()));
    server.spawn().ready().await;
    assert_eq!(server.times_logged(WARNING), 1);
    for (reloads, parent) in (1..).zip([None, Some(&root), Some(&in_chain)]) {
        let before = server.times_logged(WARNING);
        write(&server, "clients", &authority(parent).pem());
        eventually(async || server.times_logged("reloaded the certificates") == reloads).await;
        assert_eq!(server.times_logged(WARNING), before + usize::from(parent.is_some()));
    }
}

#[tokio::test]
async fn client_certificate_is_no_peer_certificate() {
    let root = authority(None);
    for (flags, serves_client) in [("", false), ("--peer-cert-allowed-cn member", true)] {
        let (mut server, peer) = prepare(&root, flags);
        server.spawn().ready().await;
        let back_up = async |usages: &[_]| {
            write(&server, "caller", &issue_for(&root, "member", usages));
            let [peers, own] = ["peers", "caller"].map(|name| file(&server, name));
            let security = Security::Tls(Tls::load(peers, &own, &own).unwrap());
            let backup = file(&server, &format!("backup-{}", usages.len()));
            Admin::new(&security, "leases", MemberId(0), &peer).backup(backup).await
        };
        for usages in [&[][..], &[ClientAuth, ServerAuth]] {
            eventually(async || back_up(usages).await.is_ok()).await;
        }
        eventually(async || match back_up(&[ClientAuth]).await {
            Ok(_) => {
                assert!(serves_client, "a client downloads the store");
                true
            }
            Err(error) => !serves_client && error.to_string().contains("serverAuth"),
        })
        .await;
    }
}
