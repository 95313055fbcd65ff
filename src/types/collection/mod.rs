//! The building blocks of hashes, lists, sets and sorted sets.
//!
//! ```text
//!   up to 4 KiB   packed:  | count | element | element | ..            copied when it is changed
//!   above         large:   pages of such elements, by hash (`table`) or in order (`sequence`)
//! ```
//!
//! A command reads a collection as a [`View`], whichever form it has, and changes it as a [`Form`], which is written back once at the end.
//! Forms change on the way: one that has become long grows, one that has become short is packed again with the next change. A packed form
//! of any length may come from another node; it grows when it is met.
//!
//! Lives here: how a collection is read, changed and written. Not here: what commands do with it (`hash`, `list`, `set`, `zset`).

use std::any::Any;
use std::cell::Cell;

use crate::call::{Content, Deadline, Fault, Keys, Kind, Large, New, Put};
use crate::limits::READ_PACKED_BYTES_MAX;

pub mod arguments;
pub mod changes;
pub mod entry;
#[cfg(test)]
mod followers;
pub mod keyed;
#[cfg(test)]
mod laws;
pub mod one;
pub mod page;
pub mod run;
pub mod sample;
pub mod scan;
pub mod sequence;
pub(crate) mod snapshot;
pub mod table;

use changes::Changes;
pub use entry::{Entry, Packed};
use page::Page;
use run::{Layout, Run};

old_paths!(types::collection);

/// Longest collection that is packed, in bytes.
pub const PACKED_BYTES_MAX: usize = 4096;
const _: () = assert!(PACKED_BYTES_MAX + 16 <= crate::limits::GROWN_PACKED_BYTES_MIN);
/// A large one is packed again with the next change when it is no longer than this, in bytes.
pub(crate) const PACKED_AGAIN_BYTES: usize = PACKED_BYTES_MAX / 4;
const _: () = assert!(READ_PACKED_BYTES_MAX == 2 * PACKED_BYTES_MAX);
/// Longest memory for changes that is kept for the next one, in bytes.
const SPACE_KEPT_BYTES_MAX: usize = 64 << 10;
/// Room for the count in front of a packed form, in bytes.
const HEAD_BYTES: usize = 16;

