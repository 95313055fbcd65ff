//! Makes a core wait between two turns, and wakes other cores.
//!
//! ```text
//!   wait in the driver --two ticks without traffic--> park: wait there without that tick, for a second at most
//! ```
//!
//! Lives here: the choice of a wait, ticks, wake-ups. Not here: the doorbell itself (`os::doorbell`), which cores sleep (`mesh`).
//! Unsafe lives here: a submission points to the doorbell's boxed value.

use std::io;
use std::time::Duration;

use io_uring::{opcode, types};

use super::Pump;
use super::driver::{Delay, Driver};
use crate::runtime::connection::Connection;
use crate::runtime::core::Core;
use crate::runtime::os::doorbell;
use crate::runtime::os::uring::{Mark, Op};

/// A timer that keeps running while the core waits in its driver.
///
/// A timeout per wait would have to be set and cancelled each time: on a virtual machine that cost a core with one client a
/// fifth of its time. Each tick wakes an idle thread, and if all CPUs are busy, some request waits for it: with a tick of 10
/// ms, one store in a thousand took twice as long.
static TICK: Delay = Delay::new(Duration::from_millis(100));
/// The tick in a ring, whose deadlines are hundreds of milliseconds away.
static DEADLINE_TICK: Delay = Delay::new(Duration::from_millis(10));
/// The tick while rate-limited items are sent to another node, a few per tick, or a long reply comes from one.
static PACED_TICK: Delay = Delay::new(Duration::from_millis(1));
/// Ticks without traffic after which the core parks.
const IDLE_TICKS_BEFORE_PARK: u32 = 2;
/// The timeout of a draining core's wait.
const WAIT_DRAINING: Duration = Duration::from_millis(1);
/// The timeout when only blocked connections remain: memory or room in a queue is expected within microseconds.
const WAIT_BLOCKED: Duration = Duration::from_micros(50);

impl Pump {
    /// Submits, waits if there is nothing to do, and collects the completions.
    pub(super) fn wait(&mut self, busy: bool) -> io::Result<()> {
        if self.core.context.arena.is_touch_due() {
            self.touch_ahead()?;
        }
        let must_retry = self.core.has_parked() || self.core.has_lane_retries() || self.has_blocked_without_news();
        if busy || !self.closers.is_empty() {
            self.enter(0, None)?;
        } else if must_retry || !(self.core.has_answered_lane() && self.await_program()?) {
            // Sending takes long enough for other cores to reply. A core that sends is not asleep, and need not be woken.
            if self.has_messaged && !self.senders.is_empty() {
                self.enter(0, None)?;
            }
            self.core.context.mesh.prepare_to_wait();
            if self.core.has_inbound() || self.driver.has_completions() {
                self.enter(0, None)?;
            } else if must_retry {
                self.enter(1, Some(WAIT_BLOCKED))?;
            } else if self.core.draining {
                self.enter(1, Some(WAIT_DRAINING))?;
            } else if self.idle_ticks < IDLE_TICKS_BEFORE_PARK || self.core.has_deadlines() || self.has_long_answers() {
                self.arm_tick();
                self.sleep_until_tick()?;
            } else if self.transfers.is_ticking {
                self.sleep(None)?;
            } else {
                self.park()?;
            }
            self.core.context.mesh.own_state().awake();
        }
        self.collect();
        Ok(())
    }

    /// Enters the kernel. Other cores may borrow the engine meanwhile.
    #[inline]
    pub(super) fn enter(&mut self, want: u32, timeout: Option<Duration>) -> io::Result<()> {
        self.core.offering(|| self.driver.enter(want, timeout))
    }

    /// Enters the kernel like `enter`, and waits for a completion. Other cores need not ask this one about its input meanwhile.
    #[inline]
    pub(super) fn sleep(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        self.core.offering(|| self.wait_signal.during(|| self.driver.enter(1, timeout)))
    }

    /// Submits this turn's sends, and then lets the kernel clear the next huge page.
    #[cold]
    fn touch_ahead(&mut self) -> io::Result<()> {
        self.enter(0, None)?;
        let arena = self.core.context.arena.clone();
        self.core.offering(|| arena.touch_ahead());
        Ok(())
    }

    /// Whether a connection is blocked by something whose end does not wake the core.
    fn has_blocked_without_news(&self) -> bool {
        // Completions of the disk and its tick end a wait for the disk.
        let engine = &self.core.context.shard.engine;
        let waits_for_disk = self.transfers.is_ticking && (engine.waits_for_disk() || engine.awaits_flash());
        let has_news = |connection: &Connection| connection.waits_for_replies() || (waits_for_disk && connection.is_starved());
        self.blocked.iter().any(|&id| !self.core.connections.get(id as usize).is_some_and(has_news))
    }

    /// Submits, and spins for the embedding program's next request. Returns whether there is work.
    fn await_program(&mut self) -> io::Result<bool> {
        self.driver.enter(0, None)?;
        Ok(self.driver.has_completions() || self.core.await_lane())
    }

    /// Sleeps until a completion or the doorbell, for a second at most.
    ///
    /// The core does not sleep in glommio, because its io_uring would have to wake it through an eventfd. Linux may delay that signal
    /// by an RCU grace period: the first request to an idle core then took 15 ms.
    fn park(&mut self) -> io::Result<()> {
        self.core.publish_figures();
        self.sleep(Some(doorbell::TICK))
    }

    /// Keeps one tick armed while the core waits in its driver.
    fn arm_tick(&mut self) {
        if self.ticking {
            return;
        }
        self.ticking = true;
        let tick = match self.core.context.shard.cluster.is_some() {
            false => &TICK,
            true if self.core.is_paced() || self.has_flowing_answers() => &PACED_TICK,
            true => &DEADLINE_TICK,
        };
        self.driver.tick(Op::Tick, tick);
    }

    /// Lets the io_uring read the doorbell. Epoll watches it all the time.
    pub(super) fn arm_doorbell(&mut self) {
        let Some(uring) = self.driver.uring() else { return };
        let value: *mut u64 = &mut *self.doorbell_value;
        let entry = opcode::Read::new(types::Fd(self.doorbell.heard_fd()), value.cast(), 8)
            .build()
            .user_data(Mark::of(Op::Doorbell, 0, 0).0);
        // SAFETY: the value is boxed and lives as long as the `Pump`, which drops its io_uring first (field order).
        unsafe { uring.push(&entry) };
    }

    /// Publishes this core's shard and queues, and queues the wake-ups.
    pub(super) fn wake_others(&mut self) {
        publish_and_wake(&mut self.core, &mut self.driver);
    }
}

/// Implements `Pump::wake_others`, also for a visited core.
#[inline]
pub(super) fn publish_and_wake(core: &mut Core, driver: &mut Driver) {
    core.publish_shard();
    core.context.mesh.publish(|state| driver.wake(state));
    if core.context.shard.engine.take_wakeup() || core.context.arena.wanted_bytes() > 0 {
        core.context.mesh.nudge(|state| driver.wake(state));
    }
}
