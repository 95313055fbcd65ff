//! Defines the requests that cores send to the threads of the control plane. They own their bytes, so they may allocate.
//!
//! Lives here: their types. Not here: sending them (`context`), answering them (`node`).

use std::sync::Arc;

use super::disk_watermarks::Scope;
use crate::call::Event;
use crate::call::batch::Batch;
use crate::call::words::with_words;
use crate::command::{ChannelKind, Control, Question, Together};
use crate::engine::Invalidated;
use crate::key::KeyName;
use crate::protocol::Head;
use crate::protocol::resp::Tracks;
use crate::routing::{Reader, ShardId, Ticket};

/// A request from a core to the control plane. Control traffic may allocate.
pub struct ControlRequest {
    /// The core that sends the request.
    pub core: ShardId,
    /// Where the reply goes.
    pub ticket: Ticket,
    /// The request itself.
    pub control: OwnedControl,
    /// How to encode the reply.
    pub framing: Head,
}

impl ControlRequest {
    /// A request whose reply, if it has one, is not encoded for a client's protocol.
    pub(crate) fn internal(core: ShardId, ticket: Ticket, control: OwnedControl) -> Self {
        Self { core, ticket, control, framing: Head::Text(Default::default()) }
    }
}

/// A request about the ring from another node or an operator, for the control plane.
pub struct MembersRequest {
    /// The core that received the request.
    pub core: ShardId,
    /// The connection that received the request.
    pub connection: u32,
    /// See `PeerRequest::generation`.
    pub generation: u32,
    /// The id of the request.
    pub id: u32,
    /// The id that the caller gave in its handshake.
    pub caller: String,
    /// A `MemberVerb`.
    pub verb: u8,
    /// The payload: a table, or arguments.
    pub value: Vec<u8>,
}

/// [`Control`] with owned arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnedControl {
    /// See [`Control::FlushAll`].
    FlushAll { delay: crate::time::Exptime },
    /// See [`Control::Stats`].
    Stats { group: Vec<u8> },
    /// See [`Control::Verbosity`].
    Verbosity { level: u32 },
    /// See [`Control::CacheMemlimit`].
    CacheMemlimit { megabytes: u64 },
    /// See [`Control::LruCrawler`].
    LruCrawler { words: Vec<u8> },
    /// See [`Control::Watch`].
    Watch { words: Vec<u8> },
    /// See [`Control::Tune`].
    Tune { line: Vec<u8> },
    /// See [`Control::Shutdown`].
    Shutdown { mode: Vec<u8> },
    /// See [`Control::Together`].
    Together(OwnedTogether),
    /// See [`Control::Server`].
    Server(OwnedQuestion),
    /// A request to the pub/sub thread.
    Channels(ChannelRequest),
    /// See [`Control::DebugTime`].
    DebugTime { words: Vec<u8> },
}

impl OwnedControl {
    /// The items that the reply may depend on.
    pub(in crate::runtime) fn scope(&self) -> Scope {
        match self {
            Self::Together(_) => Scope::Named,
            Self::FlushAll { .. } | Self::LruCrawler { .. } => Scope::All,
            Self::Stats { group } if group.starts_with(b"cachedump") => Scope::All,
            Self::Server(question) => match question.name {
                "copy" | "move" => Scope::Named,
                "dbsize" | "debug" | "flushall" | "flushdb" | "keys" | "randomkey" | "scan" | "swapdb" => Scope::All,
                _ => Scope::Nothing,
            },
            _ => Scope::Nothing,
        }
    }
}

/// [`Question`] with owned arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedQuestion {
    /// See [`Question::name`].
    pub name: &'static str,
    /// The command's name, then its arguments.
    pub words: Vec<Vec<u8>>,
    /// See [`Question::is_resp3`].
    pub is_resp3: bool,
    /// See [`Question::database`].
    pub database: u8,
}

impl From<Question<'_>> for OwnedQuestion {
    fn from(Question { name, words, is_line, is_resp3, database }: Question<'_>) -> Self {
        let owned = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect();
        Self { name, words: with_words(words, is_line, owned), is_resp3, database }
    }
}

/// A move or copy of a key to another database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Carry {
    /// The source key.
    pub from: KeyName,
    /// The target key.
    pub to: KeyName,
    /// The source key stays.
    pub copies: bool,
    /// An existing target key is overwritten.
    pub replaces: bool,
}

/// A request from a core or another node to the pub/sub thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChannelRequest {
    /// Subscribes the connection of the ticket.
    Listen {
        /// Channel, pattern or shard channel.
        kind: ChannelKind,
        /// The channel or pattern.
        name: Arc<[u8]>,
    },
    /// Unsubscribes the connection of the ticket.
    Ignore {
        /// Channel, pattern or shard channel.
        kind: ChannelKind,
        /// The channel or pattern.
        name: Arc<[u8]>,
    },
    /// Publishes a message of a client of this node.
    Publish {
        /// The channel is a shard channel.
        is_sharded: bool,
        /// The channel.
        channel: Arc<[u8]>,
        /// The payload.
        message: Arc<[u8]>,
        /// The client of the ticket waits for the number of receivers.
        is_answered: bool,
    },
    /// Delivers a message that was published on another node.
    Heard {
        /// The channel is a shard channel.
        is_sharded: bool,
        /// The channel.
        channel: Arc<[u8]>,
        /// The payload.
        message: Arc<[u8]>,
    },
    /// Keyspace events, messages that were published within a transaction, and lines of `MONITOR`.
    Events {
        /// The events, in order.
        events: Vec<Event>,
    },
    /// Sets which keyspace events are published: the letters of `notify-keyspace-events`.
    Notify {
        /// The letters.
        classes: Vec<u8>,
    },
    /// Turns tracking on for the connection of the ticket, which waits for the reply.
    Track {
        /// The tracking options.
        tracking: Box<Tracking>,
    },
    /// Turns tracking off for the connection of the ticket.
    Untrack,
    /// Tracked keys have changed.
    Changes {
        /// The changes, in order.
        changes: Vec<Invalidated>,
    },
    /// All keys may have changed.
    Flushed,
    /// The redirect target of this tracking client has gone.
    RedirectLost {
        /// The client.
        reader: Reader,
    },
    /// Sets the limit on the number of tracked keys.
    TrackAtMost {
        /// `tracking-table-max-keys`.
        keys_max: usize,
    },
    /// `PUBSUB`. Without arguments it is a barrier: its reply is empty, and arrives after all earlier messages.
    Ask {
        /// The command's name and arguments.
        words: Vec<Vec<u8>>,
        /// The client speaks RESP3.
        is_resp3: bool,
    },
}

