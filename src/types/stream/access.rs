//! How commands reach the stream of a key, whichever form it has.
//!
//! ```text
//!   read --> View: entries by index            Edit::open --> apply(change) .. --> save: packed, or the structure with its changes
//! ```
//!
//! Unlike other collections, a stream stays when its last entry goes.
//!
//! Lives here: views, edits, and the change of forms. Not here: the forms (`packed`, `large`).

use std::any::Any;
use std::ops::Range;

use super::changes::{Change, Delivery, Ledger};
use super::entry::Entry;
use super::groups::{Group, Scope};
use super::id::Id;
use super::large::Stream;
use super::packed::{Head, Packed};
use super::producers::Producers;
use crate::arena::deferred::Source;
use crate::call::{Answer, Content, Deadline, Fault, Keys, Kind, Large, New, Put, STREAMS_NOT_SHARED};
use crate::types::collection::PACKED_BYTES_MAX;
use crate::types::collection::changes::Changes;

/// A stream to be read.
#[derive(Clone, Copy)]
pub(super) enum View<'a> {
    /// It has neither groups nor producers.
    Small(Packed<'a>),
    Large(&'a Stream),
}

impl<'a> View<'a> {
    pub fn head(self) -> Head {
        match self {
            Self::Small(packed) => packed.head,
            Self::Large(stream) => stream.head,
        }
    }

    pub fn count(self) -> usize {
        match self {
            Self::Small(packed) => packed.count,
            Self::Large(stream) => stream.entries.count(),
        }
    }

    /// Length of all entries in their packed form.
    pub fn entries_bytes(self) -> usize {
        match self {
            Self::Small(packed) => packed.entries.len(),
            Self::Large(stream) => stream.entries.packed_bytes(),
        }
    }

    /// How many entries have a lesser id.
    pub fn rank(self, id: Id) -> usize {
        match self {
            Self::Small(packed) if id > packed.head.last => packed.count,
            Self::Small(packed) => packed.run().take_while(|element| Entry::read(element).id < id).count(),
            Self::Large(stream) => stream.entries.rank(id),
        }
    }

    /// How many entries have this id or a lesser one.
    pub fn rank_behind(self, id: Id) -> usize {
        id.next().map_or(self.count(), |next| self.rank(next))
    }

    /// The indexes of at most `count_max` entries with a greater id.
    pub fn behind(self, id: Id, count_max: usize) -> Range<usize> {
        let first = self.rank_behind(id);
        first..self.count().min(first.saturating_add(count_max))
    }

    pub fn at(self, index: usize) -> Option<Entry<'a>> {
        match self {
            Self::Small(packed) => packed.run().nth(index).map(Entry::read),
            Self::Large(stream) => stream.entries.at(index),
        }
    }

    pub fn find(self, id: Id) -> Option<Entry<'a>> {
        self.at(self.rank(id)).filter(|entry| entry.id == id)
    }

    /// The id of the first entry; 0-0 without one.
    pub fn first_id(self) -> Id {
        self.at(0).map_or(Id::MIN, |entry| entry.id)
    }

    /// The id of the last entry; 0-0 without one.
    pub fn top(self) -> Id {
        match self {
            Self::Small(packed) => packed.run().last().map_or(Id::MIN, |element| Entry::read(element).id),
            Self::Large(stream) => stream.entries.top(),
        }
    }

    pub fn groups(self) -> impl Iterator<Item = (&'a [u8], &'a Group)> {
        self.large().into_iter().flat_map(|stream| &stream.groups.by_name).map(|(name, group)| (&**name, &**group))
    }

    pub fn group(self, name: &[u8]) -> Option<&'a Group> {
        Some(self.large()?.groups.by_name.get(name)?)
    }

    /// `None` where the stream has never had an idempotent producer, nor a window of its own.
    #[inline]
    pub fn producers(self) -> Option<&'a Producers> {
        Some(&self.large()?.producers).filter(|producers| !producers.is_unused())
    }

    pub fn ledger(self) -> Ledger {
        self.producers().map(|producers| producers.ledger).unwrap_or_default()
    }

    fn large(self) -> Option<&'a Stream> {
        if let Self::Large(stream) = self { Some(stream) } else { None }
    }

    /// Shows the entries with these indexes.
    pub fn each(self, indexes: Range<usize>, is_reversed: bool, mut visit: impl FnMut(Entry<'a>)) {
        let mut left = indexes.len();
        let mut counted = |entry| {
            visit(entry);
            left -= 1;
            left > 0
        };
        match self {
            _ if indexes.is_empty() => {}
            Self::Small(packed) if is_reversed => {
                _ = packed.run().backwards().skip(packed.count - indexes.end).map(Entry::read).all(&mut counted);
            }
            Self::Small(packed) => _ = packed.run().skip(indexes.start).map(Entry::read).all(&mut counted),
            Self::Large(stream) if is_reversed => stream.entries.each_back(indexes.end - 1, counted),
            Self::Large(stream) => stream.entries.each(indexes.start, counted),
        }
    }

    /// Answers with an array of entries. Returns them instead where they are too long to be written at once.
    pub fn answer(self, indexes: Range<usize>, is_reversed: bool, answer: &mut Answer<'_>) -> Option<Box<dyn Source>> {
        answer.array(indexes.len());
        let first = if is_reversed { indexes.end.saturating_sub(1) } else { indexes.start };
        let rest =
            self.large().and_then(|stream| stream.entries.long_answer(first, indexes.len(), is_reversed, answer.protocol()));
        if rest.is_none() {
            self.each(indexes, is_reversed, |entry| entry.answer(answer));
        }
        rest
    }
}

