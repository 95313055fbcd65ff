//! Redis clients at the gate, on every way through a connection.

use std::os::unix::net::UnixStream;
use std::time::Instant;

use support::ports::free_port;

use super::*;

const WORKER: (&str, &str) = ("worker", "~own:* %R~shared:* &news.* +@all -@dangerous");

#[test]
fn every_command_is_refused_to_a_stranger_and_to_a_user_without_rights() {
    let node = Guarded::start(&[("idle", "~* &*")], &[]);
    let (mut stranger, mut idle) = (node.server.connect(), node.redis("idle"));
    let is_open = |name: &str| ["auth", "hello", "quit", "reset"].contains(&name);
    for command in commands().iter().filter(|(name, _)| !is_open(name)) {
        let request = shortest(command);
        assert_eq!(say(&mut stranger, &request), NO_AUTH, "{request}");
        let refusal = format!("-NOPERM User idle has no permissions to run the '{}' command", command.0.replace(' ', "|"));
        assert_eq!(say(&mut idle, &request), refusal);
        idle.ask(format!("{request}\r\n"), format!("{refusal}\r\n"));
    }
    assert!(say(&mut stranger, "HELLO 3").starts_with("-NOAUTH HELLO must be called"));
    assert_eq!(node.admin("DBSIZE"), "0");
}

/// The parser takes `SET\0\0` for `SET`. The gate knows no such command, and must not let it pass as unknown.
#[test]
fn a_name_that_only_the_parser_understands_is_refused() {
    let node = Guarded::start(&[("idle", "")], &[]);
    for mut client in [node.server.connect(), node.redis("idle")] {
        for request in ["set\0\0 key value", "mset\0 key value", "ping\0\0\0\0\0\0", "config|get *"] {
            assert!(say(&mut client, request).starts_with('-'), "{request}");
        }
        assert!(say(&mut client, "NOSUCH 1").starts_with("-ERR unknown command"));
    }
    assert_eq!(node.admin("DBSIZE"), "0");
}

#[test]
fn a_login_holds_from_the_next_request_of_a_pipeline_until_reset() {
    for io in ["auto", "epoll"] {
        let node = Guarded::start(&[WORKER], &["--io", io]);
        let mut client = node.server.connect();
        let (worker, admin) = (format!("AUTH worker worker{SECRET}"), format!("HELLO 2 AUTH admin admin{SECRET}"));
        let requests =
            ["SET a 1", &admin, "SET a 2", "INCR a", &worker, "GET a", "AUTH admin x", "ACL WHOAMI", "RESET", "GET own:a"];
        client.send(requests.map(array).concat());
        let replies = requests.map(|_| reply(&mut client));
        assert!(replies[1].starts_with("[server, redis"));
        assert_eq!(replies[2..], ["OK", "3", "OK", NO_KEY, WRONG_PASSWORD, "worker", "RESET", NO_AUTH]);
        assert_eq!(replies[0], NO_AUTH);
    }
}

#[test]
fn one_forbidden_key_refuses_the_whole_command_however_it_is_cut() {
    let node = Guarded::start(&[WORKER], &[]);
    let mut client = node.redis("worker");
    assert_eq!(node.admin("MSET own:a 1 shared:a 2 other 3"), "OK");
    let exchanges = [
        ("GET own:a", "1"),
        ("GET other", NO_KEY),
        ("SET shared:a 9", NO_KEY),
        ("MGET own:a shared:a", "[1, 2]"),
        ("MGET own:a other", NO_KEY),
        ("DEL own:a shared:a", NO_KEY),
        ("MSET own:a 9 other 9", NO_KEY),
        ("INCR shared:a", NO_KEY),
        ("RENAME own:a other", NO_KEY),
        ("COPY shared:a own:b", "1"),
        ("COPY own:a shared:b DB 1", NO_KEY),
        ("BLPOP own:list other 0", NO_KEY),
        ("XREAD STREAMS own:s other 0 0", NO_KEY),
        ("WATCH other", NO_KEY),
        ("PUBLISH news.today 1", "0"),
        ("PUBLISH gossip 1", "-NOPERM No permissions to access a channel"),
        ("PSUBSCRIBE *", "-NOPERM No permissions to access a channel"),
        ("CLIENT TRACKING ON BCAST", NO_KEY),
        ("CLIENT TRACKING ON BCAST PREFIX own", NO_KEY),
        ("MGET own:a shared:a", "[1, 2]"),
    ];
    let requests: String = exchanges.iter().map(|(command, _)| array(command)).collect();
    for piece_bytes in [requests.len(), 7, 1] {
        node.admin("DEL own:b");
        requests.as_bytes().chunks(piece_bytes).for_each(|piece| client.send(piece));
        exchanges.iter().for_each(|(command, expected)| assert_eq!(reply(&mut client), *expected, "{command}"));
    }
    talk(&mut client, &[("CLIENT TRACKING ON BCAST PREFIX own:", "OK"), ("SELECT 1", "OK"), ("SET other 1", NO_KEY)]);
}

