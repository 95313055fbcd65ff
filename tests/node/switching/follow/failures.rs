//! Following ends in a sentence, or starts again, when something goes wrong.
//!
//! Lives here: failures of the source, the node and the links. Not here: clusters (`sources`).

use support::node::Node;
use support::process::Process;
use support::redis::Redis;
use support::redis_server::{RedisServer, Release};
use support::signals;

use super::follower::{Tool, client, node, ring};
use super::proxy::Proxy;
use super::{assert_same, url};

#[test]
#[ignore = "needs redis-server"]
fn a_node_with_keys_is_refused_and_keeps_them() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    client(&node).ask("SELECT 7; SET mine 1");
    source.connect().ask("SELECT 7; SET k v");
    Tool::start(&format!("{} --follow", url(&source.address())), &node).end().expect(1, "database 7");
    assert_eq!(client(&node).ask("SELECT 7; GET mine"), "OK; 1");
}

#[test]
#[ignore = "needs redis-server"]
fn a_source_that_comes_back_empty_does_not_empty_the_node() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    source.connect().ask("SET k v PXAT 2500000000000");
    let tool = Tool::follow(&url(&source.address()), &node);
    let port = source.port.to_string();
    drop(source);
    let mut again = std::process::Command::new(Release::Redis7.program().unwrap());
    let mut again =
        Process::spawn(again.args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--logfile", "/dev/null"]));
    let ending = tool.end();
    again.kill();
    ending.expect(1, "may have other data than before");
    assert_eq!(client(&node).ask("GET k; PEXPIRETIME k"), "v; 2500000000000");
}

#[test]
#[ignore = "needs Redis 8"]
fn a_source_that_goes_away_leaves_the_node_with_true_deadlines() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let node = node("1");
    source.connect().ask("SET k v PXAT 2500000000000; HSETEX h PXAT 2500000000001 FIELDS 1 f v");
    let tool = Tool::follow(&url(&source.address()), &node);
    drop(source);
    tool.end().expect(1, "has gone away");
    assert_eq!(client(&node).ask("PEXPIRETIME k; HPEXPIRETIME h FIELDS 1 f"), "2500000000000; 2500000000001");
}

#[test]
#[ignore = "needs redis-server"]
fn ctrl_c_stops_without_pausing_the_source() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    source.connect().ask("SET k v PXAT 2500000000000");
    let tool = Tool::follow(&url(&source.address()), &node);
    signals::send(&tool.child, libc::SIGINT);
    tool.end().expect(1, "Do not move the clients");
    assert_eq!(source.connect().ask("SET later 1"), "OK");
    assert_eq!(client(&node).ask("PEXPIRETIME k"), "2500000000000");
}

#[test]
#[ignore = "needs redis-server"]
fn a_backlog_that_is_too_short_starts_the_import_again() {
    let Some(source) = RedisServer::start(Release::Redis7, &["--repl-backlog-size", "16kb"]) else { return };
    let (proxy, node, mut writer) = (Proxy::start(&source.address()), node("1"), source.connect());
    writer.ask("SET gone 1; INCR count");
    let mut tool = Tool::follow(&url(&proxy.address), &node);
    proxy.hold(true);
    let filler = vec![format!("SET filler {}", "x".repeat(1000)); 300].join("; ");
    writer.ask(&format!("MULTI; CLIENT KILL TYPE replica; DEL gone; INCR count; {filler}; EXEC"));
    proxy.cut_after(1);
    proxy.hold(false);
    tool.await_text("Starting again");
    tool.switch().expect_equal();
    assert_same(&source, &node);
}

/// INCR cannot be repeated, and the tool cannot know whether the node has executed it.
#[test]
#[ignore = "needs redis-server"]
fn a_broken_link_to_the_node_starts_the_import_again() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let (node, mut writer) = (node("4"), source.connect());
    writer.ask("SET gone 1; INCR count");
    let mut tool = Tool::follow(&url(&source.address()), &node);
    client(&node).ask("CLIENT KILL TYPE normal");
    writer.ask("DEL gone; INCR count");
    tool.await_text("Starting again");
    tool.switch().expect_equal();
    assert_same(&source, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn a_full_node_ends_the_import() {
    for options in [&[][..], &["--disable_evictions"]] {
        let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
        let node = Node::start(&[&["--cores", "1", "--memory_size", "16"], options].concat());
        let tool = Tool::follow(&url(&source.address()), &node);
        source.connect().ask("EVAL for\ti=1,300\tdo\tredis.call('setrange',i,100000,'x')end 0");
        tool.end().expect(1, "--memory_size");
    }
}

#[test]
#[ignore = "needs Redis 8"]
fn a_command_that_the_node_refuses_is_named() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let (first, second) = (node("1"), node("1"));
    let strict = Tool::follow(&url(&source.address()), &first);
    let lenient = Tool::follow(&format!("{} --skip", url(&source.address())), &second);
    assert_eq!(source.connect().ask("ARSET slots 0 v; SET k v"), "1; OK");
    strict.end().expect(1, "ARSET");
    let ending = lenient.switch();
    ending.expect(0, "ARSET");
    assert_eq!(client(&second).ask("KEYS *"), "k");
}

#[test]
#[ignore = "needs redis-server"]
fn swapdb_ends_the_import_into_a_ring() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let ring = ring();
    let tool = Tool::follow(&url(&source.address()), &ring[0]);
    source.connect().ask("SET k v; SWAPDB 0 1");
    tool.end().expect(1, "SWAPDB");
}

#[test]
#[ignore = "needs Redis 8"]
fn the_comparison_finds_every_change_behind_the_back_of_the_tool() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let node = node("4");
    let many: String = (0..700).map(|index| format!(" {index} m{index}")).collect();
    let fill = |mut client: Redis| {
        client.ask(&format!("RPUSH list{many}; SADD set{many}; ZADD zset{many}; HSET hash{many}; SETRANGE string 200000 x"));
        client.ask("XADD stream 1-1 f v; XGROUP CREATE stream g 0; XREADGROUP GROUP g c STREAMS stream >");
        client.ask("SET timed 1 EX 9000; SET gone 1; HSETEX fields EX 9000 FIELDS 1 f v");
    };
    fill(source.connect());
    let tool = Tool::follow(&url(&source.address()), &node);
    client(&node)
        .ask("LSET list -1 x; SREM set m699; SADD set x; ZADD zset 699.5 m699; HSET hash 699 x; SETRANGE string 199999 x");
    client(&node).ask("XACK stream g 1-1; PERSIST timed; DEL gone; HPERSIST fields FIELDS 1 f");
    tool.switch().expect(0, "9 keys differed and had to be copied again");
    assert_same(&source, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn a_key_that_only_the_node_has_fails_the_switch_and_ends_the_pause() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let node = node("1");
    source.connect().ask("SET k v");
    let tool = Tool::follow(&url(&source.address()), &node);
    client(&node).ask("SET early 1 EX 600");
    signals::send(&tool.child, libc::SIGUSR1);
    tool.end().expect(1, "early");
    assert_eq!(client(&node).ask("GET early"), "1");
    assert_eq!(source.connect().ask("SET k v"), "OK");
}
