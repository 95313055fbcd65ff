//! The links between the ordered threads of real nodes: who gets one, and what clients feel when one ends.
//!
//! Lives here: these stories, and the bytes of the handshake. Not here: the order of histories (`simulation`).

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use pbcache::peer::agreement::{Feature, Offer};
use pbcache::peer::handshake::{Identity, Local, NONCE_BYTES};
use pbcache::peer::stream::Stream;
use support::node::Node;
use support::ring::{self, Client, PORT, Ring};
use support::wait::until;

use super::{ORDERED, call, connect, joined, keys_of_all_groups, listed, reply};
use crate::redis::collections::request;

/// Writes a key of every group through one node, and reads them through others.
#[track_caller]
pub fn is_shared(ring: &Ring, writer: usize, readers: &[usize], value: &str) {
    let (keys, mut client) = (keys_of_all_groups("key"), connect(ring, writer));
    client.send(&keys.iter().flat_map(|key| request(&["SET", key, value])).collect::<Vec<u8>>());
    keys.iter().for_each(|key| assert_eq!(reply(&mut client), "OK", "{key}"));
    readers.iter().for_each(|reader| has_all(ring, *reader, value));
}

#[track_caller]
pub fn has_all(ring: &Ring, node: usize, value: &str) {
    let (keys, mut client) = (keys_of_all_groups("key"), connect(ring, node));
    client.send(&keys.iter().flat_map(|key| request(&["GET", key])).collect::<Vec<u8>>());
    keys.iter().for_each(|key| assert_eq!(reply(&mut client), value, "{key} at node {node}"));
}

/// Values longer than a read, and more of them than a socket holds.
fn long_values_pass(ring: &Ring) {
    let (value, keys) = ("0123456789".repeat(70_000), &keys_of_all_groups("long")[..12]);
    let (mut writer, mut reader) = (connect(ring, 0), connect(ring, 1));
    writer.send(&keys.iter().flat_map(|key| request(&["SET", key, &value])).collect::<Vec<u8>>());
    keys.iter().for_each(|_| assert_eq!(reply(&mut writer), "OK"));
    keys.iter().for_each(|key| assert!(call(&mut reader, &["GET", key]) == value, "{key}"));
}

