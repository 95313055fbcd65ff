//! Single cases of the ordered keyspace, and of the search that judges its histories.
//!
//! Lives here: these. Not here: faults from a seed (`scenes`), bytes (`formats`).

use pbcache::key::Key;
use pbcache::ordered::{Mistake, Places, TICK_MS};
use support::linearizable::{self, Call, Item, Op, Verdict};

use super::clients::{Ask, Rush, Told};
use super::world::{NEVER, Standing, World};
use super::{Plan, founded, histories, laws, random_of, scenes, small_plan};

/// A ring at rest, a group, its leader and a follower.
fn ring() -> (World, u8, usize, usize) {
    let mut world = founded(Plan { skew_ms: 0, latency_ms: 1, log_bytes_min: 8 << 10, ..small_plan(0) });
    world.run(3000);
    let (group, leader, others) = scenes::cast(&mut world).unwrap();
    (world, group, leader, others[0])
}

/// The answer to the last of so many requests that are sent at once.
fn ask(world: &mut World, (host, group): (usize, u8), ask: Ask, count: usize) -> Told {
    let token = (0..count).map(|_| world.clients.order(host, group, ask)).last().unwrap();
    assert!(world.run_until(5100, |world| world.clients.have_all_answers()));
    world.clients.records[token].told.clone()
}

fn number(number: i64) -> Told {
    Told::Numbers(vec![Some(number)])
}

/// Symptom: no lock ended for an hour. Cause: a group's time stood still until the clock had caught up. Cure: it runs on, a little slower.
#[test]
fn a_lock_ends_behind_a_clock_that_was_an_hour_ahead() {
    let (mut world, group, leader, _) = ring();
    world.hosts[leader].offset_ms = 3_600_000;
    ask(&mut world, (leader, group), Ask::Set, 1);
    world.hosts[leader].offset_ms = 0;
    let lock = |world: &mut World| ask(world, (leader, group), Ask::Lock { ms: 1000 }, 1);
    assert_eq!(lock(&mut world), number(1));
    world.run(950);
    assert_eq!(lock(&mut world), Told::Numbers(vec![None]));
    world.run(100);
    assert_eq!(lock(&mut world), number(1));
}

#[test]
fn a_minority_refuses_all_but_reads_from_its_own_copy() {
    let (mut world, group, leader, follower) = ring();
    let token = world.clients.records.len();
    ask(&mut world, (leader, group), Ask::Push, 1);
    world.run(200);
    world.running().into_iter().filter(|host| *host != follower).for_each(|host| world.crash(host, NEVER));
    world.run(100);
    assert_eq!(ask(&mut world, (follower, group), Ask::Push, 1), Told::Refused);
    assert_eq!(ask(&mut world, (follower, group), Ask::WholeList, 1), Told::Refused);
    assert_eq!(ask(&mut world, (follower, group), Ask::StaleLast, 1), number(token as i64));
}

#[test]
fn a_killed_leader_is_replaced_before_its_lease_would_end() {
    let (mut world, group, leader, follower) = ring();
    world.crash(leader, NEVER);
    assert!(world.run_until(500, |world| world.leader_at(follower, group).is_some_and(|new| new != leader)));
}

#[test]
fn slow_disks_of_all_followers_cause_no_election() {
    let (mut world, group, leader, _) = ring();
    let term = |world: &World| world.status(leader).groups[usize::from(group)].copy.as_ref().unwrap().term;
    let (before, until) = (term(&world), world.now + 2000);
    world.running().into_iter().filter(|host| *host != leader).for_each(|host| world.hosts[host].disk.stalled_until = until);
    assert_eq!(ask(&mut world, (leader, group), Ask::Increment, 1), number(1));
    assert!(world.now >= until);
    assert_eq!(term(&world), before);
}

#[test]
fn the_log_stays_short_while_a_follower_is_away() {
    let (mut world, group, leader, follower) = ring();
    scenes::isolate(&mut world, follower, 9000);
    for _ in 0..100 {
        ask(&mut world, (leader, group), Ask::Other("set _other ##########"), 1);
        assert!(world.status(leader).log_bytes() < 32 << 10);
    }
    laws::heal(&mut world);
    laws::take_stock(&mut world);
    assert_eq!(world.broken, [""; 0]);
}

