//! `write=through` and `write=behind` on a lone node, in front of a mock web service.
//!
//! Lives here: every way to change a key, failures, bounds, stops and crashes. Not here: rings (`cluster`, `simulation::saved`).

mod table;

use std::fs;
use std::os::unix::fs::PermissionsExt;

use support::mock_upstream::MockUpstream;
use support::ports::{free_port, is_free};
use support::wait::until;

use crate::admin::api::{expect_as_described, json};
use crate::admin::asking::{ask, get};
use crate::disk::folder::{ALWAYS, Run, Site, array};

fn options(source: &MockUpstream, mode: &str) -> String {
    format!("--upstream {}", source.option(&format!("u:/timeout_ms=4000/write={mode}")))
}

const TOKEN: &str = "the-token-of-an-operator";

/// Gives an order about refused writes, and returns the status.
fn order(port: u16, name: &str, key: Option<&str>) -> u16 {
    let fields = format!("Content-Type: application/json\r\nAuthorization: Bearer {TOKEN}\r\n");
    ask(port, "POST", &format!("/api/v1/actions/{name}_refused"), &fields, &serde_json::json!({ "key": key }).to_string())
        .status
}

/// The path of a new file with the admin token.
fn token_file(site: &Site) -> String {
    let path = site.root.join("token");
    fs::write(&path, TOKEN).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path.display().to_string()
}

fn figure(run: &Run, name: &str) -> u64 {
    run.server.connect().stat("upstream", &format!("0:write_{name}")).parse().unwrap()
}

/// Waits until nothing is unsaved, and checks the account of that moment. A core shows its account at the end of its turn, so a write that
/// was just answered may be missing in it.
fn await_saved(run: &Run) {
    let mut client = run.server.connect();
    until(|| {
        client.send("stats upstream\r\n");
        let lines = client.lines_until("END");
        let figure = |name: &str| -> u64 {
            lines.iter().find_map(|line| line.strip_prefix(&format!("STAT 0:write_{name} "))).unwrap().parse().unwrap()
        };
        let ended: u64 = ["saved", "superseded", "refused", "failed", "released"].map(figure).iter().sum();
        assert!(figure("pending") > 0 || figure("created") == ended, "{lines:?}");
        figure("pending") == 0
    });
}

/// Changes keys in every way. Only writes behind get time to reach the source.
fn every_way(run: &mut Run, source: &MockUpstream, is_behind: bool) {
    let has = |run: &Run, pairs: &[(&str, Option<&str>)]| {
        if is_behind {
            until(|| pairs.iter().all(|(key, value)| source.value(key).as_deref() == *value));
            await_saved(run);
        }
        pairs.iter().for_each(|(key, value)| assert_eq!(source.value(key).as_deref(), *value, "{key}"));
    };
    let mut client = run.server.connect();
    (0..6).for_each(|number| source.put(&format!("u:old{number}"), "not cached"));
    client.ask(
        "set u:a 0 0 1\r\n4\r\nincr u:a 1\r\nappend u:a 0 0 1\r\n0\r\nms u:b 1\r\nb\r\n",
        "STORED\r\n5\r\nSTORED\r\nHD\r\n",
    );
    client.ask("delete u:old0\r\nset other 0 0 1\r\nx\r\n", "DELETED\r\nSTORED\r\n");
    has(run, &[("u:a", Some("50")), ("u:b", Some("b")), ("u:old0", None), ("other", None)]);
    source.put("u:count", "41");
    client.ask("incr u:count 1\r\n", "42\r\n");
    run.server.connect().ask("PUT /u:http HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nh", "HTTP/1.1 201");
    let binary_set = [&[0x80, 1, 0, 3, 8, 0, 0, 0, 0, 0, 0, 12][..], &[0; 20], b"u:yb"].concat();
    run.server.connect().ask(binary_set, [0x81, 1, 0, 0, 0, 0, 0, 0]);
    has(run, &[("u:count", Some("42")), ("u:http", Some("h")), ("u:y", Some("b"))]);
    run.ok("MSET u:c 1 u:d 2 u:e 3 u:f 4");
    assert_eq!([run.say("INCRBY u:c 9"), run.say("SETRANGE u:d 0 x"), run.say("APPEND u:e y")], [":10", ":1", ":2"]);
    assert_eq!(run.say("DEL u:old1 u:old2 u:f"), ":3");
    has(
        run,
        &[("u:c", Some("10")), ("u:d", Some("x")), ("u:e", Some("3y")), ("u:f", None), ("u:old1", None), ("u:old2", None)],
    );
    // Some of these pairs lie on one core, and some on two.
    for number in 0..6 {
        let [from, to, old] = ["from", "to", "old"].map(|name| format!("u:{name}{number}"));
        source.put(&old, "not cached");
        let commands = ["MULTI", &format!("SET {from} 1"), &format!("DEL {old}"), "EXEC"];
        client = run.server.connect();
        client.ask(commands.map(array).concat(), "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n:1\r\n");
        has(run, &[(&from, Some("1")), (&old, None)]);
        run.ok(&format!("RENAME {from} {to}"));
        has(run, &[(&from, None), (&to, Some("1"))]);
        assert_eq!(run.say(&format!("EVAL redis.call('del',KEYS[2]);return(redis.call('incr',KEYS[1])) 2 {from} {to}")), ":1");
        has(run, &[(&from, Some("1")), (&to, None)]);
        assert_eq!(run.say(&format!("RPUSH list{number} x")), ":1");
        for command in
            [format!("RENAME list{number} {to}"), format!("LMOVE list{number} {to} LEFT LEFT"), format!("SADD {to} x")]
        {
            assert!(run.say(&command).starts_with("-UPSTREAM takes the writes"), "{command}");
        }
        assert_eq!([run.say(&format!("LLEN list{number}")), run.say(&format!("EXISTS {to}"))], [":1", ":0"]);
    }
    let calls_count = source.calls().len();
    assert!(run.say("SWAPDB 0 1").starts_with("-UPSTREAM"));
    run.ok("SELECT 1");
    run.ok("SET u:c elsewhere");
    run.ok("SELECT 0");
    run.ok("FLUSHDB");
    has(run, &[("u:c", Some("10"))]);
    assert_eq!(source.calls().len(), calls_count, "other databases and flushes are no writes");
}

