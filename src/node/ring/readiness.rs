//! The first condition of "ready": since its start, this node has received the items that the reachable members have for it.
//!
//! A rolling restart that goes on earlier stops the node with the other copy of these items. The condition holds for good once it has held:
//! a join, a leave or a dead member takes no running node from its load balancer. A node that has just founded a ring with copies does not
//! know yet whether there are such members (`members::founder`).
//!
//! Lives here: the wait for that moment. Not here: the other conditions (`refusals`, `ordered`, `statistics`), "settled" (`settling`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::members::RingState;
use crate::node::control::Cores;
use crate::node::start::{StartError, start_thread};
use crate::runtime::shared::Shared;

/// Notes when the node has its share: at once where it is alone, else from a thread that ends then.
pub(super) fn watch(cores: &Cores, published: &Arc<RingState>, is_front: bool) {
    if published.view().is_none() {
        return cores.shared.services.ring.set_filled();
    }
    let (cores, published) = (cores.clone(), published.clone());
    let run = move || {
        while !cores.shared.leaving.load(Ordering::Acquire) && !cores.shared.services.ring.is_filled() {
            // Members that refuse this node count as down, but they keep its share.
            if is_awaiting(&cores.shared, &published)
                && super::is_whole(&published, &cores, is_front)
                && published.check_refusals().is_empty()
            {
                return cores.shared.services.ring.set_filled();
            }
            std::thread::sleep(LOOK_PAUSE);
        }
    };
    if let Err(StartError(why)) = start_thread("pbcache-filled", run) {
        log::error!("this node will never call itself ready: {why}");
    }
}

/// Whether the node waits for its share. The nodes of an explicit list look for each other only after a probe has come, or when a client needs them.
pub(in crate::node) fn is_awaiting(shared: &Shared, published: &RingState) -> bool {
    let services = &shared.services;
    !services.ring.is_filled() && published.view().is_some() && (published.has_table() || services.ring.is_fill_awaited())
}

/// Whether the node has had its share. It looks for it from now on.
pub(in crate::node) fn ask_filled(shared: &Shared, published: &RingState) -> bool {
    !shared.services.ring.may_have_other_ring() && (published.view().is_none() || shared.services.ring.ask_filled())
}

/// Waits a moment for a node that lacks nothing, and only has not found that out yet. Returns whether it has had its share.
pub(in crate::node) fn await_filled(shared: &Shared, published: &RingState) -> bool {
    for _ in 0..LOOKS_AWAITED {
        if ask_filled(shared, published) {
            return true;
        }
        std::thread::sleep(LOOK_PAUSE);
    }
    ask_filled(shared, published)
}

/// Pauses that a question waits, well within the second that Kubernetes gives a probe.
const LOOKS_AWAITED: u32 = 6;
/// The pause between two questions to the cores.
const LOOK_PAUSE: Duration = Duration::from_millis(40);
