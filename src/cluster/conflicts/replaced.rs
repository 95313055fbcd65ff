//! Sets aside the writes of this core that another node's version replaces before their verdict, with `--conflicts keep`.
//!
//! ```text
//!   the split heals --+--> hints and fetches replace the earlier write --> set aside here --+
//!                     +--> runs are judged -------------------------------------------------+--> a loser, or dropped
//! ```
//!
//! These two steps have no order, and a verdict names only versions. Only the core that made a write sets it aside.
//!
//! Lives here: these values, and their bound. Not here: the verdict (`conflicts`), the way of a loser to its item (`losers`, `delivery`).

use std::collections::HashMap;
use std::ops::RangeInclusive;

use super::waiting::WaitingLoser;
use crate::call;
use crate::cluster::Turn;
use crate::cluster::mistakes::planted;
use crate::engine::Engine;
use crate::key::Key;
use crate::time::Monotonic;
use crate::version::Version;

/// The replaced writes of one core.
#[derive(Default)]
pub(super) struct Replaced {
    by_key: HashMap<Box<[u8]>, Vec<Write>, ahash::RandomState>,
    bytes: usize,
    /// A write had no room, so the absence of an entry proves nothing.
    pub has_gaps: bool,
    swept_at: Monotonic,
}

struct Write {
    version: Version,
    /// `None` if the value is too large, or had no room.
    loser: Option<WaitingLoser>,
    /// The runs that end with this write and have no answer yet.
    runs_count: usize,
    /// This core may judge another node's run against this write.
    is_judged_here: bool,
    since: Monotonic,
}

impl Write {
    fn bytes(&self, key: &[u8]) -> usize {
        ENTRY_BYTES + key.len() + self.loser.as_ref().map_or(0, WaitingLoser::memory_bytes)
    }
}

impl Replaced {
    /// The last write of a key among these versions: its version, and its bytes as a loser if they were kept.
    pub fn find(
        &self,
        engine: &mut Engine,
        key: &[u8],
        versions: RangeInclusive<Version>,
    ) -> Option<(Version, Option<Vec<u8>>)> {
        let write = self.by_key.get(key)?.iter().rfind(|write| versions.contains(&write.version))?;
        Some((write.version, write.loser.as_ref().and_then(|loser| loser.read(engine))))
    }

    /// A run that ends with this write was answered.
    pub fn end_run(&mut self, key: &[u8], version: Version) {
        self.update(key, version, |write| write.runs_count = write.runs_count.saturating_sub(1));
    }

    /// This write has lost a verdict of this core.
    pub fn end_judgement(&mut self, key: &[u8], version: Version) {
        self.update(key, version, |write| write.is_judged_here = false);
    }

    /// Changes a write, and drops it if no verdict can need it any more.
    fn update(&mut self, key: &[u8], version: Version, change: impl FnOnce(&mut Write)) {
        let Some(writes) = self.by_key.get_mut(key) else { return };
        let Some(index) = writes.iter().position(|write| write.version == version) else { return };
        change(&mut writes[index]);
        if writes[index].runs_count == 0 && !writes[index].is_judged_here {
            self.bytes -= writes.remove(index).bytes(key);
        }
        if writes.is_empty() {
            self.by_key.remove(key);
        }
    }

    /// Drops the writes that have waited in vain for a run of another node. `has_runs`: some run of this core has no answer yet.
    pub fn sweep(&mut self, at: Monotonic, has_runs: bool) {
        if at < self.swept_at + SWEEP_MS {
            return;
        }
        self.swept_at = at;
        self.by_key.retain(|key, writes| {
            let is_old = |write: &mut Write| at >= write.since + WAIT_MS && (write.runs_count == 0 || !has_runs);
            self.bytes -= writes.extract_if(.., is_old).map(|write| write.bytes(key)).sum::<usize>();
            !writes.is_empty()
        });
    }
}

/// Sets the item of a key aside if a verdict may need it. It is about to be replaced by the version `successor`, or removed.
pub(super) fn set_aside(turn: &mut Turn<'_>, key: &Key<'_>, successor: Version) {
    let splits = &turn.cluster.splits;
    if !splits.report.keeps_key(key.bytes) || !(splits.own.contains_key(&key.whole_hash()) || splits.runs.has(key.bytes)) {
        return;
    }
    let bytes_max = turn.engine.item_bytes_max() as usize;
    let Some(version) = turn.engine.header_of(key, turn.now).map(|here| here.version).filter(|&version| version < successor)
    else {
        return;
    };
    add(turn, key, version, |turn| call::losers::encode(&turn.engine.copy_of(key, turn.now)?, bytes_max));
}

/// Sets a version of a key aside if a verdict may need it. `encode` gives its bytes as a loser.
pub(super) fn add(turn: &mut Turn<'_>, key: &Key<'_>, version: Version, encode: impl FnOnce(&mut Turn<'_>) -> Option<Vec<u8>>) {
    let (splits, key_hash) = (&mut turn.cluster.splits, key.whole_hash());
    let is_known =
        splits.replaced.by_key.get(key.bytes).is_some_and(|writes| writes.iter().any(|write| write.version == version));
    if is_known || planted!(turn.cluster.options, ReplacedForgotten) {
        return;
    }
    let is_own = turn.engine.may_have_given(version) && splits.taken.get(&key_hash) != Some(&version);
    // A write that has lost already was kept by its verdict.
    let is_open = splits.own.get(&key_hash).is_some_and(|own| own.written.version <= version && own.counted <= version);
    let (runs_count, is_judged_here) = (splits.runs.seal(key.bytes, version), is_own && is_open);
    if runs_count == 0 && !is_judged_here {
        return;
    }
    let room_bytes = turn.engine.losers_bytes_max().saturating_sub(turn.cluster.splits.replaced.bytes);
    let Some(room_bytes) = room_bytes.checked_sub(ENTRY_BYTES + key.bytes.len()) else {
        turn.cluster.splits.replaced.has_gaps = true;
        return;
    };
    let loser = encode(turn).map(|loser| WaitingLoser::new(turn.engine, loser, turn.cluster.splits.replaced.bytes));
    let loser = loser.filter(|loser| loser.memory_bytes() <= room_bytes);
    let (write, replaced) =
        (Write { version, loser, runs_count, is_judged_here, since: turn.at }, &mut turn.cluster.splits.replaced);
    replaced.bytes += write.bytes(key.bytes);
    replaced.by_key.entry(key.bytes.into()).or_default().push(write);
}

/// Memory of an entry beside its key and value.
const ENTRY_BYTES: usize = 160;
/// Time for which a write waits for another node's run, in milliseconds: as long as an absence is remembered.
const WAIT_MS: u64 = super::absences::REMEMBERED_MS;
const SWEEP_MS: u64 = 10_000;
