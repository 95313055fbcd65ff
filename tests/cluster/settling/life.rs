//! Start and end of a node's process: signals, the supervisor, the log, the secret's file, a host program.
//!
//! Lives here: these stories. Not here: when a ring is settled (`settling`).

use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use pbcache::node::options::Options;
use pbcache::node::ring::secret;
use pbcache::node::{Ending, Node};
use support::node::{Node as NodeProcess, program};
use support::ring::{Client, PORT, Ring, addresses, operate};
use support::uring;

use super::WAIT;

/// Returns when the node listens. Its standard error is left to the caller.
pub fn start(address: &str, options: &[&str]) -> NodeProcess {
    listening(&mut command(address, options))
}

fn listening(command: &mut Command) -> NodeProcess {
    let mut node = NodeProcess::launch(command, PORT);
    assert!(node.child.first_line().contains("listens"), "{}", node.stop());
    node
}

fn command(address: &str, options: &[&str]) -> Command {
    let mut command = Command::new(program());
    command.args(["--ip", address, "--port", &PORT.to_string(), "--cores", "1", "--memory_size", "64"]).args(options);
    command
        .envs(uring::environment())
        .env_remove("RUST_LOG")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn temporary(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("pbcache-{name}-{}", std::process::id()))
}

/// Symptom: only SIGKILL ended a node whose `--join` nobody answered. Cause: signals were blocked, and nobody looked. Cure: the wait looks.
#[test]
fn a_signal_ends_a_node_that_waits_for_its_seed() {
    let places = addresses(2);
    let mut node = NodeProcess::launch(&mut command(&places[0], &["--join", &format!("{}:{PORT}", places[1])]), PORT);
    let mut log = BufReader::new(node.child.stderr.as_mut().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("does not listen until one answers")));
    assert!(node.stop().contains("before it joined"));
}

/// Symptom: systemd killed a node in the middle of its stop. Cause: `--drain_delay` used up the unit's time. Cure: the node asks for more.
#[test]
fn a_stop_asks_the_supervisor_for_its_time() {
    let path = temporary("stop-notify");
    let supervisor = UnixDatagram::bind(&path).unwrap();
    listening(command(&addresses(1)[0], &["--drain_delay", "1"]).env("NOTIFY_SOCKET", &path)).stop();
    std::fs::remove_file(path).unwrap();
    supervisor.set_nonblocking(true).unwrap();
    for wanted in ["READY=1", "STOPPING=1", "EXTEND_TIMEOUT_USEC=31000000"] {
        let mut bytes = [0; 100];
        let count = supervisor.recv(&mut bytes).unwrap();
        assert_eq!(String::from_utf8_lossy(&bytes[..count]).trim(), wanted);
    }
}

/// Symptom: `verbosity 1` was answered OK, and no line more was logged. Cause: the logger kept the filter of the start. Cure: it has two.
#[test]
fn verbosity_raises_and_lowers_the_level_of_the_log() {
    for (levels, is_logged) in [(&[1][..], true), (&[1, 0], false)] {
        let place = &addresses(1)[0];
        let mut node = start(place, &[]);
        let mut client = Client::new(TcpStream::connect((place.as_str(), PORT)).unwrap());
        levels.iter().for_each(|level| assert_eq!(client.line(&format!("verbosity {level}\r\n")), "OK"));
        assert_eq!(node.stop().contains("draining"), is_logged, "{levels:?}");
    }
}

const SECRET: &str = "swordfish under the bridge of sighs";

/// Symptom: files that looked the same on a screen were different secrets. Cause: every byte counted. Cure: the wrapping of a text does not.
#[test]
fn a_secret_is_read_as_it_was_meant() {
    let path = temporary("meant");
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        secret::read_file(Some(&path)).unwrap().unwrap()
    };
    for text in [format!("\u{feff}{SECRET}\r\n"), format!(" {SECRET}"), format!("\"{SECRET}\" \n"), format!("'{SECRET}'")] {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(read(&bytes), SECRET.as_bytes(), "{bytes:?}");
        }
    }
    let random = b" \xff\x00\x9c random bytes stay as they are";
    assert_eq!(read(random), random);
    std::fs::remove_file(path).unwrap();
}

/// A ring of release 0.1.0 whose files all have quotes has them in its secret. Here a second pair makes such a ring.
#[test]
fn a_ring_that_counts_the_wrapping_of_its_secret_can_be_joined() {
    let paths = [temporary("wrapped-twice"), temporary("wrapped")];
    std::fs::write(&paths[0], format!("'\"{SECRET}\"'")).unwrap();
    std::fs::write(&paths[1], format!("\"{SECRET}\"")).unwrap();
    let option = |file: usize| ["--cluster_secret_file", paths[file].to_str().unwrap()];
    let mut ring = Ring::found(&[["--cores", "1"], option(0)].concat());
    ring.options_of_all(&["--cores", "1"]);
    ring.join(0, &option(1));
    assert_eq!(ring.operate(1, &[["wait", "settled"], option(1)].concat()), ("settled\n".into(), 0));
    paths.iter().for_each(|path| std::fs::remove_file(path).unwrap());
}

/// Symptom: a node inside another program ended that program when it had left its ring. Cause: it sent SIGTERM to the process. Cure: a channel.
#[test]
fn a_node_that_leaves_tells_its_host_and_does_not_end_it() {
    let (ring, place) = (Ring::found(&["--cores", "1"]), &addresses(1)[0]);
    let line = format!("host --ip {place} --port {PORT} --admin_port 0 --cores 1 --memory_size 64 --join {}", ring.id(0));
    let node = Node::start(Options::parse(line.split(' ').map(String::from), 1).unwrap()).unwrap();
    let id = format!("{place}:{PORT}");
    assert_eq!(operate(&id, &["wait", "settled"]).1, 0);
    assert_eq!(operate(&id, &["leave", "--force"]).1, 0);
    assert_eq!(node.endings().recv_timeout(WAIT), Ok(Ending::Left));
    node.stop();
    ring.settle(&[0]);
}
