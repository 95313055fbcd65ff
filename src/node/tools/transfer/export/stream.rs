//! Writes a stream from the replies of XRANGE, XINFO and XPENDING, for those that DUMP cannot give in the wanted size or form.
//!
//! One transaction asks all questions, so entries, groups and pending entries are of one instant. But a ring holds a transaction's
//! whole reply in memory, so the entries of a long stream are read right after it, up to its last id: only deletes can come between.
//! The times of consumers and deliveries follow from ages, and may be off by a round trip.
//!
//! Lives here: these questions, and the order of the parts. Not here: the picture of the form and its nodes (`types::stream::dump`).

use super::file::Version;
use super::large::Links;
use super::output::Output;
use super::replies::Link;
use super::values::{Key, Written};
use super::{dump, form};
use crate::node::tools::transfer::arguments::Family;
use crate::node::tools::transfer::connection::Header;
use crate::node::tools::transfer::quoted;
use crate::node::tools::transfer::sorter::Sorter;
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::types::stream::{Id, NodeEntry, write_node};

pub(super) fn write(links: Links<'_>, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Written, String> {
    let Links { main, side } = links;
    let Some(needs) = Needs::of(main, side, key.name)? else { return Ok(Written::Gone) };
    main.send(&[b"MEMORY", b"USAGE", key.name]);
    let size = number(&main.text()?).unwrap_or(0);
    if needs.has_receipts
        && size <= DUMP_BYTES_MAX
        && newest_form(family) >= form::STREAM_WITH_PRODUCERS
        && let Some(written) = write_dump(main, key, family, output)?
    {
        return Ok(written);
    }
    let is_long = size > TRANSACTION_BYTES_MAX;
    let Some(Snapshot { now_ms, head, groups }) = Snapshot::take(main, key.name, is_long)? else { return Ok(Written::Gone) };
    let [last, deleted, added, ledger @ ..] = head;
    let form = needs.form().min(newest_form(family));
    output.key(form, key.name, key.deadline_ms)?;
    let link = if is_long { side } else { &mut *main };
    if is_long {
        link.send(&[b"XRANGE", key.name, b"-", &last]);
    }
    let entries = write_entries(link, family, output)?;
    output.length(entries.count)?;
    write_id(id_of(&last, main)?, output)?;
    if form >= form::STREAM {
        write_id(entries.first, output)?;
        write_id(id_of(&deleted, main)?, output)?;
        output.length(number(&added).unwrap_or(0).max(entries.count))?;
    }
    output.length(groups.len() as u64)?;
    let mut is_reduced = needs.has_receipts || (needs.window != WINDOW_DEFAULT && form < form::STREAM_WITH_PRODUCERS);
    for GroupHead { name, last, read_count } in groups {
        output.text(&name)?;
        write_id(last, output)?;
        if form >= form::STREAM {
            output.length(read_count)?;
        }
        let mut group = Group { form, now_ms, is_reduced: false };
        group.write(main, output)?;
        is_reduced |= group.is_reduced;
    }
    if form >= form::STREAM_WITH_PRODUCERS {
        // The 0 counts the producers: no command but DUMP shows their ids.
        let figures = needs.window.into_iter().chain([0]).chain(ledger.map(|count| number(&count).unwrap_or(0)));
        for figure in figures {
            output.length(figure)?;
        }
    }
    Ok(if is_reduced { Written::Reduced(version_of(form)) } else { Written::Stored(version_of(form)) })
}

/// Writes a stream by DUMP, the only command that shows its producers' ids. `None`, with nothing written, if it is too long for that.
fn write_dump(link: &mut Link, key: &Key<'_>, family: Option<Family>, output: &mut Output) -> Result<Option<Written>, String> {
    link.send(&[b"DUMP", key.name]);
    match link.header_or_error()? {
        Header::Bulk(size) => dump::receive(link, size, key, family, output),
        Header::Null => Ok(Some(Written::Gone)),
        Header::Error(text) if ErrorCode::of(text.as_bytes()).kind == ErrorKind::OutOfMemory => Ok(None),
        Header::Error(text) => Err(link.refusal(&text)),
        _ => Err(link.unexpected()),
    }
}

/// The newest form of streams that a server loads.
pub(super) fn newest_form(family: Option<Family>) -> u8 {
    match family {
        Some(Family::Redis62) => form::STREAM_WITHOUT_COUNTS,
        Some(Family::Redis70) => form::STREAM,
        Some(Family::Valkey) => form::STREAM_WITH_ACTIVE_TIMES,
        Some(Family::Redis) | None => form::STREAM_WITH_RELEASED_ENTRIES,
    }
}

