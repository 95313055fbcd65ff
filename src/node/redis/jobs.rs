//! `JOB NAMES` and `JOB HOME`.
//!
//! The home of a key is the first node of its ranking that this node can reach. Its `--note` is asked of that node, and kept for a while.
//!
//! Lives here: these answers, and the notes of other nodes. Not here: jobs that run (`call::jobs`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::keyspace::Keyspace;
use super::{Done, RedisState};
use crate::call::Answer;
use crate::call::jobs::Jobs;
use crate::key::{Key, KeyScratch, NAME_REFUSED};
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request};
use crate::node::options::Options;
use crate::node::ring::whereabouts;

/// The notes of other nodes by address, each with the moment of its question.
#[derive(Default)]
pub(super) struct Notes(Mutex<HashMap<String, (Option<String>, Instant)>>);

/// The state that `JOB HOME` needs. Its answer may wait for another node, so it belongs on a worker.
pub(super) struct Homes {
    keyspace: Keyspace,
    notes: Arc<Notes>,
    options: Options,
}

pub(super) fn names(jobs: &Jobs, answer: &mut Answer<'_>) {
    answer.array(jobs.list().count());
    jobs.list().for_each(|(name, _)| answer.bulk(name.as_bytes()));
}

/// The note of this node; empty if it has none.
pub(in crate::node) fn own_note(cores: &Cores) -> String {
    cores.shared.services.embedding.note.get().cloned().unwrap_or_default()
}

impl Homes {
    pub fn of(options: &Options, redis: &RedisState) -> Self {
        Self { keyspace: redis.keyspace.clone(), notes: redis.notes.clone(), options: options.clone() }
    }

    /// Answers for a name in the database at this place.
    pub fn answer(&self, place: u8, name: &[u8], answer: &mut Answer<'_>) -> Done {
        let (cores, mut buffer) = (&self.keyspace.cores, KeyScratch::new());
        let key = Key::stored_name(name, place, &mut buffer).ok_or(NAME_REFUSED)?;
        let (id, address, note) = match self.keyspace.published.view() {
            Some(view) => {
                let id = whereabouts(&view, cores, &self.options, key.bytes).served_by;
                let node = view.nodes.iter().find(|node| id.as_deref() == Some(node.entry.id.as_str()));
                let node = node.ok_or("CLUSTERDOWN no node for this key can be reached; ask again")?;
                let note = if node.peer == view.me { Some(own_note(cores)) } else { self.note_of(&node.entry.address) };
                (node.entry.id.as_str().to_string(), node.entry.address.clone(), note)
            }
            None => {
                let listening = self.options.addresses.first().map(ToString::to_string);
                let address = self.options.advertise.clone().or(listening).unwrap_or_default();
                (self.options.node_id.clone().unwrap_or_else(|| address.clone()), address, Some(own_note(cores)))
            }
        };
        answer.map(3);
        ["node", &id, "address", &address, "note"].iter().for_each(|text| answer.bulk(text.as_bytes()));
        match note.filter(|note| !note.is_empty()) {
            Some(note) => answer.bulk(note.as_bytes()),
            None => answer.null(),
        }
        Ok(())
    }

    /// A node that does not answer keeps the note that it had.
    fn note_of(&self, address: &str) -> Option<String> {
        let notes = || self.notes.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = notes().get(address).cloned();
        if let Some((note, _)) = known.as_ref().filter(|(_, asked)| asked.elapsed() < NOTE_LIFE) {
            return note.clone();
        }
        let note = match self.keyspace.rpc_client()?.call(address, Request::Note) {
            Ok(PeerReply::Text(note)) => Some(note),
            Ok(reply) if !reply.is_busy() => None,
            _ => return known?.0,
        };
        let mut notes = notes();
        notes.retain(|_, (_, asked)| asked.elapsed() < 100 * NOTE_LIFE);
        notes.insert(address.into(), (note.clone(), Instant::now()));
        note
    }
}

/// A note changes only when its node starts again.
const NOTE_LIFE: Duration = Duration::from_secs(5);
