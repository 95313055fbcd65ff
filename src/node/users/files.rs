//! `--users_file` and `--requirepass_file`: read, and the first one written.
//!
//! Lives here: the files as files. Not here: encodings (`runtime::os::text_file`), their lines (`crate::users::Draft`).

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::runtime::os::text_file::{Kinds, TextFile};
use crate::runtime::shared::users::Files;
use crate::users::{Catalog, DEFAULT, Draft, TABLE_BYTES_MAX};

/// The users of the files. Without a file of users, the password goes to those of `before`.
///
/// Unless one of the files names `default`, or `keeps_default` is set, that user is off: a file of passwords that lets everybody in would be a trap.
///
/// # Errors
/// A sentence with the option and the file, and without anything that may be a password.
pub(super) fn read(files: &Files, catalog: &Catalog, before: Draft) -> Result<Draft, String> {
    let mut draft = before;
    if let Some(path) = &files.users {
        let place = format!("--users_file {}", path.display());
        let (mut weak_line, mut wrapped_line) = (None, None);
        let note = |line: usize, password: &[u8]| {
            weak_line = weak_line.or((password.len() < PASSWORD_BYTES_WANTED).then_some(line));
            wrapped_line = wrapped_line.or(looks_wrapped(password).then_some(line));
        };
        let kept = draft.0.remove(DEFAULT).filter(|_| files.keeps_default);
        draft = Draft::parse(&contents(path, &place)?, catalog, note).map_err(|faults| {
            let more = if faults.len() > FAULTS_SHOWN_MAX { "; and more" } else { "" };
            format!("{place} is refused: {}{more}", faults[..faults.len().min(FAULTS_SHOWN_MAX)].join("; "))
        })?;
        if let Some(user) = kept.filter(|_| !draft.0.contains_key(DEFAULT)) {
            if user.needs_no_password && files.requirepass.is_none() {
                log::warn!("{place} lacks the user default, which so needs no password, as in Redis; add `user default off`");
            }
            draft.0.insert(DEFAULT.into(), user);
        }
        if draft.0.is_empty() && files.requirepass.is_none() {
            return Err(format!("{place} names no user; add a line NAME:PASSWORD"));
        }
        weak_line.into_iter().for_each(|line| warn_of_weak(&format!("{place}, line {line},")));
        wrapped_line.into_iter().for_each(|line| warn_of_wrapped(&format!("{place}, line {line},")));
    }
    let default = draft.default_user(files.requirepass.is_some());
    if let Some(path) = &files.requirepass {
        let place = format!("--requirepass_file {}", path.display());
        let text = contents(path, &place)?;
        let password = text.trim_ascii();
        if password.is_empty() || password.contains(&b'\n') {
            return Err(format!("{place} must hold one line, the password"));
        }
        if password.len() < PASSWORD_BYTES_WANTED {
            warn_of_weak(&place);
        }
        if looks_wrapped(password) {
            warn_of_wrapped(&place);
        }
        default.set_password(password);
    }
    Ok(draft)
}

fn contents(path: &Path, place: &str) -> Result<Vec<u8>, String> {
    let file = TextFile::read(path, Kinds::AlsoPipes, TABLE_BYTES_MAX).map_err(|why| format!("{place} {why}"))?;
    // Not refused: Kubernetes mounts secrets so, and memcached starts with such a file.
    if file.mode & 0o006 != 0 {
        log::warn!("{place} is open to every user of this machine; `chmod o-rw` it");
    }
    file.text().map_err(|why| format!("{place} {why}"))
}

/// Whether a password has what its writer may have meant as syntax: spaces or quotes around it, or a comment behind it.
fn looks_wrapped(password: &[u8]) -> bool {
    let text = String::from_utf8_lossy(password);
    text.trim() != text || matches!(password, [b'"', .., b'"'] | [b'\'', .., b'\'']) || text.contains(" #")
}

fn warn_of_wrapped(place: &str) {
    log::warn!("{place} has spaces, quotes or a comment around a password; they count as a part of it, so remove them");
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
