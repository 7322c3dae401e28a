//! The values of flags, in the forms that Go accepts.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio_rustls::rustls::pki_types::ServerName;
use tracing::Level;

use crate::url::Url;

pub(super) fn member(text: &str) -> Result<(String, Url), &'static str> {
    let (name, url) = text.split_once('=').ok_or("expected NAME=URL")?;
    Ok((name.trim().to_owned(), url.parse()?))
}

pub(super) fn host(text: &str) -> Result<ServerName<'static>, &'static str> {
    let host = text.trim_matches(['[', ']']).to_owned();
    host.try_into()
        .map_err(|_| "expected a host name or an IP address, without a port or a wildcard")
}

pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(&text.replace('µ', "u"))
        .map_err(|error| format!("{error}; expected a time such as 500ms, 1.5s or 1h30m"))
}

/// Returns a parser for a number in `range`: decimal or hexadecimal with `0x`, and with any underscores.
pub(super) fn number<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let text = text.replace('_', "");
        let number =
            text.strip_prefix("0x").map_or(text.parse(), |hex| u64::from_str_radix(hex, 16));
        let number = number.ok().filter(|number| range.contains(number));
        number.and_then(|number| number.try_into().ok()).ok_or_else(|| {
            format!("expected a whole number from {} to {}", range.start(), range.end())
        })
    }
}

/// Parses a quota. As in etcd, a negative one means no limit.
pub(super) fn quota(text: &str) -> Result<u64, String> {
    const UNLIMITED: u64 = 1 << 62;
    if text.parse::<i64>().is_ok_and(i64::is_negative) {
        Ok(UNLIMITED)
    } else {
        number(0..=u64::MAX)(text)
    }
}

pub(super) fn level(text: &str) -> Result<Level, &'static str> {
    match text {
        "dpanic" | "panic" | "fatal" => Ok(Level::ERROR),
        text => text.parse().map_err(|_| "expected debug, info, warn or error"),
    }
}

/// Parses an origin into the form in which a browser sends it: in lower case, and without a default port.
pub(super) fn origin(text: &str) -> Result<String, &'static str> {
    let origin = text.trim_end_matches('/').to_ascii_lowercase();
    match origin.split_once("://") {
        None if origin == "*" => Ok(origin),
        Some((scheme, host)) if !host.is_empty() && !host.contains(['/', '*']) => {
            match (scheme, origin.rsplit_once(':')) {
                ("http", Some((short, "80"))) | ("https", Some((short, "443"))) => {
                    Ok(short.to_owned())
                }
                _ => Ok(origin),
            }
        }
        _ => Err("expected SCHEME://HOST or SCHEME://HOST:PORT, or * alone"),
    }
}
