//! The law of changes: what is told of them makes other nodes have the same.
//!
//! ```text
//!   command --> keys --what has changed--> follower: has all of it          the same elements behind every command
//!                    --parts, and that-->  newcomer: comes part by part     the same once it is whole
//! ```
//!
//! Lives here: followers in memory, and random commands. Not here: links, versions (`cluster`).

use super::entry;
use super::laws::filled;
use super::run::{Members, Run};
use crate::call::images::Images;
use crate::call::{Answer, Deadline, Done, Fault, Keys, Kind, Large, New, Protocol, Put, Random, Stored, Work};
use crate::time::Timestamp;
use crate::types;

/// A key with a node that follows it, and one that is new.
struct Followed {
    keys: Images,
    kind: Kind,
    follower: Option<Box<dyn Large>>,
    newcomer: Option<(Box<dyn Large>, Vec<u8>)>,
    random: Random,
    /// Changes that were told, and newcomers that have become whole.
    met: [usize; 2],
}

/// The elements: entry by entry, in their order where that means something.
fn elements(kind: Kind, large: &dyn Large) -> Vec<Vec<u8>> {
    let mut packed = Vec::new();
    large.pack(&mut |piece| packed.extend_from_slice(piece));
    assert_eq!(packed.len(), large.packed_bytes());
    let mut entries: Vec<Vec<u8>> =
        Run::<Members>::new(&packed[entry::length(&packed).unwrap()..]).map(<[u8]>::to_vec).collect();
    if kind != Kind::LIST {
        entries.sort();
    }
    entries
}

impl Followed {
    fn begin(&self) -> Box<dyn Large> {
        (types::built_in().type_of(self.kind).unwrap().begin.unwrap())()
    }

    /// Another node gets all of it at once.
    fn bring(&self, large: &dyn Large) -> Box<dyn Large> {
        let (mut other, mut cursor, mut goes_on) = (self.begin(), Vec::new(), true);
        while goes_on {
            let mut part = Vec::new();
            goes_on = large.show_part(&mut cursor, 3000, &mut part);
            assert!(other.change(&part, true));
        }
        other
    }

    fn tell(&mut self, large: &dyn Large, changes: &[u8]) {
        self.met[0] += 1;
        let mut follower = self.follower.take().unwrap();
        assert!(follower.change(changes, false), "a type refuses its own changes: {changes:02x?}");
        if self.met[0].is_multiple_of(8) {
            assert_eq!(elements(self.kind, &*follower), elements(self.kind, large));
        }
        self.follower = Some(follower);
        let (mut newcomer, mut cursor) = self.newcomer.take().unwrap_or_else(|| (self.begin(), Vec::new()));
        if !cursor.is_empty() {
            large.follow(&mut cursor, changes);
            assert!(newcomer.change(changes, true));
        }
        let mut part = Vec::new();
        let goes_on = large.show_part(&mut cursor, self.random.below(1000), &mut part);
        assert!(newcomer.change(&part, true));
        if goes_on {
            self.newcomer = Some((newcomer, cursor));
            return;
        }
        assert_eq!(elements(self.kind, &*newcomer), elements(self.kind, large), "in parts");
        self.met[1] += 1;
    }
}

impl Keys for Followed {
    fn get(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.keys.get(key)
    }

    fn peek(&mut self, key: &[u8]) -> Option<Stored<'_>> {
        self.keys.peek(key)
    }

    fn put(&mut self, key: &[u8], put: Put<'_>) -> Result<(), Fault> {
        self.kind = put.kind;
        match &put.value {
            New::Changed(large, changes) if self.follower.is_some() => self.tell(&**large, changes),
            New::Changed(large, _) | New::Large(large) => {
                (self.follower, self.newcomer) = (Some(self.bring(&**large)), None);
                assert_eq!(elements(self.kind, &**self.follower.as_ref().unwrap()), elements(self.kind, &**large));
            }
            New::Packed(_) => (self.follower, self.newcomer) = (None, None),
        }
        self.keys.put(key, put)
    }

    fn take(&mut self, key: &[u8]) -> Option<Box<dyn Large>> {
        self.keys.take(key)
    }

    fn reform(&mut self, key: &[u8], large: Box<dyn Large>) {
        self.keys.reform(key, large);
    }

    fn remove(&mut self, key: &[u8]) -> bool {
        (self.follower, self.newcomer) = (None, None);
        self.keys.remove(key)
    }

    fn expire(&mut self, key: &[u8], deadline: Deadline) -> Result<bool, Fault> {
        self.keys.expire(key, deadline)
    }

    fn tells_changes(&self) -> bool {
        true
    }
}

