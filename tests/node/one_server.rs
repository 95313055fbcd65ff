//! Several cores answer Redis clients as one server would: pipelines, commands on several keys, messages, time, backups and crashes.
//!
//! Lives here: the stories. Not here: random histories and their judge (`histories`), the order within one key (`direct`, `crossing`).

use std::io::Write;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, SystemTime};

use crate::folder::{ALWAYS, Site, array};
use crate::queues::stories::{Redis, until};
use crate::server::Server;
use crate::snapshots::tool;

mod histories;

fn start(options: &str) -> Server {
    Server::start(&options.split(' ').collect::<Vec<_>>())
}

fn connect(server: &Server) -> Redis {
    Redis::connect(&server.address().to_string())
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
    for options in ["--cores 1", "--cores 4", "--cores 2 --io streams"] {
        let server = start(options);
        let mut other = connect(&server);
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
fn a_command_beyond_what_is_staged_goes_in_parts() {
    for options in ["--cores 1 -m 32", "--cores 4 -m 32"] {
        let server = start(options);
        let mut client = connect(&server);
        assert_eq!(client.ask(&format!("{}; EXISTS{}", mset(100_000, "v"), keys(100_000))), "OK; 100000");
        assert_eq!(client.ask(&format!("MGET{}; DEL{0}", keys(100_000))), format!("{}; 100000", ["v"; 100_000].join(" ")));
    }
}

#[test]
fn a_pipeline_waits_for_a_script_on_its_keys_and_holds_up_no_other() {
    let server = start("--cores 4");
    let [mut scripting, mut waiting, mut other] = [(); 3].map(|()| connect(&server));
    let script =
        "redis.call('set', 'k' .. 0, 's') while redis.call('pubsub', 'numpat') == 0 do end return redis.call('get', 'k' .. 7)";
    scripting.send_words(&["EVAL", script, "0"]);
    // The script has its first key once a read of it is not answered.
    let is_lent = || {
        let mut reader = server.connect();
        reader.stream.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        reader.send("GET k0\r\n");
        reader.stream.peek(&mut [0]).is_err()
    };
    until(is_lent);
    waiting.send(&mset(8, "w"));
    assert_eq!(other.ask("MSET a 1 b 2 c 3 d 4; MGET a b c d k7; PSUBSCRIBE go"), "OK; 1 2 3 4 nil; psubscribe go 1");
    assert_eq!([scripting.answer(), waiting.answer()], ["nil", "OK"]);
    assert_eq!(waiting.ask("MGET k0 k7"), "w w");
}

#[test]
fn a_blocked_client_goes_ahead_of_the_pipeline_behind_a_push() {
    let server = start("--cores 4 --crossing hop");
    let mut producer = connect(&server);
    for queue in 0..8 {
        let mut worker = Redis::waiting(&server.address().to_string(), &format!("BLPOP q{queue} 0"));
        assert_eq!(producer.ask(&format!("{}; RPUSH q{queue} job; LPOP q{queue}; GET k0", mset(8, "v"))), "OK; 1; nil; v");
        assert_eq!(worker.answer(), format!("q{queue} job"));
    }
}

/// Symptom: messages of scripts came in another order than the scripts ran in, or not before a later `UNSUBSCRIBE`. Cause: they went by way
/// of each client's core, and nothing waited for them. Cure: they leave while the keys are held, and `UNSUBSCRIBE` queues behind them.
#[test]
fn messages_come_in_the_order_of_their_scripts_and_before_a_later_unsubscribe() {
    let server = start("--cores 4");
    let (mut subscriber, mut clients) = (connect(&server), [(); 8].map(|()| connect(&server)));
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
        let [mut client, mut first, mut second] = [(); 3].map(|()| connect(&server));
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
fn time_stands_still_in_a_script() {
    let server = start("--cores 4");
    let mut client = connect(&server);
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
fn a_backup_is_of_one_moment() {
    for options in ["--cores 4 --durability everysec", ALWAYS] {
        let (site, is_done) = (Site::new(), AtomicBool::new(false));
        let run = site.start(options);
        let elements: String = (0..40).map(|number| format!(" {number}")).collect();
        (0..8).for_each(|queue| assert_eq!(connect(&run.server).ask(&format!("RPUSH q{queue}{elements}")), "40"));
        let moves: Vec<_> = (0..8).map(|queue| format!("LMOVE q{queue} q{} LEFT RIGHT", (queue + 1) % 8)).collect();
        let repeat = |commands: &dyn Fn(usize) -> String| {
            let mut client = connect(&run.server);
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
            let mut client = connect(&restored.server);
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
        check(&mut connect(&run.server), round);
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
fn an_mset_on_one_core_is_whole_after_a_crash() {
    let requests = ["a", "b"].map(|value| array(&mset(2000, &value.repeat(200)))).concat();
    kill_during("--cores 1 --durability always", &requests, |client, _| {
        assert_eq!(client.ask("GET k1999"), client.ask("GET k0"));
    });
}

/// Symptom: a crash during `RENAME` lost a list that was acknowledged long before. Cause: the delete was durable in one core's log before
/// the new key was in the other's. Cure: the delete waits for that.
#[test]
fn a_crash_during_a_rename_between_cores_does_not_lose_the_key() {
    let requests: String = (0..8).map(|number| array(&format!("RENAME k{number} k{}", (number + 1) % 8))).collect();
    for options in [ALWAYS, "--durability everysec"] {
        kill_during(options, &requests, |client, round| {
            assert!(round == 0 || client.ask(&format!("EXISTS{}", keys(8))) != "0");
            client.ask(&format!("DEL{}; RPUSH k0{}; WAITAOF 1 0 0", keys(8), " element".repeat(2000)));
        });
    }
}