/// The large form of a type.
pub trait Structure: Large + Default {
    /// The type.
    const KIND: Kind;
    /// Its elements.
    type Layout: Layout;
    /// How many elements it has.
    fn count(&self) -> usize;
    /// Its elements are these, of which some may be there twice if they come from elsewhere.
    fn grown(elements: Run<'_, Self::Layout>) -> Self;
}

/// A collection to be read.
pub enum View<'a, S: Structure> {
    /// Packed: its elements and their count.
    Small(Run<'a, S::Layout>, usize),
    /// Large.
    Large(&'a S),
}

impl<'a, S: Structure> View<'a, S> {
    /// Of a value with the right type.
    #[inline(always)]
    pub fn of(content: &Content<'a>) -> Result<Self, Fault> {
        match content {
            Content::Packed(packed) => {
                let (count, head) = entry::number(packed).unwrap_or_else(|| (0, entry::length(packed).unwrap_or(0)));
                Ok(Self::Small(Run::new(&packed[head..]), count as usize))
            }
            Content::Large(large) => large.as_any().downcast_ref().map(Self::Large).ok_or(Fault::WrongType),
        }
    }
}

impl<S: Structure> View<'_, S> {
    /// Length of its packed form.
    pub fn packed_bytes(&self) -> usize {
        match self {
            Self::Small(run, count) => head_bytes(*count) + run.bytes.len(),
            Self::Large(large) => large.packed_bytes(),
        }
    }
}

/// The large form of a packed one that is too long to stay so.
pub fn grow<S: Structure>(packed: &[u8]) -> Option<Box<dyn Large>> {
    let elements = &packed[entry::length(packed).unwrap_or(0)..];
    (elements.len() > PACKED_BYTES_MAX).then(|| Box::new(S::grown(Run::new(elements))) as _)
}

/// One without elements.
pub fn begin<S: Structure>() -> Box<dyn Large> {
    Box::new(S::default())
}

/// Shows what a key has.
///
/// # Errors
/// [`Fault::WrongType`].
pub fn read<S: Structure, R>(keys: &mut dyn Keys, key: &[u8], see: impl FnOnce(Option<View<'_, S>>) -> R) -> Result<R, Fault> {
    let grown = match keys.get(key) {
        None => return Ok(see(None)),
        Some(stored) if stored.kind != S::KIND => return Err(Fault::WrongType),
        Some(stored) => match (View::<S>::of(&stored.value)?, &stored.value) {
            (View::Small(run, _), Content::Packed(packed)) if packed.len() > READ_PACKED_BYTES_MAX => S::grown(run),
            (view, _) => return Ok(see(Some(view))),
        },
    };
    if let Some(large) = keys.offer(key, Box::new(grown)) {
        return Ok(see(Some(View::of(&Content::Large(&*large))?)));
    }
    let stored = keys.get(key);
    Ok(see(stored.as_ref().map(|stored| View::of(&stored.value)).transpose()?))
}

/// A collection to be changed.
pub enum Form<S> {
    /// Its elements in one page, which is to be packed.
    Small(Page),
    /// Large, and what has changed in it.
    Large(Box<S>, Changes),
}

impl<S: Structure> Form<S> {
    /// As it is now.
    pub fn view(&self) -> View<'_, S> {
        match self {
            Self::Small(page) => View::Small(Run::new(page.bytes()), page.count as usize),
            Self::Large(large, _) => View::Large(large),
        }
    }

    /// How many elements.
    pub fn count(&self) -> usize {
        match self {
            Self::Small(page) => page.count as usize,
            Self::Large(large, _) => large.count(),
        }
    }

    /// Grows if it has become too long to be packed.
    pub fn settle(&mut self) {
        self.settle_for(0);
    }

    /// Grows before an element of this length is added. A long one would otherwise be copied to the page first, and held twice.
    pub(crate) fn settle_for(&mut self, element_bytes: usize) {
        if let Self::Small(page) = self
            && (page.length() > PACKED_BYTES_MAX || element_bytes > SPACE_KEPT_BYTES_MAX)
        {
            *self = Self::Large(Box::new(S::grown(Run::new(page.bytes()))), Changes::untold());
        }
    }
}

thread_local! {
    /// Memory in which small collections are changed.
    static SPACE: Cell<Box<[u8]>> = Cell::default();
}

/// Elements in memory that is there already.
fn page_of(elements: &[u8], count: usize) -> Page {
    let wanted = HEAD_BYTES + elements.len();
    let mut space = SPACE.take();
    if space.len() < wanted {
        space = vec![0; wanted.max(2 * PACKED_BYTES_MAX)].into();
    }
    Page::within(space, HEAD_BYTES, elements, count as u32)
}

/// Keeps the memory of a page for the next change.
fn keep_space(page: Page) {
    let space = page.into_space();
    if space.len() <= SPACE_KEPT_BYTES_MAX {
        SPACE.set(space);
    }
}

/// A collection on its way out of its key and back.
pub struct Edit<S: Structure> {
    /// The collection to change.
    pub form: Form<S>,
    deadline: Deadline,
}

impl<S: Structure> Default for Edit<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: Structure> Edit<S> {
    /// A new one, without elements.
    pub fn new() -> Self {
        Self { form: Form::Small(page_of(&[], 0)), deadline: None }
    }

    /// A new one with these elements, each of them once.
    pub fn with(elements: Run<'_, S::Layout>, count: usize) -> Self {
        let form = if elements.bytes.len() <= PACKED_BYTES_MAX {
            Form::Small(page_of(elements.bytes, count))
        } else {
            Form::Large(Box::new(S::grown(elements)), Changes::untold())
        };
        Self { form, deadline: None }
    }

