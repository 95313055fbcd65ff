//! Requests of a ring wait for the network side by side.
//!
//! Lives here: transactions, scripts, pops and runs of deletes over slow links. The measure is the round trips that another client
//! completes meanwhile, so a busy machine changes nothing. Not here: their results under faults (`redis`, `simulation`).

use std::time::Duration;

use support::redis::Redis;
use support::wait::until;

use super::{KEYS_COUNT, ProxiedRing, ask_all};

const CLIENTS_COUNT: usize = 24;

fn start() -> ProxiedRing {
    ProxiedRing::apart(&["--failure_timeout=2000", "--database=2=together,keep"], Duration::from_millis(20))
}

/// Counts the replicated writes, of one or two round trips each, that a client completes while `work` runs.
fn writes_during(nodes: &ProxiedRing, work: impl FnOnce() + Send) -> usize {
    let mut clock = Redis::connect(&nodes.ring.id(0));
    std::thread::scope(|scope| {
        let working = scope.spawn(work);
        (0..).take_while(|_| !working.is_finished()).inspect(|_| _ = clock.ask("INCR clock")).count()
    })
}

/// Symptom: 32 clients got as many transactions a second as one. Cause: one thread sent them, and waited for each reply.
#[test]
#[ignore = "slow"]
fn transactions_scripts_and_pops_of_different_clients_overlap() {
    let nodes = start();
    let mut clients = [(); CLIENTS_COUNT].map(|()| Redis::connect(&nodes.ring.id(0)));
    let stories = [
        ("MULTI; INCR a#; EXPIRE a# 600; EXEC", "1 1"),
        ("MULTI; INCR {b#}1; INCR {b#}2; EXEC", "1 1"),
        ("MULTI; INCR c#; INCR d#; EXEC", "1 1"),
        ("WATCH e#; MULTI; INCR e#; EXEC", "1"),
        ("EVAL return(redis.call('incr',KEYS[1])+redis.call('incr',KEYS[2])) 2 {f#}1 {f#}2", "2"),
        ("RPUSH g# job; BLPOP g# 5", "g# job"),
        ("RPUSH h# job; BLMOVE h# i# LEFT LEFT 5", "job"),
        ("XADD s# 1 f v; XREAD BLOCK 5000 STREAMS s# 0", "s# 1-0 f v"),
        ("XGROUP CREATE s# g 0; XREADGROUP GROUP g c BLOCK 5000 STREAMS s# >", "s# 1-0 f v"),
        ("SELECT 2; EVAL return(redis.call('incr',ARGV[1])) 0 j#", "1"),
    ];
    for (commands, expected) in stories {
        let of = |text: &str, client: usize| text.replace('#', &client.to_string());
        let count = writes_during(&nodes, || {
            clients.iter_mut().enumerate().for_each(|(number, client)| client.send(&of(commands, number)));
            for (number, client) in clients.iter_mut().enumerate() {
                let answers: Vec<String> = commands.split("; ").map(|_| client.answer()).collect();
                assert_eq!(answers.last(), Some(&of(expected, number)), "{commands}");
            }
        });
        assert!(count < CLIENTS_COUNT / 2, "{commands}: {count}");
    }
}

/// Symptom: 32 workers of one queue got twice the jobs of one. Cause: each core ran one job on a key at a time, even without locks.
#[test]
#[ignore = "slow"]
fn transactions_and_scripts_on_the_same_keys_of_one_tag_overlap() {
    let nodes = start();
    let mut clients = [(); 5 * CLIENTS_COUNT].map(|()| Redis::connect(&nodes.ring.id(0)));
    let script = "EVAL return(redis.call('incr',KEYS[1])+redis.call('incr',KEYS[2])) 2 {q}1 {q}2";
    for commands in ["MULTI; INCR {q}1; INCR {q}2; EXEC", script] {
        let count = writes_during(&nodes, || {
            clients.iter_mut().for_each(|client| client.send(commands));
            clients.iter_mut().for_each(|client| commands.split("; ").for_each(|_| _ = client.answer()));
        });
        assert!(count < CLIENTS_COUNT / 2, "{commands}: {count}");
    }
    assert_eq!(clients[0].ask("MGET {q}1 {q}2"), format!("{0} {0}", 10 * CLIENTS_COUNT));
}

/// Symptom: a transaction took two round trips for each key.
#[test]
#[ignore = "slow"]
fn a_transaction_on_many_keys_takes_a_few_round_trips() {
    let nodes = start();
    let commands: String = (0..KEYS_COUNT).map(|key| format!("INCR k{key}; ")).collect();
    let mut client = Redis::connect(&nodes.ring.id(0));
    let count = writes_during(&nodes, || {
        assert!(client.ask(&format!("MULTI; {commands}EXEC")).ends_with(&["2"; KEYS_COUNT].join(" ")))
    });
    assert!(count < KEYS_COUNT / 4, "{count}");
}

