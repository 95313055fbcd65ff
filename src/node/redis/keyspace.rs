//! All keys of a database: SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB.
//!
//! ```text
//!   cursor, 53 bits:  | node 10 | core 8 | merges 7 | line 28 |       a place in the index of one core of one node
//!
//!   node 0: core 0, core 1, ..    node 1: core 0, ..    end: 0        in the order of the nodes' ids, whoever is asked
//! ```
//!
//! Clients read cursors as doubles: none is larger than these hold. A core that has shrunk its index meanwhile begins again, so that a key that is
//! there all the time comes at least once. In a ring several nodes have a key; the first of them that is there tells of it.
//! A pattern that begins with a hash tag is looked for on the one core that has the tag.
//!
//! Lives here: walks over the keys of a node and of its ring. Not here: the walk over one core's (`engine`), why KEYS, DBSIZE and
//! FLUSHDB meet each key once while the ring changes (`exact`), why SCAN survives the death of a node (`stages`), FLUSHDB (`flush`),
//! RANDOMKEY (`random`), whole walks on a standalone node (`alone`).

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use self::exact::Tellers;
use self::names::Names;
pub(super) use self::share::Share;
use self::stages::Stages;
use super::super::control::Cores;
use super::definitions::query_of;
use super::key_counts::Census;
use super::{Done, NO_INTEGER, Refusal, SYNTAX, unknown, written};
use crate::call::builtin::query::{self, Query};
use crate::call::{Answer, Registry, parse_integer};
use crate::cluster::Cluster;
use crate::cluster::view::{Node, PeerId, View};
use crate::engine::{Cursor, Entry};
use crate::key::{self, Key, database_of};
use crate::node::control::rpc::{self, Caller, Request, RpcClient};
use crate::node::ring::members::RingState;
use crate::runtime::context::teller_of;
use crate::runtime::core::Core;
use crate::runtime::shared::requests::OwnedQuestion;
use crate::shard::Shard;
use crate::time::Timestamp;
use crate::types::glob;

mod alone;
mod exact;
mod flush;
pub(super) mod losers;
mod names;
mod random;
mod share;
mod stages;

old_paths!(node::redis::keyspace);

/// The keys of a node, and of its ring.
#[derive(Clone)]
pub struct Keyspace {
    /// The cores of this node.
    pub cores: Cores,
    /// The members of the ring.
    pub published: Arc<RingState>,
    /// How other nodes are asked; `None` where there can be none.
    pub caller: Option<Caller>,
    /// The registry of types.
    pub registry: &'static Registry,
}

/// The filter and the cursor of a walk over keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Look {
    /// Names are wanted, of this database.
    names_of: Option<u8>,
    /// Only those that match.
    pattern: Option<Vec<u8>>,
    /// Only those of this type.
    kind: Option<String>,
    /// Only keys of these slots are named and counted.
    #[serde(flatten)]
    share: Share,
    /// The keys are about to be deleted: loads under way must not be stored. A node of an older release has no loads.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    ends_loads: bool,
    /// The walk is to meet each key once. A node of an older release goes by its own view instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tellers: Option<Tellers>,
    /// Only the keys that the node with this hash ranks first for. A node of an older release tells of all its keys instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_owner: Option<u64>,
    /// The walk runs without the global lock of a standalone node, and is void if it could see a part of a request.
    #[serde(skip)]
    is_unlocked: bool,
    /// On a standalone node, each core deletes the keys that it finds, and names them only if that has failed.
    #[serde(skip)]
    deletes: bool,
    /// Where the walk goes on.
    core: usize,
    spot: u64,
    /// About how many items are looked at.
    budget: u32,
}

/// The result of a walk over keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matches {
    names: Vec<Vec<u8>>,
    /// By database, unless names are wanted.
    tallies: BTreeMap<u8, Tally>,
    /// Where to go on; `None` at the end of the node.
    next: Option<(usize, u64)>,
    /// The walk must begin again: the node has another ring than `Look::tellers`, its index has shrunk, or a core is not ready for it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_void: bool,
    /// The node still gets its share from others. Told only to a walk with `Look::tellers`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_filling: bool,
}

/// How many keys there are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// All.
    pub keys: u64,
    /// Those that will end.
    pub expires: u64,
    /// In how many seconds, together.
    pub ttl_s: u64,
}

