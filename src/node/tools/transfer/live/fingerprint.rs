//! Fingerprints of keys, by which the switch compares the source and the node.
//!
//! Dumps of equal values differ, so values are read by ordinary commands, in pages. A digest is the sum of the hashes of a value's
//! parts, which may come in any order. One round trip takes the next page of all keys of a batch. Pages grow while a
//! round trip has few bytes, so that a large collection takes few of them.
//!
//! Left out, because a replica of Redis would differ there too: the cached estimate of a HyperLogLog; a stream's counters, its idle
//! consumers, and the times and counts of its deliveries.
//!
//! Lives here: reading one side. Not here: the verdict (`switch`).

use std::io::Read;

use xxhash_rust::xxh3::Xxh3;

use super::scan::{ask_deadline, read_deadline};
use super::source::{Commands, refusal};
use crate::node::tools::transfer::connection::{Connection, Header, Reply, is_about_changed_key};

#[derive(Clone, Default)]
pub(super) struct Fingerprint {
    /// The reply to TYPE. Empty if the key is missing or about to expire.
    pub kind: Vec<u8>,
    deadline_ms: Option<u64>,
    digest: u128,
    parts_count: u64,
    /// The key changed its type or vanished while it was read, or no node has its type.
    is_unknown: bool,
}

impl Fingerprint {
    pub fn is_missing(&self) -> bool {
        self.kind.is_empty() && !self.is_unknown
    }

    pub fn matches(&self, other: &Self, tolerance_ms: u64) -> bool {
        let are_deadlines_equal = match (self.deadline_ms, other.deadline_ms) {
            (Some(own), Some(other)) => own.abs_diff(other) <= tolerance_ms,
            (own, other) => own == other,
        };
        are_deadlines_equal && self.kind == other.kind && self.digest == other.digest && !self.is_unknown && !other.is_unknown
    }

    /// This key's deadline, if the other key has the same value and some deadline too.
    pub fn deadline_for(&self, other: &Self) -> Option<u64> {
        self.deadline_ms.filter(|ms| *ms < DEADLINE_MS_MAX && self.matches(other, u64::MAX))
    }

    fn add(&mut self, part: u128) {
        self.digest = self.digest.wrapping_add(part);
        self.parts_count += 1;
    }
}

pub(super) struct Reading {
    pub fingerprints: Vec<Fingerprint>,
    /// About the bytes of all replies.
    pub bytes: u64,
}

/// Reads keys of the selected database. Keys and fields whose deadlines are not after `horizon_ms` count as missing,
/// since they may expire between the readings of the two sides.
pub(super) fn read(
    connection: &mut Connection,
    commands: Commands,
    names: &[Vec<u8>],
    horizon_ms: u64,
) -> Result<Reading, String> {
    let mut reader = Reader {
        connection,
        commands,
        horizon_ms,
        hasher: Hasher(Xxh3::new()),
        bytes: 0,
        next: Vec::new(),
        page_parts: PAGE_PARTS_MIN,
    };
    let mut fingerprints = vec![Fingerprint::default(); names.len()];
    let mut pages: Vec<_> = (0..names.len()).map(|index| (index, Page::Head)).collect();
    while !pages.is_empty() {
        let (bytes_before, has_parts) = (reader.bytes, !matches!(pages[0].1, Page::Head));
        pages.iter().try_for_each(|(index, page)| reader.ask(&names[*index], page))?;
        for (index, page) in std::mem::take(&mut pages) {
            reader.read(page, &mut fingerprints[index])?;
            pages.extend(reader.next.drain(..).map(|page| (index, page)));
        }
        if has_parts {
            let fitting = reader.page_parts as u64 * ROUND_BYTES / (reader.bytes - bytes_before).max(1);
            reader.page_parts = (fitting as usize).clamp(PAGE_PARTS_MIN, PAGE_PARTS_MAX.min(4 * reader.page_parts));
        }
    }
    // A hash ends with its last field.
    let is_over = |key: &&mut Fingerprint| key.kind == b"hash" && key.parts_count == 0 && !key.is_unknown;
    fingerprints.iter_mut().filter(is_over).for_each(|key| *key = Fingerprint::default());
    Ok(Reading { fingerprints, bytes: reader.bytes })
}

