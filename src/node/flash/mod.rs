//! Opens the files of the flash tier.
//!
//! Lives here: the start of the tier. Not here: its options (`options::flash`), its work (`engine::flash`).

pub(super) mod statistics;
pub(super) mod troubles;

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;

use super::options::Config;
use super::start::StartError;
use crate::engine::flash::{Options, Regions};
use crate::runtime::os::disk_files;
use crate::runtime::os::flash_files::{FlashFiles, Tier};

/// Returns `None` for a node without `--flash`.
pub(super) fn open(config: &Config) -> Result<Option<Tier>, StartError> {
    let (flash, cores) = (&config.flash, config.options.cores);
    if flash.files.is_empty() {
        return Ok(None);
    }
    let sizes: Vec<u64> = flash.files.iter().map(|file| file.size_bytes).collect();
    let mut files = Vec::new();
    for file in &flash.files {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600).custom_flags(libc::O_DIRECT);
        let opened =
            options.open(&file.path).and_then(|opened| disk_files::allocate(&opened, file.size_bytes).map(|()| opened));
        files.push(opened.map_err(|error| StartError(format!("--flash {} cannot be used ({error}).", file.path.display())))?);
    }
    let regions = Regions::new(&sizes, Regions::region_bytes_for(sizes.iter().sum(), cores), cores);
    regions.open();
    let options = Options {
        value_bytes_min: flash.value_bytes_min,
        is_compressed: flash.is_compressed,
        write_bytes_per_s: flash.write_bytes_per_s.div_ceil(cores.into()),
        is_durable: config.options.data_dir.is_some() || config.memory_file().is_some(),
    };
    Ok(Some(Tier { options, regions: Arc::new(regions), files: Arc::new(FlashFiles::new(files)) }))
}
