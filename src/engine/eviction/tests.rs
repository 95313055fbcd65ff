//! The laws of eviction, for each policy, on one core and on several.
//!
//! 1. Expired items go before live ones.
//! 2. An item that was never read does not outlive a much newer one.
//! 3. The cores evict as one cache would, also if most of them sleep.
//!
//! Lives here: those laws. Not here: sizes and bounds of work (`tests/core/engine/laws.rs`), misses beside peers (`benches/parts/policies.py`).

use std::ops::Range;
use std::sync::Arc;

use super::volatile::{Order, Victims};
use crate::arena::{Arena, Charge, Purpose};
use crate::command::{Command, Get, Reply, Store, Value, Verb};
use crate::engine::direct::{Exposed, Reader, Standpoint};
use crate::engine::{Engine, Options};
use crate::key::Key;
use crate::random::Random;
use crate::time::{Exptime, Monotonic, Timestamp};

const MEMORY_BYTES: usize = 16 << 20;
const POLICIES: [Victims; 3] = [Victims::All, Victims::Expiring(Order::LeastUsed), Victims::Expiring(Order::NearestExpiry)];
const HOUR: Exptime = Exptime(3600);
/// Lengths of values that lie in their records, and in extents of their own.
const LENGTHS: [usize; 2] = [1000, 9000];

/// Engines that share an arena. Key `n` lives on core `n % cores`, and a core sleeps unless it has a request or is woken.
struct Node {
    engines: Vec<Engine>,
    arena: Arc<Arena>,
    now: Timestamp,
    value: Vec<u8>,
    name: String,
    /// Without a tick after each request, the writes free their own memory.
    has_ticks: bool,
}

impl Node {
    fn new(cores: u16, victims: Victims, value_bytes: usize) -> Self {
        let arena = Arena::new(MEMORY_BYTES, MEMORY_BYTES, cores.into()).unwrap();
        let engine = |core| {
            let options = Options { item_bytes_max: 1 << 20, core, cores, eviction_disabled: false, replication: None };
            let mut engine = Engine::with_secret(options, arena.clone(), [1, 2]);
            engine.choose_victims(victims);
            engine
        };
        let (engines, name) = ((0..cores).map(engine).collect(), format!("{victims:?}, {cores} cores, {value_bytes} B"));
        Self { engines, arena, now: Timestamp::from_seconds(1_700_000_000), value: vec![0; value_bytes], name, has_ticks: true }
    }

    fn each(policies: &[Victims]) -> impl Iterator<Item = Self> {
        let shapes = |&victims| [1, 4].into_iter().flat_map(move |cores| LENGTHS.map(|bytes| Self::new(cores, victims, bytes)));
        policies.iter().flat_map(shapes)
    }

    /// About how many items fit.
    fn capacity(&self) -> usize {
        MEMORY_BYTES / (self.value.len() + 50)
    }

    /// Whether the command has found or stored its item.
    fn run(&mut self, number: usize, verb: Verb) -> bool {
        let (name, core) = (number.to_string(), number % self.engines.len());
        let command = Command { key: Key::new(name.as_bytes()), verb, value: Value::Bytes(&self.value) };
        for _ in 0..1000 {
            let outcome = match self.engines[core].execute(&command, self.now) {
                Reply::Busy => None,
                Reply::Error(error) => panic!("{}: key {number} gets {error:?}", self.name),
                reply => Some(!matches!(reply, Reply::NotFound)),
            };
            if self.has_ticks || outcome.is_none() {
                self.engines[core].tick(self.now, 64);
            }
            if self.engines[core].take_wakeup() || self.arena.wanted_bytes() > 0 {
                self.engines.iter_mut().for_each(|engine| _ = (0..100).any(|_| !engine.tick(self.now, 64)));
            }
            match outcome {
                Some(outcome) => return outcome,
                None => self.now = self.now.plus_ms(1),
            }
        }
        panic!("{}: key {number} starves", self.name);
    }

    fn set(&mut self, number: usize, exptime: Exptime) {
        self.now = self.now.plus_ms(self.value.len() as u64 / 1000);
        assert!(self.run(number, Verb::Store(Store { exptime, ..Store::default() })));
    }

    fn get(&mut self, number: usize) -> bool {
        self.run(number, Verb::Get(Get::default()))
    }

    /// The percentage of these keys that are there. Counts as no use.
    fn percent_left(&mut self, numbers: impl Iterator<Item = usize>) -> usize {
        self.engines.iter().for_each(Engine::verify);
        let found: Vec<bool> = numbers.map(|number| self.run(number, Verb::Inspect)).collect();
        found.iter().filter(|&&is_there| is_there).count() * 100 / found.len()
    }

