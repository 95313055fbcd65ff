//! Every kind of record and every length of value comes back as it was written; snapshots are whole or refused.

use std::path::Path;
use std::sync::Arc;

use pbcache::arena::{Arena, Body};
use pbcache::call::Kind;
use pbcache::command::{Replica, Typing, Value};
use pbcache::limits::ITEM_KEY_BYTES_MAX;
use pbcache::storage::{Fault, Reader, Record, SnapshotWriter, Syncing};
use pbcache::time::{Expiry, Timestamp};
use pbcache::version::Version;

use super::SimulatedDisk;
use super::store::{ORIGIN, Store, load, open, replica, value};

/// One record of each kind. The bits of `marks` choose the optional fields.
pub fn all_kinds<'a>(key: &'a [u8], bytes: &'a [u8], marks: u8) -> [Record<'a>; 8] {
    let has = |bit: u8| marks >> bit & 1 == 1;
    let replica = Replica {
        client_flags: u32::from(has(0)) << 31,
        cas_override: has(1).then_some(0),
        expiry: Expiry(u32::from(has(2)) * u32::MAX),
        stale: has(3),
        token_sent: has(4),
        tombstone: has(5),
        typing: if has(6) { Typing { kind: Kind(200), early_ms: 999 } } else { Typing::default() },
        ..replica(key, u64::MAX - 1, Value::Bytes(bytes))
    };
    let version = Version::from_bits(1 << 60);
    [
        Record::Item { replica, uses: u8::from(has(7)) },
        Record::Change { replica, base: version },
        Record::Part { replica, index: 70_000, is_last: has(7), total_bytes: 1 << 40 },
        Record::Dropped { key: replica.key, version },
        Record::Fence(version),
        Record::FlushAt(Timestamp { unix_ms: 1 << 41 }),
        Record::PartitionFence { partition: 4095, version },
        Record::Note { topic: marks, version, bytes },
    ]
}

#[test]
fn every_kind_of_record_comes_back_with_all_its_fields() {
    // The frame of the longest key needs a file as long as the shortest of a node.
    let mut options = super::small_options(ORIGIN, Syncing::Always, 7);
    (options.file_bytes, options.disk_bytes) = (256 << 10, 32 << 20);
    let (mut store, bytes) = (Store::new(options), value(1, ITEM_KEY_BYTES_MAX));
    let mut written: Vec<_> = (0..=255).flat_map(|marks| all_kinds(&bytes[..marks as usize % 9], &bytes[..5], marks)).collect();
    for key_bytes in [2055, 2056, 9000, ITEM_KEY_BYTES_MAX] {
        written.extend(
            [0, 1000, 6000, 20_000].into_iter().flat_map(|length| all_kinds(&bytes[..key_bytes], &bytes[..length], 255)),
        );
    }
    written.iter().for_each(|record| _ = store.log.append(record));
    store.settle();
    let (mut reader, mut expected) = (open(&mut store.disk).unwrap(), written.iter());
    while let Some(records) = reader.next(&mut store.disk).unwrap() {
        records.for_each(|record| assert_eq!(format!("{:?}", Some(&record)), format!("{:?}", expected.next())));
    }
    assert_eq!((expected.len(), reader.origin()), (0, ORIGIN));
}

#[test]
fn values_that_end_at_the_border_of_a_frame_come_back() {
    let mut store = Store::small(Syncing::Always);
    // The first frame of 8 KiB takes 6,027 bytes of a value, and each later one 8,132.
    for (key, length) in
        [2048, 6027, 6027 + 8132, 6027 + 5 * 8132].into_iter().flat_map(|border| border - 3..border + 3).enumerate()
    {
        store.set(key as u16, length);
        store.settle();
    }
    store.assert_durable();
}

#[test]
fn a_long_body_is_pinned_until_it_is_written() {
    let (mut store, arena) = (Store::small(Syncing::Always), Arena::new(16 << 20, 16 << 20, 1).unwrap());
    let mut body = Body::lease(&arena, 300_000).unwrap();
    body.write(0, &value(77, 300_000));
    let body = Arc::new(body);
    store.set(8, 10);
    store.log.append(&Record::Item { replica: replica(&[9, 0], 77, Value::Body(&body)), uses: 0 });
    store.items.insert(9, (77, 300_000));
    assert_eq!((Arc::strong_count(&body), store.log.has_buffer()), (2, false));
    store.settle();
    assert_eq!(Arc::strong_count(&body), 1);
    store.assert_durable();
}

/// Writes the snapshot `items`, and shows the disk after each ask.
pub fn write_snapshot(
    disk: &mut SimulatedDisk,
    lengths: &[usize],
    mut watch: impl FnMut(&SimulatedDisk),
) -> Result<u64, Fault> {
    let mut writer = SnapshotWriter::new(Path::new("items"), ORIGIN, 5);
    for (key, &length) in lengths.iter().enumerate() {
        writer.append(&Record::Item { replica: replica(&[key as u8, 0], 1, Value::Bytes(&value(1, length))), uses: 0 });
    }
    writer.finish(Version::from_bits(99));
    while let Some(mut ask) = writer.poll() {
        assert_eq!(writer.outcome(), None);
        let result = disk.obey(&mut ask);
        writer.handle(ask, result);
        watch(disk);
    }
    writer.outcome().unwrap()
}

#[test]
fn a_snapshot_is_whole_or_refused_after_a_power_loss() {
    for lengths in [&[][..], &[10, 1_200_000, 0, 60_000]] {
        let mut whole_count = 0;
        let outcome = write_snapshot(&mut SimulatedDisk::new(1), lengths, |disk| {
            whole_count = 0;
            for seed in 0..12 {
                let mut disk = disk.clone();
                disk.reseed(seed);
                disk.lose_power();
                let Ok(reader) = Reader::snapshot(&mut disk, Path::new("items")) else { continue };
                let (items, recovered) = load(reader, &mut disk).unwrap();
                assert_eq!((items.len(), recovered.damaged_bytes, recovered.clock.bits()), (lengths.len(), 0, 99));
                whole_count += 1;
            }
        });
        assert!(outcome.is_ok() && whole_count == 12);
    }
}

#[test]
fn a_snapshot_ends_at_its_first_fault() {
    let [mut full, mut short, mut failing] = [1, 2, 3].map(SimulatedDisk::new);
    (full.capacity_bytes, short.short_writes, failing.failing_syncs) = (100_000, 1, 1);
    for (mut disk, fault) in [(full, Fault::FULL), (short, Fault::FULL), (failing, Fault::IO)] {
        assert_eq!(write_snapshot(&mut disk, &[200_000], |_| {}), Err(fault));
        assert!(Reader::snapshot(&mut disk, Path::new("items")).is_err());
    }
}

#[test]
fn a_snapshot_may_be_erased_behind_its_reader() {
    let (mut disk, path) = (SimulatedDisk::new(1), Path::new("items"));
    write_snapshot(&mut disk, &[30_000; 80], |_| {}).unwrap();
    let (mut reader, mut count) = (Reader::snapshot(&mut disk, path).unwrap(), 0);
    while let Some(records) = reader.next(&mut disk).unwrap() {
        count += records.count();
        let mut bytes = disk.content(path).to_vec();
        bytes[..reader.progress().0 as usize].fill(0);
        disk.put(path, bytes);
    }
    assert_eq!(count, 80);
}
