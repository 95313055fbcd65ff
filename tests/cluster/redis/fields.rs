//! Hashes whose fields expire, in rings: beside Redis, and after nodes die and return.
//!
//! Lives here: the rings. Not here: the stories (`support::stories::fields`), a ring with an older release (`simulation`).

use support::redis::Redis;
use support::redis_server::{RedisServer, Release};
use support::ring::Ring;
use support::stories::{fields, ordered};
use support::wait::until;

use crate::ordered::listed;

const OPTIONS: [&str; 4] = ["--cores", "2", "--redundancy", "2"];

fn settled(ring: &Ring, node: usize) -> Redis {
    assert_eq!(ring.connect(node).settled(30), "yes");
    Redis::connect(&ring.id(node))
}

#[test]
#[ignore = "needs Redis 8"]
fn random_commands_are_answered_as_by_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let ring = Ring::start(3, &OPTIONS);
    (0..3).for_each(|node| _ = settled(&ring, node));
    for node in 0..3 {
        fields::compare(&mut settled(&ring, node), &mut redis.connect(), "", 4 + node as u64, 500);
    }
    ring.kill(2);
    fields::compare(&mut Redis::connect(&ring.id(0)), &mut redis.connect(), "", 7, 0);
}

#[test]
fn deadlines_outlive_their_coordinator() {
    let mut ring = Ring::start(2, &OPTIONS);
    settled(&ring, 1);
    fields::fill(&mut settled(&ring, 0), 300);
    for (dead, alive) in [(0, 1), (1, 0)] {
        let mut client = settled(&ring, alive);
        ring.kill(dead);
        fields::expect_rest(&mut client);
        fields::stir(&mut client);
        ring.restart(dead);
        fields::stir(&mut settled(&ring, dead));
    }
    fields::expect_rest(&mut settled(&ring, 1));
}

#[test]
fn a_tracking_client_hears_of_an_expired_field() {
    let ring = Ring::start(2, &OPTIONS);
    let (mut listener, mut client) = (settled(&ring, 0), settled(&ring, 0));
    settled(&ring, 1);
    let id = listener.ask("CLIENT ID");
    listener.ask("SUBSCRIBE __redis__:invalidate");
    assert_eq!(client.ask(&format!("CLIENT TRACKING on REDIRECT {id}")), "OK");
    // Each node coordinates some of these keys.
    for key in 0..6 {
        // A slow machine may read the field too late, and then has nothing to hear of.
        until(|| {
            client.ask(&format!("HSET h{key} stays 1; HSETEX h{key} PX 150 FIELDS 1 a 1; HGET h{key} a")).ends_with("1; 1")
        });
        while client.ask(&format!("HEXISTS h{key} a")) == "1" {
            let message = listener.answer();
            assert!(message.starts_with("message __redis__:invalidate"), "{message}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn ordered_replicas_let_fields_expire_and_take_over() {
    let ring = listed(3, &[]);
    let mut client = ordered::connect(&ring.id(0));
    fields::fill(&mut client, 100);
    fields::expect_rest(&mut client);
    fields::stir(&mut client);
    for node in 0..3 {
        let mut stale = ordered::connect(&ring.id(node));
        assert_eq!(stale.ask("READONLY"), "OK");
        until(|| stale.ask("HLEN small; HLEN large; HLEN huge") == "4; 80; 1400");
    }
    ring.kill(0);
    crate::ordered::serves(&ring, 1);
    fields::expect_rest(&mut ordered::connect(&ring.id(1)));
}
