//! Mistakes that the simulator plants, to show that its laws catch them.
//!
//! Lives here: the list. Not here: the law that catches each (`tests/simulation`).

/// Never made by a node: without the feature `planted_faults`, `Host::has` is constantly false.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "planted_faults"), allow(dead_code))]
pub enum Mistake {
    /// A write is answered when it is executed.
    AnswerBeforeCommit,
    /// A read is answered without a word from a majority.
    ReadUnconfirmed,
    /// A new leader executes before it has applied all earlier entries.
    ExecuteEarly,
    /// A leader takes a request though an earlier one of its origin was lost.
    GapTaken,
    /// A leader that loses its term keeps what it has executed.
    EngineKept,
    /// A vote or an entry is confirmed before the disk has it.
    Unsynced,
    /// A leader's snapshot counts before its entries are committed.
    SnapshotAtOnce,
    /// A follower removes items by its own clock.
    FollowerExpires,
    /// An answer shows that an item has ended, and no entry has the time.
    TimeUnlogged,
    /// Followers do not keep the answers to writes.
    NoReceipts,
    /// Followers do not keep the answer to a write that has changed nothing.
    RefusalUnlogged,
    /// An origin takes an answer of a former leader behind one of its successor.
    LateAnswerTaken,
    /// A leader removes a voter that its member table lacks, though other hosts have another table.
    OldTableTrusted,
}
