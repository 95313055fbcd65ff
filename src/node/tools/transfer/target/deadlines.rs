//! Deadlines that are held back while commands are replayed.
//!
//! The source decides when a key ends, and says so by a DEL. If the node ended it by its own clock, a later PEXPIREAT would find nothing,
//! and a later HSET would bring back a part of it. So near deadlines are moved into a window just before the node's last date:
//!
//! ```text
//!   true      | 3 years before the start | start | 1 year |  later ones stay  ..         | too late: the last date
//!   held                                                              2102 | window | 2106
//! ```
//!
//! A deadline in the window is known to be held, so the tool remembers no key, and a scan that meets a key twice does no harm.
//!
//! Lives here: the mapping, and the scan that undoes it. Not here: where commands have their deadlines (`replay`).

use super::pipeline::{Pipeline, Purpose};
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::Reply;
use crate::node::tools::transfer::cursor::{Cursor, Page};
use crate::node::tools::transfer::progress::{Progress, Total};
use crate::runtime::os::clock::unix_ms;

#[derive(Clone, Copy)]
pub(in crate::node::tools::transfer) struct Hold {
    /// The true deadline that the window's first millisecond stands for.
    first_ms: u64,
    has_keys: bool,
    has_fields: bool,
    /// A field has a deadline that is not held, so the node cannot compare the deadlines of fields.
    pub(super) has_late_fields: bool,
}

/// A scan of one hash.
struct FieldScan<'a> {
    key: &'a [u8],
    cursor: Vec<u8>,
}

impl Hold {
    pub fn starting_now() -> Self {
        Self { first_ms: unix_ms().saturating_sub(3 * YEAR_MS), has_keys: false, has_fields: false, has_late_fields: false }
    }

    /// A hold whose release moves all deadlines in the window behind it.
    pub(super) fn postponing() -> Self {
        Self { first_ms: WINDOW_MS.end, has_keys: true, has_fields: true, has_late_fields: false }
    }

    /// The deadline that the node gets for a key.
    pub(super) fn key(&mut self, true_ms: u64) -> u64 {
        let held_ms = self.held(true_ms);
        self.has_keys |= WINDOW_MS.contains(&held_ms);
        held_ms
    }

    /// The deadline that the node gets for a field.
    pub(super) fn field(&mut self, true_ms: u64) -> u64 {
        let held_ms = self.held(true_ms);
        *(if WINDOW_MS.contains(&held_ms) { &mut self.has_fields } else { &mut self.has_late_fields }) = true;
        held_ms
    }

    fn held(&self, true_ms: u64) -> u64 {
        match WINDOW_MS.start.saturating_add(true_ms.saturating_sub(self.first_ms)) {
            held_ms if WINDOW_MS.contains(&held_ms) => held_ms,
            _ if WINDOW_MS.contains(&true_ms) => WINDOW_MS.end,
            _ => true_ms,
        }
    }

    /// The true deadline for one that the node reports; `None` if it is not held.
    pub fn true_deadline(&self, reported_ms: i64) -> Option<u64> {
        let held_ms = u64::try_from(reported_ms).ok().filter(|ms| WINDOW_MS.contains(ms))?;
        Some(held_ms - WINDOW_MS.start + self.first_ms)
    }

    pub(super) fn release(
        &self,
        pipeline: &mut Pipeline,
        databases: &[u8],
        has_slots: bool,
        progress: &Progress,
    ) -> Result<(), Stop> {
        if !self.has_keys && !self.has_fields {
            return Ok(());
        }
        let mut total = 0;
        for &database in databases {
            total += pipeline.ask_ring(database, has_slots, &[b"DBSIZE"])?.integer().unwrap_or(0) as u64;
        }
        progress.begin("setting deadlines", Total::Keys(Some(total)));
        for &database in databases {
            let mut cursor = Cursor::default();
            while let Some(keys) = cursor.next(KEYS_AT_ONCE, |words| pipeline.ask_ring(database, has_slots, words))? {
                self.release_keys(pipeline, database, &keys)?;
                progress.advance(keys.len() as u64);
            }
        }
        pipeline.drain()
    }

