//! Stories of one fault each, told step by step: for what comes too rarely by chance, or must hold after every fault.
//!
//! Each is told twice, with and without the mistake that it is there for: it must end well without, and badly with it.
//!
//! Lives here: the stories. Not here: runs by seed (`main`), mistakes that laws see in these (`controls`).

pub(crate) mod coordinators;
mod evicted;
mod flushes;
mod hot_keys;
mod kept;
mod long_lists;
mod moved;
mod shared_links;

use pbcache::call::databases::{Databases, Properties};
use pbcache::cluster::{Ack, Mistake};
use pbcache::command::{Replica, Value};
use pbcache::key::{self, Key};
use pbcache::time::{Expiry, Timestamp};
use pbcache::version::Version;

use self::coordinators::Way;
use super::clients::Clients;
use super::world::{EPOCH_MS, Plan, World};
use super::{advance, fault, plan};

/// Virtual milliseconds within which a node must call itself settled after a fault.
const SETTLED_MS_MAX: u64 = 20_000;

/// Nodes with so many cores each, in which nothing happens by itself.
pub fn plan_of(cores: Vec<u16>, redundancy: usize, mistake: Option<Mistake>) -> Plan {
    let nodes = cores.len();
    Plan {
        nodes,
        cores,
        redundancy,
        buckets: 1000,
        memory_bytes: 16 << 20,
        handoff_bytes: 1 << 20,
        window_ms: 3_600_000,
        skew_ms: vec![0; nodes],
        weights: vec![1; nodes],
        zones: 0,
        keys: 1,
        spare: 0,
        handoff_rate: 0,
        is_visited: false,
        unowned_kept_ms: 0,
        repair_ms: 0,
        mistake,
        reap_early: false,
        expires_without_trace: false,
        views_differ: false,
        has_direct_links: false,
        ack: Ack::Live,
        typed: false,
        mistake_of_several: None,
    }
}

/// Nodes of one core, three where nothing else is said, and a client that asks one thing after the other.
pub(super) struct Story {
    pub(super) world: World,
    asked: u32,
}

impl Story {
    pub(super) fn begin(redundancy: usize, mistake: Option<Mistake>) -> Self {
        Self::of_nodes(3, redundancy, mistake)
    }

    pub(super) fn of_nodes(nodes: usize, redundancy: usize, mistake: Option<Mistake>) -> Self {
        Self::of_plan(plan_of(vec![1; nodes], redundancy, mistake))
    }

    pub(super) fn of_plan(plan: Plan) -> Self {
        Self::of_world(World::new(plan, 1))
    }

    pub(super) fn of_world(world: World) -> Self {
        Self { world, asked: 0 }
    }

    /// Nothing happens for a while but what nodes do by themselves.
    pub(super) fn pause(&mut self, ms: u64) {
        let end = self.world.now + ms;
        while self.world.step(end) {
            self.world.answers.clear();
        }
    }

    /// The answer of a node.
    pub(super) fn ask(&mut self, node: usize, text: &str) -> String {
        self.asked += 1;
        self.world.request(node, 0, (0, 0), self.asked, text.as_bytes());
        let end = self.world.now + 8000;
        while self.world.answers.is_empty() && self.world.step(end) {}
        let (_, _, bytes) = self.world.answers.pop().expect("an answer within 8 s");
        String::from_utf8(bytes).unwrap().trim_end().into()
    }

    /// A node's value for a key.
    pub(super) fn value_at(&mut self, node: usize, key: &str) -> Option<String> {
        let now = self.world.clock(node);
        let copy = self.world.nodes[node].cores[0].engine.copy_of(&Key::new(key.as_bytes()), now)?;
        (!copy.tombstone).then(|| String::from_utf8(copy.value.to_vec()).unwrap())
    }

    /// A node has got something newer that it has told nobody of.
    fn plant(&mut self, node: usize, key: &str, value: &str) {
        plant(&mut self.world, (node, 0), key, value);
    }

