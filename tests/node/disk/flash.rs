//! Restarts of a node with more data than memory. The law: a start has every acknowledged value, or is refused and changes nothing.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use support::node::Node;
use support::redis::Redis;
use support::wait::until;

use super::folder::{PATIENCE, Run, Site, array};
use super::snapshots::tool;

const STORE: &str = "-m 16 --database 0=keep --flash 96m";
const LOGGED: &str = "-m 16 --database 0=keep --flash 96m --durability always";
/// Their values take 24 MB.
const KEYS: Range<usize> = 0..1500;
const BATCH_COUNT: usize = 25;

fn value(key: usize, round: usize) -> String {
    format!("{key:05}.{round:02}").repeat(2000)
}

fn sets(keys: &[usize], round: usize) -> String {
    keys.iter().map(|key| array(&format!("SET key{key} {}", value(*key, round)))).collect()
}

fn fill(run: &Run, round: usize) {
    let mut client = run.server.connect();
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    for keys in KEYS.collect::<Vec<_>>().chunks(BATCH_COUNT) {
        client.ask(sets(keys, round), "+OK\r\n".repeat(keys.len()));
    }
    assert_ne!(run.server.connect().stat("flash", "values"), "0");
}

/// The values of all keys. `Run::say` would read them byte by byte.
fn read(run: &Run) -> Vec<Option<String>> {
    let stream = run.server.connect().stream;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    (&stream).write_all(KEYS.map(|key| array(&format!("GET key{key}"))).collect::<String>().as_bytes()).unwrap();
    let mut lines = BufReader::new(&stream).lines().map(Result::unwrap);
    let reply = |key| match lines.next().unwrap() {
        line if line == "$-1" => None,
        line if line.starts_with('$') => lines.next(),
        line => panic!("key{key}: {line}"),
    };
    KEYS.map(reply).collect()
}

#[track_caller]
fn has(run: &Run, round: usize) {
    assert_eq!(count_whole(run, round), KEYS.end);
}

/// Returns the number of keys that are left. Each has the value of this round.
fn count_whole(run: &Run, round: usize) -> usize {
    let found = KEYS.zip(read(run)).filter_map(|(key, found)| Some((key, found?)));
    found.inspect(|(key, found)| assert!(*found == value(*key, round), "key{key}: {found:.80}")).count()
}

/// Overwrites all keys round after round, from round 1 on, and kills the node after so many writes. Returns those that were acknowledged.
fn kill_under_load(server: Node, writes_count: usize) -> usize {
    let (stream, acknowledged) = (server.connect().stream, AtomicUsize::new(0));
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let (mut replies, keys) = (BufReader::new(&stream).lines(), KEYS.collect::<Vec<_>>());
            for (round, keys) in (1..).flat_map(|round| keys.chunks(BATCH_COUNT).map(move |keys| (round, keys))) {
                _ = (&stream).write_all(sets(keys, round).as_bytes());
                for _ in keys {
                    let Some(Ok(reply)) = replies.next() else { return };
                    assert_eq!(reply, "+OK");
                    acknowledged.fetch_add(1, SeqCst);
                }
            }
        });
        until(|| acknowledged.load(SeqCst) >= writes_count || writer.is_finished());
        drop(server);
    });
    acknowledged.into_inner()
}

