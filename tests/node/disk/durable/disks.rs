//! A disk that hangs, fails or fills. The law: no answer tells of a write that is not durable, and reads of other keys go on.
//!
//! Lives here: each way that an answer can take. Not here: crashes under load (`kills`).

use std::io::ErrorKind;
use std::net::TcpStream;
use std::process::{Command, Stdio};

use pbcache::engine::DISK_SLOW;
use support::mock_upstream::MockUpstream;
use support::node::{Node, command};
use support::ports::free_port;
use support::skip;
use support::wait::until;

use super::{IOS, PATIENCE, Redis, Site};
use crate::redis::key_of;

/// Lets the disk hang, and returns when something waits for it: the write of `send`, or now and then the log's own work.
fn hang(site: &Site, send: impl FnOnce()) {
    site.switch("hanging", false);
    site.switch("hang", true);
    send();
    until(|| site.folder.join("hanging").exists());
}

/// Whether nothing has come, though each core has had further turns.
fn is_silent(stream: &TcpStream, witness: &mut Redis) -> bool {
    witness.ask("CLIENT LIST; CLIENT LIST; CLIENT LIST");
    stream.set_nonblocking(true).unwrap();
    let is_silent = stream.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    stream.set_nonblocking(false).unwrap();
    is_silent
}

/// A write with its answer, and a read that would show it.
fn check_held(site: &Site, writer_node: &Node, reader_node: &Node, [write, answer, read]: [&str; 3]) {
    let [mut writer, mut reader, mut witness] = [writer_node, reader_node, writer_node].map(Redis::connect);
    let before = reader.ask(read);
    hang(site, || writer.send(write));
    reader.send(read);
    assert!(is_silent(writer.0.get_ref(), &mut witness), "{write:.40} was answered");
    let is_held = is_silent(reader.0.get_ref(), &mut witness);
    site.switch("hang", false);
    assert_eq!(writer.answers_to(write).unwrap(), answer, "{write:.40}");
    assert!(reader.answer().unwrap() == before || is_held, "{read} has shown {write:.40}");
}

#[test]
#[ignore = "slow"]
fn writes_and_their_readers_wait_for_the_disk() {
    let large = format!("SET #large {}", "v".repeat(300_000));
    let long = format!("RPUSH #long{}", format!(" {}", "e".repeat(1000)).repeat(600));
    let cases = [
        ["SET #a 1; PING", "OK; PONG", "GET #a"],
        ["INCR #a", "2", "MGET #a x y z"],
        ["EXPIRE #a 1000", "1", "EXPIRETIME #a"],
        ["RENAME #a other", "OK", "EXISTS #a"],
        ["DEL other", "1", "GET other"],
        ["SADD #set m", "1", "SUNION #set x y z"],
        ["MOVE #set 1", "1", "SCARD #set"],
        ["HSET #hash f v", "1", "KEYS *"],
        [&large, "OK", "GET #large"],
        [&long, "600", "LRANGE #long 0 -1"],
        ["FLUSHDB", "OK", "HGET #hash f"],
        ["SET #b 1", "OK", "DBSIZE"],
        ["FLUSHALL", "OK", "GET #b"],
    ];
    for io in IOS {
        let site = Site::new();
        let server = site.start(&format!("--durability always --cores 2 --io {io}"));
        for (tag, case) in ["{a}", "{b}", "{c}"].into_iter().flat_map(|tag| cases.map(|case| (tag, case))) {
            check_held(&site, &server, &server, case.map(|text| text.replace('#', tag)).each_ref().map(String::as_str));
        }
    }
}

#[test]
fn transactions_waiters_and_quiet_stores_wait_but_other_readers_do_not() {
    for io in IOS {
        let site = Site::new();
        let server = site.start(&format!("--durability always --cores 2 --io {io}"));
        let [mut writer, mut worker, mut witness, mut quiet] = [&server; 4].map(Redis::connect);
        writer.ask("MSET w 1 x 2 y 3 z 4");
        for key in ["a", "b", "c", "d"] {
            worker.send(&format!("BLPOP {key} 0"));
            until(|| witness.ask("CLIENT LIST").contains(" flags=b "));
            writer.ask(&format!("MULTI; RPUSH {key} job; SET e 1"));
            hang(&site, || writer.send("EXEC"));
            assert_eq!(witness.ask("MGET w x y z"), "1 2 3 4");
            assert!(is_silent(writer.0.get_ref(), &mut witness) && is_silent(worker.0.get_ref(), &mut witness));
            site.switch("hang", false);
            assert_eq!([writer.answer().unwrap(), worker.answer().unwrap()], ["1 OK".into(), format!("{key} job")]);

            let mut memcached = support::node::Client { stream: quiet.0.get_mut() };
            hang(&site, || memcached.send(format!("ms {key} 1 q\r\nv\r\n")));
            memcached.send("mn\r\n");
            assert!(is_silent(memcached.stream, &mut witness));
            site.switch("hang", false);
            memcached.expect("MN\r\n");
        }
    }
}

