//! MSETs of several clients on the same keys of a ring.
//!
//! Lives here: their order. Not here: their answers (`transcripts`), MSET on a lone node (`node/one_server`).

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use support::mock_upstream::MockUpstream;
use support::redis::Redis;
use support::ring::Ring;
use support::wait::until;

fn settled_ring(copies: &str) -> Ring {
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", copies]);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    ring
}

fn mset<'k>(keys: impl Iterator<Item = &'k String>, value: &str) -> String {
    keys.fold("MSET".into(), |command, key| format!("{command} {key} {value}"))
}

/// Four clients send MSETs of so many keys at once, each in another order.
pub fn race(ring: &Ring, count: usize, rounds_count: usize) {
    let mut writers = [0, 1, 2, 0].map(|node| Redis::connect(&ring.id(node)));
    let mut reader = Redis::connect(&ring.id(1));
    let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
    for round in 0..rounds_count {
        let orders = |index: usize| keys.iter().cycle().skip(index * count / 4).take(count);
        let commands = [0, 1, 2, 3].map(|index| mset(orders(index), &format!("{round}.{index}")));
        writers.iter_mut().zip(&commands).for_each(|(writer, command)| writer.send(command));
        writers.iter_mut().for_each(|writer| assert_eq!(writer.answer(), "OK"));
        let values = reader.ask(&format!("MGET {}", keys.join(" ")));
        let first = values.split(' ').next().unwrap();
        assert!(first.starts_with(&format!("{round}.")), "round {round} has left {values}");
        assert!(values.split(' ').all(|value| value == first), "{values}");
    }
}

/// Symptom: two MSETs at once left a mixture for good. Cause: each key took the set that came last. Cure: all keys go by the MSETs' ranks.
#[test]
#[ignore = "slow"]
fn of_msets_at_once_one_wins_as_a_whole() {
    for copies in ["1", "2"] {
        println!("{copies} copies");
        let ring = settled_ring(copies);
        // The last size needs more reply slots than a pipeline gets.
        [(2, 150), (16, 150), (600, 5)].into_iter().for_each(|(count, rounds_count)| race(&ring, count, rounds_count));
    }
}

#[test]
#[ignore = "slow"]
fn an_upstream_of_other_keys_leaves_msets_whole() {
    let source = MockUpstream::start();
    let ring = Ring::start(3, &["--cores", "2", "--upstream", &source.option("u:")]);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    race(&ring, 16, 150);
    let mut client = Redis::connect(&ring.id(0));
    assert_eq!(client.ask("MSET a 1 u:a 2 b 3 c 4 u:b 5; MGET a u:a b c u:b"), "OK; 1 2 3 4 5");
}

/// Another client's MSET may overwrite one of these, but no value of this connection may come back.
#[test]
#[ignore = "slow"]
fn an_mset_keeps_its_place_among_the_commands_of_its_connection() {
    let ring = settled_ring("2");
    let [mut client, mut rival] = [0, 1].map(|node| Redis::connect(&ring.id(node)));
    for round in 0..200 {
        let (a, b) = (format!("a{}", round % 7), format!("b{}", round % 5));
        rival.send(&vec![format!("MSET {b} rival {a} rival"); 4].join("; "));
        let commands =
            format!("SET {a} 0; MSET {a} 1 {b} 1; GET {a}; MSET {a} 2 {b} 3 {a} 3; MGET {a} {b}; SET {b} 4; GET {b}");
        let answers = client.ask(&commands);
        let is_right = |(got, own): (&str, &str)| got == own || got == "rival";
        assert!(answers.replace(';', "").split(' ').zip("OK OK 1 OK 3 3 OK 4".split(' ')).all(is_right), "{answers}");
        (0..4).for_each(|_| assert_eq!(rival.answer(), "OK"));
        assert_eq!(client.ask(&commands), "OK; OK; 1; OK; 3 3; OK; 4");
    }
}

#[test]
#[ignore = "slow"]
fn an_mset_may_be_of_any_length_and_unanswered() {
    let ring = settled_ring("2");
    let mut client = Redis::connect(&ring.id(0));
    let keys: Vec<String> = (0..10_000).map(|number| format!("k{number}")).collect();
    assert_eq!(client.ask(&format!("{}; EXISTS {}", mset(keys.iter(), "v"), keys.join(" "))), "OK; 10000");
    let long = "x".repeat(900_000);
    assert_eq!(client.ask(&format!("{}; STRLEN k0; STRLEN k7", mset(keys[..8].iter(), &long))), "OK; 900000; 900000");
    client.send("CLIENT REPLY SKIP; MSET a 1 b 2 a 3; MGET a b");
    assert_eq!(client.answer(), "3 2");
}

#[test]
fn a_client_that_stalls_within_an_mset_holds_up_nobody() {
    let ring = settled_ring("2");
    let (mut stalled, mut other) = (TcpStream::connect(ring.id(0)).unwrap(), Redis::connect(&ring.id(0)));
    stalled.write_all(b"*5\r\n$4\r\nMSET\r\n$1\r\na\r\n$4\r\nslow\r\n").unwrap();
    assert_eq!(other.ask("MSET b 1 c 1; GET c"), "OK; 1");
    until(|| other.ask("GET a") == "slow");
    assert_eq!(other.ask("MSET a 2 b 2; MGET a b"), "OK; 2 2");
    stalled.write_all(b"$1\r\nb\r\n$4\r\nslow\r\n").unwrap();
    let mut answer = [0; 5];
    stalled.read_exact(&mut answer).unwrap();
    assert_eq!((&answer, other.ask("MGET a b").as_str()), (b"+OK\r\n", "2 slow"));
}

/// Its first keys must not be written either when they have waited long, over what others have written since.
#[test]
fn a_client_that_ends_within_an_mset_writes_no_key() {
    let ring = settled_ring("2");
    let (mut cut, mut other) = (TcpStream::connect(ring.id(0)).unwrap(), Redis::connect(&ring.id(1)));
    cut.write_all(b"*7\r\n$4\r\nMSET\r\n$1\r\na\r\n$3\r\ncut\r\n$1\r\nb\r\n$3\r\ncut\r\n").unwrap();
    cut.shutdown(Shutdown::Write).unwrap();
    assert_eq!(other.ask("SET a later"), "OK");
    assert_eq!(cut.read(&mut [0; 8]).unwrap(), 0);
    assert_eq!(other.ask("MGET a b"), "later nil");
}

#[test]
fn msets_go_on_when_a_node_dies() {
    let ring = settled_ring("2");
    let mut client = Redis::connect(&ring.id(0));
    let keys: Vec<String> = (0..30).map(|number| format!("k{number}")).collect();
    assert_eq!(client.ask(&mset(keys.iter(), "before")), "OK");
    ring.kill(2);
    assert_eq!(client.ask(&mset(keys.iter(), "after")), "OK");
    assert_eq!(Redis::connect(&ring.id(1)).ask(&format!("MGET {}", keys.join(" "))), ["after"; 30].join(" "));
}
