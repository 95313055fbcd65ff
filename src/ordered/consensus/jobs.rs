//! Work that takes as long as a group is large, and so runs on another thread: building a snapshot, and freeing an old log.
//!
//! ```text
//!   | snapshot | entries up to an index | --replay--> a state machine of its own --walk--> the snapshot at that index
//! ```
//!
//! Committed entries never change, so the group keeps serving meanwhile, and the result is exact.
//!
//! Lives here: these jobs. Not here: when a snapshot is due (`compaction`), the thread (`runtime`).

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::Entry;

use crate::call::Large;
use crate::engine::{self, Engine};
use crate::ordered::state_machine::Machine;
use crate::ordered::state_machine::memory::Memory;

/// Work for another thread. Its [`Finished`] must go back to the keyspace.
pub struct Job(Work);

enum Work {
    Replay(Replay),
    Free(Garbage),
}

/// The result of a [`Job`].
pub struct Finished {
    /// The group whose snapshot was to be built.
    pub(in crate::ordered) group: Option<u8>,
    /// `None` if the job has failed.
    pub(in crate::ordered) snapshot: Option<Bytes>,
}

/// The inputs of a snapshot.
pub(super) struct Replay {
    pub group: u8,
    pub engine: engine::Options,
    pub secret: [u64; 2],
    /// `--ordered_memory`, in bytes.
    pub memory_bytes: usize,
    /// The last snapshot, and the entries after it.
    pub log: Vec<Bytes>,
}

/// Memory that is no longer needed.
#[derive(Default)]
pub(super) struct Garbage {
    pub snapshot: Bytes,
    pub entries: VecDeque<Entry>,
    pub structures: Vec<Box<dyn Large>>,
}

/// The jobs of one node.
#[derive(Default)]
pub(in crate::ordered) struct Jobs {
    pub waiting: VecDeque<Job>,
    /// One snapshot is built at a time, because each takes the memory of its group twice more.
    pub is_replaying: bool,
}

impl Jobs {
    pub(super) fn replay(&mut self, replay: Replay) {
        self.is_replaying = true;
        self.waiting.push_back(Job(Work::Replay(replay)));
    }

    pub(super) fn discard(&mut self, garbage: Garbage) {
        self.waiting.push_back(Job(Work::Free(garbage)));
    }
}

impl Job {
    /// Does the work. `furnish` does the same as that of the keyspace's options.
    pub fn run(self, furnish: &dyn Fn(&mut Engine)) -> Finished {
        let failure = self.failure();
        match self.0 {
            Work::Replay(replay) => Finished { snapshot: replay.run(furnish), ..failure },
            Work::Free(garbage) => {
                garbage.free();
                failure
            }
        }
    }

    /// The result if this job cannot run. The keyspace then does the work itself.
    pub fn failure(&self) -> Finished {
        Finished { group: if let Work::Replay(replay) = &self.0 { Some(replay.group) } else { None }, snapshot: None }
    }
}

impl Replay {
    fn run(self, furnish: &dyn Fn(&mut Engine)) -> Option<Bytes> {
        let mut memory = Memory::new(self.memory_bytes).ok()?;
        // With no room to spare, the engine's maintenance keeps the arena close to the live bytes.
        memory.room_bytes = 0;
        let mut engine = Engine::with_secret(self.engine, memory.arena.clone(), self.secret);
        furnish(&mut engine);
        let (mut machine, mut untidy_bytes) = (Machine::new(engine), 0);
        for data in self.log {
            memory.reserve(data.len());
            machine.apply(&data).ok()?;
            untidy_bytes += data.len();
            if untidy_bytes > TIDY_BYTES {
                untidy_bytes = 0;
                memory.tidy(|| {
                    machine.maintain();
                    machine.live_bytes()
                });
            }
        }
        Some(machine.snapshot().into())
    }
}

impl Garbage {
    fn free(self) {
        drop((self.entries, self.structures));
        // While the kernel unmaps memory, no other thread can map any.
        let Ok(mut bytes) = self.snapshot.try_into_mut().map(Vec::from) else { return };
        while bytes.len() > UNMAPPED_BYTES_MAX {
            bytes.truncate(bytes.len() - UNMAPPED_BYTES_MAX);
            bytes.shrink_to_fit();
        }
    }
}

/// A replay runs the engine's maintenance after this many bytes of entries.
const TIDY_BYTES: usize = 256 << 10;
/// The most bytes of a snapshot that go back to the system at once.
const UNMAPPED_BYTES_MAX: usize = 8 << 20;
