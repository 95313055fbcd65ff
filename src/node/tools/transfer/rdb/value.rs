//! A value in an RDB file: whole, if it is short, or part by part.
//!
//! ```text
//!   0 to 21   see `types::keys::dump::body`                 7   a module's id, then typed items up to a 0
//!   Redis     22 24 hash: deadline, field, value            23 25 the same as a listpack: field, value, deadline
//!             24 25 begin with the least deadline           28  array: count, cursor, (index, type, item) ..
//!   Valkey    22 hash: field, value, deadline
//! ```
//!
//! Lives here: the walk over each form. Not here: streams (`stream`), the records around a value (`rdb`).

use super::input::{Input, Output, TextHead};
use super::{VALKEY_VERSION_MIN, stream};
use crate::call::print_double;
use crate::node::tools::transfer::Stop;
use crate::types::keys::dump::crc64::crc64;
use crate::types::keys::dump::packed::{self, Listpack};

/// A value that is about to be read. It can be read once.
pub(in crate::node::tools::transfer) struct Value<'a, 's> {
    input: &'a mut Input<'s>,
    buffers: &'a mut Buffers,
    form: u8,
    version: u16,
    kind: Kind,
    is_read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node::tools::transfer) enum Kind {
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Stream,
    Module,
    Array,
}

/// The parts of a value, in the order of the file.
pub(in crate::node::tools::transfer) enum Part<'a> {
    /// A string, or an element of a list or a set.
    Element(Text<'a>),
    Scored {
        member: &'a [u8],
        score: &'a [u8],
    },
    Field {
        name: &'a [u8],
        value: Text<'a>,
    },
    /// Follows its field.
    FieldDeadline {
        name: &'a [u8],
        deadline_ms: u64,
    },
    Stream(stream::Part<'a>),
    /// A part was left out, for the reason [`TOO_LONG`].
    TooLong,
}

pub(in crate::node::tools::transfer) type Visitor<'v> = &'v mut dyn FnMut(Part<'_>) -> Result<(), Stop>;

/// A text that may be longer than the tool's memory.
pub(in crate::node::tools::transfer) enum Text<'a> {
    Short(&'a [u8]),
    /// `copy` reads it from the file, and may be called once.
    Long {
        length: u64,
        copy: &'a mut dyn FnMut(Output<'_>) -> Result<(), Stop>,
    },
}

/// Memory that all values of a file share.
#[derive(Default)]
pub(super) struct Buffers {
    /// A field, a member, or a packed block.
    block: Vec<u8>,
    text: Vec<u8>,
    score: String,
}

impl Text<'_> {
    pub fn length(&self) -> u64 {
        match self {
            Self::Short(text) => text.len() as u64,
            Self::Long { length, .. } => *length,
        }
    }

    pub fn copy(self, output: Output<'_>) -> Result<(), Stop> {
        match self {
            Self::Short(text) => output(text),
            Self::Long { copy, .. } => copy(output),
        }
    }
}

impl<'a, 's> Value<'a, 's> {
    /// `None` for an unknown form.
    pub(super) fn new(input: &'a mut Input<'s>, buffers: &'a mut Buffers, form: u8, version: u16) -> Option<Self> {
        let kind = match form {
            0 => Kind::String,
            1 | 10 | 14 | 18 => Kind::List,
            2 | 11 | 20 => Kind::Set,
            3 | 5 | 12 | 17 => Kind::SortedSet,
            4 | 9 | 13 | 16 | 22 => Kind::Hash,
            7 => Kind::Module,
            15 | 19 | 21 => Kind::Stream,
            _ if version >= VALKEY_VERSION_MIN => return None,
            23..=25 => Kind::Hash,
            26 | 27 => Kind::Stream,
            28 => Kind::Array,
            _ => return None,
        };
        Some(Self { input, buffers, form, version, kind, is_read: false })
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn may_have_field_deadlines(&self) -> bool {
        self.kind == Kind::Hash && self.form >= 22
    }

    /// Whether the value is a list, set, sorted set or hash without elements. It stays unread, and its reader finds any damage.
    pub(super) fn is_empty(&mut self) -> bool {
        let Self { form, version, kind, .. } = *self;
        if !matches!(kind, Kind::List | Kind::Set | Kind::SortedSet | Kind::Hash) {
            return false;
        }
        let mut end_at_first_part = |_: Part<'_>| Err(Stop::Source(String::new()));
        let walk =
            |input: &mut Input<'s>| Walk { input, visitor: Some(&mut end_at_first_part) }.value(form, version, self.buffers);
        self.input.look_ahead(EMPTY_BYTES_MAX, walk).unwrap_or(false)
    }

    /// Whether the value has at most so many bytes, unpacked. It stays unread.
    pub fn fits(&mut self, bytes_max: u64) -> Result<bool, Stop> {
        let Self { form, version, .. } = *self;
        // A node's RESTORE takes no zipmap.
        if form == 9 {
            return Ok(false);
        }
        self.input.look_ahead(bytes_max, |input| Walk { input, visitor: None }.value(form, version, self.buffers))
    }

    /// Reads a value that [`Self::fits`], as a payload for RESTORE.
    pub fn payload(&mut self, payload: &mut Vec<u8>) {
        self.is_read = true;
        payload.clear();
        payload.push(self.form);
        payload.extend_from_slice(self.input.take_recorded());
        Self::seal(payload, self.version);
    }

    /// Ends a payload with its version and checksum.
    pub fn seal(payload: &mut Vec<u8>, version: u16) {
        payload.extend(version.to_le_bytes());
        payload.extend(crc64(payload).to_le_bytes());
    }

    /// Reads the value part by part.
    pub fn walk(&mut self, visitor: Visitor<'_>) -> Result<(), Stop> {
        self.is_read = true;
        Walk { input: self.input, visitor: Some(visitor) }.value(self.form, self.version, self.buffers)
    }

    /// Passes over the value, unless it was read.
    pub(super) fn skip(&mut self) -> Result<(), Stop> {
        match std::mem::replace(&mut self.is_read, true) {
            true => Ok(()),
            false => Walk { input: self.input, visitor: None }.value(self.form, self.version, self.buffers),
        }
    }

    /// Passes over a module's value, and returns the name of its type.
    pub(super) fn skip_module(&mut self) -> Result<String, Stop> {
        self.is_read = true;
        let name = module_name(self.input.length()?);
        skip_module_data(self.input).map(|()| name)
    }
}

/// One pass over a value. Without a visitor it only finds the end, and unpacks nothing.
pub(super) struct Walk<'a, 's, 'v> {
    pub input: &'a mut Input<'s>,
    visitor: Option<Visitor<'v>>,
}

