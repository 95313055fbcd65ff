//! Spreads the delivery of messages to one core's subscribers over several turns.
//!
//! Each subscriber gets its own copy of a message. A turn copies only a few megabytes, so that the sockets send them before the
//! next copies are made.
//!
//! Lives here: the budget of a turn, and the waiting messages. Not here: copying a message (`redis`), the next turn (`core`).

use std::collections::VecDeque;

use super::Message;
use crate::runtime::shared::broker::{Delivery, Push};

#[derive(Default)]
pub(in crate::runtime) struct Deliveries {
    /// The rest of the messages that the core has taken from its mailbox. They share their bytes.
    postponed: VecDeque<Delivery>,
    /// Bytes copied in this turn.
    turn_bytes: usize,
}

impl Deliveries {
    /// Resets the turn's budget. Returns whether any messages wait.
    #[inline]
    pub fn begin_turn(&mut self) -> bool {
        self.turn_bytes = 0;
        !self.is_empty()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.postponed.is_empty()
    }

    /// Whether a message may be delivered now. If not, it is queued, and `pop` returns it in a later turn.
    pub fn admit(&mut self, id: u32, generation: u32, message: &Message) -> bool {
        if !self.is_empty() || self.turn_bytes >= TURN_BYTES_MAX {
            self.postponed.push_back(Delivery { id, generation, push: Push::Message(message.clone()) });
            return false;
        }
        self.count(message);
        true
    }

    pub fn extend(&mut self, mail: Vec<Delivery>) {
        self.postponed.extend(mail);
    }

    /// Returns the next waiting message, unless this turn's budget is used up.
    #[inline]
    pub fn pop(&mut self) -> Option<Delivery> {
        if self.turn_bytes >= TURN_BYTES_MAX {
            return None;
        }
        let delivery = self.postponed.pop_front()?;
        if let Push::Message(message) = &delivery.push {
            self.count(message);
        }
        if self.is_empty() {
            self.postponed.shrink_to(KEPT_COUNT_MAX);
        }
        Some(delivery)
    }

    fn count(&mut self, message: &Message) {
        self.turn_bytes += message.channel.len() + message.message.len();
    }
}

/// The message bytes that one turn copies, which takes about a millisecond.
const TURN_BYTES_MAX: usize = 2 << 20;
/// The messages for which the empty queue keeps its memory.
const KEPT_COUNT_MAX: usize = 256;
