//! Checks, locks and opens the files of the flash tier.
//!
//! ```text
//!   check, while a predecessor serves --> open: lock, number, allocate --> the cores load --> stamp the heads --> open the regions
//! ```
//!
//! A file keeps its number as long as stubs may point into it, so the order of the options does not matter. Any other file gets a
//! number that no saved stub has, so no stub is ever restored into it.
//!
//! Lives here: the files as a set. Not here: the options (`options::flash`), the start's order (`disk::tier`), the tier's work
//! (`engine::flash`).

pub(super) mod audit;
mod file;
mod head;
mod saved;
pub(super) mod statistics;
pub(super) mod troubles;
pub(super) mod values;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

pub(super) use self::file::is_in;
use self::file::{Locked, Look, sentence};
use self::head::{Found, Head};
use self::saved::SavedFile;
pub(crate) use self::saved::SavedTier;
use super::control::units;
use super::options::Config;
use super::options::flash::FlashFile;
use crate::engine::flash::{Address, Options, Regions};
use crate::runtime::os::disk_files::bypass_page_cache;
use crate::runtime::os::flash_files::{FlashFiles, Tier};

/// The locked files of a node. Another process can have them when this is dropped, and their last write has ended.
pub(crate) struct Flash {
    files: Vec<Numbered>,
    /// The cores' descriptors of the files.
    shared: Arc<FlashFiles>,
    regions: Arc<Regions>,
    data_dir: Option<PathBuf>,
    /// A log needs the files for values that may not be lost.
    is_precious: AtomicBool,
}

struct Numbered {
    locked: Locked,
    number: u8,
}

/// The tier that an earlier process has left.
#[derive(Clone, Copy, Default)]
pub(super) struct Past<'a> {
    pub saved: Option<&'a SavedTier>,
    /// The start loads stubs, so the saved files keep their numbers and their regions.
    pub has_stubs: bool,
}

impl<'a> Past<'a> {
    fn with_stubs(self) -> Option<&'a SavedTier> {
        self.saved.filter(|_| self.has_stubs)
    }

    fn heads_at(self, option: &FlashFile, data_dir: Option<&Path>) -> Vec<Head> {
        self.saved.map(|saved| saved.heads_at(&option.path, data_dir)).unwrap_or_default()
    }
}

/// The checks that can be made while another process holds the files. Changes nothing.
///
/// Returns the reason for a loss of cold values that the start may accept.
pub(super) fn check(config: &Config, past: Past<'_>) -> Result<Option<String>, String> {
    let (options, data_dir) = (&config.flash.files, config.options.data_dir.as_deref());
    if options.is_empty() {
        return check_loss(config, past, &[]);
    }
    if options.len() > Address::FILES_MAX {
        let (count, most) = (options.len(), Address::FILES_MAX);
        return Err(format!("--flash is given {count} times, and a node takes {most} files; give fewer and larger ones."));
    }
    if let Some(option) = options.iter().find(|option| option.size_bytes > Address::FILE_BYTES_MAX) {
        let most = Address::FILE_BYTES_MAX >> 30;
        return Err(sentence(&option.path, &format!("is too large; give at most {most}G for one file, and further files")));
    }
    let looks = options
        .iter()
        .map(|option| file::look(option, data_dir, &past.heads_at(option, data_dir)))
        .collect::<Result<Vec<_>, _>>()?;
    for (index, option) in options.iter().enumerate() {
        check_beside(option, &looks[index], &looks[..index], past)?;
    }
    check_sizes(config, region_bytes(config, past, looks.iter().map(|look| look.found)))?;
    check_loss(config, past, &looks)
}

/// Finds the first saved file that this start lacks, and refuses to go on without precious values.
fn check_loss(config: &Config, past: Past<'_>, looks: &[Look]) -> Result<Option<String>, String> {
    let Some(saved) = past.with_stubs() else { return Ok(None) };
    let loss_of = |entry: &SavedFile| {
        let fault = match config.flash.files.iter().zip(looks).find(|(_, look)| saved.entry_of(look.found) == Some(entry)) {
            None if looks.is_empty() => "is not given",
            None => "is missing, replaced or not given",
            Some((_, look)) if look.length_bytes < entry.size_bytes => "is cut short",
            Some((option, _)) if option.size_bytes < entry.size_bytes => "is given with a smaller size",
            Some(_) => return None,
        };
        let path = entry.path_in(config.options.data_dir.as_deref());
        Some(format!("the last run's --flash {}:{}m {fault}", path.display(), entry.size_bytes.div_ceil(1 << 20)))
    };
    match saved.files.iter().filter(|entry| !entry.is_unused).find_map(loss_of) {
        Some(loss) if saved.is_precious && !config.disk.allows_loss => Err(format!(
            "{loss}, so acknowledged writes would be lost; give that file as it was, restore a backup, or start once with --allow_loss."
        )),
        // The log may have outdated stubs of an unused file.
        loss => Ok(loss.or_else(|| saved.files.iter().find_map(loss_of))),
    }
}

