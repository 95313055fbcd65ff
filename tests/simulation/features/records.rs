//! Deletes of whole records in simulated rings.
//!
//! `record-gone`: a read that begins after an acknowledged delete shows no write that was acknowledged before that delete began.
//! `record-new`: a read that begins after an acknowledged write finds a value, unless a delete may have come between them.
//!
//! Lives here: these laws, their runs by seed, and stories of what is too rare for those. Not here: lone nodes (`node::records`).

use std::ops::Range;

use pbcache::cluster::{Ack, Mistake};
use pbcache::command::{Replica, Value};
use pbcache::key::{self, Key};
use pbcache::storage::Syncing;

use crate::redis::typed::words;
use crate::releases::builds::Build;
use crate::releases::{expect_rest, pair};
use crate::stories::{Story, plan_of};
use crate::world::World;
use crate::world::disks::Folder;
use crate::{plan, seeds};

/// The key of the tombstone of the record `r`, on disk and between nodes. It never changes.
const TOMBSTONE: &[u8] = b"\x00\x7f\xff\x00\xf0{r}";
/// Longer than the requests that a story makes meanwhile.
const PAUSE_MS: u64 = 10_000;
const CLIENTS_COUNT: usize = 3;
/// One for each client, apart from those of other clients.
pub const CONNECTIONS: Range<usize> = 2000..2000 + CLIENTS_COUNT;
const RECORDS_COUNT: u64 = 6;
const ITEMS_COUNT: u64 = 8;
/// The end of a request that may take effect at any time.
const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Asked {
    /// Its value is the number of the request.
    Set,
    Get,
    Delete,
}

#[derive(Debug)]
struct Request {
    asked: Asked,
    record: u64,
    key: String,
    began: u64,
    ended: u64,
    /// Of a read: the write that it shows.
    found: Option<usize>,
    /// No node could have been cut off from the newest copy meanwhile.
    is_judged: bool,
}

/// Clients with one request each at a time.
#[derive(Default)]
pub struct RecordClients {
    history: Vec<Request>,
    /// By client: its request, and the node that has it.
    waiting: [Option<(usize, usize)>; CLIENTS_COUNT],
    pub is_sound: bool,
}

struct Run {
    world: World,
    clients: RecordClients,
}

impl RecordClients {
    fn ask(&mut self, world: &mut World, client: usize, asked: Asked, record: u64, item: u64) {
        let nodes: Vec<usize> = world.members.iter().copied().filter(|&node| world.runs(node)).collect();
        let Some(&node) = nodes.get(world.random.below(nodes.len() as u64) as usize) else { return };
        let number = self.history.len();
        let key = if item == 0 { format!("r{record}") } else { format!("{item}:{{r{record}}}") };
        let text = match asked {
            Asked::Set => words(&["SET", &key, &number.to_string()]),
            Asked::Get => words(&["GET", &key]),
            Asked::Delete => words(&["RECORD", "DEL", &format!("r{record}")]),
        };
        self.history.push(Request {
            asked,
            record,
            key,
            began: world.now,
            ended: NEVER,
            found: None,
            is_judged: self.is_sound,
        });
        self.waiting[client] = Some((number, node));
        world.request(node, 0, (CONNECTIONS.start + client, 0), number as u32, text.as_bytes());
    }

    /// Each 10 ms: idle clients ask.
    pub fn step(&mut self, world: &mut World) {
        for client in 0..CLIENTS_COUNT {
            self.waiting[client].take_if(|(_, node)| !world.nodes[*node].alive);
            if self.waiting[client].is_none() {
                let asked = match world.random.below(20) {
                    0 => Asked::Delete,
                    1..8 => Asked::Set,
                    _ => Asked::Get,
                };
                let (record, item) = (world.random.below(RECORDS_COUNT), world.random.below(ITEMS_COUNT));
                self.ask(world, client, asked, record, item);
            }
        }
    }

    pub fn read_all(&mut self, world: &mut World) {
        (0..RECORDS_COUNT * ITEMS_COUNT).for_each(|key| self.ask(world, 0, Asked::Get, key / ITEMS_COUNT, key % ITEMS_COUNT));
    }

    pub fn take_answer(&mut self, world: &World, connection: usize, number: u32, reply: &[u8]) {
        let (request, answer) = (&mut self.history[number as usize], std::str::from_utf8(reply).unwrap());
        self.waiting[connection - CONNECTIONS.start].take_if(|(waited, _)| *waited == number as usize);
        if !answer.starts_with('-') {
            (request.ended, request.is_judged) = (world.now, request.is_judged && self.is_sound);
            request.found = answer.lines().nth(1).map(|value| value.parse().unwrap());
        }
    }

