//! The receipts of idempotent producers: which of their messages a stream has taken, and under which ids.
//!
//! ```text
//!   producer --> message --> id of its entry           kept for `duration_s` after the id's time, at most `count_max` a producer
//! ```
//!
//! An expired receipt counts as absent at once, and later additions to the stream remove it. So no timer visits streams.
//!
//! Lives here: receipts in memory, and the effect of changes on them. Not here: the commands (`idempotence`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::changes::{Change, Ledger, Receipt};
use super::groups::{MEMBERS_SHED, Name, Size, first_node_bytes, member_bytes, name_bytes, place_bytes};
use super::id::Id;

#[derive(Default)]
pub(super) struct Producers {
    pub ledger: Ledger,
    by_name: BTreeMap<Name, Box<Producer>>,
    /// The id of each producer's oldest receipt.
    by_age: BTreeSet<(Id, Name)>,
    receipts_size: Size,
}

/// A producer has at least one receipt.
#[derive(Default)]
struct Producer {
    by_message: BTreeMap<Name, Id>,
    by_age: BTreeSet<(Id, Name)>,
}

/// The names of a receipt, apart from the stream that has it.
pub(super) struct Subject {
    pub producer: Name,
    pub message: Name,
}

impl Producers {
    /// Whether the stream has never had an idempotent producer, nor a window of its own.
    #[inline]
    pub fn is_unused(&self) -> bool {
        self.by_name.is_empty() && self.ledger == Ledger::default()
    }

    #[inline]
    pub fn size(&self) -> Size {
        let mut size = self.receipts_size;
        if self.ledger != Ledger::default() {
            size.packed += Change::Ledger(self.ledger).length();
        }
        size
    }

    /// The id of the entry that a message has become, unless its receipt has expired.
    pub fn find(&self, producer: &[u8], message: &[u8], now_ms: u64) -> Option<Id> {
        self.by_name.get(producer)?.by_message.get(message).copied().filter(|id| self.is_live(*id, now_ms))
    }

    /// Each producer with its unexpired receipts, oldest first. Producers without one are left out.
    pub fn live(&self, now_ms: u64) -> impl Iterator<Item = (&[u8], impl Iterator<Item = Receipt<'_>> + Clone)> {
        let all = self.by_name.iter().map(move |(producer, own)| {
            let live = own.by_age.iter().filter(move |(id, _)| self.is_live(*id, now_ms));
            (&**producer, live.map(|(id, message)| Receipt { producer, message, id: *id }))
        });
        all.filter(|(_, receipts)| receipts.clone().next().is_some())
    }

    /// The oldest receipt of all, if it has expired.
    pub fn expired(&self, now_ms: u64) -> Option<Subject> {
        self.oldest(&self.by_age.first().filter(|(id, _)| !self.is_live(*id, now_ms))?.1)
    }

    /// The oldest receipt of a producer that has too many.
    pub fn surplus(&self, producer: &[u8]) -> Option<Subject> {
        self.by_name.get(producer).filter(|own| own.by_message.len() as u64 > self.ledger.window.count_max)?;
        self.oldest(producer)
    }

    /// The receipts in the order of the packed form, from these names on.
    pub fn from<'a>(&'a self, start: &'a [u8], message: &'a [u8]) -> impl Iterator<Item = Receipt<'a>> {
        let from = |name| (Bound::Included(name), Bound::Unbounded);
        self.by_name.range::<[u8], _>(from(start)).flat_map(move |(producer, own)| {
            let receipts = own.by_message.range::<[u8], _>(from(if **producer == *start { message } else { b"" }));
            receipts.map(|(message, id)| Receipt { producer, message, id: *id })
        })
    }

    /// Shows the changes that make these producers from none, in the order of the packed form.
    pub fn each_change(&self, mut visit: impl FnMut(Change<'_>)) {
        if self.ledger != Ledger::default() {
            visit(Change::Ledger(self.ledger));
        }
        self.from(b"", b"").map(Change::Receipt).for_each(visit);
    }

    /// Makes a change. `None` if it is not one of producers.
    pub fn apply(&mut self, change: Change<'_>) -> Option<()> {
        match change {
            Change::Ledger(ledger) => self.ledger = ledger,
            Change::Receipt(Receipt { producer, message, id }) => self.set(producer, message, Some(id)),
            Change::ReceiptGone { producer, message } => self.set(producer, message, None),
            Change::ReceiptsGone => *self = Self { ledger: self.ledger, ..Self::default() },
            _ => return None,
        }
        Some(())
    }

    /// See `Large::shed`.
    pub fn shed(&mut self) -> bool {
        let (had_any, mut count) = (!self.by_name.is_empty(), 0);
        while count < MEMBERS_SHED
            && let Some((_, own)) = self.by_name.pop_first()
        {
            self.by_age.pop_first();
            count += own.by_message.len();
        }
        had_any
    }

    fn is_live(&self, id: Id, now_ms: u64) -> bool {
        id.ms.saturating_add(self.ledger.window.duration_s * 1000) > now_ms
    }

    fn oldest(&self, producer: &[u8]) -> Option<Subject> {
        let (producer, own) = self.by_name.get_key_value(producer)?;
        Some(Subject { producer: producer.clone(), message: own.by_age.first()?.1.clone() })
    }

    /// Adds, replaces or removes a receipt.
    fn set(&mut self, producer: &[u8], message: &[u8], id: Option<Id>) {
        let size = &mut self.receipts_size;
        let (name, mut own) = self.by_name.remove_entry(producer).unwrap_or_else(|| (producer.into(), Box::default()));
        if let Some((oldest, _)) = own.by_age.first() {
            self.by_age.remove(&(*oldest, name.clone()));
            size.heap -= producer_bytes(producer);
        }
        if let Some((old, id)) = own.by_message.remove_entry(message) {
            own.by_age.remove(&(id, old));
            *size -= receipt_size(Receipt { producer, message, id });
        }
        if let Some(id) = id {
            let new = Name::from(message);
            own.by_age.insert((id, new.clone()));
            own.by_message.insert(new, id);
            *size += receipt_size(Receipt { producer, message, id });
        }
        if let Some((oldest, _)) = own.by_age.first() {
            self.by_age.insert((*oldest, name.clone()));
            size.heap += producer_bytes(producer);
            self.by_name.insert(name, own);
        }
    }
}

/// Without its receipts. It counts the first nodes of the stream's maps too, so that an unused stream counts none.
fn producer_bytes(name: &[u8]) -> usize {
    member_bytes::<Producer>(name) + 4 * first_node_bytes::<(Id, Name)>()
}

fn receipt_size(receipt: Receipt<'_>) -> Size {
    Size { packed: Change::Receipt(receipt).length(), heap: name_bytes(receipt.message) + 2 * place_bytes::<(Id, Name)>() }
}
