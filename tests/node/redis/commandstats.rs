//! The statistics that `INFO` keeps on the commands of Redis clients.
//!
//! Lives here: commands that wait, transactions and scripts, the totals, and the uses of a key. Not here: single commands (`data/transcripts/resp/server`), rings (`cluster::scripts`).

use support::node::Node;
use support::redis::Redis;
use support::wait::until;

/// How often a command was executed, and how often it has failed.
fn counts(client: &mut Redis, name: &str) -> [u64; 2] {
    let info = client.ask("INFO commandstats");
    let fields = info.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{name}:"))).unwrap_or_default();
    let field = |name| fields.split(',').find_map(|field| field.strip_prefix(name)?.parse().ok()).unwrap_or(0);
    ["calls=", "failed_calls="].map(field)
}

#[test]
fn a_command_that_waits_counts_once_and_so_do_its_keys() {
    for cores in ["1", "3"] {
        let server = Node::start(&["--cores", cores]);
        let [mut admin, mut one, mut other] = [(); 3].map(|()| server.redis());
        assert_eq!(admin.ask("XGROUP CREATE s g $ MKSTREAM"), "OK");
        one.send("BLPOP a b 0");
        other.send("XREADGROUP GROUP g c BLOCK 0 STREAMS s >");
        until(|| admin.ask("INFO clients").contains("total_blocking_keys:3\r\ntotal_blocking_keys_on_nokey:1\r"));
        assert_eq!(admin.ask("RPUSH b job; XGROUP DESTROY s g"), "1; 1");
        assert_eq!(one.answer(), "b job");
        assert!(other.answer().starts_with("NOGROUP"));
        assert_eq!(one.ask("BLPOP a 0.01"), "nil");
        assert_eq!(["blpop", "xreadgroup"].map(|name| counts(&mut admin, name)), [[2, 0], [1, 1]]);
        until(|| admin.ask("INFO clients").contains("total_blocking_keys:0\r\ntotal_blocking_keys_on_nokey:0\r"));
    }
}

#[test]
fn exec_counts_wherever_its_keys_lie() {
    let server = Node::start(&["--cores", "3"]);
    let mut client = server.redis();
    for key in 0..8 {
        client.ask(&format!("MULTI; INCR {key}; EXEC; MULTI; INCR {key}; INCR other; EXEC"));
    }
    assert_eq!(["multi", "exec", "incr"].map(|name| counts(&mut client, name)), [[16, 0], [16, 0], [24, 0]]);
}

#[test]
fn the_commands_of_scripts_count_wherever_these_run() {
    let server = Node::start(&["--cores", "3"]);
    let mut client = server.redis();
    for key in ["a", "b", "c", "d"] {
        for name in ["KEYS[1]", "'n' .. KEYS[1]"] {
            let script = format!("for _ = 1, 2 do redis.call('incr', {name}) end redis.pcall('llen', {name})");
            assert_eq!(client.call(&["EVAL", &script, "1", key]), "nil");
        }
    }
    assert_eq!(["eval", "incr", "llen"].map(|name| counts(&mut client, name)), [[8, 0], [16, 0], [8, 8]]);
    assert_eq!(client.ask("CONFIG RESETSTAT"), "OK");
    assert_eq!(counts(&mut client, "incr"), [0, 0]);
}

/// Symptom: `failed_calls` lacked the errors of commands that another thread or an ordered group had executed.
#[test]
fn a_failure_counts_once_wherever_its_command_runs() {
    for (options, database) in
        [("--cores 1", 0), ("--cores 4", 0), ("--cores 4 --crossing hop", 0), ("--database 1=ordered", 1)]
    {
        let server = Node::start(&options.split(' ').collect::<Vec<_>>());
        let mut client = server.redis();
        client.ask(&format!("SELECT {database}"));
        for key in 0..8 {
            let other = if database == 0 { "other".into() } else { format!("{{{key}}}other") };
            client.ask(&format!("RPUSH {key} a; GET {key}; INCR {key}; SUNION {other} {key}; EVAL error() 2 {other} {key}"));
        }
        let names = ["rpush", "get", "incr", "sunion", "eval"];
        assert_eq!(names.map(|name| counts(&mut client, name)), [[8, 0], [8, 8], [8, 8], [8, 8], [8, 8]], "{options}");
        let mut waiter = server.redis();
        waiter.ask(&format!("SELECT {database}"));
        let id = waiter.ask("CLIENT ID");
        waiter.send("BLPOP empty 0");
        until(|| client.ask(&format!("CLIENT UNBLOCK {id} ERROR")) == "1");
        assert!(waiter.answer().contains("UNBLOCKED"));
        assert_eq!(counts(&mut client, "blpop"), [1, 1], "{options}");
    }
}

#[test]
fn command_list_has_the_names_of_commandstats() {
    let names = Node::start(&["--cores", "1"]).redis().ask("COMMAND LIST");
    assert!(["get", "client", "client|list"].iter().all(|name| names.split(' ').any(|own| own == *name)), "{names}");
}

/// Hits, misses and commands.
fn traffic(client: &mut Redis) -> [u64; 3] {
    let info = client.ask("INFO stats");
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap();
    ["keyspace_hits:", "keyspace_misses:", "total_commands_processed:"].map(field)
}

