//! Moves and transactions on a node without room: done whole, or not at all.
//!
//! Lives here: the stories of a full node. Not here: how room is made (`room`).

use support::node::Node;
use support::redis::Redis;

/// The ways in which a node may refuse writes to database 1.
const REFUSING: [&[&str]; 3] = [&["--database", "1=keep"], &["--database", "1=together,keep"], &["--disable_evictions"]];

fn start(options: &[&str]) -> (Node, Redis) {
    let server = Node::start(&[&["--cores", "2", "--memory_size", "16"], options].concat());
    let mut client = Redis::connect(&server.address().to_string());
    assert_eq!(client.ask("SELECT 1"), "OK");
    (server, client)
}

/// Stores ever shorter values until none is taken.
fn fill(client: &mut Redis) {
    for bytes in [10_000, 1000, 100] {
        let stores = |round| (0..50).map(|key| format!("SET {bytes}:{round}:{key} {}", "x".repeat(bytes))).collect::<Vec<_>>();
        assert!((0..1000).any(|round| !client.ask(&stores(round).join("; ")).contains("OK")), "never full");
    }
}

/// Symptom: a move was answered `OOM`, and the job was in neither place. Cause: each core wrote its part by itself, and a transaction went on
/// behind a refused command. Cure: room is asked for before anything is done, and then no write fails.
#[test]
#[ignore = "slow"]
fn a_move_on_a_full_node_is_done_whole_or_not_at_all() {
    let (list, set) = (("RPUSH from# JOB", "LLEN from#; LLEN to#"), ("SADD from# JOB", "SCARD from#; SCARD to#"));
    let elsewhere = ("SELECT 0; RPUSH from# JOB; SELECT 1", "SELECT 0; LLEN from#; SELECT 1; LLEN from#");
    let moves = [
        ("LMOVE from# to# LEFT RIGHT", list),
        ("BRPOPLPUSH from# to# 0", list),
        ("RENAME from# to#", list),
        ("SMOVE from# to# JOB", set),
        ("MULTI; LPOP from#; RPUSH to# JOB; EXEC", list),
        ("MULTI; COPY from# to#; DEL from#; EXEC", list),
        ("MULTI; LPOP from#; DBSIZE; RPUSH to# JOB; EXEC", list),
        ("SELECT 0; MOVE from# 1; SELECT 1", elsewhere),
    ];
    let cases = || moves.iter().cycle().take(10 * moves.len()).enumerate();
    let named = |text: &str, case: usize| text.replace('#', &case.to_string()).replace("JOB", &"j".repeat(3000));
    for options in REFUSING {
        let (_server, mut client) = start(options);
        cases().for_each(|(case, (_, (make, _)))| _ = client.ask(&named(make, case)));
        fill(&mut client);
        let mut refused = 0;
        for (case, (command, (_, count))) in cases() {
            let is_refused = client.ask(&named(command, case)).contains("OOM");
            let counts = client.ask(&named(count, case)).replace("OK; ", "");
            assert_eq!(counts, if is_refused { "1; 0" } else { "0; 1" }, "{options:?}: {command}");
            refused += usize::from(is_refused);
        }
        assert!(refused > 0, "{options:?}: the node was not full");
    }
}

/// Symptom: a full node refused pops. Cause: a pop may write the rest of its list anew. Cure: a command that adds nothing may overdraw.
#[test]
#[ignore = "slow"]
fn a_full_node_lets_its_queues_shrink() {
    let job = "j".repeat(900);
    for options in REFUSING {
        let (_server, mut client) = start(options);
        (0..8).for_each(|queue| assert_eq!(client.ask(&format!("RPUSH q{queue} {job} {job} {job} {job}")), "4"));
        fill(&mut client);
        for pop in ["LPOP # 1", "BLPOP none # 0", "MULTI; DEL none; RPOP # 1; EXEC"] {
            for queue in 0..8 {
                let answer = client.ask(&pop.replace('#', &format!("q{queue}")));
                assert!(answer.ends_with(&job), "{options:?}: {pop}: {answer}");
            }
        }
    }
}

/// Symptom: a value of the greatest length vanished when it got a name on another core. Cause: its length was checked after the source was
/// removed. Cure: the copies know the bounds of the engine.
#[test]
fn a_longest_value_survives_a_new_name() {
    let (_server, mut client) = start(&["--max_item_size", "64k"]);
    assert_eq!(client.ask(&format!("SET text {}", "v".repeat(65_000))), "OK");
    let push = format!("RPUSH list0{}", format!(" {}", "j".repeat(1000)).repeat(20));
    assert!((0..1000).any(|_| client.ask(&push).starts_with("ERR")));
    let length = client.ask("LLEN list0");
    for (from, to) in (0..8).zip(1..) {
        let answers = client.ask(&format!("RENAME text {to:01000}; STRLEN text"));
        assert!(answers.ends_with("(max_item_size); 65000"), "{answers}");
        assert_eq!(client.ask(&format!("RENAME list{from} list{to}; LLEN list{to}")), format!("OK; {length}"));
    }
    assert_eq!(client.ask("MOVE list8 2; SELECT 2; LLEN list8"), format!("1; OK; {length}"));
}

#[test]
fn a_transaction_overdraws_the_memory_only_up_to_a_bound() {
    for options in REFUSING {
        let (server, mut client) = start(options);
        let writes: String = (0..100).map(|key| format!("SETRANGE k{key} 500000 x; ")).collect();
        assert!(client.ask(&format!("MULTI; {writes}EXEC")).contains("OOM"));
        let bytes: usize = server.connect().stat("", "bytes").parse().unwrap();
        assert!(bytes < 19 << 20, "{options:?}: {bytes}");
    }
}
