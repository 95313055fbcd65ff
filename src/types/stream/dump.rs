//! A stream in the bytes of `DUMP` and `RESTORE`.
//!
//! ```text
//!   stream   | nodes | length | last id | first id | greatest deleted id | entries added | groups | producers (form 26) |
//!   node     | id | listpack: count, deleted, names of the first entry, 0, entry, entry, .. |
//!   entry    flags, ms and sequence beyond the node's id, values or all pairs, its count of elements
//!   group    | name | last id | entries read | pending: id, time, count | consumers: name, seen, active (form 21), ids | released ids (form 27) |
//!   producers | seconds | receipts a producer | producers: name, receipts: message, id | added | duplicates |
//! ```
//!
//! Form 15 ends its ids with the last, and has no counts of added and read entries.
//!
//! Lives here: these forms, which are those of Redis's `rdb.c`. Not here: lengths, texts and the tail of a dump (`keys::dump`).

use std::borrow::Cow;

use super::access::View;
use super::changes::{Change, Delivery, Ledger, Progress, Receipt, Release, Times, Window};
use super::entry::Entry;
use super::groups::{Group, Scope};
use super::id::Id;
use super::id_map::IdMap;
use super::lag::Counts;
use super::large::Stream;
use super::packed::{Head, Packed};
use super::producers::Producers;
use super::trimming::BLOCK_ENTRIES;
use crate::call::{Content, Large as _};
use crate::types::collection::entry::Digits;
use crate::types::collection::run::{Members, Run};
use crate::types::collection::{self, Entry as Text};
use crate::types::keys::{DumpReader, listpack, write_length, write_text};

/// The forms by the first Redis that writes them. Each adds to the one before.
const FORM_5_0: u8 = 15;
const FORM_7_0: u8 = 19;
const FORM_7_2: u8 = 21;
const FORM_8_6: u8 = 26;
const FORM_8_8: u8 = 27;

/// The body of a dump, and the version of dumps that knows its form.
pub(crate) fn write(content: &Content<'_>, now_ms: u64) -> (Vec<u8>, u16) {
    let grown;
    let stream = match content {
        Content::Packed(bytes) => {
            grown = Stream::of(Packed::read(bytes).unwrap_or_default());
            Some(&grown)
        }
        Content::Large(large) => large.as_any().downcast_ref(),
    };
    let view = stream.map_or(View::Small(Packed::default()), View::Large);
    let (form, version) = oldest_form(view, now_ms);
    let mut dump = vec![form];
    write_length(view.count().div_ceil(BLOCK_ENTRIES), &mut dump);
    for first in (0..view.count()).step_by(BLOCK_ENTRIES) {
        let mut entries = Vec::new();
        view.each(first..view.count().min(first + BLOCK_ENTRIES), false, |entry| entries.push(entry));
        write_text(&raw_id(entries[0].id), &mut dump);
        write_text(&node(&entries, false), &mut dump);
    }
    write_length(view.count(), &mut dump);
    [view.head().last, view.first_id(), view.head().deleted].into_iter().for_each(|id| write_id(id, &mut dump));
    write_length(view.head().added as usize, &mut dump);
    write_length(view.groups().count(), &mut dump);
    view.groups().for_each(|(name, group)| write_group(name, group, form, &mut dump));
    if form >= FORM_8_6 {
        write_producers(view.producers().unwrap_or(&Producers::default()), now_ms, &mut dump);
    }
    (dump, version)
}

/// The oldest form since Redis 7.0 that holds a stream, with its version. The mere counts of a ledger do not ask for a newer one.
fn oldest_form(view: View<'_>, now_ms: u64) -> (u8, u16) {
    let has_receipts = view.producers().is_some_and(|producers| producers.live(now_ms).next().is_some());
    let mut times = view.groups().flat_map(|(_, group)| group.consumers.values()).map(|consumer| consumer.times);
    if view.groups().any(|(_, group)| !group.released.is_empty()) {
        (FORM_8_8, 14)
    } else if has_receipts || view.ledger().window != Window::default() {
        (FORM_8_6, 13)
    } else if times.any(|times| times.active_ms != Some(times.seen_ms)) {
        (FORM_7_2, 11)
    } else {
        (FORM_7_0, 10)
    }
}

