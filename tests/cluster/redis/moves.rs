//! Commands on several keys in a ring of real nodes, and writes whose other owner is full.

use support::random::Random;
use support::ring::{Client, Ring};

use super::collections::ask;

/// The words of the answer to a command that is written as one line.
fn say(client: &mut Client, command: &str) -> Vec<String> {
    ask(client, &command.split(' ').collect::<Vec<_>>())
}

/// The lines of the answers to commands that are written as `MULTI; GET a; EXEC`.
fn lines(client: &mut Client, commands: &str) -> Vec<String> {
    for command in commands.split("; ").chain(["ECHO over"]) {
        let words: Vec<String> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        client.send(format!("*{}\r\n{}", words.len(), words.concat()).as_bytes());
    }
    let mut lines: Vec<String> = std::iter::repeat_with(|| client.read_line()).take_while(|line| line != "over").collect();
    lines.pop();
    lines
}

/// Keys whose first owner is this node.
fn keys_of(ring: &Ring, node: usize, stem: &str) -> impl Iterator<Item = String> {
    let (mut client, id) = (ring.connect(node), ring.id(node));
    let keys = (0..).map(move |number| format!("{stem}{number}"));
    keys.filter(move |key| client.stat(&format!("where {key}"), "owner_0").starts_with(&id))
}

/// Two keys of two nodes, and two keys with one tag.
fn pairs(ring: &Ring, stem: &str) -> [[String; 2]; 2] {
    [[0, 1].map(|node| keys_of(ring, node, stem).next().unwrap()), [0, 1].map(|number| format!("{{{stem}}}{number}"))]
}

fn at_three_nodes(ring: &Ring, work: impl Fn(&mut Client) + Sync) {
    std::thread::scope(|scope| {
        for mut client in (0..3).map(|node| ring.connect(node)) {
            let work = &work;
            scope.spawn(move || work(&mut client));
        }
    });
}

/// Symptom: clients at different nodes lost or doubled elements, and left transactions half done. Cause: the keys were written one after the
/// other, and nothing was held. Cure: their coordinators hold them, or execute all at once.
#[test]
#[ignore = "slow"]
fn moves_and_transactions_from_all_nodes_are_whole() {
    for copies in ["1", "2"] {
        let ring = Ring::start(3, &["--cores", "2", "--redundancy", copies]);
        let mut client = ring.connect(2);
        for ([source, target], [a, b]) in pairs(&ring, "list").into_iter().zip(pairs(&ring, "count")) {
            let elements: Vec<String> = (0..60).map(|number| number.to_string()).collect();
            say(&mut client, &format!("RPUSH {source} {}", elements.join(" ")));
            at_three_nodes(&ring, |client| {
                for _ in 0..10 {
                    say(client, &format!("RPOPLPUSH {source} {target}"));
                    say(client, &format!("BLMOVE {source} {target} RIGHT LEFT 0"));
                    let told = lines(client, &format!("MULTI; INCR {b}; INCR {a}; EXEC"));
                    assert!(told.len() == 6 && told[4] == told[5], "{told:?}");
                }
            });
            assert_eq!(say(&mut client, &format!("LRANGE {target} 0 -1")), elements);
            assert_eq!(say(&mut client, &format!("MGET {a} {b}")), ["30", "30"]);
        }
    }
}

#[test]
fn a_watched_key_lets_one_of_the_racing_transactions_through() {
    let ring = Ring::start(3, &["--cores", "1", "--redundancy", "2"]);
    for [count, log] in pairs(&ring, "watched") {
        at_three_nodes(&ring, |client| {
            loop {
                say(client, &format!("WATCH {count}"));
                let next = say(client, &format!("GET {count}"))[0].parse().unwrap_or(0) + 1;
                if next > 20 {
                    break;
                }
                lines(client, &format!("MULTI; RPUSH {log} {next}; SET {count} {next}; EXEC"));
            }
        });
        let expected: Vec<String> = (1..=20).map(|number| number.to_string()).collect();
        assert_eq!(say(&mut ring.connect(2), &format!("LRANGE {log} 0 -1")), expected);
    }
}

