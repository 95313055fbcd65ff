//! `notify-keyspace-events`, which under `--redis_events ring` is one setting of the whole ring.
//!
//! ```text
//!   CONFIG SET --> stamp --> this node --> all other nodes, before the reply --> each repeats it to all, once a second
//! ```
//!
//! The later stamp wins, so a node that was down or has joined gets the setting too. The value of the start has no stamp, and stays on its node.
//!
//! Lives here: the setting, and its bytes between nodes. Not here: the events (`redis::pubsub`), the repetition (`pubsub::forward`).

use std::sync::atomic::Ordering::Relaxed;

use super::values::{CLASSES, Takes};
use crate::node::control::Cores;
use crate::node::control::rpc::{self, Request};
use crate::node::state::NodeState;
use crate::runtime::os::clock;
use crate::runtime::shared::pubsub_queue::{EventSetting, StampedClasses};
use crate::runtime::shared::requests::ChannelRequest;
use crate::sync::lock;

pub(super) fn get(node: &NodeState, _: u8) -> String {
    lock(&node.cores.shared.services.channels.events.classes).value.clone()
}

pub(super) fn set(node: &mut NodeState, value: &str) {
    let setting = &node.cores.shared.services.channels.events;
    let is_stamped = setting.is_ring_wide.load(Relaxed) && setting.has_started.load(Relaxed);
    let stamp_ms = if is_stamped { lock(&setting.classes).stamp_ms.saturating_add(1).max(clock::system_ms()) } else { 0 };
    apply(&node.cores, StampedClasses { stamp_ms, value: value.into() });
    if let Some(((view, client), line)) = node.ring.view().zip(node.ring.rpc_client()).zip(line(setting)) {
        _ = client.call_all(rpc::other_addresses(&view), Request::EventClasses(line.as_bytes()));
    }
}

/// The setting for other nodes; `None` unless a client has changed it for the ring.
pub(in crate::node) fn line(setting: &EventSetting) -> Option<String> {
    let StampedClasses { stamp_ms, value } = &*lock(&setting.classes);
    (*stamp_ms > 0).then(|| format!("{stamp_ms} {value}"))
}

/// Takes another node's [`line`]; `None` if it is malformed, or if this node keeps its events to itself.
pub(in crate::node) fn hear(cores: &Cores, line: &[u8]) -> Option<()> {
    let classes = parse(line).filter(|_| cores.shared.services.channels.events.is_ring_wide.load(Relaxed))?;
    if classes > *lock(&cores.shared.services.channels.events.classes) {
        apply(cores, classes);
    }
    Some(())
}

fn parse(line: &[u8]) -> Option<StampedClasses> {
    let (stamp, value) = std::str::from_utf8(line).ok()?.split_once(' ')?;
    Some(StampedClasses { stamp_ms: stamp.parse().ok()?, value: Takes::Events.read(value.as_bytes()).ok()? })
}

/// Puts classes into effect, unless later ones are.
fn apply(cores: &Cores, new: StampedClasses) {
    let services = &cores.shared.services;
    let (_turn, classes) = (lock(&services.channels.events.change), new.value.replace('A', CLASSES).into_bytes());
    match &mut *lock(&services.channels.events.classes) {
        old if old.stamp_ms > 0 && *old >= new => return,
        old => *old = new,
    }
    let listens = classes.contains(&b'K') || classes.contains(&b'E');
    let reaps = listens && classes.contains(&b'x');
    services.keyspace_events.are_on.store(listens, Relaxed);
    services.keyspace_events.include_new_keys.store(listens && classes.contains(&b'n'), Relaxed);
    // The classes go first: `tell_all` then waits until they are queued, so no later event reaches the pub/sub thread before them.
    cores.tell_channels(ChannelRequest::Notify { classes: classes.clone() });
    cores.tell_all(move |core| {
        core.context.shard.engine.listen(listens, reaps);
        core.context.shard.engine.listen_to_classes(&classes);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of other releases read these bytes.
    #[test]
    fn the_line_keeps_its_form() {
        let (setting, classes) = (EventSetting::default(), StampedClasses { stamp_ms: 17, value: "xE".into() });
        assert_eq!(line(&setting), None);
        *lock(&setting.classes) = classes.clone();
        assert_eq!(line(&setting).as_deref(), Some("17 xE"));
        assert_eq!(parse(b"17 xE"), Some(classes));
        assert_eq!([&b"17"[..], b"17 ?", b"x E", b"\xff E"].map(parse), [None, None, None, None]);
    }
}
