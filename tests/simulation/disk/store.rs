//! A plain map that is kept in a log: the model of the laws, without an engine.

use std::collections::BTreeMap;
use std::path::Path;

use pbcache::command::{Replica, Typing, Value};
use pbcache::key::Key;
use pbcache::storage::{Log, LogOptions, Origin, ReadError, Reader, Record, Recovered, Syncing};
use pbcache::time::{Expiry, Monotonic};
use pbcache::version::Version;

use super::{SimulatedDisk, small_options};

pub const ORIGIN: Origin = Origin { generation: 3, core: 1, cores: 2, buckets: 64 };

/// The version and the length of each key. The value follows from them.
pub type Items = BTreeMap<u16, (u64, usize)>;

pub struct Store {
    pub disk: SimulatedDisk,
    pub log: Log,
    pub options: LogOptions,
    pub items: Items,
    pub clock: u64,
    pub now: Monotonic,
}

impl Store {
    pub fn small(syncing: Syncing) -> Self {
        Self::new(small_options(ORIGIN, syncing, 7))
    }

    pub fn new(options: LogOptions) -> Self {
        let (disk, log) = (SimulatedDisk::new(options.seed), Log::create(options.clone()));
        let mut store = Self { disk, log, options, items: Items::new(), clock: 0, now: Monotonic::from_ms(1 << 20) };
        store.settle();
        store
    }

    pub fn set(&mut self, key: u16, length: usize) {
        self.clock += 1;
        self.items.insert(key, (self.clock, length));
        append(&mut self.log, key, self.clock, length);
    }

    pub fn delete(&mut self, key: u16) {
        self.clock += 1;
        self.items.remove(&key);
        self.log.append(&Record::Dropped { key: Key::new(&key.to_le_bytes()), version: Version::from_bits(self.clock) });
    }

    pub fn live_bytes(&self) -> u64 {
        self.items.values().map(|(_, length)| *length as u64 + 17).sum()
    }

    pub fn end_turn(&mut self) {
        self.log.clean(64, &mut |records, log| {
            for record in records {
                let (key, version, _) = parts(&record);
                match self.items.get(&key).filter(|(own, _)| *own == version) {
                    Some(_) if is_note(key) => _ = log.append(&record),
                    Some(&(_, length)) => append(log, key, version, length),
                    None => {}
                }
            }
        });
        self.log.end_turn(Version::from_bits(self.clock), self.now);
    }

    /// Ends the turn, and does all that needs no time.
    pub fn settle(&mut self) {
        for _ in 0..100_000 {
            self.end_turn();
            self.disk.settle(&mut self.log, self.now);
            if !self.log.wants_cleaning() {
                return;
            }
        }
        panic!("cleaning does not end");
    }

    pub fn pass(&mut self, ms: u64) {
        self.now = self.now + ms;
        self.settle();
    }

    pub fn restart(&mut self) {
        let (items, recovered) = recover(&mut self.disk).unwrap();
        self.options.seed += 1 << 40;
        (self.items, self.clock) = (items, recovered.version_limit().bits());
        self.log = Log::resume(self.options.clone(), &recovered);
    }

    pub fn assert_durable(&self) {
        let mut disk = self.disk.clone();
        disk.lose_power();
        let (items, recovered) = recover(&mut disk).unwrap();
        assert_eq!((&items, recovered.damaged_bytes), (&self.items, 0));
    }
}

pub fn recover(disk: &mut SimulatedDisk) -> Result<(Items, Recovered), ReadError> {
    load(open(disk)?, disk)
}

pub fn open(disk: &mut SimulatedDisk) -> Result<Reader, ReadError> {
    Reader::log(disk, Path::new("log"), ORIGIN.generation, ORIGIN.core)
}

/// Panics at a value that was never written.
pub fn load(mut reader: Reader, disk: &mut SimulatedDisk) -> Result<(Items, Recovered), ReadError> {
    let mut items = Items::new();
    while let Some(records) = reader.next(disk)? {
        for record in records {
            match parts(&record) {
                (key, _, None) => _ = items.remove(&key),
                (key, version, Some(bytes)) => {
                    assert!(bytes == value(version, bytes.len()), "wrong bytes in key {key}");
                    items.insert(key, (version, bytes.len()));
                }
            }
        }
    }
    assert_eq!(reader.progress().0, reader.progress().1);
    Ok((items, reader.finish()))
}

/// Its period divides no block, and it depends on its length.
pub fn value(version: u64, length: usize) -> Vec<u8> {
    let word = (version ^ (length as u64) << 32).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    let mut bytes = word[..7].repeat(length / 7 + 1);
    bytes.truncate(length);
    bytes
}

pub fn replica<'a>(key: &'a [u8], version: u64, value: Value<'a>) -> Replica<'a> {
    Replica {
        key: Key::new(key),
        value,
        client_flags: 0,
        version: Version::from_bits(version),
        cas_override: None,
        expiry: Expiry::NEVER,
        stale: false,
        token_sent: false,
        tombstone: false,
        typing: Typing::default(),
    }
}

/// Some keys are kept as notes, which cleaning must read whole.
fn is_note(key: u16) -> bool {
    key < 4
}

fn append(log: &mut Log, key: u16, version: u64, length: usize) {
    let bytes = &value(version, length);
    if is_note(key) {
        log.append(&Record::Note { topic: key as u8, version: Version::from_bits(version), bytes });
    } else {
        log.append(&Record::Item { replica: replica(&key.to_le_bytes(), version, Value::Bytes(bytes)), uses: 0 });
    }
}

fn parts<'a>(record: &Record<'a>) -> (u16, u64, Option<&'a [u8]>) {
    let number = |key: Key<'_>| u16::from_le_bytes(key.bytes.try_into().unwrap());
    match *record {
        Record::Item { replica: Replica { key, version, value: Value::Bytes(bytes), .. }, .. } => {
            (number(key), version.bits(), Some(bytes))
        }
        Record::Note { topic, version, bytes } => (topic.into(), version.bits(), Some(bytes)),
        Record::Dropped { key, version } => (number(key), version.bits(), None),
        _ => panic!("never written: {record:?}"),
    }
}