/// Symptom: the hit ratio had only `GET`, and transactions and scripts on several cores were no commands. Cause: `INFO` showed
/// memcached's counters. Cure: each read of a key counts, and each command once.
#[test]
fn info_counts_each_read_and_each_command() {
    for options in [&["--cores", "1"][..], &["--cores", "4"], &["--cores", "4", "--crossing", "hop"]] {
        let server = Node::start(options);
        let mut client = server.redis();
        assert_eq!(client.ask("HSET hash f v; SET string v"), "1; OK");
        let script = "redis.call('get',KEYS[1])redis.call('hlen',KEYS[2])redis.call('get',KEYS[3])";
        for (commands, [hits, misses, count]) in [
            ("HGET hash f; HGETALL absent; TTL hash; EXISTS absent", [2, 2, 4]),
            ("HSET hash g v; INCR n; EXPIRE n 600", [0, 0, 3]),
            ("GETEX string; GETRANGE absent 0 1", [1, 1, 2]),
            ("MGET string a b c", [1, 3, 1]),
            ("MULTI; GET string; GET a; GET b; EXEC", [1, 2, 5]),
            ("WATCH a; MULTI; GET string; SUNION a b; EXEC", [1, 2, 5]),
            (&format!("EVAL {script} 3 string hash absent"), [2, 1, 4]),
        ] {
            let before = traffic(&mut client);
            client.ask(commands);
            let after = traffic(&mut client);
            // One `INFO` lies between the two readings.
            assert_eq!(
                [0, 1, 2].map(|index| after[index] - before[index]),
                [hits, misses, count + 1],
                "{options:?}: {commands}"
            );
        }
        assert_eq!(client.ask("CONFIG RESETSTAT"), "OK");
        server.connect().ask("get a b\r\n", "END\r\n");
        assert_eq!(traffic(&mut client), [0, 2, 3]);
    }
}

#[test]
fn a_slow_script_or_transaction_on_several_cores_is_logged_once() {
    let server = Node::start(&["--cores", "4"]);
    let mut client = server.redis();
    let script = "redis.call('del', 'k' .. 0) local start = os.clock() while os.clock() - start < 0.05 do end return 1";
    assert_eq!(client.call(&["EVAL", script, "0"]), "1");
    assert_eq!(client.ask("SLOWLOG GET").matches("EVAL redis.call('del'").count(), 1);
    client.ask("MULTI; INCR a");
    client.call(&["EVAL", script, "0"]);
    assert_eq!(client.ask("EXEC"), "1 1");
    assert_eq!(client.ask("SLOWLOG GET").matches("EXEC incr eval").count(), 1);
}

/// Symptom: `SLOWLOG` lacked the slowest commands, and `commandstats` gave them microseconds. Cause: only the cores timed theirs.
#[test]
fn the_commands_of_other_threads_are_timed() {
    let server = Node::start(&["--cores", "4", "--crossing", "read"]);
    let mut client = server.redis();
    let script = "local start = os.clock() while os.clock() - start < 0.05 do end return redis.call('exists', unpack(KEYS))";
    assert_eq!(client.call(&["EVAL", script, "6", "a", "b", "c", "d", "e", "f"]), "0");
    assert!(client.ask("SLOWLOG GET").contains("EVAL local start"));
    let info = client.ask("INFO commandstats");
    let us = info.split("cmdstat_eval:calls=1,usec=").nth(1).and_then(|rest| rest.split(',').next()?.parse::<u64>().ok());
    assert!(us.is_some_and(|us| us >= 40_000), "{info}");
    assert_eq!(client.ask("CONFIG SET slowlog-log-slower-than 0"), "OK");
    for (commands, entry) in [
        ("KEYS x*", "KEYS x*"),
        ("RANDOMKEY", "RANDOMKEY"),
        ("SUNIONSTORE a b c d e f", "SUNIONSTORE a b c d e f"),
        ("WATCH a b c d e f; MULTI; INCR a; GET b; EXEC", "EXEC incr get"),
    ] {
        client.ask(&format!("SLOWLOG RESET; {commands}"));
        assert_eq!(client.ask("SLOWLOG GET").matches(entry).count(), 1, "{commands}");
    }
}

/// Symptom: `redis-cli --hotkeys` named wrong keys, because 3,000 reads counted no more than 5.
#[test]
fn object_freq_tells_a_hot_key_from_one_that_is_merely_used() {
    let server = Node::start(&["--cores", "3"]);
    let mut client = server.redis();
    for database in [0, 5] {
        client.ask(&format!("SELECT {database}; MSET hot 1 cool 1; {}", ["GET cool"; 5].join("; ")));
        (0..300).for_each(|_| _ = client.ask(&["GET hot"; 100].join("; ")));
        let [hot, cool] = ["hot", "cool"].map(|key| server.redis().ask(&format!("SELECT {database}; OBJECT FREQ {key}")));
        let [hot, cool] = [hot, cool].map(|answer| answer["OK; ".len()..].parse::<u8>().unwrap());
        assert!(hot > 30 && (1..20).contains(&cool), "database {database}: {hot} and {cool}");
    }
}
