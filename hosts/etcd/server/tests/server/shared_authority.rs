//! Members treat each other alike, whether or not their authority signs for clients too. Each
//! member has a host name of its own, in a hosts file that only the servers see.

use std::env;

use lessor::MemberId;
use lessor_raft::Admin;
use test_support::certificates::Authority;
use test_support::certificates::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use test_support::ports::free_address;
use test_support::timing::{self, assert_timely};

use crate::bystanders::{assert_refuses, assert_serve, start_all};
use crate::cluster::put;
use crate::pasts::{JOIN, kill_all};
use crate::peer_access::{FILES, admin, authority, downloads, issue_at, write};
use crate::process::{Server, can_mount, eventually};

const MOUNT_HOSTS: &str = "mount --bind hosts /etc/hosts";
const HOSTS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum Certificates {
    SeparateAuthorities,
    /// One authority signs all, as kubeadm does: a member's certificate has its node's name and the
    /// loopback addresses, and a client's has no host.
    Kubeadm,
    /// One authority signs all, and each certificate has a wildcard name and no key usage.
    Wildcard,
}

struct Cluster {
    certificates: Certificates,
    root: Authority,
    clients: String,
    /// The peer port on each host, from 1 on.
    ports: Vec<String>,
}

/// Runs a history with each kind of certificate.
async fn with_each_kind(history: impl AsyncFn(&Cluster)) {
    use Certificates::{Kubeadm, SeparateAuthorities, Wildcard};
    for certificates in [SeparateAuthorities, Kubeadm, Wildcard] {
        eprintln!("with {certificates:?}");
        let root = authority(None);
        let clients =
            if let SeparateAuthorities = certificates { authority(None).pem() } else { root.pem() };
        let ports = (0..HOSTS).map(|_| free_address().replace("127.0.0.1:", "")).collect();
        let cluster = Cluster { certificates, root, clients, ports };
        if !can_mount(cluster.member(1, &[1], "").directory.path(), MOUNT_HOSTS).await {
            return;
        }
        history(&cluster).await;
    }
}

fn name(host: usize) -> String {
    format!("peer.node-{host}.test")
}

impl Cluster {
    fn address(&self, host: usize) -> String {
        format!("{}:{}", name(host), self.ports[host - 1])
    }

    /// Each certificate also names the loopback address, at which the test calls its member.
    fn certificate(&self, host: usize) -> String {
        match self.certificates {
            Certificates::SeparateAuthorities | Certificates::Kubeadm => {
                let hosts = [&*name(host), "localhost", "127.0.0.1", "::1"];
                issue_at(&self.root, &hosts, &[ServerAuth, ClientAuth])
            }
            Certificates::Wildcard => {
                issue_at(&self.root, &[&format!("*.node-{host}.test"), "127.0.0.1"], &[])
            }
        }
    }

    /// `list` has each member's ID and host. The member serves the test's client without TLS.
    fn flags(&self, id: usize, list: &[(usize, usize)], flags: &str) -> String {
        let (_, host) = list.iter().find(|(member, _)| *member == id).unwrap();
        let list = list.iter().map(|(id, host)| format!("{id}=https://{}", self.address(*host)));
        format!(
            "{FILES} --name {id} --data-dir . --listen-peer-urls https://127.0.0.1:{} \
            --listen-client-http-urls https://{} --initial-cluster {} {flags}",
            self.ports[host - 1],
            free_address(),
            Vec::from_iter(list).join(",")
        )
    }

    /// The flags of a member of `list`, in which each member is on the host with its number.
    fn listing(&self, id: usize, list: &[usize], flags: &str) -> String {
        self.flags(id, &Vec::from_iter(list.iter().map(|id| (*id, *id))), flags)
    }

    fn member(&self, id: usize, list: &[usize], flags: &str) -> Server {
        let mut server = Server::new("http", &self.listing(id, list, flags));
        server.mounts = Some(MOUNT_HOSTS);
        let hosts =
            String::from_iter((1..=HOSTS).map(|host| format!("127.0.0.1 {}\n", name(host))));
        write(&server, "hosts", &hosts);
        write(&server, "peers", &self.root.pem());
        write(&server, "clients", &self.clients);
        write(&server, "member", &self.certificate(id));
        server
    }

    async fn three(&self) -> Vec<Server> {
        let mut servers = Vec::from_iter((1..=3).map(|id| self.member(id, &[1, 2, 3], "")));
        start_all(&mut servers).await;
        put(&servers[0], "a", "", 0).await;
        assert_serve(&servers, 1).await;
        servers
    }

    fn caller(&self, server: &Server, host: usize, certificate: &str) -> Admin {
        admin(server, &format!("127.0.0.1:{}", self.ports[host - 1]), certificate)
    }

    /// An operator with a certificate for the member's host.
    fn operator(&self, server: &Server, host: usize) -> Admin {
        self.caller(server, host, &self.certificate(host))
    }

    /// Adds a member as `lessor-raft member add` does, but without its address in any other list.
    async fn add(&self, leader: &Admin, list: &[usize]) -> Server {
        let id = list[list.len() - 1];
        let mut joiner = self.member(id, list, JOIN);
        joiner.spawn().logged("member started").await;
        let member = MemberId(id as u64);
        eventually(async || leader.promote().await.is_ok() && leader.add(member).await.is_ok())
            .await;
        joiner.ready().await;
        joiner
    }
}

