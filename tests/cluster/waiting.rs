//! Tests of waiting.
//!
//! Lives here: their stories. Not here: how nodes are started.
