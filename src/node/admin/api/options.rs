//! Reports this node's options: the lines of `stats settings`, and the same values under the names of the command line.
//!
//! Both come from the control thread, so they show changes at run time, and no secret that `stats settings` hides.
//!
//! Lives here: the translation from memcached's names, and the comparison with defaults. Not here: the lines (`memcached::stats`),
//! names and defaults (`options::table`).

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use crossbeam_channel::bounded;
use serde::Serialize;
use serde_json::json;

use super::{asked, json_of};
use crate::node::admin::{App, problem};
use crate::node::control::figures::Lines;
use crate::node::control::{Action, await_answer};
use crate::node::memcached::stats;
use crate::node::options::redis::COLLECTION_PERCENT;
use crate::node::options::table::{self, Bounds, ROWS, Row, Takes};
use crate::node::options::values::cores_default;
use crate::node::options::{Config, DiskOptions};
use crate::node::start::preflight;
use crate::node::statistics::{Facts, overview};
use crate::runtime::shared::requests::OwnedControl;

/// The options that `stats settings` shows under memcached's name, each with that name.
const MEMCACHED_NAMES: [(&str, &str); 11] = [
    ("port", "tcpport"),
    ("ip", "inter"),
    ("unix_socket", "domain_socket"),
    ("unix_mask", "umask"),
    ("listen_backlog", "tcp_backlog"),
    ("max_item_size", "item_size_max"),
    ("conn_limit", "maxconns"),
    ("idle_timeout", "idle_timeout"),
    ("memory_file", "memory_file"),
    ("enable_shutdown", "shutdown_command"),
    ("verbose", "verbosity"),
];
/// The switches that it shows inverted.
const INVERTED_NAMES: [(&str, &str); 4] = [
    ("disable_evictions", "evictions"),
    ("disable_cas", "cas_enabled"),
    ("disable_flush_all", "flush_enabled"),
    ("disable_dumping", "dump_enabled"),
];

/// One option in `/api/v1/options`.
#[derive(Serialize)]
struct Entry {
    name: &'static str,
    value: String,
    default: &'static str,
    is_changed: bool,
    description: &'static str,
}

type Settings = BTreeMap<String, String>;

/// `/api/v1/settings`.
pub(super) async fn settings(State(app): State<Arc<App>>) -> Response {
    lines(&app).await.map_or_else(busy, |lines| json_of(&overview::object(lines)))
}

/// `/api/v1/options`.
pub(super) async fn list(State(app): State<Arc<App>>) -> Response {
    let Some(settings) = lines(&app).await.map(Settings::from_iter) else { return busy() };
    let defaults = defaults(&app.facts, &settings);
    let entry = |row: &Row| {
        let value = value_of(row.name, &app.facts, &settings)?;
        let is_changed = defaults.get(row.name).map_or_else(|| differs(row, &value), |default| *default != value);
        Some(Entry { name: row.name, value, default: row.default, is_changed, description: row.doc })
    };
    let for_memcached = table::find("extended").group;
    let mut options: Vec<Entry> = ROWS.iter().filter(|row| row.group != for_memcached).filter_map(entry).collect();
    options.sort_by_key(|option| !option.is_changed);
    json_of(&json!({ "options": options }))
}

/// Asks the control thread for `stats settings`.
async fn lines(app: &Arc<App>) -> Option<Lines> {
    let (done, answer) = bounded(1);
    app.ways.actions.send(Action { control: OwnedControl::Stats { group: b"settings".into() }, done }).ok()?;
    serde_json::from_slice(&asked(move || await_answer(&answer)).await??.ok()?).ok()
}

fn busy() -> Response {
    problem(StatusCode::SERVICE_UNAVAILABLE, "the node's control thread is busy; ask again")
}

/// The present value of an option; `None` for one that has none, such as `--config`.
fn value_of(name: &str, facts: &Facts, settings: &Settings) -> Option<String> {
    let options = &facts.options;
    let switch = |is_on: bool| if is_on { "yes" } else { "no" }.to_string();
    let line_of = |names: &[(&str, &str)]| settings.get(names.iter().find(|(own, _)| *own == name)?.1).map(String::as_str);
    if let Some(value) = line_of(&MEMCACHED_NAMES) {
        return Some(if matches!(value, "NULL" | "(null)") { "none" } else { value }.into());
    }
    if let Some(value) = line_of(&INVERTED_NAMES) {
        return Some(switch(matches!(value, "no" | "off")));
    }
    Some(match name {
        "memory_size" => (facts.memory.limit_bytes() >> 20).to_string(),
        "protocol" => settings.get("binding_protocol")?.replace("auto-negotiate", "auto"),
        "redis_cluster" => if facts.shared.databases.is_cluster() { "on" } else { "off" }.into(),
        "redis_sentinel" => {
            facts.shared.services.sentinel.options.get().map_or("none".into(), |sentinel| sentinel.name.clone())
        }
        "redis_sentinel_port" => facts.shared.services.sentinel.port().map_or("none".into(), |port| port.to_string()),
        "disable_watch" => switch(options.watch_disabled),
        "daemon" => switch(options.daemon),
        "lock_memory" => switch(options.lock_memory),
        "enable_coredumps" => switch(options.core_dumps),
        "disable_tuning_hint" => switch(options.tuning_hint_disabled),
        "pidfile" => options.pidfile.as_ref().map_or("none".into(), |path| path.display().to_string()),
        "user" => options.user.clone().unwrap_or_else(|| "none".into()),
        _ => settings.get(&format!("pbcache_{name}"))?.clone(),
    })
}

/// The defaults that the table gives in words, as `stats settings` would show them on this node.
fn defaults(facts: &Facts, settings: &Settings) -> BTreeMap<&'static str, String> {
    let own = |name: &str| settings.get(&format!("pbcache_{name}")).map_or("none", String::as_str);
    let plain = Config::embedded(&[]).map(|config| Settings::from_iter(stats::settings(&config.options, 0, 0, 0)));
    let plain = |name: &str| plain.as_ref().ok().and_then(|plain| plain.get(name)).cloned().unwrap_or_default();
    BTreeMap::from([
        ("cores", cores_default(preflight::cpus_count(), facts.options.memory_mb).to_string()),
        ("collection_memory", COLLECTION_PERCENT.into()),
        ("incoming_ip", plain("pbcache_incoming_ip")),
        ("node_id", plain("pbcache_node_id")),
        ("tls_key", own("tls_cert").into()),
        ("tls_clients", if own("tls_ca") == "none" { "no" } else { "must" }.into()),
        ("disk_size", (DiskOptions::none(&facts.options).size_bytes >> 20).to_string()),
        ("snapshot_every", if own("durability") == "snapshot" { "3600" } else { "0" }.into()),
    ])
}

/// Whether a value differs from the default of its row.
fn differs(row: &Row, value: &str) -> bool {
    match (row.takes, row.bounds) {
        (Takes::Count, _) => value != "0",
        (Takes::Nothing, _) => value != "no",
        _ if value == "none" => !matches!(row.default, "" | "none" | "0"),
        (_, Bounds::Any | Bounds::Form(_)) => value != row.default,
        // `1m` and `1048576` are the same.
        (_, bounds) => bounds.read(value) != bounds.read(row.default),
    }
}
