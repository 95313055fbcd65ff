//! Publishes a core's statistics on its *board*. Only that core writes the board, and any thread may read it at any time.
//!
//! ```text
//!   core:   counters, engine, latency, ring --four times a second, and before it parks--> | stamp | words .. | stamp |
//!   admin thread:                                                           reads again if the stamp has changed meanwhile
//! ```
//!
//! A board consists of plain atomics under a seqlock. A core never waits for a reader, and a reader wakes no core. A reader gets a
//! consistent snapshot, so hits and misses add up to gets. The time of the last write shows whether the core's event loop still
//! runs.
//!
//! Lives here: the contents of the board, and their order. Not here: the reports made from them (`node::statistics`,
//! `node::admin`), when the board is written (`io::event_loop`).

use std::sync::Mutex;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, fence};

use super::disk_watermarks::Watermarks;
use crate::cluster::handoff::hints::Account;
use crate::cluster::{Cluster, Figures, TransferFigures};
use crate::engine::{Statistics, flash};
use crate::latency::{Histogram, KINDS};
use crate::limits;
use crate::metrics::Counters;
use crate::time::Monotonic;

/// One core's statistics about another node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerFigures {
    /// Links that are up; `links_away` counts the links whose other side is unreachable.
    pub links_up: u64,
    /// See `links_up`.
    pub links_away: u64,
    /// Requests in flight to the node.
    pub waiting: u64,
    /// The view that the node last reported; 0 before its first report.
    pub view: u64,
    /// The node's core count; 0 until the node has reported it.
    pub cores: u64,
    /// Since when a link to the node has been down, by `Context::ms`; 0 if none is.
    pub away_since_ms: u64,
    /// The hints for the node.
    pub hints: Account,
    /// Dirty partitions, which must be sent to the node whole.
    pub dirty: u64,
    /// Age of the oldest hint, in milliseconds.
    pub oldest_ms: u64,
    /// This core's current or last transfer to the node.
    pub transfer: TransferFigures,
}

/// One core's statistics about the ring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RingFigures {
    /// Counters of the traffic to and from other nodes.
    pub figures: Figures,
    /// Requests sent; `links_lost` counts the links that were lost.
    pub requests_sent: u64,
    /// See `requests_sent`.
    pub links_lost: u64,
    /// Requests in progress that involve other nodes.
    pub operations: u64,
    /// Bytes of hints.
    pub hint_bytes: u64,
    /// Keys that other nodes have announced as missing on this one.
    pub missing: u64,
    /// 1 while every other node has reported that it holds nothing for this one.
    pub synced: u64,
}

impl RingFigures {
    pub(crate) fn of(cluster: &Cluster, at: Monotonic) -> Self {
        Self {
            figures: cluster.figures,
            requests_sent: cluster.requests.sent,
            links_lost: cluster.links.lost,
            operations: cluster.operations() as u64,
            hint_bytes: cluster.hints.bytes() as u64,
            missing: cluster.leases.missing_count() as u64,
            synced: u64::from(cluster.leases.has_all(at)),
        }
    }
}

/// The contents of a board.
#[derive(Clone, Debug, PartialEq)]
pub struct Snapshot {
    /// When the core wrote it, by `Clock::ms`; 0 before it did.
    pub written_ms: u64,
    /// The core's counters.
    pub counters: Counters,
    /// The statistics of the core's engine.
    pub engine: Statistics,
    /// Bytes that the core holds for connections.
    pub held_bytes: u64,
    /// Request latencies, by `latency::Kind`.
    pub kinds: [Histogram; KINDS],
    /// The durations of the core's turns.
    pub turns: Histogram,
    /// The core's ring statistics; all zero on a standalone node.
    pub ring: RingFigures,
    /// Other nodes, by `PeerId`; none on a standalone node.
    pub peers: Box<[PeerFigures]>,
}

impl Snapshot {
    /// Creates an all-zero snapshot with room for `peers` nodes.
    pub fn empty(peers: usize) -> Self {
        Self {
            written_ms: 0,
            counters: Counters::default(),
            engine: Statistics::default(),
            held_bytes: 0,
            kinds: Default::default(),
            turns: Histogram::default(),
            ring: RingFigures::default(),
            peers: vec![PeerFigures::default(); peers].into(),
        }
    }

