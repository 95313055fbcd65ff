//! Leads a group for one term. The leader executes each request at once, and holds the reply until a quorum confirms it.
//!
//! ```text
//!   request --execute--> fresh replies --end of the turn--> round --+-- something changed: its entry is committed     --> replies leave
//!                                                                   +-- nothing did: a quorum has seen a heartbeat ----^
//! ```
//!
//! Either event proves that everything in the replies is committed, and that this node was still the leader when it executed
//! the requests. One entry is in flight at a time; the next entry collects all requests that arrive meanwhile.
//!
//! Lives here: one term of leadership. Not here: its beginning and end (`group`), the effect of a request
//! (`state_machine::request`).

use std::collections::VecDeque;

use raft::RawNode;

use super::elections::TICK_MS;
use super::host::Host;
use super::log::Store;
use super::thrifty::Thrift;
use super::wire::{Message, Reign, Request};
use crate::ordered::mistakes::Mistake;
use crate::ordered::places::Node;
use crate::ordered::state_machine::Machine;
use crate::ordered::state_machine::request::{self, Bounds, Executed, Setting};

#[derive(Default)]
pub(in crate::ordered) struct Leading {
    pub reign: Reign,
    /// Index of the term's first entry. The leader executes nothing before it has applied that entry.
    pub first_index: u64,
    /// The first entry is applied, and the state machine records its changes.
    pub has_begun: bool,
    /// Index of the last entry with results.
    pub proposed_index: u64,
    /// The voter that will lead next. While it is set, the leader accepts no requests.
    pub heir: Option<u64>,
    /// The leadership transfer to that voter has begun.
    pub is_transferring: bool,
    /// A host of the group accepts no more data.
    pub is_full: bool,
    /// The number of the group's voters, for `WAIT`.
    pub voters_count: usize,
    pub thrift: Thrift,
    /// The held replies, each as its node, origin and request number. The last `fresh_count` have no round yet.
    waiting: VecDeque<(Node, u64, u64)>,
    fresh_count: usize,
    rounds: VecDeque<Round>,
    /// The total length of the entries of all rounds.
    proposed_bytes: usize,
    /// The numbers of the last requested heartbeat, and of the last one that a quorum has seen.
    asked: u64,
    confirmed: u64,
    /// The last applied entry, and the number of ticks since then at which a later entry was waiting.
    stuck: (u64, u64),
}

/// Replies that are sent together.
struct Round {
    count: usize,
    /// The replies wait for the entry `index`, and for this heartbeat or any later entry.
    index: u64,
    heartbeat: u64,
    /// Length of the entry that began the round, if any.
    entry_bytes: usize,
}

/// The state before a request was executed.
#[derive(Clone, Copy)]
pub(super) struct Execution {
    pub setting: Setting,
    /// The bytes of the engine's items, and of the next entry.
    live_bytes: u64,
    entry_bytes: usize,
}

/// A request that must run on another thread.
pub(super) struct Postponed {
    pub execution: Execution,
    pub bounds: Bounds,
}

impl Leading {
    pub fn new(reign: Reign, first_index: u64) -> Self {
        Self { reign, first_index, ..Self::default() }
    }

    /// Executes a request, unless its session already has the reply.
    pub(super) fn handle_request(
        &mut self,
        (node, group): (Node, u8),
        request: &Request<'_>,
        machine: &mut Machine,
        host: &mut Host,
    ) -> Option<Postponed> {
        let Request { origin, number, .. } = *request;
        let (live_bytes, entry_bytes) = (machine.engine.live_bytes(), machine.unproposed_bytes());
        let must_wait =
            !host.memory.admits(self.proposed_bytes + entry_bytes) || request::must_wait(machine, request.body, host);
        let session = machine.sessions.entry(origin).or_default();
        session.raise_floor(request.floor);
        session.heard_at = host.at;
        let has_gap = number > session.next.max(session.floor) && !host.has(Mistake::GapTaken);
        let (is_new, was_slow) = (session.answer(number).is_none(), session.slow_number == number);
        if number < session.floor {
            return None;
        } else if has_gap || (is_new && (must_wait || (number > session.floor && session.bytes > SESSION_BYTES_MAX))) {
            host.peers.send(node, group, &Message::Again);
            return None;
        } else if !is_new {
            self.hold_reply(node, request, machine);
            return None;
        } else if request.can_add_texts && request::scripts::lacks_text(request.body, &machine.engine) {
            host.peers.send(node, group, &Message::NeedsTexts);
            return None;
        }
        machine.advance(host.now, host.at);
        host.memory.reserve(request.body.len());
        let Self { reign, is_full, voters_count, .. } = *self;
        let is_full = is_full || live_bytes > GROUP_BYTES_MAX;
        let setting = Setting { group, reign, origin: (node, origin), is_full, voters_count, was_slow };
        let execution = Execution { setting, live_bytes, entry_bytes };
        match request::execute(machine, request.body, setting, host) {
            Executed::Answered(answer) => self.end_execution(request, execution, answer, machine, host),
            Executed::Elsewhere(bounds) if host.jobs.takes_request() => return Some(Postponed { execution, bounds }),
            Executed::Elsewhere(_) => _ = host.peers.send(node, group, &Message::Again),
            Executed::TooSlow => {
                machine.note_changes();
                machine.sessions.entry(origin).or_default().slow_number = number;
                host.peers.send(node, group, &Message::Again);
            }
        }
        None
    }

