//! loadgen against redis-server and memcached: scripts, streams, TLS and passwords work with the servers that it compares pbcache to,
//! and a changed answer of theirs is caught.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::Value;

/// A running server, and its folder with `certificate`, `key`, `password` and `wrong`.
struct Peer {
    child: Child,
    port: u16,
    folder: PathBuf,
}

impl Peer {
    /// `None` where the program is missing, unless `CI` is set.
    fn start(name: &str, line: &str) -> Option<Self> {
        let program = line.split(' ').next().unwrap();
        if Command::new(program).arg("--version").output().is_err() {
            assert!(std::env::var_os("CI").is_none(), "{program} is missing");
            eprintln!("skipped: {program} is missing");
            return None;
        }
        let folder = std::env::temp_dir().join(format!("loadgen-peers-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        for (name, text) in
            [("certificate", &*certificate), ("key", &key), ("password", "ada:sesame\n"), ("wrong", "ada:barley")]
        {
            std::fs::write(folder.join(name), text).unwrap();
        }
        for _ in 0..20 {
            let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
            let line = line.replace("{port}", &port.to_string());
            let mut command = Command::new(program);
            command.args(line.split(' ').skip(1)).current_dir(&folder).stdout(Stdio::null()).stderr(Stdio::null());
            let mut child = command.spawn().unwrap();
            // It ends by itself if the port was taken meanwhile.
            while child.try_wait().unwrap().is_none() {
                if TcpStream::connect(("127.0.0.1", port)).is_ok() {
                    return Some(Self { child, port, folder });
                }
                std::thread::sleep(Duration::from_millis(10));
            }
            child.wait().unwrap();
        }
        panic!("`{line}` does not start");
    }

    /// Runs loadgen in the peer's folder; gives its exit code and what it said.
    fn run(&self, port: u16, more: &str) -> (Option<i32>, String) {
        let line = format!("run --target 127.0.0.1:{port} --connections 2 --keys 200 --duration 0.3 --warm_up 0.01 {more}");
        let output =
            Command::new(env!("CARGO_BIN_EXE_loadgen")).args(line.split(' ')).current_dir(&self.folder).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// The report of a run that must find no fault.
    fn report(&self, more: &str) -> Value {
        let (code, said) = self.run(self.port, &format!("{more} --json report"));
        assert_eq!(code, Some(0), "{more}: {said}");
        let report: Value = serde_json::from_slice(&std::fs::read(self.folder.join("report")).unwrap()).unwrap();
        assert!(report["totals"]["requests"].as_u64() > Some(0), "{more}: {said}");
        report
    }

    /// A port that leads to the peer. Once `mark` has passed in either direction, `old` becomes `new` in both.
    fn liar(&self, [mark, old, new]: [&'static str; 3]) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (port, peer) = (listener.local_addr().unwrap().port(), self.port);
        let is_lying = std::sync::Arc::new(std::sync::OnceLock::new());
        let pass = move |mut source: TcpStream, mut target: TcpStream| {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(length @ 1..) = source.read(&mut buffer) {
                let text = String::from_utf8_lossy(&buffer[..length]);
                if text.contains(mark) {
                    is_lying.get_or_init(|| ());
                }
                let text = if is_lying.get().is_some() { text.replace(old, new) } else { text.into_owned() };
                if target.write_all(text.as_bytes()).is_err() {
                    break;
                }
            }
            let _ = target.shutdown(Shutdown::Both);
        };
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", peer)).unwrap();
                for (source, target) in [(&client, &server), (&server, &client)] {
                    target.set_nodelay(true).unwrap();
                    let (pass, source, target) = (pass.clone(), source.try_clone().unwrap(), target.try_clone().unwrap());
                    std::thread::spawn(move || pass(source, target));
                }
            }
        });
        port
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

const REDIS: &str = "redis-server --bind 127.0.0.1 --port {port}";

#[test]
fn locks_and_streams_answer_what_was_done_to_them() {
    let Some(peer) = Peer::start("queues", REDIS) else { return };
    let mut missing = vec!["unlock", "lock", "xadd", "xlen", "xrange", "xreadgroup", "xack"];
    // Later runs find what earlier ones left, and do not know it. A busy machine needs more of them to see every command.
    for (number, more) in ["--depth 8", "--depth 4 --no_load", "--threads 2 --churn 100"].iter().cycle().take(30).enumerate() {
        let report = peer.report(&format!("--protocol resp --ratio unlock:1,xadd:4,xrange:0.1,xreadgroup:2 {more}"));
        missing.retain(|name| !report["commands"].as_array().unwrap().iter().any(|found| found["name"] == *name));
        if number >= 2 && missing.is_empty() {
            return;
        }
    }
    panic!("never sent: {missing:?}");
}

#[test]
fn a_wrong_answer_of_a_lock_or_a_stream_is_caught() {
    for (kind, lie, words) in [
        ("unlock", ["EVALSHA", ":1\r\n", ":0\r\n"], "unlock"),
        // As if the script had said 1 and deleted nothing.
        ("unlock", ["EVALSHA", "+OK\r\n", "$-1\r\n"], "unexpected: lock"),
        ("xrange", ["XRANGE", "queue", "quite"], "unexpected: xrange"),
        ("xreadgroup", ["XACK", "queue", "quite"], "unexpected: xreadgroup"),
        ("xreadgroup", ["XACK", ":10\r\n", ":9\r\n"], "unexpected: xack"),
        ("xadd", ["XLEN", "$15\r\n1", "$15\r\n0"], "unexpected: xadd"),
        ("xadd", ["XADD", "\r\n1000\r\n", "\r\n9000\r\n"], "unexpected: xlen"),
    ] {
        let Some(peer) = Peer::start("lies", REDIS) else { return };
        // On a busy machine a short run may be over before the first lie.
        let mut told = (None, String::new());
        let is_caught = [0.3, 2.0, 8.0].into_iter().any(|seconds| {
            told = peer.run(peer.liar(lie), &format!("--protocol resp --ratio {kind}:1 --depth 4 --duration {seconds}"));
            told.0 == Some(1) && told.1.lines().any(|line| line.contains(words) && line.contains(": "))
        });
        assert!(is_caught, "{lie:?}: {}", told.1);
    }
}

#[test]
fn a_comparison_frees_only_locks_that_were_taken_before_the_round() {
    let Some(peer) = Peer::start("stock", REDIS) else { return };
    // With locks taken on the way, this round would last an hour.
    let line = "compare --protocol resp --ratio unlock:1 --distribution sequential --keys 500 --connections 2 --depth 8 \
                --rounds 2 --warm_up 3600 --duration 3600 --";
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadgen"));
    let output = command.args(line.split_whitespace()).arg(REDIS).current_dir(&peer.folder).output().unwrap();
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn servers_with_tls_and_a_password_are_measured() {
    let redis = "redis-server --bind 127.0.0.1 --port 0 --tls-port {port} --tls-cert-file certificate --tls-key-file key \
                 --tls-auth-clients no --requirepass other --user ada on >sesame ~* +@all";
    let memcached = "memcached -l 127.0.0.1 -p {port} -u nobody -t 1 -Y password -Z -o ssl_chain_cert=certificate,ssl_key=key";
    // With TLS, memcached 1.6.18 leaves a get unanswered that is pipelined behind a long set.
    for (protocol, line, sizes) in [("resp", redis, "10-40k"), ("text", memcached, "100")] {
        let Some(peer) = Peer::start(protocol, line) else { continue };
        // Values of several records; new connections; `stats` or INFO, which need TLS and the password too.
        for more in [&format!("--depth 8 --value_size {sizes} --audit"), "--churn 20"] {
            let report = peer.report(&format!("--protocol {protocol} --tls --password_file password {more}"));
            assert!(report["server_growth"][0]["get_hits"].as_f64() > Some(0.0), "{protocol}: {report}");
        }
        let (code, said) = peer.run(peer.port, &format!("--protocol {protocol} --tls --password_file wrong"));
        assert!(code == Some(2) && said.contains("does not let `ada` in") && !said.contains("barley"), "{said}");
    }
}
