//! Cores of a ring that work for sleeping ones, and send their frames.
//!
//! Lives here: that visits spare wake-ups, change no reply, and leave long commands alone. Not here: envelopes one by one (`peer::multiplex`).

use support::redis::Redis;
use support::redis_server::Folder;
use support::ring::{self, PORT, Ring};
use support::wait::until;

/// The sum of the statistics of all nodes whose names end so.
fn total(ring: &Ring, group: &str, suffix: &str) -> u64 {
    let stats = (0..ring.nodes_count()).flat_map(|node| ring.connect(node).stats(group));
    stats.filter(|(name, _)| name.ends_with(suffix)).map(|(_, count)| count.parse::<u64>().unwrap()).sum()
}

#[test]
fn a_pipeline_of_writes_wakes_one_core_of_each_node() {
    const PIPELINES_COUNT: u64 = 100;
    let ring = Ring::start(3, &["--cores", "8", "--redundancy", "2", "--failure_timeout", "2000"]);
    let mut client = Redis::connect(&ring.id(0));
    let wakes_count = || (0..3).map(|node| ring.core_wakes_count(node)).sum::<u64>();
    // The ticks of idle cores count too, so a busy machine may take some rounds. Without visits, a pipeline takes 30 wake-ups.
    until(|| {
        let before = wakes_count();
        for pipeline in 0..PIPELINES_COUNT {
            let sets: Vec<String> = (0..16).map(|number| format!("SET k{pipeline}.{number} v")).collect();
            assert_eq!(client.ask(&sets.join("; ")), ["OK"; 16].join("; "));
        }
        wakes_count() - before < 18 * PIPELINES_COUNT
    });
    assert!(total(&ring, "shards", ":visits") > 10 * PIPELINES_COUNT);
}

#[test]
#[ignore = "slow"]
fn lost_envelopes_and_failing_visits_change_no_reply_and_break_no_link() {
    const ROUNDS_COUNT: usize = 30;
    let (switches, mut ring) = (Folder::new(), Ring::unstarted(3));
    ["lost_envelopes", "failing_borrows"].iter().for_each(|name| std::fs::write(switches.path().join(name), "").unwrap());
    let members: Vec<String> = (0..3).map(|node| format!("--ringnode={}:{PORT}", ring.ip(node))).collect();
    for (node, cores) in ["4", "4", "3"].into_iter().enumerate() {
        let mut command = ring::command(ring.ip(node), &members);
        command.args(["--cores", cores, "--redundancy", "2", "--failure_timeout", "2000"]);
        command.env("PBCACHE_DISK_SWITCHES", switches.path());
        ring.spawn(node, command);
    }
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(20), "yes"));
    let hints_before = total(&ring, "handoff", ":created");
    let value_of = |round: usize, key: usize| format!("{round}-{key}-").repeat([1, 30, 9000][(round + key) % 7 / 3]);
    std::thread::scope(|scope| {
        for writer in 0..6 {
            let mut client = Redis::connect(&ring.id(writer % 3));
            scope.spawn(move || {
                for round in 1..=ROUNDS_COUNT {
                    let commands = |key| format!("INCR n{writer}.{key}; SET v{writer}.{key} {}", value_of(round, key));
                    let answers = client.ask(&(0..8).map(commands).collect::<Vec<_>>().join("; "));
                    assert_eq!(answers, vec![format!("{round}; OK"); 8].join("; "));
                }
            });
        }
    });
    assert!(total(&ring, "shards", ":visits") > 0);
    assert_eq!(total(&ring, "handoff", ":created"), hints_before, "a replica was not delivered");
    ring.kill(0);
    let mut client = Redis::connect(&ring.id(1));
    for (writer, key) in (0..6).flat_map(|writer| (0..8).map(move |key| (writer, key))) {
        assert_eq!(client.ask(&format!("GET n{writer}.{key}")), ROUNDS_COUNT.to_string());
        assert!(client.ask(&format!("GET v{writer}.{key}")) == value_of(ROUNDS_COUNT, key));
    }
}

#[test]
fn a_visitor_leaves_a_script_to_its_core_and_can_kill_it() {
    let first_port = support::ports::free_ports(2);
    let ring = Ring::start(2, &["--cores", "2", "--shard_ports", &first_port.to_string(), "--failure_timeout", "2000"]);
    let mut observer = ring.connect(0);
    let mut is_of_core_1 = |key: &String| {
        let mut stat = |name| observer.stat(&format!("where {key}"), name);
        stat("owner_0").ends_with("(here)") && stat("core_here") == "1"
    };
    let key = (0..).map(|number| format!("k{number}")).find(|key| is_of_core_1(key)).unwrap();
    let connect = || Redis::connect(&format!("{}:{first_port}", ring.ip(0)));
    let mut killer = connect();
    assert_eq!(killer.ask("CONFIG SET busy-reply-threshold 1"), "OK");
    for _ in 0..3 {
        // Core 1 has its leases, and sleeps with its tick armed.
        let (mut runner, before) = (connect(), total(&ring, "shards", "0:visits"));
        until(|| connect().ask(&format!("SET {key} v")) == "OK" && total(&ring, "shards", "0:visits") > before);
        runner.send_words(&["EVAL", "redis.call('get', KEYS[1]) while true do end", "1", &key]);
        until(|| killer.ask("SCRIPT KILL") == "OK");
        assert!(runner.answer().starts_with("ERR Script killed by user"));
    }
}
