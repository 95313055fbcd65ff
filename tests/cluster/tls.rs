//! TLS between nodes: what a relay between them sees, and what binds the secret to the certificate.
//!
//! Lives here: `--cluster_tls`, and its bytes. Not here: TLS for clients (`tests/node`).

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pbcache::peer::handshake::{Accepting, Connecting, Identity, Local, NONCE_BYTES, Progress, key_of};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use support::node::program;
use support::process::Process;
use support::ring::{self, Client, PORT, Ring};
use support::wait::until;

const SECRET: &str = "the secret of a ring that speaks TLS";
const PATIENCE: Duration = Duration::from_secs(60);

struct SecretFile(PathBuf);

impl SecretFile {
    fn new(name: &str) -> Self {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("tls-{name}-{}", std::process::id()));
        std::fs::write(&path, SECRET).unwrap();
        Self(path)
    }

    fn option(&self) -> [&str; 2] {
        ["--cluster_secret_file", self.0.to_str().unwrap()]
    }
}

impl Drop for SecretFile {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.0);
    }
}

/// Passes connections on to a node, and keeps all bytes of both directions. Returns its address.
fn relay(node: &str, seen: &Arc<Mutex<Vec<u8>>>) -> String {
    let listener = TcpListener::bind((node, 0)).unwrap();
    let (address, target, seen) = (listener.local_addr().unwrap().to_string(), format!("{node}:{PORT}"), seen.clone());
    let copy = |mut source: TcpStream, mut target: TcpStream, seen: Arc<Mutex<Vec<u8>>>| {
        let mut bytes = vec![0; 64 << 10];
        target.set_nodelay(true).unwrap();
        while let Ok(count @ 1..) = source.read(&mut bytes) {
            seen.lock().unwrap().extend_from_slice(&bytes[..count]);
            _ = target.write_all(&bytes[..count]);
        }
        _ = target.shutdown(Shutdown::Both);
    };
    std::thread::spawn(move || {
        for (caller, called) in listener.incoming().filter_map(|caller| caller.ok().zip(TcpStream::connect(&target).ok())) {
            for (source, target) in [(&caller, &called), (&called, &caller)] {
                let (source, target, seen) = (source.try_clone().unwrap(), target.try_clone().unwrap(), seen.clone());
                std::thread::spawn(move || copy(source, target, seen));
            }
        }
    });
    address
}

/// Whether a relay can read a short value, a large one, a message of a channel, and the answer to `pbcache ring`.
fn readable(options: [&[&str]; 2], secret: &SecretFile) -> [bool; 4] {
    let (addresses, seen) = (ring::addresses(2), Arc::default());
    let relays: Vec<_> = addresses.iter().map(|address| relay(address, &seen)).collect();
    let start = |node: usize| {
        let own = ["--cores", "2", "--admin_port", "0", "--advertise", &relays[node], "--ringnode", &relays.join(",")];
        let words: Vec<_> = [&own, &secret.option()[..], options[node]].concat().into_iter().map(String::from).collect();
        ring::start(&addresses[node], &words).unwrap()
    };
    let _nodes = [start(0), start(1)];
    let connect = |node: usize| Client::new(TcpStream::connect((addresses[node].as_str(), PORT)).unwrap());
    for (writer, reader) in [(0, 1), (1, 0)] {
        let (mut subscriber, mut publisher) = (connect(reader), connect(writer));
        let (mut writer, mut reader) = (connect(writer), connect(reader));
        for (number, value) in (0..16).zip(["short-value".into(), "large-value".repeat(60_000)].iter().cycle()) {
            let request = format!("set key{number} 0 0 {}\r\n{value}\r\n", value.len());
            until(|| writer.line(&request) == "STORED" && reader.line(&format!("mg key{number}\r\n")) == "HD");
            assert_eq!(reader.get(&format!("key{number}")).as_ref(), Some(value));
        }
        assert_eq!(subscriber.line("*2\r\n$9\r\nSUBSCRIBE\r\n$1\r\nc\r\n"), "*3");
        (0..5).for_each(|_| _ = subscriber.read_line());
        assert!(publisher.line("*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$12\r\nchannel-news\r\n").starts_with(':'));
        assert_eq!((0..7).map(|_| subscriber.read_line()).last().unwrap(), "channel-news");
    }
    let (status, code) = ring::operate(&relays[0], &[&["status", "--json"], &secret.option()[..]].concat());
    assert!(code == 0 && status.contains("\"nodes\""), "{status}");
    let seen = seen.lock().unwrap();
    ["short-value", "large-value", "channel-news", "\"nodes\""]
        .map(|word| memchr::memmem::find(&seen, word.as_bytes()).is_some())
}

#[test]
#[ignore = "slow"]
fn a_relay_reads_nothing_as_soon_as_one_side_has_the_option() {
    let secret = SecretFile::new("relay");
    assert_eq!(readable([&[], &[]], &secret), [true; 4]);
    assert_eq!(readable([&["--cluster_tls"], &[]], &secret), [false; 4]);
    assert_eq!(readable([&["--cluster_tls"], &["--cluster_tls"]], &secret), [false; 4]);
}

