//! Keyspace events of several cores arrive in the order of their writes.
//!
//! Lives here: pipelines and concurrent writers. Not here: single events (`messages`).

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use support::node::Node;
use support::redis::Redis;

use super::start;
use crate::disk::folder::Site;

/// Turns events on, and returns a client that gets the key of each.
fn listen(server: &Node) -> Redis {
    let mut subscriber = server.redis();
    assert_eq!(subscriber.ask("CONFIG SET notify-keyspace-events EA"), "OK");
    subscriber.ask("PSUBSCRIBE __keyevent*");
    subscriber
}

fn next_key(subscriber: &mut Redis) -> String {
    subscriber.answer().rsplit(' ').next().unwrap().to_string()
}

#[test]
fn the_events_of_a_pipeline_keep_its_order() {
    for options in ["--cores 4", "--cores 4 --crossing hop", "--cores 3 --io epoll"] {
        let server = start(options);
        let (mut subscriber, mut writer) = (listen(&server), server.redis());
        for _ in 0..20 {
            writer.ask("MSET a 1 b 1 c 1 d 1; INCR e; GET a; HSET f x 1; DEL d c b; SET g 1; PUBLISH __keyevent end; DEL a");
            assert_eq!([(); 12].map(|()| next_key(&mut subscriber)).join(" "), "a b c d e f d c b g end a", "{options}");
        }
    }
}

/// Symptom: another client's event came between those of a transaction. Cause: the broker's lock was taken for each event. Cure: it is
/// taken once for a request.
#[test]
#[ignore = "slow"]
fn the_events_of_a_long_transaction_stay_together() {
    const WRITES_COUNT: usize = 300;
    const ROUNDS_COUNT: usize = 60;
    let server = start("--cores 4");
    let (mut subscriber, has_ended) = (listen(&server), AtomicBool::new(false));
    let transaction = format!("MULTI; {}EXEC", "INCR own; ".repeat(WRITES_COUNT));
    let mut writer = server.redis();
    std::thread::scope(|scope| {
        for number in 0..4 {
            let (mut rival, has_ended) = (server.redis(), &has_ended);
            scope.spawn(move || {
                while !has_ended.load(Relaxed) {
                    rival.ask(&format!("INCR rival{number}"));
                }
            });
        }
        let runs = [(); ROUNDS_COUNT].map(|()| {
            writer.ask(&transaction);
            let keys = std::iter::repeat_with(|| next_key(&mut subscriber)).skip_while(|key| key != "own");
            keys.take(WRITES_COUNT).filter(|key| key == "own").count()
        });
        has_ended.store(true, Relaxed);
        assert_eq!(runs, [WRITES_COUNT; ROUNDS_COUNT]);
    });
}

/// The subscriber replays the events, and must find each reply of the writers in their order.
#[test]
#[ignore = "slow"]
fn the_events_of_concurrent_writers_are_an_order_that_explains_their_replies() {
    expect_one_order(&start("--cores 4"));
    expect_one_order(&start("--cores 4 --crossing hop"));
    expect_one_order(&Site::new().start("--cores 4 --durability everysec").server);
}

fn expect_one_order(server: &Node) {
    const ROUNDS_COUNT: usize = 150;
    // Each form writes its own key, one of two shared counters, and its own again. The last two are atomic.
    let forms = [
        "SET @a 1; INCR #; SET @b 1",
        "MSET @a 1; INCR #; DEL @a",
        "MULTI; SET @a 1; INCR #; SET @b 1; EXEC",
        "MULTI; SET @a 1; DBSIZE; INCR #; SET @b 1; EXEC",
    ];
    let mut subscriber = listen(server);
    let write = |writer: usize| {
        let mut client = server.redis();
        let ask = |round: usize| {
            let commands = forms[writer].replace('@', &format!("{writer}:{round}:")).replace('#', &format!("n{}", round % 2));
            client.ask(&commands).rsplit([' ', ';']).filter(|word| !word.is_empty()).nth(1).unwrap().parse().unwrap()
        };
        (0..ROUNDS_COUNT).map(ask).collect::<Vec<usize>>()
    };
    let replies =
        std::thread::scope(|scope| [0, 1, 2, 3].map(|writer| scope.spawn(move || write(writer))).map(|it| it.join().unwrap()));
    let keys: Vec<String> = (0..4 * 3 * ROUNDS_COUNT).map(|_| next_key(&mut subscriber)).collect();
    let mut places = HashMap::<&str, Vec<usize>>::new();
    keys.iter().enumerate().for_each(|(place, key)| places.entry(key).or_default().push(place));
    for (writer, counts) in replies.iter().enumerate() {
        let mut earlier = None;
        for (round, count) in counts.iter().enumerate() {
            let own = |end: &str| places.get(&*format!("{writer}:{round}:{end}"));
            let (first, increment) = (own("a").unwrap()[0], places[&*format!("n{}", round % 2)][count - 1]);
            let last = *own("b").or(own("a")).unwrap().last().unwrap();
            assert!(earlier < Some(first) && first < increment && increment < last, "{}: round {round}", forms[writer]);
            assert!(writer < 2 || last == first + 2, "{}: round {round}", forms[writer]);
            earlier = Some(last);
        }
    }
}
