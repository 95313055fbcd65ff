//! Redis' persistence, and the files that Redis has left.

use std::os::unix::net::UnixStream;
use std::time::Duration;

use support::node::Node;
use support::ports::free_port;
use support::redis_server::{RedisServer, Release};

use super::Site;

/// Symptom: a node started empty beside a dump.rdb, without a word. Cure: the first start is refused, and later ones warn.
#[test]
#[ignore = "slow"]
fn no_node_starts_empty_beside_redis_files_in_silence() {
    for (file, line, source) in [
        ("dump.rdb", "--save ''", "dump.rdb"),
        ("a/my.db", "--dir a --dbfilename my.db", "a/my.db"),
        ("appendonlydir/appendonly.aof.manifest", "--appendonly yes", "appendonlydir"),
        ("appendonly.aof", "--hz 10", "appendonly.aof"),
        ("data/dump.rdb", "--hz 10 --data_dir data", "data/dump.rdb"),
        ("data/dump.rdb", "--data_dir data --durability everysec", "data/dump.rdb"),
    ] {
        let site = Site::new();
        site.write(file, "REDIS0011");
        let way =
            format!("start with --ignore_redis_files, then run `pbcache import {source} --node 127.0.0.1:{}`.", site.port);
        assert!(site.refusal(line).ends_with(&way), "{line}");
        let mut server = site.start(&format!("{line} --ignore_redis_files"));
        assert_eq!(site.connect().ask("SET k v"), "OK");
        server.signal(libc::SIGTERM);
        assert_eq!(server.wait(Duration::from_secs(60)), Some(0));
        if line != "--save ''" {
            let _server = site.start(line);
            assert_eq!(site.connect().ask("GET k"), "v", "{line}");
        }
        assert_eq!(site.read(file), "REDIS0011");
    }
}

#[test]
fn a_start_with_our_own_options_warns() {
    let site = Site::new();
    site.write("data/dump.rdb", "REDIS0011");
    let mut command = site.command("--data_dir data");
    command.stderr(std::fs::File::create(site.path("log")).unwrap());
    let _server = Node::launch(&mut command, site.port);
    support::wait::until(|| site.read("log").contains("run `pbcache import data/dump.rdb --node"));
}

#[test]
fn persistence_is_that_of_the_directives() {
    for (line, expected) in [
        ("--hz 10", "no everysec 3600 1 300 100 60 10000"),
        ("--save 60 1 --appendonly yes --appendfsync always", "yes always 60 1"),
        ("--save --appendonly yes --appendfsync no", "yes no "),
        ("--appendonly yes --durability none", "no everysec "),
    ] {
        let site = Site::new();
        let _server = site.start(line);
        let get = |name| site.connect().ask(&format!("CONFIG GET {name}")).split_once(' ').unwrap().1.to_string();
        assert_eq!(["appendonly", "appendfsync", "save"].map(get).join(" "), expected, "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn two_nodes_in_one_directory_keep_their_own_items() {
    let (first, port) = (Site::new(), free_port());
    let lines =
        ["--appendonly yes --appendfsync always".into(), format!("--appendonly yes --appendfsync always --port {port}")];
    let connect = |port| support::redis::Redis::connect(&format!("127.0.0.1:{port}"));
    let servers = lines.each_ref().map(|line| first.start(line));
    assert_eq!([connect(first.port).ask("SET k first"), connect(port).ask("SET k second")], ["OK"; 2]);
    drop(servers);
    let _servers: Vec<_> = lines.iter().rev().map(|line| first.start(line)).collect();
    assert_eq!([connect(first.port).ask("GET k"), connect(port).ask("GET k")], ["first", "second"]);
}

/// Symptom: a node with the same redis.conf took the unix socket and the pidfile from the running Redis.
#[test]
#[ignore = "needs redis-server"]
fn a_running_redis_keeps_its_socket_and_its_pidfile() {
    let site = Site::new();
    let [socket, pidfile] = ["s", "pid"].map(|name| site.path(name).display().to_string());
    let Some(redis) = RedisServer::start(Release::Valkey9, &["--unixsocket", &socket, "--pidfile", &pidfile]) else { return };
    let refusal = site.refusal(&format!("--save '' --unixsocket {socket} --pidfile {pidfile}"));
    assert!(refusal.contains("another server listens there; choose another --unix_socket"), "{refusal}");
    let mut server = site.start(&format!("--save '' --pidfile {pidfile}"));
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(Duration::from_secs(60)), Some(0));
    assert_eq!(site.read("pid").trim(), redis.pid().to_string());
    assert!(UnixStream::connect(&socket).is_ok());
}

#[test]
fn the_keys_of_a_stop_with_save_are_loaded_on_another_port() {
    let (mut site, line) = (Site::new(), "--save '' --shutdown-on-sigterm save");
    let mut server = site.start(line);
    assert_eq!(site.connect().ask("SET k v"), "OK");
    server.signal(libc::SIGTERM);
    assert_eq!(server.wait(Duration::from_secs(60)), Some(0));
    site.port = free_port();
    let _server = site.start(line);
    assert_eq!(site.connect().ask("GET k"), "v");
}
