//! Commands that change many places of a long value: the log and the replicas take only those changes.

use std::collections::BTreeMap;

use support::node::{Node, command};
use support::ports::free_port;
use support::random::Random;
use support::redis::Redis;
use support::wait::until;

use super::folder::Site;

fn written_bytes(server: &Node) -> usize {
    let figures = std::fs::read_to_string(format!("/proc/{}/io", server.pid())).unwrap();
    figures.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
}

/// Symptom: 60 MB in commands of 500 KB wrote 5 GB. Cause: after more than 256 KB of changes, the whole collection was logged.
#[test]
#[ignore = "slow"]
fn a_collection_that_is_filled_in_batches_is_logged_about_once() {
    const BATCHES_COUNT: usize = 24;
    const BATCH_ELEMENTS_COUNT: usize = 500;
    let (site, padding) = (Site::new(), "v".repeat(1000));
    let options = "-m 256 --collection_memory 50 --durability always --database 1=ordered";
    let writes: [(&[&str], &str, &str); 5] = [
        (&["RPUSH", "list"], "", "LLEN list"),
        (&["SADD", "set"], "", "SCARD set"),
        (&["ZADD", "ranking"], "1", "ZCARD ranking"),
        (&["HSETEX", "hash", "EX", "9999", "FIELDS", "250"], "", "HLEN hash"),
        (&["RPUSH", "ordered"], "", "LLEN ordered"),
    ];
    let select = |client: &mut Redis, count: &str| {
        until(|| client.ask(&format!("SELECT {}; EXISTS x", u8::from(count.ends_with("ordered")))) == "OK; 0");
    };
    let run = site.start(options);
    let (mut client, mut counts) = (run.server.redis(), Vec::new());
    for (front, score, count) in writes {
        select(&mut client, count);
        let before = written_bytes(&run.server);
        for batch in 0..BATCHES_COUNT {
            let elements: Vec<_> = (0..BATCH_ELEMENTS_COUNT).map(|number| format!("{batch}:{number}:{padding}")).collect();
            let words = elements.iter().flat_map(|element| [score, element]).filter(|word| !word.is_empty());
            assert!(client.call(&front.iter().copied().chain(words).collect::<Vec<_>>()).parse::<usize>().is_ok(), "{count}");
        }
        // New log files are filled with zeros first. Whole copies would take 12 times the data.
        let times = (written_bytes(&run.server) - before) / (BATCHES_COUNT * BATCH_ELEMENTS_COUNT * padding.len());
        assert!(times < 8, "{count}: {times} times the data");
        counts.push(client.ask(count));
    }
    assert_eq!(counts, ["12000", "12000", "12000", "6000", "12000"]);
    drop(run);
    let run = site.start(options);
    let mut client = run.server.redis();
    for ((_, _, count), before) in writes.into_iter().zip(counts) {
        select(&mut client, count);
        assert_eq!(client.ask(count), before);
    }
    assert_eq!(client.ask("LINDEX ordered 6001"), format!("12:1:{padding}"));
}

/// Counters of 12 bits in the string `k`, which has 840 KB.
struct Counters {
    values: BTreeMap<u64, u64>,
    random: Random,
}

impl Counters {
    fn new() -> Self {
        Self { values: BTreeMap::new(), random: Random(11) }
    }

    /// Raises five counters with each command, and reads their neighbours. The first commands make the string longer.
    fn raise(&mut self, client: &mut Redis, commands_count: usize) {
        for _ in 0..commands_count {
            let (mut steps, mut expected) = (String::new(), Vec::new());
            for _ in 0..5 {
                let field = self.random.below(8) * 80_000 + self.random.below(20);
                steps += &format!(" INCRBY u12 #{field} 3 GET u12 #{}", field + 1);
                *self.values.entry(field).or_default() += 3;
                expected.extend([field, field + 1].map(|field| self.values.get(&field).unwrap_or(&0).to_string()));
            }
            assert_eq!(client.ask(&format!("BITFIELD k{steps}")), expected.join(" "));
        }
    }

    fn check(&self, client: &mut Redis) {
        for (field, value) in &self.values {
            assert_eq!(client.ask(&format!("BITFIELD_RO k GET u12 #{field}")), value.to_string());
        }
        assert_eq!(client.ask("BITCOUNT k"), self.values.values().map(|value| value.count_ones()).sum::<u32>().to_string());
    }
}

/// Symptom: two fields of a Bloom filter cost as much as the megabytes between them.
#[test]
fn fields_far_apart_are_logged_alone() {
    let (site, mut counters) = (Site::new(), Counters::new());
    let run = site.start("--durability always");
    let mut client = run.server.redis();
    counters.raise(&mut client, 50);
    let before = written_bytes(&run.server);
    counters.raise(&mut client, 150);
    let command_bytes = (written_bytes(&run.server) - before) / 150;
    assert!(command_bytes < 200_000, "{command_bytes} bytes for a command");
    drop(run);
    let run = site.start("--durability always");
    counters.check(&mut run.server.redis());
}

#[test]
fn fields_far_apart_reach_their_replica() {
    let ports = [free_port(), free_port()];
    let members = format!("127.0.0.1:{},127.0.0.1:{}", ports[0], ports[1]);
    let options = ["--cores", "2", "--redundancy", "2", "--failure_timeout", "2000", "--ringnode", &members];
    let mut servers = Vec::from(ports.map(|port| Node::spawn(command(port, &options), port)));
    until(|| servers.iter().all(|server| server.connect().stat("handoff wait 1", "settled") == "yes"));
    let (mut client, mut counters) = (servers[0].redis(), Counters::new());
    counters.raise(&mut client, 200);
    drop(servers.remove(usize::from(client.ask("JOB HOME k").contains(&format!(":{} ", ports[1])))));
    let mut client = servers[0].redis();
    until(|| client.ask("EXISTS k") == "1");
    counters.check(&mut client);
}
