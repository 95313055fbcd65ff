//! Idempotent producers: `IDMP` and `IDMPAUTO` of `XADD`, `XCFGSET`, `XIDMPRECORD`.
//!
//! ```text
//!   XADD s IDMP p m * ..  --> 5-0, and a receipt          the same again --> 5-0, and no entry
//! ```
//!
//! Lives here: their words and effects. Not here: receipts in memory (`producers`), the rest of `XADD` (`writing`).

use std::borrow::Cow;

use xxhash_rust::xxh3::Xxh3Default;

use super::access::{self, Edit, View};
use super::changes::{Change, Ledger, Receipt, Window};
use super::id::Id;
use super::producers::Subject;
use super::{NAME_BYTES_MAX, NO_KEY, check_ring, integer, is};
use crate::call::{Done, Fault, Work};

/// The names by which a producer's message is recognised.
pub(super) struct Message<'a> {
    producer: &'a [u8],
    /// Empty for `IDMPAUTO`, until `name_by`.
    name: Cow<'a, [u8]>,
}

impl<'a> Message<'a> {
    /// Reads `IDMP producer message` or `IDMPAUTO producer` into `found`, and returns the other words. `None` if they begin otherwise.
    pub fn parse<'w>(words: &'w [&'a [u8]], found: &mut Option<Self>) -> Result<Option<&'w [&'a [u8]]>, Fault> {
        let (option, producer, name, rest) = match words {
            [option, producer, rest @ ..] if is(option, "idmpauto") => ("IDMPAUTO", *producer, None, rest),
            [option, producer, name, rest @ ..] if is(option, "idmp") => ("IDMP", *producer, Some(*name), rest),
            _ => return Ok(None),
        };
        if found.is_some() {
            return Err(Fault::Line("ERR syntax error, IDMP/IDMPAUTO specified multiple times"));
        }
        if producer.is_empty() || name.is_some_and(<[u8]>::is_empty) {
            let empty = if producer.is_empty() { "producer" } else { "idempotent" };
            return Err(Fault::Text(format!("ERR syntax error, {option} requires a non-empty {empty} ID")));
        }
        *found = Some(Self::new(producer, name.unwrap_or_default())?);
        Ok(Some(rest))
    }

    fn new(producer: &'a [u8], name: &'a [u8]) -> Result<Self, Fault> {
        if producer.len().max(name.len()) > NAME_BYTES_MAX {
            return Err(Fault::Line("ERR a producer ID or an idempotent ID may have 4096 bytes at most; choose a shorter one"));
        }
        Ok(Self { producer, name: name.into() })
    }

    /// Names a message of `IDMPAUTO` by its fields and values, in any order. The hash is Redis's, so that receipts hold in both servers.
    pub fn name_by(&mut self, pairs: &[&[u8]]) {
        if !self.name.is_empty() {
            return;
        }
        let (mut sums, mut xors) = ([0u64; 2], [0u64; 2]);
        for pair in pairs.chunks(2) {
            let mut hasher = Xxh3Default::new();
            [pair[0], &(pair[0].len() as u64).to_le_bytes(), pair[1]].iter().for_each(|bytes| hasher.update(bytes));
            let hash = hasher.digest128();
            for (half, hash) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
                sums[half] = sums[half].wrapping_add(hash);
                xors[half] ^= hash;
            }
        }
        self.name = [0, 1].map(|half| (sums[half] ^ xors[1 - half].rotate_left(1)).to_le_bytes()).concat().into();
    }

    /// The id of the entry that this message has become before.
    pub fn find(&self, view: View<'_>, now_ms: u64) -> Option<Id> {
        view.producers()?.find(self.producer, &self.name, now_ms)
    }

    /// Gives the message its receipt, in place of the producer's oldest if it has too many.
    pub fn note(&self, edit: &mut Edit<'_>, id: Id) {
        let ledger = edit.view().ledger();
        edit.apply_all([
            Change::Ledger(Ledger { added: ledger.added.wrapping_add(1), ..ledger }),
            Change::Receipt(Receipt { producer: self.producer, message: &self.name, id }),
        ]);
        if let Some(oldest) = edit.view().producers().and_then(|producers| producers.surplus(self.producer)) {
            forget(edit, &oldest);
        }
    }
}

