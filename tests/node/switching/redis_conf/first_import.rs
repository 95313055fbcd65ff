//! `--import_redis_files`.

use std::time::Duration;

use support::node::Node;
use support::ports::free_port;
use support::redis::Redis;
use support::redis_server::{RedisServer, Release};

use super::Site;
use crate::process::output_of;

/// An append-only file with these commands.
fn log_of(commands: &str) -> String {
    let framed = |command: &str| {
        let words: Vec<_> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{}", words.len(), words.concat())
    };
    commands.split("; ").map(framed).collect()
}

fn stop(mut server: Node) {
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(Duration::from_secs(60)), Some(0));
}

#[test]
#[ignore = "needs redis-server"]
fn a_snapshot_of_redis_is_there_for_the_first_client_and_is_imported_once() {
    let origin = Site::new();
    let Some(redis) = RedisServer::start(Release::Valkey9, &["--dir", origin.folder.path().to_str().unwrap()]) else { return };
    redis.connect().ask("SET n 40; SET short v EX 600; SELECT 3; RPUSH list a b; SAVE");
    let dump = std::fs::read(origin.path("dump.rdb")).unwrap();
    for (line, second) in [
        ("--hz 10", "42"),
        ("--appendonly yes --requirepass pw --rename-command restore '' --unixsocket s", "42"),
        ("--save ''", "41"),
        ("--hz 10 --data_dir . --durability everysec --flash 64m", "42"),
        ("--dir . --data_dir queue --use queue", "42"),
    ] {
        let (site, line) = (Site::new(), format!("{line} --import_redis_files"));
        std::fs::write(site.path("dump.rdb"), &dump).unwrap();
        for expected in ["41", second] {
            let (server, mut client) = (site.start(&line), site.connect());
            client.ask("AUTH pw");
            assert_eq!(
                client.ask("INCR n; SELECT 3; LRANGE list 0 -1; SELECT 0"),
                format!("{expected}; OK; a b; OK"),
                "{line}"
            );
            assert!((1..=600).contains(&client.ask("TTL short").parse::<i64>().unwrap()), "{line}");
            stop(server);
        }
        assert_eq!(std::fs::read(site.path("dump.rdb")).unwrap(), dump);
    }
}

#[test]
fn a_failed_import_leaves_no_key_and_the_next_start_tries_again() {
    let (site, line) = (Site::new(), "--appendonly yes --import_redis_files");
    site.write("appendonly.aof", &log_of("SET first 1; SET text a; LPUSH text b"));
    assert!(site.refusal(line).contains("appendonly.aof is not imported"));
    site.write("appendonly.aof", &log_of("SET second 2"));
    site.write("dump.pbcache/.importing/state", "left by a crash");
    let _server = site.start(line);
    assert_eq!(site.connect().ask("KEYS *"), "second");
}

#[test]
fn imported_keys_outlast_a_start_that_fails() {
    let (mut site, line) = (Site::new(), "--appendonly yes --import_redis_files");
    site.write("appendonly.aof", &log_of("SET k v"));
    assert_eq!(output_of(site.command(&format!("{line} --aclfile missing"))).0, Some(2));
    std::fs::remove_file(site.path("appendonly.aof")).unwrap();
    site.port = free_port();
    let _server = site.start(line);
    assert_eq!(site.connect().ask("GET k"), "v");
}

#[test]
fn only_the_current_files_of_a_standalone_node_are_imported() {
    let site = Site::new();
    site.write("appendonly.aof", &log_of("SET k v"));
    for line in ["--appendonly no", "--appendonly yes --join 127.0.0.1:1"] {
        assert!(site.refusal(&format!("{line} --import_redis_files")).contains("start with --ignore_redis_files"), "{line}");
    }
    let server = site.start("--appendonly yes --import_redis_files --ignore_redis_files");
    assert_eq!(Redis::connect(&server.address().to_string()).ask("DBSIZE"), "0");
}

#[test]
#[ignore = "slow"]
fn data_that_does_not_fit_stops_a_store_but_not_a_cache() {
    let (site, line) = (Site::new(), "--appendonly yes --maxmemory 16mb --import_redis_files");
    let sets = Vec::from_iter((0..600).map(|number| format!("SET k{number} {}", "x".repeat(50_000))));
    site.write("appendonly.aof", &log_of(&sets.join("; ")));
    assert!(site.refusal(line).contains("appendonly.aof is not imported"));
    let _server = site.start(&format!("{line} --maxmemory-policy allkeys-lru"));
    assert!((100..600).contains(&site.connect().ask("DBSIZE").parse::<u32>().unwrap()));
}
