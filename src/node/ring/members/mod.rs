//! The member table of this node: kept, spread, and turned into views of the cores.
//!
//! ```text
//!   MEMBERS of other nodes, answers of those that were asked, reports of the cores --> one thread --> table
//!   table has changed --> file, view to every core          what was written here: to all others at once; what was heard: by gossip
//!   each 5 s, where there is no gossip: compared with one of them, at random
//!   own change under way --> reports of the cores --> next record (membership::driver) --> table
//!   gossip: records, tables that differ, who is down      down for long, on every link too, as the majority sees it --> removed
//!   orders, `stats ring` --> a thread that asks all nodes for their figures --> here again: answered, or the table changed
//! ```
//!
//! One actor, one event at a time. Whom it asks, it asks on threads of their own, one for each node.
//!
//! Lives here: the actor. Not here: the file (`folder`), the rules (`membership`), how a question travels (`control::rpc`), datagrams
//! (`gossip`), answers (`questions`), the cores' view (`views`), nodes that are gone (`removal`), this node's own removal (`rejoining`), the log (`change_log`).

mod addresses;
mod change_log;
mod folder;
mod founder;
mod fronts;
mod questions;
mod rejoining;
mod removal;
mod state;
mod views;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, never, select};

use self::addresses::{Places, Resolved};
pub use self::change_log::LogLine;
pub(in crate::node) use self::folder::peek_file;
pub use self::folder::{FILE_NAME, read_file, save};
pub(super) use self::founder::expects_call;
use self::fronts::Fronts;
use self::questions::{Asker, Surveyed};
pub(crate) use self::questions::{SURVEYS_MAX, reply};
pub use self::state::{OnStatus, RingState};
use super::gossip::{self, Handle, Notice};
use super::settings::{Report, Target};
use super::survey::{self, Blocker, Last, NodeFigures};
use super::{left_file, obstacles, ordered, readiness};
use crate::arena::Arena;
use crate::cluster::ClusterOptions;
use crate::cluster::view::View;
use crate::engine::Replication;
use crate::membership::driver::{self, Absence, Block, Reports};
use crate::membership::gossip::{Contact, Life, Reach, tag_of};
use crate::membership::table::{Record, State, Table};
use crate::membership::{
    changes::{self, ChangeKind},
    codec,
};
use crate::node::control::Cores;
use crate::node::control::rpc::{AskError, Caller, PeerReply, Request, RpcClient};
use crate::node::start::ending::Ending;
use crate::node::start::start_thread;
use crate::placement::NodeId;
use crate::runtime::connection::peer::PeerSetup;
use crate::runtime::os::clock::unix_ms;
use crate::runtime::shared::requests::MembersRequest;
use crate::runtime::shared::stats::PeerFigures;
use crate::sync::lock;
use crate::time::Monotonic;

/// How often the cores are asked how far they are, while a change of this node is under way.
const LOOK: Duration = Duration::from_millis(50);
/// The same of a node that is alone: whoever joins it says so.
const STANDALONE_LOOK: Duration = Duration::from_secs(1);
/// How often a table is compared with that of another node: where gossip tells of tables that differ, and where it does not.
const COMPARE_MS: u64 = 60_000;
const COMPARE_ALONE_MS: u64 = 5000;
/// How often the cores are asked for nodes that refuse their items.
const OBSTACLES_LOOK_MS: u64 = 1000;
/// Others that are told of what was heard, where there is no gossip.
const TOLD_ON: usize = 2;
/// How long a node that has left goes on routing, so that all hear of it.
const LINGER_MS: u64 = 1500;
/// Nodes that one that begins anew is given to join.
const SEEDS_MAX: usize = 8;

/// Where something new in the table comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// This node has written it, and tells all others.
    Here,
    /// It was heard: who has written it tells the others. If each did that with all that it hears, it would be told by the square of the nodes.
    Elsewhere,
}

