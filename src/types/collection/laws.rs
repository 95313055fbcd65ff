//! Laws of collections, by random commands.
//!
//! ```text
//!   packed = large              the same commands, the same answers, the same elements afterwards
//!   table = set, sequence = vec     whatever is done to them; and what they say of their memory is what they take
//!   any bytes                   are a packed form that commands can work on, or none
//! ```
//!
//! Lives here: tests of all types together. Not here: what Redis answers (`tests/redis`).

use std::collections::HashSet;

use super::entry::{Packed, hash};
use super::run::{Members, Pairs, Run};
use super::sequence::{Position, Sequence};
use super::table::Table;
use crate::call::images::{Form, Images, Value};
use crate::call::{Answer, Content, Done, Fault, Keys as _, Kind, Protocol, Random, Registry, Work};
use crate::time::Timestamp;
use crate::types;

/// Keys and what commands need beside them.
struct Lab {
    keys: Images,
    registry: Registry,
    random: Random,
}

impl Lab {
    fn new() -> Self {
        Self { keys: Images::default(), registry: types::registry(), random: Random(1) }
    }

    fn run(&mut self, line: &str) -> Result<String, Fault> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let number = self.registry.find(&line.split(' ').next().unwrap().to_lowercase()).unwrap();
        let mut output = Vec::new();
        let mut work = Work {
            keys: &mut self.keys,
            answer: Answer::new(&mut output, Protocol::Resp2),
            now: Timestamp::default(),
            random: &mut self.random,
            events: None,
            registry: &self.registry,
        };
        let done = (self.registry.spec(number).unwrap().run)(&mut work, &words)?;
        Ok(if done == Done::Answered { String::from_utf8_lossy(&output).into_owned() } else { format!("{done:?}") })
    }

    /// The packed form of a key, its elements sorted, and whether it is large.
    fn state(&mut self, key: &str) -> (Vec<Vec<u8>>, bool) {
        let Some(stored) = self.keys.peek(key.as_bytes()) else { return (Vec::new(), false) };
        let packed = stored.value.packed();
        let row = types::built_in().type_of(stored.kind).unwrap();
        assert!((row.check)(&packed), "{key} is not right");
        if let Content::Large(large) = stored.value {
            assert_eq!(large.packed_bytes(), packed.len());
        }
        let head = super::entry::length(&packed).unwrap();
        let mut entries: Vec<Vec<u8>> = Run::<Members>::new(&packed[head..]).map(<[u8]>::to_vec).collect();
        if stored.kind != Kind::LIST {
            entries.sort();
        }
        (entries, matches!(stored.value, Content::Large(_)))
    }
}

/// Sorted, where the order of elements is nobody's business.
fn comparable(answer: Result<String, Fault>, is_sorted: bool) -> Result<Vec<String>, Fault> {
    let mut lines: Vec<String> = answer?.split("\r\n").map(str::to_string).collect();
    if is_sorted {
        lines.sort();
    }
    Ok(lines)
}

/// Commands on one key of a type: `F` stands for an element, `N` for a number, `S` for a score.
const COMMANDS: [(&str, &[&str]); 4] = [
    ("hash", &["HSET k F F", "HSET k F N", "HDEL k F F", "HGET k F", "HINCRBY k F N", "HLEN k", "HGETALL k", "HSETNX k F N"]),
    (
        "set",
        &["SADD k F F", "SREM k F", "SISMEMBER k F", "SCARD k", "SMEMBERS k", "SINTER k k", "SADD k N", "SSCAN k 0 COUNT 9999"],
    ),
    (
        "list",
        &[
            "RPUSH k F",
            "LPUSH k N",
            "LPOP k",
            "RPOP k",
            "LINSERT k AFTER F N",
            "LSET k N F",
            "LRANGE k N N",
            "LREM k N F",
            "LPOS k F RANK -1 COUNT 0",
            "LINDEX k N",
            "LMOVE k k LEFT RIGHT",
            "RPUSH k F F F",
        ],
    ),
    (
        "zset",
        &[
            "ZADD k S F S F",
            "ZADD k N F",
            "ZREM k F",
            "ZSCORE k F",
            "ZRANK k F",
            "ZINCRBY k S F",
            "ZRANGE k N N WITHSCORES",
            "ZRANGEBYSCORE k S +inf LIMIT 1 9",
            "ZCOUNT k -inf S",
            "ZREVRANGE k 0 N",
            "ZADD k S F",
            "ZSCAN k 0 COUNT 9999",
        ],
    ),
];

