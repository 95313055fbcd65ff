//! Clients at every node, and the laws about their kept keys.
//!
//! Lives here: the requests, and the laws `each-number-once`, `counted` and `jobs-kept`. Not here: faults (`partial`).

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Scope, sleep};
use std::time::{Duration, Instant};

use support::random::Random;
use support::redis::Redis;
use support::ring::Ring;

use super::SETUP;

const CLIENTS_PER_NODE: usize = 3;
/// Counters, and as many lists.
const KEYS_COUNT: u64 = 12;
const KEPT: u8 = SETUP.kept_database.unwrap();
const CACHED_VALUE_BYTES: usize = 8000;

pub struct Load {
    addresses: Vec<SocketAddr>,
    calls: Mutex<Vec<Call>>,
}

struct Call {
    node: usize,
    /// `INCR c3`, `RPUSH l3 job` or `SET`.
    request: String,
    /// Empty if none came.
    reply: String,
    sent_at: Instant,
    ended_at: Instant,
}

impl Call {
    fn has_succeeded(&self) -> bool {
        self.reply.starts_with([':', '+'])
    }

    fn is_refused(&self) -> bool {
        self.reply.starts_with("-CLUSTERDOWN") && !self.reply.contains("executed")
    }
}

impl Load {
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, calls: Mutex::default() }
    }

    /// Writes until every node evicts.
    pub fn fill_cache(&self, ring: &Ring) {
        let (mut client, value) = (Redis::connect(&ring.id(0)), "v".repeat(4 * CACHED_VALUE_BYTES));
        let is_full = || (0..self.addresses.len()).all(|node| ring.connect(node).stat("", "evictions") != "0");
        for round in (0..).take_while(|_| !is_full()) {
            (0..100).for_each(|key| _ = client.call(&["SET", &format!("filler{round}:{key}"), &value]));
        }
    }

    pub fn start<'s>(&'s self, scope: &'s Scope<'s, '_>, is_over: &'s AtomicBool, seed: u64) {
        for client in 0..CLIENTS_PER_NODE * self.addresses.len() {
            scope.spawn(move || {
                let mut random = Random((seed << 8 | client as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
                while !is_over.load(Ordering::Relaxed) {
                    self.visit(client % self.addresses.len(), &mut random, is_over);
                    sleep(Duration::from_millis(20));
                }
            });
        }
    }

    /// Sends requests over one connection, until it fails.
    fn visit(&self, node: usize, random: &mut Random, is_over: &AtomicBool) -> Option<()> {
        let stream = TcpStream::connect(self.addresses[node]).ok()?;
        stream.set_nodelay(true).and(stream.set_read_timeout(Some(Duration::from_secs(15)))).ok()?;
        let mut stream = BufReader::new(stream);
        while !is_over.load(Ordering::Relaxed) {
            let (key, name) = (random.below(KEYS_COUNT), random.next());
            let (database, request, rest) = match random.below(5) {
                0 | 1 => (KEPT, format!("INCR c{key}"), String::new()),
                2 | 3 => (KEPT, format!("RPUSH l{key} {name}"), String::new()),
                _ => (0, "SET".into(), format!(" cached{name} {}", "v".repeat(CACHED_VALUE_BYTES))),
            };
            let (sent_at, mut reply) = (Instant::now(), String::new());
            stream.get_mut().write_all(format!("SELECT {database}\r\n{request}{rest}\r\n").as_bytes()).ok()?;
            let is_answered = (0..2).all(|_| {
                reply.clear();
                stream.read_line(&mut reply).is_ok_and(|count| count > 0)
            });
            self.calls.lock().unwrap().push(Call {
                node,
                request,
                reply: reply.trim_end().into(),
                sent_at,
                ended_at: Instant::now(),
            });
            is_answered.then_some(())?;
            sleep(Duration::from_millis(random.below(20)));
        }
        Some(())
    }

    /// The first failure among the requests to these nodes since a moment, or a node that has answered none.
    pub fn failure_since(&self, nodes: &[usize], since: Instant) -> Option<String> {
        let calls = self.calls.lock().unwrap();
        nodes.iter().find_map(|&node| {
            let mut recent = calls.iter().filter(|call| call.node == node && call.sent_at >= since).peekable();
            if recent.peek().is_none() {
                return Some(format!("n{node} has answered nothing"));
            }
            recent.find(|call| !call.has_succeeded()).map(|call| format!("n{node}: {}: {}", call.request, call.reply))
        })
    }

    /// The longest time since a moment in which one of these nodes has acknowledged nothing.
    pub fn longest_pause(&self, nodes: &[usize], since: Instant) -> Option<Duration> {
        let calls = self.calls.lock().unwrap();
        let pause_of = |&node: &usize| {
            let acknowledged = calls.iter().filter(|call| call.node == node && call.ended_at >= since && call.has_succeeded());
            let times: Vec<Instant> =
                [since].into_iter().chain(acknowledged.map(|call| call.ended_at)).chain([Instant::now()]).collect();
            times.windows(2).map(|pair| pair[1] - pair[0]).max()
        };
        nodes.iter().filter_map(pause_of).max()
    }

    /// The broken laws, by the keys of a ring that has settled.
    pub fn judge(&self, ring: &Ring) -> Vec<String> {
        let (calls, mut client, mut broken) = (self.calls.lock().unwrap(), Redis::connect(&ring.id(0)), Vec::new());
        client.ask(&format!("SELECT {KEPT}"));
        for key in 0..KEYS_COUNT {
            let increments = || calls.iter().filter(|call| call.request == format!("INCR c{key}"));
            let mut numbers = BTreeSet::new();
            for call in increments().filter(|call| call.has_succeeded()) {
                if !numbers.insert(call.reply[1..].parse::<usize>().unwrap()) {
                    broken.push(format!("each-number-once: c{key} gave {} again, at n{}", call.reply, call.node));
                }
            }
            let possible = numbers.last().copied().unwrap_or(1)..=increments().filter(|call| !call.is_refused()).count();
            let value = client.ask(&format!("GET c{key}"));
            if !value.parse().is_ok_and(|value| possible.contains(&value)) {
                broken.push(format!("counted: c{key} is {value}, outside {possible:?}"));
            }
            let (list, prefix) = (client.ask(&format!("LRANGE l{key} 0 -1")), format!("RPUSH l{key} "));
            for (call, job) in calls.iter().filter_map(|call| Some((call, call.request.strip_prefix(&prefix)?))) {
                let count = list.split(' ').filter(|element| *element == job).count();
                if count < usize::from(call.has_succeeded()) || count > usize::from(!call.is_refused()) {
                    broken.push(format!("jobs-kept: l{key} has {job} {count} times, after {:?} at n{}", call.reply, call.node));
                }
            }
        }
        println!("    {} of {} requests succeeded", calls.iter().filter(|call| call.has_succeeded()).count(), calls.len());
        broken.truncate(10);
        broken
    }
}
