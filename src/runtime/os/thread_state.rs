//! Tells other threads whether a thread sleeps in the kernel, without waking it.
//!
//! Lives here: reading that state from procfs (proc_pid_stat(5)). Not here: its use (`mesh::catch_up`).

use std::fs::File;
use std::os::unix::fs::FileExt;

/// The scheduler's state of one thread.
pub(in crate::runtime) struct ThreadState(File);

impl ThreadState {
    /// Opens the state of the calling thread. `None` without procfs.
    pub fn of_this_thread() -> Option<Self> {
        File::open("/proc/thread-self/stat").ok().map(Self)
    }

    /// Whether the thread waits for an event. False from that event on, even while the thread lacks a CPU.
    pub fn is_asleep(&self) -> bool {
        let mut front = [0; FRONT_BYTES];
        let count = self.0.read_at(&mut front, 0).unwrap_or(0);
        // The state follows the thread's name, which may have parentheses itself.
        front[..count].rsplit(|&byte| byte == b')').next().is_some_and(|fields| fields.starts_with(b" S "))
    }
}

/// Covers the thread's id, its name of up to 15 bytes, and its state.
const FRONT_BYTES: usize = 64;

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    #[test]
    fn only_a_thread_that_waits_is_asleep() {
        assert!(!ThreadState::of_this_thread().unwrap().is_asleep());
        let (states, (end, ended)) = (std::sync::mpsc::channel(), std::sync::mpsc::channel::<()>());
        let wait = move || states.0.send(ThreadState::of_this_thread().unwrap()).map(|()| ended.recv()).is_ok();
        let thread = std::thread::Builder::new().name("a) R (b".into()).spawn(wait).unwrap();
        let state = states.1.recv().unwrap();
        assert!((0..10_000).inspect(|_| std::thread::sleep(std::time::Duration::from_millis(1))).any(|_| state.is_asleep()));
        drop(end);
        assert!(thread.join().unwrap());
    }
}
