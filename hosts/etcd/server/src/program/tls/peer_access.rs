//! Which certificates of the peers' authorities may use the peer port, where they have full access.

use std::sync::Arc;

use lessor_raft::internal::PemFile;
use lessor_raft::{Security, Tls};
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;

use super::certificate::Certificate;
use super::clients::ClientTls;
use crate::program::flags::Args;

const FLAGS: &str = "--peer-cert-allowed-cn or --peer-cert-allowed-hostname";

/// Applies the allowed names, if there are any.
pub(crate) fn restrict(
    args: &Args,
    security: &Security,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    let names = args.peer_cert_allowed_cn.clone();
    let hosts = args.peer_cert_allowed_hostname.clone();
    let own_refusal = match (names.is_empty(), hosts.is_empty(), security) {
        (true, true, _) => return Ok(()),
        (false, false, _) => return Err(format!("set {FLAGS}, not both")),
        (false, true, Security::Tls(tls)) => {
            tls.restrict(Arc::new(move |it| check_common_name(it, &names)))
        }
        (true, false, Security::Tls(tls)) => {
            tls.restrict(Arc::new(move |it| check_hosts(it, &hosts)))
        }
        _ => return Err(format!("{FLAGS} needs https peer URLs and --peer-cert-file")),
    };
    warnings
        .extend(own_refusal.map(|why| format!("members with these flags refuse this one: {why}")));
    Ok(())
}

fn check_common_name(certificate: &CertificateDer<'_>, allowed: &[String]) -> Result<(), String> {
    match Certificate::parse(certificate).and_then(|it| it.common_name()) {
        Some(name) if allowed.contains(&name) => Ok(()),
        name => Err(format!(
            "the certificate's common name {:?} is not among {allowed:?}; if it is a member's, add it to \
            --peer-cert-allowed-cn",
            name.unwrap_or_default()
        )),
    }
}

fn check_hosts(certificate: &CertificateDer<'_>, allowed: &[ServerName<'_>]) -> Result<(), String> {
    let certificate =
        ParsedCertificate::try_from(certificate).map_err(|error| error.to_string())?;
    if allowed.iter().any(|host| verify_server_name(&certificate, host).is_ok()) {
        return Ok(());
    }
    Err(format!(
        "the certificate's subjectAltName has none of {:?}; if it is a member's, add its host to \
        --peer-cert-allowed-hostname",
        Vec::from_iter(allowed.iter().map(ServerName::to_str))
    ))
}

/// Whether the certificate of a client passes the peer port's TLS handshake.
pub(super) fn shares_authority(peers: &Tls, clients: &ClientTls) -> bool {
    clients.certificate_files().is_some_and(|it| is_trusted_by(&it, &peers.certificate_files()))
}

/// Whether the peers' authorities trust an authority of the clients. Each argument has a side's authorities and its own
/// chain, which may hold the intermediates between the two.
fn is_trusted_by(
    [clients, client_chain]: &[PemFile; 2],
    [peers, peer_chain]: &[PemFile; 2],
) -> bool {
    let parse = |file: &PemFile| {
        file.certificates().into_iter().flatten().filter_map(|der| Certificate::parse(&der))
    };
    let clients = Vec::from_iter(parse(clients));
    let mut trusted = Vec::from_iter(parse(peers));
    let mut intermediates =
        Vec::from_iter(parse(client_chain).skip(1).chain(parse(peer_chain).skip(1)));
    while let Some(authority) = trusted.pop() {
        if clients.iter().any(|it| it.derives_from(&authority)) {
            return true;
        }
        trusted.extend(intermediates.extract_if(.., |it| it.derives_from(&authority)));
    }
    false
}
