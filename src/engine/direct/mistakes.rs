//! Faults that a test injects into direct reads, to see that the test of a law catches them.
//!
//! Lives here: their names. Not here: the places that ask (`direct`, `store::index`, `store::segment`,
//! `runtime::connection::direct`).

/// One broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectMistake {
    /// A record is changed in place under an open stripe.
    RecordNotClosed,
    /// A chain of the index is changed under an open stripe.
    ChainNotClosed,
    /// A flush takes effect behind an open gate.
    GateNotClosed,
    /// Stripes open before their writes are durable and copied.
    OpenedEarly,
    /// The writer does not count the uses that readers report.
    UsesLost,
    /// A request overtakes an earlier one of its connection for the same key.
    Overtakes,
    /// A drained segment is kept for a reader that may have stopped in it.
    ReuseWaits,
    /// A read makes the memory for a long item anew.
    ReadAllocates,
}

plantable!(DirectMistake);
