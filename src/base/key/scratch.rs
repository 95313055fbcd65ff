//! Holds a key in its stored form while one command runs.
//!
//! Room for the longest key on the stack would cost each call 16 probes of stack pages, so a long key moves to the heap.
//!
//! Lives here: the buffer. Not here: the stored form (`key`).

use std::ops::Deref;

use arrayvec::ArrayVec;

use crate::limits::{ITEM_KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX};

/// Room for a key of up to `limits::ITEM_KEY_BYTES_MAX`. Only a long key allocates.
pub(crate) struct KeyScratch {
    short: ArrayVec<u8, SHORT_KEY_BYTES_MAX>,
    /// The whole key, once it has outgrown `short`.
    long: Option<Vec<u8>>,
}

impl KeyScratch {
    #[inline(always)]
    pub fn new() -> Self {
        Self { short: ArrayVec::new(), long: None }
    }

    /// Copies a stored key.
    pub fn of(key: &[u8]) -> Self {
        let mut scratch = Self::new();
        scratch.append(key).expect("no stored key exceeds the limit");
        scratch
    }

    #[inline]
    pub fn clear(&mut self) {
        self.short.clear();
        self.long = None;
    }

    /// Appends bytes. `None` if the key would be too long.
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) -> Option<()> {
        if self.long.is_none() && self.short.try_extend_from_slice(bytes).is_ok() { Some(()) } else { self.append_long(bytes) }
    }

    #[cold]
    #[inline(never)]
    fn append_long(&mut self, bytes: &[u8]) -> Option<()> {
        let long = self.long.get_or_insert_with(|| self.short.to_vec());
        (long.len() + bytes.len() <= ITEM_KEY_BYTES_MAX).then(|| long.extend_from_slice(bytes))
    }
}

impl Deref for KeyScratch {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.long.as_deref().unwrap_or(&self.short)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_stays_whole_across_the_move_to_the_heap_and_ends_at_the_limit() {
        let mut scratch = KeyScratch::new();
        for length in [ITEM_KEY_BYTES_MAX, SHORT_KEY_BYTES_MAX + 1, SHORT_KEY_BYTES_MAX, 4] {
            let middle = vec![b'm'; length - 4];
            scratch.clear();
            assert!([&b"ab"[..], &middle, b"yz"].iter().all(|piece| scratch.append(piece).is_some()));
            assert!(*scratch == [b"ab", &middle[..], b"yz"].concat(), "{length}");
            assert_eq!(scratch.long.is_some(), length > SHORT_KEY_BYTES_MAX);
            assert_eq!(scratch.append(b"!").is_some(), length < ITEM_KEY_BYTES_MAX);
        }
    }
}
