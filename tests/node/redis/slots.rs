//! `--redis_cluster` on a lone node.
//!
//! Lives here: what cluster clients ask of one node. Not here: rings (`cluster/slots.rs`), real clients (`clients`).

use support::node::Node;
use support::ports::free_port;
use support::redis::Redis;

fn connect(port: u16) -> Redis {
    Redis::connect(&format!("127.0.0.1:{port}"))
}

#[test]
fn a_lone_node_has_all_slots_at_the_port_that_was_called() {
    let redis_port = free_port();
    let server = Node::start(&["--cores", "2", "--redis_cluster", "even", "--redis_port", &redis_port.to_string()]);
    let id = connect(server.port).ask("CLUSTER MYID");
    assert!(id.len() == 40 && id.bytes().all(|digit| digit.is_ascii_hexdigit()));
    for port in [server.port, redis_port] {
        let mut client = connect(port);
        assert_eq!(client.ask("CLUSTER SLOTS"), format!("0 16383 127.0.0.1 {port} {id} "));
        assert_eq!(
            client.ask("CLUSTER NODES"),
            format!("{id} 127.0.0.1:{port}@{port} myself,master - 0 0 1 connected 0-16383\n")
        );
        let node =
            format!("id {id} port {port} ip 127.0.0.1 endpoint 127.0.0.1 role master replication-offset 0 health online");
        assert_eq!(client.ask("CLUSTER SHARDS"), format!("slots 0 16383 nodes {node}"));
    }
    let mut client = connect(server.port);
    assert!(client.ask("CLUSTER INFO").starts_with("cluster_state:ok\r\ncluster_slots_assigned:16384\r\n"));
    assert!(client.ask("HELLO").contains(" mode cluster "));
    assert!(["redis_mode:cluster\r", "cluster_enabled:1\r"].iter().all(|line| client.ask("INFO").contains(line)));
    assert_eq!(client.ask(&format!("READONLY; ASKING; READWRITE; CLUSTER REPLICAS {id}")), "OK; OK; OK; ");
    assert_eq!(client.ask("CLUSTER REPLICAS x"), "ERR Unknown node x");
    assert!(client.ask("CLUSTER MEET 127.0.0.1 1").contains("`pbcache ring`"));
}

#[test]
fn clients_are_told_the_advertised_or_the_announced_address() {
    let server = Node::start(&["--cores", "1", "--redis_cluster", "even", "--advertise", "127.0.0.9:7"]);
    let mut client = connect(server.port);
    assert!(client.ask("CLUSTER SLOTS").starts_with("0 16383 127.0.0.9 7 "));
    assert_eq!(client.ask("CONFIG SET cluster-announce-ip cache.example cluster-announce-port 8"), "OK");
    assert!(client.ask("CLUSTER SLOTS").starts_with("0 16383 cache.example 8 "));
    assert!(client.call(&["CONFIG", "SET", "cluster-announce-ip", "a b"]).contains("IP address or a host name"));
}

#[test]
fn slots_are_those_of_the_specification() {
    let server = Node::start(&["--cores", "2", "--redis_cluster", "even"]);
    let mut client = connect(server.port);
    for (name, slot) in
        [("123456789", 0x31c3), ("foo", 12182), ("a{foo}b{bar}", 12182), ("foo{}{bar}", 8363), ("a{{bar}}", 4015), ("", 0)]
    {
        assert_eq!(client.call(&["CLUSTER", "KEYSLOT", name]), slot.to_string(), "{name}");
    }
    assert_eq!(
        client.ask("MSET foo 1 {foo}a 2 bar 3; CLUSTER COUNTKEYSINSLOT 12182; CLUSTER COUNTKEYSINSLOT 16383"),
        "OK; 2; 0"
    );
    assert_eq!(client.ask("CLUSTER GETKEYSINSLOT 12182 9; CLUSTER GETKEYSINSLOT 12182 0"), "foo {foo}a; ");
    assert_eq!(client.ask("CLUSTER GETKEYSINSLOT 12182 1").split(' ').count(), 1);
    assert_eq!(
        client.ask("CLUSTER COUNTKEYSINSLOT 16384; CLUSTER GETKEYSINSLOT 1 -1"),
        "ERR Invalid slot; ERR Invalid slot or number of keys"
    );
    let hiding = Node::start(&["--cores", "1", "--redis_cluster", "even", "--disable_dumping"]);
    assert!(connect(hiding.port).ask("CLUSTER GETKEYSINSLOT 1 1").contains("disabled"));
}
