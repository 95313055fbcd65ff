//! Folders and memory files that are damaged. The laws: `pbcache check` passes only if a start loads everything, and a node loses data that
//! may not be evicted only with `--allow_loss`.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::ordered::{ORDERED, start_with};
use crate::disk::folder::{ALWAYS, Site};
use crate::disk::snapshots::tool;

const EVERYSEC: &str = "--durability everysec";

/// The file of a folder that has this text, and the text's offset.
fn find(site: &Site, folder: &str, text: &str) -> (PathBuf, u64) {
    let offset = |path: &Path| fs::read(path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes());
    site.paths(folder, "").into_iter().find_map(|path| offset(&path).map(|offset| (path, offset as u64))).unwrap()
}

fn overwrite(path: &Path, offset: u64, bytes: &[u8]) {
    fs::File::options().write(true).open(path).unwrap().write_all_at(bytes, offset).unwrap();
}

/// Zeroes the frame that has this text, and the frames behind it.
fn erase_from(site: &Site, folder: &str, text: &str) {
    let (path, offset) = find(site, folder, text);
    overwrite(&path, offset / 4096 * 4096, &[0; 64 << 10]);
}

/// Symptom: a backup or a stopped node's log lost its last frames, and both the check and the start found nothing wrong. Cause: only a later
/// frame could tell damage from the torn end of a crash. Cure: `state` has the end of each log.
#[test]
#[ignore = "slow"]
fn a_log_without_its_last_frames_is_damaged() {
    let (site, copy) = (Site::new(), Site::new());
    let mut run = site.start(EVERYSEC);
    run.ok("SET key latest");
    tool("backup", &copy, Some(&site)).unwrap();
    assert_eq!(run.stop(), Some(0));
    for site in [&site, &copy] {
        tool("check", site, None).unwrap();
        erase_from(site, "log", "latest");
        assert!(tool("check", site, None).unwrap_err().contains("damaged bytes"));
        site.is_refused(ALWAYS, "--allow_loss");
        assert_ne!(site.start(EVERYSEC).stat("damaged_bytes"), "0");
    }
}

/// Symptom: one damaged record cut a queue short, and the node served on. Cause: damage was only logged. Cure: it ends the start of a node
/// that is more than a cache.
#[test]
#[ignore = "slow"]
fn damage_to_items_that_must_stay_ends_the_start_unless_the_loss_is_allowed() {
    for (mode, folder) in [("everysec", "log"), ("snapshot", "snapshot-1")] {
        let (site, options) = (Site::new(), format!("--durability {mode}"));
        let mut run = site.start(&options);
        assert_eq!(run.say("RPUSH queue first"), ":1");
        assert_eq!(run.stop(), Some(0));
        let (path, offset) = find(&site, folder, "first");
        overwrite(&path, offset, b"F");
        let damaged = fs::read(&path).unwrap();
        site.is_refused(&format!("{options} -M"), "--allow_loss");
        let options = format!("{options} --database 1=keep");
        site.is_refused(&options, "--allow_loss");

        assert_eq!(site.start(&format!("{options} --allow_loss")).say("LLEN queue"), ":0");
        assert!(fs::read(site.data.join("damaged-1").join(folder).join(path.file_name().unwrap())).unwrap() == damaged);
        tool("check", &site, None).unwrap();
        assert_eq!(site.start(&options).stat("damaged_bytes"), "0");
    }
}

#[test]
#[ignore = "slow"]
fn a_start_names_the_keys_whose_later_changes_built_on_damage() {
    let site = Site::new();
    let mut run = site.start(ALWAYS);
    for key in ["cut", "replaced", "spared"] {
        assert_eq!(run.say(&format!("RPUSH {key}{}", format!(" {}", "x".repeat(100)).repeat(500))), ":500");
    }
    for command in ["RPUSH cut rotten1", "RPUSH replaced rotten2", "RPUSH cut b", "RPUSH replaced b", "RPUSH spared b"] {
        assert!(run.say(command).starts_with(":50"), "{command}");
    }
    run.ok("SET replaced anew");
    assert_eq!(run.stop(), Some(0));
    for text in ["rotten1", "rotten2"] {
        let (path, offset) = find(&site, "log", text);
        overwrite(&path, offset, b"R");
    }
    site.is_refused(ALWAYS, "later changes of 'cut' build on them");
}

/// Symptom: the check called a folder whole on which no node started, and a node without its file `voter` counted from 1 again. Cause: the
/// check read only the cores' files, and a missing file meant a first start. Cure: both use the same readers, and a mark tells of the folder.
#[test]
#[ignore = "slow"]
fn the_check_and_the_start_agree_on_ordered_data_and_the_member_table() {
    let site = Site::new();
    let mut run = start_with(&site, "");
    run.ok("SET key latest");
    assert_eq!(run.stop(), Some(0));
    let is_refused = |reason: &str| {
        assert!(tool("check", &site, None).unwrap_err().contains(reason), "{reason}");
        site.is_refused(ORDERED, reason);
    };
    let (log, offset) = find(&site, "ordered/log", "latest");
    for (path, offset, reason) in
        [(site.data.join("members"), 30, "torn"), (site.data.join("ordered/voter"), 12, "damaged"), (log, offset, "damaged")]
    {
        let byte = fs::read(&path).unwrap()[offset as usize];
        overwrite(&path, offset, &[byte ^ 1]);
        is_refused(reason);
        overwrite(&path, offset, &[byte]);
    }
    for name in ["ordered/voter", "ordered"] {
        fs::rename(site.data.join(name), site.root.join("away")).unwrap();
        is_refused("voter is missing");
        fs::rename(site.root.join("away"), site.data.join(name)).unwrap();
    }
    tool("check", &site, None).unwrap();
    erase_from(&site, "ordered/log", "latest");
    is_refused("damaged");
}

/// Symptom: a start that was refused emptied the memory file. Cause: the ordered folder was opened after the load. Cure: it is opened before,
/// and a start that fails later writes the items back.
#[test]
fn a_refused_start_leaves_the_memory_file_whole() {
    let site = Site::new();
    let memory = site.root.join("memory");
    let options = format!("{ORDERED} --database 1=keep -e {}", memory.display());
    let mut run = site.start(&options);
    run.fill("a");
    assert_eq!(run.stop(), Some(0));
    let voter = site.data.join("ordered/voter");
    for (path, reason) in [(&voter, "voter cannot be used"), (&memory, "--allow_loss")] {
        let whole = fs::read(path).unwrap();
        fs::write(path, &whole[..whole.len() / 2]).unwrap();
        site.is_refused(&options, reason);
        fs::write(path, whole).unwrap();
    }
    site.start(&options).has("a");
}
