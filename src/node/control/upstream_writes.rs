//! Handles the control plane's part in writes that an upstream has not saved yet: their statistics, an operator's decisions on
//! refused writes, the refusal of flushes, and the waits of a stopping node and of replies.
//!
//! Lives here: these statistics, checks and waits, over all cores. Not here: the writes themselves
//! (`runtime::core::upstream_writes`).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::Cores;
use super::figures::Lines;
use crate::call::images::{Images, Outline};
use crate::engine::{Account, Decision, Receipt, Verdict};
use crate::runtime::core::upstream_writes::{RefusedWrite, account, kept_count, printable, refused};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::Shared;
use crate::statistic::{Statistic, counter, gauge};
use crate::upstream::{Accepts, WriteMode};

/// The reply to a flush while this node has unsaved writes.
pub(in crate::node) const NO_FLUSH: &str = "UPSTREAM lacks writes, so nothing was flushed; stats upstream counts them";

/// The statistics of each upstream that takes writes, with its index.
pub(in crate::node) fn figures(shared: &Shared) -> Vec<(usize, [Statistic; 10])> {
    let of_rule = |rule| {
        let Account { created, saved, superseded, refused, failed, released, pending, pending_bytes, oldest } =
            account(shared, rule);
        let age_ms = oldest.map_or(0, |oldest| shared.clock.now().unix_ms.saturating_sub(oldest.unix_ms));
        [
            counter("write_created", "Writes of clients, and replicas of them from other nodes or the log", created),
            counter("write_saved", "Writes that this node has saved", saved),
            counter("write_superseded", "Writes that a newer one replaced before they were saved", superseded),
            counter("write_refused", "Writes that the upstream refused", refused),
            counter("write_failed", "Writes through that the upstream did not confirm", failed),
            counter("write_released", "Replicas of writes that their coordinator has finished", released),
            gauge("write_pending", "Writes that are on their way to the upstream", pending),
            gauge("write_kept", "Refused writes behind that wait for an operator", kept_count(shared, rule)),
            gauge("write_pending_bytes", "Memory of the queue of unsaved writes", pending_bytes),
            gauge("write_oldest_seconds", "Age of the oldest unsaved write", age_ms / 1000),
        ]
    };
    let rules = shared.services.upstreams.rules();
    (0..rules.len()).filter(|&rule| rules[rule].write != WriteMode::No).map(|rule| (rule, of_rule(rule))).collect()
}

/// Adds the statistics of writes to `stats upstream`.
pub(in crate::node) fn with_stats(mut lines: Lines, shared: &Shared) -> Lines {
    for (rule, figures) in figures(shared) {
        lines.extend(figures.map(|row| row.line(&format!("{rule}:"))));
    }
    lines
}

/// `stats upstream refused`: the key and the reason of the last refused writes.
pub(in crate::node) fn refused_lines(shared: &Shared) -> Lines {
    let line = |write: RefusedWrite| (format!("{}:{}", write.rule, write.key.replace(' ', "\\x20")), write.reason);
    (0..shared.services.upstreams.rules().len()).flat_map(|rule| refused(shared, rule)).map(line).collect()
}

/// Whether an upstream of this node takes writes.
pub(in crate::node) fn takes_writes(cores: &Cores) -> bool {
    cores.shared.services.upstreams.rules().iter().any(|rule| rule.write != WriteMode::No)
}

/// The number of unsaved writes on this node, including its replicas of other nodes' writes and the refused ones.
pub(in crate::node) fn pending_count(cores: &Cores) -> u64 {
    (0..cores.shared.services.upstreams.rules().len())
        .map(|rule| account(&cores.shared, rule).pending + kept_count(&cores.shared, rule))
        .sum()
}

/// Applies an operator's decision to the kept write of one key, or of all keys. `key` may be the raw name or the listed one.
/// Returns the number of writes affected.
#[cfg_attr(not(feature = "admin"), allow(dead_code))]
pub(in crate::node) fn decide(cores: &Cores, decision: Decision, key: Option<String>) -> usize {
    let decide = move |core: &mut Core| {
        let is_chosen = |name: &[u8]| key.as_ref().is_none_or(|key| key.as_bytes() == name || *key == printable(name));
        let count = core.context.shard.engine.decide(decision, is_chosen, core.context.now);
        core.publish_accounts();
        count
    };
    cores.ask(decide).into_iter().sum()
}

/// Marks copies of keys of database 0, fetched from other nodes, with the writes that their upstreams accept. So a command is
/// rejected before any key is written.
pub(in crate::node) fn note_accepts(cores: &Cores, images: &mut Images) {
    let upstreams = &cores.shared.services.upstreams;
    let rules = upstreams.rules();
    let rule_of = |name: &[u8]| rules.find(name).filter(|&rule| rules[rule].write != WriteMode::No);
    let saved: Vec<(Box<[u8]>, usize)> =
        images.iter().filter_map(|(name, _)| rule_of(name).map(|rule| (name.into(), rule))).collect();
    for (name, rule) in saved {
        let accepts = Accepts::of(&*upstreams.source(rule), &name);
        let saved = images.saved.entry(name).or_default();
        (saved.accepts, saved.refusal) = (accepts, Outline::default().refusal(accepts));
    }
}

/// Waits while this node has writes to save and makes progress with them. The rest stays in its log, or with the other owners.
pub(in crate::node) fn drain(cores: &Cores) {
    let own_count = |core: &mut Core| core.context.shard.engine.unsaved().map_or(0, |unsaved| unsaved.own_count());
    let (start, mut least) = (Instant::now(), (usize::MAX, Instant::now()));
    while takes_writes(cores)
        && let count @ 1.. = cores.ask(own_count).into_iter().sum()
    {
        if count < least.0 {
            least = (count, Instant::now());
        }
        if least.1.elapsed() >= DRAIN_TIMEOUT || start.elapsed() >= DRAIN_MAX {
            return log::warn!(
                "this node stops with {count} writes that their upstream lacks; its log or the other owners keep them"
            );
        }
        std::thread::sleep(DRAIN_LOOK);
    }
}

/// Runs `then` when all receipts have their verdicts, on the core of the last one. `receipts` must not be empty.
pub(in crate::node) fn after_all(cores: &Cores, receipts: Vec<(usize, Receipt)>, then: impl FnOnce(Verdict) + Send + 'static) {
    let joint = Arc::new(Mutex::new((receipts.len(), Ok(()), Some(then))));
    for (core, receipt) in receipts {
        let joint = joint.clone();
        let count = move |_: &mut Core, verdict: Verdict| {
            let (open_count, all, then) = &mut *joint.lock().unwrap_or_else(PoisonError::into_inner);
            (*open_count, *all) = (*open_count - 1, all.and(verdict));
            then.take_if(|_| *open_count == 0).into_iter().for_each(|then| then(*all));
        };
        cores.send(core, ToCore::Run(Box::new(move |core| core.await_verdict(receipt, count))));
    }
}

/// Timeouts of a stopping node: for the count of unsaved writes to fall, and for the whole wait.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
const DRAIN_MAX: Duration = Duration::from_secs(30);
const DRAIN_LOOK: Duration = Duration::from_millis(10);
