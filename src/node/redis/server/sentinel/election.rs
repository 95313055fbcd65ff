//! Chooses the node that Sentinel clients are sent to: the owner that has been ready for the longest time.
//!
//! ```text
//!   ready since   a 10:00    b 10:05    c 10:07        master: a
//!   a restarts    a 10:30    b 10:05    c 10:07        master: b, and it stays so
//! ```
//!
//! Each node puts its own time on its card, so all nodes compare the same numbers and need no vote. They may disagree for a moment,
//! or across a partition. That loses nothing, because every node takes writes.
//!
//! A node does not simply name itself: Jedis follows whichever sentinel spoke last, and leaves a dead master only after a
//! `+switch-master` from a living one. Hence also the thread that watches the master while no client asks.
//!
//! Lives here: this choice, and that thread. Not here: cards and their cache (`cluster::topology`), the messages (`events`).

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{Instance, events};
use crate::node::control::rpc::Request;
use crate::node::options::Options;
use crate::node::redis::RedisState;
use crate::node::redis::keyspace::Keyspace;
use crate::node::redis::server::cluster::topology::{CARD_AGE_MAX, Candidacy, Card, Cards, Member, PortKind, Survey};
use crate::node::ring::readiness;
use crate::node::start::{StartError, start_thread};
use crate::runtime::os::clock::unix_ms;
use crate::runtime::shared::Shared;
use crate::sync::lock;

/// One node's part in the choice.
pub(in crate::node) struct Election {
    name: String,
    options: Arc<Options>,
    run_id: String,
    /// Whether nothing is known that keeps this node from being ready. It does not block.
    /// The wrapper keeps the public `RedisState` as safe to unwind as it was.
    seems_ready: AssertUnwindSafe<Box<dyn Fn() -> bool + Send + Sync>>,
    keyspace: Keyspace,
    cards: Cards,
    /// The last roster of the ring that had a master. Its lock keeps the messages in the order of the changes.
    announced: Mutex<Option<Arc<Roster>>>,
}

/// The living nodes that answer for the master's name, in the order in which they would become the master.
pub(super) struct Roster(Vec<Member>);

