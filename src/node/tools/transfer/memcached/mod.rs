//! Live memcached servers as the source of an import.
//!
//! ```text
//!   each server's keys --> sorter: | size 2 | name | server 2 | expiry 8 | --> batches --> mg at the server --> ms .. ME at the node
//! ```
//!
//! An item is added, never replaced, so the newer write of a client that has switched stays. All lists are read before the first write.
//! A key of several servers is thus known beforehand: it is stored if they agree, and otherwise left out, because any of them may be stale.
//! Nothing is ever deleted from the node.
//!
//! Lives here: this plan, and the counts. Not here: the protocol (`client`, `listing`).

pub(super) mod client;
pub(super) mod listing;

use std::io::{self, BufReader, Read};
use std::time::{Duration, Instant};

use xxhash_rust::xxh3::Xxh3;

use self::client::{Added, Client, Item, Word};
use super::arguments::Import;
use super::connection::{Connection, Endpoint};
use super::counts::{Counts, Unit, key_name};
use super::members::Members;
use super::progress::{Progress, Total};
use super::sorter::{Sorted, Sorter};
use super::survey::Survey;
use super::{rdb, say};
use crate::node::control::units::{counted, grouped};
use crate::runtime::os::clock::unix_ms;
use crate::types::keys::dump::body::write_length;

pub(super) fn run(import: &Import, servers: &[Endpoint]) -> Result<(), String> {
    if import.databases.target_of(0) != 0 {
        return Err("memcached clients see only database 0; leave out --database".into());
    }
    let progress = Progress::start();
    let copy = copy(import, servers, &progress);
    progress.end();
    match copy? {
        Sink::Survey(survey) => survey.report(import.may_skip),
        Sink::Node(node) => {
            let Counts { read, stored, expired, .. } = node.counts;
            let [stored, present, expired, skipped] =
                [stored, node.present_count, expired, node.counts.skipped(Unit::Key)].map(grouped);
            let (read, losses) = (counted(read, "key"), node.counts.losses("skipped"));
            say(&format!(
                "{read} read: {stored} stored, {present} there already, {expired} expired, {skipped} skipped\n{losses}"
            ));
            Ok(())
        }
    }
}

fn copy(import: &Import, servers: &[Endpoint], progress: &Progress) -> Result<Sink, String> {
    // A mistake in the node's options shows before a long listing. No connection waits through that, and meets an idle timeout.
    Sink::open(import)?;
    progress.begin("listing the keys", Total::Keys(None));
    let mut keys = list(servers, progress)?;
    let mut sources = servers.iter().map(Source::connect).collect::<Result<Vec<_>, _>>()?;
    let (mut sink, mut tended) = (Sink::open(import)?, Instant::now());
    progress.begin(if import.node.is_some() { "importing" } else { "checking" }, Total::Keys(Some(keys.count)));
    while keys.peek().is_some() {
        let mut batch = next_batch(&mut keys, progress)?;
        sink.counts().read += batch.len() as u64;
        batch = without_unreadable(batch, &sources, sink.counts())?;
        batch = without_disputed(batch, &mut sources, sink.counts())?;
        copy_batch(&batch, &mut sources, &mut sink)?;
        if tended.elapsed() >= TEND_PERIOD {
            sources.iter_mut().try_for_each(|source| source.client.ask("version").map(drop))?;
            if let Sink::Node(node) = &mut sink {
                node.members.check_evictions(&Members::ask(&mut node.guard)?)?;
            }
            tended = Instant::now();
        }
    }
    sources.iter_mut().try_for_each(|source| source.client.await_returns())?;
    if let Sink::Node(node) = &mut sink {
        node.members.verify(&mut node.guard)?;
        node.members.eviction_warning(&mut node.guard)?.inspect(|warning| node.counts.warn(warning));
        node.members.save(&mut node.guard, progress)?.inspect(|warning| node.counts.warn(warning));
    }
    Ok(sink)
}

