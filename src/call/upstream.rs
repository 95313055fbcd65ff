//! Refuses commands that need an *unknown* key: a key whose writes go to an upstream, and for which the cache has neither a
//! value nor a recent report that it is absent.
//!
//! ```text
//!   MULTI  INCR user:7  EXEC      treated as absent, the key would become 1, and that would replace the upstream's 41
//! ```
//!
//! A transaction, a script or a command on several keys cannot wait for a load once it has begun. So its connection loads the
//! keys first. Wherever it then runs, it is refused if a key that it needs is still unknown.
//!
//! Lives here: which keys a command needs, and the refusal. Not here: the loads (`runtime::connection::redis::upstream`), the
//! cache's knowledge of a key (`engine::upstream::loads`).

use super::images::{Images, Saved};
use super::movable::counted_pairs;
use super::words::with_words;
use super::{Fault, Registry, Spec, flag};
use crate::command::Call;

/// Visits the database and name of each key whose value, or absence, decides what one of these commands does.
pub(crate) fn each_needed<'a>(
    registry: &Registry,
    calls: impl IntoIterator<Item = (Call, &'a [u8])>,
    mut visit: impl FnMut(u8, &[u8]),
) {
    for (call, words) in calls {
        let Some(spec) = registry.spec(call.number) else { continue };
        with_words(words, call.is_line, |words| each_needed_by(spec, words, |name| visit(call.database, name)));
    }
}

/// Visits the database and name of each key that one of these commands deletes and counts.
pub(crate) fn each_deleted<'a>(
    registry: &Registry,
    calls: impl IntoIterator<Item = (Call, &'a [u8])>,
    mut visit: impl FnMut(u8, &[u8]),
) {
    let is_delete = |call: &Call| registry.spec(call.number).is_some_and(|spec| matches!(spec.name, "del" | "unlink"));
    for (call, words) in calls.into_iter().filter(|(call, _)| is_delete(call)) {
        with_words(words, call.is_line, |words| words.iter().skip(1).for_each(|name| visit(call.database, name)));
    }
}

/// Looks up the state of a script's keys whose writes go to an upstream.
pub(crate) trait SavedKeys {
    fn saved(&self, name: &[u8]) -> Option<Saved>;
}

impl SavedKeys for Images {
    fn saved(&self, name: &[u8]) -> Option<Saved> {
        self.saved.get(name).copied()
    }
}

/// Refuses a command of a script if it needs an unknown key, or writes a key that may not be written. A delete cannot be
/// refused later.
#[cold]
pub(crate) fn check(spec: &Spec, words: &[&[u8]], keys: &impl SavedKeys) -> Result<(), Fault> {
    let mut refusal = None;
    if spec.flags & flag::WRITE != 0 {
        let word = |at: usize| words.get(at).copied().unwrap_or(b"");
        _ = spec.each_key(words.len(), word, |at| refusal = refusal.or_else(|| keys.saved(word(at))?.refusal));
    }
    each_needed_by(spec, words, |name| {
        refusal = refusal.or(keys.saved(name).filter(|saved| saved.is_unknown && !saved.is_written).map(|_| NOT_LOADED));
    });
    refusal.map_or(Ok(()), |line| Err(Fault::Line(line)))
}

/// Whether these are the arguments of a `SET` with an option that depends on the key's current state.
pub(crate) fn is_conditional_set(words: &[&[u8]]) -> bool {
    words.first().is_some_and(|name| name.len() == "set".len()) && has_condition(words, 3)
}

/// Whether the options from the word `start` on depend on a key's current state.
fn has_condition(words: &[&[u8]], start: usize) -> bool {
    const OPTIONS: [&str; 8] = ["nx", "xx", "get", "keepttl", "ifeq", "ifne", "ifdeq", "ifdne"];
    words.iter().skip(start).any(|word| OPTIONS.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes())))
}

fn is_conditional_msetex(words: &[&[u8]]) -> bool {
    let pairs = words.get(1).and_then(|pairs| counted_pairs(words.len(), pairs).ok());
    pairs.is_some_and(|pairs| has_condition(words, pairs.end))
}

/// Whether a command on keys of any type depends on its key's current state.
pub(crate) fn needs_any_type(name: &str) -> bool {
    GENERIC.contains(&name)
}

fn each_needed_by(spec: &Spec, words: &[&[u8]], mut visit: impl FnMut(&[u8])) {
    let mut count = match spec.name {
        "set" | "setex" | "psetex" | "mset" => usize::from(is_conditional_set(words)),
        "msetex" if !is_conditional_msetex(words) => 0,
        "rename" => 1,
        name if GROUPS.contains(&spec.group) || needs_any_type(name) => usize::MAX,
        _ => 0,
    };
    if count == 0 || spec.flags & flag::SERVER != 0 {
        return;
    }
    let word = |at: usize| words.get(at).copied().unwrap_or(b"");
    // If the keys cannot be determined, the command reports the error when it runs.
    _ = spec.each_key(words.len(), word, |at| {
        if count > 0 {
            count -= 1;
            visit(word(at));
        }
    });
}

/// The error for a request that needs an unknown key.
pub(crate) const NOT_LOADED: &str =
    "UPSTREAM may have a key that is not cached, and this command cannot load it; GET the key first, or name it in KEYS";

/// Command groups that need their keys: scripts, jobs, and the types that a load can return. No other type can be written under
/// an upstream's prefix.
const GROUPS: [&str; 5] = ["string", "bitmap", "hash", "hyperloglog", "scripting"];
/// Commands on keys of any type that need their keys. The other such commands only delete a key.
const GENERIC: [&str; 16] = [
    "exists",
    "touch",
    "type",
    "ttl",
    "pttl",
    "expiretime",
    "pexpiretime",
    "expire",
    "pexpire",
    "expireat",
    "pexpireat",
    "persist",
    "renamenx",
    "copy",
    "dump",
    "restore",
];
