//! Rings of real nodes with a fault that is no clean death: a slow node, a split, a broken link, a failed disk, a wrong clock.
//!
//! Lives here: a ring whose links pass a proxy, and the faults of its network. Not here: such faults by the thousand (`simulation`).

mod clocks;
mod operations;
mod overlap;
mod pops;
mod removal;
mod secrets;

use std::time::Duration;

use support::ports::free_port;
use support::redis::Redis;
use support::redis_server::Folder;
use support::ring::{PORT, Ring, command};
use support::wait::until;
use support::ways::Ways;

use crate::admin_get;

const KEYS_COUNT: usize = 40;

/// Three nodes with two replicas, whose database 1 is kept.
struct ProxiedRing {
    ring: Ring,
    ways: Ways,
    admin_ports: [u16; 3],
}

impl ProxiedRing {
    /// Every counter is 1, and is in database 0 too.
    fn start(options: &[&str]) -> Self {
        Self::apart(options, Duration::ZERO)
    }

    /// Starts such a ring with a delay in each direction of every link.
    fn apart(options: &[&str], delay: Duration) -> Self {
        let (mut ring, admin_ports) = (Ring::unstarted(3), [(); 3].map(|()| free_port()));
        let ways = Ways::new(&[0, 1, 2].map(|node| ring.address(node))).unwrap();
        for (node, admin_port) in admin_ports.into_iter().enumerate() {
            (0..3).for_each(|other| ways.slow(node, other, delay));
            let mut command = command(ring.ip(node), &[]);
            command
                .args(["--cores=2", "--redundancy=2", "--database=1=keep", &format!("--admin_port={admin_port}")])
                .args(options);
            command.args(["--node_id", &format!("n{node}")]).args((0..3).map(|other| {
                let address = if other == node { ring.address(node) } else { ways.address(node, other) };
                format!("--ringnode={address}/id=n{other}")
            }));
            ring.spawn(node, command);
        }
        (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(60), "yes"));
        (0..2).for_each(|database| assert_eq!(ask_all(&ring, 0, database, "INCR"), ["1"; KEYS_COUNT]));
        Self { ring, ways, admin_ports }
    }

    fn cut(&self, one: usize, other: usize) {
        self.ways.cut(one, other);
        self.ways.cut(other, one);
    }

    /// Cuts node 0 off, and has its cores notice that.
    fn isolate(&self) {
        (1..3).for_each(|other| self.cut(0, other));
        ask_all(&self.ring, 0, 0, "GET");
    }

    fn heal(&self) {
        self.ways.heal(true);
        (0..3).for_each(|node| assert_eq!(self.ring.connect(node).settled(60), "yes"));
    }
}

/// Sends a command for every key at once. The command's other words follow the key.
fn ask_all(ring: &Ring, node: usize, database: u8, command: &str) -> Vec<String> {
    let mut client = Redis::connect(&format!("{}:{PORT}", ring.ip(node)));
    assert_eq!(client.ask(&format!("SELECT {database}")), "OK");
    let (name, rest) = command.split_at(command.find(' ').unwrap_or(command.len()));
    (0..KEYS_COUNT).for_each(|key| client.send(&format!("{name} k{key}{rest}")));
    (0..KEYS_COUNT).map(|_| client.answer()).collect()
}

fn data_dir(folder: &Folder) -> String {
    format!("--data_dir={}/{{ip}}", folder.path().display())
}

fn is_refusal(reply: &str) -> bool {
    reply.starts_with("CLUSTERDOWN")
}

/// Symptom: with a round trip of 350 ms to one node, every request at every node failed, and no log named a cause.
#[test]
#[ignore = "slow"]
fn a_slow_node_counts_as_down_until_it_is_quick_again() {
    let nodes = ProxiedRing::start(&["--failure_timeout=2000"]);
    for other in 1..3 {
        nodes.ways.slow(0, other, Duration::from_millis(175));
        nodes.ways.slow(other, 0, Duration::from_millis(175));
    }
    for node in 1..3 {
        until(|| {
            ask_all(&nodes.ring, node, 0, "GET");
            nodes.ring.node(node).log().contains("no link to n0: it answers too slowly")
        });
    }
    until(|| ask_all(&nodes.ring, 1, 1, "SET 1") == ["OK"; KEYS_COUNT]);
    assert_eq!(ask_all(&nodes.ring, 2, 1, "GET"), ["1"; KEYS_COUNT]);
    assert!(!nodes.ring.node(1).log().contains("reachable again"));
    let (admin, fault) = (nodes.admin_ports[1], r#"pbcache_peer_fault{node="n0",cause="slow"} 1"#);
    assert!(admin_get(admin, "/metrics").contains(fault));
    assert!(admin_get(admin, "/api/v1/safety").contains("n0 counts as down: it answers too slowly"));
    until(|| nodes.ring.connect(1).stat("handoff wait 1", "waits_for").contains("it answers too slowly"));
    nodes.heal();
    assert_eq!(ask_all(&nodes.ring, 0, 1, "INCR"), ["2"; KEYS_COUNT]);
    assert!(nodes.ring.node(1).log().contains("member n0 is reachable again"));
    assert!(!admin_get(admin, "/metrics").contains(fault));
}

/// Symptom: distant nodes never made a link over TLS. Cause: all round trips of a handshake had to fit into 0.5 s. The proxy does not
/// delay TCP's own, so on a real network that limit was lower.
#[test]
#[ignore = "slow"]
fn nodes_that_are_170_ms_apart_form_a_ring_over_tls() {
    let folder = Folder::new();
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "the secret of a ring on loopback").unwrap();
    let options = ["--cluster_tls", &format!("--cluster_secret_file={}", secret.display())];
    let nodes = ProxiedRing::apart(&options, Duration::from_millis(85));
    assert_eq!(ask_all(&nodes.ring, 2, 1, "INCR"), ["2"; KEYS_COUNT]);
}

