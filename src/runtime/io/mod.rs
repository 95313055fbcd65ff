//! The event loop, on io_uring or epoll, which drives a `Core` with sockets.
//!
//! Lives here: listeners, receives, sends, and TLS on a socket. Not here: the meaning of the bytes (`connection`).

pub(crate) mod backlog;
pub(crate) mod event_loop;
pub(crate) mod listener;
pub(crate) mod tls_acceptor;
