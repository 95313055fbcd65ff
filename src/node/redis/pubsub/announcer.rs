//! Tells one other node how many clients of this node subscribe to each channel and pattern, so that its counts cover the ring.
//!
//! ```text
//!   first subscriber --> session: all counts --> the counts that change, and an empty batch each second --> no subscriber: it ends
//!                           ^---------- after a failed call, or if the other node has forgotten the session ----------+
//! ```
//!
//! Messages go to all nodes whatever these counts say, so a late count loses none.
//!
//! Lives here: the sender, and the bytes of a batch. Not here: its thread (`forward`), the receiver (`remote`).

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::{put_part, take_part};
use crate::command::ChannelKind;
use crate::node::control::rpc::PeerReply;
use crate::runtime::shared::broker::{Broker, Topic};
use crate::sync::lock;

/// The topics whose counts the other node lacks.
pub(super) type Changed = Arc<Mutex<HashSet<Topic, ahash::RandomState>>>;

pub(super) struct Announcer {
    own_address: String,
    changed: Changed,
    state: State,
    /// Identifies the latest session, also among those of earlier processes.
    session: u64,
}

#[derive(Clone, Copy)]
enum State {
    /// This node has no subscriber.
    Idle,
    /// The next call begins a session.
    Ready,
    Announcing {
        renewal: Instant,
    },
    /// A call has failed. The next one is empty, so a node that is down costs no copy of all names.
    Failed {
        retry: Instant,
    },
}

/// The counts of some topics on one node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Batch<'a> {
    pub address: &'a [u8],
    pub session: u64,
    /// It begins the session, and replaces all earlier counts of its node.
    pub is_first: bool,
    pub counts: Vec<Count>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Count {
    pub topic: Topic,
    pub subscribers: u32,
}

impl Announcer {
    pub fn new(own_address: String, changed: Changed) -> Self {
        let session = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64;
        Self { own_address, changed, state: State::Ready, session }
    }

    /// The time of the next call, unless a subscription changes before.
    pub fn due(&self) -> Option<Instant> {
        match self.state {
            State::Idle => None,
            State::Ready => Some(Instant::now()),
            State::Announcing { renewal } => Some(renewal),
            State::Failed { retry } => Some(retry),
        }
    }

    /// Sends at most one batch. `call` returns `None` if it has failed.
    pub fn advance(&mut self, broker: &Broker, now: Instant, call: impl FnOnce(&[u8]) -> Option<PeerReply>) {
        let is_first = matches!(self.state, State::Idle | State::Ready);
        if !matches!(self.state, State::Announcing { .. }) {
            *lock(&self.changed) = HashSet::default();
        }
        if is_first {
            let topics = broker.topics();
            lock(&self.changed).extend(topics);
        }
        if lock(&self.changed).is_empty() {
            if !is_first && self.due().is_some_and(|due| now < due) {
                return;
            }
            if is_first || !broker.has_topics() {
                self.state = State::Idle;
                return;
            }
        }
        self.session += u64::from(is_first);
        let batch = Batch { address: self.own_address.as_bytes(), session: self.session, is_first, counts: self.take(broker) };
        self.state = match call(&batch.encode()) {
            Some(PeerReply::Text(text)) if text == UNKNOWN_SESSION || matches!(self.state, State::Failed { .. }) => {
                State::Ready
            }
            Some(PeerReply::Text(_)) if lock(&self.changed).is_empty() => State::Announcing { renewal: now + RENEWAL },
            Some(PeerReply::Text(_)) => State::Announcing { renewal: now },
            _ => State::Failed { retry: now.max(Instant::now()) + RENEWAL },
        };
    }

    /// Takes the changed topics of one batch.
    fn take(&self, broker: &Broker) -> Vec<Count> {
        let (mut changed, mut bytes) = (lock(&self.changed), 0);
        let mut topics = Vec::new();
        for topic in changed.extract_if(|_| true).filter(|topic| topic.name.len() <= NAME_BYTES_MAX) {
            bytes += topic.name.len() + size_of::<Count>();
            topics.push(topic);
            if bytes >= BATCH_BYTES {
                break;
            }
        }
        if changed.is_empty() {
            changed.shrink_to(0);
        }
        drop(changed);
        topics.into_iter().map(|topic| Count { subscribers: broker.subscribers_count(&topic) as u32, topic }).collect()
    }
}

impl<'a> Batch<'a> {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        put_part(self.address, &mut bytes);
        bytes.extend(self.session.to_le_bytes());
        bytes.push(self.is_first.into());
        for Count { topic, subscribers } in &self.counts {
            bytes.push(topic.kind as u8);
            bytes.extend(subscribers.to_le_bytes());
            put_part(&topic.name, &mut bytes);
        }
        bytes
    }

    pub fn decode(mut bytes: &'a [u8]) -> Option<Self> {
        let address = take_part(&mut bytes)?;
        let (&[session @ .., is_first], mut rest) = bytes.split_first_chunk::<9>()?;
        let mut counts = Vec::new();
        while !rest.is_empty() {
            let (&[kind, subscribers @ ..], behind) = rest.split_first_chunk::<5>()?;
            rest = behind;
            let topic = Topic { kind: *ChannelKind::ALL.get(usize::from(kind))?, name: take_part(&mut rest)?.into() };
            counts.push(Count { topic, subscribers: u32::from_le_bytes(subscribers) });
        }
        Some(Self { address, session: u64::from_le_bytes(session), is_first: is_first != 0, counts })
    }
}

/// The reply to a batch whose first one the receiver has not seen, or has forgotten.
pub(super) const UNKNOWN_SESSION: &str = "unknown session";
/// The time between two calls while nothing changes.
pub(super) const RENEWAL: Duration = Duration::from_secs(1);
/// Size at which a batch takes no further name. Published messages wait for one batch at most.
const BATCH_BYTES: usize = 256 << 10;
/// The subscribers of a longer name are counted only on their own node. The keyspace channel of the longest key is shorter.
const NAME_BYTES_MAX: usize = 68 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of other releases read these bytes.
    #[test]
    fn a_batch_keeps_its_bytes_and_a_cut_one_is_refused() {
        let count = Count { topic: Topic { kind: ChannelKind::Pattern, name: b"n*"[..].into() }, subscribers: 3 };
        let batch = Batch { address: b"a:1", session: 7, is_first: true, counts: vec![count] };
        let bytes = b"\x03\0\0\0a:1\x07\0\0\0\0\0\0\0\x01\x01\x03\0\0\0\x02\0\0\0n*";
        assert_eq!(batch.encode(), bytes);
        assert_eq!(Batch::decode(bytes), Some(batch));
        let readable: Vec<usize> = (0..bytes.len()).filter(|&length| Batch::decode(&bytes[..length]).is_some()).collect();
        assert_eq!(readable, [16]);
    }
}
