//! The flash tier as an operator sees it: `stats`, INFO, metrics, JSON, verdicts and the log.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;

use serde_json::Value;
use support::node::{Client, Node, command, program};
use support::ports::free_port;
use support::process::RunToEnd;
use support::redis::Redis;

use super::api::{event, expect_as_described, json};
use super::asking::get;
use super::{get_until, sample, start};
use crate::options::manifests::log_of;

const VALUE_BYTES: usize = 20_000;
const CAUSES: [&str; 5] = ["disk_full", "disk_slow", "write_budget", "unreadable", "memory"];

/// A flash file, which is removed at the end of its test.
pub(super) struct File(String);

impl File {
    pub fn new(name: &str) -> Self {
        Self(format!("{}/{name}-{}.flash", env!("CARGO_TARGET_TMPDIR"), std::process::id()))
    }

    pub fn option(&self, size_mb: u32) -> String {
        format!("--flash={}:{size_mb}m", self.0)
    }
}

impl Drop for File {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.0);
    }
}

/// Returns whether the value was stored.
fn set(client: &mut Client, key: usize) -> bool {
    client.send(format!("set k{key} 0 0 {VALUE_BYTES}\r\n{}\r\n", "v".repeat(VALUE_BYTES)));
    client.line() == "STORED"
}

fn read(client: &mut Client, key: usize) {
    client.send(format!("get k{key}\r\n"));
    client.lines_until("END");
}

/// The numbers of a group of `stats`.
fn stats(client: &mut Client, group: &str) -> BTreeMap<String, u64> {
    client.send(format!("stats {group}\r\n"));
    let number = |line: &String| {
        let (name, value) = line.strip_prefix("STAT ")?.split_once(' ')?;
        Some((name.into(), value.parse().ok()?))
    };
    client.lines_until("END").iter().filter_map(number).collect()
}

/// Returns `stats flash` from a moment at which the causes add up to `evictions`. Cleaning may evict between two questions.
fn balanced(client: &mut Client) -> BTreeMap<String, u64> {
    loop {
        let (before, flash, after) = (stats(client, "")["evictions"], stats(client, "flash"), stats(client, "")["evictions"]);
        let sum: u64 = CAUSES.iter().map(|cause| flash[&format!("evictions_{cause}")]).sum();
        assert!((before..=after).contains(&sum), "{before} to {after} evictions: {flash:?}");
        if before == after {
            return flash;
        }
    }
}

fn until_verdict(port: u16, part: &str) {
    get_until(port, "/api/v1/node", |answer| json(answer)["verdicts"][0]["text"].as_str().unwrap().contains(part));
}

#[test]
fn a_node_without_a_tier_shows_none() {
    let (server, port) = start(&["--cores", "1"]);
    let mut client = server.connect();
    assert!(!stats(&mut client, "").keys().any(|name| name.contains("extstore")));
    client.ask("stats flash\r\nstats extstore\r\n", "ERROR\r\nEND\r\n");
    assert_eq!(client.stat("settings", "pbcache_flash"), "none");
    let metrics = get(port, "/metrics").body;
    assert!(!metrics.contains("pbcache_flash_") && !metrics.contains("extstore"));
    assert_eq!(json(&get(port, "/api/v1/stats"))["flash"], Value::Null);
}

#[test]
#[ignore = "slow"]
fn all_outputs_show_a_cache_that_wraps_around_its_file() {
    let file = File::new("wraps");
    let extended = format!("ext_path={}:48m,ext_item_size=512", file.0);
    let (server, port) = start(&["--cores", "2", "-m", "16", "-o", &extended]);
    let mut client = server.connect();
    assert_eq!(client.stat("settings", "pbcache_flash"), format!("{}:48m", file.0));
    assert_eq!(client.stat("settings", "ext_item_size"), "512");
    assert!((0..4000).all(|key| set(&mut client, key)));
    (2000..4000).step_by(10).for_each(|key| read(&mut client, key));

    let flash = balanced(&mut client);
    for name in "values hits reads spills written_bytes evictions_disk_full evicted_bytes regions_evicted".split(' ') {
        assert!(flash[name] > 0, "{name}: {flash:?}");
    }
    assert_eq!(flash["live_bytes"], flash["values"] * VALUE_BYTES as u64);
    assert_eq!(flash["spilled_bytes"], flash["spills"] * VALUE_BYTES as u64);
    let general = stats(&mut client, "");
    assert_eq!((general["get_extstore"], general["extstore_limit_maxbytes"]), (flash["hits"], 48 << 20));
    assert_eq!(general["extstore_pages_free"] + general["extstore_pages_used"], flash["regions"]);
    assert!(general["bytes"] < general["limit_maxbytes"], "`bytes` counts only memory");
    assert!(stats(&mut client, "extstore")["0:bytes"] > 0);
    let info = Redis::connect(&server.address().to_string()).ask("INFO");
    assert!(info.contains("# Flash") && info.contains(&format!("flash_hits:{}", flash["hits"])), "{info}");

    client.ask("stats reset\r\n", "RESET\r\n");
    let after = balanced(&mut client);
    assert!(after["hits"] == 0 && after["values"] > 0 && stats(&mut client, "")["get_extstore"] == 0, "{after:?}");
    // The metrics count on.
    let metrics = get_until(port, "/metrics", |answer| {
        let of = |name: &str| sample(&answer.body, name, "");
        let sum: f64 = CAUSES.iter().map(|cause| of(&format!("pbcache_flash_evictions_{cause}_total"))).sum();
        of("pbcache_flash_hits_total") == flash["hits"] as f64 && sum == of("pbcache_evictions_total")
    });
    assert_eq!(sample(&metrics.body, "memcached_extstore_bytes_limit", ""), f64::from(48 << 20));
    assert_eq!(metrics.body.lines().filter(|line| line.starts_with("memcached_extstore_")).count(), 19);
    let (document, answer) = (json(&get(port, "/api/v1/openapi.json")), json(&get(port, "/api/v1/stats")));
    assert_eq!(answer["flash"]["hits"], flash["hits"]);
    expect_as_described(&document, "/api/v1/stats", &answer);
    expect_as_described(&document, "/api/v1/events", &event(port, |event| event["flash"].is_object()));

    let top = std::process::Command::new(program()).args(["top", &format!("127.0.0.1:{port}"), "--once"]).run_to_end();
    let screen = String::from_utf8(top.stdout).unwrap();
    assert!(screen.lines().any(|line| line.starts_with("Flash") && line.contains("of 48.0 MiB")), "{screen}");
}

