//! Wraps a core's own io_uring, with a ring of provided receive buffers.
//!
//! ```text
//!   turn n:    push push push ... -> enter (submits all, runs deferred work, waits) -> completions
//!
//!   receive buffers:  | 0 | 1 | 2 | ... | 255 |   8 KiB each; the kernel picks one per receive, `recycle` gives it back,
//!                                                `publish_buffers` notifies the kernel once a turn
//! ```
//!
//! Flags: SINGLE_ISSUER and DEFER_TASKRUN (completions are produced when this thread enters, never by interrupting it),
//! COOP_TASKRUN, TASKRUN_FLAG, SUBMIT_ALL. Needs Linux 6.1. If `net.core.busy_poll` is set, a wait first polls the network card
//! (Linux 6.9).
//!
//! Lives here: the io_uring, its buffers, and the `user_data` of completions (`Mark`). Not here: the handling of completions
//! (`io::event_loop`).
//! Unsafe lives here: submission entries carry raw pointers, and the kernel writes into the buffers.

use std::alloc::{Layout, alloc_zeroed, dealloc};
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use io_uring::types::{BufRingEntry, CancelBuilder, Napi, SubmitArgs, Timespec};
use io_uring::{IoUring, cqueue, squeue};

use crate::limits::{RECEIVE_BUFFER_BYTES, RECEIVE_BUFFERS_BYTES, RECEIVE_BUFFERS_COUNT};

/// The only buffer group.
pub const BUFFER_GROUP: u16 = 0;
/// Submission entries: one turn's sends and re-arms; a full queue is submitted at once.
const SUBMISSIONS_COUNT: u32 = 1024;
/// How often entries that the kernel has not taken are submitted again before the io_uring counts as broken.
const SUBMIT_TRIES_MAX: u32 = 10_000;
/// How long a dropped io_uring waits for the requests that it cancels.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(1);
/// Completion entries: above the number of events of one turn; beyond it the kernel keeps a list.
const COMPLETIONS_COUNT: u32 = 8192;
/// The system's time for busy polling, in microseconds; 0 for none.
const BUSY_POLL_PATH: &str = "/proc/sys/net/core/busy_poll";

/// The operation that a completion belongs to. It begins with the variants of [`Kind`], in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(in crate::runtime) enum Op {
    Accept,
    Receive,
    Send,
    Backlog,
    Doorbell,
    Wake,
    Tick,
    Connect,
    Cancel,
    /// A read, write or sync of a file.
    Disk,
    /// The disk's own tick. `Tick` may be ten times as long, and already armed.
    DiskTick,
    /// A read or write of the flash tier.
    Flash,
}

/// The operations in the public API. This enum is released and cannot grow, so all later operations count as `Cancel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A connection on a listener.
    Accept,
    /// Received bytes.
    Receive,
    /// An incomplete send of this turn's output.
    Send,
    /// A send of the backlog.
    Backlog,
    /// The doorbell was rung.
    Doorbell,
    /// Another core woke this one.
    Wake,
    /// A timer has expired.
    Tick,
    /// The connect of a link to another node has succeeded or failed.
    Connect,
    /// A cancellation, which carries no information.
    Cancel,
}

/// The `user_data` of a request, returned with its completion: kind, generation (24 bits), index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark(pub u64);

impl Mark {
    /// The mark of a request about connection or listener `index`.
    pub const fn new(kind: Kind, generation: u32, index: u32) -> Self {
        Self::pack(kind as u8, generation, index)
    }

    /// The mark of an operation on connection, listener or job `index`.
    pub(in crate::runtime) const fn of(op: Op, generation: u32, index: u32) -> Self {
        Self::pack(op as u8, generation, index)
    }

    const fn pack(code: u8, generation: u32, index: u32) -> Self {
        Self((code as u64) << 56 | ((generation & 0xff_ffff) as u64) << 32 | index as u64)
    }

    /// The mark of another operation on the same connection.
    pub(super) const fn with_op(self, op: Op) -> Self {
        Self::pack(op as u8, (self.0 >> 32) as u32, self.index())
    }

