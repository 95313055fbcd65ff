//! Rings of real nodes with logs: they are killed, one or all, and start again from their folders.
//!
//! Lives here: these stories. Not here: lost blocks and planted mistakes (`simulation`).

use std::path::PathBuf;
use std::time::Duration;

use support::redis::Redis;
use support::redis_server::Folder;
use support::ring::{Ring, value_of};
use support::wait::until;

/// Three joined nodes with two copies, and a folder each.
struct DurableRing {
    ring: Ring,
    folders: Folders,
}

struct Folders {
    root: PathBuf,
    durability: &'static str,
}

impl Folders {
    fn with_options<T>(&self, node: usize, cores: &str, run: impl FnOnce(&[&str]) -> T) -> T {
        let folder = self.root.join(node.to_string()).display().to_string();
        run(&["--redundancy", "2", "--cores", cores, "--durability", self.durability, "--data_dir", &folder])
    }
}

impl Drop for Folders {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

impl DurableRing {
    fn start(name: &str, durability: &'static str) -> Self {
        let folders =
            Folders { root: std::env::temp_dir().join(format!("pbcache-ring-{name}-{}", std::process::id())), durability };
        let mut ring = folders.with_options(0, "2", Ring::found);
        ring.options_of_all(&[]);
        (1..3).for_each(|node| _ = folders.with_options(node, "1", |options| ring.join(0, options)));
        ring.settle(&[1, 2]);
        Self { ring, folders }
    }

    fn restart(&mut self, node: usize, cores: &str) {
        self.folders.with_options(node, cores, |options| self.ring.options_of_all(options));
        self.ring.restart(node);
    }

    /// Sends a request for each key, all at once. Returns the keys that got this answer: a node that has just died may fail some.
    fn ask_all(&self, mut keys: Vec<String>, request: fn(&str) -> String, answer: &str) -> Vec<String> {
        let mut client = self.ring.connect(0);
        client.send(keys.iter().map(|key| request(key)).collect::<String>().as_bytes());
        keys.retain(|_| client.read_line() == answer);
        assert!(!keys.is_empty(), "no request was answered with {answer}");
        keys
    }

    fn fill(&self, prefix: &str, count: usize) -> Vec<String> {
        let keys = (0..count).map(|number| format!("{prefix}{number}")).collect();
        self.ask_all(keys, |key| format!("set {key} 0 0 {}\r\n{}\r\n", value_of(key).len(), value_of(key)), "STORED")
    }

    fn delete(&self, keys: Vec<String>) -> Vec<String> {
        self.ask_all(keys, |key| format!("delete {key}\r\n"), "DELETED")
    }

