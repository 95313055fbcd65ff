//! Stories of ordered keys that hold for a lone node and for a ring alike. Every node has `--database 2=ordered`.
//!
//! Lives here: the stories. Not here: the nodes (`node/ordered`, `cluster/ordered/commands`), random commands (`mix`).

use std::collections::BTreeSet;

use crate::random::Random;
use crate::redis::Redis;
use crate::wait::until;

/// A client in database 2.
pub fn connect(node: &str) -> Redis {
    let mut client = Redis::connect(node);
    assert_eq!(client.ask("SELECT 2"), "OK");
    client
}

/// A client that waits with this command, behind all that were made before.
pub fn waiting(node: &str, command: &str) -> Redis {
    let mut client = Redis::waiting(node, &format!("SELECT 2; {command}"));
    assert_eq!(client.answer(), "OK");
    // Behind its first try, in the queue of its group.
    connect(node).ask(&format!("EXISTS {}", command.split(' ').find(|word| word.contains('{')).unwrap()));
    client
}

#[track_caller]
pub fn is_refused(client: &mut Redis, commands: &str, start: &str) {
    let answers = client.ask(commands);
    let failed = answers.split("; ").find(|answer| !["OK", "QUEUED"].contains(answer));
    assert!(failed.is_some_and(|answer| answer.starts_with(start)), "{commands}: {answers}");
}

pub fn keys_of_one_tag_are_used_together(node: &str) {
    let mut client = connect(node);
    assert_eq!(client.ask("MSET a 1 {a}b 2 c{a} 3; RENAME a {a}d; MGET a {a}b c{a} {a}d"), "OK; OK; nil 2 3 1");
    // Among so many, some share their group with `a`.
    for other in 0..200 {
        is_refused(&mut client, &format!("MSET {{a}}b 0 k{other} 0"), "CROSSSLOT");
    }
    for command in ["RENAME {a}b b", "SUNION a b", "MULTI; SET {a}b 0; SET b 0; EXEC", "BLPOP a b 0", "EVAL return 2 a b"] {
        is_refused(&mut client, command, "CROSSSLOT Keys in request don't hash to the same slot");
    }
    assert_eq!(client.ask("SET b 4; MGET {a}b k0 b; EXISTS {a}b k0 b; DEL b k0 c{a}"), "OK; 2 nil 4; 2; 2");
    assert_eq!(client.ask("RPUSH {a}l d b; SORT {a}l BY {a}* GET {a}* DESC"), "2; 2 1");
    is_refused(&mut client, "SORT {a}l BY *", "CROSSSLOT this pattern");
    assert_eq!(client.ask("SET a 1; RECORD DEL a; EXISTS a {a}b {a}l"), "OK; OK; 0");
}

pub fn a_transaction_fails_if_a_watched_key_was_written(node: &str, other: &str) {
    let (mut client, mut rival) = (connect(node), connect(other));
    let commit = "MULTI; INCR {w}n; EXEC";
    for change in ["SET w 1", "PEXPIRE w 100000", "DEL w", "RPUSH w a", "RPUSH w b", "FLUSHDB"] {
        assert_eq!(client.ask("WATCH w; WATCH {w}n"), "OK; OK");
        rival.ask(change);
        assert_eq!(client.ask(&format!("WATCH w; {commit}")), "OK; OK; QUEUED; nil", "{change}");
    }
    assert_eq!(client.ask(&format!("WATCH w; UNWATCH; SET w 1; {commit}")), "OK; OK; OK; OK; QUEUED; 1");
    assert_eq!(
        client.ask(&format!("WATCH w; MULTI; DISCARD; SET w 2; WATCH w; {commit}")),
        "OK; OK; OK; OK; OK; OK; QUEUED; 2"
    );
    is_refused(&mut client, "WATCH w; WATCH other", "CROSSSLOT");
    is_refused(&mut client, commit, "EXECABORT");
    is_refused(&mut client, "WATCH w; MULTI; SET other 1; EXEC", "CROSSSLOT");
    is_refused(&mut client, "WATCH w; SELECT 0; MULTI; SET w 1; EXEC", "CROSSSLOT");
    is_refused(&mut client, &format!("WATCH w; SELECT 2; {commit}"), "CROSSSLOT");
    is_refused(&mut client, "MULTI; INCR {w}n; DBSIZE; EXEC", "ERR in strict order");
    assert_eq!(client.ask(&format!("SET w 3; {commit}")), "OK; OK; QUEUED; 3");
}

