//! The member table in `--data_dir`.
//!
//! Lives here: writing and reading the file. Not here: its bytes (`membership::file`), when it is written (`members`).

use std::fs::{self, File};
use std::path::Path;

use crate::membership::file::{self, Saved};
use crate::membership::table::Table;
use crate::node::control::files;
use crate::node::start::StartError;
use crate::placement::NodeId;
use crate::runtime::os::clock::unix_ms;

/// The file in `--data_dir`.
pub const FILE_NAME: &str = "members";

/// Writes the table of a node to its folder.
///
/// # Errors
/// As the system says; the file is the old one then.
pub fn save(folder: &Path, me: &NodeId, table: &Table) -> std::io::Result<()> {
    let incarnation = table.get(me.as_str()).map_or(0, |own| own.incarnation);
    files::replace(folder, FILE_NAME, &file::encode(&Saved { id: me.clone(), incarnation, table: table.clone() }))
}

/// The contents of the file, if it can be read. Changes nothing.
pub(in crate::node) fn peek_file(folder: &Path) -> Option<Saved> {
    file::decode(&fs::read(folder.join(FILE_NAME)).ok()?, unix_ms()).ok()
}

/// Reads the file in `--data_dir`; `None` where there is none.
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
