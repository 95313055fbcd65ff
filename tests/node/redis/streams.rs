//! Streams on a lone node: clients that wait, long answers, kills and restarts.
//!
//! Lives here: what needs a running node. Not here: the stories of waiting (`support::stories::streams`), single answers (`transcripts`).

use support::node::Node;
use support::redis::Redis;
use support::stories::streams;
use support::wait::until;

use crate::disk::folder::{Run, Site};

#[test]
#[ignore = "slow"]
fn readers_wait_on_one_core_and_across_cores() {
    for cores in ["1", "3"] {
        let server = Node::start(&["--cores", cores]);
        let node = server.address().to_string();
        streams::tell(&node, &node);
    }
}

#[test]
fn a_crowd_waits_for_one_stream() {
    let server = Node::start(&["--cores", "2", "--conn_limit", "4000"]);
    let node = server.address().to_string();
    let count = std::env::var("STREAM_WAITERS").map_or(150, |count| count.parse().unwrap());
    streams::a_crowd_waits(&node, &node, count);
}

#[test]
#[ignore = "slow"]
fn a_long_answer_shows_the_stream_of_its_moment() {
    let server = Node::start(&["--cores", "1", "--memory_size", "256"]);
    let [mut writer, mut reader] = [(); 2].map(|()| Redis::connect(&server.address().to_string()));
    let entry = |id: usize| format!("{id}-0 name{} {id:01000}", id % 3);
    for first in (1..=10_000).step_by(100) {
        writer.ask(&(first..first + 100).map(|id| format!("XADD s {}", entry(id))).collect::<Vec<_>>().join("; "));
    }
    assert_eq!(reader.ask("XREVRANGE s 9000 (8500-0"), (8501..=9000).rev().map(entry).collect::<Vec<_>>().join(" "));
    reader.send("MULTI; XRANGE s - +; SET asked 1; EXEC");
    until(|| writer.ask("EXISTS asked") == "1");
    assert_eq!(writer.ask("XTRIM s MAXLEN 0; XADD s 20000 other names"), "10000; 20000-0");
    let answer = (0..4).map(|_| reader.answer()).last().unwrap();
    assert!(answer == (1..=10_000).map(entry).collect::<Vec<_>>().join(" ") + " OK");
}

fn connect(run: &Run) -> Redis {
    Redis::connect(&run.server.address().to_string())
}

/// Adds entries to a small stream and to a large one, whose group reads them and leaves some pending.
fn work(client: &mut Redis, round: usize) {
    for id in 100 * round + 1..=100 * round + 100 {
        let done = client.ask(&format!(
            "XADD small MAXLEN 5 {id} n {id}; XADD large MAXLEN ~ 150 {id} n {id:0200}; \
             XREADGROUP GROUP g c{} STREAMS large >; XACK large g {}; XDEL large {}",
            id % 3,
            id / 2 * 2,
            id / 7 * 7
        ));
        assert!(!done.contains("ERR") && !done.contains("NOGROUP"), "{done}");
    }
}

fn state(client: &mut Redis) -> String {
    client.ask("XINFO STREAM small FULL COUNT 0; XINFO STREAM large FULL COUNT 0; XINFO STREAM empty")
}

#[test]
#[ignore = "slow"]
fn streams_outlive_kills_snapshots_and_warm_restarts() {
    for mode in ["log", "snapshot", "warm"] {
        let (site, mut before) = (Site::new(), None);
        let options = match mode {
            "log" => "--durability always".into(),
            "snapshot" => "--durability snapshot".into(),
            _ => format!("--memory_file {}", site.root.join("memory").display()),
        };
        for round in 0..3 {
            let run = site.start(&options);
            let mut client = connect(&run);
            match before.take() {
                Some(before) => assert_eq!(state(&mut client), before, "{mode}"),
                None => _ = client.ask("XGROUP CREATE large g 0 MKSTREAM; XADD empty MAXLEN 0 7 a b"),
            }
            work(&mut client, round);
            before = Some(state(&mut client));
            match mode {
                "snapshot" => assert_eq!(client.ask("SAVE"), "OK"),
                "warm" => assert_eq!((drop(client), run.stop()).1, Some(0)),
                _ => {}
            }
        }
    }
}

#[test]
fn the_log_takes_only_the_new_entry() {
    let site = Site::new();
    let run = site.start("--durability always");
    let mut client = connect(&run);
    (0..50).for_each(|_| _ = client.ask(&format!("XADD s * f {}", "needle".repeat(100))));
    let needles = || {
        let logs = site.paths("log", "").into_iter().map(|path| std::fs::read(path).unwrap());
        logs.map(|log| memchr::memmem::find_iter(&log, b"needle").count()).sum::<usize>()
    };
    let before = needles();
    (0..50).for_each(|_| _ = client.ask("XADD s MAXLEN 90 * f needle"));
    assert_eq!(needles() - before, 50);
}