#[test]
#[ignore = "slow"]
fn a_kill_under_load_and_other_cores_lose_no_cold_value() {
    for io in ["auto", "epoll"] {
        let (site, options) = (Site::new(), format!("{LOGGED} --io {io}"));
        let run = site.start(&options);
        fill(&run, 0);
        // More than the file takes, so regions are reused.
        let acknowledged = kill_under_load(run.server, 5 * KEYS.end + 300);
        tool("check", &site, None).unwrap();
        for cores in [2, 3, 1] {
            for (key, found) in KEYS.zip(read(&site.start(&format!("{options} --cores {cores}")))) {
                let rounds = [acknowledged, acknowledged + BATCH_COUNT].map(|count| (count - key).div_ceil(KEYS.end));
                let found = found.unwrap_or_default();
                assert!(rounds.iter().any(|round| found == value(key, *round)), "{cores} cores, key{key}: {found:.80}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn cold_values_outlive_every_change_of_mode() {
    let (site, snapshot) = (Site::new(), format!("{STORE} --durability snapshot"));
    let mut run = site.start("--database 0=keep --durability always");
    run.ok("SET old 1");
    drop(run);
    fill(&site.start(LOGGED), 0);
    let run = site.start(&snapshot);
    has(&run, 0);
    fill(&run, 1);
    assert_eq!(run.stop(), Some(0));
    fs::remove_file(site.data.join("flash")).unwrap();
    let mut run = site.start(&snapshot);
    has(&run, 1);
    run.ok("CONFIG SET appendonly yes");
    fill(&run, 2);
    until(|| run.stat("log_state") == "ok");
    assert_eq!(run.stop(), Some(0));
    let mut run = site.start(LOGGED);
    has(&run, 2);
    assert_eq!(run.say("GET old"), "1");
}

#[test]
#[ignore = "slow"]
fn a_memory_file_and_a_takeover_keep_cold_values() {
    for has_log in [false, true] {
        let site = Site::new();
        let socket = std::env::temp_dir().join(site.root.file_name().unwrap());
        let mode = if has_log { "--durability everysec".into() } else { format!("-e {}", site.root.join("memory").display()) };
        let options = format!("{STORE} {mode} --io epoll --takeover {}", socket.display());
        let mut first = site.start(&options);
        fill(&first, 0);
        let mut second = Node::spawn(site.command(site.port, &options), site.port);
        assert_eq!(first.server.wait(PATIENCE), Some(0));
        let mut client = second.connect();
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        client.ask(array("DBSIZE"), format!(":{}\r\n", KEYS.end));
        drop(client);
        second.signal(libc::SIGTERM);
        assert_eq!(second.wait(PATIENCE), Some(0));
        site.is_refused(&mode, "is not given");
        has(&site.start(&format!("{options} --cores 1")), 0);
        _ = fs::remove_file(socket);
    }
}

#[test]
#[ignore = "slow"]
fn a_backup_needs_no_flash_file_and_check_reads_it() {
    let (site, copy) = (Site::new(), Site::new());
    let run = site.start(LOGGED);
    fill(&run, 0);
    tool("backup", &copy, Some(&site)).unwrap();
    tool("check", &copy, None).unwrap();
    assert_eq!(run.stop(), Some(0));
    tool("check", &site, None).unwrap();
    copy.is_refused(&format!("{LOGGED} --flash {}:96m", site.data.join("flash").display()), "of another data folder");
    drop(copy.start(LOGGED));
    has(&copy.start(LOGGED), 0);
    File::options().write(true).open(site.data.join("flash")).unwrap().write_all_at(&vec![0; 64 << 20], 4096).unwrap();
    assert!(tool("check", &site, None).unwrap_err().contains("values on flash are damaged"));
    site.is_refused(LOGGED, "lacks the newest values");
    assert!(site.start(&format!("{LOGGED} --allow_loss")).say("SAVE").starts_with('-'));
    fs::remove_file(site.data.join("flash")).unwrap();
    assert!(tool("check", &site, None).unwrap_err().contains("cannot be opened"));
}

fn redis(run: &Run) -> Redis {
    Redis::connect(&run.server.address().to_string())
}

/// Writes hashes of 24 KB, of which every other one has a field that expires, and changes each once.
fn fill_hashes(run: &Run, count: usize) {
    let mut client = redis(run);
    for key in 0..count {
        let (value, expiry) = (&value(key, 0)[..12_000], if key % 2 == 0 { "KEEPTTL" } else { "EX 9999" });
        let answer =
            client.ask(&format!("HSET h{key} a {value}; HSETEX h{key} {expiry} FIELDS 1 b {value}; HINCRBY h{key} n 7"));
        assert_eq!(answer, "1; 1; 7");
    }
}

fn has_hashes(run: &Run, count: usize) {
    let mut client = redis(run);
    for key in 0..count {
        let value = &value(key, 0)[..12_000];
        assert!(client.ask(&format!("HMGET h{key} a b n")) == format!("{value} {value} 7"), "h{key}");
    }
}

/// Symptom: beside RENAMEs, a backup had 190 of 4,000 keys under neither name, and 183 under both. Cause: it was a snapshot.
#[test]
#[ignore = "slow"]
fn a_backup_with_flash_is_of_one_instant() {
    // The renames of one backup fit into the free regions.
    let (site, copy, options) = (Site::new(), Site::new(), "-m 16 --database 0=keep --flash 256m --durability everysec");
    let (run, is_done, renamed_count) = (site.start(options), AtomicBool::new(false), AtomicUsize::new(0));
    fill_hashes(&run, 300);
    fill(&run, 0);
    let mut client = redis(&run);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let moves =
                [("key", "moved"), ("moved", "key")].repeat(3).into_iter().flat_map(|names| KEYS.map(move |key| (names, key)));
            for ((old, new), key) in moves.take_while(|_| !is_done.load(SeqCst)) {
                assert_eq!(client.ask(&format!("RENAME {old}{key} {new}{key}")), "OK");
                renamed_count.fetch_add(1, SeqCst);
            }
        });
        until(|| renamed_count.load(SeqCst) > 100);
        let outcome = tool("backup", &copy, Some(&site));
        is_done.store(true, SeqCst);
        outcome.unwrap();
    });
    assert_eq!(site.paths("", "snapshot").len(), 0);
    drop(run);
    tool("check", &copy, None).unwrap();
    let restored = copy.start("-m 128 --cores 3 --database 0=keep --durability everysec");
    has_hashes(&restored, 300);
    let mut client = redis(&restored);
    let mut is_moved = |key| match client.ask(&format!("MGET key{key} moved{key}")).replace(&value(key, 0), "value").as_str() {
        "value nil" => false,
        "nil value" => true,
        found => panic!("key{key}: {found:.80}"),
    };
    let moved: Vec<bool> = KEYS.map(&mut is_moved).collect();
    assert!(moved.windows(2).filter(|pair| pair[0] != pair[1]).count() <= 1, "the renames came in the order of the keys");
}