    pub fn broken(&self) -> Vec<String> {
        let mut broken = Vec::new();
        for read in self.history.iter().filter(|read| read.asked == Asked::Get && read.is_judged && read.ended != NEVER) {
            let mut deletes = self.history.iter().filter(|other| other.asked == Asked::Delete && other.record == read.record);
            let is_before = |write: &&Request| write.asked == Asked::Set && write.key == read.key && write.ended < read.began;
            if let Some(write) = read.found.map(|number| &self.history[number]) {
                let delete = deletes.find(|delete| write.ended < delete.began && delete.ended < read.began);
                broken.extend(delete.map(|delete| format!("record-gone: {read:?} shows {write:?} behind {delete:?}")));
            } else if let Some(write) = self.history.iter().rfind(is_before)
                && !deletes.any(|delete| write.began <= delete.ended && delete.began <= read.ended)
            {
                broken.push(format!("record-new: {read:?} does not show {write:?}"));
            }
        }
        broken
    }
}

impl Run {
    /// Lets time pass, and takes the answers.
    fn pass(&mut self, ms: u64) {
        let end = self.world.now + ms;
        while self.world.step(end) {
            for ((connection, _), number, reply) in std::mem::take(&mut self.world.answers) {
                self.clients.take_answer(&self.world, connection, number, &reply);
            }
        }
    }

    fn work(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.clients.step(&mut self.world);
            self.pass(10);
        }
    }

    /// Waits until nobody holds anything for anybody, then reads every key.
    fn settle(&mut self) {
        let end = self.world.now + 60_000;
        loop {
            self.world.stir();
            self.pass(100);
            if self.world.is_settled() {
                break;
            }
            assert!(self.world.now < end, "{}", self.world.unsettled());
        }
        self.clients.is_sound = true;
        self.clients.read_all(&mut self.world);
        self.pass(200);
    }

    fn fault(&mut self, kind: u64) {
        let victim = self.world.members[self.world.random.below(self.world.members.len() as u64) as usize];
        let length = 1000 + self.world.random.below(2000);
        match kind {
            0 => {
                let folder = self.world.cut_power(victim);
                self.work(length);
                self.world.start_from(victim, folder);
            }
            1 => {
                self.world.cut_power(victim);
                self.work(length);
                self.world.start_from(victim, Folder::new(Syncing::Always, length));
            }
            2 => {
                self.world.nodes[victim].paused_until = self.world.now + length;
                self.work(length);
            }
            3 => {
                self.clients.is_sound = false;
                (0..self.world.nodes.len()).filter(|&node| node != victim).for_each(|node| {
                    (self.world.cut[node][victim], self.world.cut[victim][node]) = (true, true);
                });
                self.work(length);
                self.world.cut.iter_mut().for_each(|row| row.fill(false));
            }
            _ => {
                self.clients.is_sound = false;
                for node in 0..self.world.add() {
                    (0..self.world.nodes[node].cores.len()).for_each(|core| self.world.switch(node, core));
                    self.work(50);
                }
            }
        }
        self.work(700);
    }
}

/// Two faults on nodes with disks, the second of which may be a node that joins; the broken laws.
fn run(seed: u64, mistake: Option<Mistake>) -> Vec<String> {
    let (mut plan, _) = plan(seed);
    (plan.nodes, plan.spare, plan.redundancy, plan.ack) = (3, 1, plan.redundancy.max(2), Ack::Live);
    (plan.memory_bytes, plan.handoff_bytes, plan.window_ms, plan.mistake) = (16 << 20, 1 << 20, 3_600_000, mistake);
    // Between the sides of a split, the clocks decide which write was later.
    plan.skew_ms = vec![0; 4];
    plan.cores.push(1);
    plan.weights.push(1);
    let mut run = Run { world: World::new(plan, seed), clients: RecordClients::default() };
    (0..3).for_each(|node| run.world.start_from(node, Folder::new(Syncing::Always, seed + node as u64)));
    run.settle();
    for kind in [seed % 4, seed / 4 % 5] {
        run.work(500);
        run.fault(kind);
        run.settle();
    }
    assert!(run.clients.history.iter().any(|request| request.asked == Asked::Delete && request.ended != NEVER));
    [run.world.broken, run.clients.broken()].concat()
}

#[test]
#[ignore = "slow"]
fn deleted_records_stay_gone_and_later_writes_stay() {
    let is_chosen = ["SIMULATION_SEED", "SIMULATION_SEEDS"].iter().any(|name| std::env::var_os(name).is_some());
    for seed in if is_chosen { seeds::sample(100) } else { vec![0, 5, 10, 15, 16, 19] } {
        let broken = run(seed, None);
        assert!(broken.is_empty(), "SIMULATION_SEED={seed}: {}", broken[0]);
    }
}

#[test]
fn the_laws_of_records_see_their_mistakes() {
    for (law, mistake) in [
        ("record-gone", Mistake::RecordNotMerged),
        ("record-gone", Mistake::RecordUnswept),
        ("record-new", Mistake::RecordHidesLaterWrites),
    ] {
        seeds::first_that_breaks(law, 0, |seed| run(seed, Some(mistake)).iter().any(|sentence| sentence.starts_with(law)));
    }
}

