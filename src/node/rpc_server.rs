//! Answers the requests of other nodes' control planes, and receives the messages that those nodes publish.
//!
//! ```text
//!   MEMBERS(messages)            --> core --> thread `hear` --> the pub/sub thread --> subscribers
//!   MEMBERS(facts | copy | keys) --> core --> thread `hear` --> thread `tell`: statistics, or the cores' items --> TOLD: JSON
//! ```
//!
//! A request may take long, so a second thread executes it and no published message waits for it. Both threads sleep while idle.
//! Replies contain statistics, names of keys, and a key's version, size and times, but never a value.
//!
//! Lives here: the server side. Not here: the callers (`control::rpc`, `admin::api::peers`), the content of reports
//! (`statistics::overview`, `statistics::replica_info`).

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded};
use serde::Serialize;

use super::statistics::{Facts, overview, replica_info};
use crate::limits::{FACTS_QUESTIONS_MAX, ITEM_KEY_BYTES_MAX};
use crate::node::control::Cores;
use crate::node::control::rpc::{BUSY, PATIENCE, Request};
use crate::node::disk::sync_cores;
use crate::node::redis::keyspace::Keyspace;
use crate::node::redis::server::cluster::topology::Card;
use crate::node::redis::server::sentinel::election;
use crate::node::redis::server::transfer::Evictions;
use crate::node::redis::{jobs, pubsub};
use crate::node::ring::members::reply;
use crate::node::ring::{upstream_rules, users};
use crate::node::start::{StartError, start_thread};
use crate::node::users::{Editor, spread};
use crate::peer::frame::ToldCode;
use crate::routing::Ticket;
use crate::runtime::os::clock;
use crate::runtime::shared::requests::{ControlRequest, MembersRequest, OwnedControl};

/// Starts both threads. They end with the cores, which pass the requests to them.
///
/// # Errors
/// A thread cannot be started.
pub fn start(
    requests: Receiver<MembersRequest>,
    facts: Arc<Facts>,
    keyspace: Keyspace,
    channels: Sender<ControlRequest>,
) -> Result<(), StartError> {
    let (cores, (sender, questions)) = (keyspace.cores.clone(), bounded(FACTS_QUESTIONS_MAX));
    start_thread("pbcache-tell", move || questions.iter().for_each(|question| answer(&facts, &keyspace, &question)))?;
    start_thread("pbcache-hear", move || {
        for request in requests {
            if let Some(Request::Publish(batch)) = Request::decode(request.verb, &request.value) {
                hear(&cores, &channels, &request, batch);
            } else if let Err(full) = sender.try_send(request) {
                reply(&cores, &full.into_inner(), ToldCode::Refused, BUSY.into());
            }
        }
    })
}

/// Passes the messages that another node has published to the pub/sub thread.
fn hear(cores: &Cores, channels: &Sender<ControlRequest>, request: &MembersRequest, batch: &[u8]) {
    let (queue, ticket) = (&cores.shared.services.channels, Ticket::NOBODY);
    if queue.is_full() {
        return reply(cores, request, ToldCode::Refused, BUSY.into());
    }
    for heard in pubsub::heard(batch) {
        queue.send(channels, ControlRequest::internal(request.core, ticket, OwnedControl::Channels(heard)));
    }
    reply(cores, request, ToldCode::Text, Vec::new());
}

fn answer(facts: &Facts, keyspace: &Keyspace, request: &MembersRequest) {
    let result = Request::decode(request.verb, &request.value).ok_or_else(|| UNKNOWN.into());
    match result.and_then(|request| execute(facts, keyspace, request)) {
        Ok(text) => reply(&keyspace.cores, request, ToldCode::Text, text),
        Err(why) => reply(&keyspace.cores, request, ToldCode::Refused, why.into_bytes()),
    }
}

/// Returns the text of the reply, or the reason for a refusal.
fn execute(facts: &Facts, keyspace: &Keyspace, request: Request<'_>) -> Result<Vec<u8>, String> {
    let cores = &keyspace.cores;
    let scripts = &cores.shared.services.scripts;
    match request {
        Request::Report => json(&overview::report(facts)),
        Request::ReplicaInfo(key) if key.len() <= ITEM_KEY_BYTES_MAX => {
            let copy = replica_info::copy_here(&facts.options, cores, key);
            copy.map(|copy| copy.to_string().into_bytes()).ok_or_else(|| "a core does not answer".into())
        }
        Request::SyncLog => sync_cores(cores, PATIENCE).map(|()| Vec::new()),
        Request::ClusterCard => json(&Card::of(&facts.options, &facts.shared)),
        Request::SentinelCard => json(&election::card(&facts.options, &facts.shared, facts.hindrances().is_empty())),
        Request::Note => Ok(jobs::own_note(cores).into()),
        Request::LoadScript(text) => {
            _ = scripts.add(keyspace.registry, text, true);
            Ok(Vec::new())
        }
        Request::FlushScripts => {
            scripts.flush();
            Ok(Vec::new())
        }
        Request::UsersDigest => Ok(users::digest(cores).into()),
        Request::UpstreamsDigest => Ok(upstream_rules::digest(cores).into()),
        Request::FolderMarks => Ok(upstream_rules::marks(cores).into()),
        Request::Evictions => json(&Evictions::of(cores)?),
        Request::SystemClock => Ok(clock::system_ms().to_string().into()),
        Request::ChangeUsers(lines) => {
            spread::hear(&Editor { cores, ring: &facts.published, author: None }, lines).map(|()| Vec::new())
        }
        Request::ScanKeys(look) => json(&keyspace.look_here(&serde_json::from_slice(look).map_err(|error| error.to_string())?)),
        Request::ReplicaInfo(_) | Request::CompareTables(_) | Request::Order(_) | Request::Publish(_) => Err(UNKNOWN.into()),
    }
}

fn json(value: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(|error| error.to_string())
}

const UNKNOWN: &str = "it does not know this question";