#[test]
#[ignore = "slow"]
fn nodes_with_and_without_the_option_join_one_ring_and_get_their_items() {
    let secret = SecretFile::new("join");
    let mut ring = Ring::found(&[&["--cores", "2", "--admin_port", "0"], &secret.option()[..]].concat());
    let keys: Vec<_> = (0..500).map(|number| format!("key{number}")).collect();
    let mut client = ring.connect(0);
    keys.iter().for_each(|key| assert_eq!(client.set(key), "STORED"));
    for (seed, options) in [(0, &["--cluster_tls"][..]), (1, &[])] {
        let node = ring.join(seed, options);
        let (said, code) = ring.operate(node, &[&["wait", "settled"], &secret.option()[..]].concat());
        assert_eq!(code, 0, "{said}");
    }
    ring.expect_all(&[0, 1, 2], &keys);
}

fn local(key: [u8; 32]) -> Local {
    let identity = Identity {
        cluster: "pbcache".into(),
        id: "other".into(),
        incarnation: 1,
        view: 0,
        buckets: 0,
        redundancy: 0,
        together: 0,
        cores: 1,
        unix_ms: std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64,
        target_core: 0,
    };
    Local { identity, key: Some(key), nonce: [7; NONCE_BYTES], is_known: true }
}

/// Carries a handshake of nodes to its end. `output` has its first bytes.
fn converse(
    stream: &mut (impl Read + Write),
    mut output: Vec<u8>,
    mut feed: impl FnMut(&mut Vec<u8>, &mut Vec<u8>) -> Result<Progress, String>,
) -> Result<Identity, String> {
    let (mut input, mut bytes) = (Vec::new(), [0; 4096]);
    loop {
        stream.write_all(&std::mem::take(&mut output)).unwrap();
        let count = stream.read(&mut bytes).unwrap();
        assert_ne!(count, 0);
        input.extend_from_slice(&bytes[..count]);
        if let Progress::Done(identity) = feed(&mut input, &mut output)? {
            return Ok(identity);
        }
    }
}

#[test]
fn a_release_without_tls_is_refused_with_a_sentence_though_it_has_the_secret() {
    let secret = SecretFile::new("older");
    let ring = Ring::found(&[&["--cores", "1", "--admin_port", "0", "--cluster_tls"], &secret.option()[..]].concat());
    let mut hello = Vec::new();
    let mut older = Connecting::new(local(key_of(SECRET.as_bytes())), &mut hello);
    let mut socket = TcpStream::connect(ring.id(0)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let why = converse(&mut socket, hello, |input, output| older.feed(input, output)).unwrap_err();
    assert!(why.contains("has --cluster_tls") && why.ends_with('.'), "{why}");
    let (said, code) = ring.operate(0, &["status"]);
    assert!(code == 2 && said.contains("--cluster_secret_file"), "{said}");
}

/// Pins the invitation, the magic and the derivation of the key. A relay that ends TLS shows the caller its own certificate, while the
/// node behind it derives the key from another.
#[test]
#[allow(deprecated, reason = "the node's own provider")]
fn a_caller_proves_the_secret_only_for_the_certificate_that_it_sees() {
    let secret = SecretFile::new("binding");
    let [shown, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["any".into()]).unwrap());
    let builder = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let key = PrivateKeyDer::Pkcs8(shown.signing_key.serialize_der().into());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let mut config = builder.with_single_cert(vec![shown.cert.der().clone()], key).unwrap();
    config.send_tls13_tickets = 0;
    let call = |bound_to: &[u8]| {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::scope(|scope| {
            scope.spawn(|| ring::operate(&address, &[&["status"], &secret.option()[..]].concat()));
            let (mut socket, mut head) = (listener.accept().unwrap().0, [0; 12]);
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.read_exact(&mut head).unwrap();
            socket.read_exact(&mut vec![0; u32::from_le_bytes(head[8..].try_into().unwrap()) as usize]).unwrap();
            socket.write_all(b"\x04\0\0\0\x02why").and_then(|()| socket.read_exact(&mut head[..8])).unwrap();
            assert_eq!(&head[..8], b"\xb5pbc-tls");
            let key =
                blake3::derive_key("pbcache peer handshake within TLS 1", &[&key_of(SECRET.as_bytes()), bound_to].concat());
            let mut called = Accepting::new(local(key));
            let mut stream = StreamOwned::new(ServerConnection::new(config.clone().into()).unwrap(), socket);
            converse(&mut stream, Vec::new(), |input, output| called.feed(input, output))
        })
    };
    assert!(call(shown.cert.der()).unwrap().id.starts_with("operator"));
    assert!(call(other.cert.der()).unwrap_err().contains("does not know the secret"));
}

/// Symptom: a node with `--cluster_tls` made one call without TLS if its secret file had quotes. Cause: it tried the literal secret at its
/// seeds before the rule was registered. Cure: every call carries the rule.
#[test]
fn the_trial_of_a_quoted_secret_uses_tls() {
    let secret = SecretFile::new("quoted");
    std::fs::write(&secret.0, format!("\"{SECRET}\"")).unwrap();
    let seed = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut node = std::process::Command::new(program());
    node.args([
        "--ip",
        &ring::addresses(1)[0],
        "--port",
        &PORT.to_string(),
        "--cores",
        "1",
        "--admin_port",
        "0",
        "--cluster_tls",
    ]);
    let _node = Process::spawn(node.args(secret.option()).args(["--join", &seed.local_addr().unwrap().to_string()]));
    seed.set_nonblocking(true).unwrap();
    let mut caller = None;
    until(|| {
        caller = seed.accept().ok();
        caller.is_some()
    });
    let mut opening = [0; 8];
    caller.unwrap().0.read_exact(&mut opening).unwrap();
    assert_eq!(&opening, b"\xb5pbc-tls");
}
