//! Keeps the counts of subscribers that other nodes announce, and drops those of a node that has fallen silent.
//!
//! Lives here: each node's counts. Not here: the sender (`announcer`), their sums and the replies (`call::pubsub`).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::announcer::{Batch, Count, UNKNOWN_SESSION};
use crate::call::pubsub::Subscribers;
use crate::runtime::shared::broker::Topic;

pub(in crate::node) struct RemoteSubscribers {
    sums: Arc<Subscribers>,
    /// By address.
    nodes: HashMap<Box<[u8]>, Node>,
}

struct Node {
    session: u64,
    expiry: Instant,
    counts: Counts,
}

type Counts = HashMap<Topic, u32, ahash::RandomState>;

impl RemoteSubscribers {
    pub fn new(sums: Arc<Subscribers>) -> Self {
        Self { sums, nodes: HashMap::new() }
    }

    /// Applies a batch, and returns the text of the reply; `None` if it is malformed.
    pub fn hear(&mut self, bytes: &[u8], now: Instant) -> Option<&'static str> {
        let Batch { address, session, is_first, counts } = Batch::decode(bytes)?;
        let mut replaced = Counts::default();
        if is_first {
            let old = self.nodes.insert(address.into(), Node { session, expiry: now, counts: Counts::default() });
            replaced = old.map(|old| old.counts).unwrap_or_default();
        }
        let Some(node) = self.nodes.get_mut(address).filter(|node| node.session == session) else {
            return Some(UNKNOWN_SESSION);
        };
        node.expiry = now + LEASE;
        for Count { topic, subscribers } in counts {
            let before = replaced.remove(&topic).or_else(|| node.counts.remove(&topic)).unwrap_or(0);
            self.sums.change_remote(topic.kind, &topic.name, before, subscribers);
            if subscribers > 0 {
                node.counts.insert(topic, subscribers);
            }
        }
        subtract(&self.sums, replaced);
        Some("")
    }

    /// Drops the counts that were not renewed. Returns when the next ones expire.
    pub fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.nodes.extract_if(|_, node| node.expiry <= now).for_each(|(_, node)| subtract(&self.sums, node.counts));
        self.nodes.values().map(|node| node.expiry).min()
    }
}

fn subtract(sums: &Subscribers, counts: Counts) {
    counts.into_iter().for_each(|(topic, before)| sums.change_remote(topic.kind, &topic.name, before, 0));
}

/// The time for which a silent node's subscribers count. It outlasts a renewal that waits behind one call that times out.
const LEASE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::super::announcer::{Announcer, Changed, RENEWAL};
    use super::*;
    use crate::command::ChannelKind;
    use crate::node::control::rpc::PeerReply;
    use crate::routing::ShardId;
    use crate::runtime::shared::broker::Broker;
    use crate::sync::lock;

    /// Calls are lost before or after their effect, and the receiver restarts or falls asleep.
    #[test]
    fn the_counts_arrive_after_any_faults() {
        for seed in 1..=200_u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let mut random = move |end: u32| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (state >> 33) as u32 % end
            };
            let (broker, changed, mut now) = (Broker::default(), Changed::default(), Instant::now());
            let (mut announcer, mut remote) =
                (Announcer::new("a".into(), changed.clone()), RemoteSubscribers::new(Arc::default()));
            // Six such names need two batches.
            let topic = |number: u32| Topic { kind: ChannelKind::Channel, name: vec![number as u8; 60_000].into() };
            for step in 0..40 {
                let fault = if step < 30 { random(12) } else { u32::MAX };
                for _ in 0..random(6) * u32::from(step < 30) {
                    let topic = topic(random(8));
                    broker.change(topic.kind, topic.name.clone(), (ShardId(0), random(2), 0), random(4) > (seed % 3) as u32);
                    lock(&changed).insert(topic);
                }
                now += if fault == 0 { LEASE } else { RENEWAL / 2 };
                remote.expire(now);
                if fault == 1 {
                    remote = RemoteSubscribers::new(Arc::default());
                }
                announcer.advance(&broker, now, |bytes| {
                    let text = (fault != 2).then(|| remote.hear(bytes, now).unwrap())?;
                    (fault != 3).then(|| PeerReply::Text(text.into()))
                });
            }
            now += LEASE;
            for _ in 0..5 {
                announcer.advance(&broker, now, |bytes| remote.hear(bytes, now).map(|text| PeerReply::Text(text.into())));
                remote.expire(now);
            }
            for topic in (0..8).map(topic) {
                assert_eq!(remote.sums.receivers_count(&topic.name, false), broker.subscribers_count(&topic), "seed {seed}");
            }
        }
    }
}