    /// The tombstone of a key goes, as for want of memory or time.
    fn reap(&mut self, node: usize, name: &str) {
        let (now, key) = (self.world.clock(node), Key::new(name.as_bytes()));
        let engine = &mut self.world.nodes[node].cores[0].engine;
        let version = engine.copy_of(&key, now).filter(|copy| copy.tombstone).expect("a tombstone").version;
        engine.forget(&key, now);
        engine.raise_partition_fence(key::partition_of_hash(key.hash, self.world.plan.buckets), version);
    }
}

/// A core has got something newer that it has told nobody of.
pub(super) fn plant(world: &mut World, (node, core): (usize, usize), key: &str, value: &str) {
    let now = world.clock(node);
    let engine = &mut world.nodes[node].cores[core].engine;
    let version = engine.new_version(now.plus_ms(50));
    let replica = Replica {
        key: Key::new(key.as_bytes()),
        value: Value::Bytes(value.as_bytes()),
        client_flags: 0,
        version,
        cas_override: None,
        expiry: Expiry(0),
        stale: false,
        token_sent: false,
        tombstone: false,
        typing: Default::default(),
    };
    engine.merge(&replica, now);
}

/// The link between both nodes breaks while a copy is on its way, and is made again. The write is not acknowledged before the copy is there: who has
/// executed it may die right behind that.
#[test]
fn a_copy_that_is_lost_with_its_link_goes_over_the_next_one() {
    let mut story = Story::of_nodes(2, 2, None);
    let owners = story.world.owners_of("k");
    story.ask(owners[0], "set k 0 0 3\r\nold\r\n");
    story.ask(owners[0], "get k\r\n");
    story.world.delay_all(Way::Questions((owners[0], 0), owners[1]), 20);
    story.world.break_links(owners[0], owners[1]);
    story.world.connections.iter_mut().for_each(|connection| connection.lost = true);
    assert_eq!(story.ask(owners[0], "set k 0 0 3\r\nnew\r\n"), "STORED");
    story.world.crash(owners[0]);
    assert!(story.ask(owners[1], "get k\r\n").contains("new"));
}

/// An increment meets something newer on one owner. With two copies it is executed on that. With three, where the copy for the third is
/// still on its way, it waits for that; others may have read it there, so that nobody can tell what has become of it.
#[test]
fn a_command_that_meets_something_newer_is_not_answered_as_if_it_had_not() {
    let tell = |redundancy, mistake| {
        let mut story = Story::begin(redundancy, mistake);
        let owners = story.world.owners_of("n");
        story.ask(owners[0], "set n 0 0 1\r\n5\r\n");
        story.pause(200);
        story.plant(owners[1], "n", "100");
        if let Some(&third) = owners.get(2) {
            story.world.nodes[third].paused_until = story.world.now + 100;
        }
        let answer = story.ask(owners[0], "incr n 1\r\n");
        story.pause(1000);
        (answer, story.value_at(owners[0], "n"), story.value_at(owners[1], "n"))
    };
    let hundred_and_one = Some("101".to_string());
    assert_eq!(tell(2, None), ("101".into(), hundred_and_one.clone(), hundred_and_one));
    assert!(tell(3, None).0.contains("may have been executed"));
    assert_eq!(tell(2, Some(Mistake::ConflictForgotten)).0, "6");
    assert_eq!(tell(3, Some(Mistake::ConflictForgotten)).0, "6");
}

