//! Long hashes, lists, sets and sorted sets on two nodes that own all keys: what travels when one changes, and whether both have the same
//! whatever comes between them.
//!
//! ```text
//!   commands --> node 0 | node 1 --frames--> the other one          a gap: one has lost the key          cut: each goes on alone
//!                                                                   a restart: one has lost everything
//! ```
//!
//! Lives here: two nodes whose frames are handed over in memory. Not here: sockets (`cluster`), faults by the thousand (`simulation`).

use std::collections::BTreeMap;

use pbcache::buffer::Buffer;
use pbcache::call::{Kind as ValueKind, Random};
use pbcache::cluster::links::LinkId;
use pbcache::cluster::view::PeerId;
use pbcache::cluster::{Mistake, Origin, Output, Outputs, PeerRequest};
use pbcache::command::{Replica, Typing, Value};
use pbcache::engine::Merge;
use pbcache::key::Key;
use pbcache::peer::frame::{self, Along, Kind, Stamp};
use pbcache::placement::OwnersCache;
use pbcache::protocol::{Options, Session, Step};
use pbcache::routing::Ticket;
use pbcache::shard::Shard;
use pbcache::time::{Expiry, Monotonic};
use pbcache::types;
use pbcache::version::Version;
use support::bare_ring::{NOW, each, identity, node};

const MEMORY_BYTES: usize = 256 << 20;
/// Each node has one link.
const LINK: LinkId = LinkId(0);

struct Pair {
    nodes: [Shard; 2],
    incarnations: [u64; 2],
    ms: u64,
    is_cut: bool,
    answers: Vec<String>,
    /// By kind: frames and their bytes.
    sent: BTreeMap<u8, (usize, usize)>,
}

fn start(index: usize) -> Shard {
    let mut shard = node(index, 2, 2, MEMORY_BYTES);
    shard.engine.serve(types::built_in());
    shard
}

impl Pair {
    fn new() -> Self {
        let nodes = [start(0), start(1)];
        let mut pair =
            Self { nodes, incarnations: [1, 2], ms: 1000, is_cut: false, answers: Vec::new(), sent: BTreeMap::new() };
        (0..100).for_each(|_| pair.step());
        pair
    }

    /// A millisecond passes: everything that is to be sent arrives, and so do the answers.
    fn step(&mut self) {
        self.ms += 1;
        let at = Monotonic::from_ms(self.ms);
        for index in 0..2 {
            self.nodes[index].turn(NOW, at).unwrap().tick();
            let mut outputs = Outputs::default();
            self.nodes[index].turn(NOW, at).unwrap().poll_output(&mut outputs);
            while let Some(output) = outputs.next() {
                match output {
                    Output::Dial(link) if self.is_cut => {
                        self.nodes[index].turn(NOW, at).unwrap().handle_link_down(link, "cut");
                    }
                    Output::Dial(link) => {
                        let who = |node: usize| {
                            let mut who = identity(node);
                            who.incarnation = self.incarnations[node];
                            who
                        };
                        let (caller, called) = (who(index), who(1 - index));
                        self.nodes[1 - index].turn(NOW, at).unwrap().handle_inbound(&caller);
                        self.nodes[index].turn(NOW, at).unwrap().handle_link_up(link, &called);
                    }
                    Output::Answer(Origin::Connection(_), answer) => {
                        let (bytes, carried) = answer.into_parts();
                        let bytes = carried.map_or(bytes.to_vec(), |buffer| buffer.flatten());
                        self.answers.push(String::from_utf8(bytes).unwrap());
                    }
                    Output::Answer(Origin::Peer(to), answer) => {
                        let mut response = Buffer::default();
                        answer.write_response(to, &mut response);
                        self.respond(1 - index, &response);
                    }
                    _ => {}
                }
            }
            let mut requests = Buffer::default();
            self.nodes[index].turn(NOW, at).unwrap().take_frames(LINK, &mut requests);
            let (mut responses, me) = (Buffer::default(), Some(PeerId(index as u16)));
            each(&requests.flatten(), |frame| {
                let sent = self.sent.entry(frame.head.kind as u8).or_default();
                *sent = (sent.0 + 1, sent.1 + frame.head.frame_bytes());
                let (id, incarnation) = (frame.head.id, self.incarnations[index]);
                let generation = incarnation as u32;
                let from = PeerRequest { connection: 0, generation, id, node: me, incarnation, deadline: Monotonic::NEVER };
                self.nodes[1 - index].turn(NOW, at).unwrap().handle_request(from, frame, &mut responses).unwrap();
            });
            self.respond(index, &responses);
        }
    }

