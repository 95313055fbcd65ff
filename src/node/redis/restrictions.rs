//! Refuses a command about all keys that the node's options have disabled, or that its disk cannot keep.
//!
//! Lives here: these refusals. Not here: the commands (`keyspace`), the rights of users (`users`).

use super::Done;
use crate::call::builtin::query::Keyspace;
use crate::engine::DISK_FAILED;
use crate::node::control::Cores;
use crate::node::disk::Persistence;
use crate::node::options::Options;

/// The options that disable such commands.
#[derive(Clone, Copy)]
pub(super) struct Restrictions {
    is_flush_disabled: bool,
    is_dump_disabled: bool,
}

impl Restrictions {
    pub fn of(options: &Options) -> Self {
        Self { is_flush_disabled: options.flush_disabled, is_dump_disabled: options.dump_disabled }
    }

    pub fn allow(self, query: Keyspace, persistence: &Persistence, cores: &Cores) -> Done {
        match query {
            Keyspace::FlushDb if self.is_flush_disabled => Err("ERR flushing is disabled on this node".into()),
            Keyspace::FlushDb if persistence.refuses_deletes(cores) => Err(DISK_FAILED.into()),
            Keyspace::Keys | Keyspace::RandomKey | Keyspace::Scan if self.is_dump_disabled => {
                Err("ERR telling names of keys is disabled on this node".into())
            }
            _ => Ok(()),
        }
    }
}