#[test]
fn every_write_through_is_in_the_source_when_it_is_answered() {
    for io in ["auto", "epoll"] {
        let (site, source) = (Site::new(), MockUpstream::start());
        let mut run = site.start(&format!("{} --io {io}", options(&source, "through")));
        every_way(&mut run, &source, false);
        await_saved(&run);
    }
}

#[test]
fn every_write_behind_reaches_the_source() {
    let (site, source) = (Site::new(), MockUpstream::start());
    every_way(&mut site.start(&format!("{} --durability everysec", options(&source, "behind"))), &source, true);
}

/// Symptom: `INCR` in a transaction replaced the source's 41 with 1. Cause: only commands on one key loaded it. Cure: `connection::preload`.
#[test]
fn transactions_scripts_and_commands_on_several_keys_build_on_the_source() {
    for more in ["through --cores 1", "through --cores 3", "behind --cores 3 --durability everysec"] {
        let (mode, more) = more.split_once(' ').unwrap();
        let (site, source) = (Site::new(), MockUpstream::start());
        let run = site.start(&format!("{} {more}", options(&source, mode)));
        support::mock_upstream::unknown::check(&source, &mut |commands| {
            let mut client = run.server.connect();
            client.send(commands.iter().map(|command| array(command)).collect::<String>() + &array("ECHO end"));
            client.lines_until("end").join(" ")
        });
    }
}

#[test]
fn a_transaction_that_waits_for_many_loads_holds_up_nobody_and_keeps_its_place() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let mut run = site.start(&format!("{} --cores 2", options(&source, "through")));
    (0..300).for_each(|number| source.put(&format!("u:{number}"), "1"));
    source.close_gate();
    let mut client = run.server.connect();
    let reads: String = (0..300).map(|number| array(&format!("STRLEN u:{number}"))).collect();
    client.send([array("MULTI"), reads, array("EXEC"), array("PING")].concat());
    until(|| !source.calls().is_empty());
    assert_eq!(run.say("MSETNX a 1 b 2 c 3 d 4"), ":1");
    source.open_gate();
    client.expect(format!("+OK\r\n{}*300\r\n{}+PONG\r\n", "+QUEUED\r\n".repeat(300), ":1\r\n".repeat(300)));
}