pub(super) fn version_of(form: u8) -> Version {
    match form {
        form::STREAM_WITH_RELEASED_ENTRIES => Version::Redis88,
        form::STREAM_WITH_PRODUCERS => Version::Redis86,
        form::STREAM_WITH_ACTIVE_TIMES => Version::Redis72,
        form::STREAM_WITHOUT_COUNTS => Version::Redis5,
        _ => Version::Redis70,
    }
}

/// The parts of a stream that the form of Redis 7.0 lacks.
struct Needs {
    /// The last success of some consumer is not its last attempt.
    has_active_times: bool,
    /// The seconds and the count of XCFGSET.
    window: [u64; 2],
    /// It remembers ids of idempotent producers.
    has_receipts: bool,
    /// XNACK has left a pending entry without a consumer.
    has_released: bool,
}

impl Needs {
    /// `None` if the stream is gone.
    fn of(main: &mut Link, side: &mut Link, key: &[u8]) -> Result<Option<Self>, String> {
        main.send(&[b"XINFO", b"STREAM", key]);
        let Some(Header::Array(count)) = main.header_if_present()? else { return Ok(None) };
        let [seconds, size, receipts] =
            main.pick(count, ["idmp-duration", "idmp-maxsize", "iids-tracked"])?.map(|text| number(&text));
        let window = seconds.zip(size).map_or(WINDOW_DEFAULT, <[u64; 2]>::from);
        let mut needs = Self { has_active_times: false, window, has_receipts: receipts > Some(0), has_released: false };
        for _ in 0..list(main, &[b"XINFO", b"GROUPS", key])? {
            let [group] = main.map(["name"])?;
            for _ in 0..list(side, &[b"XINFO", b"CONSUMERS", key, &group])? {
                let [idle, inactive] = side.map(["idle", "inactive"])?;
                needs.has_active_times |= idle != inactive;
            }
            // Only a released entry is idle for so long.
            if list(side, &[b"XPENDING", key, &group, b"IDLE", i64::MAX.to_string().as_bytes(), b"-", b"+", b"1"])? > 0 {
                side.connection.skip_reply()?;
                needs.has_released = true;
            }
        }
        Ok(Some(needs))
    }

    fn form(&self) -> u8 {
        match self {
            Self { has_released: true, .. } => form::STREAM_WITH_RELEASED_ENTRIES,
            Self { window, .. } if *window != WINDOW_DEFAULT => form::STREAM_WITH_PRODUCERS,
            Self { has_active_times: true, .. } => form::STREAM_WITH_ACTIVE_TIMES,
            _ => form::STREAM,
        }
    }
}

/// The first replies of the transaction. XRANGE follows unless the stream is long, and then XPENDING and XINFO CONSUMERS for each group.
struct Snapshot {
    /// The node's clock, by which it tells ages.
    now_ms: u64,
    /// The values of `HEAD_FIELDS`.
    head: [Vec<u8>; 5],
    groups: Vec<GroupHead>,
}

struct GroupHead {
    name: Vec<u8>,
    last: Id,
    read_count: u64,
}

impl Snapshot {
    /// `None` if the stream is gone. The transaction names the groups, so it is repeated if they have changed since they were listed.
    fn take(link: &mut Link, key: &[u8], is_long: bool) -> Result<Option<Self>, String> {
        for _ in 0..ATTEMPTS_MAX {
            link.send(&[b"XINFO", b"GROUPS", key]);
            let names: Vec<Vec<u8>> = read_groups(link)?.into_iter().map(|group| group.name).collect();
            let now_ms = Self::ask(link, key, &names, is_long)?;
            let head = match link.header_if_present()? {
                Some(Header::Array(count)) => Some(link.pick(count, HEAD_FIELDS)?),
                _ => None,
            };
            let groups = read_groups(link)?;
            if head.is_some() && groups.iter().map(|group| &group.name).eq(&names) {
                return Ok(head.map(|head| Self { now_ms, head, groups }));
            }
            (0..usize::from(!is_long) + 2 * names.len()).try_for_each(|_| link.connection.skip_reply().map(drop))?;
            if head.is_none() {
                return Ok(None);
            }
        }
        Err(format!(
            "clients keep creating or destroying groups of the stream {}; pause the writers, and try again",
            quoted(key)
        ))
    }