    pub(in crate::runtime) const fn op(self) -> Op {
        match self.0 >> 56 {
            0 => Op::Accept,
            1 => Op::Receive,
            2 => Op::Send,
            3 => Op::Backlog,
            4 => Op::Doorbell,
            5 => Op::Wake,
            6 => Op::Tick,
            7 => Op::Connect,
            9 => Op::Disk,
            10 => Op::DiskTick,
            11 => Op::Flash,
            _ => Op::Cancel,
        }
    }

    /// The kind of the request.
    pub const fn kind(self) -> Kind {
        match self.op() {
            Op::Accept => Kind::Accept,
            Op::Receive => Kind::Receive,
            Op::Send => Kind::Send,
            Op::Backlog => Kind::Backlog,
            Op::Doorbell => Kind::Doorbell,
            Op::Wake => Kind::Wake,
            Op::Tick => Kind::Tick,
            Op::Connect => Kind::Connect,
            Op::Cancel | Op::Disk | Op::DiskTick | Op::Flash => Kind::Cancel,
        }
    }

    /// The index of the connection or listener.
    pub const fn index(self) -> u32 {
        self.0 as u32
    }

    /// Whether the mark was made for this generation of the index.
    pub const fn is_of(self, generation: u32) -> bool {
        (self.0 >> 32) as u32 & 0xff_ffff == generation & 0xff_ffff
    }
}

/// One completion.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    /// The mark of its request.
    pub mark: Mark,
    /// Result of the call, or a negated error number.
    pub result: i32,
    flags: u32,
}

impl Completion {
    /// The flags of `io_uring_enter(2)`, for the completions that `epoll` makes.
    const F_BUFFER: u32 = 1;
    const F_MORE: u32 = 2;
    const BUFFER_SHIFT: u32 = 16;

    /// The last completion of an operation.
    pub(super) fn last(mark: Mark, result: i32) -> Self {
        Self { mark, result, flags: 0 }
    }

    /// A completion of a multishot operation that stays armed.
    pub(super) fn with_more(mark: Mark, result: i32) -> Self {
        Self { mark, result, flags: Self::F_MORE }
    }

    /// The same completion, of a receive that has filled this buffer.
    pub(super) fn in_buffer(self, buffer: u16) -> Self {
        Self { flags: self.flags | Self::F_BUFFER | u32::from(buffer) << Self::BUFFER_SHIFT, ..self }
    }

    /// Whether the multishot request stays armed.
    pub fn more(&self) -> bool {
        cqueue::more(self.flags)
    }

    /// The receive buffer that was filled.
    pub fn buffer(&self) -> Option<u16> {
        cqueue::buffer_select(self.flags)
    }
}

/// An io_uring and its receive buffers. Belongs to the thread that made it.
pub struct Uring {
    io_uring: IoUring,
    buffers: Buffers,
    /// Buffers in use; the memory of the others is untouched.
    buffers_count: u16,
    /// The error that has broken the io_uring. Nothing is submitted any more.
    broken: Option<String>,
}

impl Uring {
    /// Sets the io_uring up.
    ///
    /// # Errors
    /// The kernel's: not allowed, too old, or out of memory. `node::start::preflight` explains them to the operator.
    pub fn new() -> io::Result<Self> {
        Self::with_buffers(RECEIVE_BUFFERS_COUNT)
    }

    /// Sets the io_uring up with only `count` receive buffers in use. `add_buffers` adds more.
    pub(crate) fn with_buffers(count: u16) -> io::Result<Self> {
        let mut builder = Self::builder();
        builder.setup_submit_all();
        let mut uring = Self::build(&builder)?;
        uring.add_buffers(count);
        uring.publish_buffers();
        if let Some(time_us) = std::fs::read_to_string(BUSY_POLL_PATH).ok().and_then(|text| busy_poll_us(&text)) {
            // If the kernel refuses, the io_uring works without busy polling.
            let _ = uring.poll_network(time_us);
        }
        Ok(uring)
    }

    /// Makes each wait poll the receive queues of this io_uring's sockets for `time_us` before it sleeps. The system's setting
    /// alone affects only `poll` and `epoll`.
    fn poll_network(&self, time_us: u32) -> io::Result<()> {
        self.io_uring.submitter().register_napi(&mut Napi::new().set_busy_poll_timeout(time_us))
    }

