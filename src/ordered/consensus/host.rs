//! Holds the context that the Raft groups of one node share: options, time, memory, the other nodes and the disk.
//!
//! Lives here: this context. Not here: the groups (`group`), the order of steps in a turn (`ordered`).

use raft::eraftpb::{self, MessageType};

use super::group::Lineage;
use super::jobs::Jobs;
use super::peers::Peers;
use super::snapshot_transfer::Bulk;
use super::wal::Saves;
use super::wire::Message;
use crate::buffer::Buffer;
use crate::engine::{self, Engine, MissingFeatures};
use crate::ordered::mistakes::Mistake;
use crate::ordered::places::{GROUPS_COUNT, Node, Places};
use crate::ordered::state_machine::Machine;
use crate::ordered::state_machine::memory::Memory;
use crate::time::{Monotonic, Timestamp};

/// The options of a node's ordered keyspace.
pub struct Options {
    /// This node.
    pub node: Node,
    /// The node's voter id in all groups; not 0. A node that may have lost a disk write must take a new id.
    pub voter: u64,
    /// Identifies this run of the process.
    pub origin: u64,
    /// Votes and entries count only once they are saved.
    pub has_disk: bool,
    /// `--ordered_memory`, in bytes.
    pub memory_bytes: usize,
    /// `--max_item_size`, in bytes.
    pub item_bytes_max: u32,
    /// Gives a new engine its commands, databases and scripts.
    pub furnish: Box<dyn Fn(&mut Engine)>,
    /// `GROUPS_COUNT`, or fewer in a test.
    pub groups_count: u8,
    /// A log with fewer bytes than this gets no snapshot.
    pub log_bytes_min: usize,
    /// An injected fault, only in tests.
    pub mistake: Option<Mistake>,
}

impl Options {
    /// Returns options without a disk, and with the defaults of the command line.
    pub fn new(node: Node, (voter, origin): (u64, u64), furnish: impl Fn(&mut Engine) + 'static) -> Self {
        Self {
            node,
            voter,
            origin,
            has_disk: false,
            memory_bytes: 64 << 20,
            item_bytes_max: 1 << 20,
            furnish: Box::new(furnish),
            groups_count: GROUPS_COUNT,
            log_bytes_min: 256 << 10,
            mistake: None,
        }
    }
}

pub(in crate::ordered) struct Host {
    pub options: Options,
    pub now: Timestamp,
    pub at: Monotonic,
    pub places: Places,
    pub peers: Peers,
    pub bulk: Bulk,
    pub saves: Saves,
    pub memory: Memory,
    pub jobs: Jobs,
    /// The bytes of a large group that one turn loads or saves. `usize::MAX` if no group counts as large.
    pub step_bytes: usize,
    /// The bytes that this turn may still load.
    pub budget_bytes: usize,
    /// The next turn may load this many bytes beyond its step.
    pub owed_bytes: usize,
    /// The node is about to stop, and transfers the leadership of its groups.
    pub is_stopping: bool,
    /// The disk has room only for deletes.
    pub is_disk_short: bool,
    pub missing: MissingFeatures,
    /// A buffer for encoding replies.
    pub scratch: Buffer,
    /// The time at which the scripts so far will amount to half of the thread's time.
    pub scripts_until: Monotonic,
}

impl Host {
    #[inline]
    pub fn has(&self, mistake: Mistake) -> bool {
        cfg!(feature = "planted_faults") && self.options.mistake == Some(mistake)
    }

    /// Whether a pass over this many bytes would pause the thread for too long.
    pub fn is_large(&self, bytes: usize) -> bool {
        bytes / LARGE_STEPS > self.step_bytes
    }

    /// Whether the keyspace's owner runs its jobs.
    pub fn has_jobs(&self) -> bool {
        self.step_bytes != usize::MAX
    }

    pub fn new_machine(&self, group: u8) -> Machine {
        let mut engine = Engine::with_secret(self.engine_options(group), self.memory.arena.clone(), self.secret(group));
        (self.options.furnish)(&mut engine);
        Machine::new(engine)
    }

    pub fn engine_options(&self, group: u8) -> engine::Options {
        engine::Options {
            item_bytes_max: self.options.item_bytes_max,
            core: group.into(),
            cores: GROUPS_COUNT.into(),
            eviction_disabled: true,
            replication: None,
        }
    }

    /// The seed of a new engine's index.
    pub fn secret(&self, group: u8) -> [u64; 2] {
        [self.options.origin, self.options.origin.rotate_left(29) ^ self.at.ms() ^ u64::from(group)]
    }

    /// Sends Raft's messages. Messages without a link are dropped, and Raft repeats them.
    pub fn send(&mut self, (group, lineage): (u8, Lineage), messages: Vec<eraftpb::Message>) {
        for message in messages {
            match (self.peers.node_of(message.to), message.msg_type) {
                (Some(node), MessageType::MsgSnapshot) => self.bulk.send(node, (group, lineage), message, &mut self.peers),
                (None, MessageType::MsgSnapshot) => self.bulk.ended.push((group, message.to, false)),
                (Some(node), _) => _ = self.peers.send(node, group, &Message::Raft(lineage, message)),
                (None, _) => {}
            }
        }
    }
}

/// Work of up to this many steps is done at once.
const LARGE_STEPS: usize = 8;