impl Tally {
    fn count(&mut self, remaining_s: Option<u32>) {
        self.keys += 1;
        self.expires += u64::from(remaining_s.is_some());
        self.ttl_s += u64::from(remaining_s.unwrap_or(0));
    }
}

impl Look {
    /// The routing hash of all names that can match, if the pattern begins with a hash tag without wildcards.
    fn only_hash(&self) -> Option<u64> {
        let pattern = self.pattern.as_deref().filter(|pattern| pattern.starts_with(b"{"))?;
        let tag = &pattern[..=memchr::memchr(b'}', pattern)?];
        let is_literal = tag.len() > 2 && !tag.iter().any(|byte| b"*?[\\".contains(byte));
        Key::named(tag, self.names_of?).filter(|_| is_literal).map(|key| key.hash)
    }
}

impl Keyspace {
    /// Whether there are no other nodes.
    pub fn is_alone(&self) -> bool {
        self.published.view().is_none()
    }

    /// The client for requests to other nodes; `None` where there can be none.
    pub(super) fn rpc_client(&self) -> Option<RpcClient> {
        self.caller.clone().map(|caller| RpcClient::of_node(caller, &self.cores.shared))
    }

    /// The answer to a command.
    pub fn answer(&self, question: &OwnedQuestion) -> Vec<u8> {
        written(question, |words, answer| match query_of(question.name) {
            Some(Query::Keyspace(query)) => self.execute(query, question.database, None, &words[1..], answer),
            _ => Err(unknown(question)),
        })
    }

    /// With a `share`, SCAN, KEYS and DBSIZE see only the keys of its slots.
    pub(super) fn execute(
        &self,
        query: query::Keyspace,
        database: u8,
        share: Option<Share>,
        words: &[&[u8]],
        answer: &mut Answer<'_>,
    ) -> Done {
        if self.cores.shared.databases.ordered.has(database) {
            return Err(crate::call::databases::hash_tag::NOT_ALONE.into());
        }
        let look = Look { names_of: Some(database), share: share.unwrap_or_default(), ..Look::default() };
        match query {
            query::Keyspace::Scan => self.scan(look, words, answer)?,
            query::Keyspace::Keys => self.keys(&Look { pattern: Some(words[0].to_vec()), ..look }, usize::MAX, answer)?,
            query::Keyspace::DbSize => answer.integer(self.count_in(database, look.share)? as i64),
            query::Keyspace::RandomKey => match self.random(&look)? {
                Some(name) => answer.bulk(&name),
                None => answer.null(),
            },
            query::Keyspace::FlushDb => self.flush(database, words).map(|()| answer.ok())?,
        }
        Ok(())
    }

    /// Answers SCAN or RANDOMKEY on a standalone node without the global lock. `None` if the command needs the lock.
    pub(super) fn try_unlocked(&self, query: query::Keyspace, question: &OwnedQuestion) -> Option<Vec<u8>> {
        let (look, mut is_done) = (Look { names_of: Some(question.database), is_unlocked: true, ..Look::default() }, false);
        let bytes = written(question, |words, answer| {
            is_done = match query {
                query::Keyspace::Scan => self.scan(look, &words[1..], answer).is_ok(),
                query::Keyspace::RandomKey => self.draw(&look)?.inspect(|name| answer.bulk(name)).is_some(),
                _ => false,
            };
            Ok(())
        });
        is_done.then_some(bytes)
    }

    /// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
    fn scan(&self, look: Look, words: &[&[u8]], answer: &mut Answer<'_>) -> Result<(), Refusal> {
        let cursor =
            std::str::from_utf8(words[0]).ok().and_then(|text| text.parse::<u64>().ok()).ok_or("ERR invalid cursor")?;
        let mut look = Look { budget: 10, ..look };
        for option in words[1..].chunks(2) {
            let &[option, value] = option else { return Err(SYNTAX.into()) };
            if option.eq_ignore_ascii_case(b"match") {
                look.pattern = Some(value.to_vec()).filter(|pattern| pattern != b"*");
            } else if option.eq_ignore_ascii_case(b"type") {
                look.kind = Some(String::from_utf8_lossy(value).to_ascii_lowercase());
            } else if option.eq_ignore_ascii_case(b"count") {
                let count = parse_integer(value).ok_or(NO_INTEGER)?;
                look.budget = u32::try_from(count).map_or(LOOKS_MAX, |count| count.min(LOOKS_MAX));
                if count < 1 {
                    return Err(SYNTAX.into());
                }
            } else {
                return Err(SYNTAX.into());
            }
        }
        let stages = Stages::of(self.nodes(), NODE_MAX as usize + 1).filter(|_| look.only_hash().is_none());
        let Step { found, next } = match stages.zip(self.published.view()) {
            Some((stages, view)) => self.scan_stage(&view, stages, look, RingCursor::of_cursor(cursor))?,
            None => self.scan_node(look, RingCursor::of_cursor(cursor))?,
        };
        if found.is_void {
            return Err("TRYAGAIN a core does not answer, as during a long script; repeat this cursor".into());
        }
        answer.array(2);
        answer.bulk(next.map_or(0, RingCursor::cursor).to_string().as_bytes());
        answer.array(found.names.len());
        found.names.iter().for_each(|name| answer.bulk(name));
        Ok(())
    }