/// Shows the stream of a key. A packed form that is not small, which has come from another node, grows here.
#[inline]
pub(super) fn read<R>(
    keys: &mut dyn Keys,
    key: &[u8],
    see: impl FnOnce(Option<View<'_>>) -> Result<R, Fault>,
) -> Result<R, Fault> {
    let Some(stored) = keys.get(key) else { return see(None) };
    let grown = match view_of(stored.kind, &stored.value)? {
        View::Small(packed) if !packed.is_small() => Box::new(Stream::of(packed)),
        view => return see(Some(view)),
    };
    let result = see(Some(View::Large(&grown)));
    keys.reform(key, grown);
    result
}

/// A value as it lies there: `View::Small` may be of any length here, and have groups.
#[inline]
pub(super) fn view_of<'a>(kind: Kind, content: &Content<'a>) -> Result<View<'a>, Fault> {
    match *content {
        _ if kind != Kind::STREAM => None,
        Content::Packed(bytes) => Packed::read(bytes).map(View::Small),
        Content::Large(large) => large.as_any().downcast_ref().map(View::Large),
    }
    .ok_or(Fault::WrongType)
}

/// A stream on its way out of its key and back. It must be saved.
pub(super) struct Edit<'a> {
    stream: Box<Stream>,
    scope: Scope<'a>,
    changes: Changes,
    deadline: Deadline,
    /// The key has lost its structure until `save`.
    is_taken: bool,
}

impl<'a> Edit<'a> {
    /// Takes the stream of a key, or begins one.
    pub fn open(keys: &mut dyn Keys, key: &[u8]) -> Result<Self, Fault> {
        let (stream, deadline, is_there) = match keys.get(key) {
            None => (Some(Stream::default()), None, false),
            Some(stored) => match view_of(stored.kind, &stored.value)? {
                View::Small(packed) => (Some(Stream::of(packed)), stored.deadline, true),
                // A copy, because a packed form may find no room, and the key must keep its structure then.
                View::Large(stream) if is_short(stream, PACKED_BYTES_MAX / 4) => {
                    (Packed::read(&stored.value.packed()).map(Stream::of), stored.deadline, true)
                }
                View::Large(_) => (None, stored.deadline, true),
            },
        };
        let is_taken = stream.is_none();
        let take = || (keys.take(key)? as Box<dyn Any>).downcast().ok();
        let stream = stream.map(Box::new).or_else(take).ok_or(STREAMS_NOT_SHARED)?;
        let changes = Changes::of(is_there && keys.tells_changes(), &*stream);
        Ok(Self { stream, scope: Scope::default(), changes, deadline, is_taken })
    }

    pub fn view(&self) -> View<'_> {
        View::Large(&self.stream)
    }

    #[inline]
    pub fn apply(&mut self, change: Change<'a>) {
        let applied = self.stream.apply(&mut self.scope, change);
        debug_assert!(applied.is_some(), "{change:?}");
        self.changes.add_with(|bytes| change.write(bytes));
    }

    /// Makes changes that bring their own scope, and so may have short-lived names. No group is in scope afterwards.
    pub fn apply_all<'b>(&mut self, changes: impl IntoIterator<Item = Change<'b>>) {
        let mut scope = Scope::default();
        for change in changes {
            let applied = self.stream.apply(&mut scope, change);
            debug_assert!(applied.is_some(), "{change:?}");
            self.changes.add_with(|bytes| change.write(bytes));
        }
        self.scope = Scope::default();
    }

    /// See `Groups::rank_by_time`.
    pub fn rank_by_time(&mut self, group: &[u8]) {
        self.stream.groups.rank_by_time(group);
    }

    /// Makes the entries with these indexes pending for the consumer in scope.
    pub fn deliver(&mut self, indexes: Range<usize>, delivery: Delivery) {
        let Stream { entries, groups, .. } = &mut *self.stream;
        let mut left = indexes.len();
        entries.each(if left > 0 { indexes.start } else { usize::MAX }, |entry| {
            let change = Change::Pending(entry.id, delivery);
            groups.apply(&mut self.scope, change);
            self.changes.add_with(|bytes| change.write(bytes));
            left -= 1;
            left > 0
        });
    }

    /// Writes the stream back. Where that fails, nothing has changed.
    pub fn save(self, keys: &mut dyn Keys, key: &[u8]) -> Result<(), Fault> {
        let is_packed = !self.is_taken && is_short(&self.stream, PACKED_BYTES_MAX);
        let packed = is_packed.then(|| Content::Large(&*self.stream).packed().into_owned());
        let value = match (&packed, self.changes.told()) {
            (Some(packed), _) => New::Packed(packed),
            (None, Some(changes)) => New::Changed(self.stream, changes),
            (None, None) => New::Large(self.stream),
        };
        keys.put(key, Put { kind: Kind::STREAM, value, deadline: self.deadline, client_flags: 0 })
    }
}

fn is_short(stream: &Stream, entries_bytes_max: usize) -> bool {
    stream.groups.by_name.is_empty() && stream.producers.is_unused() && stream.entries.packed_bytes() <= entries_bytes_max
}

/// See `Type::grow`.
pub(super) fn grow(bytes: &[u8]) -> Option<Box<dyn Large>> {
    Packed::read(bytes).filter(|packed| !packed.is_small()).map(|packed| Box::new(Stream::of(packed)) as _)
}