async fn remove(leader: &Admin, id: u64) {
    eventually(async || {
        leader.promote().await.is_ok() && leader.remove(MemberId(id)).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn first_member_of_a_grown_cluster_loses_its_disk() {
    with_each_kind(async |cluster| {
        let mut first = cluster.member(1, &[1], "");
        first.spawn().ready().await;
        put(&first, "a", "", 0).await;
        let leader = cluster.operator(&first, 1);
        let others = [cluster.add(&leader, &[1, 2]).await, cluster.add(&leader, &[1, 2, 3]).await];
        first.signal("KILL").await;
        let mut emptied = cluster.member(1, &[1], "");
        assert_refuses(emptied.spawn(), "has lost its store").await;
        assert_timely(
            emptied.times_logged("ready to serve") == 0,
            "it has served an empty cluster",
        );
        assert_serve(&others, 1).await;
    })
    .await;
}

#[tokio::test]
async fn returning_member_elects_a_replacement() {
    with_each_kind(async |cluster| {
        let mut servers = cluster.three().await;
        servers[2].signal("TERM").await;
        let leader = cluster.operator(&servers[1], 2);
        servers.push(cluster.add(&leader, &[1, 2, 3, 4]).await);
        remove(&leader, 1).await;
        assert_serve(&servers[3..], 1).await;
        servers[1].signal("KILL").await;
        // Member 3 has never heard of member 4, which alone has the whole log.
        servers[2].spawn().ready().await;
        assert_serve(&servers[2..], 1).await;
    })
    .await;
}

#[tokio::test]
async fn member_moves_with_a_new_certificate() {
    with_each_kind(async |cluster| {
        let mut servers = cluster.three().await;
        servers[2].signal("TERM").await;
        write(&servers[2], "member", &cluster.certificate(4));
        servers[2].respawn(&cluster.flags(3, &[(1, 1), (2, 2), (3, 4)], "")).ready().await;
        servers.remove(0).signal("TERM").await;
        assert_serve(&servers, 1).await;
        // The new host is a member's host once its address is replicated.
        let operator = cluster.caller(&servers[0], 2, &cluster.certificate(4));
        eventually(async || downloads(&operator).await).await;
    })
    .await;
}

#[tokio::test]
async fn member_that_was_removed_while_down_is_told() {
    with_each_kind(async |cluster| {
        let mut servers = cluster.three().await;
        let mut removed = servers.remove(2);
        removed.signal("TERM").await;
        remove(&cluster.operator(&servers[0], 1), 3).await;
        for (server, id) in servers.iter_mut().zip(1..) {
            server.signal("TERM").await;
            server.respawn(&cluster.listing(id, &[1, 2], "")).ready().await;
        }
        assert_refuses(removed.spawn(), "this member was removed").await;
        assert_serve(&servers, 1).await;
    })
    .await;
}

/// A forced member knows no host of its old cluster, which must still give way to it.
#[tokio::test]
async fn old_cluster_meets_the_forced_member() {
    with_each_kind(async |cluster| {
        let mut servers = cluster.three().await;
        kill_all(&mut servers).await;
        servers[0].respawn(&cluster.listing(1, &[1], "--force-new-cluster")).ready().await;
        put(&servers[0], "ab", "", 0).await;
        servers[1..].iter_mut().for_each(|old| _ = old.spawn());
        for old in &mut servers[1..] {
            assert_refuses(old, "by a recovered one").await;
        }
        assert_serve(&servers[..1], 2).await;
    })
    .await;
}

/// The members start as the program in `LESSOR_SERVER_RELEASED`, or else as this build.
#[tokio::test]
async fn rolling_upgrade_keeps_clients_from_the_store() {
    with_each_kind(async |cluster| {
        let mut servers = Vec::from_iter((1..=3).map(|id| cluster.member(id, &[1, 2, 3], "")));
        let new = servers[0].program.clone();
        #[expect(clippy::disallowed_methods, reason = "it names the program of the last release")]
        let old = env::var("LESSOR_SERVER_RELEASED").unwrap_or_else(|_| new.clone());
        servers.iter_mut().for_each(|server| server.program.clone_from(&old));
        start_all(&mut servers).await;
        for upgraded in 0..3 {
            servers[upgraded].signal("TERM").await;
            servers[upgraded].program.clone_from(&new);
            servers[upgraded].spawn().ready().await;
            for (leader, host) in servers.iter().zip(1..) {
                let operator = cluster.operator(leader, host);
                eventually(async || operator.promote().await.is_ok()).await;
                assert_serve(&servers, 0).await;
            }
        }
        assert!(downloads(&cluster.operator(&servers[0], 1)).await);
        let client =
            |hosts, usages| cluster.caller(&servers[0], 1, &issue_at(&cluster.root, hosts, usages));
        match cluster.certificates {
            Certificates::SeparateAuthorities => {}
            Certificates::Kubeadm => {
                let client = client(&[], &[ClientAuth]);
                let refusal = async || {
                    Some(client.download().await.unwrap_err())
                        .filter(|it| it.to_string().contains("serverAuth"))
                };
                timing::eventually("a refusal", refusal).await;
            }
            Certificates::Wildcard => assert!(!downloads(&client(&["*.clients.test"], &[])).await),
        }
    })
    .await;
}
