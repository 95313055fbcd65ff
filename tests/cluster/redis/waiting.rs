//! Clients that wait for keys in a ring.
//!
//! Lives here: the rings for the stories of waiting clients, and the cost of a wait. Not here: moves between nodes (`moves`).

use std::net::TcpStream;
use std::time::Duration;

use support::node::Client;
use support::redis::Redis;
use support::ring::Ring;
use support::stories::queues;
use support::wait::until;

/// The Redis commands that a node's cores have executed, with the nodes' own looks at keys.
fn calls_count(address: &str, cores_count: usize) -> u64 {
    let mut node = Client::new(TcpStream::connect(address).unwrap());
    (0..cores_count).map(|core| node.stat("shards", &format!("{core}:calls")).parse::<u64>().unwrap()).sum()
}

/// Tells a story to two nodes, with one copy and with two.
fn with_each_ring(story: impl Fn(&str, &str)) {
    for copies in ["1", "2"] {
        println!("--redundancy {copies}");
        let ring = Ring::start(2, &["--cores", "2", "--redundancy", copies]);
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        story(&ring.id(0), &ring.id(1));
    }
}

#[test]
#[ignore = "slow"]
fn a_client_that_has_gone_gets_nothing() {
    with_each_ring(queues::a_client_that_has_gone_gets_nothing);
}

#[test]
#[ignore = "slow"]
fn an_element_is_sent_or_stays() {
    with_each_ring(queues::an_element_is_sent_or_stays);
}

/// Symptom: a job was gone. Cause: its client left while it was popped, and the full owner refused it back. Cure: it is offered again.
#[test]
fn an_element_that_a_full_owner_refuses_back_returns_when_there_is_room() {
    let ring = Ring::start(2, &["--cores", "1", "--database", "0=keep"]);
    assert_eq!(ring.connect(0).settled(30), "yes");
    let owner = usize::from(ring.connect(0).stat("where {q}", "served_by") != ring.id(0));
    let mut producer = Redis::connect(&ring.id(owner));
    assert_eq!(producer.ask(&format!("RPUSH {{q}}{}", " job".repeat(200))), "200");
    (0..40).for_each(|number| assert_eq!(producer.ask(&format!("SETRANGE {{q}}{number} 499999 x")), "500000"));
    assert_eq!(producer.ask("CONFIG SET maxmemory 20mb"), "OK");
    until(|| producer.ask("RPUSH {q}other job").contains("OOM"));
    let is_sent = |round: &u64| {
        let mut worker = Redis::connect(&ring.id(1 - owner));
        worker.send("BLPOP {q} 0");
        std::thread::sleep(Duration::from_micros(round * 10));
        worker.leave() == "{q} job"
    };
    let sent = (0..200).filter(is_sent).count();
    println!("{sent} of 200 were sent, {} are in the list", producer.ask("LLEN {q}"));
    assert_eq!(producer.ask("CONFIG SET maxmemory 64mb"), "OK");
    until(|| producer.ask("LLEN {q}") == (200 - sent).to_string());
}

#[test]
#[ignore = "slow"]
fn waiters_go_before_later_clients_of_their_node() {
    with_each_ring(|node, _| queues::waiters_go_first_and_in_order(node));
}

/// The attempts of many waiters run at once, and their clients are on different cores.
#[test]
fn many_waiters_get_the_elements_of_one_push_in_their_order() {
    with_each_ring(|here, there| {
        for key in ["jobs", "mails", "tasks", "events"] {
            let command = |number: usize| match number % 9 {
                4 => format!("BLMOVE {key} moved LEFT RIGHT 0"),
                6 | 7 => format!("BLMOVE {key} {{{key}}}:moved LEFT RIGHT 0"),
                _ => format!("BLPOP other {key} 0"),
            };
            let mut waiters: Vec<Redis> = (0..30).map(|number| Redis::waiting(here, &command(number))).collect();
            let elements = |range: std::ops::Range<usize>| range.map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
            for range in [0..20, 20..31] {
                Redis::connect(there).ask(&format!("RPUSH {key} {}", elements(range.clone())));
                for (number, waiter) in waiters.iter_mut().enumerate().filter(|(number, _)| range.contains(number)) {
                    assert_eq!(waiter.answer().rsplit(' ').next(), Some(&*number.to_string()));
                }
            }
            assert_eq!(Redis::connect(here).ask(&format!("LRANGE {key} 0 -1; DEL moved")), "30; 1");
        }
    });
}

#[test]
fn another_type_leaves_a_client_waiting() {
    with_each_ring(queues::another_type_leaves_a_client_waiting);
}

/// Symptom: some hundred idle workers filled the thread of transactions. Cause: each waiter was tried in every round. Cure: one look a key.
#[test]
fn a_key_with_many_waiters_is_looked_at_as_often_as_a_key_with_one() {
    let ring = Ring::start(2, &["--cores", "1"]);
    let mut nodes = [0, 1].map(|node| ring.connect(node));
    nodes.iter_mut().for_each(|node| assert_eq!(node.settled(30), "yes"));
    let [quiet, crowded] = [0, 1].map(|owner| {
        let is_owned = |key: &String| nodes[0].stat(&format!("where {key}"), "served_by") == ring.id(owner);
        (0..100).map(|number| format!("jobs{number}")).find(is_owned).unwrap()
    });
    let keys = std::iter::repeat_n(&crowded, 40).chain([&quiet]);
    let _workers: Vec<Redis> = keys.map(|key| Redis::waiting(&ring.id(0), &format!("BLPOP {key} 0"))).collect();
    let looks = |node: usize| calls_count(&ring.id(node), 1);
    let before = [looks(0), looks(1)];
    let mut writers = [0, 1].map(|node| Redis::connect(&ring.id(node)));
    until(|| {
        // Changes keep the keys from going idle.
        for (writer, key) in writers.iter_mut().zip([&quiet, &crowded]) {
            writer.ask(&format!("MULTI; RPUSH {key} job; DEL {key}; EXEC"));
        }
        looks(0) >= before[0] + 200
    });
    let (crowded, quiet) = (looks(1) - before[1], looks(0) - before[0]);
    assert!(crowded <= 2 * quiet, "{crowded} looks for 40 waiters, {quiet} for one");
}

