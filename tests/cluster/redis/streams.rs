//! Streams in a ring: clients that wait at one node for entries from another, and groups that outlive their coordinator.
//!
//! Lives here: the rings. Not here: the stories of waiting (`support::stories::streams`), faults by the thousand (`simulation`).

use support::redis::Redis;
use support::redis_server::{RedisServer, Release};
use support::ring::Ring;
use support::stories::{newer_streams, streams};

fn settled_ring(copies: &str) -> Ring {
    let ring = Ring::start(2, &["--cores", "2", "--redundancy", copies]);
    (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    ring
}

#[test]
#[ignore = "slow"]
fn readers_wait_at_any_node() {
    for copies in ["1", "2"] {
        let ring = settled_ring(copies);
        streams::tell(&ring.id(0), &ring.id(1));
        streams::a_crowd_waits(&ring.id(0), &ring.id(1), 60);
        [0, 1].into_iter().for_each(|node| newer_streams::claimers_wait(&ring.id(node), &ring.id(1 - node), 0));
    }
}

#[test]
fn a_group_outlives_its_coordinator() {
    let mut ring = settled_ring("2");
    let mut client = Redis::connect(&ring.id(0));
    assert_eq!(client.ask("XGROUP CREATE s g 0 MKSTREAM"), "OK");
    (1..=300).for_each(|id| _ = client.ask(&format!("XADD s {id} n {id:0500}")));
    for (dead, alive) in [(0, 1), (1, 0)] {
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        let mut client = Redis::connect(&ring.id(alive));
        client.ask(&format!("XREADGROUP GROUP g c{alive} COUNT 100 STREAMS s >"));
        assert_eq!(client.ask(&format!("XACK s g {}", 100 * dead + 1)), "1");
        let before = client.ask("XINFO STREAM s FULL COUNT 0");
        ring.kill(dead);
        assert!(client.ask("XINFO STREAM s FULL COUNT 0") == before);
        ring.restart(dead);
        assert_eq!(ring.connect(alive).settled(30), "yes");
    }
    assert_eq!(Redis::connect(&ring.id(1)).ask("XPENDING s g"), "198 2-0 200-0 c0 99 c1 99");
}

#[test]
#[ignore = "needs Redis 8"]
fn the_commands_of_redis_8_reach_the_replicas() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let mut ring = settled_ring("2");
    for (dead, alive) in [(0, 1), (1, 0)] {
        let mut client = Redis::connect(&ring.id(alive));
        newer_streams::compare(&mut redis.connect(), &mut client, 10 + dead as u64, 400);
        ring.kill(dead);
        assert_eq!(newer_streams::state(&mut client), newer_streams::state(&mut redis.connect()));
        ring.restart(dead);
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    }
}

/// Symptom: a later waiter overtook an earlier one. Cause: a push came between two attempts, of which the first had found nothing.
#[test]
#[ignore = "slow"]
fn waiters_keep_their_order_while_elements_trickle_in() {
    let ring = settled_ring("2");
    let mut producer = Redis::connect(&ring.id(1));
    for (wait, add) in [("XREADGROUP GROUP g c COUNT 1 BLOCK 0 STREAMS KEY >", "XADD KEY * n"), ("BLPOP KEY 0", "RPUSH KEY")] {
        for round in 0..8 {
            let key = format!("{}{round}", &add[..4]);
            let (wait, add) = (wait.replace("KEY", &key), add.replace("KEY", &key));
            if add.starts_with('X') {
                producer.ask(&format!("XGROUP CREATE {key} g $ MKSTREAM"));
            }
            let mut waiters: Vec<Redis> = (0..40).map(|_| Redis::waiting(&ring.id(0), &wait)).collect();
            producer.ask(&Vec::from_iter((0..8).map(|number| format!("{add} {number}"))).join("; "));
            for (number, waiter) in waiters.iter_mut().enumerate() {
                // The next wave of attempts begins with this reply.
                if number == 7 {
                    (8..40).for_each(|number| _ = producer.ask(&format!("{add} {number}")));
                }
                assert_eq!(waiter.answer().rsplit(' ').next(), Some(&*number.to_string()), "{wait}");
            }
        }
    }
}

/// The reads of many consumers run at once, and their clients are on different cores.
#[test]
fn many_consumers_get_the_entries_of_one_transaction_in_their_order() {
    let ring = settled_ring("2");
    let mut producer = Redis::connect(&ring.id(1));
    producer.ask("XGROUP CREATE idle workers $ MKSTREAM");
    for key in ["jobs", "mails", "tasks", "events"] {
        producer.ask(&format!("XGROUP CREATE {key} workers $ MKSTREAM"));
        let command = |number| format!("XREADGROUP GROUP workers c{number} COUNT 1 BLOCK 0 STREAMS idle {key} > >");
        let mut consumers: Vec<Redis> = (0..30).map(|number| Redis::waiting(&ring.id(0), &command(number))).collect();
        let mut reader = Redis::waiting(&ring.id(0), &format!("XREAD COUNT 1 BLOCK 0 STREAMS {key} {key} 25 99"));
        for range in [0..20, 20..31] {
            let adds: String = range.clone().map(|number| format!("XADD {key} {} number {number}; ", number + 1)).collect();
            producer.ask(&format!("MULTI; {adds}EXEC"));
            for (number, consumer) in consumers.iter_mut().enumerate().filter(|(number, _)| range.contains(number)) {
                assert_eq!(consumer.answer().rsplit(' ').next(), Some(&*number.to_string()));
            }
        }
        assert_eq!(reader.answer(), format!("{key} 26-0 number 25"));
        assert!(producer.ask(&format!("XPENDING {key} workers")).starts_with("30 1-0 30-0"));
    }
}
