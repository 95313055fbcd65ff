//! Ordered databases with `--data_dir`, on a lone node: what was confirmed survives, and nothing is confirmed that the disk lacks.

use std::fs;
use std::os::unix::fs::FileExt;

use support::wait::until;

use crate::disk::folder::{Run, Site};

pub const ORDERED: &str = "--database 2=ordered --ordered_memory 16";

fn start(site: &Site) -> Run {
    start_with(site, "")
}

/// A node whose groups serve, with a client in the ordered database.
pub fn start_with(site: &Site, options: &str) -> Run {
    let mut run = site.start(&format!("{ORDERED} {options}"));
    run.ok("SELECT 2");
    until(|| !run.say("EXISTS anything").starts_with('-'));
    run
}

fn log_bytes(site: &Site) -> u64 {
    site.paths("ordered/log", "").iter().filter_map(|path| Some(fs::metadata(path).ok()?.len())).sum()
}

#[test]
fn confirmed_writes_survive_a_kill_and_a_stop() {
    let site = Site::new();
    let mut run = start(&site);
    run.fill("one");
    let elements: Vec<String> = (0..2000).map(|index| format!("element{index}")).collect();
    assert_eq!(run.say(&format!("RPUSH list {}", elements.join(" "))), ":2000");
    assert_eq!(run.say("LPOP list"), "element0");
    run.ok("SET ending x PXAT 4000000000123");
    run.ok("SET deleted x");
    assert_eq!(run.say("DEL deleted"), ":1");
    drop(run);
    for round in 1..=2 {
        let mut run = start(&site);
        run.has("one");
        assert_eq!(run.say("LPOP list"), format!("element{round}"));
        assert_eq!([run.say("PEXPIRETIME ending"), run.say("EXISTS deleted")], [":4000000000123", ":0"]);
        assert_eq!(run.stop(), Some(0));
    }
}

#[test]
#[ignore = "slow"]
fn the_log_is_cleaned_and_keeps_groups_that_nobody_writes() {
    let site = Site::new();
    let mut run = start(&site);
    run.fill("old");
    let value = "v".repeat(500_000);
    (0..240).for_each(|round| run.ok(&format!("SET busy {round}{value}")));
    until(|| log_bytes(&site) < 70 << 20);
    drop(run);
    let mut run = start(&site);
    run.has("old");
    assert_eq!(run.say("GETRANGE busy 0 3"), "239v");
}

#[test]
#[ignore = "slow"]
fn a_write_is_not_confirmed_while_the_disk_hangs() {
    let site = Site::new();
    let mut run = start(&site);
    run.ok("SET key old");
    site.switch("hang", true);
    assert!(run.say("SET key new").contains("may have been executed"));
    drop(run);
    site.switch("hang", false);
    assert_eq!(start(&site).say("GET key"), "old");
}

#[test]
fn a_log_that_is_not_whole_ends_the_start() {
    let site = Site::new();
    let mut run = start(&site);
    (0..20).for_each(|_| run.ok(&format!("SET key {}", "marked".repeat(100))));
    assert_eq!(run.stop(), Some(0));
    site.is_refused("", "holds ordered databases; give the same --database");

    let marked = |path| Some((fs::read(&path).unwrap().windows(6).position(|bytes| bytes == b"marked")?, path));
    let (offset, path) = site.paths("ordered/log", "").into_iter().find_map(marked).unwrap();
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"rot", offset as u64).unwrap();
    site.is_refused(ORDERED, "frames are damaged); restore a backup");

    assert_eq!(start_with(&site, "--allow_loss").say("EXISTS key"), ":0");
    assert!(site.data.join("ordered/aside-1/log").exists());
}

/// Every later release reads this file. A lone node stays the voter that it was, also under another name.
#[test]
fn the_file_of_the_voter_is_as_released() {
    let site = Site::new();
    start(&site).ok("SET key value");
    let path = site.data.join("ordered/voter");
    let read = || serde_json::from_slice::<serde_json::Value>(&fs::read(&path).unwrap()).unwrap();
    let voter = read()["voter"].as_u64().unwrap();
    fs::write(&path, format!(r#"{{"voter":{voter},"node":"before","membership":{{"ring_id":7,"epoch":1}}}}"#)).unwrap();
    assert_eq!(start(&site).say("GET key"), "value");
    assert_eq!((read()["voter"].as_u64(), read()["node"].as_str()), (Some(voter), Some("one")));
}

/// Symptom: the copy of a folder with only ordered data started under no other name. Cause: `--adopt` needed `--durability`, and looked only
/// at `state`. Cure: it covers the member table too.
#[test]
fn a_folder_with_only_ordered_data_can_be_adopted() {
    let mut site = Site::new();
    let mut run = start(&site);
    run.ok("SET key value");
    site.node_id = "two";
    site.is_refused(&format!("{ORDERED} --adopt"), "in use by another process");
    assert_eq!(run.stop(), Some(0));
    site.is_refused(ORDERED, "--adopt");
    assert_eq!(start_with(&site, "--adopt").say("GET key"), "value");
    assert_eq!(start(&site).say("GET key"), "value");
}
