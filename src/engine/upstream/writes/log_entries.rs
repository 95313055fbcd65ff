//! Writes the entries of unsaved writes to the disk log as notes, and recovers them.
//!
//! ```text
//!   | kind u8 | version u64 | length of the key | key | ..      numbers are little-endian; the bit 0x80 of the kind marks a write-through
//!
//!   1 VALUE    client flags u32 | expiry u32 | value bytes u32 | offset u32 | a piece of the value
//!   2 DELETE
//!   3 END      the entry of the key has ended
//! ```
//!
//! A note does not span frames, so a long value takes several. Cleaning may reorder them, and a crash may duplicate one.
//!
//! Lives here: these bytes, which every later release reads. Not here: the log record around them (`shard::disk`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Mode, Update};
use crate::engine::Engine;
use crate::key::{Key, length};
use crate::limits;
use crate::time::Expiry;
use crate::version::Version;

/// Collects the entries of a log while it is read.
#[derive(Default)]
pub(crate) struct Recovery(BTreeMap<Arc<[u8]>, Pieces>);

struct Pieces {
    /// The change without its value.
    change: Update,
    mode: Mode,
    /// `None` for a delete.
    value_bytes: Option<usize>,
    by_offset: BTreeMap<u32, Vec<u8>>,
}

/// The header of every note.
struct Head<'a> {
    kind: u8,
    version: Version,
    key: &'a [u8],
}

impl Recovery {
    /// Takes the next note. Skips a note that it cannot decode.
    pub fn take(&mut self, note: &[u8], is_own: impl FnOnce(&Key<'_>) -> bool) -> Option<()> {
        let (Head { kind, version, key }, mut rest) = read_head(note).filter(|(head, _)| is_own(&Key::new(head.key)))?;
        let mode = if kind & THROUGH == 0 { Mode::Behind } else { Mode::Through };
        let mut number = || take(&mut rest).map(u32::from_le_bytes);
        let (client_flags, expiry, value_bytes, offset) = match kind & !THROUGH {
            VALUE => (number()?, Expiry(number()?), Some(number()? as usize), number()?),
            DELETE => (0, Expiry::NEVER, None, 0),
            END => return self.0.remove(key).map(drop),
            _ => return None,
        };
        let change = Update { key: key.into(), value: None, client_flags, expiry, version };
        if self.0.get(key).is_none_or(|pieces| pieces.change != change) {
            self.0.insert(change.key.clone(), Pieces { change, mode, value_bytes, by_offset: BTreeMap::new() });
        }
        self.0.get_mut(key)?.by_offset.insert(offset, rest.to_vec());
        Some(())
    }

    /// The complete entries. A piece is missing only where the reader has counted damage.
    fn changes(self) -> impl Iterator<Item = (Update, Mode)> {
        self.0.into_values().filter_map(|Pieces { change, mode, value_bytes, by_offset }| {
            let value: Option<Arc<[u8]>> = value_bytes.map(|_| by_offset.into_values().flatten().collect());
            (value.as_ref().map(|value| value.len()) == value_bytes).then_some((Update { value, ..change }, mode))
        })
    }
}

impl Engine {
    /// Restores the entries of a log whose items are loaded.
    ///
    /// # Errors
    /// The number of write-behind entries that no longer have a write-behind upstream.
    pub(crate) fn restore_unsaved(&mut self, recovery: Recovery) -> Result<(), usize> {
        let mut orphans_count = 0;
        for (change, mode) in recovery.changes() {
            let key = change.key.clone();
            let is_newest = !self.is_done_with(&Key::new(&key), change.version);
            // The note has only the seconds of the expiry.
            let item = self.location_of(&key).map(|location| self.log.record(location));
            let early_ms = item.filter(|item| item.version() == change.version).map_or(0, |item| item.typing().early_ms);
            match self.unsaved.as_mut().and_then(|unsaved| Some((unsaved.rule_of(&key)?, unsaved))) {
                _ if !is_newest => {}
                Some(((rule, present), unsaved)) if present == mode => {
                    self.last_version = self.last_version.max(change.version);
                    unsaved.advance(self.now);
                    unsaved.enter_copy(rule, Arc::new(change), early_ms, true);
                    unsaved.lost.push(key);
                }
                _ if mode == Mode::Through => _ = self.skip(&Key::new(&key)),
                _ => orphans_count += 1,
            }
        }
        if orphans_count == 0 { Ok(()) } else { Err(orphans_count) }
    }

    /// Passes the notes of all entries to `put`, for a new log.
    pub(crate) fn save_unsaved(&self, put: &mut dyn FnMut(&[u8])) {
        self.unsaved.iter().flat_map(|unsaved| unsaved.changes()).for_each(|change| write(change, self.mode_of(change), put));
    }

