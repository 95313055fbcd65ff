//! Keeps the cores' map of the slots current, on a node with `--placement slots`.
//!
//! ```text
//!   view, gossip, cards --four times a second--> map --changed--> published --unchanged for two seconds--> published as stable
//! ```
//!
//! Lives here: this thread. Not here: the division of the slots (`topology`), the redirects (`connection::redis::redirects`).

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::topology::{self, Card, Cards, Master, Member, PortKind, Survey};
use crate::key::slots::{Placement, SLOTS_COUNT};
use crate::node::control::rpc::Request;
use crate::node::options::Options;
use crate::node::redis::RedisState;
use crate::node::redis::keyspace::Keyspace;
use crate::node::start::{StartError, start_thread};
use crate::placement::ViewId;
use crate::runtime::shared::slot_map::{Addresses, ForPort, SlotMap};

/// The sources of the map.
pub(in crate::node) struct Watch {
    options: Options,
    keyspace: Keyspace,
    cards: Arc<Cards>,
    run_id: String,
}

/// The state from which the latest map was built.
struct Seen {
    view: Option<ViewId>,
    members: Vec<Member>,
    /// When the map itself last changed.
    changed_at: Instant,
}

impl Watch {
    /// Starts the thread. It ends when the result is dropped. `None` if the node redirects no client.
    pub fn start(options: &Options, redis: &RedisState) -> Result<Option<Arc<Self>>, StartError> {
        let RedisState { keyspace, cards, run_id, .. } = redis;
        if Placement::current().is_hash() || !keyspace.cores.shared.databases.is_cluster() {
            return Ok(None);
        }
        let watch = Arc::new(Self {
            options: options.clone(),
            keyspace: keyspace.clone(),
            cards: cards.clone(),
            run_id: run_id.clone(),
        });
        let watched = Arc::downgrade(&watch);
        start_thread("pbcache-slots", move || {
            let mut seen = Seen { view: None, members: Vec::new(), changed_at: Instant::now() };
            while watched.upgrade().map(|watch| watch.refresh(&mut seen)).is_some() {
                std::thread::sleep(PAUSE);
            }
        })?;
        Ok(Some(watch))
    }

    fn refresh(&self, seen: &mut Seen) {
        let (options, shared) = (&self.options, &self.keyspace.cores.shared);
        let (survey, published) = (Survey::new(options, shared, None, &self.run_id), &shared.services.ring.slots);
        let Some(card) = Card::of(options, shared) else { return };
        let view = self.keyspace.published.view().map(|view| view.id());
        let members = survey.members(card.clone(), &self.keyspace, &self.cards, Request::ClusterCard, |_| CARD_AGE_MAX);
        let old = published.map();
        if (view, &members) != (seen.view, &seen.members) {
            (seen.view, seen.members) = (view, members);
            let is_new = |map: &SlotMap| old.as_ref().is_none_or(|old| old.owners != map.owners || old.masters != map.masters);
            if let Some(map) = self.map(&survey.masters(card, &self.keyspace, &self.cards, CARD_AGE_MAX)).filter(is_new) {
                seen.changed_at = Instant::now();
                published.publish(map);
            }
        } else if let Some(old) = old.filter(|old| !old.is_stable && seen.changed_at.elapsed() >= STABLE_AFTER) {
            published.publish(SlotMap { is_stable: true, ..SlotMap::clone(&old) });
        }
    }

    fn map(&self, masters: &[Master]) -> Option<SlotMap> {
        let options = &self.options;
        let own = masters.iter().position(|master| master.member.is_me)? as u16;
        let (mut owners, width) = (vec![0; options.buckets as usize], usize::from(SLOTS_COUNT) / options.buckets as usize);
        for (index, master) in (0..).zip(masters) {
            master
                .slots
                .iter()
                .for_each(|range| owners[usize::from(range.start) / width..usize::from(range.end) / width].fill(index));
        }
        let own_count = owners.iter().filter(|&&owner| owner == own).count();
        let masters = masters.iter().map(|master| self.addresses(master)).collect();
        Some(SlotMap { owners, masters, own, own_count, is_stable: false })
    }

    fn addresses(&self, master: &Master) -> Addresses {
        let port_kinds =
            [(topology::tls_port(&self.keyspace.cores.shared), PortKind::Tls), (self.options.redis_port, PortKind::Redis)];
        let for_port = |(own_port, port_kind): (Option<u16>, PortKind)| {
            let address = master.member.endpoint(port_kind).map(|(host, port)| format!("{host}:{port}"));
            Some(ForPort { own_port: own_port?, address })
        };
        Addresses {
            main: format!("{}:{}", master.host, master.port),
            others: port_kinds.into_iter().filter_map(for_port).collect(),
        }
    }
}

const PAUSE: Duration = Duration::from_millis(250);
/// A new member table reaches all nodes within about a second.
const STABLE_AFTER: Duration = Duration::from_secs(2);
/// Each node asks every other one this often. Clients that ask for the slots keep the cards fresher.
const CARD_AGE_MAX: Duration = Duration::from_secs(5);
