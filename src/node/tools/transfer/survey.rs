//! The first look at a source: its keys and bytes, the data that cannot be carried, and the options that a node needs.
//!
//! `--check` prints it. An import of files makes it before the first write, and so finds damage while the node is untouched.
//!
//! Lives here: the sums, the estimate of memory, and the report. Not here: reading (`rdb`, `commands`).

use std::collections::{BTreeMap, BTreeSet};

use super::arguments::{DatabaseMap, Import};
use super::commands::{Command, Effect};
use super::counts::{Counts, Unit, key_name};
use super::rdb::{Key, Kind, Part, Sink, TOO_LONG, Text, Value, stream};
use super::{Stop, say};
use crate::limits::{DATABASES_MAX, ITEM_BYTES_MAX, REDIS_STRING_BYTES_MAX, RESP_KEY_BYTES_MAX};
use crate::node::control::units::{self, counted, grouped};
use crate::node::redis::server::transfer::Facts;
use crate::node::tools::columns;
use crate::runtime::os::clock::unix_ms;

pub(super) struct Survey {
    pub counts: Counts,
    map: DatabaseMap,
    now_ms: u64,
    /// By the source's database.
    rows: BTreeMap<(u64, Kind), Row>,
    /// The source's databases that have keys or commands.
    pub databases: BTreeSet<u64>,
    longest_key: Longest,
    /// Of strings, elements, and arguments of commands.
    longest_string: Longest,
    largest_collection: Longest,
    commands_bytes: u64,
    /// The memory of streams, groups and consumers, beside their entries.
    structure_bytes: u64,
    /// A command reaches keys that it does not name.
    pub has_flushes: bool,
}

#[derive(Default)]
struct Row {
    keys_count: u64,
    expiring_count: u64,
    elements_count: u64,
    bytes: u64,
}

#[derive(Default)]
struct Longest {
    bytes: u64,
    key: String,
}

/// The sizes of one value.
#[derive(Default)]
struct Sizes {
    elements_count: u64,
    bytes: u64,
    structure_bytes: u64,
    longest_bytes: u64,
    is_too_long: bool,
}

impl Survey {
    /// With `--check` it counts all data that cannot be carried. Otherwise it follows `--skip`.
    pub fn new(import: &Import) -> Self {
        Self {
            counts: Counts::new(import.may_skip || import.node.is_none()),
            map: import.databases.clone(),
            now_ms: unix_ms(),
            rows: BTreeMap::new(),
            databases: BTreeSet::new(),
            longest_key: Longest::default(),
            longest_string: Longest::default(),
            largest_collection: Longest::default(),
            commands_bytes: 0,
            structure_bytes: 0,
            has_flushes: false,
        }
    }

    /// Looks at a command of a log. `selected` is the log's present database.
    pub fn command(&mut self, command: &Command, selected: &mut u64) -> Result<(), Stop> {
        let (effect, database) = (command.effect(), *selected);
        let others = match effect {
            Effect::None => return Ok(()),
            Effect::Select(number) => {
                *selected = number;
                return Ok(());
            }
            Effect::Unknown => return self.counts.skip(Unit::Command, &command.subject(database), &command.refusal()),
            Effect::Swap(one, other) => [one, other],
            Effect::Cross { database: other, .. } => [database, other],
            _ => [database; 2],
        };
        self.has_flushes |= !matches!(effect, Effect::Write(_) | Effect::Cross { .. });
        let lengths = (1..command.count()).map(|index| command.length(index));
        // RESTORE goes in pieces.
        let longest_bytes =
            lengths.clone().max().filter(|_| !command.is("restore") && !command.is("restore-asking")).unwrap_or(0);
        let mut is_key_too_long = false;
        if let Effect::Write(spec) = effect {
            command.each_key(spec, |index| is_key_too_long |= command.length(index) > RESP_KEY_BYTES_MAX as u64);
        }
        let reason = match is_key_too_long {
            true => Some(format!("a key's name has {RESP_KEY_BYTES_MAX} bytes at most")),
            false => others.into_iter().find_map(|database| self.beyond_limits(database, longest_bytes)),
        };
        if let Some(reason) = reason {
            return self.counts.skip(Unit::Command, &command.subject(database), &reason);
        }
        self.databases.extend(others);
        self.counts.replayed += 1;
        self.commands_bytes += lengths.sum::<u64>();
        self.longest_string.note(longest_bytes, database, command.word(1));
        Ok(())
    }

