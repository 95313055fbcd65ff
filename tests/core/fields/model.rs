//! Engines with a clock of their own, against a plain model: a field is seen until its deadline, whenever its memory is freed.
//!
//! Lives here: the model, a replica that purges at other times, and the bounds of memory. Not here: sockets (`node/switching/fields`).

use std::collections::BTreeMap;

use pbcache::arena::Arena;
use pbcache::call::Random;
use pbcache::command::{Call, Command, Replica, Reply, Value, Verb};
use pbcache::engine::{Engine, Merge, Options, Replication, Wanted};
use pbcache::key::Key;
use pbcache::time::Timestamp;
use pbcache::types::built_in;

const START: Timestamp = Timestamp { unix_ms: 1_800_000_000_000 };
const MEMORY_BYTES: usize = 64 << 20;

fn engine(node: Option<u16>) -> Engine {
    let replication = node.map(|node| Replication { buckets: 64, tombstone_s: 4000, node });
    let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication };
    let mut engine = Engine::with_secret(options, Arena::new(MEMORY_BYTES, MEMORY_BYTES, 1).unwrap(), [1, 2]);
    engine.serve(built_in());
    engine
}

/// The strings and numbers of an answer; `nil` for a null.
fn ask(engine: &mut Engine, line: &str, now: Timestamp) -> Vec<String> {
    let words: Vec<&str> = line.split(' ').collect();
    let call = Call { number: built_in().find(&words[0].to_lowercase()).unwrap(), writes: true, ..Call::default() };
    let bytes: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    let command = Command { key: Key::new(words[1].as_bytes()), verb: Verb::Call(call), value: Value::Bytes(bytes.as_bytes()) };
    engine.forget_changes();
    let Reply::Encoded(answer) = engine.execute(&command, now) else { panic!("{line} has failed") };
    let answer = String::from_utf8_lossy(answer).replace("$-1", "nil");
    answer.lines().filter(|line| !line.starts_with(['$', '*'])).map(|line| line.trim_start_matches(':').into()).collect()
}

fn tidy(engine: &mut Engine, now: Timestamp) {
    assert!((0..100_000).any(|_| !engine.tick(now, 256)), "the background work has no end");
}

/// Sends the last write of `k` as a ring does: its changes, or the whole value where they do not fit. True for changes.
fn replicate(source: &mut Engine, target: &mut Engine, now: Timestamp) -> bool {
    let key = Key::new(b"k");
    let Some(version) = source.copy_of(&key, now).map(|replica| replica.version) else { return false };
    let delta = source.changes_to(version).map(|(base, changes)| (base, changes.to_vec()));
    let replica = source.copy_of(&key, now).unwrap();
    let merged = delta
        .and_then(|(base, changes)| target.merge_changes(&Replica { value: Value::Bytes(&changes), ..replica }, base, now));
    if merged.is_none() {
        assert_ne!(target.merge(&Replica { value: Value::Bytes(&replica.value.to_vec()), ..replica }, now), Merge::Busy);
    }
    merged == Some(Merge::Taken)
}

#[derive(Default)]
struct Model {
    fields: BTreeMap<String, Field>,
    deadline: Option<u64>,
}

struct Field {
    value: String,
    deadline: Option<u64>,
}

impl Model {
    fn advance(&mut self, now_ms: u64) {
        self.fields.retain(|_, field| field.deadline.is_none_or(|deadline| deadline > now_ms));
        if self.fields.is_empty() || self.deadline.is_some_and(|deadline| deadline <= now_ms) {
            *self = Self::default();
        }
    }

    /// Makes a random change, and returns its command and answer. Without `may_last`, all new fields expire.
    fn change(&mut self, random: &mut Random, now_ms: u64, may_last: bool) -> (String, i64) {
        let (name, value) = (format!("f{}", random.below(200)), "v".repeat(1 + random.below(200)));
        let (deadline, exists) = (now_ms + 1 + random.below(2000) as u64, !self.fields.is_empty());
        match (random.below(200), self.fields.get_mut(&name)) {
            (0, _) if exists => {
                self.deadline = Some(deadline + 2000);
                (format!("PEXPIREAT k {}", deadline + 2000), 1)
            }
            (1..3, _) => ("PERSIST k".into(), self.deadline.take().is_some().into()),
            (3..20, _) => (format!("HDEL k {name}"), self.fields.remove(&name).is_some().into()),
            (20..40, field) => (
                format!("HPEXPIREAT k {deadline} FIELDS 1 {name}"),
                field.map_or(-2, |field| {
                    field.deadline = Some(deadline);
                    1
                }),
            ),
            (40..50, field) if may_last => {
                (format!("HPERSIST k FIELDS 1 {name}"), field.map_or(-2, |field| field.deadline.take().map_or(-1, |_| 1)))
            }
            (50..70, _) if may_last => {
                (format!("HSET k {name} {value}"), self.fields.insert(name, Field { value, deadline: None }).is_none().into())
            }
            _ => {
                let line = format!("HSETEX k PXAT {deadline} FIELDS 1 {name} {value}");
                self.fields.insert(name, Field { value, deadline: Some(deadline) });
                (line, 1)
            }
        }
    }