/// Checks a file against those that are named before it.
fn check_beside(option: &FlashFile, look: &Look, earlier: &[Look], past: Past<'_>) -> Result<(), String> {
    let entry = |look: &Look| past.with_stubs()?.entry_of(look.found);
    let sharing = earlier.iter().filter(|other| other.device == look.device);
    let free_bytes = look.free_bytes.saturating_sub(sharing.map(|other| other.needed_bytes).sum());
    let fault = if earlier.iter().any(|other| other.place == look.place) {
        "is named twice; give each file once".into()
    } else if entry(look).is_some() && earlier.iter().any(|other| entry(other) == entry(look)) {
        "is a copy of another --flash file; give only one of them".into()
    } else if look.needed_bytes > free_bytes {
        let [needed, free] = [look.needed_bytes, free_bytes].map(|bytes| units::bytes(bytes as f64));
        format!("needs {needed} of space, and its disk has {free}; free some space, or give a smaller size")
    } else {
        return check_owner(option, look.found, past);
    };
    Err(sentence(&option.path, &fault))
}

fn check_owner(option: &FlashFile, found: Found, past: Past<'_>) -> Result<(), String> {
    match found {
        Found::Whole(head) if head.is_precious && !past.saved.is_some_and(|saved| saved.has_identity(head.identity)) => {
            let fault = "holds the values of another data folder, or of another copy of this one; \
                give the --data_dir that was last used with it, or delete the file to lose them";
            Err(sentence(&option.path, fault))
        }
        _ => Ok(()),
    }
}

fn check_sizes(config: &Config, region_bytes: u64) -> Result<(), String> {
    let (options, cores) = (&config.flash.files, config.options.cores);
    let region_mb = region_bytes >> 20;
    if options.iter().map(|option| option.size_bytes / region_bytes).sum::<u64>() < Regions::count_min(cores) {
        let (least_mb, noun) = (Regions::count_min(cores) * region_mb, if cores == 1 { "core" } else { "cores" });
        let steps =
            if options.len() > 1 { format!(" in all, and each file a multiple of {region_mb}M") } else { String::new() };
        return Err(format!("--flash is too small for {cores} {noun}; give at least {least_mb}M{steps}."));
    }
    match options.iter().find(|option| option.size_bytes < region_bytes) {
        Some(option) => Err(sentence(&option.path, &format!("is too small; give at least {region_mb}M for each file"))),
        None => Ok(()),
    }
}

/// The regions keep their size while stubs may point into one of the files.
fn region_bytes(config: &Config, past: Past<'_>, mut found: impl Iterator<Item = Found>) -> u64 {
    match past.with_stubs().filter(|saved| found.any(|found| saved.entry_of(found).is_some())) {
        Some(saved) => saved.region_bytes.into(),
        None => Regions::region_bytes_for(config.flash.files.iter().map(|file| file.size_bytes).sum(), config.options.cores),
    }
}

impl Flash {
    /// Locks the files and gives them their sizes. No region is free yet. Returns `None` for a node without `--flash`.
    pub(super) fn open(config: &Config, past: Past<'_>) -> Result<Option<Self>, String> {
        let (options, data_dir) = (&config.flash.files, config.options.data_dir.clone());
        if options.is_empty() {
            return Ok(None);
        }
        let mut locked = Vec::new();
        let prepared = options
            .iter()
            .try_for_each(|option| {
                Locked::open(option, &past.heads_at(option, data_dir.as_deref())).map(|file| locked.push(file))
            })
            .and_then(|()| prepare(config, past, &locked));
        let (numbers, regions) = prepared.inspect_err(|_| locked.iter().for_each(Locked::undo))?;
        let cached: Vec<_> = locked.iter().filter(|file| !bypass_page_cache(&file.file)).collect();
        if let Some(file) = cached.first() {
            log::warn!("the file system of --flash {} has no direct I/O: the page cache is used", file.option.path.display());
        }
        let files: Vec<_> = locked.into_iter().zip(numbers).map(|(locked, number)| Numbered { locked, number }).collect();
        let shared = Arc::new(share(&files)?);
        Ok(Some(Self { files, shared, regions: Arc::new(regions), data_dir, is_precious: AtomicBool::new(false) }))
    }