    fn streamed(&self, node: usize) -> usize {
        self.ring.connect(node).stat("handoff", "items_streamed").parse().unwrap()
    }
}

#[test]
#[ignore = "slow"]
fn all_nodes_are_killed_and_lose_neither_an_answered_write_nor_a_hint() {
    let mut nodes = DurableRing::start("all", "always");
    let mut keys = nodes.fill("early", 120);
    nodes.ring.kill(2);
    let deleted = nodes.delete(keys.split_off(keys.len() / 2));
    keys.extend(nodes.fill("late", 60));
    (0..2).for_each(|node| nodes.ring.kill(node));
    nodes.restart(0, "1");
    let stats = nodes.ring.connect(0).stats("handoff");
    assert!(stats.iter().any(|(name, value)| name.ends_with(":pending") && value != "0"), "{stats:?}");
    nodes.restart(2, "2");
    nodes.restart(1, "1");
    nodes.ring.settle(&[0]);
    nodes.ring.kill(0);
    nodes.ring.expect_all(&[2], &keys);
    assert_eq!(nodes.ring.connect(2).get_many(&deleted), []);
}

#[test]
fn a_node_that_returns_with_its_log_is_not_refilled() {
    let mut nodes = DurableRing::start("one", "everysec");
    let mut keys = nodes.fill("early", 600);
    // Items count as kept a moment after the ring has settled, and no client can see when: each round gives them longer.
    let is_spared = |round: usize| {
        std::thread::sleep(Duration::from_secs(round as u64));
        nodes.ring.kill(2);
        keys.extend(nodes.fill(&format!("missed{round}:"), 10));
        let before = nodes.streamed(0) + nodes.streamed(1);
        nodes.restart(2, "1");
        nodes.ring.settle(&[0]);
        (0..3).map(|node| nodes.streamed(node)).sum::<usize>() - before < 200
    };
    assert!((1..10).any(is_spared), "the node is sent its whole share at every start");
    nodes.ring.kill(0);
    nodes.ring.expect_all(&[2], &keys);
}

#[test]
#[ignore = "slow"]
fn expiring_fields_and_producers_come_through_a_join_hints_and_kills() {
    let mut nodes = DurableRing::start("fields", "always");
    let client = |nodes: &DurableRing, node| Redis::connect(&nodes.ring.id(node));
    let early = write_fields_and_messages(&mut client(&nodes, 0), "early");
    nodes.folders.with_options(3, "1", |options| nodes.ring.join(0, options));
    nodes.ring.settle(&[3, 0]);
    nodes.ring.kill(2);
    let missed = write_fields_and_messages(&mut client(&nodes, 0), "missed");
    (0..2).chain([3]).for_each(|node| nodes.ring.kill(node));
    (0..4).for_each(|node| nodes.restart(node, "1"));
    nodes.ring.settle(&[2, 0]);
    nodes.ring.kill(0);
    let mut reader = client(&nodes, 2);
    for Written { key, fields_count, id } in early.into_iter().chain(missed) {
        let deadlines = format!("HPEXPIRETIME {key} FIELDS 3 0 1 2");
        until(|| reader.ask(&deadlines) == format!("{LATE_MS} -2 -1"));
        assert_eq!(reader.ask(&format!("HLEN {key}")), (fields_count - 1).to_string(), "{key}");
        assert_eq!(add_message(&mut reader, &key), id, "{key}");
        assert_eq!(reader.ask(&format!("XLEN {key}:stream")), "1", "{key}");
    }
}

/// A hash whose field 0 ends late and field 1 soon, and a stream with one message of a producer.
struct Written {
    key: String,
    fields_count: usize,
    id: String,
}

/// Each write is repeated until it succeeds, because a node may just have died.
fn write_fields_and_messages(client: &mut Redis, prefix: &str) -> Vec<Written> {
    let write = |number: usize| {
        let (key, fields_count) = (format!("{prefix}{number}"), if number.is_multiple_of(10) { 1500 } else { 3 });
        let fields: String = (0..fields_count).map(|field| format!(" {field} value")).collect();
        let hash =
            format!("DEL {key}; HSET {key}{fields}; HPEXPIREAT {key} {LATE_MS} FIELDS 1 0; HPEXPIRE {key} 900 FIELDS 1 1");
        until(|| client.ask(&hash).ends_with(&format!("; {fields_count}; 1; 1")));
        let stream = format!("XGROUP CREATE {key}:stream g 0 MKSTREAM; XCFGSET {key}:stream IDMP-DURATION 5000");
        until(|| client.ask(&stream).ends_with("; OK"));
        Written { id: add_message(client, &key), key, fields_count }
    };
    (0..40).map(write).collect()
}

fn add_message(client: &mut Redis, key: &str) -> String {
    let mut id = String::new();
    until(|| {
        id = client.ask(&format!("XADD {key}:stream IDMP producer message * f v"));
        id.starts_with(|letter: char| letter.is_ascii_digit())
    });
    id
}

const LATE_MS: u64 = 4_102_444_800_123;

#[test]
#[ignore = "slow"]
fn a_removed_node_brings_back_none_of_its_items() {
    let mut nodes = DurableRing::start("removed", "always");
    let mut keys = nodes.fill("key", 100);
    nodes.ring.kill(2);
    let (text, code) = nodes.ring.operate(0, &["remove", &nodes.ring.id(2), "--force"]);
    assert_eq!(code, 0, "{text}");
    nodes.ring.settle(&[0, 1]);
    let deleted = nodes.delete(keys.split_off(keys.len() / 2));
    // Its own table still calls it a member, so it loads its log.
    nodes.restart(2, "1");
    until(|| {
        if nodes.ring.has_ended(2, Duration::ZERO) {
            nodes.restart(2, "1");
        }
        nodes.ring.member(0, 2)["state"] == "normal"
    });
    nodes.ring.settle(&[0]);
    nodes.ring.expect_all(&[2], &keys);
    assert_eq!(nodes.ring.connect(2).get_many(&deleted), []);
}

#[test]
#[ignore = "slow"]
fn a_join_goes_on_after_all_nodes_were_killed() {
    let mut nodes = DurableRing::start("join", "always");
    let mut keys = nodes.fill("early", 600);
    assert_eq!(nodes.ring.operate(0, &["pace", "1"]).1, 0);
    nodes.folders.with_options(3, "1", |options| nodes.ring.join(0, options));
    until(|| nodes.ring.member(0, 3)["items"].as_u64() > Some(0));
    keys.extend(nodes.fill("late", 20));
    (0..4).for_each(|node| nodes.ring.kill(node));
    (0..4).for_each(|node| nodes.restart(node, "1"));
    assert_eq!(nodes.ring.operate(0, &["pace", "0"]).1, 0);
    nodes.ring.settle(&[3, 0]);
    assert_eq!(nodes.ring.member(0, 3)["state"], "normal");
    nodes.ring.kill(0);
    nodes.ring.expect_all(&[3], &keys);
}

#[test]
#[ignore = "slow"]
fn with_a_log_one_mset_wins_as_a_whole_and_idle_waiters_are_woken() {
    let DurableRing { ring, .. } = &DurableRing::start("msets", "always");
    let workers: Vec<Redis> =
        (0..12).map(|number| Redis::waiting(&ring.id(number % 3), &format!("BLPOP q{number} 0"))).collect();
    crate::redis::msets::race(ring, 16, 100);
    // Their keys go idle meanwhile.
    std::thread::sleep(Duration::from_secs(2));
    for (number, mut worker) in workers.into_iter().enumerate() {
        assert_eq!(Redis::connect(&ring.id((number + 1) % 3)).ask(&format!("RPUSH q{number} job")), "1");
        assert_eq!(worker.answer(), format!("q{number} job"));
    }
}

/// Symptom: after one graceful restart, reads deleted a third of the kept keys. `simulation::stories::kept` has cause and cure.
#[test]
#[ignore = "slow"]
fn reads_after_a_restart_delete_no_kept_key_beside_an_evicting_cache() {
    for policy in [["--database", "2=keep"], ["--redis_config", "maxmemory-policy=volatile-lru"]] {
        let folder = Folder::new();
        let data_dir = format!("--data_dir={}/{{ip}}", folder.path().display());
        let options = "--cores 2 --redundancy 2 --memory_size 16 --durability everysec --failure_timeout 2000";
        let mut ring = Ring::start(3, &options.split(' ').chain(policy).chain([data_dir.as_str()]).collect::<Vec<_>>());
        let mut kept = Redis::connect(&ring.id(0));
        assert_eq!(kept.ask("SELECT 2"), "OK");
        let mut count_replies = |command: &str, reply: &str| {
            let commands: Vec<_> = (0..500).map(|number| command.replace('#', &number.to_string())).collect();
            kept.ask(&commands.join("; ")).split("; ").filter(|got| *got == reply).count()
        };
        assert_eq!(count_replies("SET session# v", "OK"), 500);
        ring.node(2).stop();

        let (mut cache, page) = (ring.connect(0), "x".repeat(700));
        (0..36_000).for_each(|number| cache.send(format!("ms page{number} 700 T3600 q\r\n{page}\r\n").as_bytes()));
        assert_eq!(cache.line("mn\r\n"), "MN", "{policy:?}");
        assert_ne!(cache.stat("", "evictions"), "0");
        assert!(cache.stats("handoff").iter().any(|(name, count)| name.ends_with("degraded") && count != "0"));

        ring.restart(2);
        until(|| {
            assert_eq!(count_replies("GET session#", "nil"), 0, "{policy:?}");
            ring.operate(0, &["wait", "settled", "0"]).1 == 0
        });
        assert_eq!(count_replies("GET session#", "v"), 500, "{policy:?}");
    }
}
