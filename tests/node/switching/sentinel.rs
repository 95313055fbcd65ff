//! `--redis_sentinel` on a standalone node.
//!
//! Lives here: replies, ports, logins and options. Not here: failovers (`cluster/redis/sentinel.rs`), real clients (`clients`).

use support::node::{Node, command};
use support::ports::free_port;
use support::process::RunToEnd;
use support::redis::Redis;

use crate::disk::folder::Site;

const ADDRESS: &str = "SENTINEL get-master-addr-by-name mymaster";

fn connect(port: u16) -> Redis {
    Redis::connect(&format!("127.0.0.1:{port}"))
}

/// A node, and its sentinel port.
fn start(options: &[&str]) -> (Node, u16) {
    let port = free_port();
    let own = ["--cores", "4", "--redis_sentinel", "mymaster", "--redis_sentinel_port", &port.to_string()];
    (Node::start(&[&own, options].concat()), port)
}

#[test]
fn a_standalone_node_names_itself_at_the_kind_of_port_that_was_called() {
    let redis_port = free_port();
    let (server, sentinel_port) = start(&["--redis_port", &redis_port.to_string()]);
    for (called, told) in [(server.port, server.port), (redis_port, redis_port), (sentinel_port, redis_port)] {
        let mut client = connect(called);
        assert_eq!(client.ask(ADDRESS), format!("127.0.0.1 {told}"));
        assert_eq!(client.ask("SENTINEL GET-PRIMARY-ADDR-BY-NAME mymaster"), client.ask(ADDRESS));
        let (id, master) = (client.ask("SENTINEL MYID"), client.ask("SENTINEL MASTER mymaster"));
        assert_eq!(id.len(), 40);
        assert!(master.starts_with(&format!("name mymaster ip 127.0.0.1 port {told} runid {id} flags master ")), "{master}");
        assert!(master.contains(" num-slaves 0 num-other-sentinels 0 "), "{master}");
        for same in ["SENTINEL MASTERS", "SENTINEL PRIMARIES", "SENTINEL PRIMARY mymaster"] {
            assert_eq!(client.ask(same), master);
        }
        assert_eq!(client.ask("SENTINEL REPLICAS mymaster; SENTINEL SLAVES mymaster; SENTINEL SENTINELS mymaster"), "; ; ");
    }
    let mut client = connect(server.port);
    assert_eq!(client.ask("CONFIG SET cluster-announce-ip cache.example cluster-announce-port 8"), "OK");
    assert_eq!(client.ask(ADDRESS), "cache.example 8");
}

#[test]
fn replies_have_the_forms_of_both_protocols() {
    let (server, _) = start(&[]);
    let address = format!("*2\r\n$9\r\n127.0.0.1\r\n${}\r\n{}\r\n", server.port.to_string().len(), server.port);
    for (version, nobody, fields) in [(2, "*-1\r\n", "*40"), (3, "_\r\n", "%20")] {
        let mut client = server.connect();
        client.send(format!("HELLO {version}\r\n"));
        client.lines_until("*0");
        client.ask(format!("{ADDRESS}\r\n"), &address);
        client.ask("SENTINEL get-master-addr-by-name other\r\n", nobody);
        client.ask("SENTINEL MASTERS\r\n", format!("*1\r\n{fields}\r\n$4\r\nname\r\n"));
    }
}

#[test]
fn only_the_sentinel_port_calls_the_node_a_sentinel() {
    let (server, sentinel_port) = start(&[]);
    let (mut master, mut sentinel) = (connect(server.port), connect(sentinel_port));
    assert_eq!([master.ask("ROLE"), sentinel.ask("ROLE")], ["master 0 ", "sentinel mymaster"]);
    for (client, mode) in [(&mut master, "standalone"), (&mut sentinel, "sentinel")] {
        assert!(client.ask("HELLO").contains(&format!(" mode {mode} ")));
        assert!(client.ask("INFO server").contains(&format!("redis_mode:{mode}\r")));
    }
    let line = format!("master0:name=mymaster,status=ok,address=127.0.0.1:{},slaves=0,sentinels=1\r\n", server.port);
    assert!(sentinel.ask("INFO").ends_with(&line));
}

