//! Keys as only Redis clients have them, between nodes: copies, hints for a node that is away, and what one gets that comes.
//!
//! Lives here: the rings. Not here: what a key may be (`data/transcripts/resp/keys`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use support::redis::Redis;
use support::ring::{Client, Ring};
use support::stories::{long_keys, ordered};
use support::wait::until;

/// A database and a name in it.
type Name = (u8, String);

/// Names of the lengths at which some place writes them otherwise, and so many of the longest that a node cannot tell of them in one answer.
fn names() -> Vec<Name> {
    let lengths = [0, 1, 250, 251, 254, 255, 256, 2048, 2056, 20_000, 65_529, 65_535, 65_536].map(|length| "k".repeat(length));
    let more = (0..1500).map(|number| (0, format!("{number:0>2048}")));
    let more = more.chain((0..100).map(|number| (0, format!("{}{number:08}", "0".repeat(65_528)))));
    lengths.into_iter().flat_map(|name| [(0, name.clone()), (3, name)]).chain(more).collect()
}

fn value_of((database, name): &Name, round: u32) -> String {
    format!("{round} {database} {} {}", name.len(), name.trim_start_matches('0'))
}

/// The answer to a command: a line without its mark, or a text; `None` for a null.
fn ask(client: &mut Client, words: &[&str]) -> Option<String> {
    let mut request = format!("*{}\r\n", words.len());
    words.iter().for_each(|word| request.push_str(&format!("${}\r\n{word}\r\n", word.len())));
    client.send(request.as_bytes());
    text(client)
}

fn text(client: &mut Client) -> Option<String> {
    let line = client.read_line();
    let Some(length) = line.strip_prefix('$') else { return Some(line) };
    let length = length.parse().ok()?;
    let mut bytes = client.read_bytes(length + 2);
    bytes.truncate(length);
    String::from_utf8(bytes).ok()
}

/// Asks something of every key; a node that has just gone may make a few wait.
fn each(
    client: &mut Client,
    names: &[Name],
    mut words: impl FnMut(&Name) -> Vec<String>,
    expected: impl Fn(&Name) -> Option<String>,
) {
    let deadline = Instant::now() + Duration::from_secs(20);
    for name in names {
        ask(client, &["SELECT", &name.0.to_string()]);
        loop {
            let words = words(name);
            let told = ask(client, &words.iter().map(String::as_str).collect::<Vec<_>>());
            if told == expected(name) {
                break;
            }
            let is_error = told.as_ref().is_some_and(|told| told.starts_with('-'));
            assert!(is_error && Instant::now() < deadline, "{} of {} bytes in {}: {told:?}", words[0], name.1.len(), name.0);
        }
    }
}

fn set(client: &mut Client, names: &[Name], round: u32) {
    each(client, names, |name| vec!["SET".into(), name.1.clone(), value_of(name, round)], |_| Some("+OK".into()));
}

fn expect(ring: &Ring, node: usize, names: &[Name], round: u32) {
    each(&mut ring.connect(node), names, |name| vec!["GET".into(), name.1.clone()], |name| Some(value_of(name, round)));
}

/// The keys that a full SCAN of a database returns.
fn scan(client: &mut Client, database: u8) -> BTreeSet<String> {
    ask(client, &["SELECT", &database.to_string()]);
    let (mut cursor, mut found) = ("0".to_string(), BTreeSet::new());
    loop {
        assert_eq!(ask(client, &["SCAN", &cursor, "COUNT", "1000"]), Some("*2".into()));
        cursor = text(client).unwrap();
        let count: usize = client.read_line()[1..].parse().unwrap();
        found.extend((0..count).map(|_| text(client).unwrap()));
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
#[ignore = "slow"]
fn long_keys_and_empty_ones_go_wherever_short_ones_do() {
    let mut ring = Ring::found(&["--cores", "2", "--redundancy", "2"]);
    let names = names();
    set(&mut ring.connect(0), &names, 1);
    assert_eq!(ring.join(0, &[]), 1);
    ring.settle(&[0, 1]);
    expect(&ring, 1, &names, 1);
    for (node, database) in [(0, 0), (1, 3)] {
        let wanted = names.iter().filter(|name| name.0 == database).map(|name| name.1.clone()).collect();
        assert!(scan(&mut ring.connect(node), database) == wanted, "SCAN at {node} in {database}");
    }
    // One that stands still is brought what it has missed, key by key.
    let (gone, kept) = names.split_at(26);
    ring.signal(1, libc::SIGSTOP);
    set(&mut ring.connect(0), kept, 2);
    each(&mut ring.connect(0), gone, |name| vec!["DEL".into(), name.1.clone()], |_| Some(":1".into()));
    ring.signal(1, libc::SIGCONT);
    ring.settle(&[0, 1]);
    ring.kill(0);
    expect(&ring, 1, kept, 2);
    each(&mut ring.connect(1), gone, |name| vec!["GET".into(), name.1.clone()], |_| None);
    // One that has lost its memory gets everything.
    assert_eq!(ring.come_back_or_join(1), 0);
    ring.settle(&[0, 1]);
    ring.kill(1);
    expect(&ring, 0, kept, 2);
    let dumped = |client: &mut Client| {
        assert_eq!(client.line("lru_crawler metadump all\r\n"), "OK");
        std::iter::from_fn(|| Some(client.read_line()).filter(|line| line != "END")).count()
    };
    assert_eq!(dumped(&mut ring.connect(0)), kept.len());
}

#[test]
#[ignore = "slow"]
fn long_keys_of_every_type_outlive_a_node_in_cached_and_ordered_databases() {
    let ring = Ring::joined(3, &["--cores", "2", "--redundancy", "2", "--database", "2=ordered"]);
    let is_led = |node: usize| ordered::connect(&ring.id(node)).ask("EXISTS {long}; DBSIZE").starts_with("0; ");
    let has_value =
        |node: usize| Redis::connect(&ring.id(node)).ask(&format!("EXISTS {}", long_keys::name("one", 4600))) == "1";
    until(|| is_led(0));
    long_keys::write(&mut Redis::connect(&ring.id(0)));
    long_keys::write(&mut ordered::connect(&ring.id(0)));
    long_keys::expect(&mut Redis::connect(&ring.id(1)));
    ring.kill(0);
    for node in [1, 2] {
        until(|| is_led(node) && has_value(node));
        long_keys::expect(&mut Redis::connect(&ring.id(node)));
        long_keys::expect(&mut ordered::connect(&ring.id(node)));
    }
}

/// Symptom: KEYS in a full ring failed after 2 s. Cause: a reply above 16 KB waited for memory, and nothing retried it. Cure: it
/// takes an overdraft.
#[test]
#[ignore = "slow"]
fn a_full_ring_lists_many_long_keys() {
    let ring = Ring::joined(2, &["--cores", "1", "--memory_size", "64"]);
    let (mut client, filler) = (Redis::connect(&ring.id(0)), "v".repeat(4000));
    for batch in 0..400 {
        client.ask(&(0..100).map(|number| format!("SET ~{batch}:{number} {filler}")).collect::<Vec<_>>().join("; "));
    }
    // The keys of database 3 are few beside the others, so each node has a roster of them.
    for database in [0, 3] {
        client.ask(&format!("SELECT {database}"));
        for count in 1..=160 {
            assert_eq!(client.ask(&format!("SET {count:z<8}{} v", "z".repeat(65_528))), "OK");
            if count % 40 == 0 {
                let listed = client.ask("KEYS [^~]*");
                assert_eq!(listed.split(' ').count(), count, "{listed:.200}");
            }
        }
    }
}