    /// Sends the transaction, and reads up to its first reply. Returns the node's clock.
    fn ask(link: &mut Link, key: &[u8], groups: &[Vec<u8>], is_long: bool) -> Result<u64, String> {
        // An ordered database refuses TIME within a transaction.
        link.send(&[b"TIME"]);
        link.send(&[b"MULTI"]);
        link.send(&[b"XINFO", b"STREAM", key]);
        link.send(&[b"XINFO", b"GROUPS", key]);
        if !is_long {
            link.send(&[b"XRANGE", key, b"-", b"+"]);
        }
        for group in groups {
            link.send(&[b"XPENDING", key, group, b"-", b"+", i64::MAX.to_string().as_bytes()]);
            link.send(&[b"XINFO", b"CONSUMERS", key, group]);
        }
        link.send(&[b"EXEC"]);
        link.array()?;
        let (seconds, micros) = number(&link.text()?).zip(number(&link.text()?)).ok_or_else(|| link.unexpected())?;
        // MULTI and each queued command have a status.
        let commands_count = 2 + usize::from(!is_long) + 2 * groups.len();
        (0..=commands_count).try_for_each(|_| link.text().map(drop))?;
        if link.array()? != commands_count {
            return Err(link.unexpected());
        }
        Ok(seconds.saturating_mul(1000).saturating_add(micros / 1000))
    }
}

/// Reads the reply to XINFO GROUPS: none if the stream is gone.
fn read_groups(link: &mut Link) -> Result<Vec<GroupHead>, String> {
    let mut groups = Vec::new();
    for _ in 0..count(link)? {
        let [name, last, read] = link.map(["name", "last-delivered-id", "entries-read"])?;
        groups.push(GroupHead { name, last: id_of(&last, link)?, read_count: number(&read).unwrap_or(UNKNOWN) });
    }
    Ok(groups)
}

struct Entries {
    count: u64,
    first: Id,
}

fn write_entries(link: &mut Link, family: Option<Family>, output: &mut Output) -> Result<Entries, String> {
    let pads_lengths = matches!(family, Some(Family::Redis62 | Family::Redis70));
    let mut all = Entries { count: count(link)?, first: Id::MIN };
    let (blank, mut nodes_count, mut node, mut node_bytes) = (output.blank()?, 0, Vec::new(), 0);
    for index in 0..all.count {
        link.array()?;
        let id = id_of(&link.text()?, link)?;
        if index == 0 {
            all.first = id;
        }
        let words: Vec<Vec<u8>> = (0..link.array()?).map(|_| link.text()).collect::<Result<_, _>>()?;
        node_bytes += words.iter().map(Vec::len).sum::<usize>();
        node.push(NodeEntry { id, words });
        if index + 1 == all.count || node.len() == NODE_ENTRIES || node_bytes >= NODE_BYTES {
            let bytes = write_node(&std::mem::take(&mut node), pads_lengths);
            output.has_recoded_elements |= !pads_lengths && has_recoded_element(&bytes);
            output.put(&bytes)?;
            (nodes_count, node_bytes) = (nodes_count + 1, 0);
        }
    }
    output.fill(blank, nodes_count).map(|()| all)
}

/// Whether listpacks may have an element of 16,383 or 2,097,151 bytes. Redis 8.8 and Valkey 9.1 end it with a byte less than older
/// servers, under the same version of the file.
pub(super) fn has_recoded_element(listpacks: &[u8]) -> bool {
    const HEADS: [[u8; 5]; 2] = [[0xf0, 0xfa, 0x3f, 0, 0], [0xf0, 0xfa, 0xff, 0x1f, 0]];
    HEADS.iter().any(|head| memchr::memmem::find(listpacks, head).is_some())
}

struct Group {
    form: u8,
    now_ms: u64,
    /// The form has no released entries, so they went to a consumer with an empty name.
    is_reduced: bool,
}

