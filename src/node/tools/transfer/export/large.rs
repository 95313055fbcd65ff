//! Writes a large value, while it arrives.
//!
//! A node sends GET, LRANGE, SMEMBERS, ZRANGE and the DUMP of a hash in pieces, from a snapshot and with the count in front. So no core
//! stalls, and no member comes twice. HGETALL would lack the deadlines of the fields, and a later question would be of another instant.
//!
//! Lives here: the plain forms of these types. Not here: streams (`stream`), small values (`values`).

use super::file::Version;
use super::output::Output;
use super::replies::Link;
use super::values::{Key, Written};
use super::{dump, form, stream};
use crate::call::parse_double;
use crate::node::tools::transfer::arguments::Family;
use crate::node::tools::transfer::connection::Header;

/// Two connections to one node, in the database of a key.
pub(in crate::node::tools::transfer) struct Links<'a> {
    /// For the long reply.
    pub main: &'a mut Link,
    /// For questions while `main` has a reply to read.
    pub side: &'a mut Link,
}

/// Writes the record of a key. If the key is not stored after all, the caller drops what was written.
pub(super) fn write(links: Links<'_>, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Written, String> {
    let link = &mut *links.main;
    link.send(&[b"TYPE", key.name]);
    let (form, words): (u8, &[&[u8]]) = match &link.text()?[..] {
        b"none" => return Ok(Written::Gone),
        b"stream" => return stream::write(links, key, family, output),
        b"hash" => return write_hash(link, key, family, output),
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

fn write_hash(link: &mut Link, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Written, String> {
    link.send(&[b"DUMP", key.name]);
    match link.header_if_present()? {
        // Only a stream that has replaced the hash meanwhile has no record.
        Some(Header::Bulk(size)) => Ok(dump::receive(link, size, key, family, output)?.unwrap_or(Written::Gone)),
        Some(_) => Err(link.unexpected()),
        None => Ok(Written::Gone),
    }
}
