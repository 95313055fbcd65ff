//! Work that takes as long as a group is large, and so runs on another thread: building a snapshot, freeing an old log, and a long request.
//!
//! ```text
//!   | snapshot | entries up to an index | --replay--> a state machine of its own --walk--> the snapshot at that index
//! ```
//!
//! Committed entries never change, so the group keeps serving while its snapshot is built, and the result is exact.
//!
//! Lives here: these jobs. Not here: when a snapshot is due (`compaction`), the group during a long request (`lending`), the thread (`runtime`).

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::Entry;

use crate::call::Large;
use crate::engine::{self, Engine};
use crate::ordered::state_machine::Machine;
use crate::ordered::state_machine::memory::Memory;
use crate::ordered::state_machine::request::lending::LongRequest;

/// Work for another thread. Its [`Finished`] must go back to the keyspace.
pub struct Job(Work);

enum Work {
    Replay(Replay),
    Execute { group: u8, id: u64, request: Box<LongRequest> },
    Free(Garbage),
}

/// The result of a [`Job`].
pub struct Finished(pub(in crate::ordered) JobResult);

/// A job that has failed gives no snapshot and no request.
pub(in crate::ordered) enum JobResult {
    Replayed { group: u8, snapshot: Option<Bytes> },
    Executed { group: u8, id: u64, request: Option<Box<LongRequest>> },
    Freed,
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
    /// The long requests that have no result yet.
    pub requests_count: usize,
    last_request_id: u64,
}

impl Jobs {
    pub(super) fn replay(&mut self, replay: Replay) {
        self.is_replaying = true;
        self.waiting.push_back(Job(Work::Replay(replay)));
    }

    pub(super) fn takes_request(&self) -> bool {
        self.requests_count < REQUESTS_COUNT_MAX
    }

    /// Returns the id that the result will have.
    pub(super) fn execute(&mut self, group: u8, request: LongRequest) -> u64 {
        self.requests_count += 1;
        self.last_request_id += 1;
        self.waiting.push_back(Job(Work::Execute { group, id: self.last_request_id, request: Box::new(request) }));
        self.last_request_id
    }

    pub(super) fn discard(&mut self, garbage: Garbage) {
        self.waiting.push_back(Job(Work::Free(garbage)));
    }
}

impl Job {
    /// Does the work. `furnish` does the same as that of the keyspace's options.
    pub fn run(self, furnish: &dyn Fn(&mut Engine)) -> Finished {
        Finished(match self.0 {
            Work::Replay(replay) => JobResult::Replayed { group: replay.group, snapshot: replay.run(furnish) },
            Work::Execute { group, id, mut request } => {
                request.run();
                JobResult::Executed { group, id, request: Some(request) }
            }
            Work::Free(garbage) => {
                garbage.free();
                JobResult::Freed
            }
        })
    }

    /// The result if this job cannot run. The keyspace then takes a snapshot itself, and lets a request's origin send it again.
    pub fn failure(&self) -> Finished {
        Finished(match self.0 {
            Work::Replay(Replay { group, .. }) => JobResult::Replayed { group, snapshot: None },
            Work::Execute { group, id, .. } => JobResult::Executed { group, id, request: None },
            Work::Free(_) => JobResult::Freed,
        })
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
                memory.tidy(0, || {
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

/// The most long requests at a time. Each has a thread with a Lua interpreter, and an empty engine in its group.
const REQUESTS_COUNT_MAX: usize = 2;
/// A replay runs the engine's maintenance after this many bytes of entries.
const TIDY_BYTES: usize = 256 << 10;
/// The most bytes of a snapshot that go back to the system at once.
const UNMAPPED_BYTES_MAX: usize = 8 << 20;
