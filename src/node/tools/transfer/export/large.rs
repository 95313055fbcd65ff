//! Writes a value that is too large for one DUMP, while it arrives.
//!
//! A node sends GET, LRANGE, SMEMBERS, ZRANGE and HGETALL in pieces, from a snapshot and with the count in front. So no core stalls, no
//! member comes twice, and each element goes from the socket to the file.
//!
//! Lives here: the plain forms of these types, and hashes with expiring fields. Not here: streams (`stream`), small values (`values`).

use std::io::Read;

use super::file::Version;
use super::output::Output;
use super::replies::Link;
use super::values::{Key, Written};
use super::{form, stream};
use crate::call::parse_double;
use crate::node::tools::transfer::arguments::Family;
use crate::node::tools::transfer::connection::Header;
use crate::node::tools::transfer::sorter::failure;

/// Two connections to one node, in the database of a key.
pub(in crate::node::tools::transfer) struct Links<'a> {
    /// For the long reply.
    pub main: &'a mut Link,
    /// For questions about its elements meanwhile.
    pub side: &'a mut Link,
}

/// Writes the record of a key. If the key is not stored after all, the caller drops what was written.
pub(super) fn write(links: Links<'_>, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Written, String> {
    let link = &mut *links.main;
    link.send(&[b"TYPE", key.name]);
    let (form, words): (u8, &[&[u8]]) = match &link.text()?[..] {
        b"none" => return Ok(Written::Gone),
        b"stream" => return stream::write(links, key, family, output),
        b"hash" => return write_hash(links, key, family, output),
        b"string" => (form::STRING, &[b"GET", key.name]),
        b"list" => (form::LIST, &[b"LRANGE", key.name, b"0", b"-1"]),
        b"set" => (form::SET, &[b"SMEMBERS", key.name]),
        b"zset" => (form::SORTED_SET, &[b"ZRANGE", key.name, b"0", b"-1", b"WITHSCORES"]),
        _ => return Ok(Written::Embedded),
    };
    link.send(words);
    output.key(form, key.name, key.deadline_ms)?;
    match link.header_if_present()? {
        None | Some(Header::Array(0)) => return Ok(Written::Gone),
        Some(Header::Bulk(size)) => {
            output.length(size)?;
            link.connection.copy_bulk(size, |piece| output.put(piece))?;
        }
        Some(Header::Array(count)) => {
            let count = if form == form::SORTED_SET { count / 2 } else { count };
            output.length(count as u64)?;
            for _ in 0..count {
                copy_text(link, output)?;
                if form == form::SORTED_SET {
                    output.put(&parse_double(&link.text()?).ok_or_else(|| link.unexpected())?.to_le_bytes())?;
                }
            }
        }
        Some(_) => return Err(link.unexpected()),
    }
    Ok(Written::Stored(Version::Redis5))
}

fn copy_text(link: &mut Link, output: &mut Output) -> Result<(), String> {
    let Header::Bulk(size) = link.header()? else { return Err(link.unexpected()) };
    output.length(size)?;
    link.connection.copy_bulk(size, |piece| output.put(piece))
}

/// The form of a hash depends on the deadlines of all its fields, so the fields wait in scratch files.
fn write_hash(links: Links<'_>, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Written, String> {
    links.main.send(&[b"HGETALL", key.name]);
    let Some(Header::Array(texts_count)) = links.main.header_if_present()? else { return Ok(Written::Gone) };
    let mut fields = Fields::new()?;
    let (mut batch, mut batch_bytes) = (Vec::new(), 0);
    for left_count in (0..texts_count / 2).rev() {
        let (name, start) = (links.main.text()?, fields.pairs.size);
        fields.pairs.text(&name)?;
        copy_text(links.main, &mut fields.pairs)?;
        batch_bytes += name.len();
        batch.push(Field { name, size: fields.pairs.size - start });
        if left_count == 0 || batch.len() == BATCH_FIELDS || batch_bytes > BATCH_BYTES {
            for (field, deadline_ms) in batch.iter().zip(deadlines(links.side, key.name, &batch)?) {
                fields.note(field.size, deadline_ms)?;
            }
            (batch, batch_bytes) = (Vec::new(), 0);
        }
    }
    let form = match (fields.earliest_ms, family) {
        _ if fields.live_count == 0 => return Ok(Written::Gone),
        (None, _) => HashForm::Plain,
        (Some(earliest_ms), Some(Family::Redis)) => HashForm::Redis { earliest_ms },
        (Some(_), Some(Family::Valkey)) => HashForm::Valkey,
        (Some(_), _) => return Ok(Written::ExpiringFields),
    };
    fields.write(form, key, output)
}