/// Commands: `F` stands for an element, `N` for a number, `S` for a score.
const COMMANDS: [(&str, &[&str]); 4] = [
    ("HSET k F F F N F N", &["HSET k F F F N", "HDEL k F F", "HINCRBY k n N", "HSETNX k F N", "HSET k F F"]),
    ("SADD k F F F F", &["SADD k F F", "SREM k F F", "SPOP k 3", "SADD k N", "SPOP k"]),
    (
        "RPUSH k F F F F",
        &[
            "RPUSH k F F",
            "LPUSH k N F",
            "LPOP k",
            "RPOP k 2",
            "LINSERT k AFTER F N",
            "LSET k N F",
            "LREM k 0 F",
            "LMOVE k k LEFT RIGHT",
            "LTRIM k 1 -2",
            "LPUSH k F",
        ],
    ),
    (
        "ZADD k S F S F S F S F",
        &["ZADD k S F S F", "ZREM k F", "ZINCRBY k S F", "ZPOPMIN k", "ZPOPMAX k 2", "ZREMRANGEBYRANK k 5 7", "ZADD k N F"],
    ),
];

#[test]
#[ignore = "slow"]
fn what_is_told_of_changes_makes_others_have_the_same() {
    for (seed, (fill, templates)) in COMMANDS.iter().enumerate() {
        let mut random = Random(100 + seed as u64);
        let mut keys =
            Followed { keys: Images::default(), kind: Kind::STRING, follower: None, newcomer: None, random, met: [0; 2] };
        for step in 0..3000 {
            // It becomes long and short again, and so on.
            let fills = step % 1500 < 700 && random.below(3) > 0;
            let line = filled(if fills { fill } else { templates[random.below(templates.len())] }, (60, 3000), &mut random);
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            let registry = types::built_in();
            let number = registry.find(&line.split(' ').next().unwrap().to_lowercase()).unwrap();
            let (mut output, now) = (Vec::new(), Timestamp::default());
            let answer = Answer::new(&mut output, Protocol::Resp2);
            let mut work = Work { keys: &mut keys, answer, now, random: &mut random, events: None, registry };
            let done = (registry.spec(number).unwrap().run)(&mut work, &words);
            assert!(matches!(done, Ok(Done::Answered) | Err(Fault::Line(_))), "{line}: {done:?}");
        }
        assert!(keys.met[0] > 500 && keys.met[1] > 5, "{fill}: {:?}", keys.met);
    }
}

#[test]
#[ignore = "slow"]
fn any_bytes_are_changes_or_none() {
    let mut random = Random(7);
    for (fill, _) in COMMANDS {
        let kind = match fill.as_bytes()[0] {
            b'H' => Kind::HASH,
            b'S' => Kind::SET,
            b'R' => Kind::LIST,
            _ => Kind::ZSET,
        };
        let begin = types::built_in().type_of(kind).unwrap().begin.unwrap();
        let (mut large, mut taken) = (begin(), 0);
        for _ in 0..60_000 {
            // Heads that mean something, and entries of one or two bytes, are met often enough.
            let mut bytes: Vec<u8> = Vec::new();
            for _ in 0..random.below(4) {
                let count = 1 + random.below(4);
                bytes.push((1 + random.below(6)) as u8 | (count as u8) << 4);
                (0..count).for_each(|_| match random.below(4) {
                    0 => bytes.extend_from_slice(&[1, b'a' + random.below(20) as u8]),
                    1 => bytes.push(random.number() as u8),
                    _ => bytes.push(0xd2 + random.below(40) as u8),
                });
            }
            let is_part = random.below(2) == 0;
            taken += usize::from(large.change(&bytes, is_part));
            assert_eq!(elements(kind, &*large).is_empty(), large.packed_bytes() == 1);
        }
        assert!(taken > 2000, "{fill}: {taken} were changes");
    }
}
