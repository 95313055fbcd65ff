//! Tests of settling.
//!
//! Lives here: their stories. Not here: how nodes are started.
