//! Users in a ring: a change reaches all nodes, and a node that has missed one is named.
//!
//! Lives here: these stories. Not here: the gate of one node (`node::users`).

use std::fs;
use std::path::Path;

use support::ring::{Client, Ring};
use support::wait::until;

fn logged_in(ring: &Ring, node: usize, credentials: &str) -> Client {
    let mut client = ring.connect(node);
    assert_eq!(client.line(&format!("AUTH {credentials}\r\n")), "+OK");
    client
}

#[test]
fn a_change_reaches_all_nodes_and_a_node_that_missed_it_is_named() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("users-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let [secret, users] = ["secret", "users"].map(|name| folder.join(name).display().to_string());
    fs::write(&secret, "s3cret".repeat(8)).unwrap();
    fs::write(&users, "admin:sesame\n").unwrap();
    let options = ["--cores", "1", "--cluster_secret_file", &secret, "-Y", &users];
    for is_listed in [true, false] {
        let mut ring = if is_listed { Ring::start(2, &options) } else { Ring::found(&options) };
        if !is_listed {
            ring.join(0, &[]);
        }
        let operate = |ring: &Ring, words: &[&str]| ring.operate(0, &[words, &["--cluster_secret_file", &secret]].concat());
        // A joiner listens before its seed has heard of it, and until then the seed is a settled ring of one.
        until(|| operate(&ring, &["status"]).0.contains(&ring.id(1)));
        assert_eq!(operate(&ring, &["wait", "settled"]).1, 0);
        let mut admin = logged_in(&ring, 0, "admin sesame");
        assert_eq!(admin.line("ACL SETUSER ann on >hers ~own:* +set +eval\r\n"), "+OK");
        let mut ann = logged_in(&ring, 1, "ann hers");
        for key in 0..16 {
            assert_eq!(ann.line(&format!("SET own:{key} 1\r\n")), "+OK");
            assert!(ann.line(&format!("SET other:{key} 1\r\n")).starts_with("-NOPERM"));
            let refusal = ann.line(&format!("EVAL \"return redis.call('get', KEYS[1])\" 1 own:{key}\r\n"));
            assert!(refusal.starts_with("-ERR ACL failure in script"), "{refusal}");
        }
        assert!(!operate(&ring, &["status"]).0.contains("differ"));
        assert_eq!(logged_in(&ring, 1, "admin sesame").line("ACL LOAD\r\n"), "+OK");
        assert_eq!(ann.read_to_end(), b"");
        let named = format!("the users of {} differ", ring.id(1));
        until(|| operate(&ring, &["status"]).0.contains(&named));
        ring.kill(1);
        assert!(admin.line("ACL DELUSER ann\r\n").starts_with("-ERR the change holds on this node, but 1 of 1 others"));
    }
    fs::remove_dir_all(folder).unwrap();
}

#[test]
fn a_ring_without_a_secret_takes_no_password() {
    let ring = Ring::start(2, &["--cores", "1"]);
    for request in ["CONFIG SET requirepass sesame\r\n", "ACL SETUSER default off\r\n"] {
        assert!(ring.connect(0).line(request).ends_with("give all nodes --cluster_secret_file"), "{request}");
    }
    assert_eq!(ring.connect(0).line("PING\r\n"), "+PONG");
}