    /// Whether the cleaning of the log must keep a note.
    pub(crate) fn needs_unsaved_note(&self, note: &[u8]) -> bool {
        let is_current = |head: Head<'_>| self.change_of(head.key).is_some_and(|change| change.version == head.version);
        read_head(note).is_some_and(|(head, _)| head.kind != END && is_current(head))
    }

    pub(super) fn log_change(&mut self, change: &Update) {
        if self.has_journal() {
            write(change, self.mode_of(change), &mut |note| self.journal_unsaved_note(note, true));
        }
    }

    pub(super) fn log_end(&mut self, change: &Update) {
        if self.has_journal() {
            self.journal_unsaved_note(&head(END, change), false);
        }
    }

    fn mode_of(&self, change: &Update) -> Mode {
        self.unsaved.as_ref().and_then(|unsaved| unsaved.rule_of(&change.key)).map_or(Mode::Behind, |(_, mode)| mode)
    }
}

fn write(change: &Update, mode: Mode, put: &mut dyn FnMut(&[u8])) {
    let mark = if mode == Mode::Through { THROUGH } else { 0 };
    let Some(value) = &change.value else { return put(&head(DELETE | mark, change)) };
    for offset in (0..value.len().max(1)).step_by(PIECE_BYTES) {
        let mut note = head(VALUE | mark, change);
        let numbers = [change.client_flags, change.expiry.0, value.len() as u32, offset as u32];
        note.extend(numbers.into_iter().flat_map(u32::to_le_bytes));
        note.extend_from_slice(&value[offset..value.len().min(offset + PIECE_BYTES)]);
        put(&note);
    }
}

fn head(kind: u8, change: &Update) -> Vec<u8> {
    let mut head = [&[kind][..], &change.version.bits().to_le_bytes()].concat();
    length::write_key(&change.key, |bytes| head.extend_from_slice(bytes));
    head
}

fn read_head(mut note: &[u8]) -> Option<(Head<'_>, &[u8])> {
    let ([kind], version) = (take(&mut note)?, Version::from_bits(u64::from_le_bytes(take(&mut note)?)));
    let key = length::read_key(&mut note)?;
    let is_sound = Engine::is_possible(version) && key.len() <= limits::ITEM_KEY_BYTES_MAX;
    is_sound.then_some((Head { kind, version, key }, note))
}

fn take<const COUNT: usize>(bytes: &mut &[u8]) -> Option<[u8; COUNT]> {
    let (front, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*front)
}

const VALUE: u8 = 1;
const DELETE: u8 = 2;
const END: u8 = 3;
const THROUGH: u8 = 0x80;
/// Bytes of a value in one note: with a short key it fits the shortest frame.
const PIECE_BYTES: usize = 2 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn change(value: Option<&[u8]>) -> Update {
        let (key, version) = (b"k".as_slice().into(), Version::from_bits(0x0102));
        Update { key, value: value.map(Into::into), client_flags: 7, expiry: Expiry(9), version }
    }

    fn notes(change: &Update, mode: Mode) -> Vec<Vec<u8>> {
        let mut notes = Vec::new();
        write(change, mode, &mut |note| notes.push(note.to_vec()));
        notes
    }

    fn recovered<'a>(notes: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<(Update, Mode)> {
        let mut recovery = Recovery::default();
        notes.into_iter().for_each(|note| _ = recovery.take(note, |_| true));
        recovery.changes().collect()
    }

    #[test]
    fn the_bytes_of_notes_never_change() {
        let value = b"\x01\x02\x01\0\0\0\0\0\0\x01\0k\x07\0\0\0\x09\0\0\0\x02\0\0\0\0\0\0\0ab";
        assert_eq!(notes(&change(Some(b"ab")), Mode::Behind), [value]);
        assert_eq!(notes(&change(None), Mode::Through), [b"\x82\x02\x01\0\0\0\0\0\0\x01\0k"]);
        assert_eq!(head(END, &change(None)), b"\x03\x02\x01\0\0\0\0\0\0\x01\0k");
    }

    #[test]
    fn pieces_are_joined_in_any_order_and_a_missing_one_gives_no_value() {
        let long = change(Some(&(0..5000u32).map(|number| number as u8).collect::<Vec<_>>()));
        let notes = notes(&long, Mode::Behind);
        assert_eq!(recovered([&notes[2], &notes[0], &notes[2], &notes[1]]), [(long.clone(), Mode::Behind)]);
        assert_eq!(recovered(&notes[1..]), []);
        assert_eq!(recovered(notes.iter().chain([&head(END, &long)])), []);
        (0..40).for_each(|end| assert_eq!(recovered([&notes[0][..end].to_vec()]), []));
    }
}
