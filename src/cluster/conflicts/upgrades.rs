//! Gives the losers of conflicts to a node after its upgrade. Its older release got none, because it would have shown them as keys.
//!
//! Lives here: which nodes lack losers, and the walk that keeps hints for them. Not here: withholding a replica (`replication::send`).

use std::collections::BTreeSet;

use crate::cluster::Turn;
use crate::cluster::view::PeerId;
use crate::engine::Cursor;
use crate::key::{Key, losers};
use crate::peer::agreement::Feature;

/// The nodes that may lack losers of this core.
#[derive(Default)]
pub(super) struct Upgrades {
    older: BTreeSet<PeerId>,
    /// The nodes that the walk is for, and its position.
    upgraded: BTreeSet<PeerId>,
    cursor: Cursor,
}

impl Upgrades {
    pub fn is_walking(&self) -> bool {
        !self.upgraded.is_empty()
    }
}

/// Whether a node runs a release without losers.
pub(super) fn lacks_losers(turn: &Turn<'_>, node: PeerId) -> bool {
    turn.cluster.links.agreement(node).is_some_and(|agreement| !agreement.has(Feature::Losers))
}

/// Whether this node must keep an item of losers that it does not own, because none of its owners can have got it.
pub(in crate::cluster) fn is_last_holder(turn: &mut Turn<'_>, key: &Key<'_>) -> bool {
    losers::is_key(key.bytes)
        && turn.owners(turn.bucket_of(key.hash)).iter().all(|&owner| lacks_losers(turn, owner))
        && turn.engine.contains(key, turn.now)
}

/// Notices upgrades, and continues the walk.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let (links, upgrades) = (&turn.cluster.links, &mut turn.cluster.splits.upgrades);
    if turn.engine.losers_count() == 0 {
        return upgrades.upgraded.clear();
    }
    for node in links.others() {
        match links.agreement(node).map(|agreement| agreement.has(Feature::Losers)) {
            Some(false) => _ = upgrades.older.insert(node),
            Some(true) if upgrades.older.remove(&node) => {
                upgrades.upgraded.insert(node);
                upgrades.cursor = Cursor::default();
            }
            _ => {}
        }
    }
    if !upgrades.is_walking() {
        return;
    }
    let (mut keys, nodes) = (Vec::<Box<[u8]>>::new(), upgrades.upgraded.clone());
    match turn
        .engine
        .walk_losers(upgrades.cursor, turn.now, super::held::WALKED_PER_TICK, &mut |entry| keys.push(entry.key.into()))
    {
        Some(cursor) => upgrades.cursor = cursor,
        None => upgrades.upgraded.clear(),
    }
    for key in keys.iter().map(|key| Key::new(key)) {
        let Some(version) = turn.engine.header_of(&key, turn.now).map(|item| item.version) else { continue };
        for &node in &nodes {
            if turn.keeps(node, key.hash) {
                turn.hint(node, &key, version);
            }
        }
    }
}
