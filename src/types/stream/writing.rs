//! The commands that add and remove entries: `XADD`, `XTRIM`, `XDEL`, `XSETID`.
//!
//! ```text
//!   XTRIM -->  | 1-0 | 1-1 | 4-0 | .. | 9-2 |  <-- XADD
//! ```
//!
//! Lives here: their words and effects. Not here: how much is trimmed (`trimming`), the forms (`access`).

use std::cell::Cell;

use super::access::{self, Edit, View};
use super::changes::Change;
use super::entry::Entry;
use super::id::{self, Id};
use super::idempotence::{self, Message};
use super::packed::{self, Head, Packed};
use super::trimming::Trim;
use super::{CLASS, NO_KEY, SPACE_KEPT_BYTES_MAX, check_ring, integer, is};
use crate::call::{Done, Fault, Kind, New, Put, Work};
use crate::types::collection::PACKED_BYTES_MAX;

/// `XADD key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [IDMP ..|IDMPAUTO ..] [MAXLEN|MINID ..] id name value ..`
pub(super) fn add(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, (addition, pairs)) = (words[1], Addition::parse(&words[2..])?);
    if let Some(id) = find_duplicate(work, key, &addition)? {
        idempotence::count_duplicate(work, key)?;
        id.answer(&mut work.answer);
        return Ok(Done::Answered);
    }
    let mut spaces = SPACES.take();
    spaces.iter_mut().for_each(Vec::clear);
    let [texts, whole] = &mut spaces;
    let added = append(work, key, &addition, Entry::of(Id::MIN, pairs, texts), whole);
    if texts.capacity() <= SPACE_KEPT_BYTES_MAX {
        SPACES.set(spaces);
    }
    let Some((id, trimmed)) = added? else {
        work.answer.null();
        return Ok(Done::Answered);
    };
    work.event(CLASS, "xadd", key);
    if trimmed > 0 {
        work.event(CLASS, "xtrim", key);
    }
    id.answer(&mut work.answer);
    Ok(Done::Answered)
}

/// The options and the id of `XADD`.
struct Addition<'a> {
    wish: Wish,
    trim: Trim,
    creates: bool,
    message: Option<Message<'a>>,
}

impl<'a> Addition<'a> {
    /// Also returns the names and values.
    #[inline]
    fn parse<'w>(mut rest: &'w [&'a [u8]]) -> Result<(Self, &'w [&'a [u8]]), Fault> {
        let (mut trim, mut creates, mut message) = (Trim::default(), true, None);
        let wish = loop {
            rest = trim.parse(rest)?;
            if let Some(behind) = Message::parse(rest, &mut message)? {
                rest = behind;
                continue;
            }
            let Some((word, behind)) = rest.split_first() else { break Wish::Any };
            rest = behind;
            match is(word, "nomkstream") {
                true => creates = false,
                false => break Wish::parse(word)?,
            }
        };
        // Redis refuses a whole id too, but sends one to its replicas and its append-only file.
        if message.is_some() && matches!(wish, Wish::Within(_)) {
            return Err(Fault::Line("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"));
        }
        trim.check()?;
        if rest.is_empty() || rest.len() % 2 == 1 {
            return Err(Fault::Arity);
        }
        if wish == Wish::Exactly(Id::MIN) {
            return Err(Fault::Line("ERR The ID specified in XADD must be greater than 0-0"));
        }
        message.iter_mut().for_each(|message| message.name_by(rest));
        Ok((Self { wish, trim, creates, message }, rest))
    }
}

/// The id of the entry that an idempotent producer's message has become before.
#[inline]
fn find_duplicate(work: &mut Work<'_>, key: &[u8], addition: &Addition<'_>) -> Result<Option<Id>, Fault> {
    let (Some(message), now_ms) = (&addition.message, work.now.unix_ms) else { return Ok(None) };
    check_ring(work.keys)?;
    let known = access::read(work.keys, key, |view| Ok(view.and_then(|view| message.find(view, now_ms))))?;
    // Another whole id is the decision of a Redis whose receipt had expired.
    Ok(known.filter(|id| [Wish::Any, Wish::Exactly(*id)].contains(&addition.wish)))
}

/// Returns the id of the new entry and how many were trimmed; `None` where no stream is there or may be made.
fn append(
    work: &mut Work<'_>,
    key: &[u8],
    Addition { wish, trim, creates, message }: &Addition<'_>,
    entry: Entry<'_>,
    space: &mut Vec<u8>,
) -> Result<Option<(Id, usize)>, Fault> {
    // An entry travels to other nodes in one frame.
    if entry.texts.len() > PACKED_BYTES_MAX && entry.texts.len() > work.keys.value_bytes_max() {
        return Err(Fault::TooLarge);
    }
    let (view, deadline) = match work.keys.get(key) {
        Some(stored) => (access::view_of(stored.kind, &stored.value)?, stored.deadline),
        None if *creates => (View::Small(Packed::default()), None),
        None => return Ok(None),
    };
    let entry = Entry { id: wish.id(view.head().last, work.now.unix_ms)?, ..entry };
    if let View::Small(old) = view
        && old.groups.is_empty()
        && message.is_none()
        && old.entries.len() + entry.packed_bytes() <= PACKED_BYTES_MAX
    {
        let (packed, trimmed) = append_packed(old, entry, trim, space);
        work.keys.put(key, Put { kind: Kind::STREAM, value: New::Packed(packed), deadline, client_flags: 0 })?;
        return Ok(Some((entry.id, trimmed)));
    }
    let mut edit = Edit::open(work.keys, key)?;
    edit.apply(Change::Add(entry));
    let trimmed = trim.apply(&mut edit);
    idempotence::sweep(&mut edit, work.now.unix_ms);
    message.iter().for_each(|message| message.note(&mut edit, entry.id));
    edit.save(work.keys, key)?;
    Ok(Some((entry.id, trimmed)))
}

/// The packed form with one more entry, and how many were trimmed.
fn append_packed<'s>(old: Packed<'_>, entry: Entry<'_>, trim: &Trim, space: &'s mut Vec<u8>) -> (&'s [u8], usize) {
    space.resize(FRONT_BYTES_MAX, 0);
    space.extend_from_slice(old.entries);
    entry.write(space);
    let (head, count, end) = (old.head.with(entry.id), old.count + 1, space.len());
    let new = Packed { head, count, entries: &space[FRONT_BYTES_MAX..], groups: &[] };
    let trimmed = trim.count(View::Small(new));
    let first = FRONT_BYTES_MAX + new.run().offset(trimmed);
    packed::write_front(head, count - trimmed, end - first, space);
    let start = first - (space.len() - end);
    space.copy_within(end.., start);
    (&space[start..end], trimmed)
}

