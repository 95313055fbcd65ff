//! Writes and reads the length of a key in files and frames.
//!
//! ```text
//!   up to 65,534 bytes    | length u16 |
//!   more                  | 0xFFFF | length - 65,535 u16 |        little-endian
//! ```
//!
//! Lives here: these bytes, which every later release reads. Not here: the records and frames around them (`disk`, `peer`).

use crate::limits::ITEM_KEY_BYTES_MAX;

/// The first two bytes of a length that has two more.
pub(crate) const ESCAPE: u16 = u16::MAX;
const _: () = assert!(ITEM_KEY_BYTES_MAX < 2 * ESCAPE as usize);

/// The first two bytes of a length.
#[inline(always)]
pub(crate) fn front(key_bytes: usize) -> [u8; 2] {
    u16::try_from(key_bytes).unwrap_or(ESCAPE).to_le_bytes()
}

/// The other two bytes of a length that has them.
#[inline(always)]
pub(crate) fn rest(key_bytes: usize) -> Option<[u8; 2]> {
    key_bytes.checked_sub(ESCAPE.into()).map(front)
}

/// Gives the length of a key and its bytes to `put`.
#[inline(always)]
pub(crate) fn write_key(key: &[u8], mut put: impl FnMut(&[u8])) {
    put(&front(key.len()));
    if let Some(rest) = rest(key.len()) {
        put(&rest);
    }
    put(key);
}

/// Takes a length and its key from the front of `input`. `None` if bytes are missing.
#[inline(always)]
pub(crate) fn read_key<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut number = || input.split_off(..2)?.try_into().ok().map(u16::from_le_bytes);
    let front = number()?;
    let rest = if front == ESCAPE { number()? } else { 0 };
    input.split_off(..usize::from(front) + usize::from(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_has_two_bytes_up_to_65534_and_then_four() {
        let lengths: [(usize, &[u8]); 5] =
            [(0, b"\0\0"), (258, b"\x02\x01"), (65_534, b"\xfe\xff"), (65_535, b"\xff\xff\0\0"), (65_543, b"\xff\xff\x08\0")];
        for (key_bytes, length) in lengths {
            let (key, mut bytes) = (vec![b'k'; key_bytes], Vec::new());
            write_key(&key, |part| bytes.extend_from_slice(part));
            assert_eq!(bytes, [length, &key].concat());
            assert_eq!(read_key(&mut &bytes[..bytes.len() - 1]), None);
            bytes.push(7);
            let mut input = &bytes[..];
            assert_eq!((read_key(&mut input), input), (Some(&key[..]), &[7][..]));
        }
    }
}
