//! `pbcache ring copy HOST`: copies all keys out of a ring that cannot be upgraded node by node.
//!
//! ```text
//!   SCAN, or each node's metadump --> sorter --> with client flags:  mg   --> ms .. ME
//!                                                small:              DUMP --> RESTORE
//!                                                large:              `export::large` --> a scratch file --> `target`
//! ```
//!
//! Both rings are spoken to as a client, so their releases do not matter. A key is added, never replaced: a newer write to the new ring stays,
//! and so a second run does no harm. If a ring or the user does not allow Redis' commands, only memcached's way is taken.
//!
//! Lives here: the way of each key. Not here: the command line and the output (`operator`), moving items within one ring (`cluster::handoff`).

use serde::Serialize;

use super::arguments::{DatabaseMap, Family, Import, Sources};
use super::connection::{Access, Connection, Endpoint, Header, Reply};
use super::counts::key_name;
use super::export::Links;
use super::export::file::{END, Version};
use super::export::layout::Layout;
use super::export::output::Output;
use super::export::replies::Link;
use super::export::source::{Batch, Source};
use super::export::values::{self, Key, Written};
use super::members::Members;
use super::memcached::client::{Added, Client, Word};
use super::memcached::listing;
use super::progress::{Progress, Total};
use super::rdb;
use super::sorter::Sorter;
use super::target::Target;

/// The outcome of all keys that were listed.
#[derive(Debug, Default, Serialize)]
pub(in crate::node::tools) struct Counts {
    /// Stored in the new ring.
    pub copied: u64,
    /// There already: from an earlier run, or a newer write.
    pub present: u64,
    /// Expired or deleted meanwhile. On memcached's way alone, also the keys that its clients cannot read.
    pub skipped: u64,
}

pub(in crate::node::tools) struct Order<'a> {
    pub source: &'a str,
    pub target: &'a str,
    /// For the nodes that ask for one.
    pub login: Option<Login>,
    /// The old ring need not be settled.
    pub is_forced: bool,
}

pub(in crate::node::tools) struct Login {
    pub user: String,
    pub password: String,
}

/// Stops at the first node that fails or key that is refused, with a sentence.
pub(in crate::node::tools) fn run(order: &Order<'_>) -> Result<Counts, String> {
    let progress = Progress::start();
    progress.begin("listing the keys", Total::Keys(None));
    let counts = copy(order, &progress);
    progress.end();
    counts
}

fn copy(order: &Order<'_>, progress: &Progress) -> Result<Counts, String> {
    let (target, mut source) = (Peer::reach(order.target, order)?, Peer::reach(order.source, order)?);
    if !source.client.is_node()? {
        let Order { source, target, .. } = order;
        return Err(format!("{source} is not a node of pbcache, so use `pbcache import memcached://{source} --node {target}`"));
    }
    let refusal = source.refusal(&[b"DUMP", PROBE]).or_else(|| source.refusal(&[b"SCAN", b"0"]));
    let refusal = refusal.or_else(|| target.refusal(&[b"RESTORE", PROBE, b"0", b""]));
    match refusal.or_else(|| target.members().err()) {
        None => copy_all(order, &source.node, &target.node, progress),
        Some(why) => {
            progress.tell(&format!("warning: only the items of memcached clients are copied, because {why}"));
            copy_items(order, source.client, &target, progress)
        }
    }
}

/// A node of either ring.
struct Peer {
    client: Client,
    /// Has the login only if the node asks for one.
    node: Endpoint,
}

impl Peer {
    fn reach(address: &str, order: &Order<'_>) -> Result<Self, String> {
        let (user, password) = order.login.as_ref().map(|login| (login.user.clone(), login.password.clone().into())).unzip();
        let open = Access { password_remedy: "--login_file", ..Access::default() };
        let node = Endpoint { address: address.into(), access: Access { user, password, ..open.clone() } };
        let client = Client::log_in(&node)?;
        Ok(Self { node: if client.is_logged_in { node } else { Endpoint { access: open, ..node } }, client })
    }

    /// The reason why the node does not take a command, which changes nothing.
    fn refusal(&self, words: &[&[u8]]) -> Option<String> {
        let name = words[0].escape_ascii();
        match Connection::log_in(&self.node).and_then(|mut connection| connection.ask(words)) {
            Ok(Reply::Error(why)) if why.starts_with("NOPERM") && why.contains("command") => {
                Some(format!("{} does not let the user run {name}", self.node.address))
            }
            Ok(_) => None,
            Err(_) => Some(format!("{} does not serve Redis clients", self.node.address)),
        }
    }

