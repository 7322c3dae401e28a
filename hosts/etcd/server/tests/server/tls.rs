//! TLS with client certificates, and their renewal.

use std::sync::Arc;

use lessor::MemberId;
use lessor_raft::internal::provider;
use lessor_raft::{Admin, AdminError, Security, Tls};
use test_support::certificates::{
    Authority, CertificateParams, Identity, KeyPair, authority, expire, issue,
};
use test_support::ports::free_address;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::process::{Server, eventually, http};
use crate::recovery::file;

/// An authority, and a certificate that it has issued for clients, servers and peers.
struct Credentials {
    authority: Authority,
    identity: Identity,
}

impl Credentials {
    fn new(name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> Self {
        let authority = authority(name, None);
        Self { identity: issue(&authority, &["127.0.0.1"], adjust), authority }
    }

    fn install(&self, server: &Server) {
        let files = [
            ("ca", self.authority.pem()),
            ("cert", self.identity.certificate.pem()),
            ("key", self.identity.key.serialize_pem()),
        ];
        for (name, pem) in files {
            std::fs::write(server.directory.path().join(name), pem).unwrap();
        }
    }

    /// The HTTP status of a request by a client that trusts this authority.
    async fn request(
        &self,
        server: &Server,
        shown: Option<(&CertificateDer<'static>, &KeyPair)>,
    ) -> Option<u16> {
        self.send(server, shown, "GET /version", "").await
    }

    async fn send(
        &self,
        server: &Server,
        shown: Option<(&CertificateDer<'static>, &KeyPair)>,
        request: &str,
        body: &str,
    ) -> Option<u16> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = match shown {
            Some((certificate, key)) => config
                .with_client_auth_cert(
                    vec![certificate.clone()],
                    PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
                )
                .unwrap(),
            None => config.with_no_client_auth(),
        };
        let stream = TcpStream::connect(&server.address).await.unwrap();
        let stream =
            TlsConnector::from(Arc::new(config)).connect("127.0.0.1".try_into().unwrap(), stream);
        Some(http(stream.await.ok()?, request, body).await?.0)
    }

    fn own(&self) -> Option<(&CertificateDer<'static>, &KeyPair)> {
        Some((self.identity.certificate.der(), &self.identity.key))
    }
}

/// Starts a server with TLS, and returns it with its peer address.
async fn start(credentials: &Credentials) -> (Server, String) {
    let flags = "--cert-file cert --key-file key --trusted-ca-file ca --client-cert-auth \
        --peer-cert-file cert --peer-key-file key --peer-trusted-ca-file ca --peer-client-cert-auth=true";
    let peer = free_address();
    let mut server = Server::new("https", &format!("{flags} --listen-peer-urls https://{peer}"));
    credentials.install(&server);
    server.spawn().ready().await;
    (server, peer)
}

#[tokio::test]
async fn client_certificate_required() {
    let [trusted, foreign] = ["trusted", "foreign"].map(|name| Credentials::new(name, |_| {}));
    let (server, _) = start(&trusted).await;
    assert_eq!(trusted.request(&server, trusted.own()).await, Some(200));
    for (shown, cause) in [
        (foreign.own(), "no trusted authority signed it"),
        (Some((trusted.authority.der(), trusted.authority.key())), "CA:TRUE"),
        (None, "it has none of a trusted authority"),
    ] {
        assert_eq!(trusted.request(&server, shown).await, None);
        server.logged(cause).await;
    }
    assert!(server.client.grant(5).await.is_err(), "plain text");
}

#[tokio::test]
async fn certificate_reload() {
    let [old, new] = ["old", "new"].map(|name| Credentials::new(name, |_| {}));
    let (server, peer) = start(&old).await;
    let path = |name| server.directory.path().join(name);
    let load = || Security::Tls(Tls::load(path("ca"), path("cert"), path("key")).unwrap());
    let is_served = async |credentials: &Credentials, security: &Security| {
        let as_peer = Admin::roster_at(security, "leases", &peer).await.is_ok();
        [credentials.request(&server, credentials.own()).await == Some(200), as_peer]
    };
    let old_peer = load();

    std::fs::write(path("cert"), new.identity.certificate.pem()).unwrap();
    server.logged("not the key of the first certificate").await;
    Credentials::new("expired", expire).install(&server);
    server.logged("certificate expired").await;
    eventually(async || is_served(&old, &old_peer).await == [true; 2]).await;

    new.install(&server);
    std::fs::write(path("ca"), old.authority.pem()).unwrap();
    server.logged("no trusted authority signed it").await;

    new.install(&server);
    let new_peer = load();
    eventually(async || is_served(&new, &new_peer).await == [true; 2]).await;
    assert_eq!(is_served(&old, &old_peer).await, [false; 2]);
}

/// Starts a cluster with client certificates and plain peer ports. Returns it, and a client of each peer port.
async fn with_plain_peers(
    credentials: &Credentials,
    size: usize,
    flags: &str,
) -> (Vec<Server>, Vec<Admin>) {
    let peers = Vec::from_iter((1..=size).map(|id| (id, free_address())));
    let list =
        Vec::from_iter(peers.iter().map(|(id, peer)| format!("{id}=http://{peer}"))).join(",");
    let flags = format!(
        "--cert-file cert --key-file key --trusted-ca-file ca --initial-cluster {list} {flags}"
    );
    let mut servers =
        Vec::from_iter((1..=size).map(|id| Server::new("https", &format!("--name {id} {flags}"))));
    servers.iter().for_each(|server| credentials.install(server));
    crate::bystanders::start_all(&mut servers).await;
    let admin = |(_, peer): &(_, String)| Admin::new(&Security::None, "leases", MemberId(0), peer);
    (servers, peers.iter().map(admin).collect())
}

#[tokio::test]
async fn plain_peer_port_shows_only_the_status() {
    let credentials = Credentials::new("trusted", |_| {});
    let (mut servers, admins) = with_plain_peers(&credentials, 3, "--enable-admin-api").await;
    for admin in &admins {
        eventually(async || admin.status().await.is_ok()).await;
        for result in [
            admin.backup(file(&servers[0], "backup")).await.map(drop),
            admin.register(MemberId(4), "127.0.0.1:1").await,
            admin.add(MemberId(4)).await,
            admin.remove(MemberId(3)).await,
            admin.demote().await,
        ] {
            assert!(matches!(result, Err(AdminError::Forbidden(_))), "{result:?}");
        }
    }
    // The members forward the writes and the membership changes of clients.
    let post = async |server, path, body| {
        credentials.send(server, credentials.own(), &format!("POST /v3/{path}"), body).await
    };
    for server in &servers {
        eventually(async || post(server, "kv/put", r#"{"key": "YQ=="}"#).await == Some(200)).await;
    }
    let remove = async || post(&servers[0], "cluster/member/remove", r#"{"ID": 3}"#).await;
    eventually(async || matches!(remove().await, Some(200 | 404))).await;
    assert_eq!(servers[2].exit().await.code(), Some(1));
}

#[tokio::test]
async fn plain_peer_port_is_opened_on_request() {
    let credentials = Credentials::new("trusted", |_| {});
    let (servers, admins) = with_plain_peers(&credentials, 1, "--allow-insecure").await;
    eventually(async || admins[0].backup(file(&servers[0], "backup")).await.is_ok()).await;
}
