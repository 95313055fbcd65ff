//! Describes this node's own replica of a key, for the admin listener and for other nodes.
//!
//! Lives here: the core of a key, and its replica's metadata. Not here: the value (`admin::api::commands`), the routes
//! (`admin::api::items`).

use serde_json::{Value, json};

use crate::key::{self, Key};
use crate::node::control::Cores;
use crate::node::options::Options;

/// Returns the metadata of this node's replica of a key, which may be a tombstone, or JSON's null if there is no replica. Returns
/// `None` if the core does not answer.
pub fn copy_here(options: &Options, cores: &Cores, key: &[u8]) -> Option<Value> {
    let (core, key) = (core_with(options, key), key.to_vec());
    cores.ask_one(core, move |core| {
        let now = core.context.now;
        let Some(copy) = core.context.shard.engine.header_of(&Key::new(&key), now) else { return Value::Null };
        json!({ "version": copy.version.bits().to_string(), "written_unix_ms": copy.version.given_at().unix_ms, "size_bytes": copy.value.len(),
            "flags": copy.client_flags, "ttl_s": copy.expiry.remaining(now.seconds()), "is_deleted": copy.tombstone, "is_stale": copy.stale })
    })
}

/// The core of this node that owns a key.
pub(in crate::node) fn core_with(options: &Options, key: &[u8]) -> usize {
    let bucket = key::bucket_of(travelling(key).hash, options.buckets);
    key::core_of(bucket, options.buckets, options.cores).into()
}

/// Converts a stored key into a key with database and name, because another node reads plain bytes as a name in database 0. Bytes
/// that name no database become such a name.
pub(in crate::node) fn travelling(stored: &[u8]) -> Key<'_> {
    let (place, name) = key::database_of(stored);
    Key::named(name, place).unwrap_or_else(|| Key::from_client(stored))
}
