//! `pbcache check DIR`: reads every frame of a data folder as a start would, and changes nothing.
//!
//! Lives here: the report and the verdict. Not here: the rules of reading (`storage`), the arguments (`backup`).
//! Unsafe lives here: `flock`.

use std::fmt::Write;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use crate::node::disk::state::{LOG_FOLDER, State};
use crate::runtime::disk::files::Files;
use crate::storage::{ReadError, Reader, Recovered};

/// A line for each core's log and snapshot, and the verdict. An error if anything is damaged or missing.
pub fn run(folder: &Path) -> Result<String, String> {
    let place = folder.display();
    let state = State::read(folder)?.ok_or_else(|| format!("{place} has no file 'state'; give a --data_dir or a backup."))?;
    let (mut report, mut files) = (Report::default(), Files::default());
    if let Some(log) = &state.log {
        for core in 0..log.layout.cores {
            let reader = Reader::log(&mut files, &folder.join(LOG_FOLDER), log.number, core);
            report.add("log", core, reader.and_then(|reader| read(reader, &mut files)));
        }
    }
    if let Some(snapshot) = &state.snapshot {
        for core in 0..snapshot.layout.cores {
            let reader = Reader::snapshot(&mut files, &snapshot.path(folder, core));
            report.add("snapshot", core, reader.and_then(|reader| read(reader, &mut files)));
        }
    }
    let Report { lines, is_unreadable, damaged_bytes } = report;
    let fault = match state.cold_reason {
        _ if (is_unreadable || damaged_bytes > 0) && is_in_use(folder) => {
            "is in use, so its files may have changed while they were read; check a backup of it, or stop the node".into()
        }
        _ if is_unreadable => "is not whole; restore a backup".into(),
        _ if damaged_bytes > 0 => {
            format!("has {damaged_bytes} damaged bytes, whose writes and deletes a start would skip; restore a backup")
        }
        Some(reason) => format!("gives an empty start ({reason}); restore a backup"),
        None if lines.is_empty() => return Ok(format!("{place} has neither a log nor a snapshot yet.")),
        None => return Ok(format!("{lines}{place} is whole.")),
    };
    Err(format!("{lines}{place} {fault}."))
}

#[derive(Default)]
struct Report {
    lines: String,
    is_unreadable: bool,
    damaged_bytes: u64,
}

impl Report {
    fn add(&mut self, noun: &str, core: u16, outcome: Result<(usize, Recovered), ReadError>) {
        _ = write!(self.lines, "{noun} of core {core}: ");
        match outcome {
            Ok((records_count, Recovered { read_bytes, damaged_bytes, torn_bytes, .. })) => {
                self.damaged_bytes += damaged_bytes;
                _ = write!(self.lines, "{records_count} records in {read_bytes} bytes");
                if damaged_bytes > 0 {
                    _ = write!(self.lines, ", {damaged_bytes} bytes damaged");
                }
                if torn_bytes > 0 {
                    _ = write!(self.lines, ", {torn_bytes} bytes of an unfinished write at the end");
                }
            }
            Err(error) => {
                self.is_unreadable = true;
                _ = write!(self.lines, "{error}");
            }
        }
        self.lines.push('\n');
    }
}

fn read(mut reader: Reader, files: &mut Files) -> Result<(usize, Recovered), ReadError> {
    let mut records_count = 0;
    while let Some(records) = reader.next(files)? {
        records_count += records.count();
    }
    Ok((records_count, reader.finish()))
}

/// Whether a node has the folder's lock. The check holds none while it reads: that would keep a node from starting.
fn is_in_use(folder: &Path) -> bool {
    let Ok(folder) = File::open(folder) else { return false };
    // SAFETY: the descriptor is open, and the call takes no pointer.
    let result = unsafe { libc::flock(folder.as_raw_fd(), libc::LOCK_SH | libc::LOCK_NB) };
    result != 0 && io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock
}