/// The parameters of the actor.
pub struct MembersConfig {
    /// This node's id.
    pub me: NodeId,
    /// With the record of this node in it.
    pub table: Table,
    /// As whom it asks others.
    pub caller: Caller,
    /// How the cores speak with other nodes.
    pub setup: Arc<PeerSetup>,
    /// How a core takes part in a ring.
    pub options: ClusterOptions,
    /// The engine's replication settings, except for this node's number.
    pub replication: Replication,
    /// The node's memory, and what of it items may have in a ring, in bytes.
    pub arena: (Arc<Arena>, usize),
    /// `--data_dir`.
    pub data_dir: Option<PathBuf>,
    /// Nodes that were named at the start: they hear of this one first.
    pub seeds: Vec<String>,
    /// Where this node listens: for gossip, too.
    pub bind: SocketAddr,
    /// `--removal_after`, in milliseconds.
    pub removal_after_ms: u64,
}

/// A node's response to a comparison of tables.
struct Compared {
    address: String,
    result: Result<PeerReply, AskError>,
}

/// The actor.
pub struct Members {
    pub(crate) begin: MembersConfig,
    pub(crate) cores: Cores,
    pub(super) client: RpcClient,
    pub(super) published: Arc<RingState>,
    /// `None` for an actor that a program has started by itself. The mutex keeps this public type `Sync` and `UnwindSafe`.
    pub(in crate::node) settings: Option<Mutex<Box<dyn Target>>>,
    view: Option<Arc<View>>,
    /// Nodes that are being asked, and whether they are to be asked again behind that.
    asking: BTreeMap<String, bool>,
    answers: (Sender<Compared>, Receiver<Compared>),
    compared_at: Monotonic,
    began_at: Monotonic,
    /// When owners that are away were last told the table.
    called_at: Monotonic,
    /// Gossip, once this node is not alone.
    gossip: Option<Arc<Handle>>,
    /// Gossip is to begin as soon as the own name is resolved.
    wants_gossip: bool,
    places: Places,
    fronts: Fronts,
    gone_looked_at: Monotonic,
    /// Since when nodes cannot be reached over any link of any core.
    away_since: BTreeMap<NodeId, Monotonic>,
    /// For how long the node is away whose change is the first.
    head_absence: Absence,
    /// When this node had left, if it has; `NEVER` once it has said so.
    left_at: Option<Monotonic>,
    /// When this removed node last logged that it still delivers writes.
    delivery_logged_at: Option<Monotonic>,
    /// It has written its `--left_file`.
    stays_out: bool,
    pub(crate) log: Vec<LogLine>,
    /// Questions of clients.
    questions: Receiver<Asker>,
    surveyed: (Sender<Surveyed>, Receiver<Surveyed>),
    surveys_count: usize,
    last: Last,
    /// Why nodes could not be asked, each told once.
    troubles: BTreeMap<String, String>,
    /// Nodes that do not take this node's items, and when the cores were last asked for them.
    obstacles: Vec<Blocker>,
    obstacles_looked_at: Monotonic,
}

impl Members {
    /// An actor over the cores of a node that was just started with the view of its table, if there are others in it.
    pub fn new(begin: MembersConfig, cores: Cores, published: Arc<RingState>) -> Self {
        let view = published.view();
        let (sender, questions) = crossbeam_channel::unbounded();
        *published.questions.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Self {
            client: RpcClient::of_node(begin.caller.clone(), &cores.shared),
            begin,
            began_at: cores.shared.clock.at(),
            called_at: Monotonic::LONG_AGO,
            cores,
            published,
            settings: None,
            wants_gossip: view.is_some(),
            view,
            asking: BTreeMap::new(),
            answers: crossbeam_channel::unbounded(),
            compared_at: Monotonic::LONG_AGO,
            gossip: None,
            places: Places::default(),
            fronts: Fronts::default(),
            gone_looked_at: Monotonic::LONG_AGO,
            away_since: BTreeMap::new(),
            head_absence: Absence::default(),
            left_at: None,
            delivery_logged_at: None,
            stays_out: false,
            log: Vec::new(),
            questions,
            surveyed: crossbeam_channel::unbounded(),
            surveys_count: 0,
            last: Last::default(),
            troubles: BTreeMap::new(),
            obstacles: Vec::new(),
            obstacles_looked_at: Monotonic::LONG_AGO,
        }
    }

