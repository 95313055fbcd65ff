//! Several cores answer Redis clients as one server would: pipelines, commands on several keys, messages, time, backups and crashes.
//!
//! Lives here: the stories. Not here: random histories and their judge (`histories`), the order within one key (`core/direct`, `crossing`).

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant, SystemTime};

use pbcache::storage::FileName;
use support::node::{Client, Node};
use support::redis::Redis;
use support::wait::until;

use crate::disk::folder::{ALWAYS, Site, array};
use crate::disk::snapshots::tool;

mod event_order;
mod histories;
mod messages;
mod msets;
mod multi_core;
mod random_commands;
mod same_answers;
mod whole_keyspace;

const ALWAYS_ON_FOUR: &str = "--cores 4 --durability always";

fn start(options: &str) -> Node {
    Node::start(&options.split(' ').collect::<Vec<_>>())
}

/// A node with two cores, and the address of each.
fn start_with_shard_ports() -> (Node, [String; 2]) {
    let base = support::ports::free_ports(2);
    (start(&format!("--cores 2 --shard_ports {base}")), [0, 1].map(|core| format!("127.0.0.1:{}", base + core)))
}

/// `MSET` of so many keys to one value.
fn mset(count: usize, value: &str) -> String {
    (0..count).fold("MSET".into(), |command, number| format!("{command} k{number} {value}"))
}

fn keys(count: usize) -> String {
    (0..count).map(|number| format!(" k{number}")).collect()
}

/// Symptom: other clients saw the first keys of an `MSET` whose last ones had not come, for good if its client died. Cause: each key was
/// executed as it was parsed. Cure: the keys are staged until the last one is there.
#[test]
fn a_command_that_arrives_in_pieces_takes_effect_whole_or_not_at_all() {
    for options in ["--cores 1", "--cores 4", "--cores 2 --io epoll"] {
        let server = start(options);
        let mut other = server.redis();
        for (value, is_ended) in [("a", false), ("b", true), (&"c".repeat(20_000)[..], true)] {
            let (mut client, request) = (server.connect(), array("SET before 1") + &array(&mset(40, value)));
            let (front, rest) = request.split_at(request.len() - 3);
            let earlier = other.ask(&format!("MGET{}", keys(40)));
            client.ask(front, "+OK\r\n");
            assert_eq!(other.ask(&format!("MGET{}", keys(40))), earlier);
            if is_ended {
                client.ask(rest, "+OK\r\n");
                assert_eq!(other.ask(&format!("MGET{}", keys(40))), [value; 40].join(" "));
            } else {
                client.stream.shutdown(std::net::Shutdown::Write).unwrap();
                assert_eq!(client.read_to_end(), b"");
                assert_eq!(other.ask(&format!("EXISTS{}", keys(40))), "0");
            }
        }
    }
}

#[test]
fn no_write_or_pause_comes_between_the_pieces_of_a_command() {
    for options in ["--cores 1", "--cores 4"] {
        let server = start(options);
        let (mut client, mut other) = (server.connect(), server.redis());
        let begin = |client: &mut Client, command: &str| {
            let request = array("PING") + &array(command);
            let (front, rest) = request.split_at(request.len() - 3);
            client.ask(front, "+PONG\r\n");
            rest.to_string()
        };
        let rest = begin(&mut client, "MGET k0 k1");
        other.ask(&mset(2, "a"));
        client.ask(rest, "*2\r\n$1\r\na\r\n$1\r\na\r\n");
        let rest = begin(&mut client, &mset(2, "b"));
        other.ask("CLIENT PAUSE 60000 WRITE");
        client.send(rest);
        std::thread::sleep(Duration::from_millis(50));
        assert_eq!(other.ask("MGET k0 k1; CLIENT UNPAUSE"), "a a; OK");
        assert_eq!(client.line(), "+OK");
        assert_eq!(other.ask("MGET k0 k1"), "b b");
    }
}

/// Symptom: an `MGET` of more than 256 keys saw half of an `MSET`. Cause: one bound for all nodes. Cure: the bound grows with the memory.
#[test]
#[ignore = "slow"]
fn an_mget_of_a_thousand_keys_sees_one_mset() {
    for options in ["--cores 1 -m 512", "--cores 8 -m 4096", "--cores 2 -m 1024 --io epoll"] {
        let server = start(options);
        let (mut writer, mut reader) = (server.redis(), server.redis());
        let value = |round: usize| format!("{round:0100}");
        assert_eq!(writer.ask(&mset(1000, &value(0))), "OK");
        std::thread::scope(|scope| {
            let writing = scope.spawn(|| (1..=60).for_each(|round| assert_eq!(writer.ask(&mset(1000, &value(round))), "OK")));
            while !writing.is_finished() {
                let answer = reader.ask(&format!("MGET{}", keys(1000)));
                let values: Vec<_> = answer.split(' ').collect();
                assert!(values.len() == 1000 && values.iter().all(|value| *value == values[0]), "{options}");
            }
        });
    }
}

