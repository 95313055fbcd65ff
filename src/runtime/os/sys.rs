//! Wraps the few system calls that none of our dependencies offers.
//!
//! Lives here: eventfd, timerfd, pipe, socket calls that never wait, a thread's scheduling policy, facts of files. Not here: io_uring (`uring`),
//! sockets with options (`io::listener`).
//! Unsafe lives here: foreign calls with plain integers and owned descriptors.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::time::Duration;

use socket2::SockRef;

/// Creates an eventfd in blocking mode: glommio and the io_uring wait on it by reading.
pub fn new_eventfd() -> io::Result<OwnedFd> {
    // SAFETY: no pointers; the descriptor is ours alone.
    unsafe { owned(libc::eventfd(0, libc::EFD_CLOEXEC)) }
}

/// Creates a pipe. Returns its read end and its non-blocking write end.
pub fn new_pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let mut ends = [-1; 2];
    // SAFETY: the array has room for both descriptors, which are ours alone.
    unsafe {
        if libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC) != 0 {
            return Err(io::Error::last_os_error());
        }
        let (read, write) = (OwnedFd::from_raw_fd(ends[0]), OwnedFd::from_raw_fd(ends[1]));
        if libc::fcntl(ends[1], libc::F_SETFL, libc::O_NONBLOCK) != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok((read, write))
    }
}

/// Writes eight bytes: adds one to an eventfd, or rings a doorbell that is a pipe. A full pipe has been rung already.
pub fn ring_doorbell(fd: RawFd) {
    let one = 1u64;
    // SAFETY: reads eight bytes of a live local. A closed descriptor is an error that does not matter here.
    let _ = unsafe { libc::write(fd, (&raw const one).cast(), 8) };
}

