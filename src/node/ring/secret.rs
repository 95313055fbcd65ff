//! The secret that the nodes of a ring share.
//!
//! Editors and shells add things to a text that cannot be seen or are not meant: a byte order mark, UTF-16, spaces, quotes. They are no part of
//! the secret. Release 0.1.0 took them for a part, so a node whose file has any asks its ring which reading is in use.
//!
//! Lives here: reading it, and whether it is worth its name. Not here: what is made of it (`peer::handshake`).

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::members;
use crate::node::control::rpc::{self, Request, RpcClient, Security};
use crate::node::options::Options;
use crate::node::start::StartError;
use crate::peer::handshake::key_of;
use crate::runtime::os::text_file::{Kinds, TextFile};
use crate::runtime::tls::nodes::ClusterTls;

/// Shorter than this, a secret is refused: who once listens to a handshake tries all of them, a billion a second.
const SECRET_BYTES_MIN: usize = 16;
/// Shorter than this, it is used and complained about: 32 random bytes cannot be tried.
const SECRET_BYTES_WANTED: usize = 32;
/// Far beyond any secret. A device such as /dev/urandom has no end.
const FILE_BYTES_MAX: usize = 16 << 20;
const BYTE_ORDER_MARK: char = '\u{feff}';
/// How to make one.
const REMEDY: &str = "make one with `head -c 32 /dev/urandom | base64`";

/// The secret of `--cluster_secret_file`; `None` where there is no such option.
///
/// # Errors
/// It cannot be read, or is too short to be one.
pub fn read(options: &Options) -> Result<Option<Vec<u8>>, StartError> {
    read_file(options.cluster_secret_file.as_deref())
}

/// The secret of this file; `None` where there is no file.
///
/// # Errors
/// As `read`.
pub fn read_file(path: Option<&Path>) -> Result<Option<Vec<u8>>, StartError> {
    Ok(path.map(read_literally).transpose()?.map(|literal| as_meant(&literal).unwrap_or(literal)))
}

/// The key of `--second_secret_file`; `None` where there is no such option.
pub(in crate::node) fn second_key(path: Option<&Path>) -> Result<Option<[u8; 32]>, StartError> {
    let renamed = |StartError(why): StartError| StartError(why.replacen("--cluster_secret_file", "--second_secret_file", 1));
    Ok(read_file(path).map_err(renamed)?.map(|secret| key_of(&secret)))
}

/// As `read`, but with all bytes of the file where a running member of the ring has read it so.
pub(crate) fn of_ring(options: &Options, tls: ClusterTls) -> Result<Option<Vec<u8>>, StartError> {
    let Some(path) = &options.cluster_secret_file else { return Ok(None) };
    let (literal, place) = (read_literally(path)?, path.display());
    if path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o004 != 0) {
        log::warn!("--cluster_secret_file {place} can be read by every user of this machine; `chmod o-r` it");
    }
    let Some(meant) = as_meant(&literal) else { return Ok(Some(literal)) };
    if !is_in_use(&literal, options, tls)? {
        return Ok(Some(meant));
    }
    log::warn!(
        "the ring counts the byte order mark, encoding, spaces or quotes of --cluster_secret_file {place} as a part of its secret; give new \
         nodes an exact copy of this file"
    );
    Ok(Some(literal))
}

/// Whether any node that the options or the saved table name accepts this secret.
fn is_in_use(secret: &[u8], options: &Options, tls: ClusterTls) -> Result<bool, StartError> {
    let saved = options.data_dir.as_deref().map(members::read_file).transpose()?.flatten();
    let owners = saved.iter().flat_map(|saved| saved.table.serving()).map(|record| &record.address);
    let addresses = options.ringnodes.iter().map(|node| &node.address).chain(&options.joins).chain(owners);
    let client = RpcClient::before_start(options, Security { key: Some(key_of(secret)), tls }, rpc::PATIENCE)?;
    Ok(client.call_all(addresses, Request::Order(b"log")).iter().any(Result::is_ok))
}

/// The text of a file without its wrapping. `None` where it has none, is no text (random bytes are a good secret), or too little would be left.
fn as_meant(literal: &[u8]) -> Option<Vec<u8>> {
    // The last byte of a line's end may be cut off already.
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = literal.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|text| text.trim_start_matches(BYTE_ORDER_MARK).is_ascii())
    };
    let text =
        utf16(u16::from_le_bytes).or_else(|| utf16(u16::from_be_bytes)).or_else(|| String::from_utf8(literal.into()).ok())?;
    let text = text.trim_start_matches(BYTE_ORDER_MARK).trim();
    let unquoted = ['"', '\''].iter().find_map(|&quote| text.strip_prefix(quote)?.strip_suffix(quote));
    let meant = unquoted.unwrap_or(text).trim().as_bytes();
    (meant != literal && meant.len() >= SECRET_BYTES_MIN).then(|| meant.into())
}

/// The bytes of a file but for white space at its end: the secret of release 0.1.0.
pub(crate) fn read_literally(path: &Path) -> Result<Vec<u8>, StartError> {
    // Not its text: all releases in a ring must make the same secret of one file.
    let file = TextFile::read(path, Kinds::AlsoPipes, FILE_BYTES_MAX);
    let mut secret = file.map_err(|why| StartError(format!("--cluster_secret_file {} {why}.", path.display())))?.bytes;
    while secret.last().is_some_and(u8::is_ascii_whitespace) {
        secret.pop();
    }
    if secret.len() < SECRET_BYTES_MIN {
        return Err(StartError(format!(
            "--cluster_secret_file {} holds {} bytes, which can be guessed; {REMEDY}.",
            path.display(),
            secret.len()
        )));
    }
    if secret.len() < SECRET_BYTES_WANTED {
        log::warn!("--cluster_secret_file {} is short; {REMEDY}", path.display());
    }
    Ok(secret)
}
