//! Commands and values of the evil node that no door would let through: any number, any words, any framing, any packed bytes.
//!
//! Lives here: drawing them, and a test that gives one node thousands. Not here: the rest of what it says (`evil`).

use pbcache::buffer::Buffer;
use pbcache::call::batch::Batch;
use pbcache::call::databases::{Databases, Properties};
use pbcache::call::{self, flag};
use pbcache::cluster::PeerRequest;
use pbcache::command::{Call, Command, Replica, Typing, Value, Verb};
use pbcache::key::Key;
use pbcache::peer::frame::{self, Along, Frame, HEAD_BYTES, Horizon, Kind, Stamp};
use pbcache::protocol::{self, Head, Session, Step, resp};
use pbcache::time::Monotonic;
use pbcache::types::{self, collection::Packed};
use pbcache::version::Version;

use super::evil_replica;
use crate::redis::typed::{framed, words};
use crate::stories::Story;
use crate::{Random, seeds};

#[rustfmt::skip]
const WORDS: &[&str] = &[
    "", "0", "1", "2", "-1", "-3", "1.5", "(1", "-", "+", "inf", "nan", "4294967296", "9223372036854775807", "-9223372036854775808",
    "left", "min", "count", "limit", "withscores", "nx", "get", "u8", "and", "before",
];
const REQUESTS: &[&str] = &[
    "gets k\r\n",
    "append k 0 0 1\r\n1\r\n",
    "incr k 1\r\n",
    "touch k 9\r\n",
    "mg k v t N9 Oabc\r\n",
    "ms k 1 c\r\n1\r\n",
    "md k x\r\n",
    "ma k N9 v\r\n",
    "me k\r\n",
    "GET /k HTTP/1.1\r\nHost: localhost\r\nRange: bytes=1-2\r\n\r\n",
];

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

/// A call on a key: mostly with its own name and about as many words as it takes, so that it gets far.
fn draw_call(random: &mut Random, key: &str) -> (Call, String) {
    let specs = types::built_in().specs();
    let number = random.below(specs.len() as u64) as u16;
    let spec = if random.below(8) == 0 { pick(random, specs) } else { specs[usize::from(number)] };
    let count = (u64::from(spec.arity.unsigned_abs()) + pick(random, &[0, 1, 2, 2, 2, 2, 3, 4, 6])).saturating_sub(2);
    let more = std::iter::repeat_with(|| if random.below(5) == 0 { key } else { pick(random, WORDS) });
    let words = spec.name.split('|').chain([key]).chain(more).take(count as usize).map(framed).collect();
    let mut rarely = || random.below(12) == 0;
    let (writes, is_line, may_wait) = ((spec.flags & flag::WRITE != 0) != rarely(), rarely(), rarely());
    let call = Call { number, writes, is_line, may_wait, is_resp3: rarely(), has_more_keys: rarely(), ..Call::default() };
    match random.below(12) {
        0 => (Call { number: random.draw() as u16, ..call }, words),
        1 => (Call { database: random.draw() as u8, ..call }, words),
        _ => (call, words),
    }
}

/// An `Execute` of a call, or of a transaction that may claim its key.
pub fn write_call(random: &mut Random, key: &str, (id, stamp): (u32, Stamp), output: &mut Buffer) {
    let (mut call, words) = draw_call(random, key);
    let (mut words, mut claim) = (words.into_bytes(), Vec::new());
    if random.below(6) == 0 {
        let mut batch = Batch::default();
        (0..random.below(4)).map(|_| draw_call(random, key)).for_each(|(call, words)| batch.push(call, words.as_bytes()));
        (call.number, call.may_wait, words) = (Call::EXEC, random.below(4) == 0, batch.bytes);
        let (token, number) = (random.below(2), pick(random, &[0, 1, u64::MAX << 32]));
        claim = [&[pick(random, b"hifgG?")][..], &token.to_le_bytes(), &number.to_le_bytes()].concat();
    }
    let command = Command { key: Key::new(key.as_bytes()), verb: Verb::Call(call), value: Value::Bytes(&words) };
    frame::write(output, (Kind::Execute, 0, 2, id), stamp, command.value, |meta| {
        frame::write_execute(&command, Head::Resp(resp::Head::raw()).to_bytes(), &claim, meta);
    });
}

