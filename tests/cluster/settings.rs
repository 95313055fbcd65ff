//! Settings that belong to the ring: a change reaches all nodes, a new node takes them over, and a rolling update adds a database.
//!
//! Lives here: those. Not here: the table's bytes (`src/membership/codec/settings.rs`), options that may differ (`releases/options`).

use support::redis::Redis;
use support::ring::Ring;

/// The options of a ring whose nodes have folders, which go with it.
struct Site(String);

impl Site {
    fn new(name: &str) -> Self {
        Self(format!("{}/settings-{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()))
    }

    fn options(&self) -> String {
        format!("--cores=2 --redundancy=2 --durability=always --data_dir={}/{{ip}}", self.0)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.0);
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn ask(ring: &Ring, node: usize, commands: &str) -> String {
    Redis::connect(&ring.id(node)).ask(commands)
}

fn each(ring: &Ring, setting: &str) -> Vec<String> {
    (0..ring.nodes_count()).map(|node| ring.connect(node).stat("settings", setting)).collect()
}

fn restart_with(ring: &mut Ring, node: usize, options: &str) {
    ring.node(node).stop();
    ring.options_of_all(&words(options));
    ring.restart(node);
    ring.settle(&[0, 1, 2]);
}

#[track_caller]
fn refused(ring: &Ring, order: &str, why: &str) {
    let (text, code) = ring.operate(0, &words(order));
    assert!(code == 1 && text.contains(why), "{order}: {text}");
}

/// Symptom: `CONFIG SET maxmemory-policy noeviction` said OK, and the other nodes evicted a third of the jobs.
#[test]
fn a_policy_that_one_node_was_told_keeps_the_jobs_of_all() {
    let ring = Ring::joined(3, &words("--cores=1 --redundancy=2 --memory_size=8"));
    assert_eq!(ask(&ring, 1, "CONFIG SET maxmemory-policy noeviction"), "OK");
    assert_eq!(each(&ring, "evictions"), ["off"; 3]);
    let (mut client, value) = (Redis::connect(&ring.id(0)), "x".repeat(40_000));
    let stored: Vec<String> =
        (0..600).map(|job| format!("job{job}")).filter(|job| client.call(&["SET", job, &value]) == "OK").collect();
    assert!((50..600).contains(&stored.len()), "{}", stored.len());
    stored.iter().for_each(|job| assert_eq!(client.call(&["STRLEN", job]), "40000", "{job}"));
    assert_eq!(ring.operate(2, &words("set maxmemory-policy default")).1, 0);
    assert_eq!(each(&ring, "evictions"), ["on"; 3]);
}

#[test]
#[ignore = "slow"]
fn settings_outlast_restarts_and_reach_a_node_that_was_down() {
    let site = Site::new("restarts");
    let mut ring = Ring::joined(3, &words(&site.options()));
    refused(&ring, "set maxmemory-policy never", "takes volatile-lru");
    refused(&ring, "set ack one", "the command is set");
    assert!(ring.operate(0, &words("set minority serve --plan")).1 == 0 && each(&ring, "pbcache_minority") == ["refuse"; 3]);
    ring.node(2).stop();
    refused(&ring, "set minority serve", "may run an older release");
    for order in ["set minority serve --force", "set conflicts 1=keep", "set maxmemory-policy volatile-ttl"] {
        assert_eq!(ring.operate(1, &words(order)).1, 0, "{order}");
    }
    refused(&ring, "set database 1=keep", "cannot be reached");
    ring.restart(2);
    ring.settle(&[0, 1, 2]);
    (0..3).for_each(|node| ring.kill(node));
    ring.options_of_all(&words(&format!("{} --redis_config maxmemory-policy=allkeys-lru", site.options())));
    (0..3).for_each(|node| ring.restart(node));
    assert_eq!([each(&ring, "pbcache_minority"), each(&ring, "pbcache_conflicts")], [["serve"; 3], ["1=keep"; 3]]);
    (0..3).for_each(|node| assert_eq!(ask(&ring, node, "CONFIG GET maxmemory-policy"), "maxmemory-policy volatile-ttl"));
    assert!(ring.operate(2, &["settings"]).0.contains("minority serve (ring)"));
}

#[test]
fn a_new_node_takes_over_the_settings_that_its_options_lack() {
    let site = Site::new("joining");
    let databases = "1=together,keep,3=pinned,3=prefix=eu:,2=ordered";
    let own = format!("-M --minority=serve --conflicts=reload --database={databases} --ordered_prefix=lock:");
    let mut ring = Ring::found(&words(&format!("{} {own}", site.options())));
    ring.options_of_all(&words(&site.options()));
    ring.join(0, &[]);
    ring.settle(&[0, 1]);
    assert_eq!(ask(&ring, 0, "SET lock:a 1; SELECT 1; SET b 2"), "OK; OK; OK");
    // Its folder must be enough.
    (0..2).for_each(|node| ring.kill(node));
    [1, 0].into_iter().for_each(|node| ring.restart(node));
    ring.settle(&[0, 1]);
    for (setting, value) in [("evictions", "off"), ("pbcache_minority", "serve"), ("pbcache_conflicts", "reload")] {
        assert_eq!(each(&ring, setting), [value; 2]);
    }
    assert_eq!(each(&ring, "pbcache_database"), [databases; 2]);
    assert_eq!(ask(&ring, 1, "SELECT 2; GET lock:a; SELECT 1; GET b"), "OK; 1; OK; 2");
}

/// Symptom: the ring refused the first node of a rolling update that added a database.
#[test]
#[ignore = "slow"]
fn a_rolling_update_adds_databases_and_can_be_rolled_back() {
    let site = Site::new("rolling");
    let (old, new) = (site.options(), format!("{} --database=1=together,keep,2=together,ordered", site.options()));
    let mut ring = Ring::joined(3, &words(&old));
    assert_eq!(ask(&ring, 0, "SET page 1"), "OK");
    let mut count = 0;
    let mut count_at_all = |ring: &Ring, numbers: &[u8]| {
        for node in 0..3 {
            count += 1;
            for number in numbers {
                let replies = ask(ring, node, &format!("SELECT {number}; MULTI; INCR a; INCR b; EXEC"));
                assert_eq!(replies, format!("OK; OK; QUEUED; QUEUED; {count} {count}"), "database {number} at node {node}");
            }
        }
    };
    for (node, options) in [(2, &new), (2, &old), (2, &new), (1, &new), (0, &new), (0, &old), (1, &old), (2, &old)] {
        restart_with(&mut ring, node, options);
        assert_eq!(each(&ring, "pbcache_database"), ["1=together,keep,2=together,2=ordered"; 3]);
        count_at_all(&ring, &[1, 2]);
    }
    assert_eq!(ring.operate(1, &words("set database 3=together,ordered")).1, 0);
    assert_eq!(ask(&ring, 2, "SELECT 3; MSET a 1 b 2"), "OK; OK");
    (0..3).for_each(|node| ring.kill(node));
    (0..3).for_each(|node| ring.restart(node));
    ring.settle(&[0, 1, 2]);
    count_at_all(&ring, &[1, 2]);
    assert_eq!(ask(&ring, 1, "GET page; SELECT 3; MGET a b"), "1; OK; 1 2");
}

#[test]
fn only_an_unused_database_is_added_and_all_nodes_stay_ready() {
    let ring = Ring::joined(3, &words("--cores=1"));
    let mut idle = Redis::connect(&ring.id(2));
    assert_eq!([ask(&ring, 1, "SELECT 1; SET key 1"), idle.ask("SELECT 2")], ["OK; OK", "OK"]);
    refused(&ring, "set database 1=together", "empty database 1");
    refused(&ring, "set database 2=together", "close its connections");
    refused(&ring, "set database 0=keep", "take another number");
    refused(&ring, "set database 3=pinned", "stop all nodes");
    refused(&ring, "set database 3=ordered,keep", "takes no other word");
    assert_eq!(ring.operate(0, &words("set database 3=ordered")).1, 0);
    (0..3).for_each(|node| assert_eq!(ring.operate(node, &words("wait ready 0")).1, 0));
    refused(&ring, "set database 3=keep", "is ordered already");
    (0..3).for_each(|node| assert_eq!(ask(&ring, node, "SELECT 3; INCR count"), format!("OK; {}", node + 1)));
    assert_eq!(ask(&ring, 0, "SELECT 1; GET key"), "OK; 1");
}
