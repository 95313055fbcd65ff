//! Every setting of `CONFIG`, by the name that Redis has for it.
//!
//! A setting either has its effect, or tunes something that the node lacks and is only remembered. A value is refused where OK would
//! promise a safety that is not there.
//!
//! Lives here: the rows. Not here: how a row is written (`setting`), longer effects (`effects`).
//! Names and defaults are those of Redis 7.2, `config.c`.

use std::sync::atomic::Ordering::Relaxed;

use super::effects::{self, settings};
use super::setting::{Setting, live, remembered};
use super::values::Takes::{self, Events, Memory, Nothing, Number, Switch, Text, Words};
use super::{events, output};
use crate::node::options::ring_settings::POLICIES;
use crate::node::redis::server::{disk, slow};
use crate::node::state::NodeState;
use crate::node::users;

const I32_MAX: i64 = i32::MAX as i64;
const COUNT: Takes = Number(0, i64::MAX);
const SMALL_COUNT: Takes = Number(0, I32_MAX);
const PORT: Takes = Number(0, 65_535);

/// In the order of the names.
#[rustfmt::skip]
pub(super) const SETTINGS: &[Setting] = &[
    remembered("acl-pubsub-default", Words(&["allchannels", "resetchannels"]), "resetchannels")
        .check(|_, value| effects::only("resetchannels", value, "a new user has no channels; add the rule &* to the users that need all")),
    live("aclfile", Nothing, |node, _| users::aclfile(node.users().users())).instead("--users_file"),
    remembered("acllog-max-len", Number(0, 10_000), "128")
        .set(|node, value| node.users().users().journal().entries_max = value.parse().ok()),
    remembered("active-expire-effort", Number(1, 10), "1"),
    remembered("activedefrag", Switch, "no"),
    remembered("activerehashing", Switch, "yes"),
    remembered("aof-use-rdb-preamble", Switch, "yes"),
    live("appendfsync", Words(&["everysec", "always", "no"]), |node, _| node.persistence.settings().fsync.name().into())
        .try_set(|node, value| node.persistence.set_fsync(disk::fsync(value)))
        .instead("--durability"),
    live("appendonly", Switch, |node, _| effects::switch(node.persistence.settings().has_log))
        .check(|options, value| effects::needs_folder(options, value == "yes"))
        .try_set(|node, value| node.persistence.set_log(value == "yes"))
        .instead("--durability"),
    remembered("auto-aof-rewrite-min-size", Memory, "67108864"),
    remembered("auto-aof-rewrite-percentage", SMALL_COUNT, "100"),
    live("bind", Nothing, effects::addresses).instead("--ip"),
    remembered("busy-reply-threshold", COUNT, "5000").also("lua-time-limit")
        .set(|node, value| node.cores.shared.services.scripts.runs.set_busy_ms(value.parse().unwrap_or(0))),
    live("client-output-buffer-limit", Text, output::get).check(|_, value| output::parse(value).map(drop)).try_set(output::set),
    remembered("client-query-buffer-limit", Memory, "1073741824"),
    remembered("cluster-announce-ip", Text, "")
        .check(effects::check_host).set(|node, value| settings(node).control().announced_host = value.into()),
    remembered("cluster-announce-port", PORT, "0")
        .set(|node, value| settings(node).control().announced_port = value.parse().unwrap_or(0)),
    remembered("cluster-announce-tls-port", PORT, "0")
        .set(|node, value| settings(node).control().announced_tls_port = value.parse().unwrap_or(0)),
    live("cluster-enabled", Nothing, |node, _| effects::switch(node.cores.shared.databases.is_cluster())).instead("--redis_cluster"),
    remembered("cluster-node-timeout", COUNT, "15000"),
    remembered("cluster-require-full-coverage", Switch, "yes"),
    live("daemonize", Nothing, |node, _| effects::switch(node.options.daemon)).instead("--daemon"),
    live("databases", Nothing, |node, _| node.options.databases.to_string()).instead("--databases"),
    live("dir", Nothing, effects::folder).instead("--data_dir"),
    remembered("dynamic-hz", Switch, "yes"),
    remembered("hash-max-listpack-entries", COUNT, "512").also("hash-max-ziplist-entries"),
    remembered("hash-max-listpack-value", COUNT, "64").also("hash-max-ziplist-value"),
    remembered("hll-sparse-max-bytes", Memory, "3000"),
    remembered("hz", SMALL_COUNT, "10"),
    remembered("latency-monitor-threshold", COUNT, "0"),
    remembered("latency-tracking", Switch, "yes"),
    remembered("lazyfree-lazy-eviction", Switch, "no"),
    remembered("lazyfree-lazy-expire", Switch, "no"),
    remembered("lazyfree-lazy-server-del", Switch, "no"),
    remembered("lazyfree-lazy-user-del", Switch, "no"),
    remembered("lazyfree-lazy-user-flush", Switch, "no"),
    remembered("lfu-decay-time", SMALL_COUNT, "1"),
    remembered("lfu-log-factor", SMALL_COUNT, "10"),
    remembered("list-compress-depth", SMALL_COUNT, "0"),
    remembered("list-max-listpack-size", Number(-I32_MAX - 1, I32_MAX), "-2").also("list-max-ziplist-size"),
    remembered("loglevel", Words(&["debug", "verbose", "notice", "warning", "nothing"]), "notice"),
    live("maxclients", Number(1, 1_000_000), |node, _| node.options.conn_limit.to_string())
        .try_set(effects::set_clients_max),
    live("maxmemory", Memory, |node, _| node.memory.limit_bytes().to_string())
        .check(effects::check_memory).try_set(effects::set_memory),
    remembered("maxmemory-clients", Text, "0")
        .check(|_, value| effects::only("0", value, "clients have no common limit; use client-output-buffer-limit")),
    remembered("maxmemory-eviction-tenacity", Number(0, 100), "10"),
    live("maxmemory-policy", Words(POLICIES), |node, place| effects::policy(node, place).into())
        .try_set(effects::set_policy),
    remembered("maxmemory-samples", Number(1, I32_MAX), "5"),
    remembered("min-replicas-max-lag", SMALL_COUNT, "10").also("min-slaves-max-lag"),
    remembered("min-replicas-to-write", SMALL_COUNT, "0").also("min-slaves-to-write")
        .check(|_, value| effects::only("0", value, "no write is refused for want of copies; choose their number with --redundancy and --ack")),
    remembered("no-appendfsync-on-rewrite", Switch, "no"),
    live("notify-keyspace-events", Events, events::get).set(events::set),
    live("port", Nothing, |node, _| node.options.redis_port.unwrap_or(node.options.port).to_string()).instead("--port or --redis_port"),
    remembered("protected-mode", Switch, "no")
        .set(effects::set_protected),
    live("proto-max-bulk-len", Memory, |node, _| effects::bulk_length(&node.options))
        .check(|options, value| effects::only(&effects::bulk_length(options), value, "it is fixed at the start; restart the node with --max_item_size"))
        .instead("--max_item_size"),
    remembered("rdbcompression", Switch, "no"),
    remembered("repl-backlog-size", Memory, "1048576"),
    remembered("replica-read-only", Switch, "yes").also("slave-read-only"),
    remembered("replicaof", Nothing, "").also("slaveof").instead("--join and --redundancy"),
    live("requirepass", Text, |node, _| users::requirepass(node.users().users()))
        .try_set(|node, password| node.users().set_requirepass(password))
        .instead("--requirepass_file"),
    live("save", Text, |node, _| disk::save_points_text(&node.persistence.settings()))
        .check(|options, value| effects::needs_folder(options, !disk::save_points(value)?.is_empty()))
        .try_set(|node, value| node.persistence.set_save(disk::save_points(value)?))
        .instead("--durability and --snapshot_every"),
    remembered("set-max-intset-entries", COUNT, "512"),
    remembered("set-max-listpack-entries", COUNT, "128"),
    remembered("set-max-listpack-value", COUNT, "64"),
    live("slowlog-log-slower-than", Number(-1, i64::MAX), effects::slow_threshold).set(effects::set_slow_threshold),
    live("slowlog-max-len", COUNT, |node, _| slow::calls_max(node).to_string())
        .set(|node, value| slow::set_calls_max(node, value.parse().unwrap_or(usize::MAX))),
    remembered("stop-writes-on-bgsave-error", Switch, "no")
        .check(|_, value| effects::only("no", value, "a failed snapshot stops no write; a failed log does, with --durability everysec or always")),
    remembered("stream-node-max-bytes", Memory, "4096"),
    remembered("stream-node-max-entries", COUNT, "100"),
    // Linux takes no longer time.
    live("tcp-keepalive", Number(0, 32_767), |node, _| settings(node).keepalive_s.load(Relaxed).to_string())
        .set(|node, value| settings(node).keepalive_s.store(value.parse().unwrap_or(0), Relaxed)),
    live("timeout", SMALL_COUNT, |node, _| node.options.idle_timeout_s.to_string()).set(effects::set_timeout),
    live("tls-auth-clients", Nothing, |node, _| ["no", "optional", "yes"][tls(node).clients as usize].into()).instead("--tls_clients"),
    live("tls-ca-cert-file", Nothing, |node, _| path(tls(node).authorities.as_deref())).instead("--tls_ca"),
    live("tls-cert-file", Nothing, |node, _| path(tls(node).certificate.as_deref())).instead("--tls_cert"),
    live("tls-cluster", Nothing, |node, _| effects::switch(tls(node).is_between_nodes)).instead("--cluster_tls"),
    live("tls-key-file", Nothing, |node, _| path(tls(node).key.as_deref())).instead("--tls_key"),
    live("tls-port", Nothing, |node, _| tls(node).port.unwrap_or(0).to_string()).instead("--tls_port"),
    live("tls-protocols", Nothing, |node, _| if tls(node).needs_1_3 { "TLSv1.3" } else { "TLSv1.2 TLSv1.3" }.into()).instead("--tls_min"),
    remembered("tracking-table-max-keys", COUNT, "1000000").set(effects::track_at_most),
    remembered("zset-max-listpack-entries", COUNT, "128").also("zset-max-ziplist-entries"),
    remembered("zset-max-listpack-value", COUNT, "64").also("zset-max-ziplist-value"),
];

fn tls(node: &NodeState) -> &crate::runtime::tls::Settings {
    node.cores.shared.services.tls.settings()
}

fn path(file: Option<&std::path::Path>) -> String {
    file.map(|file| file.display().to_string()).unwrap_or_default()
}

/// The setting of this name, in any case.
pub(super) fn find(name: &[u8]) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.names().any(|own| name.eq_ignore_ascii_case(own.as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stand_in_order() {
        assert!(SETTINGS.is_sorted_by(|a, b| a.name < b.name));
    }
}
