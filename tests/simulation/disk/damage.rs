//! Files that are flipped, cut, mixed up or forged. The law: all items come back, or the loss is reported; never wrong bytes, never a panic.

use std::path::Path;

use pbcache::storage::{FORMAT, Log, ReadError, Reader, Syncing};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::records::{all_kinds, write_snapshot};
use super::store::{ORIGIN, Store, load, open, recover};
use super::{SECTOR_BYTES, SimulatedDisk, small_options};
use crate::{Random, seeds};

/// A log that was restarted, has reused files, and was stopped gracefully.
fn stopped(seed: u64) -> Store {
    let mut options = small_options(ORIGIN, Syncing::Always, seed);
    options.file_bytes = 16 << 10;
    let mut store = Store::new(options);
    for turn in 0..100 {
        store.set(turn % 23, if turn % 23 == 5 { 9000 } else { 400 });
        store.log.set_live_bytes(store.live_bytes());
        store.settle();
        if turn == 90 {
            store.restart();
        }
    }
    store.log.seal();
    store.settle();
    assert!(store.log.status().cleaned_files_count > 0 && store.log.is_settled());
    store
}

#[test]
fn a_flipped_bit_costs_one_frame_at_most_and_is_counted() {
    let (mut store, mut damaged_count) = (stopped(1), 0);
    for path in store.disk.paths() {
        // Each field of a header, and a sample of the rest.
        for byte in (0..store.options.file_bytes).filter(|byte| byte % if byte % 512 < 48 { 5 } else { 101 } == 0) {
            store.disk.flip_bit(&path, 8 * byte + byte % 8);
            let (items, recovered) = recover(&mut store.disk).unwrap();
            assert!(
                recovered.damaged_frames_count <= 1 && (items == store.items || recovered.damaged_bytes > 0),
                "{path:?} {byte}"
            );
            damaged_count += recovered.damaged_frames_count;
            store.disk.flip_bit(&path, 8 * byte + byte % 8);
        }
    }
    assert!(damaged_count > 100);
}

#[test]
fn a_log_with_a_cut_missing_or_foreign_file_is_refused() {
    let (store, other) = (stopped(1), stopped(2));
    let (paths, mut refused_count) = (store.disk.paths(), 0);
    let mut judge = |change: &dyn Fn(&mut SimulatedDisk)| {
        let mut disk = store.disk.clone();
        change(&mut disk);
        match recover(&mut disk) {
            Ok((items, _)) => assert_eq!(items, store.items),
            Err(_) => refused_count += 1,
        }
    };
    for (index, path) in paths.iter().enumerate() {
        let bytes = store.disk.content(path);
        for length in (0..bytes.len()).filter(|length| *length < 130 || length % 127 == 0) {
            judge(&|disk| disk.put(path, bytes[..length].to_vec()));
        }
        judge(&|disk| disk.remove(path));
        judge(&|disk| paths[index..].iter().for_each(|path| disk.remove(path)));
        judge(&|disk| paths[..index].iter().for_each(|path| disk.remove(path)));
        judge(&|disk| disk.put(path, vec![b'x'; bytes.len()]));
        paths.iter().for_each(|source| judge(&|disk| disk.put(path, store.disk.content(source).to_vec())));
    }
    assert!(refused_count > 500);
    let (mut mixed, last) = (store.disk.clone(), &paths[paths.len() - 3]);
    mixed.put(last, other.disk.content(last).to_vec());
    assert!(matches!(recover(&mut mixed), Err(ReadError::Foreign { .. })));
}

#[test]
fn lost_and_misdirected_writes_are_counted() {
    let (store, mut random) = (stopped(1), Random(1));
    let paths = store.disk.paths();
    for round in 0..1000 {
        let [(source, from), (target, to)] =
            [0; 2].map(|_| (&paths[random.below(paths.len() as u64) as usize], random.below(32) as usize * SECTOR_BYTES));
        let (mut disk, mut bytes) = (store.disk.clone(), store.disk.content(target).to_vec());
        let sector = if round % 4 == 0 { &[0; SECTOR_BYTES] } else { &store.disk.content(source)[from..][..SECTOR_BYTES] };
        bytes[to..][..SECTOR_BYTES].copy_from_slice(sector);
        disk.put(target, bytes);
        let (items, recovered) = recover(&mut disk).unwrap();
        assert!(items == store.items || recovered.damaged_bytes > 0, "round {round}");
    }
}

