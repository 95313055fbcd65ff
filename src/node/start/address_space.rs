//! The address space of a node: many times its memory, because pools and indexes grow in place.
//!
//! It costs nothing, unless `ulimit -v` or strict overcommit counts it, or `--lock_memory` and `ulimit -l`.
//!
//! Lives here: how far the memory limit may be raised later, and the refusal. Not here: the mappings (`arena`).

use std::io;

use super::{StartError, physical_memory_bytes, proc_bytes};
use crate::arena::Arena;
use crate::engine::Engine;
use crate::node::options::Options;

/// The ceiling of `cache_memlimit`: the machine's memory, or less where address space is short. `ordered_bytes` are mapped beside it.
///
/// Asks for all of it at once: the indexes are mapped later, on threads that cannot refuse the start.
pub fn ceiling_bytes(options: &Options, ordered_bytes: usize) -> Result<usize, StartError> {
    let (memory_bytes, cores) = ((options.memory_mb as usize) << 20, usize::from(options.cores));
    let needed_bytes =
        |ceiling_bytes| Engine::address_bytes(ceiling_bytes, cores) + ordered_bytes + HEAPS_BYTES + cores * HEAP_BYTES_PER_CORE;
    let wanted_bytes = memory_bytes.max(physical_memory_bytes());
    if Arena::probe(needed_bytes(wanted_bytes)).is_ok() {
        return Ok(wanted_bytes);
    }
    // Writes that may not fail go above the limit for a while.
    let least_bytes = wanted_bytes.min(2 * memory_bytes);
    Arena::probe(needed_bytes(least_bytes)).map_err(|error| refusal(&error, needed_bytes(least_bytes), ordered_bytes > 0))?;
    log::warn!("address space is limited here, so `cache_memlimit` and `maxmemory` go up to {} MB only", least_bytes >> 20);
    Ok(least_bytes)
}

fn refusal(error: &io::Error, needed_bytes: usize, is_ordered: bool) -> StartError {
    let remedy = match error.kind() {
        io::ErrorKind::WouldBlock => "with --lock_memory, set `ulimit -l` or LimitMEMLOCK to unlimited",
        _ => "raise `ulimit -v` or LimitAS, set vm.overcommit_memory to 0",
    };
    let sizes = if is_ordered { "--memory_size, --ordered_memory" } else { "--memory_size" };
    StartError(format!(
        "the node needs {} GB of address space, which the system refuses; {remedy}, or lower {sizes} or --cores.",
        (mapped_bytes() + needed_bytes).div_ceil(1 << 30)
    ))
}

/// The process's mappings so far, which count against the same limit.
fn mapped_bytes() -> usize {
    proc_bytes("/proc/self/status", "VmSize:").unwrap_or(0)
}

/// Stacks and the allocator's heaps: a node of 2 cores was seen with about 930 MiB of them (glibc 2.36).
const HEAPS_BYTES: usize = 1 << 30;
const HEAP_BYTES_PER_CORE: usize = 128 << 20;