fn list(servers: &[Endpoint], progress: &Progress) -> Result<Sorted, String> {
    let mut keys = Sorter::new()?;
    for (index, server) in (0..=u16::MAX).zip(servers) {
        let mut client = Client::log_in(server)?;
        if client.is_node()? {
            return Err(format!("{0} is a node of pbcache; copy all its data with `pbcache ring copy {0}`", server.address));
        }
        listing::list(&mut client, progress, |entry| {
            keys.push(&[
                &(entry.name.len() as u16).to_be_bytes(),
                &entry.name,
                &index.to_be_bytes(),
                &entry.expiry_s.to_be_bytes(),
            ])
        })?;
    }
    keys.finish()
}

struct Source {
    client: Client,
    /// How far the server's clock is ahead of ours.
    skew_s: i64,
}

impl Source {
    fn connect(server: &Endpoint) -> Result<Self, String> {
        let mut client = Client::log_in(server)?;
        client.returns_wins = true;
        let time_s = client.stats("")?.get("time").and_then(|time| time.parse::<i64>().ok());
        Ok(Self { client, skew_s: time_s.map_or(0, |time_s| time_s.saturating_sub(now_s())) })
    }

    /// A server without meta commands has told the expiry in its list.
    fn item(&mut self, word: &Word, holder: Holder) -> Result<Option<Item>, String> {
        let left_s = holder.expiry_s.saturating_sub(now_s().saturating_add(self.skew_s).max(0) as u64);
        let listed_s = (!self.client.has_meta && holder.expiry_s != 0).then_some(left_s);
        Ok(self.client.item(word)?.map(|item| Item { left_s: item.left_s.or(listed_s), ..item }))
    }
}

fn now_s() -> i64 {
    (unix_ms() / 1000) as i64
}

/// A key with the servers that have listed it.
struct Key {
    name: Vec<u8>,
    word: Option<Word>,
    /// At least one. The first one's item is copied.
    holders: Vec<Holder>,
}

#[derive(Clone, Copy)]
struct Holder {
    index: usize,
    expiry_s: u64,
}

/// The requests of a batch fit into any socket, so neither side waits for the other.
fn next_batch(keys: &mut Sorted, progress: &Progress) -> Result<Vec<Key>, String> {
    let (mut batch, mut bytes) = (Vec::<Key>::new(), 0);
    while let Some([_, _, record @ ..]) = keys.peek()
        && let Some((name, &[high, low, ref expiry @ ..])) = record.split_last_chunk::<10>()
    {
        let holder = Holder { index: u16::from_be_bytes([high, low]).into(), expiry_s: u64::from_be_bytes(*expiry) };
        match batch.last_mut().filter(|key| key.name == name) {
            // A server lists a key again with another expiry.
            Some(key) if key.holders.iter().any(|other| other.index == holder.index) => {}
            Some(key) => key.holders.push(holder),
            None if bytes >= BATCH_BYTES => break,
            None => {
                bytes += name.len() + REQUEST_BYTES;
                batch.push(Key { name: name.into(), word: Word::of(name), holders: vec![holder] });
            }
        }
        keys.advance()?;
        progress.advance(1);
    }
    Ok(batch)
}

/// Clients of the binary protocol can make keys that no text request names.
fn without_unreadable(batch: Vec<Key>, sources: &[Source], counts: &mut Counts) -> Result<Vec<Key>, String> {
    let has_meta = |key: &Key| key.holders.iter().all(|holder| sources[holder.index].client.has_meta);
    let (readable, others): (Vec<_>, Vec<_>) =
        batch.into_iter().partition(|key| key.word.as_ref().is_some_and(|word| !word.is_base64 || has_meta(key)));
    for key in others {
        counts.skip(Unit::Key, &key_name(0, &key.name), "the server's text protocol cannot name this binary key")?;
    }
    Ok(readable)
}

/// Keeps a key of several servers only if all have the same value and flags. The item that expires first is copied.
fn without_disputed(mut batch: Vec<Key>, sources: &mut [Source], counts: &mut Counts) -> Result<Vec<Key>, String> {
    for (key, word) in batch.iter().filter(|key| key.holders.len() > 1).filter_map(|key| Some((key, key.word.as_ref()?))) {
        key.holders.iter().try_for_each(|holder| sources[holder.index].client.ask_item(word))?;
    }
    let mut agreed = Vec::with_capacity(batch.len());
    for mut key in batch.drain(..) {
        let mut digests = Vec::new();
        if let Some(word) = key.word.as_ref().filter(|_| key.holders.len() > 1) {
            for &holder in &key.holders {
                digests.push(digest(&mut sources[holder.index], word, holder)?);
            }
        }
        if digests.iter().all(|digest| *digest == digests[0]) {
            key.holders.sort_by_key(|holder| holder.expiry_s.wrapping_sub(1));
            agreed.push(key);
        } else {
            counts.skip(Unit::Key, &key_name(0, &key.name), "the servers have different values, and any may be stale")?;
        }
    }
    Ok(agreed)
}

