//! A client of memcached's text protocol, for a memcached or a node.
//!
//! Each `ask_*` or `add` only fills the buffer; its reply is read later, so a batch takes one round trip.
//!
//! Lives here: the login, requests and replies. Not here: the list of keys (`listing`), which items are copied (`memcached`, `ring_copy`).

use std::collections::BTreeMap;
use std::io::Write;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::limits::KEY_BYTES_MAX;
use crate::node::tools::transfer::connection::{Access, Connection, Endpoint};
use crate::node::tools::transfer::quoted;
use crate::resp::errors::{Detail, ErrorCode};
use crate::runtime::os::clock::unix_ms;

pub(in crate::node::tools::transfer) struct Client {
    pub address: String,
    pub connection: Connection,
    /// The server has asked for a password.
    pub is_logged_in: bool,
    /// It has the meta commands of memcached 1.6.
    pub has_meta: bool,
    /// A `W` that `item` gets goes back to the server's clients. Not for a node, which may pass `md` on to its upstream.
    pub(super) returns_wins: bool,
    /// Such requests whose replies are unread. They follow the replies of the present batch.
    returned_count: usize,
}

/// A key as a request names it.
pub(in crate::node::tools::transfer) struct Word {
    text: Vec<u8>,
    pub is_base64: bool,
}

/// The head of an item. Its value follows.
#[derive(Clone, Copy)]
pub(in crate::node::tools::transfer) struct Item {
    pub size: u64,
    pub client_flags: u64,
    /// `None` for no expiry, and from a server without meta commands.
    pub left_s: Option<u64>,
}

/// The reply to `Client::add`.
pub(in crate::node::tools::transfer) enum Added {
    Stored,
    Present,
    TooLarge,
}

impl Word {
    /// `None` if no request can name the key.
    pub fn of(name: &[u8]) -> Option<Self> {
        let is_base64 = name.iter().any(|byte| matches!(byte, 0 | b' ' | b'\r' | b'\n'));
        let text = if is_base64 { STANDARD.encode(name).into() } else { name.to_vec() };
        (1..=KEY_BYTES_MAX).contains(&text.len()).then_some(Self { text, is_base64 })
    }

    fn flag(&self) -> &'static [u8] {
        if self.is_base64 { b" b" } else { b"" }
    }
}

impl Client {
    /// Logs in only if the server asks for it: any other would store the password as an item.
    pub fn log_in(server: &Endpoint) -> Result<Self, String> {
        let Endpoint { address, access: Access { user, password, password_remedy, .. } } = server;
        let mut client = Self {
            address: address.clone(),
            connection: Connection::open(server)?,
            is_logged_in: false,
            has_meta: true,
            returns_wins: false,
            returned_count: 0,
        };
        let remedy = "give a port with memcached's text protocol, and check whether it needs TLS";
        let greeting = client.ask("version").map_err(|why| format!("{why}; {remedy}"))?;
        if ErrorCode::of(greeting.as_bytes()).detail == Detail::Unauthenticated {
            let password = password.as_ref().ok_or(format!("{address} asks for a password; give {password_remedy}"))?;
            let token = [user.as_deref().unwrap_or("default").as_bytes(), b" ", password].concat();
            client.send(&[format!("set login 0 0 {}\r\n", token.len()).as_bytes(), &token, b"\r\n"])?;
            if client.line()? != "STORED" {
                return Err(format!("{address} refuses the login; check the user, and {password_remedy}"));
            }
            client.is_logged_in = true;
        } else if !greeting.starts_with("VERSION") {
            return Err(format!("{address} answers {} for \"version\"; {remedy}", quoted(greeting.as_bytes())));
        }
        client.has_meta = client.ask("mn")? != "ERROR";
        Ok(client)
    }

    /// Whether the server is pbcache.
    pub fn is_node(&mut self) -> Result<bool, String> {
        Ok(self.stats("settings")?.keys().any(|name| name.starts_with("pbcache_")))
    }

    pub fn stats(&mut self, group: &str) -> Result<BTreeMap<String, String>, String> {
        let request = format!("stats {group}");
        let (mut line, mut figures) = (self.ask(request.trim_end())?, BTreeMap::new());
        while line != "END" {
            let figure = line.strip_prefix("STAT ").filter(|_| figures.len() < FIGURES_MAX);
            let figure = figure.ok_or_else(|| self.unexpected(request.as_bytes(), &line))?;
            figures.extend(figure.split_once(' ').map(|(name, value)| (name.into(), value.into())));
            line = self.line()?;
        }
        Ok(figures)
    }

    /// Reading does not count as a use of the item, where the server can tell them apart.
    pub fn ask_item(&mut self, key: &Word) -> Result<(), String> {
        self.await_returns()?;
        match self.has_meta {
            true => self.send(&[b"mg ", &key.text, key.flag(), b" v f t u c\r\n"]),
            false => self.send(&[b"get ", &key.text, b"\r\n"]),
        }
    }

    /// The reply to `ask_item`. `value` must follow unless it is `None`, which stands for a key that memcached clients cannot read.
    pub fn item(&mut self, key: &Word) -> Result<Option<Item>, String> {
        let line = self.line()?;
        if is_absent(&line) {
            return Ok(None);
        }
        let item = item_of(&line).ok_or_else(|| self.unexpected(&key.text, &line))?;
        // A copy would make an invalidated value, or the placeholder for a value that a client computes, look valid.
        let has_flag = |flag: &str| self.has_meta && line.split(' ').any(|word| word == flag);
        if has_flag("X") || (has_flag("Z") && item.size == 0) {
            let cas = line.split(' ').find_map(|word| word.strip_prefix('c'));
            if let Some(cas) = cas.filter(|_| self.returns_wins && has_flag("W")) {
                self.return_win(key, cas)?;
            }
            return self.value(item, |_| Ok(())).map(|()| None);
        }
        Ok(Some(item))
    }

