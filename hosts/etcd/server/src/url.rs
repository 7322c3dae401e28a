//! The URL of a listener or a peer.

use std::fmt;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::str::FromStr;

/// `http://host:port` or `https://host:port`.
#[derive(Clone, PartialEq)]
pub(crate) struct Url {
    pub(crate) is_tls: bool,
    /// Host and port.
    pub(crate) address: String,
    host: String,
}

impl Url {
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    pub(crate) fn is_wildcard(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// Whether both name one port of one host, perhaps by different names. This may block.
    pub(crate) fn resolves_like(&self, other: &Self) -> bool {
        let resolve =
            |url: &Self| Vec::from_iter(url.address.to_socket_addrs().into_iter().flatten());
        self == other
            || self.is_tls == other.is_tls
                && resolve(self).iter().any(|it| resolve(other).contains(it))
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.trim_start_matches('[').trim_end_matches(']').parse().ok()
    }
}

impl FromStr for Url {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = "expected a URL of the form http://HOST:PORT or https://HOST:PORT";
        let uri: http::Uri = text.trim().parse().map_err(|_| invalid)?;
        match (
            uri.scheme_str(),
            uri.host(),
            uri.port_u16(),
            uri.path_and_query().map(http::uri::PathAndQuery::as_str),
        ) {
            (Some(scheme @ ("http" | "https")), Some(host), Some(port), Some("/"))
                if !host.is_empty() =>
            {
                Ok(Self {
                    is_tls: scheme == "https",
                    address: format!("{host}:{port}"),
                    host: host.to_owned(),
                })
            }
            _ => Err(invalid),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.is_tls { "https" } else { "http" }, self.address)
    }
}