/// Symptom: an `MGET` of 100 short values saw parts of two `MSET`s once other keys had long values. Cause: the length of its reply was
/// guessed from the mean item. Cure: its own values count. Those of the second round lie in pages.
#[test]
#[ignore = "slow"]
fn long_values_of_other_keys_leave_an_mget_atomic() {
    for options in ["--cores 1 -m 256", "--cores 4 -m 256"] {
        let server = start(options);
        let (mut client, mut other, page) = (server.connect(), server.redis(), "x".repeat(60_000));
        (0..300).for_each(|number| assert_eq!(other.ask(&format!("SET page{number} {page}")), "OK"));
        for (bytes, is_atomic) in [(1, true), (9000, true), (30_000, false)] {
            let [old, new] = ["a", "b"].map(|letter| letter.repeat(bytes));
            assert_eq!(other.ask(&mset(100, &old)), "OK");
            let request = array("PING") + &array(&format!("MGET{}", keys(100)));
            let (front, rest) = request.split_at(request.len() - 3);
            client.ask(front, "+PONG\r\n");
            if !is_atomic {
                // The values are too many to hold: the first one is sent before the last key has come.
                client.ask("", format!("*100\r\n${bytes}\r\n{old}\r\n"));
                break;
            }
            assert_eq!(other.ask(&mset(100, &new)), "OK");
            client.ask(rest, format!("*100\r\n{}", format!("${bytes}\r\n{new}\r\n").repeat(100)));
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_command_beyond_what_is_staged_goes_in_parts() {
    for options in ["--cores 1 -m 32", "--cores 4 -m 32"] {
        let server = start(options);
        let mut client = server.redis();
        assert_eq!(client.ask(&format!("{}; EXISTS{}", mset(100_000, "v"), keys(100_000))), "OK; 100000");
        assert_eq!(client.ask(&format!("MGET{}; DEL{0}", keys(100_000))), format!("{}; 100000", ["v"; 100_000].join(" ")));
    }
}

/// Starts a script that writes `k0`, and reads `k7` once somebody has subscribed to a pattern. Returns its client when it has `k0`.
fn script_that_holds_a_key(server: &Node) -> Redis {
    let [mut scripting, mut other] = [(); 2].map(|()| server.redis());
    let script =
        "redis.call('set', 'k' .. 0, 's') while redis.call('pubsub', 'numpat') == 0 do end return redis.call('get', 'k' .. 7)";
    scripting.send_words(&["EVAL", script, "0"]);
    // The script has its first key once a read of it is not answered. Time alone does not show that, for a busy machine may not run the node:
    // each CLIENT LIST takes a turn of every core.
    let is_lent = || {
        let mut reader = server.connect();
        reader.ask("PING\r\n", "+PONG\r\n");
        reader.stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        reader.send("GET k0\r\n");
        (0..5).for_each(|_| _ = other.ask("CLIENT LIST"));
        reader.stream.peek(&mut [0]).is_err()
    };
    until(is_lent);
    scripting
}

#[test]
fn a_pipeline_waits_for_a_script_on_its_keys_and_holds_up_no_other() {
    let server = start("--cores 4");
    let [mut waiting, mut other] = [(); 2].map(|()| server.redis());
    let mut scripting = script_that_holds_a_key(&server);
    waiting.send(&mset(8, "w"));
    // These are answered while the script runs: only the subscription ends it.
    assert_eq!(other.ask("MSET a 1 b 2 c 3 d 4; MGET a b c d k7; PSUBSCRIBE go"), "OK; 1 2 3 4 nil; psubscribe go 1");
    assert_eq!([scripting.answer(), waiting.answer()], ["nil", "OK"]);
    assert_eq!(waiting.ask("MGET k0 k7"), "w w");
}

/// Symptom: an `MSET` and a `DEL` that had waited 5 s for one key changed the others, and returned an error.
#[test]
#[ignore = "slow"]
fn a_command_that_has_waited_too_long_for_one_key_changes_none() {
    let server = start("--cores 4");
    let [mut setting, mut deleting, mut other] = [(); 3].map(|()| server.redis());
    assert_eq!(other.ask("MSET a 1 b 1 c 1 d 1"), "OK");
    let mut scripting = script_that_holds_a_key(&server);
    setting.send(&mset(7, "w"));
    deleting.send("DEL a b k0 c d");
    assert!(setting.answer().starts_with("BUSY") && deleting.answer().starts_with("BUSY"));
    assert_eq!([server.redis().ask("PSUBSCRIBE go"), scripting.answer()], ["psubscribe go 1", "nil"]);
    assert_eq!(other.ask(&format!("EXISTS{}; EXISTS a b c d", keys(7))), "1; 4");
}

/// Other clients saw a subscription or a name before the write in front of it, which was still on its way to the cores.
#[test]
fn a_subscription_and_a_name_wait_for_the_earlier_commands_of_their_pipeline() {
    let server = start("--cores 4");
    let [mut subscribing, mut naming, mut other] = [(); 3].map(|()| server.redis());
    let mut scripting = script_that_holds_a_key(&server);
    subscribing.send(&format!("{}; SUBSCRIBE news", mset(8, "w")));
    naming.send(&format!("{}; CLIENT SETNAME written", mset(8, "w")));
    let lists: Vec<String> = (0..5).map(|_| other.ask("CLIENT LIST")).collect();
    assert_eq!((other.ask("PUBSUB NUMSUB news"), lists.concat().contains("name=written")), ("news 0".into(), false));
    assert_eq!(other.ask("PSUBSCRIBE go"), "psubscribe go 1");
    assert_eq!(scripting.answer(), "nil");
    assert_eq!([subscribing.answer(), subscribing.answer()], ["OK", "subscribe news 1"]);
    assert_eq!([naming.answer(), naming.answer()], ["OK", "OK"]);
}

#[test]
fn a_blocked_client_goes_ahead_of_the_pipeline_behind_a_push() {
    let server = start("--cores 4 --crossing hop");
    let mut producer = server.redis();
    for queue in 0..8 {
        let mut worker = Redis::waiting(&server.address().to_string(), &format!("BLPOP q{queue} 0"));
        assert_eq!(producer.ask(&format!("{}; RPUSH q{queue} job; LPOP q{queue}; GET k0", mset(8, "v"))), "OK; 1; nil; v");
        assert_eq!(worker.answer(), format!("q{queue} job"));
    }
}

/// Symptom: a list was empty for a moment, and lost its expiry. Cause: the transaction thread made the first attempt of a `BLPOP` whose client
/// had long gone, and then put the element back. Cure: it asks for the client first, while some client's withdrawal is queued.
#[test]
fn a_blocked_client_that_has_gone_takes_no_later_element() {
    for options in ["--cores 4", "--cores 4 --io epoll"] {
        let server = start(options);
        let [mut runner, mut worker, mut producer] = [(); 3].map(|()| server.redis());
        assert_eq!(worker.ask("PING"), "PONG");
        runner.send_words(&["EVAL", "while ARGV[1] do end return redis.call('get', ARGV[1])", "0", "k"]);
        std::thread::sleep(Duration::from_millis(200));
        worker.send(&format!("BLPOP{} 0", keys(16)));
        until(|| producer.ask("CLIENT LIST").contains("cmd=blpop"));
        drop(worker);
        until(|| !producer.ask("CLIENT LIST").contains("cmd=blpop"));
        assert_eq!(producer.ask("RPUSH k0 job; EXPIREAT k0 4000000000"), "1; 1");
        until(|| producer.ask("SCRIPT KILL") == "OK");
        assert_eq!(producer.ask("EVAL return(redis.call('expiretime',ARGV[1])) 0 k0"), "4000000000", "{options}");
    }
}

#[test]
fn a_transaction_on_several_cores_answers_as_on_one() {
    let commands = "SET a 1; INCR a; LPUSH a x; RPUSH b x y; LPOP b; GET c; HSET c f 1; HGET c g; EXPIRE c 100; SET d 1 NX GET; \
                    ZADD e 1.5 m; ZSCORE e m; INCR d; SET f 1 BAD; GETDEL d; TYPE b; SADD g m; APPEND h x; TTL h";
    let answers = ["--cores 1", "--cores 4", "--cores 8 --crossing hop"].map(|options| {
        let server = start(options);
        let mut client = server.connect();
        let requests = format!("MULTI; {commands}; EXEC; SELECT 3; HELLO 3; MULTI; {commands}; EXEC; GET a; QUIT");
        client.send(requests.split("; ").map(array).collect::<String>());
        let answer = String::from_utf8(client.read_to_end()).unwrap();
        // `HELLO` tells the client's number.
        let (first, second) = answer.split_once('%').unwrap();
        let stats = server.redis().ask("INFO commandstats");
        let calls =
            |name: &str| stats.split_once(&format!("cmdstat_{name}:calls=")).unwrap().1.split(',').next().unwrap().to_string();
        format!("{first}{}{:?}", second.split_once("+QUEUED").unwrap().1, ["exec", "set", "incr", "get"].map(calls))
    });
    assert_eq!(answers[1..], [&answers[0][..]; 2]);
}

#[test]
fn a_command_behind_an_unanswered_one_is_counted_once() {
    let server = start("--cores 4 --crossing hop");
    let mut client = server.redis();
    client.ask("MSET a 1 b 2 c 3; CLIENT SETNAME x; MSET a 1 b 2 c 3; DBSIZE");
    let stats = client.ask("INFO commandstats");
    assert!(stats.contains("cmdstat_client|setname:calls=1,") && stats.contains("cmdstat_dbsize:calls=1,"), "{stats}");
}

/// Symptom: a script in a transaction wrote a key into the shard of another. Cause: a command with one named key was split. Cure: not if it
/// may reach others.
#[test]
fn a_transaction_on_several_cores_reaches_keys_that_it_has_not_named() {
    let server = start("--cores 4");
    let mut client = server.redis();
    for round in 0..20 {
        let script = "redis.call('set',ARGV[1],'v')";
        client.ask(&format!("MULTI; EVAL {script} 1 a{round} b{round}; SET c{round} 1; SET d{round} 1; EXEC"));
        assert_eq!(client.ask(&format!("GET b{round}")), "v");
        client.ask(&format!("RPUSH l{round} b{round}"));
        assert_eq!(client.ask(&format!("MULTI; SORT l{round} BY nosort GET *; GET c{round}; EXEC")), "OK; QUEUED; QUEUED; v 1");
    }
}

#[test]
fn a_reader_of_several_streams_sees_no_step_of_a_transaction() {
    let server = start("--cores 4 --crossing hop");
    let (address, mut producer) = (server.address().to_string(), server.redis());
    for round in 0..100 {
        let streams = ["a", "b", "c", "d"].map(|name| format!("{name}{round}"));
        let mut reader = Redis::waiting(&address, &format!("XREAD BLOCK 0 STREAMS {} 0 0 0 0", streams.join(" ")));
        producer.ask(&format!("MULTI; {}EXEC", streams.each_ref().map(|name| format!("XADD {name} 1-1 f v; ")).concat()));
        assert_eq!(reader.answer(), streams.map(|name| format!("{name} 1-1 f v")).join(" "));
    }
}

#[test]
fn a_blocked_client_sees_no_step_of_a_transaction_on_several_cores() {
    let server = start("--cores 4");
    let (address, mut producer) = (server.address().to_string(), server.redis());
    for round in 0..30 {
        let mut mover = Redis::waiting(&address, &format!("BRPOPLPUSH from{round} to{round} 0"));
        producer.ask(&format!("MULTI; RPUSH from{round} gone; SET k{round} 1; LPOP from{round}; EXEC"));
        producer.ask(&format!("MULTI; RPUSH from{round} job; SET k{round} 2; RPUSH to{round} old; EXEC"));
        assert_eq!(mover.answer(), "job");
        assert_eq!(producer.ask(&format!("LRANGE to{round} 0 -1")), "job old");
    }
}

/// Symptom: the client that had pushed saw its element on the way. Cause: the key was let go after the first move. Cure: after the last.
#[test]
fn a_chain_of_blocked_moves_ends_before_the_next_command() {
    let server = start("--cores 4");
    let (address, mut producer) = (server.address().to_string(), server.redis());
    for round in 0..20 {
        let [a, b, c] = ["a", "b", "c"].map(|name| format!("{name}{round}"));
        let waiters =
            [[&a, &b], [&b, &c], [&c, &a]].map(|[from, to]| Redis::waiting(&address, &format!("BRPOPLPUSH {from} {to} 0")));
        assert_eq!(producer.ask(&format!("RPUSH {a} job")), "1");
        assert_eq!(producer.ask(&format!("LLEN {a}")), "1");
        assert_eq!(waiters.map(|mut waiter| waiter.answer()), ["job"; 3]);
    }
}

/// Symptom: messages of scripts came in another order than the scripts ran in, or not before a later `UNSUBSCRIBE`. Cause: they went by way
/// of each client's core, and nothing waited for them. Cure: they leave while the keys are held, and `UNSUBSCRIBE` queues behind them.
#[test]
#[ignore = "slow"]
fn messages_come_in_the_order_of_their_scripts_and_before_a_later_unsubscribe() {
    let server = start("--cores 4");
    let (mut subscriber, mut clients) = (server.redis(), [(); 8].map(|()| server.redis()));
    let script = "redis.call('set', KEYS[2], 1) return redis.call('publish', 'news', redis.call('incr', KEYS[1]))";
    for round in 0..150 {
        assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news 1");
        for (number, client) in clients.iter_mut().enumerate() {
            client.send_words(&["EVAL", script, "2", "version", &format!("k{number}")]);
        }
        assert_eq!(clients.each_mut().map(Redis::answer), ["1"; 8]);
        subscriber.send("UNSUBSCRIBE");
        (1..=8).for_each(|number| assert_eq!(subscriber.answer(), format!("message news {}", 8 * round + number)));
        assert_eq!(subscriber.answer(), "unsubscribe news 0");
    }
    assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news 1");
    let publish = |number| format!("EVAL return(redis.call('publish','news',{number})) 1 k{number}; PUBLISH news {number}");
    for _ in 0..50 {
        clients[0].ask(&(0..8).map(publish).collect::<Vec<_>>().join("; "));
        (0..16).for_each(|count| assert_eq!(subscriber.answer(), format!("message news {}", count / 2)));
    }
}

#[test]
fn scripts_and_transactions_count_the_subscribers() {
    for options in ["--cores 1", "--cores 4"] {
        let server = start(options);
        let [mut client, mut first, mut second] = [(); 3].map(|()| server.redis());
        first.ask("SUBSCRIBE news; PSUBSCRIBE n*; SSUBSCRIBE news");
        second.ask("SUBSCRIBE news");
        assert_eq!(client.ask("EVAL return({redis.call('publish','news',1),redis.call('spublish','news',1)}) 0"), "3 1");
        assert!(
            client
                .ask(&format!("MULTI; {}; PUBLISH news 1; PUBLISH none 1; PUBLISH old 1; EXEC", mset(8, "v")))
                .ends_with("OK 3 1 0")
        );
        assert!(client.ask("WATCH k0; MULTI; SELECT 1; PUBLISH news 1; EXEC").ends_with("OK 3"));
        assert_eq!(client.ask("EVAL return(redis.call('pubsub','numsub','news','old')) 0"), "news 2 old 0");
        drop(first);
        until(|| client.ask("EVAL return({redis.call('publish','news',1),redis.call('pubsub','numpat')}) 0") == "1 0");
    }
}

/// Symptom: of two keys with one expiry, a script saw only the first. Cause: a key that it reached late was lent at that later time.
/// Cure: it is lent as of the script's start, and is not removed meanwhile.
#[test]
#[ignore = "slow"]
fn time_stands_still_in_a_script() {
    let server = start("--cores 4");
    let mut client = server.redis();
    let script = "local first = redis.call('exists', 'k' .. 0) local start = os.clock() while os.clock() - start < 1.6 do end \
                  return {first, redis.call('exists', 'k' .. 1, 'k' .. 2, 'k' .. 3)}";
    until(|| {
        let end = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() + 300;
        (0..4).for_each(|number| assert_eq!(client.ask(&format!("SET k{number} v PXAT {end}")), "OK"));
        let answer = client.call(&["EVAL", script, "0"]);
        // A busy machine may begin the script too late.
        assert!(answer == "1 3" || answer == "0 0", "{answer}");
        answer == "1 3"
    });
    assert_eq!(client.ask("EXISTS k0 k1 k2 k3"), "0");
}

/// Symptom: a backup lacked an element that moved between two cores, or had it twice. Cause: each log was cut at its own moment.
/// Cure: all are cut at one point of the order.
#[test]
#[ignore = "slow"]
fn a_backup_is_of_one_moment() {
    for options in ["--cores 4 --durability everysec", ALWAYS] {
        let (site, is_done) = (Site::new(), AtomicBool::new(false));
        let run = site.start(options);
        let elements: String = (0..40).map(|number| format!(" {number}")).collect();
        (0..8).for_each(|queue| assert_eq!(run.server.redis().ask(&format!("RPUSH q{queue}{elements}")), "40"));
        let moves: Vec<_> = (0..8).map(|queue| format!("LMOVE q{queue} q{} LEFT RIGHT", (queue + 1) % 8)).collect();
        let repeat = |commands: &dyn Fn(usize) -> String| {
            let mut client = run.server.redis();
            (0..).take_while(|_| !is_done.load(SeqCst)).for_each(|round| _ = client.ask(&commands(round)));
        };
        let copies = std::thread::scope(|scope| {
            scope.spawn(|| repeat(&|_| moves.join("; ")));
            scope.spawn(|| repeat(&|round| mset(16, &round.to_string())));
            let copies = [(); 6].map(|()| Some(Site::new()).filter(|copy| tool("backup", copy, Some(&site)).is_ok()));
            is_done.store(true, SeqCst);
            copies
        });
        drop(run);
        for copy in copies.map(Option::unwrap) {
            tool("check", &copy, None).unwrap();
            let restored = copy.start(options);
            let mut client = restored.server.redis();
            let lengths = (0..8).map(|queue| client.ask(&format!("LLEN q{queue}")).parse::<usize>().unwrap());
            assert_eq!(lengths.sum::<usize>(), 8 * 40);
            assert_eq!(client.ask(&format!("MGET{}", keys(16))), vec![client.ask("GET k0"); 16].join(" "));
        }
    }
}

/// Kills a node a few times while a client sends it `requests` without end. `check` sees each restart, and prepares the next round.
fn kill_during(options: &str, requests: &str, check: impl Fn(&mut Redis, usize)) {
    let site = Site::new();
    for round in 0..=12 {
        let run = site.start(options);
        check(&mut run.server.redis(), round);
        let mut client = run.server.connect();
        let mut stream = client.stream.try_clone().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || while stream.write_all(requests.as_bytes()).is_ok() {});
            (0..3 + 2 * round).for_each(|_| _ = client.line());
            drop(run);
        });
    }
}

