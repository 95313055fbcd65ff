//! `--conflicts keep` on running nodes, with Redis, HTTP and Rust clients.
//!
//! Lives here: the commands, and losers beside other features. Not here: rights (`users::conflicts`), the law `loser-kept` and the
//! bounds (`tests/simulation/features/losers.rs`).

use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use pbcache::{Error, Node, Resolution, SiblingValue, Ttl};
use serde_json::{Value, json};
use support::node;
use support::process::RunToEnd;
use support::wait::until;

use super::cable::Cable;
use super::ring::{CabledRing, siblings, versions};
use crate::admin::asking::{ask, get};

/// The same commands for several keys, so that each node is the first owner of some. `#` stands for the number.
fn for_each_key(commands: &str) -> String {
    (0..KEYS_COUNT).map(|number| commands.replace('#', &number.to_string())).collect::<Vec<_>>().join("; ")
}

fn words(count: usize, bytes: usize) -> String {
    (0..count).map(|number| format!("{number:0bytes$}")).collect::<Vec<_>>().join(" ")
}

#[test]
#[ignore = "slow"]
fn every_type_is_shown_and_resolved_from_any_node() {
    let ring = CabledRing::start("");
    let earlier = "SET s# a PXAT 4000000000123; HSET h# a 1; RPUSH l# a b; SADD t# a; ZADD z# 1.5 a; XADD x# 1-1 a 1; \
        HSETEX e# PXAT 4000000000000 FIELDS 1 a 1; SET gone# a; SET back# a; DEL back#; SET own# a";
    let later = "SET s# b; HSET h# b 2; RPUSH l# c; SET t# b; ZADD z# 2 b; XADD x# 2-2 b 2; HSET e# b 2; SET gone# b; DEL gone#; SET back# b";
    ring.split(&for_each_key(earlier), &for_each_key(later));
    ring.await_losers(9 * KEYS_COUNT);
    for number in 0..KEYS_COUNT {
        let (mut reader, mut writer) = (ring.redis(number as usize % 2), ring.redis(number as usize / 2 % 2));
        for (name, shown, choice, read, result) in [
            ("s", ["string nil b", "string 4000000000123 a"], "PICK LOSER", "PEXPIRETIME KEY", "4000000000123"),
            ("h", ["hash nil b 2", "hash nil a 1"], "HASH a 1 b 2", "HMGET KEY a b", "1 2"),
            ("l", ["list nil c", "list nil a b"], "LIST a b c", "LRANGE KEY 0 -1", "a b c"),
            (
                "t",
                ["string nil b", "set nil a"],
                "PXAT 4000000000001 SET a b",
                "SCARD KEY; PEXPIRETIME KEY",
                "2; 4000000000001",
            ),
            ("z", ["zset nil b 2", "zset nil a 1.5"], "ZSET 1.5 a 2 b", "ZRANGE KEY 0 -1", "a b"),
            ("x", ["stream nil 2-2 b 2", "stream nil 1-1 a 1"], "PICK LOSER", "XRANGE KEY - +", "1-1 a 1"),
            ("e", ["hash nil b 2", "hash nil a 1"], "PICK LOSER", "HPEXPIRETIME KEY FIELDS 1 a; TTL KEY", "4000000000000; -1"),
            ("gone", ["none nil nil", "string nil a"], "STRING c", "GET KEY", "c"),
            ("back", ["string nil b", "none nil nil"], "PICK LOSER", "EXISTS KEY", "0"),
        ] {
            let key = format!("{name}{number}");
            assert_eq!(siblings(&mut reader, &key), shown, "{key}");
            let seen = versions(&mut reader, &key);
            let resolve = format!("CONFLICT RESOLVE {key} {seen} {}", choice.replace("LOSER", seen.split_once('-').unwrap().1));
            assert_eq!(writer.ask(&format!("{resolve}; {resolve}")), "1; 0", "{key}");
            assert_eq!(reader.ask(&format!("CONFLICT GET {key}; {}", read.replace("KEY", &key))), format!("nil; {result}"));
        }
    }
    assert_eq!(ring.redis(1).ask("CONFLICT LIST; CONFLICT GET own0"), "; nil");
    assert_eq!([ring.sum("conflicts_kept"), ring.sum("conflicts_not_kept")], [9 * KEYS_COUNT, 0]);
    until(|| ring.sum("conflicts_unresolved") == 0);
}

