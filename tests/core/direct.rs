//! Requests for keys of other cores, on cores without sockets whose turns the test decides: direct reads, borrowed engines and the hop.
//!
//! Lives here: the order of a connection, parked requests, sleep on a full queue, upkeep. Not here: the laws of one shard
//! (`engine::direct`), allocations (`allocation/direct`), real processes (`node::crossing`).

use pbcache::buffer::Buffer;
use pbcache::call::images::Image;
use pbcache::runtime::connection::Flow;
use pbcache::testing::{self, DirectMistake};
use support::bare;
use support::pair::Pair;
use support::random::Random;

fn memcached_request(key: &str, random: &mut Random) -> String {
    let value = random.below(1000).to_string().repeat(if random.one_in(30) { 2000 } else { 1 });
    match random.below(12) {
        0..3 => format!("set {key} {} 0 {}\r\n{value}\r\n", random.below(2), value.len()),
        3 => format!("append {key} 0 0 1 noreply\r\n1\r\n"),
        4 => format!("incr {key} 1\r\n"),
        5 => format!("delete {key}\r\n"),
        6 => format!("mg {key} v f s k\r\n"),
        7 => format!("mg {key} h\r\n"),
        8 => format!("get {key} {} {key}\r\n", bare::key(random.below(8))),
        _ => format!("get {key}\r\n"),
    }
}

fn redis_request(key: &str, random: &mut Random) -> String {
    let (value, other) = (random.below(1000).to_string(), bare::key(random.below(8)));
    let commands: [&[&str]; 8] = [
        &["SET", key, &value],
        &["GET", key],
        &["GET", key],
        &["MGET", key, &other],
        &["INCR", key],
        &["DEL", key, &other],
        &["HSET", key, "field", &value],
        &["STRLEN", key],
    ];
    let words = random.pick(&commands);
    words.iter().fold(format!("*{}\r\n", words.len()), |request, word| format!("{request}${}\r\n{word}\r\n", word.len()))
}

/// The replies to a random pipeline. With `is_direct` the owner publishes its shard and offers its engine at random moments.
fn replies(seed: u64, is_direct: bool) -> (Vec<u8>, usize) {
    let (mut pair, mut requests, mut schedule) = (Pair::new(), Random(seed), Random(!seed));
    let (id, mut output, mut at_once_count) = (pair.connect(), Buffer::default(), 0);
    let request = if seed.is_multiple_of(2) { memcached_request } else { redis_request };
    for _ in 0..2000 {
        let bytes = request(&bare::key(requests.below(8)), &mut requests);
        let (crossed, is_offered) = (pair.asker.context.shard.counters.requests_crossed, is_direct && schedule.one_in(3));
        let mut receive = || pair.asker.receive(id, bytes.as_bytes(), &mut output);
        if is_offered {
            testing::offering(&mut pair.owner, receive)
        } else {
            receive()
        };
        let has_crossed = pair.asker.context.shard.counters.requests_crossed > crossed;
        at_once_count += usize::from(has_crossed && pair.asker.connections[id as usize].is_drained());
        if schedule.one_in(4) {
            pair.exchange();
            pair.asker.flush(id, &mut output);
        }
        if is_direct && schedule.one_in(2) {
            testing::publish_shard(&mut pair.owner);
        }
    }
    while pair.asker.receive(id, b"", &mut output) == Flow::Blocked || !pair.asker.connections[id as usize].is_drained() {
        pair.exchange();
        pair.asker.flush(id, &mut output);
    }
    (output.flatten(), at_once_count)
}

#[test]
fn a_pipeline_gets_the_same_bytes_with_and_without_hops() {
    for seed in 1..=20 {
        let ((direct, at_once_count), (hopping, never)) = (replies(seed, true), replies(seed, false));
        assert!(direct == hopping, "seed {seed}");
        assert!(at_once_count > 100 && never == 0, "seed {seed}: {at_once_count} and {never} requests took no hop");
    }
}

#[test]
fn a_request_that_overtakes_one_for_its_key_is_caught() {
    let planted = std::thread::spawn(|| {
        DirectMistake::Overtakes.plant();
        [2, 4].map(|seed| replies(seed, true).0 == replies(seed, false).0)
    });
    assert_eq!(planted.join().unwrap(), [false; 2]);
}

/// The keys of a batch are looked up before its first request is executed.
#[test]
fn a_get_sees_the_write_of_its_own_batch_without_a_hop() {
    let mut pair = Pair::new();
    let ([key, new], id, mut output) = (pair.foreign_keys(), pair.connect(), Buffer::default());
    pair.ask(id, &format!("set {key} 0 0 3\r\nold\r\n"));
    testing::publish_shard(&mut pair.owner);
    let requests = format!("set {key} 0 0 3\r\nnew\r\nset {new} 0 0 1\r\n1\r\nget {key}\r\nget {new}\r\n");
    testing::offering(&mut pair.owner, || pair.asker.receive(id, requests.as_bytes(), &mut output));
    let expected = format!("STORED\r\nSTORED\r\nVALUE {key} 0 3\r\nnew\r\nEND\r\nVALUE {new} 0 1\r\n1\r\nEND\r\n");
    assert_eq!(String::from_utf8(output.flatten()).unwrap(), expected);
}