    fn respond(&mut self, index: usize, responses: &Buffer) {
        let at = Monotonic::from_ms(self.ms);
        each(&responses.flatten(), |frame| {
            self.nodes[index].turn(NOW, at).unwrap().handle_response(LINK, frame).unwrap();
        });
    }

    /// A node's reply to a command.
    fn ask(&mut self, index: usize, words: &[&str]) -> String {
        let mut request = format!("*{}\r\n", words.len());
        words.iter().for_each(|word| request += &format!("${}\r\n{word}\r\n", word.len()));
        let mut session = Session::new(Options { registry: types::built_in(), ..Options::default() });
        let Step::Command { command, framing, .. } = session.step(request.as_bytes()) else { panic!("{words:?}") };
        let ticket = Ticket { connection: 0, generation: 0, slot: 0, descriptor: 7 };
        let at = Monotonic::from_ms(self.ms);
        self.answers.clear();
        assert!(self.nodes[index].turn(NOW, at).unwrap().submit(Origin::Connection(ticket), &command, framing.head, b""));
        for _ in 0..6000 {
            self.step();
            if let Some(answer) = self.answers.pop() {
                return answer;
            }
        }
        panic!("no answer to {words:?}");
    }

    /// The link between both is lost, or may be made again.
    fn cut(&mut self, is_cut: bool) {
        self.is_cut = is_cut;
        for index in 0..2 {
            if is_cut {
                let at = Monotonic::from_ms(self.ms);
                self.nodes[index].turn(NOW, at).unwrap().handle_link_down(LINK, "cut");
                self.nodes[index].turn(NOW, at).unwrap().handle_inbound_end(0, self.incarnations[1 - index] as u32);
            }
        }
    }

    /// A node has lost its memory.
    fn restart(&mut self, index: usize) {
        self.cut(true);
        (self.nodes[index], self.incarnations[index]) = (start(index), self.incarnations[index] + 2);
        self.cut(false);
    }

    /// Waits until nobody lacks anything.
    fn settle(&mut self) {
        for _ in 0..20_000 {
            self.step();
            let is_clean = |node: &Shard| {
                let cluster = node.cluster.as_ref().unwrap();
                cluster.links.others().all(|other| cluster.hints.is_clean(other)) && cluster.operations() == 0
            };
            if self.nodes.iter().all(is_clean) {
                return;
            }
        }
        panic!("it never settles");
    }

    /// A node's own replica of a key: its version and its elements, in their order where that means something.
    fn state(&mut self, index: usize, name: &str) -> Option<(u64, Vec<Vec<u8>>)> {
        let replica = self.nodes[index].engine.copy_of(&Key::new(name.as_bytes()), NOW)?;
        let packed = replica.value.to_vec();
        if replica.typing.kind == ValueKind::STREAM {
            return Some((replica.version.bits(), vec![packed]));
        }
        let mut entries: Vec<Vec<u8>> = Vec::new();
        let mut rest = &packed[..];
        while let Some(length) = types::collection::entry::length(rest) {
            entries.push(rest[..length].to_vec());
            rest = &rest[length..];
        }
        assert!(rest.is_empty());
        if replica.typing.kind != ValueKind::LIST {
            entries.sort();
        }
        Some((replica.version.bits(), entries))
    }

    #[track_caller]
    fn expect_same(&mut self, name: &str) -> usize {
        let [first, second] = [0, 1].map(|index| self.state(index, name));
        let count = |state: &Option<(u64, Vec<Vec<u8>>)>| state.as_ref().map(|(version, entries)| (*version, entries.len()));
        assert_eq!(count(&first), count(&second), "{name}");
        assert!(first == second, "{name}: other elements");
        first.map_or(0, |(_, entries)| entries.len())
    }
}

