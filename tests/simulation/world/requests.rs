//! Takes the requests of clients to their cores, and lets them wait while a core's table is full, as the runtime does.
//!
//! Only the floods of an evil node can fill a table. The few clients of a simulation must never do so themselves.
//!
//! Lives here: that way. Not here: the bounds of the table (`cluster::state::operations`), the way of answers (`world`).

use pbcache::cluster::{Moved, OperationId, Origin};
use pbcache::command::{Command, Value};
use pbcache::peer::frame;
use pbcache::protocol::{self, Framing};
use pbcache::routing::{Place, ShardId, Ticket};
use pbcache::version::Version;

use super::{Build, World, lease};

/// The core that takes a request, and the arguments of `Turn::submit_repeated`.
#[derive(Clone, Copy)]
struct Target {
    core: usize,
    origin: Origin,
    repeated_since: Version,
}

/// A request that a core could not take yet.
pub struct Waiting {
    target: Target,
    /// The meta of an `Execute`.
    meta: Vec<u8>,
    value: Vec<u8>,
}

impl World {
    pub(super) fn pass_on(&mut self, node: usize, core: usize, target: ShardId, key: OperationId) {
        let (now, at) = (self.clock(node), self.moment());
        let Some(mut turn) = self.nodes[node].cores[core].turn(now, at) else { return };
        let Some(Moved { ticket, repeated_since, stored }) = turn.take_moved(key) else { return };
        let execute = stored.execute().unwrap();
        let head = protocol::Head::from_bytes(&execute.framing).unwrap();
        let (origin, target) = (Origin::Core(ShardId(core as u16), ticket), usize::from(target.0));
        let framing = Framing { head, words: execute.words };
        match repeated_since.is_some() {
            true => self.submit_or_wait(node, Target { core: target, origin, repeated_since }, &execute.command, &framing),
            false => self.execute(node, target, origin, &execute.command, &framing),
        }
    }

    /// Gives a command to a core, as the runtime would. A call has that node's numbers.
    pub fn execute(&mut self, node: usize, core: usize, origin: Origin, command: &Command<'_>, framing: &Framing<'_>) {
        let place = self.with_turn(node, core, |turn| turn.place(command));
        match place {
            Some(Place::Core(target)) => {
                let Origin::Connection(ticket) = origin else { panic!("a command came to the wrong core") };
                let origin = Origin::Core(ShardId(core as u16), ticket);
                self.execute(node, usize::from(target.0), origin, command, framing);
            }
            Some(Place::Here) => {
                let output = self.execute_here(node, core, command, framing);
                self.write_log(node, core, false);
                match origin {
                    Origin::Connection(ticket) => self.answer(ticket, output.flatten()),
                    Origin::Core(core, ticket) => self.answer_core(node, core, ticket, output.flatten()),
                    Origin::Peer(_) | Origin::Control(_) => unreachable!("a client's command"),
                }
            }
            None => self.submit_or_wait(node, Target { core, origin, repeated_since: Version::NONE }, command, framing),
        }
    }

    /// A client's request at a node. A SELECT may stand in front of it.
    pub fn request(&mut self, node: usize, core: usize, (client, generation): (usize, u32), number: u32, text: &[u8]) {
        let Build { registry, item_bytes_max, .. } = self.nodes[node].build;
        let mut session = protocol::Session::new(protocol::Options { registry, item_bytes_max, ..Default::default() });
        let text = match text.starts_with(b"*2\r\n$6\r\nSELECT").then(|| session.step(text)) {
            Some(protocol::Step::Reply { consumed, .. }) => &text[consumed..],
            _ => text,
        };
        match session.step(text) {
            protocol::Step::Command { command, framing, .. } => {
                let ticket = Ticket { connection: client as u32, generation, slot: number, descriptor: client as i32 };
                self.execute(node, core, Origin::Connection(ticket), &command, &framing);
            }
            protocol::Step::Body { head, body, tail } => {
                let (head, rest) = text.split_at(head);
                let Some(body) = lease(&self.nodes[node].arena, &rest[..body]) else {
                    return self.answers.push(((client, generation), number, b"SERVER_ERROR no memory".into()));
                };
                let protocol::Step::Command { command, framing, .. } = session.resume(head, &body, &rest[body.len()..][..tail])
                else {
                    panic!("not a command")
                };
                let ticket = Ticket { connection: client as u32, generation, slot: number, descriptor: client as i32 };
                self.execute(node, core, Origin::Connection(ticket), &command, &framing);
            }
            step => panic!("not a command: {step:?}"),
        }
    }

    /// Gives a request to the cluster of a core, behind those that wait there.
    fn submit_or_wait(&mut self, node: usize, target: Target, command: &Command<'_>, framing: &Framing<'_>) {
        let Target { core, origin, repeated_since } = target;
        let is_next = self.nodes[node].waiting.iter().all(|waiting| waiting.target.core != core);
        if is_next
            && self.with_turn(node, core, |turn| {
                turn.submit_repeated(origin, repeated_since, command, framing.head, framing.words)
            })
        {
            return;
        }
        assert!(self.evil.is_some(), "too much under way for so few clients");
        let mut meta = Vec::new();
        frame::write_execute(command, framing.head.to_bytes(), framing.words, &mut meta);
        self.nodes[node].waiting.push(Waiting { target, meta, value: command.value.to_vec() });
    }

    pub(super) fn retry_waiting(&mut self, node: usize) {
        for Waiting { target, meta, value } in std::mem::take(&mut self.nodes[node].waiting) {
            let execute = frame::read_execute(&meta, Value::Bytes(&value)).unwrap();
            let framing = Framing { head: protocol::Head::from_bytes(&execute.framing).unwrap(), words: execute.words };
            self.submit_or_wait(node, target, &execute.command, &framing);
        }
    }
}
