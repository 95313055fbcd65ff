//! The command `pbcache ring copy HOST`.
//!
//! Lives here: its login file and its output. Not here: the copy (`transfer::ring_copy`).

use std::path::Path;

use serde_json::json;

use super::{PORT_DEFAULT, Request, Trouble};
use crate::node::control::units::grouped;
use crate::node::options::with_port;
use crate::node::tools::transfer::ring_copy::{self, Login, Order};
use crate::node::tools::usage;
use crate::runtime::os::text_file::{Kinds, TextFile};
use crate::users::TABLE_BYTES_MAX;

/// Copies another ring into that of the node, and tells the counts.
pub(super) fn run(request: &Request, source: &str) -> Result<String, Trouble> {
    let arguments = &request.arguments;
    let login = arguments.login_file.as_deref().map(read_login).transpose().map_err(Trouble::Silent)?;
    let order =
        Order { source: &with_port(source, PORT_DEFAULT), target: &arguments.node, login, is_forced: arguments.is_forced };
    let counts = ring_copy::run(&order)
        .map_err(|why| Trouble::Refused(format!("{why}; the copy is not complete, and may be run again")))?;
    let [copied, present, skipped] = [usage::items(counts.copied), grouped(counts.present), grouped(counts.skipped)];
    Ok(match arguments.is_json {
        true => json!(counts).to_string(),
        false => format!("{copied} copied, {present} there already, {skipped} gone or not readable by memcached clients"),
    })
}

/// Reads the line `NAME:PASSWORD` of a file.
fn read_login(path: &Path) -> Result<Login, String> {
    let place = format!("--login_file {}", path.display());
    let text = TextFile::read(path, Kinds::AlsoPipes, TABLE_BYTES_MAX).and_then(|file| file.text());
    let text = String::from_utf8(text.map_err(|why| format!("{place} {why}"))?)
        .map_err(|_| format!("{place} is not valid UTF-8; save it as UTF-8"))?;
    let pair = text.lines().next().and_then(|line| line.split_once(':'));
    let login = pair.map(|(user, password)| Login { user: user.into(), password: password.into() });
    login.ok_or(format!("{place} must begin with a line NAME:PASSWORD"))
}
