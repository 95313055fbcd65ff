//! The end of the start's line in the log, which says which items are evicted, which survive a restart, and who may connect.
//!
//! Lives here: its words. Not here: the options behind them (`options`).

use std::net::SocketAddr;

use crate::node::options::{Config, Durability, Options};
use crate::runtime::shared::Shared;

pub(in crate::node) fn line(config: &Config, shared: &Shared) -> String {
    let is_open = shared.services.users.is_open();
    format!("this node evicts {}; a restart keeps {}; {}", evicted(config), kept(config), admitted(config, is_open))
}

fn evicted(config: &Config) -> String {
    let options = &config.options;
    let victims = match config.redis.setting("maxmemory-policy") {
        Some(policy) if policy.starts_with("volatile-") => "only items with an expiry",
        _ if options.evictions_disabled => return "nothing, and refuses writes when it is full".into(),
        _ => "the least used items",
    };
    let kept = options.properties.iter().filter(|(_, how)| how.is_kept).map(|(number, _)| *number);
    let mut spared: Vec<u8> = kept.chain(config.ordered.keys.numbers()).collect();
    spared.sort_unstable();
    if spared.is_empty() { victims.into() } else { format!("{victims}, but none of {}", databases(&spared)) }
}

fn kept(config: &Config) -> String {
    let others = match config.disk.durability {
        Durability::Always => return "every acknowledged write".into(),
        Durability::Everysec => "all items, and a crash all but the last second's writes",
        Durability::Snapshot => "all items, and a crash those of the last snapshot",
        Durability::None if config.memory_file().is_some() => "all items, and a crash none",
        Durability::None => "no item",
    };
    let ordered: Vec<u8> = config.ordered.keys.numbers().filter(|_| config.options.data_dir.is_some()).collect();
    match ordered.is_empty() {
        true => others.into(),
        false => format!("every acknowledged write of {}, and otherwise {others}", databases(&ordered)),
    }
}

fn admitted(config: &Config, is_open: bool) -> String {
    let Options { addresses, incoming, .. } = &config.options;
    let is_local = |address: &SocketAddr| address.ip().is_loopback();
    // A node without an address listens on all of them for `--redis_port`.
    let listens_locally = addresses.iter().all(is_local) && (!addresses.is_empty() || config.options.redis_port.is_none());
    let is_protected = is_open && config.redis.is_protected();
    let origin = match () {
        () if config.is_closed_to_clients => return "only this program and other nodes may connect".into(),
        () if listens_locally || (is_protected && config.redis.trusted_networks().is_empty()) => "this machine".into(),
        () if is_protected => "private networks".into(),
        () if incoming.iter().any(|network| network.prefix_len() == 0) => "any address".into(),
        () if config.options.admits_private_networks() => "private networks".into(),
        () => Vec::from_iter(incoming.iter().map(ToString::to_string)).join(", "),
    };
    format!("clients from {origin} may connect, {} a password", if is_open { "without" } else { "with" })
}

fn databases(numbers: &[u8]) -> String {
    let list = match numbers {
        [first, _, .., last] if usize::from(last - first) < numbers.len() => format!("{first} to {last}"),
        _ => Vec::from_iter(numbers.iter().map(u8::to_string)).join(", "),
    };
    format!("database{} {list}", if numbers.len() == 1 { "" } else { "s" })
}