/// Symptom: one store that was `Busy` held up every request of its core for up to 5 s. Cause: it stayed at the head of the queue.
/// Cure: it is parked, with the later requests of its connection.
#[test]
fn a_store_that_must_wait_holds_up_only_its_connection() {
    let mut pair = Pair::new();
    let ([lent, free], [first, second]) = (pair.foreign_keys(), [(); 2].map(|()| pair.connect()));
    let now = pair.owner.context.now;
    let value = pair.owner.context.shard.engine.lend(lent.as_bytes(), 0, now);
    assert_eq!(pair.ask(first, &format!("set {lent} 0 0 1\r\n1\r\nappend {free} 0 0 1\r\nb\r\n")), "");
    assert_eq!(pair.ask(second, &format!("set {free} 0 0 1\r\na\r\n")), "STORED\r\n");
    assert!(!pair.owner.has_inbound(), "the owner would spin");
    pair.owner.context.shard.engine.take_back(lent.as_bytes(), 0, Image { value, is_changed: false }, now).unwrap();
    assert_eq!(pair.ask(first, ""), "STORED\r\nSTORED\r\n");
    assert!(pair.ask(second, &format!("get {free}\r\n")).ends_with("\r\nab\r\nEND\r\n"));
}

#[test]
fn requests_beyond_the_bound_of_parked_ones_wait_in_their_queue() {
    let mut pair = Pair::new();
    let ([lent], now) = (pair.foreign_keys(), pair.owner.context.now);
    let value = pair.owner.context.shard.engine.lend(lent.as_bytes(), 0, now);
    let ids = [(); 20].map(|()| pair.connect());
    for (id, letter) in ids.into_iter().zip('a'..) {
        assert_eq!(pair.ask(id, &format!("set {lent} 0 0 10000\r\n{}\r\n", letter.to_string().repeat(10_000))), "");
    }
    assert!(pair.owner.context.mesh.has_inbound() && !pair.owner.has_inbound());
    pair.owner.context.shard.engine.take_back(lent.as_bytes(), 0, Image { value, is_changed: false }, now).unwrap();
    assert!(ids.into_iter().all(|id| pair.ask(id, "") == "STORED\r\n"));
    assert!(pair.ask(ids[0], &format!("get {lent}\r\n")).ends_with("ttt\r\nEND\r\n"));
}

/// Symptom: seven times the CPU time at 100 in flight. Cause: a core whose queue of replies was half full took no request, and did not
/// sleep either. Cure: it sleeps, and the core that reads the replies wakes it.
#[test]
fn a_core_without_room_for_replies_sleeps_until_they_are_read() {
    let mut pair = Pair::new();
    let ([key], id) = (pair.foreign_keys(), pair.connect());
    pair.ask(id, &format!("set {key} 0 0 2000\r\n{}\r\n", "v".repeat(2000)));
    pair.asker.receive(id, format!("get {key}\r\n").repeat(200).as_bytes(), &mut Buffer::default());
    pair.asker.context.mesh.publish(|_| {});
    pair.owner.pull();
    pair.owner.context.mesh.publish(|_| {});
    assert!((1..200).contains(&pair.owner.context.shard.counters.get_hits));
    testing::prepare_to_wait(&pair.owner);
    assert!(!pair.owner.has_inbound());
    pair.asker.pull();
    let mut wakes_count = 0;
    pair.asker.context.mesh.publish(|_| wakes_count += 1);
    assert!(wakes_count == 1 && pair.owner.has_inbound());
}

/// Symptom: stores on a full node emptied whole segments themselves. Cause: a turn judged 64 records, however many it had stored.
#[test]
fn upkeep_keeps_pace_with_the_stores_of_a_turn() {
    let mut core = bare::cores(1, 16 << 20).remove(0);
    let (id, mut output, mut judged_by_stores) = (core.open(None, Vec::new(), None), Buffer::default(), 0);
    for turn in 0..1500_u64 {
        let store = |at: u64| format!("set {} 0 0 100 noreply\r\n{}\r\n", bare::key(turn * 200 + at), "v".repeat(100));
        let before = core.context.shard.engine.statistics().judged;
        core.receive(id, (0..200).map(store).collect::<String>().as_bytes(), &mut output);
        judged_by_stores += core.context.shard.engine.statistics().judged - before;
        testing::upkeep(&mut core);
    }
    let judged = core.context.shard.engine.statistics().judged;
    assert!(judged > 100_000 && judged_by_stores < judged / 100, "{judged_by_stores} of {judged}");
}

/// Symptom: `SET` with an expiry and `HGETALL` always hopped. Cause: they lack the flag `fast`. Cure: the size of their item decides.
#[test]
fn a_command_on_a_short_item_borrows_and_one_on_a_long_item_hops() {
    let mut pair = Pair::new();
    let ([short, long], id) = (pair.foreign_keys(), pair.connect());
    let request = |line: &str| {
        line.split(' ')
            .fold(format!("*{}\r\n", line.split(' ').count()), |all, word| format!("{all}${}\r\n{word}\r\n", word.len()))
    };
    assert_eq!(pair.ask(id, &request(&format!("HSET {short} f v"))), ":1\r\n");
    for field in 0..100 {
        assert_eq!(pair.ask(id, &request(&format!("HSET {long} {field} {:v<100}", ""))), ":1\r\n");
    }
    for (line, borrows) in [
        (format!("HGETALL {short}"), true),
        (format!("HGETALL {long}"), false),
        (format!("HGET {long} 1"), true),
        (format!("SET {short} v EX 600"), true),
        (format!("SETRANGE {short} 100000 v"), false),
    ] {
        let mut output = Buffer::default();
        testing::publish_shard(&mut pair.owner);
        testing::offering(&mut pair.owner, || pair.asker.receive(id, request(&line).as_bytes(), &mut output));
        assert_eq!([output.flatten().is_empty(), pair.ask(id, "").is_empty()], [!borrows, borrows], "{line}");
    }
}