#[test]
fn a_snapshot_that_is_cut_or_flipped_at_any_byte_hides_no_loss() {
    let (mut disk, path) = (SimulatedDisk::new(1), Path::new("items"));
    write_snapshot(&mut disk, &[100, 200], |_| {}).unwrap();
    let bytes = disk.content(path).to_vec();
    let read = |disk: &mut SimulatedDisk| load(Reader::snapshot(disk, path)?, disk);
    for byte in (0..bytes.len()).filter(|byte| byte % 4096 < 400 || byte % 63 == 0) {
        disk.put(path, bytes[..byte].to_vec());
        assert!(read(&mut disk).ok().is_none_or(|(items, _)| items.len() == 2), "cut at {byte}");
        disk.put(path, bytes.clone());
        disk.flip_bit(path, (8 * byte + byte % 8) as u64);
        let (items, recovered) = read(&mut disk).unwrap();
        assert!(items.len() == 2 || recovered.damaged_bytes > 0, "flipped at {byte}");
    }
}

#[test]
fn a_newer_format_is_refused_with_a_sentence() {
    let mut disk = Store::small(Syncing::Always).disk;
    let path = &disk.paths()[0];
    let mut bytes = disk.content(path).to_vec();
    bytes[8..10].copy_from_slice(&(FORMAT + 1).to_le_bytes());
    mend_checksums(&mut bytes);
    disk.put(path, bytes);
    let sentence = recover(&mut disk).unwrap_err().to_string();
    assert!(sentence.starts_with("log/0003-0001-00000001 was written by a newer pbcache"), "{sentence}");
}

/// Gives the head and all frames of a file the checksums of their present bytes.
fn mend_checksums(file: &mut [u8]) {
    let checksum = xxh3_64(&file[..120]);
    file[120..128].copy_from_slice(&checksum.to_le_bytes());
    let salt = u64::from_le_bytes(file[40..48].try_into().unwrap());
    for offset in (2 * SECTOR_BYTES..file.len()).step_by(SECTOR_BYTES) {
        let frame = &mut file[offset..];
        let length = u32::from_le_bytes([frame[12], frame[13], frame[14], 0]) as usize;
        if let Some(checked) = frame.get(8..length).filter(|_| frame[8..12] == salt.to_le_bytes()[..4]) {
            let checksum = xxh3_64_with_seed(checked, salt.wrapping_add(offset as u64));
            frame[..8].copy_from_slice(&checksum.to_le_bytes());
        }
    }
}

#[test]
fn any_bytes_with_right_checksums_are_read_and_cleaned_without_a_panic() {
    let mut store = Store::small(Syncing::Always);
    for marks in (0..=255).step_by(37) {
        for record in all_kinds(b"key", &vec![1; if marks == 74 { 9000 } else { 9 }], marks) {
            store.log.append(&record);
            store.settle();
        }
    }
    let paths = store.disk.paths();
    for seed in seeds::sample(8000) {
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let (mut disk, mut random) = (store.disk.clone(), Random(seed));
            let path = &paths[random.below(paths.len() as u64 - 2) as usize];
            let mut bytes = disk.content(path).to_vec();
            for _ in 0..=random.below(12) {
                let start = random.below(70).saturating_sub(6) as usize * SECTOR_BYTES + random.below(90) as usize;
                bytes[start..][..=random.below(8) as usize]
                    .fill([0, 255, 9, 10, random.draw() as u8][random.below(5) as usize]);
            }
            mend_checksums(&mut bytes);
            disk.put(path, bytes);
            _ = read_and_clean(&mut disk, &store);
        }));
        assert!(outcome.is_ok(), "SIMULATION_SEED={seed}");
    }
}

fn read_and_clean(disk: &mut SimulatedDisk, store: &Store) -> Result<(), ReadError> {
    let mut reader = open(disk)?;
    while let Some(records) = reader.next(disk)? {
        records.for_each(drop);
    }
    let recovered = reader.finish();
    let mut log = Log::resume(store.options.clone(), &recovered);
    log.clean_all();
    disk.settle(&mut log, store.now);
    while log.wants_cleaning() {
        log.clean(64, &mut |records, log| records.for_each(|record| _ = log.append(&record)));
        log.end_turn(recovered.clock, store.now);
        disk.settle(&mut log, store.now);
    }
    Ok(())
}