    /// Serves until the cores have ended.
    pub fn run(&mut self, requests: &Receiver<MembersRequest>) {
        let is_front = self.begin.table.get(self.begin.me.as_str()).is_some_and(|own| own.is_front);
        readiness::watch(&self.cores, &self.published, is_front);
        self.keep_pace();
        self.apply_settings();
        self.tell_all();
        self.compare_with_seeds();
        if self.view.is_some() {
            self.renew_places();
        }
        loop {
            let notices = self.gossip.as_ref().map_or_else(never, |gossip| gossip.notices.clone());
            let (answers, surveyed, questions) = (self.answers.1.clone(), self.surveyed.1.clone(), self.questions.clone());
            let resolved = self.places.answers.clone();
            select! {
                recv(requests) -> request => match request {
                    Ok(request) => questions::answer(self, request),
                    Err(_) => return,
                },
                recv(questions) -> asker => asker.into_iter().for_each(|asker| questions::hear(self, asker)),
                recv(resolved) -> name => name.into_iter().for_each(|name| self.resolved(name)),
                recv(surveyed) -> surveyed => surveyed.into_iter().for_each(|surveyed| questions::surveyed(self, surveyed)),
                recv(notices) -> notice => match notice {
                    Ok(notice) => self.noticed(notice),
                    // Its thread has ended, and has said why.
                    Err(_) => self.gossip = None,
                },
                recv(answers) -> compared => compared.into_iter().for_each(|compared| self.compared(compared)),
                default(if self.view.is_some() { LOOK } else { STANDALONE_LOOK }) => {}
            }
            self.look();
        }
    }

    fn compare_with_seeds(&mut self) {
        let seeds = self.begin.seeds.clone();
        seeds.into_iter().for_each(|seed| self.compare(seed));
    }

    /// This node is not alone: it gossips from now on.
    fn begin_gossip(&mut self) {
        let Some(own) = self.begin.table.get(self.begin.me.as_str()) else { return };
        let Some(places) = self.places.of(&own.address) else { return };
        let place = places.first().copied().unwrap_or(self.begin.bind);
        self.wants_gossip = false;
        let begin = gossip::GossipConfig {
            own: Life { tag: tag_of(&own.id), incarnation: own.incarnation, place },
            bind: self.begin.bind,
            ring_id: self.begin.table.ring().ring_id,
            setup: self.begin.setup.clone(),
            shared: self.cores.shared.clone(),
        };
        match Handle::start(begin) {
            Ok(gossip) => {
                let gossip = Arc::new(gossip);
                self.published.set_gossip(gossip.clone());
                self.begin.table.records().for_each(|record| gossip.tell(record));
                self.gossip = Some(gossip);
            }
            Err(error) => log::error!(
                "gossip cannot use UDP on {}: {error}; requests are not affected, but this node will not remove dead members",
                self.begin.bind
            ),
        }
    }

    /// The reachability of a node, according to gossip.
    pub(crate) fn heard(&self, id: &NodeId) -> Reach {
        self.gossip.as_ref().map_or(Reach::Unknown, |gossip| gossip.reach(id))
    }

    /// Has the names of all members resolved anew, and goes on with the addresses that are known.
    fn renew_places(&mut self) {
        let members = self.begin.table.records().filter(|record| !record.state.is_terminal());
        let names: BTreeSet<&str> = members.map(|record| record.address.as_str()).collect();
        self.places.renew(&names);
        self.troubles.retain(|address, _| names.contains(address.as_str()) || self.begin.seeds.contains(address));
        names.iter().for_each(|name| self.admit(name));
        // A node that was removed stays admitted: it must be able to hear of that, and to join again.
        let recorded: BTreeSet<&str> = self.begin.table.records().map(|record| record.address.as_str()).collect();
        self.begin.setup.known.retain(|name| recorded.contains(name));
        self.tell_gossip();
    }

    /// The name server has answered.
    fn resolved(&mut self, (name, places): Resolved) {
        self.places.handle_answer((name.clone(), places));
        self.admit(&name);
        self.tell_gossip();
    }

    /// Without a secret, callers from the addresses of this name are believed.
    fn admit(&self, name: &str) {
        self.begin.setup.known.resolved(name, self.places.of(name).into_iter().flatten().map(SocketAddr::ip));
    }

    /// Gossip hears of the table.
    fn tell_gossip(&mut self) {
        if self.wants_gossip {
            self.begin_gossip();
        }
        let Some(gossip) = &self.gossip else { return };
        let contact =
            |record: &Record| Some(Contact { tag: tag_of(&record.id), place: *self.places.of(&record.address)?.first()? });
        gossip.table(self.others().filter_map(contact).collect(), self.begin.table.digest());
    }

