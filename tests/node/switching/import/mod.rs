//! `pbcache import` of files that the real servers write during the tests.
//!
//! Lives here: the fixtures. Not here: live sources (`follow`), the way back (`export`).

mod access;
mod failures;
mod logs;
mod snapshots;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use support::node::{Node, program};
use support::process::Process;
use support::redis::{Redis, Value};
use support::redis_data::{self, Data};
use support::redis_server::{Folder, RedisServer, Release};
use support::ring::on_localhost;
use support::wait::until;

/// One node, or a ring.
struct Nodes(Vec<Node>);

impl Nodes {
    fn start(count: usize, options: &str) -> Self {
        let redundancy = if count > 1 { "--redundancy 2" } else { "" };
        Self(on_localhost(count, &format!("{options} {redundancy}")))
    }

    fn address(&self) -> String {
        self.0[0].address().to_string()
    }

    fn connect(&self) -> Redis {
        Redis::connect(&self.address())
    }

    fn import(&self, file: &Path, options: &str) -> Outcome {
        run(tool(&format!("--node {} {options}", self.address())).arg(file), b"")
    }

    fn import_pipe(&self, bytes: &[u8]) -> Outcome {
        run(&mut tool(&format!("--node {} -", self.address())), bytes)
    }

    #[track_caller]
    fn assert_has(&self, expected: &Data) {
        redis_data::assert_equal(expected, &redis_data::read(&mut self.connect()));
    }
}

#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    report: String,
    /// Standard error, without the lines of progress.
    error: String,
}

impl Outcome {
    #[track_caller]
    fn succeeds_with(&self, part: &str) -> &Self {
        assert!(self.code == Some(0) && self.error.is_empty() && self.report.contains(part), "{self:#?}");
        self
    }

    /// The failure is one line.
    #[track_caller]
    fn fails_with(&self, part: &str) -> &Self {
        assert!(self.code == Some(1) && self.error.lines().count() == 1 && self.error.contains(part), "{self:#?}");
        self
    }
}

/// The tool, which the system ends if it takes more than 64 MB.
fn tool(options: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -d 62500 && exec \"$@\"", "sh", program(), "import"]);
    command.args(options.split_whitespace()).env_remove("PBCACHE_PASSWORD");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn run(command: &mut Command, input: &[u8]) -> Outcome {
    let mut child = Process::spawn(command);
    // The tool may end before its input does.
    _ = child.stdin.take().unwrap().write_all(input);
    outcome(child)
}

fn outcome(mut child: Process) -> Outcome {
    let output = child.output();
    let is_progress =
        |line: &&str| ["checking", "importing", "deleting", "setting", "saving"].iter().any(|verb| line.starts_with(verb));
    let error =
        String::from_utf8(output.stderr).unwrap().lines().filter(|line| !is_progress(line)).collect::<Vec<_>>().join("\n");
    Outcome { code: output.status.code(), report: String::from_utf8(output.stdout).unwrap(), error }
}

/// Runs commands that are separated by `; `, and that must succeed.
#[track_caller]
fn write(client: &mut Redis, commands: &str) {
    client.send(commands);
    for command in commands.split("; ") {
        let reply = client.next_value();
        assert!(!matches!(reply, Value::Error(_)), "{command}: {reply:?}");
    }
}

/// Runs a Lua statement for `i` from 1 to `count`. In it, `c` is `redis.call`.
#[track_caller]
fn repeat(client: &mut Redis, count: usize, statement: &str) {
    assert_eq!(client.call(&["EVAL", &format!("local c = redis.call for i = 1, {count} do {statement} end"), "0"]), "nil");
}

/// Short values of every type and form that the release has.
fn fill_short(client: &mut Redis, release: Release) {
    let long = "ab".repeat(60);
    write(
        client,
        &format!("SET text {long}; SET number -70000; SET timed 7 PXAT {LATE_MS}; SET soon 1 EX 5000; SET  empty-name"),
    );
    write(
        client,
        &format!("RPUSH list a 1 -300 {long}; SADD ints 1 2 70000; SADD set a 1; SADD wide {long} b; PFADD log a b c"),
    );
    write(client, &format!("HSET hash f v n 12; HSET table f {long}; ZADD zset 1.5 m -inf n 3 7; ZADD skip 0.1 {long} inf b"));
    write(
        client,
        "XADD stream 1-1 f v; XADD stream 2-1 f w g 1; XADD stream 3-1 f x; XGROUP CREATE stream g 0; EXPIRE list 5000",
    );
    write(client, "XREADGROUP GROUP g c COUNT 2 STREAMS stream >; XDEL stream 1-1; SELECT 3; SET other 3; SELECT 0");
    if release != Release::Redis7 {
        write(client, &format!("HSET aging a 1 b 2 c 3; HPEXPIREAT aging {LATE_MS} FIELDS 1 a; HEXPIRE aging 5000 FIELDS 1 b"));
        write(client, &format!("HSET wide-fields a {long} b 2; HEXPIRE wide-fields 5000 FIELDS 1 a"));
    }
}

fn save(server: &RedisServer) -> PathBuf {
    write(&mut server.connect(), "SAVE");
    server.folder.path().join("dump.rdb")
}

fn data(server: &RedisServer) -> Data {
    redis_data::read(&mut server.connect())
}

fn file(folder: &Folder, name: &str, bytes: &[u8]) -> PathBuf {
    let path = folder.path().join(name);
    std::fs::write(&path, bytes).unwrap();
    path
}

/// An RDB file of version 11 without a checksum.
fn snapshot(records: &[&[u8]]) -> Vec<u8> {
    [&b"REDIS0011"[..], &records.concat(), b"\xff\0\0\0\0\0\0\0\0"].concat()
}

/// An append-only file of commands that are separated by `; `.
fn log(commands: &str) -> Vec<u8> {
    let word = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let command = |text: &str| format!("*{}\r\n{}", text.split(' ').count(), text.split(' ').map(word).collect::<String>());
    commands.split("; ").map(command).collect::<String>().into_bytes()
}

/// The first day of 2100.
const LATE_MS: u64 = 4_102_444_800_123;
