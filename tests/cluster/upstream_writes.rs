//! `write=through` and `write=behind` in rings of real nodes, in front of a mock web service.
//!
//! Lives here: commands across nodes, kills, a join and a leave. Not here: faults by the thousand (`simulation::saved`).

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use support::mock_upstream::MockUpstream;
use support::ring::{Client, Ring, value_of};
use support::wait::until;

const KEYS_COUNT: usize = 60;

/// Repeats a request that an overloaded ring has failed, and returns the first line of the answer.
fn insist(ring: &Ring, node: usize, request: &str) -> String {
    let mut line = String::new();
    until(|| {
        line = ring.connect(node).line(request);
        !["went away", "could be reached", "did not confirm", "TRYAGAIN"].iter().any(|trouble| line.contains(trouble))
    });
    line
}

/// Writes keys, and deletes as many that only the source has.
fn write_all(ring: &Ring, node: usize, source: &MockUpstream, round: &str) {
    for number in 0..KEYS_COUNT {
        let (key, old) = (format!("u:{round}{number}"), format!("u:old{round}{number}"));
        source.put(&old, "not cached");
        assert_eq!(insist(ring, node, &format!("set {key} 0 0 {}\r\n{}\r\n", value_of(&key).len(), value_of(&key))), "STORED");
        // A source that does not answer leaves the key unknown.
        assert!(["DELETED", "NOT_FOUND"].contains(&insist(ring, node, &format!("delete {old}\r\n")).as_str()));
    }
}

fn has_all(source: &MockUpstream, round: &str) -> bool {
    (0..KEYS_COUNT).all(|number| {
        let key = format!("u:{round}{number}");
        source.value(&key) == Some(value_of(&key)) && source.value(&format!("u:old{round}{number}")).is_none()
    })
}

fn pending(mut client: Client) -> String {
    client.stat("upstream", "0:write_pending")
}

#[test]
#[ignore = "slow"]
fn writes_through_are_in_the_source_whichever_node_takes_them() {
    for redundancy in ["1", "2"] {
        let source = MockUpstream::start();
        let rule = source.option("u:/timeout_ms=4000/write=through");
        let ring = Ring::start(3, &["--cores", "2", "--redundancy", redundancy, "--upstream", &rule]);
        write_all(&ring, 0, &source, "a");
        assert!(has_all(&source, "a"));
        for number in 0..6 {
            let [from, to, old, tagged] = ["from", "to", "old", "{tag}"].map(|name| format!("u:{name}{number}"));
            [&old, &tagged].iter().for_each(|key| source.put(key, "not cached"));
            let say = |command: String| insist(&ring, number % 3, &resp(&command));
            assert_eq!(say(format!("MSET {from} 1 {to} 2")), "+OK");
            say(format!("RENAME {from} {to}"));
            say(format!("DEL {old} {from}"));
            say(format!("EVAL redis.call('del',KEYS[2]);return(redis.call('set',KEYS[1],3)) 2 u:{{tag}} {tagged}"));
            let values = [&from, &to, &old, &tagged, "u:{tag}"].map(|key| source.value(key));
            assert_eq!(values, [None, Some("1".into()), None, None, Some("3".into())]);
            source.put(&old, "not cached");
            say(format!("EVAL return(redis.call('del',KEYS[1],KEYS[2])) 2 {from} {old}"));
            assert_eq!(source.value(&old), None);
            say(format!("RPUSH list{number} x"));
            assert!(say(format!("RENAME list{number} {to}")).starts_with("-UPSTREAM takes the writes"));
            assert_eq!(say(format!("EXISTS list{number}")), ":1");
        }
        source.fail_key("u:a1", Some(400));
        assert!(insist(&ring, 1, "set u:a1 0 0 3\r\nbad\r\n").starts_with("SERVER_ERROR UPSTREAM refused"));
        source.fail_key("u:a1", None);
        until(|| ring.connect(2).line(&resp("STRLEN u:a1")) == format!(":{}", value_of("u:a1").len()));
        until(|| (0..3).all(|node| pending(ring.connect(node)) == "0"));
        // With a second database, FLUSHDB deletes key by key.
        let mut client = ring.connect(0);
        assert_eq!([client.line(&resp("SELECT 1")), client.line(&resp("SET other 1"))], ["+OK"; 2]);
        until(|| ring.connect(0).line(&resp("FLUSHDB")) == "+OK");
        assert!(has_all(&source, "a"));
    }
}

