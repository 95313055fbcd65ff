//! A node on a kernel with pages of 64 KiB, as some for aarch64 have. A preloaded library plays that kernel.
//!
//! Lives here: values beside memory that the node hands back. Not here: the alignment of io_uring's queues, which the real kernel judges.

use std::process::Command;

use support::node::{Node, command};
use support::ports::free_port;

/// Symptom: stored values turned into zeroes. Cause: the arena handed back units of 4 KiB, and the kernel rounds their length up
/// to a whole page. Cure: a page goes back only with the last of its units.
#[test]
fn memory_goes_back_in_large_pages_and_spares_its_neighbours() {
    let library = format!("{}/pages-{}.so", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/node/process/sandbox/pages.c");
    assert!(Command::new("cc").args(["-shared", "-fPIC", "-o", &library, source]).status().unwrap().success());
    let port = free_port();
    let mut node = command(port, &["--cores", "1", "--memory_size", "32", "--disable_evictions"]);
    node.env("LD_PRELOAD", &library);
    let server = Node::spawn(node, port);
    std::fs::remove_file(library).unwrap();
    let mut client = server.connect();

    // Values below 64 KiB lie in units of 4 KiB, and long ones in units of another size.
    let (short, long) = ("s".repeat(40_000), "l".repeat(512 << 10));
    for key in 0..600 {
        client.ask(format!("set {key} 0 0 {}\r\n{short}\r\n", short.len()), "STORED\r\n");
    }
    let full_bytes = server.data_bytes();
    for key in (0..600).filter(|key| key % 20 != 0) {
        client.ask(format!("delete {key}\r\n"), "DELETED\r\n");
    }
    for key in 0..48 {
        client.ask(format!("set long{key} 0 0 {}\r\n{long}\r\n", long.len()), "STORED\r\n");
    }
    for key in (0..600).step_by(20) {
        client.ask(format!("get {key}\r\n"), format!("VALUE {key} 0 {}\r\n{short}\r\nEND\r\n", short.len()));
    }
    let grown_bytes = server.data_bytes().saturating_sub(full_bytes);
    assert!(grown_bytes < 18 << 20, "24 MiB of new values took {grown_bytes} bytes: no page went back");
}
