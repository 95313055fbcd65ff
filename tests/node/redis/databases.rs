//! Databases for queues (`--database N=together,keep`): all keys on one core, and none of them evicted.
//!
//! Lives here: what clients see of a node with two cores. Not here: the law of what is kept (`core/engine/kept`), the option (`options`).

use std::time::Duration;

use support::node::{Client, Node};
use support::wait::within;

/// Words of a command as they are sent.
fn words(line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    words.iter().fold(format!("*{}\r\n", words.len()), |all, word| all + &format!("${}\r\n{word}\r\n", word.len()))
}

fn client(server: &Node, database: u8) -> Client {
    let mut client = server.connect();
    client.ask(words(&format!("SELECT {database}")), "+OK\r\n");
    client
}

/// A figure of each core.
fn by_core(server: &Node, name: &str) -> Vec<u64> {
    let mut client = server.connect();
    client.send("stats shards\r\n");
    let lines = client.lines_until("END");
    let mark = format!(":{name} ");
    lines.iter().filter_map(|line| line.split_once(&mark)).map(|(_, value)| value.parse().unwrap()).collect()
}

#[test]
fn all_keys_of_a_database_that_lies_together_are_on_one_core() {
    let server = Node::start(&["--cores", "2", "--database", "1=together"]);
    let mut one = client(&server, 1);
    (0..100).for_each(|number| one.ask(words(&format!("SET {{tag{number}}}:{number} v")), "+OK\r\n"));
    let mut items = by_core(&server, "items");
    items.sort_unstable();
    assert_eq!(items, [0, 100]);
    let mut plain = client(&server, 2);
    (0..100).for_each(|number| plain.ask(words(&format!("SET k{number} v")), "+OK\r\n"));
    assert!(by_core(&server, "items").iter().all(|items| *items > 0));
    one.ask(words("GET k1"), "$-1\r\n");
    plain.ask(words("DBSIZE"), ":100\r\n");
    one.ask(words("DBSIZE"), ":100\r\n");
    one.ask(words("RENAME {tag5}:5 other"), "+OK\r\n");
    one.ask(words("KEYS other"), "*1\r\n$5\r\nother\r\n");
    one.ask(
        words("SWAPDB 1 2"),
        "-ERR SWAPDB exchanges databases that are alike: 1 was started with --database together, 2 with nothing\r\n",
    );
    one.ask(words("FLUSHDB"), "+OK\r\n");
    plain.ask(words("DBSIZE"), ":100\r\n");
}

/// Symptom, before: of two keys on another core, a client that waited for them was told at once that there is nothing. Cause: that core can
/// answer, not wait. Cure: whoever may wait for another core is served by the thread that can.
#[test]
fn workers_wait_for_jobs_of_several_queues_whichever_core_they_are_on() {
    let server = Node::start(&["--cores", "2", "--database", "1=together,keep"]);
    let mut workers: Vec<Client> = (0..8).map(|_| client(&server, 1)).collect();
    workers.iter_mut().for_each(|worker| worker.send(words("BLPOP urgent normal 20")));
    let mut boss = client(&server, 1);
    (1..=8).for_each(|job| {
        boss.send(words("MULTI") + &words("INCR jobs") + &words(&format!("RPUSH normal job{job}")) + &words("EXEC"));
        boss.expect(format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:{job}\r\n:1\r\n"));
        // Each job is taken before the next one comes, so that the queue is as long each time.
        let is_taken = within(Duration::from_secs(10), || {
            boss.send(words("EXISTS normal"));
            boss.line() == ":0"
        });
        assert!(is_taken, "nobody takes job {job}");
    });
    let mut jobs: Vec<String> = workers
        .iter_mut()
        .map(|worker| {
            worker.expect("*2\r\n$6\r\nnormal\r\n$4\r\n");
            worker.line()
        })
        .collect();
    jobs.sort_unstable();
    assert_eq!(jobs, (1..=8).map(|job| format!("job{job}")).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn what_is_kept_outlives_a_cache_that_fills_the_memory() {
    let server = Node::start(&["--cores", "2", "--memory_size", "16", "--database", "1=together,keep"]);
    let (mut queue, mut cache) = (client(&server, 1), server.connect());
    let value = "v".repeat(1000);
    let mut fill = |from: u32| {
        let page = "p".repeat(2000);
        (from..from + 15_000).for_each(|number| cache.ask(format!("set page:{number} 0 0 2000\r\n{page}\r\n"), "STORED\r\n"));
    };
    (0..1000).for_each(|number| queue.ask(words(&format!("SET job:{number} {value}")), "+OK\r\n"));
    fill(0);
    assert!(by_core(&server, "evictions").iter().sum::<u64>() > 1000);
    // Up to its bound, which is far above the share of a core; lists count as well.
    let mut pushed = 0;
    let refused = loop {
        queue.send(words(&format!("RPUSH list:{} {value}", pushed % 12)));
        match queue.line() {
            line if line.starts_with(':') => pushed += 1,
            line => break line,
        }
        assert!(pushed < 20_000, "nothing is refused");
    };
    assert_eq!(refused, "-OOM command not allowed when used memory > 'maxmemory'.");
    let kept_bytes = by_core(&server, "kept_bytes").iter().sum::<u64>();
    assert!(kept_bytes > 10 << 20 && kept_bytes < 13 << 20, "{kept_bytes} B are kept");
    fill(20_000);
    (0..1000).for_each(|number| queue.ask(words(&format!("STRLEN job:{number}")), ":1000\r\n"));
    let lengths = (0..12).map(|list| {
        queue.send(words(&format!("LLEN list:{list}")));
        queue.line()[1..].parse::<u32>().unwrap()
    });
    assert_eq!(lengths.sum::<u32>(), pushed);
    queue.ask(words("CONFIG GET maxmemory-policy"), "*2\r\n$16\r\nmaxmemory-policy\r\n$10\r\nnoeviction\r\n");
    client(&server, 0).ask(words("CONFIG GET maxmemory-policy"), "*2\r\n$16\r\nmaxmemory-policy\r\n$11\r\nallkeys-lfu\r\n");
    // Deleting keys frees memory.
    queue.ask(words("DEL list:0 list:1"), ":2\r\n");
    queue.ask(words("RPUSH list:0 more"), ":1\r\n");
}