    /// Gossip has found something out.
    fn noticed(&mut self, notice: Notice) {
        let named = |members: &Self, tag: u64| members.others().find(|record| tag_of(&record.id) == tag).cloned();
        match notice {
            Notice::Record(record) => {
                if let Err(why) = self.write(*record, Source::Elsewhere) {
                    log::warn!("a record that came by gossip is refused: {why}");
                }
            }
            Notice::Differs(tag) => {
                if let Some(record) = named(self, tag) {
                    self.compare(record.address);
                }
            }
            Notice::Turned { tag, is_up } => {
                if let Some(record) = named(self, tag) {
                    log::info!("gossip: {} is {}", record.id, if is_up { "there" } else { "down" });
                    self.cores.shared.services.ring.outages.handle_gossip(&record.id, is_up);
                }
            }
            Notice::Double(place) => log::error!(
                "two nodes have the id {}: this one and one at {place}; give one of them another --node_id or --data_dir, or end it",
                self.begin.me
            ),
        }
    }

    /// The statistics that this node reports about itself.
    pub(crate) fn own_figures(&self) -> NodeFigures {
        let limits = (self.begin.arena.0.limit_bytes(), self.pace());
        let reports = self.reports().unwrap_or_default();
        let blocker = |(node, block): (NodeId, Block)| Blocker { node: node.to_string(), why: block.sentence().into() };
        let mut blocked_by: Vec<_> =
            driver::blockers(&self.begin.table, &self.begin.me, &reports).into_iter().map(blocker).collect();
        let is_leaving = self.begin.table.get(self.begin.me.as_str()).is_some_and(|own| own.state == State::Leaving);
        // A node that leaves is brought nothing: it waits for an obstacle to go.
        blocked_by.retain(|blocker| !is_leaving || blocker.node != self.begin.me.as_str());
        blocked_by.extend(ordered::blocker(&self.published).filter(|_| is_leaving));
        blocked_by.extend(self.obstacles.iter().cloned());
        NodeFigures { blocked_by, ..survey::own(self.begin.me.as_str(), &self.cores, self.view.as_deref(), limits) }
    }

    /// The view that counts; `None` for a node that is alone.
    pub(crate) fn view(&self) -> Option<&View> {
        self.view.as_deref()
    }

    /// Stands for the view that counts; 0 for a node that is alone.
    pub(crate) fn view_id(&self) -> u64 {
        self.view.as_ref().map_or(0, |view| view.id().0)
    }

    /// Items that a core hands over in a second.
    fn pace(&self) -> u32 {
        self.begin.table.ring().pace.unwrap_or(self.begin.options.handoff_rate)
    }

    /// The cores hand items over at the pace of the ring.
    fn keep_pace(&self) {
        let pace = self.pace();
        self.cores.tell_all(move |core| {
            core.context.shard.cluster.iter_mut().for_each(|cluster| cluster.options.handoff_rate = pace);
        });
    }

    fn apply_settings(&self) {
        self.settings.iter().for_each(|target| lock(target).apply(&self.begin.table));
    }

    /// This node's answer to `settings`.
    pub(super) fn report(&self) -> Report {
        let ring = self.begin.table.settings().all().filter(|(_, value)| !value.is_empty());
        let ring = ring.map(|(name, value)| (name.into(), value.into())).collect();
        Report { ring, ..self.settings.as_ref().map(|target| lock(target).report()).unwrap_or_default() }
    }

    /// Takes over what a table has that this one has not.
    fn merge(&mut self, bytes: &[u8]) -> Result<(), String> {
        let now_ms = unix_ms();
        let table = codec::decode(bytes, now_ms).map_err(|refusal| refusal.to_string())?;
        if founder::belongs_to(&self.begin.table, &table, &self.begin.me, self.cores.shared.clock.at() - self.began_at) {
            self.begin_anew(&table, "this node was started without --join, and other nodes have it in their ring");
        }
        let is_new = |record: &Record| self.begin.table.get(record.id.as_str()) != Some(record) && !record.state.is_terminal();
        if self.view.is_none() && table.ring().ring_id == self.begin.table.ring().ring_id && table.records().any(is_new) {
            self.cores.shared.databases.admit_company()?;
        }
        let before = self.begin.table.clone();
        if self.begin.table.merge(&table, now_ms).map_err(|refusal| refusal.to_string())? {
            self.changed(&before, Source::Elsewhere);
        }
        Ok(())
    }