/// Symptom: while the first owner was down, each command of a script took a round trip. Cause: only a first owner took whole scripts.
#[test]
#[ignore = "slow"]
fn a_stand_in_executes_a_whole_script() {
    let nodes = ProxiedRing::start(&["--database=2=together,keep"]);
    let script = "for step = 1, 20 do redis.call('incr', 'k' .. step) end return redis.call('get', 'k' .. 20)";
    let connect = |node: usize| {
        let mut client = Redis::connect(&nodes.ring.id(node));
        assert_eq!(client.ask("SELECT 2"), "OK");
        client
    };
    let count_at = |node: usize, group: &str, name: &str| nodes.ring.connect(node).stat(group, name).parse::<usize>().unwrap();
    let mut by_items = [0, 1, 2].map(|node| (count_at(node, "", "curr_items"), node));
    assert_eq!(connect(0).call(&["EVAL", script, "0"]), "1");
    by_items.iter_mut().for_each(|(count, node)| *count = count_at(*node, "", "curr_items") - *count);
    by_items.sort_unstable();
    let [(0, outsider), (_, one), (_, other)] = by_items else { panic!("{by_items:?}") };
    let (mut client, sent) = (connect(outsider), count_at(one, "peers", "commands_served"));
    assert_eq!(client.call(&["EVAL", script, "0"]), "2");
    nodes.ring.kill(if count_at(one, "peers", "commands_served") > sent { one } else { other });
    let mut runs_count = 2;
    until(|| {
        let (before, reply) = (count_at(outsider, "peers", "commands_forwarded"), client.call(&["EVAL", script, "0"]));
        runs_count += usize::from(reply.parse::<usize>().is_ok());
        reply == runs_count.to_string() && count_at(outsider, "peers", "commands_forwarded") == before + 1
    });
}

#[test]
#[ignore = "slow"]
fn many_transactions_on_the_same_keys_all_take_effect_once() {
    let nodes = start();
    let mut clients: Vec<Redis> = (0..CLIENTS_COUNT).map(|number| Redis::connect(&nodes.ring.id(number % 3))).collect();
    clients.iter_mut().for_each(|client| client.send("MULTI; INCR k0; INCR k1; INCR k2; EXEC"));
    let mut replies: Vec<String> = clients.iter_mut().map(|client| [(); 5].map(|()| client.answer())[4].clone()).collect();
    let mut expected: Vec<String> = (2..CLIENTS_COUNT + 2).map(|count| format!("{count} {count} {count}")).collect();
    [&mut replies, &mut expected].into_iter().for_each(|lines| lines.sort());
    assert_eq!(replies, expected);
}

/// A coordinator rejects a group that reads a key whose write is not replicated yet, so these go on with locks.
#[test]
#[ignore = "slow"]
fn transactions_on_one_tag_that_read_each_others_writes_all_take_effect_once() {
    let nodes = start();
    let mut clients: Vec<Redis> = (0..CLIENTS_COUNT).map(|number| Redis::connect(&nodes.ring.id(number % 3))).collect();
    clients[0].ask("MSET {t}0 0 {t}1 0");
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&format!("MULTI; INCR {{t}}{}; GET {{t}}{}; EXEC", number % 2, 1 - number % 2));
    }
    let sum_of =
        |client: &mut Redis| [(); 4].map(|()| client.answer())[3].split(' ').map(|n| n.parse::<usize>().unwrap()).sum();
    let mut sums: Vec<usize> = clients.iter_mut().map(sum_of).collect();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter(1..=CLIENTS_COUNT));
}

/// Symptom: a pipeline of 50 DELs took 40 times as long as one of SETs. Cause: each waited for the one before.
#[test]
#[ignore = "slow"]
fn a_run_of_deletes_or_of_pushes_waits_once() {
    let nodes = start();
    for command in ["DEL", "RPUSH job", "UNLINK"] {
        let count = writes_during(&nodes, || assert_eq!(ask_all(&nodes.ring, 0, 0, command), ["1"; KEYS_COUNT]));
        assert!(count < KEYS_COUNT / 4, "{command}: {count}");
    }
    // A push still waits for a write of another kind, and so does a delete.
    let pairs: Vec<String> = (0..KEYS_COUNT / 2).map(|key| format!("RPUSH k{key} job; DEL other{key}")).collect();
    assert!(writes_during(&nodes, || _ = Redis::connect(&nodes.ring.id(0)).ask(&pairs.join("; "))) > KEYS_COUNT / 8);
}