/// Symptom: one restart during a split dropped all losers, and counted none. Cause: the notes of the split were only in memory.
#[test]
fn losers_outlive_a_restart_during_the_split() {
    for restarted in [&[0][..], &[1], &[0, 1]] {
        let mut ring = CabledRing::start("");
        ring.split_with_restarts(&for_each_key("SET k# a"), &for_each_key("SET k# b"), restarted);
        ring.await_losers(KEYS_COUNT);
        let mut client = ring.redis(0);
        assert_eq!(client.ask("CONFLICT LIST"), for_each_key("k#").replace("; ", " "), "{restarted:?}");
        for key in for_each_key("k#").split("; ") {
            assert_eq!(siblings(&mut client, key), ["string nil b", "string nil a"], "{key} after {restarted:?}");
        }
    }
}

/// Symptom: nodes with an empty flash file kept 437 of 1,000 losers of 8 KiB. Cause: losers did not spill, and had a bound in memory.
#[test]
#[ignore = "slow"]
fn losers_beyond_their_bound_in_memory_go_to_flash() {
    let mut ring = CabledRing::start("-m 16 --flash 128m --database 0=keep");
    let value = |key: u64, side: &str| format!("{side}{key:05}").repeat(1400);
    let sets = |side| (0..600).map(|key| format!("SET k{key} {}", value(key, side))).collect::<Vec<_>>().join("; ");
    ring.split(&sets("a"), &sets("b"));
    ring.await_losers(600);
    let mut client = ring.redis(0);
    (0..2500).for_each(|key| assert_eq!(client.call(&["SET", &format!("other{key}"), &value(key, "c")]), "OK"));
    ring.restart();
    let mut client = ring.redis(1);
    for key in 0..600 {
        assert!(siblings(&mut client, &format!("k{key}")) == ["b", "a"].map(|side| format!("string nil {}", value(key, side))));
    }
}

#[test]
fn a_resolution_that_is_stale_or_wrong_changes_nothing() {
    let ring = CabledRing::start("");
    ring.split("SET k a; SET gone a", "SET k b; SET gone b; DEL gone");
    ring.await_losers(2);
    let mut client = ring.redis(0);
    for (key, write) in [("k", "SET k b"), ("k", "EXPIRE k 1000; PERSIST k"), ("gone", "SET gone c; DEL gone")] {
        let seen = versions(&mut client, key);
        ring.redis(1).ask(write);
        assert_eq!(client.ask(&format!("CONFLICT RESOLVE {key} {seen} STRING merged")), "0", "{write}");
    }
    let seen = versions(&mut client, "k");
    for choice in ["PICK 1", "PICK", "STRING", "STRING a b", "HASH a", "ZSET x a", "PXAT 0 DEL", "PERSIST", "DEL k", "MERGE"] {
        let answer = client.ask(&format!("CONFLICT RESOLVE k {seen} {choice}"));
        assert!(answer.starts_with("ERR "), "{choice}: {answer}");
    }
    for command in ["CONFLICT GET k", "CONFLICT LIST", &format!("CONFLICT RESOLVE k {seen} DEL")] {
        assert!(client.ask(&format!("MULTI; {command}; EXEC")).contains("EXECABORT"), "{command}");
        let script = format!("return redis.call('{}')", command.replace(' ', "','"));
        assert!(client.call(&["EVAL", &script, "1", "k"]).starts_with("ERR "), "{command}");
    }
    assert_eq!(versions(&mut client, "k"), seen);
    // Of clients that have seen the same versions, one resolves them.
    let mut clients: Vec<_> = (0..8).map(|number| ring.redis(number % 2)).collect();
    clients
        .iter_mut()
        .enumerate()
        .for_each(|(number, client)| client.send(&format!("CONFLICT RESOLVE k {seen} STRING {number}")));
    let winners: Vec<_> = (0..8).filter(|&number| clients[number].answer() == "1").map(|number| number.to_string()).collect();
    assert_eq!(winners, [client.ask("GET k")]);
}

