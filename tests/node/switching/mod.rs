//! Switching from Redis, Valkey and memcached, with those servers at the other end.
//!
//! Lives here: data in and out, their configuration files, and their newer commands. Not here: single answers (`data/transcripts/resp`).

mod export;
mod fields;
mod follow;
mod import;
mod long_values;
mod newer_commands;
mod redis_conf;
mod sentinel;
mod streams;

use support::node::Node;
use support::redis_server::Folder;

/// A node that logs each write to this folder before it answers. Dropping it kills it, and the next one loads the log.
fn logging_node(folder: &Folder, cores: &str) -> Node {
    let folder = folder.path().display().to_string();
    Node::start(&[
        "--cores",
        cores,
        "--max_item_size",
        "4m",
        "--durability",
        "always",
        "--node_id",
        "target",
        "--data_dir",
        &folder,
    ])
}
