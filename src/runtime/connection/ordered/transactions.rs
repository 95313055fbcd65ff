//! `WATCH` and `EXEC` on ordered keys.
//!
//! ```text
//!   WATCH a --> the leader tells the version --> kept here --EXEC--> one request: compare the versions, then all commands or none
//! ```
//!
//! Versions are in the log, so another leader may compare them. A refused `WATCH` makes the next `EXEC` fail: a client that pipelines has
//! sent its transaction before it reads the refusal.
//!
//! Lives here: the watched keys of one connection, and the body of its transaction. Not here: the queue (`runtime::connection::redis::txn`), the
//! comparison (`crate::ordered`).

use std::collections::BTreeMap;

use super::{Request, tasks};
use crate::call::batch::{self, Batch};
use crate::call::databases::hash_tag::{Home, Homes, may_be_ordered};
use crate::command::{Call, Command, Value, Verb};
use crate::key::Key;
use crate::ordered::Task;
use crate::runtime::connection::dispatch::Outcome;
use crate::runtime::connection::redis::monitor;

/// The ordered keys that a connection watches.
#[derive(Default)]
pub(super) struct Watched {
    /// `None` once a `WATCH` was refused.
    pub home: Option<Home>,
    versions: BTreeMap<Box<[u8]>, u64>,
    bytes: usize,
}

impl Watched {
    pub fn versions(&self) -> impl Iterator<Item = (&[u8], u64)> {
        self.versions.iter().map(|(name, version)| (&**name, *version))
    }

    /// For a key that is watched twice, the first look counts.
    pub fn add(&mut self, versions: Vec<(Box<[u8]>, u64)>) {
        for (name, version) in versions {
            self.bytes += if self.versions.contains_key(&name) { 0 } else { name.len() + ENTRY_BYTES };
            self.versions.entry(name).or_insert(version);
        }
    }
}

/// The keys that are watched so far.
fn watched_homes(request: &Request<'_, '_>) -> Homes<'static> {
    let mut homes = Homes::new(&request.context.protocol.numbers.ordered);
    if let Some(home) = watched(request).and_then(|watched| watched.home) {
        homes.add(Some(home));
    }
    if request.client.transaction.as_ref().is_some_and(|transaction| transaction.watches) {
        homes.add(None);
    }
    homes
}

fn watched<'r>(request: &'r Request<'_, '_>) -> Option<&'r Watched> {
    request.client.ordered.as_ref()?.watched.as_ref()
}

/// `None` if no key is ordered, nor one that is watched already.
pub(super) fn watch(request: &mut Request<'_, '_>, place: u8, names: &[&[u8]]) -> Option<Outcome> {
    let mut homes = watched_homes(request);
    names.iter().for_each(|name| homes.add_key(place, name));
    let found = homes.finish().transpose()?;
    if !request.client.replies.is_empty() {
        return Some(Outcome::Blocked);
    }
    let memory = request.client.ordered.get_or_insert_default();
    let watched = memory.watched.get_or_insert_with(|| Watched { home: found.ok(), ..Watched::default() });
    let bytes = watched.bytes + names.iter().map(|name| name.len() + ENTRY_BYTES).sum::<usize>();
    Some(match found.and_then(|home| if bytes > BYTES_MAX { Err(TOO_MANY) } else { Ok(home) }) {
        Ok(home) => tasks::begin(request, Task::Watch(home, names.iter().map(|name| (*name).into()).collect())),
        Err(line) => {
            watched.home = None;
            request.refuse(b"", line)
        }
    })
}

/// `EXEC` of so many commands. `None` if no key is ordered, or the transaction has failed already.
pub(super) fn execute(request: &mut Request<'_, '_>, count: u32, is_resp3: bool) -> Option<Outcome> {
    let keys = &request.context.protocol.numbers.ordered;
    let mut calls = request.client.transaction.iter().flat_map(|transaction| transaction.calls());
    if watched(request).is_none() && !calls.any(|(call, _)| may_be_ordered(keys, call.database)) {
        return None;
    }
    drop(calls);
    let (mut homes, is_refused) = (watched_homes(request), watched(request).is_some_and(|watched| watched.home.is_none()));
    let watched = request.client.ordered.as_mut().and_then(|memory| memory.watched.take());
    let transaction = request.client.transaction.take().unwrap_or_default();
    let found = transaction.batch(count).and_then(|queued| {
        batch::calls(&queued.bytes).for_each(|(call, words)| request.add_keys(&mut homes, call, words));
        let home = if is_refused { Err(ABORTED) } else { homes.finish().transpose()? };
        Some(home.and_then(|home| Ok((home, for_leader(request, home, queued)?))))
    });
    let outcome = match &found {
        None => None,
        Some(Err(line)) => Some(request.refuse(b"", line)),
        Some(Ok((home, queued))) => {
            let writes = batch::calls(&queued.bytes).any(|(call, _)| call.writes);
            let verb = Verb::Call(Call { number: Call::EXEC, writes, is_resp3, database: home.place, ..Call::default() });
            Some(request.send(
                *home,
                watched.as_ref(),
                &Command { key: Key::new(b"-"), verb, value: Value::Bytes(&queued.bytes) },
            ))
        }
    };
    let Request { client, requester, context, .. } = request;
    match (&outcome, found) {
        (None, _) => client.transaction = Some(transaction),
        (Some(Outcome::Blocked), _) => {
            client.transaction = Some(transaction);
            client.ordered.iter_mut().zip(watched).for_each(|(memory, watched)| memory.watched = Some(watched));
        }
        (_, Some(Ok(_))) => {
            transaction.calls().for_each(|(call, _)| context.commands.count(call.number.into(), false));
            if crate::call::monitor::is_on() {
                monitor::show_queued(&transaction, requester, context);
            }
        }
        _ if transaction.watches => context.forget_watched(requester.id, requester.generation),
        _ => {}
    }
    outcome
}

/// The commands in the database of their home.
fn for_leader(request: &Request<'_, '_>, home: Home, queued: &Batch) -> Result<Batch, &'static str> {
    let mut own = Batch { bytes: Vec::with_capacity(queued.bytes.len()) };
    for (call, words) in batch::calls(&queued.bytes) {
        request.check(call, words)?;
        let call = Call { database: home.place, is_tracked: false, ..call };
        request.note_script(call, words);
        own.push(call, words);
        if own.bytes.len() > 2 * crate::limits::HELD_BYTES_MAX {
            return Err("EXECABORT Transaction discarded because it is longer than 16 MB; send several shorter ones.");
        }
    }
    Ok(own)
}

/// Memory of a watched key beside its name, and most memory for those of one connection, in bytes: about 1,500 short keys.
const ENTRY_BYTES: usize = 64;
const BYTES_MAX: usize = 128 << 10;
const TOO_MANY: &str = "ERR too many watched keys (128 KB of ordered keys a connection); UNWATCH, and watch fewer keys";
const ABORTED: &str = "EXECABORT Transaction discarded because WATCH was refused; watch its keys again";
