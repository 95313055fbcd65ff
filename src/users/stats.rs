//! The groups of memcached's `stats`, and the right that each needs.
//!
//! The gate and the answer read this one table. So a new group is unknown until it has a row, and cannot get a right by default.
//!
//! Lives here: the table. Not here: the verdict (`runtime::connection::users`), the figures (`node::memcached`).

/// The Redis command whose right the request `stats WORDS` needs. `None` if there is no such group.
pub(crate) fn command_of_stats(words: &[u8]) -> Option<&'static str> {
    let mut words = words.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    match [(); 2].map(|()| words.next().unwrap_or_default()) {
        // These show the names of keys.
        [b"cachedump" | b"conflicts", _] | [b"detail", b"dump"] | [b"upstream", b"refused"] => Some("keys"),
        [b"detail", _] => Some("config|set"),
        [b"reset", _] => Some("config|resetstat"),
        [b"conns", _] => Some("client|list"),
        [
            b"" | b"settings" | b"items" | b"slabs" | b"sizes" | b"extstore" | b"shards" | b"storage" | b"jobs" | b"ordered",
            _,
        ]
        | [b"ring" | b"transfer" | b"peers" | b"handoff" | b"where" | b"upstream" | b"flash" | b"memory", _] => Some("info"),
        _ => None,
    }
}
