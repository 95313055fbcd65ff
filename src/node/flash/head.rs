//! The first block of a flash file.
//!
//! ```text
//!   | "pbcache flash\n" 14 | format 2 | identity 8 | region size 4 | number 1 | flags 1 | XXH3-64 of these 8 | zeros |   little-endian
//! ```
//!
//! The head lies within one sector, so a power loss leaves the old one or the new one.
//!
//! Lives here: these bytes. Not here: the meaning of an identity (`saved`), reading and writing (`file`).

use xxhash_rust::xxh3::xxh3_64;

use crate::arena::Blocks;
use crate::engine::flash::Regions;

/// The place of a file in its tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub identity: u64,
    pub region_bytes: u32,
    /// The file's number in the addresses of stubs.
    pub number: u8,
    /// A log needs this file for values that may not be lost, so no other node may reuse it.
    pub is_precious: bool,
}

/// The result of reading a file's first block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Empty,
    /// The bytes of another program.
    Foreign,
    Newer {
        format: u16,
    },
    Damaged,
    Whole(Head),
}

impl Head {
    pub fn encode(&self) -> Blocks {
        let (identity, region_bytes) = (self.identity.to_le_bytes(), self.region_bytes.to_le_bytes());
        let mut bytes =
            [MAGIC, &FORMAT.to_le_bytes(), &identity, &region_bytes, &[self.number, self.is_precious.into()]].concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        let mut block = Blocks::zeroed(Regions::HEAD_BYTES as usize);
        block[..bytes.len()].copy_from_slice(&bytes);
        block
    }

    /// Whether a first block is this head with a few wrong bytes, or has lost its first sector. The head of another file or
    /// another format differs in the eight bytes of its checksum at least.
    pub fn is_damaged_in(&self, block: &[u8]) -> bool {
        let Some(sector) = block.get(..SECTOR_BYTES) else { return false };
        let wrong_count = sector.iter().zip(&self.encode()[..ENCODED_BYTES]).filter(|(found, own)| found != own).count();
        wrong_count <= WRONG_BYTES_MAX || sector.iter().all(|byte| *byte == 0)
    }

    pub fn decode(bytes: &[u8]) -> Found {
        let Some(rest) = bytes.strip_prefix(MAGIC) else { return if bytes.is_empty() { Found::Empty } else { Found::Foreign } };
        let fields = || {
            let (format, rest) = rest.split_first_chunk()?;
            if let format @ NEWER.. = u16::from_le_bytes(*format) {
                return Some(Found::Newer { format });
            }
            let (identity, rest) = rest.split_first_chunk()?;
            let (region_bytes, rest) = rest.split_first_chunk()?;
            let ([number, flags], rest) = rest.split_first_chunk()?;
            let (identity, region_bytes) = (u64::from_le_bytes(*identity), u32::from_le_bytes(*region_bytes));
            let is_whole = u64::from_le_bytes(*rest.first_chunk()?) == xxh3_64(&bytes[..bytes.len() - rest.len()]);
            is_whole.then_some(Found::Whole(Self { identity, region_bytes, number: *number, is_precious: flags & 1 != 0 }))
        };
        fields().unwrap_or(Found::Damaged)
    }
}

const ENCODED_BYTES: usize = 38;
const SECTOR_BYTES: usize = 512;
const WRONG_BYTES_MAX: usize = 4;
const MAGIC: &[u8] = b"pbcache flash\n";
pub(super) const FORMAT: u16 = 1;
const NEWER: u16 = FORMAT + 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_that_is_cut_or_has_a_flipped_bit_is_not_whole() {
        let head = Head { identity: 0x0102_0304_0506_0708, region_bytes: 2 << 20, number: 3, is_precious: true };
        let bytes = head.encode()[..ENCODED_BYTES].to_vec();
        assert_eq!(bytes[..30], *b"pbcache flash\n\x01\0\x08\x07\x06\x05\x04\x03\x02\x01\0\0\x20\0\x03\x01");
        assert_eq!(Head::decode(&bytes), Found::Whole(head));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(![&flipped, &bytes[..bit / 8]].iter().any(|bytes| matches!(Head::decode(bytes), Found::Whole(_))), "{bit}");
        }
    }
}
