//! Tests of queues.
//!
//! Lives here: their stories. Not here: how nodes are started.
