//! A node as the source of all keys of its ring.
//!
//! ```text
//!   SCAN of each database --> sorter: | database | name |, each once --> batches of one database
//! ```
//!
//! The names are listed first, because SCAN may repeat one, and Redis refuses a file with a key twice.
//!
//! Lives here: the connections, the list of keys, client flags. Not here: values (`values`), changes of the ring (`watch`).

use super::layout::Layout;
use super::replies::Link;
use super::watch::Watch;
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::{Endpoint, Reply};
use crate::node::tools::transfer::cursor::Cursor;
use crate::node::tools::transfer::memcached::client::{Client, Word};
use crate::node::tools::transfer::progress::Progress;
use crate::node::tools::transfer::sorter::{Sorted, Sorter};

pub(in crate::node::tools::transfer) struct Source {
    pub main: Link,
    pub side: Link,
    /// Only memcached's protocol shows client flags and the state of the ring.
    pub client: Client,
    pub layout: Layout,
    watch: Option<Watch>,
}

/// Keys of one database.
pub(in crate::node::tools::transfer) struct Batch {
    pub database: u8,
    pub names: Vec<Vec<u8>>,
}

impl Source {
    pub fn connect(node: &Endpoint) -> Result<Self, String> {
        let (main, side, mut client) = (Link::log_in(node)?, Link::log_in(node)?, Client::log_in(node)?);
        if !client.is_node()? {
            return Err(format!("{} is not a node of pbcache; check the address", node.address));
        }
        let layout = Layout::of(&mut client)?;
        Ok(Self { main, side, layout, client, watch: None })
    }

    /// Fails unless the ring is settled. From now on, `tend` and `verify` fail if it may have hidden keys.
    pub fn watch(&mut self) -> Result<(), String> {
        Watch::begin(&mut self.client).map(|watch| self.watch = Some(watch))
    }

    /// Call it after each batch. It also keeps the connections from the node's idle timeout.
    pub fn tend(&mut self) -> Result<(), String> {
        for link in [&mut self.main, &mut self.side] {
            link.send(&[b"PING"]);
            link.text()?;
        }
        self.watch.as_ref().map_or(Ok(()), |watch| watch.check_links(&mut self.client))
    }

    pub fn verify(&mut self) -> Result<(), String> {
        self.watch.as_ref().map_or(Ok(()), |watch| watch.check_ring(&mut self.client))
    }

    /// Adds the record `| database | name |` for each key.
    pub fn list(&mut self, keys: &mut Sorter, progress: &Progress) -> Result<(), String> {
        self.main.send(&[b"INFO", b"cluster"]);
        let has_slots = String::from_utf8_lossy(&self.main.text()?).contains("cluster_enabled:1");
        for database in 0..self.layout.databases_count {
            self.main.select(database)?;
            let mut cursor = Cursor::default();
            while let Some(names) = cursor.next(SCAN_COUNT, |words| self.ask_ring(has_slots && database == 0, words))? {
                names.iter().try_for_each(|name| keys.push(&[&[database], name]))?;
                progress.advance(names.len() as u64);
                self.tend()?;
            }
        }
        self.verify()
    }

    fn ask_ring(&mut self, has_slots: bool, words: &[&[u8]]) -> Result<Reply, Stop> {
        match self.main.connection.ask_ring(has_slots, words).map_err(Stop::Source)? {
            Reply::Error(text) => Err(Stop::Source(self.main.refusal(&text))),
            reply => Ok(reply),
        }
    }

    pub fn select(&mut self, database: u8) -> Result<(), String> {
        self.main.select(database)?;
        self.side.select(database)
    }

    /// The client flags of each key; `None` for one that memcached clients cannot read.
    pub fn client_flags(&mut self, batch: &Batch) -> Result<Vec<Option<u64>>, String> {
        let word = |name: &Vec<u8>| Word::of(name).filter(|_| self.layout.database_of_memcached(name) == Some(batch.database));
        let words: Vec<Option<Word>> = batch.names.iter().map(word).collect();
        words.iter().flatten().try_for_each(|word| self.client.ask_flags(word))?;
        words.iter().map(|word| word.as_ref().map_or(Ok(None), |word| self.client.flags(word))).collect()
    }
}

impl Batch {
    /// The next keys of a list. Their requests fit into any socket, so neither side waits for the other.
    pub fn next(keys: &mut Sorted) -> Result<Option<Self>, String> {
        let Some(&[database, ..]) = keys.peek() else { return Ok(None) };
        let (mut names, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(name) = keys.peek().and_then(|record| record.strip_prefix(&[database]))
        {
            bytes += name.len() + REQUEST_BYTES;
            names.push(name.into());
            keys.advance()?;
        }
        Ok(Some(Self { database, names }))
    }
}

/// A page of the longest names has 10 MB.
const SCAN_COUNT: usize = 5000;
const BATCH_BYTES: usize = 32 << 10;
/// About the size of a request without its key.
const REQUEST_BYTES: usize = 32;
