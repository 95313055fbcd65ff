//! The links of the ordered thread: one connection to each other node, which carries the messages of all groups in both directions.
//!
//! ```text
//!   this thread calls a member --+                           +--> receive --> Keyspace::handle_bytes
//!   a core hands a caller over --+--> Keyspace::handle_link -+--> send    <-- Keyspace::outputs
//! ```
//!
//! A node calls every member to which it has no link. So front nodes, which no view of another node has, get theirs too. A new link
//! replaces the old one. Only where two nodes have called each other, both keep the call of the lesser node.
//!
//! Lives here: which connection is the link, and when it ends. Not here: making one (`calls`), its bytes (`socket`), their meaning (`ordered`).

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;

use mio::Registry;
use mio::event::Event;
use mio::net::TcpStream;

use super::calls::{Caller, Member};
use super::socket::Socket;
use crate::cluster::view::View;
use crate::ordered::{Keyspace, Node};
use crate::peer::handshake::Identity;
use crate::placement::NodeId;
use crate::runtime::os::clock::Clock;
use crate::runtime::tls::records::Records;
use crate::time::{Monotonic, Timestamp};

pub(in crate::runtime) struct Links {
    me: Node,
    caller: Caller,
    members: BTreeMap<Node, Member>,
    open: BTreeMap<Node, Link>,
    /// Most bytes that a link may hold in each direction.
    held_bytes_max: usize,
    scratch: Box<[u8]>,
}

struct Link {
    socket: Socket,
    identity: Identity,
    /// The lesser node has made it.
    is_preferred: bool,
}

/// A connection that a core has accepted, behind its handshake.
pub(in crate::runtime) struct Accepted {
    pub fd: OwnedFd,
    pub identity: Identity,
    pub records: Option<Box<Records>>,
    /// Content that the core has received behind the handshake.
    pub input: Vec<u8>,
}

impl Links {
    /// `memory_bytes` is `--ordered_memory`: one entry may carry all items.
    pub fn new(me: Node, caller: Caller, memory_bytes: usize) -> Self {
        let (held_bytes_max, scratch) = (BACKLOG_BYTES_MAX + memory_bytes, vec![0; READ_BYTES].into());
        Self { me, caller, members: BTreeMap::new(), open: BTreeMap::new(), held_bytes_max, scratch }
    }

    /// Calls the owners of both layouts from now on. A node that has left keeps its link: it may still have something to hand over.
    pub fn set_view(&mut self, view: &View) {
        let mut before = std::mem::take(&mut self.members);
        let is_owner = |peer| view.index_of(peer).is_some() || view.target.as_ref().is_some_and(|target| target.has(peer));
        for entry in view.nodes.iter().filter(|node| node.peer != view.me && is_owner(node.peer)).map(|node| &node.entry) {
            let known = before.remove(&Node::of(&entry.id)).filter(|member| member.entry.address == entry.address);
            self.members.insert(Node::of(&entry.id), known.unwrap_or_else(|| Member::new(entry.clone())));
        }
    }

    pub fn handle_event(&mut self, event: &Event) {
        let node = Node(event.token().0 as u64);
        let call = self.members.get_mut(&node).and_then(|member| member.call.as_mut()).map(|call| &mut call.socket);
        let link = self.open.get_mut(&node).map(|link| &mut link.socket);
        call.into_iter().chain(link).for_each(|socket| socket.handle_event(event));
    }

    /// Whether a caller has the same member table. The groups of another ring have nothing in common with these.
    pub fn is_of_ring(&self, caller: &Identity) -> bool {
        caller.view == self.caller.ring_id
    }

    /// Makes a link of a caller's connection.
    pub fn adopt(
        &mut self,
        Accepted { fd, identity, records, input }: Accepted,
        poll: &Registry,
        keyspace: &mut Keyspace,
        at: Monotonic,
    ) {
        let Some(node) = NodeId::new(&identity.id).ok().map(|id| Node::of(&id)).filter(|node| *node != self.me) else { return };
        let stream = std::net::TcpStream::from(fd);
        let unblocked = stream.set_nonblocking(true);
        match unblocked.and_then(|()| Socket::new(TcpStream::from_std(stream), node, poll, at)) {
            Ok(mut socket) => {
                (socket.records, socket.input) = (records, input);
                self.insert(node, Link { socket, identity, is_preferred: node < self.me }, keyspace);
            }
            Err(error) => log::warn!("the ordered link of {} cannot be taken: {error}", identity.id),
        }
    }

