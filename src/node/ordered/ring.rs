//! The ordered keyspace in its ring: the settings that nodes compare, the first view, and the hand-over before a stop.
//!
//! Lives here: these steps. Not here: links and later views (`runtime::ordered`), who should lead (`ordered::consensus::membership`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::call::Registry;
use crate::call::databases::ordered::OrderedKeys;
use crate::call::databases::pins::Pinned;
use crate::node::options::Config;
use crate::node::ring::RingPlan;
use crate::node::start::StartError;
use crate::ordered::{CopyStatus, Node, Places};
use crate::peer::agreement::Offer;
use crate::placement::NodeId;
use crate::runtime::ordered::Caller;
use crate::runtime::ordered::thread::Thread;
use crate::runtime::shared::Shared;

/// The handshake's digest of pinned and ordered databases. Without ordered ones it is the number that older releases send.
pub(in crate::node) fn digest(pinned: &Pinned, ordered: &OrderedKeys) -> u16 {
    pinned.digest() ^ (ordered.digest() as u16).max(ordered.is_on().into())
}

/// Refuses a warm restart that would bring the cache back, and silently lose the only copy of the ordered keys.
pub(in crate::node) fn check(config: &Config) -> Result<(), StartError> {
    let options = &config.options;
    let has_no_copy = options.data_dir.is_none() && options.joins.is_empty() && options.ringnodes.len() < 2;
    if config.ordered.keys.is_on() && config.memory_file().is_some() && has_no_copy {
        return Err(StartError("--memory_file does not keep ordered databases; add --data_dir, or --join a ring.".into()));
    }
    Ok(())
}

/// The thread's first order: whom it calls, and where its groups belong.
pub(super) fn enter(shared: &Shared, id: &NodeId, plan: Option<&RingPlan>, registry: &'static Registry, memory_bytes: usize) {
    let Some(ordered) = shared.services.ordered.get() else { return };
    let (me, alone) = (Node::of(id), Places::alone(id));
    let Some(RingPlan { view, begun, setup, .. }) = plan else {
        return ordered.order(|thread| thread.keyspace.set_places(alone));
    };
    let offer = Arc::new(Offer::new(registry, setup.value_bytes_max).with_ordered(true));
    let ring_id = begun.as_ref().map_or(0, |begun| begun.table.ring().ring_id);
    let caller = Caller { setup: setup.clone(), offer, tls: shared.services.tls.between_nodes(), ring_id };
    ordered.order(move |thread| thread.open_links(me, caller, memory_bytes));
    match view {
        Some(view) => ordered.set_view(view.clone()),
        // A node that has joined is no owner until its ring says so.
        None if begun.as_ref().is_some_and(|begun| begun.table.serving().any(|owner| owner.id == *id)) => {
            ordered.order(|thread| thread.found_alone(alone));
        }
        None => {}
    }
}

/// Gives the groups that this node leads to other voters, for a bounded time. Clients are answered meanwhile, and afterwards.
pub(in crate::node) fn hand_over(shared: &Shared) {
    let Some(ordered) = shared.services.ordered.get() else { return };
    ordered.order(|thread| thread.keyspace.hand_over());
    let end = Instant::now() + HAND_OVER_WAIT;
    while ordered.ask(HAND_OVER_WAIT, has_heirs_waiting) == Some(true) && Instant::now() < end {
        std::thread::sleep(HAND_OVER_LOOK);
    }
}

/// Requests under way do not count: under load there always are some, and the cores' drain waits for them.
fn has_heirs_waiting(thread: &mut Thread) -> bool {
    let has_heir = |copy: &CopyStatus| copy.leads && copy.answering_count > 1;
    let keyspace = &thread.keyspace;
    !keyspace.has_handed_over() && keyspace.status().groups.iter().any(|group| group.copy.as_ref().is_some_and(has_heir))
}

/// Longest wait for the heirs. It runs out where all voters stop at once.
const HAND_OVER_WAIT: Duration = Duration::from_secs(2);
const HAND_OVER_LOOK: Duration = Duration::from_millis(5);
