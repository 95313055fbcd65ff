//! Answers `MOVED` to cluster clients whose slots have changed, and to no other client (`--placement slots`).
//!
//! ```text
//!   Unknown --asks for the slots, or sends only keys of this node--> Following --a new map--> MOVED for other nodes' keys
//!      +------a key of another node--> Plain
//! ```
//!
//! A cluster client does not say that it is one, and `MOVED` would be an error to a plain client. But only a client that knows the slots
//! sends key after key to the right node. A wrong guess the other way costs only a hop, because every node forwards.
//!
//! A connection is examined request by request when it is new and after each new map, until its standing is clear or it has sent enough
//! requests without a redirect. At all other times it pays one comparison for each batch.
//!
//! Lives here: a connection's standing, and the verdict on a request. Not here: the loop that asks for it (`users`), the map
//! (`shared::slot_map`).

use std::sync::Arc;

use crate::call::Spec;
use crate::key::slots::slot_of;
use crate::runtime::context::Context;
use crate::runtime::os::sys;
use crate::runtime::shared::slot_map::SlotMap;
use crate::time::Monotonic;

/// The state of one connection. It begins anew when the connection moves to another core.
#[derive(Default)]
pub(in crate::runtime::connection) struct Redirects {
    /// The generation of the map for which the connection needs no more examination.
    cleared: u32,
    client: Option<Box<Client>>,
}

#[derive(Default)]
struct Client {
    standing: Standing,
    /// The map that the client is taken to know.
    known: Option<Arc<SlotMap>>,
    examination: Option<Examination>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Standing {
    Unknown(Evidence),
    Plain,
    Following,
}

/// The keys that a client has sent so far, all of which were this node's.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Evidence {
    /// A bit for each bucket number modulo 64, so that a repeated key counts once.
    buckets: u64,
    /// A client that ignores slots does the same with a probability of 2 to the minus this.
    bits: f32,
}

struct Examination {
    generation: u32,
    map: Arc<SlotMap>,
    /// Requests since the start, or since the last redirect.
    passed_count: u32,
    /// The examination lasts at least until then.
    lasts_until: Monotonic,
}

impl Default for Standing {
    fn default() -> Self {
        Self::Unknown(Evidence::default())
    }
}

impl Redirects {
    /// Whether the connection's requests need no verdict.
    #[inline]
    pub fn is_cleared(&self, context: &Context) -> bool {
        self.cleared == context.mesh.shared.services.ring.slots.generation()
    }

    /// Begins or continues an examination if one is due, and returns whether it is. `may_follow` is false for other protocols.
    pub fn is_examined(&mut self, may_follow: bool, context: &Context) -> bool {
        let published = &context.mesh.shared.services.ring.slots;
        let generation = published.generation();
        if self.cleared == generation {
            return false;
        }
        if may_follow {
            let client = self.client.get_or_insert_default();
            if client.standing != Standing::Plain && client.examination.as_ref().is_none_or(|old| old.generation != generation)
            {
                let begin = |map| Examination { generation, map, passed_count: 0, lasts_until: Monotonic::LONG_AGO };
                client.examination = published.map().filter(|map| map.is_stable).map(begin);
            }
            if client.goes_on(context.at) {
                return true;
            }
        }
        self.cleared = generation;
        false
    }

    /// Notes that the client has asked for the slots.
    pub fn note_question(&mut self, context: &Context) {
        let Some(map) = context.mesh.shared.services.ring.slots.map() else { return };
        let client = self.client.get_or_insert_default();
        (client.standing, client.known) = (Standing::Following, Some(map));
    }

    /// The error that redirects a request of the client with this socket, if it is to be redirected.
    pub fn verdict(&mut self, spec: &Spec, words: &[&[u8]], descriptor: i32, at: Monotonic) -> Option<String> {
        let client = self.client.as_mut()?;
        client.examination.as_ref()?;
        let (mut first, mut has_one_slot) = (None, true);
        let word = |index: usize| words.get(index).copied().unwrap_or_default();
        // The command itself rejects a wrong number of keys.
        _ = spec.each_key(words.len(), word, |index| {
            let slot = slot_of(word(index));
            has_one_slot &= *first.get_or_insert(slot) == slot;
        });
        // The keys that these commands name lie in this node's slots, whoever asks.
        let is_plain = !has_one_slot || ["scan", "keys", "randomkey"].contains(&spec.name);
        if is_plain && matches!(client.standing, Standing::Unknown(_)) {
            client.standing = Standing::Plain;
        }
        let slot = client.judge(first.filter(|_| has_one_slot), at)?;
        let address = client.examination.as_ref()?.map.address(slot, sys::local_port(descriptor)?)?;
        Some(format!("MOVED {slot} {address}"))
    }
}

