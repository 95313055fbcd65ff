//! Redis' limits hold with Redis' defaults, and each limit has its own error.

use support::node::Node;
use support::redis::{Redis, Value};
use support::wait::until;

use super::Site;

/// Longer than the requests that a core otherwise holds.
const LONG_BYTES: usize = 9 << 20;
const JOB_BYTES: usize = 10_000;
/// Few enough to reach a replica as a change, and not as a second copy of the list.
const JOBS_PER_PUSH: usize = 20;
/// Half of 64 MB.
const JOBS_COUNT: usize = 3400;

/// Symptom: a request above 8 MB ended its connection, unless it was a SET. Cure: with Redis' defaults a core has room for one.
fn write_long_values(client: &mut Redis) {
    let long = "x".repeat(LONG_BYTES);
    assert_eq!(client.call(&["SET", "{k}string", &long]), "OK");
    assert_eq!(client.call(&["HSET", "{k}hash", "f", &long]), "1");
    assert_eq!(client.call(&["XADD", "{k}stream", "1-1", "f", &long]), "1-1");
    assert_eq!(client.call(&["EVAL", "return #ARGV[1]", "0", &long]), LONG_BYTES.to_string());
    assert_eq!([client.ask("MULTI"), client.call(&["RPUSH", "{k}list", &long]), client.ask("EXEC")], ["OK", "QUEUED", "1"]);
    assert_eq!(client.ask("SETBIT {k}bits 80000000 1"), "0");
}

fn check_long_values(client: &mut Redis) {
    let answers = client.ask("STRLEN {k}string; HSTRLEN {k}hash f; XLEN {k}stream; GETBIT {k}bits 80000000");
    assert_eq!(answers, format!("{LONG_BYTES}; {LONG_BYTES}; 1; 1"));
    assert_eq!(client.value(&[b"LINDEX", b"{k}list", b"0"]).bytes().len(), LONG_BYTES);
}

/// Returns the last answer.
fn fill_queue(client: &mut Redis) -> String {
    let job = "j".repeat(JOB_BYTES);
    let push = [&["RPUSH", "{k}queue"][..], &[job.as_str(); JOBS_PER_PUSH]].concat();
    let mut answer = String::new();
    for _ in 0..JOBS_COUNT / JOBS_PER_PUSH {
        answer = client.call(&push);
    }
    answer
}

#[test]
#[ignore = "slow"]
fn long_values_survive_a_kill() {
    let (site, line) = (Site::new(), "--maxmemory 256mb --appendonly yes --appendfsync always");
    let server = site.start(line);
    write_long_values(&mut site.connect());
    drop(server);
    let _server = site.start(line);
    check_long_values(&mut site.connect());
}

/// Symptom: values ended at 128 MB, so a bitmap of all IPv4 addresses did not fit.
#[test]
#[ignore = "slow"]
fn the_longest_string_of_redis_survives_a_kill() {
    let (site, line) = (Site::new(), "--maxmemory 3gb --appendonly yes --appendfsync always");
    let server = site.start(line);
    let mut client = site.connect();
    assert_eq!(client.ask("CONFIG GET proto-max-bulk-len; SETBIT bits 4294967295 1"), "proto-max-bulk-len 536870912; 0");
    // Not in one pipeline: a write that waits five seconds behind 512 MB for the disk is refused.
    assert_eq!(client.ask("SETBIT bits 7 1"), "0");
    drop(server);
    let _server = site.start(line);
    assert_eq!(site.connect().ask("STRLEN bits; GETBIT bits 4294967295; GETBIT bits 7; GETBIT bits 8"), "536870912; 1; 1; 0");
}

/// Symptom: a list ended at an eighth of the memory.
#[test]
#[ignore = "slow"]
fn a_queue_of_half_the_memory_survives_a_kill() {
    let (site, line) = (Site::new(), "--maxmemory 64mb --appendonly yes --appendfsync always");
    let server = site.start(line);
    assert_eq!(fill_queue(&mut site.connect()), JOBS_COUNT.to_string());
    drop(server);
    let _server = site.start(line);
    assert_eq!(site.connect().ask("LLEN {k}queue"), JOBS_COUNT.to_string());
}

/// Writes at the keys' coordinator in a ring of two, kills that node, and reads from the other.
fn through_ring(memory: &str, write: impl Fn(&mut Redis), check: impl Fn(&mut Redis)) {
    let sites = [Site::new(), Site::new()];
    let members = format!("127.0.0.1:{},127.0.0.1:{}", sites[0].port, sites[1].port);
    let line = format!("--maxmemory {memory} --save '' --redundancy 2 --ringnode {members} --failure_timeout 2000");
    let mut servers: Vec<_> = sites.iter().map(|site| site.start(&line)).collect();
    let home = usize::from(sites[0].connect().ask("JOB HOME {k}").contains(&format!(":{} ", sites[1].port)));
    write(&mut sites[home].connect());
    drop(servers.remove(home));
    until(|| !matches!(sites[1 - home].connect().value(&[b"EXISTS", b"{k}"]), Value::Error(_)));
    check(&mut sites[1 - home].connect());
}

#[test]
#[ignore = "slow"]
fn long_values_and_queues_reach_their_replicas() {
    through_ring("256mb", write_long_values, check_long_values);
    let count = JOBS_COUNT.to_string();
    through_ring(
        "64mb",
        |client| assert_eq!(fill_queue(client), count),
        |client| assert_eq!(client.ask("LLEN {k}queue"), count),
    );
}