/// Symptom: 1,000 idle workers took a third of a CPU. Cause: each of their keys was looked at every 20 ms. Cure: the owner of an idle key
/// tells when it changes.
#[test]
fn an_idle_key_is_not_looked_at_and_its_waiter_hears_of_a_push_at_another_node() {
    with_each_ring(|worker_node, producer_node| {
        let workers: Vec<Redis> = (0..20).map(|number| Redis::waiting(worker_node, &format!("BLPOP q{number} 0"))).collect();
        let commands_count = || calls_count(worker_node, 2) + calls_count(producer_node, 2);
        let mut producer = Redis::connect(producer_node);
        // Half a second has 25 rounds.
        until(|| {
            let before = commands_count();
            std::thread::sleep(Duration::from_millis(500));
            commands_count() < before + 20
        });
        for (number, mut worker) in workers.into_iter().enumerate() {
            let start = std::time::Instant::now();
            assert_eq!(producer.ask(&format!("RPUSH q{number} job")), "1");
            assert_eq!(worker.answer(), format!("q{number} job"));
            assert!(start.elapsed() < Duration::from_secs(5), "only the look every minute has found it");
        }
    });
}

/// Symptom: idle workers kept all cores of a ring awake. Cause: their keys were watched under leases of 300 ms. Cure: wake-ups need no lease.
#[test]
fn idle_waiters_let_a_ring_sleep() {
    let ring = Ring::start(2, &["--cores", "1"]);
    (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let _workers: Vec<Redis> = (0..20).map(|number| Redis::waiting(&ring.id(0), &format!("BLPOP q{number} 0"))).collect();
    // A core that keeps leases wakes a hundred times a second.
    until(|| {
        let before = [0, 1].map(|node| ring.core_wakes_count(node));
        std::thread::sleep(Duration::from_secs(1));
        (0..2).all(|node| ring.core_wakes_count(node) < before[node] + 30)
    });
}

/// The key's owner knows of the waiter, and the node that takes its place does not.
#[test]
#[ignore = "slow"]
fn a_waiter_of_an_idle_key_is_served_whatever_becomes_of_its_owner() {
    type Fate = fn(&mut Ring);
    let fates: [(&str, Fate); 5] = [
        ("flush", |ring| assert_eq!(Redis::connect(&ring.id(2)).ask("FLUSHALL"), "OK")),
        ("pause", |ring| ring.signal(1, libc::SIGSTOP)),
        ("kill", |ring| ring.kill(1)),
        ("restart", |ring| {
            ring.kill(1);
            ring.restart(1);
        }),
        ("stop", |ring| ring.signal(1, libc::SIGTERM)),
    ];
    for (fate, befall) in fates {
        let mut ring = Ring::start(3, &["--cores", "2", "--redundancy", "2"]);
        (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        let workers: Vec<Redis> = (0..20).map(|number| Redis::waiting(&ring.id(0), &format!("BLPOP q{number} 0"))).collect();
        std::thread::sleep(Duration::from_millis(300));
        befall(&mut ring);
        let (mut producer, start) = (Redis::connect(&ring.id(2)), std::time::Instant::now());
        for (number, mut worker) in workers.into_iter().enumerate() {
            until(|| producer.ask(&format!("RPUSH q{number} job")).parse::<u32>().is_ok());
            assert_eq!(worker.answer(), format!("q{number} job"), "{fate}");
        }
        assert!(start.elapsed() < Duration::from_secs(15), "{fate}: only the look every minute has found them");
    }
}

/// Symptom: a worker got a job before its data. Cause: a pipeline's writes went to their owners side by side. Cure: a push waits for them.
#[test]
fn a_push_waits_for_the_earlier_writes_of_its_pipeline() {
    let ring = Ring::start(2, &["--cores", "1"]);
    let mut node = ring.connect(0);
    assert_eq!(node.settled(30), "yes");
    let [near, far] = [0, 1].map(|owner| {
        let is_owned = |key: &String| node.stat(&format!("where {key}"), "served_by") == ring.id(owner);
        (0..100).map(|number| format!("key{number}")).find(is_owned).unwrap()
    });
    let [mut producer, mut observer] = [(); 2].map(|()| Redis::connect(&ring.id(0)));
    for (round, command) in [format!("RPUSH {near} job"), format!("DEL {near}")].iter().enumerate() {
        let before = observer.ask(&format!("LLEN {near}"));
        ring.signal(1, libc::SIGSTOP);
        producer.send(&format!("SET {far} {round}; {command}"));
        std::thread::sleep(Duration::from_millis(30));
        let has_overtaken = observer.ask(&format!("LLEN {near}")) != before;
        // On a slow machine the other node may count as away by now, and then this one has the data.
        let is_stood_in = node.stat(&format!("where {far}"), "served_by") == ring.id(0);
        ring.signal(1, libc::SIGCONT);
        assert!(!has_overtaken || is_stood_in, "{command}");
        assert_eq!([producer.answer(), producer.answer()], ["OK", "1"]);
        assert_eq!(node.settled(30), "yes");
    }
}