/// A command with words of random in the place of letters. One element of `long.0` has up to `long.1` bytes.
pub(super) fn filled(template: &str, long: (usize, usize), random: &mut Random) -> String {
    let word = |word: &str| match word {
        "F" if random.below(long.0) == 0 => "x".repeat(random.below(long.1)),
        "F" if random.below(3) == 0 => format!("{}", random.below(300) * 1000),
        "F" => format!("element{}", random.below(900)),
        "N" => format!("{}", random.below(500) as i64 - 250),
        "S" => format!("{}", random.below(40) as f64 / 4.0),
        word => word.to_string(),
    };
    template.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// Elements of these laws that are long.
const LONG: (usize, usize) = (40, 300);

#[test]
#[ignore = "slow"]
fn packed_and_large_collections_do_the_same() {
    for (seed, (kind, templates)) in COMMANDS.iter().enumerate() {
        let mut random = Random(seed as u64);
        let (mut small, mut large) = (Lab::new(), Lab::new());
        let mut seen = [0; 4];
        for step in 0..6_000 {
            let line = filled(templates[random.below(templates.len())], LONG, &mut random);
            let is_sorted = line.starts_with(['H', 'S']) || line.starts_with("ZSCAN");
            let answers = [small.run(&line), large.run(&line)].map(|answer| comparable(answer, is_sorted));
            assert_eq!(answers[0], answers[1], "{kind}, step {step}: {line}");
            if step % 20 == 0 {
                let ((entries, is_large), (others, is_other_large)) = (small.state("k"), large.state("k"));
                assert_eq!(entries, others, "{kind}, step {step}");
                seen[usize::from(is_large) + 2 * usize::from(is_other_large)] += 1;
                // The one is packed again, the other one made large, now and then.
                if step % 200 == 0 {
                    repack(&mut small, true);
                    repack(&mut large, false);
                }
                if step % 3000 == 0 {
                    [&mut small, &mut large].into_iter().for_each(|lab| _ = lab.keys.remove(b"k"));
                }
            }
        }
        assert!(seen[0] > 0 && seen[2] > 0 && seen[3] > 0, "{kind} was never in both forms: {seen:?}");
    }
}

/// Gives a key its packed form, of any length; or elements until it is large, which are taken away again.
fn repack(lab: &mut Lab, is_packed: bool) {
    let Some(stored) = lab.keys.peek(b"k") else { return };
    let kind = stored.kind;
    if is_packed {
        let form = Form::Packed(stored.value.packed().into_owned());
        lab.keys.bring(b"k", Some(Value { kind, form, deadline: None, client_flags: 0, version: 1 }));
        return;
    }
    let padding: Vec<String> = (0..600).map(|number| format!("padding{number}")).collect();
    let [add, remove] = match kind {
        Kind::HASH => [format!("HSET k {}", padding.join(" 1 ") + " 1"), format!("HDEL k {}", padding.join(" "))],
        Kind::SET => ["SADD", "SREM"].map(|name| format!("{name} k {}", padding.join(" "))),
        Kind::ZSET => [format!("ZADD k 5 {}", padding.join(" 5 ")), format!("ZREM k {}", padding.join(" "))],
        _ => [format!("RPUSH k {}", padding.join(" ")), "LTRIM k 0 -601".to_string()],
    };
    lab.run(&add).unwrap();
    lab.run(&remove).unwrap();
}

#[test]
#[ignore = "slow"]
fn any_bytes_are_a_packed_form_or_none() {
    let mut random = Random(5);
    let mut accepted = 0;
    for (kind, templates) in COMMANDS {
        let row = *types::built_in().types().iter().find(|row| row.name == kind).unwrap();
        let mut lab = Lab::new();
        for round in 0..1500 {
            // A right one with some bytes changed, cut or doubled.
            templates.iter().take(2).for_each(|template| _ = lab.run(&filled(template, LONG, &mut random)));
            let Some(stored) = lab.keys.peek(b"k") else { continue };
            let mut bytes = stored.value.packed().into_owned();
            for _ in 0..random.below(4) {
                let at = random.below(bytes.len());
                match random.below(4) {
                    0 => bytes.truncate(at.max(1)),
                    1 => bytes.extend_from_within(at..),
                    _ => bytes[at] = random.number() as u8,
                }
            }
            if (row.check)(&bytes) {
                accepted += 1;
                let form = Form::Packed(bytes);
                lab.keys.bring(b"k", Some(Value { kind: row.kind, form, deadline: None, client_flags: 0, version: 1 }));
                for template in templates {
                    _ = lab.run(&filled(template, LONG, &mut random));
                }
            }
            if round % 40 == 0 {
                lab.keys.remove(b"k");
            }
        }
        (0..20_000).for_each(|_| _ = (row.check)(&random.number().to_le_bytes()[..random.below(9)]));
    }
    assert!(accepted > 400, "{accepted} were right");
}

#[test]
fn a_table_is_a_set_and_knows_what_it_takes() {
    let mut random = Random(11);
    let (mut table, mut model) = (Table::<Members>::default(), HashSet::new());
    for step in 0..60_000 {
        // It grows to some thousand elements, and shrinks again, and so on.
        let is_growing = step / 10_000 % 2 == 0;
        let text = format!("element{}", random.below(9000));
        let packed = Packed::of(text.as_bytes());
        let place = table.find(packed.hash(), |element| packed.leads(element));
        assert_eq!(place.is_some(), model.contains(&text));
        match place {
            Some(place) if !is_growing || random.below(4) == 0 => {
                table.remove(place);
                model.remove(&text);
            }
            None if is_growing || random.below(4) == 0 => {
                table.insert(packed.hash(), &packed.parts());
                model.insert(text);
            }
            _ => {}
        }
        if step % 1000 == 0 {
            table.verify();
            assert_eq!(table.count(), model.len());
        }
    }
}

/// A single page of many or long elements would make each search read all of them.
#[test]
fn a_table_has_one_page_only_while_its_elements_are_few_and_short() {
    let pages_count = |table: &Table<Pairs>| {
        let mut count = 0;
        table.each_page(&mut |_| count += 1);
        count
    };
    let (short, long) = (Packed::of(&[b'v'; 64]), Packed::of(&[b'v'; 65]));
    for (field, value) in [("new", &short), ("field7", &long)] {
        let mut table = Table::<Pairs>::default();
        let write = |table: &mut Table<Pairs>, field: &str, value: &Packed<'_>| {
            let field = Packed::of(field.as_bytes());
            let pieces = [field.parts(), value.parts()].concat();
            match table.find(field.hash(), |element| field.leads(element)) {
                Some(place) => table.replace(place, &pieces),
                None => table.insert(field.hash(), &pieces),
            }
        };
        (0..128).for_each(|number| write(&mut table, &format!("field{number}"), &short));
        assert_eq!(pages_count(&table), 1);
        write(&mut table, field, value);
        assert!(pages_count(&table) > 20, "{field}");
        table.verify();
    }
}

