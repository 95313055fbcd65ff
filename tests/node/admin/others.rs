//! One node's reports on the whole ring: the other nodes' reports, a key's replicas on its owners, slow requests, unreachable nodes.
//!
//! Lives here: a ring of two as processes, asked at one of them. Not here: what a ring does (`tests/cluster`), shapes of a lone node (`api`).

use std::time::Duration;

use serde_json::Value;
use support::node::{Node, command};
use support::ports::free_port;

use crate::admin::api::{event, expect_as_described, json};
use crate::admin::asking::{self, get};
use crate::admin::get_until;

pub struct Pair {
    pub servers: Vec<Node>,
    ports: [u16; 2],
    pub admins: [u16; 2],
}

impl Pair {
    /// Two nodes with two copies of everything.
    pub fn start(options: &[&str]) -> Self {
        let (ports, admins) = ([free_port(), free_port()], [free_port(), free_port()]);
        let servers = ports.iter().zip(admins).map(|(&port, admin)| {
            let admin = admin.to_string();
            let nodes = ports.map(|port| format!("127.0.0.1:{port}"));
            let mut words = vec!["--admin_port", &admin, "--admin_keys", "--cores", "2", "--redundancy", "2"];
            nodes.iter().for_each(|node| words.extend(["--ringnode", node]));
            words.extend(options);
            Node::spawn(command(port, &words), port)
        });
        Self { servers: servers.collect(), ports, admins }
    }

    pub fn id(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.ports[node])
    }

    /// Keys in the order of their numbers whose first owner is this node.
    fn keys_of(&self, node: usize) -> impl Iterator<Item = String> + '_ {
        let (id, admin) = (self.id(node), self.admins[0]);
        let is_first =
            move |key: &String| json(&get(admin, &format!("/api/v1/where?key={key}")))["owners"][0]["id"] == id.as_str();
        (0..200).map(|number| format!("k{number}")).filter(is_first)
    }
}

fn node<'v>(nodes: &'v Value, id: &str) -> &'v Value {
    nodes["nodes"].as_array().unwrap().iter().find(|node| node["id"] == id).unwrap()
}

#[test]
fn any_node_tells_of_all_of_them() {
    let pair = Pair::start(&[]);
    let [first, second] = pair.admins;
    let document = json(&get(first, "/api/v1/openapi.json"));
    let mut client = pair.servers[0].connect();
    for key in 0..50 {
        client.ask(format!("set k{key} 0 100 5\r\nhello\r\n"), "STORED\r\n");
    }
    let other = pair.id(1);
    let answer = get_until(first, "/api/v1/nodes", |answer| node(&json(answer), &other)["report"]["items"] == 50);
    let nodes = json(&answer);
    expect_as_described(&document, "/api/v1/nodes", &nodes);
    assert_eq!((&nodes["nodes"][0]["id"], nodes["nodes"].as_array().unwrap().len()), (&pair.id(0).as_str().into(), 2));
    assert_eq!(node(&nodes, &other)["report"]["peers"][0]["id"], pair.id(0).as_str(), "{nodes}");
    // The stream tells the same.
    let told = event(second, |event| event["nodes"].is_array());
    expect_as_described(&document, "/api/v1/events", &told);
    for path in ["peers", "handoff", "ring"] {
        let path = format!("/api/v1/{path}");
        expect_as_described(&document, &path, &json(&get(first, &path)));
    }
    get_until(first, "/api/v1/peers", |answer| json(answer)["copies_sent"].as_u64() > Some(0));
    expect_as_described(&document, "/api/v1/partitions", &json(&get(first, &format!("/api/v1/partitions?target={other}"))));
    let item = json(&get(second, "/api/v1/key?key=k7"));
    expect_as_described(&document, "/api/v1/key", &item);
    let copies = item["copies"].as_array().unwrap();
    assert_eq!((copies.len(), copies.iter().filter(|copy| copy["serves"] == true).count()), (2, 1), "{item}");
    assert!(copies.iter().all(|copy| copy["copy"]["version"] == copies[0]["copy"]["version"]), "{item}");
    assert_eq!(copies[0]["copy"]["size_bytes"], 5, "{item}");
}

