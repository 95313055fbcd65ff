//! Scripts in a ring.
//!
//! Lives here: rings for the stories of scripts, and what only a ring has. Not here: faults by the thousand (`simulation/scripts`).

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use support::redis::Redis;
use support::ring::Ring;
use support::stories::scripts::{BUILT_TRANSFER, NAMED_TRANSFER, Stage, eval};
use support::wait::until;

/// A settled ring in which database 1 is together, and the addresses of its nodes.
fn start(count: usize, options: &[&str]) -> (Ring, Vec<String>) {
    let ring = Ring::start(count, &[&["--database", "1=together"], options].concat());
    (0..count).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let nodes = (0..count).map(|node| ring.id(node)).collect();
    (ring, nodes)
}

/// A name that begins so and whose first owner is this node.
fn key_of(ring: &Ring, node: usize, prefix: &str) -> String {
    let mut client = ring.connect(0);
    let is_owned = |key: &String| client.stat(&format!("where {key}"), "served_by") == ring.id(node);
    (0..200).map(|number| format!("{prefix}{number}")).find(is_owned).unwrap()
}

#[test]
#[ignore = "slow"]
fn scripts_are_atomic_with_one_copy_and_with_two() {
    for (copies, cores) in [("1", "2"), ("2", "1")] {
        let (_ring, nodes) = start(2, &["--cores", cores, "--redundancy", copies]);
        for database in [0, 1] {
            println!("--redundancy {copies}, database {database}");
            Stage { nodes: &nodes, database }.tell_all();
        }
    }
}

/// Symptom: each forwarded EVALSHA carried its script's text. Cure: the text crosses a link once, and again when the other node has lost it.
#[test]
#[ignore = "needs iproute2"]
fn a_long_script_crosses_a_link_once_and_again_after_its_eviction() {
    let (ring, nodes) = start(2, &["--cores", "1"]);
    let (key, [mut client, mut other]) = (key_of(&ring, 1, "tag"), [0, 1].map(|node| Redis::connect(&nodes[node])));
    let text = format!("--{}\nreturn redis.call('incr', KEYS[#KEYS])", "x".repeat(40_000));
    let (first, second) = (format!("{{{key}}}a"), format!("{{{key}}}b"));
    let mut call_many = |round: usize| {
        let before = received_bytes(&nodes[1]);
        for number in 1..=50 {
            let wanted = (round * 50 + number).to_string();
            assert_eq!(client.call(&["EVAL", &text, "1", &first]), wanted);
            assert_eq!(client.call(&["EVAL", &text, "2", &first, &second]), wanted);
        }
        received_bytes(&nodes[1]) - before
    };
    assert!((40_000..100_000).contains(&call_many(0)));
    (0..1100).for_each(|number| assert_eq!(other.call(&["EVAL", &format!("return {number}"), "0"]), number.to_string()));
    assert!((40_000..100_000).contains(&call_many(1)));
}

/// The bytes that the open TCP connections to this address have received.
fn received_bytes(address: &str) -> u64 {
    let output = std::process::Command::new("ss").args(["--tcp", "--info", "--numeric", "src", address]).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.split_whitespace().filter_map(|word| word.strip_prefix("bytes_received:")?.parse::<u64>().ok()).sum()
}

#[test]
fn a_script_that_is_loaded_or_flushed_at_one_node_is_so_at_all() {
    let (ring, nodes) = start(2, &["--cores", "1"]);
    let mut clients = [0, 1].map(|node| Redis::connect(&nodes[node]));
    let (script, key) = ("return redis.call('incr', KEYS[1])", key_of(&ring, 1, "count"));
    let sha = clients[0].call(&["SCRIPT", "LOAD", script]);
    assert_eq!(clients[1].ask(&format!("EVALSHA {sha} 1 {key}")), "1");
    assert_eq!(clients[1].ask("SCRIPT FLUSH"), "OK");
    assert!(clients[0].ask(&format!("EVALSHA {sha} 1 {key}")).starts_with("NOSCRIPT"));
    // Now only the client's node learns the script, and the key's node must get its text.
    assert_eq!(eval(&mut clients[0], script, &[&key_of(&ring, 0, "count")], &[]), "1");
    assert_eq!(clients[1].ask(&format!("SCRIPT EXISTS {sha}")), "0");
    assert_eq!(clients[0].ask(&format!("EVALSHA {sha} 1 {key}")), "2");
}