/// Symptom: CLUSTERDOWN for a queue above `--max_item_size`. Cause: the whole list travelled for each element. Cure: commands travel instead.
#[test]
fn a_queue_longer_than_an_item_moves_and_has_its_copy() {
    for dead in [0, 1] {
        let ring = Ring::start(2, &["--cores", "1", "--redundancy", "2"]);
        let (mut client, pairs) = (ring.connect(dead), pairs(&ring, "long"));
        let element = |number: usize| format!("{number:020000}");
        for [source, target] in &pairs {
            (0..60).for_each(|number| _ = say(&mut client, &format!("RPUSH {source} {}", element(number))));
            assert!(say(&mut client, &format!("LMOVE {source} {target} LEFT RIGHT")) == [element(0)]);
            assert!(say(&mut client, &format!("BLPOP nothing {source} 0"))[1] == element(1));
            let told = lines(&mut client, &format!("WATCH {source}; MULTI; LTRIM {source} 1 -1; RPUSH {target} x; EXEC"));
            assert_eq!(told[4..], ["*2", "+OK", ":2"]);
        }
        let [[source, target], [tagged, tagged_target]] = &pairs;
        assert!(lines(&mut client, &format!("RENAME {source} {target}"))[0].ends_with("give the keys a common {tag}"));
        assert_eq!(say(&mut client, &format!("RENAME {tagged} {{long}}new")), ["OK"]);
        (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
        ring.kill(dead);
        let mut client = ring.connect(1 - dead);
        let lengths = [source, target, tagged, tagged_target, "{long}new"].map(|key| say(&mut client, &format!("LLEN {key}")));
        assert_eq!(lengths.concat(), ["57", "2", "0", "2", "57"]);
    }
}

/// A ring takes these commands apart; a lone node runs them as they are.
#[test]
#[ignore = "slow"]
fn a_ring_answers_commands_on_several_keys_as_a_lone_node_does() {
    const COMMANDS: &str = "RPUSH @ 1 x 1,RPUSH @ y,SADD @ 1 2,ZADD @ 1.5 m 2 n,SET @ 7,DEL @ @,DEL @,INCR @,PING,LMOVE @ @ LEFT RIGHT,\
        LMOVE @ @ right up,RPOPLPUSH @ @,BLMOVE @ @ RIGHT RIGHT 0.001,BRPOPLPUSH @ @ -1,SMOVE @ @ 1,SMOVE @ @ 3,BLPOP @ @ @ 0.001,\
        LMPOP 2 @ @ RIGHT COUNT 2,LMPOP 3 @ @ LEFT,ZMPOP 2 @ @ MIN,BZPOPMAX @ @ 0.001,RENAME @ @,RENAMENX @ @,COPY @ @,SUNIONSTORE @ @ @,\
        ZUNION 2 @ @ WITHSCORES,MSETNX @ 1 @ 2,LRANGE @ 0 -1,SMEMBERS @,HGETALL @";
    let (commands, keys): (Vec<&str>, _) = (COMMANDS.split(',').collect(), ["a", "b", "c", "{t}a", "{t}b", "{t}c"]);
    let (lone, ring) = (Ring::found(&["--cores", "1"]), Ring::start(3, &["--cores", "1", "--redundancy", "2"]));
    let (mut clients, mut random) = ([lone.connect(0), ring.connect(0)], Random(1));
    for number in 0..800 {
        if number == 400 {
            clients.iter_mut().for_each(|client| _ = lines(client, "HELLO 3"));
        }
        let mut command = || random.pick(&commands);
        let mut text = match number % 16 {
            0 | 4 => format!("MULTI; {}; {}; {}; EXEC", command(), command(), command()),
            8 => format!("WATCH @; SET @ 1; MULTI; {}; EXEC", command()),
            12 => "MOVE @ 1; COPY @ @ DB 1; SELECT 1; DEL @ @ @; SELECT 0".into(),
            _ => command().into(),
        };
        while text.contains('@') {
            text = text.replacen('@', random.pick(&keys), 1);
        }
        let [expected, told] = clients.each_mut().map(|client| lines(client, &text));
        assert_eq!(told, expected, "step {number}: {text}");
    }
}

/// Symptom: values that were STORED were gone with their first owner. Cause: a full owner counted as one that is away and takes its hint later.
/// Cure: its refusal reaches the client.
#[test]
#[ignore = "slow"]
fn a_write_that_the_other_owner_has_no_room_for_is_not_acknowledged() {
    let mut ring = Ring::found(&["--cores", "1", "--redundancy", "2", "--memory_size", "64", "--disable_evictions"]);
    ring.options_of_all(&["--cores", "1", "--memory_size", "8", "--disable_evictions"]);
    ring.join(0, &[]);
    assert_eq!(ring.operate(1, &["wait", "settled", "60"]).1, 0);
    let (mut client, mut redis, value) = (ring.connect(0), ring.connect(0), "v".repeat(12_000));
    let mut keys = keys_of(&ring, 0, "key");
    let (queue, mut stored) = (keys.next().unwrap(), Vec::new());
    say(&mut redis, &format!("RPUSH {queue} job {}", &value[..3000]));
    for key in keys.by_ref().take(800) {
        match client.line(&format!("set {key} 0 0 {}\r\n{value}\r\n", value.len())).as_str() {
            "STORED" => stored.push(key),
            refusal => assert_eq!(refusal, "SERVER_ERROR out of memory storing object"),
        }
    }
    assert!((100..800).contains(&stored.len()), "{} are stored", stored.len());
    let told = lines(&mut redis, &format!("APPEND {} {value}", keys.next().unwrap()));
    assert!(told[0].starts_with("-OOM another owner"), "{told:?}");
    assert_eq!(say(&mut redis, &format!("LPOP {queue}")), ["job"]);
    ring.kill(0);
    let mut client = ring.connect(1);
    assert_eq!(stored.iter().filter(|key| client.get(key).is_none()).count(), 0);
}