    /// The same key without elements.
    pub fn emptied(self) -> Self {
        Self { form: Form::Small(Page::default()), ..self }
    }

    /// Takes what a key has, if `is_wanted`: it must be saved then. `None` where there is nothing, too.
    ///
    /// # Errors
    /// [`Fault::WrongType`].
    pub fn open(keys: &mut dyn Keys, key: &[u8], is_wanted: impl FnOnce(View<'_, S>) -> bool) -> Result<Option<Self>, Fault> {
        let Some(stored) = keys.get(key) else { return Ok(None) };
        if stored.kind != S::KIND {
            return Err(Fault::WrongType);
        }
        let deadline = stored.deadline;
        if !is_wanted(View::of(&stored.value)?) {
            return Ok(None);
        }
        let form = match View::<S>::of(&stored.value)? {
            View::Small(run, count) if run.bytes.len() <= PACKED_BYTES_MAX => Form::Small(page_of(run.bytes, count)),
            View::Small(run, _) => {
                let grown = Box::new(S::grown(run));
                Form::Large(grown, Changes::begin(keys.tells_changes()))
            }
            View::Large(large) if large.packed_bytes() <= PACKED_AGAIN_BYTES => {
                let mut packed = Vec::with_capacity(large.packed_bytes());
                large.pack(&mut |piece| packed.extend_from_slice(piece));
                let elements = &packed[entry::length(&packed).unwrap_or(0)..];
                Form::Small(page_of(elements, large.count()))
            }
            View::Large(_) => {
                let taken: Option<Box<dyn Any>> = keys.take(key).map(|large| large as _);
                let taken: Box<S> = taken.and_then(|large| large.downcast().ok()).unwrap_or_default();
                let changes = Changes::of(keys.tells_changes(), &*taken);
                Form::Large(taken, changes)
            }
        };
        Ok(Some(Self { form, deadline }))
    }

    /// The same, or a new one where there is nothing.
    ///
    /// # Errors
    /// [`Fault::WrongType`].
    pub fn open_or_new(keys: &mut dyn Keys, key: &[u8]) -> Result<Self, Fault> {
        Ok(Self::open(keys, key, |_| true)?.unwrap_or_else(Self::new))
    }

    /// Writes it back, or removes the key if no elements are left: true then.
    ///
    /// # Errors
    /// Those of [`Keys::put`], and then nothing changed.
    pub fn save(mut self, keys: &mut dyn Keys, key: &[u8]) -> Result<bool, Fault> {
        self.form.settle();
        if self.form.count() == 0 {
            if let Form::Small(page) = self.form {
                keep_space(page);
            }
            return Ok(keys.remove(key));
        }
        let mut put = |value| keys.put(key, Put { kind: S::KIND, value, deadline: self.deadline, client_flags: 0 });
        match self.form {
            Form::Large(large, changes) => match changes.told() {
                Some(changes) => put(New::Changed(large, changes))?,
                None => put(New::Large(large))?,
            },
            Form::Small(mut page) => {
                let count = Packed::number(page.count.into());
                let result = put(New::Packed(page.with_head(count.parts()[0])));
                keep_space(page);
                result?;
            }
        }
        Ok(false)
    }
}

/// Whether these bytes are a packed form with elements of which `is_right` says so. Total: any bytes.
pub fn check<L: Layout>(packed: &[u8], mut is_right: impl FnMut(&[u8]) -> bool) -> bool {
    let Some(head) = entry::check(packed) else { return false };
    let mut run = Run::<L>::new(&packed[head..]);
    let mut count = 0;
    for element in run.by_ref() {
        count += 1;
        if !is_right(element) {
            return false;
        }
    }
    run.bytes.is_empty() && count > 0 && Entry::read(packed) == Entry::Number(count)
}

/// Length of the count in front of a packed form.
#[inline]
pub fn head_bytes(count: usize) -> usize {
    Packed::number(count as i64).length()
}
