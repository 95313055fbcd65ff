//! The checksum behind a dump: CRC-64 with the polynomial of Jones, the lowest bit first, as Redis reckons it.
//!
//! Lives here: the checksum. Not here: what it is over (`mod`).

use crc::{CRC_64_REDIS, Crc, Table};

/// Sixteen tables take 16 bytes a step. The crate's default takes one, and a dump can have megabytes.
pub(crate) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The checksum of these bytes.
pub(crate) fn crc64(bytes: &[u8]) -> u64 {
    CRC.checksum(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The polynomial ad93d23594c935a9, its bits in the other order.
    const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

    /// The check value of CRC-64/REDIS in the catalogue of CRC algorithms (reveng.sourceforge.io).
    #[test]
    fn it_is_the_checksum_of_redis_for_any_length() {
        assert_eq!(crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        let shift = |crc: u64, _| if crc & 1 == 1 { crc >> 1 ^ POLYNOMIAL } else { crc >> 1 };
        let bytes: Vec<u8> = (0..100).collect();
        for length in 0..100 {
            let plain = bytes[..length].iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), shift));
            assert_eq!(crc64(&bytes[..length]), plain);
        }
    }
}