#[test]
fn a_write_that_has_waited_for_a_load_waits_for_the_disk_and_a_loaded_value_keeps_its_life() {
    let (site, mock) = (Site::new(), MockUpstream::start());
    let options =
        format!("--durability always --cores 2 --upstream {}", mock.option("u:/ttl=1000/stale=50000/timeout_ms=4000"));
    let server = site.start(&options);
    let [mut writer, mut witness] = [&server; 2].map(Redis::connect);
    mock.put("u:kept", "1");
    assert_eq!(writer.ask("GET u:kept"), "1");
    // The same core syncs behind the load.
    writer.ask("SET {u:kept} 1");
    for key in ["u:a", "u:b", "u:c", "u:d"] {
        let commands = format!("GET {key}; INCR {key}");
        mock.put(key, "1");
        mock.close_gate();
        writer.send(&commands);
        mock.await_count("GET", key, 1);
        hang(&site, || mock.open_gate());
        assert!(is_silent(writer.0.get_ref(), &mut witness), "{commands} was answered");
        site.switch("hang", false);
        assert_eq!(writer.answers_to(&commands).unwrap(), "1; 2");
    }
    drop(server);
    let life_s: u32 = Redis::connect(&site.start(&options)).ask("TTL u:kept").parse().unwrap();
    assert!((700..=1000).contains(&life_s), "{life_s}");
}

#[test]
fn a_long_pipeline_stops_behind_a_held_answer_and_goes_on_in_order() {
    for io in IOS {
        let site = Site::new();
        let server = site.start(&format!("--durability always --cores 1 --io {io}"));
        let ([mut client, mut witness], value) = ([&server; 2].map(Redis::connect), "v".repeat(5000));
        client.ask(&format!("SET old {value}"));
        hang(&site, || client.send(&format!("SET new 1{}; QUIT", "; GET old".repeat(1000))));
        assert!(is_silent(client.0.get_ref(), &mut witness));
        assert!(server.connect().stat("", "cmd_get").parse::<u32>().unwrap() < 50);
        site.switch("hang", false);
        assert_eq!(client.answer().unwrap(), "OK");
        assert!((0..1000).all(|_| client.answer().unwrap() == value));
        assert_eq!([client.answer(), client.answer()], [Some("OK".into()), None]);
    }
}

/// Both nodes obey the same switches, so a node that gives up on the other cannot answer from its own disk either.
fn start_ring(site: &Site, options: &[&str]) -> [Node; 2] {
    let ports = [free_port(), free_port()];
    ports.map(|port| {
        let mut command = command(port, options);
        command.args(ports.map(|port| format!("--ringnode=127.0.0.1:{port}")));
        command.arg("--data_dir").arg(site.folder.join(port.to_string())).env("PBCACHE_DISK_SWITCHES", &site.folder);
        Node::spawn(command, port)
    })
}

#[test]
fn answers_of_a_ring_wait_for_the_disks() {
    let site = Site::new();
    let nodes = start_ring(&site, &["--durability", "always", "--cores", "2"]);
    for key in 0..16 {
        check_held(&site, &nodes[key % 2], &nodes[key / 2 % 2], [&format!("SET {key} v"), "OK", &format!("GET {key}")]);
    }
}

