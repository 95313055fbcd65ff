//! Answers the requests of other nodes' control planes, and receives the messages that those nodes publish.
//!
//! ```text
//!   MEMBERS(messages)            --> core --> thread `hear` --> the pub/sub thread --> subscribers
//!   MEMBERS(subscribers, events) --> core --> thread `hear`
//!   MEMBERS(facts | copy | keys) --> core --> thread `hear` --> thread `tell`: statistics, or the cores' items --> TOLD: JSON
//! ```
//!
//! A request may take long, so a second thread executes it and no published message waits for it. Both threads sleep while idle.
//! Replies contain statistics, names of keys, and a key's version, size and times, but never a value.
//!
//! Lives here: the server side. Not here: the callers (`control::rpc`, `admin::api::peers`), the content of reports
//! (`statistics::overview`, `statistics::replica_info`).

use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use serde::Serialize;

use super::statistics::{Facts, overview, replica_info};
use crate::channel;
use crate::limits::{FACTS_QUESTIONS_MAX, ITEM_KEY_BYTES_MAX};
use crate::node::control::Cores;
use crate::node::control::rpc::{BUSY, PATIENCE, Request};
use crate::node::disk::{Persistence, sync_cores};
use crate::node::redis::keyspace::Keyspace;
use crate::node::redis::pubsub::RemoteSubscribers;
use crate::node::redis::server::cluster::topology::Card;
use crate::node::redis::server::config::events;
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
    start_with(requests, facts, keyspace, Persistence::default(), channels)
}

/// As [`start`], for a node that may have a disk.
pub(super) fn start_with(
    requests: Receiver<MembersRequest>,
    facts: Arc<Facts>,
    keyspace: Keyspace,
    persistence: Persistence,
    channels: Sender<ControlRequest>,
) -> Result<(), StartError> {
    let (cores, (sender, questions)) = (keyspace.cores.clone(), bounded(FACTS_QUESTIONS_MAX));
    let ring = facts.published.clone();
    start_thread("pbcache-tell", move || {
        questions.iter().for_each(|question| answer(&facts, &keyspace, &persistence, &question))
    })?;
    let mut remote = RemoteSubscribers::new(cores.shared.services.scripts.subscribers.clone());
    start_thread("pbcache-hear", move || {
        while let Some(request) = receive(&requests, &mut remote) {
            let text = match Request::decode(request.verb, &request.value) {
                Some(Request::Publish(batch)) => hear(&cores, &channels, &request, batch),
                // Cluster clients add up the counts of all nodes, and the messages of a standalone node reach no other.
                Some(Request::Subscribers(_)) if cores.shared.databases.is_cluster() || ring.view().is_none() => Err(UNKNOWN),
                Some(Request::Subscribers(batch)) => remote.hear(batch, Instant::now()).ok_or(UNKNOWN),
                Some(Request::EventClasses(line)) => events::hear(&cores, line).map(|()| "").ok_or(UNKNOWN),
                _ => {
                    if let Err(full) = sender.try_send(request) {
                        reply(&cores, &full.into_inner(), ToldCode::Refused, BUSY.into());
                    }
                    continue;
                }
            };
            match text {
                Ok(text) => reply(&cores, &request, ToldCode::Text, text.into()),
                Err(why) => reply(&cores, &request, ToldCode::Refused, why.into()),
            }
        }
    })
}

/// Waits for the next request, and meanwhile forgets the subscribers of silent nodes.
fn receive(requests: &Receiver<MembersRequest>, remote: &mut RemoteSubscribers) -> Option<MembersRequest> {
    while let Some(expiry) = remote.expire(Instant::now()) {
        match channel::receive_within(requests, expiry.saturating_duration_since(Instant::now())) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result.ok(),
        }
    }
    channel::receive(requests)
}

/// Passes the messages that another node has published to the pub/sub thread.
fn hear(
    cores: &Cores,
    channels: &Sender<ControlRequest>,
    request: &MembersRequest,
    batch: &[u8],
) -> Result<&'static str, &'static str> {
    let (queue, ticket) = (&cores.shared.services.channels, Ticket::NOBODY);
    if queue.is_full() {
        return Err(BUSY);
    }
    for heard in pubsub::heard(batch) {
        queue.send(channels, ControlRequest::internal(request.core, ticket, OwnedControl::Channels(heard)));
    }
    Ok("")
}

fn answer(facts: &Facts, keyspace: &Keyspace, persistence: &Persistence, request: &MembersRequest) {
    let result = Request::decode(request.verb, &request.value).ok_or_else(|| UNKNOWN.into());
    match result.and_then(|request| execute(facts, keyspace, persistence, request)) {
        Ok(text) => reply(&keyspace.cores, request, ToldCode::Text, text),
        Err(why) => reply(&keyspace.cores, request, ToldCode::Refused, why.into_bytes()),
    }
}

/// Returns the text of the reply, or the reason for a refusal.
fn execute(facts: &Facts, keyspace: &Keyspace, persistence: &Persistence, request: Request<'_>) -> Result<Vec<u8>, String> {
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
        Request::Save(name) => json(&persistence.save_named(serde_json::from_slice(name).map_err(|_| UNKNOWN)?, cores)),
        Request::SystemClock => Ok(clock::system_ms().to_string().into()),
        Request::ChangeUsers(lines) => {
            spread::hear(&Editor { cores, ring: &facts.published, author: None }, lines).map(|()| Vec::new())
        }
        Request::ScanKeys(look) => json(&keyspace.look_here(&serde_json::from_slice(look).map_err(|error| error.to_string())?)),
        Request::ReplicaInfo(_) | Request::CompareTables(_) | Request::Order(_) => Err(UNKNOWN.into()),
        Request::Publish(_) | Request::Subscribers(_) | Request::EventClasses(_) => Err(UNKNOWN.into()),
    }
}

fn json(value: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(|error| error.to_string())
}

const UNKNOWN: &str = "it does not know this question";
