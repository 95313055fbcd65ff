//! The words that every floor speaks: one command on one key, and its reply. No wire format.
//!
//! ```text
//!   bytes -> Session -> Command { key, verb, value } -> Engine -> Reply -> encode -> bytes
//! ```
//!
//! `Verb` and `Framing` are plain copies, so that a command travels to another core as: verb, key, value.
//! Several wire commands meet in one verb: `get`, `gat`, `mg` and binary GetKQ are all `Verb::Get` with other fields; what
//! tells them apart on the wire is the `protocol::Framing` that the session keeps.
//!
//! Lives here: Command, Control, Reply and what they are made of. Not here: parsing, framing (`protocol`), what a command
//! does to an item (`engine::commands::memcached`).

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use crate::arena::{Body, Pages};
use crate::key::Key;
use crate::time::{Expiry, Exptime};
use crate::value::{Deadline, Kind, Large};
use crate::version::Version;

/// One command on one key.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// The key and its routing hash.
    pub key: Key<'a>,
    /// The operation.
    pub verb: Verb,
    /// The value to store, append or prepend; empty for the other verbs.
    pub value: Value<'a>,
}

/// The bytes of a value, where they lie.
#[derive(Clone, Copy)]
pub enum Value<'a> {
    /// At most `limits::INLINE_VALUE_BYTES_MAX` from a client; borrowed from the receive buffer or from the engine.
    Bytes(&'a [u8]),
    /// A large value in memory of its own.
    Body(&'a Arc<Body>),
    /// A value in pages of the engine: it is copied when it leaves.
    Pages(Pages<'a>),
    /// A structure of a type, whose packed form is written when it leaves.
    Large(&'a dyn Large),
    /// A value that was announced and not kept: longer than `--max_item_size` allows, or no memory to receive it. The
    /// engine stores nothing, does what `Store::remove_on_failure` says, and answers `TooLarge` or else `OutOfMemory`.
    Dropped {
        /// The announced length.
        bytes: usize,
    },
}

/// It is part of every command and reply, which are copied on their way.
const _: () = assert!(size_of::<Value<'_>>() <= 24);

impl std::fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Value({} bytes)", self.len())
    }
}

impl Value<'_> {
    /// No bytes.
    pub const EMPTY: Value<'static> = Value::Bytes(&[]);

    /// Length in bytes; of a dropped value, the announced one.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            Value::Bytes(bytes) => bytes.len(),
            Value::Body(body) => body.len(),
            Value::Pages(pages) => pages.len(),
            Value::Large(large) => large.packed_bytes(),
            Value::Dropped { bytes } => *bytes,
        }
    }

    /// Bytes that are copied when the value goes out: none of a large one.
    #[inline]
    pub fn copied_bytes(&self) -> usize {
        if let Value::Bytes(bytes) = self { bytes.len() } else { self.copied_long_bytes() }
    }

    #[cold]
    fn copied_long_bytes(&self) -> usize {
        if let Value::Pages(_) | Value::Large(_) = self { self.len() } else { 0 }
    }

    /// Whether there are no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All bytes in one piece, copied only if they are in several.
    pub(crate) fn joined(&self) -> Cow<'_, [u8]> {
        if let Value::Bytes(bytes) = self { Cow::Borrowed(bytes) } else { Cow::Owned(self.to_vec()) }
    }

    /// All bytes as one vector, for tests and rare paths. Empty for a dropped value.
    pub fn to_vec(&self) -> Vec<u8> {
        match self {
            Value::Bytes(bytes) => bytes.to_vec(),
            Value::Body(body) => body.to_vec(),
            Value::Pages(pages) => pages.slices().collect::<Vec<_>>().concat(),
            Value::Large(_) => {
                let mut bytes = Vec::with_capacity(self.len());
                self.each_slice(|slice| bytes.extend_from_slice(slice));
                bytes
            }
            Value::Dropped { .. } => Vec::new(),
        }
    }

    /// Hands a part of the bytes to `take`, piece by piece. It lies within the value.
    pub fn each_slice_of(&self, range: Range<usize>, mut take: impl FnMut(&[u8])) {
        if let Value::Body(body) = self {
            return body.slices_of(range).for_each(take);
        }
        let mut at = 0;
        self.each_slice(|slice| {
            let (start, end) = (range.start.clamp(at, at + slice.len()), range.end.clamp(at, at + slice.len()));
            take(&slice[start - at..end - at]);
            at += slice.len();
        });
    }

    /// Hands the bytes to `take`, piece by piece. None of a dropped value.
    #[inline]
    pub fn each_slice(&self, mut take: impl FnMut(&[u8])) {
        match self {
            Value::Bytes(bytes) => take(bytes),
            Value::Body(body) => body.slices(0).for_each(take),
            Value::Pages(pages) => pages.slices().for_each(take),
            Value::Large(large) => large.pack(&mut take),
            Value::Dropped { .. } => {}
        }
    }
}

