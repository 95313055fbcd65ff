//! The dump of a long hash, written from a snapshot while the client reads.
//!
//! No other reply has the fields together with their deadlines, so `pbcache export` needs this one for a hash of one instant.
//! The reply begins with its length, which takes a pass over the fields that copies nothing.
//!
//! Lives here: that pass, and the checksum of the pieces. Not here: the bytes of a field (`body`), snapshots (`collection::snapshot`).

use crc::{Digest, Table};

use super::TAIL_BYTES;
use super::body::HashForm;
use super::crc64::CRC;
use crate::arena::deferred::{Progress, Source};
use crate::call::{Answer, Content, Stored};
use crate::limits::ANSWER_AT_ONCE_BYTES_MAX;
use crate::types::collection::keyed::Keyed as _;
use crate::types::hash::view::Hash;

/// Begins the answer, and returns its rest. `None`, with nothing written, unless the value is a long hash.
pub(super) fn begin(stored: &Stored<'_>, now_ms: u64, answer: &mut Answer<'_>) -> Option<Box<dyn Source>> {
    if !matches!(stored.value, Content::Large(large) if large.packed_bytes() > ANSWER_AT_ONCE_BYTES_MAX) {
        return None;
    }
    let hash = Hash::of(stored, now_ms).ok()?;
    let form = HashForm::of(&hash);
    let show = move |answer: &mut Answer<'_>, element: &[u8]| form.write_field(element, answer.output());
    let fields = hash.long_answer(answer.protocol(), show)?;
    let head = form.head(hash.count());
    let mut size = head.len() + TAIL_BYTES;
    hash.each(&mut |element| size += form.field_size(element));
    answer.raw(format!("${size}\r\n").as_bytes());
    Some(Box::new(LongDump { head, fields, version: form.version(), checksum: CRC.digest(), size }))
}

struct LongDump {
    /// Empty once it is written.
    head: Vec<u8>,
    fields: Box<dyn Source>,
    version: u16,
    checksum: Digest<'static, u64, Table<16>>,
    size: usize,
}

impl Source for LongDump {
    fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        let start = output.len();
        output.append(&mut self.head);
        let progress = self.fields.write(output);
        self.checksum.update(&output[start..]);
        if progress == Progress::Done {
            let version = self.version.to_le_bytes();
            self.checksum.update(&version);
            output.extend(version);
            output.extend(self.checksum.clone().finalize().to_le_bytes());
            output.extend_from_slice(b"\r\n");
        }
        progress
    }

    fn expected_bytes(&self) -> usize {
        self.size
    }

    fn held_bytes(&self) -> usize {
        self.fields.held_bytes()
    }
}