    /// A step of a scan whose cursor names a node, which tells of the keys that it serves now.
    fn scan_node(&self, look: Look, mut place: RingCursor) -> Result<Step, Refusal> {
        let nodes = self.nodes_for(&look);
        if nodes.len() < self.nodes() && !nodes.contains(&place.node) {
            // The walk begins, or the tag has gone to another node.
            place = RingCursor::start_of(nodes.start);
        }
        let found = self.look(place.node, &Look { core: place.core, spot: place.spot, ..look })?;
        Ok(Step::new(found, place, Some(place.node + 1).filter(|next| *next < nodes.end)))
    }

    /// A step of a scan whose cursor names a stage.
    fn scan_stage(&self, view: &View, stages: Stages, look: Look, mut place: RingCursor) -> Result<Step, Refusal> {
        let only = view.nodes.iter().position(|node| node.peer == view.me).filter(|_| look.share.is_own);
        if let Some(own) = only.filter(|&own| own != place.node) {
            place = RingCursor::start_of(own);
        }
        let mut stage = stages.stage(place.node);
        let Some(owner) = view.nodes.get(stage.owner) else { return self.scan_node(look, place) };
        let is_down = |node: &Node| node.peer != view.me && self.is_away(node.peer);
        if stage.heir.is_none() && is_down(owner) {
            stage = stages.without(stage.owner);
            place = RingCursor::start_of(stages.number(stage));
        }
        let look = Look { first_owner: Some(owner.node_hash), core: place.core, spot: place.spot, ..look };
        let found = match stage.heir {
            Some(heir) => self.look(heir, &look)?,
            None if owner.peer == view.me => self.look_here(&look),
            None => self.look_there(owner, &look)?,
        };
        Ok(Step::new(found, place, stages.after(stage).filter(|_| only.is_none()).map(|next| stages.number(next))))
    }

    /// `CLUSTER GETKEYSINSLOT`.
    pub(super) fn keys_in(&self, database: u8, slot: u16, count_max: usize, answer: &mut Answer<'_>) -> Done {
        self.keys(&Look { names_of: Some(database), share: Share::of_slot(slot), ..Look::default() }, count_max, answer)
    }

    /// How many keys of a database these slots have.
    pub(super) fn count_in(&self, database: u8, share: Share) -> Result<u64, Refusal> {
        let tallies = if share.is_all() { self.tallies()? } else { self.count(&Look { share, ..Look::default() })? };
        Ok(tallies.get(&database).map_or(0, |tally| tally.keys))
    }

    fn keys(&self, look: &Look, count_max: usize, answer: &mut Answer<'_>) -> Result<(), Refusal> {
        let mut names = self.look_at_all(look, |names: &mut Names, found| {
            found.names.iter().for_each(|name| names.push(name));
            if names.count() >= count_max {
                names.sort_and_dedup();
            }
            names.bytes() <= KEYS_BYTES_MAX && names.count() < count_max
        })?;
        if names.bytes() > KEYS_BYTES_MAX {
            return Err("ERR the keys that match are longer than 64 MB together; use SCAN".into());
        }
        // A node of an older release may tell of a key that another one has told of.
        names.sort_and_dedup();
        answer.array(names.count().min(count_max));
        names.iter().take(count_max).for_each(|name| answer.bulk(name));
        Ok(())
    }

    /// How many keys there are, by database. Walks over them in a ring, and over a few while expired ones wait for their removal.
    pub fn tallies(&self) -> Result<BTreeMap<u8, Tally>, Refusal> {
        if let Some(census) = self.census_if_alone().filter(Census::suffices) {
            return Ok(census.tallies);
        }
        self.count(&Look::default())
    }