/// The stubs of such keys stay in the log, although their regions are reused.
#[test]
#[ignore = "slow"]
fn flushed_keys_and_deleted_records_are_no_damage_for_a_backup_or_a_check() {
    let (site, copy, options) = (Site::new(), Site::new(), format!("{STORE} --durability everysec --disk_size 2g"));
    let mut run = site.start(&options);
    fill_hashes(&run, 300);
    run.ok("FLUSHALL");
    let mut client = redis(&run);
    KEYS.for_each(|key| assert_eq!(client.call(&["SET", &format!("{{record}}{key}"), &value(key, 0)]), "OK"));
    assert_eq!(client.ask("RECORD DEL record"), "OK");
    (0..6).for_each(|round| fill(&run, round));
    tool("backup", &copy, Some(&site)).unwrap();
    drop(client);
    assert_eq!(run.stop(), Some(0));
    tool("check", &site, None).unwrap();
    let mut restored = copy.start(&options);
    has(&restored, 5);
    assert_eq!(restored.say("DBSIZE"), format!(":{}", KEYS.end));
}

/// Symptom: a store refused such a start, and a cache dropped items, while the file was nearly empty.
#[test]
#[ignore = "slow"]
fn a_start_with_less_memory_spills_the_excess() {
    for (kind, cores) in [("--database 0=keep", 2), ("", 3)] {
        let (site, options) = (Site::new(), format!("{kind} --flash 192m --durability always"));
        let run = site.start(&format!("{options} -m 48"));
        fill_hashes(&run, 1200);
        fill(&run, 0);
        drop(run);
        // The second start finds a log that the first has just begun to clean.
        drop(site.start(&format!("{options} -m 16 --cores {cores}")));
        let run = site.start(&format!("{options} -m 16 --cores {cores}"));
        has(&run, 0);
        fill(&run, 1);
        until(|| run.stat("log_state") == "ok");
        drop(run);
        let run = site.start(&format!("{options} -m 16 --cores {cores}"));
        has(&run, 1);
        has_hashes(&run, 1200);
    }
}