/// The scripts are those of Redisson's lock, cut short.
pub fn a_script_runs_at_any_leader_and_publishes(node: &str, other: &str) {
    let (mut client, mut listener) = (connect(node), Redis::connect(other));
    assert_eq!(listener.ask("SUBSCRIBE freed"), "subscribe freed 1");
    let unlock = "redis.call('hincrby', KEYS[1], 'me', -1) redis.call('del', KEYS[1]) redis.call('publish', 'freed', KEYS[1]) \
        return redis.call('set', KEYS[2], 1)";
    assert!(
        client.call(&["EVAL", unlock, "2", "first", "latch:{first}"]) == "OK" && listener.answer() == "message freed first"
    );
    // Only this node knows the text.
    let sha = client.call(&["EVAL", "return redis.sha1hex(ARGV[1])", "0", unlock]);
    for name in (0..12).map(|number| format!("lock{number}")) {
        assert_eq!(client.ask(&format!("HSET {name} me 1; EVALSHA {sha} 2 {name} latch:{{{name}}}")), "1; OK");
        assert_eq!(listener.answer(), format!("message freed {name}"));
    }
    assert_eq!(client.ask(&format!("MULTI; EVALSHA {sha} 2 s {{s}}; PUBLISH freed t; EXEC")), "OK; QUEUED; QUEUED; OK 0");
    assert_eq!([listener.answer(), listener.answer()], ["message freed s", "message freed t"]);
    is_refused(&mut client, &format!("EVALSHA {} 1 s", "0".repeat(40)), "NOSCRIPT");
    let get = "return redis.call('get', ARGV[1])";
    assert_eq!(client.call(&["EVAL", get, "1", "s", "{s}"]), "1");
    for words in [
        &[get, "1", "s", "t"][..],
        &[get, "0", "{s}"],
        &["redis.call('select', 0) return redis.call('get', KEYS[1])", "1", "s"],
    ] {
        assert!(client.call(&[&["EVAL"], words].concat()).starts_with("CROSSSLOT"), "{words:?}");
    }
    assert!(client.call(&["EVAL", "return redis.call('keys', '*')", "1", "s"]).starts_with("ERR in strict order"));
}

/// Makes a script known to one node only, without a key that would take it to a leader. Returns its SHA.
fn teach(client: &mut Redis, script: &str) -> String {
    client.call(&["EVAL", script, "0"]);
    client.call(&["EVAL", "return redis.sha1hex(ARGV[1])", "0", script])
}

/// Each tag has a script of its own, so each leader but this node's has to ask for texts in the middle of a pipeline.
pub fn a_pipeline_keeps_its_order_where_a_leader_lacks_a_script(node: &str) {
    let mut client = connect(node);
    for key in (0..12).map(|number| format!("turn{number}:{node}")) {
        let sha = teach(&mut client, &format!("return KEYS[1] and redis.call('incr', KEYS[1]) -- {key}"));
        let (plain, scripted) = (format!("INCR {key}"), format!("EVALSHA {sha} 1 {key}"));
        let answers = client.ask(&[&*plain, &plain, &scripted, &plain, &scripted, &scripted, &plain].join("; "));
        assert_eq!(answers, "1; 2; 3; 4; 5; 6; 7");
    }
}

/// Symptom: a transaction with 1,000 of BullMQ's scripts was refused as too long. Cause: each carried its text. Cure: the first does.
pub fn a_transaction_carries_each_script_once(node: &str) {
    let (mut client, calls_count) = (connect(node), 200);
    for key in (0..6).map(|number| format!("flow{number}")) {
        let sha =
            teach(&mut client, &format!("return KEYS[1] and redis.call('incr', KEYS[1]) -- {key} {}", "x".repeat(100_000)));
        let answers = client.ask(&format!("MULTI; {}EXEC", format!("EVALSHA {sha} 1 {key}; ").repeat(calls_count)));
        let counts: Vec<String> = (1..=calls_count).map(|count| count.to_string()).collect();
        assert_eq!(answers.rsplit("; ").next().unwrap(), counts.join(" "));
    }
}