    fn count(&self, look: &Look) -> Result<BTreeMap<u8, Tally>, Refusal> {
        self.look_at_all(look, |tallies, found| {
            add(tallies, &found.tallies);
            true
        })
    }

    /// The same of what this node tells of.
    pub fn own_tallies(&self) -> BTreeMap<u8, Tally> {
        let (mut tallies, mut look) = (BTreeMap::new(), Look { budget: LOOKS_MAX, ..Look::default() });
        loop {
            let found = self.look_here(&look);
            add(&mut tallies, &found.tallies);
            let Some((core, spot)) = found.next else { return tallies };
            (look.core, look.spot) = (core, spot);
        }
    }

    /// As `own_tallies` in bounded time. Among many keys it may count expired ones, as Redis does, and in a ring it is an estimate.
    pub(super) fn quick_tallies(&self) -> BTreeMap<u8, Tally> {
        let Some(census) = Census::take(&self.cores) else { return BTreeMap::new() };
        let Some(view) = self.published.view() else { return census.tallies };
        if (1..=WALKED_KEYS_MAX).contains(&census.keys_count())
            && let Matches { tallies, next: None, .. } = self.look_here(&Look { budget: LOOKS_MAX, ..Look::default() })
        {
            return tallies;
        }
        census.share(view.ring.redundancy().min(view.nodes.len()) as u64)
    }

    fn census_if_alone(&self) -> Option<Census> {
        self.is_alone().then(|| Census::take(&self.cores)).flatten()
    }

    /// Nodes that have keys.
    fn nodes(&self) -> usize {
        self.published.view().map_or(1, |view| view.nodes.len())
    }

    /// The places of the nodes that may tell of a name that matches.
    fn nodes_for(&self, look: &Look) -> Range<usize> {
        let teller = look.only_hash().zip(self.published.view()).and_then(|(hash, view)| {
            let peer = self.cores.ask_one(0, move |core| teller_of(core.context.shard.cluster.as_ref()?, hash))??;
            view.nodes.iter().position(|node| node.peer == peer)
        });
        teller.map_or(0..self.nodes(), |node| node..node + 1)
    }

    /// The cores that may have a name that matches.
    fn cores_for(&self, look: &Look) -> Range<usize> {
        let only = look.only_hash().and_then(|hash| self.cores.ask_one(0, move |core| core.context.shard.routes.core_of(hash)));
        only.map_or(0..self.cores.inboxes.len(), |core| usize::from(core.0)..usize::from(core.0) + 1)
    }

    /// Looks at every key once, in pieces, until `take` has enough. A walk that a change of the ring makes void begins again with a new `T`.
    fn look_at_all<T: Default>(&self, look: &Look, mut take: impl FnMut(&mut T, Matches) -> bool) -> Result<T, Refusal> {
        let (mut waited, mut is_repeated) = (Duration::ZERO, false);
        for _ in 0..WALKS_MAX {
            let view = self.published.view();
            let (tellers, began) = (self.tellers(view.as_deref()), Instant::now());
            let walked = match is_repeated {
                false => self.walk(view.as_deref(), look, (&tellers, false), &mut take),
                true => self.agree(view.as_deref(), &tellers).and_then(|agreed| {
                    let Some(agreed) = agreed else {
                        waited += began.elapsed() + AGREEMENT_PAUSE;
                        return Ok(None);
                    };
                    self.walk(view.as_deref(), look, (&agreed, true), &mut take)
                }),
            };
            match walked {
                Ok(Some(all)) => return Ok(all),
                Err(refusal) if self.tellers(self.published.view().as_deref()) == tellers => return Err(refusal),
                _ if waited >= AGREEMENT_WAIT => break,
                _ if is_repeated => std::thread::sleep(AGREEMENT_PAUSE),
                _ => is_repeated = true,
            }
        }
        Err("TRYAGAIN the nodes do not agree on the owners of keys; try again when the ring is settled".into())
    }

    /// The ring and the absent nodes as this node sees them.
    fn tellers(&self, view: Option<&View>) -> Tellers {
        let others = view.into_iter().flat_map(|view| view.nodes.iter().filter(|node| node.peer != view.me));
        let away = others.filter(|node| self.is_away(node.peer)).map(|node| node.node_hash).collect();
        Tellers { ring: Tellers::ring_of(view), away, filling: Vec::new() }
    }

