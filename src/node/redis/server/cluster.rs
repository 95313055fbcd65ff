//! `CLUSTER`: a ring as the clients of a Redis cluster expect it (`--redis_cluster even`, `--placement slots`).
//!
//! ```text
//!   placement hash:    client --slot of the key--> a node --the key's own hash--> its owner        never MOVED or ASK
//!   placement slots:   client --slot of the key--> its owner                                       MOVED after a change (`watch`)
//! ```
//!
//! Such clients add up what all nodes say to DBSIZE, KEYS and SCAN, so in database 0 each node answers these for its own slots.
//!
//! Lives here: the answers. Not here: the rows (`call::builtin::cluster`), who has which slots (`topology`).
//! Forms and the words of errors are those of Redis 7.2, `cluster.c`.

pub(in crate::node) mod topology;
pub(in crate::node) mod watch;

use std::ops::Range;
use std::sync::Arc;

use self::topology::{CARD_AGE_MAX, Card, Cards, Master, PortKind, Survey};
use crate::call::builtin::query::Cluster;
use crate::call::{Answer, parse_integer};
use crate::key::slots::{Placement, SLOTS_COUNT, slot_of};
use crate::node::redis::keyspace::{Keyspace, Share};
use crate::node::redis::{Done, NO_INTEGER, RedisState, Refusal};
use crate::node::state::NodeState;
use crate::runtime::connection::redis::identity::shown;

/// The cluster as one client sees it. Its methods may wait for other nodes, so they belong on a worker.
pub(in crate::node::redis) struct Sight {
    survey: Survey,
    card: Card,
    keyspace: Keyspace,
    cards: Arc<Cards>,
    /// `--disable_dumping`.
    hides_keys: bool,
}

impl Sight {
    /// For the client with this socket, if there is one.
    ///
    /// # Errors
    /// The node has no `--redis_cluster`.
    pub fn of(node: &NodeState, redis: &RedisState, descriptor: Option<i32>) -> Result<Self, Refusal> {
        let (options, shared) = (&node.options, &node.cores.shared);
        Ok(Self {
            card: Card::of(options, shared).ok_or(DISABLED)?,
            survey: Survey::new(options, shared, descriptor.and_then(topology::called_by), &redis.run_id),
            keyspace: redis.keyspace.clone(),
            cards: redis.cards.clone(),
            hides_keys: node.options.dump_disabled,
        })
    }

    /// The slots of this node.
    pub fn own_share(&self) -> Share {
        let masters = self.masters();
        let slots = masters.iter().find(|master| master.member.is_me).map_or(&[][..], |master| &master.slots);
        let are_all_listed = self.keyspace.published.view().is_some_and(|view| {
            view.target.is_none() && !view.has_pins() && with_slots(&masters).count() == view.members().count()
        });
        Share::of(slots, Placement::current() == Placement::Slots && are_all_listed)
    }

    /// Answers a subcommand of `CLUSTER` for a client whose database is at this place.
    pub fn answer(&self, query: Cluster, place: u8, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
        let members = || self.masters().into_iter().map(|master| master.member);
        let own_id = || members().find(|member| member.is_me).map(|member| member.id).unwrap_or_default();
        match query {
            Cluster::KeySlot => answer.integer(slot_of(words[0]).into()),
            Cluster::CountKeys => {
                let slot = slot(words[0])?.ok_or("ERR Invalid slot")?;
                answer.integer(self.keyspace.count_in(place, Share::of_slot(slot))? as i64);
            }
            Cluster::GetKeys if self.hides_keys => return Err("ERR telling names of keys is disabled on this node".into()),
            Cluster::GetKeys => {
                let count = usize::try_from(parse_integer(words[1]).ok_or(NO_INTEGER)?).ok();
                let (slot, count) = slot(words[0])?.zip(count).ok_or("ERR Invalid slot or number of keys")?;
                self.keyspace.keys_in(place, slot, count, answer)?;
            }
            Cluster::MyId => answer.bulk(own_id().as_bytes()),
            Cluster::MyShardId => answer.bulk(topology::id_of(&own_id()).as_bytes()),
            Cluster::Info => answer.verbatim(&info(&self.masters())),
            Cluster::Nodes => answer.verbatim(&self.masters().iter().zip(1..).map(line).collect::<String>()),
            Cluster::Slots => put_slots(&self.masters(), answer),
            Cluster::Shards => put_shards(&self.masters(), self.survey.port_kind, answer),
            Cluster::Links => answer.array(0),
            Cluster::Replicas => self.find(words[0]).map(|()| answer.array(0))?,
            Cluster::FailureReports => self.find(words[0]).map(|()| answer.integer(0))?,
            Cluster::Change => return Err(UNCHANGEABLE.into()),
        }
        Ok(())
    }

