//! Kinds of live sources: with and without PSYNC, replicas, clusters, passwords and TLS.
//!
//! Lives here: how each is reached and read. Not here: the law of following (`mod`).

use support::ports::free_port;
use support::random::Random;
use support::redis_data::{self, Data};
use support::redis_server::{Folder, RedisServer, Release};
use support::wait::until;

use super::follower::{Tool, client, node};
use super::load::{Load, SHORT_MS};
use super::{assert_same, seed, url};
use crate::tls::Authority;

#[test]
#[ignore = "needs redis-server"]
fn a_server_is_checked_and_imported_by_psync_and_by_scan() {
    let kinds: [(Release, &[&str]); 5] = [
        (Release::Redis7, &["--repl-diskless-sync", "no"]),
        (Release::Redis7, &["--rename-command", "PSYNC", ""]),
        (Release::Redis8, &[]),
        (Release::Valkey9, &[]),
        (Release::Valkey9, &["--user", "default", "on", "nopass", "~*", "&*", "+@all", "-psync", "-replconf"]),
    ];
    for (release, options) in kinds {
        let Some(source) = filled(release, options) else { continue };
        let (node, address) = (node("4"), url(&source.address()).replace("redis", SCHEMES[options.len() % 2]));
        Tool::start(&format!("{address} --check"), &node).end().expect(0, "stream");
        assert_eq!(redis_data::read(&mut client(&node)), Data::new());
        let ending = Tool::start(&address, &node).end();
        ending.expect(0, "");
        assert_eq!(ending.said.contains("SCAN"), options.len() > 2, "{}", ending.said);
        assert_same(&source, &node);
    }
}

#[test]
fn a_node_is_a_source_but_cannot_be_followed() {
    let (source, target) = (node("4"), node("1"));
    Load(Random(seed())).run(&mut client(&source), 1000, &[]);
    let address = url(&source.address().to_string());
    Tool::start(&format!("{address} --follow"), &target).end().expect(1, "without --follow");
    std::thread::sleep(std::time::Duration::from_millis(SHORT_MS));
    Tool::start(&address, &target).end().expect(0, "SCAN");
    redis_data::assert_equal(&redis_data::read(&mut client(&source)), &redis_data::read(&mut client(&target)));
}