    /// The part that the cores share.
    pub(super) fn tier(&self, config: &Config) -> Tier {
        let flash = &config.flash;
        let options = Options {
            value_bytes_min: flash.value_bytes_min,
            is_compressed: flash.is_compressed,
            write_bytes_per_s: flash.write_bytes_per_s.div_ceil(config.options.cores.into()),
            is_durable: config.options.data_dir.is_some() || config.memory_file().is_some(),
        };
        Tier { options, regions: self.regions.clone(), files: self.shared.clone() }
    }

    pub(super) fn has_file(&self, number: u8) -> bool {
        self.files.iter().any(|file| file.number == number)
    }

    pub(super) fn regions(&self) -> &Regions {
        &self.regions
    }

    /// Writes the deleted files of a store again. The cores have ended.
    pub(super) fn rescue(&self) -> Result<(), String> {
        self.files.iter().filter(|_| self.is_precious.load(Relaxed)).try_for_each(|file| file.locked.rescue())
    }

    /// Gives all files this identity, durably.
    pub(super) fn stamp(&self, identity: u64, is_precious: bool) -> Result<(), String> {
        let region_bytes = self.regions.region_bytes() as u32;
        self.is_precious.store(is_precious, Relaxed);
        self.files
            .iter()
            .try_for_each(|file| file.locked.stamp(Head { identity, region_bytes, number: file.number, is_precious }))
    }

    /// Lets the cores write. No stub can be restored afterwards.
    pub(super) fn open_regions(&self) {
        self.regions.open();
    }

    /// The record of these files, once they have this identity.
    pub(super) fn saved(&self, identity: u64, is_precious: bool) -> SavedTier {
        let entry = |Numbered { locked, number }: &Numbered| {
            let FlashFile { path, size_bytes, .. } = &locked.option;
            let name = path.file_name().filter(|_| is_in(path, self.data_dir.as_deref())).map(Path::new);
            let path = name.map_or_else(|| std::path::absolute(path).unwrap_or_else(|_| path.clone()), PathBuf::from);
            SavedFile { number: *number, size_bytes: *size_bytes, path: path.to_string_lossy().into_owned(), is_unused: false }
        };
        let files = self.files.iter().map(entry).collect();
        SavedTier { identity, next: None, region_bytes: self.regions.region_bytes() as u32, is_precious, files }
    }
}

impl Drop for Flash {
    fn drop(&mut self) {
        self.shared.close().unwrap_or_else(|error| log::warn!("--flash stays locked until this process ends: {error}"));
    }
}

/// Duplicates the descriptors for the cores, in the order of the files' numbers.
fn share(files: &[Numbered]) -> Result<FlashFiles, String> {
    // No address has the number of a gap, so any file can stand there.
    let file_at = |number: u8| {
        let Numbered { locked, .. } = files.iter().find(|file| file.number == number).unwrap_or(&files[0]);
        locked.file.try_clone().map_err(|error| locked.unwritable(&error))
    };
    let last = files.iter().map(|file| file.number).max().unwrap_or(0);
    (0..=last).map(file_at).collect::<Result<_, _>>().map(FlashFiles::new)
}

/// Numbers and allocates the files.
fn prepare(config: &Config, past: Past<'_>, files: &[Locked]) -> Result<(Vec<u8>, Regions), String> {
    // Another node may have had the files since `check`.
    files.iter().try_for_each(|file| check_owner(&file.option, file.found, past))?;
    let (numbers, region_bytes) = (number(files, past)?, region_bytes(config, past, files.iter().map(|file| file.found)));
    check_sizes(config, region_bytes)?;
    let mut sizes = vec![0; numbers.iter().max().map_or(0, |last| usize::from(*last) + 1)];
    for (file, &number) in files.iter().zip(&numbers) {
        file.allocate(Head { identity: 0, region_bytes: region_bytes as u32, number, is_precious: false })?;
        sizes[usize::from(number)] = file.option.size_bytes;
    }
    Ok((numbers, Regions::new(&sizes, region_bytes, config.options.cores)))
}

fn number(files: &[Locked], past: Past<'_>) -> Result<Vec<u8>, String> {
    let saved = past.with_stubs();
    let is_taken = |number: &u8| saved.is_some_and(|saved| saved.files.iter().any(|file| file.number == *number));
    let mut unused = (0..Address::FILES_MAX as u8).filter(|number| !is_taken(number));
    let number_of = |file: &Locked| {
        let entry = saved.and_then(|saved| saved.entry_of(file.found)).filter(|entry| file.old_bytes() >= entry.size_bytes);
        let number = entry.map(|entry| entry.number).or_else(|| unused.next());
        let fault = format!("is new, and would make more than {} files with those of the last start", Address::FILES_MAX);
        number.ok_or_else(|| sentence(&file.option.path, &format!("{fault}; start once without it")))
    };
    files.iter().map(number_of).collect()
}