pub fn a_script_that_takes_too_long_leaves_nothing(node: &str) {
    let (mut client, mut listener, mut worker) = (connect(node), Redis::connect(node), waiting(node, "BLPOP {long}jobs 0"));
    listener.ask("SUBSCRIBE said");
    let endless =
        "redis.call('lpop', KEYS[1]) redis.call('incr', 'long') redis.call('publish', 'said', 'no') while true do end";
    let elements = (0..2000).fold("RPUSH {long}list".to_string(), |words, number| format!("{words} element{number}"));
    // The writes in front of it are in no entry yet.
    client.send(&format!("{elements}; INCR long"));
    client.send_words(&["EVAL", endless, "1", "{long}list"]);
    client.send("MULTI; INCR long");
    client.send_words(&["EVAL", endless, "1", "{long}list"]);
    client.send("INCR long; EXEC");
    let answers = [(); 8].map(|()| client.answer());
    assert!(answers[2].contains("has changed nothing") && answers[7].starts_with("EXECABORT"), "{answers:?}");
    assert_eq!(client.ask("INCR long; LPOP {long}list; LLEN {long}list; RPUSH {long}jobs a"), "2; element0; 1999; 1");
    assert_eq!(worker.answer(), "{long}jobs a");
    client.ask("PUBLISH said yes");
    assert_eq!(listener.answer(), "message said yes");
}

pub fn waiters_are_served_in_their_order(node: &str, other: &str) {
    let (mut producer, mut beside) = (connect(other), connect(node));
    let waits = ["BLPOP {q} 0", "BRPOP {q}other {q} {q} 0", "BLMOVE {q} {q}moved LEFT LEFT 0", "BLMPOP 0 1 {q} LEFT COUNT 2"];
    let (mut sorted, mut workers) = (waiting(node, "BZPOPMIN {q} 0"), waits.map(|wait| waiting(node, wait)));
    assert_eq!(producer.ask("SET {q} text; DEL {q}; RPUSH {q} a"), "OK; 1; 1");
    assert_eq!(workers[0].answer(), "{q} a");
    assert_eq!(beside.ask("RPUSH {q} c d e b; BLPOP {q} 0.001"), "4; nil", "a newcomer overtakes nobody");
    assert_eq!([1, 2, 3].map(|at| workers[at].answer()), ["{q} b", "c", "{q} d e"]);
    assert_eq!(producer.ask("ZADD {q} 1 z"), "1");
    assert_eq!(sorted.answer(), "{q} z 1");
    assert_eq!(beside.ask("BLPOP {q} 0.01; BLPOP {q} {q}moved 0; BLPOP {q} -1"), "nil; {q}moved c; ERR timeout is negative");
    for (how, heard) in [("TIMEOUT", "nil"), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        let mut worker = connect(node);
        let unblock = format!("CLIENT UNBLOCK {} {how}", worker.ask("CLIENT ID"));
        worker.send("BLPOP {q} 0");
        until(|| beside.ask(&unblock) == "1");
        assert_eq!((worker.answer(), beside.ask(&unblock)), (heard.into(), "0".into()));
    }
    assert_eq!(producer.ask("RPUSH {q} stays; LPOP {q}"), "1; stays");
}

pub fn readers_of_streams_are_woken(node: &str, other: &str) {
    let mut writer = connect(other);
    assert_eq!(writer.ask("XADD {x} 1 f old; XGROUP CREATE {x} g $"), "1-0; OK");
    let group = |name| format!("XREADGROUP GROUP g {name} COUNT 1 BLOCK 0 STREAMS {{x}} >");
    let waits = [
        "XREAD BLOCK 0 STREAMS {x}none {x} $ $".into(),
        "XREAD BLOCK 0 STREAMS {x} 2".into(),
        group("a"),
        group("b"),
        group("c"),
    ];
    let [mut near, mut far, mut first, mut second, mut third] = waits.map(|wait| waiting(node, &wait));
    assert!(writer.ask("XINFO GROUPS {x}").starts_with("name g consumers 3 pending 0"));
    assert_eq!(writer.ask("XADD {x} 2 f two"), "2-0");
    assert_eq!([near.answer(), first.answer()], ["{x} 2-0 f two"; 2]);
    assert_eq!(writer.ask("XADD {x} 3 f three"), "3-0");
    assert_eq!([far.answer(), second.answer()], ["{x} 3-0 f three"; 2]);
    assert_eq!(near.ask("XREAD BLOCK 5 STREAMS {x} $; DEL {x}"), "nil; 1");
    assert!(third.answer().starts_with("NOGROUP"));
}

