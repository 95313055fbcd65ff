//! A node with a data folder: the log, snapshots, backups, warm restarts, and the released formats.

mod batches;
mod cleaning;
mod durable;
mod flash;
pub(crate) mod folder;
mod formats;
mod persistence;
pub(crate) mod snapshots;
pub(crate) mod warm;