#[test]
#[ignore = "needs redis-server"]
fn a_replica_is_followed_in_the_database_of_its_master() {
    let Some(master) = filled(Release::Redis7, &[]) else { return };
    let replica = RedisServer::start(Release::Redis7, &["--replicaof", "127.0.0.1", &master.port.to_string()]).unwrap();
    until(|| replica.connect().ask("INFO replication").contains("master_link_status:up"));
    let (node, mut writer) = (node("1"), master.connect());
    // No SELECT follows the snapshot, so only a note in it names the database of the next write.
    writer.ask("SELECT 3; INCR count; WAIT 1 20000");
    let tool = Tool::follow(&url(&replica.address()), &node);
    writer.ask("INCR count; WAIT 1 20000");
    tool.switch().expect_equal();
    assert_same(&master, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn a_user_follows_through_tls_with_the_rights_that_the_manual_names() {
    let (authority, port, folder) = (Authority::new(), free_port(), Folder::new());
    let options = authority
        .expand(&format!("--tls-port {port} --tls-cert-file @node.pem --tls-key-file @node.key --tls-auth-clients no"))
        + " --user mover on >secret ~* +@read +@connection +psync +replconf +info +client|pause +client|unpause";
    let Some(source) = filled(Release::Redis7, &options.split_whitespace().collect::<Vec<_>>()) else { return };
    let (node, file) = (node("1"), folder.path().join("password"));
    let words = authority.expand(&format!("--source_tls_ca @ca.pem --source_password_file {}", file.display()));
    let words = format!("rediss://mover@127.0.0.1:{port} {words}");
    std::fs::write(&file, "wrong\n").unwrap();
    std::fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    Tool::start(&words, &node).end().expect(1, "WRONGPASS");
    std::fs::write(&file, "secret\n").unwrap();
    let tool = Tool::follow(&words, &node);
    source.connect().ask("INCR count");
    tool.switch().expect_equal();
    assert_same(&source, &node);
}

#[test]
#[ignore = "needs redis-server"]
fn all_masters_of_a_cluster_are_followed_and_flushed_one_by_one() {
    let Some(masters) = cluster() else { return };
    let (copy, node) = (node("1"), node("4"));
    // Each master takes the keys of its slots, and redirects the others.
    let write = |name: &str| {
        let commands: Vec<String> = (0..100).map(|index| format!("SET {name}{index} v EX 9000")).collect();
        masters.iter().for_each(|master| drop(master.connect().ask(&commands.join("; "))));
    };
    let all_data = || masters.iter().flat_map(|master| redis_data::read(&mut master.connect())).collect::<Data>();
    write("before");
    Tool::start(&url(&masters[2].address()), &copy).end().expect(0, "100");
    redis_data::assert_equal(&all_data(), &redis_data::read(&mut client(&copy)));
    let tool = Tool::follow(&url(&masters[0].address()), &node);
    masters[1].connect().ask("FLUSHALL");
    write("after");
    tool.switch().expect_equal();
    assert!((150..200).contains(&all_data().len()));
    redis_data::assert_equal(&all_data(), &redis_data::read(&mut client(&node)));
}

#[test]
#[ignore = "needs redis-server"]
fn a_slot_that_moves_ends_the_import() {
    let Some(masters) = cluster() else { return };
    let (first, second) = (node("1"), node("1"));
    let tool = Tool::follow(&url(&masters[0].address()), &first);
    let receiver = masters[2].connect().ask("CLUSTER MYID");
    assert_eq!(masters[1].connect().ask(&format!("CLUSTER SETSLOT 6000 MIGRATING {receiver}")), "OK");
    tool.switch().expect(1, "slot");
    Tool::start(&url(&masters[0].address()), &second).end().expect(1, "slot");
}

#[test]
#[ignore = "needs redis-server"]
fn a_failover_ends_the_import() {
    let Some(masters) = cluster() else { return };
    let replica = member(&masters[0]);
    let id = masters[0].connect().ask("CLUSTER MYID");
    until(|| replica.connect().ask(&format!("CLUSTER REPLICATE {id}")) == "OK");
    until(|| replica.connect().ask("INFO replication").contains("master_link_status:up"));
    // A replica that has not heard of its master's slots takes over none of them.
    until(|| replica.connect().ask("CLUSTER NODES").contains(" 0-5000"));
    let node = node("1");
    let tool = Tool::follow(&url(&masters[1].address()), &node);
    assert_eq!(replica.connect().ask("CLUSTER FAILOVER TAKEOVER"), "OK");
    tool.end().expect(1, "failover");
}

/// A server with keys of all types, none of which is about to expire.
fn filled(release: Release, options: &[&str]) -> Option<RedisServer> {
    let server = RedisServer::start(release, options)?;
    Load(Random(seed())).run(&mut server.connect(), 1000, &[]);
    server.connect().ask("XADD log 1-1 f v");
    std::thread::sleep(std::time::Duration::from_millis(SHORT_MS));
    Some(server)
}

fn cluster() -> Option<[RedisServer; 3]> {
    Release::Redis7.program()?;
    let masters = [(); 3].map(|()| clustered());
    for (index, (master, slots)) in masters.iter().zip(["0 5000", "5001 11000", "11001 16383"]).enumerate() {
        let commands = format!("CLUSTER SET-CONFIG-EPOCH {}; CLUSTER ADDSLOTSRANGE {slots}", index + 1);
        assert_eq!(master.connect().ask(&commands), "OK; OK");
    }
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        meet(&masters[one], &masters[other]);
    }
    until(|| masters.iter().all(|master| master.connect().ask("CLUSTER INFO").contains("cluster_state:ok")));
    Some(masters)
}

fn member(of: &RedisServer) -> RedisServer {
    let server = clustered();
    meet(&server, of);
    server
}

fn clustered() -> RedisServer {
    RedisServer::start(Release::Redis7, &["--cluster-enabled", "yes", "--cluster-port", &free_port().to_string()]).unwrap()
}

fn meet(one: &RedisServer, other: &RedisServer) {
    let bus_port = other.connect().ask("CONFIG GET cluster-port").replace("cluster-port ", "");
    assert_eq!(one.connect().ask(&format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", other.port)), "OK");
}

const SCHEMES: [&str; 2] = ["redis", "valkey"];
