//! Append-only files and folders: their commands, their deadlines, and a second import.

use super::*;

fn change(client: &mut Redis, release: Release) {
    write(
        client,
        "INCR counter; RPUSH queue a b c; LPOP queue; APPEND text !; MULTI; INCR counter; SELECT 1; INCR counter; EXEC",
    );
    write(
        client,
        "SELECT 0; SETEX session 5000 s; EXPIRE session 6000 GT; PERSIST soon; RENAME list moved; MOVE set 4; PUBLISH c m",
    );
    write(client, "COPY zset copied DB 5; SUNIONSTORE union ints wide; XREADGROUP GROUP g d STREAMS stream >");
    write(client, &format!("HINCRBYFLOAT hash n 0.5; GETEX number EX 5000; PEXPIREAT number {LATE_MS} GT; SET px px EX 5000"));
    // The log has this PFCOUNT, but a node keeps no cached estimate in the value, so the key cannot be compared.
    write(client, "PFADD seen a; PFCOUNT seen; DEL seen");
    let mut restore = |key: &[u8]| {
        let dump = client.value(&[b"DUMP", key]);
        assert_eq!(client.value(&[b"RESTORE", &[key, b"-copy"].concat(), b"5000000", dump.bytes()]).bytes(), b"OK");
    };
    restore(b"stream");
    if release != Release::Redis7 {
        restore(b"aging");
        write(client, "HSETEX aging EX 5000 FIELDS 1 ex 4; HEXPIRE aging 7000 LT FIELDS 2 a b; MSETEX 2 m ex n 2 EX 5000");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn the_folders_of_all_releases_arrive_whole_and_a_second_import_changes_nothing() {
    let targets = [Nodes::start(1, "--cores 1"), Nodes::start(1, "--cores 4"), Nodes::start(3, "--cores 2")];
    for (release, preamble) in Release::ALL.into_iter().zip(["no", "yes", "yes"]) {
        let options = ["--appendonly", "yes", "--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes"];
        // With `everysec`, Redis answers commands that it has not written yet while a sync is running.
        let options = [&options[..], &["--appendfsync", "always"]].concat();
        let Some(source) = RedisServer::start(release, &options) else { continue };
        let mut client = source.connect();
        fill_short(&mut client, release);
        if preamble == "no" {
            // Such a base has a pending entry as an XCLAIM, which ignores a deleted one, also in Redis.
            write(&mut client, "XACK stream g 1-1");
        }
        write(&mut client, "BGREWRITEAOF");
        until(|| {
            ["in_progress", "scheduled"].iter().all(|state| client.ask("INFO").contains(&format!("aof_rewrite_{state}:0")))
        });
        change(&mut client, release);
        let (path, expected) = (source.folder.path().join("appendonlydir"), data(&source));
        for nodes in &targets {
            write(&mut nodes.connect(), "FLUSHALL");
            for _ in 0..2 {
                nodes.import(&path, "").succeeds_with("replayed, 0 skipped");
            }
            nodes.assert_has(&expected);
        }
    }
}

/// Symptom: an entry arrived twice. Cause: Redis logs a repeated entry too, and the node had forgotten the first. Cure: it is left out.
#[test]
#[ignore = "needs Redis 8"]
fn an_entry_that_redis_has_recognised_as_a_repetition_is_not_replayed() {
    let Some(source) = RedisServer::start(Release::Redis8, &["--appendonly", "yes", "--appendfsync", "always"]) else { return };
    let add = "XADD s MAXLEN ~ 9 IDMP p i * f 1; XADD s IDMPAUTO q * f 2";
    write(&mut source.connect(), &format!("{add}; {add}; XADD s * idmp *"));
    let increment = std::fs::read(source.folder.path().join("appendonlydir/appendonly.aof.1.incr.aof")).unwrap();
    // New settings make the node forget its producers, as time would.
    let first_repetition = increment.windows(4).enumerate().filter(|(_, word)| word == b"XADD").nth(2).unwrap().0;
    let start = increment[..first_repetition].iter().rposition(|&byte| byte == b'*').unwrap();
    let bytes = [&increment[..start], &log("XCFGSET s IDMP-MAXSIZE 7"), &increment[start..]].concat();
    let nodes = Nodes::start(1, "--cores 2");
    nodes.import_pipe(&bytes).succeeds_with("replayed, 0 skipped");
    nodes.assert_has(&data(&source));
}

#[test]
#[ignore = "slow"]
fn the_log_decides_when_a_key_or_a_field_ends() {
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let (past, future) = (now_ms - 60_000, now_ms + 5_000_000);
    let mut commands = vec![
        format!("SET prolonged v PXAT {past}; PEXPIREAT prolonged {future}; SET kept v PXAT 1; PERSIST kept"),
        format!("HSET ended a 1; PEXPIREAT ended {past}; HSET ended b 2; INCR in-snapshot; PEXPIREAT in-snapshot {future}"),
        format!(
            "HSET h a 1 b 1 c 1; HPEXPIREAT h {past} FIELDS 2 a b; HINCRBY h a 1; HINCRBY h b 1; HPEXPIREAT h {future} FIELDS 1 a"
        ),
    ];
    commands.extend((0..3000).map(|index| format!("SET k{index} v PXAT {past}")));
    let preamble = snapshot(&[b"\xfa\x0caof-preamble\xc0\x01\xfc", &(past as u64).to_le_bytes(), b"\0\x0bin-snapshot\xc0\x07"]);
    let (folder, bytes) = (Folder::new(), [preamble, log(&commands.join("; "))].concat());
    let path = file(&folder, "appendonly.aof", &bytes);
    for nodes in [Nodes::start(1, "--cores 4"), Nodes::start(2, "--cores 1 --redis_cluster even")] {
        for is_piped in [true, false] {
            let outcome = if is_piped { nodes.import_pipe(&bytes) } else { nodes.import(&path, "") };
            outcome.succeeds_with("3,001 keys removed as expired");
            let mut client = nodes.connect();
            assert_eq!(
                client.ask("PEXPIRETIME prolonged; TTL kept; EXISTS ended; GET in-snapshot"),
                format!("{future}; -1; 0; 8")
            );
            assert_eq!(client.ask("HMGET h a b c; HPEXPIRETIME h FIELDS 2 a c"), format!("2 nil 1; {future} -1"));
        }
    }
}

#[test]
fn a_log_leaves_the_other_keys_of_the_node_alone() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 2"));
    write(&mut nodes.connect(), "SET mine 1 EX 5000; SET n 10");
    let counting = log("INCR n; EXPIRE n 5000");
    nodes.import(&file(&folder, "counting.aof", &counting), "").succeeds_with("2 replayed");
    nodes.import_pipe(&counting).fails_with("database 0 of the node has keys");
    let flushing = file(&folder, "flushing.aof", &log("SET a 1; FLUSHALL; SET b 1"));
    nodes.import(&flushing, "").fails_with("database 0 of the node has keys");
    nodes.import(&flushing, "--database 0=1").succeeds_with("3 replayed");
    assert_eq!(nodes.connect().ask("MGET mine n; DBSIZE; SELECT 1; KEYS *"), "1 1; 2; OK; b");
}

/// Symptom: another key of the node was deleted. Cause: its deadline in 2103 was taken for a held one. Cure: it is postponed first.
#[test]
fn a_log_does_not_end_a_key_whose_true_deadline_looks_held() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 2"));
    write(&mut nodes.connect(), "SET far 1 EXAT 4200000000; HSETEX h EXAT 4200000000 FIELDS 1 far 1");
    let path = file(&folder, "timed.aof", &log("SET n 1 EX 5000; HSETEX g EX 5000 FIELDS 1 f 1"));
    nodes.import(&path, "").succeeds_with("2 replayed");
    let deadlines = nodes.connect().ask("EXPIRETIME far; HEXPIRETIME h FIELDS 1 far");
    assert!(deadlines.split("; ").all(|deadline| deadline.parse::<i64>().unwrap() >= 4_200_000_000), "{deadlines}");
}