    fn masters(&self) -> Vec<Master> {
        self.survey.masters(self.card.clone(), &self.keyspace, &self.cards, CARD_AGE_MAX)
    }

    fn find(&self, id: &[u8]) -> Done {
        let is_known = self.masters().iter().any(|master| master.member.id.as_bytes() == id);
        if is_known { Ok(()) } else { Err(format!("ERR Unknown node {}", shown(id))) }
    }
}

/// All that `READONLY`, `READWRITE` and `ASKING` have to do: every node answers for every key.
pub(in crate::node::redis) fn check_enabled(node: &NodeState) -> Done {
    if node.cores.shared.databases.is_cluster() { Ok(()) } else { Err(DISABLED.into()) }
}

/// `None` for a number that is no slot.
fn slot(word: &[u8]) -> Result<Option<u16>, Refusal> {
    Ok(u16::try_from(parse_integer(word).ok_or(NO_INTEGER)?).ok().filter(|slot| *slot < SLOTS_COUNT))
}

fn with_slots(masters: &[Master]) -> impl Iterator<Item = &Master> {
    masters.iter().filter(|master| !master.slots.is_empty())
}

fn info(masters: &[Master]) -> String {
    let (known, size) = (masters.len(), with_slots(masters).count());
    let epoch = masters.iter().position(|master| master.member.is_me).map_or(0, |index| index + 1);
    format!(
        "cluster_state:ok\r\ncluster_slots_assigned:{SLOTS_COUNT}\r\ncluster_slots_ok:{SLOTS_COUNT}\r\ncluster_slots_pfail:0\r\n\
         cluster_slots_fail:0\r\ncluster_known_nodes:{known}\r\ncluster_size:{size}\r\ncluster_current_epoch:{known}\r\n\
         cluster_my_epoch:{epoch}\r\ncluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\n\
         total_cluster_links_buffer_limit_exceeded:0\r\n"
    )
}

/// A line of `CLUSTER NODES`. Masters have different epochs in Redis; the bus is the client port here.
fn line((master, epoch): (&Master, u32)) -> String {
    let Master { host, port, slots, member } = master;
    let flags = if member.is_me { "myself,master" } else { "master" };
    let slots: String = slots.iter().map(|range| format!(" {}-{}", range.start, range.end - 1)).collect();
    format!("{} {host}:{port}@{port} {flags} - 0 0 {epoch} connected{slots}\n", member.id)
}

fn put_borders(slots: &Range<u16>, answer: &mut Answer<'_>) {
    answer.integer(slots.start.into());
    answer.integer(i64::from(slots.end) - 1);
}

fn put_slots(masters: &[Master], answer: &mut Answer<'_>) {
    let mut ranges: Vec<_> = masters.iter().flat_map(|master| master.slots.iter().map(move |range| (range, master))).collect();
    ranges.sort_unstable_by_key(|(range, _)| range.start);
    answer.array(ranges.len());
    for (range, master) in ranges {
        answer.array(3);
        put_borders(range, answer);
        answer.array(4);
        answer.bulk(master.host.as_bytes());
        answer.integer(master.port.into());
        answer.bulk(master.member.id.as_bytes());
        answer.map(0);
    }
}

fn put_shards(masters: &[Master], port_kind: PortKind, answer: &mut Answer<'_>) {
    answer.array(masters.len());
    for master in masters {
        answer.map(2);
        answer.bulk(b"slots");
        answer.array(2 * master.slots.len());
        master.slots.iter().for_each(|range| put_borders(range, answer));
        answer.bulk(b"nodes");
        answer.array(1);
        answer.map(7);
        let port = if port_kind == PortKind::Tls { "tls-port" } else { "port" };
        ["id", &master.member.id, port].iter().for_each(|text| answer.bulk(text.as_bytes()));
        answer.integer(master.port.into());
        let texts = ["ip", &master.host, "endpoint", &master.host, "role", "master", "replication-offset"];
        texts.iter().for_each(|text| answer.bulk(text.as_bytes()));
        answer.integer(0);
        ["health", "online"].iter().for_each(|text| answer.bulk(text.as_bytes()));
    }
}

/// Clients compare these words, so the remedy (`--redis_cluster even`) cannot be among them.
const DISABLED: &str = "ERR This instance has cluster support disabled";
const UNCHANGEABLE: &str = "ERR the nodes of a ring share the slots evenly; change the ring with `pbcache ring`";
