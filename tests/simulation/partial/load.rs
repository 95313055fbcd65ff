//! Clients at every node that increment and read kept counters, and use a cache beside them; and the invariants on their replies.
//!
//! Lives here: the requests, their record, and its judgement. Not here: the faults (`partial`).

use std::collections::BTreeSet;
use std::ops::Range;

use pbcache::call::databases::{Databases, Properties};

use crate::world::World;

const COUNTERS_COUNT: u64 = 12;
const CLIENTS_PER_NODE: usize = 4;
/// A node fails a request after 5 s, so one without a reply after this time went to a node that has died.
const TIMEOUT_MS: u64 = 6000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Increment,
    Read,
    CacheSet,
    CacheGet,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Kept,
    Cached,
    CachedInConflict,
}

struct Request {
    node: usize,
    action: Action,
    key: u64,
    sent_ms: u64,
    answered_ms: u64,
    reply: Option<String>,
}

pub struct Load {
    requests: Vec<Request>,
    /// The last request of each client.
    latest: Vec<Option<usize>>,
    is_stopped: bool,
}

impl Request {
    fn bytes(&self) -> String {
        match self.action {
            Action::Increment => kept_request("INCR", self.key),
            Action::Read => kept_request("GET", self.key),
            Action::CacheSet => format!("set page{} 0 0 1\r\nv\r\n", self.key),
            Action::CacheGet => format!("get page{}\r\n", self.key),
        }
    }

    fn has_failed(&self) -> bool {
        self.reply.as_ref().is_none_or(|reply| reply.starts_with('-') || reply.starts_with("SERVER_ERROR"))
    }

    /// Whether two coordinators have written a cached key at once, as they may while the nodes take one back.
    fn is_conflict(&self) -> bool {
        self.action == Action::CacheSet && self.reply.as_ref().is_some_and(|reply| reply.ends_with("may have been executed"))
    }

    /// The counter's value in the reply.
    fn number(&self) -> Option<u64> {
        self.reply.as_ref().filter(|_| !self.has_failed())?.rsplit([':', '\n']).next()?.parse().ok()
    }
}

impl Load {
    /// Creates every counter in a kept database, and starts the clients.
    pub fn begin(world: &mut World) -> Self {
        keep_database(world);
        let clients_count = world.nodes.len() * CLIENTS_PER_NODE;
        let mut load = Self { requests: Vec::new(), latest: vec![None; clients_count], is_stopped: true };
        load.ask_all_counters(world, Action::Increment);
        load.is_stopped = false;
        (0..clients_count).for_each(|client| world.wake_client(client, world.now + 1));
        load
    }

    pub fn run(&mut self, world: &mut World, end: u64) {
        while world.step(end) {
            for ((client, _), index, bytes) in std::mem::take(&mut world.answers) {
                let request = &mut self.requests[index as usize];
                (request.reply, request.answered_ms) = (Some(String::from_utf8(bytes).unwrap().trim_end().into()), world.now);
                if world.traced.as_ref().is_some_and(|key| request.bytes().contains(key)) {
                    println!("{} {}", world.now, describe(request));
                }
                self.latest[client].take_if(|latest| *latest == index as usize);
            }
            std::mem::take(&mut world.due).into_iter().for_each(|client| self.act(world, client));
        }
    }

    fn act(&mut self, world: &mut World, client: usize) {
        if self.is_stopped {
            return;
        }
        let is_waiting = self.latest[client].is_some_and(|index| world.now < self.requests[index].sent_ms + TIMEOUT_MS);
        if !is_waiting && world.runs(client / CLIENTS_PER_NODE) {
            // A client that waits for a counter must not starve the cache of requests.
            let actions = match client % CLIENTS_PER_NODE {
                0 => [Action::CacheSet, Action::CacheGet],
                1 => [Action::Increment, Action::Read],
                _ => [Action::Increment; 2],
            };
            let (action, key) = (actions[world.random.below(2) as usize], world.random.below(COUNTERS_COUNT));
            self.send(world, client, action, key);
        }
        let pause_ms = 10 + world.random.below(60);
        world.wake_client(client, world.now + pause_ms);
    }

