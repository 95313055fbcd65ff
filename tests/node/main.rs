//! Whole nodes as processes on loopback: abuse, limits, life and death.
//!
//! Each test starts its own node on a free port and ends it by its process id. Every wait is bounded.
//!
//! Lives here: what only a running process can show. Not here: protocol behaviour (`transcripts`), options (`options`).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod abuse;
mod admin;
mod admin_abuse;
mod api;
mod asking;
mod balance;
mod commandstats;
mod config;
mod conflicts;
mod crossing;
mod databases;
mod descriptors;
mod differential;
mod durable;
mod embedded;
mod exporter;
mod folder;
mod formats;
mod http;
mod items;
mod jobs;
mod large;
mod life;
#[path = "../linearizable/mod.rs"]
mod linearizable;
mod loads;
mod memcached;
mod memory;
#[path = "../mock_upstream/mod.rs"]
mod mock_upstream;
mod monitor;
mod one_server;
mod ordered;
#[path = "../original/mod.rs"]
mod original;
mod others;
mod packages;
mod persistence;
mod placing;
#[path = "../ports/mod.rs"]
mod ports;
mod process;
mod prometheus;
mod queues;
#[path = "../random/mod.rs"]
mod random;
mod records;
mod redis;
mod restart;
mod room;
mod sandbox;
mod scripts;
mod server;
#[path = "../skip/mod.rs"]
mod skip;
mod slots;
mod snapshots;
mod sources;
mod stats;
mod steering;
mod streams;
mod subcommands;
mod tls;
mod top;
mod tracking;
mod transactions;
mod upstream_writes;
mod users;
mod warm;
mod watch;
