//! A node inside a Rust program: the items at the crate's root.
//!
//! ```text
//!   Builder --start--> Node --client--> Client --get, set, call--> Pending --await, or wait--> Item, Reply, Error
//!                                          | bytes of meta commands and RESP
//!                                          v
//!                               runtime::core::embedded
//! ```
//!
//! Lives here: the API for programs. Not here: the node itself (`node`), the way to its cores (`runtime::core::embedded`).
#![allow(clippy::disallowed_methods)]

mod builder;
mod client;
mod conflict;
mod error;
mod item;
mod jobs;
mod meta;
mod near_cache;
mod node;
mod pending;
mod record;
mod reply;
mod typed;

pub use self::builder::{Builder, Doors};
pub use self::client::Client;
pub use self::conflict::{Conflict, Resolution, Sibling, SiblingValue};
pub use self::error::Error;
pub use self::item::{Item, Ttl};
pub use self::jobs::Home;
pub use self::near_cache::{Near, NearBuilder, NearFigures};
pub use self::node::Node;
pub use self::pending::Pending;
pub use self::record::Record;
pub use self::reply::Reply;
pub use self::typed::{Codec, CodecError, Json, Typed};
pub use crate::call::jobs::{Job, JobError, JobOptions, JobResult, JobValue};

/// The code of the manual's pages is compiled and run.
#[cfg(doctest)]
#[doc = include_str!("../../docs/embedding.md")]
struct Manual;

#[cfg(doctest)]
#[doc = include_str!("../../docs/near-cache.md")]
struct NearManual;
