//! A full node evicts no more than it must, and one that may not evict refuses no more than it must.
//!
//! Lives here: engines at their limit. Not here: how they are driven (`shards`).

use pbcache::call::Fault;
use pbcache::command::Error;
use pbcache::key::Key;
use support::random::Random;

use super::shards::{Policy, Shards, call};

/// Symptom: keys of one tag had to fit into one core's share, beside dead keys on the other cores. Cause: a shard claimed memory only below its
/// share. Cure: idle shards keep half the pace of the one that evicts most.
#[test]
#[ignore = "slow"]
fn a_busy_core_gets_the_memory_of_dead_keys_and_not_that_of_keys_in_use() {
    let (mut shards, value) = (Shards::new(40, 4, Policy::Evict), [b'v'; 2000]);
    let read = |shards: &mut Shards, core: usize, keys: std::ops::Range<usize>, stores: bool| {
        shards.core = core;
        let is_hit = |key: &usize| {
            let name = format!("{core}:{key}");
            let is_hit = shards.ask(&format!("getrange {name} 0 0")).ends_with('v');
            if !is_hit && stores {
                shards.call(&[b"set", name.as_bytes(), &value]).unwrap();
            }
            is_hit
        };
        keys.filter(is_hit).count()
    };
    (0..22).for_each(|part| (0..4).for_each(|core| _ = read(&mut shards, core, part * 250..(part + 1) * 250, true)));
    let in_use = read(&mut shards, 1, 3000..5000, false);
    let mut hits = 0;
    for _ in 0..6 {
        hits = 0;
        for part in 0..18 {
            hits += read(&mut shards, 0, 10_000 + part * 500..10_500 + part * 500, true);
            assert!(part % 6 > 0 || read(&mut shards, 1, 3000..5000, false) == in_use);
            shards.rest();
        }
    }
    assert!(in_use > 1500 && hits > 8000, "{in_use}, {hits}");
    shards.verify();
}

/// Symptom: one more hash of 200 KB evicted half of the others, at times all but one. Cause: an evicted structure counted as used until
/// ticks had freed it, so the next one was evicted too. Cure: leaving memory is freed first, and nothing is evicted for it.
#[test]
#[ignore = "slow"]
fn a_full_node_holds_nine_tenths_of_any_mix() {
    // Lengths of hashes, and of strings.
    let mixes: [(&[usize], &[usize]); 5] = [
        (&[200_000], &[]),
        (&[70_000, 600_000], &[]),
        (&[200_000], &[500]),
        (&[20_000, 100_000], &[8000, 200_000]),
        (&[3000, 10_000, 400_000], &[1000, 30_000, 400_000]),
    ];
    for (cores, (hashes, strings)) in [1, 3, 1, 2, 3].into_iter().zip(mixes) {
        let (mut shards, mut random) = (Shards::new(32, cores, Policy::Evict), Random(23));
        let (limit, mut written, mut least) = (shards.arena.limit_bytes(), 0, u64::MAX);
        while written < 2 * limit {
            let is_hash = strings.is_empty() || random.one_in(2);
            let bytes = random.pick(if is_hash { hashes } else { strings });
            for _ in 0..50_000_usize.div_ceil(bytes) {
                shards.core = random.below(cores.into()) as usize;
                match is_hash {
                    true => shards.fill_hash(&format!("h{written}"), bytes).unwrap(),
                    false => set(&mut shards, written, bytes, "9999").unwrap(),
                }
                written += bytes;
            }
            if written > limit {
                let figures = shards.engines.iter().map(|engine| engine.statistics());
                least = least.min(figures.map(|figures| figures.item_bytes + figures.index_bytes).sum());
            }
        }
        let held = least as f64 / limit as f64;
        println!("{cores} cores, hashes {hashes:?}, strings {strings:?}: {held:.3} at least");
        assert!(held >= 0.9);
        shards.rest();
        assert_eq!(shards.arena.excess_bytes(), 0);
        shards.verify();
    }
}