/// Clients leave before, while and after they are served.
pub fn an_element_is_sent_or_stays(node: &str, other: &str) {
    let (mut producer, mut random) = (connect(other), Random(1));
    let list = ("RPUSH # a b c", "LRANGE # 0 -1", "a b c");
    let set = ("ZADD # 1 a 2 b", "ZRANGE # 0 -1 WITHSCORES", "a 1 b 2");
    let cases = [
        ("BLPOP # 0", list, "# a", "b c"),
        ("BLMPOP 0 1 # RIGHT COUNT 2", list, "# c b", "a"),
        ("BZPOPMIN # 0", set, "# a 1", "b 2"),
    ];
    for round in 0..60 {
        let (wait, (push, show, all), sent, rest) = cases[round % cases.len()];
        let (named, mut worker) = (|text: &str| text.replace('#', &format!("race{round}")), connect(node));
        worker.send(&named(wait));
        producer.send(&named(push));
        std::thread::sleep(std::time::Duration::from_micros(1 << random.below(13)));
        let heard = worker.leave();
        assert!(producer.answer().parse::<u8>().is_ok() && (heard == "closed" || heard == named(sent)), "{wait}: {heard}");
        until(|| producer.ask(&named(show)) == if heard == "closed" { all } else { rest });
    }
}

/// A third of the crowd leaves, and the others get an element each.
pub fn a_crowd_waits(node: &str, other: &str, count: usize) {
    let wait = |_| {
        let mut client = Redis::connect(node);
        client.send("SELECT 2; BLPOP crowd 0");
        client
    };
    let (mut workers, mut watcher): (Vec<Redis>, _) = ((0..count).map(wait).collect(), Redis::connect(node));
    for count in [count, count / 3 * 2] {
        workers.truncate(count);
        until(|| watcher.ask("INFO clients").contains(&format!("blocked_clients:{count}\r")));
    }
    let jobs: BTreeSet<String> = (0..workers.len()).map(|job| job.to_string()).collect();
    connect(other).ask(&jobs.iter().fold("RPUSH crowd".to_string(), |words, job| words + " " + job));
    let got: BTreeSet<String> =
        workers.iter_mut().map(|worker| [worker.answer(), worker.answer()][1].replace("crowd ", "")).collect();
    assert_eq!((got, connect(other).ask("LLEN crowd")), (jobs, "0".into()));
}

/// All names that a `SCAN` gives from a cursor on.
pub fn scan(client: &mut Redis, mut cursor: String, options: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    loop {
        let answer = client.ask(&format!("SCAN {cursor} {options}"));
        let mut words = answer.split_whitespace().map(String::from);
        cursor = words.next().filter(|cursor| cursor.parse::<u64>().is_ok_and(|cursor| cursor < 1 << 53)).expect(&answer);
        names.extend(words);
        if cursor == "0" {
            return names;
        }
    }
}

/// Database 3 is ordered too.
pub fn walks_see_all_groups(node: &str, other: &str) {
    let (mut client, mut writer) = (connect(node), connect(other));
    assert_eq!(client.ask("FLUSHDB; DBSIZE; RANDOMKEY; KEYS *; SCAN 0"), "OK; 0; nil; ; 0 ");
    let tagged: BTreeSet<String> = (0..2500).map(|number| format!("{{t}}{number}")).collect();
    let spread: BTreeSet<String> = (0..200).map(|number| format!("k{number}")).collect();
    writer.ask(&tagged.iter().fold("MSET".to_string(), |words, name| format!("{words} {name} v")));
    writer.ask(&spread.iter().map(|name| format!("SADD {name} m")).collect::<Vec<_>>().join("; "));
    assert_eq!(writer.ask("SET ends v PX 1; SELECT 3; SET {t}beside v; DBSIZE"), "OK; OK; OK; 1");
    until(|| client.ask("DBSIZE") == "2700");
    assert_eq!(client.ask("KEYS *").split(' ').map(String::from).collect::<BTreeSet<_>>(), &tagged | &spread);
    assert_eq!(scan(&mut client, "0".into(), "COUNT 100"), &tagged | &spread);
    assert_eq!(scan(&mut client, "0".into(), "COUNT 1000 TYPE SET"), spread);
    assert_eq!(scan(&mut client, "0".into(), "COUNT 1000 MATCH {t}*"), tagged);
    let drawn: BTreeSet<String> = (0..10).map(|_| client.ask("RANDOMKEY")).collect();
    assert!(drawn.len() > 1 && drawn.is_subset(&(&tagged | &spread)), "{drawn:?}");
    assert_eq!(client.ask("FLUSHDB ASYNC; DBSIZE; EXISTS {t}1 k1; SET k1 new; KEYS *"), "OK; 0; 0; OK; k1");
    assert_eq!(writer.ask("KEYS *"), "{t}beside");
}
