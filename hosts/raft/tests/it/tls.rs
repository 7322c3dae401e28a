//! A cluster with mutual TLS.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lessor::{Request, Ttl};
use lessor_raft::{
    Admin, ClientConfig as RemoteConfig, ClientListener, Config, OpenError, Security, Tls,
    connect_with,
};
use tempfile::TempDir;
use test_support::certificates::{self, CertificateParams};
use test_support::ports::free_address;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::version::TLS12;
use tokio_rustls::rustls::{AlertDescription, ClientConfig, Error, RootCertStore};

use crate::group::{Group, lease};

/// A certificate authority for members on loopback.
struct Authority {
    directory: TempDir,
    issuer: certificates::Authority,
}

impl Authority {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let issuer = certificates::authority("members", None);
        fs::write(directory.path().join("authority.pem"), issuer.pem()).unwrap();
        Self { directory, issuer }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The TLS files of a member at this address, for both client and server.
    fn sign(&self, name: &str) -> Security {
        self.sign_with(name, |_| {})
    }

    fn sign_with(&self, name: &str, adjust: fn(&mut CertificateParams)) -> Security {
        let member = certificates::issue(&self.issuer, &[name], adjust);
        fs::write(self.file("member.pem"), member.certificate.pem()).unwrap();
        fs::write(self.file("member.key"), member.key.serialize_pem()).unwrap();
        Security::Tls(self.load().unwrap())
    }

    fn load(&self) -> Result<Tls, lessor_raft::TlsError> {
        Tls::load(self.file("authority.pem"), self.file("member.pem"), self.file("member.key"))
    }
}

