//! Wakes a core from another thread.
//!
//! ```text
//!   other thread --+--write--> bell (pipe) -------> read by the core's own io_uring
//!                  +--write--> signal (eventfd) --> watched by epoll, or read by a task of `Doorbell::start`
//! ```
//!
//! The eventfd must be in blocking mode, or glommio's read returns at once. The bell is a pipe so that an io_uring can pass it on to
//! the signal, as `Uring::register_eventfd` allows: a completion caused by a write to one eventfd does not signal another.
//!
//! Lives here: the bell, the signal and the task that waits. Not here: ringing the bell (`shared::CoreState`), when to park
//! (`io::event_loop`).
//! Unsafe lives here: glommio's file takes ownership of a raw descriptor.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use glommio::io::BufferedFile;
use glommio::timer::sleep;

use super::sys;

/// The longest sleep of a parked core: expiry and timeouts are checked once a second.
pub(in crate::runtime) const TICK: Duration = Duration::from_secs(1);

/// The bell and the signal of one core, and the task that waits for them.
pub struct Doorbell {
    descriptors: Arc<Descriptors>,
    rung: Cell<bool>,
    /// The helper tasks must end.
    ended: Cell<bool>,
    sleeper: Cell<Option<Waker>>,
}

#[derive(Debug)]
pub(in crate::runtime) struct Descriptors {
    /// The bell's pipe: the read end and the write end.
    bell: (OwnedFd, OwnedFd),
    signal: OwnedFd,
}

impl Doorbell {
    /// Creates a bell and a signal.
    pub fn new() -> io::Result<Rc<Self>> {
        let descriptors = Arc::new(Descriptors { bell: sys::new_pipe()?, signal: sys::new_eventfd()? });
        Ok(Rc::new(Self { descriptors, rung: Cell::new(false), ended: Cell::new(false), sleeper: Cell::new(None) }))
    }

    pub(in crate::runtime) fn descriptors(&self) -> Arc<Descriptors> {
        self.descriptors.clone()
    }

    /// The descriptor that other threads write to.
    pub fn bell_fd(&self) -> RawFd {
        self.descriptors.bell.1.as_raw_fd()
    }

    /// The descriptor that the core's io_uring reads.
    pub fn heard_fd(&self) -> RawFd {
        self.descriptors.bell.0.as_raw_fd()
    }

    /// The eventfd on which the io_uring signals completions.
    pub fn signal_fd(&self) -> RawFd {
        self.descriptors.signal.as_raw_fd()
    }

    /// Starts the tasks that wake a parked core: one reads the signal, one ticks. End them before the executor ends.
    pub fn start(self: Rc<Self>) -> Helpers {
        let (reader, ticker) = (self.clone(), self.clone());
        Helpers {
            doorbell: self,
            reader: glommio::spawn_local(async move { reader.read_signals().await }),
            ticker: glommio::spawn_local(async move {
                loop {
                    sleep(TICK).await;
                    ticker.wake();
                }
            }),
        }
    }

    async fn read_signals(&self) {
        let Ok(signal) = self.descriptors.signal.try_clone() else { return };
        // SAFETY: a descriptor of our own, given to the file for good.
        let file = unsafe { BufferedFile::from_raw_fd(signal.into_raw_fd()) };
        while file.read_at(0, 8).await.is_ok() && !self.ended.get() {
            self.wake();
        }
        // glommio complains about a file that is dropped without being closed.
        let _ = file.close().await;
    }

    /// Ends the current `wait`, or the next one.
    pub(in crate::runtime) fn wake(&self) {
        self.rung.set(true);
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.wake();
        }
    }

    /// Sleeps until the signal or the tick.
    pub async fn wait(&self) {
        poll_fn(|task| {
            if self.rung.take() {
                return Poll::Ready(());
            }
            self.sleeper.set(Some(task.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

/// The tasks that wake a parked core.
pub struct Helpers {
    doorbell: Rc<Doorbell>,
    reader: glommio::Task<()>,
    ticker: glommio::Task<()>,
}

impl Helpers {
    /// Ends the tasks. The reader is woken through its signal, because cancelling it would leave its file unclosed.
    pub async fn end(self) {
        self.doorbell.ended.set(true);
        sys::ring_doorbell(self.doorbell.signal_fd());
        self.reader.await;
        self.ticker.cancel().await;
    }
}