    fn members(&self) -> Result<Members, String> {
        Ok(Members::ask(&mut Connection::log_in(&self.node)?)?)
    }
}

/// Memcached's way alone: each node lists its own keys.
fn copy_items(order: &Order<'_>, mut first: Client, target: &Peer, progress: &Progress) -> Result<Counts, String> {
    let mut nodes: Vec<String> =
        first.stats("ring")?.into_iter().filter(|(name, _)| name.ends_with(":address")).map(|(_, address)| address).collect();
    if nodes.len() < 2 {
        nodes = vec![order.source.into()];
    }
    let (members, mut keys, mut counts) = (target.members().ok(), Sorter::new()?, Counts::default());
    for node in nodes {
        listing::list(&mut Peer::reach(&node, order)?.client, progress, |entry| keys.push(&[&[0], &entry.name]))?;
    }
    let mut keys = keys.finish()?;
    let (mut reader, mut writer) = (Peer::reach(order.source, order)?.client, Client::log_in(&target.node)?);
    progress.begin("copying", Total::Keys(Some(keys.count)));
    while let Some(batch) = Batch::next(&mut keys)? {
        add_items(&batch.names.iter().map(Vec::as_slice).collect::<Vec<_>>(), &mut reader, &mut writer, &mut counts)?;
        progress.advance(batch.names.len() as u64);
    }
    members.map_or(Ok(()), |members| members.check_evictions(&target.members()?).map_err(String::from))?;
    Ok(counts)
}

fn add_items(names: &[&[u8]], source: &mut Client, target: &mut Client, counts: &mut Counts) -> Result<(), String> {
    let words: Vec<Word> = names.iter().filter_map(|name| Word::of(name)).collect();
    words.iter().try_for_each(|word| source.ask_item(word))?;
    let mut added = Vec::new();
    for word in &words {
        if let Some(item) = source.item(word)? {
            target.add(word, item, source)?;
            added.push(word);
        }
    }
    counts.skipped += (names.len() - added.len()) as u64;
    for word in added {
        match target.added(word)? {
            Added::Stored => counts.copied += 1,
            Added::Present => counts.present += 1,
            Added::TooLarge => {
                return Err(format!("an item is too large for {}, so raise its --max_item_size", target.address));
            }
        }
    }
    Ok(())
}

fn copy_all(order: &Order<'_>, source: &Endpoint, target: &Endpoint, progress: &Progress) -> Result<Counts, String> {
    let (mut source, mut keys) = (Source::connect(source)?, Sorter::new()?);
    if !order.is_forced {
        source.watch()?;
    }
    source.list(&mut keys, progress)?;
    let (mut keys, mut writer) = (keys.finish()?, Writer::connect(target)?);
    progress.begin("copying", Total::Keys(Some(keys.count)));
    while let Some(batch) = Batch::next(&mut keys)? {
        writer.copy_batch(&mut source, &batch, progress)?;
        source.tend()?;
        progress.advance(batch.names.len() as u64);
    }
    source.verify()?;
    writer.members.verify(&mut writer.link.connection)?;
    Ok(writer.counts)
}

/// The new ring.
struct Writer<'a> {
    node: &'a Endpoint,
    link: Link,
    client: Client,
    layout: Layout,
    members: Members,
    /// RESTOREs whose replies are unread, each with its key.
    restored: Vec<Vec<u8>>,
    counts: Counts,
}

impl<'a> Writer<'a> {
    fn connect(node: &'a Endpoint) -> Result<Self, String> {
        let (mut link, mut client) = (Link::log_in(node)?, Client::log_in(node)?);
        let (layout, members) = (Layout::of(&mut client)?, Members::watch(&mut link.connection)?);
        Ok(Self { node, link, client, layout, members, restored: Vec::new(), counts: Counts::default() })
    }