impl Client {
    /// Ends the examination if it has done its work. Returns whether it goes on.
    fn goes_on(&mut self, at: Monotonic) -> bool {
        let Some(examination) = &self.examination else { return false };
        let knows_map = self.known.as_ref().is_some_and(|known| Arc::ptr_eq(known, &examination.map));
        let is_over = match self.standing {
            Standing::Plain => true,
            // A forwarded request must not overtake a redirected one of the same pipeline.
            _ if at < examination.lasts_until => false,
            Standing::Following if knows_map => true,
            _ => examination.passed_count >= PASSED_COUNT_MAX,
        };
        if is_over {
            self.known = self.examination.take().map(|examination| examination.map);
        }
        !is_over
    }

    /// Counts a request with the keys of this slot, or without a slot. Returns the slot if the request is to be redirected.
    fn judge(&mut self, slot: Option<u16>, at: Monotonic) -> Option<u16> {
        let examination = self.examination.as_mut()?;
        examination.passed_count = examination.passed_count.saturating_add(1);
        let (slot, map) = (slot?, &examination.map);
        self.standing = match self.standing {
            Standing::Unknown(evidence) if map.is_own(slot) => {
                let evidence = evidence.with(map, slot);
                self.known = Some(map.clone());
                if evidence.bits >= EVIDENCE_BITS_MIN { Standing::Following } else { Standing::Unknown(evidence) }
            }
            Standing::Following => Standing::Following,
            Standing::Unknown(_) | Standing::Plain => Standing::Plain,
        };
        let is_redirected = self.standing == Standing::Following && !map.is_own(slot);
        if is_redirected {
            (examination.passed_count, examination.lasts_until) = (0, at + REDIRECT_MS);
        }
        is_redirected.then_some(slot)
    }
}

impl Evidence {
    fn with(self, map: &SlotMap, slot: u16) -> Self {
        let bucket = 1 << (map.bucket_of(slot) % 64);
        let gain = if self.buckets & bucket == 0 { (map.owners.len() as f32 / map.own_count as f32).log2() } else { 0.0 };
        Self { buckets: self.buckets | bucket, bits: self.bits + gain }
    }
}

/// One plain connection in a billion gathers this much. In a ring of three, it takes 19 keys.
const EVIDENCE_BITS_MIN: f32 = 30.0;
/// Requests without a redirect that end an examination. A client that has lost a hundredth of its slots here meets one with a probability of
/// 92 %, on each of its connections.
const PASSED_COUNT_MAX: u32 = 256;
/// An examination lasts so long after a redirect, in milliseconds, so that it covers the rest of that pipeline.
const REDIRECT_MS: u64 = 5_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// A map of 4,096 buckets in which this node has every `period`th one.
    fn examined(mut client: Client, period: u16) -> Client {
        let owners: Vec<u16> = (0..4096).map(|bucket| bucket % period).collect();
        let own_count = owners.iter().filter(|&&owner| owner == 0).count();
        let map = Arc::new(SlotMap { owners, masters: Vec::new(), own: 0, own_count, is_stable: true });
        client.examination = Some(Examination { generation: 1, map, passed_count: 0, lasts_until: Monotonic::LONG_AGO });
        client
    }

    fn send(client: &mut Client, buckets: impl IntoIterator<Item = u16>) -> Vec<u16> {
        buckets.into_iter().filter_map(|bucket| client.judge(Some(bucket * 4), NOW)).map(|slot| slot / 4).collect()
    }

    const NOW: Monotonic = Monotonic::from_ms(1000);

    #[test]
    fn a_client_is_redirected_only_after_19_right_keys_and_a_change() {
        for (count, redirected) in [(18, vec![]), (19, vec![3, 1])] {
            let mut client = examined(Client::default(), 3);
            assert_eq!(send(&mut client, (0..count).map(|index| index * 3)), [0; 0]);
            assert_eq!(client.goes_on(NOW), count == 18);
            assert_eq!(send(&mut examined(client, 6), [0, 3, 6, 1]), redirected);
        }
    }

    #[test]
    fn repeated_keys_and_the_keys_of_a_ring_of_one_prove_nothing() {
        for (period, buckets) in [(3, vec![3; 200]), (1, (0..200).collect())] {
            let mut client = examined(Client::default(), period);
            send(&mut client, buckets);
            assert_eq!(send(&mut examined(client, 6), [3]), [0; 0]);
        }
    }

    #[test]
    fn one_key_of_another_node_shows_a_plain_client_for_good() {
        let mut client = examined(Client::default(), 3);
        send(&mut client, [1].into_iter().chain((0..40).map(|index| index * 3)));
        assert_eq!(send(&mut examined(client, 6), [1, 3]), [0; 0]);
    }

    #[test]
    fn an_examination_outlasts_the_pipeline_of_a_redirect() {
        let mut client = examined(Client { standing: Standing::Following, ..Client::default() }, 3);
        assert_eq!(send(&mut client, [1].into_iter().chain([0; 1000])), [1]);
        assert!(client.goes_on(NOW) && !client.goes_on(NOW + REDIRECT_MS));
    }
}