/// Counts in every group through a node while `change` happens. Each answer must be the next number.
pub fn counts_while(ring: &mut Ring, node: usize, stem: &str, change: impl FnOnce(&mut Ring)) {
    let (mut client, keys) = (connect(ring, node), keys_of_all_groups(stem));
    let state = Arc::new((AtomicUsize::new(0), AtomicBool::new(false)));
    let shared = state.clone();
    let counter = std::thread::spawn(move || {
        let (rounds, is_over) = &*shared;
        while !is_over.load(Relaxed) {
            client.send(&keys.iter().flat_map(|key| request(&["INCR", key])).collect::<Vec<u8>>());
            let expected = (rounds.load(Relaxed) + 1).to_string();
            keys.iter().for_each(|key| assert_eq!(reply(&mut client), expected, "{key}"));
            rounds.fetch_add(1, Relaxed);
            // Leaves CPU time to the tests beside this one.
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    let goes_on = || {
        let before = state.0.load(Relaxed);
        until(|| state.0.load(Relaxed) >= before + 2 || counter.is_finished());
    };
    goes_on();
    change(ring);
    goes_on();
    state.1.store(true, Relaxed);
    counter.join().unwrap();
}

#[test]
#[ignore = "slow"]
fn any_node_answers_through_every_door() {
    let ring = listed(3, &["--ordered_prefix", "lock:", "--cores", "2"]);
    (0..3).for_each(|node| is_shared(&ring, node, &[0, 1, 2], &format!("from {node}")));
    long_values_pass(&ring);
    assert_eq!(ring.connect(0).get(&keys_of_all_groups("key")[0]), None, "database 0 is another one");
    assert_eq!(ring.connect(0).line("add lock:a 0 0 3\r\none\r\n"), "STORED");
    assert_eq!(ring.connect(1).line("add lock:a 0 0 3\r\ntwo\r\n"), "NOT_STORED");
    assert_eq!(call(&mut connect(&ring, 2), &["GET", "lock:a"]), "one");
    let put = "PUT /lock:a HTTP/1.1\r\nHost: cache\r\nContent-Length: 5\r\n\r\nthree";
    assert!(ring.connect(2).line(put).starts_with("HTTP/1.1 20"));
    assert_eq!(call(&mut connect(&ring, 1), &["GET", "lock:a"]), "three");
    assert_eq!(ring.connect(0).get("lock:a").as_deref(), Some("three"));
}

#[test]
#[ignore = "slow"]
fn nobody_feels_a_killed_leader_and_a_minority_refuses() {
    let mut ring = listed(3, &[]);
    counts_while(&mut ring, 0, "count", |ring| ring.kill(2));
    ring.kill(1);
    let (keys, mut client) = (keys_of_all_groups("count"), connect(&ring, 0));
    client.send(&[request(&["GET", &keys[0]]), request(&["INCR", &keys[1]])].concat());
    let [read, write] = [reply(&mut client), reply(&mut client)];
    assert!(read.starts_with("-CLUSTERDOWN") && write.starts_with('-'), "{read}, {write}");
}

#[test]
fn a_lone_node_keeps_its_keys_when_others_join_and_a_front_node_answers() {
    let mut ring = joined(1, &[]);
    is_shared(&ring, 0, &[], "early");
    let owner = ring.join(0, &[]);
    has_all(&ring, owner, "early");
    let front = ring.join(0, &["--weight", "0"]);
    has_all(&ring, front, "early");
    is_shared(&ring, front, &[0, owner], "late");
}

#[test]
#[ignore = "slow"]
fn links_follow_the_secret_into_tls() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("ordered-secret-{}", std::process::id()));
    std::fs::write(&path, "the secret of an ordered ring").unwrap();
    let mut ring = joined(1, &["--cluster_secret_file", path.to_str().unwrap()]);
    is_shared(&ring, 0, &[], "early");
    // Only the front nodes call, so one link is asked for in TLS and one is invited into it.
    let owner = ring.join(0, &["--cluster_tls"]);
    let fronts = [ring.join(0, &["--weight", "0"]), ring.join(0, &["--weight", "0", "--cluster_tls"])];
    std::fs::remove_file(path).unwrap();
    has_all(&ring, fronts[0], "early");
    is_shared(&ring, fronts[1], &[0, owner, fronts[0]], "late");
    long_values_pass(&ring);
}

#[test]
fn nodes_with_other_ordered_options_are_refused() {
    let (ring, own) = (joined(1, &["--ordered_prefix", "lock:"]), ring::addresses(1).remove(0));
    let others = [
        "--database 2=ordered",
        "--database 3=ordered --ordered_prefix lock:",
        "--database 2=ordered --ordered_prefix lock: --ordered_copies 5",
    ];
    for other in others {
        let said = ring::start(&own, &words(&format!("--cores 1 --admin_port 0 --join {} {other}", ring.id(0)))).unwrap_err();
        assert!(said.contains("give both the same --database, --ordered_prefix and --ordered_copies."), "{other}: {said}");
    }
    let said = ring::start(&own, &words(&format!("{} --memory_file /dev/shm/none", ORDERED.join(" ")))).unwrap_err();
    assert!(said.contains("--memory_file does not keep ordered databases"), "{said}");
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(String::from).collect()
}

const ORDERED_CORE: u16 = 0xfffe;

/// A real node, and the test as the only other member of its list.
struct Mock {
    _node: Node,
    listener: TcpListener,
    /// Of the node, and of the mock.
    ids: [String; 2],
}

impl Mock {
    fn start() -> Self {
        let addresses = ring::addresses(2);
        let ids = [0, 1].map(|node| format!("{}:{PORT}", addresses[node]));
        let listener = TcpListener::bind(&ids[1]).unwrap();
        let options = format!("{} --ordered_prefix lock: --ringnode {}", ORDERED.join(" "), ids.join(","));
        Self { _node: ring::start(&addresses[0], &words(&options)).unwrap(), listener, ids }
    }

    /// The mock's side of a handshake, as a node of a ring with this id.
    fn side(&self, ring_id: u64) -> (Local, Arc<Offer>) {
        let mut offer = Offer::new(pbcache::types::built_in(), 1 << 20);
        offer.features |= 1 << 7;
        let identity = Identity {
            cluster: "pbcache".into(),
            id: self.ids[1].clone(),
            incarnation: 1,
            view: ring_id,
            buckets: 0,
            redundancy: 1,
            together: 0,
            cores: 1,
            unix_ms: std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64,
            target_core: ORDERED_CORE,
        };
        (Local { identity, key: None, nonce: [1; NONCE_BYTES], is_known: true }, Arc::new(offer))
    }

    /// Takes the node's next call to the ordered thread. Returns behind the handshake.
    fn answer(&self) -> TcpStream {
        for mut socket in self.listener.incoming().take(100).map(Result::unwrap) {
            let (local, offer) = self.side(0);
            let mut stream = Stream::called_with(local, offer);
            if let Some(Identity { target_core: ORDERED_CORE, view, together, .. }) = shake(&mut socket, &mut stream) {
                assert_eq!((view, together), (0, 0xcc38 << 112), "released bytes");
                assert!(stream.agreement().unwrap().has(Feature::Ordered));
                return socket;
            }
        }
        panic!("the ordered thread does not call");
    }

    /// Calls the node's ordered thread. Returns whether that says anything behind the handshake.
    fn is_linked_as(&self, ring_id: u64) -> bool {
        let [target, source] = self.ids.each_ref().map(|id| id.parse::<SocketAddr>().unwrap());
        let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::new(source.ip(), 0).into()).and_then(|()| socket.connect(&target.into())).unwrap();
        let (mut socket, mut stream, (local, offer)) = (TcpStream::from(socket), Stream::silent(0), self.side(ring_id));
        stream.call_with(local, offer);
        shake(&mut socket, &mut stream).expect("the handshake succeeds");
        stream.has_pending() || matches!(socket.read(&mut [0; 64]), Ok(1..))
    }
}

