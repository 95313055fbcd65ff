//! The law of changes: what is told of them gives another node the same bytes, whether it has the stream or gets it part by part.
//!
//! Lives here: followers in memory. Not here: links and versions (`ring_collections`).

use pbcache::call::{Content, Keys as _, Kind, Large, Random};
use pbcache::types::built_in;
use pbcache::types::type_laws::Bench;

use super::{Commands, packed};

pub fn begin() -> Box<dyn Large> {
    built_in().type_of(Kind::STREAM).unwrap().begin.unwrap()()
}

/// Runs commands on a stream with a group. Returns how many newcomers became whole, or the step at which somebody had other bytes.
fn run(lines: &mut dyn Iterator<Item = String>, part_bytes: usize, tells_newcomer: bool) -> Result<usize, usize> {
    let mut bench = Bench::new(built_in());
    bench.keys.tells_changes = true;
    bench.ask("XGROUP CREATE k stays 0 MKSTREAM").unwrap();
    let mut follower = built_in().type_of(Kind::STREAM).and_then(|row| (row.grow)(&packed(&mut bench))).unwrap();
    let (mut newcomer, mut cursor, mut whole_count) = (begin(), Vec::new(), 0);
    for (step, line) in lines.enumerate() {
        let value = bench.keys.take_out(b"k").unwrap().value;
        bench.keys.bring(b"k", value);
        _ = bench.ask(&line);
        let changes = bench.keys.take_changes(b"k").unwrap_or_default();
        let Content::Large(large) = bench.keys.peek(b"k").unwrap().value else { panic!("{line}: it is packed") };
        let is_same = |other: &dyn Large| Content::Large(other).packed() == Content::Large(large).packed();
        assert!(follower.change(&changes, false), "{line}");
        if !cursor.is_empty() && tells_newcomer {
            assert!(newcomer.change(&changes, true), "{line}");
        }
        large.follow(&mut cursor, &changes);
        let mut part = Vec::new();
        let goes_on = large.show_part(&mut cursor, part_bytes, &mut part);
        let is_sound = newcomer.change(&part, true) && (goes_on || (newcomer.change(&[], false) && is_same(&*newcomer)));
        if !is_sound || (step % 16 == 0 && !is_same(&*follower)) {
            return Err(step);
        }
        if !goes_on {
            (newcomer, cursor, whole_count) = (begin(), Vec::new(), whole_count + 1);
        }
    }
    Ok(whole_count)
}

fn random_lines(seed: u64, is_newer: bool) -> impl Iterator<Item = String> {
    let (mut random, mut commands) = (Random(seed), Commands { is_newer, ..Commands::default() });
    (0..3000).map(move |_| commands.next(&mut random))
}

#[test]
#[ignore = "slow"]
fn what_is_told_of_changes_makes_others_have_the_same() {
    for (seed, part_bytes, is_newer) in [(1, 0, false), (2, 100, false), (3, 1500, false), (4, 0, true), (5, 300, true)] {
        let whole_count = run(&mut random_lines(seed, is_newer), part_bytes, true);
        assert!(whole_count.is_ok_and(|count| count > 2), "seed {seed}: {whole_count:?}");
    }
    assert!(run(&mut random_lines(2, false), 100, false).is_err(), "a planted mistake is not seen");
}

#[test]
fn an_entry_below_the_cursor_reaches_a_newcomer() {
    // Parts of one element each: the newcomer has entry 5 when the stream begins anew.
    let lines = ["XADD k 5 a b", "XADD k 6 a b", "XTRIM k MAXLEN 0", "XSETID k 0-0", "XADD k 1 a b"];
    let is_whole = |follows| {
        let (mut bench, mut newcomer, mut cursor) = (Bench::new(built_in()), begin(), Vec::new());
        bench.keys.tells_changes = true;
        bench.ask("XGROUP CREATE k g 0 MKSTREAM").unwrap();
        let mut show = |bench: &mut Bench<'_>, changes: &[u8], count: usize| {
            let Content::Large(large) = bench.keys.peek(b"k").unwrap().value else { panic!("it is packed") };
            if follows {
                large.follow(&mut cursor, changes);
            }
            let mut part = changes.to_vec();
            (0..count).for_each(|_| _ = large.show_part(&mut cursor, 0, &mut part));
            assert!(newcomer.change(&part, true));
        };
        lines[..2].iter().for_each(|line| _ = bench.ask(line).unwrap());
        show(&mut bench, &[], 2);
        let value = bench.keys.take_out(b"k").unwrap().value;
        bench.keys.bring(b"k", value);
        lines[2..].iter().for_each(|line| _ = bench.ask(line).unwrap());
        let changes = bench.keys.take_changes(b"k").unwrap();
        show(&mut bench, &changes, 3);
        *Content::Large(&*newcomer).packed() == packed(&mut bench)
    };
    assert!(is_whole(true));
    assert!(!is_whole(false), "a planted mistake is not seen");
}

#[test]
fn any_bytes_are_changes_or_none() {
    let (mut random, mut large, mut taken) = (Random(7), begin(), 0);
    let check = built_in().type_of(Kind::STREAM).unwrap().check;
    for _ in 0..60_000 {
        // Small numbers are codes, lengths, ids and names that meet.
        let mut bytes = if random.below(2) == 0 { b"\x06\x01g\0\0\0\x08\x01c\x01\0".to_vec() } else { Vec::new() };
        bytes.push(random.below(17) as u8);
        if random.below(4) == 0 {
            bytes.extend([5, random.below(128) as u8, 1, 2, 0, 0xd2]);
        } else {
            (0..random.below(6)).for_each(|_| bytes.push(random.number() as u8 >> [0, 5, 6, 6][random.below(4)]));
        }
        let is_part = random.below(2) == 0;
        if large.change(&bytes, is_part) && !is_part {
            taken += 1;
            let packed = Content::Large(&*large).packed();
            assert!(packed.len() == large.packed_bytes() && check(&packed), "{bytes:02x?}");
        }
        if random.below(100) == 0 {
            while large.shed() {}
            large = begin();
        }
    }
    assert!(taken > 1000, "{taken} were changes");
}
