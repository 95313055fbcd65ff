//! A request wakes only the cores that it needs.
//!
//! Lives here: the wake-ups of an unheard message and of a logged write, and what holds although cores sleep on. Not here: the path
//! of a request (`one_path`).

use std::time::Duration;

use support::mock_upstream::MockUpstream;
use support::node::Node;
use support::redis::Redis;
use support::uring;
use support::wait::until;

use crate::disk::folder::Site;

const CORES_COUNT: u64 = 8;
const REQUESTS_COUNT: u64 = 100;

fn connect(server: &Node) -> Redis {
    let mut client = Redis::connect(&server.address().to_string());
    assert_eq!(client.ask("PING"), "PONG");
    client
}

/// Repeats a command, until most cores have slept through most of a round's requests. A busy machine may take some rounds.
fn expect_sleep(server: &Node, command: &str, pause: Duration) {
    let mut clients: Vec<Redis> = (0..4 * CORES_COUNT).map(|_| connect(server)).collect();
    let counts = || (0..CORES_COUNT).map(|core| server.sleeps_count(&format!("pbcache-{core}"))).collect::<Vec<_>>();
    until(|| {
        let before = counts();
        for _ in 0..REQUESTS_COUNT {
            clients[0].ask(command);
            std::thread::sleep(pause);
        }
        counts().iter().zip(before).filter(|&(after, before)| after - before > REQUESTS_COUNT / 2).count() <= 2
    });
}

/// Symptom: a PUBLISH without a subscriber woke every core. Cause: each had to look for an unread SUBSCRIBE. Cure: one that sleeps has none.
#[test]
#[ignore = "slow"]
fn an_unheard_message_wakes_no_core_without_input() {
    for io in uring::usable(["pump", "epoll"]) {
        expect_sleep(&Node::start(&["--cores", &CORES_COUNT.to_string(), "--io", io]), "PUBLISH nobody m", Duration::ZERO);
    }
}

#[test]
#[ignore = "slow"]
fn a_message_does_not_overtake_a_subscription_at_a_core_that_slept() {
    let base = support::ports::free_ports(2);
    let _server = Node::start(&["--cores", "2", "--shard_ports", &base.to_string()]);
    let [mut subscriber, mut publisher] = [0, 1].map(|core| Redis::connect(&format!("127.0.0.1:{}", base + core)));
    for round in 0..2000 {
        (0..3).for_each(|_| assert_eq!(publisher.ask("PUBLISH nobody m"), "0"));
        subscriber.send("SUBSCRIBE news");
        assert_eq!(publisher.ask("PUBLISH news m"), "1", "round {round}");
        assert_eq!([subscriber.answer(), subscriber.answer()], ["subscribe news 1", "message news m"]);
        assert_eq!(subscriber.ask("UNSUBSCRIBE"), "unsubscribe news 0");
    }
}

/// Symptom: a PUBLISH overtook the first request of a new connection. Cause: a core without connections was not asked, and one that was
/// asked answered after the accept. Cure: every listening core is asked, and reads its new sockets first.
#[test]
#[ignore = "slow"]
fn a_message_does_not_overtake_the_first_request_of_a_connection() {
    for io in uring::usable(["pump", "epoll"]) {
        let base = support::ports::free_ports(2);
        let _server = Node::start(&["--cores", "2", "--io", io, "--shard_ports", &base.to_string()]);
        let mut publisher = Redis::connect(&format!("127.0.0.1:{base}"));
        for round in 0..1500 {
            let mut subscriber = Redis::connect(&format!("127.0.0.1:{}", base + 1));
            subscriber.send(&format!("SUBSCRIBE news{round}"));
            assert_eq!(publisher.ask(&format!("PUBLISH news{round} m")), "1", "{io}, round {round}");
        }
    }
}

/// Symptom: a SET every 10 ms woke every core three times. Cause: each log ended each epoch. Cure: a log without changes skips it.
#[test]
#[ignore = "slow"]
fn a_logged_write_wakes_no_core_without_changes() {
    let site = Site::new();
    let run = site.start(&format!("--cores {CORES_COUNT} --durability everysec"));
    expect_sleep(&run.server, "SET k v", Duration::from_millis(10));
}

/// Symptom: beside an upstream for other keys, a script that builds key names woke every core. Cause: the transaction thread visited no
/// engine that had an upstream. Cure: it wakes the owner after a visit, if the upstream has work.
#[test]
#[ignore = "slow"]
fn a_script_beside_an_upstream_wakes_no_core_for_other_keys() {
    let source = MockUpstream::start();
    let server = Node::start(&["--cores", &CORES_COUNT.to_string(), "--upstream", &source.option("u:/write=through")]);
    let sha = server.redis().call(&["SCRIPT", "LOAD", "for i = 1, 32 do redis.call('exists', 'k' .. i) end"]);
    expect_sleep(&server, &format!("EVALSHA {sha} 0"), Duration::from_millis(1));
}

#[test]
#[ignore = "slow"]
fn a_crash_keeps_a_prefix_and_all_that_was_synced_although_logs_have_skipped_epochs() {
    let (site, options) = (Site::new(), format!("--cores {CORES_COUNT} --durability everysec"));
    for round in 0..8 {
        let run = site.start(&options);
        let (mut client, key) = (connect(&run.server), |number: usize| format!("{round}:{number}"));
        for number in 0..40 + round {
            assert_eq!(client.ask(&format!("SET {} v", key(number))), "OK");
            if [0, 1, 30].contains(&number) {
                assert_eq!(client.ask("WAITAOF 1 0 0"), "1 0");
            }
            std::thread::sleep(Duration::from_millis(4));
        }
        drop(run);
        let run = site.start(&options);
        let mut client = connect(&run.server);
        let found: Vec<bool> = (0..40 + round).map(|number| client.ask(&format!("EXISTS {}", key(number))) == "1").collect();
        assert!(found[30] && found.is_sorted_by_key(|is_found| !is_found), "round {round}: {found:?}");
    }
}
