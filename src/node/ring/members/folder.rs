//! The member table in `--data_dir`.
//!
//! Lives here: writing and reading the file. Not here: its bytes (`membership::file`), when it is written (`members`).

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use crate::membership::file::{self, Saved};
use crate::membership::table::Table;
use crate::node::start::StartError;
use crate::placement::NodeId;
use crate::runtime::clock::unix_ms;

/// The file in `--data_dir`.
pub const FILE_NAME: &str = "members";

/// Writes the table of a node to its folder.
///
/// # Errors
/// As the system says; the file is the old one then.
pub fn save(folder: &Path, me: &NodeId, table: &Table) -> std::io::Result<()> {
    let incarnation = table.get(me.as_str()).map_or(0, |own| own.incarnation);
    write_file(folder, &file::encode(&Saved { id: me.clone(), incarnation, table: table.clone() }))
}

/// Writes a file so that it is the old one or the new one, whatever happens.
fn write_file(folder: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let temporary = folder.join(format!("{FILE_NAME}.new"));
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, folder.join(FILE_NAME))?;
    File::open(folder)?.sync_all()
}

/// What the file in `--data_dir` says; `None` where there is none.
///
/// # Errors
/// It is there and cannot be read, or the folder cannot be written to: a sentence.
pub fn read_file(folder: &Path) -> Result<Option<Saved>, StartError> {
    let place = folder.display();
    fs::create_dir_all(folder).map_err(|error| StartError(format!("--data_dir {place} cannot be made: {error}.")))?;
    let probe = folder.join(format!("{FILE_NAME}.new"));
    File::create(&probe).map_err(|error| StartError(format!("--data_dir {place} cannot be written to: {error}.")))?;
    let bytes = match fs::read(folder.join(FILE_NAME)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StartError(format!("{place}/{FILE_NAME} cannot be read: {error}."))),
        Ok(bytes) => bytes,
    };
    let saved = file::decode(&bytes, unix_ms());
    saved.map(Some).map_err(|refusal| {
        StartError(format!("{place}/{FILE_NAME} is no member table: {refusal}; move it away and start with --join."))
    })
}
