//! Provides the four libraries that Redis gives to scripts: `cjson` (in `json`), `cmsgpack` (in `msgpack`), `struct` (in
//! `structs`) and `bit` (in `bits`).
//!
//! They are written in Rust because their C versions have had memory bugs (CVE-2022-24834, CVE-2024-31449). Results and error
//! messages are those of Redis 7.2, which scripts rely on.
//!
//! Lives here: the tables of functions. Not here: making them read-only (`globals`), the limits of a script (`memory`, `watchdog`).

mod bits;
mod json;
mod msgpack;
mod structs;

use super::stack::{self, Contents, Library};

/// The libraries with their global names.
pub(super) const TABLES: [Contents; 4] = [
    ("cjson", json::FUNCTIONS, json::CONSTANTS),
    ("cmsgpack", msgpack::FUNCTIONS, &[]),
    ("struct", structs::FUNCTIONS, &[]),
    ("bit", bits::FUNCTIONS, &[]),
];

/// Resets the settings of the script that has ended, so that they do not affect the next one.
pub(super) fn reset() {
    json::reset();
    stack::trim_buffer();
}