/// Fills a hash, some fields with each command.
fn fill(pair: &mut Pair, name: &str, fields: usize, value: &str) {
    for first in (0..fields).step_by(500) {
        let names: Vec<String> = (first..fields.min(first + 500)).map(|field| format!("field:{field:06}")).collect();
        let mut words = vec!["HSET", name];
        names.iter().for_each(|field| words.extend([field.as_str(), value]));
        assert!(pair.ask(0, &words).starts_with(':'));
    }
}

#[test]
fn a_change_of_a_long_hash_takes_less_than_200_bytes() {
    let mut pair = Pair::new();
    fill(&mut pair, "profile", 10_000, "a value of 20 bytes.");
    pair.settle();
    assert!(pair.expect_same("profile") > 20_000);
    pair.sent.clear();
    for round in 0..100 {
        pair.ask(0, &["HSET", "profile", &format!("field:{:06}", round * 77), "another of 20 bytes!"]);
    }
    let (count, bytes) = pair.sent[&(Kind::Change as u8)];
    println!("{} bytes for each of {count} changes", bytes / count);
    assert!(count == 100 && bytes / count < 200, "{bytes} bytes for {count} changes");
    assert!(!pair.sent.contains_key(&(Kind::Part as u8)) && !pair.sent.contains_key(&(Kind::Put as u8)), "{:?}", pair.sent);
    pair.expect_same("profile");
}

/// Symptom: filling a collection in commands of 500 KB took quadratic time. Cause: after more than 256 KB of changes, all of it was sent.
#[test]
fn a_command_of_many_elements_sends_only_those() {
    let (mut pair, value) = (Pair::new(), "v".repeat(1000));
    fill(&mut pair, "hash", 1500, &value);
    let push = [&["RPUSH", "list"][..], &[value.as_str(); 500]].concat();
    (0..3).for_each(|_| _ = pair.ask(0, &push));
    pair.settle();
    pair.sent.clear();
    fill(&mut pair, "hash", 4000, &value);
    (0..5).for_each(|door| _ = pair.ask(door % 2, &push));
    let script = "for i = 1, 500 do redis.call('RPUSH', KEYS[1], ARGV[1]) end return 1";
    assert_eq!(pair.ask(0, &["EVAL", script, "1", "list", &value]), ":1\r\n");
    assert!(!pair.sent.contains_key(&(Kind::Part as u8)), "{:?}", pair.sent);
    assert_eq!(pair.sent[&(Kind::Change as u8)].0, 8 + 5 + 1);
    assert_eq!([pair.expect_same("hash"), pair.expect_same("list")], [1 + 2 * 4000, 1 + 4500]);
}

#[test]
fn both_have_the_same_after_any_commands_gaps_cuts_and_restarts() {
    let templates: [(&str, &str, &[&str]); 4] = [
        ("hash", "HSET F F F F F F", &["HDEL F F", "HINCRBY number 7", "HSET F F", "EXPIRE 1000", "PERSIST"]),
        ("set", "SADD F F F F F F", &["SREM F F", "SPOP 3", "SADD F"]),
        ("list", "RPUSH F F F F F F", &["LPOP", "RPOP 2", "LSET 3 F", "LPUSH F", "LREM 0 F", "LTRIM 1 -2", "EXPIRE 1000"]),
        ("zset", "ZADD S F S F S F S F", &["ZREM F", "ZPOPMIN", "ZINCRBY S F", "ZREMRANGEBYRANK 3 5"]),
    ];
    let mut random = Random(3);
    let mut pair = Pair::new();
    let mut longest = [0; 4];
    for step in 0..6000 {
        let kind = random.below(4);
        let (name, fill, others) = templates[kind];
        let template = if random.below(3) > 0 { fill } else { others[random.below(others.len())] };
        let (command, rest) = template.split_once(' ').unwrap_or((template, ""));
        let mut words = vec![command.to_string(), name.to_string()];
        words.extend(rest.split(' ').filter(|word| !word.is_empty()).map(|word| match word {
            "F" => format!("element:{}", random.below(4000)),
            "S" => format!("{}", random.below(100)),
            word => word.to_string(),
        }));
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let door = random.below(2);
        let answer = pair.ask(door, &words);
        assert!(!answer.starts_with('-') || answer.starts_with("-ERR"), "{words:?}: {answer}");
        match random.below(400) {
            0 => pair.nodes[random.below(2)].engine.forget(&Key::new(name.as_bytes()), NOW),
            1 => pair.cut(true),
            2 | 3 => pair.cut(false),
            4 => {
                pair.cut(false);
                pair.settle();
                pair.restart(random.below(2));
            }
            _ => {}
        }
        if step % 500 == 499 {
            pair.cut(false);
            pair.settle();
            // A gap that nobody knows of is found by the next change.
            for (kind, (name, ..)) in templates.iter().enumerate() {
                pair.ask(0, &["EXPIRE", name, "2000"]);
                longest[kind] = longest[kind].max(pair.expect_same(name));
            }
        }
    }
    println!("{longest:?} elements; {:?}", pair.sent);
    assert!(longest.iter().all(|&entries| entries > 1000), "{longest:?}");
    assert!([Kind::Change, Kind::Part].iter().all(|kind| pair.sent[&(*kind as u8)].0 > 100), "{:?}", pair.sent);
}