    /// The reason why no node can hold such data.
    fn beyond_limits(&self, database: u64, longest_bytes: u64) -> Option<String> {
        if self.map.target_of(database) >= DATABASES_MAX.into() {
            return Some(format!("a node has {DATABASES_MAX} databases at most, so give --database"));
        }
        let bytes_max = REDIS_STRING_BYTES_MAX as u64;
        (longest_bytes > bytes_max).then(|| format!("a string has {} at most", size(bytes_max)))
    }

    /// Fails if the node is certain to refuse some of the data.
    pub fn check_node(&self, facts: &Facts) -> Result<(), String> {
        let Longest { bytes, key } = &self.longest_string;
        if *bytes > facts.item_bytes_max {
            let (length, option) = (size(*bytes), self.item_mb());
            return Err(format!(
                "{key} has a string of {length}; start the node with --max_item_size {option}m, or add --skip"
            ));
        }
        let count = self.databases_count();
        if count > facts.routing_prefixes.len() as u64 {
            return Err(format!(
                "the node has no database {}; start it with --databases {count}, give --database, or add --skip",
                count - 1
            ));
        }
        Ok(())
    }

    fn databases_count(&self) -> u64 {
        self.databases.iter().map(|source| self.map.target_of(*source) + 1).max().unwrap_or(0)
    }

    fn item_mb(&self) -> u64 {
        (self.longest_string.bytes + self.longest_key.bytes + ITEM_HEAD_BYTES)
            .div_ceil(1 << 20)
            .min(ITEM_BYTES_MAX as u64 >> 20)
    }

    /// Prints the report of `--check`. Fails if an import would.
    pub fn report(&self, may_skip: bool) -> Result<(), String> {
        let mut rows = vec![["database", "type", "keys", "expiring", "elements", "bytes"].map(String::from).to_vec()];
        for ((database, kind), Row { keys_count, expiring_count, elements_count, bytes }) in &self.rows {
            let [keys, expiring, elements] = [*keys_count, *expiring_count, *elements_count].map(grouped);
            rows.push(vec![database.to_string(), type_name(*kind).into(), keys, expiring, elements, size(*bytes)]);
        }
        let mut lines = if self.rows.is_empty() { Vec::new() } else { columns::align(&rows, |column| column == 1) };
        let Counts { read, stored, expired, replayed, .. } = self.counts;
        let [stored, expired, skipped] = [stored, expired, self.counts.skipped(Unit::Key)].map(grouped);
        lines.push(format!("{} read: {stored} to store, {expired} expired, {skipped} cannot be carried", counted(read, "key")));
        if replayed > 0 {
            lines.push(format!("{} to replay, with {}", counted(replayed, "command"), size(self.commands_bytes)));
        }
        let extremes = [
            ("longest key", &self.longest_key),
            ("longest string", &self.longest_string),
            ("largest collection", &self.largest_collection),
        ];
        for (label, Longest { bytes, key }) in extremes.into_iter().filter(|(_, longest)| longest.bytes > 0) {
            lines.push(format!("{label}: {}, {key}", size(*bytes)));
        }
        lines.extend(self.counts.losses("cannot be carried").lines().map(String::from));
        lines.push(format!("a standalone node needs: {}", self.options()));
        say(&lines.join("\n"));
        if self.counts.has_skipped() && !may_skip {
            return Err("some data cannot be carried; remove it at the source, or add --skip to leave it out".into());
        }
        Ok(())
    }

    /// An estimate that errs on the large side. A log counts as if it deleted nothing.
    fn options(&self) -> String {
        let of_row = |(&(_, kind), row): (&(u64, Kind), &Row)| {
            let element_bytes = match kind {
                Kind::String => 0,
                Kind::List | Kind::Stream => 16,
                _ => 64,
            };
            row.bytes + row.keys_count * ITEM_HEAD_BYTES + row.elements_count * element_bytes
        };
        let data_bytes = self.rows.iter().map(of_row).sum::<u64>()
            + self.commands_bytes
            + self.structure_bytes
            + self.counts.replayed * ITEM_HEAD_BYTES;
        // One collection may take an eighth of the memory, and one string half of it.
        let memory_bytes = (data_bytes + data_bytes / 2).max(10 * self.largest_collection.bytes).max(self.item_mb() << 22);
        let mut options = format!("--memory_size {}m", (memory_bytes >> 20) + 64);
        if self.item_mb() > 1 {
            options += &format!(" --max_item_size {}m", self.item_mb());
        }
        if self.databases_count() > 16 {
            options += &format!(" --databases {}", self.databases_count());
        }
        options
    }
}

