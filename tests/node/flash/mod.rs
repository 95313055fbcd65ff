//! Commands on values that lie on flash, on one core and on several.
//!
//! Lives here: stories of clients, and the flash file of a test. Not here: faults of the disk (`full`), the transcripts and the comparison with Redis on cold
//! values (`transcripts`, `redis::differential`), the engine's model (`tests/core`).

mod full;
mod ring;

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU32, Ordering};

use support::node::{self, Node};
use support::ports::free_port;

/// The environment variable with which a test build spills all values before each command.
pub const SPILL_AT_ONCE: &str = "PBCACHE_SPILL_AT_ONCE";

/// The path of a flash file, which is removed when this is dropped.
pub struct FlashFile(String);

impl FlashFile {
    pub fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        Self(format!("{}/{}-{}.flash", env!("CARGO_TARGET_TMPDIR"), std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)))
    }

    /// The value of `--flash`, enough for four cores.
    pub fn option(&self) -> String {
        format!("{}:{SIZE_MB}m", self.0)
    }

    /// Starts a node that spills all values to this file before each command.
    pub fn start_cold(&self, options: &[&str]) -> Node {
        let port = free_port();
        let mut command = node::command(port, options);
        command.args(["--flash", &self.option()]).env(SPILL_AT_ONCE, "1");
        Node::spawn(command, port)
    }

    /// Overwrites all values with zeros.
    fn rot(&self) {
        let (file, zeros) = (File::options().write(true).open(&self.0).unwrap(), vec![0; 1 << 20]);
        (0..SIZE_MB).for_each(|mb| file.write_all_at(&zeros, mb << 20).unwrap());
        file.sync_data().unwrap();
    }
}

impl Drop for FlashFile {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.0);
    }
}

const SIZE_MB: u64 = 96;

/// A command for each number, as one pipeline.
fn pipeline(numbers: std::ops::Range<usize>, command: impl Fn(usize) -> String) -> String {
    numbers.map(command).collect::<Vec<_>>().join("; ")
}

#[test]
#[ignore = "slow"]
fn more_values_than_fit_in_memory_are_all_kept() {
    let value = |number: usize| format!("{number:08}").repeat(512);
    for io in ["auto", "epoll"] {
        let file = FlashFile::new();
        let node = Node::start(&["--cores", "2", "-m", "16", "-M", "--io", io, "--flash", &file.option()]);
        let mut client = node.redis();
        let batches = || (0..120).map(|batch| batch * 50..batch * 50 + 50);
        for numbers in batches() {
            assert_eq!(client.ask(&pipeline(numbers, |n| format!("SET k{n} {}", value(n)))), ["OK"; 50].join("; "), "{io}");
        }
        for numbers in batches() {
            assert!(client.ask(&pipeline(numbers.clone(), |n| format!("GET k{n}"))) == pipeline(numbers, value), "{io}");
        }
    }
}

/// Requests that wait for the disk are set aside. Each client must still see its own writes, and no write may be lost.
#[test]
fn pipelines_and_transactions_on_cold_values_keep_their_order() {
    for cores in ["1", "4"] {
        let file = FlashFile::new();
        let node = file.start_cold(&["--cores", cores]);
        let run = |own: usize| {
            let mut client = node.redis();
            for round in 1..=3 {
                let commands = pipeline(0..20, |n| format!("HINCRBY h{n} f{own} 1; HGET h{n} f{own}"));
                assert_eq!(client.ask(&commands), pipeline(0..40, |_| round.to_string()));
                for watch in ["PING", "WATCH nothing"] {
                    let answer = client.ask(&format!("{watch}; MULTI; INCR a; INCR b; INCR c; INCR d; EXEC"));
                    let counts: Vec<&str> = answer.rsplit("; ").next().unwrap().split(' ').collect();
                    assert_eq!(counts, [counts[0]; 4], "{answer}");
                }
            }
        };
        std::thread::scope(|scope| (0..4).for_each(|own| _ = scope.spawn(move || run(own))));
        assert_eq!(node.redis().ask("MGET a b c d"), "24 24 24 24");
    }
}

