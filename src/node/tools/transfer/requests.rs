//! The user's requests during an import: to switch, or to stop.
//!
//! The switch pauses a server in production, so it takes a word or a signal of its own. Ctrl-C and a stray Enter never begin it.
//!
//! Lives here: signals and standard input. Not here: the switch (`live::switch`).
//! Unsafe lives here: foreign calls on a signal set on the stack.

use std::io::{self, BufRead, Read};
use std::mem::MaybeUninit;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::node::tools::transfer::Stop;

static IS_SWITCH_WANTED: AtomicBool = AtomicBool::new(false);
static IS_STOP_WANTED: AtomicBool = AtomicBool::new(false);

/// Turns the signals that end a process into a request to stop. A second Ctrl-C or SIGTERM ends it at once.
pub(super) fn catch_stops() {
    catch(libc::SIGINT);
    catch(libc::SIGTERM);
    if catch(libc::SIGHUP) == libc::SIG_IGN {
        // SAFETY: no pointers. The tool runs under `nohup`, and outlives its terminal.
        unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
    }
}

/// Returns the former handler.
fn catch(signal: libc::c_int) -> libc::sighandler_t {
    // SAFETY: the handler only sets a flag or ends the process. `signal` restarts interrupted calls.
    unsafe { libc::signal(signal, note as extern "C" fn(libc::c_int) as libc::sighandler_t) }
}

/// Begins to take requests to switch.
pub(super) fn listen() {
    catch(libc::SIGUSR1);
    // Without a thread, the signal still works.
    _ = std::thread::Builder::new().spawn(read_lines);
}

/// One request begins one switch. If that fails and the import starts again, the user chooses the next moment.
pub(super) fn take_switch() -> bool {
    IS_SWITCH_WANTED.swap(false, Relaxed)
}

/// Fails once the user has asked to stop.
pub(super) fn check_stop() -> Result<(), Stop> {
    if IS_STOP_WANTED.load(Relaxed) {
        Err(Stop::Refused("stopped by a signal, before the import was complete".into()))
    } else {
        Ok(())
    }
}

extern "C" fn note(signal: libc::c_int) {
    if signal == libc::SIGUSR1 {
        IS_SWITCH_WANTED.store(true, Relaxed);
    } else if IS_STOP_WANTED.swap(true, Relaxed) && signal != libc::SIGHUP {
        // SAFETY: `_exit` is allowed in a handler.
        unsafe { libc::_exit(1) };
    }
}

fn read_lines() {
    // With SIGTTIN blocked, a job in the shell's background gets an error from the terminal, and is not stopped.
    let mut set = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initialises the set, which lives across the calls.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), libc::SIGTTIN);
        libc::pthread_sigmask(libc::SIG_BLOCK, set.as_ptr(), std::ptr::null_mut());
    }
    loop {
        let mut line = Vec::new();
        match io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) => return,
            Ok(_) if line.trim_ascii() == b"switch" => IS_SWITCH_WANTED.store(true, Relaxed),
            Ok(_) => {}
            Err(_) => std::thread::sleep(Duration::from_millis(200)),
        }
    }
}

const LINE_BYTES_MAX: u64 = 1024;