/// Symptom: a crash left the values of two `MSET`s side by side, even on one core. Cause: its keys were logged in several turns.
#[test]
#[ignore = "slow"]
fn an_mset_on_one_core_is_whole_after_a_crash() {
    let requests = ["a", "b"].map(|value| array(&mset(2000, &value.repeat(200)))).concat();
    kill_during("--cores 1 --durability always", &requests, |client, _| {
        assert_eq!(client.ask("GET k1999"), client.ask("GET k0"));
    });
}

/// Symptom: a crash during `RENAME` lost a list that was acknowledged long before. Cause: the delete was durable in one core's log before
/// the new key was in the other's. Cure: the delete waits for that.
#[test]
#[ignore = "slow"]
fn a_crash_during_a_rename_between_cores_does_not_lose_the_key() {
    let requests: String = (0..8).map(|number| array(&format!("RENAME k{number} k{}", (number + 1) % 8))).collect();
    for options in [ALWAYS, "--durability everysec"] {
        kill_during(options, &requests, |client, round| {
            assert!(round == 0 || client.ask(&format!("EXISTS{}", keys(8))) != "0");
            client.ask(&format!("DEL{}; RPUSH k0{}; WAITAOF 1 0 0", keys(8), " element".repeat(2000)));
        });
    }
}

