//! Whole nodes as processes on loopback: abuse, limits, life and death.
//!
//! Each test starts its own node on a free port and ends it by its process id. Every wait is bounded.
//!
//! Lives here: what only a running process can show, protocol behaviour (`transcripts`), and the command line (`options`).
//! Not here: what rings do (`cluster`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod abuse;
mod admin;
mod conflicts;
mod cores;
mod disk;
mod embedded;
mod flash;
mod http;
mod jobs;
mod large;
mod memcached;
mod memory;
mod options;
mod ordered;
mod process;
mod records;
mod redis;
mod setups;
mod switching;
mod tls;
mod tools;
mod transcripts;
mod upstream;
mod users;
mod uses;
