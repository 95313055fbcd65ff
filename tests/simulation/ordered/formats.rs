//! The bytes of saves, with the entries and snapshots in them, and what nodes do with damaged bytes.
//!
//! Lives here: these tests. Not here: the bytes of messages (`src/ordered/consensus/wire.rs`).

use pbcache::ordered::{Client, Keyspace, NeededSaves, Node, Options, Places, Restored, TICK_MS, Wishes};
use pbcache::placement::NodeId;
use pbcache::routing::{ShardId, Ticket};
use pbcache::time::Monotonic;
use pbcache::types;
use support::random::Random;

use super::clients::{Ask, body};
use super::world::START;
use super::{Plan, founded, scenes, seeds, small_plan};

/// Changes or removes a byte, or cuts the bytes off.
pub fn damage(bytes: &mut Vec<u8>, random: &mut Random) {
    // Numbers are mostly zeros, and a change in their first byte makes one that might be true.
    let places = [(); 4].map(|()| random.below(bytes.len() as u64) as usize);
    let place = places.into_iter().find(|place| bytes.get(*place).is_some_and(|byte| *byte != 0)).unwrap_or(places[0]);
    let Some(byte) = bytes.get_mut(place) else { return };
    match random.below(16) {
        0 => bytes.truncate(place),
        1 => drop(bytes.remove(place)),
        2..8 => *byte = random.next() as u8,
        8 | 9 => *byte = 0,
        _ => *byte = byte.wrapping_add_signed(random.pick(&[-2, -1, 1, 2])),
    }
}

#[test]
#[ignore = "slow"]
fn a_damaged_message_ends_its_link_at_worst() {
    let mut unreadable_count = 0;
    for seed in seeds::sample(20) {
        println!("SIMULATION_SEED={seed}");
        let mut world = founded(Plan { nodes: 4, think_ms: 60, ..small_plan(seed) });
        (world.damage_one_in, world.clients.are_busy) = (world.random.pick(&[5, 30, 200]), true);
        for _ in 0..2 {
            scenes::storm(&mut world);
            world.heal();
        }
        unreadable_count += world.unreadable_count;
    }
    assert!(unreadable_count > 0);
}

#[test]
#[ignore = "slow"]
fn a_damaged_save_is_refused_or_does_no_harm_to_the_process() {
    let mut refused_count = 0;
    for seed in seeds::sample(4) {
        println!("SIMULATION_SEED={seed}");
        let mut world = founded(Plan { think_ms: 60, step_bytes: (seed % 2 == 0).then_some(64), ..small_plan(seed) });
        (world.damage_one_in, world.clients.are_busy) = (u64::MAX, true);
        world.run(1000);
        for _ in 0..20 {
            let host = world.random.below(3) as usize;
            world.crash(host, 0);
            let (random, saves) = (&mut world.random, &mut world.hosts[host].disk.durable);
            let place = random.below(saves.len() as u64) as usize;
            let whole = saves[place].bytes.clone();
            damage(&mut saves[place].bytes, random);
            if world.hosts[host].disk.read().is_err() {
                refused_count += 1;
                world.hosts[host].disk.durable[place].bytes = whole;
            }
            world.run(150);
        }
    }
    assert!(refused_count > 0);
}

/// A lone node that syncs at once, and its saves.
struct Lone {
    keyspace: Keyspace,
    now: u64,
    saves: Vec<Vec<u8>>,
}

impl Lone {
    fn start(restored: Restored, origin: u64) -> Self {
        let id = NodeId::new("lone").unwrap();
        let options = Options::new(Node::of(&id), (0x0102_0304_0506_0708, origin), |engine| engine.serve(types::built_in()));
        let options = Options { has_disk: true, groups_count: 1, log_bytes_min: 0, ..options };
        let mut keyspace = Keyspace::new(options, restored, START, Monotonic::from_ms(0)).unwrap();
        keyspace.set_places(Places::alone(&id));
        let mut lone = Self { keyspace, now: 0, saves: Vec::new() };
        while !lone.keyspace.status().is_settled() {
            lone.now += TICK_MS;
            lone.keyspace.set_time(START.plus_ms(lone.now), Monotonic::from_ms(lone.now));
            lone.keyspace.tick();
            lone.flush();
        }
        lone.keyspace.set_time(START.plus_ms(1000), Monotonic::from_ms(1000));
        lone
    }

    fn flush(&mut self) {
        self.keyspace.flush();
        while let Some(save) = self.keyspace.poll_save() {
            self.saves.push(save.bytes.to_vec());
            self.keyspace.handle_saved(save.number);
            self.keyspace.flush();
        }
    }

