//! Counts the clients of this node that subscribe to each channel and pattern.
//!
//! A core updates the counts before it replies to `SUBSCRIBE`, and any thread may read them. So `PUBLISH` in a script or
//! transaction knows the number of receivers at once, although the message is sent only when the script or transaction ends.
//!
//! Lives here: the counts, and the replies of `PUBSUB`. Not here: which clients subscribe, and the delivery
//! (`runtime::shared::broker`).

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use super::{Answer, glob};
use crate::command::ChannelKind;

/// The subscriptions of one node.
#[derive(Default)]
pub struct Subscribers {
    tables: RwLock<Tables>,
    /// The length of each table, for readers that must not lock.
    names_counts: [AtomicUsize; ChannelKind::COUNT],
}

/// The number of subscribers, by kind and name.
type Tables = [HashMap<Arc<[u8]>, usize, ahash::RandomState>; ChannelKind::COUNT];

impl Subscribers {
    /// Adds a subscriber to a name, or removes one.
    pub(crate) fn change(&self, kind: ChannelKind, name: &Arc<[u8]>, listens: bool) {
        let table = &mut self.tables.write().unwrap_or_else(PoisonError::into_inner)[kind as usize];
        let count = table.entry(name.clone()).or_default();
        *count = if listens { *count + 1 } else { count.saturating_sub(1) };
        if *count == 0 {
            table.remove(name);
        }
        self.names_counts[kind as usize].store(table.len(), Relaxed);
    }

    /// Counts the names of this kind that have a subscriber.
    pub(crate) fn names_count(&self, kind: ChannelKind) -> usize {
        self.names_counts[kind as usize].load(Relaxed)
    }

    pub(crate) fn has_any(&self) -> bool {
        ChannelKind::ALL.into_iter().any(|kind| self.names_count(kind) > 0)
    }

    /// Counts the deliveries of a message to this channel. O(patterns).
    pub(crate) fn receivers_count(&self, channel: &[u8], is_sharded: bool) -> usize {
        if !self.has_any() {
            return 0;
        }
        let tables = self.read();
        let patterns =
            tables[ChannelKind::Pattern as usize].iter().filter(|(pattern, _)| !is_sharded && glob::matches(pattern, channel));
        tables[kind_of(is_sharded) as usize].get(channel).into_iter().chain(patterns.map(|(_, count)| count)).sum()
    }

    /// Replies to `PUBSUB CHANNELS [pattern] | NUMSUB [channel ..] | NUMPAT | SHARDCHANNELS | SHARDNUMSUB`.
    pub(crate) fn answer(&self, words: &[impl AsRef<[u8]>], answer: &mut Answer<'_>) {
        let subcommand = words.get(1).map_or(&b""[..], AsRef::as_ref);
        let (lower, tables) = (subcommand.to_ascii_lowercase(), self.read());
        let table = &tables[kind_of(lower.starts_with(b"shard")) as usize];
        match (&lower[..], words.len()) {
            (b"channels" | b"shardchannels", 2 | 3) => {
                let is_wanted = |name: &&Arc<[u8]>| words.get(2).is_none_or(|pattern| glob::matches(pattern.as_ref(), name));
                let names: Vec<_> = table.keys().filter(is_wanted).collect();
                answer.array(names.len());
                names.into_iter().for_each(|name| answer.bulk(name));
            }
            (b"numsub" | b"shardnumsub", _) => {
                answer.array(2 * (words.len() - 2));
                for name in words[2..].iter().map(AsRef::as_ref) {
                    answer.bulk(name);
                    answer.integer(table.get(name).map_or(0, |count| *count as i64));
                }
            }
            (b"numpat", 2) => answer.integer(tables[ChannelKind::Pattern as usize].len() as i64),
            _ => answer.error(&format!(
                "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
                String::from_utf8_lossy(subcommand)
            )),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner)
    }
}

fn kind_of(is_sharded: bool) -> ChannelKind {
    if is_sharded { ChannelKind::Shard } else { ChannelKind::Channel }
}
