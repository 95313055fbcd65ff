//! Changes the fields of a hash of either kind, and stores it as the kind that it needs then.
//!
//! ```text
//!   Draft: reads the key --first change--> Plain: no deadline is involved --+--> save
//!                                          Editor: any other hash ----------+
//! ```
//!
//! A command that changes nothing opens nothing: it writes no version, and copies no long hash to the other kind. Only the first
//! change can fail, so a structure that was taken from its key always returns.
//!
//! Lives here: opening, changing and saving. Not here: the commands (`commands`, `hash`).

use std::any::Any;

use super::live::Elements;
use super::{LargeHash, Live, Triples, deadline_entry, deadline_of, elements_of, is_live, pair_of};
use crate::call::field_expiry::FIELD_EXPIRY_NOT_SHARED;
use crate::call::{Content, Deadline, Fault, Kind, Large as _, New, Put, Work};
use crate::types::collection::changes::{Action, Changes};
use crate::types::collection::keyed::{Keyed as _, KeyedEdit as _};
use crate::types::collection::run::{Layout as _, Run};
use crate::types::collection::{Edit, PACKED_AGAIN_BYTES, PACKED_BYTES_MAX, Packed};
use crate::types::hash::Fields;
use crate::types::hash::view::{self, Hash};

/// The changes of one command to one hash.
pub(in crate::types::hash) struct Draft<'k> {
    key: &'k [u8],
    /// The number of fields to which the command may give a new deadline.
    deadlines_count: usize,
    opened: Option<Opened>,
}

enum Opened {
    Plain(Edit<Fields>),
    Expiring(Editor),
}

impl<'k> Draft<'k> {
    /// For a command that sets no deadline, though it may keep or remove some.
    pub fn new(key: &'k [u8]) -> Self {
        Self::with_deadlines(key, 0)
    }

    pub fn with_deadlines(key: &'k [u8], deadlines_count: usize) -> Self {
        Self { key, deadlines_count, opened: None }
    }

    /// Returns a copy of a field's element, as the changes so far have left it.
    pub fn find(&self, work: &mut Work<'_>, field: &Packed<'_>) -> Result<Option<Vec<u8>>, Fault> {
        Ok(match &self.opened {
            None => view::see(work, self.key, |hash, _| Some(hash?.find(field)?.to_vec()))?,
            Some(Opened::Plain(edit)) => edit.form.view().find(field).map(<[u8]>::to_vec),
            Some(Opened::Expiring(editor)) => editor.live().find(field).map(<[u8]>::to_vec),
        })
    }

    /// Writes a field. True if it is new.
    pub fn write(
        &mut self,
        work: &mut Work<'_>,
        field: &Packed<'_>,
        value: &Packed<'_>,
        deadline: Deadline,
    ) -> Result<bool, Fault> {
        Ok(match self.open(work)? {
            Opened::Plain(edit) => {
                debug_assert!(deadline.is_none(), "a deadline that the draft was not made for");
                edit.form.write(field, Some(value))
            }
            Opened::Expiring(editor) => {
                let is_new = editor.live().find(field).is_none();
                editor.write(field, &[field.parts(), value.parts(), deadline_entry(deadline).parts()].as_flattened().concat());
                is_new
            }
        })
    }

    /// Removes a field that `find` has found.
    pub fn erase(&mut self, work: &mut Work<'_>, field: &Packed<'_>) -> Result<(), Fault> {
        match self.open(work)? {
            Opened::Plain(edit) => _ = edit.form.erase(field),
            Opened::Expiring(editor) => editor.erase(field),
        }
        Ok(())
    }

    /// Stores the hash and emits these events, if anything has changed.
    pub fn save(self, work: &mut Work<'_>, events: &[&'static str]) -> Result<(), Fault> {
        let is_gone = match self.opened {
            None => return Ok(()),
            Some(Opened::Plain(edit)) => {
                // `HSETEX` with a past deadline empties a hash that was never stored.
                let is_empty = edit.form.count() == 0;
                edit.save(work.keys, self.key)? || is_empty
            }
            Some(Opened::Expiring(editor)) => editor.save(work, self.key)?,
        };
        events.iter().for_each(|event| work.event(b'h', event, self.key));
        if is_gone {
            work.event(b'g', "del", self.key);
        }
        Ok(())
    }

    fn open(&mut self, work: &mut Work<'_>) -> Result<&mut Opened, Fault> {
        let opened = match self.opened {
            Some(ref mut opened) => return Ok(opened),
            None if self.deadlines_count > 0 => {
                admit_deadlines(work, self.key, self.deadlines_count)?;
                Opened::Expiring(Editor::open(work, self.key)?)
            }
            None if work.keys.peek(self.key).is_some_and(|stored| stored.kind == Kind::EXPIRING_HASH) => {
                Opened::Expiring(Editor::open(work, self.key)?)
            }
            None => Opened::Plain(Edit::open_or_new(work.keys, self.key)?),
        };
        Ok(self.opened.insert(opened))
    }
}