/// Reads an item, and returns a hash of its flags and value.
fn digest(source: &mut Source, word: &Word, holder: Holder) -> Result<Option<u128>, String> {
    let Some(item) = source.item(word, holder)? else { return Ok(None) };
    let mut hasher = Xxh3::with_seed(item.client_flags);
    source.client.value(item, |piece| {
        hasher.update(piece);
        Ok(())
    })?;
    Ok(Some(hasher.digest128()))
}

fn copy_batch(batch: &[Key], sources: &mut [Source], sink: &mut Sink) -> Result<(), String> {
    let keys = || batch.iter().filter_map(|key| Some((key, key.word.as_ref()?)));
    keys().try_for_each(|(key, word)| sources[key.holders[0].index].client.ask_item(word))?;
    let mut added = Vec::new();
    for (key, word) in keys() {
        let source = &mut sources[key.holders[0].index];
        let Some(item) = source.item(word, key.holders[0])? else {
            sink.counts().expired += 1;
            continue;
        };
        if item.client_flags > u32::MAX.into() {
            source.client.value(item, |_| Ok(()))?;
            sink.counts().skip(Unit::Key, &key_name(0, &key.name), "a node's client flags have 32 bits")?;
            continue;
        }
        match sink {
            Sink::Node(node) => node.client.add(word, item, &mut source.client).map(|()| added.push((key, word)))?,
            Sink::Survey(survey) => source.client.value(item, |_| Ok(())).and_then(|()| note(survey, &key.name, item))?,
        }
    }
    let Sink::Node(node) = sink else { return Ok(()) };
    for (key, word) in added {
        match node.client.added(word)? {
            Added::Stored => node.counts.stored += 1,
            Added::Present => node.present_count += 1,
            Added::TooLarge => {
                node.counts.skip(
                    Unit::Key,
                    &key_name(0, &key.name),
                    "it is too large for the node, so raise its --max_item_size",
                )?;
            }
        }
    }
    Ok(())
}

/// Shows the survey an item as the dump of a string of its size.
fn note(survey: &mut Survey, name: &[u8], item: Item) -> Result<(), String> {
    let mut head = vec![0];
    write_length(item.size as usize, &mut head);
    let deadline_ms = item.left_s.map(|left_s| unix_ms().saturating_add(left_s.saturating_mul(1000)));
    let mut payload = BufReader::with_capacity(256, head.chain(io::repeat(0)));
    Ok(rdb::read_payload(&mut payload, 0, &rdb::Key { database: 0, name, deadline_ms, client_flags: 0 }, survey)?)
}

enum Sink {
    Node(Box<Node>),
    /// `--check`.
    Survey(Box<Survey>),
}

struct Node {
    client: Client,
    /// For the questions about evictions.
    guard: Connection,
    members: Members,
    counts: Counts,
    present_count: u64,
}

impl Sink {
    fn open(import: &Import) -> Result<Self, String> {
        let Some(node) = &import.node else { return Ok(Self::Survey(Survey::new(import).into())) };
        let (client, mut guard) = (Client::log_in(node)?, Connection::log_in(node)?);
        let members = Members { may_evict: import.may_evict, ..Members::watch(&mut guard)? };
        Ok(Self::Node(Node { client, guard, members, counts: Counts::new(import.may_skip), present_count: 0 }.into()))
    }

    fn counts(&mut self) -> &mut Counts {
        match self {
            Self::Node(node) => &mut node.counts,
            Self::Survey(survey) => &mut survey.counts,
        }
    }
}

const BATCH_BYTES: usize = 16 << 10;
/// About the size of a request without its key.
const REQUEST_BYTES: usize = 16;
/// How often the node is asked for evictions, and idle connections are used.
const TEND_PERIOD: Duration = Duration::from_secs(2);
