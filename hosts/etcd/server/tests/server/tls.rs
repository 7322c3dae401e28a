//! TLS with client certificates, and their renewal.

use std::sync::Arc;

use lessor_raft::pem::provider;
use lessor_raft::{Admin, Security, Tls};
use rcgen::{BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::process::{Server, eventually, free_address, http};

/// An authority, and a certificate of it for clients, servers and peers.
struct Credentials {
    authority: CertifiedIssuer<'static, KeyPair>,
    certificate: Certificate,
    key: KeyPair,
}

impl Credentials {
    fn new(name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut parameters = CertificateParams::default();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let authority =
            CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        let (key, mut parameters) = (
            KeyPair::generate().unwrap(),
            CertificateParams::new(["127.0.0.1".to_owned()]).unwrap(),
        );
        adjust(&mut parameters);
        Self { certificate: parameters.signed_by(&key, &authority).unwrap(), authority, key }
    }

    fn install(&self, server: &Server) {
        let files = [
            ("ca", self.authority.pem()),
            ("cert", self.certificate.pem()),
            ("key", self.key.serialize_pem()),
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
        Some(http(stream.await.ok()?, "GET /version", "").await?.0)
    }

    fn own(&self) -> Option<(&CertificateDer<'static>, &KeyPair)> {
        Some((self.certificate.der(), &self.key))
    }
}

/// Returns its peer address too.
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

    std::fs::write(path("cert"), new.certificate.pem()).unwrap();
    server.logged("not the key of the first certificate").await;
    Credentials::new("expired", |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1))
        .install(&server);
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