fn secured(group: &Group, member: u64, security: Security) -> Config {
    let mut config = group.config(member);
    config.security = security;
    // The second member decides whether there is a quorum.
    config.requires_all_founders = false;
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_port_beyond_loopback_needs_tls() {
    let authority = Authority::new();
    let mut group = Group::prepare(1);
    // This address is reserved for documentation, so a member that passes the check fails to bind it.
    let config = |security, allow_insecure| {
        let mut config = secured(&group, 1, security);
        config.listen = Some("192.0.2.1:7400".to_owned());
        config.allow_insecure = allow_insecure;
        config
    };
    let refused = lessor_raft::open(config(Security::None, false)).await;
    assert!(matches!(refused, Err(OpenError::InsecurePeerPort(_))), "{refused:?}");
    assert!(!group.store(1).exists());
    for allowed in [config(Security::None, true), config(authority.sign("127.0.0.1"), false)] {
        let opened = lessor_raft::open(allowed).await;
        assert!(matches!(opened, Ok(_) | Err(OpenError::Listen { .. })), "{opened:?}");
    }
    group.open(1).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn mutual_tls_rejects_untrusted_peers() {
    let ours = Authority::new();
    let theirs = Authority::new();
    let mut group = Group::prepare(3);
    let grant = |id| Request::Grant { id: Some(lease(id)), ttl: Ttl::from_secs(60) };
    group.open_as(1, secured(&group, 1, ours.sign("127.0.0.1"))).await.unwrap();
    // No certificate, one from another authority, and one for another address.
    for outsider in [Security::None, theirs.sign("127.0.0.1"), ours.sign("10.0.0.7")] {
        group.open_as(2, secured(&group, 2, outsider)).await.unwrap();
        let served = timeout(Duration::from_secs(3), group.submit(grant(1)));
        assert!(served.await.is_err(), "a quorum needs the untrusted member");
        group.kill(2).await;
    }
    group.open_as(2, secured(&group, 2, ours.sign("127.0.0.1"))).await.unwrap();
    group.submit(grant(1)).await;
    group.open_as(3, secured(&group, 3, ours.sign("127.0.0.1"))).await.unwrap();
    group.kill(1).await;
    let again = group.submit(Request::Renew { id: lease(1) }).await;
    assert!(again.0 > 1, "the lease outlives a member");
}

#[test]
fn invalid_certificate_file() {
    let authority = Authority::new();
    authority.sign("127.0.0.1");
    fs::write(authority.file("member.pem"), "dear diary").unwrap();
    let refused = authority.load().unwrap_err().to_string();
    assert!(
        refused.ends_with("member.pem: it has no certificate or key; name a file in PEM"),
        "{refused}"
    );
    // The key of another certificate.
    fs::copy(authority.file("authority.pem"), authority.file("member.pem")).unwrap();
    let refused = authority.load().unwrap_err().to_string();
    assert!(refused.contains("member.key: not the key of the first certificate"), "{refused}");
    fs::remove_file(authority.file("member.key")).unwrap();
    let refused = authority.load().unwrap_err().to_string();
    assert!(refused.contains("member.key: cannot be read"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_requires_certificate_and_tls_1_3() {
    let ours = Authority::new();
    let mut group = Group::prepare(1);
    group.open_as(1, secured(&group, 1, ours.sign("127.0.0.1"))).await.unwrap();
    let (member, address) = &group.addresses[0];
    for (security, is_allowed) in [
        (Security::None, false),
        (Authority::new().sign("operator"), false),
        (ours.sign("operator"), true),
    ] {
        let backup = Admin::new(&security, "leases", *member, address).backup(group.store(9)).await;
        assert_eq!(
            (backup.is_ok(), group.store(9).exists()),
            (is_allowed, is_allowed),
            "{backup:?}"
        );
    }

    #[expect(deprecated, reason = "the provider that members use")]
    let client = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let client = client
        .with_protocol_versions(&[&TLS12])
        .unwrap()
        .with_root_certificates(RootCertStore::empty());
    let connector = TlsConnector::from(Arc::new(client.with_no_client_auth()));
    let stream = TcpStream::connect(address).await.unwrap();
    let error = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap_err();
    assert_eq!(
        error.downcast::<Error>().unwrap(),
        Error::AlertReceived(AlertDescription::ProtocolVersion)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn client_learns_of_an_expired_certificate() {
    use test_support::timing::eventually;
    let clients = Authority::new();
    let mut group = Group::prepare(1);
    let address = free_address();
    let mut config = group.config(1);
    let mut remote = RemoteConfig::new([&address]);
    config.clients.insert(ClientListener::new(&address)).security = clients.sign("127.0.0.1");
    group.open_as(1, config.clone()).await.unwrap();
    remote.security = clients.sign("client");
    remote.request_timeout = Duration::from_millis(100);
    let leases = eventually("a connection", async || connect_with(remote.clone()).await.ok()).await;

    config.clients.as_mut().unwrap().security =
        clients.sign_with("127.0.0.1", certificates::expire);
    group.handles[0].take().unwrap().stop().await.unwrap();
    group.open_as(1, config).await.unwrap();
    eventually("the cause", async || {
        crate::remote::rejection(leases.lease_of("a").await)
            .filter(|kind| *kind == lessor::driver::RejectionKind::Certificate)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_certificate_opens_only_the_client_port() {
    let members = Authority::new();
    let clients = Authority::new();
    let mut group = Group::prepare(1);
    let mut config = secured(&group, 1, members.sign("127.0.0.1"));
    let address = free_address();
    let mut listener = ClientListener::new(&address);
    listener.security = members.sign("127.0.0.1");
    config.clients = Some(listener.clone());
    assert!(matches!(group.open_as(1, config.clone()).await, Err(OpenError::SharedAuthority)));
    listener.security = clients.sign("127.0.0.1");
    config.clients = Some(listener);
    group.open_as(1, config).await.unwrap();

    let credentials = clients.sign("client");
    for (security, is_accepted) in
        [(Security::None, false), (members.sign("client"), false), (credentials.clone(), true)]
    {
        let mut config = RemoteConfig::new([&address]);
        config.security = security;
        assert_eq!(connect_with(config).await.is_ok(), is_accepted);
    }
    // Even a client that trusts the member is not trusted by it.
    let both = [&members, &clients]
        .map(|it| fs::read_to_string(it.file("authority.pem")).unwrap())
        .concat();
    fs::write(clients.file("authority.pem"), both).unwrap();
    let (member, peer_port) = &group.addresses[0];
    assert!(
        Admin::new(&clients.sign("client"), "leases", *member, peer_port).status().await.is_err()
    );
    assert!(
        Admin::new(&members.sign("admin"), "leases", *member, peer_port).status().await.is_ok()
    );
}