#[test]
fn transactions_scripts_and_commands_on_several_keys_build_on_the_source() {
    let source = MockUpstream::start();
    let rule = source.option("u:/timeout_ms=4000/write=through");
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", "2", "--upstream", &rule]);
    (0..3).for_each(|node| until(|| ring.connect(node).settled(1) == "yes"));
    support::mock_upstream::unknown::check(&source, &mut |commands| {
        let mut client = ring.connect(0);
        client.send((commands.iter().map(|command| resp(command)).collect::<String>() + &resp("ECHO end")).as_bytes());
        std::iter::repeat_with(|| client.read_line()).take_while(|line| line != "end").collect::<Vec<_>>().join(" ")
    });
}

fn resp(command: &str) -> String {
    let words = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", command.split(' ').count(), words.collect::<String>())
}

#[test]
#[ignore = "slow"]
fn writes_behind_outlive_a_join_a_leave_and_a_kill() {
    let source = MockUpstream::start();
    // Each failure of the source would else lengthen its pause, up to 30 s.
    source.close_gate();
    let rule = source.option("u:/threads=1/timeout_ms=20/call_ms=600000/write=behind");
    let mut ring = Ring::found(&["--cores", "1", "--redundancy", "2", "--upstream", &rule]);
    ring.join(0, &[]);
    ring.settle(&[0, 1]);
    write_all(&ring, 0, &source, "a");
    for node in 2..4 {
        ring.join(0, &["--cores", "2"]);
        ring.settle(&[0, 1, node]);
    }
    write_all(&ring, 2, &source, "b");
    assert_eq!(ring.operate(1, &["leave", &ring.id(0), "--force"]).1, 0);
    until(|| ring.member(1, 0)["state"] == "left");
    ring.kill(0);
    ring.settle(&[1, 2, 3]);
    ring.kill(1);
    assert!(!has_all(&source, "a"));
    source.open_gate();
    until(|| has_all(&source, "a") && has_all(&source, "b"));
    until(|| (2..4).all(|node| pending(ring.connect(node)) == "0"));
}

/// Symptom: the source kept an old value, the ring a new one. Cause: the calls of a node that stood still took effect after those of its
/// stand-in. Cure: a lease for queued changes, and the keys of open batches are saved again.
#[test]
fn the_writes_of_a_node_that_stood_still_do_not_replace_newer_ones() {
    let (source, gate) = (MockUpstream::start(), Arc::new(Mutex::new(())));
    let closed = gate.lock().unwrap();
    let held = gate.clone();
    source.script(move |call, _| {
        if call.body == b"old" {
            drop(held.lock());
        }
        Ok(false)
    });
    let rule = source.option("u:/threads=2/call_ms=600000/write=behind");
    let ring = Ring::start(2, &["--cores", "1", "--redundancy", "2", "--upstream", &rule]);
    (0..2).for_each(|node| until(|| ring.connect(node).settled(1) == "yes"));
    let is_at_second = |key: &String| {
        let mut client = ring.connect(0);
        client.send((resp(&format!("JOB HOME {key}")) + &resp("ECHO end")).as_bytes());
        std::iter::repeat_with(|| client.read_line()).take_while(|line| line != "end").any(|line| line == ring.id(1))
    };
    // One call runs, and the other waits for the thread.
    let keys: Vec<String> = (0..1000).map(|number| format!("u:{number}")).filter(is_at_second).take(2).collect();
    let set_all = |value| keys.iter().for_each(|key| assert_eq!(insist(&ring, 0, &resp(&format!("SET {key} {value}"))), "+OK"));
    let has_new = || keys.iter().all(|key| source.value(key).as_deref() == Some("new"));
    set_all("old");
    source.await_count("PUT", &keys[0], 1);
    ring.signal(1, libc::SIGSTOP);
    set_all("new");
    // An overloaded first node may have stood in sooner, and be held too.
    let start = Instant::now();
    until(|| has_new() || start.elapsed() > Duration::from_secs(20));
    drop(closed);
    until(|| !has_new() || start.elapsed() > Duration::from_secs(20));
    ring.signal(1, libc::SIGCONT);
    until(|| has_new() && (0..2).all(|node| pending(ring.connect(node)) == "0"));
}