/// The other side of a handshake; `None` if that has given up.
fn shake(socket: &mut TcpStream, stream: &mut Stream) -> Option<Identity> {
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let (mut bytes, mut other) = ([0; 16 << 10], None);
    loop {
        socket.write_all(&std::mem::take(&mut stream.output.bytes)).ok()?;
        if other.is_some() {
            return other;
        }
        let count = socket.read(&mut bytes).ok().filter(|count| *count > 0)?;
        other = stream.handshake(&bytes[..count]).unwrap();
    }
}

#[test]
fn a_link_that_is_garbled_or_silent_is_made_again() {
    let mock = Mock::start();
    for said in [&b""[..], b"\x02\0\0\0\x01\0"] {
        let mut socket = mock.answer();
        _ = socket.write_all(said);
        // Beacons come until the node ends the link.
        until(|| !matches!(socket.read(&mut [0; 4096]), Ok(1..)));
    }
    mock.answer();
    assert_eq!(Client::new(TcpStream::connect(&mock.ids[0]).unwrap()).line("*1\r\n$4\r\nPING\r\n"), "+PONG");
}

/// The founder of a ring that is started again without `--join` has its old id and address, and empty groups.
#[test]
fn a_node_of_another_ring_gets_no_link() {
    let mock = Mock::start();
    assert!(!mock.is_linked_as(7));
    until(|| mock.is_linked_as(0));
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_gives_no_error() {
    let mut ring = listed(3, &[]);
    is_shared(&ring, 0, &[], "early");
    for node in 0..3 {
        counts_while(&mut ring, (node + 1) % 3, &format!("count{node}-"), |ring| {
            ring.signal(node, libc::SIGTERM);
            assert!(ring.has_ended(node, Duration::from_secs(30)));
            ring.restart(node);
            ring.settle(&[node]);
        });
    }
    has_all(&ring, 2, "early");
}
