//! Backups beside ordered databases and beside writes. The laws: a backup has all data of its node, and no client waits for it.

use std::io::{BufRead, BufReader};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use support::wait::until;

use super::ordered::start_with;
use crate::disk::folder::{ALWAYS, Run, Site};
use crate::disk::snapshots::tool;

/// Symptom: a restored fencing counter began at 1. Cause: a backup left the ordered log out. Cure: it copies that log too.
#[test]
#[ignore = "slow"]
fn a_backup_has_the_ordered_databases() {
    for options in ["", ALWAYS] {
        let (site, copy, mut second) = (Site::new(), Site::new(), Site::new());
        let mut run = start_with(&site, options);
        assert_eq!(run.say("INCRBY fence 41"), ":41");
        tool("backup", &copy, Some(&site)).unwrap();
        tool("check", &copy, None).unwrap();
        drop(run);
        let mut run = start_with(&copy, options);
        assert_eq!(run.say("INCR fence"), ":42");
        tool("backup", &second, Some(&copy)).unwrap();
        assert!(copy.paths("", "snapshot-").is_empty());
        second.node_id = "two";
        assert_eq!(start_with(&second, &format!("{options} --adopt")).say("INCR fence"), ":43");
    }
}

/// Overwrites 2 MB of items.
fn write(run: &mut Run, megabytes: usize) {
    let value = "v".repeat(100_000);
    // A slow disk may refuse a write for a while.
    (0..10 * megabytes).for_each(|index| until(|| run.say(&format!("SET key{} {value}", index % 20)) == "+OK"));
}

/// Plays a command that copies nothing while the node takes writes. Returns the node's last answer.
fn stall(site: &Site, run: &mut Run, megabytes: usize) -> String {
    let folder = std::fs::File::open(&site.data).unwrap();
    // The address of a socket is short.
    let stream = UnixStream::connect(format!("/proc/self/fd/{}/control", std::os::fd::AsRawFd::as_raw_fd(&folder))).unwrap();
    let mut answers = BufReader::new(&stream).lines().map(Result::unwrap);
    assert!(answers.next().unwrap().starts_with(r#"{"Ok""#));
    write(run, megabytes);
    if megabytes > 16 {
        until(|| run.stat("log_bytes").parse::<u64>().unwrap() < 16 << 20);
    }
    stream.shutdown(Shutdown::Write).unwrap();
    answers.next().unwrap()
}

/// Symptom: a few megabytes into a backup, all writes stood still. Cause: the files that it holds counted against `--disk_size`. Cure: they
/// do not, and a backup that holds more than that size is broken off.
#[test]
#[ignore = "slow"]
fn a_slow_backup_stops_no_writes_and_cannot_fill_the_disk() {
    let site = Site::new();
    let mut run = site.start("--durability everysec --cores 1 -m 8 --disk_size 16");
    write(&mut run, 5);
    assert_eq!(stall(&site, &mut run, 11), r#"{"Ok":null}"#);
    assert!(stall(&site, &mut run, 30).contains("fell so far behind"));
}
