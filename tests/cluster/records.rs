//! Records in a ring of real nodes: every door at every node, and the order of a connection's requests.
//!
//! Lives here: what needs connections. Not here: faults (`simulation::records`).

use support::redis::Redis;
use support::ring::Ring;

#[test]
fn a_record_is_served_and_deleted_at_any_node() {
    let ring = Ring::start(3, &["--cores", "2", "--redundancy", "2"]);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let http = |node: usize, line: &str| {
        let mut client = ring.connect(node);
        client.send(format!("{line} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes());
        String::from_utf8(client.read_to_end()).unwrap()
    };
    for (node, database) in [(0, 0), (1, 0), (2, 0), (0, 1), (1, 1), (2, 1)] {
        let mut client = Redis::connect(&ring.id(node));
        let commands = "HSET r f 1; SET {r}:a 1; RECORD DEL r; SET {r}:b 1; EXISTS r {r}:a; KEYS {r}*; SCAN 0 MATCH {r}*";
        assert_eq!(client.ask(&format!("SELECT {database}; {commands}")), "OK; 1; OK; OK; OK; 0; {r}:b; 0 {r}:b");
    }
    let mut client = Redis::connect(&ring.id(0));
    let items: String = (0..400).map(|number| format!(" {number} {number:01000}")).collect();
    assert_eq!(client.ask(&format!("HSET long{items}")), "400");
    for node in 0..3 {
        let mut meta = ring.connect(node);
        assert_eq!([meta.line("ms r 1 Gf k\r\n1\r\n"), meta.set("{r}:a")], ["HD kr", "STORED"]);
        assert!(http(node, "GET /_/record/r").ends_with("\r\n\r\n{\"f\":\"1\"}\n"));
        let answer = http(node, "GET /_/record/long");
        let record: serde_json::Map<_, _> = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
        assert_eq!(record.len(), 400);
        assert!(http(node, "DELETE /_/record/r").starts_with("HTTP/1.1 204"));
        assert_eq!(meta.get("{r}:a"), None);
    }
}
