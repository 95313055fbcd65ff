//! A real Prometheus beside two nodes: dashboards have data, alert rules can be judged, and see a node that is killed.
//!
//! ```text
//!   node, node <--/metrics once a second-- prometheus <--query-- each expression of each dashboard: there must be an answer
//! ```
//!
//! The dashboard that people of memcached have is the one of memcached's mixin (grafana/jsonnet-libs, memcached-mixin): what its panels and
//! rules ask is here as facts, with `S` for the labels that Grafana selects by and `I` for its interval. Grafana itself is in no package
//! that tests may install; it does no more than to send these questions.
//!
//! Lives here: questions to Prometheus. Not here: names by themselves (`exporter`), files that are well-formed (`admin`).

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use support::ports::free_port;
use support::process::Process;
use support::skip;
use support::wait::until_ok;

use crate::admin::asking;
use crate::admin::others::Pair;

/// The queries of the mixin's dashboard, in its newest form and in an older one that is still in use.
const MIXIN: &[&str] = &[
    "sum(rate(memcached_commands_total{S,command=\"get\",status=\"hit\"}[I])) / sum(rate(memcached_commands_total{S,command=\"get\"}[I]))",
    "topk(20, max by (cluster, job, instance) (memcached_current_connections{S} / memcached_max_connections{S}))",
    "sum by (command, status) (rate(memcached_commands_total{S}[I]))",
    "sum by (instance) (rate(memcached_items_evicted_total{S}[I]))",
    "sum by (instance) (rate(memcached_items_total{S}[I]))",
    "sum by (instance) (rate(memcached_process_user_cpu_seconds_total{S}[I]) + rate(memcached_process_system_cpu_seconds_total{S}[I]))",
    "sum by (instance) (memcached_current_bytes{S})",
    "sum by (instance) (memcached_current_items{S})",
    "sum by (instance) (memcached_current_connections{S})",
    "min(memcached_max_connections{S})",
    "sum by (instance) (rate(memcached_connections_total{S}[I]))",
    "sum by (instance) (rate(memcached_read_bytes_total{S}[I]))",
    "sum by (instance) (rate(memcached_written_bytes_total{S}[I]))",
    "count by (job, instance, version) (memcached_version{S})",
    "max by (job, instance) (memcached_uptime_seconds{S})",
    "sum without (job, instance) (rate(memcached_commands_total{S}[I]))",
];

/// Its rules: what is compared, and with what.
const MIXIN_RULES: &[(&str, &str)] = &[
    ("memcached_up", "== 0"),
    ("memcached_current_connections / memcached_max_connections * 100", "> 80"),
    ("memcached_current_connections / memcached_max_connections * 100", "> 95"),
    ("sum without (slab) (rate(memcached_slab_items_outofmemory_total[5m]))", "> 0"),
];

/// A running Prometheus with a folder of its own; both are gone when dropped.
struct Prometheus {
    child: Process,
    port: u16,
    folder: PathBuf,
}

