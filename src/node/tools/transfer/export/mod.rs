//! `pbcache export`: writes the keys of a node or a ring into an RDB file.
//!
//! ```text
//!   source: names, each once --> values: `dump`, or `large` and `stream` --> output --> file: version, checksum, name
//! ```
//!
//! The file is complete, or there is none. A loss of data needs `--skip`.
//!
//! Lives here: the order of the work, losses, the report. Not here: the command line (`arguments`).

mod backup;
mod dump;
pub(super) mod file;
mod large;
pub(super) mod layout;
pub(super) mod output;
pub(super) mod replies;
pub(super) mod source;
mod stream;
pub(super) mod values;
mod watch;

use self::file::{Draft, Version};
pub(super) use self::large::Links;
use self::source::{Batch, Source};
use self::values::Written;
use super::arguments::{Export, Family};
use super::counts::{Counts, Unit, key_name};
use super::progress::{Progress, Total};
use super::say;
use super::sorter::Sorter;
use crate::node::control::units::{self, counted, grouped};

/// The forms of values that are written. The numbers are those of `rdb.h` in Redis and in Valkey.
mod form {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    pub const HASH: u8 = 4;
    pub const SORTED_SET: u8 = 5;
    pub const STREAM_WITHOUT_COUNTS: u8 = 15;
    pub const STREAM: u8 = 19;
    pub const STREAM_WITH_ACTIVE_TIMES: u8 = 21;
    pub const EXPIRING_HASH_OF_VALKEY: u8 = 22;
    pub const EXPIRING_HASH_OF_REDIS: u8 = 24;
    pub const STREAM_WITH_PRODUCERS: u8 = 26;
    pub const STREAM_WITH_RELEASED_ENTRIES: u8 = 27;
    pub const STREAMS: [u8; 4] = [STREAM, STREAM_WITH_ACTIVE_TIMES, STREAM_WITH_PRODUCERS, STREAM_WITH_RELEASED_ENTRIES];
}

pub(super) fn run(export: &Export) -> Result<(), String> {
    let progress = Progress::start();
    let report = write(export, &progress);
    progress.end();
    report.map(|report| say(&report))
}

fn write(export: &Export, progress: &Progress) -> Result<String, String> {
    let mut source = Source::connect(&export.node)?;
    source.watch()?;
    let mut counts = Counts::new(export.may_skip);
    if source.layout.is_apart {
        counts.warn(layout::APART);
    }
    let conflicts_count = if export.is_backup { backup::count_losers(&mut source, &mut counts)? } else { 0 };
    let mut writer = Writer {
        draft: Draft::create(&export.file, export.replaces)?,
        export,
        counts,
        conflicts_count,
        flagged_count: 0,
        reduced_count: 0,
        version: Version::default(),
        database: None,
    };
    progress.begin("listing the keys", Total::Keys(None));
    let mut keys = Sorter::new()?;
    source.list(&mut keys, progress)?;
    let mut keys = keys.finish()?;
    progress.begin(&format!("writing {}", export.file.display()), Total::Keys(Some(keys.count)));
    while let Some(batch) = Batch::next(&mut keys)? {
        writer.write_batch(&mut source, &batch)?;
        source.tend()?;
        progress.advance(batch.names.len() as u64);
    }
    source.verify()?;
    progress.begin(&format!("syncing {}", export.file.display()), Total::None);
    writer.finish()
}

struct Writer<'a> {
    export: &'a Export,
    draft: Draft,
    counts: Counts,
    /// Keys whose losers a backup lacks.
    conflicts_count: u64,
    /// Keys that lose their client flags.
    flagged_count: u64,
    reduced_count: u64,
    version: Version,
    /// That of the last batch.
    database: Option<u8>,
}