/// Symptom: a node that had all keys showed a miss for each cold get. Cause: the get's first, `Busy` execution was counted too.
#[test]
#[ignore = "slow"]
fn a_cold_get_counts_as_one_hit() {
    let file = File::new("hits");
    let server = Node::start(&["--cores", "2", "-m", "16", &file.option(64)]);
    let mut client = server.connect();
    assert!((0..1200).all(|key| set(&mut client, key)));
    (0..200).for_each(|key| read(&mut client, key));
    let general = stats(&mut client, "");
    assert!(general["get_extstore"] > 0 && general["get_misses"] <= general["evictions"], "{general:?}");
    assert_eq!(general["cmd_get"], 200);
}

#[test]
fn stats_has_the_names_of_memcached_with_extstore() {
    let (file, names) = (File::new("names"), "get_extstore miss_from_extstore badcrc_from_extstore recache_from_extstore");
    let server = Node::start(&["--cores", "1", &file.option(32)]);
    let general = stats(&mut server.connect(), "");
    assert!(names.split(' ').all(|name| general[name] == 0));
    assert_eq!(general.keys().filter(|name| name.contains("extstore")).count(), 28, "as memcached 1.6.45");
}

/// Runs a node with a tier, and returns its log.
fn log_with(file: &File, option: &str, work: impl FnOnce(&mut Client, u16)) -> String {
    let (port, admin) = (free_port(), free_port());
    let node = command(port, &["--cores=1", "-m16", &format!("--admin_port={admin}"), &file.option(32), option]);
    log_of(node, port, |server| work(&mut server.connect(), admin))
}

#[test]
#[ignore = "slow"]
fn a_full_store_is_told_once_and_so_is_its_end() {
    let log = log_with(&File::new("full"), "-M", |client, admin| {
        let count = (0..4000).take_while(|key| set(client, *key)).count();
        assert!(count < 4000);
        until_verdict(admin, "the flash tier is full");
        (0..count).for_each(|key| client.ask(format!("delete k{key}\r\n"), "DELETED\r\n"));
        until_verdict(admin, "All is well");
    });
    assert_eq!(
        ["the flash tier is full", "the flash tier has room again"].map(|part| log.matches(part).count()),
        [1, 1],
        "{log}"
    );
}

#[test]
#[ignore = "slow"]
fn rotten_values_are_counted_and_told_once() {
    let file = File::new("rotten");
    let log = log_with(&file, "--flash_compression=none", |client, admin| {
        assert!((0..1200).all(|key| set(client, key)));
        let rotten = std::fs::File::options().write(true).open(&file.0).unwrap();
        rotten.write_all_at(&vec![0; 8 << 20], 4096).and_then(|()| rotten.sync_data()).unwrap();
        (0..300).for_each(|key| read(client, key));
        let flash = balanced(client);
        assert!(flash["evictions_unreadable"] > 0 && flash["checksum_errors"] >= flash["evictions_unreadable"], "{flash:?}");
        assert_eq!(stats(client, "")["badcrc_from_extstore"], flash["checksum_errors"]);
        until_verdict(admin, "cannot read some values: their checksums are wrong");
        assert!(json(&get(admin, "/api/v1/safety"))["summary"].as_str().unwrap().contains("values may be lost already"));
        assert_eq!(get(admin, "/readyz").status, 200);
    });
    assert_eq!(log.matches("the flash tier cannot read").count(), 1, "{log}");
}