    fn builder() -> io_uring::Builder<squeue::Entry, cqueue::Entry> {
        let mut builder = IoUring::builder();
        builder.setup_single_issuer().setup_defer_taskrun().setup_coop_taskrun().setup_taskrun_flag();
        builder.setup_cqsize(COMPLETIONS_COUNT).setup_clamp();
        builder
    }

    fn build(builder: &io_uring::Builder<squeue::Entry, cqueue::Entry>) -> io::Result<Self> {
        let uring = builder.build(SUBMISSIONS_COUNT)?;
        // A registered descriptor saves a lookup per enter. If the kernel refuses, the io_uring works without it.
        let _ = uring.submitter().register_ring_fd();
        let buffers = Buffers::new();
        // SAFETY: the ring of entries is page aligned, as long as announced, and lives until the uring is dropped (field order).
        unsafe {
            uring.submitter().register_buf_ring_with_flags(buffers.entries as u64, RECEIVE_BUFFERS_COUNT, BUFFER_GROUP, 0)?
        };
        Ok(Self { io_uring: uring, buffers, buffers_count: 0, broken: None })
    }

    /// The descriptor of the io_uring, for wake-up messages from other cores.
    pub fn fd(&self) -> RawFd {
        self.io_uring.as_raw_fd()
    }

    /// Signals completions on an eventfd, while enabled by `signal_completions`.
    pub fn register_eventfd(&mut self, fd: RawFd) -> io::Result<()> {
        self.io_uring.submitter().register_eventfd(fd)?;
        self.signal_completions(false);
        Ok(())
    }

    /// Turns the eventfd signal on or off.
    pub fn signal_completions(&mut self, on: bool) {
        let completions = self.io_uring.completion();
        if on { completions.enable_eventfd() } else { completions.disable_eventfd() }
    }

    /// Queues a request. If the queue is full, submits the queued requests first. On a broken io_uring nothing happens, and the
    /// next `enter` reports the error.
    ///
    /// # Safety
    /// - The memory that the entry points to must stay valid until its completion (for sends marked DONTWAIT, until the next `enter`
    ///   has returned), or until the io_uring is dropped.
    pub unsafe fn push(&mut self, entry: &squeue::Entry) {
        // SAFETY: the caller's promise.
        while unsafe { self.io_uring.submission().push(entry) }.is_err() {
            if self.enter(0, None).is_err() {
                return;
            }
        }
    }

    /// Submits all queued entries, runs deferred work, and waits for `want` completions, at most `timeout`. After a return
    /// without an error, no entry is queued any more, so their memory may be reused as far as `push` allows.
    ///
    /// Deferred work may remain: from Linux 6.13 on, a call runs 20 to 40 items of it.
    ///
    /// # Errors
    /// Timeouts and interruptions are not errors. Any other error means a broken io_uring, whose entries may still be queued.
    /// It submits nothing any more, because the memory that they point to may be gone.
    pub fn enter(&mut self, want: u32, timeout: Option<Duration>) -> io::Result<()> {
        if let Some(reason) = &self.broken {
            return Err(io::Error::other(reason.clone()));
        }
        let result = self.enter_until_taken(want, timeout);
        self.broken = result.as_ref().err().map(io::Error::to_string);
        result
    }

    fn enter_until_taken(&mut self, want: u32, timeout: Option<Duration>) -> io::Result<()> {
        let mut queued = self.queued();
        self.enter_once(queued, want, timeout)?;
        // After a sleep, Linux 6.13 and later run only `want` items of deferred work, so each wake-up would begin with a turn for one
        // socket. That split the batches between nodes, and cost a ring a tenth of its CPU time.
        if want > 0 && self.io_uring.submission().taskrun() {
            self.enter_once(0, 0, None)?;
        }
        // The kernel takes only a part of the entries if it is short of memory, or was interrupted.
        for _ in 0..SUBMIT_TRIES_MAX {
            queued = self.queued();
            if queued == 0 {
                return Ok(());
            }
            std::thread::yield_now();
            self.enter_once(queued, 0, None)?;
        }
        Err(io::Error::other("the kernel takes no submissions"))
    }