    /// Moves the effect of a request into the next entry, and keeps its reply.
    pub(super) fn end_execution(
        &mut self,
        request: &Request<'_>,
        Execution { setting, live_bytes, entry_bytes }: Execution,
        answer: Box<[u8]>,
        machine: &mut Machine,
        host: &mut Host,
    ) {
        let (Request { origin, number, .. }, (node, _)) = (*request, setting.origin);
        let has_changed = machine.note_changes();
        if !machine.notes.is_spoiled {
            host.memory.note_items(live_bytes, machine.engine.live_bytes());
        }
        host.memory.note_amplified(machine.unproposed_bytes().saturating_sub(entry_bytes + request.body.len()));
        if has_changed && (request.is_hasty || host.has(Mistake::AnswerBeforeCommit)) {
            host.peers.send(node, setting.group, &Message::Answer { reign: self.reign, origin, number, answer: &answer });
        }
        // A write that changed nothing here might change something when a duplicate of its request arrives.
        let is_write = has_changed || !(request::is_read(request.body) || host.has(Mistake::RefusalUnlogged));
        machine.keep(request, answer, is_write && !host.has(Mistake::NoReceipts));
        self.hold_reply(node, request, machine);
    }

    /// Accepts a request whose reply is in its session. The reply leaves with the next round.
    fn hold_reply(&mut self, node: Node, &Request { origin, number, .. }: &Request<'_>, machine: &mut Machine) {
        let session = machine.sessions.entry(origin).or_default();
        session.next = session.next.max(number + 1);
        self.waiting.push_back((node, origin, number));
        self.fresh_count += 1;
    }

    /// Whether the state machine has a change that no entry contains.
    pub fn has_unproposed(&self, machine: &Machine, host: &Host) -> bool {
        self.has_begun
            && (machine.unproposed_bytes() > 0 || (machine.has_unproposed_time() && !host.has(Mistake::TimeUnlogged)))
    }

    /// Whether the state machine is ahead of the entry `applied`.
    pub fn is_ahead(&self, applied: u64, machine: &Machine, host: &Host) -> bool {
        self.proposed_index > applied || self.has_unproposed(machine, host)
    }

    /// Called every tick. Returns whether an entry has waited too long for the leader's disk or a quorum's disks. The term must
    /// then end.
    pub fn is_stuck(&mut self, applied: u64, last_index: u64) -> bool {
        self.stuck = (applied, if applied == self.stuck.0 && applied < last_index { self.stuck.1 + 1 } else { 0 });
        self.stuck.1 > TIMEOUT_MS / TICK_MS
    }

    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Begins a round if one is due. Returns false if Raft refuses the entry; the term must then end.
    pub fn propose(&mut self, raft: &mut RawNode<Store>, applied: u64, machine: &mut Machine, host: &Host) -> bool {
        let (mut heartbeat, entry_bytes) = (0, if self.has_begun { machine.unproposed_bytes() } else { 0 });
        if self.has_unproposed(machine, host) {
            if self.proposed_index > applied && machine.unproposed_bytes() < ENTRY_BYTES {
                return true;
            }
            // The limit is well below the bytes of entries that the log keeps after compaction.
            self.thrift.note_entry(&mut raft.raft, machine.unproposed_bytes(), host.options.log_bytes_min / 8);
            if raft.propose(Vec::new(), machine.close_entry()).is_err() {
                self.proposed_index = u64::MAX;
                return false;
            }
            self.proposed_index = raft.raft.raft_log.last_index();
        } else if self.fresh_count == 0 {
            return true;
        } else if !host.has(Mistake::ReadUnconfirmed) {
            if self.rounds.back().is_some_and(|round| round.heartbeat > self.confirmed) {
                return true;
            }
            self.asked += 1;
            heartbeat = self.asked;
            raft.read_index(heartbeat.to_le_bytes().to_vec());
        }
        let index = if heartbeat > 0 { raft.raft.raft_log.last_index() } else { self.proposed_index };
        self.rounds.push_back(Round { count: std::mem::take(&mut self.fresh_count), index, heartbeat, entry_bytes });
        self.proposed_bytes += entry_bytes;
        true
    }

    /// Notes that a quorum has seen the heartbeat with this context.
    pub fn confirm(&mut self, context: &[u8]) {
        self.confirmed = self.confirmed.max(context.try_into().map_or(0, u64::from_le_bytes));
    }

    /// Sends the replies whose rounds are confirmed.
    pub fn release(&mut self, group: u8, applied: u64, machine: &Machine, host: &mut Host) {
        while let Some(&Round { count, index, heartbeat, entry_bytes }) = self.rounds.front()
            && (applied > index || (applied == index && heartbeat <= self.confirmed))
        {
            self.rounds.pop_front();
            self.proposed_bytes -= entry_bytes;
            for (node, origin, number) in self.waiting.drain(..count) {
                if let Some(answer) = machine.sessions.get(&origin).and_then(|session| session.answer(number)) {
                    host.peers.send(node, group, &Message::Answer { reign: self.reign, origin, number, answer });
                }
            }
        }
    }
}

/// The timeout for the commit of an entry, in milliseconds.
const TIMEOUT_MS: u64 = 3000;
/// An entry of this many bytes is proposed without waiting for the previous one.
const ENTRY_BYTES: usize = 256 << 10;
/// The limit on the replies kept for one origin, in bytes. Beyond it, the origin's requests wait until it has received some.
const SESSION_BYTES_MAX: usize = 4 << 20;
/// A group with more bytes of items is full. The length of its snapshot must fit in 32 bits.
const GROUP_BYTES_MAX: u64 = 2 << 30;