#[test]
#[ignore = "slow"]
fn losers_are_no_keys_and_last_through_full_memory_a_restart_and_a_join_until_a_flush() {
    let mut ring = CabledRing::start("--database 3=pinned --database 4=keep --database 5=together");
    let commands = |value: &str| {
        let in_database =
            |number| format!("SELECT {number}; {}", for_each_key(&format!("SET k#}} {value}; SET {{R#}}:k {value}")));
        [0, 3, 4, 5, 9].map(in_database).join("; ")
    };
    ring.split(&commands("a"), &commands("b"));
    ring.await_losers(8 * KEYS_COUNT);
    let names = |form: &str| for_each_key(form).replace("; ", " ");
    let listed = format!("{} {}", names("k#}"), names("{R#}:k"));
    let expect = |ring: &CabledRing, node: usize, databases: &[u8]| {
        let mut client = ring.redis(node);
        for database in [0, 3, 4, 5, 9] {
            let expected = if databases.contains(&database) { listed.as_str() } else { "" };
            assert_eq!(client.ask(&format!("SELECT {database}; CONFLICT LIST")), format!("OK; {expected}"), "{database}");
            for key in expected.split_whitespace() {
                assert_eq!(siblings(&mut client, key)[1..], ["string nil a"], "{key} in {database}");
            }
        }
    };
    expect(&ring, 0, &[0, 3, 4, 5]);
    let mut client = ring.redis(1);
    assert_eq!(client.ask("KEYS *; DBSIZE; GET k0}; CONFLICT LIST {R1"), format!("{listed}; {}; b; {{R1}}:k", 2 * KEYS_COUNT));
    assert!(!client.ask("INFO keyspace").contains("db126"));
    let export = |options: &[&str]| {
        let mut command = Command::new(node::program());
        command.arg("export").arg(ring.nodes[0].site.root.join("dump.rdb")).args(options);
        let output = command.args(["--node", &format!("127.0.0.1:{}", ring.port(0))]).run_to_end();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert!(export(&["--for", "pbcache"]).contains("has losers of a conflict, which the file would lack"));
    assert!(export(&["--for", "pbcache", "--skip"]).contains("lost: the losers of conflicts of "));
    let said = export(&["--replace"]);
    assert!(said.contains(&format!("{} keys read", 10 * KEYS_COUNT + 16)), "{said}");

    ring.restart();
    expect(&ring, 1, &[0, 3, 4, 5]);
    ring.join(node::program());
    expect(&ring, 2, &[0, 3, 4, 5]);
    let mut client = ring.redis(2);
    assert_eq!(client.ask("SELECT 3; FLUSHDB; SELECT 9"), "OK; OK; OK");
    (0..200).for_each(|number| _ = client.ask(&format!("SETRANGE filler{number} 900000 x")));
    assert!(!client.ask("INFO stats").contains("evicted_keys:0\r"));
    expect(&ring, 0, &[0, 4, 5]);
    assert_eq!(client.ask("FLUSHALL"), "OK");
    expect(&ring, 1, &[]);
}

#[test]
#[ignore = "slow"]
fn a_large_loser_is_kept_on_both_nodes_and_one_beyond_an_item_is_counted() {
    let mut ring = CabledRing::start("");
    let (large, huge) = (words(2000, 100), words(600, 1000));
    let earlier = format!("RPUSH large# {large}; RPUSH huge# {huge}; RPUSH huge# {huge}; SET small# a");
    ring.split(
        &for_each_key(&earlier),
        &for_each_key(&format!("SET large# b; SET huge# b; RPUSH small# {huge}; RPUSH small# {huge}")),
    );
    ring.await_losers(3 * KEYS_COUNT);
    assert_eq!([ring.sum("conflicts_kept"), ring.sum("conflicts_not_kept")], [2 * KEYS_COUNT, KEYS_COUNT]);
    until(|| ring.sum("conflicts_unresolved") == 4 * KEYS_COUNT);
    let mut client = ring.redis(0);
    for number in 0..KEYS_COUNT {
        let key = format!("small{number}");
        assert!(siblings(&mut client, &key) == [format!("list nil {huge} {huge}"), "string nil a".into()]);
        let seen = versions(&mut client, &key);
        let resolve = format!("CONFLICT RESOLVE {key} {seen} PICK {}; LLEN {key}", seen.split_once('-').unwrap().0);
        assert_eq!(client.ask(&resolve), "1; 1200");
    }
    ring.kill(0);
    let mut client = ring.redis(1);
    for number in 0..KEYS_COUNT {
        until(|| siblings(&mut client, &format!("large{number}")) == ["string nil b".into(), format!("list nil {large}")]);
        assert_eq!(client.ask(&format!("CONFLICT GET huge{number}; CONFLICT GET small{number}")), "nil; nil");
    }
}

#[test]
#[ignore = "slow"]
fn http_clients_list_read_and_resolve() {
    let ring = CabledRing::start("--database 3=pinned --database 3=prefix=eu:");
    ring.split(
        &for_each_key("HSET cart/# a 1; SELECT 3; SET eu:# a; SELECT 0"),
        &for_each_key("ZADD cart/# 2 b; SELECT 3; SET eu:# b; SELECT 0"),
    );
    ring.await_losers(2 * KEYS_COUNT);
    let (port, mut client) = (ring.port(0), ring.redis(1));
    let read = |path: &str| serde_json::from_str::<Value>(&get(port, path).body).unwrap();
    assert_eq!(read("/_/conflicts"), json!(["cart/0", "cart/1", "cart/2", "cart/3", "cart/4", "cart/5"]));
    assert_eq!([read("/_/conflicts/cart/1"), read("/_/conflicts/eu:2")], [json!(["cart/1"]), json!(["eu:2"])]);
    let bodies = [
        (json!({"type": "hash", "value": {"a": 1, "base64:Yg==": {"base64": "Mg=="}}}), "HMGET KEY a b", "1 2"),
        (json!({"type": "zset", "value": [["a", 1], ["b", 2.5]]}), "ZSCORE KEY b", "2.5"),
        (
            json!({"type": "list", "value": ["b", "a"], "expires_ms": 4_000_000_000_000u64}),
            "LPOP KEY; EXPIRETIME KEY",
            "b; 4000000000",
        ),
        (json!({"type": "string", "value": "c"}), "GET KEY", "c"),
        (json!({"type": "none"}), "EXISTS KEY", "0"),
        (Value::Null, "HGETALL KEY", "a 1"),
    ];
    for (number, (body, command, result)) in bodies.into_iter().enumerate() {
        let path = format!("/_/conflict/cart%2F{number}");
        let conflict = read(&path);
        assert_eq!([&conflict["winner"]["value"], &conflict["losers"][0]["value"]], [&json!([["b", 2]]), &json!({"a": "1"})]);
        let post = |path: &str, conflict: &Value, body: &str| {
            ask(port, "POST", &format!("{path}/{}", conflict["versions"].as_str().unwrap()), "", body).status
        };
        for wrong in ["", "[]", "{}", r#"{"type":"hash","value":[]}"#, r#"{"type":"none","expires":1}"#, r#"{"version":"1"}"#] {
            assert_eq!(post(&path, &conflict, wrong), 400, "{wrong}");
        }
        let body = if body.is_null() { &conflict["losers"][0] } else { &body }.to_string();
        assert_eq!([post(&path, &conflict, &body), post(&path, &conflict, &body)], [204, 409]);
        assert_eq!(
            (get(port, &path).body.as_str(), client.ask(&command.replace("KEY", &format!("cart/{number}")))),
            ("", result.into())
        );

        let path = format!("/_/conflict/eu:{number}");
        let conflict = read(&path);
        assert_eq!(post(&path, &conflict, &json!({"version": conflict["losers"][0]["version"]}).to_string()), 204);
        assert_eq!(get(port, &format!("/eu:{number}")).body, "a");
    }
    assert_eq!(ask(port, "DELETE", "/_/conflict/k", "", "").status, 405);
}

#[test]
fn programs_list_read_and_resolve() {
    let cables = [(); 2].map(|()| Cable::new().unwrap());
    let nodes = cables.each_ref().map(|own| {
        let builder = Node::builder().cores(2).listen("127.0.0.1:0").redundancy(2).option("conflicts", "keep");
        let builder =
            builder.option("database", "3=pinned").option("database", "3=prefix=eu:").option("advertise", own.address);
        let node = cables.iter().fold(builder, |builder, cable| builder.option("ringnode", cable.address)).start().unwrap();
        own.plug(node.address().unwrap());
        node
    });
    nodes.iter().for_each(|node| node.ready().wait().unwrap());
    let [first, second] = nodes.each_ref().map(Node::client);
    cables.iter().for_each(Cable::pull);
    until(|| first.set("eu:1", "a", Ttl::FOREVER).wait().is_ok() && first.call(["ZADD", "z", "1.5", "a"]).wait().is_ok());
    until(|| second.set("eu:1", "b", Ttl::FOREVER).wait().is_ok() && second.call(["SADD", "z", "b"]).wait().is_ok());
    cables.iter().zip(&nodes).for_each(|(cable, node)| cable.plug(node.address().unwrap()));
    until(|| first.conflicts("eu:").wait() == Ok(vec!["eu:1".into()]) && second.conflicts("").wait() == Ok(vec!["z".into()]));

    let conflict = first.conflict("eu:1").wait().unwrap().unwrap();
    assert_eq!(
        [&conflict.winner.value, &conflict.losers[0].value],
        [&SiblingValue::String("b".into()), &SiblingValue::String("a".into())]
    );
    assert_eq!(second.resolve(&conflict, Resolution::Pick(conflict.losers[0].version)).wait(), Ok(()));
    assert_eq!(second.resolve(&conflict, Resolution::Pick(conflict.winner.version)).wait(), Err(Error::Changed));
    assert_eq!((first.get("eu:1").wait().unwrap().unwrap().value, first.conflict("eu:1").wait()), ("a".into(), Ok(None)));

    let conflict = second.conflict("z").wait().unwrap().unwrap();
    let value = SiblingValue::SortedSet([("a".into(), 1.5)].into());
    assert_eq!([&conflict.winner.value, &conflict.losers[0].value], [&SiblingValue::Set(["b".into()].into()), &value]);
    let expires = Some(UNIX_EPOCH + Duration::from_secs(4_000_000_000));
    assert_eq!(first.resolve(&conflict, Resolution::Merge { value, expires }).wait(), Ok(()));
    assert_eq!(second.call(["ZSCORE", "z", "a"]).wait().unwrap().as_str(), Some("1.5"));
    assert_eq!(second.call(["EXPIRETIME", "z"]).wait().unwrap().as_integer(), Some(4_000_000_000));
}

/// `PBCACHE_PREVIOUS` must name the program of 0.9.0.
#[test]
#[ignore = "needs PBCACHE_PREVIOUS"]
fn a_node_of_an_older_release_shows_no_loser_as_a_key() {
    let previous = std::env::var("PBCACHE_PREVIOUS").expect("PBCACHE_PREVIOUS names the program of the previous release");
    let mut ring = CabledRing::of_programs([node::program(), &previous], "", None);
    let commands = |value| (0..24).map(|number| format!("SET k{number}}} {value}")).collect::<Vec<_>>().join("; ");
    ring.split(&commands("a"), &commands("b"));
    until(|| ring.sum("conflicts_kept") > 0 && ring.sum("conflicts_kept") == ring.sum("conflicts_found"));
    let listed = ring.redis(0).ask("CONFLICT LIST");
    let (resolved, others) = listed.split_once(' ').unwrap();
    let mut client = ring.redis(0);
    let seen = versions(&mut client, resolved);
    assert_eq!(client.ask(&format!("CONFLICT RESOLVE {resolved} {seen} STRING b")), "1");
    ring.join(&previous);
    for node in 0..3 {
        let mut client = ring.redis(node);
        assert_eq!((client.ask("DBSIZE"), client.ask("KEYS *").split(' ').count()), ("24".into(), 24));
        (0..24).for_each(|number| assert_eq!(client.ask(&format!("GET k{number}}}")), "b"));
    }
    ring.upgrade();
    until(|| ring.redis(1).ask("CONFLICT LIST") == others);
    others.split(' ').for_each(|key| assert_eq!(siblings(&mut ring.redis(2), key), ["string nil b", "string nil a"]));
}

const KEYS_COUNT: u64 = 6;