    pub(super) fn release_keys(&self, pipeline: &mut Pipeline, database: u8, keys: &[Vec<u8>]) -> Result<(), Stop> {
        if self.has_fields {
            let kinds = ask_each(pipeline, database, keys.iter().map(|key| [&b"TYPE"[..], key]))?;
            let hashes = keys.iter().zip(kinds).filter(|(_, kind)| kind.text() == Some(b"hash"));
            let mut scans: Vec<_> = hashes.map(|(key, _)| FieldScan { key, cursor: b"0".into() }).collect();
            while !scans.is_empty() {
                let some = scans.split_off(scans.len().saturating_sub(HASHES_AT_ONCE));
                scans.extend(self.release_fields(pipeline, database, some)?);
            }
        }
        let deadlines = ask_each(pipeline, database, keys.iter().map(|key| [&b"PEXPIRETIME"[..], key]))?;
        let now_ms = unix_ms();
        for (key, reported) in keys.iter().zip(deadlines) {
            let Some(true_ms) = reported.integer().and_then(|ms| self.true_deadline(ms)) else { continue };
            pipeline.counts.ended += u64::from(true_ms <= now_ms);
            pipeline.send(Purpose::Own, database, key, &[b"PEXPIREAT", key, itoa::Buffer::new().format(true_ms).as_bytes()])?;
        }
        Ok(())
    }

    /// Takes one step of each scan, and returns those that go on.
    fn release_fields<'a>(
        &self,
        pipeline: &mut Pipeline,
        database: u8,
        scans: Vec<FieldScan<'a>>,
    ) -> Result<Vec<FieldScan<'a>>, Stop> {
        let steps = scans.iter().map(|scan| [&b"HSCAN"[..], scan.key, &scan.cursor, b"COUNT", b"200", b"NOVALUES"]);
        let replies = ask_each(pipeline, database, steps)?;
        let (mut open, mut pages) = (Vec::new(), Vec::new());
        for (FieldScan { key, .. }, reply) in scans.into_iter().zip(&replies) {
            let Page { next, names } = Page::of(reply)?;
            open.extend(next.map(|cursor| FieldScan { key, cursor: cursor.into() }));
            pages.extend((!names.is_empty()).then(|| (key, names.len().to_string(), names)));
        }
        let questions = pages
            .iter()
            .map(|(key, count, names)| [&[b"HPEXPIRETIME", *key, b"FIELDS", count.as_bytes()], &names[..]].concat());
        for ((key, _, names), deadlines) in pages.iter().zip(ask_each(pipeline, database, questions)?) {
            for (name, reported) in names.iter().zip(deadlines.elements()) {
                let Some(true_ms) = reported.integer().and_then(|ms| self.true_deadline(ms)) else { continue };
                pipeline.send(
                    Purpose::Own,
                    database,
                    key,
                    &[b"HPEXPIREAT", key, true_ms.to_string().as_bytes(), b"FIELDS", b"1", name],
                )?;
            }
        }
        Ok(open)
    }
}

fn ask_each<'a, W: AsRef<[&'a [u8]]>>(
    pipeline: &mut Pipeline,
    database: u8,
    commands: impl Iterator<Item = W>,
) -> Result<Vec<Reply>, Stop> {
    let (connection, mut count) = (pipeline.idle(database)?, 0);
    for words in commands {
        connection.send(words.as_ref()).map_err(Stop::Target)?;
        count += 1;
    }
    (0..count).map(|_| pipeline.reply("the scan of its deadlines")).collect()
}

const YEAR_MS: u64 = 365 * 24 * 3600 * 1000;
/// From 2102 to the start of 2106. The node's last date is in February 2106.
const WINDOW_MS: std::ops::Range<u64> = 4_291_747_200_000 - 4 * YEAR_MS..4_291_747_200_000;
const KEYS_AT_ONCE: usize = 1000;
const HASHES_AT_ONCE: usize = 32;
