//! The Lua scripts that a node knows.
//!
//! ```text
//!   EVAL text, EVALSHA sha --> Request --> Scripts --> Script { text, sha, reach } --> runtime: where it runs
//!                                                                                  --> script: what it does, on a `Host`
//! ```
//!
//! Every thread remembers the scripts that it has found, so a known script costs no lock and no write to shared memory.
//!
//! Lives here: the table, and the words of a request. Not here: which keys a script reaches (`reach`), scripts that take long (`runs`), what
//! a script needs of its surroundings (`host`), the interpreter (`script`).

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::batch::{self, Batch};
use super::movable::Movable;
use super::pubsub::Subscribers;
use super::users::Refusal;
use super::{Fault, Registry, Spec};
use crate::command::Call;

mod host;
mod reach;
mod runs;
pub(crate) mod shebang;
mod tally;
mod texts;
mod tokens;

pub(crate) use crate::resp::errors::SCRIPT_BUSY as BUSY;
pub(crate) use host::{Host, Step, Timeout};
pub(crate) use reach::Reach;
pub(crate) use runs::{Ending, Run, Runs};
pub(crate) use tally::{Calls, Tally};
pub(crate) use texts::{Texts, named_sha};

/// The scripts of one node.
#[derive(Default)]
pub struct Scripts {
    known: Mutex<Known>,
    /// Rises whenever a script is forgotten, so that threads drop what they keep of it.
    generation: AtomicU64,
    pub(crate) runs: Runs,
    pub(crate) tally: Tally,
    /// Scripts and transactions are told how many clients hear their messages.
    pub(crate) subscribers: Arc<Subscribers>,
    pub(crate) note_refusal: OnceLock<NoteRefusal>,
}

/// Hears of a command that a script's sender may not run, with the time in Unix milliseconds.
pub(crate) type NoteRefusal = Box<dyn Fn(Refusal, u64) + Send + Sync + UnwindSafe + RefUnwindSafe>;

#[derive(Default)]
struct Known {
    by_sha: HashMap<Sha, Arc<Script>>,
    /// The scripts that only `EVAL` has brought, the oldest first.
    evictable: VecDeque<Arc<Script>>,
    text_bytes: usize,
}

/// The SHA-1 of a text, in lower-case hexadecimal digits.
pub(crate) type Sha = [u8; 40];

/// One script.
pub(crate) struct Script {
    pub sha: Sha,
    pub text: Box<[u8]>,
    pub reach: Reach,
    /// Unique in the process.
    pub id: u64,
    is_forgotten: AtomicBool,
    /// Its SHA was asked for since eviction last looked at it.
    is_used: AtomicBool,
}

impl Script {
    pub fn is_forgotten(&self) -> bool {
        self.is_forgotten.load(Relaxed)
    }
}

/// How a request names its script.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    Text(&'a [u8]),
    Sha(&'a [u8]),
}

/// The words of `EVAL` or one of its relatives.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'w, 'a> {
    pub source: Source<'a>,
    pub keys: &'w [&'a [u8]],
    pub arguments: &'w [&'a [u8]],
    pub is_read_only: bool,
}

impl<'w, 'a> Request<'w, 'a> {
    /// # Errors
    /// The number of keys is wrong.
    #[inline]
    pub fn of(words: &'w [&'a [u8]]) -> Result<Self, Fault> {
        let keys = Movable::Script.span(words.len(), &mut |at| words[at])?;
        let (name, is_read_only) = match words[0] {
            [name @ .., b'_', _, _] => (name, true),
            name => (name, false),
        };
        let source = if name.len() == "eval".len() { Source::Text(words[1]) } else { Source::Sha(words[1]) };
        Ok(Self { source, arguments: &words[keys.end..], keys: &words[keys], is_read_only })
    }
}

/// Whether a row runs a script.
#[inline]
pub(crate) fn is_script(spec: &Spec) -> bool {
    Movable::of(spec.flags) == Some(Movable::Script)
}