    /// Adds the nodes that are filling. `None` if some node has another ring.
    fn agree(&self, view: Option<&View>, tellers: &Tellers) -> Result<Option<Tellers>, Refusal> {
        let (mut agreed, look) = (tellers.clone(), Look { tellers: Some(tellers.clone()), budget: 1, ..Look::default() });
        for (node, is_own) in view.into_iter().flat_map(|view| serving(view, tellers)) {
            let found = if is_own { self.look_here(&look) } else { self.look_there(node, &look)? };
            if found.is_void {
                return Ok(None);
            }
            agreed.filling.extend(found.is_filling.then_some(node.node_hash));
        }
        // A node of an older release does not tell of keys in a filling node's place, so that node must.
        if !agreed.filling.is_empty() && self.has_node_without_tellers(view, tellers)? {
            agreed.filling.clear();
        }
        Ok(Some(agreed))
    }

    /// Whether some node ignores `Look::tellers`: it does not void a walk that names another ring.
    fn has_node_without_tellers(&self, view: Option<&View>, tellers: &Tellers) -> Result<bool, Refusal> {
        let look = Look { tellers: Some(Tellers { ring: None, ..tellers.clone() }), budget: 1, ..Look::default() };
        for (node, is_own) in view.into_iter().flat_map(|view| serving(view, tellers)) {
            if !is_own && !self.look_there(node, &look)?.is_void {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// One walk over all nodes, side by side. `None` if it is void, or meets a node that is filling before `agree` has listed those.
    fn walk<T: Default>(
        &self,
        view: Option<&View>,
        look: &Look,
        (tellers, is_agreed): (&Tellers, bool),
        take: &mut impl FnMut(&mut T, Matches) -> bool,
    ) -> Result<Option<T>, Refusal> {
        let (mut all, first) = (T::default(), Look { budget: LOOKS_MAX, tellers: Some(tellers.clone()), ..look.clone() });
        let Some(view) = view else { return Ok(self.walk_cores(first, &mut |found| take(&mut all, found)).then_some(all)) };
        let is_own = look.share.is_own && tellers.filling.is_empty();
        let only = look.only_hash().map_or(is_own.then_some(view.me), |hash| tellers.of(view, hash));
        let asked = serving(view, tellers).filter(|(node, _)| only.is_none_or(|only| only == node.peer));
        let mut open: Vec<_> = asked.map(|(node, is_own)| ((!is_own).then_some(node), first.clone())).collect();
        while !open.is_empty() {
            let pieces = rpc::at_once(&open, |(other, look)| {
                Some(other.map_or_else(|| Ok(self.look_here(look)), |node| self.look_there(node, look)))
            });
            for ((other, look), found) in std::mem::take(&mut open).into_iter().zip(pieces.into_iter().flatten()) {
                let found = found?;
                if found.is_void || (found.is_filling && !is_agreed) {
                    return Ok(None);
                }
                open.extend(found.next.map(|(core, spot)| (other, Look { core, spot, ..look })));
                if !take(&mut all, found) {
                    return Ok(Some(all));
                }
            }
        }
        Ok(Some(all))
    }

    /// Looks at a piece of the keys of a node: the one in this place among all. One that is away has nothing that others do not tell of.
    fn look(&self, node: usize, look: &Look) -> Result<Matches, Refusal> {
        let Some(view) = self.published.view() else { return Ok(self.look_here(look)) };
        match view.nodes.get(node) {
            Some(node) if node.peer == view.me => Ok(self.look_here(look)),
            Some(node) if !self.is_away(node.peer) => self.look_there(node, look),
            _ => Ok(Matches::default()),
        }
    }

    fn is_away(&self, peer: PeerId) -> bool {
        let is_away =
            move |cluster: &Cluster| !cluster.view.has(peer) || cluster.links.is_away(peer, 0, cluster.view.ring.buckets());
        self.cores.ask_one(0, move |core| core.context.shard.cluster.as_deref().is_some_and(is_away)) != Some(false)
    }

    /// Looks at a piece of the keys of another node.
    fn look_there(&self, node: &Node, look: &Look) -> Result<Matches, Refusal> {
        let Some(client) = self.rpc_client() else { return Ok(Matches::default()) };
        let asked = serde_json::to_vec(look).map_err(|error| format!("ERR {error}"))?;
        let unclear = |why: String| format!("ERR the node {} does not tell of its keys: {why}", node.entry.id.as_str());
        match self.published.connections.call(&client, &node.entry.address, Request::ScanKeys(&asked)) {
            Ok(rpc::PeerReply::Text(text)) => {
                let mut found: Matches = serde_json::from_str(&text).map_err(|error| unclear(error.to_string()))?;
                found.names.retain(|name| look.share.contains(name));
                Ok(found)
            }
            Ok(rpc::PeerReply::Refused(why)) => Err(unclear(why)),
            Ok(rpc::PeerReply::Table(_)) => Err(unclear("it answers something else".into())),
            Err(error) => Err(unclear(error.at(&node.entry.address))),
        }
    }

    /// Looks at a piece of the keys of this node.
    pub fn look_here(&self, look: &Look) -> Matches {
        let (mut all, mut left, mut bytes) = (Matches::default(), look.budget.clamp(1, LOOKS_MAX), 0);
        if look.tellers.is_some() && (look.core, look.spot) == (0, 0) && !self.is_alone() {
            let lacks =
                |core: &mut Core| core.context.shard.cluster.as_ref().is_some_and(|cluster| !cluster.reports().is_whole);
            all.is_filling = self.cores.ask(lacks).contains(&true);
        }
        let cores = self.cores_for(look);
        let (mut core, mut spot) = if look.core < cores.start { (cores.start, 0) } else { (look.core, look.spot) };
        for _ in 0..cores.len() + PIECES_MAX {
            if core >= cores.end {
                return all;
            }
            let (look, registry) = (look.clone(), self.registry);
            let piece = self.cores.ask_one(core, move |core| look_at_core(core, &look, spot, left, registry));
            let Some(Piece { names, tallies, looked_at, next, is_void: false }) = piece else {
                return Matches { is_void: true, ..Matches::default() };
            };
            bytes += names.iter().map(Vec::len).sum::<usize>();
            all.names.extend(names);
            add(&mut all.tallies, &tallies);
            (core, spot) = next.map_or((core + 1, 0), |spot| (core, spot));
            left = left.saturating_sub(looked_at);
            if left == 0 || bytes > FOUND_BYTES_MAX {
                break;
            }
        }
        all.next = Some((core, spot)).filter(|(core, _)| *core < cores.end);
        all
    }
}

/// The keys that a core has found between two loop iterations.
#[derive(Default)]
struct Piece {
    names: Vec<Vec<u8>>,
    tallies: BTreeMap<u8, Tally>,
    looked_at: u32,
    next: Option<u64>,
    is_void: bool,
}

/// Looks at about so many keys of a core, and at few if most of its index is empty.
fn look_at_core(core: &mut Core, look: &Look, spot: u64, wanted: u32, registry: &Registry) -> Piece {
    let now = core.context.now;
    let mut piece = Piece::default();
    // A batch has taken effect when it was submitted, and the new values of locked keys may show on other cores already.
    if look.is_unlocked && (!core.run_batches() || core.context.shard.engine.has_locked_keys()) {
        return Piece { is_void: true, ..piece };
    }
    let Shard { engine, cluster, .. } = &mut core.context.shard;
    if look.ends_loads && spot == 0 {
        engine.overtake_loads();
    }
    let (begun_lines, spot) = ((spot >> LINES_SHIFT) as usize, spot & ((1 << LINES_SHIFT) - 1));
    let first = cursor_of(spot, |cursor| engine.walk(cursor, now, 1, &mut |_| {}));
    let lines_count = if begun_lines == 0 { engine.lines_count() } else { begun_lines };
    if let Some(tellers) = &look.tellers
        && (tellers.ring != Tellers::ring_of(cluster.as_ref().map(|cluster| &*cluster.view))
            || (spot != 0 && first == Cursor::default()))
    {
        return Piece { is_void: true, ..piece };
    }
    let mut next = look.names_of.is_none_or(|database| engine.may_have_keys_in(database, now)).then_some(first);
    let (mut steps, mut bytes, is_for_tag) = (0, 0, look.only_hash().is_some());
    while let Some(from) = next.filter(|_| piece.looked_at < wanted && steps < LOOKS_AT_ONCE && bytes < PIECE_BYTES_MAX) {
        // A line without items is a step, too.
        let budget = (wanted - piece.looked_at + 4).min(LOOKS_AT_ONCE - steps).min(LOOKS_BETWEEN_BYTES);
        steps += budget;
        let mut visit = |entry: Entry<'_>| {
            let (database, name) = database_of(entry.key);
            if !look.share.contains(name) || cluster.as_ref().is_some_and(|cluster| !tells_of(cluster, look, entry.key)) {
                return;
            }
            let matches = look.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, name));
            // Keys of other databases are passed by, like lines without any. So are those of other tags.
            piece.looked_at += u32::from(look.names_of.is_none_or(|own| own == database) && (matches || !is_for_tag));
            if look.names_of.is_none() {
                piece.tallies.entry(database).or_default().count(entry.item.remaining_s);
            } else if look.names_of == Some(database) && matches {
                bytes += name.len();
                piece.names.push(name.to_vec());
            }
        };
        next = match look.names_of {
            Some(key::losers::PLACE) => engine.walk_losers(from, now, budget, &mut visit),
            Some(database) if from == Cursor::default() && engine.walk_roster(database, now, &mut visit) => None,
            _ => exact::walk(engine, (from, lines_count), now, budget, &mut visit),
        };
    }
    let lines = if look.tellers.is_some() { (lines_count as u64) << LINES_SHIFT } else { 0 };
    piece.next = next.map(|next| spot_of(next) | lines);
    if let (Some(kind), Some(database)) = (&look.kind, look.names_of) {
        piece.names.retain(|name| is_of_kind(core, (name, database), kind, registry, now));
    }
    piece
}