impl Prometheus {
    /// Asks these nodes once a second. `None` where it is not installed.
    fn start(targets: &[u16]) -> Option<Self> {
        let port = free_port();
        let folder = std::env::temp_dir().join(format!("pbcache-prometheus-{}-{port}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let targets = targets.iter().map(|port| format!("'127.0.0.1:{port}'")).collect::<Vec<_>>().join(", ");
        let mut rules = String::from("groups:\n  - name: mixin\n    rules:\n");
        for (index, (left, right)) in MIXIN_RULES.iter().enumerate() {
            let _ = writeln!(rules, "      - {{ alert: Mixin{index}, expr: '{left} {right}', for: 15m }}");
        }
        std::fs::write(folder.join("mixin.yml"), rules).unwrap();
        let own = concat!(env!("CARGO_MANIFEST_DIR"), "/tuning/alerts.yml");
        let config = format!(
            "global: {{ scrape_interval: 1s, evaluation_interval: 1s }}\nrule_files: ['{own}', mixin.yml]\nscrape_configs:\n  \
             - job_name: pbcache\n    static_configs: [{{ targets: [{targets}], labels: {{ cluster: c, namespace: n }} }}]\n"
        );
        std::fs::write(folder.join("config.yml"), config).unwrap();
        let mut command = Command::new("prometheus");
        command.arg(format!("--web.listen-address=127.0.0.1:{port}")).arg("--log.level=error");
        command.arg("--config.file").arg(folder.join("config.yml")).arg("--storage.tsdb.path").arg(folder.join("data"));
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().ok()?.into();
        Some(Self { child, port, folder })
    }

    /// An answer of its interface; `None` while it has none.
    fn ask(&self, path: &str) -> Option<Value> {
        std::net::TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        // Answers of this version of HTTP are whole, not in chunks.
        let answer = asking::exchange(self.port, format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let answer: Value = serde_json::from_str(&answer.body).ok()?;
        assert!(answer["status"] != "error", "{path}: {answer}");
        Some(answer["data"].clone())
    }

    /// Whether an expression has a result that is a number.
    fn answers(&self, expression: &str) -> bool {
        let encoded: String = expression.bytes().map(|byte| format!("%{byte:02x}")).collect();
        let results = self.ask(&format!("query?query={encoded}")).map_or(Value::Null, |data| data["result"].clone());
        let is_number =
            |result: &Value| result["value"][1].as_str().and_then(|text| text.parse().ok()).is_some_and(f64::is_finite);
        results.as_array().is_some_and(|results| !results.is_empty() && results.iter().any(is_number))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.child.kill();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

/// Repeats until it holds; `wanting` tells what does not.
fn until_none_left(mut wanting: impl FnMut() -> Vec<String>) {
    until_ok(Duration::from_secs(90), || match wanting() {
        left if left.is_empty() => Ok(()),
        left => Err(format!("{left:#?}")),
    });
}

/// The queries of our own dashboard.
fn own_dashboard() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(include_str!("../../../tuning/dashboard.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    targets
        .map(|target| target["expr"].as_str().unwrap().replace("$instance", ".+").replace("$__rate_interval", "20s"))
        .collect()
}

#[test]
#[ignore = "needs prometheus"]
fn dashboards_have_data_and_alert_rules_see_a_node_that_dies() {
    let mut pair = Pair::start(&crate::admin::all_features().split(' ').collect::<Vec<_>>());
    let Some(prometheus) = Prometheus::start(&pair.admins) else {
        return skip::because("prometheus is not installed: no expression is tried on a real one");
    };
    let selected = "cluster=~\".*\",namespace=~\".+\",job=~\".+\",instance=~\".+\"";
    let ask = |text: &str| text.replace("{S", &format!("{{{selected}")).replace("[I]", "[20s]");
    let mut questions: Vec<String> = MIXIN.iter().map(|text| ask(text)).collect();
    questions.extend(MIXIN_RULES.iter().map(|(left, _)| left.to_string()));
    questions.extend(own_dashboard());
    let mut client = pair.servers[0].connect();
    until_none_left(|| {
        client.ask("set k 0 0 1\r\nx\r\nget k\r\n", "STORED\r\nVALUE k 0 1\r\nx\r\nEND\r\n");
        questions.retain(|question| !prometheus.answers(question));
        questions.clone()
    });
    // Every rule is judged without an error; those that see a node that is down do so.
    let alerts = |wanted: &[&str]| {
        let groups = prometheus.ask("rules").unwrap_or_default()["groups"].clone();
        let rules: Vec<Value> =
            groups.as_array().into_iter().flatten().flat_map(|group| group["rules"].as_array().unwrap().clone()).collect();
        let is_good = |rule: &Value| {
            rule["health"] == "ok" && (rule["state"] != "inactive" || !wanted.iter().any(|name| rule["name"] == *name))
        };
        let mut left: Vec<String> = rules.iter().filter(|rule| !is_good(rule)).map(Value::to_string).collect();
        left.extend((rules.len() < MIXIN_RULES.len() + 10).then(|| format!("{} rules", rules.len())));
        left
    };
    until_none_left(|| alerts(&[]));
    pair.servers[1].signal(libc::SIGKILL);
    pair.servers[1].wait(Duration::from_secs(10));
    until_none_left(|| {
        client.ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
        alerts(&["PbcacheDown", "PbcachePeerAway", "PbcacheTooFewReplicas", "PbcacheNotSettled", "PbcacheOrderedGroupsDown"])
    });
}

#[test]
fn it_is_not_left_out_in_silence() {
    skip::fails_without(
        "admin::prometheus::dashboards_have_data_and_alert_rules_see_a_node_that_dies",
        "prometheus is not installed",
    );
}
