//! The peer port gives a caller nothing that the client port would refuse it.

use lessor::MemberId;
use lessor_raft::{Admin, AdminError, Security, Tcp, Tls};
use test_support::certificates::{self, Authority, DnType, ExtendedKeyUsagePurpose};
use test_support::ports::free_address;
use test_support::timing;

use self::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use crate::process::{Server, eventually};
use crate::recovery::file;

pub(crate) const FILES: &str = "--cert-file member --key-file member --trusted-ca-file clients \
    --peer-cert-file member --peer-key-file member --peer-trusted-ca-file peers";

/// Every authority has the same name, so that only signatures tell them apart.
pub(crate) fn authority(parent: Option<&Authority>) -> Authority {
    certificates::authority("authority", parent)
}

/// A key and its certificate, in PEM.
fn issue(authority: &Authority, name: &str) -> String {
    issue_for(authority, name, &["127.0.0.1", &format!("{name}.test")], &[])
}

/// The same for these hosts alone.
pub(crate) fn issue_at(
    authority: &Authority,
    hosts: &[&str],
    usages: &[ExtendedKeyUsagePurpose],
) -> String {
    issue_for(authority, "member", hosts, usages)
}

fn issue_for(
    authority: &Authority,
    name: &str,
    hosts: &[&str],
    usages: &[ExtendedKeyUsagePurpose],
) -> String {
    let identity = certificates::issue(authority, hosts, |it| {
        it.extended_key_usages = usages.into();
        it.distinguished_name.push(DnType::CommonName, name);
        it.distinguished_name.push(DnType::OrganizationName, "member");
    });
    identity.pem()
}

/// A client of the peer port at `peer`, with this key and certificate.
pub(crate) fn admin(server: &Server, peer: &str, identity: &str) -> Admin {
    write(server, "caller", identity);
    let [peers, own] = ["peers", "caller"].map(|name| file(server, name));
    let security = Security::Tls(Tls::load(peers, &own, &own).unwrap());
    Admin::new(&security, "leases", MemberId(0), peer)
}

/// Whether the member hands out its store. Any failure but a refusal is retried.
pub(crate) async fn downloads(admin: &Admin) -> bool {
    let download = async || match admin.download().await {
        Ok(_) => Some(true),
        Err(AdminError::Forbidden(_)) => Some(false),
        Err(_) => None,
    };
    timing::eventually("a backup or its refusal", download).await
}

pub(crate) fn write(server: &Server, name: &str, text: &str) {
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
    }
}

#[tokio::test]
async fn client_certificate_is_no_peer_certificate() {
    let root = authority(None);
    for (flags, serves_client) in [("", false), ("--peer-cert-allowed-cn member", true)] {
        let (mut server, peer) = prepare(&root, flags);
        server.spawn().ready().await;
        let back_up = async |usages: &[_]| {
            let backup = file(&server, &format!("backup-{}", usages.len()));
            admin(&server, &peer, &issue_at(&root, &["127.0.0.1"], usages)).backup(backup).await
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

#[tokio::test]
async fn shared_authority_needs_a_members_host() {
    let root = authority(None);
    let (mut server, peer) = prepare(&root, "");
    server.spawn().ready().await;
    for usages in [&[][..], &[ClientAuth, ServerAuth]] {
        for hosts in [&[][..], &["client.test", "127.0.0.2"]] {
            let client = admin(&server, &peer, &issue_at(&root, hosts, usages));
            assert!(!downloads(&client).await, "{hosts:?} {usages:?}");
            // A call on behalf of a member is no different.
            for client in [client.clone(), client.in_member(peer.clone())] {
                for result in [
                    client.register(MemberId(4), "127.0.0.1:1").await,
                    client.add(MemberId(4)).await,
                    client.remove(MemberId(4)).await,
                    client.demote().await,
                ] {
                    assert!(matches!(result, Err(AdminError::Forbidden(_))), "{result:?}");
                }
                eventually(async || client.status().await.is_ok()).await;
            }
        }
        let operator = issue_at(&root, &["operator.test", "127.0.0.1"], usages);
        assert!(downloads(&admin(&server, &peer, &operator)).await);
    }
}

/// Any caller can open a member's connection, and give its own host as its address.
#[tokio::test]
async fn announced_host_is_no_members_host() {
    let root = authority(None);
    let (mut server, peer) = prepare(&root, "--name 1");
    server.spawn().ready().await;
    let client = admin(&server, &peer, &issue_at(&root, &["localhost"], &[]));
    let [peers, own] = ["peers", "caller"].map(|name| file(&server, name));
    let security = Security::Tls(Tls::load(peers, &own, &own).unwrap());
    let listen = free_address();
    let address = listen.replace("127.0.0.1", "localhost");
    let others = [(MemberId(1), peer)];
    let _posing =
        Tcp::bind(security, "leases", MemberId(9), &listen, &address, others).await.unwrap();
    // The server logs this when it has dialled the announced address.
    server.logged("member=9").await;
    assert!(!downloads(&client).await);
}

#[tokio::test]
async fn client_learns_no_store_id() {
    let root = authority(None);
    let (mut server, peer) = prepare(&root, "");
    server.spawn().ready().await;
    let roster = async |host| {
        let caller = admin(&server, &peer, &issue_at(&root, &[host], &[]));
        format!("{:?}", timing::eventually("a roster", async || caller.roster().await.ok()).await)
    };
    assert!(roster("client.test").await.contains("stores: []"));
    assert!(!roster("127.0.0.1").await.contains("stores: []"));
}

#[tokio::test]
async fn allowed_name_needs_no_members_host() {
    let root = authority(None);
    for flags in [
        "--peer-cert-allowed-cn member,caller",
        "--peer-cert-allowed-hostname member.test,operator.test",
    ] {
        let (mut server, peer) = prepare(&root, flags);
        server.spawn().ready().await;
        assert!(downloads(&admin(&server, &peer, &issue_at(&root, &["operator.test"], &[]))).await);
    }
}

#[tokio::test]
async fn own_certificate_needs_no_members_host() {
    let root = authority(None);
    let advertised = free_address().replace("127.0.0.1", "localhost");
    let (mut server, peer) =
        prepare(&root, &format!("--initial-advertise-peer-urls https://{advertised}"));
    let own = issue(&root, "member");
    write(&server, "member", &own);
    server.spawn().ready().await;
    assert!(downloads(&admin(&server, &peer, &own)).await);
    assert!(!downloads(&admin(&server, &peer, &issue(&root, "member"))).await);
}

#[tokio::test]
async fn authorities_are_compared_at_each_reload() {
    let root = authority(None);
    let (mut server, peer) = prepare(&root, "");
    let in_chain = authority(Some(&root));
    write(&server, "clients", &authority(None).pem());
    server.spawn().ready().await;
    let caller = admin(&server, &peer, &issue_at(&root, &["operator.test"], &[]));
    assert!(downloads(&caller).await, "the authorities are separate");
    let reload = async |name, text: String, side| {
        let reloaded = format!("reloaded the certificates for {side}");
        let before = server.times_logged(&reloaded);
        write(&server, name, &text);
        eventually(async || server.times_logged(&reloaded) > before).await;
    };
    reload("clients", root.pem(), "clients").await;
    assert!(!downloads(&caller).await);
    reload("member", issue(&in_chain, "member") + &in_chain.pem(), "peers").await;
    assert!(!downloads(&caller).await);
    for parent in [None, Some(&root), Some(&in_chain)] {
        reload("clients", authority(parent).pem(), "clients").await;
        assert_eq!(downloads(&caller).await, parent.is_none());
    }
}
