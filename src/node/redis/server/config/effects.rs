//! The values and effects of the settings that need more than a line.
//!
//! Values come here as `Takes::read` has written them, so numbers parse.
//!
//! Lives here: getters, checks and setters. Not here: which setting has them (`table`).

use std::sync::atomic::Ordering::Relaxed;

use crate::node::options::Options;
use crate::node::options::ring_settings::{POLICIES, POLICY};
use crate::node::redis::server::cluster::topology;
use crate::node::redis::server::disk::NOT_SAVED;
use crate::node::start::preflight;
use crate::node::state::NodeState;
use crate::node::{ring, ring_settings};
use crate::runtime::shared::requests::ChannelRequest;
use crate::runtime::shared::settings::Settings;

pub(super) fn switch(is_on: bool) -> String {
    if is_on { "yes" } else { "no" }.into()
}

/// Refuses every value but the one that promises nothing.
pub(super) fn only(harmless: &str, value: &str, why: &'static str) -> Result<(), &'static str> {
    if value == harmless { Ok(()) } else { Err(why) }
}

pub(super) fn bulk_length(options: &Options) -> String {
    crate::limits::REDIS_STRING_BYTES_MAX.min(options.item_bytes_max as usize).to_string()
}

pub(super) fn needs_folder(options: &Options, writes: bool) -> Result<(), &'static str> {
    if writes && options.data_dir.is_none() { Err(NOT_SAVED) } else { Ok(()) }
}

pub(super) fn addresses(node: &NodeState, _: u8) -> String {
    node.options.addresses.iter().map(|address| address.ip().to_string()).collect::<Vec<_>>().join(" ")
}

pub(super) fn folder(node: &NodeState, _: u8) -> String {
    let folder = node.persistence.settings().data_dir.map_or_else(std::env::current_dir, std::path::absolute);
    folder.map_or(String::new(), |folder| folder.display().to_string())
}

/// `maxmemory` in megabytes. A node always has a limit, so 0 stands for `--memory_size`.
fn megabytes(options: &Options, value: &str) -> u64 {
    value.parse::<u64>().ok().filter(|bytes| *bytes > 0).map_or(options.memory_mb, |bytes| bytes >> 20)
}

pub(super) fn check_memory(options: &Options, value: &str) -> Result<(), &'static str> {
    let machine_mb = (crate::node::start::physical_memory_bytes() >> 20) as u64;
    let is_possible = value == "0" || (8..=machine_mb.max(options.memory_mb)).contains(&megabytes(options, value));
    if is_possible { Ok(()) } else { Err(MEMORY_BOUNDS) }
}

pub(super) fn set_memory(node: &mut NodeState, value: &str) -> Result<(), String> {
    node.set_limit(megabytes(&node.options, value)).map_err(|_| MEMORY_BOUNDS.into())
}

/// `maxmemory-policy` in the database at this place. Until one is set, the name that is nearest to the node's own rule.
pub(crate) fn policy(node: &NodeState, place: u8) -> &'static str {
    let shared = &node.cores.shared;
    match shared.services.settings.control().policy {
        _ if shared.databases.is_kept(place) || shared.databases.ordered.has(place) => "noeviction",
        "" if node.options.evictions_disabled => "noeviction",
        "" => "allkeys-lfu",
        policy => policy,
    }
}

/// In a ring with a member table, the policy is that of all nodes.
pub(super) fn set_policy(node: &mut NodeState, value: &str) -> Result<(), String> {
    let has_started = node.cores.shared.services.channels.events.has_started.load(Relaxed);
    let is_of_ring = *node.ring.has_ring_policy();
    if has_started && (is_of_ring || node.ring.view().is_some()) {
        match node.ring.order_and_wait(&format!("set {POLICY} {value}")) {
            Some(Ok(_)) => return Ok(()),
            Some(Err(why)) if !why.ends_with(ring::settings::OLDER) => return Err(why),
            _ => log::warn!("CONFIG SET {POLICY} changes only this node of a fixed or mixed ring; send it to all nodes"),
        }
    }
    // During the start, the table's policy may take effect at any moment. It replaces that of the options.
    let has_ring_policy = node.ring.has_ring_policy();
    if *has_ring_policy && !has_started {
        return Ok(());
    }
    ring_settings::set_policy(&node.cores, POLICIES.iter().copied().find(|policy| *policy == value).unwrap_or_default());
    Ok(())
}

/// An operator who sets `protected-mode` gets that of Redis, whatever `--trust_private_networks` says.
pub(super) fn set_protected(node: &mut NodeState, value: &str) {
    let services = &node.cores.shared.services;
    services.refusals.is_protected.store(value == "yes", Relaxed);
    if services.channels.events.has_started.load(Relaxed) {
        crate::sync::lock(&services.refusals.trusted).clear();
    }
}

pub(super) fn set_clients_max(node: &mut NodeState, value: &str) -> Result<(), String> {
    let (cores, most) = (node.options.cores, value.parse().unwrap_or(1));
    if !node.cores.shared.services.embedding.is_embedded {
        preflight::raise_files(cores, most)?;
        node.ring.view().inspect(|view| preflight::allow_links(cores, most, view.others().count()));
    }
    node.options.conn_limit = most;
    node.cores.shared.services.clients.set_most(most);
    Ok(())
}

pub(super) fn check_host(_: &Options, value: &str) -> Result<(), &'static str> {
    if value.is_empty() || topology::is_host(value) { Ok(()) } else { Err("argument must be an IP address or a host name") }
}

pub(super) fn settings(node: &NodeState) -> &Settings {
    &node.cores.shared.services.settings
}

pub(super) fn slow_threshold(node: &NodeState, _: u8) -> String {
    let least_ns = node.cores.ask_one(0, |core| core.context.slow.least_ns).filter(|least_ns| *least_ns != u64::MAX);
    least_ns.map_or("-1".into(), |least_ns| (least_ns / 1000).to_string())
}

pub(super) fn set_slow_threshold(node: &mut NodeState, value: &str) {
    let least_ns = value.parse::<u64>().map_or(u64::MAX, |us| us.saturating_mul(1000));
    node.cores.shared.services.settings.slow_ns.store(least_ns, Relaxed);
    node.cores.tell_all(move |core| core.context.slow.least_ns = least_ns);
}

pub(super) fn set_timeout(node: &mut NodeState, value: &str) {
    node.options.idle_timeout_s = value.parse().unwrap_or(0);
    node.cores.shared.services.event_loops.set_idle_timeout_s(node.options.idle_timeout_s);
}

pub(super) fn track_at_most(node: &mut NodeState, value: &str) {
    node.cores.tell_channels(ChannelRequest::TrackAtMost { keys_max: value.parse().unwrap_or(usize::MAX) });
}

const MEMORY_BOUNDS: &str = "argument must be at least 8mb, and not more than the machine has";
