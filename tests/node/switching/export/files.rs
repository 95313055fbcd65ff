//! `pbcache export`: Redis and Valkey load the file and have the node's data, or there is no file.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use support::node::{Node, program};
use support::redis_data::{self, Data};
use support::redis_server::{Folder, RedisServer, Release};
use support::wait::until;

use super::{Run, client, fill, fill_large, node, ring, write};
use crate::switching::logging_node;

fn export(node: &Node, folder: &Folder, options: &str) -> Run {
    Run::of(&format!("export {}/dump.rdb --node {} {options}", folder.path().display(), node.address()))
}

fn names(folder: &Folder) -> Vec<String> {
    std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

fn head(folder: &Folder) -> String {
    String::from_utf8_lossy(&std::fs::read(folder.path().join("dump.rdb")).unwrap()[..9]).into()
}

fn many_sets(prefix: &str, round: usize) -> String {
    (0..500).map(|index| format!("SET {prefix}{round}:{index} x")).collect::<Vec<_>>().join("; ")
}

/// Starts a server from the exported file, with all of its checks.
fn load(release: Release, folder: Folder) -> Option<RedisServer> {
    RedisServer::start_in(release, folder, &["--sanitize-dump-payload", "yes"])
}

#[track_caller]
fn assert_loads(release: Release, folder: Folder, expected: &Data) {
    if let Some(server) = load(release, folder) {
        redis_data::assert_equal(expected, &redis_data::read(&mut server.connect()));
    }
}

/// The law of the way back. The release that is the source is also the judge of the file.
#[test]
#[ignore = "needs redis-server"]
fn import_and_export_give_each_server_its_data_back() {
    let databases = "--max_item_size 4m --database 2=ordered --database 3=pinned --database 4=together";
    let layouts = [(1, "--cores 1"), (1, "--cores 4"), (3, "--redis_cluster even --redundancy 2")];
    for (release, (count, options)) in Release::ALL.into_iter().zip(layouts) {
        let Some(source) = RedisServer::start(release, &[]) else { continue };
        fill(&mut source.connect());
        fill_large(&mut source.connect());
        write(&mut source.connect(), "SAVE");
        let (nodes, folder) = (ring(count, &format!("{databases} {options}")), Folder::new());
        Run::of(&format!("import {}/dump.rdb --node {}", source.folder.path().display(), nodes[0].address())).expect(0, &[]);
        let expected = redis_data::read(&mut source.connect());
        // A large stream is imported by commands, which leaves its consumers with two times.
        let options = if release == Release::Redis7 { "--for redis-7.0" } else { "" };
        export(&nodes[count - 1], &folder, options).expect(0, &[&format!("{} keys", expected.len())]);
        if release == Release::Redis7 {
            let check = Run::of_command(Command::new("redis-check-rdb").arg(folder.path().join("dump.rdb")));
            check.expect(0, &["Checksum OK", &format!("{} keys read", expected.len())]);
        }
        assert_loads(release, folder, &expected);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_node_that_has_loaded_its_log_exports_all_of_it() {
    let (log, folder) = (Folder::new(), Folder::new());
    let expected = {
        let node = logging_node(&log, "1");
        fill(&mut client(&node));
        fill_large(&mut client(&node));
        redis_data::read(&mut client(&node))
    };
    export(&logging_node(&log, "2"), &folder, "").expect(0, &[&format!("{} keys", expected.len())]);
    assert_loads(Release::Redis8, folder, &expected);
}

#[test]
#[ignore = "needs redis-server"]
fn the_version_is_the_oldest_that_holds_the_data() {
    let (node, folder) = (node(""), Folder::new());
    let mut client = client(&node);
    export(&node, &folder, "").expect(0, &["0 keys"]);
    for (commands, expected, loaders) in [
        ("HSET h f v", "REDIS0009", "Redis 5.0 or later"),
        ("XGROUP CREATE s g $ MKSTREAM", "REDIS0010", "Redis 7.0 or later"),
        ("XGROUP CREATECONSUMER s g ann", "REDIS0011", "--for redis-7.0"),
    ] {
        write(&mut client, commands);
        export(&node, &folder, "--replace").expect(0, &[loaders]);
        assert_eq!(head(&folder), expected);
    }
    export(&node, &folder, "--replace --for redis-7.0").expect(0, &["Redis 7.0 or later"]);
    assert_loads(Release::Redis7, folder, &redis_data::read(&mut client));
}

#[test]
#[ignore = "needs Redis 6.2"]
fn streams_load_into_redis_6_with_their_groups() {
    let (node, folder) = (node("--max_item_size 4m"), Folder::new());
    let mut client = client(&node);
    fill(&mut client);
    fill_large(&mut client);
    // The length behind this value has a byte more than in Redis 8.8.
    write(&mut client, &format!("XADD stream 9-1 f {}; HSETEX aging EX 5000 FIELDS 1 f v", "x".repeat(16_378)));
    write(&mut client, "CLIENT PAUSE 600000 WRITE");
    export(&node, &folder, "--for redis-6.2").expect(1, &["expiring fields", "--skip"]);
    export(&node, &folder, "--for redis-6.2 --skip").expect(0, &["1 skipped", "Redis 5.0 or later"]);
    assert_eq!(head(&folder), "REDIS0009");
    let Some(redis) = load(Release::Redis6, folder) else { return };
    let mut reader = redis.connect();
    write(&mut client, "CLIENT UNPAUSE");
    for key in ["stream", "big-stream", "empty"] {
        let reads = format!("XRANGE {key} - +; XPENDING {key} g; XREADGROUP GROUP g ann STREAMS {key} 0");
        let commands = format!("{reads}; XREADGROUP GROUP g new STREAMS {key} >; XLEN {key}");
        assert!(client.ask(&commands) == reader.ask(&commands), "{key}");
    }
    assert!(reader.ask("XADD big-stream 1500-0 f v").contains("equal or smaller"));
}

/// Symptom: Redis 7.0 took a file of `--for redis-7.0` for damaged. Cause: a short stream kept the newer form of its DUMP.
#[test]
#[ignore = "needs redis-server"]
fn stream_values_at_the_bounds_of_each_length_load_into_redis_7() {
    let (node, folder) = (node("--max_item_size 4m"), Folder::new());
    let mut client = client(&node);
    for length in [63, 125, 4095, 16_378, 2_097_146].into_iter().flat_map(|bound| bound - 1..=bound + 1) {
        write(&mut client, &format!("XADD {length} 1-1 f {} g v", "x".repeat(length)));
    }
    export(&node, &folder, "").expect(0, &["needs Redis 8.8 or Valkey 9.1"]);
    export(&node, &folder, "--replace --for redis-7.0").expect(0, &["15 written"]);
    assert_loads(Release::Redis7, folder, &redis_data::read(&mut client));
}

#[test]
#[ignore = "needs Redis 8"]
fn expiring_fields_are_written_for_the_named_family() {
    let node = node("");
    let mut client = client(&node);
    let fields: Vec<String> = (0..1500).map(|index| format!("{index} {}", "x".repeat(1000))).collect();
    fields.chunks(100).for_each(|fields| write(&mut client, &format!("HSET big {}", fields.join(" "))));
    write(&mut client, "HSET small 7 a 8 b 1400 c; PEXPIREAT small 4102444800999; SET plain 1");
    for key in ["small", "big"] {
        write(&mut client, &format!("HPEXPIREAT {key} 4102444800500 FIELDS 1 7; HPEXPIREAT {key} 4102444800001 FIELDS 1 1400"));
    }
    let expected = redis_data::read(&mut client);
    for (release, server, version) in [(Release::Redis8, "redis", "REDIS0012"), (Release::Valkey9, "valkey", "VALKEY080")] {
        let folder = Folder::new();
        export(&node, &folder, "").expect(1, &["--for redis", "--for valkey"]);
        assert_eq!(names(&folder), [""; 0]);
        export(&node, &folder, &format!("--for {server}")).expect(0, &["3 keys"]);
        assert_eq!(head(&folder), version);
        assert_loads(release, folder, &expected);
    }
    let folder = Folder::new();
    export(&node, &folder, "--for redis-7.0").expect(1, &["expiring fields", "--skip"]);
    export(&node, &folder, "--for redis-7.0 --skip").expect(0, &["1 written", "skipped: 2 keys"]);
    assert_eq!(head(&folder), "REDIS0009");
}

#[test]
#[ignore = "needs redis-server"]
fn client_flags_are_lost_only_with_consent() {
    let (node, folder) = (node("--database 2=ordered --ordered_prefix lock: --database 3=pinned,prefix=eu:"), Folder::new());
    for key in ["plain", "lock:a", "eu:a"] {
        node.connect().ask(format!("set {key} 5 0 1\r\nx\r\nset {key}0 0 0 1\r\nx\r\n"), "STORED\r\nSTORED\r\n");
    }
    // These only share their names with items that have flags.
    write(&mut client(&node), "SET eu:a y; SELECT 5; SET plain y");
    export(&node, &folder, "").expect(1, &["client flags", "--skip"]);
    assert_eq!(names(&folder), [""; 0]);
    export(&node, &folder, "--skip").expect(0, &["8 keys", "client flags of 3 keys"]);
    assert_loads(Release::Redis7, folder, &redis_data::read(&mut client(&node)));
}

#[test]
fn a_file_is_replaced_only_on_request_and_only_by_a_whole_one() {
    let (node, folder) = (node(""), Folder::new());
    let path = folder.path().join("dump.rdb");
    write(&mut client(&node), "SETRANGE long 900000 x");
    std::fs::write(&path, "precious").unwrap();
    export(&node, &folder, "").expect(1, &["exists already", "--replace"]);
    let line = format!("trap '' XFSZ; ulimit -f 100; exec \"$0\" export dump.rdb --replace --node {}", node.address());
    let mut limited = Command::new("bash");
    Run::of_command(limited.args(["-c", &line, program()]).current_dir(folder.path())).expect(1, &["make room"]);
    assert_eq!((std::fs::read_to_string(&path).unwrap(), names(&folder)), ("precious".into(), vec!["dump.rdb".into()]));
    Run::of(&format!("export {} --replace --node {}", folder.path().display(), node.address())).expect(1, &["no regular file"]);
    export(&node, &folder, "--replace").expect(0, &["1 key "]);
    assert_eq!(names(&folder), ["dump.rdb"]);
}

/// Passes the three connections of an export on to a node, and runs `event` before the first request with `word`.
fn proxy(node: SocketAddr, word: &'static str, event: impl FnOnce() + Send + 'static) -> SocketAddr {
    let (listener, event) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(Mutex::new(Some(event))));
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut client in listener.incoming().take(3).map(Result::unwrap) {
            let (mut server, event, mut buffer) = (TcpStream::connect(node).unwrap(), event.clone(), vec![0; 1 << 16]);
            [&client, &server].into_iter().for_each(|socket| socket.set_nodelay(true).unwrap());
            let (mut replies, mut answers) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut replies, &mut answers));
            std::thread::spawn(move || {
                while let Ok(count @ 1..) = client.read(&mut buffer) {
                    let is_due = String::from_utf8_lossy(&buffer[..count]).contains(word);
                    event.lock().unwrap().take_if(|_| is_due).into_iter().for_each(|event| event());
                    server.write_all(&buffer[..count]).unwrap();
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

/// SCAN passes over a node that is away, and its stand-in answers that its keys are absent.
#[test]
#[ignore = "slow"]
fn a_ring_that_loses_a_node_gives_no_file() {
    for word in ["SCAN", "USAGE"] {
        let (mut nodes, folder) = (ring(2, ""), Folder::new());
        client(&nodes[0]).ask(&many_sets("key", 0));
        let (lost, mut observer) = (nodes.pop(), nodes[0].connect());
        let address = proxy(nodes[0].address(), word, move || {
            drop(lost);
            until(|| observer.stat("peers", "links_lost") != "0");
        });
        Run::of(&format!("export {}/dump.rdb --node {address}", folder.path().display())).expect(1, &["ring wait settled"]);
        if word == "SCAN" {
            export(&nodes[0], &folder, "").expect(1, &["is not settled"]);
        }
        assert_eq!(names(&folder), [""; 0]);
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn streams_keep_the_state_of_redis_8_where_the_server_has_it() {
    let node = node("");
    let mut client = client(&node);
    for (key, size) in [("small", 1), ("big", 300_000)] {
        write(&mut client, &format!("XADD {key} 1-1 f {}; XADD {key} 2-1 f v; XGROUP CREATE {key} g 0", "x".repeat(size)));
        write(&mut client, &format!("XREADGROUP GROUP g ann STREAMS {key} >; XCFGSET {key} IDMP-DURATION 5000"));
    }
    for (commands, loaders) in [
        ("PING", "Redis 8.6"),
        ("XNACK small g FAIL IDS 1 1-1; XNACK big g FAIL IDS 1 2-1; XADD small IDMP p 1 * f v", "Redis 8.8"),
    ] {
        let folder = Folder::new();
        write(&mut client, commands);
        export(&node, &folder, "").expect(0, &[loaders]);
        let Some(redis) = load(Release::Redis8, folder) else { return };
        redis_data::assert_equal(&redis_data::read(&mut client), &redis_data::read(&mut redis.connect()));
        assert!(redis.connect().ask("XINFO STREAM big").contains("idmp-duration 5000"));
    }
    let folder = Folder::new();
    export(&node, &folder, "--for valkey").expect(1, &["XNACK", "--skip"]);
    export(&node, &folder, "--for valkey --skip").expect(0, &["2 written", "in 2 streams"]);
    let Some(valkey) = load(Release::Valkey9, folder) else { return };
    assert_eq!(valkey.connect().ask("XAUTOCLAIM big g bob 1000000000 0 JUSTID"), "0-0 2-1 ");
}

/// Symptom: a long stream forgot its producers, so a repeated message became a second entry. Cause: such streams were read and built
/// by commands that lack these ids. Cure: DUMP reads them, and XIDMPRECORD builds them.
#[test]
#[ignore = "needs Redis 8"]
fn a_long_stream_keeps_its_producers_through_import_ring_copy_and_export() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let (mut writer, folder) = (source.connect(), Folder::new());
    (1..=4).for_each(|id| write(&mut writer, &format!("XADD s {id}-1 f {}", "x".repeat(200_000))));
    write(&mut writer, "XCFGSET s IDMP-DURATION 5000; XGROUP CREATE s g 0; XREADGROUP GROUP g ann COUNT 1 STREAMS s >");
    let messages = "XADD s IDMP q 1 * f v; XADD s IDMP p 1 * f v; XADD s IDMPAUTO q * f w; XADD s IDMP p 2 * f v";
    let ids = writer.ask(messages);
    write(&mut writer, &format!("XDEL s {}; SAVE", ids.split("; ").nth(1).unwrap()));
    let (old, new) = (ring(2, "--cores 2"), node(""));
    Run::of(&format!("import {}/dump.rdb --node {}", source.folder.path().display(), old[0].address())).expect(0, &[]);
    Run::of(&format!("ring copy {} --node {}", old[1].address(), new.address())).expect(0, &["1 item copied"]);
    export(&new, &folder, "").expect(0, &["Redis 8.6"]);
    let Some(back) = load(Release::Redis8, folder) else { return };
    for mut reader in [client(&old[0]), client(&new), back.connect()] {
        assert_eq!(reader.ask(messages), ids);
        redis_data::assert_equal(&redis_data::read(&mut writer), &redis_data::read(&mut reader));
    }
}

#[test]
#[ignore = "slow"]
fn a_stream_that_is_too_long_for_dump_loses_its_producers_only_with_consent() {
    let node = node("--memory_size 400");
    let mut client = client(&node);
    (0..34).for_each(|message| write(&mut client, &format!("XADD s IDMP p {message} * f {}", "x".repeat(1_000_000))));
    export(&node, &Folder::new(), "").expect(1, &["\"s\"", "idempotent producers", "--skip"]);
}

/// Redis does not start from a file with a key twice, or with pending entries that no consumer has.
#[test]
#[ignore = "needs Redis 8"]
fn a_file_that_is_written_under_load_has_each_lasting_key_once() {
    let (node, folder) = (node("--cores 2 --max_item_size 4m"), Folder::new());
    let mut writer = client(&node);
    fill_large(&mut writer);
    (0..10).for_each(|round| _ = writer.ask(&many_sets("old", round)));
    std::thread::scope(|scope| {
        let run = scope.spawn(|| export(&node, &folder, ""));
        for round in (0..200).take_while(|_| !run.is_finished()) {
            writer.ask(&many_sets("new", round));
            writer.ask(&format!(
                "XAUTOCLAIM big-stream g c{round} 0 0 COUNT 50 JUSTID; XGROUP DELCONSUMER big-stream g c{}",
                round / 2
            ));
            writer.ask(&format!("HDEL big-hash {round}; XADD big-stream * f v; XREADGROUP GROUP late c STREAMS big-stream >"));
        }
        run.join().unwrap().expect(0, &[]);
    });
    let Some(redis) = load(Release::Redis8, folder) else { return };
    let mut reader = redis.connect();
    assert_eq!(reader.value(&[b"KEYS", b"old*"]).into_list().len(), 5000);
    assert_eq!(reader.ask("LLEN big-list; HEXISTS big-hash 1499"), "1500; 1");
}

/// Runs `change` again and again during an export, and starts a server from the file.
fn export_under_load(node: &Node, options: &str, release: Release, change: &mut dyn FnMut()) -> Option<RedisServer> {
    let folder = Folder::new();
    std::thread::scope(|scope| {
        let run = scope.spawn(|| export(node, &folder, options));
        while !run.is_finished() {
            change();
        }
        run.join().unwrap().expect(0, &[]);
    });
    load(release, folder)
}

/// Symptom: a hash that always had 30,000 fields had 29,364 in the file. Cause: the deadlines were asked for after HGETALL, and fields
/// that had gone by then were dropped. Cure: one DUMP, which the node sends from a snapshot.
#[test]
#[ignore = "needs Redis 8"]
fn a_large_hash_is_of_one_instant() {
    const LATE_MS: usize = 4_102_444_800_000;
    let names = |first: usize, tail: &str| (first..first + 20).map(|name| format!(" {name}{tail}")).collect::<String>();
    let value = format!(" {}", "x".repeat(30));
    for (server, release, expires) in
        [("redis", Release::Redis8, false), ("redis", Release::Redis8, true), ("valkey", Release::Valkey9, true)]
    {
        let add = |first: usize| match expires {
            true => format!("HSETEX h PXAT {} FIELDS 20{}", LATE_MS + first, names(first, &value)),
            false => format!("HSET h{}", names(first, &value)),
        };
        let nodes = ring(2, "");
        let (mut writer, mut oldest) = (client(&nodes[0]), 0);
        (0..30_000).step_by(20).for_each(|first| write(&mut writer, &add(first)));
        // One of the two nodes relays the reply.
        for node in &nodes {
            let mut change = || {
                writer.ask(&format!("MULTI; HDEL h{}; {}; EXEC", names(oldest, ""), add(oldest + 30_000)));
                oldest += 20;
            };
            let Some(loaded) = export_under_load(node, &format!("--for {server}"), release, &mut change) else { continue };
            let mut reader = loaded.connect();
            assert_eq!(reader.ask("HLEN h"), "30000");
            let name: usize = reader.ask("HRANDFIELD h").parse().unwrap();
            let deadline = if expires { (LATE_MS + name / 20 * 20).to_string() } else { "-1".into() };
            assert_eq!(reader.ask(&format!("HPEXPIRETIME h FIELDS 1 {name}")), deadline);
        }
    }
}

/// A script gets the dump whole. Redis checks its length and its checksum.
#[test]
#[ignore = "needs Redis 8"]
fn the_dump_of_a_large_hash_is_the_same_in_pieces_and_whole() {
    let Some(redis) = RedisServer::start(Release::Redis8, &["--sanitize-dump-payload", "yes"]) else { return };
    let (node, mut judge) = (node(""), redis.connect());
    let mut client = client(&node);
    for size in [0, 63, 64, 16_383, 16_384, 300_000] {
        write(&mut client, &format!("HSET h {size} {} n{size} -{size}1", "x".repeat(size)));
    }
    let deadlines = "HPEXPIREAT h 4102444800000 FIELDS 1 63; HPEXPIREAT h 4102444800063 FIELDS 1 64; HEXPIRE h 9000 FIELDS 1 0";
    for commands in ["PING", deadlines, "HPERSIST h FIELDS 3 0 63 64", "HPEXPIRE h 1 FIELDS 1 n0"] {
        write(&mut client, commands);
        until(|| !commands.ends_with("n0") || client.ask("HEXISTS h n0") == "0");
        let dump = client.value(&[b"DUMP", b"h"]);
        assert!(dump == client.value(&[b"EVAL", b"return redis.call('dump', KEYS[1])", b"1", b"h"]));
        assert_eq!(judge.value(&[b"RESTORE", b"h", b"0", dump.bytes(), b"REPLACE"]).bytes(), b"OK");
        redis_data::assert_equal(&redis_data::read(&mut client), &redis_data::read(&mut judge));
    }
}

/// Symptom: a group was ahead of the file's last entry, so its consumers never got the entries between. Cause: the groups were read
/// after the entries. Cure: one transaction.
#[test]
#[ignore = "needs Redis 8"]
fn a_large_stream_and_its_groups_are_of_one_instant() {
    for options in ["", "--database 0=ordered"] {
        let nodes = ring(2, options);
        let (mut writer, mut last) = (client(&nodes[0]), 0);
        let mut change = || {
            last += 1;
            let add = format!("XADD s MAXLEN 2000 {last}-1 f {}", "x".repeat(1000));
            let acknowledge = format!("XACK s g {}-1", last.max(100) - 100);
            writer.ask(&format!("MULTI; {add}; XREADGROUP GROUP g c{} STREAMS s >; {acknowledge}; EXEC", last % 3));
        };
        write(&mut client(&nodes[0]), "XGROUP CREATE s g 0 MKSTREAM");
        (0..2000).for_each(|_| change());
        for node in &nodes {
            let Some(loaded) = export_under_load(node, "", Release::Redis8, &mut change) else { return };
            let mut reader = loaded.connect();
            let last: usize = reader.ask("XREVRANGE s + - COUNT 1").split('-').next().unwrap().parse().unwrap();
            let groups = reader.ask("XINFO GROUPS s");
            assert!(
                groups.contains(&format!("pending 100 last-delivered-id {last}-1 entries-read {last} ")),
                "{last}: {groups}"
            );
            assert!(reader.ask("XPENDING s g").starts_with(&format!("100 {}-1 {last}-1", last - 99)));
            assert!(reader.ask("XINFO STREAM s").contains(&format!("last-generated-id {last}-1")));
        }
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_stream_whose_groups_change_before_its_transaction_is_read_again() {
    let node = node("");
    for commands in ["XGROUP CREATE s new 0; XREADGROUP GROUP new c COUNT 1 STREAMS s >", "XGROUP DESTROY s old", "SET s text"]
    {
        let (mut writer, folder) = (client(&node), Folder::new());
        write(&mut writer, &format!("FLUSHALL; XADD s 1-1 f {}; XGROUP CREATE s old 0; SET t 1", "x".repeat(300_000)));
        let address = proxy(node.address(), "XRANGE", move || write(&mut writer, commands));
        Run::of(&format!("export {}/dump.rdb --node {address}", folder.path().display())).expect(0, &["2 keys read"]);
        // A key of another type counts as created meanwhile.
        let mut expected = redis_data::read(&mut client(&node));
        expected.retain(|key, _| key != "0/s" || commands != "SET s text");
        assert_loads(Release::Redis8, folder, &expected);
    }
}

/// Symptom: the export took twice the stream's size from the node. Cause: a ring holds the whole reply of a transaction.
#[test]
#[ignore = "needs Redis 8"]
fn a_long_stream_leaves_a_ring_in_pieces() {
    let nodes = ring(2, "--memory_size 200 --collection_memory 75");
    let mut writer = client(&nodes[0]);
    (0..400).for_each(|_| write(&mut writer, &format!("XADD s * f {}", "x".repeat(100_000))));
    write(&mut writer, "XGROUP CREATE s g 0; XREADGROUP GROUP g c COUNT 2 STREAMS s >");
    let peak_kib = |node: &Node| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
        status.split_once("VmHWM:").unwrap().1.split_whitespace().next().unwrap().parse::<usize>().unwrap()
    };
    for node in &nodes {
        let (folder, before_kib) = (Folder::new(), peak_kib(node));
        export(node, &folder, "").expect(0, &[]);
        assert!(peak_kib(node) < before_kib + 30_000, "{} KiB after {before_kib}", peak_kib(node));
        let Some(loaded) = load(Release::Redis8, folder) else { return };
        assert_eq!(loaded.connect().ask("XLEN s; XPENDING s g"), writer.ask("XLEN s; XPENDING s g"));
    }
}