/// The operation of a command on its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Read, perhaps touch, perhaps create (`get gets gat gats mg`, binary Get and GAT).
    Get(Get),
    /// Write a value (`set add replace append prepend cas ms`, binary twins).
    Store(Store),
    /// Remove, or mark stale (`delete md`, binary Delete).
    Delete(Delete),
    /// Add to or subtract from a decimal number (`incr decr ma`, binary Increment and Decrement).
    Arithmetic(Arithmetic),
    /// Set a new exptime (`touch`, binary Touch).
    Touch(Exptime),
    /// Describe the item without counting a use (`me`). Answers `Reply::Item`.
    Inspect,
    /// Any other command of a Redis client, by its number in the registry. The value has its words, framed as they came.
    Call(Call),
}

/// A command of the registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Call {
    /// Its number: see [`crate::call::Registry::find`].
    pub number: u16,
    /// It may change its keys.
    pub writes: bool,
    /// The client speaks RESP3.
    pub is_resp3: bool,
    /// It names more keys than the one by which it travels.
    pub has_more_keys: bool,
    /// It may wait for its keys.
    pub may_wait: bool,
    /// It says something to a channel, and has no key.
    pub is_message: bool,
    /// It is one of a transaction, to be executed with the others.
    pub is_queued: bool,
    /// The first one: what was queued before is forgotten.
    pub is_first: bool,
    /// Its words stand in a line.
    pub is_line: bool,
    /// It may take long.
    pub is_heavy: bool,
    /// Its answer is longer than a core gives at once.
    pub is_long: bool,
    /// Its client is to be told when one of its keys changes.
    pub is_tracked: bool,
    /// Database of the connection: see [`crate::key::Encoding::Database`].
    pub database: u8,
}

/// The possible effect of a command on its item, for the order of requests, and whether the command may be executed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: it may be executed twice, and at any time.
    Pure,
    /// It shows the item, and may note that it did.
    Read,
    /// Executed twice, it leaves what it leaves executed once.
    Write,
    /// Executed twice, it may leave something else.
    Once,
}

impl Effect {
    /// Whether it shows what is there and leaves it.
    pub const fn is_read(self) -> bool {
        matches!(self, Self::Pure | Self::Read)
    }
}

impl Verb {
    /// The verb's possible effect on its item. Every field is named: a new one must be thought of here, or a ring may execute it twice.
    pub const fn effect(&self) -> Effect {
        match *self {
            Verb::Get(Get { touch, vivify, recache, meta, cas_new: _, peek: _, remaining_before: _, recache_before: _ }) => {
                if vivify.is_some() || recache.is_some() {
                    Effect::Once
                } else if touch.is_some() {
                    Effect::Write
                } else if meta {
                    // It may be told to fill a stale item, and nobody else is then.
                    Effect::Read
                } else {
                    Effect::Pure
                }
            }
            Verb::Store(Store {
                mode: StoreMode::Set,
                compare: None,
                client_flags: _,
                exptime: _,
                cas_new: _,
                invalidate: _,
                vivify: _,
                remove_on_failure: _,
            }) => Effect::Write,
            Verb::Store(_) => Effect::Once,
            Verb::Delete(Delete { compare: None, cas_new: _, invalidate: _, touch: _, drop_value: _ }) => Effect::Write,
            Verb::Delete(_) | Verb::Arithmetic(_) => Effect::Once,
            Verb::Touch(_) => Effect::Write,
            Verb::Inspect => Effect::Pure,
            Verb::Call(Call { writes: true, .. }) => Effect::Once,
            Verb::Call(Call { writes: false, .. }) => Effect::Pure,
        }
    }