/// Symptom: a full collection blamed `max_item_size` alone.
#[test]
fn a_full_collection_names_its_option() {
    let site = Site::new();
    let _server = site.start("--memory_size 16");
    let mut client = site.connect();
    let is_named =
        |error: String| error.contains("ERR string exceeds maximum allowed size of one collection; raise --collection_memory");
    assert!(is_named(fill_queue(&mut client)));
    assert!(is_named(client.call(&[
        "EVAL",
        "return redis.call('RPUSH', KEYS[1], ARGV[1])",
        "1",
        "{k}queue",
        &"j".repeat(600_000)
    ])));
}

/// Symptom: the old and the new element counted together, so a long field could not be written twice.
#[test]
fn a_full_collection_takes_writes_that_add_nothing() {
    // Two such elements fit into an eighth of the memory, and three do not.
    let [a, b, c] = ["a", "b", "c"].map(|letter| letter.repeat(900_000));
    let script = "redis.call('SET', KEYS[2], 1); return redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])";
    let steps = "HSET h 1 A = 1; HSET h 2 B = 1; HSET h 1 C = 0; HSET h 1 A 1 A 3 C = full; HSTRLEN h 3 = 0; \
         EVAL SCRIPT 2 h x 2 C = 0; EVAL SCRIPT 2 h x 3 C = full; \
         HSETEX e EX 99 FIELDS 1 1 A = 1; HSET e 2 B 3 short = 2; HSETEX e EX 99 FIELDS 1 1 C = 1; HSET e 3 C = full; \
         RPUSH l A = 1; RPUSH l B short = 3; LSET l -2 C = OK; LSET l 2 C = full; \
         SADD s A = 1; SADD s B = 1; SADD s A = 0; SADD s A C = full; \
         ZADD z 1 A = 1; ZADD z 2 B = 1; ZADD z XX CH 3 A = 1; ZINCRBY z 2 B = 4; ZADD z 5 C = full";
    for cores in [1, 4] {
        let site = Site::new();
        let _server = site.start(&format!("--memory_size 16 --cores {cores}"));
        let mut client = site.connect();
        for step in steps.split("; ") {
            let (command, expected) = step.split_once(" = ").unwrap();
            let words = command.split(' ').map(|word| match word {
                "A" => a.as_str(),
                "B" => &b,
                "C" => &c,
                "SCRIPT" => script,
                word => word,
            });
            let answer = client.call(&words.collect::<Vec<_>>());
            let answer = if answer.contains("size of one collection") { "full" } else { &answer };
            assert_eq!(answer, expected, "{command} with {cores} cores");
        }
    }
}

/// Symptom: a restarted node refused a queue that transactions had made longer than `--collection_memory`, so a rolling restart lost it.
#[test]
#[ignore = "slow"]
fn a_queue_that_transactions_made_too_long_survives_a_rolling_restart() {
    let sites = [Site::new(), Site::new()];
    let members = format!("127.0.0.1:{},127.0.0.1:{}", sites[0].port, sites[1].port);
    let line = format!("--memory_size 32 --cores 2 --redundancy 2 --ringnode {members} --failure_timeout 2000");
    let mut servers: Vec<_> = sites.iter().map(|site| site.start(&line)).collect();
    let (mut client, job) = (sites[0].connect(), "j".repeat(100_000));
    for count in 1..=80 {
        assert_eq!([client.ask("MULTI"), client.call(&["RPUSH", "queue", &job])], ["OK", "QUEUED"]);
        assert_eq!(client.ask("EXEC"), count.to_string());
    }
    for site in &sites {
        drop(servers.remove(0));
        servers.push(site.start(&line));
        // The first request for a key starts the refill.
        until(|| site.connect().ask("LLEN queue") == "80");
        until(|| servers[1].connect().stat("", "curr_items") == "1");
    }
}

/// Symptom: a Redis client got memcached's `ERROR Too many open connections`.
#[test]
fn a_client_too_many_is_told_in_its_protocol() {
    let (of_redis, of_memcached) = ("-ERR max number of clients reached", "ERROR Too many open connections");
    for (line, usual, other, request) in [
        ("--conn_limit 1", of_memcached, of_redis, "*1\r\n$4\r\nPING\r\n"),
        ("--conn_limit 1 --io epoll", of_memcached, of_redis, "PING\r\n"),
        ("--maxclients 1 --save ''", of_redis, of_memcached, "version\r\n"),
    ] {
        let site = Site::new();
        let server = site.start(line);
        let mut only = site.connect();
        assert_eq!(only.ask("PING"), "PONG");
        assert_eq!(server.connect().line(), usual, "a silent client");
        // A loaded machine may delay a request beyond the node's patience.
        until(|| {
            let mut client = server.connect();
            _ = std::io::Write::write_all(&mut client.stream, request.as_bytes());
            client.line() == other
        });
    }
}

#[test]
fn too_few_descriptors_lower_maxclients() {
    let site = Site::new();
    let _server = Node::spawn(crate::process::limited(site.command("--save ''"), libc::RLIMIT_NOFILE, 1000), site.port);
    assert_eq!(site.connect().ask("CONFIG GET maxclients"), "maxclients 936");
}
