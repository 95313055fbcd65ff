//! The structure of a long hash with deadlines.
//!
//! ```text
//!   table   | field | value | deadline | ..      by the hash of the field
//!   order   | deadline | field | ..              the fields that have one, the earliest first
//! ```
//!
//! The order counts its elements, so `HLEN` subtracts the expired fields without visiting them.
//!
//! Lives here: keeping both in step, and applying changes. Not here: the time of a reader (`live`), noting changes (`draft`).

use std::any::Any;
use std::cmp::Ordering;

use super::{Triples, deadline_entry, deadline_of, field_of, is_element, read_deadline};
use crate::call::field_expiry::Deadlines;
use crate::call::{Deadline, Large};
use crate::types::collection::changes::{self, Action, Change};
use crate::types::collection::entry;
use crate::types::collection::run::{Run, Scored, second};
use crate::types::collection::sequence::{Position, Sequence};
use crate::types::collection::table::{Address, Table};

#[derive(Default)]
pub(super) struct LargeHash {
    table: Table<Triples>,
    order: Sequence<Scored>,
    pub key_deadline: Deadline,
}

impl LargeHash {
    /// Of elements with the same field, the last one stays.
    pub fn of(key_deadline: Deadline, elements: Run<'_, Triples>) -> Self {
        let table = Table::with_room(elements.count(), elements.bytes.len());
        let mut hash = Self { table, order: Sequence::default(), key_deadline };
        elements.for_each(|element| hash.write(element));
        hash
    }

    /// All stored fields, expired ones included.
    pub fn table(&self) -> &Table<Triples> {
        &self.table
    }

    pub fn live_count(&self, now_ms: u64) -> usize {
        let by_deadline = |deadline: f64| if deadline <= now_ms as f64 { Ordering::Less } else { Ordering::Greater };
        self.table.count() - self.order.partition(by_deadline, |_| false).0
    }

    pub fn deadlines(&self) -> Deadlines {
        Deadlines { key: self.key_deadline, first_field: self.ordered(0).and_then(read_deadline) }
    }

    /// The latest deadline, if all fields have one.
    pub fn last_deadline(&self) -> Deadline {
        self.ordered(self.table.count().checked_sub(1)?).and_then(read_deadline)
    }

    /// Stores an element, in place of the one with the same field.
    pub fn write(&mut self, element: &[u8]) {
        let (field, deadline) = (field_of(element), deadline_of(element));
        let address = self.find(field);
        let old_deadline = address.and_then(|address| deadline_of(self.table.at(address)));
        match address {
            Some(address) => self.table.replace(address, &[element]),
            None => self.table.insert(entry::hash(field), &[element]),
        }
        if old_deadline != deadline {
            self.remove_ordered(old_deadline, field);
            if let Some(ms) = deadline {
                let position = self.position_of(ms, field);
                self.order.insert(position, &[deadline_entry(deadline).parts()[0], field], &mut |_, _, _| {});
            }
        }
    }

    /// Removes a field, given as its entry.
    pub fn erase(&mut self, field: &[u8]) {
        if let Some(address) = self.find(field) {
            self.remove_ordered(deadline_of(self.table.at(address)), field);
            self.table.remove(address);
        }
    }

    /// Removes at most `count_max` expired fields. Returns whether there were any.
    pub fn purge(&mut self, now_ms: u64, count_max: usize) -> bool {
        let count = (self.table.count() - self.live_count(now_ms)).min(count_max);
        let Self { table, order, .. } = self;
        let mut remove = |ordered: &[u8], _| {
            let field = second(ordered);
            if let Some(address) = table.find(entry::hash(field), |element| element.starts_with(field)) {
                table.remove(address);
            }
        };
        order.remove_range(0..count, &mut remove, &mut |_, _, _| {});
        count > 0
    }

    fn find(&self, field: &[u8]) -> Option<Address> {
        self.table.find(entry::hash(field), |element| element.starts_with(field))
    }

    fn ordered(&self, index: usize) -> Option<&[u8]> {
        self.order.at(self.order.seek(index)?)
    }

    /// The position in the order at which a field is, or belongs. Equal deadlines are ordered by the bytes of the fields' entries.
    fn position_of(&self, deadline_ms: u64, field: &[u8]) -> Position {
        let by_deadline = |other: f64| other.total_cmp(&(deadline_ms as f64));
        let is_before = |ordered: &[u8]| second(ordered) < field;
        self.order.partition_page(self.order.partition_pages(by_deadline, is_before), by_deadline, is_before).1
    }

    fn remove_ordered(&mut self, deadline: Deadline, field: &[u8]) {
        if let Some(position) = deadline.and_then(|ms| self.order.element_at(self.position_of(ms, field))) {
            self.order.remove(position, 1, &mut |_, _| {}, &mut |_, _, _| {});
        }
    }
}

impl Large for LargeHash {
    fn footprint_bytes(&self) -> usize {
        size_of::<Self>() + self.table.heap_bytes() + self.order.heap_bytes()
    }

    fn packed_bytes(&self) -> usize {
        deadline_entry(self.key_deadline).length() + self.table.bytes()
    }

    fn pack(&self, put: &mut dyn FnMut(&[u8])) {
        put(deadline_entry(self.key_deadline).parts()[0]);
        self.table.each_page(put);
    }

    fn shed(&mut self) -> bool {
        self.table.shed() || self.order.shed()
    }

    fn goes_in_parts(&self) -> bool {
        true
    }

    /// The result may be empty: this copy may have freed the remaining fields, and a later change may add others.
    fn change(&mut self, changes: &[u8], _is_part: bool) -> bool {
        let is_right = |change: &Change<'_>| match (change.deed, change.entries.len()) {
            (Action::Write, 3) => is_element(change.bytes),
            (Action::Erase, 1) => change.is_text(0),
            (Action::Replace, 1) => change.number(0).is_some(),
            _ => false,
        };
        let Some(changes) = changes::all(changes, is_right) else { return false };
        for change in changes {
            match change.deed {
                Action::Write => self.write(change.bytes),
                Action::Erase => self.erase(change.bytes),
                _ => self.key_deadline = read_deadline(change.bytes),
            }
        }
        true
    }

    fn show_part(&self, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
        if cursor.is_empty() {
            changes::write(part, Action::Replace, 1, &deadline_entry(self.key_deadline).parts());
        }
        self.table.show_part(cursor, bytes, part)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}
