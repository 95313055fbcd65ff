//! Snapshots, their schedule, `pbcache backup`, and restores.
//!
//! Lives here: which items a start finds. Not here: the replies of SAVE and INFO (`persistence`), the fixture (`folder`).

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use support::node::program;
use support::process::RunToEnd;
use support::wait::until;

use crate::disk::folder::{ALWAYS, PATIENCE, Site, array};

const SNAPSHOT: &str = "--durability snapshot";

pub fn tool(name: &str, site: &Site, source: Option<&Site>) -> Result<(), String> {
    let mut command = Command::new(program());
    command.arg(name).arg(&site.data).args(source.map(|source| format!("--data_dir={}", source.data.display())));
    let output = command.run_to_end();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
}

#[test]
fn the_schedule_saves_changes_and_keeps_one_snapshot() {
    let site = Site::new();
    let mut run = site.start("--durability snapshot --snapshot_every 1");
    for value in ["a", "b"] {
        run.fill(value);
        until(|| run.stat("changes_since_snapshot") == "0");
    }
    until(|| site.paths("", "snapshot-").len() == 1);
    drop(run);
    site.start(SNAPSHOT).has("b");
}

#[test]
fn a_snapshot_that_is_loaded_without_durability_is_renewed_at_the_stop() {
    let site = Site::new();
    let mut run = site.start("");
    run.fill("a");
    run.ok("SAVE");
    drop(run);
    let mut run = site.start("");
    run.has("a");
    run.fill("b");
    assert_eq!(run.stop(), Some(0));
    site.start("").has("b");
}

#[test]
fn a_flush_begins_a_snapshot() {
    let site = Site::new();
    let mut run = site.start(SNAPSHOT);
    run.fill("a");
    run.ok("SAVE");
    run.ok("FLUSHALL");
    until(|| run.stat("snapshots") == "2");
    drop(run);
    assert_eq!(site.start(SNAPSHOT).say("DBSIZE"), ":0");
}

/// Symptom: a ring that was started on its backups had only the founder's items. Cause: without their tables the others counted as new.
/// Cure: a backup has the table.
#[test]
fn a_ring_is_restored_from_its_backups() {
    let (mut sites, copies) = ([Site::new(), Site::new()], [Site::new(), Site::new()]);
    sites[1].node_id = "two";
    let start = |sites: &[Site; 2]| {
        let founder = sites[0].start(ALWAYS);
        let seed = founder.server.address().to_string();
        let joiner = sites[1].start(&format!("{ALWAYS} --join {seed}"));
        let mut wait = Command::new(program());
        wait.args(["ring", "wait", "settled", "--node", &joiner.server.address().to_string()]);
        until(|| wait.run_to_end().status.success());
        [founder, joiner]
    };
    let mut runs = start(&sites);
    (0..50).for_each(|key| until(|| runs[0].say(&format!("SET key{key} a")) == "+OK"));
    for (site, copy) in sites.iter_mut().zip(&copies) {
        tool("backup", copy, Some(site)).unwrap();
        site.data = copy.data.clone();
    }
    drop(runs);
    let mut runs = start(&sites);
    assert_eq!(runs[1].stat("cold_start"), "none");
    (0..50).for_each(|key| until(|| runs[0].say(&format!("GET key{key}")) == "a"));
}

#[test]
fn a_snapshot_that_is_cut_or_fails_leaves_the_one_before() {
    let site = Site::new();
    let mut run = site.start(SNAPSHOT);
    run.fill("a");
    run.ok("SAVE");
    run.fill("b");
    site.switch("hang", true);
    assert_eq!(run.say("BGSAVE"), "+Background saving started");
    drop(run);
    site.switch("hang", false);
    let mut run = site.start(SNAPSHOT);
    run.has("a");
    run.fill("c");
    site.switch("fail", true);
    assert_eq!(run.stop(), Some(1), "a stop that could not save is a failure");
    site.switch("fail", false);
    assert_eq!(site.paths("", "snapshot-").len(), 1);
    let mut run = site.start(SNAPSHOT);
    run.has("a");
    run.say("BGSAVE");
    run.fill("d");
    assert_eq!(run.stop(), Some(0));
    site.start(SNAPSHOT).has("d");
}

#[test]
fn the_folder_of_a_snapshot_restores_it_unless_half_copied() {
    let (site, restored) = (Site::new(), Site::new());
    let mut run = site.start(ALWAYS);
    run.fill("a");
    run.ok("SAVE");
    run.ok("FLUSHALL");
    drop(run);
    assert_eq!(site.start(ALWAYS).say("DBSIZE"), ":0", "the log counts before the snapshot");
    fs::rename(&site.paths("", "snapshot-")[0], &restored.data).unwrap();
    let [first, second] = ["items-0000", "items-0001"].map(|name| restored.data.join(name));
    let whole = fs::read(&second).unwrap();
    fs::write(&second, &whole[..whole.len() / 2]).unwrap();
    restored.is_refused(SNAPSHOT, "items-0001");
    fs::copy(first, &second).unwrap();
    restored.is_refused(SNAPSHOT, "do not belong");
    fs::write(second, whole).unwrap();
    assert_eq!(restored.start(SNAPSHOT).stop(), Some(0));
    assert!(restored.paths("", "items-").is_empty());
    restored.start(ALWAYS).has("a");
}

#[test]
#[ignore = "slow"]
fn a_backup_under_load_has_every_write_before_it() {
    for mode in ["--durability everysec", SNAPSHOT] {
        let (mut site, mut copy) = (Site::new(), Site::new());
        // Too long for the address of a socket.
        site.data.push("long".repeat(30));
        assert!(tool("backup", &copy, Some(&site)).unwrap_err().contains("no node answers"));
        let mut run = site.start(mode);
        run.fill("a");
        let (mut client, count, is_over) = (run.server.connect(), AtomicU64::new(0), AtomicBool::new(false));
        client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let (before, result) = std::thread::scope(|scope| {
            scope.spawn(|| {
                let requests = array(&format!("SET ballast {}", "x".repeat(10_000))) + &array("INCR count");
                while !is_over.load(SeqCst) {
                    client.send(&requests);
                    // A slow disk may refuse a write.
                    let [_, reply] = [client.line(), client.line()];
                    count.fetch_add(reply.starts_with(':').into(), SeqCst);
                }
            });
            until(|| count.load(SeqCst) >= 300);
            let outcome = (count.load(SeqCst), tool("backup", &copy, Some(&site)));
            is_over.store(true, SeqCst);
            outcome
        });
        assert_eq!((result, tool("check", &copy, None)), (Ok(()), Ok(())), "{mode}");
        assert!(tool("backup", &copy, Some(&site)).unwrap_err().contains("not empty"));
        // Cleaning ends only if the backup has let go of the files.
        run.say("BGREWRITEAOF");
        until(|| run.stat("log_state") != "rewriting");
        copy.node_id = "two";
        copy.is_refused(mode, "--adopt");
        let mut restored = copy.start(&format!("{mode} --adopt"));
        restored.has("a");
        assert!(restored.say("GET count").parse::<u64>().unwrap() >= before, "{mode}");
        assert_eq!(restored.stat("damaged_bytes"), "0");
    }
}
