//! Read-through in a ring of real nodes, with a web service whose answers wait at a gate.
//!
//! Lives here: a crowd of readers at all nodes, a race with a delete, and revalidation. Not here: faults and exact times (`simulation`), protocols (`node`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use support::mock_upstream::MockUpstream;
use support::ring::{Client, Ring};
use support::wait::until;

fn ring_of(mock: &MockUpstream) -> Ring {
    let upstream = mock.option("u:/timeout_ms=4000/call_ms=60000/stale=100");
    let ring = Ring::start(3, &["--redundancy", "2", "--cores", "2", "--upstream", &upstream]);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    ring
}

/// A coordinator that stands still is replaced, and its successor loads too: so a round may be repeated with another key.
#[test]
fn a_thousand_misses_make_one_call_and_hold_up_nobody() {
    let mock = MockUpstream::start();
    let ring = ring_of(&mock);
    let mut readers: Vec<Client> = (0..100).map(|reader| ring.connect(reader % 3)).collect();
    let is_one_call = |round: u32| {
        let key = format!("u:{round}");
        mock.put(&key, "v");
        mock.close_gate();
        readers.iter_mut().for_each(|reader| reader.send(format!("mg {key} v\r\n").repeat(10).as_bytes()));
        mock.await_count("GET", &key, 1);
        // The same core of the same node has these keys.
        for node in 0..3 {
            let (mut other, name) = (ring.connect(node), format!("{{{key}}}{node}"));
            assert_eq!(other.set(&name), "STORED");
            assert!(other.get(&name).is_some());
        }
        mock.open_gate();
        let mut hits_count = 0;
        for reader in &mut readers {
            hits_count += (0..10).filter(|_| reader.read_line() == "VA 1" && reader.read_line() == "v").count();
        }
        hits_count == 1000 && mock.count("GET", &key) == 1
    };
    assert!((0..4).any(is_one_call), "{} calls in four rounds", mock.calls().len());
}

#[test]
fn a_load_does_not_show_after_a_delete_at_any_node() {
    let mock = MockUpstream::start();
    let ring = ring_of(&mock);
    for node in 0..3 {
        let (key, mut reader) = (format!("u:{node}"), ring.connect(0));
        mock.put(&key, "old");
        mock.close_gate();
        reader.send(format!("mg {key} s\r\n").as_bytes());
        mock.await_count("GET", &key, 1);
        mock.put(&key, "newer");
        until(|| ring.connect(node).line(&format!("delete {key}\r\n")) == "NOT_FOUND");
        mock.open_gate();
        reader.read_line();
        (0..3).for_each(|node| assert_eq!(ring.connect(node).get(&key).as_deref(), Some("newer")));
    }
}

/// A node's tag belongs to the value that it has loaded. A 304 must not confirm a value that a client or another node has stored since.
#[test]
#[ignore = "slow"]
fn a_tag_confirms_only_its_own_value_on_any_node() {
    let (mock, version) = (MockUpstream::start(), Arc::new(AtomicUsize::new(1)));
    let served = version.clone();
    mock.script(move |call, output| {
        let version = served.load(Relaxed);
        let is_same = call.headers.get("if-none-match") == Some(&format!("\"{version}\""));
        let (status, body) = if is_same { (304, String::new()) } else { (200, format!("Content-Length: 1\r\n\r\n{version}")) };
        write!(
            output,
            "HTTP/1.1 {status} Planted\r\nConnection: close\r\nETag: \"{version}\"\r\n{body}{}",
            "\r\n".repeat(is_same.into())
        )
        .map(|()| true)
    });
    let upstream = mock.option("u:/timeout_ms=4000/ttl=1/stale_if_away=600/revalidate=yes");
    let ring = Ring::start(3, &["--redundancy", "2", "--cores", "2", "--upstream", &upstream]);
    (0..3).for_each(|node| assert_eq!(ring.connect(node).settled(30), "yes"));
    let keys: Vec<String> = (0..12).map(|number| format!("u:{number}")).collect();
    let all_are = |node, value: &str| {
        keys.iter().filter(|key| ring.connect(node).get(key).as_deref() == Some(value)).count() == keys.len()
    };
    let has_asked =
        |key: &String| mock.calls().iter().any(|call| call.key == *key && call.headers.contains_key("if-none-match"));
    until(|| all_are(0, "1") && keys.iter().all(has_asked));

    keys.iter().for_each(|key| until(|| ring.connect(1).line(&format!("set {key} 0 1 3\r\nown\r\n")) == "STORED"));
    until(|| all_are(2, "1"));

    // The stand-ins load the second version, and the paused node gets it from them.
    ring.signal(0, libc::SIGSTOP);
    version.store(2, Relaxed);
    until(|| all_are(1, "2"));
    version.store(1, Relaxed);
    ring.signal(0, libc::SIGCONT);
    (0..3).for_each(|node| until(|| all_are(node, "1")));
}