/// The replay spills each collection before it reads its last change.
#[test]
#[ignore = "slow"]
fn a_start_with_less_memory_uses_an_empty_file_and_keeps_collections_that_have_shrunk() {
    let (site, options) = (Site::new(), "--database 0=keep --flash 192m --durability everysec");
    let run = site.start(&format!("{options} -m 96"));
    let (mut client, long, short) = (redis(&run), "x".repeat(5000), "y".repeat(1000));
    for key in 0..20 {
        client.ask(&format!(
            "HSET hash{key} a {long} b {short}; HDEL hash{key} a; RPUSH list{key} {long} {short}; LPOP list{key}"
        ));
        client.ask(&format!(
            "SADD set{key} {long} {short}; SREM set{key} {long}; ZADD z{key} 1 {long} 2 {short}; ZPOPMIN z{key}"
        ));
    }
    fill_hashes(&run, 1500);
    for key in 0..20 {
        let changes = format!("HSET hash{key} c 1; RPUSH list{key} c; SADD set{key} c; ZADD z{key} 3 c; HSET h{key} c 1");
        assert_eq!(client.ask(&changes), "1; 2; 1; 1; 1");
    }
    assert_eq!(run.server.connect().stat("flash", "spills"), "0");
    drop(client);
    assert_eq!(run.stop(), Some(0));
    let run = site.start(&format!("{options} -m 16"));
    has_hashes(&run, 1500);
    for key in 0..20 {
        let lengths = format!("HLEN hash{key}; LLEN list{key}; SCARD set{key}; ZCARD z{key}; HLEN h{key}");
        assert_eq!(redis(&run).ask(&lengths), "2; 2; 2; 2; 4");
    }
    drop(run);
    site.is_refused("--database 0=keep --durability everysec", "is not given");
}

/// Symptom: the node noticed nothing, and its stop lost the values with the exit code 0.
#[test]
#[ignore = "slow"]
fn a_file_that_is_deleted_under_a_store_is_reported_backed_up_and_written_again() {
    let (site, copy) = (Site::new(), Site::new());
    let run = site.start(LOGGED);
    fill(&run, 0);
    assert_eq!(run.server.connect().stat("flash", "file_deleted"), "0");
    fs::remove_file(site.data.join("flash")).unwrap();
    assert_eq!(run.server.connect().stat("flash", "file_deleted"), "1");
    let sentence = tool("backup", &copy, Some(&site)).unwrap_err();
    assert!(sentence.contains("can be restored, but is not of one instant, because") && sentence.contains("cannot be opened"));
    assert_eq!(run.stop(), Some(0));
    has(&site.start(LOGGED), 0);
    has(&copy.start(LOGGED), 0);
}

