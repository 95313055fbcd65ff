//! A node whose file system is full. The law: it starts, serves reads, takes deletes and can be backed up.

use std::process::{Command, Stdio};

use support::process::Process;
use support::skip;
use support::wait::until;

use super::Redis;
use super::ordered::ORDERED;
use crate::disk::folder::{Run, Site};
use crate::disk::snapshots::tool;

const OPTIONS: &str = "--cores 1 -m 16 --database 1=keep";

/// A small tmpfs, which lasts as long as the process that has mounted it.
struct SmallDisk(Process);

impl SmallDisk {
    /// Moves the data folder of the site onto it.
    fn mount(site: &mut Site, megabytes: u32) -> Option<Self> {
        let script = format!(r#"mount -t tmpfs -o size={megabytes}m none "$0" && echo mounted && exec cat"#);
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", &script]).arg(&site.root).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut disk = Self(command.spawn().ok()?.into());
        if disk.0.first_line().is_empty() {
            return None;
        }
        site.data = format!("/proc/{}/root{}", disk.0.id(), site.data.display()).into();
        Some(disk)
    }
}

/// Writes until the disk is full. Returns the number of acknowledged keys.
fn fill(run: &Run, value: &str) -> usize {
    let mut client = Redis::connect(&run.server);
    let mut count = 0;
    until(|| {
        while client.try_ask(&format!("SET {count} {value}")).as_deref() == Some("OK") {
            count += 1;
        }
        client = Redis::connect(&run.server);
        run.stat("log_error").contains("only deletes")
    });
    count
}

/// Symptom: a full disk refused deletes and backups, and after a restart there was no node. Cause: a delete needs a record, and a start a new
/// file. Cure: a reserve of space, and a start in the state "writes refused".
#[test]
#[ignore = "needs unshare and mount"]
fn a_full_disk_is_emptied_by_deletes_also_after_a_restart() {
    for mode in ["always", "everysec"] {
        let (mut site, copy, options) = (Site::new(), Site::new(), format!("{OPTIONS} --durability {mode}"));
        let Some(_disk) = SmallDisk::mount(&mut site, 14) else {
            return skip::because("a tmpfs cannot be mounted in a user namespace");
        };
        let (mut run, value) = (site.start(&options), "v".repeat(50_000));
        let count = fill(&run, &value);
        until(|| run.say("DEL 0") == ":1");
        assert_eq!(run.stop(), Some(0));

        site.is_refused(&format!("{options} --cores 2"), "or start with --cores 1 as before");
        let mut run = site.start(&options);
        assert!(run.say("SET more 1").starts_with("-MISCONF") && run.say("GET 1") == value);
        until(|| tool("backup", &Site::new(), Some(&site)).is_ok());
        tool("backup", &copy, Some(&site)).unwrap();
        (1..count - 1).for_each(|key| until(|| run.say(&format!("DEL {key}")) == ":1"));
        until(|| run.say("SET more 1") == "+OK" && run.stat("log_state") == "ok");
        assert!(run.say(&format!("GET {}", count - 1)) == value);
        drop(run);
        let mut restored = copy.start(&options);
        assert!((1..count).all(|key| restored.say(&format!("GET {key}")) == value));
    }
}

/// Another program has taken the reserve's space, and every other block.
///
/// Symptom: right after such a start, `log_state` was `ok` while writes were refused. Cause: only the keeper's next look told of the spent
/// reserve. Cure: each core tells of its own refusal.
#[test]
#[ignore = "needs unshare and mount"]
fn a_node_starts_without_one_free_block() {
    let (mut site, options) = (Site::new(), format!("{OPTIONS} {ORDERED} --durability always"));
    let Some(_disk) = SmallDisk::mount(&mut site, 32) else {
        return skip::because("a tmpfs cannot be mounted in a user namespace");
    };
    let mut run = site.start(&options);
    run.fill("a");
    run.ok("SELECT 2");
    until(|| run.say("SET key value") == "+OK");
    drop(run);
    std::fs::write(site.data.join("reserve"), "").unwrap();
    let ballast = site.data.with_file_name("ballast");
    assert!(std::fs::write(&ballast, vec![0; 32 << 20]).is_err());
    for _ in 0..3 {
        let mut run = site.start(&options);
        run.has("a");
        assert!(run.say("SET more 1").starts_with("-MISCONF"));
        assert_eq!(run.stat("log_state"), "failed");
    }
    let (mut run, copy) = (site.start(&options), Site::new());
    tool("backup", &copy, Some(&site)).unwrap();
    std::fs::remove_file(ballast).unwrap();
    until(|| run.say("SET more 1") == "+OK");
    run.ok("SELECT 2");
    until(|| run.say("GET key") == "value");
    drop(run);
    copy.start(&options).has("a");
}

/// Symptom: on a full disk, a lone node served no ordered key. Cause: even a read needs the entry with which a leader begins. Cure: a reserve.
#[test]
#[ignore = "needs unshare and mount"]
fn ordered_keys_are_read_and_deleted_on_a_full_disk_also_after_a_restart() {
    let (mut site, options) = (Site::new(), format!("--cores 1 -m 16 {ORDERED} --ordered_memory 48"));
    let Some(_disk) = SmallDisk::mount(&mut site, 96) else {
        return skip::because("a tmpfs cannot be mounted in a user namespace");
    };
    let start = || {
        let mut run = site.start(&options);
        run.ok("SELECT 2");
        run
    };
    let (mut run, value, ballast) = (start(), "v".repeat(20_000), site.data.with_file_name("ballast"));
    (0..100).for_each(|key| until(|| run.say(&format!("SET {key} {value}")) == "+OK"));
    // The file is empty until its space is allocated, and the ballast must not take that space first.
    until(|| std::fs::metadata(site.data.join("ordered/reserve")).is_ok_and(|reserve| reserve.len() > 0));
    assert!(std::fs::write(&ballast, vec![0; 96 << 20]).is_err());
    assert!((100..2000).any(|key| run.say(&format!("SET {key} {value}")).starts_with("-MISCONF")));
    for keys in [0..50, 50..99] {
        for key in keys {
            until(|| run.say(&format!("GET {key}")) == value);
            assert_eq!(run.say(&format!("DEL {key}")), ":1");
        }
        assert_eq!(run.stop(), Some(0));
        run = start();
    }
    std::fs::remove_file(ballast).unwrap();
    until(|| run.say("SET more 1") == "+OK");
    assert!(run.say("EXISTS 98") == ":0" && run.say("GET 99") == value);
}
