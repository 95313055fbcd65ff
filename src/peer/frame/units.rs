//! A *unit* is a run of frames that the receiver handles only when all of them have arrived, so that a broken link delivers all or none.
//!
//! ```text
//!   | 0 4 B | bytes of the frames 4 B | 16 | frame | frame | ..        the 16 stands where a frame's head has its kind
//! ```
//!
//! Lives here: the marker in front of the frames. Not here: which frames form a unit (`cluster::txn::same_tag`), the wait (`stream`).

use super::FrameError;
use crate::buffer::Buffer;

/// A unit to which frames are being added.
#[derive(Clone, Copy)]
pub(crate) struct OpenUnit {
    /// The offset of its marker in `Buffer::bytes`.
    start: usize,
    /// The number of bodies before it.
    bodies_count: usize,
}

impl OpenUnit {
    /// Appends a marker. Only a node with `Feature::Units` reads one.
    pub fn begin(output: &mut Buffer) -> Self {
        let unit = Self { start: output.bytes.len(), bodies_count: output.bodies.len() };
        output.put(&[0, 0, 0, 0, 0, 0, 0, 0, MARKER_KIND]);
        unit
    }

    /// Ends the unit behind the last frame of `output`. Frames that are too long together are handled one by one.
    pub fn end(self, output: &mut Buffer) {
        // The link may have been closed meanwhile.
        let Some(frames) = output.bytes.get(self.start + MARKER_BYTES..) else { return };
        let bytes = frames.len() + output.bodies.iter().skip(self.bodies_count).map(|body| body.len()).sum::<usize>();
        match bytes {
            0 => output.bytes.truncate(self.start),
            1..=UNIT_BYTES_MAX => output.bytes[self.start + 4..][..4].copy_from_slice(&(bytes as u32).to_le_bytes()),
            _ => {}
        }
    }
}

/// The length of the unit at the front of `input`, with its marker. `None` if a frame is there, or too few bytes to tell.
///
/// # Errors
/// The unit is too long.
#[inline]
pub(in crate::peer) fn unit_bytes(input: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(&[_, _, _, _, a, b, c, d, MARKER_KIND]) = input.first_chunk() else { return Ok(None) };
    match u32::from_le_bytes([a, b, c, d]) as usize {
        bytes @ ..=UNIT_BYTES_MAX => Ok(Some(MARKER_BYTES + bytes)),
        _ => Err(FrameError("a unit beyond its bounds")),
    }
}

pub(in crate::peer) const MARKER_BYTES: usize = 9;
const MARKER_KIND: u8 = 16;
/// The receiver buffers a unit outside `--memory_size`, for each link.
const UNIT_BYTES_MAX: usize = 1 << 20;
