//! Strings with client flags, which only memcached's protocol can store. Their expiry is rounded up to a second.
//!
//! Lives here: their connection and its replies. Not here: the flags in a file (`export::backup`), all other keys (`target`).

use super::{Place, Target};
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::Endpoint;
use crate::node::tools::transfer::counts::{Unit, key_name};
use crate::node::tools::transfer::export::layout::Layout;
use crate::node::tools::transfer::memcached::client::{Added, Client, Item, Word};
use crate::node::tools::transfer::rdb::{Key, Text};
use crate::runtime::os::clock::unix_ms;

/// The items whose replies are unread.
pub(super) struct Items {
    client: Client,
    layout: Layout,
    sent: Vec<Sent>,
}

struct Sent {
    word: Word,
    database: u64,
    name: Box<[u8]>,
}

impl Items {
    fn connect(node: &Endpoint) -> Result<Self, String> {
        let mut client = Client::log_in(node)?;
        Ok(Self { layout: Layout::of(&mut client)?, client, sent: Vec::new() })
    }
}

pub(super) fn store(target: &mut Target, key: &Key<'_>, place: &Place<'_>, text: Text<'_>) -> Result<(), Stop> {
    let Items { client, layout, sent } = match &mut target.items {
        Some(items) => items,
        empty => empty.insert(Items::connect(&target.pipeline.endpoint).map_err(Stop::Target)?),
    };
    let is_seen = (place.database == 0 && !layout.is_apart) || layout.database_of_memcached(key.name) == Some(place.database);
    let Some(word) = Word::of(key.name).filter(|_| is_seen) else {
        let reason = "client flags need a name and a database that memcached clients see";
        return target.pipeline.counts.skip(Unit::Key, &key_name(key.database, key.name), reason);
    };
    let left_s = place.deadline_ms.map(|deadline_ms| deadline_ms.saturating_sub(unix_ms()).div_ceil(1000));
    let item = Item { size: text.length(), client_flags: key.client_flags.into(), left_s };
    client.begin_store(&word, item, true).map_err(Stop::Target)?;
    text.copy(&mut |piece| client.send(&[piece]).map_err(Stop::Target))?;
    client.send(&[b"\r\n"]).map_err(Stop::Target)?;
    sent.push(Sent { word, database: key.database, name: key.name.into() });
    if sent.len() >= BATCH_ITEMS { count_replies(target) } else { Ok(()) }
}

/// Counts all replies and closes the connection, which an idle timeout could end before the next item.
pub(super) fn close(target: &mut Target) -> Result<(), Stop> {
    count_replies(target).map(|()| target.items = None)
}

fn count_replies(target: &mut Target) -> Result<(), Stop> {
    let (Some(Items { client, sent, .. }), counts) = (&mut target.items, &mut target.pipeline.counts) else { return Ok(()) };
    for Sent { word, database, name } in sent.drain(..) {
        let subject = || key_name(database, &name);
        match client.added(&word).map_err(Stop::Target)? {
            Added::Stored => counts.stored += 1,
            Added::Present => {
                return Err(Stop::Target(format!("{} has not stored {}; import again", client.address, subject())));
            }
            Added::TooLarge => {
                counts.skip(Unit::Key, &subject(), "it is too large for the node, so raise its --max_item_size")?
            }
        }
    }
    Ok(())
}

/// The replies of a batch fit into any socket, so the node never waits for their reader.
const BATCH_ITEMS: usize = 512;
