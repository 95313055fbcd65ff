//! Bytes that wait for later: in memory while they are few, and otherwise in a file without a name, in `TMPDIR`.
//!
//! Lives here: appending, and reading at any place. Not here: the meaning of the bytes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use super::Stop;

/// The older bytes are in the file, the newer ones in memory.
#[derive(Default)]
pub(super) struct Spool {
    file: Option<File>,
    file_bytes: u64,
    tail: Vec<u8>,
}

/// Reads a range of a spool.
pub(super) struct Section<S> {
    pub spool: S,
    pub range: Range<u64>,
}

impl Spool {
    pub fn size(&self) -> u64 {
        self.file_bytes + self.tail.len() as u64
    }

    pub fn clear(&mut self) {
        (self.file, self.file_bytes) = (None, 0);
        self.tail.clear();
    }

    pub fn section(&self, range: Range<u64>) -> Section<&Self> {
        Section { spool: self, range }
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.tail.len() >= TAIL_BYTES {
            let file = match &mut self.file {
                Some(file) => file,
                none => none.insert(temporary_file()?),
            };
            file.write_all_at(&self.tail, self.file_bytes)?;
            self.file_bytes += self.tail.len() as u64;
            self.tail.clear();
        }
        let taken = &bytes[..bytes.len().min(TAIL_BYTES - self.tail.len())];
        self.tail.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<S: std::borrow::Borrow<Spool>> Read for Section<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let (spool, Range { start, end }) = (self.spool.borrow(), self.range.clone());
        let wanted = end.saturating_sub(start).min(buffer.len() as u64) as usize;
        let count = match (&spool.file, start.checked_sub(spool.file_bytes)) {
            (Some(file), None) => file.read_at(&mut buffer[..wanted], start)?,
            (_, at) => spool.tail.get(at.unwrap_or(0) as usize..).unwrap_or_default().read(&mut buffer[..wanted])?,
        };
        self.range.start += count as u64;
        Ok(count)
    }
}

/// A file that only this process can reach, and that ends with it.
pub(super) fn temporary_file() -> io::Result<File> {
    let number = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
    let path = std::env::temp_dir().join(format!("pbcache-{number:016x}"));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path).map(|()| file)
}

/// The sentence for an error of a spool.
pub(super) fn failure(error: io::Error) -> Stop {
    let folder = std::env::temp_dir();
    Stop::Refused(format!("a temporary file in {} has failed: {error}; set TMPDIR to a folder with room", folder.display()))
}

const TAIL_BYTES: usize = 1 << 20;
