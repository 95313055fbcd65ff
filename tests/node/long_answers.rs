//! Tests of long answers.
//!
//! Lives here: their stories. Not here: how nodes are started.