/// A link breaks once more, and what was sent over it arrives later. The command is given to another node only when the first one does not execute
/// it any more: else it would come back behind a later one.
#[test]
fn a_command_on_a_broken_link_does_not_come_back() {
    let tell = |mistake| {
        let mut story = Story::begin(2, mistake);
        let first = story.world.owners_of("k")[0];
        let other = (0..3).find(|node| !story.world.owners_of("k").contains(node)).unwrap();
        // One that breaks again and again is not made again before its node counts as away.
        (0..5).for_each(|_| {
            story.ask(other, "set k 0 0 1\r\n0\r\n");
            story.world.break_links(other, first);
            story.pause(100);
        });
        (0..20).for_each(|_| {
            story.ask(other, "set k 0 0 1\r\n0\r\n");
            story.pause(20);
        });
        story.world.cut[other][first] = true;
        story.world.break_links(other, first);
        let old = story.ask(other, "set k 0 0 3\r\nold\r\n");
        let new = story.ask(other, "set k 0 0 3\r\nnew\r\n");
        story.world.cut[other][first] = false;
        story.pause(1000);
        (old, new, story.value_at(first, "k"))
    };
    let stored = || "STORED".to_string();
    assert_eq!(tell(None), (stored(), stored(), Some("new".into())));
    assert_eq!(tell(Some(Mistake::GivenUpEarly)), (stored(), stored(), Some("old".into())));
}

/// Two owners cannot reach each other for good, and the third was away: who writes tells the third, when it is back, that the second lacks it.
#[test]
fn what_is_written_reaches_an_owner_by_way_of_another() {
    let mut story = Story::begin(3, None);
    let owners = story.world.owners_of("k");
    story.ask(owners[0], "set k 0 0 3\r\nold\r\n");
    story.pause(100);
    (story.world.cut[owners[0]][owners[1]], story.world.cut[owners[1]][owners[0]]) = (true, true);
    story.world.nodes[owners[2]].paused_until = story.world.now + 3000;
    // Found to be away by this one; the next is not even sent to them.
    story.ask(owners[0], "set k 0 0 3\r\nmid\r\n");
    story.ask(owners[0], "set k 0 0 3\r\nnew\r\n");
    story.pause(10_000);
    let values: Vec<_> = owners.iter().map(|&owner| story.value_at(owner, "k")).collect();
    assert_eq!(values, vec![Some("new".to_string()); 3]);
}

/// Symptom: on a machine with too little CPU a node waited 6 s for one that did not answer. Cause: after each pause of its own it began to
/// count the other's silence anew, and it had one pause after the other. Cure: a pause counts as a part of the silence.
#[test]
fn a_node_that_hardly_runs_gives_up_a_silent_one_all_the_same() {
    let mut story = Story::begin(2, None);
    let first = story.world.owners_of("k")[0];
    let other = (0..3).find(|node| !story.world.owners_of("k").contains(node)).unwrap();
    story.ask(other, "set k 0 0 1\r\n1\r\n");
    story.pause(500);
    (0..3).for_each(|node| (story.world.cut[first][node], story.world.cut[node][first]) = (true, true));
    let begun = story.world.now;
    story.world.request(other, 0, (0, 0), 9, b"get k\r\n");
    while story.world.answers.is_empty() && story.world.now < begun + 5000 {
        let resumed = story.world.now + 125;
        story.world.nodes[other].paused_until = resumed;
        while story.world.answers.is_empty() && story.world.step(resumed + 25) {}
    }
    let (_, _, answer) = story.world.answers.pop().expect("an answer within 5 s");
    assert_eq!(String::from_utf8_lossy(&answer), "VALUE k 0 1\r\n1\r\nEND\r\n");
    assert!(story.world.now < begun + 3000, "after {} ms", story.world.now - begun);
}

