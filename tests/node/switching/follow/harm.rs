//! The running servers are not harmed, and success means that the node has all writes on its disk.
//!
//! Lives here: replicas, sentinels, shared servers, and the save. Not here: failures of links (`failures`).

use std::process::{Command, Stdio};
use std::time::Duration;

use support::node::Node;
use support::ports::free_port;
use support::process::Process;
use support::redis_server::{Folder, RedisServer, Release};
use support::signals;
use support::wait::until;

use super::follower::{Tool, client, node};
use super::proxy::Proxy;
use super::{assert_same, has_paused_writer, url};

fn replica_of(address: &str, options: &[&str]) -> RedisServer {
    let (host, port) = address.split_once(':').unwrap();
    let replica = RedisServer::start(Release::Redis7, &[&["--replicaof", host, port], options].concat()).unwrap();
    until(|| replica.connect().ask("INFO replication").contains("master_link_status:up"));
    replica
}

/// Symptom: "Both sides are equal" with 1 of 5,001 keys. Cause: a silent link counted as stopped writers. Cure: the master's offset.
#[test]
#[ignore = "needs redis-server"]
fn the_switch_from_a_replica_pauses_its_master_and_waits_for_a_stalled_link() {
    let Some(master) = RedisServer::start(Release::Redis7, &[]) else { return };
    let proxy = Proxy::start(&master.address());
    let (replica, node) = (replica_of(&proxy.address, &[]), node("1"));
    let mut tool = Tool::follow(&url(&replica.address()), &node);
    proxy.hold(true);
    assert_eq!(master.connect().ask("SET late 1"), "OK");
    tool.ask_for_switch();
    std::thread::sleep(Duration::from_secs(2));
    assert!(!tool.has_ended());
    proxy.hold(false);
    tool.end().expect(0, "will for an hour");
    assert_eq!(client(&node).ask("GET late"), "1");
    let mut writer = master.connect();
    writer.send("SET later 1");
    until(|| has_paused_writer(&master));
}

