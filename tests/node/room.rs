//! Tests of room.
//!
//! Lives here: their stories. Not here: how nodes are started.
