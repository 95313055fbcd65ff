//! A folder as an upstream: one file for each key.
//!
//! ```text
//!   logo.png -> logo.png      user:7 -> user:7      a/b c -> a%2Fb%20c      .env -> %2Eenv
//! ```
//!
//! No name has a slash or begins with a dot, so no key leaves the folder or meets a hidden or temporary file.
//!
//! Lives here: names, reading, and writing by rename. Not here: threads and deadlines (`pool`).

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use super::address::Address;
use super::sources::{NO_NAME, read_value, too_large};
use crate::upstream::{Change, Failure, Loaded, Rule, Upstream, Written};

pub(super) struct Folder {
    address: Address,
    path: PathBuf,
    /// The start and the end of each file's name.
    front: String,
    back: String,
    prefix_bytes: usize,
    item_bytes_max: usize,
}

impl Folder {
    pub fn open(address: &Address, rule: &Rule, item_bytes_max: usize) -> Result<Self, String> {
        let [before, back] = [&address.before, &address.after].map(|part| percent_decode_str(part).decode_utf8_lossy());
        if back.contains('/') || [&address.before, &address.after].iter().any(|part| part.contains('?')) {
            return Err("has a query, or a folder behind the key; write it as in file:///srv/data/{rest}.json".into());
        }
        let (path, front) = before.split_at(before.rfind('/').map_or(0, |slash| slash + 1));
        fs::read_dir(path)
            .map_err(|error| format!("cannot read the folder {path} ({error}); create it, or correct the path"))?;
        let (path, front, back) = (path.into(), front.into(), back.into_owned());
        Ok(Self { address: address.clone(), path, front, back, prefix_bytes: rule.prefix.len(), item_bytes_max })
    }

    fn file_of(&self, key: &[u8]) -> Option<PathBuf> {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b'.').remove(b':');
        let escaped = percent_encode(self.address.name_of(key, self.prefix_bytes)?, ESCAPED).to_string();
        let (dot, rest) = escaped.strip_prefix('.').map_or(("", &escaped[..]), |rest| ("%2E", rest));
        let name = format!("{}{dot}{rest}{}", self.front, self.back);
        (name.len() <= NAME_BYTES_MAX).then(|| self.path.join(name))
    }

    fn read(&self, path: &Path) -> Result<Loaded, Failure> {
        // Opening a pipe would wait for its writer.
        let file = match File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path) {
            Ok(file) => file,
            Err(_) if !self.path.is_dir() => return Err(Failure::away("the folder is gone")),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Loaded::Absent),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(Failure::Unusable(error.to_string())),
            Err(error) => return Err(Failure::away(error)),
        };
        let metadata = file.metadata().map_err(Failure::away)?;
        if !metadata.is_file() {
            return Ok(Loaded::Absent);
        }
        let bytes = read_value(file, metadata.len(), self.item_bytes_max).map_err(Failure::away)?;
        bytes.map(Loaded::value).ok_or_else(|| too_large(self.item_bytes_max))
    }

    /// A reader sees the old file or the new one, and the change survives a loss of power.
    fn save(&self, path: &Path, value: Option<&[u8]>) -> io::Result<()> {
        if let Some(value) = value {
            // Several nodes may share the folder.
            let temporary = self.path.join(format!(".pbcache-{:016x}", getrandom::u64().map_err(|_| ErrorKind::Other)?));
            let mut file = File::create_new(&temporary)?;
            let saved = file.write_all(value).and_then(|()| file.sync_data()).and_then(|()| fs::rename(&temporary, path));
            saved.inspect_err(|_| _ = fs::remove_file(&temporary))?;
        } else {
            fs::remove_file(path).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
        }
        File::open(&self.path)?.sync_all()
    }
}

impl Upstream for Folder {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        for (index, key) in keys.iter().enumerate() {
            found(index, self.file_of(key).map_or(Ok(Loaded::Absent), |path| self.read(&path))?);
        }
        Ok(())
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        for (index, change) in changes.iter().enumerate() {
            if change.value.is_some() && change.client_flags != 0 {
                // The client would later get the bytes without the flags, and decode them wrongly.
                written(index, Written::Refused("a folder cannot keep the flags of memcached clients".into()));
                continue;
            }
            match self.file_of(change.key).map(|path| self.save(&path, change.value)) {
                None => written(index, Written::Refused(NO_NAME.into())),
                Some(Ok(())) => written(index, Written::Done),
                Some(Err(error)) if error.kind() == ErrorKind::IsADirectory => written(index, Written::Refused(NO_NAME.into())),
                Some(Err(error)) => return Err(Failure::away(error)),
            }
        }
        Ok(())
    }
}

/// Linux's `NAME_MAX`.
const NAME_BYTES_MAX: usize = 255;