impl Scripts {
    /// Which keys the script of a request reaches. `None` if the request will only be refused, as for an unknown SHA.
    pub(crate) fn reach(&self, registry: &Registry, words: &[&[u8]]) -> Option<Reach> {
        self.with(registry, Request::of(words).ok()?.source, |script| script.reach).ok()
    }

    /// Whether the script of a request is known and has the flag `no-writes`.
    pub(crate) fn declares_no_writes(&self, words: &[&[u8]]) -> bool {
        let declares = |text: &[u8]| shebang::split(text).is_ok_and(|(flags, _)| flags.is_read_only);
        Request::of(words).is_ok_and(|request| match request.source {
            Source::Text(text) => declares(text),
            Source::Sha(sha) => self.find(sha).is_some_and(|script| declares(&script.text)),
        })
    }

    /// The known scripts that these commands name by their SHA. Takes the lock only for a script that is new to this thread.
    pub(crate) fn named_by<'a>(&self, registry: &Registry, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Texts {
        let mut texts = Texts::default();
        for sha in calls.filter_map(|(call, words)| named_sha(registry, call, words)) {
            _ = self.with(registry, Source::Sha(sha), |script| texts.add(script));
        }
        texts
    }

    /// The same commands for a node that may not know their scripts.
    pub(crate) fn with_texts(&self, registry: &Registry, batch: &Batch) -> Batch {
        self.named_by(registry, batch::calls(&batch.bytes)).put_into_batch(registry, batch::calls(&batch.bytes))
    }

    /// Shows a script to `look`, which must not ask for another. A text is known from now on.
    ///
    /// # Errors
    /// The SHA is unknown, or the text cannot be kept.
    #[inline]
    pub(crate) fn with<T>(
        &self,
        registry: &Registry,
        source: Source<'_>,
        look: impl FnOnce(&Arc<Script>) -> T,
    ) -> Result<T, Fault> {
        FOUND.with_borrow_mut(|found| {
            let owner = (std::ptr::from_ref(self).addr(), self.generation());
            if found.owner != owner {
                found.scripts.retain(|_, script| found.owner.0 == owner.0 && !script.is_forgotten());
                found.owner = owner;
            }
            let (Source::Text(bytes) | Source::Sha(bytes)) = source;
            let is_it = |script: &&Arc<Script>| match source {
                Source::Text(text) => *script.text == *text,
                Source::Sha(sha) => script.sha == *sha,
            };
            let look = |script: &Arc<Script>| {
                if matches!(source, Source::Sha(_)) && !script.is_used.load(Relaxed) {
                    script.is_used.store(true, Relaxed);
                }
                look(script)
            };
            let hash = xxh3_64(bytes);
            if let Some(script) = found.scripts.get(&hash).filter(is_it).filter(|script| !script.is_forgotten()) {
                return Ok(look(script));
            }
            let (script, hash) = match source {
                Source::Text(text) => (self.add(registry, text, false)?, hash),
                // Other spellings of a SHA get no entries of their own.
                Source::Sha(sha) => self.find(sha).map(|script| (script.clone(), xxh3_64(&script.sha))).ok_or(NO_SCRIPT)?,
            };
            Ok(look(found.scripts.entry(hash).insert_entry(script).get()))
        })
    }

    /// The script with a SHA in any case. Takes the lock.
    pub(crate) fn find(&self, sha: &[u8]) -> Option<Arc<Script>> {
        self.known().by_sha.get(&parse_sha(sha)?).cloned()
    }

    /// Makes a text known. One that `is_loaded` stays until `flush`; others may be evicted.
    ///
    /// # Errors
    /// The text is too long, or the loaded scripts leave no room for it.
    pub(crate) fn add(&self, registry: &Registry, text: &[u8], is_loaded: bool) -> Result<Arc<Script>, Fault> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(TOO_LONG);
        }
        let sha = sha_of(text);
        let script = self.find(&sha).unwrap_or_else(|| {
            let (id, reach) = (NEXT_ID.fetch_add(1, Relaxed), Reach::of(registry, text));
            let (is_forgotten, is_used) = Default::default();
            Arc::new(Script { sha, text: text.into(), reach, id, is_forgotten, is_used })
        });
        let mut known = self.known();
        if let Some(script) = known.by_sha.get(&sha).cloned() {
            known.evictable.retain(|other| !is_loaded || other.id != script.id);
            return Ok(script);
        }
        if script.is_forgotten() {
            drop(known);
            return self.add(registry, text, is_loaded);
        }
        while known.text_bytes + cost_bytes(text) > KNOWN_BYTES_MAX || (!is_loaded && known.evictable.len() >= EVICTABLE_MAX) {
            let oldest = known.next_victim().ok_or(NO_ROOM)?;
            self.remove(&mut known, &oldest);
        }
        known.text_bytes += cost_bytes(text);
        known.by_sha.insert(sha, script.clone());
        known.evictable.extend((!is_loaded).then(|| script.clone()));
        Ok(script)
    }

    /// Forgets a script that does not compile.
    pub(crate) fn forget(&self, script: &Script) {
        let mut known = self.known();
        known.evictable.retain(|other| other.id != script.id);
        self.remove(&mut known, script);
    }

    /// `SCRIPT FLUSH`.
    pub(crate) fn flush(&self) {
        let mut known = self.known();
        std::mem::take(&mut *known).by_sha.values().for_each(|script| script.is_forgotten.store(true, Relaxed));
        self.generation.fetch_add(1, Relaxed);
    }

    /// How many scripts are known, and the bytes that they take.
    pub(crate) fn size(&self) -> (usize, usize) {
        let known = self.known();
        (known.by_sha.len(), known.text_bytes)
    }

    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    fn remove(&self, known: &mut Known, script: &Script) {
        if !script.is_forgotten.swap(true, Relaxed) {
            known.by_sha.remove(&script.sha);
            known.text_bytes -= cost_bytes(&script.text);
            self.generation.fetch_add(1, Relaxed);
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Threads may outlive the node, and another table may get its address.
impl Drop for Scripts {
    fn drop(&mut self) {
        self.flush();
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} scripts", self.size().0)
    }
}

impl Known {
    /// The oldest script that is not in use (second chance): clients send `EVAL` once and pipelines of `EVALSHA` ever after.
    fn next_victim(&mut self) -> Option<Arc<Script>> {
        for _ in 0..self.evictable.len() {
            if !self.evictable.front()?.is_used.swap(false, Relaxed) {
                break;
            }
            self.evictable.rotate_left(1);
        }
        self.evictable.pop_front()
    }
}

/// A thread's cache of scripts, by the hash of the requested text or SHA.
#[derive(Default)]
struct Found {
    /// The address of the table, and its generation.
    owner: (usize, u64),
    scripts: HashMap<u64, Arc<Script>, ahash::RandomState>,
}

thread_local!(static FOUND: RefCell<Found> = RefCell::default());

/// A SHA as a client spells it, in either case.
fn parse_sha(word: &[u8]) -> Option<Sha> {
    let mut sha = Sha::try_from(word).ok()?;
    sha.make_ascii_lowercase();
    Some(sha)
}

pub(crate) fn sha_of(text: &[u8]) -> Sha {
    let digest = ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    std::array::from_fn(|at| b"0123456789abcdef"[usize::from(digest.as_ref()[at / 2] >> (4 - at % 2 * 4) & 15)])
}

fn cost_bytes(text: &[u8]) -> usize {
    text.len() + 2 * size_of::<Script>()
}

static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Longest script. The lexer of Lua 5.1 overflows on texts of gigabytes (CVE-2025-46819).
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 20;
/// Bytes of all known scripts together.
const KNOWN_BYTES_MAX: usize = 64 << 20;
/// Scripts that only `EVAL` has brought, as in Redis 7.4.
const EVICTABLE_MAX: usize = 500;

pub(crate) const NO_SCRIPT: Fault = Fault::Line("NOSCRIPT No matching script. Please use EVAL.");
const TOO_LONG: Fault = Fault::Line("ERR a script may be 1 MiB long; pass data as arguments");
const NO_ROOM: Fault = Fault::Line("OOM the loaded scripts take 64 MiB; send SCRIPT FLUSH, and pass data as arguments");
