//! TLS for clients.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

/// With `authorities`, a client needs a certificate that one of them has signed.
pub(crate) fn acceptor(
    certificate: &Path,
    key: &Path,
    authorities: Option<&Path>,
) -> Result<TlsAcceptor, String> {
    #[expect(deprecated, reason = "aws-lc takes eight times as long to build")]
    let provider = Arc::new(ring::default_provider());
    let verifier = match authorities {
        None => WebPkiClientVerifier::no_client_auth(),
        Some(path) => {
            let mut roots = RootCertStore::empty();
            certificates(path)?
                .into_iter()
                .try_for_each(|root| roots.add(root))
                .map_err(unusable(path))?;
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
                .build()
                .map_err(unusable(path))?
        }
    };
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for them")
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            certificates(certificate)?,
            PrivateKeyDer::from_pem_file(key).map_err(unusable(key))?,
        )
        .map_err(unusable(key))?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config).into())
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Vec<_> =
        CertificateDer::pem_file_iter(path).and_then(Iterator::collect).map_err(unusable(path))?;
    if all.is_empty() { Err(unusable(path)("it has no certificate")) } else { Ok(all) }
}

fn unusable<E: Display>(path: &Path) -> impl FnOnce(E) -> String {
    move |error| {
        format!(
            "cannot use {}: {error}; expected PEM files with a certificate and its key",
            path.display()
        )
    }
}
