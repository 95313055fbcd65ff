//! The effect of each command on the items of one shard.
//!
//! Lives here: memcached's verbs, the host of Redis commands, and the fast path. Not here: the Redis commands themselves (`types`), the
//! layout of items (`store`).

pub(super) mod deferred_reply;
pub(super) mod fast_path;
pub(super) mod memcached;
mod number;
pub(super) mod redis;
mod settings;
mod touch;
