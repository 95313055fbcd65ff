//! The state of one client thread, without its io_uring: connections and requests in flight.
//!
//! ```text
//!   connection:  outbox -> (pump) -> server -> (pump) -> inbox, only what was cut
//!                flights [get 2 keys][set][get 1 key]...      oldest first: answers come in this order
//!                wanted  [k][k]     [k]  [k]                  their keys, with what the ledger knew when they were sent
//! ```
//!
//! Pure: bytes and times in, bytes and counts out; the ring is the `worker`'s. `requests` fills the outboxes, `answers` reads the input.

mod answers;
mod requests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use fastrand::Rng;

use crate::crossing::{Crossing, Debt, Owners, Side};
use crate::doors::{Door, Protocol};
use crate::pump::Token;
use crate::servers::access::{Access, Tls};
use crate::servers::target::Target;
use crate::tally::{Interval, Tally};
use crate::verify::{Expectation, Ledger};
use crate::work::Work;
use crate::work::keys::KeyPicker;
use crate::work::mix::Kind;
use crate::work::values::ValueMaker;

/// The parameters of a thread.
pub struct Setup {
    /// Number of this thread among `threads_count`.
    pub thread: u32,
    /// How many threads there are.
    pub threads_count: u32,
    /// The workload.
    pub work: Arc<Work>,
    /// The record of this client's writes.
    pub ledger: Arc<Ledger>,
    /// The protocol.
    pub door: Door,
    /// Its name, for a login.
    pub protocol: Protocol,
    /// How to get in.
    pub access: Access,
    /// Where each connection leads.
    pub targets: Vec<Target>,
    /// A request without an answer for so long ends its connection.
    pub timeout: Duration,
    /// Whether values are read and judged.
    pub verify: bool,
    /// Requests after which a connection is closed and opened again, 0: never.
    pub churn: u64,
    /// Open loop: poll shortly before a request is due.
    pub spin: bool,
    /// Which core owns a key: connections to target i arrive at core i.
    pub owners: Option<Owners>,
    /// With `owners`: the shares of the keys that belong to another core.
    pub crossing: Crossing,
    /// Target of the first connection; the next ones follow in turn.
    pub first_target: usize,
}

/// One connection.
pub struct Connection {
    /// Where it leads: index into the targets.
    pub target: usize,
    /// The pump's name for it; `None` while it is lost.
    pub token: Option<Token>,
    /// With TLS: what its bytes pass through.
    pub tls: Option<Tls>,
    /// Requests not yet handed to the pump.
    pub outbox: Vec<u8>,
    /// The pump is sending.
    pub sending: bool,
    /// When to connect again.
    pub retry_at: u64,
    /// The requests in flight.
    pub flights: VecDeque<Flight>,
    /// The keys of the requests in flight.
    pub wanted: VecDeque<Wanted>,
    /// Requests since it was opened.
    pub requests: u64,
    debt: Debt,
    inbox: Vec<u8>,
    queued: bool,
    /// Sent what is not an answer: what still comes is not looked at.
    broken: bool,
}

/// A request in flight.
#[derive(Clone, Copy)]
pub struct Flight {
    /// The command.
    pub kind: Kind,
    /// When.
    pub times: Times,
    /// Keys not yet answered, at the front of `wanted`.
    pub keys: u16,
    /// It asked for one key only.
    pub single: bool,
}

/// A key in flight.
#[derive(Clone, Copy)]
pub struct Wanted {
    /// Which key, or which counter.
    pub index: u32,
    /// Of a write: its serial.
    pub serial: u32,
    /// The ledger's state when the request was sent.
    pub expected: Expectation,
}

/// When a request was meant to start and when it starts, in nanoseconds of the lane's clock.
#[derive(Clone, Copy)]
pub struct Times {
    /// Its latency counts from here.
    pub intended: u64,
    /// Its service time counts from here.
    pub sent: u64,
}

/// A store that follows an answer: of a miss, or after a get with CAS unique.
#[derive(Clone, Copy)]
enum FollowUp {
    /// Store the key again.
    Fill(u32),
    /// Store if unchanged: key, serial, CAS unique.
    Cas(u32, u32, u64),
}

/// Everything of a thread but its ring.
pub struct Lane {
    /// The parameters of the thread.
    pub setup: Setup,
    /// Its connections.
    pub connections: Vec<Connection>,
    /// From the pump's names to connections.
    pub by_token: Vec<usize>,
    /// The thread's statistics.
    pub tally: Tally,
    /// The current second.
    pub interval: Interval,
    /// Answers count now (closed loop).
    pub counting: bool,
    /// When counting begins or began; `u64::MAX` while loading or auditing.
    pub counted_from: u64,
    /// When the last answer came that counts.
    pub last_answer: u64,
    /// Time 0 of the clock.
    pub origin: Instant,
    /// The last reading of the clock, in nanoseconds.
    pub now: u64,
    /// Connections with bytes to send or places to fill.
    pub touched: Vec<usize>,
    /// While loading or auditing: the next key, and the end.
    pub load: Option<(u32, u32)>,
    /// Those keys are read, not stored.
    pub auditing: bool,
    /// Keys stored or read so.
    pub loaded: u32,
    /// When connections are looked after next.
    pub next_upkeep: u64,
    /// When a connection was alive last.
    pub last_alive: u64,
    /// Why the last connection was lost.
    pub last_error: Option<String>,
    /// Chooses keys.
    pub picker: KeyPicker,
    /// Writes values.
    pub maker: ValueMaker,
    /// Random numbers of this thread.
    pub rng: Rng,
    /// Scratch for a key.
    pub key: Vec<u8>,
    /// Scratch for the answer that a collection must give.
    right: Vec<u8>,
    /// Unix time at time 0 of the clock, in nanoseconds.
    pub unix_ns: u64,
    /// The work touches items.
    pub touches: bool,
    /// The next request of the trace.
    pub trace_next: usize,
    /// Requests that the measurement may still send.
    pub requests_left: u64,
    /// Open loop: the intended times that count.
    window: Option<(u64, u64)>,
    next_connection: usize,
    /// The side of the key that was picked last.
    side: Side,
    follow_ups: Vec<FollowUp>,
}