    fn send(&mut self, world: &mut World, client: usize, action: Action, key: u64) {
        let (node, index) = (client / CLIENTS_PER_NODE, self.requests.len());
        self.requests.push(Request { node, action, key, sent_ms: world.now, answered_ms: u64::MAX, reply: None });
        self.latest[client] = Some(index);
        let core = client % world.nodes[node].cores.len();
        world.request(node, core, (client, 0), index as u32, self.requests[index].bytes().as_bytes());
    }

    fn ask_all_counters(&mut self, world: &mut World, action: Action) {
        (0..COUNTERS_COUNT).for_each(|key| self.send(world, 0, action, key));
        self.run(world, world.now + 500);
    }

    /// Stops the clients, and returns the broken invariants of the counters.
    pub fn finish(&mut self, world: &mut World) -> Vec<String> {
        self.is_stopped = true;
        self.run(world, world.now + 1000);
        self.ask_all_counters(world, Action::Read);
        let mut broken = std::mem::take(&mut world.broken);
        for last in &self.requests[self.requests.len() - COUNTERS_COUNT as usize..] {
            let increments =
                self.requests.iter().filter(|request| request.key == last.key && request.action == Action::Increment);
            let mut numbers = BTreeSet::new();
            let twice = increments.clone().find(|request| request.number().is_some_and(|number| !numbers.insert(number)));
            broken.extend(twice.map(|request| format!("counters: a number was given twice: {}", describe(request))));
            let (least, most) = (numbers.last().copied().unwrap_or(0), increments.count() as u64);
            if last.number().is_none_or(|number| !(least..=most).contains(&number)) {
                broken.push(format!("counters: {least} was acknowledged, of {most} increments: {}", describe(last)));
            }
        }
        let absent =
            self.requests.iter().find(|request| request.action == Action::Read && request.reply.as_deref() == Some("$-1"));
        broken.extend(absent.map(|request| format!("presence: {}", describe(request))));
        broken
    }

    /// The first failure among the requests that were sent or answered in a time. `must_succeed` is given their node, and whether
    /// their kind.
    pub fn failures(&self, time_ms: Range<u64>, must_succeed: impl Fn(usize, Kind) -> bool) -> Option<String> {
        let is_judged = |request: &&Request| {
            let kind = match request.action {
                Action::Increment | Action::Read => Kind::Kept,
                _ if request.is_conflict() => Kind::CachedInConflict,
                _ => Kind::Cached,
            };
            // A conflict takes place at the execution, however long the request has waited for that.
            let was_sent = time_ms.contains(&request.sent_ms) && kind != Kind::CachedInConflict;
            (was_sent || time_ms.contains(&request.answered_ms)) && must_succeed(request.node, kind)
        };
        let failed = self.requests.iter().filter(is_judged).find(|request| request.has_failed());
        failed.map(|request| format!("progress in {time_ms:?}: {}", describe(request)))
    }
}

/// Turns eviction off in the counters' database.
pub fn keep_database(world: &mut World) {
    world.keep(Box::leak(Box::new(Databases::with([(1, Properties { is_together: false, is_kept: true })]))));
}

/// A command on one of a hundred counters.
pub fn kept_request(verb: &str, key: u64) -> String {
    format!("*2\r\n$6\r\nSELECT\r\n$1\r\n1\r\n*2\r\n${}\r\n{verb}\r\n$3\r\nn{key:02}\r\n", verb.len())
}

fn describe(request: &Request) -> String {
    let Request { node, action, key, sent_ms, answered_ms, reply } = request;
    format!("{action:?} of key {key} at node {node}, {sent_ms} to {answered_ms} ms: {reply:?}")
}
