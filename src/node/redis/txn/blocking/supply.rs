//! Tells a round how many of its attempts will find an element.
//!
//! Attempts that run at once reach the coordinator one by one, and a push may come between two of them. If the earlier one has found
//! nothing, the later one would overtake it. So an attempt runs beside an earlier one only if the elements suffice for that one.
//!
//! Lives here: the count. Not here: the attempts (`rounds`, `readers`).

use crossbeam_channel::Receiver;

use crate::call::{Kind, parse_integer};
use crate::key::KeyName;
use crate::node::redis::txn::{Transactions, ring};
use crate::resp::Element;
use crate::txn::stream_reads;
use crate::types::blocking::{Blocking, Want};
use crate::types::stream::LOOK;

/// A lower bound of the elements of one key, unless other nodes' clients take some.
#[derive(Default)]
pub(super) struct Supply {
    reply: Option<Receiver<Vec<u8>>>,
    /// `None` until the reply has come. Nobody waits for it: the attempts run one by one meanwhile.
    count: Option<usize>,
    /// The most elements that the attempts since the request take.
    claimed_count: usize,
    /// The last attempt is sure to find an element.
    is_last_served: bool,
}

impl Supply {
    /// Asks for the length of a list or a sorted set.
    pub fn of_collection(transactions: &Transactions, key: &KeyName, kind: Kind) -> Self {
        match kind {
            Kind::LIST => Self::ask(transactions, key, "llen", &[&key.name]),
            Kind::ZSET => Self::ask(transactions, key, "zcard", &[&key.name]),
            _ => Self::default(),
        }
    }

    /// Asks for the number of entries that a group can read.
    pub fn of_stream(transactions: &Transactions, key: &KeyName, want: &Want) -> Self {
        let Want::Group(group, claim_ms) = want else { return Self::default() };
        let claim_ms = claim_ms.unwrap_or(i64::MAX.unsigned_abs()).to_string();
        Self::ask(transactions, key, LOOK, &[&key.name, group, claim_ms.as_bytes(), b"count"])
    }

    fn ask(transactions: &Transactions, key: &KeyName, name: &str, arguments: &[&[u8]]) -> Self {
        let request = stream_reads::look(transactions.registry, key.database, name, arguments);
        Self { reply: Some(ring::submit(&transactions.cores, transactions.core_of(key), request)), ..Self::default() }
    }

    /// Counts an attempt that begins.
    pub fn claim(&mut self, command: &Blocking) {
        self.is_last_served = self.count().is_some_and(|count| self.claimed_count < count);
        self.claimed_count = self.claimed_count.saturating_add(command.count_max());
    }

    /// Whether the next attempt may run beside the last one.
    pub fn allows_next(&self) -> bool {
        self.is_last_served
    }

    /// Whether all counted elements are claimed. The round then asks again, because producers may have added more.
    pub fn is_spent(&mut self) -> bool {
        self.count().is_some_and(|count| self.claimed_count >= count)
    }

    fn count(&mut self) -> Option<usize> {
        if let Some(reply) = self.reply.as_ref().and_then(|reply| reply.try_recv().ok()) {
            let number = if let Some(Element::Integer(digits)) = Element::first(&reply) { parse_integer(digits) } else { None };
            self.count = Some(number.and_then(|number| number.try_into().ok()).unwrap_or(0));
        }
        self.count
    }
}
