//! The built-in upstreams as their servers and their operators see them: options, figures, secrets, rings.
//!
//! Lives here: what all sources share. Not here: the life of a loaded value, the way of a write, the threads (beside their code).

mod files;
mod real;
#[cfg(feature = "s3")]
mod s3;
mod web;

use std::io::{self, Read, Write};
use std::process::Command;
use std::thread::JoinHandle;

use support::mock_upstream::{Call, MockUpstream};
use support::node::{self, Client, Node, program};
use support::ports::free_port;
use support::process::{Process, RunToEnd};
use support::wait::until;

use crate::admin::{self, asking};
use crate::disk::folder::{PATIENCE, array};

/// The longest waits, for tests that are not about time.
const PATIENT: &str = "/timeout_ms=4000/call_ms=600000";

/// A node of one core and its client.
struct Cache {
    server: Node,
    client: Client,
}

/// A node that takes no proxy and no setting of S3 from the machine.
fn command(port: u16, options: &str) -> Command {
    let mut command = node::command(port, &["--cores", "1", "--disable_tuning_hint"]);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_") || name.to_lowercase().ends_with("_proxy")) {
        command.env_remove(name);
    }
    command.args(options.split_whitespace());
    command
}

/// The sentence with which a node refuses to start.
#[track_caller]
fn refusal(options: &str) -> String {
    let mut command = command(free_port(), options);
    let mut server = Node::launch(&mut command, 0);
    assert_ne!(server.wait(PATIENCE), Some(0));
    let sentence = std::io::read_to_string(server.child.stderr.take().unwrap()).unwrap();
    assert_eq!(sentence.lines().count(), 1, "{sentence}");
    sentence
}

/// A planted answer. Each of the lines ends with CR LF.
fn answer(output: &mut dyn Write, status: u16, lines: &str, body: &str) -> io::Result<bool> {
    let length = body.len();
    write!(output, "HTTP/1.1 {status} Planted\r\nConnection: close\r\n{lines}Content-Length: {length}\r\n\r\n{body}")
        .map(|()| true)
}

/// Lets the mock's answers carry the headers of a PUT whose names have this part, as a service does that stores them.
fn echo(mock: &MockUpstream, part: &str) {
    let put: Call = mock.calls().into_iter().rfind(|call| call.method == "PUT").unwrap();
    let lines: Vec<_> =
        put.headers.iter().filter(|(name, _)| name.contains(part)).map(|(name, value)| format!("{name}: {value}")).collect();
    mock.set_headers(&lines.iter().map(String::as_str).collect::<Vec<_>>());
}

impl Cache {
    fn start(options: &str) -> Self {
        Self::start_in(options, &[])
    }

    fn start_in(options: &str, environment: &[(&str, &str)]) -> Self {
        let port = free_port();
        let mut command = command(port, options);
        command.envs(environment.iter().copied());
        Self::of(Node::spawn(command, port))
    }

    fn of(server: Node) -> Self {
        let client = server.connect();
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Self { server, client }
    }

    /// A node whose log the test reads, once the node has stopped.
    fn start_logged(options: &str) -> (Self, JoinHandle<String>) {
        let port = free_port();
        let mut child = Process::spawn(&mut command(port, options));
        let mut errors = child.stderr.take().unwrap();
        let log = std::thread::spawn(move || {
            let mut log = Vec::new();
            errors.read_to_end(&mut log).unwrap();
            String::from_utf8_lossy(&log).into_owned()
        });
        child.first_line();
        (Self::of(Node::new(child, port)), log)
    }

    /// The flags and the value, as `FLAGS VALUE`.
    fn get(&mut self, key: &str) -> Option<String> {
        self.client.send(format!("get {key}\r\n"));
        let lines = self.client.lines_until("END");
        Some(format!("{} {}", lines[0].split(' ').nth(2)?, lines[1]))
    }

    /// The reply's line.
    fn set(&mut self, key: &str, flags: u32, value: &str) -> String {
        self.client.send(format!("set {key} {flags} 0 {}\r\n{value}\r\n", value.len()));
        self.client.line()
    }

    /// The first line of the reply to a Redis command, or the value that it brings.
    fn say(&self, command: &str) -> String {
        let mut client = self.server.connect();
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        client.send(array(command));
        let line = client.line();
        if line.starts_with('$') && line != "$-1" { client.line() } else { line }
    }

    /// Empties the cache, so that the next reads go to the source.
    fn forget(&self) {
        until(|| self.say("FLUSHALL") == "+OK");
    }

    /// The line of `ring status` that names members with other upstreams.
    fn differing(&self) -> Option<String> {
        let mut status = Command::new(program());
        let text = status.args(["ring", "status", "--node", &self.server.address().to_string()]).run_to_end().stdout;
        String::from_utf8_lossy(&text).lines().find(|line| line.starts_with("the upstreams of ")).map(String::from)
    }

    /// A figure of `stats upstream` for this prefix.
    fn figure(&mut self, prefix: &str, name: &str) -> String {
        self.client.send("stats upstream\r\n");
        let lines = self.client.lines_until("END");
        let front = lines.iter().find_map(|line| line.strip_suffix(&format!(":prefix {prefix}"))).unwrap();
        lines.iter().find_map(|line| line.strip_prefix(&format!("{front}:{name} "))).unwrap_or_default().into()
    }