    /// Whether what it does or answers depends on what is there.
    pub const fn needs_present(&self) -> bool {
        match self {
            Verb::Store(store) => !matches!(store.mode, StoreMode::Set) || store.compare.is_some(),
            Verb::Get(_) | Verb::Delete(_) | Verb::Arithmetic(_) | Verb::Touch(_) | Verb::Inspect | Verb::Call(_) => true,
        }
    }
}

/// A read. The default is a plain `get`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Get {
    /// Give the item this exptime (`gat`, meta `T`).
    pub touch: Option<Exptime>,
    /// On a miss create an empty item with this exptime and tell the client that it won (meta `N`).
    pub vivify: Option<Exptime>,
    /// Tell one client that it won when the item expires before this time; the item need not (meta `R`).
    pub recache: Option<Exptime>,
    /// CAS of a vivified item (meta `E`).
    pub cas_new: Option<u64>,
    /// The stale, won and token-sent bits apply and may change (meta commands). The classic ones read a stale item as it is.
    pub meta: bool,
    /// The read does not count as a use of the item (meta `u`).
    pub peek: bool,
    /// With `touch`: `Item::remaining_s` tells the time that was left before it (meta `t` in front of `T`).
    pub remaining_before: bool,
    /// With `touch`: `recache` is compared with the time that was left before it (meta `R` in front of `T`).
    pub recache_before: bool,
}

impl Get {
    /// Whether this is the default. Unlike `==`, it folds away where the options are constant.
    #[inline(always)]
    pub(crate) fn is_plain(&self) -> bool {
        let Self { touch, vivify, recache, cas_new, meta, peek, remaining_before, recache_before } = *self;
        let has_times = touch.is_some() | vivify.is_some() | recache.is_some();
        !(has_times | cas_new.is_some() | meta | peek | remaining_before | recache_before)
    }
}

impl<'a> Command<'a> {
    /// A get without options.
    #[inline(always)]
    pub(crate) fn plain_get(key: Key<'a>) -> Self {
        Self { key, verb: Verb::Get(Get::default()), value: Value::EMPTY }
    }
}

/// Which present state a store wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreMode {
    /// Store unconditionally.
    #[default]
    Set,
    /// Only if absent; on a present item it counts as a use.
    Add,
    /// Only if present.
    Replace,
    /// Behind the present value; flags and exptime of the item stay.
    Append,
    /// In front of the present value; flags and exptime of the item stay.
    Prepend,
}

/// A write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Store {
    /// Which present state is wanted.
    pub mode: StoreMode,
    /// Opaque flags of the client.
    pub client_flags: u32,
    /// Exptime of the new item.
    pub exptime: Exptime,
    /// Store only if the item's CAS is this (`cas`, meta `C`, binary CAS other than 0). An absent item is `NotFound`.
    pub compare: Option<u64>,
    /// CAS of the new item instead of the next version (meta `E`).
    pub cas_new: Option<u64>,
    /// If `compare` is older than the item's CAS, store all the same and mark the item stale (meta `I`).
    pub invalidate: bool,
    /// Append and prepend to an absent key create it with this exptime (meta `N`).
    pub vivify: Option<Exptime>,
    /// A store that fails for size or memory removes the old value (`set`, every `ms` mode, binary Set).
    pub remove_on_failure: bool,
}

/// A write without conditions, with its value: see `protocol::fast_path`.
#[derive(Clone, Copy, Default)]
pub(crate) struct Set<'a> {
    pub value: &'a [u8],
    pub client_flags: u32,
    pub exptime: Exptime,
}

/// A removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    /// Remove only if the item's CAS is this.
    pub compare: Option<u64>,
    /// CAS of the item that stays (meta `E`, with `invalidate` or `drop_value`).
    pub cas_new: Option<u64>,
    /// Mark stale instead of removing (meta `I`); with `touch`, set that exptime.
    pub invalidate: bool,
    /// Exptime of the item that stays (meta `T`, with `invalidate` or `drop_value`).
    pub touch: Option<Exptime>,
    /// Drop the value and client flags and keep the item (meta `x`).
    pub drop_value: bool,
}

