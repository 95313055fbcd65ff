//! Descriptors that travel over a unix socket, each attached to one byte: `SCM_RIGHTS` of unix(7).
//!
//! Lives here: the two system calls. Not here: the meaning of the bytes (`takeover`).
//! Unsafe lives here: foreign calls on a message on the stack.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

/// A control message with one descriptor, as cmsg(3) lays it out.
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    descriptor: RawFd,
}

/// Sends a byte with a copy of the descriptor.
pub(super) fn send(stream: &UnixStream, mut byte: u8, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let mut rights = Rights::empty();
    rights.header.cmsg_len = RIGHTS_BYTES as _;
    rights.header.cmsg_level = libc::SOL_SOCKET;
    rights.header.cmsg_type = libc::SCM_RIGHTS;
    rights.descriptor = descriptor.as_raw_fd();
    // SAFETY: `transfer` keeps the message's buffers alive across the call.
    transfer(&mut byte, &mut rights, |message| unsafe { libc::sendmsg(stream.as_raw_fd(), message, libc::MSG_NOSIGNAL) })
}

/// Receives a byte, and its descriptor if it has one and this process may open another.
pub(super) fn receive(stream: &UnixStream) -> io::Result<(u8, Option<OwnedFd>)> {
    let (mut byte, mut rights) = (0, Rights::empty());
    // SAFETY: `transfer` keeps the message's buffers alive across the call.
    transfer(&mut byte, &mut rights, |message| unsafe { libc::recvmsg(stream.as_raw_fd(), message, libc::MSG_CMSG_CLOEXEC) })?;
    let has_descriptor = (rights.header.cmsg_level, rights.header.cmsg_type) == (libc::SOL_SOCKET, libc::SCM_RIGHTS);
    // SAFETY: the kernel has just opened the descriptor for this call.
    Ok((byte, has_descriptor.then(|| unsafe { OwnedFd::from_raw_fd(rights.descriptor) })))
}

impl Rights {
    fn empty() -> Self {
        // SAFETY: all fields are integers.
        unsafe { std::mem::zeroed() }
    }
}

fn transfer(byte: &mut u8, rights: &mut Rights, call: impl FnOnce(&mut libc::msghdr) -> isize) -> io::Result<()> {
    let mut data = libc::iovec { iov_base: std::ptr::from_mut(byte).cast(), iov_len: 1 };
    // SAFETY: all fields are integers, or pointers that may be null.
    let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
    message.msg_iov = &raw mut data;
    message.msg_iovlen = 1;
    message.msg_control = std::ptr::from_mut(rights).cast();
    message.msg_controllen = RIGHTS_BYTES as _;
    match call(&mut message) {
        ..0 => Err(io::Error::last_os_error()),
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

/// Length of [`Rights`] without its padding, which would have room for a second descriptor.
const RIGHTS_BYTES: usize = size_of::<libc::cmsghdr>() + size_of::<RawFd>();
