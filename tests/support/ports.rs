//! Ports for servers under test, which no other test and no client takes before the server listens.
//!
//! A port that the kernel has chosen may be chosen again once it is closed, for another test or as a client's own end. So these lie below
//! the kernel's range, and all test processes take them in turn: the length of one file counts those that were given out.
//!
//! Lives here: the choice. Not here: the fixed ports of rings, which have addresses of their own.

use std::fs::File;
use std::io::{Seek, Write};
use std::net::TcpListener;
use std::ops::Range;
use std::path::PathBuf;

const PORTS: Range<u16> = 25_000..32_000;

/// A free port of 127.0.0.1.
pub fn free_port() -> u16 {
    free_ports(1)
}

/// The first of `count` free ports in a row.
pub fn free_ports(count: u16) -> u16 {
    let mut given = File::options().create(true).append(true).open(scratch_folder().join("ports")).unwrap();
    for _ in PORTS {
        given.write_all(&vec![0; count.into()]).unwrap();
        let before = given.stream_position().unwrap() - u64::from(count);
        let first = PORTS.start + (before % PORTS.len() as u64) as u16;
        if (first..first + count).all(|port| TcpListener::bind(("127.0.0.1", port)).is_ok()) {
            return first;
        }
    }
    panic!("no free port in {PORTS:?}");
}

/// `target/tmp`, found from this program's path `target/PROFILE/deps/NAME`. Cargo does not tell a library `CARGO_TARGET_TMPDIR`.
pub(crate) fn scratch_folder() -> PathBuf {
    let program = std::env::current_exe().expect("this program");
    let folder = program.ancestors().nth(3).expect("a program below cargo's target folder").join("tmp");
    std::fs::create_dir_all(&folder).unwrap();
    folder
}
