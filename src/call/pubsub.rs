//! Counts the clients that subscribe to each channel and pattern: those of this node, and those that other nodes announce.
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

/// The subscriptions that one node knows.
#[derive(Default)]
pub struct Subscribers {
    tables: RwLock<Tables>,
    /// The names of each kind that have a subscriber on this node, for readers that must not lock.
    names_counts: [AtomicUsize; ChannelKind::COUNT],
    /// The same for other nodes, of all kinds.
    remote_names_count: AtomicUsize,
}

/// By kind and name.
type Tables = [HashMap<Arc<[u8]>, Counts, ahash::RandomState>; ChannelKind::COUNT];

/// The subscribers of one name.
#[derive(Clone, Copy, Default)]
struct Counts {
    local: usize,
    remote: usize,
}

impl Counts {
    fn all(self) -> usize {
        self.local + self.remote
    }
}

impl Subscribers {
    /// Adds a subscriber of this node to a name, or removes one.
    pub(crate) fn change(&self, kind: ChannelKind, name: &Arc<[u8]>, listens: bool) {
        self.update(kind, name, |Counts { local, remote }| Counts {
            local: if listens { local + 1 } else { local.saturating_sub(1) },
            remote,
        });
    }

    /// Replaces the count of one other node.
    pub(crate) fn change_remote(&self, kind: ChannelKind, name: &Arc<[u8]>, before: u32, after: u32) {
        self.update(kind, name, |Counts { local, remote }| Counts {
            local,
            remote: remote.saturating_sub(before as usize) + after as usize,
        });
    }

    fn update(&self, kind: ChannelKind, name: &Arc<[u8]>, change: impl FnOnce(Counts) -> Counts) {
        let table = &mut self.tables.write().unwrap_or_else(PoisonError::into_inner)[kind as usize];
        let counts = table.entry(name.clone()).or_default();
        let (before, after) = (*counts, change(*counts));
        *counts = after;
        if after.all() == 0 {
            table.remove(name);
        }
        let recount = |names: &AtomicUsize, before: usize, after: usize| {
            names.store(names.load(Relaxed) + usize::from(after > 0) - usize::from(before > 0), Relaxed);
        };
        recount(&self.names_counts[kind as usize], before.local, after.local);
        recount(&self.remote_names_count, before.remote, after.remote);
    }

    /// Counts the names of this kind that have a subscriber on this node.
    pub(crate) fn names_count(&self, kind: ChannelKind) -> usize {
        self.names_counts[kind as usize].load(Relaxed)
    }

    pub(crate) fn has_any(&self) -> bool {
        ChannelKind::ALL.into_iter().any(|kind| self.names_count(kind) > 0)
    }

    fn has_remote(&self) -> bool {
        self.remote_names_count.load(Relaxed) > 0
    }

    /// Counts the deliveries of a message to this channel. O(patterns).
    pub(crate) fn receivers_count(&self, channel: &[u8], is_sharded: bool) -> usize {
        if self.has_any() || self.has_remote() { self.sum(channel, is_sharded, Counts::all) } else { 0 }
    }

    /// The same on other nodes alone.
    pub(crate) fn remote_receivers_count(&self, channel: &[u8], is_sharded: bool) -> usize {
        if self.has_remote() { self.sum(channel, is_sharded, |counts| counts.remote) } else { 0 }
    }

    fn sum(&self, channel: &[u8], is_sharded: bool, part: fn(Counts) -> usize) -> usize {
        let tables = self.read();
        let patterns =
            tables[ChannelKind::Pattern as usize].iter().filter(|(pattern, _)| !is_sharded && glob::matches(pattern, channel));
        let exact = tables[kind_of(is_sharded) as usize].get(channel);
        exact.into_iter().chain(patterns.map(|(_, counts)| counts)).copied().map(part).sum()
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
                    answer.integer(table.get(name).map_or(0, |counts| counts.all() as i64));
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
