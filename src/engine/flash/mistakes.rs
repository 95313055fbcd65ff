//! Faults that a test injects into the flash tier, to see that the test of a law catches them.
//!
//! Lives here: their names. Not here: the laws (`tests/core/flash/`).

/// One broken rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlashMistake {
    /// A value that was read is stored over a newer write of its key.
    StaleReadStored,
    /// A value of a transaction is dropped from the read table before the transaction runs.
    HoldIgnored,
    /// A region is reused while it is being read.
    RegionReusedEarly,
    /// Bytes from the disk are not compared with their checksum.
    ChecksumIgnored,
    /// An eviction is not counted under its cause.
    EvictionNotCounted,
    /// The buffers are not charged to the arena.
    BufferNotCharged,
    /// The core waits for the read of a cold value.
    ReadBlocks,
    /// The bytes of a removed stub still count as live.
    StubNotReleased,
}

plantable!(FlashMistake);