impl Election {
    /// Starts the thread that watches the master. It ends when the result is dropped. `None` without `--redis_sentinel`.
    pub fn start(
        options: &Options,
        redis: &RedisState,
        seems_ready: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Result<Option<Arc<Self>>, StartError> {
        let Some(sentinel) = redis.keyspace.cores.shared.services.sentinel.options.get() else { return Ok(None) };
        let election = Arc::new(Self {
            name: sentinel.name.clone(),
            options: Arc::new(options.clone()),
            run_id: redis.run_id.clone(),
            seems_ready: AssertUnwindSafe(Box::new(seems_ready)),
            keyspace: redis.keyspace.clone(),
            cards: Cards::default(),
            announced: Mutex::default(),
        });
        let watched = Arc::downgrade(&election);
        start_thread("pbcache-sentinel", move || {
            while watched.upgrade().map(|election| election.hold(&election.survey(None), WATCHED_AGE_MAX)).is_some() {
                std::thread::sleep(WATCH_PAUSE);
            }
        })?;
        Ok(Some(election))
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// For a client that has connected to `called`.
    pub(super) fn survey(&self, called: Option<SocketAddr>) -> Survey {
        Survey::new(&self.options, &self.keyspace.cores.shared, called, &self.run_id)
    }

    /// The roster for a client's question. May wait for other nodes.
    pub(super) fn roster(&self, survey: &Survey) -> Arc<Roster> {
        self.hold(survey, CARD_AGE_MAX)
    }

    /// Finds the master, and tells this node's subscribers if it has changed. Cards other than the master's may be `age_max` old.
    fn hold(&self, survey: &Survey, age_max: Duration) -> Arc<Roster> {
        let mut announced = lock(&self.announced);
        self.note_readiness();
        let known = announced.as_ref().and_then(|roster| roster.first_address());
        let mut roster = self.collect(survey, |address| if Some(address) == known { FRESH } else { age_max });
        // An old card may be that of a node that has died since.
        if roster.first_address().is_none_or(|first| Some(first) != known) {
            roster = self.collect(survey, |_| FRESH);
        }
        let roster = Arc::new(roster);
        // A standalone node has no successor, and its address depends on the client.
        if roster.first_address().is_some()
            && self.keyspace.published.view().is_some()
            && let Some(before) = announced.replace(roster.clone())
        {
            events::announce(&self.options, &self.keyspace.cores, &self.name, &before, &roster);
        }
        roster
    }

    fn collect(&self, survey: &Survey, age_max: impl Fn(&str) -> Duration) -> Roster {
        let own = card(&self.options, &self.keyspace.cores.shared, (self.seems_ready.0)()).unwrap_or_default();
        let mut members = survey.members(own, &self.keyspace, &self.cards, Request::SentinelCard, age_max);
        members.retain(|member| member.card.sentinel.as_ref().is_some_and(|candidacy| candidacy.name == self.name));
        // A proxy node or a leaving one names itself only if no owner is ready. The sort is stable, so ids decide a tie.
        members.sort_by_key(|member| (ready_since_ms(member).is_none(), !member.is_owner, ready_since_ms(member)));
        Roster(members)
    }

    /// Notes the time at which this node becomes ready, and forgets it when the node ceases to be.
    fn note_readiness(&self) {
        let (shared, published) = (&self.keyspace.cores.shared, &self.keyspace.published);
        let since_ms = &shared.services.sentinel.ready_since_ms;
        if !readiness::ask_filled(shared, published) || !(self.seems_ready.0)() {
            since_ms.store(0, Release);
        } else if since_ms.load(Acquire) == 0 && published.check_refusals().is_empty() {
            since_ms.store(unix_ms(), Release);
        }
    }
}

/// This node's card for other sentinels; `None` without `--redis_sentinel`.
pub(in crate::node) fn card(options: &Options, shared: &Shared, seems_ready: bool) -> Option<Card> {
    let services = &shared.services;
    let sentinel = services.sentinel.options.get()?;
    let since_ms = services.sentinel.ready_since_ms.load(Acquire);
    let ready_since_ms = (since_ms != 0 && seems_ready).then_some(since_ms);
    let candidacy = Candidacy { name: sentinel.name.clone(), port: sentinel.port, ready_since_ms };
    Some(Card::of_ports(options, shared, Some(candidacy)))
}

fn ready_since_ms(member: &Member) -> Option<u64> {
    member.card.sentinel.as_ref()?.ready_since_ms
}

impl Roster {
    /// The master for the clients of a kind of port.
    pub fn master(&self, port_kind: PortKind) -> Option<Instance<'_>> {
        self.candidates(port_kind).next()
    }

    /// The master and its successors.
    pub fn candidates(&self, port_kind: PortKind) -> impl Iterator<Item = Instance<'_>> {
        let port_kind = if port_kind == PortKind::Sentinel { PortKind::Redis } else { port_kind };
        self.ready().filter_map(move |member| Instance::at(member, port_kind))
    }

    pub fn other_sentinels(&self, port_kind: PortKind) -> impl Iterator<Item = Instance<'_>> {
        self.0.iter().filter(|member| !member.is_me).filter_map(move |member| Instance::at(member, port_kind))
    }

    pub fn own_id(&self) -> &str {
        self.0.iter().find(|member| member.is_me).map_or("", |member| &member.id)
    }

    fn ready(&self) -> impl Iterator<Item = &Member> {
        self.0.iter().filter(|member| ready_since_ms(member).is_some())
    }

    /// The master's address in the ring.
    fn first_address(&self) -> Option<&str> {
        self.ready().next().map(|member| member.address.as_str())
    }
}

/// The pause between two questions of the thread to the master. Each is a connection, from every node.
const WATCH_PAUSE: Duration = Duration::from_millis(500);
/// How long the thread trusts the cards of the other nodes. This bounds a disagreement after a partition.
const WATCHED_AGE_MAX: Duration = Duration::from_secs(5);
/// The age of a card that counts as current. Clients that reconnect together share one question.
const FRESH: Duration = Duration::from_millis(50);
/// About the time after which the thread gives up a silent master: three pauses, and three questions of 400 ms.
pub(super) const DOWN_AFTER: Duration = Duration::from_secs(3);
