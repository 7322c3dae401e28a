//! Connections that only members with a certificate of the group can open.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::caller::Credential;
use super::pem::{PemFile, TlsError, explain_handshake, provider};
use super::platform::Stream;
use crate::lock;

/// The certificate of a member, for TLS 1.3 between the members of a group.
///
/// Both sides of each connection show a certificate, and it must be signed by an authority of the group. A member's
/// certificate must name the address at which the others dial it: the host name, or the IP address.
///
/// Set [`Config::security`](crate::Config::security) to `Security::Tls(Tls::load(…)?)`, and keep a clone to
/// [`reload`](Self::reload) it.
#[derive(Clone)]
pub struct Tls(Arc<Mutex<Loaded>>);

struct Loaded {
    /// The authorities, the certificate and the key.
    files: [PemFile; 3],
    roots: Arc<RootCertStore>,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// Why these authorities do not vouch for this certificate.
    distrust: Option<TlsError>,
    restriction: Option<Restriction>,
    /// Whether these authorities sign the certificates of clients too.
    is_shared_with_clients: bool,
}

/// A caller's certificate, of an authority that signs for clients too.
pub(crate) struct SharedCertificate(CertificateDer<'static>);

impl SharedCertificate {
    /// Whether a peer that dials this address would accept the certificate.
    pub(super) fn names(&self, address: &str) -> bool {
        let (Ok(certificate), Ok(host)) = (ParsedCertificate::try_from(&self.0), host(address))
        else {
            return false;
        };
        verify_server_name(&certificate, &host).is_ok()
    }
}

/// Says why a certificate of a trusted authority is not that of a member.
type Restriction = Arc<dyn Fn(&CertificateDer<'_>) -> Result<(), String> + Send + Sync>;

impl Tls {
    /// Reads three PEM files: the certificates of all authorities that the group trusts, the certificate of this
    /// member with the chain to its authority, and its private key.
    ///
    /// Use an authority that signs only for this group: any holder of one of its certificates can act as a member,
    /// unless its extended key usage lacks `serverAuth`.
    ///
    /// # Errors
    ///
    /// A file cannot be used. The error names the file and the reason.
    pub fn load(
        authorities: impl AsRef<Path>,
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
    ) -> Result<Self, TlsError> {
        let [authorities, certificate, key] =
            [authorities.as_ref(), certificate.as_ref(), key.as_ref()].map(PemFile::read);
        Ok(Self(Arc::new(Mutex::new(Loaded::new([authorities?, certificate?, key?])?))))
    }

    /// Reads the files again, and returns whether they have changed. New connections of all clones then use them, and
    /// open ones are kept. This blocks.
    ///
    /// # Errors
    ///
    /// A file cannot be used, the new certificate is outside its validity period, or peers with these authorities
    /// would refuse it although they accepted the old one. Then the old files stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let old = lock(&self.0).files.clone();
        let [authorities, certificate, key] = old.each_ref().map(PemFile::reread);
        let files = [authorities?, certificate?, key?];
        if files == old {
            return Ok(false);
        }
        files[1].check_validity()?;
        let mut new = Loaded::new(files)?;
        let mut current = lock(&self.0);
        if let Some(error) = new.distrust.take_if(|_| current.distrust.is_none()) {
            return Err(error);
        }
        new.restriction.clone_from(&current.restriction);
        new.is_shared_with_clients = current.is_shared_with_clients;
        if current.check_own().is_ok() {
            new.check_own()?;
        }
        *current = new;
        Ok(true)
    }

    /// Adds a check of the other side's certificate, in both directions. Returns an error if this side's own
    /// certificate would fail the check. Only for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub fn restrict(&self, restriction: Restriction) -> Option<TlsError> {
        let mut loaded = lock(&self.0);
        loaded.restriction = Some(restriction);
        loaded.check_own().err()
    }

    /// Says whether the authorities sign the certificates of clients too. If so, and there is no
    /// [restriction](Self::restrict), an operator's certificate must name a member's host. Open connections are kept. Only
    /// for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub fn set_shared_with_clients(&self, is_shared: bool) {
        lock(&self.0).is_shared_with_clients = is_shared;
    }

    /// The files of the authorities and of the certificate, as they are in use. Only for `lessor-server`; not a stable
    /// API.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate_files(&self) -> [PemFile; 2] {
        let [authorities, certificate, _] = &lock(&self.0).files;
        [authorities.clone(), certificate.clone()]
    }

    pub(crate) fn shares_authority_with(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|tls| lock(&tls.0).roots.clone());
        let is_shared = |key| other.roots.iter().any(|root| root.subject_public_key_info == key);
        own.roots.iter().any(|root| is_shared(root.subject_public_key_info.clone()))
    }

    /// Opens a connection to the member at an address.
    pub(crate) async fn connect(&self, stream: Stream, address: &str) -> io::Result<Stream> {
        let name = host(address)?;
        let connector = TlsConnector::from(lock(&self.0).client.clone());
        let stream = connector.connect(name, stream).await.map_err(explain_handshake)?;
        self.check_peer(stream.get_ref().1)?;
        Ok(Box::new(stream))
    }

    /// Accepts a connection, and returns also what its certificate proves.
    pub(crate) async fn accept(&self, stream: Stream) -> io::Result<(Stream, Credential)> {
        let acceptor = TlsAcceptor::from(lock(&self.0).server.clone());
        let stream = acceptor.accept(stream).await.map_err(explain_handshake)?;
        self.check_peer(stream.get_ref().1)?;
        let credential = self.credential(stream.get_ref().1);
        Ok((Box::new(stream), credential))
    }

    /// A member is a server too, at a member's host. That tells it from the clients of the same authority, unless a
    /// restriction does.
    fn credential(&self, connection: &CommonState) -> Credential {
        let Some([certificate, chain @ ..]) = connection.peer_certificates() else {
            return Credential::Client;
        };
        let loaded = lock(&self.0);
        if loaded.restriction.is_some() {
            return Credential::Peer;
        }
        let roots = loaded.roots.clone();
        let needs_host = loaded.is_shared_with_clients && !loaded.is_own(certificate);
        drop(loaded);
        let algorithms = provider().signature_verification_algorithms.all;
        let verify = |parsed| {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &roots,
                chain,
                UnixTime::now(),
                algorithms,
            )
        };
        match ParsedCertificate::try_from(certificate).and_then(verify) {
            Ok(()) if needs_host => {
                Credential::Shared(SharedCertificate(certificate.clone().into_owned()))
            }
            Ok(()) => Credential::Peer,
            Err(_) => Credential::Client,
        }
    }

    fn check_peer(&self, connection: &CommonState) -> io::Result<()> {
        let Some(restriction) = lock(&self.0).restriction.clone() else { return Ok(()) };
        let checked = match connection.peer_certificates() {
            Some([certificate, ..]) => restriction(certificate),
            _ => Err("the other side has no certificate".to_owned()),
        };
        checked.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

impl Loaded {
    fn new(files: [PemFile; 3]) -> Result<Self, TlsError> {
        let [authorities, certificate, key] = &files;
        let roots = authorities.authorities()?;
        let identity = certificate.identity(key)?;
        // The default versions would include 1.2 if any crate in the build enables it.
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("ring has cipher suites for it")
            .with_root_certificates(roots.clone())
            .with_client_cert_resolver(identity.clone());
        let members = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|error| authorities.error(error))?;
        let distrust = certificate.check_with(&*members).err();
        let server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("ring has cipher suites for it")
            .with_client_cert_verifier(members)
            .with_cert_resolver(identity);
        Ok(Self {
            files,
            roots,
            client: Arc::new(client),
            server: Arc::new(server),
            distrust,
            restriction: None,
            is_shared_with_clients: false,
        })
    }

    fn is_own(&self, certificate: &CertificateDer<'_>) -> bool {
        self.files[1].certificates().is_ok_and(|chain| chain[0] == *certificate)
    }

    fn check_own(&self) -> Result<(), TlsError> {
        let (Some(restriction), [_, file, _]) = (&self.restriction, &self.files) else {
            return Ok(());
        };
        restriction(&file.certificates()?[0]).map_err(|why| file.error(why))
    }
}

fn host(address: &str) -> io::Result<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':').unwrap_or((address, ""));
    let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
    ServerName::try_from(host).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use test_support::certificates::{authority, issue};

    use super::*;

    #[test]
    fn certificate_names_a_host() {
        let authority = authority("shared", None);
        for (name, address, other) in [
            ("one.members.test", "One.Members.test:2380", "two.members.test:2380"),
            ("*.members.test", "one.members.test:2380", "one.clients.test:2380"),
            ("10.0.0.1", "10.0.0.1:2380", "10.0.0.11:2380"),
            ("fd00::1", "[fd00:0::1]:2380", "[fd00::2]:2380"),
        ] {
            let identity = issue(&authority, &[name], |_| {});
            let certificate = SharedCertificate(identity.certificate.der().clone());
            assert!(certificate.names(address) && !certificate.names(other), "{name}");
        }
    }
}
