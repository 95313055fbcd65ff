//! The small commands of Redis 8 and Valkey 9, and `MOVE` inside `MULTI`, on one core, on four and in a ring.
//!
//! Lives here: random commands against those servers, and the meetings with other features. Not here: single replies
//! (`data/transcripts/resp`), keys of an upstream (`support::mock_upstream::unknown`).

use std::process::Command;

use support::node::{self, Node};
use support::ports::free_port;
use support::process::RunToEnd;
use support::redis::Redis;
use support::redis_server::{Folder, RedisServer, Release};
use support::wait::until;

use super::logging_node;

fn ring() -> [Node; 2] {
    let ports = [free_port(), free_port()];
    let options: Vec<String> = ports.iter().flat_map(|port| ["--ringnode".into(), format!("127.0.0.1:{port}")]).collect();
    let options: Vec<&str> = options.iter().map(String::as_str).chain(["--cores", "1", "--redundancy", "2"]).collect();
    let nodes = ports.map(|port| Node::spawn(node::command(port, &options), port));
    for node in &nodes {
        until(|| node.redis().ask("MSET a 1 b 1 c 1 d 1 e 1 f 1; DEL a b c d e f") == "OK; 6");
    }
    nodes
}

/// Symptom: a hash or set of up to 128 short members lost its order above 4 KiB. Cause: it was spread over pages by hash.
/// Cure: it stays in one page.
#[test]
#[ignore = "needs Redis 8"]
fn few_short_fields_and_members_keep_their_order_as_in_redis() {
    let Some(redis) = RedisServer::start(Release::Redis8, &[]) else { return };
    let (folder, [first, second]) = (Folder::new(), ring());
    let logging = logging_node(&folder, "4");
    let text = |number: usize| format!("{:x<60}", number * 37 % 128);
    let read = |mut client: Redis| client.ask("HGETALL hash; HSCAN hash 0 COUNT 5; SMEMBERS set; HKEYS copy");
    for mut client in [redis.connect(), logging.redis(), first.redis()] {
        for number in 0..128 {
            client.ask(&format!("HSET hash {0} {0}; SADD set {0}", text(number)));
        }
        client.ask(&format!("HDEL hash {0}; SREM set {0}; HSET hash {1} new {0} again; SADD set {0}", text(3), text(9)));
        let dump = client.value(&[b"DUMP", b"hash"]);
        assert_eq!(client.value(&[b"RESTORE", b"copy", b"0", dump.bytes()]).bytes(), b"OK");
    }
    let expected = read(redis.connect());
    assert_eq!(read(logging.redis()), expected);
    drop((logging, first));
    assert_eq!(read(logging_node(&folder, "1").redis()), expected);
    until(|| read(second.redis()) == expected);
}

fn compare(server: &Node, options: &[&str]) {
    let Some(program) = Release::Redis8.program() else { return };
    let mut differ = Command::new("python3");
    differ.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/differ.py"), "--program"]).arg(program);
    differ.args(["--ours", &server.address().to_string(), "--only", "newer", "--runs", "1", "--length", "800"]);
    let output = differ.args(options).run_to_end();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}

#[test]
#[ignore = "needs Redis 8"]
fn one_core_answers_as_redis_8_does() {
    compare(&Node::start(&["--cores", "1"]), &["--seed", "1", "--protocol", "3", "--events"]);
}

#[test]
#[ignore = "needs Redis 8"]
fn four_cores_answer_as_redis_8_does() {
    compare(&Node::start(&["--cores", "4"]), &["--seed", "2", "--database", "3"]);
}

#[test]
#[ignore = "needs Redis 8"]
fn a_ring_answers_as_redis_8_does() {
    compare(&ring()[0], &["--seed", "3"]);
}