    /// Passes every 64-bit word to `visit`, always in the same order.
    fn visit(&mut self, visit: &mut impl FnMut(&mut u64)) {
        visit(&mut self.written_ms);
        visit(&mut self.held_bytes);
        self.counters.visit(visit);
        visit_engine(&mut self.engine, visit);
        for histogram in self.kinds.iter_mut().chain([&mut self.turns]) {
            histogram.buckets.iter_mut().for_each(&mut *visit);
            visit(&mut histogram.sum_ns);
        }
        visit_ring(&mut self.ring, visit);
        for peer in &mut self.peers {
            let PeerFigures { links_up, links_away, waiting, view, cores, away_since_ms, hints, dirty, oldest_ms, transfer } =
                peer;
            let Account { created, replayed, superseded, expired, degraded, rerouted, pending } = hints;
            [links_up, links_away, waiting, view, cores, away_since_ms, dirty, oldest_ms].into_iter().for_each(&mut *visit);
            [created, replayed, superseded, expired, degraded, rerouted, pending].into_iter().for_each(&mut *visit);
            let TransferFigures {
                partitions,
                partitions_done,
                items,
                items_done,
                bytes,
                bytes_done,
                refused,
                began_ms,
                ended_ms,
            } = transfer;
            [partitions, partitions_done, items, items_done, bytes, bytes_done].into_iter().for_each(&mut *visit);
            [refused, began_ms, ended_ms].into_iter().for_each(&mut *visit);
        }
    }
}

fn visit_engine(engine: &mut Statistics, visit: &mut impl FnMut(&mut u64)) {
    // Every field must be named here; a test fails if a new one is left out.
    let Statistics { items_count, items_total, item_bytes, index_bytes, segment_bytes, kept_bytes, evicted, .. } = engine;
    [items_count, items_total, item_bytes, index_bytes, segment_bytes, kept_bytes, evicted].into_iter().for_each(&mut *visit);
    let Statistics { evicted_unfetched, evicted_nonzero, evicted_time_s, expired, expired_unfetched, .. } = engine;
    [evicted_unfetched, evicted_nonzero, evicted_time_s, expired, expired_unfetched].into_iter().for_each(&mut *visit);
    let Statistics { found_expired, found_flushed, out_of_memory, judged, moved_bytes, .. } = engine;
    [found_expired, found_flushed, out_of_memory, judged, moved_bytes].into_iter().for_each(&mut *visit);
}

fn visit_ring(ring: &mut RingFigures, visit: &mut impl FnMut(&mut u64)) {
    let RingFigures { figures, requests_sent, links_lost, operations, hint_bytes, missing, synced } = ring;
    [requests_sent, links_lost, operations, hint_bytes, missing, synced].into_iter().for_each(&mut *visit);
    let Figures { forwarded, served, copies_sent, copies_taken, consulted, .. } = figures;
    [forwarded, served, copies_sent, copies_taken, consulted].into_iter().for_each(&mut *visit);
    let Figures { repaired, conflicts, failed, streamed, views, .. } = figures;
    [repaired, conflicts, failed, streamed, views].into_iter().for_each(&mut *visit);
    let Figures { repair_rounds, repair_differing, repair_stale_found, repair_restored, .. } = figures;
    [repair_rounds, repair_differing, repair_stale_found, repair_restored].into_iter().for_each(&mut *visit);
}

/// One core's board.
#[derive(Default)]
pub struct Board {
    /// The seqlock: even while the words are consistent, odd while they are being written.
    stamp: AtomicU64,
    words: Box<[AtomicU64]>,
    /// The number of other nodes that the board has room for.
    peers: usize,
    /// The statistics of the core's flash tier. They lie beside the words, because the public `Snapshot` can get no field.
    flash: Mutex<flash::Statistics>,
    /// The marks of the core's log. Unlike the words, they are always current.
    pub(in crate::runtime) watermarks: Watermarks,
    /// The core's exchange with other threads about its unsaved upstream writes.
    pub(in crate::runtime) post: crate::runtime::core::upstream_writes::Post,
}

impl Board {
    /// Creates a board with room for `peers` other nodes. It takes 5 KiB, and 200 bytes for each node.
    pub fn new(peers: usize) -> Self {
        let mut count = 0;
        Snapshot::empty(peers).visit(&mut |_| count += 1);
        let words = (0..count).map(|_| AtomicU64::new(0)).collect();
        Self {
            stamp: AtomicU64::new(0),
            words,
            peers,
            flash: Mutex::default(),
            watermarks: Watermarks::default(),
            post: Default::default(),
        }
    }

