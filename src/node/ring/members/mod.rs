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
//! Lives here: the actor. Not here: the file (`folder`), the rules (`membership`), how a question travels (`exchange`), datagrams
//! (`gossip`), orders of an operator (`orders`).

mod addresses;
mod folder;
mod founder;
mod fronts;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, never, select};
use serde::{Deserialize, Serialize};

use self::addresses::{Places, Resolved};
pub use self::folder::{FILE_NAME, read_file, save};
use self::fronts::Fronts;
pub use self::state::{OnStatus, RingState};
use super::gossip::{self, Handle, Notice};
use super::orders::{self, Need, Words};
use super::settling::{Scope, Standing};
use super::status;
use super::survey::{self, Blocker, Last, NodeFigures, Survey};
use crate::arena::Arena;
use crate::cluster::view::{Entry, Plan, View};
use crate::cluster::{Cluster, ClusterOptions};
use crate::engine::Replication;
use crate::membership::driver::{self, Absence, Block, Reports};
use crate::membership::gossip::{Contact, Life, Reach, tag_of};
use crate::membership::table::{Record, State, Table};
use crate::membership::{
    changes::{self, ChangeKind},
    codec,
};
use crate::node::control::Cores;
use crate::node::control::exchange::{BUSY, Caller, PeerReply};
use crate::node::start::ending::Ending;
use crate::node::start::preflight;
use crate::node::start::start_thread;
use crate::peer::frame::{MemberVerb, ToldCode};
use crate::placement::NodeId;
use crate::routing::ShardId;
use crate::runtime::clock::unix_ms;
use crate::runtime::context::MembersRequest;
use crate::runtime::core::{Core, ToCore};
use crate::runtime::peer_socket::PeerSetup;
use crate::time::Monotonic;

/// How often the cores are asked how far they are, while a change of this node is under way.
const LOOK: Duration = Duration::from_millis(50);
/// The same of a node that is alone: whoever joins it says so.
const LONE_LOOK: Duration = Duration::from_secs(1);
/// How often a table is compared with that of another node: where gossip tells of tables that differ, and where it does not.
const COMPARE_MS: u64 = 60_000;
const COMPARE_ALONE_MS: u64 = 5000;
/// Others that are told of what was heard, where there is no gossip.
const TOLD_ON: usize = 2;
/// How often it is looked whether somebody is gone for good.
const GONE_LOOK_MS: u64 = 1000;
/// How long a node that has left goes on routing, so that all hear of it.
const LINGER_MS: u64 = 1500;
/// Lines of the log of changes.
const LOG_LINES_MAX: usize = 32;
/// Longest wait for a node that an order is passed on to: it may ask all others first. Who is told too early that there is no answer takes an
/// order for refused that is obeyed.
const ORDER_WAIT: Duration = Duration::from_secs(30);
/// Nodes that one that begins anew is given to join.
const SEEDS_MAX: usize = 8;
/// Questions that may wait for figures of other nodes at once.
pub(crate) const SURVEYS_MAX: usize = 16;

/// Where something new in the table comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// This node has written it, and tells all others.
    Here,
    /// It was heard: who has written it tells the others. If each did that with all that it hears, it would be told by the square of the nodes.
    Elsewhere,
}

/// What the actor is started with.
pub struct MembersConfig {
    /// Who this node is.
    pub me: NodeId,
    /// With the record of this node in it.
    pub table: Table,
    /// As whom it asks others.
    pub caller: Caller,
    /// How the cores speak with other nodes.
    pub setup: Arc<PeerSetup>,
    /// How a core takes part in a ring.
    pub options: ClusterOptions,
    /// What the engine must know in a ring, but for this node's number.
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

/// What has come back from a node that was asked.
struct Compared {
    address: String,
    result: Result<PeerReply, String>,
}

/// Who waits for an answer that needs more than the table.
enum Asker {
    /// An operator, or another node.
    Node(Box<MembersRequest>, Words),
    /// `stats ring` and its like.
    Client(OnStatus),
}

/// What was found out for somebody who asks.
struct Surveyed {
    asker: Asker,
    survey: Survey,
    standing: Standing,
}

/// A line of the log of changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// When this node heard of it.
    pub unix_ms: u64,
    /// Whose record has changed; empty for that of the ring.
    pub node: String,
    /// What it was, and is.
    pub change: String,
}

