//! The commands that rebuild a long stream with its groups.
//!
//! An entry may be pending, or have a producer's receipt, after it was deleted. But XCLAIM and XIDMPRECORD take only entries that exist.
//! So groups and receipts are built first, on stand-ins, while the true entries wait in a spool:
//!
//! ```text
//!   each group:  XGROUP CREATE | XADD stand-ins | XCLAIM each for its consumer | XTRIM all | XSETID 0-0
//!   a receipt:   XADD a stand-in | XIDMPRECORD | XTRIM all | XSETID 0-0
//!   then:        XADD the entries | XSETID | XGROUP SETID
//! ```
//!
//! Lives here: these commands. Not here: the forms (`rdb::stream`), the temporary name (`pieces`).

use std::io::{BufReader, Read, Write};

use super::pieces::Draft;
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::commands::Command;
use crate::node::tools::transfer::connection::{write_command, write_header, write_word};
use crate::node::tools::transfer::rdb::stream::{Entry, Id, Part};
use crate::node::tools::transfer::spool::{self, Spool};

#[derive(Default)]
pub(super) struct Stream {
    /// The commands that follow the groups.
    later: Spool,
    /// The pending entries of the present group, by rising id: id, time of delivery, count of deliveries.
    pending: Spool,
    group: Vec<u8>,
    consumer: Vec<u8>,
}

impl Stream {
    pub fn begin(draft: &mut Draft<'_>) -> Result<Self, Stop> {
        draft.send(b"XADD", &[b"0-1", b"", b""])?;
        draft.limit_life()?;
        remove_stand_ins(draft).map(|()| Self::default())
    }

    pub fn add(&mut self, draft: &mut Draft<'_>, part: Part<'_>) -> Result<(), Stop> {
        match part {
            Part::Entry(entry) => self.defer_entry(draft.name, entry),
            Part::Head { last, deleted, added_count } => {
                let [last, deleted, added] = [text(last), text(deleted), text(added_count)];
                self.defer(&[b"XSETID", draft.name, &last, b"ENTRIESADDED", &added, b"MAXDELETEDID", &deleted])
            }
            Part::Group { name, last, read_count } => {
                name.clone_into(&mut self.group);
                self.pending.clear();
                self.defer(&[b"XGROUP", b"SETID", draft.name, name, &text(last), b"ENTRIESREAD", &text(read_count)])?;
                change_group(draft, b"CREATE", name, b"0")
            }
            Part::Pending { id, delivered_ms, deliveries_count } => {
                let record = [&id.0.to_be_bytes()[..], &delivered_ms.to_be_bytes(), &deliveries_count.to_be_bytes()].concat();
                self.pending.write_all(&record).map_err(spool::failure)?;
                draft.send(b"XADD", &[&text(id), b"", b""])
            }
            Part::Consumer(name) => {
                name.clone_into(&mut self.consumer);
                change_group(draft, b"CREATECONSUMER", &self.group, name)
            }
            Part::Claimed(id) => {
                let [time, count] = self.delivery(draft, id)?.map(text);
                let (group, consumer) = (&self.group, &self.consumer);
                draft.send(
                    b"XCLAIM",
                    &[group, consumer, b"0", &text(id), b"TIME", &time, b"RETRYCOUNT", &count, b"FORCE", b"JUSTID"],
                )
            }
            Part::Released(id) => {
                let [_, count] = self.delivery(draft, id)?.map(text);
                draft.send(b"XNACK", &[&self.group, b"FAIL", b"IDS", b"1", &text(id), b"RETRYCOUNT", &count, b"FORCE"])
            }
            Part::GroupEnd => remove_stand_ins(draft),
            // With the defaults left out, the stream keeps a form that older servers load.
            Part::Idempotence { duration_s: 100, size: 100 } => Ok(()),
            Part::Idempotence { duration_s, size } => {
                draft.send(b"XCFGSET", &[b"IDMP-DURATION", &text(duration_s), b"IDMP-MAXSIZE", &text(size)])
            }
            Part::Receipt { producer, message, id } => {
                draft.send(b"XADD", &[&text(id), b"", b""])?;
                draft.send(b"XIDMPRECORD", &[producer, message, &text(id)])?;
                remove_stand_ins(draft)
            }
        }
    }

    pub fn end(self, draft: &mut Draft<'_>) -> Result<(), Stop> {
        let (mut later, mut command) = (BufReader::new(self.later.section(0..self.later.size())), Command::default());
        while draft.pipeline.piece_refusal.is_none() && command.read(&mut later, &mut 0)? {
            draft.begin(command.count())?;
            for index in 0..command.count() {
                draft.pipeline.streamed(command.length(index), |output| command.copy(index, output))?;
            }
        }
        Ok(())
    }

    fn defer(&mut self, words: &[&[u8]]) -> Result<(), Stop> {
        write_command(&mut self.later, words).map_err(spool::failure)
    }

    fn defer_entry(&mut self, name: &[u8], entry: Entry<'_>) -> Result<(), Stop> {
        write_header(&mut self.later, b'*', 3 + 2 * entry.pairs_count).map_err(spool::failure)?;
        let mut word = |word: &[u8]| write_word(&mut self.later, word).map_err(spool::failure);
        [b"XADD", name, &text(entry.id)].into_iter().try_for_each(&mut word)?;
        entry.texts(&mut word)
    }

    /// The time and the count of a pending entry's deliveries, by a binary search. An unknown id spoils the stream.
    fn delivery(&self, draft: &mut Draft<'_>, id: Id) -> Result<[u64; 2], Stop> {
        let mut range = 0..self.pending.size() / RECORD_BYTES;
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            let mut halves = [[0; 16]; 2];
            let mut record = self.pending.section(middle * RECORD_BYTES..self.pending.size());
            record.read_exact(halves.as_flattened_mut()).map_err(spool::failure)?;
            let [found, delivery] = halves.map(u128::from_be_bytes);
            match found.cmp(&id.0) {
                std::cmp::Ordering::Equal => return Ok([(delivery >> 64) as u64, delivery as u64]),
                std::cmp::Ordering::Less => range.start = middle + 1,
                std::cmp::Ordering::Greater => range.end = middle,
            }
        }
        draft.pipeline.piece_refusal = Some("a consumer has an entry that is not pending in its group".into());
        Ok([0; 2])
    }
}

fn change_group(draft: &mut Draft<'_>, change: &[u8], group: &[u8], last_word: &[u8]) -> Result<(), Stop> {
    draft.begin(5)?;
    [b"XGROUP", change, draft.name, group, last_word].iter().try_for_each(|word| draft.pipeline.word(word))
}

/// Unlike XDEL, XTRIM leaves no trace that keeps the ids from beginning anew.
fn remove_stand_ins(draft: &mut Draft<'_>) -> Result<(), Stop> {
    draft.send(b"XTRIM", &[b"MAXLEN", b"0"])?;
    draft.send(b"XSETID", &[b"0-0"])
}

fn text(value: impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}

const RECORD_BYTES: u64 = 32;
