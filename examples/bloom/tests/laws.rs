//! The invariants of every pbcache type, tested on this one; and its replies.
//!
//! Lives here: which commands are tried. Not here: the laws (`pbcache::types::type_laws`).

use pbcache::call::{Random, Registry};
use pbcache::types::type_laws::{self, Bench, Words};
use support::counting::{self, Counting};

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn registry() -> Registry {
    let mut registry = pbcache::types::registry();
    registry.add(Some(bloom::TYPE), bloom::SPECS);
    registry
}

fn command(random: &mut Random) -> Words {
    let key = ["a", "b", "c"][random.below(3)];
    let element = random.below(5_000);
    let line = match random.below(20) {
        0 => format!("bf.reserve {key} 0.0{} {}", random.below(12), random.below(12_000)),
        1 => format!("bf.reserve {key} 0.1 10 nonscaling"),
        2 => format!("del {key}"),
        3 => format!("bf.info {key}"),
        4..8 => format!("bf.exists {key} {element}"),
        8 => format!("bf.mexists {key} {element} x"),
        9..15 => format!("bf.add {key} {element}"),
        _ => format!("bf.madd {key} {}", (element..element + 50).map(|number| format!("{number} ")).collect::<String>().trim()),
    };
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

#[test]
fn filters_keep_the_laws() {
    for seed in 1..5 {
        let met = type_laws::check(&registry(), seed, 2_000, command);
        assert!(met.answered > 1_000 && met.large > 100 && met.taken > 50, "{met:?}");
    }
}

#[test]
fn filters_take_as_much_memory_as_they_say() {
    let registry = registry();
    let mut bench = Bench::new(&registry);
    for size in ["5000", "70000", "900000"] {
        bench.ask(&format!("bf.reserve {size} 0.01 {size}")).unwrap();
        bench.ask(&format!("bf.add {size} x")).unwrap();
    }
    let forms = type_laws::large_forms(&mut bench);
    assert_eq!(forms.len(), 3);
    forms.into_iter().for_each(|form| type_laws::check_footprint(form, counting::allocated_bytes));
}

#[test]
fn the_answers_are_those_of_redisbloom() {
    let registry = registry();
    let mut bench = Bench::new(&registry);
    for (line, answer) in [
        ("bf.reserve a 0.01 1000", "+OK"),
        ("bf.add a x", ":1"),
        ("bf.add a x", ":0"),
        ("bf.madd a x y", "*2 :0 :1"),
        ("bf.mexists a x y z", "*3 :1 :1 :0"),
        ("bf.exists nothing x", ":0"),
        ("bf.info a items", "*1 :2"),
        ("type a", "+MBbloom--"),
        ("bf.reserve full 0.01 1 nonscaling", "+OK"),
        ("bf.madd full x y", "*2 :1 -ERR non scaling filter is full"),
    ] {
        assert_eq!(bench.ask(line).as_deref(), Ok(answer), "{line}");
    }
}