/// Symptom: with `-M` a hash was refused though the memory was full of expired or deleted values. Cause: structures did not look for dead
/// memory, and sleeping cores kept theirs. Cure: one way to make room for all writes, which wakes the cores that may have some.
#[test]
#[ignore = "slow"]
fn dead_memory_of_any_core_is_used_before_a_write_is_refused() {
    for (policy, core) in [(Policy::Refuse, 0), (Policy::Refuse, 1), (Policy::Keep, 0), (Policy::Keep, 1)] {
        for (end, bytes) in
            ["expire", "flush", "delete"].into_iter().flat_map(|end| [2000, 20_000, 200_000].map(|bytes| (end, bytes)))
        {
            let mut shards = Shards::new(4, 2, policy);
            // Every fourth string stays, so that no segment expires as a whole.
            let count = (0..)
                .take_while(|&number| set(&mut shards, number, bytes, if number % 4 == 0 { "9999" } else { "60" }).is_ok())
                .count();
            shards.rest();
            match end {
                "expire" => shards.now = shards.now.plus_ms(100_000),
                "flush" => shards.engines[0].flush(shards.now),
                _ => (0..count).filter(|number| number % 4 != 0).for_each(|number| _ = shards.ask(&format!("del s{number}"))),
            }
            shards.core = core;
            for number in 0..30 {
                assert_eq!(shards.fill_hash(&format!("h{number}"), 40_000), Ok(()), "{policy:?} {core} {end} {bytes} {number}");
            }
            assert!(shards.engines.iter().all(|engine| engine.evicted_count() == 0));
            shards.verify();
        }
    }
}

/// Symptom: with `-M`, HSET right behind the DEL of a long hash was refused. Cause and cure: as for evicted structures.
#[test]
fn a_deleted_collection_is_free_memory_at_once() {
    let mut shards = Shards::new(8, 1, Policy::Refuse);
    shards.fill_hash("long", 800_000).unwrap();
    fill(&mut shards, 20_000);
    let engine = &mut shards.engines[0];
    assert!(matches!(call(engine, 0, &[b"del", b"long"], shards.now), Some(Ok(_))));
    assert!(matches!(call(engine, 0, &[b"hset", b"new", b"field", &vec![0; 300_000]], shards.now), Some(Ok(_))));
}

/// Symptom: with `-M` long collections grew beyond the limit. Cause: their growth is charged afterwards, and no eviction followed. Cure: a node
/// above its limit refuses commands that add.
#[test]
fn collections_stop_growing_where_nothing_is_evicted() {
    let mut shards = Shards::new(8, 1, Policy::Refuse);
    shards.fill_hash("long", 40_000).unwrap();
    fill(&mut shards, 20_000);
    assert_eq!(shards.fill_hash("long", 800_000), Err(Error::OutOfMemory));
    assert!(shards.arena.excess_bytes() < 100_000);
    assert_eq!(shards.ask("del long"), ":1");
}

#[test]
fn a_full_node_refuses_without_waiting_and_an_overdraft_is_never_refused() {
    for policy in [Policy::Refuse, Policy::Keep] {
        let mut shards = Shards::new(4, 2, policy);
        let count = fill(&mut shards, 2000);
        shards.waits = 0;
        for bytes in [2000, 90_000, 300_000] {
            assert_eq!(set(&mut shards, count, bytes, "9999"), Err(Error::OutOfMemory));
        }
        assert_eq!((shards.waits, shards.engines[0].refused_count()), (0, 4));
        for engine in &mut shards.engines {
            assert_eq!(engine.ensure_room(100_000, 0, shards.now), Err(Fault::Full));
            for bytes in [2000, 90_000, 300_000] {
                let (name, value) = (bytes.to_string(), vec![0; bytes]);
                let answer = engine.overdraw(|engine| call(engine, 0, &[b"set", name.as_bytes(), &value], shards.now));
                assert!(matches!(answer, Some(Ok(_))), "{policy:?} {bytes}");
            }
            assert_eq!(engine.evicted_count(), 0);
        }
        assert_eq!(set(&mut shards, count, 300_000, "9999"), Err(Error::OutOfMemory));
        shards.verify();
    }
}

/// Symptom: keys made to collide were acknowledged and not there, and later their core never ended a drain; with `-M` they evicted others.
/// Cause: the record was written before the index had taken it. Cure: the index is asked first.
#[test]
fn a_key_that_the_index_cannot_take_is_refused() {
    for policy in [Policy::Keep, Policy::Refuse] {
        let mut shards = Shards::new(4, 1, policy);
        let names = (0..).map(|number| format!("k{number}")).filter(|name| Key::new(name.as_bytes()).hash.is_multiple_of(64));
        let stored: Vec<String> = names.take(100).filter(|name| shards.ask(&format!("set {name} v")) == "+OK").collect();
        assert_eq!(stored.len(), 64);
        assert!(stored.iter().all(|name| shards.ask(&format!("get {name}")) == "$1 v"));
        shards.verify();
    }
}

/// Stores strings of one length until one is refused. Returns how many.
fn fill(shards: &mut Shards, bytes: usize) -> usize {
    let count = (0..).take_while(|&number| set(shards, number, bytes, "9999").is_ok()).count();
    shards.rest();
    count
}

fn set(shards: &mut Shards, number: usize, bytes: usize, seconds: &str) -> Result<(), Error> {
    shards.call(&[b"set", format!("s{number}").as_bytes(), &vec![0; bytes], b"ex", seconds.as_bytes()]).map(drop)
}
