//! The reader of RDB files on any bytes. An error is one line, and the reader takes no byte behind the file. Its result depends neither on
//! the pieces in which the bytes come nor on a look ahead, and passing over a value finds the same end as reading it.
//!
//! Lives here: these laws, and files with each form and record as seeds. Not here: RESTORE (`restore`).

use std::io::BufReader;

use pbcache::testing::{RdbListing, RdbReading, list_rdb};

pub fn run(file: &[u8]) {
    let mut rest = file;
    let skipped = list_rdb(&mut rest, RdbReading::Skip);
    let walked = list_rdb(&mut &file[..], RdbReading::Walk);
    for sentence in [&skipped, &walked].into_iter().filter_map(|result| result.as_ref().err()) {
        assert!(sentence.starts_with("the file ") && !sentence.contains(char::is_control), "{sentence:?}");
    }
    if let Ok(listing) = &skipped {
        assert_eq!(listing.size as usize + rest.len(), file.len(), "bytes behind the file were taken");
    }
    if let Ok(walked) = &walked {
        let outline =
            |listing: &RdbListing| (listing.size, listing.keys.iter().map(|key| key.name.clone()).collect::<Vec<_>>());
        assert_eq!(skipped.as_ref().map(outline), Ok(outline(walked)));
    }
    for (piece_bytes, look_bytes) in [(1, 1 << 16), (7, 20), (1 << 16, 3)] {
        let again = list_rdb(&mut BufReader::with_capacity(piece_bytes, file), RdbReading::WalkAfterLook(look_bytes));
        assert_eq!(again.as_ref().ok(), walked.as_ref().ok(), "in pieces of {piece_bytes}");
    }
}

/// Files of one key each. Their checksum is 0, which stands for none, so that a changed file is still read to its end.
pub fn seeds() -> Vec<Vec<u8>> {
    let file = |head: &[u8], body: &[u8]| [head, &body[..1], b"\x01k", &body[1..], b"\xff\0\0\0\0\0\0\0\0"].concat();
    let values = super::restore::seeds().into_iter().chain(FORMS.map(<[u8]>::to_vec));
    let mut files: Vec<Vec<u8>> = values.map(|body| file(b"REDIS0014", &body)).collect();
    files.push(file(b"VALKEY080", b"\x16\x01\x01a\x01b\x01\0\0\0\0\x02\0\0"));
    files.push(file(&[b"REDIS0014", RECORDS].concat(), b"\0\x01v"));
    files
}

/// Forms that the seeds of RESTORE lack: scores as text, a listpack of expiring fields, a module's value, an array.
const FORMS: [&[u8]; 4] = [
    b"\x03\x02\x01a\x031.5\x01b\xfe",
    b"\x19\x05\0\0\0\0\0\0\0\x0e\x0e\0\0\0\x03\0\x81a\x02\x01\x01\x05\x01\xff",
    b"\x07\x81\x12\x34\x56\x78\x12\x34\x56\x78\x02\x07\x05\x01x\0",
    b"\x1c\x01\0\x05\0\x01x",
];
/// A note, functions, a module's data, a database with its sizes and a slot's, both deadlines, idle time, frequency, a key's metadata.
const RECORDS: &[u8] = b"\xfa\x08aof-base\xc0\x01\xf5\x03lua\xf7\x01\x02\x02\0\xfe\x01\xfb\x01\x01\xf4\x01\x01\x01\
    \xfd\0\0\0\x70\xfc\0\0\0\0\0\x02\0\0\xf8\x05\xf9\x05\xf3\x01abcd\x02\x01\0";

/// Seeds that are all refused would test only the first bytes.
#[test]
fn every_seed_is_a_file() {
    for file in seeds() {
        let size = list_rdb(&mut &file[..], RdbReading::Walk).map(|listing| listing.size as usize);
        assert_eq!(size, Ok(file.len()), "{}", file.escape_ascii());
    }
}

#[test]
fn the_laws_hold_for_every_cut_and_for_changes_of_every_byte() {
    for file in seeds() {
        for at in 0..file.len() {
            run(&file[..at]);
            for byte in [0, 0x81, 0xc3, 0xff, file[at].wrapping_add(1), file[at].wrapping_sub(1)] {
                run(&[&file[..at], &[byte], &file[at + 1..]].concat());
            }
        }
    }
}
