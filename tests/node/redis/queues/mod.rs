//! Queues on a lone node: an element is at every moment in a list, or has been sent to a client that was there.
//!
//! Lives here: waiting clients and watched keys. Not here: rings (`cluster/waiting`), the commands' answers (`transcripts`).

use support::node::Node;
use support::redis::Redis;
use support::stories::queues;
use support::wait::until;

mod full;
mod on_cores;

/// Tells a story to a node of two cores, with each kind of I/O.
fn with_each_io(options: &[&str], story: impl Fn(&str)) {
    for io in ["auto", "epoll"] {
        println!("--io {io}");
        let server = Node::start(&[&["--cores", "2", "--io", io], options].concat());
        story(&server.address().to_string());
    }
}

#[test]
fn a_client_that_has_gone_gets_nothing_and_frees_its_connection() {
    with_each_io(&["--conn_limit", "16"], |node| queues::a_client_that_has_gone_gets_nothing(node, node));
}

#[test]
#[ignore = "slow"]
fn an_element_is_sent_or_stays() {
    with_each_io(&[], |node| queues::an_element_is_sent_or_stays(node, node));
}

#[test]
#[ignore = "slow"]
fn waiters_go_first_and_in_order() {
    with_each_io(&[], queues::waiters_go_first_and_in_order);
}

#[test]
fn another_type_leaves_a_client_waiting() {
    with_each_io(&[], |node| queues::another_type_leaves_a_client_waiting(node, node));
}

/// Symptom: `--idle_timeout` closed the workers of a quiet queue. Cause: a wait counted as silence. Cure: the timeout begins with the answer.
#[test]
#[ignore = "slow"]
fn the_idle_timeout_spares_a_waiting_client() {
    with_each_io(&["--idle_timeout", "2"], |node| {
        let mut worker = Redis::waiting(node, "BLPOP jobs 0");
        assert_eq!(Redis::connect(node).answer(), "closed");
        assert_eq!(Redis::connect(node).ask("RPUSH jobs a"), "1");
        assert_eq!([worker.answer(), worker.answer()], ["jobs a", "closed"]);
    });
}

#[test]
fn requests_behind_a_wait_are_kept_up_to_a_bound() {
    with_each_io(&[], |node| {
        for (count, first) in [(400, "jobs a"), (500, "UNBLOCKED too many requests")] {
            let mut worker = Redis::waiting(node, "BLPOP jobs 0");
            worker.send(&vec![format!("SET k {}", "v".repeat(10_000)); count].join("; "));
            if count == 400 {
                assert_eq!(Redis::connect(node).ask("RPUSH jobs a"), "1");
            }
            assert!(worker.answer().starts_with(first));
            (0..count).for_each(|_| assert_eq!(worker.answer(), "OK"));
        }
        assert_eq!(Redis::connect(node).ask("RPUSH jobs b; LLEN jobs"), "1; 1");
    });
}

#[test]
fn waits_end_by_their_own_deadlines_and_follow_their_databases() {
    with_each_io(&[], |node| {
        let (mut patient, mut other) = (Redis::waiting(node, "BLPOP jobs 1000"), Redis::connect(node));
        assert_eq!(other.ask("BLPOP jobs 0.01; SWAPDB 0 1; RPUSH jobs a; LLEN jobs"), "nil; OK; 1; 0");
        assert_eq!(patient.answer(), "jobs a");
        let mut worker = Redis::waiting(node, "BLPOP jobs 0");
        assert!(other.ask("MULTI; RPUSH jobs flushed; FLUSHDB; EXEC").ends_with("; 1 OK"));
        assert_eq!(other.ask("SELECT 1; RPUSH jobs b; SWAPDB 0 1"), "OK; 1; OK");
        assert_eq!(worker.answer(), "jobs b");
    });
}

/// Each push holds the key for a waiter. Other clients of the key get their turn all the same.
#[test]
fn a_stream_of_pushes_starves_nobody() {
    with_each_io(&[], |node| {
        let mut workers: Vec<Redis> = (0..8).map(|_| Redis::waiting(node, &["BLPOP jobs 0"; 50].join("; "))).collect();
        let mut producers: Vec<Redis> = (0..4).map(|_| Redis::connect(node)).collect();
        for (number, producer) in producers.iter_mut().enumerate() {
            let pushes: Vec<String> = (0..100).map(|job| format!("RPUSH jobs {}; LLEN jobs", 100 * number + job)).collect();
            producer.send(&pushes.join("; "));
        }
        producers.iter_mut().for_each(|producer| (0..200).for_each(|_| _ = producer.answer().parse::<u32>().unwrap()));
        let mut jobs: Vec<u32> = (0..400).map(|turn| workers[turn % 8].answer()["jobs ".len()..].parse().unwrap()).collect();
        jobs.sort_unstable();
        assert!(jobs.into_iter().eq(0..400));
    });
}

/// Symptom: elements that a transaction pushed vanished beside moves between cores. Cause: a transaction on one core waited for its first key
/// only, and wrote others while they were lent. Cure: it waits for all its keys.
#[test]
fn a_transaction_waits_for_all_its_lent_keys() {
    let server = Node::start(&["--cores", "2"]);
    let [mut producer, mut mover] = [(); 2].map(|()| Redis::connect(&server.address().to_string()));
    mover.send(&(0..1000).map(|round| format!("LMOVE {{q}}jobs done{} LEFT LEFT", round % 8)).collect::<Vec<_>>().join("; "));
    (0..1000).for_each(|_| _ = producer.ask("MULTI; INCR {q}count; RPUSH {q}jobs a b; EXEC"));
    let moved = (0..1000).filter(|_| mover.answer() != "nil").count();
    assert_eq!(producer.ask("LLEN {q}jobs"), (2000 - moved).to_string());
}

/// Symptom: watched keys took memory without end. Cause: no bound. Cure: `WATCH` is refused beyond one, and so is the transaction behind it.
#[test]
#[ignore = "slow"]
fn watched_keys_are_bounded() {
    let server = Node::start(&["--cores", "2"]);
    let mut client = Redis::connect(&server.address().to_string());
    let watch = |round| (0..30).fold("WATCH".to_string(), |words, key| words + &format!(" {round}:{key:02000}"));
    let taken = (0..200).take_while(|round| client.ask(&watch(*round)) == "OK").count();
    assert!((100..200).contains(&taken), "{taken}");
    assert!(client.ask("MULTI; SET a 1; EXEC").contains("EXECABORT"));
    assert_eq!(client.ask(&format!("{}; MULTI; INCR a; EXEC", watch(0))), "OK; OK; QUEUED; 1");
    assert_eq!(client.ask(&format!("{} a; INCR a; MULTI; INCR a; EXEC", watch(0))), "OK; 2; OK; QUEUED; nil");
}

/// Symptom: a core kept as much memory as the longest string that a command had looked at. Cause: the buffer in which its pieces were joined
/// never shrank. Cure: a long buffer is freed with the command.
#[test]
fn a_look_at_a_long_string_leaves_no_memory_behind() {
    let server = Node::start(&["--cores", "1", "--memory_size", "256", "--max_item_size", "64m"]);
    server.connect().ask(format!("set long 0 0 {}\r\n{}\r\n", 40 << 20, "v".repeat(40 << 20)), "STORED\r\n");
    let before = server.data_bytes();
    assert_eq!(Redis::connect(&server.address().to_string()).ask("TYPE long"), "string");
    until(|| server.data_bytes() < before + (20 << 20));
}