#[test]
#[ignore = "slow"]
fn a_cursor_meets_all_that_is_there_all_the_time() {
    let mut random = Random(13);
    for round in 0..40 {
        let mut table = Table::<Members>::default();
        let insert = |table: &mut Table<Members>, text: &str| {
            let packed = Packed::of(text.as_bytes());
            table.insert(packed.hash(), &packed.parts());
        };
        (0..500).for_each(|number| insert(&mut table, &format!("stays{number}")));
        let (mut met, mut cursor, mut others, mut most) = (HashSet::new(), 0, Vec::new(), 0);
        loop {
            cursor = table.scan(cursor, 10, |element| _ = met.insert(element.to_vec()));
            assert!(cursor < 1 << 53);
            if cursor == 0 {
                break;
            }
            // Meanwhile the table grows and shrinks.
            for _ in 0..random.below(800) {
                if round % 2 == 0 && others.len() < 3000 || others.is_empty() {
                    most += 1;
                    others.push(format!("passes{most}"));
                    insert(&mut table, others.last().unwrap());
                } else {
                    let text = others.swap_remove(random.below(others.len()));
                    let packed = Packed::of(text.as_bytes());
                    let place = table.find(packed.hash(), |element| packed.leads(element)).unwrap();
                    table.remove(place);
                }
            }
        }
        let missed = (0..500).filter(|number| !met.contains(&Packed::of(format!("stays{number}").as_bytes()).parts().concat()));
        assert_eq!(missed.count(), 0, "round {round}");
    }
}