/// An entry as XRANGE shows it.
#[cfg(feature = "program")]
pub(crate) struct NodeEntry {
    pub id: Id,
    pub words: Vec<Vec<u8>>,
}

/// The id and the listpack of one node, for `pbcache export`. There is at least one entry.
#[cfg(feature = "program")]
pub(crate) fn write_node(shown: &[NodeEntry], pads_lengths: bool) -> Vec<u8> {
    let (mut spaces, mut entries, mut dump) = (vec![Vec::new(); shown.len()], Vec::new(), Vec::new());
    for (entry, space) in shown.iter().zip(&mut spaces) {
        entries.push(Entry::of(entry.id, &entry.words.iter().map(Vec::as_slice).collect::<Vec<_>>(), space));
    }
    write_text(&raw_id(entries[0].id), &mut dump);
    write_text(&node(&entries, pads_lengths), &mut dump);
    dump
}

fn node(entries: &[Entry<'_>], pads_lengths: bool) -> Vec<u8> {
    let (first, mut list) = (entries[0], Listpack { bytes: vec![0; 6], count: 0, pads_lengths });
    [entries.len(), 0, first.pairs_count].into_iter().for_each(|number| list.number(number as u64));
    first.pairs().for_each(|(name, _)| list.text(name));
    list.number(0);
    for entry in entries {
        let (is_alike, start) = (entry.pairs().map(|pair| pair.0).eq(first.pairs().map(|pair| pair.0)), list.count);
        list.number(if is_alike { SAME_NAMES } else { 0 });
        list.number(entry.id.ms - first.id.ms);
        list.number(entry.id.sequence.wrapping_sub(first.id.sequence));
        if is_alike {
            entry.pairs().for_each(|(_, value)| list.text(value));
        } else {
            list.number(entry.pairs_count as u64);
            entry.pairs().flat_map(<[_; 2]>::from).for_each(|text| list.text(text));
        }
        list.number((list.count - start) as u64);
    }
    let Listpack { mut bytes, count, .. } = list;
    bytes.push(0xff);
    let length = bytes.len() as u32;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    bytes[4..6].copy_from_slice(&u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes());
    bytes
}

fn write_group(name: &[u8], group: &Group, form: u8, dump: &mut Vec<u8>) {
    write_text(name, dump);
    write_id(group.progress.last, dump);
    write_length(group.progress.read.unwrap_or(-1) as usize, dump);
    write_length(group.pending.count(), dump);
    for (id, pending) in group.pending.from(Id::MIN) {
        dump.extend(raw_id(id));
        dump.extend(pending.delivery.at_ms.to_le_bytes());
        write_length(pending.delivery.count as usize, dump);
    }
    write_length(group.consumers.len(), dump);
    for (name, consumer) in &group.consumers {
        write_text(name, dump);
        dump.extend(consumer.times.seen_ms.to_le_bytes());
        if form >= FORM_7_2 {
            dump.extend(consumer.times.active_ms.unwrap_or(u64::MAX).to_le_bytes());
        }
        write_length(consumer.ids.count(), dump);
        consumer.ids.from(Id::MIN).for_each(|(id, ())| dump.extend(raw_id(id)));
    }
    if form >= FORM_8_8 {
        write_length(group.released.len(), dump);
        group.released.iter().for_each(|(_, id)| dump.extend(raw_id(*id)));
    }
}

fn write_producers(producers: &Producers, now_ms: u64, dump: &mut Vec<u8>) {
    let Ledger { window, added, duplicates } = producers.ledger;
    write_length(window.duration_s as usize, dump);
    write_length(window.count_max as usize, dump);
    write_length(producers.live(now_ms).count(), dump);
    for (name, receipts) in producers.live(now_ms) {
        write_text(name, dump);
        write_length(receipts.clone().count(), dump);
        for receipt in receipts {
            write_text(receipt.message, dump);
            write_id(receipt.id, dump);
        }
    }
    write_length(added as usize, dump);
    write_length(duplicates as usize, dump);
}

fn write_id(id: Id, dump: &mut Vec<u8>) {
    write_length(id.ms as usize, dump);
    write_length(id.sequence as usize, dump);
}

fn raw_id(id: Id) -> [u8; 16] {
    id.bits().to_be_bytes()
}

/// A listpack while it is written: see `keys::dump::packed`.
struct Listpack {
    bytes: Vec<u8>,
    count: usize,
    /// A length of 14, 21 or 28 ones takes a byte more, as in Redis 7.0. Redis 8.8 and Valkey 9.1 refuse that.
    pads_lengths: bool,
}

impl Listpack {
    fn number(&mut self, number: u64) {
        match number {
            0..0x80 => self.push(&[number as u8], &[]),
            0x80..0x8000 => self.push(&[0xf1], &(number as u16).to_le_bytes()),
            _ => self.push(&[0xf4], &number.to_le_bytes()),
        }
    }

    fn text(&mut self, packed: &[u8]) {
        let mut digits = Digits::default();
        let text = Text::read(packed).text(&mut digits);
        let [a, b, c, d] = (text.len() as u32).to_le_bytes();
        match text.len() {
            0..0x40 => self.push(&[0x80 | a], text),
            0x40..0x1000 => self.push(&[0xe0 | b, a], text),
            _ => self.push(&[0xf0, a, b, c, d], text),
        }
    }

    fn push(&mut self, head: &[u8], body: &[u8]) {
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(body);
        // The length again, to be read backwards: 7 bits a byte.
        let length = head.len() + body.len();
        let highest = ((length + usize::from(self.pads_lengths && length > 127)).ilog2() / 7) as usize;
        let byte = |place: usize| (length >> (7 * place)) as u8 & 0x7f | u8::from(place < highest) << 7;
        self.bytes.extend((0..=highest).rev().map(byte));
        self.count += 1;
    }
}

/// The packed form of a dump's body, to be checked by the caller. Total: any bytes. The stream may be as long as a text of `input`.
pub(crate) fn read(form: u8, input: &mut DumpReader<'_>, entry_bytes_max: usize) -> Option<Vec<u8>> {
    let mut stream = Stream::default();
    for _ in 0..input.length()? {
        let first = id_of_raw((*input.text()?).try_into().ok()?);
        let mut texts = Vec::new();
        listpack(&input.text()?, &mut |text| {
            collection::Packed::of(text).parts().iter().for_each(|part| texts.extend_from_slice(part));
            true
        })?;
        read_node(first, Run::new(&texts), &mut |entry| {
            input.is_too_long |=
                entry.names.len() + entry.texts.len() > entry_bytes_max || stream.packed_bytes() > input.text_bytes_max;
            stream.apply(&mut Scope::default(), (!input.is_too_long).then_some(Change::Entry(entry))?)
        })?;
    }
    let count = input.length().filter(|count| *count == stream.entries.count() as u64)?;
    stream.head = Head { last: read_id(input)?, deleted: Id::MIN, added: count };
    if form != FORM_5_0 {
        read_id(input)?;
        (stream.head.deleted, stream.head.added) = (read_id(input)?, input.length()?);
    }
    for _ in 0..input.length()? {
        read_group(form, input, &mut stream)?;
    }
    if form >= FORM_8_6 {
        read_producers(input, &mut stream)?;
    }
    Some(Content::Large(&stream).packed().into_owned())
}

fn read_node(first: Id, mut texts: Run<'_, Members>, found: &mut dyn FnMut(Entry<'_>) -> Option<()>) -> Option<()> {
    let number = |texts: &mut Run<'_, Members>| match Text::read(texts.next()?) {
        Text::Number(number) => Some(number as u64),
        _ => None,
    };
    let (count, names_count) = (number(&mut texts)?.checked_add(number(&mut texts)?)?, number(&mut texts)?);
    let names = take(&mut texts, names_count)?;
    number(&mut texts)?;
    for _ in 0..count {
        let (flags, ms, sequence) = (number(&mut texts)?, number(&mut texts)?, number(&mut texts)?);
        let id = Id { ms: first.ms.wrapping_add(ms), sequence: first.sequence.wrapping_add(sequence) };
        let (pairs_count, names, width) =
            if flags & SAME_NAMES == 0 { (number(&mut texts)?, &[][..], 2) } else { (names_count, names, 1) };
        let entry =
            Entry { id, pairs_count: pairs_count as usize, names, texts: take(&mut texts, pairs_count.checked_mul(width)?)? };
        number(&mut texts)?;
        if flags & DELETED == 0 {
            found((pairs_count > 0).then_some(entry)?)?;
        }
    }
    texts.bytes.is_empty().then_some(())
}