/// How many entries each host lacks of those that another has.
fn lags(world: &World, group: u8) -> [u64; 3] {
    let lasts = [0, 1, 2].map(|host| world.status(host).groups[usize::from(group)].copy.as_ref().unwrap().last.1);
    lasts.map(|last| lasts.iter().max().unwrap() - last)
}

/// Until a follower is held back.
fn run_until_narrow(world: &mut World, group: u8) {
    let end = world.now + 500;
    while lags(world, group).iter().all(|lag| *lag <= 10) {
        assert!(world.now < end, "all followers get each entry");
        world.run(1);
    }
}

#[test]
fn only_a_busy_leader_holds_entries_back_and_a_follower_that_stalls_costs_two_ticks() {
    let mut world = founded(Plan { skew_ms: 0, latency_ms: 1, log_bytes_min: 256 << 10, ..small_plan(0) });
    world.run(3000);
    let (group, leader, others) = scenes::cast(&mut world).unwrap();
    for _ in 0..20 {
        world.clients.order(leader, group, Ask::Increment);
        world.run(15);
        assert_eq!(lags(&world, group), [0; 3]);
    }
    let first = world.clients.records.len();
    world.clients.rush = Some(Rush { host: leader, group, until: NEVER });
    for _ in 0..20 {
        run_until_narrow(&mut world, group);
        assert!(world.status(leader).is_settled(), "a follower that is held back keeps up");
        let ahead = *others.iter().min_by_key(|host| lags(&world, group)[**host]).unwrap();
        world.links.wire(leader, ahead).stalled_until = world.now + 200;
        world.run(400);
    }
    laws::take_stock(&mut world);
    let rushed = world.clients.records[first..].iter().filter(|record| matches!(record.ask, Ask::Other(_)));
    let longest_ms = rushed.map(|record| record.end - record.begin).max().unwrap();
    assert!((TICK_MS / 2..2 * TICK_MS + 15).contains(&longest_ms), "{longest_ms} ms");
    assert_eq!(world.broken, [""; 0]);
}

#[test]
fn a_leader_that_is_deposed_while_it_holds_entries_back_serves_all_in_its_next_term() {
    let mut world = founded(Plan { skew_ms: 0, latency_ms: 1, log_bytes_min: 256 << 10, ..small_plan(0) });
    world.run(3000);
    let (group, leader, _) = scenes::cast(&mut world).unwrap();
    world.clients.expect_calm(0);
    world.clients.rush = Some(Rush { host: leader, group, until: NEVER });
    run_until_narrow(&mut world, group);
    (world.hosts[leader].paused_until, world.clients.rush) = (world.now + 1500, None);
    world.run(10_000);
    assert_eq!(world.leader(group), Some(leader));
    ask(&mut world, (leader, group), Ask::Increment, 1);
    world.run(15);
    assert_eq!(lags(&world, group), [0; 3]);
}

/// Symptom: a group of three lost its majority by the death of one voter. Cause: the leader gave a vote to a learner that had died at the
/// same moment, and two of four are no majority. Cure: the voter that is gone goes first.
#[test]
fn a_voter_and_its_successor_die_at_once() {
    let mut world = founded(Plan { nodes: 4, copies: 5, latency_ms: 1, ..small_plan(0) });
    world.run(3000);
    let (group, leader, others) = scenes::cast(&mut world).unwrap();
    let learner = world.index_of(world.places.hosts(group)[3]);
    ask(&mut world, (leader, group), Ask::Increment, 1);
    world.clients.expect_calm(0);
    for host in [others[0], learner] {
        world.fall_silent(host, NEVER, 3000);
        world.wipe(host);
    }
    world.change_table(others[0], Standing::Outside);
    world.hosts[leader].table_at = 0;
    world.run(2000);
    assert_eq!(ask(&mut world, (leader, group), Ask::Increment, 1), number(2));
}