/// Symptom: a node that had been cut off from all others answered what it had before, a moment after the cut had ended. Cause: one node had
/// made contact with it, while its links to the others were not made again yet: it took them to be away, and answered without them. Cure: with
/// the first contact it tries them all, and answers nothing alone until it knows who is there.
#[test]
#[ignore = "slow"]
fn a_node_that_was_cut_off_answers_nothing_old() {
    for ms in (0..2000).step_by(20) {
        let mut story = Story::of_nodes(5, 2, None);
        let owners = story.world.owners_of("k");
        let (first, others) = (owners[0], (0..5).filter(|node| !owners.contains(node)).collect::<Vec<_>>());
        // One of them stands in.
        let reader = others[(ms / 20 % 3) as usize];
        story.ask(reader, "set k 0 0 3\r\nold\r\n");
        story.pause(200);
        // From this one a little later, so that the pauses between attempts end at other times.
        for node in others.into_iter().filter(|&node| node != reader).chain([owners[1], reader]) {
            (story.world.cut[first][node], story.world.cut[node][first]) = (true, true);
            story.world.break_links(first, node);
            story.world.break_links(node, first);
            story.pause(if node == owners[1] { ms * 7 % 600 } else { 0 });
        }
        story.ask(reader, "set k 0 0 3\r\nnew\r\n");
        let end = story.world.now + 2000 + ms;
        while story.world.now < end {
            story.ask(reader, "get k\r\n");
            story.pause(10);
        }
        story.world.cut.iter_mut().for_each(|row| row.fill(false));
        for _ in 0..500 {
            let answer = story.ask(reader, "get k\r\n");
            assert!(answer.contains("new"), "cut for {ms} ms: {answer}");
            story.pause(3);
        }
    }
}

/// A copy has gone from one owner that nobody holds a hint for: a read that asks it gives it back.
#[test]
fn a_read_renews_the_older_copies_that_it_finds() {
    let tell = |mistake| {
        let mut story = Story::begin(2, mistake);
        let owners = story.world.owners_of("k");
        story.ask(owners[0], "set k 0 0 3\r\nabc\r\n");
        // Long enough that nobody keeps leases any more: the next read asks.
        story.pause(3000);
        let now = story.world.clock(owners[1]);
        story.world.nodes[owners[1]].cores[0].engine.forget(&Key::new(b"k"), now);
        let answer = story.ask(owners[0], "get k\r\n");
        story.pause(100);
        (answer.contains("abc"), story.value_at(owners[1], "k"))
    };
    assert_eq!(tell(None), (true, Some("abc".into())));
    assert_eq!(tell(Some(Mistake::NotRepaired)), (true, None));
}

/// A node stands in for an owner and is cut off. What it has is deleted meanwhile, the tombstones go, and the owner starts again: only the fence
/// that comes with its partitions keeps out what the first one brings when it is back.
#[test]
fn what_was_deleted_long_ago_does_not_come_back_with_a_node_that_was_away() {
    let tell = |mistake| {
        let mut story = Story::begin(2, mistake);
        let owners = story.world.owners_of("k");
        let third = (0..3).find(|node| !owners.contains(node)).unwrap();
        story.pause(500);
        story.world.nodes[owners[1]].paused_until = story.world.now + 2000;
        story.ask(owners[0], "set k 0 0 3\r\nold\r\n");
        assert_eq!(story.value_at(third, "k"), Some("old".into()), "it stands in");
        (0..3).for_each(|node| (story.world.cut[third][node], story.world.cut[node][third]) = (true, true));
        story.pause(5000);
        assert_eq!(story.ask(owners[0], "delete k\r\n"), "DELETED");
        story.pause(500);
        owners.iter().for_each(|&owner| story.reap(owner, "k"));
        story.world.crash(owners[1]);
        story.pause(100);
        story.world.restart(owners[1]);
        story.pause(5000);
        story.world.cut.iter_mut().for_each(|row| row.fill(false));
        story.pause(10_000);
        owners.iter().map(|&owner| story.value_at(owner, "k")).collect::<Vec<_>>()
    };
    assert_eq!(tell(None), [None, None]);
    assert_ne!(tell(Some(Mistake::FencesUnsent)), [None, None]);
}

