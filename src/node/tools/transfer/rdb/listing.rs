//! Lists the keys of an RDB file for the fuzzer, in each of the ways in which an import reads values.
//!
//! Lives here: a sink that only takes digests. Not here: the laws (`tests/core/fuzz`).

use std::io::BufRead;

use xxhash_rust::xxh3::Xxh3Default;

use super::{Key, Part, Sink, Text, Value, stream};
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::counts::Counts;

/// The way in which each value is read.
#[derive(Clone, Copy, Debug)]
pub enum RdbReading {
    /// It is passed over.
    Skip,
    /// Part by part.
    Walk,
    /// Part by part, after a look ahead by at most this many bytes.
    WalkAfterLook(u64),
}

/// A file that was read to its end.
#[derive(Debug, PartialEq, Eq)]
pub struct RdbListing {
    /// Its bytes, with the checksum.
    pub size: u64,
    /// Without those that a node cannot hold.
    pub keys: Vec<RdbKey>,
}

/// A key of a file.
#[derive(Debug, PartialEq, Eq)]
pub struct RdbKey {
    /// Its name.
    pub name: Vec<u8>,
    /// Of the parts that were read.
    pub digest: u64,
}

/// Reads a file as `pbcache import --skip` does.
///
/// # Errors
/// The sentence with which the import would end.
pub fn list_rdb(source: &mut dyn BufRead, reading: RdbReading) -> Result<RdbListing, String> {
    let mut lister = Lister { reading, counts: Counts::new(true), keys: Vec::new() };
    let summary = super::read(source, "the file", &mut lister)?;
    Ok(RdbListing { size: summary.size, keys: lister.keys })
}

struct Lister {
    reading: RdbReading,
    counts: Counts,
    keys: Vec<RdbKey>,
}

impl Sink for Lister {
    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        let mut hasher = Xxh3Default::new();
        if let RdbReading::WalkAfterLook(bytes_max) = self.reading {
            value.fits(bytes_max)?;
        }
        if !matches!(self.reading, RdbReading::Skip) {
            value.walk(&mut |part| digest(part, &mut hasher))?;
        }
        self.keys.push(RdbKey { name: key.name.into(), digest: hasher.digest() });
        Ok(())
    }

    fn counts(&mut self) -> &mut Counts {
        &mut self.counts
    }
}

fn digest(part: Part<'_>, hasher: &mut Xxh3Default) -> Result<(), Stop> {
    let mut add = |bytes: &[u8]| {
        hasher.update(bytes);
        Ok(())
    };
    match part {
        Part::Element(text) => text.copy(&mut add),
        Part::Field { name, value } => [Text::Short(name), value].into_iter().try_for_each(|text| text.copy(&mut add)),
        Part::Scored { member, score } => [member, score].into_iter().try_for_each(add),
        Part::FieldDeadline { deadline_ms, .. } => add(&deadline_ms.to_le_bytes()),
        Part::Stream(stream::Part::Entry(entry)) => entry.texts(&mut add),
        Part::Stream(_) | Part::TooLong => add(b"."),
    }
}
