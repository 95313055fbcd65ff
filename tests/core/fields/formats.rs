//! The stored bytes of hashes with deadlines, format 1. Other nodes and files have them, so they never change.
//!
//! Lives here: the packed form, the changes, and the laws of forms. Not here: the frames and records around them (`node/disk/formats`).

use pbcache::call::images::{Form, Value};
use pbcache::call::{Content, Keys as _, Kind};
use pbcache::types::built_in;
use pbcache::types::type_laws::{self, Bench};

const KIND: Kind = Kind(6);

/// `T` is the deadline 4,000,000,000,000 ms, `U` is one more, and `P` is 1,000 ms.
fn bytes(text: &str) -> Vec<u8> {
    let digits = text.replace('T', "c600409452a303").replace('U', "c601409452a303").replace('P', "c2e803").replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn stored(bench: &mut Bench<'_>) -> (Kind, Option<u64>, Vec<u8>) {
    let stored = bench.keys.peek(b"k").unwrap();
    (stored.kind, stored.deadline, stored.value.packed().into_owned())
}

#[test]
fn the_packed_form_stays_and_a_hash_without_deadlines_is_a_plain_one() {
    let mut bench = Bench::new(built_in());
    for (line, kind, deadline, packed) in [
        ("HSETEX k FIELDS 2 a x b 7", Kind::HASH, None, "d4  0161 0178  0162 d9"),
        ("HPEXPIREAT k 4000000000000 FIELDS 1 a", KIND, None, "d2  0161 0178 T  0162 d9 d2"),
        ("PEXPIREAT k 4000000000001", KIND, Some(4_000_000_000_001), "U  0161 0178 T  0162 d9 d2"),
        ("HDEL k b", KIND, Some(4_000_000_000_000), "U  0161 0178 T"),
        ("HSET k a y", Kind::HASH, Some(4_000_000_000_001), "d3  0161 0179"),
    ] {
        bench.ask(line).unwrap();
        assert_eq!(stored(&mut bench), (kind, deadline, bytes(packed)), "{line}");
    }
}

#[test]
fn the_changes_stay() {
    let mut bench = Bench::new(built_in());
    bench.keys.tells_changes = true;
    bench.ask(&format!("HSETEX k EX 99 FIELDS 1 long {}", "v".repeat(5000))).unwrap();
    for (line, changes) in [
        ("HSET k a x", "31 0161 0178 d2"),
        ("HPEXPIREAT k 4000000000000 FIELDS 1 a", "31 0161 0178 T"),
        ("PEXPIREAT k 4000000000001", "15 U"),
        ("HDEL k long", "12 046c6f6e67"),
    ] {
        let value = bench.keys.take_out(b"k").unwrap().value;
        bench.keys.bring(b"k", value);
        bench.ask(line).unwrap();
        assert_eq!(bench.keys.take_changes(b"k"), Some(bytes(changes)), "{line}");
    }
    let (Content::Large(large), mut part) = (bench.keys.peek(b"k").unwrap().value, Vec::new()) else { panic!("it is packed") };
    assert!(!large.show_part(&mut Vec::new(), 1000, &mut part));
    assert_eq!(part, bytes("15 U  31 0161 0178 T"));
    let mut newcomer = built_in().type_of(KIND).unwrap().begin.unwrap()();
    assert!(newcomer.change(&part, true));
    assert_eq!(Content::Large(&*newcomer).packed(), bytes("U  0161 0178 T"));
}

/// No engine has freed these fields, and they are enough for an answer in pieces.
#[test]
fn readers_skip_stored_fields_that_have_expired() {
    let mut packed = bytes("d2  0161 0178 T");
    (0..4000).for_each(|number| packed.extend([&[100][..], format!("{number:x>100}").as_bytes(), &bytes("d2 P")].concat()));
    let mut bench = Bench::new(built_in());
    bench.keys.bring(b"k", Some(Value { kind: KIND, form: Form::Packed(packed), deadline: None, client_flags: 0, version: 1 }));
    for (line, answer) in [
        ("HGETALL k", "%1 $1 a $1 x"),
        ("HRANDFIELD k", "$1 a"),
        ("HRANDFIELD k -2", "*2 $1 a $1 a"),
        ("HRANDFIELD k 9", "*1 $1 a"),
        ("HSCAN k 0 NOVALUES", "*2 $1 0 *1 $1 a"),
        ("HDEL k a", ":1"),
        ("EXISTS k", ":0"),
    ] {
        assert_eq!(bench.ask(line).unwrap(), answer, "{line}");
    }
}

#[test]
fn hashes_with_deadlines_keep_the_laws_of_types() {
    const LINES: [&str; 9] = [
        "HSETEX k EX N FIELDS 2 F V F N",
        "HSET k F V F V",
        "HPEXPIRE k N GT FIELDS 2 F F",
        "HPERSIST k FIELDS 1 F",
        "HGETDEL k FIELDS 3 F F F",
        "HINCRBY k F N",
        "HPTTL k FIELDS 2 F F",
        "EXPIRE k 99",
        "HLEN k",
    ];
    let met = type_laws::check(built_in(), 1, 900, |random| {
        let line = LINES[random.below(LINES.len())];
        let word = |word| match word {
            "F" => format!("f{}", random.below(50)),
            "N" => random.below(9).to_string(),
            "V" => "v".repeat(random.below(700)),
            word => word.to_string(),
        };
        line.split(' ').map(word).map(String::into_bytes).collect()
    });
    assert!(met.answered > 500 && met.large > 100 && met.taken > 2, "{met:?}");
}
