//! Runs a quick script on its client's core while all other cores sleep, so that it needs no transaction thread.
//!
//! ```text
//!   the script has been quick, and all other cores sleep? --yes--> take their engines, run it, give them back
//!                                                         --no---> the transaction thread
//! ```
//!
//! The two hops to the thread and its locks take a third of the time of a BullMQ job. But a core that wakes meanwhile must wait for
//! the script's end, so this way is only for scripts with a record of quick runs, on a node that serves only Redis clients just now.
//! A script that takes long before its first write starts again on the thread.
//!
//! Lives here: these conditions. Not here: the run (`engine::commands::redis::all_engines`), the record (`call::scripts`).

use std::sync::atomic::Ordering::Relaxed;

use arrayvec::ArrayVec;

use crate::call::monitor;
use crate::call::scripts::Reach;
use crate::command::Call;
use crate::engine::{AllEngines, OWNERS_MAX, Ran};
use crate::key::Key;
use crate::routing::ShardId;
use crate::runtime::context::Context;
use crate::runtime::mesh::Visit;
use crate::runtime::shared::{Shared, WAITING};

/// Runs a script for the client whose descriptor is `writer`, and returns its reply. `None` if it must go to the transaction
/// thread. All earlier requests of the client are answered.
pub(super) fn execute(call: Call, words: &[u8], writer: i32, context: &mut Context) -> Option<Vec<u8>> {
    if !is_possible(call, context) {
        return None;
    }
    let shared = context.mesh.shared.clone();
    let (Context { mesh, shard, protocol, .. }, scripts) = (&mut *context, &shared.services.scripts);
    let cores = (0..shared.cores.len() as u16).map(ShardId);
    let own = usize::from(shard.id.0);
    let others = cores.clone().filter(|core| usize::from(core.0) != own);
    let sleeps = |core: ShardId| shared.cores[usize::from(core.0)].sleep.load(Relaxed) == WAITING;
    let script = others.clone().all(sleeps).then(|| scripts.of_call(protocol.registry, call, words))??;
    if script.reach == Reach::Node || !script.is_quick() {
        return None;
    }
    let ((now, start_ns), offers) = (shared.clock.read_ns(), shared.services.offers.get()?);
    // A core that is in the kernel for another reason could fall asleep after the script, and miss its doorbell.
    let visit = |core| offers.visit(core, now).filter(|_| sleeps(core));
    let mut visits: ArrayVec<Visit<'_>, OWNERS_MAX> = others.clone().map(visit).collect::<Option<_>>()?;
    // No other core can submit a batch now, but one may be executed on some cores only.
    if cores.clone().any(|core| mesh.sequencer.is_pending(core)) {
        return None;
    }
    let mut engines: ArrayVec<_, OWNERS_MAX> = visits.iter_mut().map(Visit::engine).collect();
    engines.insert(own, &mut shard.engine);
    let core_of = |name: &[u8]| Key::named(name, call.database).map_or(own, |key| shard.routes.core_of(key.hash).0.into());
    let ran = AllEngines { engines, own, core_of: &core_of, call, writer, now }.run(words);
    script.note_run(shared.clock.ns() - start_ns);
    let reply = ran.map(|Ran { reply, events }| {
        // Once the engines are back, a later script could send its messages first.
        if !events.is_empty() {
            context.tell_news();
            context.tell_events(events);
        }
        scripts.tally.on_all_cores_count.fetch_add(1, Relaxed);
        reply
    });
    for (core, visit) in others.zip(visits) {
        if visit.end() {
            shared.cores[usize::from(core.0)].ring_doorbell();
        }
    }
    reply
}

/// Whether this node and this request allow it, whatever the script and the other cores do.
fn is_possible(call: Call, context: &Context) -> bool {
    let Shared { cores, services, .. } = &*context.mesh.shared;
    cores.len() <= OWNERS_MAX
        && !(services.is_embedded || call.is_tracked || monitor::is_on())
        && context.shard.cluster.is_none()
        && context.shard.engine.takes_whole_script(call.database)
        && services.other_protocols_until_s.load(Relaxed) <= context.second()
}

/// Notes a request of a memcached or HTTP client, which must not wait for a script on other keys. It counts for one to two seconds.
#[inline]
pub(in crate::runtime::connection) fn note_other_protocol(context: &Context) {
    let (until_s, second) = (&context.mesh.shared.services.other_protocols_until_s, context.second() + 2);
    // All cores share the cache line, so it is written only once a second.
    if until_s.load(Relaxed) < second {
        until_s.store(second, Relaxed);
    }
}