#[test]
#[ignore = "needs redis-server"]
fn a_source_that_cannot_be_paused_waits_for_the_second_word() {
    let rights = ["--user", "default", "on", "nopass", "~*", "&*", "+@all", "-client|pause"];
    let Some(source) = RedisServer::start(Release::Redis7, &rights) else { return };
    let node = node("1");
    let mut tool = Tool::follow(&url(&source.address()), &node);
    tool.ask_for_switch();
    tool.await_text("Stop the writers");
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(source.connect().ask("SET slow 1"), "OK");
    tool.switch().expect_equal();
    assert_same(&source, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn a_failover_at_the_source_never_chooses_the_tool() {
    let Some(master) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    master.connect().ask("SET k 0");
    let _tool = Tool::follow(&url(&master.address()), &node);
    assert_eq!(master.connect().ask("SET k 1; WAIT 1 20000; FAILOVER TIMEOUT 300"), "OK; 1; OK");
    until(|| master.connect().ask("INFO replication").contains("master_failover_state:no-failover"));
    assert!(
        master.connect().ask("ROLE").starts_with("master") && !master.log().contains("Failover target"),
        "{}",
        master.log()
    );
}

#[test]
#[ignore = "needs redis-server"]
fn the_pause_waits_until_the_sentinels_have_stopped() {
    let Some(master) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (folder, node) = (Folder::new(), node("1"));
    let file = folder.path().join("sentinel.conf");
    std::fs::write(&file, format!("bind 127.0.0.1\nport {}\nsentinel monitor m 127.0.0.1 {} 1\n", free_port(), master.port))
        .unwrap();
    let mut command = Command::new(Release::Redis7.program().unwrap());
    let mut sentinel = Process::spawn(command.arg(&file).arg("--sentinel").current_dir(folder.path()).stdout(Stdio::null()));
    until(|| master.connect().ask("PUBSUB NUMSUB __sentinel__:hello").ends_with('1'));
    let mut tool = Tool::follow(&url(&master.address()), &node);
    tool.ask_for_switch();
    tool.await_text("Stop all sentinels");
    assert_eq!(master.connect().ask("SET meanwhile 1"), "OK");
    sentinel.kill();
    tool.end().expect_equal();
    assert_same(&master, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn one_database_moves_through_unix_sockets_while_the_others_stay_in_use() {
    let folder = Folder::new();
    let [theirs, ours] = ["r", "n"].map(|name| folder.path().join(name).display().to_string());
    let Some(source) = RedisServer::start(Release::Redis7, &["--unixsocket", &theirs]) else { return };
    let (whole, part) = (Node::start(&["--cores", "1", "--unix_socket", &ours]), node("1"));
    let mut writer = source.connect();
    writer.ask("SET stays 1; SELECT 3; SET moves 1");
    let words = ["import", &format!("unix://{theirs}"), "--node", &ours];
    assert!(Command::new(support::node::program()).args(words).output().unwrap().status.success());
    assert_same(&source, &whole);

    let mut tool = Tool::follow(&format!("{}/3 --database 3=0", url(&source.address())), &part);
    writer.ask("INCR moves; SELECT 0; INCR stays; FLUSHDB; SET stays 5");
    tool.ask_for_switch();
    tool.await_text("has other databases in use");
    let ending = tool.switch();
    ending.expect_equal();
    ending.expect(0, "1 key read: 1 stored");
    assert_eq!(writer.ask("INCR stays"), "6");
    assert_eq!(client(&part).ask("KEYS *; GET moves"), "moves; 2");
}

#[test]
#[ignore = "needs redis-server"]
fn a_closed_terminal_leaves_the_true_deadlines() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    source.connect().ask("SET k v EX 600");
    // SAFETY: no pointers. The tool would inherit an ignored SIGHUP from `nohup`.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_DFL) };
    let tool = Tool::follow(&url(&source.address()), &node);
    signals::send(&tool.child, libc::SIGHUP);
    tool.end().expect(1, "true deadlines");
    assert_eq!(client(&node).ask("PEXPIRETIME k"), source.connect().ask("PEXPIRETIME k"));
}

#[test]
#[ignore = "needs redis-server"]
fn a_crash_after_the_switch_loses_nothing() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let folder = Folder::new();
    let path = folder.path().display().to_string();
    let start = || Node::start(&["--cores", "2", "--durability", "snapshot", "--node_id", "target", "--data_dir", &path]);
    source.connect().ask("SET k v; RPUSH list a b");
    let mut node = start();
    Tool::follow(&url(&source.address()), &node).switch().expect_equal();
    node.signal(libc::SIGKILL);
    node.wait(Duration::from_secs(60));
    assert_same(&source, &start());
}

/// Symptom: all keys that Redis 6.2 got by SETEX during a lag were copied again in the pause. Cause: it sends relative times, which
/// count from the replay. Cure: the rounds before the pause correct the deadlines.
#[test]
#[ignore = "needs Redis 6.2"]
fn relative_deadlines_are_corrected_before_the_pause() {
    let Some(source) = RedisServer::start(Release::Redis6, &[]) else { return };
    let (proxy, node, mut writer) = (Proxy::start(&source.address()), node("1"), source.connect());
    let tool = Tool::follow(&url(&proxy.address), &node);
    proxy.hold(true);
    writer.call(&["EVAL", "for i = 1, 3000 do redis.call('setex', 's' .. i, 3600, 'x') end", "0"]);
    writer.ask("HSET h f v; EXPIRE h 3600; SET clock 1 PX 2500");
    until(|| writer.ask("EXISTS clock") == "0");
    proxy.hold(false);
    tool.switch().expect_equal();
    for key in ["s1", "s3000", "h"] {
        let [theirs, ours] = [source.connect(), client(&node)].map(|mut side| side.ask(&format!("PTTL {key}")));
        assert!(ours.parse::<i64>().unwrap() < theirs.parse::<i64>().unwrap() + 1000, "{key}: {ours}, not {theirs}");
    }
}

/// Symptom: with `timeout` in its redis.conf, the node ended the import. Cause: the tool's connection was idle until the snapshot came.
#[test]
#[ignore = "needs redis-server"]
fn an_idle_timeout_of_the_node_does_not_end_the_wait_for_a_snapshot() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    source.connect().ask("SELECT 3; SET k v");
    for (words, asked) in [("", "sync_full:1"), ("--follow", "sync_full:2")] {
        let (proxy, node) = (Proxy::start(&source.address()), Node::start(&["--cores", "1", "--idle_timeout", "1"]));
        proxy.hold(true);
        let mut tool = Tool::start(&format!("{} {words}", url(&proxy.address)), &node);
        tool.await_that(|| source.connect().ask("INFO stats").contains(asked));
        // This connection is younger than the tool's.
        assert_eq!(client(&node).answer(), "closed");
        proxy.hold(false);
        let ending = tool.switch();
        ending.expect(0, "1 key read: 1 stored");
        assert!(!ending.said.contains("Starting again"), "{}", ending.said);
        assert_same(&source, &node);
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_long_pause_is_announced() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (proxy, node, mut writer) = (Proxy::start(&source.address()), node("1"), source.connect());
    writer.ask("RPUSH list a");
    let tool = Tool::follow(&url(&proxy.address), &node);
    proxy.delay_ranges(Duration::from_millis(600));
    let writing = std::thread::spawn(move || {
        while writer.ask("LSET list 0 b") == "OK" {
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    let ending = tool.switch();
    drop(source);
    writing.join().unwrap();
    ending.expect(0, "The writers will wait for about");
}

#[test]
#[ignore = "needs redis-server"]
fn a_key_that_two_servers_have_is_named() {
    let [Some(first), Some(second)] = [(); 2].map(|()| RedisServer::start(Release::Redis7, &[])) else { return };
    let node = node("1");
    let import = || Tool::start(&format!("{} {}", url(&first.address()), url(&second.address())), &node).end();
    assert_eq!([first.connect().ask("SET a 1"), second.connect().ask("SET b 2")], ["OK"; 2]);
    assert!(!import().said.contains("warning"));
    second.connect().ask("SET a 2");
    import().expect(0, "several sources have the same keys, and the last one counts (first: key \"a\"");
}
