//! The file `ordered/voter`: whose votes the ordered log has, and how far that log had got at the last stop or backup.
//!
//! ```text
//!   {"voter":7,"node":"a","membership":null,"end":12,"checksum":XXH3-64 of the same JSON without the checksum}
//! ```
//!
//! The first releases wrote neither `end` nor `checksum`, and ignore both.
//!
//! Lives here: the contents and their bytes. Not here: when the file counts (`node::ordered`).

use std::fs::{self, File};
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::state::Membership;
use crate::node::control::files;

/// The contents of the file. An unknown field is damage: it may be the name of the checksum with a flipped bit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    pub voter: u64,
    /// Empty in a backup, which no node may take for its own latest state.
    pub node: String,
    /// `None` in a fixed ring.
    pub membership: Option<Membership>,
    /// Frames of the log.
    #[serde(default)]
    pub end: u64,
    /// The numbers of the ordered databases that are `together`. Their keys have other names and groups, so older releases must refuse.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub together: Vec<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u64>,
}

impl Owner {
    /// The owner of a new log.
    pub fn new(voter: u64, node: &str, membership: Option<Membership>) -> Self {
        Self { voter, node: node.into(), membership, ..Self::default() }
    }

    /// The owner of the folder `ordered`; `None` without the file. The error continues a sentence about the file.
    pub fn read(folder: &Path) -> Result<Option<Self>, String> {
        match fs::read(folder.join(FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
            Ok(bytes) => Self::decode(&bytes).map(Some).ok_or_else(|| "it is damaged or cut short".into()),
        }
    }

    /// Replaces the file. After an error it is the old one or the new one.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        files::replace(folder, FILE_NAME, &self.encode()?)
    }

    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Self { checksum: Some(self.digest()?), ..self.clone() })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let owner: Self = serde_json::from_slice(bytes).ok()?;
        let is_whole = owner.checksum.is_none() || owner.checksum == owner.digest().ok();
        (is_whole && owner.voter != 0).then_some(Self { checksum: None, ..owner })
    }

    fn digest(&self) -> serde_json::Result<u64> {
        Ok(xxh3_64(&serde_json::to_vec(&Self { checksum: None, ..self.clone() })?))
    }
}

/// Notes in a data folder that it has the folder `ordered`, whose loss would otherwise look like a first start.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    File::create(data_dir.join(MARK_NAME))?.sync_all()?;
    File::open(data_dir)?.sync_all()
}

pub const FILE_NAME: &str = "voter";
/// An empty file beside the folder `ordered`.
pub const MARK_NAME: &str = "has-ordered";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_bytes_and_a_flipped_bit_is_refused() {
        let owner = Owner { end: 12, ..Owner::new(7, "a", Some(Membership { ring_id: 3, epoch: 1 })) };
        let fields = r#"{"voter":7,"node":"a","membership":{"ring_id":3,"epoch":1},"end":12"#;
        let bytes = format!(r#"{fields},"checksum":{}}}"#, xxh3_64(format!("{fields}}}").as_bytes())).into_bytes();
        assert_eq!((owner.encode().unwrap(), Owner::decode(&bytes)), (bytes.clone(), Some(owner)));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Owner::decode(&flipped), None, "{bit}");
        }
    }

    #[test]
    fn the_file_of_databases_that_are_together_keeps_its_bytes() {
        let owner = Owner { together: vec![0, 3], ..Owner::new(7, "a", None) };
        let fields = r#"{"voter":7,"node":"a","membership":null,"end":0,"together":[0,3]"#;
        let bytes = format!(r#"{fields},"checksum":{}}}"#, xxh3_64(format!("{fields}}}").as_bytes())).into_bytes();
        assert_eq!((owner.encode().unwrap(), Owner::decode(&bytes)), (bytes, Some(owner)));
    }
}
