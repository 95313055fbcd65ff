//! The guard against evictions: a full node evicts and still answers OK, so only its counters tell that data was lost.
//!
//! Lives here: comparing the members' counters with those at the start, and the save at the end. Not here: collecting them (`redis::server::transfer`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::connection::{Connection, Reply};
use super::progress::{Progress, Total};
use super::{Stop, requests};
use crate::node::control::units::counted;
use crate::node::disk::SaveState;
use crate::node::redis::server::transfer::{Facts, HEAD};
use crate::runtime::os::clock::unix_ms;

/// The node's limits, and the ring's members at the start of a transfer.
#[derive(Clone)]
pub(super) struct Members {
    pub facts: Facts,
    /// `--allow_eviction`.
    pub may_evict: bool,
}

impl Members {
    /// `node` speaks RESP, and has no open request.
    pub fn ask(node: &mut Connection) -> Result<Self, Stop> {
        let reply = node.ask(&[b"INFO", b"transfer"]).map_err(Stop::Target)?;
        let address = node.address();
        if let Reply::Error(why) = &reply {
            return Err(Stop::Refused(format!("{address} refuses INFO ({why}); give a user that may run it")));
        }
        let facts = reply.text().and_then(|text| serde_json::from_slice(text.strip_prefix(HEAD.as_bytes())?).ok());
        let unknown = || Stop::Refused(format!("{address} is not a node of pbcache 0.9 or later; check --node, or upgrade it"));
        Ok(Self { facts: facts.ok_or_else(unknown)?, may_evict: false })
    }

    /// As [`Self::ask`], but fails unless every member has answered. Call it before the first write.
    pub fn watch(node: &mut Connection) -> Result<Self, Stop> {
        let members = Self::ask(node)?;
        match members.facts.members.iter().find(|(_, counters)| counters.is_none()) {
            Some((id, _)) => Err(Stop::Target(format!(
                "{} does not answer or is older than 0.9, so its evictions cannot be seen; start, upgrade or remove it",
                name(id)
            ))),
            None => Ok(members),
        }
    }

    /// Fails if a member has evicted keys since the start. A member that does not answer passes.
    pub fn check_evictions(&self, now: &Self) -> Result<(), Stop> {
        match self.evictions(now).filter(|_| !self.may_evict) {
            Some(event) => Err(Stop::Refused(format!("{event}; raise its --memory_size, and import again"))),
            None => Ok(()),
        }
    }

    /// Names the first member that has evicted keys since the start.
    fn evictions(&self, now: &Self) -> Option<String> {
        now.facts.members.iter().find_map(|(id, after)| {
            let (before, after) = self.facts.members.get(id).copied().flatten().zip(*after)?;
            let count = after.evicted_count.checked_sub(before.evicted_count).filter(|count| *count > 0)?;
            Some(format!("{} has evicted {} during the import, so data is missing", name(id), counted(count, "key")))
        })
    }

    /// The warning of an import that may evict, and has done so.
    pub fn eviction_warning(&self, node: &mut Connection) -> Result<Option<String>, Stop> {
        if self.may_evict { Ok(self.evictions(&Self::ask(node)?)) } else { Ok(None) }
    }

    /// Fails unless the ring has the same members as at the start, and each of them can tell that it has evicted nothing.
    pub fn verify(&self, node: &mut Connection) -> Result<(), Stop> {
        let now = Self::ask(node)?;
        self.check_evictions(&now)?;
        let doubt = |event: String| Err(Stop::Target(format!("{event}, so data may be missing; run the command again")));
        if !self.facts.members.keys().eq(now.facts.members.keys()) {
            return doubt("the ring's members have changed".into());
        }
        for ((id, before), after) in self.facts.members.iter().zip(now.facts.members.values()) {
            let event = match before.zip(*after) {
                None => "does not answer",
                Some((before, after)) if before.process != after.process => "has restarted",
                Some((before, after))
                    if after.evicted_count < before.evicted_count || after.stored_count < before.stored_count =>
                {
                    "has reset its statistics"
                }
                Some(_) => continue,
            };
            return doubt(format!("{} {event}", name(id)));
        }
        Ok(())
    }

    /// Returns when each member that has a log or snapshots has all keys on its disk, or with a warning if it cannot be asked.
    pub fn save(&self, node: &mut Connection, progress: &Progress) -> Result<Option<String>, Stop> {
        let (number, has_disk) = (getrandom::u64().unwrap_or_else(|_| unix_ms()).to_string(), self.facts.has_disk);
        let warning =
            |why: String| has_disk.then(|| format!("the keys may not be on disk yet, because {why}; run SAVE on each node"));
        progress.begin("saving", Total::None);
        loop {
            requests::check_stop()?;
            let reply = node.ask(&[b"BGSAVE", b"TRANSFER", number.as_bytes()]).map_err(Stop::Target)?;
            let Some(states) = reply.text().and_then(|text| serde_json::from_slice::<BTreeMap<String, SaveState>>(text).ok())
            else {
                return Ok(warning("the node refuses BGSAVE".into()));
            };
            let failure = states
                .iter()
                .find_map(|(id, state)| if let SaveState::Failed(why) = state { Some((name(id), why)) } else { None });
            if let Some((member, why)) = failure {
                let why = why.split(';').next().unwrap_or_default();
                return Err(Stop::Refused(format!(
                    "{member} has not saved the keys ({why}); keep the source until SAVE succeeds there"
                )));
            }
            if !states.values().any(|state| *state == SaveState::Running) {
                let older = states.iter().find(|(_, state)| **state == SaveState::Unknown);
                return Ok(older.and_then(|(id, _)| warning(format!("{} is older than 0.10.26", name(id)))));
            }
            std::thread::sleep(SAVE_PERIOD);
        }
    }
}

const SAVE_PERIOD: Duration = Duration::from_millis(50);

fn name(id: &str) -> String {
    if id.is_empty() { "the node".into() } else { format!("node {id}") }
}
