//! Ports and addresses for servers under test, which no other test and no client takes before the server listens.
//!
//! A port that the kernel has chosen may be chosen again once it is closed, for another test or as a client's own end. So these lie below
//! the kernel's range, and all test processes take them in turn: the length of one file counts those that were given out.
//!
//! Lives here: the choice. Not here: the fixed port of the nodes of a ring (`ring`).

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Seek, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;

use socket2::{Domain, Socket, Type};

use crate::watchdog;

/// The member files in `tests/data/formats/` name ports from 25,000 to 25,999, and their nodes call these at the start.
const PORTS: Range<u16> = 26_000..32_000;

/// A free port of 127.0.0.1.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` free ports in a row.
pub fn free_ports(count: u16) -> u16 {
    for _ in PORTS {
        let first = PORTS.start + (take_numbers("ports", count.into()) % PORTS.len() as u64) as u16;
        if (first..first + count).all(|port| is_free(([127, 0, 0, 1], port))) {
            return first;
        }
    }
    panic!("no free port in {PORTS:?}");
}

/// The first addresses of a /24 of loopback that no other test uses, so that any port is free on them.
pub fn addresses(count: usize) -> Vec<String> {
    let network = take_numbers("networks", 1);
    (1..=count).map(|host| format!("127.{}.{}.{host}", 64 + network / 256 % 128, network % 256)).collect()
}

/// Whether a server could listen there. The kernel closes the sockets of a killed node some time after its end.
pub fn is_free(address: impl Into<SocketAddr>) -> bool {
    // The probe does not listen: a child that another thread forks meanwhile would keep the port busy until its `exec`.
    let address = address.into();
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&address.into()).is_ok()
}

/// The first of `count` numbers from a counter that all test processes of this checkout share.
fn take_numbers(counter: &str, count: usize) -> u64 {
    // A test with embedded nodes starts no process, but it comes here.
    watchdog::arm();
    raise_descriptor_limit();
    let path = scratch_folder().join(counter);
    let mut given = File::options().create(true).append(true).open(&path).unwrap();
    given.write_all(&vec![0; count]).unwrap();
    // Two checkouts on one machine begin at different numbers.
    let mut origin = DefaultHasher::new();
    path.hash(&mut origin);
    (origin.finish() >> 32) + given.stream_position().unwrap() - count as u64
}

/// Tests that run as threads share the descriptors of one process, and the usual soft limit of 1024 is too low for them.
fn raise_descriptor_limit() {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` lives across both calls.
    unsafe {
        assert_eq!(libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit), 0);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit);
    }
}

/// `target/tmp`. Cargo does not tell a library `CARGO_TARGET_TMPDIR`.
pub(crate) fn scratch_folder() -> PathBuf {
    let folder = crate::process::profile_folder().with_file_name("tmp");
    std::fs::create_dir_all(&folder).unwrap();
    folder
}