/// Symptom: a restarted node answered `NOSCRIPT` after the client had loaded the script at another. Cause: only new scripts were passed on.
#[test]
fn a_script_that_is_loaded_again_reaches_a_restarted_node() {
    let (mut ring, nodes) = start(2, &["--cores", "1"]);
    let mut client = Redis::connect(&nodes[0]);
    let sha = client.call(&["SCRIPT", "LOAD", "return 7"]);
    ring.kill(1);
    ring.restart(1);
    assert_eq!(ring.connect(1).settled(30), "yes");
    assert_eq!(client.call(&["SCRIPT", "LOAD", "return 7"]), sha);
    assert_eq!(Redis::connect(&nodes[1]).ask(&format!("EVALSHA {sha} 0")), "7");
}

#[test]
#[ignore = "slow"]
fn a_planned_restart_of_the_coordinator_leaves_no_script_half_done_and_shows_no_error() {
    let mut ring = Ring::joined(3, &["--cores", "1", "--redundancy", "2", "--database", "1=together,keep"]);
    let script = "for i = 1, 50 do redis.call('incr', ARGV[1] .. i) end return redis.call('get', ARGV[1] .. 1)";
    for restarted in 0..3 {
        let (mut client, is_back) = (Redis::connect(&ring.id((restarted + 1) % 3)), std::sync::atomic::AtomicBool::new(false));
        let (prefix, mut count) = (format!("round{restarted}:"), 0);
        assert_eq!(client.ask("SELECT 1"), "OK");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_back.load(Relaxed) {
                    count += 1;
                    assert_eq!(eval(&mut client, script, &["q"], &[&prefix]), count.to_string());
                }
            });
            ring.node(restarted).stop();
            ring.come_back_or_join((restarted + 1) % 3);
            ring.settle(&[0, 1, 2]);
            is_back.store(true, Relaxed);
        });
        (1..=50).for_each(|number| assert_eq!(client.ask(&format!("GET {prefix}{number}")), count.to_string()));
    }
}

/// Symptom: a rate limiter's counter lost its expiry. Cause: the key expired between two commands of a script, and `INCR` made it anew.
#[test]
#[ignore = "slow"]
fn no_key_expires_in_the_middle_of_a_script() {
    let (ring, nodes) = start(2, &["--cores", "1", "--redundancy", "2"]);
    let (mut client, keys) = (Redis::connect(&nodes[0]), [0, 1].map(|node| key_of(&ring, node, "limit")));
    let script = "local function each(...) for _, key in ipairs(KEYS) do redis.call(arg[1], key, unpack(arg, 2)) end end
        local function wait() local start = os.clock() while os.clock() - start < 0.6 do end end
        each('set', 0, 'px', 20) wait() each('incr') wait() each('incr') wait()
        return {redis.call('incr', KEYS[1]), redis.call('incr', KEYS[2]), redis.call('pttl', KEYS[1]), redis.call('pttl', KEYS[2])}";
    assert_eq!(eval(&mut client, script, &[&keys[0], &keys[1]], &[]), "3 3 20 20");
    assert_eq!(client.ask(&format!("EXISTS {}", keys.join(" "))), "0");
}