/// Symptom: the transaction was "executed in part", because the failed log showed only at the write of its key.
#[test]
fn a_transaction_with_a_key_on_a_failed_log_writes_no_other() {
    let (sites, ports) = ([Site::new(), Site::new()], [free_port(), free_port()]);
    let nodes = [0, 1].map(|index| {
        let mut command = command(ports[index], &["--durability", "everysec", "--cores", "1", "--redundancy", "1"]);
        command.args(ports.map(|port| format!("--ringnode=127.0.0.1:{port}")));
        command.arg("--data_dir").arg(sites[index].folder.join("data")).env("PBCACHE_DISK_SWITCHES", &sites[index].folder);
        Node::spawn(command, ports[index])
    });
    until(|| nodes.iter().all(|node| node.connect().stat("handoff wait 1", "settled") == "yes"));
    let (mut client, keys) = (Redis::connect(&nodes[0]), (10..50).map(|number| format!("k{number}")));
    sites[1].switch("fail", true);
    until(|| keys.clone().any(|key| client.ask(&format!("SET {key} old")) != "OK"));
    let (taken, refused): (Vec<_>, Vec<_>) = keys.partition(|key| client.ask(&format!("SET {key} old")) == "OK");
    // Keys are written in ascending order.
    let (first, last) = (&taken[0], refused.last().unwrap());
    assert!(first < last);
    for write in ["SET @ new", "DEL @", "PEXPIRE @ 0"] {
        let [one, other] = [first, last].map(|key| write.replace('@', key));
        let answers = client.ask(&format!("MULTI; {one}; {other}; EXEC; GET {first}"));
        assert!(answers.contains("--data_dir") && answers.ends_with("; old"), "{write}: {answers}");
    }
    let answers = client.ask(&format!("MULTI; APPEND {first} x; COPY {} {last} REPLACE; EXEC; GET {first}", taken[1]));
    assert!(answers.contains("--data_dir") && answers.ends_with("; old"), "{answers}");
    let reads = client.ask(&format!("COPY {last} {first}; MULTI; TYPE {last}; SET {first} new; EXEC; GET {first}"));
    assert!(reads.starts_with("0; ") && reads.ends_with("OK; new"), "a key that is only read needs no log: {reads}");
}

/// Symptom: a write that had waited in vain for the disk got `OOM` from its coordinator, and "went away" from another node.
#[test]
#[ignore = "slow"]
fn a_ring_names_the_slow_disk_when_it_refuses_a_write() {
    let site = Site::new();
    let nodes = start_ring(&site, &["--durability", "everysec", "--cores", "1", "--redundancy", "2"]);
    until(|| nodes.iter().all(|node| node.connect().stat("handoff wait 1", "settled") == "yes"));
    let value = "v".repeat(50_000);
    // One of the nodes coordinates the key, and the other forwards.
    for mut client in nodes.iter().map(Redis::connect) {
        site.switch("hang", true);
        let refusal = (0..500).map(|_| client.ask(&format!("SET key {value}"))).find(|answer| answer != "OK").unwrap();
        assert_eq!([refusal, client.ask("DEL key")], [DISK_SLOW; 2]);
        site.switch("hang", false);
        until(|| client.ask("DEL key") == "1");
    }
}

#[test]
#[ignore = "slow"]
fn a_disk_that_fails_gives_no_yes_and_writes_go_on_when_it_is_back() {
    for io in IOS {
        let (site, options) = (Site::new(), format!("--durability always --cores 2 --io {io}"));
        let server = site.start(&options);
        let mut client = Redis::connect(&server);
        client.ask("SET {a}old 1; RPUSH {a}list x");
        site.switch("fail", true);
        let answer = Redis::connect(&server).try_ask("SET {a}new 1");
        assert!(answer.as_ref().is_none_or(|answer| answer.starts_with("MISCONF")), "{answer:?}");
        for write in ["SET {a}old 2", "DEL {a}old", "BLPOP {a}list b c d 0", "MOVE {a}old 1"] {
            assert!(client.ask(write).starts_with("MISCONF"), "{write}");
        }
        server.connect().ask("set {a}k 0 0 1\r\nv\r\n", "SERVER_ERROR MISCONF");
        server.connect().ask("ms {a}k 1\r\nv\r\n", "SERVER_ERROR MISCONF");
        server.connect().ask("PUT /%7Ba%7Dk HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nv", "HTTP/1.1 503");
        assert_eq!(client.ask("GET {a}old"), "1");
        site.switch("fail", false);
        until(|| Redis::connect(&server).try_ask("SET {a}new 2").as_deref() == Some("OK"));
        drop(server);
        assert_eq!(Redis::connect(&site.start(&options)).ask("MGET {a}old {a}new; LLEN {a}list"), "1 2; 1");
    }
}

