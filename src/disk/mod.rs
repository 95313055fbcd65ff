//! Persistence without I/O: the state machines and the format of one append-only log for each core, and of snapshots.
//!
//! ```text
//!   Record --append--> framer --frames--> tail --Ask--> disk --Source--> Reader --> Records
//!      ^                                   ^ spare files  | the oldest file
//!      |                                 stock <------ cleaning
//!      +------ appended again if memory still has it -----+
//! ```
//!
//! A *turn* is the unit of atomicity: after a crash its records are all there or all absent, and no later turn is there without
//! it. A *generation* is one set of logs, one for each core; its number of cores and buckets never changes.
//!
//! | modules | job |
//! |---|---|
//! | `record`, `pieces`, `frame`, `file` | the format: records, long values, checksummed frames, file headers |
//! | `log`, `snapshot` | the two writers |
//! | `framer`, `tail`, `stock`, `cleaning` | pack frames; write and sync them; prepare spare files; compact the log |
//! | `survey`, `reader` | recovery: find the valid files, and read their records |
//! | `epochs` | consistent cuts across the logs of all cores |
//! | `ask`, `errors`, `options`, `mistakes` | I/O requests, errors, settings, injected faults |
//!
//! Lives here: the format, the order of writes and syncs, the rules of recovery. Not here: system calls and clocks (`runtime`),
//! which records are written and their meaning to an engine (`shard::disk`), which generation is current (`node::disk`).
//! Cleaning follows Rosenblum and Ousterhout's log-structured file system; salts follow SQLite's write-ahead log.

mod ask;
mod cleaning;
mod epochs;
mod errors;
mod file;
mod frame;
mod framer;
mod log;
mod mistakes;
mod options;
mod pieces;
mod reader;
mod record;
mod snapshot;
mod stock;
mod survey;
mod tail;

pub use self::log::{Log, LogStatus};
pub use ask::{Action, Ask, Blocks, Source};
pub(crate) use epochs::{Epoch, EpochEnd, Wish, common_ends};
pub use errors::{Fault, ReadError, Trouble};
pub use file::{FORMAT, FileName, Origin};
pub use framer::Position;
#[cfg(feature = "planted_faults")]
pub use mistakes::Mistake;
pub use options::{LogOptions, Syncing};
pub use reader::{Reader, Recovered};
pub use record::{Record, Records};
pub use snapshot::SnapshotWriter;
pub(crate) use survey::End;