#[test]
fn a_long_stream_comes_to_a_node_while_its_group_works_and_then_travels_as_changes() {
    let mut pair = Pair::new();
    let work = |pair: &mut Pair, ids: std::ops::Range<usize>| {
        for id in ids {
            let (consumer, old) = (id % 5, id / 2);
            let lines = [
                format!("XADD s MAXLEN ~ 1500 {id} job {id:040}"),
                format!("XREADGROUP GROUP g {consumer} STREAMS s >"),
                [format!("XACK s g {old}"), format!("XDEL s {old}"), format!("XAUTOCLAIM s g c 0 {old} COUNT 2")][id % 3]
                    .clone(),
            ];
            for line in lines {
                assert!(!pair.ask(id % 2, &line.split(' ').collect::<Vec<_>>()).starts_with('-'), "{line}");
            }
        }
    };
    pair.ask(0, &["XGROUP", "CREATE", "s", "g", "0", "MKSTREAM"]);
    work(&mut pair, 1..2000);
    for node in 0..2 {
        pair.settle();
        pair.restart(node);
        pair.sent.clear();
        work(&mut pair, 2000 + 100 * node..2100 + 100 * node);
        pair.settle();
        assert!(pair.expect_same("s") == 1 && pair.sent[&(Kind::Part as u8)].0 > 5, "{:?}", pair.sent);
    }
    pair.sent.clear();
    work(&mut pair, 2200..2300);
    let (count, bytes) = pair.sent[&(Kind::Change as u8)];
    assert!(count > 200 && bytes / count < 200, "{bytes} bytes for {count} changes");
    assert!(!pair.sent.contains_key(&(Kind::Part as u8)) && !pair.sent.contains_key(&(Kind::Put as u8)), "{:?}", pair.sent);
    pair.expect_same("s");
}

/// Whether both have the same once one of them had something else than what is changed next.
fn is_mended(mistake: Option<Mistake>) -> bool {
    let mut pair = Pair::new();
    fill(&mut pair, "hash", 1000, "value");
    fill(&mut pair, "other", 2000, "other value");
    pair.settle();
    let view = pair.nodes[0].cluster.as_ref().unwrap().view.clone();
    let first = view.owners(&mut OwnersCache::default(), view.ring.bucket(Key::new(b"hash").hash))[0];
    let node = &mut pair.nodes[1 - first.index()];
    node.cluster.as_mut().unwrap().options.mistake = mistake;
    // A value that the key never had, with a version just above the stored one.
    let version = node.engine.copy_of(&Key::new(b"hash"), NOW).unwrap().version;
    let other = node.engine.copy_of(&Key::new(b"other"), NOW).unwrap();
    let bytes = other.value.to_vec();
    let other = Replica { key: Key::new(b"hash"), value: Value::Bytes(&bytes), version: version.next(), ..other };
    assert_eq!(node.engine.merge(&other, NOW), Merge::Taken);
    pair.ask(0, &["HSET", "hash", "field", "value"]);
    pair.settle();
    pair.state(0, "hash") == pair.state(1, "hash")
}