impl Sink for Survey {
    fn wants(&self, database: u64) -> bool {
        self.map.includes(database)
    }

    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        let (mut sizes, kind) = (Sizes::default(), value.kind());
        value.walk(&mut |part| sizes.add(part))?;
        let reason =
            if sizes.is_too_long { Some(TOO_LONG.into()) } else { self.beyond_limits(key.database, sizes.longest_bytes) };
        if let Some(reason) = reason {
            return self.counts.skip(Unit::Key, &key_name(key.database, key.name), &reason);
        }
        self.databases.insert(key.database);
        if key.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= self.now_ms) {
            self.counts.expired += 1;
            return Ok(());
        }
        self.counts.stored += 1;
        let row = self.rows.entry((key.database, kind)).or_default();
        row.keys_count += 1;
        row.expiring_count += u64::from(key.deadline_ms.is_some());
        row.elements_count += sizes.elements_count;
        self.structure_bytes += sizes.structure_bytes;
        row.bytes += key.name.len() as u64 + sizes.bytes;
        self.longest_key.note(key.name.len() as u64, key.database, key.name);
        self.longest_string.note(sizes.longest_bytes, key.database, key.name);
        if kind != Kind::String {
            self.largest_collection.note(sizes.bytes, key.database, key.name);
        }
        Ok(())
    }

    fn counts(&mut self) -> &mut Counts {
        &mut self.counts
    }
}

impl Longest {
    fn note(&mut self, bytes: u64, database: u64, name: &[u8]) {
        if bytes > self.bytes {
            *self = Self { bytes, key: key_name(database, name) };
        }
    }
}

impl Sizes {
    fn add(&mut self, part: Part<'_>) -> Result<(), Stop> {
        // A long text is unpacked too, which finds damage in a file without a checksum.
        let read = |text: Text<'_>| {
            let length = text.length();
            text.copy(&mut |_| Ok(())).map(|()| length)
        };
        let (other_bytes, bytes) = match part {
            Part::Element(text) => (0, read(text)?),
            Part::Scored { member, .. } => (8, member.len() as u64),
            Part::Field { name, value } => {
                let lengths = [name.len() as u64, read(value)?];
                (lengths[0].min(lengths[1]), lengths[0].max(lengths[1]))
            }
            Part::Stream(stream::Part::Entry(entry)) => {
                let mut bytes = 0;
                entry.texts(&mut |text| {
                    bytes += text.len() as u64;
                    Ok(())
                })?;
                (16, bytes)
            }
            Part::Stream(stream::Part::Pending { .. }) => {
                self.bytes += 64;
                return Ok(());
            }
            Part::Stream(stream::Part::Head { .. } | stream::Part::Group { .. } | stream::Part::Consumer(_)) => {
                self.structure_bytes += STREAM_PART_BYTES;
                return Ok(());
            }
            Part::TooLong => {
                self.is_too_long = true;
                return Ok(());
            }
            Part::FieldDeadline { .. } | Part::Stream(_) => return Ok(()),
        };
        self.elements_count += 1;
        self.bytes += other_bytes + bytes;
        self.longest_bytes = self.longest_bytes.max(bytes);
        Ok(())
    }
}

fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::String => "string",
        Kind::List => "list",
        Kind::Set => "set",
        Kind::SortedSet => "zset",
        Kind::Hash => "hash",
        Kind::Stream => "stream",
        Kind::Module => "module",
        Kind::Array => "array",
    }
}

fn size(bytes: u64) -> String {
    units::bytes(bytes as f64)
}

/// An upper bound for an item's header and its slot in the index.
const ITEM_HEAD_BYTES: u64 = 64;
/// An empty stream, group or consumer.
const STREAM_PART_BYTES: u64 = 800;