impl Delete {
    /// Takes an item out of the cache, and leaves the key alone in its upstream. A plain delete ignores both fields, also in older releases.
    pub(crate) const UNCACHE: Self =
        Self { compare: None, cas_new: Some(u64::MAX), invalidate: false, touch: Some(Exptime::NEVER), drop_value: false };

    /// Whether this is `UNCACHE`, with a condition or without.
    pub(crate) fn uncaches(self) -> bool {
        Self { compare: None, ..self } == Self::UNCACHE
    }
}

/// Decimal arithmetic. Increment wraps at 2^64, decrement stops at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Arithmetic {
    /// How much.
    pub delta: u64,
    /// Subtract instead of add.
    pub decrement: bool,
    /// Only if the item's CAS is this.
    pub compare: Option<u64>,
    /// CAS of the new value (meta `E`).
    pub cas_new: Option<u64>,
    /// An absent key becomes `initial` with the exptime of `vivify` (binary, meta `N` with `J`).
    pub vivify: Option<Exptime>,
    /// Value of a created key.
    pub initial: u64,
    /// New exptime of a present item (meta `T`).
    pub touch: Option<Exptime>,
    /// Reads stale bits as meta commands do.
    pub meta: bool,
    /// With `touch`: `Item::remaining_s` tells the time that was left before it (meta `t` in front of `T`).
    pub remaining_before: bool,
}