impl Group {
    /// Writes the pending entries and the consumers.
    ///
    /// Redis wants each pending entry twice: by id, and under its consumer. Both lists come from one reading, so they agree:
    /// `| size of the name 2 | name | TIMES, seen 8, active 8 |` and `| size 2 | name | PENDING, id 16 |` are sorted into the second.
    /// Released entries, `| RELEASED | id 16 |`, come last.
    fn write(&mut self, link: &mut Link, output: &mut Output) -> Result<(), String> {
        let mut sorter = Sorter::new()?;
        self.write_pending(link, &mut sorter, output)?;
        let now_ms = self.now_ms;
        for _ in 0..link.array()? {
            let [name, idle, inactive] = link.map(["name", "idle", "inactive"])?;
            let times = [idle, inactive].map(|age| number(&age).map_or(UNKNOWN, |age_ms| now_ms.saturating_sub(age_ms)));
            sorter.push(&[&(name.len() as u16).to_le_bytes(), &name, &[TIMES], times.map(u64::to_le_bytes).as_flattened()])?;
        }
        let mut records = sorter.finish()?;
        let (consumers_blank, mut consumers_count) = (output.blank()?, 0);
        while let Some(first) = records.peek().filter(|record| !record.starts_with(RELEASED)).map(Vec::from) {
            let (owner, tail) = first.split_at(first.len() - TAIL_BYTES);
            // The consumer that takes released entries has no times.
            let now = [now_ms.to_le_bytes(); 2];
            let times = tail.strip_prefix(&[TIMES]).unwrap_or(now.as_flattened());
            output.text(&owner[size_of::<u16>()..])?;
            output.put(if self.form >= form::STREAM_WITH_ACTIVE_TIMES { times } else { &times[..size_of::<u64>()] })?;
            let (blank, mut count) = (output.blank()?, 0);
            while let Some(tail) = records.peek().and_then(|record| record.strip_prefix(owner)) {
                if let Some(id) = tail.strip_prefix(&[PENDING]) {
                    output.put(id)?;
                    count += 1;
                }
                records.advance()?;
            }
            output.fill(blank, count)?;
            consumers_count += 1;
        }
        output.fill(consumers_blank, consumers_count)?;
        if self.form < form::STREAM_WITH_RELEASED_ENTRIES {
            return Ok(());
        }
        let (blank, mut count) = (output.blank()?, 0);
        while let Some(id) = records.peek().and_then(|record| record.strip_prefix(RELEASED)) {
            output.put(id)?;
            count += 1;
            records.advance()?;
        }
        output.fill(blank, count)
    }

    fn write_pending(&mut self, link: &mut Link, sorter: &mut Sorter, output: &mut Output) -> Result<(), String> {
        let count = link.array()?;
        output.length(count as u64)?;
        for _ in 0..count {
            link.array()?;
            let (id, consumer) = (id_of(&link.text()?, link)?, link.text()?);
            let raw_id = [id.ms.to_be_bytes(), id.sequence.to_be_bytes()];
            output.put(raw_id.as_flattened())?;
            // A released entry has the idle time -1, and the delivery time 0.
            let idle_ms = u64::try_from(link.number()?).ok();
            output.put(&idle_ms.map_or(0, |idle_ms| self.now_ms.saturating_sub(idle_ms)).to_le_bytes())?;
            output.length(link.number()? as u64)?;
            if idle_ms.is_none() && self.form >= form::STREAM_WITH_RELEASED_ENTRIES {
                sorter.push(&[RELEASED, raw_id.as_flattened()])?;
            } else {
                self.is_reduced |= idle_ms.is_none();
                sorter.push(&[&(consumer.len() as u16).to_le_bytes(), &consumer, &[PENDING], raw_id.as_flattened()])?;
            }
        }
        Ok(())
    }
}

/// Sends a command, and returns the [`count`] of its reply.
fn list(link: &mut Link, words: &[&[u8]]) -> Result<u64, String> {
    link.send(words);
    count(link)
}

/// The count of the next reply's elements: 0 if the stream or the group is gone.
fn count(link: &mut Link) -> Result<u64, String> {
    match link.header_if_present()? {
        Some(Header::Array(count)) => Ok(count as u64),
        None => Ok(0),
        Some(_) => Err(link.unexpected()),
    }
}

fn write_id(id: Id, output: &mut Output) -> Result<(), String> {
    output.length(id.ms)?;
    output.length(id.sequence)
}

fn id_of(text: &[u8], link: &Link) -> Result<Id, String> {
    Id::parse(text).map_err(|_| link.unexpected())
}

fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Redis' -1, for a count of read entries or a time.
const UNKNOWN: u64 = u64::MAX;
/// The kinds of sorted records, and their size from the kind on.
const TIMES: u8 = 0;
const PENDING: u8 = 1;
const TAIL_BYTES: usize = 17;
/// The size of no name.
const RELEASED: &[u8] = &[0xff; 2];
const WINDOW_DEFAULT: [u64; 2] = [100, 100];
/// Redis' defaults of `stream-node-max-entries` and `stream-node-max-bytes`.
const NODE_ENTRIES: usize = 100;
const NODE_BYTES: usize = 4096;
/// The longest stream with producers that is read by DUMP, which its core computes in one step.
const DUMP_BYTES_MAX: u64 = 32 << 20;
/// The longest stream whose entries are read within the transaction.
const TRANSACTION_BYTES_MAX: u64 = 8 << 20;
/// An attempt fails if a group comes or goes within one round trip.
const ATTEMPTS_MAX: usize = 20;
const HEAD_FIELDS: [&str; 5] = ["last-generated-id", "max-deleted-entry-id", "entries-added", "iids-added", "iids-duplicates"];
