//! The stored bytes of streams, formats 1 and 2. Other nodes and files have them, so they never change.
//!
//! Lives here: one sample of the packed form, and one of each change. Not here: the frames and records around them (`cluster/releases`, `node/formats`).

use pbcache::call::{Content, Kind};
use pbcache::types::built_in;
use pbcache::types::type_laws::Bench;

use super::followers::begin;
use super::packed;

/// Each command with its changes. `T` is the time of a bench, 1,700,000,000,000 ms, and `U` is one more.
const CHANGES: [(&str, &str); 11] = [
    ("XADD k 1-1 a b", "02 07 0101 02 0161 0162"),
    ("XADD k 300-0 a 7 n -1", "02 0b ac0200 04 0161 d9 016e c901"),
    ("XADD k MAXLEN 2 300-1 a b", "02 08 ac0201 02 0161 0162  05 0101"),
    ("XREADGROUP GROUP g c STREAMS k >", "06 0167 ac0201 04  08 0163 T U  0a ac0200 T 01  0a ac0201 T 01"),
    ("XACK k g 300-1", "06 0167 ac0201 04  0b ac0201"),
    ("XDEL k 300-1", "04 ac0201"),
    ("XSETID k 400-2 ENTRIESADDED 9", "01 900302 ac0201 09"),
    ("XGROUP CREATECONSUMER k g d", "06 0167 ac0201 04  08 0164 T 00"),
    ("XGROUP DELCONSUMER k g d", "06 0167 ac0201 04  09 0164"),
    ("XGROUP CREATE k h $", "06 0168 900302 00"),
    ("XGROUP DESTROY k h", "07 0168"),
];
const PACKED: &str = "900302 ac0201 09 01 0c  0b ac0200 04 0161 d9 016e c901  06 0167 ac0201 04  08 0163 T U  0a ac0200 T 01";
/// A part, which has the head, the groups and then the entries.
const PART: &str = "01 900302 ac0201 09  06 0167 ac0201 04  08 0163 T U  0a ac0200 T 01  03 0b ac0200 04 0161 d9 016e c901";

/// The changes of format 2, on the stream that those of format 1 have left.
const CHANGES_2: [(&str, &str); 4] = [
    ("XNACK k g SILENT IDS 1 300-0", "06 0167 ac0201 04  0c ac0200 00 00"),
    ("XCFGSET k IDMP-DURATION 9 IDMP-MAXSIZE 1", "0d 09 01 00 00  10"),
    ("XADD k IDMP p m * a b", "02 0c T00 02 0161 0162  0d 09 01 01 00  0e 0170 016d T00"),
    ("XADD k IDMP p n * a b", "02 0c T01 02 0161 0162  0d 09 01 02 00  0e 0170 016e T01  0f 0170 016d"),
];
const PACKED_2: &str = "T01 ac0201 0b 03 26  0b ac0200 04 0161 d9 016e c901  0c T00 02 0161 0162  0c T01 02 0161 0162 \
    06 0167 ac0201 04  08 0163 T U  0c ac0200 00 00  0d 09 01 02 00  0e 0170 016e T01";

fn bytes(text: &str) -> Vec<u8> {
    let digits = text.replace('T', "80d095ffbc31").replace('U', "81d095ffbc31").replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn the_stored_bytes_stay() {
    let mut bench = Bench::new(built_in());
    bench.keys.tells_changes = true;
    bench.ask("XGROUP CREATE k g 0 MKSTREAM").unwrap();
    assert_eq!(packed(&mut bench), bytes("0000 0000 00 00 00  06 0167 0000 00"));
    for (all, whole) in [(&CHANGES[..], PACKED), (&CHANGES_2, PACKED_2)] {
        for (line, changes) in all {
            let value = bench.keys.take_out(b"k").unwrap().value;
            bench.keys.bring(b"k", value);
            bench.ask(line).unwrap();
            assert_eq!(bench.keys.take_changes(b"k"), Some(bytes(changes)), "{line}");
        }
        assert_eq!(packed(&mut bench), bytes(whole));
    }
    let mut newcomer = begin();
    assert!(newcomer.change(&bytes(PART), true));
    assert_eq!(Content::Large(&*newcomer).packed(), bytes(PACKED));
}

#[test]
fn a_stream_has_one_packed_form() {
    let check = built_in().type_of(Kind::STREAM).unwrap().check;
    assert!(check(&bytes(PACKED)) && check(&bytes(PACKED_2)) && check(&bytes("0101 0000 01 01 08  07 0101 02 0161 0162")));
    for (wrong, why) in [
        ("8000 00 0000 00 00 00", "a number with a zero behind it"),
        ("0100 0000 01 01 08  07 0101 02 0161 0162", "an entry behind the last id"),
        ("0101 0000 01 02 08  07 0101 02 0161 0162", "a wrong count"),
        ("0101 0000 01 01 08  07 0101 02 0161 0137", "a number as a text"),
        ("0101 0000 01 01 06  05 0101 01 0161", "a shape"),
        ("0000 0000 00 00 00  06 0168 0000 00  06 0167 0000 00", "groups out of order"),
        ("0000 0000 00 00 00  06 0167 0000 00  0a 0101 00 01", "a pending entry without a consumer"),
        ("0000 0000 00 00 00  06 0167 0000 00  08 0163 0000  0a 0101 00 01  08 0164 0000  0a 0101 00 01", "one with two"),
        ("0000 0000 00 00 00  0d 64 64 00 00", "a ledger that is the default"),
        ("0000 0000 00 00 00  0d 00 64 00 00", "a window of no time"),
        ("0000 0000 00 00 00  0e 0170 016e 0101  0e 0170 016d 0102", "receipts out of order"),
        ("0000 0000 00 00 00  06 0167 0000 00  0c 0101 01 00  0c 0102 00 00", "released entries out of order"),
    ] {
        assert!(!check(&bytes(wrong)), "{why}");
    }
}
