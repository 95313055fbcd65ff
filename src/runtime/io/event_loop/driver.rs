//! The operations that the event loop asks of the kernel, on io_uring or on epoll.
//!
//! Both have the same contract. An operation is queued with a [`Mark`], `enter` starts it, and a [`Completion`] with that mark
//! reports its result.
//!
//! Lives here: the choice between the two, and the submission entries of sockets and timers. Not here: when an operation is
//! needed (the other files of `event_loop`), the two mechanisms (`os::uring`, `os::epoll`).
//! Unsafe lives here: entries point to memory of the event loop, under the promises that the methods state.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use io_uring::{opcode, squeue, types};
use socket2::{SockAddr, SockRef};

use crate::limits;
use crate::runtime::os::doorbell::Doorbell;
use crate::runtime::os::epoll::Epoll;
use crate::runtime::os::uring::{BUFFER_GROUP, Completion, Mark, Op, Uring};
use crate::runtime::shared::CoreState;

/// The kernel's side of one event loop.
pub(super) enum Driver {
    Uring(Uring),
    Epoll(Epoll),
}

/// The time of a timer, in the forms of both drivers.
pub(super) struct Delay {
    duration: Duration,
    timespec: types::Timespec,
}

impl Delay {
    pub const fn new(duration: Duration) -> Self {
        Self { duration, timespec: types::Timespec::new().sec(duration.as_secs()).nsec(duration.subsec_nanos()) }
    }
}

impl Driver {
    /// Sets up an io_uring, and tells other threads how to wake its core.
    pub fn on_uring(doorbell: &Doorbell, state: &CoreState) -> io::Result<Self> {
        let uring = Uring::with_buffers(FIRST_BUFFERS_COUNT)?;
        state.uring_fd.store(uring.fd() as u32 + 1, Release);
        state.doorbell.store(doorbell.bell_fd() as u32 + 1, Release);
        Ok(Self::Uring(uring))
    }

    /// Sets up epoll, and tells other threads how to wake its core. They write to the doorbell's eventfd, which unlike its pipe
    /// need not be read.
    pub fn on_epoll(doorbell: &Doorbell, state: &CoreState) -> io::Result<Self> {
        let epoll = Epoll::new(doorbell.signal_fd())?;
        state.doorbell.store(doorbell.signal_fd() as u32 + 1, Release);
        Ok(Self::Epoll(epoll))
    }

    /// The io_uring, for the work that epoll cannot do.
    pub fn uring(&mut self) -> Option<&mut Uring> {
        match self {
            Self::Uring(uring) => Some(uring),
            Self::Epoll(_) => None,
        }
    }

    /// Accepts connections until an error or a cancellation.
    pub fn accept(&mut self, listener: BorrowedFd<'_>, mark: Mark) {
        // The mode belongs to the socket, and a predecessor with the other driver may have set it. It fails only on a closed one.
        _ = SockRef::from(&listener).set_nonblocking(matches!(self, Self::Epoll(_)));
        match self {
            Self::Uring(uring) => {
                let entry = opcode::AcceptMulti::new(types::Fd(listener.as_raw_fd())).flags(libc::SOCK_CLOEXEC).build();
                // SAFETY: the entry points nowhere.
                unsafe { uring.push(&entry.user_data(mark.0)) }
            }
            Self::Epoll(epoll) => epoll.accept(listener.as_raw_fd(), mark),
        }
    }

    /// Receives into a buffer: once, or until an error, the end of input or a cancellation.
    pub fn receive(&mut self, fd: RawFd, mark: Mark, is_multishot: bool) {
        let uring = match self {
            Self::Uring(uring) => uring,
            Self::Epoll(epoll) => return epoll.receive(fd, mark, is_multishot),
        };
        let entry = if is_multishot {
            opcode::RecvMulti::new(types::Fd(fd), BUFFER_GROUP).build()
        } else {
            let receive = opcode::Recv::new(types::Fd(fd), std::ptr::null_mut(), limits::RECEIVE_BUFFER_BYTES as u32);
            receive.buf_group(BUFFER_GROUP).build().flags(squeue::Flags::BUFFER_SELECT)
        };
        // SAFETY: the entry points nowhere; the buffers are the io_uring's.
        unsafe { uring.push(&entry.user_data(mark.0)) };
    }

    /// Sends as much of `bytes` as the socket takes during the next `enter`. Only an incomplete send has a completion.
    ///
    /// # Safety
    /// - The bytes and the descriptor must stay valid until the next `enter` has returned.
    #[inline]
    pub unsafe fn send(&mut self, fd: RawFd, bytes: *const [u8], mark: Mark) {
        match self {
            Self::Uring(uring) => {
                let entry = opcode::Send::new(types::Fd(fd), bytes.cast(), bytes.len() as u32)
                    .flags(libc::MSG_DONTWAIT | libc::MSG_WAITALL | libc::MSG_NOSIGNAL)
                    .build()
                    .flags(squeue::Flags::SKIP_SUCCESS);
                // SAFETY: the caller's promise; a send with DONTWAIT ends within the `enter`.
                unsafe { uring.push(&entry.user_data(mark.0)) }
            }
            // SAFETY: the caller's promise.
            Self::Epoll(epoll) => unsafe { epoll.send(fd, bytes, mark) },
        }
    }

