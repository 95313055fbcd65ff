//! Addresses and host names as users write them.
//!
//! Lives here: their syntax. Not here: the options that take them (`values`), resolving names.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// One word of `--ip`. memcached's marks in front of an address (`proto[..]:`, `tag[..]:`) are refused: a listener that does
/// not keep what they promise is worse than none.
pub(super) fn address(word: &str, port: u16) -> Option<SocketAddr> {
    if let Ok(address) = word.parse::<SocketAddr>() {
        return Some(address);
    }
    let (host, port) = match word.split_once(':') {
        Some((host @ ("*" | "localhost"), digits)) => (host, digits.parse().ok()?),
        _ => (word, port),
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    match bare {
        "*" => Some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))),
        "localhost" => Some(SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
        _ => bare.parse::<IpAddr>().ok().map(|ip| SocketAddr::from((ip, port))),
    }
}

/// memcached's port.
pub(super) const PORT_DEFAULT: u16 = 11211;

/// The address with a port: the one that it has, or this one. IPv6 addresses get brackets.
pub fn with_port(address: &str, port: u16) -> String {
    if address.parse::<SocketAddr>().is_ok() {
        return address.into();
    }
    match address.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(ip) => SocketAddr::from((ip, port)).to_string(),
        Err(_) if address.rsplit_once(':').is_some() => address.into(),
        Err(_) => format!("{address}:{port}"),
    }
}

/// Whether a word names a node: a host name or an address, with a port other than 0 or none.
pub(super) fn is_address(word: &str) -> bool {
    if word.parse::<IpAddr>().is_ok() {
        return true;
    }
    let (host, port) = match word.rsplit_once(':') {
        Some((host, port)) => (host, Some(port)),
        None => (word, None),
    };
    let is_host = match host.strip_prefix('[') {
        Some(bracketed) => bracketed.strip_suffix(']').is_some_and(|host| host.parse::<Ipv6Addr>().is_ok()),
        None => is_host_name(host),
    };
    is_host && port.is_none_or(|port| port.parse::<u16>().is_ok_and(|port| port > 0))
}

/// RFC 1123, and underscores, which container networks use.
fn is_host_name(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_');
        (1..=63).contains(&label.len()) && is_plain && !label.starts_with('-') && !label.ends_with('-')
    };
    let looks_like_ipv4 = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let labels = host.strip_suffix('.').unwrap_or(host);
    host.len() <= 253 && labels.split('.').all(is_label) && (!looks_like_ipv4 || host.parse::<Ipv4Addr>().is_ok())
}
