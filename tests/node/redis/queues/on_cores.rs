//! Blocked clients that the cores park and serve, alone and beside those of the transaction thread.
//!
//! Lives here: the thread's share of the work, and the races between both. Not here: the rules of waiting (`queues`).

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use support::node::Node;
use support::random::Random;
use support::redis::Redis;
use support::wait::until;

use crate::disk::folder::Site;

/// Sends a blocking command, and waits until it is the only one in the table of waiters.
fn block(worker: &mut Redis, observer: &mut Redis, command: &str) {
    worker.send(command);
    until(|| !observer.ask("INFO clients").contains("total_blocking_keys:0"));
}

#[test]
fn pops_moves_and_reads_of_streams_need_no_transaction_thread() {
    let site = Site::new();
    let node = site.start("--cores 4 --durability everysec --maxmemory 64mb");
    let [mut worker, mut producer] = [(); 2].map(|()| node.server.redis());
    let loads = [
        ("BLPOP q# 100", "RPUSH q# a; LLEN q#", "1; 0", "q# a"),
        ("BRPOP high q# low 0", "MULTI; RPUSH q# a b; LLEN q#; SET s# 1; EXEC; LPOP q#", "2 2 OK; a", "q# b"),
        ("BZPOPMIN z# 100", "ZADD z# 1 a; ZCARD z#", "1; 0", "z# a 1"),
        ("BLMOVE {#}from {#}to LEFT LEFT 100", "RPUSH {#}from a; LLEN {#}from; LPOP {#}to", "1; 0; a", "a"),
        ("BLMOVE from# to# LEFT LEFT 100", "RPUSH from# a; LPOP to#; LLEN from#", "1; a; 0", "a"),
        ("BRPOPLPUSH jobs# own# 0", "MULTI; RPUSH jobs# a; RPUSH own# b; EXEC; LRANGE own# 0 -1", "1 1; a b", "a"),
        ("XREAD BLOCK 100000 STREAMS old# $", "XADD old# 2-1 f v", "2-1", "old# 2-1 f v"),
        ("XREAD BLOCK 0 STREAMS t# u# 0 $", "MULTI; XADD u# 1-1 f v; XADD t# 1-1 f w; EXEC", "1-1", "t# 1-1 f w u# 1-1 f v"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS old# >", "XADD old# 3-1 f v; XPENDING old# g", "1 3-1 3-1 c 1", "old# 3-1 f v"),
    ];
    (0..100).for_each(|number| _ = producer.ask(&format!("XADD old{number} 1-1 f v")));
    for (wait, push, pushed, popped) in loads {
        if wait.starts_with("XREADGROUP") {
            (0..100).for_each(|number| assert_eq!(producer.ask(&format!("XGROUP CREATE old{number} g $")), "OK"));
        }
        let (before, start) = (node.server.sleeps_count("pbcache-togethe"), Instant::now());
        for number in (0..100).map(|number: u32| number.to_string()) {
            block(&mut worker, &mut producer, &wait.replace('#', &number));
            let answer = producer.ask(&push.replace('#', &number));
            assert!(answer.ends_with(pushed), "{push}: {answer}");
            assert_eq!(worker.answer(), popped.replace('#', &number));
        }
        // A core that lacks a CPU for long leaves a request to the thread. That also polls the streams of groups every 20 ms.
        let polling_count = if wait.starts_with("XREADGROUP") { start.elapsed().as_millis() as u64 / 5 } else { 0 };
        let count = node.server.sleeps_count("pbcache-togethe") - before;
        assert!(count < 100 + polling_count, "{wait}: {count}");
    }
}

/// Symptom: the command behind a push found the target of a blocked move empty. Cause: the transaction thread moved the element later.
/// Cure: the push locks the engines that its waiters need, or goes to the thread itself.
#[test]
fn blocked_moves_have_ended_before_the_next_command_of_the_pusher() {
    for options in ["--cores 4", "--cores 4 --crossing hop", "--cores 4 --durability always"] {
        let site = Site::new();
        let node = site.start(options);
        let (address, mut producer) = (node.server.address().to_string(), node.server.redis());
        let pushes =
            ["RPUSH a# x", "EVAL return(redis.call('rpush','a#','x')) 0", "BLMOVE new# a# LEFT LEFT 0", "RENAME new# a#"];
        for (round, push) in pushes.into_iter().cycle().take(12).enumerate() {
            let numbered = |text: &str| text.replace('#', &round.to_string());
            let movers = ["BRPOPLPUSH a# b# 0", "BRPOPLPUSH b# c# 0"].map(|wait| Redis::waiting(&address, &numbered(wait)));
            let answer = producer.ask(&numbered(&format!("RPUSH new# x; {push}; LLEN c#; LLEN b#; LLEN a#")));
            assert!(answer.ends_with("; 1; 0; 0"), "{options}, {push}: {answer}");
            assert_eq!(movers.map(|mut mover| mover.answer()), ["x"; 2]);
        }
    }
}

/// A write follows 32 targets, and then locks all engines.
#[test]
fn many_workers_with_lists_of_their_own_are_served_in_order() {
    let server = Node::start(&["--cores", "4"]);
    let (address, mut producer) = (server.address().to_string(), server.redis());
    let workers: Vec<_> =
        (0..40).map(|number| Redis::waiting(&address, &format!("BLMOVE jobs own{number} LEFT LEFT 0"))).collect();
    for (number, mut worker) in workers.into_iter().enumerate() {
        assert_eq!(producer.ask(&format!("RPUSH jobs {number}; LPOP own{number}")), format!("1; {number}"));
        assert_eq!(worker.answer(), number.to_string());
    }
}

/// The core that parks a consumer must tell the thread, which polls for deleted streams.
#[test]
fn a_consumer_that_a_core_has_parked_exists_and_learns_that_its_stream_is_gone() {
    let server = Node::start(&["--cores", "4"]);
    let [mut worker, mut producer] = [(); 2].map(|()| server.redis());
    for number in 0..8 {
        producer.ask(&format!("XGROUP CREATE s{number} g $ MKSTREAM"));
        block(&mut worker, &mut producer, &format!("XREADGROUP GROUP g new BLOCK 0 STREAMS s{number} >"));
        assert!(producer.ask(&format!("XINFO CONSUMERS s{number} g; DEL s{number}")).starts_with("name new pending 0"));
        assert!(worker.answer().starts_with("NOGROUP"));
    }
}

#[test]
fn a_pop_is_told_after_its_push_and_survives_a_restart() {
    let (site, options) = (Site::new(), "--cores 4 --durability everysec --redis_config notify-keyspace-events=Kl");
    let node = site.start(options);
    let [mut worker, mut producer, mut listener] = [(); 3].map(|()| node.server.redis());
    listener.ask("PSUBSCRIBE __keyspace*");
    for number in 0..20 {
        block(&mut worker, &mut producer, &format!("BLPOP q{number} 0"));
        let push = format!("RPUSH q{number} taken left");
        producer.ask(&if number % 2 == 0 { push } else { format!("MULTI; {push}; DEL a b c; EXEC") });
        assert_eq!(worker.answer(), format!("q{number} taken"));
        for event in ["rpush", "lpop"] {
            assert_eq!(listener.answer(), format!("pmessage __keyspace* __keyspace@0__:q{number} {event}"));
        }
    }
    assert_eq!(producer.ask("WAITAOF 1 0 0"), "1 0");
    drop(node);
    let node = site.start(options);
    let mut client = node.server.redis();
    (0..20).for_each(|number| assert_eq!(client.ask(&format!("LRANGE q{number} 0 -1")), "left"));
}

/// The thread runs a transaction with a command about the node in several parts, and gives its keys back between them.
#[test]
fn no_waiter_is_served_in_the_middle_of_a_transaction_of_the_thread() {
    let server = Node::start(&["--cores", "4"]);
    let [mut worker, mut producer] = [(); 2].map(|()| server.redis());
    for number in 0..20 {
        block(&mut worker, &mut producer, &format!("BLPOP q{number} 0"));
        let answer = producer.ask(&format!("MULTI; RPUSH q{number} a; CONFIG GET port; LLEN q{number}; EXEC; LLEN q{number}"));
        assert!(answer.ends_with(" 1; 0"), "{answer}");
        assert_eq!(worker.answer(), format!("q{number} a"));
    }
}

/// The engines of a served waiter's other keys await them until the thread tells them, which it does for a thousand at a time.
#[test]
fn a_key_whose_waiter_was_served_elsewhere_takes_pushes_and_new_waiters() {
    let server = Node::start(&["--cores", "4"]);
    let [mut worker, mut producer] = [(); 2].map(|()| server.redis());
    for round in 0..40 {
        let others: String = (0..100).map(|number| format!(" other{round}.{number}")).collect();
        block(&mut worker, &mut producer, &format!("BLPOP{others} jobs 0"));
        assert_eq!(producer.ask(&format!("RPUSH jobs a; RPUSH other{round}.0 b; LPOP other{round}.0")), "1; 1; b");
        assert_eq!(worker.answer(), "jobs a");
        block(&mut worker, &mut producer, &format!("BLPOP other{round}.1 0"));
        assert_eq!(producer.ask(&format!("RPUSH other{round}.1 c")), "1");
        assert_eq!(worker.answer(), format!("other{round}.1 c"));
    }
}

/// Timeouts, moves between cores, clients that track and transactions with a question all bring the thread to the same keys.
#[test]
#[ignore = "slow"]
fn cores_and_the_thread_give_each_element_to_one_waiter() {
    const PUSHES_COUNT: usize = 3000;
    const QUEUES: &str = "q0 q1 q2 q3";
    let server = Node::start(&["--cores", "4"]);
    let taken_count = AtomicUsize::new(0);
    let consume = |seed: u64| {
        let (mut worker, mut random, mut taken) = (server.redis(), Random(seed), Vec::new());
        worker.ask(if seed == 1 { "CLIENT TRACKING ON" } else { "PING" });
        loop {
            // Only the waits without a timeout name all queues, so a missed arrival leaves its element for ever.
            let (queue, own) = (random.below(4), format!("own{seed}"));
            let answer = worker.ask(&match random.below(4) {
                0 => format!("BLPOP q{queue} 0.001"),
                1 => format!("BLMOVE q{queue} {own} LEFT LEFT 0.002"),
                _ => format!("BLPOP {QUEUES} end 0"),
            });
            match answer.rsplit(' ').next().unwrap() {
                "nil" => {}
                "stop" => return taken,
                element => {
                    taken.push(element.parse::<usize>().unwrap());
                    taken_count.fetch_add(1, Relaxed);
                }
            }
        }
    };
    let mut taken: Vec<usize> = std::thread::scope(|scope| {
        let workers: Vec<_> = (1..=8).map(|seed| scope.spawn(move || consume(seed))).collect();
        let (mut producer, mut random) = (server.redis(), Random(9));
        for element in 0..PUSHES_COUNT {
            let push = format!("RPUSH q{} {element}", random.below(4));
            producer.ask(&if random.below(8) == 0 { format!("MULTI; {push}; CONFIG GET port; EXEC") } else { push });
            if element % 10 == 9 {
                until(|| taken_count.load(Relaxed) > element);
            }
        }
        producer.ask(&format!("RPUSH end{}", " stop".repeat(workers.len())));
        workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect()
    });
    taken.sort_unstable();
    assert!(taken.into_iter().eq(0..PUSHES_COUNT));
}
