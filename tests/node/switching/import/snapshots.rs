//! RDB files arrive whole, and `--check` tells about them.

use super::*;
use crate::switching::logging_node;

/// Collections that go in pieces, under names with and without a hash tag, and in a database whose names are hashed differently.
fn fill_long(client: &mut Redis, release: Release) {
    repeat(
        client,
        700,
        "local v = string.rep('x', 100) .. i c('RPUSH', 'long', v) c('SADD', '{tag}set', v) c('ZADD', 'open{', i / 7, v)",
    );
    repeat(
        client,
        700,
        "local v = string.rep('y', 100) c('HSET', 'a{}b', i, v) c('XADD', 'events', i .. '-1', 'f' .. i % 3, v)",
    );
    repeat(client, 1, "c('RPUSH', 'long', string.rep('z', 90000), 'last') c('HSET', 'a{}b', 'big', string.rep('z', 90000))");
    write(client, "EXPIRE long 5000; XGROUP CREATE events g 0; XGROUP CREATE events idle $; XGROUP CREATE events h 0");
    write(client, "XREADGROUP GROUP g ann COUNT 30 STREAMS events >; XREADGROUP GROUP g bob COUNT 30 STREAMS events >");
    write(
        client,
        "XREADGROUP GROUP h ann COUNT 9 STREAMS events >; XCLAIM events g bob 0 20-1; XGROUP CREATECONSUMER events g new",
    );
    write(client, "XTRIM events MINID 5; XDEL events 40-1 700-1; XACK events g 10-1");
    if release != Release::Redis7 {
        repeat(
            client,
            700,
            "c('HSET', 'timers', i, string.rep('y', 100)) if i % 3 == 0 then c('HEXPIRE', 'timers', 5000 + i, 'FIELDS', 1, i) end",
        );
    }
    if release == Release::Redis8 {
        write(client, "XNACK events g FAIL IDS 1 25-1");
    }
    write(client, "SELECT 2");
    repeat(client, 2100, "c('RPUSH', 'list' .. i % 3, string.rep('x', 100) .. i)");
    write(client, "SELECT 0");
}

#[test]
#[ignore = "needs redis-server"]
fn the_files_of_all_releases_arrive_whole_and_a_second_import_changes_nothing() {
    // The ring refuses a RENAME across nodes, so a temporary name must have its key's routing.
    let shapes = [(1, "--cores 1"), (1, "--cores 4 --database 2=together"), (3, "--cores 2 --disable_cross_node")];
    let targets = shapes.map(|(count, options)| Nodes::start(count, options));
    for release in Release::ALL {
        let Some(source) = RedisServer::start(release, &[]) else { continue };
        fill_short(&mut source.connect(), release);
        fill_long(&mut source.connect(), release);
        let (path, expected) = (save(&source), data(&source));
        let report = format!("{0} keys read: {0} stored, 0 expired, 0 skipped", expected.len());
        for nodes in &targets {
            write(&mut nodes.connect(), "FLUSHALL");
            nodes.import(&path, "").succeeds_with(&report);
            nodes.import_pipe(&std::fs::read(&path).unwrap()).succeeds_with(&report);
            nodes.assert_has(&expected);
        }
    }
}

/// Symptom: the key with an empty name was gone after a restart. Cause: the loader took it for damage. Cure: it bounds only the longest name.
#[test]
#[ignore = "needs Redis 8"]
fn imported_data_survives_a_kill_of_a_node_with_a_log() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    fill_short(&mut source.connect(), Release::Redis8);
    fill_long(&mut source.connect(), Release::Redis8);
    let folder = Folder::new();
    Nodes(vec![logging_node(&folder, "2")]).import(&save(&source), "").succeeds_with("0 expired, 0 skipped");
    Nodes(vec![logging_node(&folder, "1")]).assert_has(&data(&source));
}

