//! Streams without a server: against a plain model, in both forms, on their way to others, and in their stored bytes.
//!
//! Lives here: random commands, and the laws of forms. Not here: memory (`allocation/streams`), Redis's answers (`transcripts`,
//! `redis/streams`), waiting (`node/streams`), rings (`ring_collections`, `simulation`).

mod followers;
mod formats;
mod model;

use pbcache::call::{Keys as _, Random};
use pbcache::types::built_in;
use pbcache::types::type_laws::{self, Bench};

/// Commands on the key `k`. `I` stands for an id, `N` for a number, `G` for a group, `C` for a consumer, `F` for a text, `S` for a name.
const ADDS: &[&str] = &["XADD k I a F b F", "XADD k I a F b F", "XADD k I S F", "XADD k MAXLEN ~ 400 I F F a N"];
const OTHERS: &[&str] = &[
    "XDEL k I I I",
    "XRANGE k I + COUNT N",
    "XREVRANGE k I - COUNT N",
    "XREAD COUNT N STREAMS k I",
    "XINFO STREAM k FULL",
    "XINFO GROUPS k",
    "XGROUP CREATE k G I",
    "XGROUP SETID k G I",
    "XGROUP CREATECONSUMER k G C",
    "XREADGROUP GROUP G C COUNT N STREAMS k >",
    "XREADGROUP GROUP G C COUNT N STREAMS k >",
    "XREADGROUP GROUP G C COUNT 3 NOACK STREAMS k >",
    "XREADGROUP GROUP G C COUNT N STREAMS k I",
    "XACK k G I I I I I I",
    "XPENDING k G I + N",
    "XCLAIM k G C 0 I I FORCE RETRYCOUNT N",
    "XAUTOCLAIM k G C 0 I COUNT N",
];
const RARE: &[&str] = &[
    "XTRIM k MAXLEN N",
    "XTRIM k MAXLEN 0",
    "XTRIM k MINID I",
    "XGROUP DESTROY k G",
    "XGROUP DELCONSUMER k G C",
    "XSETID k I",
];
/// Those of Redis 8.
const NEWER: &[&str] = &[
    "XADD k IDMP C S I a F",
    "XADD k IDMPAUTO G I a N",
    "XADD k ACKED MAXLEN 200 I a F",
    "XADD k DELREF MAXLEN ~ 300 I a F",
    "XIDMPRECORD k C S I",
    "XDELEX k DELREF IDS 2 I I",
    "XACKDEL k G ACKED IDS 3 I I I",
    "XNACK k G SILENT IDS 4 I I I I FORCE",
    "XNACK k G FAIL IDS 4 I I I I",
    "XREADGROUP GROUP G C COUNT 2 CLAIM 0 STREAMS k >",
];

/// Makes random commands whose ids rise, and meet those that were added before.
#[derive(Default)]
struct Commands {
    added: usize,
    /// Without groups a stream may be small.
    lacks_groups: bool,
    /// With the commands of Redis 8, and ids that pass the bench's time: the first receipts expire, and later ones do not.
    is_newer: bool,
}

impl Commands {
    fn next(&mut self, random: &mut Random) -> String {
        let lines = [RARE, OTHERS, ADDS][random.below(60).div_ceil(30)];
        let line = match self.is_newer {
            true if random.below(400) == 0 => "XCFGSET k IDMP-MAXSIZE N",
            true if random.below(3) == 0 => NEWER[random.below(NEWER.len())],
            _ => lines[random.below(lines.len())],
        };
        if self.lacks_groups && line.contains(" G") {
            return self.next(random);
        }
        self.added += usize::from(line.starts_with("XADD"));
        let word = |word| match word {
            "I" => {
                let back = if line.starts_with("XADD") { 0 } else { random.below(self.added.min(150) + 1) };
                let first_ms = if self.is_newer { 1_699_999_897_000 } else { 0 };
                format!("{}-{}", first_ms + (self.added - back) / 3 * 100, (self.added - back) % 3)
            }
            "N" => (1 + random.below(90)).to_string(),
            "G" => ["", "g", "g\0", "other"][random.below(4)].to_string(),
            "C" => format!("c{}", random.below(5)),
            "S" => format!("name{}", random.below(300)),
            "F" if random.below(60) == 0 => "x".repeat(random.below(3000)),
            "F" if random.below(3) == 0 => (random.below(70_000) as i64 - 300).to_string(),
            "F" => format!("text{}", random.below(900)),
            word => word.to_string(),
        };
        line.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }
}