    /// Entries that the kernel has not taken.
    fn queued(&mut self) -> u32 {
        let mut submission = self.io_uring.submission();
        submission.sync();
        submission.len() as u32
    }

    fn enter_once(&mut self, queued: u32, want: u32, timeout: Option<Duration>) -> io::Result<()> {
        const GETEVENTS: u32 = 1;
        const EXT_ARG: u32 = 8;
        let timespec = timeout.map(Timespec::from);
        let submitter = self.io_uring.submitter();
        let result = match &timespec {
            Some(timespec) if want > 0 => {
                let args = SubmitArgs::new().timespec(timespec);
                // SAFETY: the arguments live across the call; EXT_ARG announces their form.
                unsafe { submitter.enter(queued, want, GETEVENTS | EXT_ARG, Some(&args)) }
            }
            _ => {
                // SAFETY: no argument.
                unsafe { submitter.enter::<libc::sigset_t>(queued, want, GETEVENTS, None) }
            }
        };
        match result {
            Ok(_) => Ok(()),
            Err(error) => match error.raw_os_error() {
                Some(libc::ETIME | libc::EINTR | libc::EBUSY | libc::EAGAIN) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Passes all available completions to `each`, and returns their number.
    pub fn completions(&mut self, mut each: impl FnMut(&mut Buffers, Completion)) -> usize {
        let mut count = 0;
        for entry in self.io_uring.completion() {
            count += 1;
            let completion = Completion { mark: Mark(entry.user_data()), result: entry.result(), flags: entry.flags() };
            each(&mut self.buffers, completion);
        }
        count
    }

    /// Whether completions wait to be taken.
    pub fn has_completions(&mut self) -> bool {
        !self.io_uring.completion().is_empty()
    }

    /// The bytes that a receive put into a buffer.
    pub fn received(&self, buffer: u16, length: usize) -> &[u8] {
        self.buffers.slice(buffer, length)
    }

    /// Gives a receive buffer back; the kernel sees it after `publish_buffers`.
    pub fn recycle(&mut self, buffer: u16) {
        self.buffers.recycle(buffer);
    }

    /// Takes up to `count` more receive buffers into use. The kernel sees them after `publish_buffers`.
    pub(crate) fn add_buffers(&mut self, count: u16) {
        let end = RECEIVE_BUFFERS_COUNT.min(self.buffers_count + count);
        (self.buffers_count..end).for_each(|id| self.recycle(id));
        self.buffers_count = end;
    }

    /// Tells the kernel which buffers are free again.
    pub fn publish_buffers(&mut self) {
        self.buffers.publish();
    }
}

impl Drop for Uring {
    /// Cancels the requests in flight, so that the memory that they point to may be reused. The kernel would cancel them too,
    /// but only some time after the io_uring is closed.
    fn drop(&mut self) {
        let _ = self.io_uring.submitter().register_sync_cancel(Some(Timespec::from(CANCEL_TIME_MAX)), CancelBuilder::any());
        // Cancelled requests end in deferred work. Entries that are still queued are not submitted.
        let _ = self.enter_once(0, 0, None);
    }
}

/// Parses the content of [`BUSY_POLL_PATH`]; `None` if it does not ask for polling.
fn busy_poll_us(text: &str) -> Option<u32> {
    text.trim().parse().ok().filter(|&time_us| time_us > 0)
}

const PAGE_BYTES: usize = 4096;
/// The largest page of any supported kernel. The ring of entries must begin at a page.
const PAGE_BYTES_MAX: usize = 64 << 10;

/// The ring of provided buffers and their memory.
pub struct Buffers {
    entries: *mut BufRingEntry,
    block: *mut u8,
    /// The first buffer, at the first page boundary in the block.
    memory: *mut u8,
    tail: u16,
}

impl Buffers {
    const ENTRIES: Layout =
        match Layout::from_size_align(RECEIVE_BUFFERS_COUNT as usize * size_of::<BufRingEntry>(), PAGE_BYTES_MAX) {
            Ok(layout) => layout,
            Err(_) => panic!("a constant layout"),
        };
    /// The alignment is only the allocator's default: with more, it would write the zeroes itself, and all buffers would be
    /// resident at the start. One extra page lets the buffers begin at a page boundary anyway.
    const MEMORY: Layout = match Layout::from_size_align(RECEIVE_BUFFERS_BYTES + PAGE_BYTES, 16) {
        Ok(layout) => layout,
        Err(_) => panic!("a constant layout"),
    };

    fn new() -> Self {
        // SAFETY: both layouts have a size above 0.
        let (entries, block) = unsafe { (alloc_zeroed(Self::ENTRIES), alloc_zeroed(Self::MEMORY)) };
        assert!(!entries.is_null() && !block.is_null(), "no memory for receive buffers");
        let memory = block.wrapping_add(block.align_offset(PAGE_BYTES));
        Self { entries: entries.cast(), block, memory, tail: 0 }
    }

    fn slice(&self, id: u16, length: usize) -> &[u8] {
        assert!(id < RECEIVE_BUFFERS_COUNT && length <= RECEIVE_BUFFER_BYTES);
        // SAFETY: the buffer lies inside the block (asserted); the kernel writes it only while it is published as free, and it is
        // recycled only after the caller is done (`&self` here, `&mut self` there).
        unsafe { std::slice::from_raw_parts(self.memory.add(id as usize * RECEIVE_BUFFER_BYTES), length) }
    }

    fn recycle(&mut self, id: u16) {
        assert!(id < RECEIVE_BUFFERS_COUNT);
        let place = (self.tail & (RECEIVE_BUFFERS_COUNT - 1)) as usize;
        // SAFETY: `place` is inside the ring of entries; the kernel reads entries only up to the published tail.
        let entry = unsafe { &mut *self.entries.add(place) };
        // SAFETY: `id` is inside the block.
        entry.set_addr(unsafe { self.memory.add(id as usize * RECEIVE_BUFFER_BYTES) } as u64);
        entry.set_len(RECEIVE_BUFFER_BYTES as u32);
        entry.set_bid(id);
        self.tail = self.tail.wrapping_add(1);
    }

    fn publish(&mut self) {
        // SAFETY: the tail is a u16 inside the first entry, aligned, shared with the kernel, written only here.
        unsafe { AtomicU16::from_ptr(BufRingEntry::tail(self.entries).cast_mut()) }.store(self.tail, Ordering::Release);
    }
}

impl Drop for Buffers {
    fn drop(&mut self) {
        // SAFETY: allocated in `new` with the same layouts; the uring, which is dropped before, no longer writes to them.
        unsafe {
            dealloc(self.entries.cast(), Self::ENTRIES);
            dealloc(self.block, Self::MEMORY);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn a_mark_keeps_its_operation_and_shows_programs_the_released_kind() {
        let released =
            [Op::Accept, Op::Receive, Op::Send, Op::Backlog, Op::Doorbell, Op::Wake, Op::Tick, Op::Connect, Op::Cancel];
        for op in released {
            let mark = Mark::of(op, 7, 9);
            assert_eq!((mark.op(), format!("{:?}", mark.kind())), (op, format!("{op:?}")));
            assert_eq!(Mark::new(mark.kind(), 7, 9), mark);
        }
        for op in [Op::Disk, Op::DiskTick] {
            assert_eq!((Mark::of(op, 7, 9).op(), Mark::of(op, 7, 9).kind()), (op, Kind::Cancel));
        }
    }
    use io_uring::{opcode, types};

    /// Symptom: bytes of one client's reply were sent to another. Cause: if the kernel took fewer entries than were queued, the
    /// rest stayed queued while the output that they pointed to was filled again. Cure: `enter` continues until nothing is
    /// queued.
    #[test]
    fn nothing_is_queued_when_the_kernel_has_taken_only_a_part() {
        // Without SUBMIT_ALL, the kernel stops after an entry that it refuses.
        let Ok(mut uring) = Uring::build(&Uring::builder()) else { return };
        for round in 0..3 {
            for index in 0..4 {
                let nop = opcode::Nop::new().build().user_data(Mark::new(Kind::Tick, round, index).0);
                let refused = opcode::Close::new(types::Fd(-1)).build().flags(squeue::Flags::BUFFER_SELECT);
                // SAFETY: neither entry points anywhere; the close is refused for its flags.
                unsafe { uring.push(if index == 1 { &refused } else { &nop }) };
            }
            uring.enter(0, None).unwrap();
            assert_eq!(uring.queued(), 0);
            assert_eq!(uring.completions(|_, _| {}), 4, "round {round}");
        }
    }

    /// Symptom: a core that woke handled one socket, and the others only in its next turn. Cure: `enter` runs the remaining work.
    #[test]
    fn a_wait_brings_all_that_has_become_ready_during_it() {
        let Ok(mut uring) = Uring::new() else { return };
        // One byte makes ten polls ready. The sleeper may wake before the last one is, so it gets several tries.
        let mut count_after_a_wait = || {
            let (mut near, far) = UnixStream::pair().unwrap();
            let poll = opcode::PollAdd::new(types::Fd(far.as_raw_fd()), libc::POLLIN as u32).build();
            // SAFETY: the entry points nowhere.
            (0..10).for_each(|_| unsafe { uring.push(&poll) });
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    std::thread::sleep(Duration::from_millis(20));
                    near.write_all(b"x").unwrap();
                });
                uring.enter(1, None).unwrap();
            });
            let count = uring.completions(|_, _| {});
            uring.enter(0, None).unwrap();
            uring.completions(|_, _| {});
            count
        };
        assert!((0..50).any(|_| count_after_a_wait() == 10));
    }

    /// Symptom: `pbtune`'s `busy_poll` changed nothing. Cause: an io_uring polls only if that is registered. Cure: we register it.
    #[test]
    fn the_kernel_takes_the_time_for_busy_polling() {
        assert_eq!(["50\n", "0\n", ""].map(busy_poll_us), [Some(50), None, None]);
        let Ok(uring) = Uring::new() else { return };
        if let Err(error) = uring.poll_network(50) {
            // Before Linux 6.9, or built without busy polling.
            return assert!(matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)), "{error}");
        }
        let mut registered = Napi::new();
        uring.io_uring.submitter().unregister_napi(&mut registered).unwrap();
        assert_eq!(registered.busy_poll_timeout(), 50);
    }

    /// An io_uring that was set up disabled refuses every `enter`.
    #[test]
    fn a_broken_ring_says_so_and_never_hangs_or_submits() {
        let Ok(mut uring) = Uring::build(Uring::builder().setup_r_disabled()) else { return };
        let nop = opcode::Nop::new().build();
        for _ in 0..2 * SUBMISSIONS_COUNT {
            // SAFETY: the entry points nowhere.
            unsafe { uring.push(&nop) };
        }
        let first = uring.enter(0, None).unwrap_err().to_string();
        uring.io_uring.submitter().register_enable_rings().unwrap();
        assert_eq!(uring.enter(0, None).unwrap_err().to_string(), first, "its entries may point to what has gone");
        assert_eq!(uring.completions(|_, _| {}), 0);
    }

    /// Symptom: the kernel may write to receive buffers whose memory was reused. Cause: a closed io_uring ends its requests
    /// only some time later. Cure: they are cancelled, and waited for, before the buffers are freed.
    #[test]
    fn nothing_is_under_way_when_a_ring_is_dropped() {
        let Ok(mut uring) = Uring::new() else { return };
        let (mut near, far) = UnixStream::pair().unwrap();
        let receive = opcode::RecvMulti::new(types::Fd(far.as_raw_fd()), BUFFER_GROUP).build();
        // SAFETY: the entry points nowhere; the buffers are the io_uring's.
        unsafe { uring.push(&receive) };
        uring.enter(0, None).unwrap();
        drop(far);
        near.set_nonblocking(true).unwrap();
        let held = near.read(&mut [0]).unwrap_err();
        assert_eq!(held.kind(), io::ErrorKind::WouldBlock, "the receive holds the socket open");
        drop(uring);
        assert_eq!(near.read(&mut [0]).unwrap(), 0, "the receive has ended");
    }
}