/// The id that `XADD` is asked for.
#[derive(Clone, Copy, PartialEq)]
enum Wish {
    /// `*`
    Any,
    /// `ms-*`
    Within(u64),
    Exactly(Id),
}

impl Wish {
    fn parse(word: &[u8]) -> Result<Self, Fault> {
        match word {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] if ms.contains(&b'-') => Err(id::INVALID),
            [ms @ .., b'-', b'*'] => Ok(Self::Within(Id::parse(ms)?.ms)),
            _ => Id::parse(word).map(Self::Exactly),
        }
    }

    /// The id behind `last`. A clock that is late, such as that of a ring's next coordinator, goes on behind it too.
    fn id(self, last: Id, now_ms: u64) -> Result<Id, Fault> {
        let next =
            last.next().ok_or(Fault::Line("ERR The stream has exhausted the last possible ID, unable to add more items"))?;
        let id = match self {
            Self::Any => next.max(Id { ms: now_ms, sequence: 0 }),
            Self::Within(ms) if ms == next.ms => next,
            Self::Within(ms) => Id { ms, sequence: 0 },
            Self::Exactly(id) => id,
        };
        let too_small = Fault::Line("ERR The ID specified in XADD is equal or smaller than the target stream top item");
        if id > last { Ok(id) } else { Err(too_small) }
    }
}

/// `XTRIM key MAXLEN|MINID .. [KEEPREF|DELREF|ACKED]`
pub(super) fn trim(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, trim) = (words[1], Trim::parse_all(&words[2..])?);
    let mut count = 0;
    if access::read(work.keys, key, |view| Ok(view.is_some_and(|view| trim.has_effect(view))))? {
        let mut edit = Edit::open(work.keys, key)?;
        count = trim.apply(&mut edit);
        edit.save(work.keys, key)?;
        work.event(CLASS, "xtrim", key);
    }
    work.answer.integer(count as i64);
    Ok(Done::Answered)
}

/// `XDEL key id ..`
pub(super) fn delete(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, ids) = (words[1], &words[2..]);
    let has_any = access::read(work.keys, key, |view| match view {
        Some(view) => ids.iter().try_fold(false, |has_any, word| Id::parse(word).map(|id| has_any || view.find(id).is_some())),
        None => Ok(false),
    })?;
    let mut count = 0;
    if has_any {
        let mut edit = Edit::open(work.keys, key)?;
        for id in ids.iter().filter_map(|word| Id::parse(word).ok()) {
            if edit.view().find(id).is_some() {
                edit.apply(Change::Erase(id));
                count += 1;
            }
        }
        edit.save(work.keys, key)?;
        work.event(CLASS, "xdel", key);
    }
    work.answer.integer(count);
    Ok(Done::Answered)
}

/// `XSETID key id [ENTRIESADDED count] [MAXDELETEDID id]`
pub(super) fn set_id(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, last, mut added, mut deleted) = (words[1], Id::parse(words[2])?, None, Id::MIN);
    for option in words[3..].chunks(2) {
        match option {
            [name, count] if is(name, "entriesadded") => {
                added = Some(u64::try_from(integer(count)?).map_err(|_| Fault::Line("ERR entries_added must be positive"))?);
            }
            [name, id] if is(name, "maxdeletedid") => deleted = Id::parse(id)?,
            _ => return Err(Fault::SYNTAX),
        }
        if last < deleted {
            return Err(Fault::Line("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id"));
        }
    }
    let old = access::read(work.keys, key, |view| match view.ok_or(NO_KEY)? {
        view if last < view.head().deleted => {
            Err(Fault::Line("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"))
        }
        view if last < view.top() => {
            Err(Fault::Line("ERR The ID specified in XSETID is smaller than the target stream top item"))
        }
        view if added.is_some_and(|added| added < view.count() as u64) => {
            Err(Fault::Line("ERR The entries_added specified in XSETID is smaller than the target stream length"))
        }
        view => Ok(view.head()),
    })?;
    let deleted = if deleted == Id::MIN { old.deleted } else { deleted };
    let mut edit = Edit::open(work.keys, key)?;
    edit.apply(Change::Head(Head { last, deleted, added: added.unwrap_or(old.added) }));
    edit.save(work.keys, key)?;
    work.event(CLASS, "xsetid", key);
    work.answer.ok();
    Ok(Done::Answered)
}

thread_local! {
    /// Memory for the texts of a new entry, and for the small stream that gets it.
    static SPACES: Cell<[Vec<u8>; 2]> = const { Cell::new([Vec::new(), Vec::new()]) };
}

/// Seven numbers stand in front of the entries.
const FRONT_BYTES_MAX: usize = 70;
