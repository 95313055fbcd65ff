//! `MONITOR`.
//!
//! Lives here: what a monitor reads, and what it may cost. Not here: memcached's `watch` (`watch`).

use support::node::Node;
use support::redis::Redis;
use support::wait::until;

fn monitor(server: &Node) -> Redis {
    let mut monitor = server.redis();
    assert_eq!(monitor.ask("MONITOR"), "OK");
    monitor
}

/// The next line as `DATABASE SENDER WORDS`, with `client` for any address.
#[track_caller]
fn next(monitor: &mut Redis) -> String {
    let line = monitor.answer();
    let parts = line.split_once(" [").and_then(|(time, rest)| Some((time.split_once('.')?, rest.split_once("] ")?)));
    let ((seconds, micros), (who, words)) = parts.unwrap_or_else(|| panic!("{line}"));
    assert!(seconds.parse::<u64>().unwrap() > 1_600_000_000 && micros.len() == 6, "{line}");
    format!("{} {words}", who.split_once("127.0.0.1:").map_or(who.into(), |(database, _)| format!("{database}client")))
}

#[test]
fn a_monitor_reads_each_command_once_and_in_order() {
    for options in [["--cores", "3"], ["--io", "epoll"]] {
        let server = Node::start(&options);
        let (mut monitor, mut client) = (monitor(&server), server.redis());
        let commands =
            "SET a 1; GET a; INCR b; MSET c 1 d 2; MGET a b c; PING; DBSIZE; BLPOP q 0.01; MULTI; LPUSH l x; DEL a b; EXEC";
        client.ask(commands);
        for command in commands.split("; ") {
            assert_eq!(next(&mut monitor), format!("0 client \"{}\"", command.replace(' ', "\" \"")));
        }
        client.ask("MULTI; GET discarded; DISCARD; SELECT 3");
        client.call(&["ECHO", "\"'\\\r\n\t\x07\x08\0é "]);
        client.call(&["SET", "long", &"v".repeat(500_000)]);
        server.connect().ask("MGET x \"y z\"\r\n", "*2\r\n$-1\r\n$-1\r\n");
        let mut memcached = server.connect();
        memcached.ask("get other\r\n", "END\r\n");
        client.ask("GET last");
        let expected = [
            r#"0 client "MULTI""#,
            r#"0 client "DISCARD""#,
            r#"3 client "SELECT" "3""#,
            r#"3 client "ECHO" "\"'\\\r\n\t\a\b\x00\xc3\xa9 ""#,
            r#"3 client "SET" "long" "... (1 more arguments)""#,
            r#"0 client "MGET" "x" "y z""#,
            r#"3 client "GET" "last""#,
        ];
        assert_eq!(expected.map(|_| next(&mut monitor)), expected);
    }
}

#[test]
fn the_commands_of_a_script_follow_its_own_line() {
    let server = Node::start(&["--cores", "3"]);
    let (mut monitor, mut client) = (monitor(&server), server.redis());
    assert_eq!(client.ask("SELECT 2"), "OK");
    next(&mut monitor);
    // The first runs on the core of its key, the second on a thread of its own.
    for (script, prefix) in [("return redis.call('incr', KEYS[1])", ""), ("return redis.call('incr', 'n' .. KEYS[1])", "n")] {
        for key in ["a", "b", "c", "d", "e", "f"] {
            assert_eq!(client.call(&["EVAL", script, "1", key]), "1");
            assert_eq!(next(&mut monitor), format!(r#"2 client "EVAL" "{script}" "1" "{key}""#));
            assert_eq!(next(&mut monitor), format!(r#"2 lua "incr" "{prefix}{key}""#));
        }
    }
}

/// Symptom: a monitor saw a `MULTI` without an end. Cause: no refused request was shown. Cure: an aborted `EXEC` is.
#[test]
fn an_aborted_exec_is_shown() {
    let server = Node::start(&["--cores", "1"]);
    let (mut monitor, mut client) = (monitor(&server), server.redis());
    assert!(client.ask("MULTI; SET k; EXEC; PING").contains("EXECABORT"));
    let expected = [r#"0 client "MULTI""#, r#"0 client "EXEC""#, r#"0 client "PING""#];
    assert_eq!(expected.map(|_| next(&mut monitor)), expected);
}

#[test]
fn no_password_is_shown() {
    let server = Node::start(&["--cores", "1"]);
    let (mut monitor, mut client) = (monitor(&server), server.redis());
    client.ask("AUTH hunter2; AUTH default hunter2; AUHT hunter2; HELLO 2 AUTH default hunter2; ACL SETUSER ann >hunter2");
    client.ask(
        "MIGRATE h 1 k 0 1 AUTH hunter2; MULTI; CONFIG SET masterauth hunter2; EXEC; CONFIG SET requirepass hunter2; ECHO end",
    );
    let lines: Vec<String> = std::iter::repeat_with(|| next(&mut monitor)).take_while(|line| !line.contains("ECHO")).collect();
    assert!(lines.iter().all(|line| !line.contains("hunter2")), "{lines:?}");
    assert!(lines.contains(&r#"0 client "HELLO" "2" "AUTH" "(redacted)" "(redacted)""#.into()), "{lines:?}");
}

#[test]
fn a_monitor_is_closed_when_its_user_loses_the_right() {
    let server = Node::start(&["--cores", "2"]);
    let (mut admin, mut ann) = (server.redis(), server.redis());
    assert_eq!(admin.ask("ACL SETUSER ann on >secret +monitor"), "OK");
    assert_eq!(ann.ask("AUTH ann secret; MONITOR"), "OK; OK");
    assert_eq!(admin.ask("ACL SETUSER ann -monitor; GET k"), "OK; nil");
    assert_eq!(ann.answer(), "closed");
}

#[test]
fn monitoring_ends_with_reset_and_not_with_a_subscription() {
    let server = Node::start(&["--cores", "2"]);
    let (mut monitor, mut client) = (monitor(&server), server.redis());
    assert_eq!(monitor.ask("UNSUBSCRIBE"), "unsubscribe nil 0");
    assert_eq!(next(&mut monitor), r#"0 client "UNSUBSCRIBE""#);
    assert!(client.ask("CLIENT LIST").contains(" flags=O "));
    assert_eq!(monitor.ask("RESET"), "RESET");
    client.ask("GET k");
    assert_eq!(monitor.ask("PING"), "PONG");
    assert!(Node::start(&["--cores", "1", "--disable_watch"]).redis().ask("MONITOR").contains("--disable_watch"));
}

#[test]
fn a_monitor_that_does_not_read_is_closed_and_holds_nobody_up() {
    let server = Node::start(&["--cores", "1", "--redis_config", "client-output-buffer-limit=pubsub 1mb 0 0"]);
    let (_monitor, mut client, text) = (monitor(&server), server.redis(), "v".repeat(8000));
    until(|| {
        (0..50).for_each(|_| assert_eq!(client.call(&["ECHO", &text]), text));
        !client.ask("CLIENT LIST").contains(" flags=O ")
    });
}