    /// Takes a record over, if it beats what is here.
    pub(crate) fn write(&mut self, record: Record, source: Source) -> Result<(), String> {
        let before = self.begin.table.clone();
        if self.begin.table.merge_record(record, unix_ms()).map_err(|refusal| refusal.to_string())? {
            self.changed(&before, source);
        }
        Ok(())
    }

    /// The table is another one: what follows from that.
    pub(crate) fn changed(&mut self, before: &Table, source: Source) {
        let table = &self.begin.table;
        change_log::append(&mut self.log, before, table);
        // One change late: the cores call a removed node until they have the new view.
        let outages = &self.cores.shared.services.ring.outages;
        outages.retain(|id| before.get(id.as_str()).is_some_and(|record| !record.state.is_terminal()));
        if let Some(gossip) = &self.gossip {
            table
                .records()
                .filter(|record| before.get(record.id.as_str()) != Some(record))
                .for_each(|record| gossip.tell(record));
        }
        if before.ring().pace != table.ring().pace {
            self.keep_pace();
        }
        if source == Source::Here {
            self.note_leave();
        }
        let own = self.begin.table.get(self.begin.me.as_str());
        let (state, is_ordered) = (own.map(|own| own.state), own.is_some_and(Record::is_removed_by_order));
        if state == Some(State::Removed) && !is_ordered {
            self.renew_places();
            rejoining::withdraw(self);
            return rejoining::look(self, self.cores.shared.clock.at());
        }
        self.save();
        if before.settings() != self.begin.table.settings() {
            self.apply_settings();
        }
        self.renew_places();
        // Without replicas, the items here are the only ones.
        if state == Some(State::Removed) && self.begin.table.ring().redundancy > 1 {
            rejoining::withdraw(self);
        } else {
            views::publish(self);
        }
        self.spread(before, source);
        if state.is_some_and(State::is_terminal) && self.left_at.is_none() {
            if state == Some(State::Removed) {
                let seed = self.others().next().map_or("HOST:PORT", |record| record.address.as_str());
                log::warn!(
                    "an operator has removed this node from the ring, and it ends; start it again with --join {seed}, and it joins empty"
                );
            }
            self.left_at = Some(self.cores.shared.clock.at());
        }
    }

    /// Writes the `--left_file` of a node that has just left, before the table says so: a start in between must not join again.
    fn note_leave(&mut self) {
        let has_left = self.begin.table.get(self.begin.me.as_str()).is_some_and(|own| own.state == State::Left);
        if has_left && self.published.options.left_file.as_deref().is_some_and(left_file::write) {
            self.stays_out = true;
            self.cores.shared.leaving.store(true, Ordering::Release);
        }
    }

    /// Ends a node that has left, once all have heard of it. One that stays out starts anew, and then waits at its `--left_file`.
    fn end_after_leave(&mut self, at: Monotonic) {
        let delay_ms = if self.stays_out { self.published.options.drain_delay_ms } else { 0 };
        if self.left_at.is_none_or(|left_at| at < left_at + LINGER_MS.max(delay_ms)) {
            return;
        }
        self.left_at = Some(Monotonic::NEVER);
        if self.stays_out {
            *self.published.removed_by.lock().unwrap_or_else(PoisonError::into_inner) = Some(Vec::new());
        }
        self.published.end(Ending::Left);
    }

    /// Others hear of what is new.
    fn spread(&mut self, before: &Table, source: Source) {
        if source == Source::Here {
            // A node that is removed while it runs would otherwise find out later.
            let was_in = |record: &&Record| before.get(record.id.as_str()).is_some_and(|before| !before.state.is_terminal());
            let removed = self.begin.table.records().filter(|record| record.state == State::Removed && was_in(record));
            let there = removed.filter(|record| self.heard(&record.id) == Reach::Up).map(|record| record.address.clone());
            there.collect::<Vec<_>>().into_iter().for_each(|address| self.compare(address));
            return self.tell_all();
        }
        if self.gossip.as_ref().is_none_or(|gossip| !gossip.has_company()) {
            let others: Vec<String> = self.others().map(|record| record.address.clone()).collect();
            let first = self.begin.table.digest() as usize % others.len().max(1);
            others.iter().cycle().skip(first).take(TOLD_ON.min(others.len())).for_each(|address| self.compare(address.clone()));
        }
    }