/// Symptom: after a crash in `everysec`, a queue had a job whose data was missing, and a moved element was in neither list. Cause: each core's
/// log ended where it would. Cure: a start reads all logs up to one epoch.
#[test]
#[ignore = "slow"]
fn a_crash_keeps_a_beginning_of_the_commands_on_all_cores() {
    let site = Site::new();
    for round in 0..=10 {
        let run = site.start("--cores 4 --durability everysec");
        let mut client = run.server.redis();
        if round > 0 {
            let lengths = (0..8).map(|queue| client.ask(&format!("LLEN q{queue}")).parse::<usize>().unwrap());
            assert_eq!(lengths.sum::<usize>(), 40, "round {round}");
            let number = client.ask("GET k0");
            assert_eq!(client.ask(&format!("MGET{}", keys(16))), [&number[..]; 16].join(" "));
            assert_eq!(client.ask(&format!("EXISTS data{round}:{number}")), "1");
        }
        let commands = |number: usize| {
            let (from, to) = (number % 8, (number + 1) % 8);
            format!("SET data{}:{number} 1; {}; LMOVE q{from} q{to} LEFT RIGHT", round + 1, mset(16, &number.to_string()))
        };
        let first = (0..8).map(|queue| format!("DEL q{queue}; RPUSH q{queue} a b c d e; ")).collect::<String>() + &commands(0);
        // The second sync is one of a series of epochs for sure.
        (0..2).for_each(|_| assert!(client.ask(&format!("{first}; WAITAOF 1 0 0")).ends_with("1 0")));
        let end = Instant::now() + Duration::from_millis(30 + 7 * round);
        (1..).take_while(|_| Instant::now() < end).for_each(|number| _ = client.ask(&commands(number)));
    }
}

