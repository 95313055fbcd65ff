//! Which clients and requests a node refuses, where Redis' defaults make a difference, and the last words to such a client.
//!
//! ```text
//!   a core: the limit is reached --queue--> thread `pbcache-refusals`: first bytes, or 100 ms of silence --> the error, in that protocol
//! ```
//!
//! A client of a shared port tells its protocol only by its first request, for which no core may wait.
//!
//! Lives here: these rules, the errors, and the thread. Not here: where they apply (`io::listener`, `connection`).

use std::io::Read;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use crossbeam_channel::{Sender, bounded};
use ipnet::IpNet;
use socket2::Socket;

use super::services::FULL;
use super::users::Users;
use crate::limits;
use crate::logging::Throttle;
use crate::runtime::os::clock::unix_ms;
use crate::sync::lock;

/// The refusals of one node.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// `protected-mode`.
    pub is_protected: AtomicBool,
    /// The networks that protected mode admits beside loopback.
    pub trusted: Mutex<Vec<IpNet>>,
    /// A client that says nothing is taken for a Redis client.
    pub expects_redis: AtomicBool,
    /// Clients need TLS, which nodes could avoid without a secret.
    pub needs_node_secret: AtomicBool,
    /// `--max_item_size` if it was raised, or with Redis' defaults: requests and transactions must have room for such values. Otherwise 0.
    pub long_value_bytes: AtomicUsize,
    /// The thread starts with the first client too many, and ends with this sender.
    queue: OnceLock<Sender<Surplus>>,
}

/// A client above the limit.
struct Surplus {
    socket: Socket,
    deadline: Instant,
    expects_redis: bool,
}

impl Refusals {
    /// Refuses a client if `protected-mode` keeps its address out.
    pub fn deny_unprotected(&self, socket: &Socket, address: IpAddr, users: &Users) -> bool {
        static THROTTLE: Throttle = Throttle::new();
        let address = address.to_canonical();
        let is_trusted = || address.is_loopback() || lock(&self.trusted).iter().any(|network| network.contains(&address));
        if !self.is_protected.load(Relaxed) || !users.is_open() || is_trusted() {
            return false;
        }
        if THROTTLE.allows(&[], (unix_ms() / 1000) as u32) {
            log::warn!("refused a connection from {address} in protected mode; set a password, or `protected-mode no`");
        }
        send(socket, DENIED);
        true
    }

    /// Tells a client that there are too many. `is_redis` is set on a port that speaks only Redis.
    pub fn tell_full(&self, socket: &Socket, is_redis: bool) {
        let expects_redis = is_redis || self.expects_redis.load(Relaxed);
        let deadline = Instant::now() + Duration::from_millis(limits::REFUSAL_WAIT_MS);
        let enqueue = |socket| self.queue.get_or_init(start).try_send(Surplus { socket, deadline, expects_redis }).is_ok();
        if is_redis {
            send(socket, FULL_OF_REDIS);
        } else if !socket.try_clone().is_ok_and(enqueue) {
            answer(socket, Duration::ZERO, expects_redis);
        }
    }

    /// Whether requests and transactions have more room than `HELD_BYTES_MAX`.
    pub fn takes_long_values(&self) -> bool {
        self.long_value_bytes.load(Relaxed) > 0
    }

    /// Bytes of commands that one transaction may queue.
    pub fn transaction_bytes_max(&self) -> usize {
        limits::HELD_BYTES_MAX + self.long_value_bytes.load(Relaxed)
    }

    /// Whether a core may hold unparsed requests beyond `HELD_BYTES_MAX`. They count as items, so the node's excess bounds all cores together.
    #[cold]
    pub fn has_room_for(&self, input_bytes: usize, excess_bytes: usize) -> bool {
        let value_bytes = self.long_value_bytes.load(Relaxed);
        input_bytes <= limits::HELD_BYTES_MAX + 2 * value_bytes && excess_bytes <= value_bytes
    }

    /// The error for a client too many that has begun with these bytes.
    pub fn full_line(&self, first: &[u8]) -> &'static [u8] {
        full_line(first, self.expects_redis.load(Relaxed))
    }
}

/// Without a thread the queue is closed, and clients are answered at once.
fn start() -> Sender<Surplus> {
    let (sender, queue) = bounded(limits::REFUSALS_WAITING_MAX);
    let run = move || {
        for Surplus { socket, deadline, expects_redis } in queue {
            answer(&socket, deadline.saturating_duration_since(Instant::now()), expects_redis);
        }
    };
    _ = std::thread::Builder::new().name("pbcache-refusals".into()).spawn(run);
    sender
}

fn answer(mut socket: &Socket, wait: Duration, expects_redis: bool) {
    // A timeout that rounds to zero would mean none.
    let waits = wait >= Duration::from_millis(1) && socket.set_read_timeout(Some(wait)).is_ok();
    let mut first = [0; 1024];
    let count = socket.set_nonblocking(!waits).and_then(|()| socket.read(&mut first)).unwrap_or(0);
    send(socket, full_line(&first[..count], expects_redis));
}

fn full_line(first: &[u8], expects_redis: bool) -> &'static [u8] {
    let is_redis = match first.first() {
        None => expects_redis,
        Some(byte) => *byte == b'*' || (byte.is_ascii_uppercase() && memchr::memmem::find(first, b" HTTP/").is_none()),
    };
    if is_redis { FULL_OF_REDIS } else { FULL }
}

fn send(socket: &Socket, line: &[u8]) {
    _ = socket.send_with_flags(line, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
}

/// Redis' error for too many clients.
const FULL_OF_REDIS: &[u8] = b"-ERR max number of clients reached\r\n";
const DENIED: &[u8] = b"-DENIED this node is in protected mode and has no password, so it serves only loopback; \
    set requirepass, or protected-mode no\r\n";