/// Symptom: a group of three lost its majority by the death of its leader. Cause: by its old member table, that leader had taken a voter
/// that had just joined for gone, and removed it. Cure: such a removal waits until the group's hosts have the same table.
#[test]
fn a_leader_with_an_old_table_keeps_a_voter_that_has_just_joined() {
    let tell = |mistake| {
        let mut world = founded(Plan { groups: 4, latency_ms: 1, mistake, ..small_plan(0) });
        let (old_places, newcomer) = (world.places.clone(), world.hosts[3].node);
        world.change_table(3, Standing::Member);
        laws::come_to_rest(&mut world);
        world.run(3000);
        let group = (0..4).find(|group| world.places.voters(*group)[1..].contains(&newcomer)).unwrap();
        let leader = world.leader(group).unwrap();
        let voters_count = |world: &World| world.status(leader).groups[usize::from(group)].copy.as_ref().unwrap().voters.len();
        world.clients.expect_calm(0);
        world.hosts[leader].keyspace.as_mut().unwrap().set_places(old_places);
        let end = world.now + 3000;
        while world.now < end && voters_count(&world) > 2 {
            world.run(1);
        }
        world.run(2);
        world.crash(leader, NEVER);
        ask(&mut world, (3, group), Ask::Increment, 1)
    };
    assert_eq!([tell(None), tell(Some(Mistake::OldTableTrusted))], [number(1), Told::Refused]);
}

#[test]
fn a_node_that_stands_still_beyond_its_session_repeats_no_write() {
    let (mut world, group, leader, origin) = ring();
    world.clients.expect_calm(0);
    let token = world.clients.order(origin, group, Ask::Increment);
    world.run(1);
    world.hosts[origin].paused_until = world.now + 40_000;
    world.links.wire(leader, origin).stalled_until = NEVER;
    world.run(41_000);
    laws::heal(&mut world);
    assert_eq!(world.clients.records[token].told, Told::Unknown);
    // One more is that of `heal`.
    assert_eq!(ask(&mut world, (origin, group), Ask::Get("counter"), 1), number(2));
}

#[test]
fn a_full_group_refuses_to_grow_under_its_next_leader_too() {
    let (mut world, group, leader, follower) = ring();
    world.clients.expect_calm(0);
    let (add, mut tokens) = (Ask::Other("setrange _# 900000 x"), Vec::new());
    while ask(&mut world, (follower, group), add, 1) != Told::Refused {
        tokens.push(world.clients.records.len() - 1);
        assert!(tokens.len() <= 16, "nodes have 16 MB");
    }
    assert!(tokens.len() >= 12, "{tokens:?}");
    world.crash(leader, NEVER);
    assert_eq!(ask(&mut world, (follower, group), add, 1), Told::Refused);
    for token in &tokens[..4] {
        let delete = Ask::Other(format!("del _{token:.<100}").leak());
        ask(&mut world, (follower, group), delete, 1);
    }
    world.run(300);
    assert_eq!(ask(&mut world, (follower, group), add, 1), Told::Numbers(Vec::new()));
    laws::heal(&mut world);
    laws::take_stock(&mut world);
    assert_eq!(world.broken, [""; 0]);
}

#[test]
fn long_answers_wait_for_their_origin_and_all_arrive() {
    let (mut world, group, _, follower) = ring();
    ask(&mut world, (follower, group), Ask::Other("setrange _ballast 600000 x"), 1);
    let begin = world.now;
    assert_eq!(ask(&mut world, (follower, group), Ask::Other("get _ballast"), 30), Told::Numbers(Vec::new()));
    assert!(world.now < begin + 1000, "{} ms", world.now - begin);
}

#[test]
fn a_copy_that_cannot_apply_the_log_gets_a_new_one() {
    let (mut world, group, leader, follower) = ring();
    ask(&mut world, (leader, group), Ask::Push, 60);
    world.run(200);
    let (engine, time) = world.hosts[follower].keyspace.as_mut().unwrap().certain_engine(group).unwrap();
    engine.forget(&Key::new(b"0:list"), time);
    assert_eq!(ask(&mut world, (leader, group), Ask::Push, 1), number(61));
    world.run(1000);
    assert!(std::mem::take(&mut world.broken).iter().any(|sentence| sentence.contains("cannot apply")));
    laws::take_stock(&mut world);
    assert_eq!(world.broken, [""; 0]);
}

