//! Encodes the key of the item that holds the losers of another key (`--conflicts keep`).
//!
//! ```text
//!   | 00 7F FF | 00 F1 | { | the other key, as it is stored | } |        routed like the other key
//! ```
//!
//! These keys form a database of their own, which no client can select, and in which a name is the stored form of the other key.
//! No client can send these bytes either: the escape precedes only names that need it, and a name that begins with `00 F1` does not.
//!
//! Lives here: this form. Not here: the item's value (`call::losers`), who writes it (`cluster::conflicts`).

use super::KeyScratch;

/// The id of their database.
pub(crate) const PLACE: u8 = 126;

/// Returns the stored key whose losers have this stored key; `None` for any other key.
#[inline]
pub(crate) fn subject_of(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&HEAD)?.strip_suffix(b"}")
}

/// Whether a stored key is that of losers.
#[inline]
pub(crate) fn is_key(key: &[u8]) -> bool {
    subject_of(key).is_some()
}

/// Writes the key of the losers of `subject` to `buffer`. `None` if it is too long.
pub(crate) fn store(subject: &[u8], buffer: &mut KeyScratch) -> Option<()> {
    [&HEAD, subject, b"}"].iter().try_for_each(|piece| buffer.append(piece))
}

/// Part of the format on disk and between nodes.
const HEAD: [u8; 6] = [0, 127, 255, 0, 241, b'{'];
const _: () = assert!(super::pins::PLACE_LAST < PLACE && PLACE < super::TOGETHER);

#[cfg(test)]
mod tests {
    use super::super::{Key, database_of, pins};
    use super::*;

    #[test]
    fn losers_are_routed_with_their_key_and_no_client_can_name_them() {
        for name in [&b""[..], b"cart", b"{user:7}:cart", b"a}b", b"{}x", b"}{", b"\0\x03a}b"] {
            for place in [0, 3, 131, pins::place_of(3)] {
                let (mut first, mut second, mut third) = (KeyScratch::new(), KeyScratch::new(), KeyScratch::new());
                let key = Key::stored_name(name, place, &mut first).unwrap();
                let losers = Key::stored_name(key.bytes, PLACE, &mut second).unwrap();
                assert_eq!((losers.hash, database_of(losers.bytes)), (key.hash, (PLACE, key.bytes)));
                let sent = Key::stored_name(losers.bytes, 0, &mut third).unwrap();
                assert_eq!(database_of(sent.bytes), (0, losers.bytes));
            }
        }
    }

    #[test]
    fn the_stored_form_is_the_released_one() {
        assert_eq!(Key::stored_name(b"k", PLACE, &mut KeyScratch::new()).unwrap().bytes, b"\0\x7f\xff\0\xf1{k}");
    }
}
