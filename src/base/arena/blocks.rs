//! Buffers for direct I/O.
//!
//! Lives here: their alignment. Not here: the requests that carry them (`disk::ask`, `engine::flash`).

use std::fmt;
use std::ops::{Deref, DerefMut};

use crate::limits::DISK_BLOCK_BYTES;

/// A heap buffer whose address is aligned for direct I/O.
#[derive(Default)]
pub struct Blocks {
    /// Never grows beyond its first capacity, so it never moves.
    bytes: Vec<u8>,
    start: usize,
}

impl Blocks {
    /// Allocates `length` zero bytes.
    pub fn zeroed(length: usize) -> Self {
        let mut blocks = Self::with_capacity(length);
        blocks.resize(length);
        blocks
    }

    pub(crate) fn with_capacity(capacity: usize) -> Self {
        let mut bytes = Vec::<u8>::with_capacity(capacity + DISK_BLOCK_BYTES);
        let start = bytes.as_ptr().addr().wrapping_neg() % DISK_BLOCK_BYTES;
        bytes.resize(start, 0);
        Self { bytes, start }
    }

    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity() - self.start
    }

    /// Truncates the buffer, or extends it with zeros.
    #[inline]
    pub(crate) fn resize(&mut self, length: usize) {
        assert!(length <= self.capacity());
        self.bytes.resize(self.start + length, 0);
    }

    #[inline]
    pub(crate) fn put(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.bytes.capacity() - self.bytes.len());
        self.bytes.extend_from_slice(bytes);
    }
}

impl Deref for Blocks {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[self.start..]
    }
}

impl DerefMut for Blocks {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes[self.start..]
    }
}

impl fmt::Debug for Blocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Blocks({} bytes)", self.len())
    }
}