#[test]
fn a_write_through_that_fails_is_an_error_and_leaves_no_value() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let mut run = site.start(&options(&source, "through/away=error"));
    for (status, error) in [(500, "UPSTREAM did not confirm"), (400, "UPSTREAM refused")] {
        run.ok("SET u:a good");
        source.fail_key("u:a", Some(status));
        run.server.connect().ask("set u:a 0 0 3\r\nbad\r\n", format!("SERVER_ERROR {error}"));
        assert!(run.say("GET u:a").starts_with("-UPSTREAMAWAY"), "the key is loaded again");
        let commands = ["MULTI", "SET u:a bad", "SET x 1", "SET y 1", "SET z 1", "EXEC"].map(array).concat();
        run.server.connect().ask(commands, format!("+OK\r\n{}-{error}", "+QUEUED\r\n".repeat(4)));
        source.fail_key("u:a", None);
        until(|| !run.say("GET u:a").starts_with('-'));
        assert_eq!(run.say("GET u:a"), "good");
    }
    await_saved(&run);
}

#[test]
fn a_source_that_hangs_holds_up_only_its_own_writers() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let mut run =
        site.start(&format!("--upstream {}", source.option("u:/timeout_ms=300/call_ms=600000/away=error/write=through")));
    source.close_gate();
    let mut writer = run.server.connect();
    writer.send("set u:a 0 0 1\r\nx\r\n");
    source.await_count("PUT", "u:a", 1);
    run.fill("others");
    writer.expect("SERVER_ERROR UPSTREAM did not confirm");
    for command in ["GET u:a", "EXISTS u:a", "INCR u:a"] {
        assert!(run.say(command).starts_with("-UPSTREAM"), "{command}: nobody knows the value");
    }
}

#[test]
#[ignore = "slow"]
fn unsaved_writes_outlast_evictions_expiries_and_a_crash() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let options = format!("{} {ALWAYS}", options(&source, "behind"));
    let (mut run, long) = (site.start(&options), "x".repeat(300_000));
    source.put("u:gone", "not cached");
    source.fail(Some(503));
    for command in ["SET u:a 1", "SET u:a 2", "SET u:short 3 PX 1", &format!("SET u:long {long}")] {
        run.ok(command);
    }
    run.say("DEL u:gone");
    let loads_count = source.count("GET", "u:gone");
    (0..140).for_each(|number| run.ok(&format!("SET filler{number} {long}")));
    assert_ne!(run.server.connect().stat("", "evictions"), "0");
    assert_eq!([run.say("GET u:a"), run.say("STRLEN u:long"), run.say("GET u:gone")], ["2", ":300000", "$-1"]);
    assert_eq!((figure(&run, "pending"), source.count("GET", "u:gone")), (4, loads_count));
    assert_eq!(run.say("GET u:short"), "$-1");
    for flush in ["FLUSHALL", "FLUSHDB"] {
        assert!(run.say(flush).starts_with("-UPSTREAM lacks writes"), "{flush}");
    }
    run.say("BGREWRITEAOF");
    drop(run);
    site.is_refused(ALWAYS, "writes that their upstream lacks");
    // Other cores begin a new log.
    drop(site.start(&format!("{options} --cores 3")));
    let run = site.start(&format!("{options} --cores 3"));
    source.fail(None);
    until(|| figure(&run, "saved") == 4);
    let values = ["u:a", "u:short", "u:long", "u:gone"].map(|key| source.value(key));
    assert!(values == [Some("2".into()), Some("3".into()), Some(long), None]);
    assert_eq!(run.stop(), Some(0));
    site.start(ALWAYS);
}

/// Symptom: an acknowledged write behind was gone after one refusal. Cause: its entry ended. Cure: the entry is kept until an order.
#[test]
fn a_refused_write_is_kept_over_a_crash_until_an_order_sends_or_drops_it() {
    let (site, source, admin) = (Site::new(), MockUpstream::start(), free_port());
    let options =
        format!("{} {ALWAYS} --admin_port {admin} --admin_token_file {}", options(&source, "behind"), token_file(&site));
    let mut run = site.start(&options);
    let bad = ["u:sent", "u:dropped", "u:replaced"];
    source.put("u:dropped", "old");
    bad.iter().for_each(|key| source.fail_key(key, Some(422)));
    run.ok("MSET u:sent 1 u:dropped 2 u:replaced 3 u:good 4");
    until(|| figure(&run, "kept") == 3 && figure(&run, "saved") == 1);
    await_saved(&run);
    assert_eq!((figure(&run, "refused"), source.count("PUT", "u:sent")), (3, 1));
    assert!(run.say("FLUSHALL").starts_with("-UPSTREAM lacks writes"));
    run.say("BGREWRITEAOF");
    drop(run);
    until(|| is_free(([127, 0, 0, 1], admin)));
    let mut run = site.start(&options);
    until(|| figure(&run, "kept") == 3);
    assert_eq!(bad.map(|key| run.say(&format!("GET {key}"))), ["1", "2", "3"]);
    assert!(run.server.connect().stat("upstream refused", "0:u:sent").contains("422"));
    bad.iter().for_each(|key| source.fail_key(key, None));
    run.ok("SET u:replaced 5");
    assert_eq!(order(admin, "drop", Some("u:dropped")), 200);
    assert_eq!([(); 2].map(|()| order(admin, "retry", None)), [200, 409]);
    await_saved(&run);
    assert_eq!(bad.map(|key| source.value(key).unwrap()), ["1", "old", "5"]);
    assert_eq!((run.say("GET u:dropped"), figure(&run, "kept")), ("old".into(), 0));
    run.server.connect().ask("stats upstream refused\r\n", "END\r\n");
}