/// The transaction thread took a kept value that could not be read for an absent key, so a write replaced it.
#[test]
fn an_unreadable_kept_value_is_an_error_and_never_an_absent_key() {
    for cores in ["1", "4"] {
        let file = FlashFile::new();
        let node = file.start_cold(&["--cores", cores, "--database", "0=keep"]);
        let mut client = node.redis();
        client.ask(&pipeline(0..8, |n| format!("SET k{n} value")));
        // A command on each core spills that core's values.
        client.ask(&pipeline(0..8, |n| format!("EXPIRE k{n} 1000; PERSIST k{n}")));
        file.rot();
        let mut refusals: Vec<String> =
            ["GET k0", "APPEND k1 x", "RENAME k2 k3", "MOVE k4 1", "DUMP k5", "RPUSH l 6; SORT l GET k*"]
                .iter()
                .map(|commands| client.ask(commands))
                .collect();
        refusals.push(client.ask("WATCH k0; MULTI; APPEND k6 x; APPEND k7 x; EXEC"));
        refusals.push(client.call(&["EVAL", "redis.pcall('GET', 'k6') return redis.call('APPEND', 'k6', 'x')", "0"]));
        for refusal in refusals {
            assert!(refusal.contains("cannot be read from the --flash file"), "{cores} cores: {refusal}");
        }
        // Symptom: these clients got Redis' line, which is no reply of memcached, and the status 500.
        for (request, start) in
            [("get k0\r\n", "SERVER_ERROR "), ("GET /k0 HTTP/1.1\r\nHost: localhost\r\n\r\n", "HTTP/1.1 503 ")]
        {
            let mut client = node.connect();
            client.send(request);
            let line = client.line();
            assert!(line.starts_with(start), "{cores} cores: {line}");
        }
        // These commands need no bytes, so they succeed only if they read nothing.
        assert_eq!(client.ask(&pipeline(0..8, |n| format!("STRLEN k{n}"))), ["5"; 8].join("; "));
        assert_eq!(client.ask("EXISTS k0; TTL k0; TYPE k0; EXPIRE k0 100; DEL k1; SET k2 new"), "1; -1; string; 1; 1; OK");
        assert!(client.ask("MEMORY USAGE k5; OBJECT FREQ k5").split("; ").all(|number| number.parse::<u32>().is_ok()));
        node.connect().ask("mg k5 s\r\n", "HD s5\r\n");
        assert!(client.ask("WATCH k0; MULTI; SET k6 new; DEL k7; EXEC; GET k6").ends_with("OK 1; new"));
    }
}

/// Symptom: 1,500 EXPIREs in a transaction took 194 MB on a node of 32 MB. Cause: the transaction thread copied each value.
#[test]
fn a_transaction_changes_expiries_without_reading_the_values() {
    let file = FlashFile::new();
    let node = file.start_cold(&["--cores", "4", "--database", "0=keep"]);
    let mut client = node.redis();
    client.ask(&pipeline(0..40, |n| format!("SET k{n} value{n} EXAT 4000000000")));
    client.ask(&pipeline(0..40, |n| format!("EXISTS k{n}")));
    let reads = || node.connect().stat("flash", "reads");
    let (before, expires) = (reads(), pipeline(4..40, |n| format!("PEXPIREAT k{n} {}", 4_000_000_001_000 + n)));
    let others = "PERSIST k0; EXPIRE k1 -1; PERSIST k2; SET k2 new KEEPTTL; SET k3 new; EXPIREAT k3 4000000003";
    let answer = client.ask(&format!("WATCH nothing; MULTI; {expires}; {others}; EXEC"));
    assert!(answer.ends_with(&format!("; {}1 1 1 OK OK 1", "1 ".repeat(36))), "{answer}");
    assert_eq!(reads(), before);
    let show = |n| format!("GET k{n}; PEXPIRETIME k{n}");
    assert_eq!(client.ask(&pipeline(0..4, show)), "value0; -1; nil; -2; new; -1; new; 4000000003000");
    assert_eq!(client.ask(&pipeline(4..40, show)), pipeline(4..40, |n| format!("value{n}; {}", 4_000_000_001_000 + n)));
}