#[test]
fn changes_of_something_else_are_not_taken_over() {
    assert!(is_mended(None));
    assert!(!is_mended(Some(Mistake::BaseIgnored)), "a planted mistake is not seen");
}

/// Frames that a broken node might send about long collections: valid heads, followed by nearly anything.
#[test]
fn no_words_about_parts_and_changes_harm_a_node() {
    let (mut pair, mut random) = (Pair::new(), Random(9));
    fill(&mut pair, "hash", 1000, "value");
    pair.settle();
    let at = Monotonic::from_ms(pair.ms);
    let (mut refused, mut taken) = (0, 0);
    for id in 0..40_000 {
        let name = format!("key{}", random.below(300));
        let key = Key::new(if random.below(3) == 0 { b"hash" } else { name.as_bytes() });
        let here = pair.nodes[0].engine.copy_of(&key, NOW).map_or(Version::first_at(NOW), |here| here.version);
        // Some entries of a byte or two, with heads that mean something.
        let mut value = Vec::new();
        for _ in 0..random.below(4) {
            let count = 1 + random.below(3);
            value.push((1 + random.below(6)) as u8 | (count as u8) << 4);
            (0..count)
                .for_each(|_| value.extend_from_slice(&[1, b'a' + random.below(20) as u8][..1 + random.below(30).min(1)]));
        }
        let kind = ValueKind(random.below(6) as u8);
        let replica = Replica {
            key,
            value: Value::EMPTY,
            client_flags: 0,
            version: if random.below(2) == 0 { here.next() } else { here },
            cas_override: None,
            expiry: Expiry(random.below(2) as u32 * u32::MAX),
            stale: false,
            token_sent: false,
            tombstone: random.below(50) == 0,
            typing: Typing { kind, early_ms: 0 },
        };
        let (mut request, flags) = (Buffer::default(), random.below(5) as u8);
        let kind = if random.below(2) == 0 { Kind::Change } else { Kind::Part };
        frame::write(&mut request, (kind, flags, 0, id), Stamp::default(), Value::Bytes(&value), |meta| match kind {
            Kind::Change => frame::write_change(here, &replica, Along::default(), meta),
            _ => frame::write_part(random.below(1000), &replica, Along::default(), meta),
        });
        each(&request.bytes, |frame| {
            let (node, mut responses) = (Some(PeerId(1)), Buffer::default());
            let connection = random.below(5) as u32;
            let from = PeerRequest { connection, generation: 9, id, node, incarnation: 1, deadline: Monotonic::NEVER };
            match pair.nodes[0].turn(NOW, at).unwrap().handle_request(from, frame, &mut responses) {
                Ok(()) => taken += 1,
                Err(_) => refused += 1,
            }
        });
        if id % 1000 == 0 {
            pair.nodes[0].engine.verify();
            for words in [["HLEN", "hash"], ["SPOP", &name], ["LPOP", &name], ["ZPOPMIN", &name], ["HGETALL", &name]] {
                pair.ask(0, &words);
            }
        }
    }
    assert!(refused > 5000 && taken > 5000, "{refused} refused, {taken} taken");
}

#[test]
fn a_collection_of_several_megabytes_comes_to_a_node_while_it_changes() {
    let mut pair = Pair::new();
    let value = "v".repeat(300);
    fill(&mut pair, "large", 20_000, &value);
    pair.settle();
    pair.restart(1);
    pair.sent.clear();
    for round in 0..300 {
        pair.ask(0, &["HSET", "large", &format!("field:{:06}", round * 66), "changed"]);
        pair.ask(0, &["HDEL", "large", &format!("field:{:06}", round * 66 + 1)]);
    }
    pair.settle();
    assert!(pair.expect_same("large") > 39_000);
    let (count, bytes) = pair.sent[&(Kind::Part as u8)];
    println!("{count} parts, {bytes} bytes; {:?}", pair.sent);
    // Once, and perhaps once more where two found at the same time that it is lacking.
    assert!(bytes < 14_000_000 && !pair.sent.contains_key(&(Kind::Put as u8)), "{:?}", pair.sent);
    // All of it is the answer of either node.
    for index in 0..2 {
        assert!(pair.ask(index, &["HGETALL", "large"]).len() > 6_000_000);
    }
}
