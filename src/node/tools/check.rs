//! `pbcache check DIR`: reads every file of a data folder with the readers of a start, and changes nothing.
//!
//! Lives here: the report and the verdict. Not here: the rules of reading (`crate::disk`, `node::disk`, `node::ordered`), the arguments (`backup`).

use std::fmt::Write;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use crate::disk::{Reader, Recovered};
use crate::membership;
use crate::node::disk::state::{Layout, ORDERED_FOLDER, State};
use crate::node::disk::{folder, name_keys, seed};
use crate::node::flash::audit;
use crate::node::flash::values::ColdValues;
use crate::node::ordered;
use crate::node::ring::members;
use crate::runtime::os::clock::unix_ms;
use crate::runtime::os::disk_files::Files;
use crate::runtime::os::sys;
use crate::shard::LastStubs;

/// A line for each part of the folder, and the verdict. An error if anything is damaged or missing.
pub fn run(folder: &Path) -> Result<String, String> {
    let (place, mut report) = (folder.display(), Report::default());
    let state = match State::read(folder)? {
        Some(state) => state,
        None if folder::needs_no_state(folder) => State::default(),
        None => return Err(format!("{place} has no file 'state'; give a --data_dir or a whole backup.")),
    };
    if let Some(log) = &state.log {
        if let Some(tier) = &state.flash {
            for entry in &tier.files {
                let outcome = report.values.open(tier, entry, folder);
                report.add("flash file", outcome);
            }
        }
        let log = log.clone().cut_at_epoch(folder);
        report.add_cores("log", &log.layout, |core| log.open(folder, core));
    }
    if let Some(snapshot) = &state.snapshot {
        report.add_cores("snapshot", &snapshot.layout, |core| snapshot.open(folder, core));
    }
    if let Some(outcome) = ordered::folder::read(folder).transpose() {
        let text = outcome.map(|(_, log)| format!("{} saves in {} bytes", log.saves_count(), log.recovered.read_bytes));
        report.add("ordered log", text);
    }
    let has_data = !report.lines.is_empty();
    if let Some(outcome) = read_members(folder).transpose() {
        report.add("member table", outcome);
    }
    let Report { lines, is_unreadable, damaged_bytes, .. } = report;
    let fault = match state.cold_reason {
        _ if (is_unreadable || damaged_bytes > 0) && (is_in_use(folder) || is_in_use(&folder.join(ORDERED_FOLDER))) => {
            "is in use, so its files may have changed while they were read; check a backup of it, or stop the node".into()
        }
        _ if is_unreadable => "is not whole; restore a backup".into(),
        _ if damaged_bytes > 0 => {
            format!("has {damaged_bytes} damaged bytes, whose writes and deletes are lost; restore a backup")
        }
        Some(reason) => format!("gives an empty start ({reason}); restore a backup"),
        None if !has_data => return Ok(format!("{place} has neither a log nor a snapshot yet.")),
        None => return Ok(format!("{lines}{place} is whole.")),
    };
    Err(format!("{lines}{place} {fault}."))
}

#[derive(Default)]
struct Report {
    lines: String,
    is_unreadable: bool,
    damaged_bytes: u64,
    values: ColdValues,
}

impl Report {
    fn add(&mut self, part: &str, outcome: Result<String, String>) {
        self.is_unreadable |= outcome.is_err();
        let (Ok(text) | Err(text)) = outcome;
        _ = writeln!(self.lines, "{part}: {text}");
    }

    fn add_cores(&mut self, noun: &str, layout: &Layout, open: impl Fn(u16) -> Result<(Files, Reader), String>) {
        for core in 0..layout.cores {
            let outcome = open(core).and_then(|(files, reader)| {
                layout.check_origin(reader.origin(), core)?;
                let mut last = LastStubs::new(seed());
                let text = self.read(files, reader, &mut last)?;
                if last.is_empty() {
                    return Ok(text);
                }
                let (files, reader) = open(core)?;
                let lost = audit::lost_keys(&mut self.values, &last, files, reader)?;
                match name_keys(lost.iter()) {
                    None => Ok(text),
                    Some(keys) => Err(format!("{text}, {} values on flash are damaged or missing: {keys}", lost.len())),
                }
            });
            self.add(&format!("{noun} of core {core}"), outcome);
        }
    }

    fn read(&mut self, mut files: Files, mut reader: Reader, last: &mut LastStubs) -> Result<String, String> {
        let mut records_count = 0;
        while let Some(records) = reader.next(&mut files).map_err(|error| error.to_string())? {
            for record in records {
                last.take(records_count, &record);
                records_count += 1;
            }
        }
        let Recovered { read_bytes, damaged_bytes, torn_bytes, .. } = reader.finish();
        self.damaged_bytes += damaged_bytes;
        let mut text = format!("{records_count} records in {read_bytes} bytes");
        if damaged_bytes > 0 {
            _ = write!(text, ", {damaged_bytes} bytes damaged");
        }
        if torn_bytes > 0 {
            _ = write!(text, ", {torn_bytes} bytes of an unfinished write at the end");
        }
        Ok(text)
    }
}

/// `None` without the file, which a fixed ring does not have.
fn read_members(folder: &Path) -> Result<Option<String>, String> {
    let bytes = match fs::read(folder.join(members::FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| error.to_string())?,
    };
    let saved = membership::file::decode(&bytes, unix_ms()).map_err(|refusal| refusal.to_string())?;
    Ok(Some(format!("of the node {}", saved.id)))
}

/// Whether a node has the folder's lock. The check holds none while it reads: that would keep a node from starting.
fn is_in_use(folder: &Path) -> bool {
    let Ok(folder) = File::open(folder) else { return false };
    sys::flock(&folder, libc::LOCK_SH).is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
}
