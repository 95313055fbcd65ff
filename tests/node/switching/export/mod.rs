//! The tools that read a running server key by key: `pbcache export`, `import memcached://` and `ring copy`.
//!
//! Lives here: rings, runs of the program, and data of all types. Not here: the tests (`backups`, `files`, `memcached`, `rings`).

mod backups;
mod files;
mod memcached;
mod rings;

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use support::node::{self, Node};
use support::process::RunToEnd;
use support::redis::{Redis, Value};
use support::redis_server::Folder;
use support::ring::on_localhost;

/// The end of a run of the program.
#[derive(Debug)]
struct Run {
    code: i32,
    /// Standard output, then standard error.
    text: String,
}

impl Run {
    fn of(line: &str) -> Self {
        Self::of_command(Command::new(node::program()).args(line.split_whitespace()))
    }

    fn of_command(command: &mut Command) -> Self {
        let output = command.run_to_end();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        Self { code: output.status.code().unwrap_or(-1), text }
    }

    #[track_caller]
    fn expect(&self, code: i32, parts: &[&str]) {
        assert!(self.code == code && parts.iter().all(|part| self.text.contains(part)), "{parts:?} in {self:#?}");
    }
}

fn node(options: &str) -> Node {
    Node::start(&format!("--cores 1 {options}").split_whitespace().collect::<Vec<_>>())
}

/// A settled ring. The tools fail if a node counts as away, which it must not merely because the machine is busy.
fn ring(count: usize, options: &str) -> Vec<Node> {
    let nodes = on_localhost(count, &format!("--cores 1 --failure_timeout 2000 {options}"));
    Run::of(&format!("ring wait settled --node {}", nodes[0].address())).expect(0, &[]);
    nodes
}

/// Writes a file that only its owner may read, and returns its path.
fn secret_file(folder: &Folder, name: &str, text: &str) -> String {
    let path = folder.path().join(name);
    std::fs::write(&path, text).unwrap();
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
    path.display().to_string()
}

fn client(node: &Node) -> Redis {
    Redis::connect(&node.address().to_string())
}

#[track_caller]
fn write(client: &mut Redis, commands: &str) {
    for command in commands.split("; ") {
        let reply = client.value(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        assert!(!matches!(reply, Value::Error(_)), "{command:.100}: {reply:?}");
    }
}

/// Small values of all types in the databases 0 and 2 to 4, with deadlines in milliseconds and unusual names.
fn fill(client: &mut Redis) {
    for database in [4, 3, 2, 0] {
        write(client, &format!("SELECT {database}; SET text {database}; SET timed x PXAT 4102444800123; SET {{r}}:part 1"));
        write(client, "RPUSH list a 7 -300 a; SADD set a 1; HSET r f v n 12; ZADD zset 1.5 a -inf b 1e-7 c; PFADD log a b");
        write(
            client,
            "PEXPIREAT r 4102444800456; XADD stream 1-1 f v; XADD stream 2-0 g w; XADD stream 3-0 f v; XDEL stream 2-0",
        );
        write(
            client,
            "XGROUP CREATE stream g 0; XREADGROUP GROUP g ann COUNT 1 STREAMS stream >; XGROUP CREATE empty g $ MKSTREAM",
        );
    }
    for name in [&b""[..], b"a b\r\n\xff", b"\0\x01k", &[b'k'; 300], &[b' '; 200]] {
        client.value(&[b"SET", name, b"\0\r\n"]);
    }
    write(client, &(0..300).map(|index| format!("SET key{index} {index}")).collect::<Vec<_>>().join("; "));
}

/// A value of each type that is too large for one DUMP, under the name `big-TYPE`. The node needs `--max_item_size 4m`.
fn fill_large(client: &mut Redis) {
    let padding = "x".repeat(1000);
    for hundred in 0..15 {
        let words =
            |each: &dyn Fn(usize) -> String| (0..100).map(|one| each(100 * hundred + one)).collect::<Vec<_>>().join(" ");
        write(client, &format!("RPUSH big-list {}", words(&|index| format!("{index}{padding}"))));
        write(client, &format!("SADD big-set {}", words(&|index| format!("{index}{padding}"))));
        write(client, &format!("ZADD big-zset {}", words(&|index| format!("{index}.1 {index}{padding}"))));
        write(client, &format!("HSET big-hash {}", words(&|index| format!("{index} {padding}"))));
    }
    let entries: Vec<String> =
        (1..=1500).map(|id| format!("XADD big-stream {id}-{} f{} {padding}", id % 3, id / 700)).collect();
    entries.chunks(100).for_each(|commands| _ = client.ask(&commands.join("; ")));
    write(client, "XGROUP CREATE big-stream g 0; XGROUP CREATE big-stream late $; XGROUP CREATECONSUMER big-stream g idle");
    for consumer in ["bob", "ann", "bob"] {
        write(client, &format!("XREADGROUP GROUP g {consumer} COUNT 400 STREAMS big-stream >"));
    }
    write(client, "XACK big-stream g 4-1; XCLAIM big-stream g ann 0 5-2; XDEL big-stream 7-1 1500-0");
    write(client, "SETRANGE big-string 2000000 end; PEXPIREAT big-list 4102444800789; PEXPIREAT big-stream 4102444800789");
}
