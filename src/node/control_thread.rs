//! The control thread: answers the requests that concern the node and not a key.
//!
//! ```text
//!   core --ControlRequest--> control thread --Run(closure)--> every core --answer--> control thread --Answer--> core
//! ```
//!
//! One request at a time; the thread may allocate and be slow. Cores never wait for it, only the asking client does.
//!
//! Lives here: the loop, and which room takes a request. Not here: the answers (`memcached`, `redis`), their effects (`state`).

use std::sync::Arc;

use crossbeam_channel::{Receiver, after, at, never, select};

use super::control::{Action, Cores, Memory, Response, reply_to};
use super::disk::Persistence;
use super::memcached::MemcachedState;
use super::options::Options;
use super::redis::{RedisState, dispatch};
use super::ring::members::RingState;
use super::start::heap::Heap;
use super::state::NodeState;
use crate::command::Reply;
use crate::protocol::Head;
use crate::runtime::shared::requests::{ControlRequest, OwnedControl};

/// The state of the control thread.
pub struct Control {
    pub(crate) node: NodeState,
    memcached: MemcachedState,
    pub(crate) redis: RedisState,
    heap: Option<Heap>,
}

impl Control {
    /// For a node that was just started.
    pub fn new(
        cores: Cores,
        memory: Memory,
        options: Options,
        ring: Arc<RingState>,
        redis: RedisState,
        tuning_wanting: usize,
    ) -> Self {
        let memcached = MemcachedState::new(cores.clone(), ring.clone(), tuning_wanting);
        let heap = Heap::new(&memory.arena);
        Self { node: NodeState::new(cores, memory, options, ring, memcached.watch_totals()), memcached, redis, heap }
    }

    /// The same for a node that may keep its items on disk.
    pub(super) fn with_persistence(mut self, persistence: Persistence) -> Self {
        self.node.persistence = persistence;
        self
    }

    /// Answers requests until every core has ended.
    pub fn run(&mut self, requests: &Receiver<ControlRequest>, actions: &Receiver<Action>) {
        let heap_alarms = self.node.memory.arena.heap_alarms();
        loop {
            let flush_timer = self.node.flush_if_due().map_or_else(never, after);
            let heap_timer = self.heap.as_ref().map_or_else(never, |heap| at(heap.look_at));
            let request = select! {
                recv(heap_timer) -> _ => {
                    self.heap.iter_mut().for_each(Heap::look);
                    continue;
                }
                recv(heap_alarms) -> _ => {
                    self.heap.iter_mut().for_each(Heap::hurry);
                    continue;
                }
                recv(flush_timer) -> _ => continue,
                recv(requests) -> request => match request {
                    Ok(request) => request,
                    Err(_) => return,
                },
                recv(actions) -> action => {
                    match action {
                        Ok(Action { control, done }) => drop(done.send(self.act(control))),
                        // There is no admin listener: nobody else sends any.
                        Err(_) => return self.run(requests, &never()),
                    }
                    continue;
                }
            };
            let answer = self.answer(&request);
            let close = matches!(answer, Response::Close);
            let reply = match &answer {
                Response::Reply(reply) => *reply,
                Response::Stats(lines) => Reply::Stats(lines),
                Response::Text(text) => Reply::Text(text),
                Response::Close => Reply::Text(b""),
                Response::Later => continue,
            };
            reply_to(&self.node.cores, request.core, request.ticket, request.framing, &reply, close);
        }
    }

    fn answer(&mut self, request: &ControlRequest) -> Response {
        match &request.control {
            OwnedControl::Server(question) => dispatch::answer(&mut self.node, &mut self.redis, question, request),
            OwnedControl::FlushAll { .. } if matches!(request.framing, Head::Resp(_)) => {
                dispatch::flush_all(&self.redis, request).unwrap_or_else(|| self.memcached.answer(&mut self.node, request))
            }
            _ => self.memcached.answer(&mut self.node, request),
        }
    }

    /// Carries out the [`Action`] of another thread.
    fn act(&mut self, control: OwnedControl) -> Result<Vec<u8>, String> {
        match control {
            OwnedControl::Server(question) => Ok(dispatch::answer_now(&mut self.node, &mut self.redis, &question)),
            control => self.memcached.act(&mut self.node, control),
        }
    }
}