#[test]
#[ignore = "slow"]
fn everysec_does_not_run_away_from_a_disk_that_hangs() {
    let (site, options) = (Site::new(), "--durability everysec --cores 1");
    let mut server = site.start(options);
    let (mut client, value) = (Redis::connect(&server), "v".repeat(50_000));
    site.switch("hang", true);
    let mut answers = (0..500).map(|key| (key, client.ask(&format!("SET {key} {value}"))));
    let (count, refusal) = answers.find(|(_, answer)| answer != "OK").unwrap();
    assert!(refusal.starts_with("MISCONF"), "{refusal}");
    assert!(client.ask("GET 0") == value);
    // The status once said "ok" here, because it knew only the troubles of the log.
    assert_eq!(server.connect().stat("storage", "log_state"), "failed");
    site.switch("hang", false);
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(PATIENCE), Some(0));
    assert_eq!(Redis::connect(&site.start(options)).ask("DBSIZE"), count.to_string());
}

/// The disk is a small tmpfs that only the node has mounted, over its data folder.
#[test]
#[ignore = "needs unshare and mount"]
fn a_full_disk_refuses_writes_until_there_is_room_and_loses_nothing() {
    let (site, port, options) = (Site::new(), free_port(), "--durability always --cores 1 -m 64");
    let data = site.folder.join("data");
    let mounted = || {
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", r#"mount -t tmpfs -o size=72m none "$0" && exec "$@""#]).arg(&data);
        command
    };
    if !mounted().arg("true").status().is_ok_and(|status| status.success()) {
        return skip::because("a tmpfs cannot be mounted in a user namespace");
    }
    let (mut command, node) = (mounted(), site.command(port, options));
    command.arg(node.get_program()).args(node.get_args()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let server = Node::spawn(command, port);
    let inside = format!("/proc/{}/root{}", server.pid(), data.display());
    assert!(std::fs::write(format!("{inside}/ballast"), vec![0; 72 << 20]).is_err());
    let (mut client, value) = (Redis::connect(&server), "v".repeat(80_000));
    let count = (0..500).find(|key| client.try_ask(&format!("SET {key} {value}")).as_deref() != Some("OK")).unwrap();
    assert!(count == 0 || Redis::connect(&server).ask("GET 0") == value);
    std::fs::remove_file(format!("{inside}/ballast")).unwrap();
    until(|| Redis::connect(&server).try_ask("SET again 1").as_deref() == Some("OK"));
    // An open folder keeps the file system alive beyond the node.
    let folder = std::fs::File::open(&inside).unwrap();
    drop(server);
    assert!(Command::new("cp").args(["-r", "/proc/self/fd/0/."]).arg(&data).stdin(folder).status().unwrap().success());
    let server = site.start(&format!("{options} --adopt"));
    let mut client = Redis::connect(&server);
    assert!((0..count).all(|key| client.ask(&format!("GET {key}")) == value));
    assert_eq!(client.ask("GET again"), "1");
}

/// Symptom: scripts that pushed to a long list got `MISCONF` from a healthy disk. Cause: each write waited for the disk with all keys
/// locked, and the log had to copy the list first. Cure: one decision before the first lock.
#[test]
#[ignore = "slow"]
fn a_script_waits_for_the_disks_before_it_locks_a_key() {
    let site = Site::new();
    let server = site.start("--durability everysec --cores 2");
    let ([mut client, mut witness], value) = ([&server; 2].map(Redis::connect), "v".repeat(50_000));
    let [first, second] = [0, 1].map(key_of);
    site.switch("hang", true);
    assert!((0..500).any(|key| client.ask(&format!("SET {{{second}}}{key} {value}")).starts_with("MISCONF")));
    let script = format!("EVAL redis.call('set',KEYS[1],1)redis.call('set',KEYS[2],1)return(7) 2 {first} {second}");
    let exists = format!("EXISTS {first} {second}");
    assert!(client.ask(&script).starts_with("MISCONF"));
    client.send(&script);
    (0..100).for_each(|_| assert_eq!(witness.ask(&exists), "0"));
    assert!(is_silent(client.0.get_ref(), &mut witness));
    site.switch("hang", false);
    assert_eq!([client.answer().unwrap(), witness.ask(&exists)], ["7", "2"]);
}
