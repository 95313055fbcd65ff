//! The four libraries that Redis gives to scripts: `cjson`, `cmsgpack`, `struct` and `bit`.
//!
//! They are written in Rust because their C versions have had memory faults (CVE-2022-24834, CVE-2024-31449). Results and
//! the words of errors are those of Redis 7.2, which scripts rely on.
//!
//! Lives here: the tables of functions. Not here: making them read-only, and the limits of a script (the parent module).

mod bits;
mod json;
mod msgpack;
mod stack;
mod structs;

use mlua::{Lua, Table, Value};

use self::stack::{Library, library};

/// The libraries with their global names.
pub(super) fn tables(lua: &Lua) -> mlua::Result<[(&'static str, Table); 4]> {
    let json = library(lua, json::FUNCTIONS)?;
    json.raw_set("null", Value::NULL)?;
    Ok([
        ("cjson", json),
        ("cmsgpack", library(lua, msgpack::FUNCTIONS)?),
        ("struct", library(lua, structs::FUNCTIONS)?),
        ("bit", library(lua, bits::FUNCTIONS)?),
    ])
}

/// Undoes the settings of the script that has ended, so that the next one does not meet them.
pub(super) fn reset(_: &Lua) {
    json::reset();
    stack::trim_buffer();
}