impl Walk<'_, '_, '_> {
    fn value(&mut self, form: u8, version: u16, buffers: &mut Buffers) -> Result<(), Stop> {
        match form {
            0 => self.text(None, &mut buffers.text),
            1 | 2 => (0..self.input.length()?).try_for_each(|_| self.text(None, &mut buffers.text)),
            3 | 5 => (0..self.input.length()?).try_for_each(|_| self.scored(form, buffers)),
            4 | 22 | 24 => {
                let least_ms = if form == 24 { self.input.time()? as u64 } else { 1 };
                (0..self.input.length()?).try_for_each(|_| self.field(form, version, least_ms, buffers))
            }
            14 => (0..self.input.length()?).try_for_each(|_| self.block(10, buffers)),
            18 => (0..self.input.length()?).try_for_each(|_| match self.input.length()? {
                1 => self.text(None, &mut buffers.text),
                2 => self.block(form, buffers),
                _ => Err(self.input.damaged()),
            }),
            25 => self.input.time().and_then(|_| self.block(form, buffers)),
            15 | 19 | 21 | 26 | 27 => stream::walk(self, form, &mut buffers.block),
            28 => skip_array(self.input),
            _ => self.block(form, buffers),
        }
    }

    pub fn give(&mut self, part: Part<'_>) -> Result<(), Stop> {
        self.visitor.as_mut().map_or(Ok(()), |visitor| visitor(part))
    }

    /// Reads a text that is needed in memory. Returns false if it was passed over.
    pub fn load(&mut self, text: &mut Vec<u8>) -> Result<bool, Stop> {
        let head = self.input.text_head()?;
        if self.visitor.is_some() && head.length() <= BLOCK_BYTES_MAX {
            return self.input.load_body(head, text).map(|()| true);
        }
        self.input.skip_body(head)?;
        self.give(Part::TooLong).map(|()| false)
    }

    /// Gives a text of any length: the value of a field, or else an element.
    fn text(&mut self, field: Option<&[u8]>, buffer: &mut Vec<u8>) -> Result<(), Stop> {
        fn part<'a>(field: Option<&'a [u8]>, text: Text<'a>) -> Part<'a> {
            match field {
                Some(name) => Part::Field { name, value: text },
                None => Part::Element(text),
            }
        }
        let head = self.input.text_head()?;
        let Some(visitor) = &mut self.visitor else { return self.input.skip_body(head) };
        if head.length() <= SHORT_BYTES_MAX {
            self.input.load_body(head, buffer)?;
            return visitor(part(field, Text::Short(buffer)));
        }
        let mut unread: Option<TextHead> = Some(head);
        let mut copy = |output: Output<'_>| unread.take().map_or(Ok(()), |head| self.input.copy_body(head, output));
        visitor(part(field, Text::Long { length: head.length(), copy: &mut copy }))?;
        unread.map_or(Ok(()), |head| self.input.skip_body(head))
    }

    fn scored(&mut self, form: u8, Buffers { block: member, text, score }: &mut Buffers) -> Result<(), Stop> {
        let is_loaded = self.load(member)?;
        let score: &[u8] = if form == 5 {
            let number = f64::from_le_bytes(self.input.array()?);
            score.clear();
            if is_loaded {
                print_double(number, score);
            }
            score.as_bytes()
        } else {
            match self.input.byte()? {
                253 => return Err(self.input.damaged()),
                254 => b"inf",
                255 => b"-inf",
                length => self.input.load_body(TextHead::Plain(length.into()), text).map(|()| &text[..])?,
            }
        };
        if is_loaded { self.give(Part::Scored { member, score }) } else { Ok(()) }
    }

    fn field(&mut self, form: u8, version: u16, least_ms: u64, buffers: &mut Buffers) -> Result<(), Stop> {
        let (is_valkey, Buffers { block: name, text, .. }) = (version >= VALKEY_VERSION_MIN, buffers);
        let mut deadline_ms = None;
        if form != 4 && !is_valkey {
            deadline_ms = self.input.length()?.checked_sub(1).map(|beyond_ms| least_ms.saturating_add(beyond_ms));
        }
        let is_loaded = self.load(name)?;
        if is_loaded { self.text(Some(name), text) } else { self.input.skip_text() }?;
        if form != 4 && is_valkey {
            deadline_ms = u64::try_from(self.input.time()?).ok();
        }
        deadline_ms.filter(|_| is_loaded).map_or(Ok(()), |deadline_ms| self.give(Part::FieldDeadline { name, deadline_ms }))
    }

    /// Reads a ziplist, a listpack or an intset.
    fn block(&mut self, form: u8, Buffers { block, text: first, .. }: &mut Buffers) -> Result<(), Stop> {
        if !self.load(block)? {
            return Ok(());
        }
        if matches!(form, 23 | 25) {
            return self.expiring_fields(block);
        }
        let (mut given, mut has_first) = (Ok(()), false);
        let mut found = |text: &[u8]| {
            given = match form {
                10 | 11 | 18 | 20 => self.give(Part::Element(Text::Short(text))),
                _ if !std::mem::replace(&mut has_first, true) => {
                    text.clone_into(first);
                    return true;
                }
                12 | 17 => self.give(Part::Scored { member: first, score: text }),
                _ => self.give(Part::Field { name: first, value: Text::Short(text) }),
            };
            has_first = false;
            given.is_ok()
        };
        let whole = match form {
            9 => packed::zipmap(block, &mut found),
            11 => packed::intset(block, &mut found),
            10 | 12 | 13 => packed::ziplist(block, &mut found),
            _ => packed::listpack(block, &mut found),
        };
        given?;
        whole.filter(|()| !has_first).ok_or_else(|| self.input.damaged())
    }

    fn expiring_fields(&mut self, block: &[u8]) -> Result<(), Stop> {
        let mut list = Listpack::new(block).ok_or_else(|| self.input.damaged())?;
        while !list.is_at_end() {
            let (Some(name), Some(value), Some(Err(deadline_ms @ 0..))) = (list.element(), list.element(), list.element())
            else {
                return Err(self.input.damaged());
            };
            let [mut name_digits, mut value_digits] = [itoa::Buffer::new(); 2];
            let name = name.unwrap_or_else(|number| name_digits.format(number).as_bytes());
            let value = Text::Short(value.unwrap_or_else(|number| value_digits.format(number).as_bytes()));
            self.give(Part::Field { name, value })?;
            if deadline_ms > 0 {
                self.give(Part::FieldDeadline { name, deadline_ms: deadline_ms as u64 })?;
            }
        }
        Ok(())
    }
}