/// One request about a key.
enum Page {
    Head,
    String,
    List { start: u64 },
    SortedSet { start: u64 },
    Set { cursor: Vec<u8> },
    Hash { cursor: Vec<u8> },
    FieldDeadlines { fields: Vec<Field> },
    Entries { start: Vec<u8> },
    LastId,
    Groups,
    Pending { group: Vec<u8>, start: Vec<u8> },
}

struct Field {
    name: Vec<u8>,
    /// Of the name and the value.
    hash: u128,
}

struct Reader<'a> {
    connection: &'a mut Connection,
    commands: Commands,
    horizon_ms: u64,
    hasher: Hasher,
    bytes: u64,
    /// The pages that follow from the last reply.
    next: Vec<Page>,
    /// The size of all pages of this round trip.
    page_parts: usize,
}

impl Reader<'_> {
    fn ask(&mut self, key: &[u8], page: &Page) -> Result<(), String> {
        let (connection, mut digits) = (&mut *self.connection, [itoa::Buffer::new(); 3]);
        let [count, first, last] = &mut digits;
        let count = count.format(self.page_parts).as_bytes();
        match page {
            Page::Head => connection.send(&[b"TYPE", key]).and_then(|()| ask_deadline(connection, self.commands, key)),
            Page::String => connection.send(&[b"GET", key]),
            Page::List { start } | Page::SortedSet { start } => {
                let (first, last) =
                    (first.format(*start).as_bytes(), last.format(start + self.page_parts as u64 - 1).as_bytes());
                match page {
                    Page::List { .. } => connection.send(&[b"LRANGE", key, first, last]),
                    _ => connection.send(&[b"ZRANGE", key, first, last, b"WITHSCORES"]),
                }
            }
            Page::Set { cursor } => connection.send(&[b"SSCAN", key, cursor, b"COUNT", count]),
            Page::Hash { cursor } => connection.send(&[b"HSCAN", key, cursor, b"COUNT", count]),
            Page::FieldDeadlines { fields } => {
                let head = [b"HPEXPIRETIME", key, b"FIELDS", first.format(fields.len()).as_bytes()];
                connection.send(&head.into_iter().chain(fields.iter().map(|field| &field.name[..])).collect::<Vec<_>>())
            }
            Page::Entries { start } => connection.send(&[b"XRANGE", key, start, b"+", b"COUNT", count]),
            Page::LastId => connection.send(&[b"XINFO", b"STREAM", key]),
            Page::Groups => connection.send(&[b"XINFO", b"GROUPS", key]),
            Page::Pending { group, start } => connection.send(&[b"XPENDING", key, group, start, b"+", count]),
        }
    }

    fn read(&mut self, page: Page, key: &mut Fingerprint) -> Result<(), String> {
        if let Page::Head = page {
            return self.read_head(key);
        }
        let count = match self.connection.header()? {
            Header::Bulk(length) => return self.read_string(length, key),
            Header::Array(count) => count,
            Header::Error(why) if !is_about_changed_key(&why) => {
                return Err(refusal(self.connection.address(), "a read", &why));
            }
            _ => {
                key.is_unknown = true;
                return Ok(());
            }
        };
        match page {
            Page::Head | Page::String => return Err(self.unexpected()),
            Page::List { start } => {
                (start..start + count as u64)
                    .try_for_each(|at| self.hash_reply(&at.to_le_bytes()).map(|hash| key.add(hash)))?;
                self.next.extend((count == self.page_parts).then_some(Page::List { start: start + count as u64 }));
            }
            Page::SortedSet { start } => self.read_members(start, count / 2, key)?,
            Page::Set { .. } => {
                let (cursor, count) = self.read_cursor()?;
                (0..count).try_for_each(|_| self.hash_reply(&[]).map(|hash| key.add(hash)))?;
                self.next.extend(cursor.map(|cursor| Page::Set { cursor }));
            }
            Page::Hash { .. } => self.read_fields(key)?,
            Page::FieldDeadlines { fields } if fields.len() == count => self.read_field_deadlines(&fields, key)?,
            // Valkey answers with an empty array if the hash has just expired.
            Page::FieldDeadlines { .. } => (0..count).try_for_each(|_| self.connection.skip_reply().map(drop))?,
            Page::Entries { .. } => self.read_entries(count, key)?,
            Page::LastId => {
                let [id] = self.pick(count, [b"last-generated-id"])?;
                key.add(self.hash(&[&id]));
            }
            Page::Groups => {
                for _ in 0..count {
                    let count = self.array()?;
                    let [group, id] = self.pick(count, [b"name", b"last-delivered-id"])?;
                    key.add(self.hash(&[&group, &id]));
                    self.next.push(Page::Pending { group, start: b"-".into() });
                }
            }
            Page::Pending { group, .. } => self.read_pending(group, count, key)?,
        }
        Ok(())
    }

    fn read_head(&mut self, key: &mut Fingerprint) -> Result<(), String> {
        let kind = self.text()?;
        let deadline = read_deadline(self.connection, self.commands, crate::runtime::os::clock::unix_ms())?;
        let Some(deadline_ms) = deadline.filter(|deadline| deadline.is_none_or(|ms| ms > self.horizon_ms)) else {
            return Ok(());
        };
        match &kind[..] {
            b"string" => self.next.push(Page::String),
            b"list" => self.next.push(Page::List { start: 0 }),
            b"zset" => self.next.push(Page::SortedSet { start: 0 }),
            b"set" => self.next.push(Page::Set { cursor: b"0".into() }),
            b"hash" => self.next.push(Page::Hash { cursor: b"0".into() }),
            b"stream" => self.next.extend([Page::Entries { start: b"-".into() }, Page::LastId, Page::Groups]),
            _ => key.is_unknown = true,
        }
        // A node shortens deadlines beyond its last years.
        (key.kind, key.deadline_ms) = (kind, deadline_ms.map(|ms| ms.min(DEADLINE_MS_MAX)));
        Ok(())
    }

    fn hash_bulk(&mut self, length: u64) -> Result<(), String> {
        self.connection.copy_bulk(length, |piece| {
            self.hasher.0.update(piece);
            Ok(())
        })
    }

    fn read_string(&mut self, length: u64, key: &mut Fingerprint) -> Result<(), String> {
        let mut head = [0; 16];
        let head = &mut head[..length.min(16) as usize];
        self.connection.read_exact(head).map_err(|error| self.connection.broken(&error))?;
        if head.len() == 16 && head.starts_with(b"HYLL") {
            head[8..].fill(0);
        }
        self.hasher.0.reset();
        self.hasher.0.update(head);
        self.hash_bulk(length - head.len() as u64)?;
        self.bytes += length;
        key.add(self.hasher.0.digest128());
        Ok(())
    }

    /// Scores count by their bits, since releases print them differently.
    fn read_members(&mut self, start: u64, count: usize, key: &mut Fingerprint) -> Result<(), String> {
        for _ in 0..count {
            let member = self.hash_reply(&[])?;
            let score = str::from_utf8(&self.text()?).ok().and_then(|text| text.parse::<f64>().ok());
            let score = score.ok_or_else(|| self.unexpected())? + 0.0;
            key.add(self.hash(&[&member.to_le_bytes(), &score.to_le_bytes()]));
        }
        self.next.extend((count == self.page_parts).then_some(Page::SortedSet { start: start + count as u64 }));
        Ok(())
    }

    fn read_fields(&mut self, key: &mut Fingerprint) -> Result<(), String> {
        let (cursor, count) = self.read_cursor()?;
        let mut fields = Vec::new();
        for _ in 0..count / 2 {
            let name = self.text()?;
            fields.push(Field { hash: self.hash_reply(&name)?, name });
        }
        if self.commands.has_field_expiry && !fields.is_empty() {
            self.next.push(Page::FieldDeadlines { fields });
        } else {
            fields.iter().for_each(|field| key.add(field.hash));
        }
        self.next.extend(cursor.map(|cursor| Page::Hash { cursor }));
        Ok(())
    }

    fn read_field_deadlines(&mut self, fields: &[Field], key: &mut Fingerprint) -> Result<(), String> {
        for field in fields {
            match self.connection.reply()?.integer().ok_or_else(|| self.unexpected())? {
                -1 => key.add(field.hash),
                ms if ms > self.horizon_ms as i64 => {
                    key.add(self.hash(&[&field.hash.to_le_bytes(), &DEADLINE_MS_MAX.min(ms as u64).to_le_bytes()]));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn read_entries(&mut self, count: usize, key: &mut Fingerprint) -> Result<(), String> {
        for index in 1..=count {
            self.array()?;
            let id = self.text()?;
            key.add(self.hash_reply(&id)?);
            self.next.extend((index == self.page_parts).then(|| id_after(&id)).flatten().map(|start| Page::Entries { start }));
        }
        Ok(())
    }

    fn read_pending(&mut self, group: Vec<u8>, count: usize, key: &mut Fingerprint) -> Result<(), String> {
        for index in 1..=count {
            let entry = self.connection.reply()?;
            let [Reply::Text(id), Reply::Text(consumer), ..] = entry.elements() else { return Err(self.unexpected()) };
            key.add(self.hash(&[&group, id, consumer]));
            let start = (index == self.page_parts).then(|| id_after(id)).flatten();
            self.next.extend(start.map(|start| Page::Pending { group: group.clone(), start }));
        }
        Ok(())
    }

    /// The cursor of a scan that goes on, and the number of elements that follow.
    fn read_cursor(&mut self) -> Result<(Option<Vec<u8>>, usize), String> {
        Ok((Some(self.text()?).filter(|cursor| cursor != b"0"), self.array()?))
    }

    /// Reads `count` replies that are names and values in turn, and returns the values of these names.
    fn pick<const N: usize>(&mut self, count: usize, names: [&[u8]; N]) -> Result<[Vec<u8>; N], String> {
        let mut values = [const { Vec::new() }; N];
        for _ in 0..count / 2 {
            let name = self.text()?;
            match names.iter().position(|wanted| *wanted == name) {
                Some(index) => values[index] = self.text()?,
                None => _ = self.connection.skip_reply()?,
            }
        }
        Ok(values)
    }

    /// The hash of `prefix` and the next reply, which is a string or an array of strings.
    fn hash_reply(&mut self, prefix: &[u8]) -> Result<u128, String> {
        self.hasher.begin(&[prefix]);
        let mut left_count = 1usize;
        while left_count > 0 {
            left_count -= 1;
            match self.connection.header()? {
                Header::Array(count) => left_count = left_count.saturating_add(count),
                Header::Bulk(length) => {
                    self.hasher.0.update(&length.to_le_bytes());
                    self.hash_bulk(length)?;
                    self.bytes += length + prefix.len() as u64 + PART_BYTES;
                }
                _ => return Err(self.unexpected()),
            }
        }
        Ok(self.hasher.0.digest128())
    }

    fn hash(&mut self, words: &[&[u8]]) -> u128 {
        self.hasher.begin(words);
        self.hasher.0.digest128()
    }

    fn text(&mut self) -> Result<Vec<u8>, String> {
        match self.connection.reply()? {
            Reply::Text(text) => Ok(text),
            Reply::Error(why) => Err(refusal(self.connection.address(), "a read", &why)),
            _ => Err(self.unexpected()),
        }
    }

    fn array(&mut self) -> Result<usize, String> {
        if let Header::Array(count) = self.connection.header()? { Ok(count) } else { Err(self.unexpected()) }
    }

    fn unexpected(&self) -> String {
        format!("{} answers a read in an unknown form, so the two sides cannot be compared", self.connection.address())
    }
}

struct Hasher(Xxh3);

impl Hasher {
    fn begin(&mut self, words: &[&[u8]]) {
        self.0.reset();
        for word in words {
            self.0.update(&(word.len() as u64).to_le_bytes());
            self.0.update(word);
        }
    }
}

/// The least id of a stream entry above this one. Redis before 6.2 has no exclusive ranges.
fn id_after(id: &[u8]) -> Option<Vec<u8>> {
    let (ms, sequence) = str::from_utf8(id).ok()?.split_once('-')?;
    let next = ((u128::from(ms.parse::<u64>().ok()?) << 64) | u128::from(sequence.parse::<u64>().ok()?)).checked_add(1)?;
    Some(format!("{}-{}", next >> 64, next as u64).into())
}

const PAGE_PARTS_MIN: usize = 256;
const PAGE_PARTS_MAX: usize = 32 << 10;
/// Pages grow until the replies of a round trip have about this size.
const ROUND_BYTES: u64 = 4 << 20;
/// The memory for a part, beside its bytes.
const PART_BYTES: u64 = 64;
/// The start of 2102.
const DEADLINE_MS_MAX: u64 = 4_165_516_800_000;
