//! Connections that only members with a certificate of the group can open.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::platform::Stream;

/// The certificate of a member, for TLS 1.3 between the members of a group.
///
/// Both sides of each connection show a certificate, and it must be signed by an authority of the group. That of a
/// member must name its address as the others have it: the host name, or the IP address.
///
/// Set [`Config::security`](crate::Config::security) to `Security::Tls(Tls::load(…)?)`.
#[derive(Clone, Debug)]
pub struct Tls {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
}

/// Why the certificates of a member cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct TlsError {
    path: PathBuf,
    reason: String,
}

impl Tls {
    /// Reads three PEM files: the certificates of all authorities that the group trusts, the certificate of this
    /// member with the chain to its authority, and its private key. They are not read again later: to replace one,
    /// open the member again.
    ///
    /// Let an authority sign for this group alone. Whoever has a certificate of it can act as a member.
    ///
    /// # Errors
    ///
    /// Which file cannot be used, and why.
    pub fn load(
        authorities: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, TlsError> {
        let (authorities, certificate, key) =
            (authorities.as_ref(), certificate.as_ref(), key.as_ref());
        let mut roots = RootCertStore::empty();
        for authority in certificates(authorities)? {
            roots.add(authority).map_err(|error| unusable(authorities, &error))?;
        }
        let roots = Arc::new(roots);
        let chain = certificates(certificate)?;
        let secret = PrivateKeyDer::from_pem_file(key).map_err(|error| unread(key, &error))?;
        #[expect(deprecated, reason = "aws-lc takes eight times as long to build")]
        let provider = Arc::new(ring::default_provider());
        // The default versions would include 1.2 if any crate in the build enables it.
        let client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(certificate, &error))?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), secret.clone_key())
            .map_err(|error| unusable(key, &error))?;
        let members = WebPkiClientVerifier::builder_with_provider(roots, provider.clone())
            .build()
            .map_err(|error| unusable(authorities, &error))?;
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| unusable(certificate, &error))?
            .with_client_cert_verifier(members)
            .with_single_cert(chain, secret)
            .map_err(|error| unusable(key, &error))?;
        Ok(Self { client: Arc::new(client), server: Arc::new(server) })
    }

    /// Opens a connection to the member at an address.
    pub(crate) async fn connect(&self, stream: Stream, address: &str) -> io::Result<Stream> {
        let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.client.clone()).connect(name, stream).await?;
        Ok(Box::new(stream))
    }

    /// Takes a connection of a member.
    pub(crate) async fn accept(&self, stream: Stream) -> io::Result<Stream> {
        Ok(Box::new(TlsAcceptor::from(self.server.clone()).accept(stream).await?))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(none) if none.is_empty() => Err(unread(path, &pem::Error::NoItemsFound)),
        read => read.map_err(|error| unread(path, &error)),
    }
}

fn unread(path: &Path, error: &pem::Error) -> TlsError {
    let reason = if let pem::Error::NoItemsFound = error {
        "it has no certificate or key; name a file in PEM".to_owned()
    } else {
        format!("cannot be read as PEM: {error}")
    };
    TlsError { path: path.to_owned(), reason }
}

fn unusable(path: &Path, error: &dyn std::error::Error) -> TlsError {
    let reason = format!("cannot be used: {error}; have it signed again, with its own key");
    TlsError { path: path.to_owned(), reason }
}