/// Whether this node tells of a key: it is the first of the key's ranking that is there, as the walk or else as this core sees it.
fn tells_of(cluster: &Cluster, look: &Look, key: &[u8]) -> bool {
    let (hash, view) = (Key::new(key).hash, &cluster.view);
    let Some(first_owner) = look.first_owner else {
        return look.tellers.as_ref().map_or_else(|| teller_of(cluster, hash), |tellers| tellers.of(view, hash))
            == Some(view.me);
    };
    let buckets = view.ring.buckets();
    let mut ranking = view.ranking(key::bucket_of(hash, buckets));
    let first = ranking.next().and_then(|peer| view.node(peer)).filter(|first| first.node_hash == first_owner);
    // An heir is asked because the first owner is down for the asking node, whatever its own links say.
    let is_there = |&peer: &PeerId| peer == view.me || !cluster.links.is_away(peer, hash, buckets);
    first.is_some_and(|first| first.peer == view.me || ranking.find(is_there) == Some(view.me))
}

/// The nodes that own keys and are there, each with whether it is this one.
fn serving<'a>(view: &'a View, tellers: &'a Tellers) -> impl Iterator<Item = (&'a Node, bool)> {
    let is_asked = |node: &&Node| view.index_of(node.peer).is_some() && !tellers.away.contains(&node.node_hash);
    view.nodes.iter().filter(is_asked).map(|node| (node, node.peer == view.me))
}

