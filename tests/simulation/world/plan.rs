//! The settings of one simulated ring.
//!
//! Lives here: the record. Not here: the plan that a seed stands for (`main`), the ring that is made from it (`world`).

use pbcache::cluster::{Ack, Mistake};
use pbcache::types::several;

/// How a run is made up.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: usize,
    /// Nodes that may be added; `cores`, `skew_ms` and `weights` have places for them behind the others.
    pub spare: usize,
    pub cores: Vec<u16>,
    pub redundancy: usize,
    pub buckets: u32,
    pub memory_bytes: usize,
    pub handoff_bytes: usize,
    pub window_ms: u64,
    pub skew_ms: Vec<i64>,
    pub weights: Vec<u32>,
    pub zones: usize,
    pub keys: u64,
    pub handoff_rate: u32,
    /// How long what a change has taken from a node stays there.
    pub unowned_kept_ms: u64,
    /// Other cores handle all events but the ticks.
    pub is_visited: bool,
    /// How often owners compare what they have.
    pub repair_ms: u64,
    pub mistake: Option<Mistake>,
    pub reap_early: bool,
    /// An expired item leaves no tombstone: the engine is told that nobody has anything older.
    pub expires_without_trace: bool,
    pub views_differ: bool,
    pub ack: Ack,
    /// Each core has a link to every core and sends its copies one by one, as towards nodes of 0.7.10.
    pub has_direct_links: bool,
    /// Clients use types, and transactions.
    pub typed: bool,
    /// A planted one of those transactions.
    pub mistake_of_several: Option<several::Mistake>,
}