    fn fill(&mut self, numbers: Range<usize>, exptime: Exptime) {
        numbers.for_each(|number| self.set(number, exptime));
    }
}

/// Symptom: half of the newest keys were gone, and all of some old ones were there. Cause: the first items went to the main queue
/// without a use. Cure: only a use takes an item there, and the queues are compared by age.
#[test]
#[ignore = "slow"]
fn items_that_nobody_reads_leave_in_the_order_of_their_arrival() {
    for mut node in Node::each(&POLICIES) {
        let (fits, end) = (node.capacity(), node.capacity() * 5 / 2);
        node.fill(0..end, HOUR);
        let (new, old) = (node.percent_left(end - fits / 2..end), node.percent_left(0..end - fits * 7 / 4));
        assert!(new >= 98 && old <= 2, "{}: {new} % of the new keys are left, and {old} % of the old ones", node.name);
    }
}

#[test]
#[ignore = "slow"]
fn items_that_are_written_once_wait_for_their_only_read() {
    for part in [1, 10] {
        for mut node in Node::each(&POLICIES[..2]) {
            let (fits, mut misses_count) = (node.capacity(), 0);
            for number in 0..4 * fits {
                node.set(number + fits / 4, HOUR);
                misses_count += usize::from(number >= fits / 4 && number / 4 % part == 0 && !node.get(number));
            }
            assert!(misses_count <= 4 * fits / part / 50, "{}: {misses_count} misses, with one in {part} read", node.name);
        }
    }
}

/// Symptom: a long value was evicted right after its write, on a busy machine. Cause: the log's copies of it made the memory short, and
/// its core had no other item. Cure: that item outwaits a shortage that ends by itself.
#[test]
fn the_only_item_of_a_core_outwaits_the_buffers_of_its_write() {
    for (purpose, is_passing) in [(Purpose::Log, true), (Purpose::HeapGaps, true), (Purpose::Connections, false)] {
        let (mut node, mut charge) = (Node::new(16, Victims::All, 1_000_000), Charge::new(purpose));
        node.set(0, HOUR);
        charge.resize(&node.arena, MEMORY_BYTES + 500_000 - node.arena.used_bytes());
        let is_left = [100, 2000].map(|pause_ms| {
            node.now = node.now.plus_ms(pause_ms);
            (0..100).for_each(|_| _ = node.engines[0].tick(node.now, 64));
            node.run(0, Verb::Inspect)
        });
        assert_eq!(is_left, [is_passing, false], "{purpose:?}");
    }
}

/// Symptom: the same, although its core held older items. Cause: that core lagged in its small queue, which was too short to catch up
/// in until the value came. Cure: one new value does not make a queue long.
#[test]
fn a_core_that_lags_keeps_the_long_value_that_it_has_just_stored() {
    let (mut node, mut charge) = (Node::new(2, Victims::All, 9000), Charge::new(Purpose::Connections));
    (0..2 * node.capacity()).for_each(|number| node.set(2 * number + 1, HOUR));
    node.value.resize(1_000_000, 0);
    node.set(0, HOUR);
    node.value.resize(5, 0);
    node.set(2, HOUR);
    // The node is full, but owes nothing.
    charge.resize(&node.arena, MEMORY_BYTES - node.arena.used_bytes());
    let is_left = [100, 2000].map(|pause_ms| {
        node.now = node.now.plus_ms(pause_ms);
        (0..100).for_each(|_| _ = node.engines[0].tick(node.now, 64));
        node.run(0, Verb::Inspect)
    });
    assert_eq!(is_left, [true, false]);
}

/// The percentage of misses among items that are read once, a quarter of the memory late, soon after a load with lasting favourites.
fn late_misses_percent(mut get: impl FnMut(&mut Node, &Exposed, usize) -> bool) -> usize {
    let (mut node, mut random) = (Node::new(1, Victims::All, 300), Random(3));
    let (fits, shard) = (node.capacity(), node.engines[0].expose());
    for _ in 0..20 * fits {
        let number = (20.0 * fits as f64).powf(random.unit()) as usize;
        if !node.get(number) {
            node.set(number, HOUR);
        }
    }
    assert!(!node.engines[0].queue_size.main_is_stale());
    let (first, mut misses_count) = (100 * fits, 0);
    for step in 0..2 * fits {
        node.set(first + step, HOUR);
        let is_missed = step >= fits / 4 && !get(&mut node, &shard, first + step - fits / 4);
        misses_count += usize::from(is_missed && step >= fits);
    }
    misses_count * 100 / fits
}