#[test]
fn keys_of_several_nodes_are_refused_where_that_is_disabled() {
    let (ring, nodes) = start(2, &["--cores", "1", "--disable_cross_node"]);
    let (mut client, [one, other]) = (Redis::connect(&nodes[0]), [0, 1].map(|node| key_of(&ring, node, "n")));
    assert!(eval(&mut client, NAMED_TRANSFER, &[&one, &other], &[]).starts_with("CROSSSLOT"));
    assert!(eval(&mut client, BUILT_TRANSFER, &[], &["", &one, &other]).starts_with("CROSSSLOT"));
    assert_eq!(eval(&mut client, BUILT_TRANSFER, &[], &["{bank}", "1", "2"]), "1");
    assert_eq!(client.ask(&format!("EXISTS {one}; EXISTS {other}")), "0; 0");
}

/// Each script adds the time to two sets, so a copy that ran the script again would differ from what the client was told.
#[test]
fn with_two_copies_a_killed_node_takes_no_acknowledged_write_with_it() {
    const NAMED: &str =
        "local id = redis.call('time')[2] .. ARGV[2] redis.call('sadd', KEYS[1], id) redis.call('sadd', KEYS[2], id) return id";
    const BUILT: &str = "local id = redis.call('time')[2] .. ARGV[2]
        redis.call('sadd', ARGV[1] .. 'a', id) redis.call('sadd', ARGV[1] .. 'b', id) return id";
    let (ring, nodes) = start(3, &["--cores", "1", "--redundancy", "2"]);
    let is_together_at = |node: &usize| ring.connect(*node).stat("", "curr_items") != "0";
    assert_eq!(Stage { nodes: &nodes, database: 1 }.client(0).ask("SET first x"), "OK");
    let victim = (0..3).find(is_together_at).unwrap();
    let tag = format!("{{{}}}", key_of(&ring, victim, "tag"));
    let ways = [(0, NAMED, tag.as_str()), (0, NAMED, "named:"), (0, BUILT, "built:"), (1, BUILT, "together:")];
    let (counts, end) = (ways.map(|_| AtomicUsize::new(0)), AtomicUsize::new(usize::MAX));
    let work = |way: usize| {
        let (database, script, prefix) = ways[way];
        let (mut client, mut ids) = (Stage { nodes: &nodes, database }.client(victim + 1 + way % 2), Vec::new());
        let keys = ["a", "b"].map(|name| format!("{prefix}{name}"));
        for round in (0..3000).take_while(|_| counts.iter().any(|count| count.load(Relaxed) < end.load(Relaxed))) {
            let named: &[&str] = if script == NAMED { &[&keys[0], &keys[1]] } else { &[] };
            ids.extend(Some(eval(&mut client, script, named, &[prefix, &format!(":{round}")])).filter(|id| !id.contains(' ')));
            counts[way].store(ids.len(), Relaxed);
        }
        for key in keys {
            let members = client.ask(&format!("SMEMBERS {key}"));
            let members: std::collections::HashSet<&str> = members.split(' ').collect();
            assert_eq!(ids.iter().find(|id| !members.contains(id.as_str())), None, "{key}");
        }
    };
    std::thread::scope(|scope| {
        (0..ways.len()).for_each(|way| _ = scope.spawn(move || work(way)));
        until(|| counts.iter().all(|count| count.load(Relaxed) >= 20));
        ring.kill(victim);
        end.store(counts.iter().map(|count| count.load(Relaxed)).max().unwrap() + 20, Relaxed);
    });
}

/// Symptom: 100 `SET`s counted as 80. Cause: a core did not count what another core gave it for the ring.
#[test]
fn commandstats_counts_a_write_with_copies_once() {
    let (_ring, nodes) = start(2, &["--cores", "2", "--redundancy", "2"]);
    let mut clients = [0, 1].map(|node| Redis::connect(&nodes[node]));
    (0..100).for_each(|key| assert_eq!(clients[0].ask(&format!("SET {key} 1")), "OK"));
    let infos = clients.map(|mut client| client.ask("INFO commandstats"));
    assert!(infos[0].contains("cmdstat_set:calls=100,"), "{infos:?}");
}