#[test]
fn the_admin_listener_lists_refused_writes_and_guards_their_keys() {
    for (keys, is_shown) in [("", false), ("--admin_keys", true)] {
        let (site, source, admin) = (Site::new(), MockUpstream::start(), free_port());
        let mut run = site.start(&format!("{} --admin_port {admin} {keys}", options(&source, "through")));
        source.fail_key("u:bad", Some(422));
        assert!(run.say("SET u:bad 1").starts_with("-UPSTREAM"));
        until(|| figure(&run, "refused") == 1);
        let answer = get(admin, "/api/v1/upstreams");
        expect_as_described(&json(&get(admin, "/api/v1/openapi.json")), "/api/v1/upstreams", &json(&answer));
        assert_eq!(json(&answer)["upstreams"][0]["write_refused"], 1);
        assert_eq!([answer.body.contains("u:bad"), answer.body.contains("422")], [is_shown; 2]);
    }
}

#[test]
fn writes_are_slowed_and_then_refused_while_the_source_is_away_and_a_stop_saves_the_rest() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let rule = source.option("u:/timeout_ms=1/call_ms=600000/threads=1/write=behind");
    let (mut run, value) = (site.start(&format!("--upstream {rule} --durability everysec --cores 1")), "x".repeat(500_000));
    source.close_gate();
    let count = (0..40).take_while(|number| run.say(&format!("SET u:{number} {value}")) == "+OK").count();
    assert!((8..16).contains(&count), "{count} values and their copies in three eighths of 32 MiB");
    for command in ["SET u:x 1", "DEL u:x u:y", "INCR u:0"] {
        assert!(run.say(command).starts_with("-UPSTREAM lacks too many"), "{command}");
    }
    run.ok("SET other 1");
    run.server.signal(libc::SIGTERM);
    source.open_gate();
    assert_eq!(run.server.wait(crate::disk::folder::PATIENCE), Some(0));
    assert!((0..count).all(|number| source.value(&format!("u:{number}")).is_some()));
}

#[test]
fn a_key_that_its_tag_leads_into_a_pinned_database_has_no_upstream() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let mut run = site.start(&format!("{} --database 3=pinned,prefix=eu:", options(&source, "through")));
    run.server.connect().ask("get u:{eu:1}\r\nset u:{eu:1} 0 0 1\r\nx\r\n", "END\r\nSTORED\r\n");
    assert!(source.calls().is_empty());
    run.ok("SET u:{eu:1} of_database_0");
    assert_eq!(source.value("u:{eu:1}").as_deref(), Some("of_database_0"));
}

#[test]
fn write_behind_needs_a_log_or_copies() {
    let (site, source) = (Site::new(), MockUpstream::start());
    site.is_refused(&format!("{} --durability snapshot", options(&source, "behind")), "nothing would keep its writes");
    let mut run = site.start(&format!("{} --redundancy 2", options(&source, "behind")));
    assert!(run.say("SET u:a 1").starts_with("-UPSTREAM with write=behind needs a log or a second node"));
}

/// Symptom: DEL in a transaction counted only the cached keys. Cure: it loads the others first, and goes on if that fails.
#[test]
fn a_delete_in_a_transaction_counts_keys_that_are_not_cached() {
    let (site, source) = (Site::new(), MockUpstream::start());
    let run = site.start(&format!("{ALWAYS} {}", options(&source, "behind")));
    ["u:a", "u:b", "u:c", "u:d"].iter().for_each(|key| source.put(key, "1"));
    source.fail_key("u:c", Some(400));
    for command in ["DEL u:a u:absent", "UNLINK u:b", "DEL u:c u:d"] {
        run.server.connect().ask(["MULTI", command, "EXEC"].map(array).concat(), "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
    }
    until(|| ["u:a", "u:b", "u:d"].iter().all(|key| source.value(key).is_none()));
}