impl Story {
    /// `{r}:a` is `old` on both its owners, of which the first is returned first. Handoffs are slow.
    fn with_record(handoff_bytes: usize, mistake: Option<Mistake>) -> (Self, [usize; 2]) {
        let mut plan = plan_of(vec![1; 2], 2, mistake);
        (plan.handoff_rate, plan.handoff_bytes) = (20, handoff_bytes);
        let mut story = Self::of_plan(plan);
        let owners = story.world.owners_of("r");
        assert_eq!(story.ask(owners[0], &words(&["SET", "{r}:a", "old"])), "+OK");
        (story, [owners[0], owners[1]])
    }

    /// The record's tombstone goes, as for want of memory or time.
    fn reap_record(&mut self, node: usize) {
        let (now, key) = (self.world.clock(node), Key::new(TOMBSTONE));
        let engine = &mut self.world.nodes[node].cores[0].engine;
        let version = engine.copy_of(&key, now).filter(|copy| copy.tombstone).expect("a tombstone").version;
        engine.forget(&key, now);
        engine.raise_partition_fence(key::partition_of_hash(key.hash, self.world.plan.buckets), version);
    }
}

/// The first owner misses the delete, and is asked before the tombstone has reached it: as a hint, or with a dirty partition.
#[test]
fn an_owner_that_has_missed_the_delete_hears_of_it_when_it_reads() {
    let tell = |handoff_bytes, is_reaped, mistake| {
        let (mut story, [first, second]) = Story::with_record(handoff_bytes, mistake);
        story.world.nodes[first].paused_until = story.world.now + PAUSE_MS;
        let back_at = story.world.now + PAUSE_MS;
        (0..60).for_each(|number| _ = story.ask(second, &words(&["SET", &format!("ahead{number}"), "1"])));
        assert_eq!(story.ask(second, &words(&["RECORD", "DEL", "r"])), "+OK");
        story.pause(2000);
        if is_reaped {
            story.reap_record(second);
        }
        story.pause(back_at + 500 - story.world.now);
        let early = story.ask(first, &words(&["GET", "{r}:a"]));
        story.pause(20_000);
        (early, story.value_at(first, "{r}:a"))
    };
    for (handoff_bytes, is_reaped) in [(1 << 20, false), (1 << 20, true), (600, false)] {
        assert_eq!(tell(handoff_bytes, is_reaped, None), ("$-1".into(), None), "{handoff_bytes} {is_reaped}");
    }
    assert_eq!(tell(600, true, None).1, None);
    assert_eq!(tell(1 << 20, false, Some(Mistake::RecordUntold)).0, "$3\r\nold");
}

#[test]
fn a_copy_that_comes_after_the_sweep_is_refused() {
    let tell = |is_reaped, mistake| {
        let (mut story, [first, second]) = Story::with_record(1 << 20, mistake);
        let (now, key) = (story.world.clock(first), Key::new(b"{r}:a"));
        let engine = &mut story.world.nodes[first].cores[0].engine;
        let version = engine.copy_of(&key, now).unwrap().version;
        let late = Replica { value: Value::Bytes(b"old"), tombstone: false, ..engine.tombstone(key, version, now) };
        assert_eq!(story.ask(first, &words(&["RECORD", "DEL", "r"])), "+OK");
        story.pause(3000);
        if is_reaped {
            story.reap_record(second);
        }
        story.world.with_turn(second, 0, |turn| turn.engine.merge(&late, turn.now));
        story.value_at(second, "{r}:a")
    };
    assert_eq!([tell(false, None), tell(true, None)], [None, None]);
    assert_eq!(tell(false, Some(Mistake::RecordLateCopiesTaken)).as_deref(), Some("old"));
}

#[test]
fn no_client_can_write_the_tombstone_of_a_record() {
    let (mut story, owners) = Story::with_record(1 << 20, None);
    for (node, name) in owners.into_iter().flat_map(|node| [TOMBSTONE, &TOMBSTONE[3..]].map(|name| (node, name))) {
        let name: String = name.iter().map(|byte| format!("%{byte:02x}")).collect();
        for (method, status) in [("PUT", "201"), ("DELETE", "204")] {
            let answer = story.ask(node, &format!("{method} /{name} HTTP/1.1\r\nHost: localhost\r\n\r\n"));
            assert_eq!(&answer[9..12], status);
        }
    }
    story.pause(3000);
    assert!(owners.iter().all(|&node| story.value_at(node, "{r}:a").is_some()));
}

#[test]
fn no_record_is_deleted_beside_an_older_release() {
    let (mut story, keys) = pair([Build::current(1 << 20), Build::of_protocol_6(1 << 20)], 2);
    expect_rest(&mut story);
    let delete = |key: &str| words(&["RECORD", "DEL", key]);
    assert!(story.ask(0, &delete(&keys[0])).contains("upgrade all nodes before you delete a record"));
    assert!(story.ask(0, &delete(&keys[1])).contains("run the same release on all nodes"));
    story.world.builds[1] = Build::current(1 << 20);
    story.world.crash(1);
    story.world.restart(1);
    expect_rest(&mut story);
    keys.iter().for_each(|key| assert_eq!(story.ask(0, &delete(key)), "+OK"));
}