/// A request to the node rather than to a key. Answered by the control plane, on all cores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control<'a> {
    /// `flush_all [delay]`: a version fence on every core, now or at the time that the exptime means.
    FlushAll { delay: Exptime },
    /// `stats [group]`: the text behind `stats `, trimmed; empty for the general figures.
    Stats { group: &'a [u8] },
    /// `verbosity n`.
    Verbosity { level: u32 },
    /// `cache_memlimit MB`.
    CacheMemlimit { megabytes: u64 },
    /// `lru_crawler metadump all` and its relatives: the words behind `lru_crawler `.
    LruCrawler { words: &'a [u8] },
    /// `watch fetchers mutations ...`: the words behind `watch`.
    Watch { words: &'a [u8] },
    /// Commands that tune what we do not have (`slabs`, `lru`, `extstore`): the whole line, answered by `node`.
    Tune { line: &'a [u8] },
    /// `shutdown [graceful]`: the words behind it; refused unless enabled.
    Shutdown { mode: &'a [u8] },
    /// Commands of Redis clients that concern several cores, or that wait.
    Together(Together<'a>),
    /// Commands of Redis clients that are about no key.
    Server(Question<'a>),
    /// `SUBSCRIBE` and its relatives.
    Channels(Channels<'a>),
    /// `debugtime N|sN|p|r`, only in builds with the feature.
    DebugTime { words: &'a [u8] },
}

/// A Redis client's request to the node, or its information about itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question<'a> {
    /// The command, as the registry calls it: `client|list`.
    pub name: &'static str,
    /// Its words as they came.
    pub words: &'a [u8],
    /// They stand in a line.
    pub is_line: bool,
    /// The client speaks RESP3.
    pub is_resp3: bool,
    /// Database of the connection.
    pub database: u8,
}

/// A Redis client's request to subscribe or unsubscribe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Channels<'a> {
    /// Channels of which kind.
    pub kind: ChannelKind,
    /// It wants to hear them.
    pub listens: bool,
    /// The words as they came, the name first.
    pub words: &'a [u8],
    /// They stand in a line.
    pub is_line: bool,
}

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    /// A channel.
    Channel,
    /// All channels whose names have a pattern.
    Pattern,
    /// A channel of a shard: those of `SPUBLISH`.
    Shard,
}

impl ChannelKind {
    /// How many kinds there are.
    pub const COUNT: usize = 3;
    /// All of them, in the order of their numbers.
    pub const ALL: [Self; Self::COUNT] = [Self::Channel, Self::Pattern, Self::Shard];
}

/// A Redis client's request to several cores at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Together<'a> {
    /// One command whose keys may lie anywhere, or that may wait for them.
    Call {
        /// The command.
        call: Call,
        /// Its words as they came.
        words: &'a [u8],
    },
    /// `EXEC`: what was queued takes effect, unless a watched key has changed.
    Exec {
        /// The client speaks RESP3.
        is_resp3: bool,
        /// Some keys are watched.
        watches: bool,
        /// How many commands were queued.
        count: u32,
    },
    /// `WATCH`: the keys, framed as they came, the name first.
    Watch {
        /// Database of the connection.
        database: u8,
        /// The words.
        words: &'a [u8],
        /// They stand in a line.
        is_line: bool,
    },
    /// No key is watched any more.
    Unwatch,
}

/// The answer to a command, borrowed from the engine until it is encoded.
#[derive(Clone, Copy, Debug)]
pub enum Reply<'e> {
    /// A read found the item.
    Item(Item<'e>),
    /// The value was stored. `Item::value` is empty.
    Stored(Item<'static>),
    /// Arithmetic: the new number.
    Number {
        /// Value after the operation.
        number: u64,
        /// Its item; `Item::value` is empty.
        item: Item<'static>,
        /// The key was absent, and the number is `Arithmetic::initial`.
        created: bool,
    },
    /// A new exptime was set (`touch`). `Item::value` is empty.
    Touched(Item<'static>),
    /// The item was removed, or marked stale by `md I`.
    Deleted,
    /// The condition of add or replace, append or prepend, did not hold.
    NotStored,
    /// The CAS did not match.
    Exists,
    /// There is no such item.
    NotFound,
    /// The command failed; nothing changed but what `Store::remove_on_failure` says.
    Error(Error),
    /// No memory this turn, though there may be after the next `tick`: ask again with the same command. Never encoded.
    Busy,
    /// A number of RESP.
    Integer(i64),
    /// An answer in the bytes of its protocol.
    Encoded(&'e [u8]),
    /// Nothing is there to be taken, and the client wants to wait for it. Never encoded but where the wait is over.
    Wait(Wait),
    /// `OK`: flush_all, verbosity, cache_memlimit.
    Ok,
    /// `version`: the text behind the word.
    Version(&'e str),
    /// `stats`: names and values. The end mark follows.
    Stats(&'e [(String, String)]),
    /// A line or lines of text as they are (`lru_crawler`, `shutdown` refused); binary sends them as an error body.
    Text(&'e [u8]),
    /// `RESET` after `stats reset`.
    Reset,
    /// Meta `mn`, binary Noop.
    Noop,
    /// `quit`: binary answers before it closes, text does not.
    Bye,
}

impl Reply<'_> {
    /// Whether a Redis client gets an error.
    #[inline]
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(_) | Self::Encoded([b'-', ..]))
    }
}

impl Call {
    /// The number of a whole transaction whose keys lie on one core: its words are a [`crate::call::batch::Batch`].
    pub const EXEC: u16 = u16::MAX;

    /// Whether it may concern more than the core of its first key.
    pub const fn is_unusual(&self) -> bool {
        self.has_more_keys | self.may_wait | self.is_queued | self.is_message | self.is_tracked | self.is_long
    }
}

/// How long a client waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// In milliseconds; `None` for ever.
    pub patience_ms: Option<u64>,
    /// When that is over, the answer is a null array instead of a null.
    pub null_array: bool,
}

/// An item as a reply shows it.
#[derive(Clone, Copy, Debug)]
pub struct Item<'e> {
    /// The value.
    pub value: Value<'e>,
    /// Opaque flags of the client.
    pub client_flags: u32,
    /// The value that `gets` and meta `c` show: the version, or the value that meta `E` set.
    pub cas: u64,
    /// Absolute expiry.
    pub expiry: Expiry,
    /// Seconds left when the command ran; `None` for never. What meta `t` shows (-1 for `None`).
    pub remaining_s: Option<u32>,
    /// Bytes that the item takes, header and key included (`me`, meta `s` shows the value's length instead).
    pub total_bytes: u32,
    /// Length of the whole value that a store has left (meta `s` of `ms`); 0 in any other reply.
    pub stored_bytes: u32,
    /// There was no such item before this store (HTTP: 201).
    pub created: bool,
    /// Whether the item was read before this command (meta `h`).
    pub fetched: bool,
    /// Seconds since the last use before this command (meta `l`).
    pub idle_s: u32,
    /// This client won the right to fill the item again (meta `W`).
    pub won: bool,
    /// The item is stale (meta `X`).
    pub stale: bool,
    /// Another client has won already (meta `Z`).
    pub token_sent: bool,
}

impl Item<'static> {
    /// An item of which only the CAS matters.
    pub const fn with_cas(cas: u64) -> Self {
        Item {
            value: Value::EMPTY,
            client_flags: 0,
            cas,
            expiry: Expiry::NEVER,
            remaining_s: None,
            total_bytes: 0,
            stored_bytes: 0,
            created: false,
            fetched: false,
            idle_s: 0,
            won: false,
            stale: false,
            token_sent: false,
        }
    }
}

/// An item as another node or a disk holds it, with all that decides which of two is newer.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    /// The key, in plain bytes.
    pub key: Key<'a>,
    /// The value.
    pub value: Value<'a>,
    /// Opaque flags of the client.
    pub client_flags: u32,
    /// The version that it was written with.
    pub version: Version,
    /// CAS that a client set instead of the version.
    pub cas_override: Option<u64>,
    /// Absolute expiry.
    pub expiry: Expiry,
    /// The item is stale.
    pub stale: bool,
    /// A client was told to fill it.
    pub token_sent: bool,
    /// There is no item: the key was deleted with this version.
    pub tombstone: bool,
    /// Its type, and when exactly it ends.
    pub typing: Typing,
}

impl<'a> Replica<'a> {
    /// A string without marks, as a plain set writes it.
    #[inline(always)]
    pub(crate) fn string(key: Key<'a>, value: Value<'a>, client_flags: u32, version: Version, expiry: Expiry) -> Self {
        let typing = Typing::default();
        Self {
            key,
            value,
            client_flags,
            version,
            cas_override: None,
            expiry,
            stale: false,
            token_sent: false,
            tombstone: false,
            typing,
        }
    }
}

/// The attributes that only items of Redis clients have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Typing {
    /// The type.
    pub kind: Kind,
    /// How many milliseconds before its expiry, which is in whole seconds, the item ends: 0 to 999.
    pub early_ms: u16,
}

impl Typing {
    /// The expiry and the typing of an item that ends at a moment in milliseconds since 1970, or never.
    pub fn ending(kind: Kind, deadline: Deadline) -> (Expiry, Self) {
        let Some(ms) = deadline else { return (Expiry::NEVER, Self { kind, early_ms: 0 }) };
        let seconds = ms.div_ceil(1000).clamp(1, u32::MAX.into());
        (Expiry(seconds as u32), Self { kind, early_ms: (seconds * 1000).saturating_sub(ms).min(999) as u16 })
    }

    /// When an item with this expiry ends.
    pub fn deadline(self, expiry: Expiry) -> Deadline {
        (expiry != Expiry::NEVER).then(|| u64::from(expiry.0) * 1000 - u64::from(self.early_ms))
    }
}

/// Why a command failed. `protocol` has the words of each protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// Value above `--max_item_size`. Client's fault. `SERVER_ERROR object too large for cache`
    TooLarge,
    /// No memory could be freed in time. Nobody's fault. `SERVER_ERROR out of memory storing object`
    OutOfMemory,
    /// The key holds a value of a type that the command knows nothing of. Client's fault. `SERVER_ERROR WRONGTYPE ..`
    WrongType,
    /// Arithmetic on something that is not a decimal number of at most 20 digits. Client's fault.
    /// `CLIENT_ERROR cannot increment or decrement non-numeric value`
    NonNumeric,
    /// A signed number would leave 64 bits. Client's fault. `CLIENT_ERROR increment or decrement would overflow`
    Overflow,
    /// No node that could hold the key answered in time. `SERVER_ERROR no node for this key could be reached`
    Unreachable,
    /// The node that worked on the command went away, and to run it again could count it twice: incr, append, cas and their like.
    Interrupted,
    /// A command of Redis clients, this one, takes other arguments. Client's fault.
    Arity(&'static str),
    /// A Redis client that listens to channels asks for something else, this. Client's fault.
    Listening(&'static str),
    /// Any other failure with its fixed text line, without the line end: `ERROR`, `CLIENT_ERROR bad data chunk`, ...
    Line(&'static str),
    /// A binary failure with its status and text.
    Binary { status: u16, text: &'static str },
}
