//! The targets of `tests/run fuzz`, without the fuzzer: each runs on its seeds, and on every input with which the fuzzer once found a fault.
//!
//! With `FUZZ_CORPUS=folder`, the seeds are also written below that folder. A finding goes into `tests/data/findings/TARGET/`,
//! named after its cause.
//!
//! Lives here: transcripts as seeds, and that run. Not here: the targets (`targets`), the fuzzer's program (`driver`).

mod targets;

use std::fs;
use std::path::{Path, PathBuf};

use support::transcript::format::{self, Action, Names};

use targets::TARGETS;

#[test]
#[ignore = "slow"]
fn every_target_takes_its_seeds() {
    for target in TARGETS {
        let seeds: Vec<Vec<u8>> = files_in(&Path::new("transcripts").join(target.name)).iter().map(|path| sent(path)).collect();
        let seeds = [seeds, (target.seeds)()].concat();
        assert!(seeds.len() > 3, "{} has {} seeds", target.name, seeds.len());
        for (number, seed) in seeds.iter().enumerate() {
            (target.run)(seed);
            if let Some(folder) = std::env::var_os("FUZZ_CORPUS").map(|corpus| Path::new(&corpus).join(target.name)) {
                fs::create_dir_all(&folder).unwrap();
                fs::write(folder.join(format!("seed-{number}")), seed).unwrap();
            }
        }
    }
}

#[test]
fn no_finding_comes_back() {
    for target in TARGETS {
        for path in files_in(&Path::new("findings").join(target.name)) {
            println!("{}", path.display());
            (target.run)(&fs::read(path).unwrap());
        }
    }
}

/// The requests of a transcript, without long ones and those that repeat a number from a reply.
fn sent(path: &Path) -> Vec<u8> {
    let request = |line: &format::Line| match &line.action {
        Action::Send(parts) => format::assemble(parts, &Names::new()).ok(),
        Action::SendPacket(packet) => packet.assemble(&Names::new()).ok(),
        _ => None,
    };
    format::read(path).lines.iter().filter_map(request).filter(|request| request.len() < REQUEST_BYTES_MAX).flatten().collect()
}

/// All files below a folder of `tests/data`.
fn files_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(folder)).into_iter().flatten();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

/// Enough for a value that gets memory of its own.
const REQUEST_BYTES_MAX: usize = 20_000;