/// Refuses deadlines that another node could not keep. The engine bounds only the growth by commands that add data.
fn admit_deadlines(work: &mut Work<'_>, key: &[u8], count: usize) -> Result<(), Fault> {
    if work.keys.refuses_field_expiry() {
        return Err(FIELD_EXPIRY_NOT_SHARED);
    }
    let bytes_max = work.keys.collection_bytes_max(Kind::EXPIRING_HASH);
    match work.keys.peek(key).map(|stored| stored.value) {
        Some(Content::Large(large)) if large.packed_bytes() + count * DEADLINE_BYTES_MAX > bytes_max => Err(Fault::TooLarge),
        _ => Ok(()),
    }
}

/// `EXPIRE` and `PERSIST` of a key that holds a hash with deadlines.
pub(in crate::types) fn set_key_deadline(work: &mut Work<'_>, key: &[u8], deadline: Deadline) -> Result<(), Fault> {
    let mut editor = Editor::open(work, key)?;
    editor.key_deadline = deadline;
    editor.save(work, key).map(drop)
}

/// Stores the live fields of a packed form under a key. Without any, the key is absent afterwards.
pub(in crate::types) fn restore(work: &mut Work<'_>, key: &[u8], packed: &[u8], deadline: Deadline) -> Result<(), Fault> {
    let purged = super::purge_packed(packed, work.now.unix_ms);
    if work.keys.refuses_field_expiry() && elements_of(&purged).any(|element| deadline_of(element).is_some()) {
        return Err(FIELD_EXPIRY_NOT_SHARED);
    }
    let was_there = work.keys.peek(key).is_some();
    match put_elements(work, key, elements_of(&purged), deadline)? {
        false => work.event(b'g', "restore", key),
        true if was_there => work.event(b'g', "del", key),
        true => {}
    }
    Ok(())
}

/// A hash in the form with deadlines, on its way out of its key and back.
struct Editor {
    form: Form,
    key_deadline: Deadline,
    now_ms: u64,
    /// Expired fields were left out of the small form.
    has_purged: bool,
    written_count: usize,
}

enum Form {
    /// Elements, none of which has expired.
    Small(Vec<u8>),
    Large(Box<LargeHash>, Changes),
}

impl Editor {
    fn open(work: &mut Work<'_>, key: &[u8]) -> Result<Self, Fault> {
        let now_ms = work.now.unix_ms;
        let mut editor =
            Self { form: Form::Small(Vec::new()), key_deadline: None, now_ms, has_purged: false, written_count: 0 };
        let tells_changes = work.keys.tells_changes();
        let Some(stored) = work.keys.get(key) else { return Ok(editor) };
        let elements = match Hash::of(&stored, now_ms)? {
            Hash::Expiring(live) => live.elements,
            // It is copied and not taken, so that it stays as it is if the new value is refused.
            Hash::Plain(plain) => {
                let mut elements = Vec::with_capacity(plain.packed_bytes() + plain.count());
                let no_deadline = deadline_entry(None);
                plain.each(&mut |pair| elements.extend(pair.iter().chain(no_deadline.parts()[0])));
                return Ok(Self { form: Form::Small(elements), key_deadline: stored.deadline, ..editor });
            }
        };
        editor.key_deadline = super::deadlines(&stored.value).key;
        match elements {
            Elements::Small(run) if run.bytes.len() <= PACKED_BYTES_MAX => editor.copy_live(run),
            Elements::Small(run) => {
                editor.form = Form::Large(Box::new(LargeHash::of(editor.key_deadline, run)), Changes::begin(tells_changes));
            }
            Elements::Large(hash) if hash.packed_bytes() <= PACKED_AGAIN_BYTES => {
                editor.copy_live(elements_of(&stored.value.packed()));
            }
            Elements::Large(_) => {
                let taken: Option<Box<dyn Any>> = work.keys.take(key).map(|large| large as _);
                let taken: Box<LargeHash> = taken.and_then(|large| large.downcast().ok()).unwrap_or_default();
                let changes = Changes::of(tells_changes, &*taken);
                editor.form = Form::Large(taken, changes);
            }
        }
        Ok(editor)
    }

    fn copy_live(&mut self, stored: Run<'_, Triples>) {
        let mut elements = Vec::with_capacity(stored.bytes.len());
        stored.filter(|element| is_live(element, self.now_ms)).for_each(|element| elements.extend_from_slice(element));
        self.has_purged = elements.len() < stored.bytes.len();
        self.form = Form::Small(elements);
    }

