//! FLUSHDB: by a fence if no other database has keys, otherwise key by key.
//!
//! Lives here: this choice, and the deletes. Not here: the walk over the keys (`keyspace`), FLUSHALL (`node::state`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Keyspace, Look, Tally, losers};
use crate::command::{Command, Delete, Value, Verb};
use crate::engine::Prefetch;
use crate::key::{self, Key, database_of};
use crate::limits;
use crate::node::control::{await_answer, upstream_writes};
use crate::node::redis::{Refusal, SYNTAX};
use crate::node::ring;
use crate::protocol::Head;
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::runtime::core::Core;
use crate::runtime::shared::requests::ChannelRequest;

impl Keyspace {
    /// `FLUSHDB [ASYNC|SYNC]`.
    pub(super) fn flush(&self, database: u8, words: &[&[u8]]) -> Result<(), Refusal> {
        let flushed = self.flush_all_of(database, words);
        self.cores.tell_channels(ChannelRequest::Flushed);
        flushed
    }

    /// By a fence where the database is all that there is, else key by key.
    fn flush_all_of(&self, database: u8, words: &[&[u8]]) -> Result<(), Refusal> {
        if words.len() > 1
            || words.iter().any(|word| !["async", "sync"].iter().any(|own| word.eq_ignore_ascii_case(own.as_bytes())))
        {
            return Err(SYNTAX.into());
        }
        if database == 0 && upstream_writes::pending_count(&self.cores) > 0 {
            return Err(upstream_writes::NO_FLUSH.into());
        }
        let keeps_losers = self.cores.shared.services.ring.conflicts.keeps_any();
        let in_conflict = if keeps_losers { losers::keys_with_losers(self, |_| true)? } else { Vec::new() };
        let (own, others): (Vec<_>, Vec<_>) = in_conflict.into_iter().partition(|key| database_of(key).0 == database);
        if others.is_empty() && !self.has_others(database)? {
            let is_flushed = match self.is_alone() {
                true => self.cores.tell_all(|core| core.context.shard.engine.flush_now()),
                false => ring::flush(&self.cores),
            };
            return if is_flushed { Ok(()) } else { Err(INCOMPLETE.into()) };
        }
        let look = Look { names_of: Some(database), ends_loads: database == 0, deletes: true, ..Look::default() };
        let has_failed = self.look_at_all(&look, |has_failed: &mut bool, found| {
            *has_failed = !self.delete(database, found.names);
            !*has_failed
        })?;
        if has_failed || !self.delete(key::losers::PLACE, own) { Err(INCOMPLETE.into()) } else { Ok(()) }
    }

    /// Whether another database than this may have keys.
    fn has_others(&self, database: u8) -> Result<bool, Refusal> {
        let names_other = |tallies: &BTreeMap<u8, Tally>| tallies.keys().any(|place| *place != database);
        if let Some(census) = self.census_if_alone() {
            return Ok(names_other(&census.tallies));
        }
        self.look_at_all(&Look::default(), |is_found: &mut bool, found| {
            *is_found = names_other(&found.tallies);
            !*is_found
        })
    }

    /// Deletes keys, wherever they are. False if that was not possible for all of them.
    fn delete(&self, database: u8, mut names: Vec<Vec<u8>>) -> bool {
        if names.is_empty() {
            return true;
        }
        if !self.is_alone() {
            return names.chunks(FORWARDED_AT_ONCE).all(|names| self.delete_in_ring(database, names));
        }
        let Some(routes) = self.cores.ask_one(0, |core| core.context.shard.routes.clone()) else { return false };
        let core_of = |name: &[u8]| routes.core_of_key(Key::named(name, database));
        // A walk finds the keys core by core.
        while let Some(core) = names.last().map(|name| core_of(name)) {
            let count = names.iter().rev().take(DELETED_AT_ONCE).take_while(|name| core_of(name) == core).count();
            if !self.delete_on(core, database, names.drain(names.len() - count..).collect()) {
                return false;
            }
        }
        true
    }

    fn delete_in_ring(&self, database: u8, names: &[Vec<u8>]) -> bool {
        let (sender, receiver) = crossbeam_channel::bounded(names.len());
        let owned = names.to_vec();
        let submit = move |core: &mut Core| {
            deletes(&owned, database).all(|command| {
                let (origin, framing) = (core.bridge.expect(sender.clone()), Head::Text(Default::default()));
                core.context.turn().is_some_and(|mut turn| turn.submit(origin, &command, framing, b""))
            })
        };
        let is_gone = |reply: Vec<u8>| ErrorCode::of(reply.trim_ascii_end()).kind != ErrorKind::Server;
        self.cores.ask_one(0, submit).unwrap_or(false) && names.iter().all(|_| await_answer(&receiver).is_some_and(is_gone))
    }

    /// Deletes keys of one core of a standalone node.
    fn delete_on(&self, core: usize, database: u8, names: Arc<[Vec<u8>]>) -> bool {
        let try_once = move |core: &mut Core| try_delete(core, database, &names);
        // Many deletes outrun a slow disk. They wait for it as long as a client's would.
        for _ in 0..limits::STARVED_MS_MAX / DISK_PAUSE_MS {
            match self.cores.ask_one(core, try_once.clone()) {
                Some(None) => std::thread::sleep(Duration::from_millis(DISK_PAUSE_MS)),
                answer => return answer == Some(Some(true)),
            }
        }
        false
    }
}

/// Deletes keys of this core of a standalone node. `None` if its disk is behind, false if it has failed otherwise.
pub(super) fn try_delete(Core { context, .. }: &mut Core, database: u8, names: &[Vec<u8>]) -> Option<bool> {
    let engine = &mut context.shard.engine;
    let is_done = context.shard.cluster.is_none()
        && names.chunks(limits::BATCH_COMMANDS_MAX).all(|names| {
            let (commands, mut prefetch) = (deletes(names, database).collect::<Vec<_>>(), Prefetch::default());
            commands.iter().for_each(|command| engine.prefetch_line(&command.key, &mut prefetch));
            engine.prefetch_items(&mut prefetch);
            commands.iter().all(|command| engine.delete_unheard(command, context.now))
        });
    (is_done || !engine.waits_for_disk()).then_some(is_done)
}

fn deletes(names: &[Vec<u8>], database: u8) -> impl Iterator<Item = Command<'_>> {
    let keys = names.iter().filter_map(move |name| Key::named(name, database));
    keys.map(|key| Command { key, verb: Verb::Delete(Delete::UNCACHE), value: Value::EMPTY })
}

const INCOMPLETE: &str = "ERR not everything could be flushed; flush again";
/// Deletes that are in flight between nodes.
const FORWARDED_AT_ONCE: usize = 200;
/// Deletes of a core between two turns: about 200 us.
const DELETED_AT_ONCE: usize = 1000;
const DISK_PAUSE_MS: u64 = 5;
