//! Divides the commands of a job by key, and decides the order in which the keys are written.
//!
//! ```text
//!   LREM a 1 x | RPUSH b x | RENAME c d | PING        b: RPUSH   gains          its coordinator runs the commands
//!                                                     d: copied  gains          the holder runs them on a copy
//!                                                     a: LREM    loses
//!                                                     c: copied  loses
//! ```
//!
//! Lives here: the analysis of the commands. Not here: requests to nodes (`strategies`).

use std::collections::BTreeMap;

use super::Job;
use super::lock_request::LogUse;
use crate::call::batch::{self, Batch};
use crate::call::{Registry, Spec, flag};
use crate::command::Call;
use crate::engine::flash::call_needs_values;
use crate::key::KeyName;

/// A job, divided by key.
#[derive(Default)]
pub(super) struct Plan {
    /// The part of each key, in locking order.
    pub parts: BTreeMap<KeyName, Part>,
    /// The commands that the holder runs: those on copied keys, and those without keys.
    pub local: Batch,
    /// For each command, the key whose coordinator runs it; `None` for those in `local`.
    pub places: Vec<Option<KeyName>>,
}

/// The part of a job that concerns one key.
#[derive(Default)]
pub(super) struct Part {
    /// The commands that the key's coordinator runs.
    pub commands: Batch,
    /// Whether a command names this key together with another one, so that its whole value is sent to the holder.
    pub is_copied: bool,
    /// `None` if no command names the key.
    pub flow: Option<Flow>,
    /// The version that `WATCH` requires of the key.
    pub watched: Option<u64>,
    pub log_use: LogUse,
}

impl Part {
    /// Whether the key's coordinator runs a command that writes.
    pub(super) fn writes(&self) -> bool {
        batch::calls(&self.commands.bytes).any(|(call, _)| call.writes)
    }

    /// Whether the key's coordinator runs a command that looks at its value.
    pub(super) fn needs_value(&self, registry: &Registry) -> bool {
        batch::calls(&self.commands.bytes).any(|(call, words)| call_needs_values(registry, call, words))
    }
}

impl Plan {
    pub(super) fn of(job: &Job<'_>) -> Self {
        let Self { mut parts, mut local, mut places } = Self::default();
        for (key, flow) in flows(job.registry, &job.batch.bytes) {
            parts.entry(key).or_default().flow = Some(flow);
        }
        for (key, version) in job.watched {
            parts.entry(key.clone()).or_default().watched = Some(*version);
        }
        let named: Vec<_> = batch::calls(&job.batch.bytes).map(|(call, words)| keys_of(job.registry, call, words)).collect();
        let are_several = |keys: &&Vec<KeyName>| keys.iter().any(|key| *key != keys[0]);
        for key in named.iter().filter(are_several).flatten().chain(job.copied) {
            parts.entry(key.clone()).or_default().is_copied = true;
        }
        // Any of these may receive a key from another database, and must not be written after that key is removed.
        for key in job.copied {
            parts.entry(key.clone()).and_modify(|part| part.flow = part.flow.map(|flow| flow.and(Flow::Gains)));
        }
        for ((call, words), keys) in batch::calls(&job.batch.bytes).zip(named) {
            for (index, key) in keys.iter().enumerate() {
                let log_use = log_use_of(job.registry, call, index, keys.len());
                parts.get_mut(key).into_iter().for_each(|part| part.log_use = part.log_use.max(log_use));
            }
            let place = keys.into_iter().next().filter(|key| !parts[key].is_copied);
            place.as_ref().and_then(|key| parts.get_mut(key)).map_or(&mut local, |part| &mut part.commands).push(call, words);
            places.push(place);
        }
        Self { parts, local, places }
    }

    /// The keys that commands name, ascending.
    pub(super) fn named(&self) -> impl Iterator<Item = &KeyName> {
        self.parts.iter().filter(|(_, part)| part.flow.is_some()).map(|(key, _)| key)
    }

    /// Whether the commands name keys, and all of these share one routing hash, so that one core of one node coordinates them.
    pub(super) fn has_one_routing_hash(&self) -> bool {
        let mut hashes = self.named().map(KeyName::routing_hash);
        hashes.next().is_some_and(|first| hashes.all(|hash| hash == first))
    }
}

/// The effect of commands on the content of a key. Keys are written in this order, so that a failure may duplicate an element but
/// never loses one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    Gains,
    /// The key is only read, or only its expiry changes.
    Stays,
    GainsAndLoses,
    Loses,
}

impl Flow {
    fn of(registry: &Registry, call: Call, key_index: usize) -> Self {
        let Some(spec) = registry.spec(call.number).filter(|_| call.writes) else { return Self::Stays };
        match spec.name {
            name if MOVES.contains(&name) => [Self::Loses, Self::Gains][key_index.min(1)],
            name if name.contains("expire") || name == "persist" => Self::Stays,
            _ if spec.flags & flag::DENYOOM != 0 => Self::Gains,
            _ => Self::Loses,
        }
    }

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Stays, flow) | (flow, Self::Stays) => flow,
            _ if self == other => self,
            _ => Self::GainsAndLoses,
        }
    }
}

/// The demand of a command on the log of one of its keys. Most writes of several keys only read some, as COPY does its source.
fn log_use_of(registry: &Registry, call: Call, key_index: usize, keys_count: usize) -> LogUse {
    let is_written = |spec: &Spec| match spec.name {
        name if keys_count == 1 || MOVES.contains(&name) || name.starts_with("mset") => true,
        "copy" | "sort" => key_index == 1,
        name => key_index == 0 && (name.ends_with("store") || ["bitop", "pfmerge"].contains(&name)),
    };
    match Flow::of(registry, call, key_index) {
        _ if !(call.writes && registry.spec(call.number).is_some_and(is_written)) => LogUse::None,
        Flow::Gains => LogUse::Adds,
        _ => LogUse::Removes,
    }
}

/// The keys that the commands of a batch name, each with its flow.
pub(crate) fn flows(registry: &Registry, commands: &[u8]) -> BTreeMap<KeyName, Flow> {
    let mut flows = BTreeMap::new();
    for (call, words) in batch::calls(commands) {
        for (index, key) in keys_of(registry, call, words).into_iter().enumerate() {
            let flow = flows.entry(key).or_insert(Flow::Stays);
            *flow = flow.and(Flow::of(registry, call, index));
        }
    }
    flows
}

/// Whether the command's reply may be the only copy of data that the command has removed. No error may replace such a reply.
pub(crate) fn takes_away(registry: &Registry, call: Call, words: &[u8]) -> bool {
    // A move is judged by its target.
    let takes = |call| Flow::of(registry, call, 1) == Flow::Loses;
    if call.number == Call::EXEC { batch::calls(words).any(|(call, _)| takes(call)) } else { takes(call) }
}

/// The keys of a command, in the order of its arguments.
pub(super) fn keys_of(registry: &Registry, call: Call, words: &[u8]) -> Vec<KeyName> {
    let mut keys = Vec::new();
    // A command whose keys cannot be determined returns its error when it runs.
    _ = batch::each_key(registry, call, words, |database, name| keys.push(KeyName { database, name: name.into() }));
    keys
}

/// Commands that move data from their first key to their second.
const MOVES: [&str; 7] = ["lmove", "blmove", "rpoplpush", "brpoplpush", "smove", "rename", "renamenx"];