    /// Sends the front of a message, as soon as the socket has room.
    ///
    /// # Safety
    /// - The message and its parts must stay valid until the completion.
    pub unsafe fn send_message(&mut self, fd: RawFd, message: *const libc::msghdr, mark: Mark) {
        match self {
            Self::Uring(uring) => {
                let entry = opcode::SendMsg::new(types::Fd(fd), message).flags(libc::MSG_NOSIGNAL as u32).build();
                // SAFETY: the caller's promise.
                unsafe { uring.push(&entry.user_data(mark.0)) }
            }
            // SAFETY: the caller's promise.
            Self::Epoll(epoll) => unsafe { epoll.send_message(fd, message, mark) },
        }
    }

    /// Connects a socket.
    ///
    /// # Safety
    /// - The address must stay where it is until the completion.
    pub unsafe fn connect(&mut self, fd: BorrowedFd<'_>, address: &SockAddr, mark: Mark) {
        match self {
            Self::Uring(uring) => {
                let entry = opcode::Connect::new(types::Fd(fd.as_raw_fd()), address.as_ptr().cast(), address.len()).build();
                // SAFETY: the caller's promise.
                unsafe { uring.push(&entry.user_data(mark.0)) }
            }
            Self::Epoll(epoll) => epoll.connect(fd, address, mark),
        }
    }

    /// Ends an accept or a receive, which then has a last completion.
    pub fn cancel(&mut self, mark: Mark) {
        match self {
            Self::Uring(uring) => {
                let entry = opcode::AsyncCancel::new(mark.0).build().flags(squeue::Flags::SKIP_SUCCESS);
                // SAFETY: the entry points nowhere.
                unsafe { uring.push(&entry.user_data(Mark::of(Op::Cancel, 0, 0).0)) }
            }
            Self::Epoll(epoll) => epoll.cancel(mark),
        }
    }

    /// Must be called before a connection's socket is closed or leaves this core. An io_uring keeps nothing per socket.
    pub fn forget(&mut self, id: u32) {
        if let Self::Epoll(epoll) = self {
            epoll.forget(id);
        }
    }

    /// Starts the timer of `Op::Tick` or of `Op::DiskTick`. Each may run only once at a time.
    pub fn tick(&mut self, op: Op, delay: &'static Delay) {
        match self {
            Self::Uring(uring) => {
                let entry = opcode::Timeout::new(&raw const delay.timespec).build();
                // SAFETY: the time is static.
                unsafe { uring.push(&entry.user_data(Mark::of(op, 0, 0).0)) }
            }
            Self::Epoll(epoll) => epoll.tick(op, delay.duration),
        }
    }

    /// Wakes a sleeping core: through its io_uring, or through its doorbell if it has none.
    pub fn wake(&mut self, state: &CoreState) {
        match self {
            Self::Uring(uring) => {
                let Some(fd) = state.uring_fd.load(Relaxed).checked_sub(1) else { return state.write_doorbell() };
                let entry = opcode::MsgRingData::new(types::Fd(fd as RawFd), 0, Mark::of(Op::Wake, 0, 0).0, None)
                    .build()
                    .flags(squeue::Flags::SKIP_SUCCESS);
                // SAFETY: the entry points nowhere.
                unsafe { uring.push(&entry.user_data(Mark::of(Op::Cancel, 0, 0).0)) }
            }
            Self::Epoll(epoll) => {
                state.doorbell.load(Acquire).checked_sub(1).into_iter().for_each(|fd| epoll.wake(fd as RawFd))
            }
        }
    }

    /// Starts the queued operations, and waits for `want` completions, at most `timeout`. It may return earlier.
    ///
    /// # Errors
    /// The driver is broken for good.
    #[inline]
    pub fn enter(&mut self, want: u32, timeout: Option<Duration>) -> io::Result<()> {
        match self {
            Self::Uring(uring) => uring.enter(want, timeout),
            Self::Epoll(epoll) => epoll.enter(want, timeout),
        }
    }

    /// Whether completions wait to be taken.
    #[inline]
    pub fn has_completions(&mut self) -> bool {
        match self {
            Self::Uring(uring) => uring.has_completions(),
            Self::Epoll(epoll) => epoll.has_completions(),
        }
    }

    /// Passes all available completions to `each`.
    #[inline]
    pub fn completions(&mut self, mut each: impl FnMut(Completion)) {
        match self {
            Self::Uring(uring) => _ = uring.completions(|_, completion| each(completion)),
            Self::Epoll(epoll) => epoll.completions().for_each(each),
        }
    }

    /// The bytes that a receive put into a buffer.
    #[inline]
    pub fn received(&self, buffer: u16, length: usize) -> &[u8] {
        match self {
            Self::Uring(uring) => uring.received(buffer, length),
            Self::Epoll(epoll) => epoll.received(buffer, length),
        }
    }

    /// Gives a receive buffer back. An io_uring uses it after `Uring::publish_buffers`.
    #[inline]
    pub fn recycle(&mut self, buffer: u16) {
        match self {
            Self::Uring(uring) => uring.recycle(buffer),
            Self::Epoll(epoll) => epoll.recycle(buffer),
        }
    }
}

/// Receive buffers of an io_uring at the start. The kernel cycles through them, so each one in use is resident and occupies CPU
/// cache.
const FIRST_BUFFERS_COUNT: u16 = 32;