    #[track_caller]
    fn expect(&self, engine: &mut Engine, now: Timestamp, random: &mut Random) {
        let number = |deadline: Option<u64>| deadline.map_or(-1, |deadline| deadline as i64).to_string();
        let all = ask(engine, "HGETALL k", now);
        let mut pairs: Vec<_> = all.chunks(2).map(|pair| (&pair[0], &pair[1])).collect();
        pairs.sort();
        assert!(pairs.into_iter().eq(self.fields.iter().map(|(name, field)| (name, &field.value))), "at {now:?}");
        assert_eq!(ask(engine, "HLEN k", now), [self.fields.len().to_string()]);
        assert_eq!(
            ask(engine, "PEXPIRETIME k", now),
            [if self.fields.is_empty() { "-2".into() } else { number(self.deadline) }]
        );
        assert!(ask(engine, "HRANDFIELD k -3", now).iter().all(|name| self.fields.contains_key(name)));
        let name = format!("f{}", random.below(200));
        let deadline = self.fields.get(&name).map_or("-2".into(), |field| number(field.deadline));
        assert_eq!(ask(engine, &format!("HPEXPIRETIME k FIELDS 1 {name}"), now), [deadline]);
    }
}

#[test]
fn a_hash_and_its_replica_show_the_live_fields_whenever_they_purge() {
    for (seed, may_last) in [(1, true), (2, false)] {
        let (mut random, mut model, mut now) = (Random(seed), Model::default(), START);
        let (mut engines, mut changes_count, mut ends_count) = ([engine(Some(0)), engine(Some(1))], 0, 0);
        for step in 0..2500 {
            let (line, answer) = model.change(&mut random, now.unix_ms, may_last);
            let [source, target] = &mut engines;
            assert_eq!(ask(source, &line, now), [answer.to_string()], "seed {seed}, step {step}: {line}");
            changes_count += usize::from(replicate(source, target, now));
            now = now.plus_ms(random.below(if step % 150 == 0 { 4000 } else { 20 }) as u64);
            model.advance(now.unix_ms);
            ends_count += usize::from(model.fields.is_empty());
            for engine in &mut engines {
                if random.below(10) == 0 {
                    tidy(engine, now);
                }
                if step % 3 == 0 {
                    model.expect(engine, now, &mut random);
                }
            }
        }
        engines.iter().for_each(Engine::verify);
        assert!(changes_count > 500 && (may_last || ends_count > 3), "{changes_count} changes, {ends_count} ends");
    }
}

#[test]
fn expired_fields_are_freed_and_told_of_without_a_command() {
    let (mut engine, value) = (engine(None), "v".repeat(1000));
    for key in 0..100 {
        ask(&mut engine, &format!("HSET k{key} stays 1"), START);
        for field in 0..if key < 10 { 200 } else { 3 } {
            ask(&mut engine, &format!("HSETEX k{key} PX {} FIELDS 1 f{field} {value}", 100 + field), START);
        }
    }
    engine.track(&Wanted { reads: false, prefixes: vec![Box::from(&b"k99"[..])], keys_max: 10 });
    tidy(&mut engine, START.plus_ms(99));
    assert!(engine.statistics().item_bytes > 2_000_000 && engine.take_changes().is_none());
    tidy(&mut engine, START.plus_ms(300));
    assert!(engine.statistics().item_bytes < 50_000, "{:?}", engine.statistics());
    assert_eq!((engine.statistics().items_count, engine.take_changes().map(|changes| changes.len())), (100, Some(1)));
    engine.verify();
}

/// No tick helps: writes and their replicas must free what they add.
#[test]
fn a_steady_flow_of_fields_takes_bounded_memory() {
    let [mut source, mut target] = [engine(Some(0)), engine(Some(1))];
    for step in 0..1500 {
        let fields: String = (0..10).map(|field| format!(" {step}:{field} {:v>50}", "")).collect();
        ask(&mut source, &format!("HSETEX k PX 50 FIELDS 10{fields}"), START.plus_ms(step));
        assert!(replicate(&mut source, &mut target, START.plus_ms(step)) || step < 10);
    }
    for mut engine in [source, target] {
        assert!(engine.statistics().item_bytes < 150_000, "{:?}", engine.statistics());
        assert_eq!(ask(&mut engine, "HLEN k", START.plus_ms(1499)), ["500"]);
    }
}
