//! Reads the values of a batch of keys by DUMP, and writes them as records.
//!
//! ```text
//!   MEMORY USAGE of each key --> small: DUMP and PEXPIRETIME, pipelined --> the payload without its tail is the record's value
//!                            \-> large, or in a form that the server lacks: `large`
//! ```
//!
//! Lives here: this choice. Not here: which keys there are (`source`), the forms that each server loads (`dump`).

use super::dump::{self, Payload};
use super::file::Version;
use super::large::{self, Links};
use super::output::Output;
use super::replies::Link;
use super::{form, stream};
use crate::node::tools::transfer::arguments::Family;
use crate::node::tools::transfer::connection::Header;
use crate::resp::errors::FLASH_UNREADABLE;

pub(in crate::node::tools::transfer) struct Key<'a> {
    pub name: &'a [u8],
    pub deadline_ms: Option<u64>,
    /// `None` for a large value.
    pub dump: Option<Vec<u8>>,
    /// The node cannot read the value from flash.
    is_unreadable: bool,
}

/// The outcome of writing one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node::tools::transfer) enum Written {
    /// In a form that needs this version.
    Stored(Version),
    /// A stream is stored in a form of this version, without the ids or settings of its producers, or the release of entries.
    Reduced(Version),
    /// Expired or deleted since it was listed.
    Gone,
    /// Its type is that of a program which embeds the node.
    Embedded,
    /// No server was named that has a form for them.
    ExpiringFields,
    /// The node cannot read the value from flash.
    Unreadable,
}

/// Gives `take` those of the keys that still exist, with the connection at rest. Returns how many are gone.
pub(in crate::node::tools::transfer) fn read(
    link: &mut Link,
    names: &[&[u8]],
    mut take: impl FnMut(&mut Link, Key<'_>) -> Result<(), String>,
) -> Result<u64, String> {
    names.iter().for_each(|name| link.send(&[b"MEMORY", b"USAGE", name]));
    let (mut groups, mut group_bytes, mut found_count) = (vec![Vec::new()], 0, 0);
    for &name in names {
        let size = match link.header()? {
            Header::Integer(size) => size as u64,
            Header::Null => continue,
            _ => return Err(link.unexpected()),
        };
        if group_bytes > GROUP_BYTES {
            groups.push(Vec::new());
            group_bytes = 0;
        }
        group_bytes += size.min(DUMP_BYTES_MAX);
        groups.last_mut().into_iter().for_each(|group| group.push(Wanted { name, is_small: size <= DUMP_BYTES_MAX }));
    }
    for group in groups {
        for key in read_group(link, &group)? {
            take(link, key)?;
            found_count += 1;
        }
    }
    Ok(names.len() as u64 - found_count)
}

struct Wanted<'a> {
    name: &'a [u8],
    is_small: bool,
}

fn read_group<'a>(link: &mut Link, group: &[Wanted<'a>]) -> Result<Vec<Key<'a>>, String> {
    for wanted in group {
        if wanted.is_small {
            link.send(&[b"DUMP", wanted.name]);
        }
        link.send(&[b"PEXPIRETIME", wanted.name]);
    }
    // The values may have grown since they were measured.
    let (mut keys, mut room_bytes) = (Vec::new(), 2 * GROUP_BYTES);
    for wanted in group {
        let (mut dump, mut is_gone, mut is_unreadable) = (None, false, false);
        match wanted.is_small.then(|| link.header_or_error()).transpose()? {
            Some(Header::Bulk(size)) if size <= room_bytes => {
                (dump, room_bytes) = (Some(link.connection.bulk(size)?), room_bytes - size)
            }
            Some(Header::Bulk(size)) => link.connection.copy_bulk(size, |_| Ok(()))?,
            Some(Header::Null) => is_gone = true,
            Some(Header::Error(text)) if text == FLASH_UNREADABLE => is_unreadable = true,
            Some(Header::Error(text)) if !text.starts_with("OOM") => return Err(link.refusal(&text)),
            Some(Header::Error(_)) | None => {}
            Some(_) => return Err(link.unexpected()),
        }
        let deadline_ms = link.number()?;
        if !is_gone && deadline_ms != ABSENT {
            keys.push(Key { name: wanted.name, deadline_ms: u64::try_from(deadline_ms).ok(), dump, is_unreadable });
        }
    }
    Ok(keys)
}

/// Writes the record of a key, or nothing.
pub(in crate::node::tools::transfer) fn write(
    links: Links<'_>,
    key: &Key<'_>,
    family: Option<Family>,
    output: &mut Output,
) -> Result<Written, String> {
    if key.is_unreadable {
        return Ok(Written::Unreadable);
    }
    // Such a stream is read by commands, so that its elements get the encoding of the target.
    let is_recoded =
        |dump: &[u8]| dump.first().is_some_and(|form| form::STREAMS.contains(form)) && stream::has_recoded_element(dump);
    if let Some(mut bytes) = key.dump.as_deref().filter(|dump| !is_recoded(dump))
        && let Some(written) = dump::write(Payload { size: bytes.len() as u64, bytes: &mut bytes }, key, family, output)?
    {
        return Ok(written);
    }
    let start = output.size;
    match large::write(links, key, family, output)? {
        stored @ (Written::Stored(_) | Written::Reduced(_)) => Ok(stored),
        other => output.truncate(start).map(|()| other),
    }
}

/// The largest value that is read by DUMP, which its core computes in one step.
const DUMP_BYTES_MAX: u64 = 256 << 10;
/// The values that are asked for at once.
const GROUP_BYTES: u64 = 2 << 20;
/// PEXPIRETIME of no key.
const ABSENT: i64 = -2;
