//! A queue of bytes on disk, between a thread that receives and one that applies.
//!
//! A file that has been read is closed, so the queue takes the room of its backlog and one file more.
//!
//! Lives here: the files. Not here: the meaning of the bytes (`link`), bytes that are read only when all are written (`spool`).

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Mutex;

use crate::node::tools::transfer::spool::temporary_file;
use crate::sync::lock;

#[derive(Default)]
pub(super) struct Queue(Mutex<VecDeque<Segment>>);

struct Segment {
    file: File,
    written_bytes: u64,
    read_bytes: u64,
}

impl Queue {
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut segments = lock(&self.0);
        if segments.back().is_none_or(|last| last.written_bytes >= SEGMENT_BYTES) {
            segments.push_back(Segment { file: temporary_file()?, written_bytes: 0, read_bytes: 0 });
        }
        let last = segments.back_mut().expect("a segment with room");
        last.file.write_all_at(bytes, last.written_bytes)?;
        last.written_bytes += bytes.len() as u64;
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        lock(&self.0).front().is_none_or(|first| first.read_bytes == first.written_bytes)
    }

    /// Takes the oldest bytes, and returns their number: 0 if the queue is empty.
    pub fn take(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut segments = lock(&self.0);
        let Some(first) = segments.front_mut() else { return Ok(0) };
        let count = (first.written_bytes - first.read_bytes).min(buffer.len() as u64) as usize;
        first.file.read_exact_at(&mut buffer[..count], first.read_bytes)?;
        first.read_bytes += count as u64;
        if first.read_bytes == first.written_bytes && first.written_bytes >= SEGMENT_BYTES {
            segments.pop_front();
        }
        Ok(count)
    }
}

const SEGMENT_BYTES: u64 = 32 << 20;