/// Symptom: in `always`, a crash lost an element that a script moved between two cores, and kept a pipeline's write without an earlier
/// one. Cause: each log was synced by itself. Cure: epochs.
#[test]
#[ignore = "slow"]
fn a_crash_in_always_keeps_a_beginning_of_the_unanswered_commands() {
    let script = "redis.call('rpush',KEYS[2],redis.call('lpop',KEYS[1]))";
    let moves: String = (0..8).map(|queue| array(&format!("EVAL {script} 2 q{queue} q{}", (queue + 1) % 8))).collect();
    kill_during(ALWAYS_ON_FOUR, &moves, |client, round| {
        let lengths = (0..8).map(|queue| client.ask(&format!("LLEN q{queue}")).parse::<usize>().unwrap());
        assert_eq!(lengths.sum::<usize>(), if round == 0 { 0 } else { 16 }, "round {round}");
        (0..8).for_each(|queue| assert!(client.ask(&format!("DEL q{queue}; RPUSH q{queue} a b")).ends_with('2')));
    });
    let increments: String = (0..16).map(|number| array(&format!("INCR k{number}"))).collect();
    kill_during(ALWAYS_ON_FOUR, &increments, |client, _| {
        let counts: Vec<u64> =
            client.ask(&format!("MGET{}", keys(16))).split(' ').map(|count| count.parse().unwrap_or(0)).collect();
        assert!(counts.is_sorted_by(|earlier, later| earlier >= later) && counts[0] <= counts[15] + 1, "{counts:?}");
        client.ask(&mset(16, "0"));
    });
}

