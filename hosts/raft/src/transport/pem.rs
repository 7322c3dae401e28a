//! Reads certificate files, and explains why one is refused. `lessor-server` uses this for its clients too.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore};

/// Why the certificates of a member cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct TlsError {
    path: PathBuf,
    reason: String,
}

/// A PEM file, as it was read.
#[derive(Clone, PartialEq)]
pub struct PemFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

const KEY_TYPES: &str = "RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, or Ed25519";

impl PemFile {
    /// Reads a file. This blocks.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let file = Self { path: path.to_owned(), bytes: Vec::new() };
        let bytes =
            fs::read(path).map_err(|error| file.error(format!("cannot be read: {error}")))?;
        // Editors on Windows write a byte order mark.
        let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes).to_vec();
        Ok(Self { bytes, ..file })
    }

    /// Reads the file again.
    pub fn reread(&self) -> Result<Self, TlsError> {
        Self::read(&self.path)
    }

    /// Returns the file's certificates as trusted authorities.
    pub fn authorities(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for authority in self.certificates()? {
            roots.add(authority).map_err(|error| self.error(explain(&error)))?;
        }
        Ok(roots.into())
    }

    /// Returns the file's certificate chain, with the matching private key from `key`.
    pub fn identity(&self, key: &Self) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let chain = self.certificates()?;
        ParsedCertificate::try_from(&chain[0]).map_err(|error| self.error(explain(&error)))?;
        let secret = provider().key_provider.load_private_key(key.private_key()?);
        let secret = secret
            .map_err(|_| key.error(format!("the key's type is not supported; use {KEY_TYPES}")))?;
        let identity = CertifiedKey::new(chain, secret);
        identity.keys_match().map_err(|_| {
            key.error(format!("not the key of the first certificate in {}", self.path.display()))
        })?;
        Ok(Arc::new(identity.into()))
    }

    /// Fails if the file's first certificate has expired, or is not valid yet.
    pub fn check_validity(&self) -> Result<(), TlsError> {
        let chain = self.certificates()?;
        let roots = RootCertStore::empty();
        let algorithms = &[];
        // The period is checked before the issuer, which is then not found.
        let verified = ParsedCertificate::try_from(&chain[0]).and_then(|first| {
            verify_server_cert_signed_by_trust_anchor(
                &first,
                &roots,
                &[],
                UnixTime::now(),
                algorithms,
            )
        });
        match verified {
            Err(
                error @ Error::InvalidCertificate(
                    CertificateError::Expired
                    | CertificateError::ExpiredContext { .. }
                    | CertificateError::NotValidYetContext { .. },
                ),
            ) => Err(self.error(explain(&error))),
            _ => Ok(()),
        }
    }

    /// Fails if `verifier` would refuse the file's certificate chain.
    pub(super) fn check_with(&self, verifier: &dyn ClientCertVerifier) -> Result<(), TlsError> {
        let chain = self.certificates()?;
        let verified = verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
        verified.map(drop).map_err(|error| self.error(explain(&error)))
    }

    /// An error that names this file.
    pub fn error(&self, reason: impl Display) -> TlsError {
        TlsError { path: self.path.clone(), reason: reason.to_string() }
    }

    /// Returns the file's certificates, of which there is at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>() {
            Ok(none) if none.is_empty() => Err(self.unreadable(&pem::Error::NoItemsFound)),
            read => read.map_err(|error| self.unreadable(&error)),
        }
    }

    fn private_key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        PrivateKeyDer::from_pem_slice(&self.bytes).map_err(|error| {
            if String::from_utf8_lossy(&self.bytes).contains("ENCRYPTED") {
                return self.error("the key is encrypted; decrypt it with `openssl pkey`");
            }
            self.unreadable(&error)
        })
    }

    fn unreadable(&self, error: &pem::Error) -> TlsError {
        if let pem::Error::NoItemsFound = error {
            return self.error("it has no certificate or key; name a file in PEM");
        }
        self.error(format!("cannot be read as PEM: {error}"))
    }
}

/// The cryptography of all connections.
#[expect(deprecated, reason = "aws-lc takes eight times as long to build")]
#[must_use]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Adds the cause and the remedy to the error of a TLS handshake.
#[must_use]
pub fn explain_handshake(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(inner) => io::Error::new(error.kind(), explain(inner)),
        None => error,
    }
}

/// Go accepts some certificates that rustls does not, so operators need to be told what differs.
fn explain(error: &Error) -> String {
    // rustls wraps several of webpki's errors in an opaque type, which shows only their names.
    let name = format!("{error:?}");
    let causes = [
        (
            "UnsupportedCertVersion",
            "it is an X.509 v1 certificate; sign it again with an extension such as subjectAltName"
                .into(),
        ),
        (
            "CaUsedAsEndEntity",
            "it is an authority's own certificate (CA:TRUE); sign a separate one with CA:FALSE"
                .into(),
        ),
        ("UnsupportedCriticalExtension", "sign it again without that critical extension".into()),
        (
            "UnsupportedSignatureAlgorithm",
            format!("it must be signed with SHA-256 or better, by a key that is {KEY_TYPES}"),
        ),
        (
            "NoCertificatesPresented",
            format!("it has none of a trusted authority, or its key is not {KEY_TYPES}"),
        ),
        (
            "BadSignature",
            format!("another authority of the same name signed it, or a key is not {KEY_TYPES}"),
        ),
        (
            "InvalidPurpose",
            "its extendedKeyUsage lacks this role; a peer needs serverAuth and clientAuth".into(),
        ),
        (
            "NotValidForName",
            "list the host in its subjectAltName; the common name does not count".into(),
        ),
        (
            "AlertReceived(HandshakeFailure",
            format!("the other side has no algorithm in common; its key must be {KEY_TYPES}"),
        ),
        (
            "AlertReceived(BadCertificate",
            "the other side rejects ours; check its expiry, its names and its authority".into(),
        ),
        (
            "UnknownIssuer",
            "no trusted authority signed it, or its file lacks the intermediate ones".into(),
        ),
    ];
    match causes.iter().find(|(kind, _): &&(_, String)| name.contains(kind)) {
        Some((_, cause)) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}
