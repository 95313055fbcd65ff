//! Rings whose nodes keep their groups on disks, of which one fails or hangs.
//!
//! Lives here: such a ring, and these stories. Not here: the files of a lone node (`node/durable/ordered`), crashes (`torture`).

use std::path::{Path, PathBuf};

use support::ring::{PORT, Ring};
use support::wait::until;

use super::links::{counts_while, has_all, is_shared};
use super::{listed, serves};

/// The folder of a ring's secret and its nodes' disks. It must outlive the ring.
pub struct Disks(PathBuf);

impl Disks {
    pub fn new(name: &str) -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("ordered-{name}-{}", std::process::id()));
        _ = std::fs::remove_dir_all(&folder);
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("secret"), "the secret of an ordered ring").unwrap();
        Self(folder)
    }

    /// Three nodes, which speak TLS with each other.
    pub fn ring(&self) -> Ring {
        let folder = self.0.display();
        listed(3, &[&format!("--data_dir={folder}/{{ip}}"), &format!("--cluster_secret_file={folder}/secret"), "--cluster_tls"])
    }

    /// A switch of `runtime/disk/planted.rs`.
    fn switch(&self, ring: &Ring, node: usize, name: &str) -> PathBuf {
        let folder = self.0.join(ring.id(node).replace(&format!(":{PORT}"), ".switches"));
        std::fs::create_dir_all(&folder).unwrap();
        folder.join(name)
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        _ = std::fs::remove_dir_all(&self.0);
    }
}

fn figure(ring: &Ring, node: usize, name: &str) -> String {
    ring.connect(node).stat("ordered", name)
}

/// The clients are at the node with the bad disk. In the end the ring depends on that node's copies.
#[test]
#[ignore = "slow"]
fn a_node_whose_disk_hangs_and_then_fails_passes_requests_on_and_catches_up() {
    let disks = Disks::new("failing");
    let mut ring = disks.ring();
    until(|| figure(&ring, 0, "groups_led") != "0");
    let [hang, fail] = ["hang", "fail"].map(|name| disks.switch(&ring, 0, name));
    counts_while(&mut ring, 0, "hanging", |_| std::fs::write(&hang, "").unwrap());
    counts_while(&mut ring, 0, "failing", |ring| {
        std::fs::rename(&hang, &fail).unwrap();
        until(|| figure(ring, 0, "groups_settled") == "0");
    });
    assert_eq!(figure(&ring, 0, "groups_led"), "0");
    is_shared(&ring, 0, &[1], "without the first disk");
    std::fs::remove_file(fail).unwrap();
    until(|| figure(&ring, 0, "groups_settled") == "64");
    ring.kill(1);
    serves(&ring, 0);
    has_all(&ring, 0, "without the first disk");
}