#[test]
#[ignore = "slow"]
fn in_always_a_write_syncs_all_logs_only_while_other_writes_span_cores() {
    let site = Site::new();
    let run = site.start(ALWAYS_ON_FOUR);
    let mut client = run.server.redis();
    let syncs_of_writes = |client: &mut Redis| {
        let before: u64 = run.stat("syncs").parse().unwrap();
        (0..20).for_each(|number| assert_eq!(client.ask(&format!("SET k{number} 1")), "OK"));
        (run.stat("syncs").parse::<u64>().unwrap() - before + 10) / 20
    };
    assert_eq!(syncs_of_writes(&mut client), 1);
    assert_eq!(client.ask(&mset(16, "1")), "OK");
    assert_eq!(syncs_of_writes(&mut client), 4);
    std::thread::sleep(Duration::from_secs(10));
    assert_eq!(syncs_of_writes(&mut client), 1);
    assert_eq!(client.ask(&mset(16, "2")), "OK");
    drop(run);
    assert_eq!(site.start(ALWAYS_ON_FOUR).server.redis().ask(&format!("MGET{}", keys(16))), ["2"; 16].join(" "));
}

/// A start goes back to the last complete epoch, so no write counts as synced before its epoch is complete.
#[test]
#[ignore = "slow"]
fn a_synced_write_outlives_a_crash_though_the_other_cores_are_idle() {
    let site = Site::new();
    for round in 0..12 {
        let run = site.start("--cores 4 --durability everysec");
        let mut client = run.server.redis();
        assert_eq!(client.ask("DBSIZE"), (3 * round).to_string());
        for number in 3 * round..3 * round + 3 {
            assert!(client.ask(&format!("SET k{number} 1; WAITAOF 1 0 0")).ends_with("1 0"));
        }
        // The format: length 32, kind 11, epoch 1, the oldest file, the sum for four logs, and no confirmed epoch.
        let mark = b"\x20\0\0\x0b\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        let has_mark = |path: &_| fs::read(path).unwrap().windows(mark.len()).any(|bytes| bytes == mark);
        assert!(round > 0 || site.paths("log", "").iter().any(has_mark));
    }
    tool("check", &site, None).unwrap();
}