/// An `Execute` of one request with the framing of another one.
fn write_misframed(random: &mut Random, key: &str, stamp: Stamp, output: &mut Buffer) {
    let [(command, _), (_, framing)] =
        [(); 2].map(|()| match Session::new(protocol::Options::default()).step(pick(random, REQUESTS).as_bytes()) {
            Step::Command { command, framing, .. } => (command, framing),
            step => panic!("not a command: {step:?}"),
        });
    let mut head = framing.head.to_bytes();
    head[random.below(8) as usize] = random.below(8) as u8;
    frame::write(output, (Kind::Execute, 0, 2, 0), stamp, command.value, |meta| {
        frame::write_execute(&Command { key: Key::new(key.as_bytes()), ..command }, head, framing.words, meta);
    });
}

/// A copy of a collection, whole or as changes, whose count may be a lie.
fn write_copy(random: &mut Random, key: &str, (base, stamp): (Version, Stamp), output: &mut Buffer) {
    let numbers = [pick(random, &[0, 2, 2, 4, 4, 9, -1, i64::MAX]), 1, 2, 3, pick(random, &[2, 4])];
    let value: Vec<u8> = numbers.iter().flat_map(|&number| Packed::number(number).parts().concat()).collect();
    let typing = Typing { kind: call::Kind(random.below(6) as u8), early_ms: 0 };
    let replica = Replica { typing, ..evil_replica(Key::new(key.as_bytes()), &value, stamp.clock.next(), false) };
    let kind = pick(random, &[Kind::Put, Kind::Put, Kind::Change, Kind::Part]);
    frame::write(output, (kind, random.draw() as u8, 0, 0), stamp, replica.value, |meta| match kind {
        Kind::Put => frame::write_replica(&replica, Along::default(), meta),
        Kind::Change => frame::write_change(base, &replica, Along::default(), meta),
        _ => frame::write_part(value.len(), &replica, Along::default(), meta),
    });
}

/// Symptom: one short frame ended the node that got it. Cause: the count of a call's words and the bytes of a collection
/// were checked for clients only. Cure: they are checked where they come in from a peer too.
#[test]
#[ignore = "slow"]
fn any_command_and_any_copy_of_a_peer_ends_in_an_answer_or_an_error() {
    for seed in seeds::sample(40) {
        println!("SIMULATION_SEED={seed}");
        let (mut random, mut story) = (Random(seed), Story::of_nodes(2, 1, None));
        let databases = Databases::with([(1, Properties { is_together: false, is_kept: true })]);
        story.world.nodes[0].cores[0].engine.number(Box::leak(Box::new(databases)));
        let key = (0..100).map(|number| format!("k{number}")).find(|key| story.world.owners_of(key) == [0]).unwrap();
        for round in 0..10_000 {
            if round % 100 == 0 {
                story.ask(0, &format!("delete {key}\r\n"));
                let (add, element) = (pick(&mut random, &["HSET", "RPUSH", "SADD", "ZADD"]), "x".repeat(round % 6000));
                story.ask(0, &words(&[add, &key, "1", &element]));
            }
            story.world.with_turn(0, 0, |turn| {
                let (mut output, stamp) = (Buffer::default(), turn.stamp());
                let base = turn.engine.copy_of(&Key::new(key.as_bytes()), turn.now).map_or(Version::NONE, |copy| copy.version);
                match random.below(10) {
                    0 => write_copy(&mut random, &key, (base, stamp), &mut output),
                    1 => write_misframed(&mut random, &key, stamp, &mut output),
                    _ => write_call(&mut random, &key, (0, stamp), &mut output),
                }
                let (head, rest) = output.bytes.split_first_chunk_mut::<HEAD_BYTES>().unwrap();
                if random.below(4) == 0 {
                    rest[random.below(rest.len() as u64) as usize] = (random.draw() as u8) >> random.below(8);
                }
                let head = frame::Head::read(head, 1 << 20, Horizon::at(turn.now.plus_ms(1000))).unwrap();
                let ((meta, value), deadline) = (rest.split_at(head.meta_bytes), Monotonic::NEVER);
                let from = PeerRequest { connection: 0, generation: u32::MAX, id: 0, node: None, incarnation: 0, deadline };
                let _ = turn.handle_request(from, &Frame { head, meta, value: Value::Bytes(value) }, &mut Buffer::default());
            });
        }
        assert_eq!(story.ask(0, "set honest 0 0 1\r\n1\r\n"), "STORED");
    }
}
