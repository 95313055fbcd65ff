//! Puts the settings of the member table into effect on a running node.
//!
//! Lives here: the effects, and this node's report. Not here: the values (`options::ring_settings`), who changes them (`ring::settings`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::control::Cores;
use super::disk::Persistence;
use super::options::Config;
use super::options::ring_settings::{Named, POLICY, RingSettings};
use super::ordered;
use super::ring::RingPlan;
use super::ring::members::RingState;
use super::ring::settings::{Report, Target};
use crate::call::Registry;
use crate::call::databases::Databases;
use crate::engine::{Order, Victims};
use crate::limits::DATABASES_MAX;
use crate::membership::table::Table;
use crate::runtime::core::Core;

/// A running node, with the settings that are in effect.
pub(super) struct Applier {
    pub cores: Cores,
    pub published: Arc<RingState>,
    pub persistence: Persistence,
    pub ordered: Arc<ordered::Threads>,
    pub registry: &'static Registry,
    pub plan: RingPlan,
    pub config: Config,
    /// The values of the node's own options.
    pub given: Named,
    pub settings: RingSettings,
}

impl Target for Applier {
    fn apply(&mut self, table: &Table) {
        let next = match RingSettings::new(&self.given, table.settings()) {
            Ok(next) => next,
            Err(why) => return log::error!("the ring's settings do not fit this node's, which stay as they are: {why}"),
        };
        let before = std::mem::replace(&mut self.settings, next.clone());
        next.configure(&mut self.config);
        // A client may have changed the policy of this node alone, before the table had one.
        let is_of_ring = table.settings().get(POLICY).is_some();
        let mut has_ring_policy = self.published.has_ring_policy();
        if std::mem::replace(&mut *has_ring_policy, is_of_ring) || is_of_ring {
            set_policy(&self.cores, next.policy.unwrap_or("allkeys-lfu"));
        }
        drop(has_ring_policy);
        if next.serves_in_minority != before.serves_in_minority {
            let serves = next.serves_in_minority;
            self.published.serves_in_minority.store(serves, Relaxed);
            self.cores
                .tell_all(move |core| core.context.shard.cluster.iter_mut().for_each(|ring| ring.serves_in_minority = serves));
        }
        let is_changed = |number: &u8| next.databases.words_of(*number) != before.databases.words_of(*number);
        let changed: Vec<u8> = next.added.iter().copied().filter(is_changed).collect();
        if changed.is_empty() && next.conflicts == before.conflicts {
            return;
        }
        if next.databases.ordered.keys != before.databases.ordered.keys {
            self.add_ordered(table);
        }
        let databases = self.cores.shared.databases;
        changed.iter().for_each(|number| self.add_database(*number));
        next.conflicts.apply(&self.cores.shared, &self.config.options);
        self.cores.tell_all(move |core| core.context.shard.engine.number(databases));
    }

    fn report(&self) -> Report {
        let mut values = self.settings.named.clone();
        let policy = self.cores.shared.services.settings.control().policy;
        values.extend((!policy.is_empty()).then(|| (POLICY.into(), policy.into())));
        Report { values, ring: Named::new(), used: self.cores.ask(used_numbers).into_iter().flatten().collect() }
    }
}

impl Applier {
    /// Starts the ordered thread if it is the first such database. The thread comes first, because requests follow at once.
    fn add_ordered(&mut self, table: &Table) {
        let shared = &self.cores.shared;
        if shared.services.ordered.get().is_none() {
            self.plan.view = self.published.view();
            self.plan.begun.iter_mut().for_each(|begun| begun.table = table.clone());
            self.published.health().is_added = true;
            self.ordered.add(&self.config, &self.plan, &self.cores, &self.published, self.registry);
        } else {
            ordered::folder::note_together(&self.config);
        }
        shared.databases.ordered.replace(self.config.ordered.keys.clone());
    }

    fn add_database(&self, number: u8) {
        let databases: &'static Databases = self.cores.shared.databases;
        let properties = self.settings.databases.properties.iter().find(|(other, _)| *other == number).map(|(_, how)| *how);
        let former = databases.place_of(number);
        databases.set_properties(number, properties.unwrap_or_default());
        if databases.place_of(number) == former {
            return;
        }
        // A client that has selected the database since the check would write to its former place.
        self.cores.tell_all(move |core| {
            let clients =
                core.connections.iter().filter(|(_, client)| client.told().is_some_and(|told| told.database == former));
            clients.map(|(index, _)| index as u32).collect::<Vec<_>>().into_iter().for_each(|index| core.dismiss(index));
        });
        self.persistence.handle_places();
    }
}

/// The plain databases in which a core has keys or Redis clients. In a ring, their numbers are their places.
fn used_numbers(core: &mut Core) -> BTreeSet<u8> {
    let census = core.context.shard.engine.census(core.context.now);
    let with_keys = census.databases.into_iter().filter(|(_, count)| count.keys > 0).map(|(place, _)| place);
    let selected = core.connections.iter().filter_map(|(_, client)| Some(client.told()?.database));
    with_keys.chain(selected).filter(|place| *place < DATABASES_MAX).collect()
}

/// Sets `maxmemory-policy` on this node. The name says which keys may go; their order is the engine's own, except under `volatile-ttl`.
pub(super) fn set_policy(cores: &Cores, policy: &'static str) {
    let victims = match policy.split('-').next() {
        Some("allkeys") => Victims::All,
        Some("volatile") if policy == "volatile-ttl" => Victims::Expiring(Order::NearestExpiry),
        Some("volatile") => Victims::Expiring(Order::LeastUsed),
        _ => Victims::None,
    };
    cores.tell_all(move |core| core.context.shard.engine.choose_victims(victims));
    cores.shared.services.settings.control().policy = policy;
}