/// Symptom: a start that was killed too could bring back what it had discarded, on some cores. Cause: only a log's next file told of its
/// end. Cure: `state` tells first.
#[test]
#[ignore = "slow"]
fn a_start_that_has_resumed_only_one_log_leaves_the_ends_of_the_others() {
    const OPTIONS: &str = "--cores 4 --durability everysec";
    let site = Site::new();
    for round in 0..6 {
        let run = site.start(OPTIONS);
        let mut client = run.server.redis();
        (0..2).for_each(|_| _ = client.ask(&format!("{}; WAITAOF 1 0 0", mset(16, "first"))));
        let end = Instant::now() + Duration::from_millis(30 + 3 * round);
        // Long values leave for the disk before their epoch ends.
        (0..).take_while(|_| Instant::now() < end).for_each(|number| _ = client.ask(&mset(16, &format!("{number:020000}"))));
        drop(run);
        let is_of_first_core =
            |path: &PathBuf| FileName::parse(&path.file_name().unwrap().to_string_lossy()).unwrap().core == 0;
        let of_others = || site.paths("log", "").into_iter().filter(|path| !is_of_first_core(path));
        let crashed: Vec<_> = of_others().map(|path| (fs::read(&path).unwrap(), path)).collect();
        drop(site.start(OPTIONS));
        of_others().for_each(|path| fs::remove_file(path).unwrap());
        crashed.into_iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        let run = site.start(OPTIONS);
        let mut client = run.server.redis();
        assert!(client.ask(&format!("MGET{}", keys(16))) == vec![client.ask("GET k0"); 16].join(" "), "round {round}");
    }
}

