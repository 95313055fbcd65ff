//! The options of the flash tier, also as memcached's `-o ext_path` gives them.
//!
//! Lives here: their values. Not here: names and bounds (`table`), the files and the bounds of their sizes (`node::flash`).

use std::path::PathBuf;

use super::Options;
use super::mistakes::{Mistake, conflict, wrong};
use super::settings::Setting;
use super::units::{number, size};
use super::values::Values;
use crate::engine::flash::Regions;

/// The options that only a [`Config`](super::Config) holds. All but the first tune the tier.
pub(super) const NAMES: &[&str] = &["flash", "flash_write_mb", "flash_compression", "flash_value_min"];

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
    /// The file may have another program's contents, which are overwritten: it was given by `-o ext_path`.
    pub replaces_foreign: bool,
}

impl Default for FlashOptions {
    fn default() -> Self {
        Self::tuned(&Values(Vec::new()))
    }
}

impl FlashOptions {
    pub(super) fn checked(values: &Values<'_>, options: &mut Options) -> Result<Self, Mistake> {
        let mut files = Vec::new();
        for Setting { value, extended, .. } in values.0.iter().filter(|setting| setting.name == "flash") {
            for text in value.split(',') {
                files.push(FlashFile { replaces_foreign: extended.is_some(), ..FlashFile::parse(text.trim(), options)? });
            }
        }
        if let [file @ FlashFile { replaces_foreign: true, .. }] = &mut files[..] {
            file.enlarge_for(options);
        }
        if !files.is_empty() {
            return Ok(Self { files, ..Self::tuned(values) });
        }
        for &name in &NAMES[1..] {
            let Some(setting) = values.0.iter().rfind(|setting| setting.name == name) else { continue };
            match &setting.extended {
                // memcached starts with such a line.
                Some(extended) => options.notices.push(format!("-o {extended}")),
                None if values.number(name) == Values(Vec::new()).number(name) => {}
                None => {
                    return conflict(
                        &[name],
                        format!("option --{name} has no effect without --flash; give --flash PATH:SIZE."),
                    );
                }
            }
        }
        Ok(Self::default())
    }

    fn tuned(values: &Values<'_>) -> Self {
        Self {
            files: Vec::new(),
            write_bytes_per_s: values.number("flash_write_mb") << 20,
            is_compressed: values.text("flash_compression") == Some("lz4"),
            value_bytes_min: values.number("flash_value_min") as usize,
        }
    }

    /// The lines of `stats settings`, without their prefix.
    pub(super) fn settings(&self) -> [(&'static str, String); 4] {
        let files: Vec<_> =
            self.files.iter().map(|file| format!("{}:{}m", file.path.display(), file.size_bytes >> 20)).collect();
        [
            ("flash", if files.is_empty() { "none".into() } else { files.join(",") }),
            ("flash_write_mb", (self.write_bytes_per_s >> 20).to_string()),
            ("flash_compression", if self.is_compressed { "lz4" } else { "none" }.into()),
            ("flash_value_min", self.value_bytes_min.to_string()),
        ]
    }
}

impl FlashFile {
    /// Gives the file of `-o ext_path` the least size for the node's cores, because memcached starts with a smaller one.
    fn enlarge_for(&mut self, options: &mut Options) {
        let least_bytes = Regions::count_min(options.cores) * Regions::region_bytes_for(0, options.cores);
        if self.size_bytes < least_bytes {
            options
                .remarks
                .push(format!("-o ext_path gets {}M, which is the least size for this number of cores", least_bytes >> 20));
            self.size_bytes = least_bytes;
        }
    }

    fn parse(text: &str, options: &Options) -> Result<Self, Mistake> {
        let (path, size_text) = text.rsplit_once(':').map_or((None, text), |(path, size)| (Some(path), size));
        let size_bytes = size(size_text).filter(|_| path != Some("")).ok_or_else(|| wrong("flash", text))?;
        let refuse = |sentence| Err(Mistake { sentence, ..wrong("flash", text) });
        // Other options count a bare number in MB or in bytes, so neither guess is safe.
        if number(size_text).is_some() {
            return refuse(format!("option --flash {text} has a size without a unit; add m, g or t, such as {text}g."));
        }
        match path.map(PathBuf::from).or_else(|| options.data_dir.as_ref().map(|folder| folder.join("flash"))) {
            Some(path) => Ok(Self { path, size_bytes, replaces_foreign: false }),
            None => refuse(format!("option --flash {text} names no file; give PATH:{text}, or a --data_dir.")),
        }
    }
}

/// The `PATH:SIZE` in the value of `-o ext_path`. Its bucket is dropped, because all files take all values.
pub(super) fn of_ext_path(value: Option<&str>) -> Result<&str, String> {
    let given = value.unwrap_or_default();
    let text = given.rsplit_once(':').filter(|(_, bucket)| EXT_BUCKETS.contains(bucket)).map_or(given, |(text, _)| text);
    match text.rsplit_once(':') {
        Some((path, size_text)) if !path.is_empty() && size(size_text).is_some() && number(size_text).is_none() => Ok(text),
        _ => Err(format!("option -o ext_path has the value '{given}'; expected FILE:SIZE, such as /mnt/ssd/extstore:100g.")),
    }
}

/// From `storage_conf_parse` in memcached's storage.c.
const EXT_BUCKETS: [&str; 6] = ["default", "compact", "lowttl", "chunked", "coldcompact", "old"];