#[test]
#[ignore = "needs Redis 8"]
fn keys_and_rights_are_those_of_the_original() {
    let node = Node::start(&["--cores", "2"]);
    let of_redis =
        "SET a 1 IFEQ 1|SET a 1 IFDNE 1 GET|DELEX a|DELEX a IFEQ 1|DIGEST a|INCREX a|MSETEX 2 a b c d NX|MSETEX 1 a c";
    for (release, requests) in [(Release::Redis8, of_redis), (Release::Valkey9, "DELIFEQ a 1|MSETEX 2 a b c d")] {
        let Some(original) = RedisServer::start(release, &[]) else { return };
        let mut clients = [node.redis(), original.connect()];
        for request in requests.split('|') {
            let [ours, theirs] = clients.each_mut().map(|client| client.ask(&format!("COMMAND GETKEYSANDFLAGS {request}")));
            assert_eq!(ours, theirs, "{request}");
            for rules in ["+@all %R~*", "+@all %W~*", "+@all ~a", "+@all ~a ~c", "~* +@read", "~* +@fast", "~* +@string"] {
                let ask = format!("ACL SETUSER ann reset {rules}; ACL DRYRUN ann {request}");
                let [ours, theirs] = clients.each_mut().map(|client| client.ask(&ask) == "OK; OK");
                assert_eq!(ours, theirs, "{request} with {rules}");
            }
        }
    }
}

/// Hashes and streams have tests of their own.
#[test]
#[ignore = "needs Redis 8"]
fn every_command_of_the_originals_is_known_or_refused_with_a_reason() {
    let node = Node::start(&["--cores", "1"]);
    let mut client = node.redis();
    let ours = client.ask("COMMAND LIST");
    for release in [Release::Redis8, Release::Valkey9] {
        let Some(original) = RedisServer::start(release, &[]) else { return };
        let mut original = original.connect();
        let elsewhere = original.ask("ACL CAT hash") + " " + &original.ask("ACL CAT stream");
        let is_covered = |name: &&str| ours.split(' ').chain(elsewhere.split(' ')).any(|known| known == *name);
        for name in original.ask("COMMAND LIST").split(' ').filter(|name| !is_covered(name)) {
            let answer = client.ask(&name.replace('|', " "));
            assert!(answer.starts_with("ERR unknown command: pbcache has no "), "{name}: {answer}");
        }
    }
}

/// Two clients set the same keys, and move one of them between databases. Each then reads one state, never a mixture.
fn race(one: &Node, other: &Node) {
    assert_eq!(one.redis().ask("SET moved 1"), "OK");
    std::thread::scope(|scope| {
        for (index, server) in [one, other].into_iter().enumerate() {
            scope.spawn(move || {
                let mut client = server.redis();
                for round in 0..40 {
                    let pairs: Vec<String> = ('a'..='h').map(|key| format!("{key} {index}-{round}")).collect();
                    assert_eq!(client.ask(&format!("MSETEX 8 {} EX 1000", pairs.join(" "))), "1");
                    let answers = client.ask("MULTI; MGET a b c d e f g h; EXEC");
                    let values: Vec<&str> = answers.rsplit("; ").next().unwrap().split(' ').collect();
                    assert_eq!(values, [values[0]; 8]);
                    let answers = client.ask("MULTI; MOVE moved 1; SELECT 1; INCR moved; MOVE moved 0; SELECT 0; EXEC");
                    assert!(answers.contains("; 1 OK ") && answers.ends_with(" 1 OK"), "{answers}");
                }
            });
        }
    });
    assert_eq!(other.redis().ask("GET moved; SELECT 1; EXISTS moved"), "81; OK; 0");
}

#[test]
fn msetex_and_a_queued_move_are_atomic_across_cores() {
    let node = Node::start(&["--cores", "4"]);
    race(&node, &node);
}

#[test]
#[ignore = "slow"]
fn msetex_and_a_queued_move_are_atomic_across_nodes() {
    let [one, other] = ring();
    race(&one, &other);
}

#[test]
fn msetex_sets_nothing_if_one_item_is_too_long() {
    for cores in ["1", "4"] {
        let node = Node::start(&["--cores", cores]);
        let mut client = node.redis();
        // The value alone passes the parser.
        let (key, value) = ("k".repeat(2000), "v".repeat((1 << 20) - 1000));
        let answer = client.call(&["MSETEX", "3", "a", "1", "b", "1", &key, &value]);
        assert!(answer.starts_with("ERR string exceeds"), "{answer}");
        assert_eq!(client.ask("DBSIZE"), "0");
    }
}

