//! Passwords and rights on a running node.
//!
//! Lives here: a node with users, and its clients. Not here: the stories (`users/`), rings (`cluster::users`).

mod beside;
mod changes;
mod conflicts;
mod files;
mod http;
mod memcached;
mod records;
mod redis;
mod secrets;
mod strangers;

use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use support::node::{Client, Node};

use crate::disk::folder::{Site, array};

/// Every user of these tests has this password behind its name.
const SECRET: &str = "-has-a-long-secret";

/// A node with two cores and a file of users. `admin` may do everything.
struct Guarded {
    server: Node,
    site: Site,
}

impl Guarded {
    /// `users` are names with their rules.
    fn start(users: &[(&str, &str)], options: &[&str]) -> Self {
        Self::start_by(Node::start, users, options)
    }

    fn start_by(start: fn(&[&str]) -> Node, users: &[(&str, &str)], options: &[&str]) -> Self {
        let site = Site::new();
        let path = write(&site, "users", &file(users));
        let server = start(&[&["--cores", "2", "-m", "64", "-Y", path.to_str().unwrap()], options].concat());
        Self { server, site }
    }

    fn redis(&self, user: &str) -> Client {
        let mut client = self.server.connect();
        assert_eq!(say(&mut client, &format!("AUTH {user} {user}{SECRET}")), "OK");
        client
    }

    fn text(&self, user: &str) -> Client {
        let mut client = self.server.connect();
        client.ask(text_login(&format!("{user} {user}{SECRET}")), "STORED\r\n");
        client
    }

    /// The answer to a command of `admin`.
    fn admin(&self, command: &str) -> String {
        say(&mut self.redis("admin"), command)
    }
}

fn file(users: &[(&str, &str)]) -> String {
    let lines = users.iter().map(|(name, rules)| format!("user {name} on >{name}{SECRET} {rules}\n"));
    format!("# memcached's form\nadmin:admin{SECRET}\n\n{}", lines.collect::<String>())
}

/// Writes a file that only its owner can read.
fn write(site: &Site, name: &str, text: &str) -> PathBuf {
    let path = site.root.join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    path
}

fn text_login(token: &str) -> String {
    format!("set login 0 0 {}\r\n{token}\r\n", token.len())
}

/// Sends a command of Redis, and reads its reply.
fn say(client: &mut Client, command: &str) -> String {
    client.send(array(command));
    reply(client)
}

/// A reply of RESP2 as text: an error with its minus, an array in brackets.
fn reply(client: &mut Client) -> String {
    let line = client.line();
    match (&line[..1], line[1..].parse::<usize>()) {
        ("$", Ok(length)) => {
            let mut bytes = vec![0; length + 2];
            client.stream.read_exact(&mut bytes).unwrap();
            String::from_utf8_lossy(&bytes[..length]).into()
        }
        ("*", Ok(count)) => format!("[{}]", (0..count).map(|_| reply(client)).collect::<Vec<_>>().join(", ")),
        ("$" | "*", _) => "nil".into(),
        ("-", _) => line,
        _ => line[1..].into(),
    }
}

/// Sends each command and compares its reply.
#[track_caller]
fn talk(client: &mut Client, exchanges: &[(&str, &str)]) {
    exchanges.iter().for_each(|(command, expected)| assert_eq!(say(client, command), *expected, "{command}"));
}

/// The node ends the connection without a further byte.
#[track_caller]
fn is_closed(client: &mut Client) {
    let read = client.stream.read(&mut [0; 64]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)), "{read:?}");
}

/// The names and arities of all commands and subcommands that clients can send, with spaces between the names.
fn commands() -> Vec<(String, usize)> {
    use pbcache::call::flag;
    let registry = pbcache::types::built_in().specs().iter().filter(|spec| spec.flags & flag::INTERNAL == 0);
    let parser = pbcache::protocol::resp::table::ROWS.iter().map(|row| (row.name, row.arity));
    let mut all: Vec<_> = registry.map(|spec| (spec.name, spec.arity)).chain(parser).collect();
    all.sort_unstable();
    all.dedup();
    let is_container = |name: &str| all.iter().any(|(other, _)| other.starts_with(&format!("{name}|")));
    let leaves = all.iter().filter(|(name, _)| !is_container(name));
    leaves.map(|(name, arity)| (name.replace('|', " "), arity.unsigned_abs().into())).collect()
}

/// The shortest request of a command. Every argument is `1`, which is a count, a key and a value.
fn shortest((name, arity): &(String, usize)) -> String {
    format!("{name}{}", " 1".repeat(arity - name.split(' ').count()))
}

const NO_AUTH: &str = "-NOAUTH Authentication required.";
const NO_KEY: &str = "-NOPERM No permissions to access a key";
const WRONG_PASSWORD: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