#[test]
fn a_node_that_is_away_is_not_asked_and_what_waits_for_it_is_told() {
    let mut pair = Pair::start(&[]);
    let mut client = pair.servers[0].connect();
    client.ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
    let (admin, other) = (pair.admins[0], pair.id(1));
    get_until(admin, "/api/v1/nodes", |answer| node(&json(answer), &other)["report"].is_object());
    pair.servers[1].signal(libc::SIGKILL);
    pair.servers[1].wait(Duration::from_secs(10));
    for key in 0..50 {
        client.ask(format!("set k{key} 0 0 1\r\nx\r\n"), "STORED\r\n");
    }
    let handoff = get_until(admin, "/api/v1/handoff", |answer| json(answer)["targets"][0]["pending"] == 50);
    let target = &json(&handoff)["targets"][0];
    assert_eq!((&target["id"], &target["created"]), (&other.as_str().into(), &50.into()));
    let nodes = get_until(admin, "/api/v1/nodes", |answer| node(&json(answer), &other)["trouble"] == "it is away");
    assert!(node(&json(&nodes), &other)["report"].is_null());
    let item = json(&get(admin, "/api/v1/key?key=k7"));
    let away = item["copies"].as_array().unwrap().iter().find(|copy| copy["id"] == other.as_str()).unwrap();
    assert_eq!((&away["state"], &away["trouble"], &away["copy"]), (&"away".into(), &"it is away".into(), &Value::Null));
}

/// Symptom: the page's list of changes lost a member's death once it was back. Cause: only present outages were known. Cure: the node keeps
/// their begins and ends.
#[test]
fn an_outage_is_listed_after_its_end() {
    let mut pair = Pair::start(&[]);
    let (admin, other, mut client) = (pair.admins[0], pair.id(1), pair.servers[0].connect());
    let mut until_last_is = |reachable: bool| {
        json(&get_until(admin, "/api/v1/members", |answer| {
            // Only a link that is needed is made again.
            client.ask("set k 0 0 1 noreply\r\nx\r\nmn\r\n", "MN\r\n");
            json(answer)["outages"].as_array().unwrap().last().is_some_and(|last| last["reachable"] == reachable)
        }))
    };
    drop(pair.servers.pop());
    let during = until_last_is(false);
    let words = ["--cores", "2", "--redundancy", "2", "--ringnode", &pair.id(0), "--ringnode", &other];
    let _restarted = Node::spawn(command(pair.ports[1], &words), pair.ports[1]);
    let after = until_last_is(true);
    expect_as_described(&json(&get(admin, "/api/v1/openapi.json")), "/api/v1/members", &after);
    let [.., begin, end] = &after["outages"].as_array().unwrap()[..] else { panic!("{after}") };
    assert_eq!(Some(begin), during["outages"].as_array().unwrap().last());
    assert_eq!((&begin["node"], &end["node"]), (&other.as_str().into(), &other.as_str().into()));
    assert!(begin["unix_ms"].as_u64() < end["unix_ms"].as_u64(), "{after}");
}

#[test]
fn keys_of_other_databases_are_shown_at_any_node_as_they_are_stored() {
    let pair = Pair::start(&[]);
    let set = "*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3\r\none\r\n";
    pair.servers[0].connect().ask(set, "+OK\r\n+OK\r\n");
    for admin in pair.admins {
        assert_eq!(json(&get(admin, "/api/v1/key?key=%00%01k"))["value"], "one");
        for absent in ["k", "%00", "%00%00", "%00%ffk", "%00%80k", "%00%ff%7b%ff%7dk"] {
            assert_eq!(get(admin, &format!("/api/v1/key?key={absent}")).status, 404, "{absent}");
        }
    }
}

/// Symptom: with the same `--memory_size 64`, a founder showed 57.6 MiB and its joiners 64. Cause: the share for hints left the founder's
/// arena and was counted nowhere. Cure: the arena remembers it.
#[test]
fn a_founder_shows_the_memory_that_it_was_given() {
    let (founder, admin) = crate::admin::start(&["--cores", "1", "--memory_size", "64"]);
    let _joiner = Node::start(&["--cores", "1", "--join", &founder.address().to_string()]);
    get_until(admin, "/api/v1/ring", |answer| json(answer)["nodes"][1].is_object());
    assert_eq!(founder.connect().stat("", "limit_maxbytes"), (64 << 20).to_string());
}

