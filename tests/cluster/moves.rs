//! Tests of moves.
//!
//! Lives here: their stories. Not here: how nodes are started.