#[test]
fn refusals_have_reasons() {
    let (server, _) = start(&[]);
    let mut client = connect(server.port);
    for subcommand in ["MASTER", "REPLICAS", "SENTINELS", "CKQUORUM"] {
        assert_eq!(client.ask(&format!("SENTINEL {subcommand} other")), "ERR No such master with that name");
    }
    assert!(client.ask("SENTINEL CKQUORUM mymaster").starts_with("NOQUORUM "));
    assert!(client.ask("SENTINEL FAILOVER mymaster").contains("`pbcache ring`"));
    assert!(client.ask("SENTINEL HELP").contains("GET-MASTER-ADDR-BY-NAME"));
    assert!(client.ask("MULTI; SENTINEL MASTERS; EXEC").contains("not allowed inside a transaction; EXECABORT"));
    assert!(client.call(&["EVAL", "return redis.call('sentinel', 'masters')", "0"]).contains("not allowed from script"));
    let plain = Node::start(&["--cores", "1"]);
    assert!(connect(plain.port).ask(ADDRESS).ends_with("--redis_sentinel NAME"));
}

#[test]
fn a_draining_node_without_a_successor_names_nobody() {
    let (server, port) = start(&["--drain_delay", "60"]);
    let mut client = connect(port);
    assert_ne!(client.ask(ADDRESS), "nil");
    server.signal(libc::SIGTERM);
    support::wait::until(|| client.ask(ADDRESS) == "nil");
    assert_eq!(client.ask("SENTINEL MASTERS"), "");
    assert!(client.ask("SENTINEL MASTER mymaster").starts_with("ERR no node is ready"));
}

#[test]
fn the_user_sentinel_stands_in_for_default_at_the_sentinel_port_alone() {
    let site = Site::new();
    let path = site.root.join("users");
    std::fs::write(&path, "user default on >secret ~* &* +@all\n").unwrap();
    let (server, port) = start(&["--users_file", path.to_str().unwrap()]);
    let mut admin = connect(server.port);
    assert!(connect(port).ask(ADDRESS).starts_with("NOAUTH"));
    assert_eq!(admin.ask("AUTH secret; ACL SETUSER sentinel on nopass +sentinel +acl|whoami"), "OK; OK");
    assert_eq!(connect(port).ask(ADDRESS), format!("127.0.0.1 {}", server.port));
    assert!(connect(port).ask("GET a").starts_with("NOPERM"));
    assert!(connect(server.port).ask(ADDRESS).starts_with("NOAUTH"));
    // A right guess must look like a wrong one, because neither counts as a failure.
    for password in ["secret", "guess"] {
        assert_eq!(connect(port).ask(&format!("AUTH {password}; ACL WHOAMI")), "OK; sentinel");
    }
    assert_eq!(admin.ask("ACL SETUSER sentinel >other"), "OK");
    assert!(connect(port).ask(ADDRESS).starts_with("NOAUTH"));
    for (login, user) in [("AUTH other", "sentinel"), ("HELLO 2 AUTH default other", "sentinel"), ("AUTH secret", "default")] {
        assert!(connect(port).ask(&format!("{login}; ACL WHOAMI")).ends_with(&format!("; {user}")), "{login}");
    }
    assert!(connect(port).ask("AUTH guess").starts_with("WRONGPASS"));
    assert!(connect(server.port).ask("AUTH other").starts_with("WRONGPASS"));
    assert_eq!(admin.ask("ACL SETUSER sentinel off"), "OK");
    assert!(connect(port).ask("AUTH other").starts_with("WRONGPASS"));
}

#[test]
fn wrong_options_are_refused_with_the_remedy() {
    let port = free_port();
    let taken = format!("--redis_sentinel m --redis_sentinel_port {port}");
    for (options, remedy) in [
        ("--redis_sentinel_port 26379", "add --redis_sentinel NAME"),
        ("--redis_sentinel a,b", "without spaces or commas"),
        ("--redis_sentinel m --protocol ascii", "add --redis_port"),
        (&taken, "choose a free one"),
    ] {
        let output = command(port, &options.split(' ').collect::<Vec<_>>()).run_to_end();
        assert!(String::from_utf8_lossy(&output.stderr).contains(remedy), "{options}: {output:?}");
    }
}