struct Field {
    name: Vec<u8>,
    /// Of its name and value in the file.
    size: u64,
}

/// The replies of HPEXPIRETIME.
fn deadlines(link: &mut Link, key: &[u8], fields: &[Field]) -> Result<Vec<i64>, String> {
    let count = fields.len().to_string();
    let mut words = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
    words.extend(fields.iter().map(|field| &field.name[..]));
    link.send(&words);
    match link.header_or_error()? {
        Header::Array(count) if count == fields.len() => fields.iter().map(|_| link.number()).collect(),
        Header::Error(text) if text.starts_with("WRONGTYPE") => Ok(vec![DELETED; fields.len()]),
        // Releases before 0.9.0 have no such deadlines.
        Header::Error(text) if text.starts_with("ERR unknown command") => Ok(vec![PERSISTENT; fields.len()]),
        Header::Error(text) => Err(link.refusal(&text)),
        _ => Err(link.unexpected()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HashForm {
    Plain,
    /// In front of each field, 0 or its deadline's distance from the earliest one plus 1.
    Redis {
        earliest_ms: u64,
    },
    /// Behind each value, its deadline or -1.
    Valkey,
}

/// The fields of one hash.
struct Fields {
    /// Names and values, as the file has them.
    pairs: Output,
    /// For each pair its size and its deadline, 8 bytes each.
    notes: Output,
    live_count: u64,
    earliest_ms: Option<u64>,
}

impl Fields {
    fn new() -> Result<Self, String> {
        let (pairs, notes) = (Output::scratch()?, Output::scratch()?);
        Ok(Self { pairs, notes, live_count: 0, earliest_ms: None })
    }

    fn note(&mut self, size: u64, deadline_ms: i64) -> Result<(), String> {
        self.live_count += u64::from(deadline_ms != DELETED);
        self.earliest_ms = self.earliest_ms.into_iter().chain(u64::try_from(deadline_ms).ok()).min();
        self.notes.put([size.to_le_bytes(), deadline_ms.to_le_bytes()].as_flattened())
    }

    fn write(mut self, form: HashForm, key: &Key<'_>, output: &mut Output) -> Result<Written, String> {
        let (number, version) = match form {
            HashForm::Plain => (form::HASH, Version::Redis5),
            HashForm::Redis { .. } => (form::EXPIRING_HASH_OF_REDIS, Version::Redis74),
            HashForm::Valkey => (form::EXPIRING_HASH_OF_VALKEY, Version::Valkey9),
        };
        output.key(number, key.name, key.deadline_ms)?;
        if let HashForm::Redis { earliest_ms } = form {
            output.put(&earliest_ms.to_le_bytes())?;
        }
        output.length(self.live_count)?;
        let (mut pairs, mut notes, mut note) = (self.pairs.reader()?, self.notes.reader()?, [[0; 8]; 2]);
        for _ in 0..self.notes.size / size_of_val(&note) as u64 {
            notes.read_exact(note.as_flattened_mut()).map_err(failure)?;
            let (size, deadline_ms) = (u64::from_le_bytes(note[0]), i64::from_le_bytes(note[1]));
            if deadline_ms == DELETED {
                pairs.seek_relative(size as i64).map_err(failure)?;
                continue;
            }
            if let HashForm::Redis { earliest_ms } = form {
                output.length(u64::try_from(deadline_ms).map_or(0, |deadline_ms| deadline_ms - earliest_ms + 1))?;
            }
            output.copy(&mut pairs, size)?;
            if form == HashForm::Valkey {
                output.put(&deadline_ms.to_le_bytes())?;
            }
        }
        Ok(Written::Stored(version))
    }
}

/// The replies of HPEXPIRETIME that are no deadline.
const PERSISTENT: i64 = -1;
const DELETED: i64 = -2;
/// Fields whose deadlines are asked for at once, and the size of their names that ends a batch earlier.
const BATCH_FIELDS: usize = 1000;
const BATCH_BYTES: usize = 64 << 10;
