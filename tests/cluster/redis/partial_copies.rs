//! Commands on long collections of several nodes that need only a part of them, or none.
//!
//! Lives here: their replies beside those of a standalone node. Not here: moves (`moves`).

use support::node::Node;
use support::redis::Redis;
use support::ring::Ring;

fn fill(client: &mut Redis) {
    let member = |number: usize| format!("member:{number:020}");
    // Each of these is longer than `--max_item_size`, so a whole copy would be refused.
    for chunk in Vec::from_iter(0..50_000).chunks(1000) {
        let list = |prefix: &dyn Fn(usize) -> String| {
            chunk.iter().map(|&number| prefix(number) + &member(number)).collect::<Vec<_>>().join(" ")
        };
        let (plain, scored) = (list(&|_| String::new()), list(&|number| format!("{} ", number as f64 / 7.0)));
        let commands = ["set", "old", "gone"].map(|key| format!("SADD {key} {plain}")).join("; ");
        assert!(
            client.ask(&format!("{commands}; ZADD zset {scored}; RPUSH list {plain}")).starts_with("1000; 1000; 1000; 1000; ")
        );
    }
    let medium: Vec<String> = (49_000..51_000).map(member).collect();
    let (first, second) = (member(7), member(49_999));
    client.ask(&format!(
        "SADD few {first} {second} other; ZADD scored 1 {first} inf other; SADD medium {}; SET text t",
        medium.join(" ")
    ));
}

/// Symptom: SINTER with a set of two copied the other set, and was refused above `--max_item_size`. Cause: a command on several keys ran
/// on whole copies. Cure: it asks for the members that matter, and a transaction's lists of keys are divided.
#[test]
#[ignore = "slow"]
fn long_collections_stay_where_they_are() {
    let (ring, alone) = (Ring::start(3, &["--cores", "2", "--redundancy", "2"]), Node::start(&["--cores", "1"]));
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let mut clients = [Redis::connect(&ring.id(0)), Redis::connect(&alone.address().to_string())];
    clients.iter_mut().for_each(fill);
    let unordered = [
        "SINTER few set",
        "SINTER set medium",
        "SINTER set absent",
        "SDIFF few set",
        "SDIFF medium few set",
        "SDIFF absent set",
    ];
    for command in unordered {
        let [got, wanted] = clients
            .each_mut()
            .map(|client| std::collections::BTreeSet::from_iter(client.ask(command).split(' ').map(String::from)));
        assert_eq!(got, wanted, "{command}");
    }
    let ordered = [
        "SINTERCARD 3 set medium few; SINTERCARD 2 set medium LIMIT 5; ZINTERCARD 2 zset medium",
        "SINTER few zset; SINTER few list; SINTER text set; ZINTER 2 list scored; SINTERCARD 2 set few LIMIT x",
        "ZINTER 3 zset scored set WEIGHTS 3 2 1 WITHSCORES; ZDIFF 2 scored zset WITHSCORES; ZINTER 2 few zset AGGREGATE MAX WITHSCORES",
        "SINTERSTORE old set medium; SCARD old; SINTERSTORE gone set absent; EXISTS gone; SUNIONSTORE list few medium; TYPE list",
        "ZINTERSTORE scored 2 zset scored; ZRANGE scored 0 -1 WITHSCORES; ZDIFFSTORE out 2 few zset; ZRANGE out 0 -1 WITHSCORES",
        "ZRANGESTORE out zset 5 14; ZRANGE out 0 -1 WITHSCORES; ZRANGESTORE out zset -3 -1 REV; ZRANGE out 0 -1 WITHSCORES",
        "ZRANGESTORE out zset (1 9 BYSCORE LIMIT 2 3; ZRANGE out 0 -1 WITHSCORES; ZRANGESTORE out zset 9 3; EXISTS out",
        "ZRANGESTORE out set 0 1; ZRANGESTORE out zset 0 1 LIMIT 0 1; ZRANGESTORE out zset 0 1 NONSENSE",
        "MULTI; EXISTS set zset set absent; MGET set text absent; TOUCH set zset; MSET set 1 text 2; UNLINK zset set absent; GET text; EXEC",
        "WATCH text; MULTI; MSET a 1 b 2; RENAME a c; MGET a b c; DEL b c; EXEC; WATCH text; SET text 3; MULTI; DEL text few; EXEC",
    ];
    for commands in ordered {
        let [got, wanted] = clients.each_mut().map(|client| client.ask(commands));
        assert_eq!(got, wanted, "{commands}");
    }
}