/// The next texts together.
fn take<'a>(texts: &mut Run<'a, Members>, count: u64) -> Option<&'a [u8]> {
    let all = texts.bytes;
    (0..count).try_for_each(|_| texts.next().map(drop))?;
    Some(&all[..all.len() - texts.bytes.len()])
}

fn read_group(form: u8, input: &mut DumpReader<'_>, stream: &mut Stream) -> Option<()> {
    let name = input.text().filter(|name| super::check_name(name).is_ok() && !stream.groups.by_name.contains_key(&**name))?;
    let last = read_id(input)?;
    let read = if form == FORM_5_0 { Counts::of(View::Large(stream)).added_up_to(last) } else { Some(input.length()? as i64) };
    let group = Change::Group(&name, Progress { last, read: read.filter(|read| *read != -1) });
    stream.apply(&mut Scope::default(), group)?;
    let mut unowned = IdMap::default();
    for _ in 0..input.length()? {
        let (id, at_ms) = (id_of_raw(input.array()?), u64::from_le_bytes(input.array()?));
        unowned.insert(id, Delivery { at_ms, count: input.length()? }).is_none().then_some(())?;
    }
    for _ in 0..input.length()? {
        let is_new =
            |consumer: &[u8]| View::Large(stream).group(&name).is_some_and(|group| !group.consumers.contains_key(consumer));
        let consumer = input.text().filter(|consumer| super::check_name(consumer).is_ok() && is_new(consumer))?;
        let seen_ms = u64::from_le_bytes(input.array()?);
        let active_ms =
            Some(if form >= FORM_7_2 { u64::from_le_bytes(input.array()?) } else { seen_ms }).filter(|ms| *ms < u64::MAX);
        let mut scope = Scope::default();
        stream.apply(&mut scope, group)?;
        stream.apply(&mut scope, Change::Consumer(&consumer, Times { seen_ms, active_ms }))?;
        for _ in 0..input.length()? {
            let id = id_of_raw(input.array()?);
            stream.apply(&mut scope, Change::Pending(id, unowned.remove(id)?))?;
        }
        input.is_too_long |= stream.packed_bytes() > input.text_bytes_max;
        (!input.is_too_long).then_some(())?;
    }
    if form >= FORM_8_8 {
        let mut scope = Scope::default();
        stream.apply(&mut scope, group)?;
        for turn in 0..input.length()? {
            let id = id_of_raw(input.array()?);
            stream.apply(&mut scope, Change::Released(id, Release { turn, count: unowned.remove(id)?.count }))?;
        }
    }
    input.is_too_long |= stream.packed_bytes() > input.text_bytes_max;
    (unowned.count() == 0 && !input.is_too_long).then_some(())
}

fn read_producers(input: &mut DumpReader<'_>, stream: &mut Stream) -> Option<()> {
    let window = Window::checked(input.length()?, input.length()?)?;
    let is_name = |name: &Cow<'_, [u8]>| super::check_name(name).is_ok();
    for _ in 0..input.length()? {
        let producer = input.text().filter(is_name)?;
        for _ in 0..input.length().filter(|count| *count <= window.count_max)? {
            let (message, id) = (input.text().filter(is_name)?, read_id(input)?);
            stream.producers.apply(Change::Receipt(Receipt { producer: &producer, message: &message, id }))?;
            input.is_too_long |= stream.packed_bytes() > input.text_bytes_max;
            (!input.is_too_long).then_some(())?;
        }
    }
    stream.producers.apply(Change::Ledger(Ledger { window, added: input.length()?, duplicates: input.length()? }))
}

fn read_id(input: &mut DumpReader<'_>) -> Option<Id> {
    Some(Id { ms: input.length()?, sequence: input.length()? })
}

fn id_of_raw(bytes: [u8; 16]) -> Id {
    Id::from_bits(u128::from_be_bytes(bytes))
}

/// The flags of an entry.
const DELETED: u64 = 1;
const SAME_NAMES: u64 = 2;