/// Symptom: a client was told of keys that its script had only named or written. Cause: all keys of a script counted as read.
#[test]
fn a_script_tracks_the_keys_that_it_reads() {
    for cores in [1, 4] {
        let server = start(&format!("--cores {cores}"));
        let [mut reader, mut writer, mut listener] = [(); 3].map(|()| server.redis());
        let id = listener.ask("CLIENT ID");
        listener.ask("SUBSCRIBE __redis__:invalidate");
        assert_eq!(reader.ask(&format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
        // On the core of the keys, and on the thread.
        for read in ["KEYS[3]", "'{t}read'"] {
            let script = format!("redis.call('set', KEYS[2], 1) return redis.call('exists', {read})");
            assert_eq!(reader.call(&["EVAL", &script, "3", "{t}named", "{t}written", "{t}read"]), "0");
            assert_eq!(writer.ask("SET {t}named 2; SET {t}written 2; SET {t}read 2; DEL {t}read"), "OK; OK; OK; 1");
            assert_eq!(listener.answer(), "message __redis__:invalidate {t}read", "{cores} cores, {read}");
        }
    }
}

/// Symptom: on several cores, a client was not told of a key that its script had read and then written. Cause: the core noted the read
/// behind the write.
#[test]
fn a_write_behind_a_read_in_one_request_invalidates_the_key() {
    for cores in [1, 4] {
        let server = start(&format!("--cores {cores}"));
        let [mut reader, mut writer, mut listener] = [(); 3].map(|()| server.redis());
        let id = listener.ask("CLIENT ID");
        listener.ask("SUBSCRIBE __redis__:invalidate");
        assert_eq!(reader.ask(&format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
        let script = "redis.call('get', '{t}first') redis.call('incr', '{t}first') redis.call('incr', '{t}second') \
                      return redis.call('get', '{t}second')";
        let transaction = "WATCH a b c; MULTI; GET {t}first; INCR {t}first; INCR {t}second; GET {t}second; EXEC";
        for is_script in [true, false] {
            _ = if is_script { reader.call(&["EVAL", script, "0"]) } else { reader.ask(transaction) };
            assert_eq!(listener.answer(), "message __redis__:invalidate {t}first", "{cores} cores, {is_script}");
            assert_eq!(writer.ask("SET {t}first 1; SET {t}second 1"), "OK; OK");
            assert_eq!(listener.answer(), "message __redis__:invalidate {t}second", "{cores} cores, {is_script}");
        }
    }
}

/// Symptom: the answer to `PING` overtook the invalidation of a write that was answered before. Cause: invalidations travel over a thread.
#[test]
#[ignore = "slow"]
fn a_ping_is_answered_behind_the_invalidations_of_earlier_writes() {
    for options in ["--cores 1", "--cores 4", "--cores 4 --io epoll"] {
        let server = start(options);
        let [mut reader, mut writer, mut listener] = [(); 3].map(|()| server.redis());
        let id = listener.ask("CLIENT ID");
        listener.ask("SUBSCRIBE __redis__:invalidate");
        assert_eq!(reader.ask(&format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
        for round in 0..600 {
            let (key, writes) =
                (format!("k{}", round % 8), ["INCR KEY", "MSET other 1 KEY 1", "SET other 1; RENAME other KEY"]);
            reader.ask(&format!("GET {key}; PING"));
            writer.ask(&writes[round % 3].replace("KEY", &key));
            assert_eq!(listener.ask("PING 1"), format!("message __redis__:invalidate {key}"), "{options}: round {round}");
            assert_eq!(listener.answer(), "pong 1");
        }
    }
}

#[test]
fn bit_commands_check_the_options_of_an_absent_key() {
    let server = start("--cores 1");
    let (mut client, no_integer) = (server.redis(), "ERR value is not an integer or out of range");
    assert_eq!(client.ask("BITCOUNT k 0 -1 BIT; BITPOS k 0 5 9; BITPOS k 1 5"), "0; 0; -1");
    assert_eq!(client.ask("BITCOUNT k a b; BITPOS k 1 a"), [no_integer; 2].join("; "));
    assert_eq!(client.ask("BITCOUNT k 0 1 WORD; BITPOS k 1 0 1 WORD"), ["ERR syntax error"; 2].join("; "));
}

#[test]
fn clients_are_killed_by_their_age() {
    let server = start("--cores 2");
    let [mut old, mut operator] = [(); 2].map(|()| server.redis());
    assert_eq!(old.ask("CLIENT KILL MAXAGE 0; CLIENT KILL MAXAGE 1000"), "ERR maxage should be greater than 0; 0");
    std::thread::sleep(Duration::from_millis(2100));
    let mut young = server.redis();
    assert_eq!([young.ask("PING"), operator.ask("CLIENT KILL MAXAGE 2"), young.ask("PING")], ["PONG", "1", "PONG"]);
    assert_eq!(old.answer(), "closed");
}
