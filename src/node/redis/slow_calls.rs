//! Enters the slow commands of the transaction thread and of the workers in `SLOWLOG`.
//!
//! Lives here: their timing. Not here: the log, which the client's core keeps (`observe::slow`), its replies (`server::slow`).

use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use crate::node::control::Cores;
use crate::observe::slow::SlowCall;
use crate::routing::{ShardId, Ticket};
use crate::runtime::core::{Core, ToCore};

/// Logs a command that has just ended, if it was slow. Call it before the reply is sent. `words` are those of `SlowCall::kept`.
pub(super) fn note(cores: &Cores, core: ShardId, ticket: Ticket, began: Instant, words: impl FnOnce() -> Vec<Box<[u8]>>) {
    let took_ns = began.elapsed().as_nanos() as u64;
    if took_ns >= cores.shared.services.settings.slow_ns.load(Relaxed) {
        let call =
            SlowCall { unix_ms: cores.shared.clock.now().unix_ms, took_ns, words: words(), descriptor: ticket.descriptor };
        cores.send(core.0.into(), ToCore::Run(Box::new(move |core: &mut Core| core.context.slow.note_call(call))));
    }
}