#[test]
fn sort_needs_all_keys_for_its_patterns() {
    let node = Guarded::start(&[("sorter", "~own:* +sort"), ("reader", "%R~* +sort")], &[]);
    let denied = "-ERR GET option of SORT denied due to insufficient ACL permissions.";
    talk(
        &mut node.redis("sorter"),
        &[("SORT own:a GET #", "[]"), ("SORT own:a GET b*", denied), ("SORT own:a STORE b", NO_KEY)],
    );
    talk(&mut node.redis("reader"), &[("SORT own:a GET b*", "[]"), ("SORT own:a STORE b", NO_KEY)]);
}

#[test]
fn long_values_are_judged_and_a_stranger_may_send_none() {
    let node = Guarded::start(&[WORKER], &[]);
    let (mut client, value) = (node.redis("worker"), "v".repeat(300_000));
    for (request, expected) in [
        (format!("SET other {value}"), NO_KEY),
        (format!("SET own:a {value}"), "OK"),
        (format!("MSET own:b {value} other {value}"), NO_KEY),
        (format!("MSET own:c {value} own:d {value}"), "OK"),
        (format!("SET other {value} EX 100"), NO_KEY),
        ("EXISTS own:a own:b own:c own:d".into(), "3"),
    ] {
        assert_eq!(say(&mut client, &request), expected);
    }
    for (front, what) in
        [("*11\r\n", "multibulk"), ("*1\r\n$16385\r\n", "bulk"), ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16385\r\n", "bulk")]
    {
        let mut stranger = node.server.connect();
        stranger.ask(front, format!("-ERR Protocol error: unauthenticated {what} length\r\n"));
        is_closed(&mut stranger);
    }
}

#[test]
fn a_refused_command_aborts_its_transaction() {
    let node = Guarded::start(&[WORKER], &[]);
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    let mut client = node.redis("worker");
    talk(&mut client, &[("MULTI", "OK"), ("SET own:a 1", "QUEUED"), ("SET other 1", NO_KEY), ("EXEC", aborted)]);
    talk(&mut client, &[("MULTI", "OK"), ("INCR own:a", "QUEUED"), ("INCR own:b", "QUEUED"), ("EXEC", "[1, 1]")]);
    talk(&mut client, &[("MULTI", "OK"), ("INCR own:a", "QUEUED")]);
    assert_eq!(node.admin("ACL SETUSER worker -incr"), "OK");
    talk(&mut client, &[("EXEC", aborted), ("GET own:a", "1")]);
}

#[test]
fn a_script_has_the_rights_of_its_sender() {
    // The rules name every command, also those that only the parser has.
    let rules: String = commands().iter().map(|(name, _)| format!(" +{}", name.replace(' ', "|"))).collect();
    let node = Guarded::start(&[("scripter", &format!("~own:* {rules} -incr"))], &[]);
    let mut client = node.redis("scripter");
    let script = "EVAL return(redis.call(unpack(ARGV)))";
    for key in 0..8 {
        assert_eq!(say(&mut client, &format!("{script} 1 own:{key} SET own:{key} 1")), "OK");
        assert_eq!(say(&mut client, &format!("EVAL return(#ARGV) 2 own:{key} own:x a")), "1");
        for call in ["SET other 1".into(), format!("INCR own:{key}")] {
            let refusal = say(&mut client, &format!("{script} 1 own:{key} {call}"));
            assert!(refusal.starts_with("-ERR ACL failure in script: "), "{refusal}");
        }
    }
    talk(&mut client, &[(&format!("{script} 1 other GET own:0"), NO_KEY), ("MULTI", "OK")]);
    talk(&mut client, &[(&format!("{script} 0 SET other 1"), "QUEUED")]);
    assert!(say(&mut client, "EXEC").starts_with("[-ERR ACL failure in script: "));
    assert_eq!(node.admin("EXISTS other"), "0");
}

#[test]
fn refusals_within_scripts_are_logged_and_counted() {
    let node = Guarded::start(&[("scripter", "~own:* +@all -incr")], &[]);
    let mut client = node.redis("scripter");
    // The first runs on the core of its key, the second on a thread of its own.
    for request in ["EVAL redis.pcall('incr',KEYS[1]) 1 own:a", "EVAL redis.pcall('get','x'..KEYS[1]) 1 own:a"] {
        (0..2).for_each(|_| assert_eq!(say(&mut client, request), "nil"));
    }
    assert_eq!(say(&mut client, "EVAL return(redis.acl_check_cmd('incr','own:a')) 0"), "nil");
    let (log, info) = (node.admin("ACL LOG"), node.admin("INFO stats"));
    for entry in ["command, context, lua, object, incr", "key, context, lua, object, xown:a"] {
        assert!(log.contains(&format!("count, 2, reason, {entry}, username, scripter")), "{log}");
    }
    assert!(info.contains("acl_access_denied_cmd:2") && info.contains("acl_access_denied_key:2"), "{info}");
}

#[test]
fn a_connection_keeps_its_user_on_another_core() {
    let node = Guarded::start(&[WORKER], &[]);
    let mut client = node.redis("worker");
    for key in 0..8 {
        (0..200).for_each(|_| assert_eq!(say(&mut client, &format!("GET own:{key}")), "nil"));
        talk(&mut client, &[("GET other", NO_KEY), ("ACL WHOAMI", "worker")]);
    }
    let mut admin = node.text("admin");
    admin.send("stats shards\r\n");
    let lines = admin.lines_until("END");
    assert!(lines.iter().any(|line| line.contains(":moved ") && !line.ends_with(" 0")), "{lines:?}");
}

#[test]
fn every_listener_has_the_gate() {
    let (redis_port, site) = (free_port(), Site::new());
    let _node = Guarded::start(&[], &["--redis_port", &redis_port.to_string()]);
    assert_eq!(say(&mut Client::new(crate::admin::asking::connect(redis_port)), "GET a"), NO_AUTH);
    let socket = site.root.join("socket");
    let _node = Guarded::start(&[], &["-s", socket.to_str().unwrap()]);
    Client { stream: UnixStream::connect(&socket).unwrap() }.ask("get a\r\n", "CLIENT_ERROR unauthenticated\r\n");
    for (protocol, request, refusal) in [
        ("ascii", &b"get a\r\n"[..], &b"CLIENT_ERROR"[..]),
        ("binary", &memcached::packet(0, "", "a", ""), b"\x81\0\0\0\0\0\0\x20"),
    ] {
        Guarded::start(&[], &["-B", protocol]).server.connect().ask(request, refusal);
    }
}

#[test]
fn guessing_ends_the_connection_and_slows_the_address() {
    let node = Guarded::start(&[], &[]);
    let mut admin = node.redis("admin");
    (0..3).for_each(|_| assert_eq!(say(&mut admin, "AUTH admin guess"), WRONG_PASSWORD));
    for _ in 0..2 {
        let mut client = node.server.connect();
        client.ask(array("AUTH admin guess").repeat(4), format!("{WRONG_PASSWORD}\r\n").repeat(3));
        is_closed(&mut client);
    }
    assert_eq!(say(&mut node.server.connect(), "AUTH admin tenth"), WRONG_PASSWORD);
    // A lower bound holds on the slowest machine.
    let start = Instant::now();
    let mut text = node.text("admin");
    assert!(start.elapsed().as_millis() >= 1000);
    assert_eq!([text.stat("", "auth_cmds"), text.stat("", "auth_errors")], ["12", "10"]);
    assert!(say(&mut admin, "INFO stats").contains("acl_access_denied_auth:10\r\n"));
    assert!(
        say(&mut admin, "ACL LOG 1")
            .starts_with("[[count, 10, reason, auth, context, toplevel, object, AUTH, username, admin,")
    );
}

/// Symptom: behind an `EXEC` that was refused, every command was answered with `QUEUED`. Cause: the refusal only marked the transaction as
/// lost. Cure: it ends the transaction.
#[test]
fn a_refused_exec_ends_its_transaction() {
    let node = Guarded::start(&[("web", "~* +@all -exec")], &[]);
    let (mut client, aborted) = (node.redis("web"), "-EXECABORT Transaction discarded because of");
    let denied = format!("{aborted}: NOPERM User web has no permissions to run the 'exec' command");
    talk(&mut client, &[("MULTI", "OK"), ("SET k 1", "QUEUED"), ("EXEC", &denied), ("GET k", "nil")]);
    talk(&mut client, &[("WATCH k", "OK"), ("MULTI", "OK"), ("SET k 1", "QUEUED")]);
    assert!(say(&mut client, "EXEC").starts_with(aborted));
    assert_eq!(node.admin("ACL SETUSER web +exec"), "OK");
    // The watch has ended too.
    talk(&mut client, &[("INCR k", "1"), ("MULTI", "OK"), ("INCR k", "QUEUED"), ("EXEC", "[2]")]);
    let malformed = format!("{aborted}: wrong number of arguments for 'exec' command");
    talk(&mut client, &[("MULTI", "OK"), ("INCR k", "QUEUED"), ("EXEC now", &malformed), ("GET k", "2")]);
}