/// Whether a key of a core has a type. One that is lent keeps its type until it is back.
fn is_of_kind(core: &mut Core, (name, database): (&[u8], u8), kind: &str, registry: &Registry, now: Timestamp) -> bool {
    let own = core.context.shard.engine.kind_of_name(name, database, now);
    own.and_then(|own| registry.type_of(own)).is_some_and(|row| row.name == kind)
}

fn add(all: &mut BTreeMap<u8, Tally>, more: &BTreeMap<u8, Tally>) {
    for (database, tally) in more {
        let sum = all.entry(*database).or_default();
        (sum.keys, sum.expires, sum.ttl_s) = (sum.keys + tally.keys, sum.expires + tally.expires, sum.ttl_s + tally.ttl_s);
    }
}

/// The result of one call of SCAN.
struct Step {
    found: Matches,
    /// `None` at the end.
    next: Option<RingCursor>,
}

impl Step {
    /// The scan goes on at `place`, or with the node or stage `following` when it has nothing more.
    fn new(found: Matches, place: RingCursor, following: Option<usize>) -> Self {
        let next = found.next.map(|(core, spot)| RingCursor { core, spot, ..place }).or(following.map(RingCursor::start_of));
        Self { found, next }
    }
}

/// Where a walk over all nodes stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RingCursor {
    /// The place of a node, or the number of a stage.
    node: usize,
    core: usize,
    /// A line of an index and the lowest bits of its merges, as `spot_of` gives them.
    spot: u64,
}

impl RingCursor {
    fn start_of(node: usize) -> Self {
        Self { node, core: 0, spot: 0 }
    }

