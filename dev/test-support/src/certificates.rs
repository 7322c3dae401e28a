//! Certificate authorities, and the certificates that they issue.

use rcgen::{BasicConstraints, Certificate, CertifiedIssuer, IsCa};
pub use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair};

/// A root or an intermediate authority.
pub type Authority = CertifiedIssuer<'static, KeyPair>;

/// A certificate with its private key.
pub struct Identity {
    /// The certificate.
    pub certificate: Certificate,
    /// Its private key.
    pub key: KeyPair,
}

impl Identity {
    /// The key and the certificate in one PEM text.
    #[must_use]
    pub fn pem(&self) -> String {
        self.key.serialize_pem() + &self.certificate.pem()
    }
}

/// An authority with this common name. Without a parent it signs its own certificate.
pub fn authority(name: &str, parent: Option<&Authority>) -> Authority {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(DnType::CommonName, name);
    let key = KeyPair::generate().unwrap();
    match parent {
        Some(parent) => Authority::signed_by(parameters, key, parent).unwrap(),
        None => Authority::self_signed(parameters, key).unwrap(),
    }
}

/// Issues a certificate for these host names or addresses, for both clients and servers.
pub fn issue(
    authority: &Authority,
    hosts: &[&str],
    adjust: impl FnOnce(&mut CertificateParams),
) -> Identity {
    let hosts = Vec::from_iter(hosts.iter().map(ToString::to_string));
    let mut parameters = CertificateParams::new(hosts).unwrap();
    adjust(&mut parameters);
    let key = KeyPair::generate().unwrap();
    Identity { certificate: parameters.signed_by(&key, authority).unwrap(), key }
}

/// Makes [`issue`] return a certificate that has expired.
pub fn expire(parameters: &mut CertificateParams) {
    parameters.not_after = rcgen::date_time_ymd(2000, 1, 1);
}
