//! Redis commands that address the node rather than a key: INFO, CONFIG, COMMAND, CLIENT LIST, SCAN and their relatives.
//!
//! ```text
//!   core --+--> control thread: dispatch --+-- server              answered at once, from figures and tables
//!          |                               +-- keyspace, sample    on threads of their own: they look at keys
//!          |                               +-- disk_syncs          on threads of their own: they wait for disks
//!          |                               +-- orders              passed on to `txn`
//!          +--> txn, pubsub                                        one thread each
//! ```
//!
//! A new command about the node is a row in `call::builtin`, a variant in `call::builtin::query`, and the arm that the compiler then asks for.
//!
//! Lives here: the state that these commands share. Not here: the commands that a connection answers by itself (`runtime::connection::redis::identity`).
//! Answers, their order and the words of errors are those of Redis 7.0.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use self::disk_syncs::Syncs;
use self::keyspace::Keyspace;
use self::server::cluster::topology::Cards;
use self::server::config::Parameters;
use self::server::info::{History, Pace};
use self::server::sentinel::election::Election;
use self::txn::ring::CrossNode;
use self::workers::Workers;
use crate::call::{Answer, Protocol, Registry};
use crate::node::control::Response;
use crate::node::users::Delays;
use crate::runtime::shared::requests::OwnedQuestion;

pub(crate) mod definitions;
pub(super) mod disk_syncs;
pub(super) mod dispatch;
pub(super) mod jobs;
mod key_counts;
pub mod keyspace;
mod orders;
pub(crate) mod pubsub;
mod restrictions;
pub mod sample;
pub mod server;
mod slow_calls;
pub mod tracking;
pub(crate) mod txn;
mod workers;

old_paths!(node::redis);

/// Why a command is refused: the line of the error, its code first.
pub type Refusal = String;
/// An answer that is written, or why not.
pub type Done = Result<(), Refusal>;

/// The state of these commands.
pub struct RedisState {
    /// The commands that there are.
    pub registry: &'static Registry,
    /// The keys of the node and of its ring.
    pub keyspace: Keyspace,
    /// The setting and the counters for commands that span several nodes.
    pub cross_node: Arc<CrossNode>,
    /// The values that `CONFIG SET` has set.
    pub parameters: Parameters,
    /// Forty letters that no other process has.
    pub run_id: String,
    /// How many commands there were when `INFO` was asked last.
    pub pace: Pace,
    /// Nothing slow before this moment is told, in Unix milliseconds.
    pub slow_since_ms: u64,
    history: History,
    /// Threads that look at keys.
    workers: Workers,
    /// Threads that draw long samples.
    busy: Arc<AtomicUsize>,
    syncs: Syncs,
    cards: Arc<Cards>,
    /// `None` without `--redis_sentinel`.
    pub(super) sentinel: Option<Arc<Election>>,
    /// `None` without `--placement slots`.
    pub(super) slots_watch: Option<Arc<server::cluster::watch::Watch>>,
    delays: Delays,
    notes: Arc<jobs::Notes>,
}

impl RedisState {
    /// For a node that was just started.
    pub fn new(registry: &'static Registry, keyspace: Keyspace, cross_node: Arc<CrossNode>) -> Self {
        let mut bytes = [0; 20];
        // Without random numbers two runs have one name, which is no harm.
        _ = getrandom::fill(&mut bytes);
        let run_id = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let (parameters, pace, history, workers, busy, syncs, cards, delays) = Default::default();
        Self {
            registry,
            keyspace,
            cross_node,
            parameters,
            run_id,
            pace,
            slow_since_ms: 0,
            history,
            workers,
            busy,
            syncs,
            cards,
            sentinel: None,
            slots_watch: None,
            delays,
            notes: Arc::default(),
        }
    }
}

/// The bytes that `write` answers to the words of a question, or its refusal alone.
fn written(question: &OwnedQuestion, write: impl FnOnce(&[&[u8]], &mut Answer<'_>) -> Done) -> Vec<u8> {
    let protocol = if question.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    let words: Vec<&[u8]> = question.words.iter().map(Vec::as_slice).collect();
    let mut bytes = Vec::new();
    if let Err(refusal) = write(&words, &mut Answer::new(&mut bytes, protocol)) {
        bytes.clear();
        Answer::new(&mut bytes, protocol).error(&refusal);
    }
    bytes
}

fn unknown(question: &OwnedQuestion) -> Refusal {
    format!("ERR unknown command '{}'", question.name)
}

fn refused(line: &str) -> Response {
    Response::Text(format!("-{line}\r\n").into_bytes())
}

/// Most threads that look at keys at once.
const THREADS_MAX: usize = 8;
const NO_INTEGER: &str = "ERR value is not an integer or out of range";
const SYNTAX: &str = "ERR syntax error";
