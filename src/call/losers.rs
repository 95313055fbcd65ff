//! Encodes the versions of a key that have lost a conflict. Together they are the value of one string item.
//!
//! ```text
//!   | version u64 | deadline u64 | client flags u32 | kind u8 | deleted u8 | bytes u32 | packed value |      again and again
//! ```
//!
//! Lives here: these bytes. Not here: the item's key (`key::losers`), who writes it (`cluster::conflicts`), the commands
//! (`types::conflict`).

use super::{Deadline, Kind, Spec};
use crate::command::{Replica, Value};
use crate::version::Version;

/// One version of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sibling<'a> {
    pub version: u64,
    /// `None` for a delete.
    pub kind: Option<Kind>,
    /// In milliseconds since 1970; stored as 0 for never.
    pub deadline: Deadline,
    pub client_flags: u32,
    pub packed: &'a [u8],
}

impl<'a> Sibling<'a> {
    pub fn deleted(version: u64) -> Self {
        Self { version, kind: None, deadline: None, client_flags: 0, packed: b"" }
    }

    /// Takes the next loser out of a list; `None` at the end, and where the list is cut.
    pub fn read(list: &mut &'a [u8]) -> Option<Self> {
        let (version, rest) = list.split_first_chunk()?;
        let (deadline, rest) = rest.split_first_chunk()?;
        let (client_flags, rest) = rest.split_first_chunk()?;
        let (&[kind, is_deleted], rest) = rest.split_first_chunk()?;
        let (bytes, rest) = rest.split_first_chunk()?;
        let (packed, rest) = rest.split_at_checked(u32::from_le_bytes(*bytes) as usize)?;
        *list = rest;
        Some(Self {
            version: u64::from_le_bytes(*version),
            kind: (is_deleted == 0).then_some(Kind(kind)),
            deadline: Some(u64::from_le_bytes(*deadline)).filter(|&ms| ms > 0),
            client_flags: u32::from_le_bytes(*client_flags),
            packed,
        })
    }

    /// The head of its bytes, for a value of this length.
    fn head(&self, value_bytes: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + value_bytes);
        bytes.extend(self.version.to_le_bytes());
        bytes.extend(self.deadline.unwrap_or(0).to_le_bytes());
        bytes.extend(self.client_flags.to_le_bytes());
        bytes.extend([self.kind.unwrap_or_default().0, self.kind.is_none().into()]);
        bytes.extend((value_bytes as u32).to_le_bytes());
        bytes
    }
}

/// The losers in the value of their item.
pub(crate) fn read_all(mut list: &[u8]) -> impl Iterator<Item = Sibling<'_>> {
    std::iter::from_fn(move || Sibling::read(&mut list))
}

/// The bytes of an item or tombstone as a loser. `None` if they would be more than `bytes_max`.
pub(crate) fn encode(replica: &Replica<'_>, bytes_max: usize) -> Option<Vec<u8>> {
    if replica.tombstone {
        return Some(encode_delete(replica.version));
    }
    // A value on flash that could not be read would become an empty loser.
    if HEAD_BYTES + replica.value.len() > bytes_max || matches!(replica.value, Value::Dropped { .. }) {
        return None;
    }
    let (kind, deadline) = (Some(replica.typing.kind), replica.typing.deadline(replica.expiry));
    let sibling = Sibling { version: replica.version.bits(), kind, deadline, client_flags: replica.client_flags, packed: b"" };
    let value = replica.value.to_vec();
    let mut bytes = sibling.head(value.len());
    bytes.extend(value);
    Some(bytes)
}

/// The bytes of a delete as a loser.
pub(crate) fn encode_delete(version: Version) -> Vec<u8> {
    Sibling::deleted(version.bits()).head(0)
}

/// Whether a command reaches the losers of its key, which are an item that it does not name.
#[inline]
pub(crate) fn are_reached_by(spec: &Spec) -> bool {
    spec.flags & REACHES_LOSERS != 0
}

/// The flag of such a command, beside those of `call::flag`. Clients are not told of it.
pub(crate) const REACHES_LOSERS: u32 = 1 << 29;
const HEAD_BYTES: usize = 26;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Typing;
    use crate::key::Key;

    #[test]
    fn losers_keep_their_bytes_and_a_cut_one_is_not_read() {
        let (expiry, typing) = Typing::ending(Kind::HASH, Some(1002));
        let replica =
            Replica { typing, ..Replica::string(Key::new(b"k"), Value::Bytes(b"v"), 3, Version::from_bits(1), expiry) };
        let list = [encode(&replica, 27).unwrap(), encode_delete(Version::from_bits(2))].concat();
        let released = b"\x01\0\0\0\0\0\0\0\xea\x03\0\0\0\0\0\0\x03\0\0\0\x01\0\x01\0\0\0v\
            \x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\0";
        assert_eq!(list, released);
        let hash = Sibling { version: 1, kind: Some(Kind::HASH), deadline: Some(1002), client_flags: 3, packed: b"v" };
        assert_eq!(read_all(&list).collect::<Vec<_>>(), [hash, Sibling::deleted(2)]);
        (0..list.len()).for_each(|end| assert_eq!(read_all(&list[..end]).count(), end / 27, "cut at {end}"));
        assert_eq!(encode(&replica, 26), None);
    }
}
