//! Tests of redis.
//!
//! Lives here: their stories. Not here: how nodes are started.