    /// Returns an empty snapshot of this board's size, to write or to read into.
    pub fn blank(&self) -> Snapshot {
        Snapshot::empty(self.peers)
    }

    /// Writes a snapshot. Only the board's own core may call this. Takes about 1 us.
    pub(in crate::runtime) fn write(&self, snapshot: &mut Snapshot) {
        let stamp = self.stamp.load(Relaxed);
        self.stamp.store(stamp + 1, Relaxed);
        fence(Release);
        let mut words = self.words.iter();
        snapshot.visit(&mut |word| {
            if let Some(place) = words.next() {
                place.store(*word, Relaxed);
            }
        });
        self.stamp.store(stamp + 2, Release);
    }

    /// Writes the statistics of the flash tier, unless a reader has them: the core does not wait, and soon writes again.
    pub(in crate::runtime) fn write_flash(&self, statistics: flash::Statistics) {
        if let Ok(mut flash) = self.flash.try_lock() {
            *flash = statistics;
        }
    }

    /// The statistics of the core's flash tier; all zero without one.
    pub(crate) fn flash(&self) -> flash::Statistics {
        *crate::sync::lock(&self.flash)
    }

    /// Reads the board, and retries during a write, which takes a microsecond. The retries are bounded, because a core may be
    /// stopped in the middle of a write. The result may then mix two snapshots.
    pub fn read(&self) -> Snapshot {
        self.read_once().0
    }

    /// Reads the board like `read`, and also returns whether the snapshot is consistent.
    fn read_once(&self) -> (Snapshot, bool) {
        let mut snapshot = self.blank();
        for _ in 0..limits::BOARD_READS_MAX {
            let before = self.stamp.load(Acquire);
            let mut words = self.words.iter();
            snapshot.visit(&mut |word| *word = words.next().map_or(0, |place| place.load(Relaxed)));
            fence(Acquire);
            if before.is_multiple_of(2) && self.stamp.load(Relaxed) == before {
                return (snapshot, true);
            }
            std::hint::spin_loop();
        }
        (snapshot, false)
    }

    /// When the core last wrote, by `Clock::ms`; 0 before it did.
    pub fn written_ms(&self) -> u64 {
        self.words.first().map_or(0, |word| word.load(Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a snapshot whose words are consecutive numbers from `first` on.
    fn numbered(peers: usize, first: u64) -> Snapshot {
        let mut snapshot = Snapshot::empty(peers);
        let mut next = first;
        snapshot.visit(&mut |word| {
            *word = next;
            next += 1;
        });
        snapshot
    }

    #[test]
    fn what_is_written_is_read() {
        let board = Board::new(3);
        assert_eq!((board.read(), board.written_ms()), (Snapshot::empty(3), 0));
        let mut snapshot = numbered(3, 7);
        board.write(&mut snapshot);
        assert_eq!(board.read(), snapshot);
        assert_eq!(board.written_ms(), 7);
        assert_ne!(snapshot.peers[2].hints.pending, 0);
    }

    /// A field that `visit` leaves out would always be read as 0.
    #[test]
    fn every_word_of_a_snapshot_stands_on_the_board() {
        let mut count = 0;
        Snapshot::empty(0).visit(&mut |_| count += 1);
        let bytes = size_of::<Snapshot>() - size_of::<Box<[PeerFigures]>>();
        assert_eq!(count * size_of::<u64>(), bytes);
        Snapshot::empty(1).visit(&mut |_| count += 1);
        assert_eq!((count * size_of::<u64>()) - bytes, bytes + size_of::<PeerFigures>());
    }

    #[test]
    #[ignore = "slow"]
    fn a_reader_sees_one_moment() {
        let board = std::sync::Arc::new(Board::new(1));
        let writer = board.clone();
        let written = std::thread::spawn(move || {
            for round in 1..5_000u64 {
                writer.write(&mut numbered(1, round * 1_000_000));
                // A core writes four times a second. Without a pause between writes, no read could ever succeed.
                (0..5_000).for_each(|_| std::hint::spin_loop());
            }
        });
        let mut whole = 0;
        while !written.is_finished() {
            // If the writer was stopped in the middle, `is_whole` is false.
            let (read, is_whole) = board.read_once();
            let expected = numbered(1, read.written_ms);
            assert!(!is_whole || read.written_ms == 0 || read == expected, "{} of two moments", read.written_ms);
            whole += u32::from(is_whole);
        }
        written.join().unwrap();
        assert!(whole > 0 && board.read_once() == (numbered(1, 4_999_000_000), true));
    }
}