#[test]
fn every_element_of_a_table_is_picked_as_often_as_others() {
    let (mut table, mut random) = (Table::<Members>::default(), Random(17));
    for number in 0..1000 {
        let text = format!("element{number}");
        let packed = Packed::of(text.as_bytes());
        table.insert(packed.hash(), &packed.parts());
    }
    let mut counts = std::collections::HashMap::new();
    for _ in 0..200_000 {
        let place = table.pick(&mut random).unwrap();
        *counts.entry(hash(table.at(place))).or_insert(0) += 1;
    }
    // 200 on average, give or take 14: five times that in neither direction.
    assert!(counts.len() == 1000 && counts.values().all(|count| (130..270).contains(count)));
}

#[test]
fn a_sequence_is_a_vector_and_knows_what_it_takes() {
    let mut random = Random(19);
    let untold = &mut |_: &[u8], _, _| {};
    let (mut sequence, mut model) = (Sequence::<Members>::default(), Vec::<Vec<u8>>::new());
    for step in 0..40_000 {
        let text = if random.below(300) == 0 { "y".repeat(random.below(5000)) } else { format!("element{step}") };
        let element = Packed::of(text.as_bytes()).parts().concat();
        let index = random.below(model.len() + 1);
        let place = sequence.seek(index);
        match random.below(if step / 10_000 % 2 == 0 { 9 } else { 16 }) {
            0 => {
                sequence.insert(Position::default(), &[&element], untold);
                model.insert(0, element);
            }
            1..=3 => {
                sequence.insert(sequence.end(), &[&element], untold);
                model.push(element);
            }
            4..=7 => {
                sequence.insert(place.unwrap_or(sequence.end()), &[&element], untold);
                model.insert(index, element);
            }
            8 if place.is_some() => {
                sequence.replace(place.unwrap(), &[&element], untold);
                model[index] = element;
            }
            _ => {
                let end = model.len().min(index + random.below(4));
                sequence.remove_range(index..end, &mut |_, _| {}, untold);
                model.drain(index..end);
            }
        }
        assert_eq!(sequence.seek(index).and_then(|place| sequence.at(place)), model.get(index).map(Vec::as_slice));
        if step % 1000 == 0 {
            sequence.verify();
            let (mut forwards, mut backwards) = (Vec::new(), Vec::new());
            sequence.each(index, &mut |element| (forwards.push(element.to_vec()), true).1);
            sequence.each_back(index, &mut |element| (backwards.push(element.to_vec()), true).1);
            assert_eq!(forwards, model[index.min(model.len())..]);
            assert!(model.len() == index || backwards.iter().eq(model[..=index].iter().rev()));
        }
        if step % 7000 == 6999 {
            let mut number = 0;
            sequence.retain(&mut |_| (number % 3 == 0, number += 1).0);
            model = model.into_iter().step_by(3).collect();
        }
    }
}
