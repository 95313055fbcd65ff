//! Requests for which a leader lends its engine to another thread.
//!
//! Lives here: long scripts in a `together` database, and transactions of many scripts. Not here: the short limit of other databases
//! (`support::stories::ordered`).

use std::time::Duration;

use support::redis::Redis;
use support::ring::Ring;
use support::wait::until;

use super::{keys_of_all_groups, listed};

/// Counts, and then runs for some seconds.
const SLOW: &str = "local count, ending = redis.call('incr', KEYS[1]), os.clock() + ARGV[1] \
    while os.clock() < ending do end return count";
/// Longer than a follower waits for its leader.
const SILENCE_S: &str = "1.3";
/// After this time, a slow script runs on the other thread.
const TRIAL: Duration = Duration::from_millis(400);

/// The Raft group of database 3, in a ring of three.
struct Queue {
    ring: Ring,
    group: usize,
    leader: usize,
}

impl Queue {
    fn start() -> Self {
        let ring = listed(3, &["--database", "3=together,ordered"]);
        ring.settle(&[0, 1, 2]);
        assert_eq!(connect(&ring, 0).ask("INCR n"), "1");
        let mut found = None;
        until(|| {
            let table = ring.json(0, &["ordered"])["table"].take();
            found = table.as_array().unwrap().iter().find(|group| group["items"] == 1 && group["state"] == "settled").cloned();
            found.is_some()
        });
        let found = found.unwrap();
        let leader = (0..3).find(|&node| found["leader"] == ring.id(node)).unwrap();
        Self { ring, group: found["group"].as_u64().unwrap() as usize, leader }
    }

    fn follower(&self, number: usize) -> usize {
        (self.leader + 1 + number) % 3
    }

    /// A follower's client that waits for `SLOW` between two counts.
    fn slow_client(&self, seconds: &str) -> Redis {
        let mut client = connect(&self.ring, self.follower(0));
        client.send("INCR n");
        client.send_words(&["EVAL", SLOW, "1", "n", seconds]);
        client.send("INCR n");
        assert_eq!(client.answer(), "2");
        client
    }

    fn term(&self) -> serde_json::Value {
        self.ring.json(self.follower(0), &["ordered"])["table"][self.group]["term"].take()
    }

    fn expect_on_all_replicas(&self, count: &str) {
        for mut client in (0..3).map(|node| connect(&self.ring, node)) {
            until(|| client.ask("READONLY; GET n") == format!("OK; {count}"));
        }
    }
}

fn connect(ring: &Ring, node: usize) -> Redis {
    let mut client = Redis::connect(&ring.id(node));
    assert_eq!(client.ask("SELECT 3"), "OK");
    client
}

/// Symptom: BullMQ could not clean 10,000 jobs. Cause: a script had 100 ms, because its thread also sends the heartbeats. Cure: it runs
/// again on another thread.
#[test]
#[ignore = "slow"]
fn a_long_script_takes_effect_once_and_holds_up_no_other_group() {
    let queue = Queue::start();
    let (term, mut client, mut other) =
        (queue.term(), queue.slow_client(SILENCE_S), Redis::connect(&queue.ring.id(queue.leader)));
    std::thread::sleep(TRIAL);
    let mut keys = keys_of_all_groups("other");
    keys.remove(queue.group);
    let counts = other.ask(&keys.iter().fold("SELECT 2".into(), |line: String, key| format!("{line}; INCR {key}")));
    assert_eq!(counts, format!("OK{}", "; 1".repeat(keys.len())));
    assert_eq!([client.answer(), client.answer()], ["3", "4"]);
    assert_eq!(queue.term(), term);
    queue.expect_on_all_replicas("4");
}

#[test]
#[ignore = "slow"]
fn a_long_script_whose_leader_is_deposed_takes_effect_only_at_the_next() {
    let queue = Queue::start();
    let mut client = queue.slow_client(SILENCE_S);
    std::thread::sleep(TRIAL);
    queue.ring.signal(queue.leader, libc::SIGSTOP);
    assert_eq!([client.answer(), client.answer()], ["3", "4"]);
    queue.ring.signal(queue.leader, libc::SIGCONT);
    queue.expect_on_all_replicas("4");
    assert_eq!(connect(&queue.ring, queue.leader).ask("INCR n"), "5");
    queue.expect_on_all_replicas("5");
}

#[test]
#[ignore = "slow"]
fn an_endless_script_leaves_nothing_after_its_longer_limit() {
    let queue = Queue::start();
    let mut client = queue.slow_client("1000");
    // On a busy machine, the request's own timeout may come first.
    let error = client.answer();
    assert!(error.starts_with("ERR Script ran longer than the 3000 ms") || error.contains("may have been executed"), "{error}");
    let later = client.answer();
    let mut count = String::new();
    until(|| {
        count = client.ask("GET n");
        count.parse::<u32>().is_ok()
    });
    assert!(count == "3" || (count == "2" && later.starts_with("ERR ")), "{count} after {later}");
    queue.expect_on_all_replicas(&count);
}

#[test]
#[ignore = "slow"]
fn a_transaction_of_many_scripts_keeps_its_place_and_wakes_its_waiters() {
    let (queue, counts_count) = (Queue::start(), 2000);
    let mut client = connect(&queue.ring, queue.follower(0));
    let mut worker = Redis::waiting(&queue.ring.id(queue.follower(1)), "SELECT 3; BLPOP jobs 0");
    let sha = client.call(&["SCRIPT", "LOAD", "return redis.call('incr', KEYS[1])"]);
    let scripts = format!("EVALSHA {sha} 1 n; ").repeat(counts_count);
    let answers = client.ask(&format!("INCR n; MULTI; {scripts}RPUSH jobs a; EXEC; INCR n"));
    let counts: Vec<String> = (3..3 + counts_count).map(|count| count.to_string()).collect();
    let last = (3 + counts_count).to_string();
    assert!(answers.ends_with(&format!("QUEUED; {} 1; {last}", counts.join(" "))));
    assert_eq!([worker.answer(), worker.answer()], ["OK", "jobs a"]);
    queue.expect_on_all_replicas(&last);
}
