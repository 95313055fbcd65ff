//! Switching from Redis, Valkey and memcached, with those servers at the other end.
//!
//! Lives here: data in and out, their configuration files, and their newer commands. Not here: single answers (`data/transcripts/resp`).

mod export;
mod fields;
mod follow;
mod import;
mod newer_commands;
mod redis_conf;
mod sentinel;
mod streams;
