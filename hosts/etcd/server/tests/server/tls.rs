//! TLS with client certificates.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::process::{Server, free_address, http};

#[tokio::test]
async fn only_a_client_with_a_certificate_of_the_authority_is_served() {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    let (key, parameters) =
        (KeyPair::generate().unwrap(), CertificateParams::new(["127.0.0.1".to_owned()]).unwrap());
    let (signed, foreign) =
        (parameters.signed_by(&key, &authority).unwrap(), parameters.self_signed(&key).unwrap());
    let flags = "--cert-file cert --key-file key --trusted-ca-file ca --client-cert-auth \
        --peer-cert-file cert --peer-key-file key --peer-trusted-ca-file ca --peer-client-cert-auth=true";
    let mut server =
        Server::new("https", &format!("{flags} --listen-peer-urls https://{}", free_address()));
    for (name, pem) in
        [("ca", authority.pem()), ("cert", signed.pem()), ("key", key.serialize_pem())]
    {
        std::fs::write(server.directory.path().join(name), pem).unwrap();
    }
    server.spawn().ready().await;

    let status = async |certificate: Option<&CertificateDer<'static>>| {
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone()).unwrap();
        #[expect(deprecated, reason = "the server uses the same")]
        let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots);
        let config = match certificate {
            Some(it) => config
                .with_client_auth_cert(
                    vec![it.clone()],
                    PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
                )
                .unwrap(),
            None => config.with_no_client_auth(),
        };
        let stream = TcpStream::connect(&server.address).await.unwrap();
        let stream = TlsConnector::from(Arc::new(config))
            .connect("127.0.0.1".try_into().unwrap(), stream)
            .await
            .ok()?;
        Some(http(stream, "POST /v3/lease/leases", "").await?.0)
    };
    assert_eq!(
        [status(Some(signed.der())).await, status(Some(foreign.der())).await, status(None).await],
        [Some(200), None, None]
    );
    assert!(server.client.grant(5).await.is_err(), "plain text");
}
