//! Sums the commands, hits and misses of all protocols and threads, as Redis counts them.
//!
//! A Redis command counts once, whatever its keys; each command of a transaction or script counts too. A request of another protocol
//! counts for each of its keys.
//!
//! Lives here: these sums. Not here: the counters (`observe::commands`, `latency`, `call::lookups`), their names (`info`).

use crate::latency::{Kind, Protocol};
use crate::node::control::Cores;
use crate::runtime::core::Core;

/// The totals of a node since its start.
#[derive(Clone, Copy, Default)]
pub(super) struct Traffic {
    pub commands: u64,
    /// These two lack the plain gets, which memcached's counters have.
    pub hits: u64,
    pub misses: u64,
}

impl Traffic {
    pub fn take(cores: &Cores) -> Self {
        let services = &cores.shared.services;
        let (scripted, copies) =
            (services.scripts.tally.list().map(|(_, count)| count.calls).sum(), services.usage.lookups.read());
        let add = |sum: Self, core: Self| Self {
            commands: sum.commands + core.commands,
            hits: sum.hits + core.hits,
            misses: sum.misses + core.misses,
        };
        cores.ask(Self::of_core).into_iter().fold(Self { commands: scripted, hits: copies.hits, misses: copies.misses }, add)
    }

    fn of_core(Core { context, .. }: &mut Core) -> Self {
        let others = Kind::all().zip(&context.latency.kinds).filter(|((protocol, _), _)| *protocol != Protocol::Resp);
        let others_count: u64 = others.map(|(_, histogram)| histogram.count()).sum();
        let lookups = context.shard.engine.lookups.read();
        Self { commands: context.commands.calls_count() + others_count, hits: lookups.hits, misses: lookups.misses }
    }

    pub fn since(self, before: Self) -> Self {
        Self {
            commands: self.commands.saturating_sub(before.commands),
            hits: self.hits.saturating_sub(before.hits),
            misses: self.misses.saturating_sub(before.misses),
        }
    }
}
