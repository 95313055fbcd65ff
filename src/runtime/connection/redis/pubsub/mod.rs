//! Keeps the subscriptions of one connection, and encodes the messages that it receives.
//!
//! ```text
//!   SUBSCRIBE a b    -->  [subscribe, a, 1] [subscribe, b, 2]          at once, by its own core
//!   a message for a  -->  [message, a, hello]                          arrays in RESP2, pushes in RESP3
//! ```
//!
//! `publish` passes published messages on, and `deliveries` limits how many a core delivers in one turn.
//!
//! Lives here: one connection's subscriptions, and the format of its messages. Not here: the table of all subscribers
//! (`shared::broker`).

pub(crate) mod deliveries;
pub(super) mod publish;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::call::words::with_words;
use crate::call::{Answer, Protocol};
use crate::command::{Call, ChannelKind, Channels};
use crate::limits;
use crate::routing::Reader;
use crate::runtime::context::Context;
pub use crate::runtime::shared::broker::Message;
use crate::runtime::shared::broker::Publication;
use crate::runtime::shared::monitors::{Entry, Monitors};
use crate::runtime::shared::requests::ChannelRequest;
use crate::runtime::shared::settings::{BY_MEMORY, OutputLimit};

/// The subscriptions of one connection.
#[derive(Debug, Default)]
pub struct Listening {
    channels: [BTreeSet<Arc<[u8]>>; ChannelKind::COUNT],
    /// The total length of all their names.
    names_bytes: usize,
    /// The node's memory for items when the client first subscribed.
    memory_bytes: usize,
    output: Arc<OutputLimit>,
    /// Present if the client has sent `MONITOR`.
    monitor: Option<Entry>,
}

impl Listening {
    /// Creates the state of a connection without subscriptions.
    pub(crate) fn new(context: &Context) -> Self {
        let output = context.mesh.shared.services.settings.listener_output.clone();
        Self { memory_bytes: context.arena.limit_bytes(), output, ..Self::default() }
    }

    /// The bytes of unread messages above which the client is closed.
    pub(crate) fn unread_bytes_max(&self) -> usize {
        match hard_limit_bytes(&self.output, self.memory_bytes) {
            0 => self.memory_bytes,
            bytes => bytes as usize,
        }
    }

    /// Registers the connection of `reader` for the lines of `MONITOR`.
    pub(crate) fn monitor(&mut self, monitors: &Arc<Monitors>, reader: Reader) {
        self.monitor.get_or_insert_with(|| Entry::new(monitors, reader));
    }

    pub(crate) fn is_monitor(&self) -> bool {
        self.monitor.is_some()
    }

    /// Whether subscribing to all these names stays within the client's limits.
    fn has_room(&self, kind: ChannelKind, names: &[Arc<[u8]>]) -> bool {
        let new: BTreeSet<_> = names.iter().filter(|name| !self.channels[kind as usize].contains(*name)).collect();
        self.count(kind) + new.len() <= limits::CHANNELS_PER_CLIENT_MAX
            && self.names_bytes + new.iter().map(|name| name.len()).sum::<usize>() <= NAMES_BYTES_MAX
    }

    /// The subscription count for a reply. Channels and patterns count together, shard channels separately.
    fn count(&self, kind: ChannelKind) -> usize {
        match kind {
            ChannelKind::Shard => self.channels[2].len(),
            _ => self.channels[0].len() + self.channels[1].len(),
        }
    }

    /// Counts the subscriptions of each kind.
    pub fn counts(&self) -> [usize; ChannelKind::COUNT] {
        self.channels.each_ref().map(BTreeSet::len)
    }

    /// All channels and patterns.
    pub(crate) fn names(&self) -> impl Iterator<Item = (ChannelKind, &[u8])> {
        ChannelKind::ALL.into_iter().flat_map(|kind| self.channels[kind as usize].iter().map(move |name| (kind, &**name)))
    }

    /// Whether the connection has no subscriptions.
    pub fn is_empty(&self) -> bool {
        self.channels.iter().all(BTreeSet::is_empty)
    }

