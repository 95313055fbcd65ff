//! The figures of `misses`: a miss ratio for each trace, share of it that fits, and server.

use serde::Serialize;

use super::Context;

/// Everything that was measured.
#[derive(Serialize)]
pub struct Curves {
    /// How and where.
    pub context: Context,
    /// The servers' command lines.
    pub commands: Vec<String>,
    /// The servers' names.
    pub names: Vec<String>,
    /// Resident memory of each server when full, in MiB.
    pub memory_mib: u64,
    /// By how many percent values are shorter or longer than the mean, at most.
    pub spread: u32,
    /// One per trace.
    pub traces: Vec<Curve>,
}

/// Miss ratios on one trace.
#[derive(Serialize)]
pub struct Curve {
    /// Name of the file without its endings.
    pub trace: String,
    /// Reads.
    pub reads: u64,
    /// Distinct objects.
    pub objects: u32,
    /// Share of reads that are the first of their object: these miss in any cache.
    pub first_reads: f64,
    /// One per share.
    pub points: Vec<CurvePoint>,
}

/// Miss ratios at one share.
#[derive(Serialize)]
pub struct CurvePoint {
    /// Memory as a share of the bytes of all keys and values, in percent.
    pub share: f64,
    /// Mean length of a value, in bytes.
    pub value_bytes: f64,
    /// Misses per read of a simulated LRU with as many bytes of keys and values, and no overhead.
    pub lru: f64,
    /// One per server, in the order of the commands.
    pub servers: Vec<CurveServer>,
}

/// One server at one share.
#[derive(Serialize)]
pub struct CurveServer {
    /// Misses per read.
    pub misses: f64,
    /// The value that the server got for {mib}.
    pub told_mib: u64,
    /// Resident memory at the end of the trace, in MiB.
    pub resident_mib: f64,
    /// Stores that it refused.
    pub refused: u64,
    /// The first refusal.
    pub refusal: Option<String>,
}