    fn ask(&mut self, ask: Ask) -> String {
        let client = Client { core: ShardId(0), ticket: Ticket::NOBODY };
        self.keyspace.submit(client, 0, &body(ask, 0, 7), Wishes::default());
        self.flush();
        let mut text = String::new();
        self.keyspace.answers().drain(|_, answer| text += &String::from_utf8_lossy(answer));
        text
    }
}

/// A base whose snapshot has an item and a session, and two entries behind it.
#[test]
fn saves_have_the_bytes_of_format_1() {
    let mut lone = Lone::start(Restored::default(), 1);
    lone.ask(Ask::Set);
    lone.saves.clear();
    lone.keyspace.save_anew(0);
    lone.flush();
    lone.ask(Ask::Increment);
    lone.ask(Ask::Delete);
    assert_eq!(lone.saves, Vec::from_iter(SAVES.lines().map(bytes_of)), "other bytes need a new version of the format");
}

#[test]
fn a_node_starts_from_saves_of_format_1_and_from_none_that_is_cut() {
    let mut saves = Vec::new();
    for (line, (counter, value)) in SAVES.lines().zip([("$-1", "7"), ("1", "7"), ("1", "$-1")]) {
        let bytes = bytes_of(line);
        assert!((1..bytes.len()).all(|length| Restored::default().take(&bytes[..length]).is_err()));
        saves.push(bytes);
        let mut restored = Restored::default();
        saves.iter().for_each(|save| _ = restored.take(save).unwrap());
        let mut lone = Lone::start(restored, 2);
        assert_eq!(lone.ask(Ask::Get("counter")).lines().last(), Some(counter));
        assert_eq!(lone.ask(Ask::Get("value")).lines().last(), Some(value));
    }
    assert_eq!(saves.len(), 3);
}

/// The pieces of a base, between which an entry is saved.
#[test]
fn saves_in_pieces_have_the_bytes_of_format_2() {
    let mut lone = Lone::start(Restored::default(), 1);
    lone.ask(Ask::Set);
    lone.saves.clear();
    lone.keyspace.save_anew(0);
    lone.flush();
    lone.keyspace.work_in_steps(12);
    lone.keyspace.save_anew(0);
    lone.ask(Ask::Increment);
    assert_eq!(
        lone.saves,
        Vec::from_iter(SAVES_IN_PIECES.lines().map(bytes_of)),
        "other bytes need a new version of the format"
    );
}

#[test]
fn a_node_starts_after_any_piece_of_format_2_and_needs_only_the_pieces_after_the_last() {
    let saves: Vec<Vec<u8>> = SAVES_IN_PIECES.lines().map(bytes_of).collect();
    let start = |saves: &[Vec<u8>]| {
        let mut restored = Restored::default();
        saves.iter().for_each(|save| _ = restored.take(save).unwrap());
        Lone::start(restored, 2)
    };
    let mut needed = NeededSaves::default();
    for count in 1..=saves.len() {
        assert_eq!(start(&saves[..count]).ask(Ask::Get("value")).lines().last(), Some("7"));
        needed.note(count as u64, &saves[count - 1]);
        assert_eq!([needed.groups_needing(1), needed.groups_needing(2)], [u64::from(count < saves.len()), 1]);
    }
    let mut lone = start(&saves[1..]);
    assert_eq!([Ask::Get("value"), Ask::Get("counter")].map(|ask| lone.ask(ask)), ["$1\r\n7\r\n", "$1\r\n1\r\n"]);
    assert_eq!(saves.len(), 4);
}

/// Symptom: a queue stalled for seconds after a new leader took over. Cause: a list from a snapshot was logged whole at its next write.
#[test]
fn a_long_list_from_a_snapshot_is_logged_by_its_changes() {
    let mut lone = Lone::start(Restored::default(), 1);
    for count in 1..=35 {
        lone.keyspace.tick();
        let push = Ask::Other("eval return(redis.call('rpush',KEYS[1],string.rep('x',500000))) 1 _long");
        assert_eq!(lone.ask(push), format!(":{count}\r\n"));
    }
    lone.saves.clear();
    lone.keyspace.save_anew(0);
    lone.flush();
    let mut restored = Restored::default();
    lone.saves.iter().for_each(|save| _ = restored.take(save).unwrap());
    let mut next = Lone::start(restored, 2);
    next.saves.clear();
    assert_eq!(next.ask(Ask::Other("rpush _long x")), ":36\r\n");
    assert!(next.saves.concat().len() < 1000);
}

fn bytes_of(line: &str) -> Vec<u8> {
    (0..line.len()).step_by(2).map(|at| u8::from_str_radix(&line[at..at + 2], 16).unwrap()).collect()
}

/// A line for each save. The file never changes.
const SAVES_IN_PIECES: &str = include_str!("../../data/formats/ordered/saves-2.txt");
/// A line for each save. The file never changes.
const SAVES: &str = include_str!("../../data/formats/ordered/saves-1.txt");