/// Symptom: two bad bytes in the head locked out a whole file.
#[test]
#[ignore = "slow"]
fn a_damaged_head_is_written_again() {
    let site = Site::new();
    fill(&site.start(LOGGED), 0);
    let file = File::options().write(true).open(site.data.join("flash")).unwrap();
    for (offset, bytes) in [(0, &b"XX"[..]), (14, b"XX"), (20, b"XXXX"), (0, &[0; 4096])] {
        file.write_all_at(bytes, offset).and_then(|()| file.sync_data()).unwrap();
        assert!(tool("check", &site, None).is_err());
        let run = site.start(LOGGED);
        has(&run, 0);
        assert_eq!(run.stop(), Some(0));
        tool("check", &site, None).unwrap();
    }
    file.write_all_at(&[b'X'; 38], 0).and_then(|()| file.sync_data()).unwrap();
    site.is_refused(LOGGED, "not a flash file");
}

#[test]
fn a_store_does_without_a_file_that_had_no_value_at_its_stop() {
    let (site, without) = (Site::new(), "--database 0=keep --durability always");
    let mut run = site.start(LOGGED);
    run.fill("a");
    drop(run);
    site.is_refused(without, "is not given");
    assert_eq!(site.start(LOGGED).stop(), Some(0));
    drop(site.start(LOGGED));
    site.is_refused(without, "is not given");
    assert_eq!(site.start(LOGGED).stop(), Some(0));
    site.start(without).has("a");
}

#[test]
fn a_file_of_zeros_is_taken_as_empty() {
    let site = Site::new();
    let (path, cache) = (site.root.join("file"), format!("--flash {}:48m", site.root.join("file").display()));
    let file = File::create(&path).unwrap();
    file.set_len(48 << 20).and_then(|()| file.write_all_at(b"a file system", 64 << 10)).unwrap();
    site.is_refused(&cache, "not a flash file");
    file.write_all_at(&[0; 16], 64 << 10).unwrap();
    assert_eq!(site.start(&cache).say("PING"), "+PONG");
}

/// Symptom: after two bad bytes, SAVE and backups failed without naming a key, and a stop saved nothing.
#[test]
#[ignore = "slow"]
fn a_damaged_value_is_named_and_all_others_are_saved() {
    for mode in ["snapshot", "always"] {
        let (site, copy, options) = (Site::new(), Site::new(), format!("{STORE} --durability {mode}"));
        let (mut run, path) = (site.start(&options), site.data.join("flash"));
        fill(&run, 0);
        let mut offset = None;
        until(|| {
            offset = fs::read(&path).unwrap().chunks(8).position(|chunk| chunk == b"00007.00");
            offset.is_some()
        });
        let file = File::options().write(true).open(&path).unwrap();
        file.write_all_at(b"XX", 8 * offset.unwrap() as u64).and_then(|()| file.sync_data()).unwrap();
        for sentence in [run.say("SAVE"), tool("backup", &copy, Some(&site)).unwrap_err()] {
            assert!(sentence.contains("all keys but 'key7', whose"), "{sentence}");
        }
        assert_eq!(run.stop(), Some(0));
        assert_eq!(count_whole(&copy.start(&options), 0), KEYS.end - 1);
        match mode {
            "snapshot" => assert_eq!(count_whole(&site.start(&options), 0), KEYS.end - 1),
            _ => assert!(tool("check", &site, None).unwrap_err().contains("missing: 'key7'")),
        }
    }
}

/// Symptom: a store started on an earlier copy of its file, and then refused the right one.
#[test]
#[ignore = "slow"]
fn an_earlier_copy_from_the_same_run_is_refused_and_changes_nothing() {
    let site = Site::new();
    let (run, path, moved) = (site.start(LOGGED), site.data.join("flash"), site.root.join("moved"));
    fill(&run, 0);
    let older = fs::read(&path).unwrap();
    fill(&run, 1);
    assert_eq!(run.stop(), Some(0));
    fs::rename(&path, &moved).unwrap();
    fs::write(&path, older).unwrap();
    site.is_refused(LOGGED, "lacks the newest values");
    fs::rename(&moved, &path).unwrap();
    has(&site.start(LOGGED), 1);
}

