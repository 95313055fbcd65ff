//! A node that has run out of descriptors.
//!
//! Lives here: its listeners then. Not here: how many descriptors a node asks for.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use support::node::{Node, command};
use support::ports::free_port;

/// Symptom: every core at 100 %. Cause: an accept that had failed was armed again at once. Cure: it rests until the next second.
#[test]
fn a_failed_accept_rests_and_clients_get_in_later() {
    let port = free_port();
    let node = command(port, &["--cores", "1", "--conn_limit", "300"]);
    let mut crowded = Command::new("bash");
    crowded.args(["-c", r#"ulimit -n 1024; for _ in {1..900}; do exec {fd}</dev/null; done; exec "$@""#, "bash"]);
    crowded.arg(node.get_program()).args(node.get_args()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (started, server) = (Instant::now(), Node::spawn(crowded, port));
    let mut clients: Vec<_> = (0..150).map(|_| server.connect()).collect();
    std::thread::sleep(Duration::from_millis(500));
    let failed: u64 = clients[0].stat("shards", "0:accept_errors").parse().unwrap();
    assert!((1..=started.elapsed().as_secs() + 2).contains(&failed), "{failed} accepts failed");
    clients.drain(..100);
    clients.iter_mut().for_each(|client| client.ask("mn\r\n", "MN\r\n"));
}
