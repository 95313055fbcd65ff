//! The settings and counters of a running node that clients and operators can change, whatever protocol they use.
//!
//! The control thread owns this state, so changes happen one after the other.
//!
//! Lives here: flush, memory limit, verbosity, reset of counters. Not here: the commands that ask for them (`memcached`, `redis`, `admin`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::control::figures::{self, CoreFigures, ProcessFigures, WatchFigures, WatchTotals};
use super::control::{Cores, Memory, Response};
use super::disk::Persistence;
use super::flash::statistics::FlashFigures;
use super::options::Options;
use super::ring;
use super::ring::members::RingState;
use super::start::log_level;
use super::users::Editor;
use super::users::figures::Counts;
use crate::call::databases::Properties;
use crate::command::Reply;
use crate::engine::{DISK_FAILED, Statistics};
use crate::metrics::Counters;
use crate::node::control::upstream_writes;
use crate::runtime::shared::requests::ChannelRequest;
use crate::time::{Exptime, Timestamp};

/// Longest sleep before a delayed flush: its time is one of the wall clock, which may be set meanwhile.
const FLUSH_LOOK: Duration = Duration::from_secs(1);
/// Lowest memory limit, in megabytes: memcached's.
const LIMIT_MB_MIN: u64 = 8;

/// The node as the control thread has it.
pub(crate) struct NodeState {
    pub cores: Cores,
    pub memory: Memory,
    /// The options of the start, with the changes that clients have made since.
    pub options: Options,
    pub ring: Arc<RingState>,
    pub persistence: Persistence,
    pub started: Timestamp,
    verbosity: u32,
    /// The delayed flush; a later `flush_all` replaces it. A node that ends takes its plan with it.
    planned_flush: Option<PlannedFlush>,
    /// The cores' counts at the last reset; empty before the first. The cores count on: `/metrics` never goes back.
    totals_at_reset: Vec<(Counters, Statistics)>,
    logins_at_reset: Counts,
    flash_at_reset: Option<FlashFigures>,
    /// The lines of `Config::fixed_settings`.
    pub(super) fixed_settings: Vec<(String, String)>,
    watch_totals: Arc<WatchTotals>,
}

/// A `flush_all` that waits for its time.
#[derive(Clone, Copy)]
struct PlannedFlush {
    at: Timestamp,
    /// The ring is to be flushed. The engines of a standalone node keep the time themselves: only clients that track keys are left to tell.
    is_of_ring: bool,
}

/// Why a change was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// A core did not confirm the flush. Some items may be gone.
    FlushIncomplete,
    /// The log cannot be written, so a restart would undo the flush. Nothing has changed.
    DiskFailed,
    /// An upstream lacks writes. Nothing has changed.
    Unsaved,
    /// The limit is below `LIMIT_MB_MIN`. Nothing has changed.
    LimitTooSmall,
    /// The limit leaves no room for items, or is above the machine's memory. Nothing has changed.
    LimitOutOfBounds,
}

impl Refused {
    /// The reply of memcached's text protocol, which the admin API repeats.
    pub fn line(self) -> &'static str {
        match self {
            Self::FlushIncomplete => "SERVER_ERROR not everything could be flushed; flush again",
            Self::DiskFailed => DISK_FAILED,
            Self::Unsaved => upstream_writes::NO_FLUSH,
            Self::LimitTooSmall => "MEMLIMIT_TOO_SMALL cannot set maxbytes to less than 8m",
            Self::LimitOutOfBounds => "MEMLIMIT_ADJUST_FAILED out of bounds or unable to adjust",
        }
    }

    /// The error for a Redis client.
    pub fn redis_line(self) -> String {
        // Clients know the refusal of an upstream by its own code.
        if self == Self::Unsaved { self.line().into() } else { format!("ERR {}", self.line()) }
    }
}

impl From<Result<(), Refused>> for Response {
    fn from(result: Result<(), Refused>) -> Self {
        result.map_or_else(|refused| Self::error(refused.line()), |()| Self::Reply(Reply::Ok))
    }
}

impl NodeState {
    /// The state of a node that was just started.
    pub(super) fn new(
        cores: Cores,
        memory: Memory,
        options: Options,
        ring: Arc<RingState>,
        watch_totals: Arc<WatchTotals>,
    ) -> Self {
        let (started, verbosity) = (cores.shared.clock.now(), options.verbosity as u32);
        Self {
            cores,
            memory,
            options,
            ring,
            persistence: Persistence::default(),
            started,
            verbosity,
            planned_flush: None,
            totals_at_reset: Vec::new(),
            logins_at_reset: Counts::default(),
            flash_at_reset: None,
            fixed_settings: Vec::new(),
            watch_totals,
        }
    }

    /// The options, with the changes that the ring's settings and `maxmemory-policy` have made.
    pub(super) fn present_options(&self) -> Options {
        let shared = &self.cores.shared;
        let (policy, mut options) = (shared.services.settings.control().policy, self.options.clone());
        if !policy.is_empty() {
            options.evictions_disabled = !policy.starts_with("allkeys-");
        }
        let properties = (0..options.databases).map(|number| (number, shared.databases.properties_of(number)));
        options.properties = properties.filter(|(_, how)| *how != Properties::default()).collect();
        options
    }