    /// Has this node begin anew and join the owners of a table. Empty: its items may be older than what they have deleted since.
    fn begin_anew(&self, table: &Table, why: &str) {
        let others = table.serving().filter(|record| record.id != self.begin.me);
        let others = others.take(SEEDS_MAX).map(|record| record.address.clone()).collect();
        let mut removed_by = self.published.removed_by.lock().unwrap_or_else(PoisonError::into_inner);
        if removed_by.replace(others).is_none() {
            log::warn!("{why}; it restarts, and joins them without its items");
            self.published.end(Ending::Removed);
        }
    }

    /// Writes the table to its file, whole or not at all.
    fn save(&self) {
        let Some(folder) = &self.begin.data_dir else { return };
        if let Err(error) = save(folder, &self.begin.me, &self.begin.table) {
            log::error!("the member table cannot be written to {}: {error}", folder.display());
        }
    }

    /// Every node that is in the ring hears of the table.
    fn tell_all(&mut self) {
        // A front node that is down asks for the table when it starts again.
        let is_told = |record: &&Record| !record.is_front || self.heard(&record.id) != Reach::Down;
        let addresses: Vec<String> = self.others().filter(is_told).map(|record| record.address.clone()).collect();
        addresses.into_iter().for_each(|address| self.compare(address));
    }

    /// Tells a node this table and hears its own, on a thread.
    fn compare(&mut self, address: String) {
        if let Some(again) = self.asking.get_mut(&address) {
            *again = true;
            return;
        }
        self.asking.insert(address.clone(), false);
        let (client, sender, bytes) = (self.client.clone(), self.answers.0.clone(), codec::encode(&self.begin.table));
        let run = move || {
            let result = client.call(&address, Request::CompareTables(&bytes));
            let _ = sender.send(Compared { address, result });
        };
        if start_thread("pbcache-compare", run).is_err() {
            log::warn!("no thread can be started to send the member table to another node");
        }
    }

    /// A node has answered, or not.
    fn compared(&mut self, Compared { address, result }: Compared) {
        let again = self.asking.remove(&address).unwrap_or(false);
        // An unreachable member has its line already. One that dies during the handshake looks like no node.
        let level =
            if matches!(result, Err(AskError::Away(_) | AskError::NoNode)) { log::Level::Info } else { log::Level::Warn };
        let trouble = match result {
            Ok(PeerReply::Table(bytes)) => self.merge(&bytes).err(),
            Ok(PeerReply::Refused(why)) => Some(why),
            Ok(PeerReply::Text(_)) => None,
            Err(error) => Some(error.reason().into()),
        };
        match trouble {
            Some(why) if self.troubles.get(&address) != Some(&why) => {
                log::log!(level, "the member table cannot be exchanged with {address}: {why}");
                self.troubles.insert(address.clone(), why);
            }
            Some(_) => {}
            None => _ = self.troubles.remove(&address),
        }
        if again {
            self.compare(address);
        }
    }

    /// Does the periodic work.
    fn look(&mut self) {
        let at = self.cores.shared.clock.at();
        self.cores.shared.services.ring.set_may_have_other_ring(self.may_have_other_ring());
        self.end_after_leave(at);
        let has_company = self.gossip.as_ref().is_some_and(|gossip| gossip.has_company());
        let pause_ms = if has_company { COMPARE_MS } else { COMPARE_ALONE_MS };
        if at >= self.compared_at + pause_ms {
            self.compared_at = at;
            let others: Vec<String> = self.others().map(|record| record.address.clone()).collect();
            if !others.is_empty() {
                self.compare(others[(at.ms() / COMPARE_ALONE_MS) as usize % others.len()].clone());
            }
            if !has_company {
                // Their names resolve anew, and may lead elsewhere by now.
                self.compare_with_seeds();
                if self.view.is_some() {
                    self.renew_places();
                }
            }
        }
        if self.published.is_removed.load(Ordering::Relaxed) {
            return rejoining::look(self, at);
        }
        self.call_absent(at);
        self.look_for_obstacles(at);
        removal::look_for_gone(self, at);
        let own = self.begin.table.get(self.begin.me.as_str());
        let Some(head) = changes::queue(&self.begin.table).into_iter().next() else {
            self.head_absence = Absence::default();
            if own.is_none_or(|own| own.state != State::Joining) {
                return;
            }
            return self.go_on(&Reports::default());
        };
        if head.kind == ChangeKind::Redundancy {
            return self.go_on_ring();
        }
        let Some(reports) = self.reports() else { return };
        let is_there = reports.others.iter().any(|(id, report)| *id == head.node && report.is_there);
        if is_there || head.node == self.begin.me {
            self.head_absence = Absence::default();
            return self.go_on(&reports);
        }
        let away_ms = self.head_absence.note(&head.node, at);
        if let Some(record) = driver::give_up(&self.begin.table, &self.begin.me, &reports, away_ms, unix_ms()) {
            log::warn!(
                "the {} of {} is cancelled: the node has been unreachable for {} s",
                head.kind.name(),
                head.node,
                away_ms / 1000
            );
            self.write_or_say(record);
        }
    }