/// The actor.
pub struct Members {
    pub(crate) begin: MembersConfig,
    pub(crate) cores: Cores,
    published: Arc<RingState>,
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
    pub(crate) log: Vec<LogLine>,
    /// Questions of clients.
    questions: Receiver<Asker>,
    surveyed: (Sender<Surveyed>, Receiver<Surveyed>),
    surveys_count: usize,
    last: Last,
    /// Why nodes could not be asked, each told once.
    troubles: BTreeMap<String, String>,
}

impl Members {
    /// An actor over the cores of a node that was just started with the view of its table, if there are others in it.
    pub fn new(begin: MembersConfig, cores: Cores, published: Arc<RingState>) -> Self {
        let view = published.view();
        let (sender, questions) = crossbeam_channel::unbounded();
        *published.questions.lock().unwrap_or_else(PoisonError::into_inner) = Some(sender);
        Self {
            begin,
            began_at: cores.shared.clock.at(),
            called_at: Monotonic::LONG_AGO,
            cores,
            published,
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
            log: Vec::new(),
            questions,
            surveyed: crossbeam_channel::unbounded(),
            surveys_count: 0,
            last: Last::default(),
            troubles: BTreeMap::new(),
        }
    }

    /// Serves until the cores have ended.
    pub fn run(&mut self, requests: &Receiver<MembersRequest>) {
        self.keep_pace();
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
                    Ok(request) => self.answer(request),
                    Err(_) => return,
                },
                recv(questions) -> asker => asker.into_iter().for_each(|asker| self.survey(asker, Need::Survey)),
                recv(resolved) -> name => name.into_iter().for_each(|name| self.resolved(name)),
                recv(surveyed) -> surveyed => surveyed.into_iter().for_each(|surveyed| self.surveyed(surveyed)),
                recv(notices) -> notice => match notice {
                    Ok(notice) => self.noticed(notice),
                    // Its thread has ended, and has said why.
                    Err(_) => self.gossip = None,
                },
                recv(answers) -> compared => compared.into_iter().for_each(|compared| self.compared(compared)),
                default(if self.view.is_some() { LOOK } else { LONE_LOOK }) => {}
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
                "gossip cannot use UDP on {}: {error}; links go on, and nobody is removed by this node itself",
                self.begin.bind
            ),
        }
    }

    /// What gossip knows of a node.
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
                }
            }
            Notice::Double(place) => log::error!(
                "two nodes have the id {}: this one and one at {place}; give one of them another --node_id or --data_dir, or end it",
                self.begin.me
            ),
        }
    }

    /// Answers what another node, or an operator, asks.
    fn answer(&mut self, request: MembersRequest) {
        self.fronts.handle_call(&request.caller);
        let (code, bytes) = match MemberVerb::of(request.verb) {
            Some(MemberVerb::Compare) if request.value.is_empty() => (ToldCode::Table, codec::encode(&self.begin.table)),
            Some(MemberVerb::Compare) => match self.merge(&request.value) {
                Ok(()) => (ToldCode::Table, codec::encode(&self.begin.table)),
                Err(why) => {
                    log::warn!("the table of {} is refused: {why}", request.caller);
                    (ToldCode::Refused, why.into_bytes())
                }
            },
            Some(MemberVerb::Order) => return self.hear(request),
            Some(MemberVerb::Facts | MemberVerb::Copy | MemberVerb::Messages | MemberVerb::Keys) | None => {
                (ToldCode::Refused, b"it does not know this question".to_vec())
            }
        };
        reply(&self.cores, &request, code, bytes);
    }

    /// Obeys an order, or finds out first what must be known for it.
    fn hear(&mut self, request: MembersRequest) {
        let words = Words::parse(&String::from_utf8_lossy(&request.value));
        match words.need(self) {
            Ok(Need::Nothing) => self.obey(&request, &words, &Survey::default(), Standing::default()),
            Ok(Need::Elsewhere(address, words)) => self.pass_on(request, address, words),
            Ok(need) => self.survey(Asker::Node(Box::new(request), words), need),
            Err(why) => reply(&self.cores, &request, ToldCode::Refused, why.into_bytes()),
        }
    }

    fn obey(&mut self, request: &MembersRequest, words: &Words, survey: &Survey, standing: Standing) {
        let (code, text) = match orders::obey(self, words, survey, standing) {
            Ok(text) => (ToldCode::Text, text),
            Err(why) => (ToldCode::Refused, why),
        };
        reply(&self.cores, request, code, text.into_bytes());
    }

    /// Has the node at an address obey, on a thread.
    fn pass_on(&self, request: MembersRequest, address: String, words: String) {
        let (caller, cores) = (Caller { patience: ORDER_WAIT, ..self.begin.caller.clone() }, self.cores.clone());
        let run = move || {
            let (code, text) = match caller.ask(&address, MemberVerb::Order, words.as_bytes()) {
                Ok(PeerReply::Text(text)) => (ToldCode::Text, text),
                Ok(PeerReply::Refused(why)) => (ToldCode::Refused, why),
                Ok(PeerReply::Table(_)) => (ToldCode::Refused, format!("{address} answers something else")),
                Err(why) => (ToldCode::Refused, why),
            };
            reply(&cores, &request, code, text.into_bytes());
        };
        if start_thread("pbcache-order", run).is_err() {
            log::warn!("no thread to pass an order on; give it to the node itself");
        }
    }

    /// Finds out what this node lacks, and what the others tell, on a thread.
    fn survey(&mut self, asker: Asker, need: Need) {
        if self.surveys_count >= SURVEYS_MAX {
            return self.refuse(asker);
        }
        let is_asked = |record: &&Record| match need {
            Need::RollCall => !record.is_front,
            _ => self.heard(&record.id) != Reach::Down,
        };
        let others = self.others().filter(is_asked).map(|record| (record.id.to_string(), record.address.clone()));
        let (others, own): (Vec<_>, _) = (others.collect(), self.own_figures());
        let (caller, cores, last) = (self.begin.caller.clone(), self.cores.clone(), self.last.clone());
        // Where there is no thread, whoever asks is told so.
        let asker = Arc::new(Mutex::new(Some(asker)));
        let (taken, sender, published) = (asker.clone(), self.surveyed.0.clone(), self.published.clone());
        let take = |asker: &Mutex<Option<Asker>>| asker.lock().unwrap_or_else(PoisonError::into_inner).take();
        let run = move || {
            let find = |scope| Standing::find(&cores, &published, scope);
            let (mut nodes, standing) = match need {
                Need::Standing(scope) => (Vec::new(), find(scope)),
                Need::RollCall => (survey::ask_now(&caller, &others), Standing::default()),
                _ => (last.ask(&caller, &others), find(Scope::Ring)),
            };
            nodes.push(own);
            let survey = Survey { nodes, has_all: standing.ready, is_settled: standing.settled };
            if let Some(asker) = take(&taken) {
                let _ = sender.send(Surveyed { asker, survey, standing });
            }
        };
        match start_thread("pbcache-survey", run) {
            Ok(_) => self.surveys_count += 1,
            Err(_) => take(&asker).into_iter().for_each(|asker| self.refuse(asker)),
        }
    }

    fn refuse(&self, asker: Asker) {
        match asker {
            Asker::Node(request, _) => reply(&self.cores, &request, ToldCode::Refused, BUSY.into()),
            Asker::Client(tell) => tell(None),
        }
    }

    /// Figures have come for somebody who asks.
    fn surveyed(&mut self, Surveyed { asker, mut survey, mut standing }: Surveyed) {
        self.surveys_count -= 1;
        let age_ms = self.cores.shared.clock.at() - self.began_at;
        if founder::expects_call(&self.begin.table, age_ms) || self.published.removed_by().is_some() {
            standing.wait_for(format!("{} has just started, and may belong to a ring that runs already", self.begin.me));
            survey.is_settled = false;
        }
        match asker {
            Asker::Node(request, words) => self.obey(&request, &words, &survey, standing),
            Asker::Client(tell) => tell(Some(&status::of(self, &survey))),
        }
    }

    /// What this node tells of itself.
    pub(crate) fn own_figures(&self) -> NodeFigures {
        let limits = (self.begin.arena.0.limit_bytes(), self.pace());
        let reports = self.reports().unwrap_or_default();
        let blocker = |(node, block): (NodeId, Block)| Blocker { node: node.to_string(), why: block.sentence().into() };
        let blocked_by = driver::blockers(&self.begin.table, &self.begin.me, &reports).into_iter().map(blocker).collect();
        NodeFigures { blocked_by, ..survey::own(self.begin.me.as_str(), &self.cores, self.view.as_deref(), limits) }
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

    /// Takes over what a table has that this one has not.
    fn merge(&mut self, bytes: &[u8]) -> Result<(), String> {
        let now_ms = unix_ms();
        let table = codec::decode(bytes, now_ms).map_err(|refusal| refusal.to_string())?;
        if founder::belongs_to(&self.begin.table, &table, &self.begin.me, self.cores.shared.clock.at() - self.began_at) {
            self.begin_anew(&table, "this node was started without --join, and other nodes have it in their ring");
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
        for record in self.begin.table.records() {
            let old = before.get(record.id.as_str());
            let was = old.map_or("unknown", Record::state_name);
            let told = |record: &Record| (record.state_name(), record.weight, record.zone.clone());
            if old.is_none_or(|old| told(old) != told(record)) {
                let zone = if record.zone.is_empty() { String::new() } else { format!(", zone {}", record.zone) };
                let change = format!("{was} -> {}, weight {}{zone}", record.state_name(), record.weight);
                self.log.push(log_line(record.id.as_str(), change));
            }
            if let Some(gossip) = self.gossip.as_ref().filter(|_| old != Some(record)) {
                gossip.tell(record);
            }
        }
        let (old, ring) = (before.ring(), self.begin.table.ring());
        if old.redundancy != ring.redundancy || old.redundancy_next != ring.redundancy_next {
            let next = if ring.redundancy == ring.redundancy_next { "" } else { &format!(", to be {}", ring.redundancy_next) };
            self.log.push(log_line("", format!("redundancy {} -> {}{next}", old.redundancy, ring.redundancy)));
        }
        if old.pace != ring.pace {
            let pace = ring.pace.map_or("default".into(), |pace| pace.to_string());
            self.log.push(log_line("", format!("pace {pace}")));
            self.keep_pace();
        }
        let excess = self.log.len().saturating_sub(LOG_LINES_MAX);
        self.log.drain(..excess);
        self.save();
        self.renew_places();
        self.publish();
        self.spread(before, source);
        let Some(own) = self.begin.table.get(self.begin.me.as_str()) else { return };
        match own.state {
            State::Removed if !own.is_removed_by_order() => {
                self.begin_anew(&self.begin.table, "the others have removed this node while it could not be reached");
            }
            State::Left | State::Removed if self.left_at.is_none() => {
                if own.state == State::Removed {
                    let seed = self.others().next().map_or("HOST:PORT", |record| record.address.as_str());
                    log::warn!(
                        "an operator has removed this node from the ring, and it ends; start it again with --join {seed}, and it joins empty"
                    );
                }
                self.left_at = Some(self.cores.shared.clock.at());
            }
            _ => {}
        }
    }

    /// Others hear of what is new.
    fn spread(&mut self, before: &Table, source: Source) {
        if source == Source::Here {
            // Who is removed while it runs would find out later.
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
            log::warn!("{why}; it starts anew, and joins them empty");
            self.published.end(Ending::Removed);
        }
    }

    /// Gives the cores the view of the table, if it is another one.
    fn publish(&mut self) {
        preflight::allow_links(self.begin.options.cores, self.cores.shared.services.clients.most(), self.others().count());
        let plan = Plan::of_table(&self.begin.table, &self.begin.me);
        let Some(view) = &self.view else { return self.begin_ring(&plan) };
        let next = match view.next_planned(&plan) {
            Ok(next) => Arc::new(next),
            Err(error) => return log::error!("the table makes no ring: {error}"),
        };
        if next.id() == view.id() && same_nodes(&next, view) {
            return;
        }
        let installed = next.clone();
        self.cores.tell_all(move |core| {
            if let Some(mut turn) = core.context.turn() {
                turn.handle_view(installed.clone());
            }
        });
        self.published.set(&next);
        self.view = Some(next);
    }

    /// This node is not alone any more: each core gets its part of a ring.
    fn begin_ring(&mut self, plan: &Plan) {
        // A front node is in no view but its own, and its requests need the cores' part of a ring all the same.
        if self.others().next().is_none() {
            return;
        }
        let own: Vec<Entry> = plan.entries.iter().filter(|entry| entry.id == self.begin.me).cloned().collect();
        let alone = View::new(&own, &self.begin.me, plan.buckets, plan.redundancy);
        let (alone, view) = match alone.and_then(|alone| Ok((Arc::new(alone.next_planned(plan)?), alone))) {
            Ok((view, alone)) => (Arc::new(alone), view),
            Err(error) => return log::error!("the table makes no ring: {error}"),
        };
        let (arena, bytes) = &self.begin.arena;
        arena.cede(*bytes);
        let options = ClusterOptions { handoff_rate: self.pace(), ..self.begin.options.clone() };
        let (replication, next) = (self.begin.replication, view.clone());
        self.cores.tell_all(move |core| {
            let shard = &mut core.context.shard;
            shard.engine.replicate(replication);
            // From the ring of one: what is here is for the others, too.
            shard.cluster = Some(Box::new(Cluster::new(alone.clone(), ShardId(shard.id.0), options.clone())));
            if let Some(mut turn) = core.context.turn() {
                turn.handle_view(next.clone());
            }
        });
        self.cores.shared.services.open_to_nodes();
        self.published.set(&view);
        (self.view, self.wants_gossip) = (Some(view), true);
        self.tell_gossip();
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
        let (caller, sender, bytes) = (self.begin.caller.clone(), self.answers.0.clone(), codec::encode(&self.begin.table));
        let run = move || {
            let result = caller.ask(&address, MemberVerb::Compare, &bytes);
            let _ = sender.send(Compared { address, result });
        };
        if start_thread("pbcache-compare", run).is_err() {
            log::warn!("no thread to tell other nodes of the ring; it is tried again");
        }
    }

    /// A node has answered, or not.
    fn compared(&mut self, Compared { address, result }: Compared) {
        let again = self.asking.remove(&address).unwrap_or(false);
        let trouble = match result {
            Ok(PeerReply::Table(bytes)) => self.merge(&bytes).err(),
            Ok(PeerReply::Refused(why)) => Some(why),
            Ok(PeerReply::Text(_)) => None,
            Err(why) => Some(why),
        };
        match trouble {
            Some(why) if self.troubles.get(&address) != Some(&why) => {
                log::warn!("{address} does not take the table of the ring: {why}");
                self.troubles.insert(address.clone(), why);
            }
            Some(_) => {}
            None => _ = self.troubles.remove(&address),
        }
        if again {
            self.compare(address);
        }
    }

    /// What is to be done now and then.
    fn look(&mut self) {
        let at = self.cores.shared.clock.at();
        if self.left_at.is_some_and(|left_at| at >= left_at + LINGER_MS) {
            log::info!("this node has left the ring");
            self.left_at = Some(Monotonic::NEVER);
            self.published.end(Ending::Left);
        }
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
        self.call_absent(at);
        self.look_for_gone(at);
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
            log::warn!("the {} of {} is given up: it is away for {} s", head.kind.name(), head.node, away_ms / 1000);
            self.write_or_say(record);
        }
    }

    /// Tells the table to owners that are away: one of them may run again and know nobody.
    fn call_absent(&mut self, at: Monotonic) {
        let Some(view) = self.view.as_ref().filter(|view| !view.is_guest() && at >= self.called_at + founder::CALL_MS) else {
            return;
        };
        let absent = founder::absent_owners(view, &self.cores.shared, |id| self.heard(id));
        self.called_at = at;
        absent.into_iter().for_each(|address| self.compare(address));
    }

    /// Removes a node that is gone for good, if it is for this one to do so.
    fn look_for_gone(&mut self, at: Monotonic) {
        let Some(gossip) = self.gossip.clone().filter(|_| self.begin.removal_after_ms > 0) else { return };
        if at < self.gone_looked_at + GONE_LOOK_MS {
            return;
        }
        self.gone_looked_at = at;
        self.remove_fronts(&gossip, at);
        if self.others().all(|record| record.is_front || gossip.gone_ms(&record.id).is_none()) {
            return self.away_since.clear();
        }
        // Links that nobody needs do not find out by themselves.
        self.cores.tell_all(|core| {
            if let Some(turn) = core.context.turn() {
                turn.cluster.active_now(turn.at);
            }
        });
        let Some(reports) = self.reports() else { return };
        let away = reports.others.iter().filter(|(_, report)| !report.is_there).map(|(id, _)| id.clone());
        let before = std::mem::take(&mut self.away_since);
        self.away_since = away.map(|id| (id.clone(), before.get(&id).copied().unwrap_or(at))).collect();
        let gone_ms = |id: &NodeId| Some(gossip.gone_ms(id)?.min(at - *self.away_since.get(id)?));
        let (table, me, after_ms) = (&self.begin.table, &self.begin.me, self.begin.removal_after_ms);
        if let Some(record) = driver::write_off(table, me, &reports, gone_ms, after_ms, unix_ms()) {
            log::warn!("{} is removed: nobody has heard of it for {} s", record.id, after_ms / 1000);
            self.write_or_say(record);
        }
    }

    /// Removes front nodes that are gone for good, all in one change of the table.
    fn remove_fronts(&mut self, gossip: &Handle, at: Monotonic) {
        let removals = self.fronts.removals(&self.begin.table, &self.begin.me, gossip, self.begin.removal_after_ms, at);
        if removals.is_empty() {
            return;
        }
        let before = self.begin.table.clone();
        for record in removals {
            if let Err(refusal) = self.begin.table.put(record, unix_ms()) {
                log::error!("a front node that is gone cannot be removed: {refusal}");
            }
        }
        self.changed(&before, Source::Here);
    }

    /// Writes the next record of this node, if it is time for one.
    fn go_on(&mut self, reports: &Reports) {
        if let Some(record) = driver::next_record(&self.begin.table, &self.begin.me, reports, unix_ms()) {
            self.write_or_say(record);
        }
    }

    /// Writes the next step of the ring's own change, if it is time for one.
    fn go_on_ring(&mut self) {
        let reports = if self.view.is_some() { self.reports() } else { Some(Reports::alone()) };
        let next = reports.and_then(|reports| driver::next_ring(&self.begin.table, &self.begin.me, &reports));
        let before = self.begin.table.clone();
        if next.is_some_and(|ring| self.begin.table.put_ring(&ring)) {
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

    /// What the cores have heard under the view of the table, if all of them have that view.
    pub(crate) fn reports(&self) -> Option<Reports> {
        let view = self.view.as_ref()?;
        let of_cores = self.cores.ask(|core| core.context.shard.cluster.as_ref().map(|cluster| cluster.reports()));
        let all = of_cores.len() == self.cores.inboxes.len();
        let of_cores: Option<Vec<Reports>> = of_cores.into_iter().collect();
        Reports::of_cores(of_cores.filter(|_| all)?).filter(|reports| reports.view == view.id().0)
    }
}

/// Answers a question of another node or an operator.
pub(crate) fn reply(cores: &Cores, request: &MembersRequest, code: ToldCode, bytes: Vec<u8>) {
    let (connection, generation, id) = (request.connection, request.generation, request.id);
    let tell = move |core: &mut Core| core.answer_members(connection, generation, id, code, &bytes);
    cores.send(usize::from(request.core.0), ToCore::Run(Box::new(tell)));
}

fn log_line(node: &str, change: String) -> LogLine {
    log::info!("ring: {node} {change}");
    LogLine { unix_ms: unix_ms(), node: node.into(), change }
}

/// Whether two views name the same nodes at the same places.
fn same_nodes(a: &View, b: &View) -> bool {
    a.nodes.len() == b.nodes.len() && a.nodes.iter().zip(&b.nodes).all(|(a, b)| a.entry == b.entry)
}
