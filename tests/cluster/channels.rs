//! Tests of channels.
//!
//! Lives here: their stories. Not here: how nodes are started.
