//! A ring whose secret changes node by node.

use support::redis_server::Folder;
use support::ring::Ring;

use super::{KEYS_COUNT, ask_all};

/// Symptom: a node with a new secret was refused, so the secret could change only with an outage.
#[test]
#[ignore = "slow"]
fn the_secret_changes_in_three_rounds_without_an_outage() {
    let folder = Folder::new();
    let file = |name: &str| folder.path().join(name).display().to_string();
    ["old", "new"].iter().for_each(|name| std::fs::write(file(name), name.repeat(16)).unwrap());
    for tls in [&[][..], &["--cluster_tls"]] {
        let common = [&["--cores=1", "--redundancy=2", "--admin_port=0"], tls].concat();
        let mut ring = Ring::found(&[&common[..], &["--cluster_secret_file", &file("old")]].concat());
        ring.join(0, &[]);
        let settle = |ring: &Ring| (0..2).for_each(|node| assert_eq!(ring.connect(node).settled(60), "yes"));
        let mut count = 0;
        for (sent, accepted) in [("old", Some("new")), ("new", Some("old")), ("new", None)] {
            for node in 0..2 {
                settle(&ring);
                ring.node(node).stop();
                let own = [format!("--join={}", ring.id(1 - node)), format!("--cluster_secret_file={}", file(sent))];
                let second = accepted.map(|name| format!("--second_secret_file={}", file(name)));
                let own: Vec<&str> = own.iter().chain(&second).map(String::as_str).collect();
                ring.options_of_all(&[&common[..], &own].concat());
                ring.restart(node);
                count += 1;
                assert_eq!(ask_all(&ring, node, 0, "INCR"), vec![count.to_string(); KEYS_COUNT]);
            }
        }
        let status = |name| ring.operate(0, &["status", "--cluster_secret_file", &file(name)]);
        assert!(status("old").0.contains("secret") && status("old").1 != 0 && status("new").1 == 0);
    }
}