/// Counts a repeated message. It is a write, so the reply also waits for the replicas and the log that the first attempt may have missed.
pub(super) fn count_duplicate(work: &mut Work<'_>, key: &[u8]) -> Result<(), Fault> {
    let mut edit = Edit::open(work.keys, key)?;
    let ledger = edit.view().ledger();
    edit.apply(Change::Ledger(Ledger { duplicates: ledger.duplicates.wrapping_add(1), ..ledger }));
    edit.save(work.keys, key)
}

/// Removes some expired receipts.
#[inline]
pub(super) fn sweep(edit: &mut Edit<'_>, now_ms: u64) {
    for _ in 0..RECEIPTS_SWEPT {
        let Some(expired) = edit.view().producers().and_then(|producers| producers.expired(now_ms)) else { return };
        forget(edit, &expired);
    }
}

fn forget(edit: &mut Edit<'_>, Subject { producer, message }: &Subject) {
    edit.apply_all([Change::ReceiptGone { producer, message }]);
}

/// `XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]`. Another window begins without receipts.
pub(super) fn configure(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let key = words[1];
    let ledger = access::read(work.keys, key, |view| Ok(view.ok_or(NO_KEY)?.ledger()))?;
    let window = parse_window(&words[2..], ledger.window)?;
    if window != ledger.window {
        check_ring(work.keys)?;
        let mut edit = Edit::open(work.keys, key)?;
        edit.apply_all([Change::Ledger(Ledger { window, ..ledger }), Change::ReceiptsGone]);
        edit.save(work.keys, key)?;
    }
    work.answer.ok();
    Ok(Done::Answered)
}

fn parse_window(words: &[&[u8]], old: Window) -> Result<Window, Fault> {
    if words.is_empty() {
        return Err(Fault::Line("ERR At least one parameter must be specified"));
    }
    let (mut duration_s, mut count_max) = (None, None);
    for option in words.chunks(2) {
        let (found, name, most, unit) = match option {
            [name, _] if is(name, "idmp-duration") => (&mut duration_s, "IDMP-DURATION", Window::MAX.duration_s, "seconds"),
            [name, _] if is(name, "idmp-maxsize") => (&mut count_max, "IDMP-MAXSIZE", Window::MAX.count_max, "entries"),
            _ => return Err(Fault::SYNTAX),
        };
        if found.is_some() {
            return Err(Fault::Text(format!("ERR {name} specified multiple times")));
        }
        let number = u64::try_from(integer(option[1])?).ok().filter(|number| (1..=most).contains(number));
        *found = Some(number.ok_or_else(|| Fault::Text(format!("ERR {name} must be between 1 and {most} {unit}")))?);
    }
    Ok(Window { duration_s: duration_s.unwrap_or(old.duration_s), count_max: count_max.unwrap_or(old.count_max) })
}

/// `XIDMPRECORD key producer message id`, by which a rewritten append-only file keeps receipts.
pub(super) fn record(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let (key, id, now_ms) = (words[1], Id::parse(words[4])?, work.now.unix_ms);
    let message = match (words[2], words[3]) {
        (b"", _) => return Err(Fault::Line("ERR producer ID must be non-empty")),
        (_, b"") => return Err(Fault::Line("ERR idempotent ID must be non-empty")),
        (producer, name) => Message::new(producer, name)?,
    };
    let known = access::read(work.keys, key, |view| {
        let view = view.ok_or(NO_KEY)?;
        view.find(id).ok_or(Fault::Line("ERR No such message in stream"))?;
        Ok(message.find(view, now_ms))
    })?;
    if known.is_some_and(|known| known != id) {
        return Err(Fault::Line("ERR IID already exists for this producer with a different stream ID"));
    }
    if known.is_none() {
        check_ring(work.keys)?;
        let mut edit = Edit::open(work.keys, key)?;
        sweep(&mut edit, now_ms);
        message.note(&mut edit, id);
        edit.save(work.keys, key)?;
    }
    work.answer.ok();
    Ok(Done::Answered)
}

/// Most expired receipts that one addition removes. It adds one at most, so they never pile up.
const RECEIPTS_SWEPT: usize = 16;