impl Writer<'_> {
    fn count_flags(&mut self, batch: &Batch, flags: &[Option<u64>]) -> Result<(), String> {
        for (name, _) in batch.names.iter().zip(flags).filter(|(_, flags)| flags.is_some_and(|flags| flags != 0)) {
            if !self.export.may_skip {
                let key = key_name(batch.database.into(), name);
                return Err(format!("{key} has client flags, which Redis lacks; add --skip to write such keys without them"));
            }
            self.flagged_count += 1;
        }
        Ok(())
    }

    fn write_batch(&mut self, source: &mut Source, batch: &Batch) -> Result<(), String> {
        if self.database.replace(batch.database) != Some(batch.database) {
            source.select(batch.database)?;
            self.draft.output.database(batch.database)?;
        }
        let (flags, mut items, mut others) = (source.client_flags(batch)?, Vec::new(), Vec::new());
        for (name, flags) in batch.names.iter().zip(&flags) {
            if self.export.is_backup && flags.is_some() { items.push(&name[..]) } else { others.push(&name[..]) }
        }
        if self.export.is_backup {
            backup::write_items(source, &items, &mut self.draft.output, &mut self.counts)?;
        } else {
            self.count_flags(batch, &flags)?;
        }
        let side = &mut source.side;
        let gone_count = values::read(&mut source.main, &others, |main, key| {
            let written = values::write(Links { main, side }, &key, self.export.family, &mut self.draft.output)?;
            self.count(written, || key_name(batch.database.into(), key.name))
        })?;
        self.counts.read += batch.names.len() as u64;
        self.counts.expired += gone_count;
        Ok(())
    }

    fn count(&mut self, written: Written, key: impl Fn() -> String) -> Result<(), String> {
        match written {
            Written::Reduced(_) if !self.export.may_skip => {
                return Err(format!("{} would lose {REDUCTION}; add --skip to write such streams without that", key()));
            }
            Written::Stored(version) | Written::Reduced(version) => {
                self.reduced_count += u64::from(written != Written::Stored(version));
                self.counts.stored += 1;
                self.version = self.version.max(version);
            }
            Written::Gone => self.counts.expired += 1,
            Written::Embedded => self.counts.skip(Unit::Key, &key(), "its type is that of a program which embeds the node")?,
            Written::Unreadable => self.counts.skip(Unit::Key, &key(), "its value cannot be read from the node's --flash")?,
            Written::ExpiringFields if matches!(self.export.family, Some(Family::Redis62 | Family::Redis70)) => {
                self.counts.skip(Unit::Key, &key(), "Redis before 7.4 has no hashes with expiring fields")?;
            }
            Written::ExpiringFields => {
                let remedy = "give --for redis or --for valkey";
                return Err(format!("{} has expiring fields, which Redis and Valkey save differently; {remedy}", key()));
            }
        }
        Ok(())
    }

    /// Completes the file, and returns the report.
    fn finish(self) -> Result<String, String> {
        let has_recoded_elements = self.draft.output.has_recoded_elements;
        let size = units::bytes(self.draft.finish(self.version)? as f64);
        let Counts { read, stored, expired, .. } = self.counts;
        let [stored, expired, skipped] = [stored, expired, self.counts.skipped(Unit::Key)].map(grouped);
        let mut report =
            format!("{} read: {stored} written, {expired} gone meanwhile, {skipped} skipped\n", counted(read, "key"));
        report += &self.counts.losses("skipped");
        if self.conflicts_count > 0 {
            report += &format!("lost: the losers of conflicts of {}\n", counted(self.conflicts_count, "key"));
        }
        if self.flagged_count > 0 {
            report += &format!("lost: the client flags of {}\n", counted(self.flagged_count, "key"));
        }
        if self.reduced_count > 0 {
            report += &format!("lost: {REDUCTION}, in {}\n", counted(self.reduced_count, "stream"));
        }
        report += &format!("{}: {size}, RDB version {}\n", self.export.file.display(), self.version as u8);
        if self.export.is_backup {
            return Ok(report + "restore it with `pbcache import`\n");
        }
        if has_recoded_elements {
            report += "a stream's value has a length that needs Redis 8.8 or Valkey 9.1; for an older server, export with --for redis-7.0\n";
        }
        report += &format!("it loads into {}\n", self.version.loaders());
        if let Some(last) = self.database.filter(|last| *last >= REDIS_DATABASES) {
            report += &format!("start that server with --databases {}\n", last + 1);
        }
        Ok(report)
    }
}

const REDUCTION: &str = "the state of idempotent producers or of XNACK";
/// Redis' default. It does not start from a file with more.
const REDIS_DATABASES: u8 = 16;
