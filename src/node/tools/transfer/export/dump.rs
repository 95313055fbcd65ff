//! Writes the payload of a DUMP, without its tail, as the record of its key.
//!
//! Lives here: the forms that each server loads, and Valkey's form of expiring fields. Not here: which keys are read by DUMP (`values`).

use std::io::Read;

use super::file::Version;
use super::output::Output;
use super::replies::Link;
use super::values::{Key, Written};
use super::{form, stream};
use crate::call::Kind;
use crate::node::tools::transfer::arguments::Family;
use crate::types::keys::dump::TAIL_BYTES;

/// A payload in memory or in a scratch file.
pub(super) struct Payload<'a> {
    pub bytes: &'a mut dyn Read,
    /// With the tail.
    pub size: u64,
}

/// As [`write()`], for the reply of `size` bytes that `link` is about to read. A scratch file frees the node's snapshot soon.
pub(super) fn receive(
    link: &mut Link,
    size: u64,
    key: &Key<'_>,
    family: Option<Family>,
    output: &mut Output,
) -> Result<Option<Written>, String> {
    let mut scratch = Output::scratch()?;
    link.connection.copy_bulk(size, |piece| scratch.put(piece))?;
    write(Payload { bytes: &mut scratch.reader()?, size }, key, family, output)
}

/// `None`, with nothing written, if the value must be read by other commands.
pub(super) fn write(
    mut payload: Payload<'_>,
    key: &Key<'_>,
    family: Option<Family>,
    output: &mut Output,
) -> Result<Option<Written>, String> {
    let Some(value_size) = payload.size.checked_sub(1 + TAIL_BYTES as u64) else { return Ok(None) };
    let [form] = payload.array()?;
    let version = match (form, family) {
        (form::STRING | form::LIST | form::SET | form::HASH | form::SORTED_SET, _) => Version::Redis5,
        _ if form::STREAMS.contains(&form) && form <= stream::newest_form(family) => stream::version_of(form),
        (form::EXPIRING_HASH_OF_REDIS, Some(Family::Redis)) => Version::Redis74,
        (form::EXPIRING_HASH_OF_REDIS, Some(Family::Valkey)) => {
            output.key(form::EXPIRING_HASH_OF_VALKEY, key.name, key.deadline_ms)?;
            return payload.write_for_valkey(output).map(|()| Some(Written::Stored(Version::Valkey9)));
        }
        (form::EXPIRING_HASH_OF_REDIS, _) => return Ok(Some(Written::ExpiringFields)),
        _ => return Ok((Kind(form) >= Kind::FOREIGN).then_some(Written::Embedded)),
    };
    output.key(form, key.name, key.deadline_ms)?;
    output.copy(payload.bytes, value_size).map(|()| Some(Written::Stored(version)))
}

impl Payload<'_> {
    /// Redis has 0, or the distance from the earliest deadline plus 1, in front of a field. Valkey has the deadline, or -1, behind it.
    fn write_for_valkey(&mut self, output: &mut Output) -> Result<(), String> {
        let earliest_ms = u64::from_le_bytes(self.array()?);
        let count = self.length()?;
        output.length(count)?;
        for _ in 0..count {
            let distance_ms = self.length()?.checked_sub(1);
            self.copy_text(output)?;
            self.copy_text(output)?;
            output.put(&distance_ms.map_or(u64::MAX, |distance_ms| earliest_ms.saturating_add(distance_ms)).to_le_bytes())?;
        }
        Ok(())
    }

    /// A node neither packs a text nor writes it as a number.
    fn copy_text(&mut self, output: &mut Output) -> Result<(), String> {
        let size = self.length()?;
        output.length(size)?;
        output.copy(self.bytes, size)
    }

    fn length(&mut self) -> Result<u64, String> {
        Ok(match self.array()? {
            [short @ 0..0x40] => short.into(),
            [high @ 0x40..0x80] => u16::from_be_bytes([high & 0x3f, u8::from_be_bytes(self.array()?)]).into(),
            [0x80] => u32::from_be_bytes(self.array()?).into(),
            [0x81] => u64::from_be_bytes(self.array()?),
            _ => return Err(UNKNOWN_FORM.into()),
        })
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], String> {
        let mut bytes = [0; N];
        self.bytes.read_exact(&mut bytes).map(|()| bytes).map_err(|_| UNKNOWN_FORM.into())
    }
}

const UNKNOWN_FORM: &str = "the node's reply to DUMP cannot be read; use the pbcache program of its release";
