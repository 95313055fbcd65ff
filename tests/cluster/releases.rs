//! Tests of releases.
//!
//! Lives here: their stories. Not here: how nodes are started.