#[test]
#[ignore = "slow"]
fn reads_that_miss_lengthen_the_small_queue_at_any_core() {
    assert_eq!(late_misses_percent(|node, _, number| node.get(number)), 0);
    let mut reader = Reader::default();
    let read_directly = |node: &mut Node, shard: &Exposed, number: usize| {
        node.engines[0].count_uses(node.now);
        node.engines[0].publish(None);
        let standpoint = Standpoint { now: node.now, at: Monotonic::from_ms(1000), view: None };
        reader.get(shard, &Key::new(number.to_string().as_bytes()), standpoint).flatten().is_some()
    };
    assert_eq!(late_misses_percent(read_directly), 0);
}

/// Symptom: half of the lasting keys were evicted while their node was mostly expired. Cause: only whole segments expired.
#[test]
#[ignore = "slow"]
fn expired_items_go_before_live_ones_in_the_same_segments() {
    for mut node in Node::each(&POLICIES) {
        let end = node.capacity() * 5 / 2;
        for number in 0..end {
            // An expiry that comes later does not move its item to another segment.
            node.set(number, Exptime::NEVER);
            let touch = Some(if number % 5 == 0 { HOUR } else { Exptime(1) });
            assert!(node.run(number, Verb::Get(Get { touch, peek: true, ..Get::default() })));
        }
        assert_eq!(node.percent_left((0..end).step_by(5)), 100, "{}", node.name);
    }
}

#[test]
#[ignore = "slow"]
fn the_nearest_expiry_goes_first_on_whichever_core() {
    for mut node in Node::each(&POLICIES[2..]) {
        let fits = node.capacity();
        // On four cores, the first has nothing but sessions, and the second has them among its pages.
        let sessions = (0..fits).filter(|number| number % 4 == 0 || number % 16 == 1);
        for number in 0..3 * fits {
            let is_session = number % 4 == 0 || (number < fits && number % 16 == 1);
            if !is_session || number < 2 * fits {
                node.set(number, if is_session { Exptime(86_400) } else { Exptime(600) });
            }
        }
        assert_eq!(node.percent_left(sessions), 100, "{}", node.name);
    }
}

/// Symptom: under `volatile-lru`, two cores were left with 3 % of the items of the others. Cause: whichever core was awake evicted.
#[test]
#[ignore = "slow"]
fn the_only_busy_core_gets_the_memory_of_older_items_on_the_others() {
    for (victims, value_bytes) in POLICIES.into_iter().flat_map(|victims| LENGTHS.map(|bytes| (victims, bytes))) {
        let mut node = Node::new(4, victims, value_bytes);
        let fits = node.capacity();
        node.fill(0..fits, HOUR);
        let busy = (fits..).filter(|number| number % 4 == 0).take(3 * fits);
        busy.clone().for_each(|number| node.set(number, HOUR));
        let left = node.percent_left(busy.skip(3 * fits - fits / 2));
        assert!(left >= 98, "{}: {left} % of the newest keys are left", node.name);
    }
}

/// Symptom: keys in constant use were evicted among long values. Cause: a write that needed many victims asked for ever more uses,
/// although each round freed memory.
#[test]
#[ignore = "slow"]
fn short_items_in_use_stay_while_writes_evict_long_values() {
    for mut node in Node::each(&POLICIES[..2]).filter(|node| node.value.len() == LENGTHS[1]) {
        node.has_ticks = false;
        let (fits, long) = (node.capacity(), node.value.clone());
        for number in 0..6 * fits {
            node.set(1000 + number, HOUR);
            if number < fits && number % 10 == 0 {
                node.value.truncate(10);
                node.set(number / 10, HOUR);
                node.value.clone_from(&long);
            }
            if number % 100 == 0 {
                assert!((0..=number.min(fits - 1) / 10).all(|hot| node.get(hot)), "{}: after {number} writes", node.name);
            }
        }
    }
}

/// Symptom: `volatile-lru` held a tenth fewer sessions than `allkeys-lru`. Cause: it evicted in place, and the holes stayed.
#[test]
#[ignore = "slow"]
fn every_policy_fills_the_memory_with_live_items() {
    for mut node in Node::each(&POLICIES).filter(|node| node.value.len() == LENGTHS[0]) {
        let (fits, mut random) = (node.capacity(), Random(5));
        for number in 0..3 * fits {
            node.set(number, if number % 3 == 0 { Exptime(600) } else { HOUR });
            node.get(number.saturating_sub(random.below(fits as u64) as usize));
        }
        let items_count: u64 = node.engines.iter().map(|engine| engine.statistics().items_count).sum();
        // Each core has open and spare segments.
        assert!(
            items_count as usize * 100 >= fits * (98 - 2 * node.engines.len()),
            "{}: {items_count} of {fits} items",
            node.name
        );
    }
}
