//! CLIENT TRACKING with several cores: a client that keeps what it reads is not left with something old.
//!
//! Lives here: the law, under writers of two protocols. Not here: what is said to a client (`data/transcripts/resp/connection`).

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use support::node::Node;
use support::random::Random;

/// A client that keeps what it has read, until it is told that it has changed.
struct Keeper {
    stream: BufReader<TcpStream>,
    kept: HashMap<String, Option<String>>,
    told: usize,
}

impl Keeper {
    fn new(server: &Node) -> Self {
        let stream = server.connect().stream;
        let mut keeper = Self { stream: BufReader::new(stream), kept: HashMap::new(), told: 0 };
        keeper.send("*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n");
        while keeper.line() != "*0" {}
        keeper.send("CLIENT TRACKING ON\r\n");
        assert_eq!(keeper.line(), "+OK");
        keeper
    }

    fn send(&mut self, line: &str) {
        self.stream.get_mut().write_all(line.as_bytes()).unwrap();
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        line.trim_end().to_string()
    }

    fn text(&mut self, head: &str) -> Option<String> {
        let length: usize = head.strip_prefix('$')?.parse().unwrap();
        let mut text = vec![0; length + 2];
        self.stream.read_exact(&mut text).unwrap();
        Some(String::from_utf8(text[..length].to_vec()).unwrap())
    }

    /// The next answer; what comes before it unasked is heeded.
    fn answer(&mut self) -> Option<String> {
        loop {
            let head = self.line();
            if head != ">2" {
                return if head.starts_with('+') { Some(head) } else { self.text(&head) };
            }
            let (word, count) = (self.line(), (self.line(), self.line()));
            assert_eq!((word.as_str(), count.0.as_str(), count.1.as_str()), ("$10", "invalidate", "*1"));
            let head = self.line();
            let key = self.text(&head).unwrap();
            assert!(self.kept.remove(&key).is_some(), "told twice of {key}");
            self.told += 1;
        }
    }

    /// Heeds what has come so far.
    fn listen(&mut self) {
        self.send("PING\r\n");
        assert_eq!(self.answer(), Some("+PONG".into()));
    }

    fn read(&mut self, key: &str) {
        if !self.kept.contains_key(key) {
            self.send(&format!("GET {key}\r\n"));
            let value = self.answer();
            self.kept.insert(key.into(), value);
        }
    }
}

#[test]
fn who_keeps_what_it_reads_has_nothing_old_once_writers_are_silent() {
    for cores in ["1", "4"] {
        let server = Node::start(&["--cores", cores]);
        let (mut keeper, has_heard_enough) = (Keeper::new(&server), AtomicBool::new(false));
        std::thread::scope(|scope| {
            let writers: Vec<_> = (0..3u64)
                .map(|number| {
                    scope.spawn({
                        let (server, has_heard_enough) = (&server, &has_heard_enough);
                        move || write(server, number, has_heard_enough)
                    })
                })
                .collect();
            let mut random = Random(9);
            while !writers.iter().all(|writer| writer.is_finished()) {
                keeper.read(&key(&mut random));
                keeper.listen();
                has_heard_enough.store(keeper.told > 100, Relaxed);
            }
        });
        // Messages in flight arrive within this time.
        std::thread::sleep(Duration::from_millis(200));
        keeper.listen();
        assert!(keeper.told > 100, "{cores} cores: told {} times", keeper.told);
        let mut other = server.connect();
        for (key, value) in std::mem::take(&mut keeper.kept) {
            let value = value.map_or("$-1\r\n".to_string(), |value| format!("${}\r\n{value}\r\n", value.len()));
            other.ask(format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len()), value);
        }
    }
}

fn key(random: &mut Random) -> String {
    format!("k{}", random.below(20))
}

/// Writes for a while, in one of two protocols. On a busy machine, it goes on until the reader has had its turns.
fn write(server: &Node, number: u64, has_heard_enough: &AtomicBool) {
    let mut client = server.connect();
    let mut random = Random(number + 1);
    for round in (0..60_000).take_while(|round| *round < 3000 || !has_heard_enough.load(Relaxed)) {
        let (key, value) = (key(&mut random), format!("{number}.{round:04x}"));
        match (number, random.below(4)) {
            (0, _) => client.ask(format!("set {key} 0 0 6\r\n{value}\r\n"), "STORED\r\n"),
            (_, 0) => {
                client.send(format!("*2\r\n$3\r\nDEL\r\n${}\r\n{key}\r\n", key.len()));
                client.line();
            }
            _ => client.ask(format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n$6\r\n{value}\r\n", key.len()), "+OK\r\n"),
        }
    }
}