#[test]
#[ignore = "needs redis-server"]
fn long_collections_reach_pinned_and_ordered_databases() {
    let Some(source) = RedisServer::start(Release::Redis7, &[]) else { return };
    let mut client = source.connect();
    write(&mut client, "SELECT 1");
    repeat(&mut client, 2800, "c('RPUSH', ({'a', 'b', 'x{t}', 'c}'})[i % 4 + 1], string.rep('x', 100) .. i)");
    let (path, nodes) = (save(&source), Nodes::start(1, "--cores 4 --database 2=ordered --database 3=pinned"));
    for database in [2, 3] {
        nodes.import(&path, &format!("--database 1={database}")).succeeds_with("4 stored");
        let lengths = nodes.connect().ask(&format!("SELECT {database}; DBSIZE; LLEN a; LLEN x{{t}}; LLEN c}}; TTL b"));
        assert_eq!(lengths, "OK; 4; 700; 700; 700; -1");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_string_that_is_longer_than_the_tools_memory_is_streamed() {
    let Some(source) = RedisServer::start(Release::Redis7, &["--appendonly", "yes"]) else { return };
    repeat(&mut source.connect(), 1, "c('SET', 'huge', string.rep('0123456789abcdefg', 4000000) .. 'end', 'EX', 5000)");
    let nodes = Nodes::start(1, "--cores 1 --memory_size 400m --max_item_size 80m");
    for path in [save(&source), source.folder.path().join("appendonlydir")] {
        nodes.import(&path, "").succeeds_with("0 skipped");
        let question = "STRLEN huge; GETRANGE huge 40000000 40000040; GETRANGE huge -9 -1; PEXPIRETIME huge";
        assert_eq!(nodes.connect().ask(question), source.connect().ask(question));
        write(&mut nodes.connect(), "DEL huge");
    }
}

#[test]
fn expired_keys_are_counted_and_databases_are_mapped() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 2"));
    let records: [&[u8]; 4] = [b"\xfc\x01\0\0\0\0\0\0\0\0\x03old\x01v", b"\0\x01a\x01v", b"\xfe\x14", b"\0\x01b\x01w"];
    let path = file(&folder, "dump.rdb", &snapshot(&records));
    nodes.import(&path, "").fails_with("--databases 21");
    nodes.import(&path, "--database 20=0").fails_with("databases 0 and 20 would both go into database 0");
    assert_eq!(nodes.connect().ask("DBSIZE"), "0");
    nodes.import(&path, "--database 20=0 --database 0=1").succeeds_with("3 keys read: 2 stored, 1 expired, 0 skipped");
    assert_eq!(nodes.connect().ask("KEYS *; SELECT 1; KEYS *"), "b; OK; a");
    nodes.import(&path, "--skip").succeeds_with("1 stored, 1 expired, 1 skipped").succeeds_with("no database 20");
}

#[test]
fn a_pipe_may_end_with_the_mark_that_redis_cli_leaves() {
    let (nodes, bytes) = (Nodes::start(1, "--cores 1"), snapshot(&[b"\0\x01a\x01v"]));
    nodes.import_pipe(&[&bytes[..], &b"0a".repeat(20)].concat()).succeeds_with("1 stored");
    nodes.import_pipe(&[&bytes[..], b"0a"].concat()).fails_with("behind byte 23");
}

#[test]
#[ignore = "needs Redis 8"]
fn data_that_cannot_be_carried_is_named_and_needs_skip() {
    let Some(source) = RedisServer::start(Release::Redis8, &[]) else { return };
    let mut client = source.connect();
    write(
        &mut client,
        "SET a 1; ARSET array 5 hello 7 1.5 abcdefghijklmnop; ARINSERT array x; VADD vectors VALUES 2 1 2 e; SET z 1",
    );
    write(&mut client, &format!("SET {} 1", "k".repeat(65_537)));
    assert_eq!(
        client.call(&["FUNCTION", "LOAD", "#!lua name=mine\nredis.register_function('f', function() return 1 end)"]),
        "mine"
    );
    let (path, nodes) = (save(&source), Nodes::start(1, "--cores 1"));
    let check = run(tool("--check").arg(&path), b"");
    check.fails_with("add --skip");
    nodes.import(&path, "").fails_with("name=mine");
    assert_eq!(nodes.connect().ask("DBSIZE"), "0");
    let import = nodes.import(&path, "--skip");
    import.succeeds_with("5 keys read: 2 stored, 0 expired, 3 skipped");
    for part in ["no arrays (first: key \"array\"", "module type vectorset", "no functions", "65536 bytes"] {
        assert!(check.report.contains(part) && import.report.contains(part), "{part}: {check:#?} {import:#?}");
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_node_with_the_options_of_the_check_takes_the_data() {
    let Some(source) = RedisServer::start(Release::Redis7, &["--databases", "32"]) else { return };
    let mut client = source.connect();
    repeat(&mut client, 160, "c('RPUSH', 'jobs', string.rep('x', 100000))");
    write(&mut client, "SETRANGE page 3000000 x; SELECT 20; SET far 1 EX 5000");
    let path = save(&source);
    let check = run(tool("--check").arg(&path), b"");
    let rows: Vec<String> = check.report.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(rows[1..4], ["0 string 1 0 1 2.9 MiB", "0 list 1 0 160 15.3 MiB", "20 string 1 1 1 4 B"]);
    check.succeeds_with("longest string: 2.9 MiB, key \"page\"").succeeds_with("largest collection: 15.3 MiB, key \"jobs\"");

    let small = Nodes::start(1, "--cores 1 --memory_size 64m");
    small
        .import(&path, "")
        .fails_with("\"page\" in database 0 has a string of 2.9 MiB; start the node with --max_item_size 3m");
    small.import(&path, "--skip").succeeds_with("0 stored, 0 expired, 3 skipped");
    assert_eq!(small.connect().ask("DBSIZE"), "0", "a part of the list has stayed");
    Nodes::start(1, &format!("--cores 2 {}", check.report.split_once("needs: ").unwrap().1))
        .import(&path, "")
        .succeeds_with("3 stored");
}

#[test]
fn a_zipmap_is_a_hash() {
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    // The first value has two free bytes behind it, and the second a length of five bytes.
    let map = [&b"\x02\x01a\x01\x021??\x01b\xfe\x2c\x01\0\0\0"[..], &[b'x'; 300], b"\xff"].concat();
    let whole = snapshot(&[b"\x09\x01h", &(0x4000 | map.len() as u16).to_be_bytes(), &map]);
    nodes.import(&file(&folder, "old.rdb", &whole), "").succeeds_with("1 stored");
    assert_eq!(nodes.connect().ask("HGET h a; HSTRLEN h b; HLEN h"), "1; 300; 2");
}

/// Symptom: a crash after an import left no key. Cure: each member saves before the tool ends.
#[test]
#[ignore = "slow"]
fn an_import_is_on_the_disk_of_every_member_when_it_ends() {
    let (folders, files) = ([(); 2].map(|()| Folder::new()), Folder::new());
    let start = |folder: &Folder, more: &[&str]| {
        let options = ["--cores", "1", "--durability", "snapshot", "--data_dir", folder.path().to_str().unwrap()];
        Node::start(&[&options[..], more].concat())
    };
    let first = start(&folders[0], &[]);
    let second = start(&folders[1], &["--join", &first.address().to_string()]);
    let nodes = Nodes(vec![first, second]);
    let settled =
        Command::new(program()).args(["ring", "wait", "settled", "60", "--node", &nodes.0[1].address().to_string()]).output();
    assert!(settled.unwrap().status.success());
    let commands: Vec<String> = (0..100).map(|index| format!("SET k{index} v")).collect();
    nodes.import(&file(&files, "log.aof", &log(&commands.join("; "))), "").succeeds_with("100 replayed");
    for node in &nodes.0 {
        let info = Redis::connect(&node.address().to_string()).ask("INFO persistence");
        assert!(info.contains("rdb_changes_since_last_save:0") && !info.contains("rdb_saves:0"), "{info}");
    }
}

/// Symptom: `--check` passed, and the import stopped midway with "Bad data format". Cause: RESTORE takes no empty collection.
#[test]
#[ignore = "needs redis-server"]
fn empty_collections_are_dropped_as_redis_drops_them() {
    let (ziplist, listpack) = (&b"\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff"[..], &b"\x07\x07\0\0\0\0\0\xff"[..]);
    let mut values: Vec<(u8, Vec<u8>)> = [1, 2, 3, 4, 5, 14, 18].map(|form| (form, vec![0])).into();
    values.extend([10, 12, 13].map(|form| (form, ziplist.into())));
    values.extend([16, 17].map(|form| (form, listpack.into())));
    values.extend([(14, [b"\x02", ziplist, ziplist].concat()), (18, [b"\x01\x02", listpack].concat())]);
    let record = |(name, (form, value)): (u8, &(u8, Vec<u8>))| [&[*form, 1, name][..], value].concat();
    let empty: Vec<u8> = (b'a'..).zip(&values).flat_map(record).collect();
    // The list's first block is empty, and its second has an element.
    let kept = [b"\x12\x04list\x02\x02", listpack, b"\x01\x01x", b"\0\x04text\0"].concat();
    let mut bytes = snapshot(&[&empty, &kept]);
    bytes[..9].copy_from_slice(b"REDIS0010");
    let (folder, nodes) = (Folder::new(), Nodes::start(1, "--cores 1"));
    let path = file(&folder, "dump.rdb", &bytes);
    nodes.import(&path, "--check").succeeds_with("16 keys read: 2 to store, 14 expired");
    nodes.import(&path, "").succeeds_with("16 keys read: 2 stored, 14 expired").succeeds_with("without elements");
    // Redis calls an empty zipmap or intset damaged.
    let others = snapshot(&[b"\x09\x01a\x02\0\xff", b"\x0b\x01b\x08\x02\0\0\0\0\0\0\0", b"\x14\x01c", listpack]);
    nodes.import_pipe(&others).succeeds_with("3 keys read: 0 stored, 3 expired");
    let Some(redis) = RedisServer::start_in(Release::Redis7, folder, &[]) else { return };
    nodes.assert_has(&data(&redis));
}