    /// The first `mg` of a stale item wins the task of computing it again, and no other request shows that an item is stale.
    /// A second invalidation lets the next client win. The CAS value spares an item that a client has stored meanwhile.
    fn return_win(&mut self, key: &Word, cas: &str) -> Result<(), String> {
        self.send(&[b"md ", &key.text, key.flag(), b" I C", cas.as_bytes(), b"\r\n"])?;
        self.returned_count += 1;
        self.connection.flush().map_err(|error| self.connection.broken(&error))
    }

    /// Waits until the server has taken back all wins. The replies of the last batch must have been read.
    pub(super) fn await_returns(&mut self) -> Result<(), String> {
        (0..std::mem::take(&mut self.returned_count)).try_for_each(|_| self.line().map(drop))
    }

    /// Gives `take` the value of an item, piece by piece.
    pub fn value(&mut self, item: Item, take: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
        self.connection.copy_bulk(item.size, take)?;
        if !self.has_meta {
            self.line()?;
        }
        Ok(())
    }

    pub fn ask_flags(&mut self, key: &Word) -> Result<(), String> {
        self.send(&[b"mg ", &key.text, key.flag(), b" f u\r\n"])
    }

    /// The reply to `ask_flags`.
    pub fn flags(&mut self, key: &Word) -> Result<Option<u64>, String> {
        let line = self.line()?;
        match line.strip_prefix("HD f").and_then(|rest| rest.split(' ').next()?.parse().ok()) {
            None if !is_absent(&line) => Err(self.unexpected(&key.text, &line)),
            flags => Ok(flags),
        }
    }

    /// Stores the item that `source` is sending, unless the key exists.
    pub fn add(&mut self, key: &Word, item: Item, source: &mut Self) -> Result<(), String> {
        self.begin_store(key, item, false)?;
        source.value(item, |piece| self.send(&[piece]))?;
        self.send(&[b"\r\n"])
    }

    /// Sends the head of an item, whose value and line end must follow.
    pub fn begin_store(&mut self, key: &Word, item: Item, replaces: bool) -> Result<(), String> {
        let mode = if replaces { 'S' } else { 'E' };
        let rest = format!(" F{} T{} M{mode}\r\n", item.client_flags, exptime_of(item.left_s));
        self.send(&[b"ms ", &key.text, format!(" {}", item.size).as_bytes(), key.flag(), rest.as_bytes()])
    }

    /// The reply to `add` or `begin_store`.
    pub fn added(&mut self, key: &Word) -> Result<Added, String> {
        let line = self.line()?;
        match line.split(' ').next() {
            Some("HD") => Ok(Added::Stored),
            Some("NS") => Ok(Added::Present),
            _ if line.contains("too large") => Ok(Added::TooLarge),
            _ if line.contains("out of memory") => {
                Err(format!("{}; raise its --memory_size", self.unexpected(&key.text, &line)))
            }
            _ => Err(self.unexpected(&key.text, &line)),
        }
    }

    /// Sends a request of one line, and returns the first line of its reply.
    pub fn ask(&mut self, request: &str) -> Result<String, String> {
        self.await_returns()?;
        self.send(&[request.as_bytes(), b"\r\n"])?;
        self.line()
    }

    pub fn line(&mut self) -> Result<String, String> {
        Ok(String::from_utf8_lossy(self.connection.line()?).into())
    }

    pub fn send(&mut self, parts: &[&[u8]]) -> Result<(), String> {
        parts.iter().try_for_each(|part| self.connection.write_all(part)).map_err(|error| self.connection.broken(&error))
    }

    pub fn unexpected(&self, subject: &[u8], line: &str) -> String {
        format!("{} answers {} for {}", self.address, quoted(line.as_bytes()), quoted(subject))
    }
}

fn is_absent(line: &str) -> bool {
    line == "EN" || line == "END" || line.starts_with("EN ") || line.starts_with("SERVER_ERROR WRONGTYPE")
}

/// Reads `VA SIZE fFLAGS tSECONDS` or `VALUE KEY FLAGS SIZE`.
fn item_of(line: &str) -> Option<Item> {
    let words: Vec<&str> = line.split(' ').collect();
    match words[..] {
        ["VALUE", _, flags, size] => Some(Item { size: size.parse().ok()?, client_flags: flags.parse().ok()?, left_s: None }),
        ["VA", size, ref flags @ ..] => {
            let flag = |letter: char| flags.iter().find_map(|word| word.strip_prefix(letter));
            let left_s = u64::try_from(flag('t')?.parse::<i64>().ok()?).ok();
            Some(Item { size: size.parse().ok()?, client_flags: flag('f')?.parse().ok()?, left_s })
        }
        _ => None,
    }
}

fn exptime_of(left_s: Option<u64>) -> u64 {
    match left_s {
        None => 0,
        Some(left_s @ ..=RELATIVE_S_MAX) => left_s.max(1),
        // A later time would count as negative, and end the item at once.
        Some(left_s) => (unix_ms() / 1000).saturating_add(left_s).min(i32::MAX as u64),
    }
}

/// Longer times to live are written as Unix time (protocol.txt, *Expiration times*).
const RELATIVE_S_MAX: u64 = 30 * 24 * 3600;
/// Most lines of a reply to `stats`. A ring of 1,024 nodes has 13,000 lines.
const FIGURES_MAX: usize = 20_000;