/// Symptom: a node that was cut off erased the majority's writes of kept keys, read such keys as absent, and WAIT counted a replica.
#[test]
fn a_node_that_is_cut_off_serves_its_cache_and_builds_on_no_kept_value() {
    let nodes = ProxiedRing::start(&[]);
    let mut lone = Redis::connect(&nodes.ring.id(0));
    assert_eq!(lone.ask("SET before 1; WAIT 1 100"), "OK; 1");
    nodes.isolate();
    assert_eq!(ask_all(&nodes.ring, 1, 1, "GET"), ["1"; KEYS_COUNT]);
    assert_eq!(ask_all(&nodes.ring, 1, 1, "INCR"), ["2"; KEYS_COUNT]);
    assert!(ask_all(&nodes.ring, 0, 1, "INCRBY 100").iter().all(|reply| is_refusal(reply)));
    let reads = ask_all(&nodes.ring, 0, 1, "GET");
    assert!(reads.iter().all(|reply| reply == "1" || is_refusal(reply)) && reads.iter().any(|reply| is_refusal(reply)));
    assert!(ask_all(&nodes.ring, 0, 0, "INCR").iter().all(|reply| reply == "1" || reply == "2"));
    assert_eq!(lone.ask("SELECT 1; SET plain 1; WAIT 1 100"), "OK; OK; 0");
    nodes.heal();
    assert_eq!(ask_all(&nodes.ring, 0, 1, "INCR"), ["3"; KEYS_COUNT]);
    until(|| lone.ask("GET plain; WAIT 1 100") == "1; 1");
}

#[test]
fn a_minority_serves_kept_keys_if_it_is_told_to() {
    let nodes = ProxiedRing::start(&["--minority=serve"]);
    assert_eq!(nodes.ring.connect(0).stat("settings", "pbcache_minority"), "serve");
    nodes.isolate();
    assert!(ask_all(&nodes.ring, 0, 1, "INCR").contains(&"2".into()));
}

/// Symptom: with one broken link, both of its ends coordinated a kept counter, and gave numbers twice.
#[test]
#[ignore = "slow"]
fn the_end_of_a_broken_link_stands_in_for_no_kept_key() {
    let nodes = ProxiedRing::start(&["--failure_timeout=2000"]);
    nodes.cut(0, 1);
    (0..2).for_each(|node| _ = ask_all(&nodes.ring, node, 0, "GET"));
    let replies = [0, 1, 2].map(|node| ask_all(&nodes.ring, node, 1, "INCR"));
    assert!(replies[..2].iter().all(|replies| replies.iter().any(|reply| is_refusal(reply))), "{replies:?}");
    assert!(replies[2].iter().all(|reply| reply.parse::<u8>().is_ok()), "{replies:?}");
    nodes.heal();
    let count_of = |key: usize| 1 + replies.iter().filter(|replies| !is_refusal(&replies[key])).count();
    assert_eq!(ask_all(&nodes.ring, 0, 1, "GET"), (0..KEYS_COUNT).map(|key| count_of(key).to_string()).collect::<Vec<_>>());
}

/// Symptom: in a ring that was only busy, thousands of writes failed with "may have been executed". Cause: commands waited on a link for
/// longer than they live, and were sent again all at once. Cure: a window that shrinks with the queue.
#[test]
#[ignore = "slow"]
fn a_ring_whose_links_are_full_answers_later() {
    const DEPTH: usize = 250;
    let nodes = ProxiedRing::start(&["--failure_timeout=2000"]);
    (0..9).for_each(|way| nodes.ways.narrow(way / 3, way % 3, 500));
    let mut clients: Vec<_> = (0..120).map(|number| nodes.ring.connect(number % 3)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let appends = (0..DEPTH).map(|index| format!("APPEND {number}:{index} {}\r\n", "v".repeat(150)));
        client.send(appends.collect::<String>().as_bytes());
    }
    for (number, client) in clients.iter_mut().enumerate() {
        (0..DEPTH).for_each(|index| assert_eq!(client.read_line(), ":150", "{number}: {index}"));
    }
}