    /// Subscribes or unsubscribes, writes the reply, and passes each change to `tell` for the broker.
    pub fn change(
        &mut self,
        request: Channels<'_>,
        protocol: Protocol,
        output: &mut Vec<u8>,
        mut tell: impl FnMut(ChannelRequest),
    ) {
        let Channels { kind, listens, words, is_line } = request;
        with_words(words, is_line, |words| {
            let index = kind as usize;
            let names: Vec<Arc<[u8]>> = match words.len() {
                // Without names, unsubscribe from all.
                0 | 1 if !listens => self.channels[index].iter().cloned().collect(),
                _ => words[1..].iter().map(|name| (*name).into()).collect(),
            };
            if listens && !self.has_room(kind, &names) {
                return Answer::new(output, protocol).error(TOO_MANY);
            }
            let word: &[u8] = match (listens, kind) {
                (true, ChannelKind::Channel) => b"subscribe",
                (true, ChannelKind::Pattern) => b"psubscribe",
                (true, ChannelKind::Shard) => b"ssubscribe",
                (false, ChannelKind::Channel) => b"unsubscribe",
                (false, ChannelKind::Pattern) => b"punsubscribe",
                (false, ChannelKind::Shard) => b"sunsubscribe",
            };
            if names.is_empty() {
                let mut answer = Answer::new(output, protocol);
                answer.push(3);
                answer.bulk(word);
                answer.null();
                answer.integer(self.count(kind) as i64);
            }
            for name in names {
                if listens && self.channels[index].insert(name.clone()) {
                    self.names_bytes += name.len();
                    tell(ChannelRequest::Listen { kind, name: name.clone() });
                } else if !listens && self.channels[index].remove(&name) {
                    self.names_bytes -= name.len();
                    tell(ChannelRequest::Ignore { kind, name: name.clone() });
                }
                let count = self.count(kind) as i64;
                let mut answer = Answer::new(output, protocol);
                answer.push(3);
                answer.bulk(word);
                answer.bulk(&name);
                answer.integer(count);
            }
        });
    }

    /// Ends all subscriptions, and `MONITOR`.
    pub fn end(&mut self, mut tell: impl FnMut(ChannelRequest)) {
        (self.names_bytes, self.monitor) = (0, None);
        for kind in ChannelKind::ALL {
            let names = std::mem::take(&mut self.channels[kind as usize]);
            names.into_iter().for_each(|name| tell(ChannelRequest::Ignore { kind, name }));
        }
    }
}

/// The hard output limit of a subscriber, on a node with `memory_bytes` for items. Messages displace items, so by default a small
/// node allows less than Redis does.
pub(crate) fn hard_limit_bytes(output: &OutputLimit, memory_bytes: usize) -> u64 {
    match output.get() {
        [BY_MEMORY, ..] => (memory_bytes / 4).clamp(limits::LISTENER_BYTES_MAX, UNREAD_BYTES_MAX) as u64,
        [bytes, ..] => bytes,
    }
}

/// Converts `PUBLISH` or `SPUBLISH` to a request for the pub/sub thread.
pub fn said(call: Call, words: &[u8]) -> ChannelRequest {
    publication(call, words).into_request(true)
}

/// The message of `PUBLISH` or `SPUBLISH`.
pub(super) fn publication(call: Call, words: &[u8]) -> Publication {
    with_words(words, call.is_line, |words| {
        let word = |at: usize| words.get(at).copied().unwrap_or(b"").into();
        let is_sharded = words.first().is_some_and(|name| name.len() > b"publish".len());
        Publication { is_sharded, channel: word(1), message: word(2) }
    })
}

/// The question whose second word the pub/sub thread sends back as the reply, behind the messages that it has sent so far.
pub(crate) const UNSUBSCRIBE: &[u8] = b"unsubscribe";
/// The most unread message bytes of one subscriber by default: the hard limit of Redis' `client-output-buffer-limit pubsub`.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// The limit on the total length of one client's subscription names: 512 bytes for each of `limits::CHANNELS_PER_CLIENT_MAX`.
const NAMES_BYTES_MAX: usize = 32 << 20;
const TOO_MANY: &str = "ERR a connection has at most 65536 subscriptions, with 32 MB of names; subscribe on another connection";

#[cfg(test)]
mod tests {
    use super::*;

    fn change(listening: &mut Listening, listens: bool, words: &str) -> (String, usize) {
        let (mut output, mut told) = (Vec::new(), 0);
        let request = Channels { kind: ChannelKind::Channel, listens, words: words.as_bytes(), is_line: true };
        listening.change(request, Protocol::Resp2, &mut output, |_| told += 1);
        (String::from_utf8(output).unwrap().replace("\r\n", " "), told)
    }

    #[test]
    fn channels_are_counted_once_and_all_are_left_without_names() {
        let mut listening = Listening::default();
        let both = "*3 $9 subscribe $1 a :1 *3 $9 subscribe $1 b :2 ";
        assert_eq!(change(&mut listening, true, "SUBSCRIBE a b"), (both.into(), 2));
        assert_eq!(change(&mut listening, true, "SUBSCRIBE a"), ("*3 $9 subscribe $1 a :2 ".into(), 0));
        let left = "*3 $11 unsubscribe $1 a :1 *3 $11 unsubscribe $1 b :0 ";
        assert_eq!(change(&mut listening, false, "UNSUBSCRIBE"), (left.into(), 2));
        assert_eq!(change(&mut listening, false, "UNSUBSCRIBE"), ("*3 $11 unsubscribe $-1 :0 ".into(), 0));
        assert!(listening.is_empty());
    }
}
