//! Long collections of Redis clients in a ring: they are as long as on a lone node, and outlive the node that has coordinated them.

use support::ring::{Client, Ring};

/// A command of a Redis client.
pub fn request(words: &[&str]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", words.len());
    words.iter().for_each(|word| request += &format!("${}\r\n{word}\r\n", word.len()));
    request.into_bytes()
}

/// Its answer; of an array all elements.
pub fn ask(client: &mut Client, words: &[&str]) -> Vec<String> {
    client.send(&request(words));
    answer(client, words)
}

/// The same of a command that was sent before.
pub fn answer(client: &mut Client, words: &[&str]) -> Vec<String> {
    let mut answer = Vec::new();
    let mut left = 1;
    while left > 0 {
        left -= 1;
        let line = client.read_line();
        match line.split_at(1) {
            ("*", count) => left += count.parse::<usize>().unwrap(),
            ("$", "-1") => answer.push("(nil)".into()),
            ("$", length) => {
                let length = length.parse::<usize>().unwrap();
                let mut bytes = client.read_bytes(length + 2);
                bytes.truncate(length);
                answer.push(String::from_utf8(bytes).unwrap());
            }
            (":" | "+", text) => answer.push(text.into()),
            _ => panic!("{:?}: {line}", &words[..words.len().min(2)]),
        }
    }
    answer
}

const FIELDS: usize = 20_000;

fn expect_all(ring: &Ring, node: usize, changed: &str) {
    let mut client = ring.connect(node);
    assert_eq!(ask(&mut client, &["HLEN", "large"]), [FIELDS.to_string()]);
    assert_eq!(ask(&mut client, &["HGET", "large", "field:7"]), [changed]);
    let all = ask(&mut client, &["HGETALL", "large"]);
    let bytes: usize = all.iter().map(String::len).sum();
    assert!(all.len() == 2 * FIELDS && bytes > 4_000_000, "{} words, {bytes} bytes", all.len());
}

#[test]
#[ignore = "slow"]
fn a_hash_of_several_megabytes_outlives_its_coordinator() {
    let mut ring = Ring::start(2, &["--redundancy", "2"]);
    let mut client = ring.connect(0);
    let value = "v".repeat(200);
    for first in (0..FIELDS).step_by(250) {
        let fields: Vec<String> = (first..first + 250).map(|field| format!("field:{field}")).collect();
        let mut words = vec!["HSET", "large"];
        fields.iter().for_each(|field| words.extend([field.as_str(), &value]));
        assert_eq!(ask(&mut client, &words), ["250"]);
    }
    (0..2).for_each(|node| expect_all(&ring, node, &value));
    // Whichever of them has coordinated it: each dies once.
    for (dead, alive) in [(0, 1), (1, 0)] {
        // On a busy machine, one may have been taken to be away.
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        ring.kill(dead);
        let (changed, mut client) = (format!("without {dead}"), ring.connect(alive));
        // A write may be in doubt while a node dies; a read is retried elsewhere, and detects the failure.
        assert_eq!(ask(&mut client, &["HLEN", "large"]), [FIELDS.to_string()]);
        assert_eq!(ask(&mut client, &["HSET", "large", "field:7", &changed]), ["0"]);
        expect_all(&ring, alive, &changed);
        ring.restart(dead);
        assert_eq!(ring.connect(alive).settled(30), "yes");
        expect_all(&ring, dead, &changed);
    }
}

/// A long string reaches its other owner as patches, also from a transaction.
#[test]
fn a_long_string_that_was_changed_in_small_steps_outlives_either_owner() {
    for dead in [0, 1] {
        let ring = Ring::start(2, &["--cores", "1", "--redundancy", "2"]);
        let (mut client, mut expected) = (ring.connect(0), "-".repeat(200_000));
        assert_eq!(ask(&mut client, &["SET", "text", &expected]), ["OK"]);
        for step in 0..20 {
            let at = step * 9_973;
            let (offset, tail) = (at.to_string(), step.to_string());
            let commands = [&["MULTI"][..], &["SETRANGE", "text", &offset, "x"], &["APPEND", "text", &tail], &["EXEC"]];
            commands[if step % 2 == 0 { 0..4 } else { 1..3 }].iter().for_each(|command| _ = ask(&mut client, command));
            expected.replace_range(at..=at, "x");
            expected += &tail;
        }
        ring.kill(dead);
        assert!(ask(&mut ring.connect(1 - dead), &["GET", "text"]) == [expected]);
    }
}
