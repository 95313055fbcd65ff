//! The directives that say where the node listens, and who may connect. The result is never more open than Redis would be.
//!
//! Lives here: `port`, `bind`, the unix socket, TLS. Not here: the other directives (`translation`), the effect of `protected-mode`
//! (`runtime::shared::refusals`).

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};

use super::translation::{DEFAULTS, Translation, is_yes};
use crate::node::options::Refusal;
use crate::node::options::redis::Directive;

/// Returns whether a TCP port serves clients without TLS.
pub(super) fn translate(to: &mut Translation) -> Result<bool, Refusal> {
    to.copy_path("unixsocket", "unix_socket");
    // 0 leaves the permissions to the umask; the default of `--unix_mask` is no wider.
    let mask = to.take("unixsocketperm").filter(|mask| !mask.value().trim_start_matches('0').is_empty());
    mask.inspect(|mask| to.set("unix_mask", mask.value(), mask));
    to.copy("tcp-backlog", "listen_backlog");
    to.copy("port", "port");
    to.copy("tls-port", "tls_port");
    to.set_default("port", 6379);
    let protected = to.take_or("protected-mode", "yes");
    to.sources.conf.has_protected_mode = protected.origin != DEFAULTS;
    to.pass_on(protected);
    to.set_default("incoming_ip", "0.0.0.0/0,::/0");
    // Redis drops HTTP requests, so that no web page reaches it through a browser.
    to.set_default("http", "off");
    let bind = to.take_or("bind", "* -::*");
    let has_plain_port = to.value("port").is_none() || !is_zero(to.value("port"));
    let tls_port = to.value("tls_port").filter(|port| !is_zero(Some(port))).map(String::from);
    let has_tcp = (has_plain_port || tls_port.is_some()) && (!bind.values.is_empty() || to.has_own("ip"));
    if !has_tcp {
        turn_tcp_off(to)?;
    } else if !to.has_own("ip") {
        addresses(&bind)?.into_iter().for_each(|ip| to.set("ip", ip, &bind));
    }
    if let Some(port) = tls_port.filter(|_| has_tcp && !has_plain_port) {
        ["port", "tls_port"].iter().for_each(|option| to.remove(option));
        to.set_implied("port", port);
        to.set_implied("tls", "only");
    }
    tls(to)?;
    Ok(has_tcp && has_plain_port)
}

fn is_zero(port: Option<&str>) -> bool {
    port.is_none_or(|port| port.parse() == Ok(0u16))
}

fn turn_tcp_off(to: &mut Translation) -> Result<(), Refusal> {
    // Each of these would listen on all addresses, or on memcached's port.
    let tcp_option = ["ip", "redis_port", "shard_ports", "probe_port"].into_iter().find(|option| !is_zero(to.value(option)));
    let remedy = match tcp_option {
        Some(option) => format!("--{option} needs it; give a port and an address"),
        None if to.value("unix_socket").is_none() => "there is no unixsocket; give one, or a port and an address".into(),
        None => {
            ["port", "tls_port"].iter().for_each(|option| to.remove(option));
            return Ok(());
        }
    };
    Err(Refusal::Wrong(format!("with Redis' defaults, port 0 or an empty bind turns TCP off, but {remedy}.")))
}

/// An address behind a dash is left out if this machine lacks it.
fn addresses(bind: &Directive) -> Result<Vec<IpAddr>, Refusal> {
    let mut all = Vec::new();
    for word in &bind.values {
        let host = word.strip_prefix('-').unwrap_or(word);
        let is_optional = host != word;
        match resolve(host) {
            Some(ip) if is_optional && !is_available(ip) => {}
            Some(ip) => all.push(ip),
            None if is_optional => {}
            None => return Err(bind.refusal(&format!("{host:?} is no address, and no name of one; give an IP address"))),
        }
    }
    // No `--ip` would mean all addresses.
    if all.is_empty() { Err(bind.refusal("this machine has none of these addresses; give one that it has")) } else { Ok(all) }
}

fn resolve(host: &str) -> Option<IpAddr> {
    match host {
        "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
        "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
        _ => (host, 0).to_socket_addrs().ok()?.map(|address| address.ip()).find(|ip| ip.is_ipv6() == host.contains(':')),
    }
}

/// Other failures are left to the listener, which reports them.
fn is_available(ip: IpAddr) -> bool {
    let Err(error) = UdpSocket::bind((ip, 0)) else { return true };
    error.kind() != ErrorKind::AddrNotAvailable && error.raw_os_error() != Some(libc::EAFNOSUPPORT)
}

fn tls(to: &mut Translation) -> Result<(), Refusal> {
    let has_ring = ["cluster_secret_file", "join", "ringnode"].iter().any(|option| to.has_own(option));
    for name in ["tls-cluster", "tls-replication"] {
        let directive = to.take_or(name, "no");
        if is_yes(&directive)? && has_ring {
            to.set("cluster_tls", 1, &directive);
        }
    }
    let is_on = !is_zero(to.value("tls_port")) || to.value("tls").is_some_and(|mode| mode != "off") || to.has_own("enable_ssl");
    let files = [("tls-cert-file", "tls_cert"), ("tls-key-file", "tls_key"), ("tls-ca-cert-file", "tls_ca")];
    let (clients, protocols) = (to.take_or("tls-auth-clients", "yes"), to.take_filled("tls-protocols"));
    let (folder, passphrase) = (to.take_filled("tls-ca-cert-dir"), to.take_filled("tls-key-file-pass"));
    let user = to.take_or("tls-auth-clients-user", "off");
    if !is_on {
        files.iter().for_each(|(name, _)| _ = to.take(name));
        return Ok(());
    }
    files.iter().for_each(|(name, option)| to.copy_path(name, option));
    to.set("tls_clients", clients.value().to_ascii_lowercase(), &clients);
    if let Some(folder) = folder.filter(|_| !to.has_own("tls_ca")) {
        return Err(
            folder.refusal("a folder of certificates is not read; join them in one file, and name it in tls-ca-cert-file")
        );
    }
    if let Some(passphrase) = passphrase.filter(|_| !to.has_own("tls_key")) {
        return Err(passphrase.refusal("a key with a passphrase is not read; store it without one, by `openssl pkey`"));
    }
    if let Some(protocols) = protocols {
        let text = protocols.value().to_ascii_lowercase();
        let versions: Vec<_> = text.split(' ').filter(|version| !["tlsv1", "tlsv1.1"].contains(version)).collect();
        to.set("tls_min", versions.join(" "), &protocols);
    }
    match user.value().to_ascii_lowercase().as_str() {
        "off" => {}
        "cn" => to.set("tls_users", 1, &user),
        _ => return Err(user.refusal("only the common name of a certificate can name its user; write CN or off")),
    }
    Ok(())
}