#[test]
fn scripts_and_ordered_keys_have_the_commands() {
    let node = Node::start(&["--cores", "4", "--database", "2=ordered"]);
    let script = "return {redis.call('msetex', 2, ARGV[1], 1, ARGV[2], 2, 'NX'), redis.call('delifeq', ARGV[2], 2)}";
    assert_eq!(node.redis().call(&["EVAL", script, "0", "a", "b"]), "1 1");
    let mut client = node.redis();
    until(|| client.ask("SELECT 2; SET {t}a 1") == "OK; OK");
    let commands = "MSETEX 2 {t}a 5 {t}b 6 EX 1000; SET {t}a 7 IFEQ 5; INCREX {t}b UBOUND 6; DELEX {t}a IFNE 5; MGET {t}a {t}b";
    assert_eq!(client.ask(commands), "1; OK; 6 0; 1; nil 6");
    assert!(client.ask("MSETEX 2 a 1 b 2").starts_with("CROSSSLOT"));
    assert!(client.ask("MULTI; MOVE {t}b 0; EXEC").contains("ERR in strict order"));
    let answers = client.ask("SELECT 0; MULTI; MOVE a 2; COPY a c DB 2; EXEC");
    assert_eq!(answers.matches("not possible with ordered keys").count(), 2, "{answers}");
    assert_eq!(client.ask("GET a; SELECT 2; EXISTS a; EXISTS c; GET {t}b"), "1; OK; 0; 0; 6");
}

/// The list is a structure, whose changes are logged one by one.
#[test]
fn a_queued_move_serves_waiters_and_survives_a_kill() {
    let folder = Folder::new();
    let options = ["--cores", "4", "--node_id", "one", "--durability", "always", "--data_dir", folder.path().to_str().unwrap()];
    let node = Node::start(&options);
    let (mut client, mut waiter) = (node.redis(), node.redis());
    assert_eq!(client.ask(&format!("RPUSH jobs first{}", " element".repeat(2000))), "2001");
    assert_eq!(waiter.ask("SELECT 1"), "OK");
    waiter.send("BLPOP jobs 0");
    until(|| client.ask("INFO clients").contains("blocked_clients:1"));
    let answers =
        client.ask("MULTI; RPUSH jobs a; MOVE jobs 1; RPUSH jobs new; SELECT 1; RPUSH jobs b; COPY jobs copy DB 2; EXEC");
    assert!(answers.ends_with("; 2002 1 1 OK 2003 1"), "{answers}");
    assert_eq!(waiter.answer(), "jobs first");
    node.signal(libc::SIGKILL);
    drop(node);
    let node = Node::start(&options);
    let read = "LRANGE jobs 0 -1; SELECT 1; LLEN jobs; LRANGE jobs -2 -1; SELECT 2; LLEN copy";
    assert_eq!(node.redis().ask(read), "new; OK; 2002; a b; OK; 2003");
}

#[test]
fn a_queued_move_obeys_and_breaks_watches_and_refuses_a_script() {
    let node = Node::start(&["--cores", "4"]);
    let (mut client, mut watcher) = (node.redis(), node.redis());
    assert_eq!(watcher.ask("SELECT 1; WATCH a"), "OK; OK");
    assert_eq!(client.ask("WATCH a; SET a 1; MULTI; MOVE a 1; EXEC"), "OK; OK; OK; QUEUED; nil");
    let answers = client.ask("MULTI; DEL a; MOVE b 1; EVAL return(1) 0; EXEC");
    assert!(answers.contains("EXECABORT"), "{answers}");
    assert_eq!(client.ask("MULTI; MOVE a 1; DBSIZE; EXEC"), "OK; QUEUED; QUEUED; 1 0");
    assert_eq!(watcher.ask("MULTI; GET a; EXEC"), "OK; QUEUED; nil");
}