/// The packed form of the key `k`.
fn packed(bench: &mut Bench<'_>) -> Vec<u8> {
    bench.keys.peek(b"k").map_or(Vec::new(), |stored| stored.value.packed().into_owned())
}

#[test]
#[ignore = "slow"]
fn streams_keep_the_laws_of_types() {
    for (seed, lacks_groups, is_newer) in [(1, true, false), (2, false, false), (3, false, true)] {
        let mut commands = Commands { lacks_groups, is_newer, ..Commands::default() };
        let met = type_laws::check(built_in(), seed, 900, |random| {
            commands.next(random).split(' ').map(|word| word.as_bytes().to_vec()).collect()
        });
        assert!(met.answered > 500 && met.large > 100 && met.taken > 2, "{met:?}");
    }
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    let mut bench = Bench::new(built_in());
    (1..=1000).for_each(|id| _ = bench.ask(&format!("XADD k {id} a b")).unwrap());
    for (bound, removed) in [("MAXLEN ~ 901", 0), ("MAXLEN 555", 445), ("MAXLEN ~ 444", 55), ("MINID ~ 900 LIMIT 299", 200)] {
        assert_eq!(bench.ask(&format!("XTRIM k {bound}")).unwrap(), format!(":{removed}"), "{bound}");
    }
    (0..9).for_each(|_| _ = bench.ask(&format!("XADD long MAXLEN ~ 3 * a {}", "v".repeat(3000))).unwrap());
    assert_eq!(bench.ask("XLEN long").unwrap(), ":3");
}

#[test]
fn a_group_that_has_never_read_has_nothing_pending() {
    let mut bench = Bench::new(built_in());
    bench.ask("XGROUP CREATE k g 0 MKSTREAM").unwrap();
    assert_eq!(["XACK k g 1", "XCLAIM k g c 0 1"].map(|line| bench.ask(line).unwrap()), [":0", "*0"]);
}

#[test]
fn a_dump_restores_the_same_stream_and_a_damaged_one_is_refused_or_sound() {
    [false, true].into_iter().for_each(check_dumps);
}

fn check_dumps(is_newer: bool) {
    let (mut random, mut commands, mut bench) =
        (Random(3), Commands { is_newer, ..Commands::default() }, Bench::new(built_in()));
    let (mut other, mut taken) = (Bench::new(built_in()), 0);
    bench.ask("XADD k 0-1 a b").unwrap();
    for step in 0..1200 {
        _ = bench.ask(&commands.next(&mut random));
        if step > 100 && step % 40 > 0 {
            continue;
        }
        let answer = bench.run(&[b"DUMP", b"k"]).unwrap();
        let mut dump = answer[answer.iter().position(|byte| *byte == b'\n').unwrap() + 1..answer.len() - 2].to_vec();
        other.run(&[b"RESTORE", b"k", b"0", &dump, b"REPLACE"]).unwrap();
        // A dump leaves out expired receipts, and has only the order of released entries, not their turns.
        assert!(is_newer || packed(&mut other) == packed(&mut bench), "step {step}");
        assert!(other.run(&[b"DUMP", b"k"]).unwrap() == answer, "step {step}");
        for _ in 0..4 {
            let (end, crc) = (dump.len() - 8, crc::Crc::<u64>::new(&crc::CRC_64_REDIS));
            dump[random.below(end - 2)] = random.number() as u8;
            let sum = crc.checksum(&dump[..end]);
            dump[end..].copy_from_slice(&sum.to_le_bytes());
            taken += usize::from(other.run(&[b"RESTORE", b"k", b"0", &dump, b"REPLACE"]).is_ok());
            _ = other.ask(&commands.next(&mut random));
        }
    }
    assert!((20..400).contains(&taken), "{taken}");
}

#[test]
fn a_receipt_expires_with_the_time_of_its_entry() {
    let mut bench = Bench::new(built_in());
    let mut ask = |line| bench.ask(line).unwrap();
    // 100 seconds before the bench's time, and a millisecond later.
    ask("XADD k IDMP p old 1699999900000 a b");
    let young = ask("XADD k IDMP p young 1699999900001 a b");
    assert_eq!(ask("XADD k IDMP p young * a b"), young);
    assert!(ask("XADD k IDMP p old * a b").contains("1700000000000-0"));
    assert_eq!(ask("XLEN k"), ":3");
}