/// With entries that are committed, one that is under way, and one that is not proposed yet.
#[test]
fn a_script_that_is_broken_off_takes_back_only_its_own_writes() {
    let (mut world, group, leader, _) = ring();
    world.clients.expect_calm(0);
    ask(&mut world, (leader, group), Ask::Push, 60);
    world.hosts[leader].disk.stalled_until = world.now + 50;
    world.clients.order(leader, group, Ask::Push);
    world.run(1);
    world.clients.order(leader, group, Ask::Push);
    world.clients.order(leader, group, Ask::Greedy);
    assert_eq!(ask(&mut world, (leader, group), Ask::Push, 1), number(63));
    laws::take_stock(&mut world);
    histories::judge(&world.clients.records, 0, &mut world.broken);
    assert_eq!(world.broken, [""; 0]);
}

#[test]
fn a_node_with_younger_groups_of_its_own_joins_and_takes_the_ring_s() {
    let (mut world, group, leader, _) = ring();
    ask(&mut world, (leader, group), Ask::Increment, 5);
    (0..3).for_each(|host| world.links.sever(3, host, (0, NEVER), &mut world.random));
    let alone = &mut world.hosts[3];
    (alone.places, alone.table_at, alone.start_at) = (Places::alone(&alone.member.id), NEVER, 0);
    world.run(500);
    assert_eq!(ask(&mut world, (3, group), Ask::Increment, 1), number(1));
    world.change_table(3, Standing::Member);
    world.heal();
    laws::come_to_rest(&mut world);
    assert_eq!(ask(&mut world, (3, group), Ask::Get("counter"), 1), number(5));
    assert_eq!(world.broken, [""; 0]);
}

/// Tries all orders of calls on a number without an end.
fn has_order(calls: &[Call], value: Option<i64>) -> bool {
    let fits = |(place, call): (usize, &Call)| {
        let is_behind = |(other_place, other): (usize, &Call)| {
            let is_ahead = other_place < place && other.connection == call.connection && call.end.is_some();
            other.end.is_some_and(|end| end < call.begin || is_ahead)
        };
        let (is_true, behind) = match call.op {
            Op::Get(shown) => (shown == value, value),
            Op::Set(item) => (true, Some(item.value)),
            Op::Delete(was_there) => (was_there == value.is_some(), None),
            Op::Increment(shown) => (shown == value.unwrap_or(0) + 1, Some(value.unwrap_or(0) + 1)),
            Op::Swap { from, to, is_done } => {
                (is_done == (from == value), if from == value { to.map(|to| to.value) } else { value })
            }
        };
        (is_true || call.end.is_none())
            && !calls.iter().enumerate().any(is_behind)
            && has_order(&[&calls[..place], &calls[place + 1..]].concat(), behind)
    };
    calls.iter().all(|call| call.end.is_none()) || calls.iter().enumerate().any(fits)
}

#[test]
fn the_search_agrees_with_one_that_tries_all_orders() {
    let (random, mut counts) = (&mut random_of(0), [0, 0]);
    for _ in 0..5000 {
        let call = |begin: u64| {
            let (value, other, is_true) =
                (1 + random.below(2) as i64, random.pick(&[None, Some(1), Some(2)]), random.one_in(2));
            let swap = Op::Swap { from: other, to: Some(Item::lasting(value)), is_done: is_true };
            let op =
                random.pick(&[Op::Get(other), Op::Set(Item::lasting(value)), Op::Delete(is_true), Op::Increment(value), swap]);
            Call { connection: Some(random.below(4)), begin, end: (!random.one_in(3)).then(|| begin + random.below(5)), op }
        };
        let calls: Vec<Call> = (0..6).map(call).collect();
        let is_linearizable = linearizable::check(&calls) == Verdict::Linearizable;
        assert_eq!(is_linearizable, has_order(&calls, None), "{calls:#?}");
        counts[usize::from(is_linearizable)] += 1;
    }
    assert!(counts.iter().all(|count| *count > 500), "{counts:?}");
}