impl Connection {
    /// A fresh connection.
    pub fn new(target: usize, token: Token, tls: Option<Tls>) -> Self {
        Self {
            target,
            token: Some(token),
            tls,
            outbox: Vec::new(),
            sending: false,
            retry_at: 0,
            flights: VecDeque::new(),
            wanted: VecDeque::new(),
            requests: 0,
            debt: Debt::default(),
            inbox: Vec::new(),
            queued: false,
            broken: false,
        }
    }

    /// Whether another request may be sent.
    #[inline]
    pub fn free(&self, depth: usize, churn: u64) -> bool {
        self.flights.len() < depth && self.token.is_some() && !self.worn(churn)
    }

    /// Whether it has served so long that it is to be opened anew.
    #[inline]
    pub fn worn(&self, churn: u64) -> bool {
        churn != 0 && self.requests >= churn
    }
}

impl Lane {
    /// A lane whose pump has so many places.
    pub fn new(setup: Setup, places: usize) -> Self {
        let work = &setup.work;
        let first = (work.keys.count as u64 * setup.thread as u64 / setup.threads_count as u64) as u32;
        let picker = KeyPicker::new(work.keys, work.distribution, first);
        let maker = ValueMaker::new(work.value_bytes_max() as usize, work.seed);
        let rng = Rng::with_seed(work.seed.wrapping_add(setup.thread as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let unix = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64);
        Self {
            connections: Vec::new(),
            by_token: vec![0; places],
            tally: Tally::default(),
            interval: Interval::new(0),
            counting: false,
            counted_from: u64::MAX,
            last_answer: 0,
            origin: Instant::now(),
            now: 0,
            touched: Vec::new(),
            load: None,
            auditing: false,
            loaded: 0,
            next_upkeep: 0,
            last_alive: 0,
            last_error: None,
            picker,
            maker,
            rng,
            key: Vec::new(),
            right: Vec::new(),
            unix_ns: unix,
            touches: work.mix.share(Kind::Touch) > 0.0,
            trace_next: setup.thread as usize,
            requests_left: u64::MAX,
            window: None,
            next_connection: 0,
            side: Side::Own,
            follow_ups: Vec::new(),
            setup,
        }
    }

    /// Clears the counts for a new phase; `window`: the intended times that count in an open loop.
    pub fn begin(&mut self, window: Option<(u64, u64)>) {
        self.tally = Tally { connections: self.connections.len() as u64, ..Tally::default() };
        self.counted_from = u64::MAX;
        self.interval = Interval::new(0);
        self.counting = false;
        self.window = window;
        let now = self.read_clock();
        self.last_alive = now;
        (0..self.connections.len()).for_each(|number| self.touch(number));
    }

    /// Reads the clock.
    #[inline]
    pub fn read_clock(&mut self) -> u64 {
        self.now = self.origin.elapsed().as_nanos() as u64;
        self.now
    }

    /// Notes that a connection has bytes to send or places to fill.
    #[inline]
    pub fn touch(&mut self, number: usize) {
        if !self.connections[number].queued {
            self.connections[number].queued = true;
            self.touched.push(number);
        }
    }

    /// Takes the next touched connection off the list.
    #[inline]
    pub fn untouch(&mut self) -> Option<usize> {
        let number = self.touched.pop()?;
        self.connections[number].queued = false;
        Some(number)
    }

    /// Whether the trace or the allowed requests have come to their end, and all answers are there.
    pub fn exhausted(&self) -> bool {
        let over = self.setup.work.trace.as_ref().is_some_and(|trace| self.trace_next >= trace.operations.len());
        (over || self.requests_left == 0) && !self.in_flight()
    }

    /// Whether any request is in flight.
    pub fn in_flight(&self) -> bool {
        self.connections.iter().any(|connection| !connection.flights.is_empty())
    }

    /// Ends the current second.
    pub fn next_interval(&mut self) -> Interval {
        let next = Interval::new(self.interval.second + 1);
        let interval = std::mem::replace(&mut self.interval, next);
        self.tally.intervals.push(interval.clone());
        interval
    }

    /// The pump has taken a connection's message.
    #[inline]
    pub fn handle_sent(&mut self, token: Token, buffer: Vec<u8>) {
        let number = self.by_token[token as usize];
        let connection = &mut self.connections[number];
        if connection.token != Some(token) {
            return;
        }
        connection.sending = false;
        if connection.outbox.is_empty() {
            connection.outbox = buffer;
        } else {
            self.touch(number);
        }
    }
}