    /// The way to change the users.
    pub(super) fn users(&self) -> Editor<'_> {
        Editor { cores: &self.cores, ring: &self.ring, author: None }
    }

    /// Flushes the node and its ring, now or after a delay.
    pub fn flush(&mut self, delay: Exptime) -> Result<(), Refused> {
        if self.persistence.refuses_deletes(&self.cores) {
            return Err(Refused::DiskFailed);
        }
        if upstream_writes::pending_count(&self.cores) > 0 {
            return Err(Refused::Unsaved);
        }
        self.flush_if_due();
        let now = self.cores.shared.clock.now();
        let at = match delay.expiry(now.seconds()).0 {
            0 | 1 => now,
            second => Timestamp::from_seconds(second),
        };
        let is_of_ring = self.ring.view().is_some();
        self.planned_flush = (at > now).then_some(PlannedFlush { at, is_of_ring });
        let flushed = match is_of_ring {
            false if at > now => self.cores.tell_all(move |core| core.context.shard.engine.flush(at)),
            false => self.cores.tell_all(|core| core.context.shard.engine.flush_now()),
            true => at > now || ring::flush(&self.cores),
        };
        if at <= now {
            self.cores.tell_channels(ChannelRequest::Flushed);
            self.persistence.handle_flush();
        }
        // Behind the notice in that core's inbox: a client that begins to track after the reply must not get it.
        let _ = self.cores.ask_one(0, |core| core.context.shard.counters.cmd_flush += 1);
        if flushed { Ok(()) } else { Err(Refused::FlushIncomplete) }
    }

    /// Carries out the delayed flush if its time has come. While it waits, returns when to look again.
    pub fn flush_if_due(&mut self) -> Option<Duration> {
        let PlannedFlush { at, is_of_ring } = self.planned_flush?;
        let now = self.cores.shared.clock.now();
        if now < at {
            return Some(Duration::from_millis(at.unix_ms - now.unix_ms).min(FLUSH_LOOK));
        }
        self.planned_flush = None;
        if is_of_ring && !ring::flush(&self.cores) {
            log::warn!("a delayed flush_all did not reach every core of this node; flush again");
        }
        self.cores.tell_channels(ChannelRequest::Flushed);
        self.persistence.handle_flush();
        None
    }

    /// Counts from here on: all totals are told as what was added since.
    pub fn reset(&mut self) {
        self.watch_totals.reset();
        self.cores.shared.services.upstreams.reset_counters();
        self.logins_at_reset = Counts::of(self.users().users());
        // One question for both, so that the causes of evictions still add up to their total.
        let totals = self.cores.ask(|core| {
            let shard = &mut core.context.shard;
            shard.observer.prefixes.clear();
            ((shard.counters, shard.engine.statistics()), shard.engine.flash_statistics().unwrap_or_default())
        });
        let flash: Vec<_>;
        (self.totals_at_reset, flash) = totals.into_iter().unzip();
        self.flash_at_reset = FlashFigures::of(&self.cores.shared, &flash);
    }

    /// The figures of the flash tier since the last reset; `None` without one.
    pub(super) fn flash(&self) -> Option<FlashFigures> {
        self.cores.shared.services.storage.flash.get()?;
        let cores = self.cores.ask(|core| core.context.shard.engine.flash_statistics().unwrap_or_default());
        Some(FlashFigures::of(&self.cores.shared, &cores)?.since(self.flash_at_reset.as_ref()))
    }

    /// Logins and refusals since the last reset.
    pub fn logins(&self) -> Counts {
        Counts::of(self.users().users()).since(self.logins_at_reset)
    }

    /// The figures of each core, since the last reset.
    pub fn figures(&self) -> Vec<CoreFigures> {
        let mut figures = self.cores.ask(|core| CoreFigures {
            counters: core.context.shard.counters,
            engine: core.context.shard.engine.statistics(),
            connections: core.context.mesh.own_state().connections.load(Ordering::Relaxed),
        });
        for (core, (counters, engine)) in figures.iter_mut().zip(&self.totals_at_reset) {
            core.counters = core.counters.since(counters);
            core.engine = figures::since(&core.engine, engine);
        }
        figures
    }

    /// The figures of the process, without those of `watch`.
    pub fn process(&self) -> ProcessFigures {
        ProcessFigures::take(self.cores.shared.clock.now(), self.started, self.memory.limit_bytes(), WatchFigures::default())
    }

    /// Replaces `--memory_size`.
    pub fn set_limit(&self, megabytes: u64) -> Result<(), Refused> {
        if megabytes < LIMIT_MB_MIN {
            return Err(Refused::LimitTooSmall);
        }
        let bytes = usize::try_from(megabytes.saturating_mul(1 << 20)).unwrap_or(usize::MAX);
        let beside_bytes = self.memory.beside_bytes();
        let is_set = bytes > beside_bytes && self.memory.arena.set_limit(bytes - beside_bytes);
        if is_set { Ok(()) } else { Err(Refused::LimitOutOfBounds) }
    }

    pub fn verbosity(&self) -> u32 {
        self.verbosity
    }

    /// Sets the level of the process's log, unless the node is embedded.
    pub fn set_verbosity(&mut self, level: u32) {
        self.verbosity = level;
        if !self.cores.shared.services.embedding.is_embedded {
            log::set_max_level(log_level(level));
        }
    }
}