/// Symptom: the first visitors of `/api/v1/nodes` asked the whole ring one after the other. Cause: none looked again after its wait for the
/// turn. Cure: they share the first answer.
#[test]
fn the_first_visitors_share_one_round_of_questions() {
    let pair = Pair::start(&[]);
    // The round lasts until this node is given up.
    pair.servers[1].signal(libc::SIGSTOP);
    let admin = pair.admins[0];
    let visitors = [(); 3].map(|()| std::thread::spawn(move || get(admin, "/api/v1/nodes").body));
    let [first, second, third] = visitors.map(|visitor| visitor.join().unwrap());
    assert!(first == second && second == third, "{first}\n{second}\n{third}");
}

#[test]
fn who_waits_for_a_slow_node_is_remembered() {
    let pair = Pair::start(&["--slow_ms", "100"]);
    let mut client = pair.servers[0].connect();
    let key = pair.keys_of(1).next().unwrap();
    client.ask(format!("set {key} 0 0 1\r\nx\r\n"), "STORED\r\n");
    let admin = pair.admins[0];
    let mut ask_slowly = || {
        pair.servers[1].signal(libc::SIGSTOP);
        client.send(format!("mg {key} v\r\n"));
        std::thread::sleep(Duration::from_millis(300));
        pair.servers[1].signal(libc::SIGCONT);
        client.expect("VA 1\r\nx\r\n");
    };
    // On a busy machine, the set may have been slow too.
    let waits = |request: &&Value| request["what"] == "answer from elsewhere" && request["operation"] != "store";
    // Where the node that is asked hardly runs itself, it may have heard of the request late.
    let slow = json(&get_until(admin, "/api/v1/slow", |answer| {
        let is_told = json(answer)["requests"].as_array().unwrap().iter().any(|request| waits(&request));
        if !is_told {
            ask_slowly();
        }
        is_told
    }));
    expect_as_described(&json(&get(admin, "/api/v1/openapi.json")), "/api/v1/slow", &slow);
    let request = slow["requests"].as_array().unwrap().iter().find(waits).expect("it waited for the other node");
    assert!(request["took_s"].as_f64().is_some_and(|seconds| (0.1..20.0).contains(&seconds)), "{request}");
    let address = format!("tcp:{}", client.stream.local_addr().unwrap());
    assert_eq!((&request["operation"], &request["client"]), (&"get".into(), &address.as_str().into()), "{request}");
    assert_eq!(request["owners"][0], pair.id(1).as_str(), "{request}");
    assert!(request["partition"].as_u64().is_some_and(|partition| partition < 4096));
    // A node that does not answer delays who asks of the ring by two seconds at most.
    pair.servers[1].signal(libc::SIGSTOP);
    let started = std::time::Instant::now();
    asking::get(admin, "/api/v1/nodes");
    let waited = started.elapsed();
    pair.servers[1].signal(libc::SIGCONT);
    assert!(waited < Duration::from_secs(10), "{waited:?}");
}

/// Symptom: the verdict told half of the dirty partitions. Cause: it took the highest count of a core. Cure: the counts are added.
#[test]
#[ignore = "slow"]
fn dirty_partitions_of_all_cores_are_counted() {
    let mut pair = Pair::start(&["--memory_size", "32", "--handoff_memory", "1"]);
    drop(pair.servers.pop());
    let (admin, mut client) = (pair.admins[0], pair.servers[0].connect());
    for key in 0..3000 {
        client.ask(format!("set {key:0240} 0 0 1\r\nx\r\n"), "STORED\r\n");
    }
    let count = json(&get(admin, &format!("/api/v1/partitions?target={}", pair.id(1))))["dirty"].as_array().unwrap().len();
    assert!((100..4096).contains(&count), "{count}");
    get_until(admin, "/api/v1/node", |answer| answer.body.replace(',', "").contains(&format!("\"{count} of 4096 partitions")));
    assert_eq!(json(&get(admin, "/api/v1/handoff"))["targets"][0]["dirty_partitions"], count);
    assert_eq!(crate::admin::sample(&get(admin, "/metrics").body, "pbcache_dirty_partitions", ""), count as f64);
    let index = usize::from(pair.id(0) < pair.id(1));
    assert_eq!(client.stat("handoff", &format!("{index}:dirty_partitions")), count.to_string());
}