#[test]
#[ignore = "slow"]
fn a_torn_end_is_dropped_with_a_warning() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    let (first, all) = (log("INCR a"), log("INCR a; MULTI; INCR a; INCR b; EXEC"));
    for end in (first.len() + 1..all.len()).step_by(3) {
        let outcome = nodes.import(&file(&folder, "torn.aof", &all[..end]), "");
        outcome.succeeds_with("1 replayed").succeeds_with(&format!("its bytes from {} on are dropped", first.len()));
        assert_eq!(nodes.connect().ask("MGET a b"), "1 nil");
    }
    // Only the last file of a manifest may be torn.
    file(&folder, "next.aof", &first);
    file(&folder, "a.manifest", b"file gone.aof seq 1 type h\nfile \"torn.aof\" seq 2 type i\nfile next.aof seq 3 type i\n");
    nodes.import(folder.path(), "").fails_with(&format!("torn.aof is cut or damaged behind byte {}", first.len()));
}

#[test]
fn commands_that_a_node_lacks_or_refuses_are_named() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    let path = file(&folder, "a.aof", &log("SET a 1; JSON.SET doc $ 1; CONFIG SET maxmemory 1; RENAME doc other; SET b 1"));
    nodes.import(&path, "").fails_with("the command \"JSON.SET\" \"doc\" in database 0 cannot be carried");
    assert_eq!(nodes.connect().ask("DBSIZE"), "0");
    nodes.import(&path, "--skip").succeeds_with("5 commands read: 2 replayed, 3 skipped").succeeds_with("no such key");
    nodes.import(&file(&folder, "b.aof", &log("SETEX c 5000 v; LPUSH c 1")), "").fails_with("key \"c\" in database 0");
    assert!(nodes.connect().ask("TTL c").parse::<u64>().unwrap() <= 5000, "a failed import has left a deadline held back");
}