/// [`Together`] with owned arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnedTogether {
    /// See [`Together::Call`].
    Call {
        /// The command.
        batch: Batch,
        /// The command may block on its keys.
        may_wait: bool,
    },
    /// See [`Together::Exec`].
    Exec {
        /// The queued commands.
        batch: Batch,
        /// The client speaks RESP3.
        is_resp3: bool,
        /// Some keys are watched.
        watches: bool,
    },
    /// See [`Together::Watch`].
    Watch {
        /// The database and name of each key.
        keys: Vec<(u8, Vec<u8>)>,
    },
    /// See [`Together::Unwatch`].
    Unwatch,
    /// `MOVE`, or `COPY` with the `DB` option.
    Carry(Carry),
    /// `CLIENT PAUSE`, or its end.
    Pause {
        /// Which requests wait.
        pause: Pause,
        /// The length of the pause, in milliseconds.
        patience_ms: u64,
    },
    /// `SWAPDB`: numbers of two databases.
    Swap(u8, u8),
    /// `CLIENT UNBLOCK`.
    Unblock {
        /// The blocked connection: its core, its index there, and its generation.
        client: (ShardId, u32, u32),
        /// The client gets an error reply.
        is_error: bool,
    },
    /// Keys that blocked clients may wait for have arrived, given by the hashes of the whole keys. With a client's ticket, the keys
    /// only may have arrived, and that client gets an empty reply when their waiters have been served. In a ring, an empty list
    /// means all keys.
    Arrived {
        /// See [`crate::key::Key::whole_hash`].
        hashes: Vec<u64>,
    },
}

/// Which requests of Redis clients wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pause {
    /// None.
    #[default]
    No,
    /// Those that may write.
    Writes,
    /// All.
    All,
}

fn watched(words: &[&[u8]], database: u8) -> Vec<(u8, Vec<u8>)> {
    words.iter().skip(1).map(|name| (database, name.to_vec())).collect()
}

impl From<&Control<'_>> for OwnedControl {
    fn from(control: &Control<'_>) -> Self {
        match *control {
            Control::FlushAll { delay } => Self::FlushAll { delay },
            Control::Stats { group } => Self::Stats { group: group.to_vec() },
            Control::Verbosity { level } => Self::Verbosity { level },
            Control::CacheMemlimit { megabytes } => Self::CacheMemlimit { megabytes },
            Control::LruCrawler { words } => Self::LruCrawler { words: words.to_vec() },
            Control::Watch { words } => Self::Watch { words: words.to_vec() },
            Control::Tune { line } => Self::Tune { line: line.to_vec() },
            Control::Shutdown { mode } => Self::Shutdown { mode: mode.to_vec() },
            Control::Together(together) => Self::Together(match together {
                Together::Call { call, words } => {
                    let mut batch = Batch::default();
                    batch.push(call, words);
                    OwnedTogether::Call { batch, may_wait: call.may_wait }
                }
                // The connection adds the queued commands itself.
                Together::Exec { is_resp3, watches, .. } => OwnedTogether::Exec { batch: Batch::default(), is_resp3, watches },
                Together::Watch { database, words, is_line } => {
                    OwnedTogether::Watch { keys: with_words(words, is_line, |words| watched(words, database)) }
                }
                Together::Unwatch => OwnedTogether::Unwatch,
            }),
            Control::Server(question) if question.name.starts_with("pubsub|") && question.name != "pubsub|help" => {
                let OwnedQuestion { words, is_resp3, .. } = question.into();
                Self::Channels(ChannelRequest::Ask { words, is_resp3 })
            }
            Control::Server(question) => Self::Server(question.into()),
            // The client's own core answers a subscription.
            Control::Channels(_) => Self::Channels(ChannelRequest::Ask { words: Vec::new(), is_resp3: false }),
            Control::DebugTime { words } => Self::DebugTime { words: words.to_vec() },
        }
    }
}

/// The `CLIENT TRACKING` options of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracking {
    /// The id of the client that receives the invalidations; 0 for this client itself.
    pub redirect: u64,
    /// `BCAST`: the client gets invalidations for all keys with its prefixes, instead of the keys that it reads.
    pub is_broadcast: bool,
    /// The prefixes, sorted.
    pub prefixes: Vec<Box<[u8]>>,
    /// `NOLOOP`: the client gets no invalidations for its own writes.
    pub skips_own: bool,
    /// The reads whose keys are tracked.
    pub tracks: Tracks,
    /// The redirect target has gone.
    pub is_broken: bool,
}
