//! Runs the I/O of a core's flash tier, and delivers the replies that have waited for it.
//!
//! ```text
//!   end of a turn:  poll_flash --+--> the core's io_uring --+--> handle_flash --> next turn: replies, and retries of `Busy` commands
//!                                +--> `workers` ------------+
//! ```
//!
//! Lives here: these steps. Not here: the tier's decisions (`engine::flash`), its files (`os::flash_files`, `node::flash`).

mod timed;
mod workers;

use std::sync::Arc;

use self::timed::TimedFiles;
use self::workers::Workers;
use super::Core;
use super::late_replies::Recipient;
use crate::engine::flash::{Ask, Device, Finished};
use crate::runtime::os::flash_files::FlashFiles;
use crate::runtime::shared::Shared;
use crate::shard::{self, Shard};

/// A core's way to the files of the tier.
pub(in crate::runtime) struct FlashIo {
    pub files: Arc<FlashFiles>,
    timed: Arc<TimedFiles>,
    /// Started by the first request that no io_uring takes.
    workers: Option<Workers>,
}

impl FlashIo {
    /// Gives a shard the node's tier. Returns `None` if there is none.
    pub(in crate::runtime) fn begin(shard: &mut Shard, shared: &Shared) -> Option<Box<Self>> {
        let tier = shared.services.storage.flash.get()?;
        let timed = Arc::new(TimedFiles::new(tier.files.clone(), shard.id));
        shard.engine.use_flash(tier.options, tier.regions.clone(), timed.clone());
        #[cfg(feature = "planted_faults")]
        if std::env::var_os("PBCACHE_SPILL_AT_ONCE").is_some() {
            shard.engine.spill_at_once();
        }
        Some(Box::new(Self { files: tier.files.clone(), timed, workers: None }))
    }
}

impl Core {
    /// Takes the workers' results, and answers the reads whose values have come. Returns whether there were any.
    #[inline]
    pub(in crate::runtime) fn attend_flash(&mut self) -> bool {
        self.flash.is_some() && self.attend_tier()
    }

    fn attend_tier(&mut self) -> bool {
        let mut any = false;
        self.flash.iter().for_each(|io| io.timed.begin_turn(self.context.shard.cluster.is_some() && !self.draining));
        while let Some(Finished { ask, result }) = self.flash.as_mut().and_then(|io| io.workers.as_mut()?.poll()) {
            self.context.shard.engine.handle_flash(ask, result);
            any = true;
        }
        if !self.context.shard.engine.has_cold_replies() {
            return any;
        }
        // The reply may show a write that is not durable yet.
        let (position, mut reply) = (self.unsynced_position(), std::mem::take(&mut self.scratch));
        reply.clear();
        while let Some(asker) = shard::flash::poll_reply(&mut self.context.shard, self.context.now, &mut reply) {
            self.deliver_copy(Recipient { core: asker.core, ticket: asker.ticket }, &mut reply, position);
            any = true;
        }
        self.scratch = reply;
        any
    }

    /// Whether `attend_flash` has work, or the engine has a request.
    #[inline]
    pub(in crate::runtime) fn has_news_of_flash(&self) -> bool {
        self.flash.as_ref().is_some_and(|io| {
            let engine = &self.context.shard.engine;
            engine.has_cold_replies() || engine.has_flash_news() || io.workers.as_ref().is_some_and(Workers::has_finished)
        })
    }

    /// Passes a request to the worker threads. If they cannot be started, the core runs it itself.
    pub(in crate::runtime) fn delegate_flash(&mut self, mut ask: Ask) {
        let Some(io) = self.flash.as_deref_mut() else { return };
        if io.workers.is_none() {
            io.workers = Workers::start(&io.files, &self.context.mesh.shared, self.context.shard.id).ok();
        }
        if let Some(workers) = &mut io.workers {
            return workers.submit(ask);
        }
        let result = io.files.run(&mut ask);
        self.context.shard.engine.handle_flash(ask, result);
    }
}