/// Symptom: exit 0 with 4,677 of 5,000 keys. Cause: the log of a slot's former owner deleted the keys of the new one.
#[test]
fn a_log_cannot_change_the_keys_of_an_earlier_source() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    let first = file(&folder, "first.rdb", &snapshot(&[b"\0\x05moved\x011"]));
    let import = |name: &str, bytes: &[u8]| nodes.import(&file(&folder, name, bytes), &first.display().to_string());
    import("former.aof", &log("SET other 1; SET moved 1; DEL moved")).fails_with("would change key \"moved\" in database 0");
    assert_eq!(nodes.connect().ask("DBSIZE"), "0");
    import("apart.aof", &log("SELECT 1; INCR moved")).succeeds_with("1 stored");
    import("second.rdb", &snapshot(&[b"\0\x05moved\x012"])).succeeds_with("warning: several sources have the same keys");
    assert_eq!(nodes.connect().ask("GET moved; SELECT 1; GET moved"), "2; OK; 1");
    let mut piped = super::tool(&format!("--node {} {} -", nodes.address(), first.display()));
    super::run(&mut piped, &snapshot(&[b"\0\x05moved\x013"])).succeeds_with("warning: several sources have the same keys");
}

#[test]
fn a_manifest_is_unquoted_as_by_redis_and_a_migrated_key_is_restored() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    write(&mut nodes.connect(), "SET model v");
    let dump = nodes.connect().value(&[b"DUMP", b"model"]);
    let head = format!("*4\r\n$14\r\nRESTORE-ASKING\r\n$1\r\nk\r\n$1\r\n0\r\n${}\r\n", dump.bytes().len());
    file(&folder, "\u{e9}.aof", &[head.as_bytes(), dump.bytes(), b"\r\n"].concat());
    file(&folder, "a.manifest", b"# note\nfile \"\\xc3\\xa9.aof\" seq 1 type i\n");
    nodes.import(folder.path(), "").succeeds_with("1 replayed");
    assert_eq!(nodes.connect().ask("GET k"), "v");
}
