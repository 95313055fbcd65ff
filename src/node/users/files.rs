//! `--users_file` and `--requirepass_file`: read, and the first one written.
//!
//! Lives here: the files as files. Not here: their lines (`crate::users::Draft`).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use crate::runtime::users::Files;
use crate::users::{Catalog, Draft, TABLE_BYTES_MAX};

/// The users of the files. Without a file of users, the password goes to those of `before`.
///
/// Unless one of the files names `default`, that user is off: a file of passwords that lets everybody in would be a trap.
///
/// # Errors
/// A sentence with the option and the file, and without anything that may be a password.
pub(super) fn read(files: &Files, catalog: &Catalog, before: Draft) -> Result<Draft, String> {
    let mut draft = before;
    if let Some(path) = &files.users {
        let place = format!("--users_file {}", path.display());
        let mut weak_lines = Vec::new();
        let note = |line: usize, password: &[u8]| weak_lines.extend((password.len() < PASSWORD_BYTES_WANTED).then_some(line));
        draft = Draft::parse(&contents(path, &place)?, catalog, note).map_err(|faults| {
            let more = if faults.len() > FAULTS_SHOWN_MAX { "; and more" } else { "" };
            format!("{place} is refused: {}{more}", faults[..faults.len().min(FAULTS_SHOWN_MAX)].join("; "))
        })?;
        if draft.0.is_empty() && files.requirepass.is_none() {
            return Err(format!("{place} names no user; add a line NAME:PASSWORD"));
        }
        weak_lines.iter().take(1).for_each(|line| warn_of_weak(&format!("{place}, line {line},")));
    }
    let default = draft.default_user(files.requirepass.is_some());
    if let Some(path) = &files.requirepass {
        let place = format!("--requirepass_file {}", path.display());
        let text = contents(path, &place)?;
        let password = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text).trim_ascii();
        if password.is_empty() || password.contains(&b'\n') {
            return Err(format!("{place} must hold one line, the password"));
        }
        if password.len() < PASSWORD_BYTES_WANTED {
            warn_of_weak(&place);
        }
        default.set_password(password);
    }
    Ok(draft)
}

fn contents(path: &Path, place: &str) -> Result<Vec<u8>, String> {
    let read = || -> io::Result<(Vec<u8>, u32)> {
        let (file, mut bytes) = (File::open(path)?, Vec::new());
        (&file).take(TABLE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        Ok((bytes, file.metadata()?.permissions().mode()))
    };
    let (bytes, mode) = read().map_err(|error| format!("{place} cannot be read: {error}"))?;
    if bytes.len() > TABLE_BYTES_MAX {
        return Err(format!("{place} is longer than 1 MiB"));
    }
    // Not refused: Kubernetes mounts secrets so, and memcached starts with such a file.
    if mode & 0o006 != 0 {
        log::warn!("{place} is open to every user of this machine; `chmod o-rw` it");
    }
    Ok(bytes)
}

fn warn_of_weak(place: &str) {
    log::warn!(
        "{place} has a password of fewer than {PASSWORD_BYTES_WANTED} characters, which can be guessed; make one with \
         `head -c 24 /dev/urandom | base64`"
    );
}

/// Replaces the file of users at once, so that a crash leaves the old one or the new one. A link stays a link.
pub(super) fn write(path: &Path, draft: &Draft) -> io::Result<()> {
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let mut fresh = path.clone().into_os_string();
    fresh.push(format!(".{}.new", std::process::id()));
    _ = fs::remove_file(&fresh);
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&fresh)?;
    let written = file.write_all(&draft.text()).and_then(|()| file.sync_all()).and_then(|()| fs::rename(&fresh, &path));
    written.inspect_err(|_| _ = fs::remove_file(&fresh))?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// SHA-256 is quick, so a password must be long.
const PASSWORD_BYTES_WANTED: usize = 16;
const FAULTS_SHOWN_MAX: usize = 10;