    fn live(&self) -> Live<'_> {
        let elements = match &self.form {
            Form::Small(elements) => Elements::Small(Run::new(elements)),
            Form::Large(hash, _) => Elements::Large(hash),
        };
        Live { elements, now_ms: self.now_ms }
    }

    fn write(&mut self, field: &Packed<'_>, element: &[u8]) {
        self.grow_if_long(element.len());
        self.written_count += 1;
        match &mut self.form {
            Form::Small(elements) => replace(elements, field, element),
            Form::Large(hash, changes) => {
                changes.add(Action::Write, Triples::ENTRIES, &[element]);
                hash.write(element);
            }
        }
    }

    fn erase(&mut self, field: &Packed<'_>) {
        self.grow_if_long(0);
        match &mut self.form {
            Form::Small(elements) => replace(elements, field, &[]),
            Form::Large(hash, changes) => {
                changes.add(Action::Erase, 1, &field.parts());
                hash.erase(&field.parts().concat());
            }
        }
    }

    /// Leaves the packed form if it is long, or before a long element would be copied into it.
    fn grow_if_long(&mut self, element_bytes: usize) {
        if let Form::Small(elements) = &self.form
            && elements.len().max(element_bytes) > PACKED_BYTES_MAX
        {
            self.form = Form::Large(Box::new(LargeHash::of(self.key_deadline, Run::new(elements))), Changes::untold());
        }
    }

    /// Stores the hash, or removes its key if no live field is left: true then.
    fn save(self, work: &mut Work<'_>, key: &[u8]) -> Result<bool, Fault> {
        let Self { form, key_deadline, now_ms, mut has_purged, written_count } = self;
        let is_gone = match form {
            Form::Small(elements) => put_elements(work, key, Run::new(&elements), key_deadline)?,
            Form::Large(hash, _) if hash.live_count(now_ms) == 0 => {
                work.keys.remove(key);
                true
            }
            Form::Large(mut hash, mut changes) => {
                // Writes free more than they add, so that no rate of writes outruns the background work.
                has_purged = hash.purge(now_ms, 2 * written_count);
                if std::mem::replace(&mut hash.key_deadline, key_deadline) != key_deadline {
                    changes.add(Action::Replace, 1, &deadline_entry(key_deadline).parts());
                }
                let deadline = earlier(key_deadline, hash.last_deadline());
                let value = match changes.told() {
                    Some(changes) => New::Changed(hash, changes),
                    None => New::Large(hash),
                };
                work.keys.put(key, Put { kind: Kind::EXPIRING_HASH, value, deadline, client_flags: 0 })?;
                false
            }
        };
        if has_purged {
            work.event(b'h', "hexpired", key);
        }
        Ok(is_gone)
    }
}

/// Puts `element` in the place of a field's element, or behind all others.
fn replace(elements: &mut Vec<u8>, field: &Packed<'_>, element: &[u8]) {
    let start: usize = Run::<Triples>::new(elements).take_while(|other| !field.leads(other)).map(<[u8]>::len).sum();
    let end = start + Triples::length(&elements[start..]).unwrap_or(0);
    elements.splice(start..end, element.iter().copied());
}

/// Stores live elements, as a plain hash if none has a deadline. Removes the key if there are none: true then.
fn put_elements(work: &mut Work<'_>, key: &[u8], elements: Run<'_, Triples>, key_deadline: Deadline) -> Result<bool, Fault> {
    let count = elements.count();
    if count == 0 {
        work.keys.remove(key);
        return Ok(true);
    }
    let (mut packed, mut deadline) = (Vec::with_capacity(elements.bytes.len() + HEAD_BYTES_MAX), key_deadline);
    let kind = match elements.filter_map(deadline_of).max() {
        Some(latest) => {
            packed.extend_from_slice(deadline_entry(key_deadline).parts()[0]);
            packed.extend_from_slice(elements.bytes);
            if elements.filter_map(deadline_of).count() == count {
                deadline = earlier(key_deadline, Some(latest));
            }
            Kind::EXPIRING_HASH
        }
        None => {
            packed.extend_from_slice(Packed::number(count as i64).parts()[0]);
            elements.for_each(|element| packed.extend_from_slice(pair_of(element)));
            Kind::HASH
        }
    };
    work.keys.put(key, Put { kind, value: work.registry.value(kind, &packed), deadline, client_flags: 0 })?;
    Ok(false)
}

fn earlier(one: Deadline, other: Deadline) -> Deadline {
    one.into_iter().chain(other).min()
}

/// The longest entry of a field's deadline.
const DEADLINE_BYTES_MAX: usize = 7;
/// The longest entry of any number.
const HEAD_BYTES_MAX: usize = 9;