/// Symptom: on epoll, the threads of the log and of flash competed for the CPU of the core that had started them.
#[test]
fn the_threads_of_the_disks_may_use_all_cpus() {
    let site = Site::new();
    let run = site.start(&format!("{LOGGED} --io epoll"));
    fill(&run, 0);
    has(&run, 0);
    let line_of = |status: &str, name: &str| status.lines().find(|line| line.starts_with(name)).unwrap().to_string();
    let process = format!("/proc/{}", run.server.connect().stat("", "pid"));
    let all_cpus = line_of(&fs::read_to_string(format!("{process}/status")).unwrap(), "Cpus_allowed_list");
    let threads = fs::read_dir(format!("{process}/task")).unwrap();
    let statuses: Vec<_> =
        threads.filter_map(|thread| fs::read_to_string(thread.unwrap().path().join("status")).ok()).collect();
    for name in ["pbcache-io-", "pbcache-flash-"] {
        let cpus = statuses.iter().filter(|status| status.contains(name)).map(|status| line_of(status, "Cpus_allowed_list"));
        assert_eq!(cpus.collect::<BTreeSet<_>>(), [all_cpus.clone()].into(), "{name}");
    }
}

/// Symptom: a start right after a kill was refused. Cause: the kernel holds the file, and so its lock, until the dead node's reads and writes
/// have ended. Cure: a start waits for the lock.
#[test]
#[ignore = "slow"]
fn a_start_waits_a_moment_for_the_lock_of_its_flash_file() {
    let site = Site::new();
    assert_eq!(site.start(LOGGED).stop(), Some(0));
    let file = File::open(site.data.join("flash")).unwrap();
    // SAFETY: the descriptor is open, and the call takes no pointer.
    assert_eq!(unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX) }, 0);
    site.is_refused(LOGGED, "is in use by another process");
    let holder = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(500));
        drop(file);
    });
    assert_eq!(site.start(LOGGED).say("PING"), "+PONG");
    holder.join().unwrap();
}

#[test]
#[ignore = "slow"]
fn a_store_refuses_to_start_without_its_flash_file() {
    let site = Site::new();
    let (path, moved) = (site.data.join("flash"), site.root.join("moved"));
    assert_eq!(site.start(LOGGED).stop(), Some(0));
    let older = fs::read(&path).unwrap();
    fill(&site.start(LOGGED), 0);
    let logs = site.logs();
    site.is_refused("--durability everysec", "is not given");
    site.is_refused(&LOGGED.replace("96m", "64m"), "a smaller size");
    fs::rename(&path, &moved).unwrap();
    site.is_refused(LOGGED, "is missing");
    assert!(!path.exists());
    for (bytes, reason) in [
        (&older[..], "of another copy"),
        (&fs::read(&moved).unwrap()[..8192], "is cut short"),
        (b"other", "not a flash file"),
        (b"", "replaced"),
    ] {
        fs::write(&path, bytes).unwrap();
        site.is_refused(LOGGED, reason);
    }
    fs::rename(&moved, &path).unwrap();
    assert!(site.logs() == logs);
    has(&site.start(&LOGGED.replace("96m", "100m")), 0);
    fs::remove_file(&path).unwrap();
    let left = count_whole(&site.start(&format!("{LOGGED} --allow_loss")), 0);
    assert!(0 < left && left < KEYS.end, "{left}");
    assert_eq!(count_whole(&site.start(LOGGED), 0), left);
}

#[test]
fn a_cache_drops_only_the_values_of_a_lost_file() {
    let (site, cache) = (Site::new(), "-m 16 --durability everysec");
    let one = format!("{cache} --flash 48m");
    let run = site.start(&format!("{one} --flash {}:48m", site.root.join("second").display()));
    fill(&run, 0);
    assert_eq!(run.stop(), Some(0));
    let counts = [&one, cache, cache].map(|options| count_whole(&site.start(options), 0));
    assert!(KEYS.end > counts[0] && counts[0] > counts[1] && counts[2] > 0, "{counts:?}");
}
