//! TLS for clients.

use std::path::Path;
use std::sync::{Arc, Mutex};

use lessor_raft::TlsError;
use lessor_raft::internal::{PemFile, provider};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ConfigBuilder, ServerConfig, WantsVerifier};

use crate::lock;
use crate::program::flags::{Args, TlsVersion};

pub(crate) struct ClientTls {
    /// A builder with the TLS versions and cipher suites already set.
    builder: Builder,
    current: Mutex<(Files, TlsAcceptor)>,
}

type Builder = ConfigBuilder<ServerConfig, WantsVerifier>;

#[derive(Clone, PartialEq)]
struct Files {
    certificate: PemFile,
    key: PemFile,
    /// The trusted authorities. If they are set, a client needs a certificate that one of them has signed.
    authorities: Option<PemFile>,
}

impl ClientTls {
    pub(crate) fn load(certificate: &Path, key: &Path, args: &Args) -> Result<Self, String> {
        let builder = builder(args)?;
        let load = || -> Result<_, TlsError> {
            let certificate = PemFile::read(certificate)?;
            let key = PemFile::read(key)?;
            let authorities = args.trusted_ca_file.as_deref().map(PemFile::read).transpose()?;
            Files { certificate, key, authorities }.with_acceptor(&builder)
        };
        Ok(Self { current: load().map_err(|error| error.to_string())?.into(), builder })
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        lock(&self.current).1.clone()
    }

    /// The files of the authorities and of the certificate, if clients need a certificate.
    pub(crate) fn certificate_files(&self) -> Option<[PemFile; 2]> {
        let files = &lock(&self.current).0;
        Some([files.authorities.clone()?, files.certificate.clone()])
    }

    /// Reloads the files, and returns whether they have changed, like [`lessor_raft::Tls::reload`].
    pub(crate) fn reload(&self) -> Result<bool, TlsError> {
        let old = lock(&self.current).0.clone();
        let authorities = old.authorities.as_ref().map(PemFile::reread).transpose()?;
        let files =
            Files { certificate: old.certificate.reread()?, key: old.key.reread()?, authorities };
        if files == old {
            return Ok(false);
        }
        files.certificate.check_validity()?;
        *lock(&self.current) = files.with_acceptor(&self.builder)?;
        Ok(true)
    }
}

impl Files {
    fn with_acceptor(self, builder: &Builder) -> Result<(Self, TlsAcceptor), TlsError> {
        let verifier = match &self.authorities {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(file) => {
                WebPkiClientVerifier::builder_with_provider(file.authorities()?, provider())
                    .build()
                    .map_err(|error| file.error(error))?
            }
        };
        let identity = self.certificate.identity(&self.key)?;
        let mut config =
            builder.clone().with_client_cert_verifier(verifier).with_cert_resolver(identity);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok((self, Arc::new(config).into()))
    }
}

fn builder(args: &Args) -> Result<Builder, String> {
    let mut provider = Arc::unwrap_or_clone(provider());
    // As in Go, the suites of TLS 1.3 are not configurable, and two names may lack their `_SHA256`.
    provider.cipher_suites.retain(|suite| {
        let name = suite.suite().as_str().unwrap_or_default();
        let is_named =
            |given: &String| [name, name.trim_end_matches("_SHA256")].contains(&&**given);
        suite.tls13().is_some()
            || args.cipher_suites.is_empty()
            || args.cipher_suites.iter().any(is_named)
    });
    let allowed = args.tls_min_version..=args.tls_max_version;
    let versions = [(TlsVersion::Tls12, &TLS12), (TlsVersion::Tls13, &TLS13)].into_iter();
    let versions =
        Vec::from_iter(versions.filter(|(it, _)| allowed.contains(it)).map(|(_, it)| it));
    ServerConfig::builder_with_provider(provider.into()).with_protocol_versions(&versions).map_err(|_| {
        "--tls-min-version, --tls-max-version and --cipher-suites leave no cipher suite; allow TLS1.3".to_owned()
    })
}
