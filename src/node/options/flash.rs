//! The options of the flash tier.
//!
//! Lives here: their values. Not here: names and bounds (`table`), the files (`node::flash`).

use std::path::PathBuf;

use super::Options;
use super::mistakes::{Mistake, conflict, wrong};
use super::units::size;
use super::values::Values;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["flash", "flash_write_mb", "flash_compression"];

/// The flash tier of a node. It has none without a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlashOptions {
    pub files: Vec<FlashFile>,
    /// For the whole node; 0 for no limit.
    pub write_bytes_per_s: u64,
    pub is_compressed: bool,
    /// Shorter values stay in memory.
    pub value_bytes_min: usize,
}

/// One `--flash`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FlashFile {
    pub path: PathBuf,
    pub size_bytes: u64,
}

impl Default for FlashOptions {
    fn default() -> Self {
        Self { files: Vec::new(), write_bytes_per_s: 0, is_compressed: false, value_bytes_min: VALUE_BYTES_MIN }
    }
}

impl FlashOptions {
    pub(super) fn checked(values: &Values<'_>, options: &Options) -> Result<Self, Mistake> {
        Ok(Self {
            files: values.list("flash").into_iter().map(|text| FlashFile::parse(text, options)).collect::<Result<_, _>>()?,
            write_bytes_per_s: values.number("flash_write_mb") << 20,
            is_compressed: values.text("flash_compression") == Some("lz4"),
            ..Self::default()
        })
    }
}

impl FlashFile {
    fn parse(text: &str, options: &Options) -> Result<Self, Mistake> {
        let (path, size_text) = text.rsplit_once(':').map_or((None, text), |(path, size)| (Some(PathBuf::from(path)), size));
        let size_bytes = size(size_text).ok_or_else(|| wrong("flash", text))?;
        match path.or_else(|| options.data_dir.as_ref().map(|folder| folder.join("flash"))) {
            Some(path) => Ok(Self { path, size_bytes }),
            None => conflict(&["flash"], format!("option --flash {text} needs a place; give PATH:{text}, or a --data_dir.")),
        }
    }
}

/// A stub takes 14 bytes, and a read a whole block, so shorter values gain little.
const VALUE_BYTES_MIN: usize = 256;