/// Passes over the items that a module has saved.
pub(super) fn skip_module_data(input: &mut Input<'_>) -> Result<(), Stop> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => _ = input.length()?,
            3 => _ = input.array::<4>()?,
            4 => _ = input.array::<8>()?,
            5 => input.skip_text()?,
            _ => return Err(input.damaged()),
        }
    }
}

/// An id has nine letters of six bits each, and ten bits of a version.
pub(super) fn module_name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..9).map(|index| char::from(LETTERS[(id >> (58 - 6 * index)) as usize % 64])).collect()
}

fn skip_array(input: &mut Input<'_>) -> Result<(), Stop> {
    let count = input.length()?;
    let has_cursor = input.length()? != 0;
    input.skip_lengths(has_cursor.into())?;
    (0..count).try_for_each(|_| match input.length().and_then(|_| input.length())? {
        0 | 3 => input.skip_text(),
        1 | 2 => input.array::<8>().map(drop),
        _ => Err(input.damaged()),
    })
}

/// An empty collection is a length, an empty block, or a list of such blocks with 12 bytes each.
const EMPTY_BYTES_MAX: u64 = 1 << 10;
/// Longer texts are streamed.
const SHORT_BYTES_MAX: u64 = 64 << 10;
/// Longest text that cannot be streamed. With a copy of its first element, it takes half of the tool's memory.
const BLOCK_BYTES_MAX: u64 = 16 << 20;
pub(in crate::node::tools::transfer) const TOO_LONG: &str =
    "it has a field's name, a sorted set's member, a stream's entry or a packed block of more than 16 MiB";
