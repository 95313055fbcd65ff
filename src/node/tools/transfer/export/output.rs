//! Writes RDB bytes to a file, and corrects counts that are known only after their elements.
//!
//! Lives here: lengths, texts, reserved counts, going back. Not here: the head and the name of the file (`file`), values (`large`, `stream`).

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::node::tools::transfer::{sorter, spool};
use crate::types::keys::dump::body::write_length;

pub(in crate::node::tools::transfer) struct Output {
    file: BufWriter<File>,
    /// `None` for a temporary file.
    path: Option<PathBuf>,
    pub size: u64,
    /// See `stream::has_recoded_element`.
    pub(super) has_recoded_elements: bool,
    length: Vec<u8>,
}

/// The place of a count that `Output::fill` has yet to write.
#[must_use]
pub(super) struct Blank(u64);

impl Output {
    pub fn new(file: File, path: Option<&Path>) -> Self {
        Self {
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            path: path.map(PathBuf::from),
            size: 0,
            has_recoded_elements: false,
            length: Vec::new(),
        }
    }

    pub fn scratch() -> Result<Self, String> {
        spool::temporary_file().map(|file| Self::new(file, None)).map_err(sorter::failure)
    }

    pub fn put(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.size += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|error| self.failure(error))
    }

    pub(super) fn length(&mut self, length: u64) -> Result<(), String> {
        let mut bytes = std::mem::take(&mut self.length);
        bytes.clear();
        write_length(length as usize, &mut bytes);
        let written = self.put(&bytes);
        self.length = bytes;
        written
    }

    pub(super) fn text(&mut self, text: &[u8]) -> Result<(), String> {
        self.length(text.len() as u64)?;
        self.put(text)
    }

    /// The following keys belong to this database.
    pub fn database(&mut self, number: u8) -> Result<(), String> {
        self.put(&[DATABASE])?;
        self.length(number.into())
    }

    /// The beginning of a key's record, up to its value.
    pub(super) fn key(&mut self, form: u8, name: &[u8], deadline_ms: Option<u64>) -> Result<(), String> {
        if let Some(deadline_ms) = deadline_ms {
            self.put(&[DEADLINE_MS])?;
            self.put(&deadline_ms.to_le_bytes())?;
        }
        self.put(&[form])?;
        self.text(name)
    }

    /// Reserves the widest form of a length, which Redis reads whatever the number is.
    pub(super) fn blank(&mut self) -> Result<Blank, String> {
        self.put(&[LENGTH_OF_8_BYTES, 0, 0, 0, 0, 0, 0, 0, 0]).map(|()| Blank(self.size - 8))
    }

    pub(super) fn fill(&mut self, blank: Blank, count: u64) -> Result<(), String> {
        self.with_file(|file| file.write_all_at(&count.to_be_bytes(), blank.0))
    }

    /// Drops all that was written behind the first `size` bytes.
    pub(super) fn truncate(&mut self, size: u64) -> Result<(), String> {
        self.size = size;
        self.with_file(|file| file.set_len(size).and_then(|()| file.seek(SeekFrom::Start(size))).map(drop))
    }

    /// Appends the next `size` bytes of `source`.
    pub(super) fn copy(&mut self, source: &mut dyn Read, size: u64) -> Result<(), String> {
        self.size += size;
        // The trait objects hide the files from `io::copy`, which would flush and make a system call for each short piece.
        let target: &mut dyn Write = &mut self.file;
        match io::copy(&mut source.take(size), target) {
            Ok(copied) if copied == size => Ok(()),
            Ok(_) => Err(self.failure(ErrorKind::UnexpectedEof.into())),
            Err(error) => Err(self.failure(error)),
        }
    }

    /// Reads the file from its beginning. Nothing may be appended afterwards.
    pub fn reader(&mut self) -> Result<BufReader<File>, String> {
        self.with_file(|file| file.rewind().and_then(|()| file.try_clone()))
            .map(|file| BufReader::with_capacity(BUFFER_BYTES, file))
    }

    /// Uses the file with all bytes in it.
    pub(super) fn with_file<T>(&mut self, act: impl FnOnce(&mut File) -> io::Result<T>) -> Result<T, String> {
        self.file.flush().and_then(|()| act(self.file.get_mut())).map_err(|error| self.failure(error))
    }

    fn failure(&self, error: io::Error) -> String {
        match &self.path {
            Some(path) => failure(path, &error),
            None => sorter::failure(error),
        }
    }
}

/// The sentence for an error of the exported file.
pub(super) fn failure(path: &Path, error: &io::Error) -> String {
    let remedy = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            "make room, or name a file on another disk"
        }
        _ => "check that its folder exists and is writable",
    };
    format!("{} cannot be written: {error}; {remedy}", path.display())
}

const BUFFER_BYTES: usize = 128 << 10;
const DEADLINE_MS: u8 = 252;
const DATABASE: u8 = 254;
const LENGTH_OF_8_BYTES: u8 = 0x81;
