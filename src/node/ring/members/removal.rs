//! Removes nodes that neither gossip nor any link has reached for `--removal_after`.
//!
//! Lives here: gathering the evidence. Not here: the rules (`membership::driver`, `fronts`), removal by an operator (`orders`).

use std::sync::atomic::Ordering;

use super::{Members, Source};
use crate::membership::driver;
use crate::node::ring::gossip::Handle;
use crate::node::ring::ordered;
use crate::placement::NodeId;
use crate::runtime::os::clock::unix_ms;
use crate::time::Monotonic;

/// How often it is looked whether somebody is gone for good.
const GONE_LOOK_MS: u64 = 1000;

/// Removes a node that is gone for good, if it is for this one to do so.
pub(super) fn look_for_gone(members: &mut Members, at: Monotonic) {
    let Some(gossip) = members.gossip.clone().filter(|_| members.begin.removal_after_ms > 0) else { return };
    if at < members.gone_looked_at + GONE_LOOK_MS {
        return;
    }
    members.gone_looked_at = at;
    remove_fronts(members, &gossip, at);
    // Only members judge conflicts, and the absent node may be writing on its side of a split.
    let keeps_losers = members.cores.shared.services.ring.conflicts.keeps_any();
    if keeps_losers || members.others().all(|record| record.is_front || gossip.gone_ms(&record.id).is_none()) {
        return members.away_since.clear();
    }
    // Links that nobody needs do not find out by themselves.
    let have_precious = members.cores.ask(|core| {
        let Some(turn) = core.context.turn() else { return false };
        turn.cluster.active_now(turn.at);
        turn.engine.has_precious() || turn.engine.has_writing_upstreams()
    });
    members.published.keeps_data.store(have_precious.contains(&true), Ordering::Relaxed);
    let Some(reports) = members.reports() else { return };
    let away = reports.others.iter().filter(|(_, report)| !report.is_there).map(|(id, _)| id.clone());
    let before = std::mem::take(&mut members.away_since);
    members.away_since = away.map(|id| (id.clone(), before.get(&id).copied().unwrap_or(at))).collect();
    let gone_ms = |id: &NodeId| Some(gossip.gone_ms(id)?.min(at - *members.away_since.get(id)?));
    let down_count = members.begin.table.serving().filter(|record| members.away_since.contains_key(&record.id)).count();
    let (table, me, after_ms) = (&members.begin.table, &members.begin.me, members.begin.removal_after_ms);
    if let Some(record) = driver::write_off(table, me, &reports, gone_ms, after_ms, unix_ms())
        && ordered::all_serve(&members.published)
        && !members.published.may_lose_data(down_count)
    {
        log::info!("{} is removed: it has been unreachable for {} s", record.id, after_ms / 1000);
        members.write_or_say(record);
    }
}

/// Removes front nodes that are gone for good, all in one change of the table.
fn remove_fronts(members: &mut Members, gossip: &Handle, at: Monotonic) {
    let removals = members.fronts.removals(&members.begin.table, &members.begin.me, gossip, members.begin.removal_after_ms, at);
    if removals.is_empty() {
        return;
    }
    let before = members.begin.table.clone();
    for record in removals {
        if let Err(refusal) = members.begin.table.put(record, unix_ms()) {
            log::error!("an unreachable proxy node cannot be removed: {refusal}");
        }
    }
    members.changed(&before, Source::Here);
}