    fn cursor(self) -> u64 {
        (self.node as u64 & NODE_MAX) << (SPOT_BITS + CORE_BITS) | (self.core as u64) << SPOT_BITS | self.spot
    }

    fn of_cursor(cursor: u64) -> Self {
        let node = (cursor >> (SPOT_BITS + CORE_BITS)) as usize;
        let core = (cursor >> SPOT_BITS) as usize & ((1 << CORE_BITS) - 1);
        Self { node, core, spot: cursor & ((1 << SPOT_BITS) - 1) }
    }
}

/// A cursor of the engine in few bits.
fn spot_of(Cursor(cursor): Cursor) -> u64 {
    ((cursor >> 32) % (1 << MERGES_BITS)) << LINE_BITS | (cursor & LINE_MAX)
}

/// The cursor of the engine that was meant, or the beginning if its index has merged lines since. `step` makes a step of a walk.
fn cursor_of(spot: u64, mut step: impl FnMut(Cursor) -> Option<Cursor>) -> Cursor {
    let line = spot & LINE_MAX;
    if line == 0 {
        return Cursor::default();
    }
    let Some(Cursor(now)) = step(Cursor::default()) else { return Cursor::default() };
    let is_same = spot & ANY_MERGES != 0 || (now >> 32) % (1 << MERGES_BITS) == spot >> LINE_BITS;
    if is_same { Cursor(now >> 32 << 32 | line) } else { Cursor::default() }
}

const NODE_MAX: u64 = 1023;
const CORE_BITS: u32 = 8;
const MERGES_BITS: u32 = 7;
const LINE_BITS: u32 = 28;
const SPOT_BITS: u32 = MERGES_BITS + LINE_BITS;
const LINE_MAX: u64 = (1 << LINE_BITS) - 1;
/// In a spot: whatever the index has merged. No cursor has it.
const ANY_MERGES: u64 = 1 << SPOT_BITS;
/// In the spot of a walk with `Look::tellers`, from this bit on: the lines that the index had when the walk over it began.
const LINES_SHIFT: u32 = SPOT_BITS + 1;
/// How long a walk waits for all nodes to have one ring, and how long between two rounds of questions.
const AGREEMENT_WAIT: Duration = Duration::from_secs(5);
const AGREEMENT_PAUSE: Duration = Duration::from_millis(20);
/// Beginnings of one walk, most of which end with such a round.
const WALKS_MAX: usize = 256;
/// Most items that one question looks at, and that a core looks at between two turns: about 100 us.
const LOOKS_MAX: u32 = 50_000;
const LOOKS_AT_ONCE: u32 = 1_000;
/// Names in the answer to one question, in bytes: another node writes four letters for each.
const FOUND_BYTES_MAX: usize = 256 << 10;
/// Names that a core has found when it stops before it has looked at so many, in bytes, and after how many items it compares.
const PIECE_BYTES_MAX: usize = 64 << 10;
const LOOKS_BETWEEN_BYTES: u32 = 32;
/// Names that `KEYS` answers, in bytes.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// Questions in one look, beside one to each core: where most of an index is empty or of other databases, it ends before it has found as much
/// as is wanted.
const PIECES_MAX: usize = 64;
/// Most keys of a node of a ring that `INFO` counts one by one.
const WALKED_KEYS_MAX: u64 = 4_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_tells_its_place_and_is_a_whole_number_to_a_double() {
        for place in [
            RingCursor { node: 0, core: 0, spot: 1 },
            RingCursor { node: 1023, core: 255, spot: (1 << SPOT_BITS) - 1 },
            RingCursor { node: 3, core: 0, spot: 0 },
        ] {
            let cursor = place.cursor();
            assert_eq!((RingCursor::of_cursor(cursor), cursor as f64 as u64), (place, cursor));
            assert!(0 < cursor && cursor < 1 << 53);
        }
    }

    #[test]
    fn a_walk_goes_on_unless_lines_were_merged() {
        let spot = spot_of(Cursor(130 << 32 | 77));
        let step = |merges: u64| move |_| Some(Cursor(merges << 32 | 1));
        assert_eq!(cursor_of(spot, step(130)), Cursor(130 << 32 | 77));
        assert_eq!(cursor_of(spot, step(131)), Cursor::default());
        assert_eq!(cursor_of(77 | ANY_MERGES, step(131)), Cursor(131 << 32 | 77));
    }
}
