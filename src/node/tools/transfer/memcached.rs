//! Live memcached servers as the source of an import.
//!
//! Lives here: its entry point. Not here: files (`files`).

use super::arguments::Import;
use super::connection::Endpoint;

pub(super) fn run(_import: &Import, _servers: &[Endpoint]) -> Result<(), String> {
    Err("this build cannot read a memcached; use memcached-tool dump".into())
}