    fn copy_batch(&mut self, source: &mut Source, batch: &Batch, progress: &Progress) -> Result<(), String> {
        let database = batch.database;
        let (mut items, mut others) = (Vec::new(), Vec::new());
        for (name, flags) in batch.names.iter().zip(source.client_flags(batch)?) {
            // The new ring's prefixes may send memcached clients to another database.
            let is_moved = self.layout.database_of_memcached(name).is_some_and(|other| other != database);
            let is_item = flags.is_some_and(|flags| flags != 0 || is_moved);
            if is_item { items.push(&name[..]) } else { others.push(&name[..]) }
        }
        add_items(&items, &mut source.client, &mut self.client, &mut self.counts)?;
        if others.is_empty() {
            return self.link.connection.ask(&[b"PING"]).map(drop);
        }
        if database >= self.layout.databases_count {
            return Err(format!("{} has no database {database}, so raise its --databases", self.node.address));
        }
        self.client.ask("version")?;
        source.select(database)?;
        self.link.select(database)?;
        let side = &mut source.side;
        self.counts.skipped += values::read(&mut source.main, &others, |main, key| match &key.dump {
            Some(dump) if dump.len() as u64 <= self.members.facts.item_bytes_max / 2 => {
                self.restore(&key, dump);
                Ok(())
            }
            _ => self.copy_large(Links { main, side }, &key, database, progress),
        })?;
        self.count_restored(database)
    }

    fn restore(&mut self, key: &Key<'_>, dump: &[u8]) {
        self.link.send(&[b"RESTORE", key.name, key.deadline_ms.unwrap_or(0).to_string().as_bytes(), dump, b"ABSTTL"]);
        self.restored.push(key.name.into());
    }

    fn count_restored(&mut self, database: u8) -> Result<(), String> {
        for name in std::mem::take(&mut self.restored) {
            match self.link.header_or_error()? {
                Header::Error(text) if text.starts_with("BUSYKEY") => self.counts.present += 1,
                Header::Error(text) => {
                    return Err(format!("for {}, {}", key_name(database.into(), &name), self.link.refusal(&text)));
                }
                _ => self.counts.copied += 1,
            }
        }
        Ok(())
    }

    /// Exports the key into a file of its own, and imports that.
    fn copy_large(&mut self, links: Links<'_>, key: &Key<'_>, database: u8, progress: &Progress) -> Result<(), String> {
        self.count_restored(database)?;
        self.link.send(&[b"EXISTS", key.name]);
        if self.link.number()? > 0 {
            self.counts.present += 1;
            return Ok(());
        }
        let mut file = Output::scratch()?;
        file.put(Version::Redis88.head().as_bytes())?;
        file.database(database)?;
        match values::write(Links { main: links.main, side: links.side }, key, Some(Family::Redis), &mut file)? {
            Written::Stored(_) => self.import(file, progress)?,
            Written::Reduced(_) => {
                let stream = key_name(database.into(), key.name);
                progress
                    .tell(&format!("warning: {stream} forgets the ids by which it recognises a producer's repeated entries"));
                self.import(file, progress)?;
            }
            // Only its own program can take such a value apart.
            Written::Embedded => match links.main.connection.ask(&[b"DUMP", key.name])? {
                Reply::Text(dump) => self.restore(key, &dump),
                Reply::Error(text) => return Err(links.main.refusal(&text)),
                _ => self.counts.skipped += 1,
            },
            Written::Unreadable => {
                let key = key_name(database.into(), key.name);
                return Err(format!("the value of {key} cannot be read from --flash; set or delete the key, and try again"));
            }
            Written::Gone | Written::ExpiringFields => self.counts.skipped += 1,
        }
        Ok(())
    }

    fn import(&mut self, mut file: Output, progress: &Progress) -> Result<(), String> {
        // A checksum of 0 is none.
        file.put(&[END, 0, 0, 0, 0, 0, 0, 0, 0])?;
        let import = Import {
            may_evict: false,
            sources: Sources::Files(Vec::new()),
            node: None,
            follows: false,
            may_skip: false,
            databases: DatabaseMap::default(),
        };
        let mut target = Target::connect(self.node, &import)?;
        target.replaces = false;
        if let Err(stop) = rdb::read(&mut file.reader()?, "a temporary file", &mut target).and_then(|_| target.pipeline.drain())
        {
            // The first error is the one to tell.
            _ = target.abandon(progress);
            return Err(String::from(stop).replace("; add --skip to leave out such data", ""));
        }
        self.counts.copied += target.pipeline.counts.stored;
        self.counts.skipped += target.pipeline.counts.expired;
        Ok(())
    }
}

/// The key of the commands that test the user's rights.
const PROBE: &[u8] = b"pbcache-ring-copy";