    fn insert(&mut self, node: Node, mut link: Link, keyspace: &mut Keyspace) {
        let is_beaten =
            |old: &Link| old.identity.incarnation == link.identity.incarnation && old.is_preferred && !link.is_preferred;
        if !self.open.get(&node).is_some_and(is_beaten) {
            // For the bytes that came with the handshake.
            link.socket.is_readable = true;
            self.open.insert(node, link);
            self.members.get_mut(&node).into_iter().for_each(Member::handle_link);
            keyspace.handle_link(node, true);
        }
    }

    /// Goes on with the calls, and reads once from each link that has something.
    pub fn receive(&mut self, keyspace: &mut Keyspace, clock: &Clock, at: Monotonic) {
        let scratch = &mut self.scratch;
        let answered = self.members.iter_mut().filter_map(|(node, member)| Some((*node, member.advance(scratch, at)?)));
        for (node, (socket, identity)) in answered.collect::<Vec<_>>() {
            self.insert(node, Link { socket, identity, is_preferred: self.me < node }, keyspace);
        }
        let (scratch, bytes_max) = (&mut self.scratch, self.held_bytes_max);
        keep_if(&mut self.open, keyspace, |node, socket, keyspace| {
            let silent_at = socket.heard_at + SILENCE_MS;
            let take = |bytes: &[u8]| {
                // Behind the read, since this thread may have stood still. A request must not run with a time from before it was sent,
                // nor so late that its session has ended.
                let (now, at) = clock.read();
                keyspace.set_time(now, at);
                if at >= silent_at {
                    return Err(SILENT.into());
                }
                match keyspace.handle_bytes(node, bytes) {
                    Ok(used) if bytes.len() - used > bytes_max => Err("a message is longer than any entry".into()),
                    result => result.map_err(|garbled| format!("a message cannot be read: {}", garbled.0)),
                }
            };
            match socket.is_readable {
                true => socket.receive(scratch, at, take),
                false if at >= silent_at => Err(SILENT.into()),
                false => Ok(()),
            }
        });
    }

    /// Calls the members that have no link.
    pub fn tick(&mut self, poll: &Registry, now: Timestamp, at: Monotonic) {
        for (node, member) in &mut self.members {
            member.tick(self.open.contains_key(node), &self.caller, poll, (now, at));
        }
    }

    /// Ends a turn with one write for each link that has something to send.
    pub fn send(&mut self, keyspace: &mut Keyspace, at: Monotonic) {
        for (node, output) in keyspace.outputs() {
            self.open.get_mut(&node).into_iter().for_each(|link| link.socket.put(output));
        }
        let bytes_max = self.held_bytes_max;
        keep_if(&mut self.open, keyspace, |_, socket, _| {
            socket.flush(at)?;
            match at < socket.taken_at + SILENCE_MS && socket.unsent_bytes() <= bytes_max {
                true => Ok(()),
                false => Err("it does not take what is sent".into()),
            }
        });
    }

    /// Whether the next turn must not wait for an event.
    pub fn has_input(&self) -> bool {
        let calls = self.members.values().filter_map(|member| member.call.as_ref()).map(|call| &call.socket);
        self.open.values().map(|link| &link.socket).chain(calls).any(|socket| socket.is_readable)
    }
}

/// Ends the links for which `work` fails.
fn keep_if(
    open: &mut BTreeMap<Node, Link>,
    keyspace: &mut Keyspace,
    mut work: impl FnMut(Node, &mut Socket, &mut Keyspace) -> Result<(), String>,
) {
    open.retain(|node, link| {
        let Err(why) = work(*node, &mut link.socket, keyspace) else { return true };
        log::info!("the ordered link to {} has ended: {why}", link.identity.id);
        keyspace.handle_link(*node, false);
        false
    });
}

const SILENT: &str = "it is silent";
/// A link ends that brings no byte, or takes none, for so long, in milliseconds: twenty beacons.
const SILENCE_MS: u64 = 2000;
/// Most of one read, in bytes. The other links and the cores have their turn before the next one.
const READ_BYTES: usize = 256 << 10;
/// Most bytes that may wait in a link beside the longest entry.
const BACKLOG_BYTES_MAX: usize = 256 << 20;