/// Whether a node calls itself settled: `node::ring::is_settled`. Who asks keeps the leases.
fn calls_itself_settled(world: &mut World, node: usize) -> bool {
    let at = world.moment();
    let mut is_settled = true;
    for core in &mut world.nodes[node].cores {
        let cluster = core.cluster.as_mut().unwrap();
        cluster.active_now(at);
        let clean = cluster.links.others().all(|other| cluster.hints.is_clean(other) || cluster.links.is_lost(other));
        is_settled &= clean && cluster.leases.has_all(at) && cluster.leases.missing_count() == 0;
    }
    is_settled
}

/// A fault, and then nobody asks for anything; after half a second one node is asked whether it is settled, again and again.
fn settles(seed: u64, mistake: Option<Mistake>) -> Result<(), String> {
    let (mut plan, _) = plan(seed);
    (plan.mistake, plan.handoff_rate) = (mistake, 0);
    let mut world = World::new(plan, seed);
    let mut clients = Clients::new(4, world.plan.keys, 20, false);
    (0..clients.clients.len()).for_each(|client| world.wake_client(client, 10 + client as u64));
    advance(&mut world, &mut clients, 800);
    fault(&mut world, &mut clients, seed);
    clients.stopped = true;
    let end = world.now + 500;
    advance(&mut world, &mut clients, end);
    for node in 0..world.nodes.len() {
        let end = world.now + SETTLED_MS_MAX;
        while !calls_itself_settled(&mut world, node) {
            if world.now >= end {
                return Err(format!("node {node} is not settled: {}", world.unsettled()));
            }
            let next = world.now + 20;
            advance(&mut world, &mut clients, next);
        }
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_node_calls_itself_settled_soon_after_any_fault() {
    let failed: Vec<String> = super::seeds::sample(150)
        .into_iter()
        .filter_map(|seed| Some(format!("seed {seed}: {}", settles(seed, None).err()?)))
        .collect();
    assert!(failed.is_empty(), "{} seeds: {}", failed.len(), failed[..failed.len().min(4)].join("\n"));
    let seed = (0..150).find(|&seed| settles(seed, Some(Mistake::MissingKept)).is_err());
    assert!(seed.is_some(), "no seed sees keys that stay announced for ever");
}

/// `evicted-stays-out`: what a node lacks that may evict is left alone, unless it is of a database from which nothing is evicted.
#[test]
#[ignore = "slow"]
fn repair_brings_what_is_lacking_of_a_kept_database() {
    let kept = Properties { is_together: false, is_kept: true };
    let databases: &Databases = Box::leak(Box::new(Databases::with([(1, kept)])));
    let tell = |mistake| {
        let mut story = Story::of_nodes(2, 2, mistake);
        for node in &mut story.world.nodes {
            node.cores[0].engine.number(databases);
            node.cores[0].cluster.as_mut().unwrap().options.repair_ms = 2000;
        }
        let page = "p".repeat(90_000);
        for node in 0..2 {
            (0..300).for_each(|number| story.plant(node, &format!("page{number}"), &page));
            assert!(story.world.nodes[node].cores[0].engine.evicted_count() > 0);
            story.plant(node, &format!("\0\x01job{node}"), "kept");
            story.plant(node, &format!("\0\x02job{node}"), "plain");
        }
        // An idle node that has evicted compares one of 64 slices about every two seconds.
        story.pause(180_000);
        ["\x01", "\x02"].map(|database| {
            let arrived = |node| story.value_at(1 - node, &format!("\0{database}job{node}")).is_some();
            [0usize, 1].map(arrived).into_iter().filter(|arrived| *arrived).count()
        })
    };
    // Of two nodes one asks the other.
    assert_eq!(tell(None), [1, 0]);
    assert_eq!(tell(Some(Mistake::MissingRepaired)), [1, 1]);
}

/// Symptom: a lone `mg` at a living node got "the command may have been executed" when another node died. Cause: a second node had passed it
/// on to the dying one, took it for a write that may have taken effect, and so did not give it back when its time was over. Cure: a read never
/// counts as executed; the first node gets it back and routes it again.
#[test]
fn a_read_that_was_passed_on_to_a_dying_node_is_repeated() {
    for read in ["gets k\r\n", "mg k v c\r\n"] {
        let mut story = Story::of_nodes(4, 3, None);
        let owners = story.world.owners_of("k");
        let (first, other) = (owners[0], (0..4).find(|node| !owners.contains(node)).unwrap());
        story.ask(other, "set k 0 0 5\r\nvalue\r\n");
        // Only the client's node takes the first owner to be away, so the second owner passes its requests on.
        story.world.cut[other][first] = true;
        story.world.break_links(other, first);
        for _ in 0..30 {
            assert!(story.ask(other, read).contains("value"));
            story.pause(50);
        }
        story.world.nodes[first].paused_until = story.world.now + 1000;
        story.world.request(other, 0, (0, 0), u32::MAX, read.as_bytes());
        story.pause(20);
        story.world.crash(first);
        let end = story.world.now + 8000;
        while story.world.answers.is_empty() && story.world.step(end) {}
        let answer = String::from_utf8(story.world.answers.pop().expect("an answer").2).unwrap();
        assert!(answer.contains("value"), "{read}: {answer}");
    }
}

/// Symptom: an acknowledged write was lost in a change of the ring. Cause: without memory for its hint it marked a partition that was being sent,
/// with a lower version than the transfer's, whose end cleaned that mark too. Cure: such a partition is sent again.
#[test]
fn an_older_item_that_marks_a_partition_during_its_transfer_is_sent_too() {
    let count_lost = |mistake| {
        let mut story =
            Story::of_plan(Plan { handoff_bytes: 0, handoff_rate: 100, buckets: 8, ..plan_of(vec![1; 2], 2, mistake) });
        let keys: Vec<String> = (0..400).map(|number| format!("key{number}")).collect();
        let (early, late) = keys.split_at(300);
        let add = |story: &mut Story, key: &String| {
            story.plant(0, key, "v");
            let now = story.world.clock(0);
            let (cluster, hash) = (story.world.nodes[0].cores[0].cluster.as_mut().unwrap(), key::routing_hash(key.as_bytes()));
            let other = cluster.links.others().next().unwrap();
            let highest = Version::last_at(Timestamp { unix_ms: EPOCH_MS + 10_000 });
            cluster.hints.add(other, key.as_bytes(), highest, key::partition_of_hash(hash, 8), now);
        };
        early.iter().for_each(|key| add(&mut story, key));
        for key in late {
            story.pause(20);
            add(&mut story, key);
        }
        story.pause(20_000);
        keys.iter().filter(|key| story.value_at(1, key).is_none()).count()
    };
    assert!(count_lost(None) == 0 && count_lost(Some(Mistake::LateMarksCleaned)) > 0);
}

/// An item expires just before a node dies, so the ring does not settle while its short trace lasts. A fence in place of the trace would make
/// owners purge each other's older items of that partition (seeds 1005267 and 1104187).
#[test]
fn the_trace_of_an_expired_item_lasts_until_the_ring_has_settled() {
    let mut story = Story::begin(3, None);
    let has_fences = |story: &Story| story.world.nodes[..2].iter().any(|node| node.cores[0].engine.has_partition_fences());
    let has_trace = |story: &mut Story| {
        let now = story.world.clock(0);
        story.world.nodes[0].cores[0].engine.copy_of(&Key::new(b"k"), now).is_some_and(|copy| copy.tombstone)
    };
    story.pause(3000);
    assert_eq!(story.ask(0, "set k 0 1 1\r\nv\r\n"), "STORED");
    story.pause(300);
    story.world.crash(2);
    story.pause(3000);
    assert!(has_trace(&mut story));
    story.pause(20_000);
    assert!(has_trace(&mut story));
    assert!(!has_fences(&story));
}