/// Takes or releases the advisory lock of a file or folder. Fails with `WouldBlock` if another process holds it.
pub(crate) fn flock(file: &std::fs::File, operation: libc::c_int) -> io::Result<()> {
    // SAFETY: the descriptor is open, and the call takes no pointer.
    let result = unsafe { libc::flock(file.as_raw_fd(), operation | libc::LOCK_NB) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Makes a descriptor refer to no file, while its number stays taken. Reads and writes in flight keep the file open; later ones fail.
pub(super) fn detach(file: &File) -> io::Result<()> {
    let other = new_eventfd()?;
    // SAFETY: no pointers. Both descriptors are open, and stay so.
    if unsafe { libc::dup3(other.as_raw_fd(), file.as_raw_fd(), libc::O_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// The alignment that direct I/O on a file needs, in memory and on disk; 0 if it has none. `None` if the kernel does not tell.
pub(super) fn direct_io_alignment(file: &File) -> Option<u32> {
    // `struct statx` of statx(2) as words, because `libc` lacks it for musl.
    const MASK: usize = 0;
    const MEMORY_ALIGNMENT: usize = 0x98 / 4;
    const OFFSET_ALIGNMENT: usize = 0x9c / 4;
    const STATX_DIOALIGN: u32 = 0x2000;
    let mut words = [0u32; 64];
    // SAFETY: the kernel reads the empty name, and writes 256 bytes to the array. Both live during the call.
    let result = unsafe {
        libc::syscall(libc::SYS_statx, file.as_raw_fd(), c"".as_ptr(), libc::AT_EMPTY_PATH, STATX_DIOALIGN, words.as_mut_ptr())
    };
    (result == 0 && words[MASK] & STATX_DIOALIGN != 0).then_some(words[MEMORY_ALIGNMENT].max(words[OFFSET_ALIGNMENT]))
}

/// Asks a file system such as btrfs to overwrite an empty file's blocks in place, so that its reserved space suffices. Others refuse.
pub(crate) fn forbid_copy_on_write(file: &File) {
    const FS_NOCOW_FL: libc::c_int = 0x0080_0000;
    let mut flags: libc::c_int = 0;
    // SAFETY: each call reads or writes one `int`, which lives during it.
    unsafe {
        if libc::ioctl(file.as_raw_fd(), libc::FS_IOC_GETFLAGS, &raw mut flags) == 0 {
            flags |= FS_NOCOW_FL;
            libc::ioctl(file.as_raw_fd(), libc::FS_IOC_SETFLAGS, &raw const flags);
        }
    }
}

/// Creates a timerfd that is not running.
pub(super) fn new_timer() -> io::Result<OwnedFd> {
    // SAFETY: no pointers; the descriptor is ours alone.
    unsafe { owned(libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_CLOEXEC)) }
}

/// Lets a timerfd expire once, after `delay`, which must be above 0. That replaces an earlier start, and its expiry.
pub(super) fn start_timer(timer: &OwnedFd, delay: Duration) {
    let it_value = libc::timespec { tv_sec: delay.as_secs() as _, tv_nsec: delay.subsec_nanos().into() };
    let time = libc::itimerspec { it_interval: libc::timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
    // SAFETY: reads a live local. The call fails only on a wrong descriptor or time.
    unsafe { libc::timerfd_settime(timer.as_raw_fd(), 0, &raw const time, std::ptr::null_mut()) };
}

/// The descriptor that a call has returned, or the call's error.
///
/// # Safety
/// - Nothing else owns the descriptor.
unsafe fn owned(fd: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the caller's promise.
    if fd < 0 { Err(io::Error::last_os_error()) } else { Ok(unsafe { OwnedFd::from_raw_fd(fd) }) }
}

/// The bytes that a call has transferred, or the call's error.
fn transferred(count: impl TryInto<usize>) -> io::Result<usize> {
    count.try_into().map_err(|_| io::Error::last_os_error())
}

/// CPU time of the calling thread, in nanoseconds.
pub(crate) fn thread_cpu_ns() -> u64 {
    clock_ns(libc::CLOCK_THREAD_CPUTIME_ID)
}

/// Reads one of the system's clocks, in nanoseconds.
pub(super) fn clock_ns(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live local.
    unsafe { libc::clock_gettime(clock, &raw mut time) };
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// Whether the calling thread runs under `SCHED_OTHER`. False if the query is refused.
pub(in crate::runtime) fn has_default_policy() -> bool {
    // SAFETY: no pointers. A raw call, because musl's function always fails.
    unsafe { libc::syscall(libc::SYS_sched_getscheduler, 0) == libc::c_long::from(libc::SCHED_OTHER) }
}

/// Gives the calling thread the CPUs of the process's first thread, and its policy if that is the default. A thread that a core
/// starts inherits that core's single CPU, and `SCHED_BATCH` under load.
pub(in crate::runtime) fn unpin_thread() {
    let (first, mut cpus) = (libc::c_long::from(std::process::id()), [0u64; CPUS_MAX / 64]);
    // SAFETY: the kernel writes and reads at most the given length of `cpus`. A refusal costs only speed.
    let has_default_policy = unsafe {
        if libc::syscall(libc::SYS_sched_getaffinity, first, size_of_val(&cpus), cpus.as_mut_ptr()) > 0 {
            libc::syscall(libc::SYS_sched_setaffinity, 0, size_of_val(&cpus), cpus.as_ptr());
        }
        libc::syscall(libc::SYS_sched_getscheduler, first) == libc::c_long::from(libc::SCHED_OTHER)
    };
    if has_default_policy {
        set_batch_policy(false);
    }
}

/// The most CPUs that Linux can be built for.
const CPUS_MAX: usize = 8192;

/// Gives the calling thread `SCHED_BATCH` or `SCHED_OTHER`, and keeps its nice value. Returns false if that is refused.
pub(in crate::runtime) fn set_batch_policy(is_batch: bool) -> bool {
    let (policy, priority): (libc::c_int, libc::c_int) = (if is_batch { libc::SCHED_BATCH } else { libc::SCHED_OTHER }, 0);
    // SAFETY: the kernel's `sched_param` is one integer, and this one lives across the call.
    unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) == 0 }
}

/// The address of the other end of a TCP connection.
pub fn peer_ip(fd: RawFd) -> Option<IpAddr> {
    // SAFETY: the descriptor is of a live connection of the caller's, which is not closed meanwhile. One without a socket has -1.
    let socket = (fd >= 0).then(|| unsafe { BorrowedFd::borrow_raw(fd) })?;
    SockRef::from(&socket).peer_addr().ok()?.as_socket().map(|address| address.ip().to_canonical())
}

/// The TCP port that a client has connected to.
pub(crate) fn local_port(fd: RawFd) -> Option<u16> {
    // SAFETY: as in `peer_ip`.
    let socket = (fd >= 0).then(|| unsafe { BorrowedFd::borrow_raw(fd) })?;
    SockRef::from(&socket).local_addr().ok()?.as_socket().map(|address| address.port())
}

/// The other end of a connection as Redis shows it: `1.2.3.4:5`, `[::1]:5`, or `unix:` and the path of the listener.
pub(crate) fn peer_name(fd: RawFd) -> String {
    if fd < 0 {
        return "program".into();
    }
    // SAFETY: as in `peer_ip`.
    let socket = unsafe { BorrowedFd::borrow_raw(fd) };
    let socket = SockRef::from(&socket);
    let unix = || Some(format!("unix:{}", socket.local_addr().ok()?.as_pathname()?.to_string_lossy().escape_debug()));
    socket
        .peer_addr()
        .ok()
        .and_then(|address| address.as_socket())
        .map(|address| address.to_string())
        .or_else(unix)
        .unwrap_or("?:0".into())
}

/// Makes a socket that is bound to an address get its port only when it connects. If the kernel refuses, `bind` chooses the port.
pub fn choose_port_late(fd: RawFd) {
    let one: libc::c_int = 1;
    // SAFETY: reads four bytes of a live local.
    unsafe {
        libc::setsockopt(fd, libc::IPPROTO_IP, libc::IP_BIND_ADDRESS_NO_PORT, (&raw const one).cast(), 4);
    }
}

/// Shuts a socket down in both directions, which ends the operations that wait on it.
pub fn shutdown(fd: RawFd) {
    // SAFETY: no pointers.
    let _ = unsafe { libc::shutdown(fd, libc::SHUT_RDWR) };
}

/// Shuts down the output of a socket. The other side reads the end after the bytes sent, and may still send.
pub fn end_output(fd: RawFd) {
    // SAFETY: no pointers.
    let _ = unsafe { libc::shutdown(fd, libc::SHUT_WR) };
}

/// Shuts down the input of a socket. A reader, even a waiting one, gets the bytes that have arrived and then the end.
pub fn end_input(fd: RawFd) {
    // SAFETY: no pointers.
    let _ = unsafe { libc::shutdown(fd, libc::SHUT_RD) };
}

/// Whether the other side has closed or reset a socket, even if unread bytes remain. Does not wait.
pub(crate) fn has_input_ended(fd: RawFd) -> bool {
    let mut asked = libc::pollfd { fd, events: libc::POLLRDHUP, revents: 0 };
    // SAFETY: one entry, a live local.
    unsafe { libc::poll(&raw mut asked, 1, 0) > 0 }
}

/// Reads the bytes that a socket has into `parts`, in order; returns their number. Does not wait, even on a blocking socket.
pub(crate) fn receive_now(fd: BorrowedFd<'_>, parts: &mut [IoSliceMut<'_>]) -> io::Result<usize> {
    // SAFETY: a `msghdr` of zeroes has no name and no control data. An `IoSliceMut` has the layout of an `iovec`, and the kernel writes
    // only within the parts, during the call.
    let count = unsafe {
        let mut header: libc::msghdr = std::mem::zeroed();
        (header.msg_iov, header.msg_iovlen) = (parts.as_mut_ptr().cast(), parts.len() as _);
        libc::recvmsg(fd.as_raw_fd(), &raw mut header, libc::MSG_DONTWAIT)
    };
    transferred(count)
}

/// As `receive_now`, into one part. A raw call, because glibc's function is a cancellation point, which costs two atomic writes.
#[inline]
pub(super) fn receive(fd: RawFd, room: &mut [u8]) -> io::Result<usize> {
    // SAFETY: the kernel writes only within the room, during the call.
    transferred(unsafe {
        libc::syscall(libc::SYS_recvfrom, fd, room.as_mut_ptr(), room.len(), libc::MSG_DONTWAIT, 0usize, 0usize)
    })
}

/// Sends as many bytes as a socket takes without waiting. A raw call, as in `receive`.
#[inline]
pub(super) fn send(fd: RawFd, bytes: &[u8]) -> io::Result<usize> {
    // SAFETY: the kernel only reads the bytes, during the call.
    transferred(unsafe { libc::syscall(libc::SYS_sendto, fd, bytes.as_ptr(), bytes.len(), SEND_FLAGS, 0usize, 0usize) })
}

/// Sends as much of a message as a socket takes without waiting.
///
/// # Safety
/// - The message and its parts must be valid.
pub(super) unsafe fn send_message(fd: RawFd, message: *const libc::msghdr) -> io::Result<usize> {
    // SAFETY: the caller's promise.
    transferred(unsafe { libc::sendmsg(fd, message, SEND_FLAGS) })
}

const SEND_FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

/// Accepts a connection, in blocking mode as io_uring does.
pub(super) fn accept(listener: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: no address is asked for; the descriptor is ours alone.
    unsafe { owned(libc::accept4(listener, std::ptr::null_mut(), std::ptr::null_mut(), libc::SOCK_CLOEXEC)) }
}

/// Takes a socket's pending error, such as that of a connect.
pub(super) fn pending_error(fd: RawFd) -> io::Result<()> {
    // SAFETY: as in `peer_ip`.
    let socket = unsafe { BorrowedFd::borrow_raw(fd) };
    SockRef::from(&socket).take_error()?.map_or(Ok(()), Err)
}

/// Shuts a socket down in both directions and discards its input, so that the other side sees an orderly end. Closing a socket
/// with unread bytes would reset the connection.
pub fn hang_up(fd: RawFd) {
    shutdown(fd);
    let mut bytes = [0u8; 4096];
    for _ in 0..HANG_UP_READS_MAX {
        // SAFETY: writes at most as many bytes as the live local has.
        if unsafe { libc::recv(fd, bytes.as_mut_ptr().cast(), bytes.len(), libc::MSG_DONTWAIT) } <= 0 {
            return;
        }
    }
}

/// Most reads of `hang_up`: enough to discard as much as a socket buffers by default.
const HANG_UP_READS_MAX: u32 = 64;

/// The bytes that a process without privileges may still write below a folder.
pub(crate) fn free_bytes(folder: &Path) -> Option<u64> {
    let (folder, mut system) = (File::open(folder).ok()?, MaybeUninit::uninit());
    // SAFETY: the struct lives across the call, which fills it if it succeeds.
    let system = unsafe { (libc::fstatvfs(folder.as_raw_fd(), system.as_mut_ptr()) == 0).then(|| system.assume_init()) }?;
    // A file system without a size has no blocks.
    Some(if system.f_blocks == 0 { u64::MAX } else { system.f_bavail.saturating_mul(system.f_frsize) })
}