    /// Reads a key that is a prefix of its own, and waits for its load to fail for this reason.
    #[track_caller]
    fn fails(&mut self, key: &str, reason: &str) {
        assert_eq!(self.get(key), None);
        until(|| self.figure(key, "loads_failed") != "0");
        let failure = self.figure(key, "last_failure");
        assert!(failure.contains(reason), "{key}: {failure}");
    }
}

#[test]
fn a_wrong_upstream_is_refused_with_one_sentence_that_quotes_no_secret() {
    for (word, sentence) in [
        ("http://u:hush@127.0.0.1/", "needs PREFIX=URL"),
        ("a/tll=1=http://u:hush@127.0.0.1/", "has the unknown setting 'tll'; expected ttl,"),
        ("a/ttl=0=http://u:hush@127.0.0.1/", "has ttl=0; expected a whole number from 1 to"),
        ("a/timeout_ms=4001=http://127.0.0.1/", "from 1 to 4000"),
        ("a/call_ms=999=http://127.0.0.1/", "below timeout_ms=1000; raise call_ms"),
        ("a/write=yes=http://127.0.0.1/", "expected no or through or behind"),
        ("a=b=http://127.0.0.1/", "write it as %3D"),
        ("a=ftp://u:hush@127.0.0.1/", "unknown kind of URL"),
        ("a=http://u:hush@127.0.0.1:99999/", "no valid host or port"),
        ("a=http://127.0.0.1:12/hush@127.0.0.1/", "a '/' in a password as %2F"),
        ("a=http://127.0.0.1/{key}/{key}?hush", "use {key} or {rest} once"),
        ("a=http://127.0.0.1/,a/ttl=5=http://127.0.0.1/?hush", "the prefix 'a' has two upstreams"),
        ("a=file://data/", "needs an absolute path"),
        ("a=file:///no/such/folder/", "cannot read the folder /no/such/folder/"),
        ("a=file:///?layout=deep", "expected flat, hashed or tree"),
        ("a=file:///?mode=999", "expected three octal digits"),
        ("a=https://127.0.0.1/?hush --upstream_ca /dev/null", "has no CA certificate to trust"),
    ] {
        let said = refusal(&format!("--upstream {word}"));
        assert!(said.contains(sentence) && !said.contains("hush"), "{word}: {said}");
    }
}

#[test]
fn figures_are_shown_in_all_protocols_and_secrets_nowhere() {
    let (mock, admin_port) = (MockUpstream::start(), free_port());
    let url = format!("http://ada:hush@127.0.0.1:{}/v1/?token=hush", mock.port);
    let (mut cache, log) = Cache::start_logged(&format!("-vvv --admin_port {admin_port} --upstream k{PATIENT}={url}"));
    mock.put("k1", "one");
    assert_eq!((cache.get("k1").as_deref(), cache.get("k2")), (Some("0 one"), None));
    let call = &mock.calls()[0];
    assert_eq!((&call.target[..], &call.headers["authorization"][..]), ("/v1/k1?token=hush", "Basic YWRhOmh1c2g="));
    mock.fail(Some(500));
    (3..8).for_each(|number| assert_eq!(cache.get(&format!("k{number}")), None));
    let figures = ["loads_found", "loads_absent", "loads_failed", "away", "outages"].map(|name| cache.figure("k", name));
    assert_eq!(figures, ["1", "1", "5", "1", "1"]);
    assert_eq!(cache.figure("k", "source"), format!("http://127.0.0.1:{}/v1/", mock.port));

    let mut redis = cache.server.connect();
    redis.send(array("INFO upstreams"));
    let info = redis.lines_until("").join("\n");
    assert!(info.contains("upstream0:prefix=k,away=1,") && info.contains(",loads_failed=5,"), "{info}");
    cache.client.send("stats settings\r\nstats upstream\r\n");
    let stats = [(); 2].map(|()| cache.client.lines_until("END").join("\n")).concat();
    assert!(stats.contains("STAT pbcache_upstream k/ttl=300/"), "{stats}");
    cache.client.ask("stats reset\r\n", "RESET\r\n");
    assert_eq!(cache.figure("k", "loads_failed"), "0");
    let metrics = asking::get(admin_port, "/metrics").body;
    assert_eq!(admin::sample(&metrics, "pbcache_upstream_loads_failed_total", "prefix=\"k\""), 5.0);

    cache.server.signal(libc::SIGTERM);
    cache.server.wait(PATIENCE);
    let log = log.join().unwrap();
    assert!(log.contains("is unreachable: the upstream answered with status 500"), "{log}");
    for text in [info, stats, metrics, log] {
        assert!(!text.contains("hush") && !text.contains("YWRh"), "{text}");
    }
}

#[test]
fn ring_status_names_the_members_whose_upstreams_differ() {
    // A named `away=miss` answers a backlog with a miss, and the default with an error.
    for other_rule in ["k/ttl=5", "k/away=miss"] {
        let mock = MockUpstream::start();
        let first = Cache::start(&format!("--node_id first --upstream {}", mock.option("k/threads=1")));
        let join = |id: &str, rule| {
            Cache::start(&format!("--node_id {id} --join {} --upstream {}", first.server.address(), mock.option(rule)))
        };
        let _others = [join("same", "k/threads=2"), join("other", other_rule)];
        let check = |line: &String| assert!(line.starts_with("the upstreams of other differ from those of first;"), "{line}");
        until(|| first.differing().inspect(check).is_some());
    }
}

/// Options for writes behind, with a log in this folder.
fn behind(site: &crate::disk::folder::Site, upstream: &str) -> String {
    format!("--upstream {upstream} --durability everysec --data_dir {}", site.root.join("log").display())
}