    /// Logs each node that begins to refuse this node's items. The cores of a node that owes nothing are not woken.
    fn look_for_obstacles(&mut self, at: Monotonic) {
        if self.view.is_none() || at < self.obstacles_looked_at + OBSTACLES_LOOK_MS {
            return;
        }
        self.obstacles_looked_at = at;
        let owes = |peer: &PeerFigures| peer.dirty > 0 || peer.hints.pending > 0;
        let owes_any = self.cores.shared.cores.iter().any(|core| core.board.read().peers.iter().any(owes));
        let found = if owes_any { obstacles::blockers(&self.cores) } else { Vec::new() };
        for Blocker { node, why } in found.iter().filter(|blocker| !self.obstacles.contains(blocker)) {
            log::error!("{node} {why}");
        }
        self.obstacles = found;
    }

    /// Whether a ring of which this node is a member may still call, or has called.
    fn may_have_other_ring(&self) -> bool {
        let age_ms = self.cores.shared.clock.at() - self.began_at;
        expects_call(&self.begin.table, age_ms) || self.published.removed_by().is_some()
    }

    /// Tells the table to owners that are away: one of them may run again and know nobody.
    fn call_absent(&mut self, at: Monotonic) {
        let Some(view) = self.view.as_ref().filter(|view| !view.owns_nothing() && at >= self.called_at + founder::CALL_MS)
        else {
            return;
        };
        let addresses = founder::members_to_call(view, &self.cores.shared, |id| self.heard(id));
        self.called_at = at;
        addresses.into_iter().for_each(|address| self.compare(address));
    }

    /// Writes the next record of this node, if it is time for one.
    fn go_on(&mut self, reports: &Reports) {
        if let Some(record) = driver::next_record(&self.begin.table, &self.begin.me, reports, unix_ms())
            && (record.state != State::Left || !ordered::holds_any(&self.cores, &self.published))
        {
            self.write_or_say(record);
        }
    }

    /// Writes the next step of the ring's own change, if it is time for one.
    fn go_on_ring(&mut self) {
        let reports = if self.view.is_some() { self.reports() } else { Some(Reports::alone()) };
        let Some(reports) = reports else { return };
        let (before, MembersConfig { table, me, .. }) = (self.begin.table.clone(), &mut self.begin);
        if driver::next_ring(&before, me, &reports).is_some_and(|ring| table.put_ring(&ring))
            || driver::next_pin(&before, me, &reports).is_some_and(|pin| table.put_pin(&pin))
        {
            self.changed(&before, Source::Here);
        }
    }

    fn write_or_say(&mut self, record: Record) {
        if let Err(why) = self.write(record, Source::Here) {
            log::error!("the change of the ring cannot go on: {why}");
        }
    }

    fn others(&self) -> impl Iterator<Item = &Record> {
        self.begin.table.records().filter(|record| record.id != self.begin.me && !record.state.is_terminal())
    }

    /// The reports that the cores have received under the view of the table, if all of them have that view.
    pub(crate) fn reports(&self) -> Option<Reports> {
        let view = self.view.as_ref()?;
        let of_cores = self.cores.ask(|core| core.context.shard.cluster.as_ref().map(|cluster| cluster.reports()));
        let all = of_cores.len() == self.cores.inboxes.len();
        let of_cores: Option<Vec<Reports>> = of_cores.into_iter().collect();
        Reports::of_cores(of_cores.filter(|_| all)?).filter(|reports| reports.view == view.id().0)
    }
}
