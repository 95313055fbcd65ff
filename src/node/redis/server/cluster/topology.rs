//! Which node has which slots, and where clients reach it.
//!
//! ```text
//!   owners by id:   a        b (down)    c         d (leaving)      each node that is up tells its card: its host and ports
//!   slots:          0-8191               8192-16383
//! ```
//!
//! With `--placement slots`, a slot goes to the first of these nodes in its bucket's ranking instead.
//!
//! Nothing is agreed on: a node that divides the slots differently for a moment sends a client to another node, which answers as well.
//! A node without `--redis_cluster`, or of an older release, has no card and gets no slots.
//! Sentinels find each other by the same cards, under a request of their own.
//!
//! Lives here: cards, their cache, the division. Not here: the answers (`cluster`), who is in the ring (`membership`).

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::cluster::view::{Node, PeerId, View};
use crate::key::slots::{Placement, SLOTS_COUNT};
use crate::membership::gossip::Reach;
use crate::node::control::rpc::{AskError, PeerReply, Request, RpcClient, at_once};
use crate::node::control::sockets;
use crate::node::options::Options;
use crate::node::redis::keyspace::Keyspace;
use crate::protocol::Protocols;
use crate::runtime::shared::Shared;

/// A node's description of its ports for Redis clients, as JSON. Its address in the ring says the rest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Card {
    /// `cluster-announce-ip`.
    host: Option<String>,
    /// `cluster-announce-port`: it stands for both of the following.
    announced_port: Option<u16>,
    /// The port of its address serves Redis clients.
    has_main_port: bool,
    redis_port: Option<u16>,
    /// A port for TLS beside plain ones.
    tls_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sentinel: Option<Candidacy>,
}

/// The part of a card that only sentinels tell each other.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::node) struct Candidacy {
    /// `--redis_sentinel`.
    pub name: String,
    /// `--redis_sentinel_port`.
    pub port: Option<u16>,
    /// Unix time by the node's own clock; `None` while it is not ready.
    pub ready_since_ms: Option<u64>,
}

/// The kind of port that a client has connected to. It is sent to the same kind on other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node::redis::server) enum PortKind {
    Main,
    Redis,
    Tls,
    Sentinel,
}

/// A living node that has a card.
#[derive(PartialEq, Eq)]
pub(in crate::node::redis::server) struct Member {
    /// Forty hexadecimal digits.
    pub id: String,
    /// Its address in the ring.
    pub address: String,
    pub card: Card,
    pub is_me: bool,
    /// False only for the asked node, if it is a proxy node or is leaving.
    pub is_owner: bool,
    /// `None` on a standalone node.
    peer: Option<PeerId>,
}

/// A node as a client sees it.
pub(super) struct Master {
    pub host: String,
    pub port: u16,
    /// Ascending. Empty for the asked node if it owns no keys.
    pub slots: Vec<Range<u16>>,
    pub member: Member,
}

/// The cards of other nodes, by address.
#[derive(Default)]
pub(in crate::node) struct Cards {
    known: Mutex<HashMap<String, Known>>,
}

/// The result of the last requests to a node.
struct Known {
    card: Option<Card>,
    asked: Instant,
    /// Questions in a row that it was too slow for.
    misses_count: u32,
    /// Nothing listened there. Asking again takes no time, and the node may be just starting.
    is_closed: bool,
}

/// The result of one question for a card.
#[derive(Default)]
enum Reply {
    Card(Option<Card>),
    Closed,
    /// The node is slow or busy.
    #[default]
    Late,
}

/// A client's question about the topology, with all that another thread needs to answer it.
pub(in crate::node::redis::server) struct Survey {
    pub port_kind: PortKind,
    /// Name and address of this node for as long as it is alone.
    standalone: (String, String),
}

impl Card {
    /// `None` without `--redis_cluster`.
    pub fn of(options: &Options, shared: &Shared) -> Option<Self> {
        shared.databases.is_cluster().then(|| Self::of_ports(options, shared, None))
    }

    pub fn of_ports(options: &Options, shared: &Shared, sentinel: Option<Candidacy>) -> Self {
        let settings = shared.services.settings.control().clone();
        let given = |port: u16| (port != 0).then_some(port);
        Self {
            host: Some(settings.announced_host).filter(|host| !host.is_empty()),
            announced_port: given(settings.announced_port),
            has_main_port: options.protocols == Protocols::Any && !options.addresses.is_empty(),
            redis_port: options.redis_port,
            tls_port: tls_port(shared).map(|port| given(settings.announced_tls_port).unwrap_or(port)),
            sentinel,
        }
    }

    /// Where the clients of a kind of port find the node that has this card and this address; `None` if they cannot.
    fn endpoint(&self, address: &str, port_kind: PortKind) -> Option<(String, u16)> {
        let (host, port) = address.rsplit_once(':')?;
        let main_port = port.parse().ok().filter(|_| self.has_main_port);
        let port = match port_kind {
            PortKind::Main => self.announced_port.or(main_port).or(self.redis_port),
            PortKind::Redis => self.announced_port.or(self.redis_port).or(main_port),
            PortKind::Tls => self.tls_port,
            PortKind::Sentinel => {
                let own_port = self.sentinel.as_ref().and_then(|candidacy| candidacy.port);
                self.announced_port.or(own_port).or(self.redis_port).or(main_port)
            }
        };
        let host = self.host.as_deref().unwrap_or_else(|| host.trim_matches(['[', ']']));
        is_host(host).then_some((host.into(), port?))
    }
}

/// Whether a text can stand for a host in a line of `CLUSTER NODES`.
pub(in crate::node::redis) fn is_host(text: &str) -> bool {
    (1..=255).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:%".contains(&byte))
}

pub(super) fn tls_port(shared: &Shared) -> Option<u16> {
    shared.services.tls.settings().port
}

/// The address that the client with this socket has connected to; `None` for a unix socket.
pub(in crate::node::redis::server) fn called_by(descriptor: i32) -> Option<SocketAddr> {
    sockets::figures(descriptor)?.listener.split_once(':')?.1.parse().ok()
}

impl PortKind {
    /// Of a client that has connected to `called`, or to a unix socket.
    pub fn of(options: &Options, shared: &Shared, called: Option<SocketAddr>) -> Self {
        match called.map(|called| called.port()) {
            port @ Some(_) if port == tls_port(shared) => Self::Tls,
            port @ Some(_) if port == options.redis_port => Self::Redis,
            port @ Some(_) if port == shared.services.sentinel.port() => Self::Sentinel,
            _ => Self::Main,
        }
    }
}

impl Member {
    /// The host and port for the clients of a kind of port; `None` if the node has no port for them.
    pub fn endpoint(&self, port_kind: PortKind) -> Option<(String, u16)> {
        self.card.endpoint(&self.address, port_kind)
    }
}

impl Survey {
    /// For a client that has connected to `called`, or to a unix socket. `standalone_name` names a node that has no id.
    pub fn new(options: &Options, shared: &Shared, called: Option<SocketAddr>, standalone_name: &str) -> Self {
        let port_kind = PortKind::of(options, shared, called);
        let listening = options.addresses.first().copied().unwrap_or((Ipv4Addr::LOCALHOST, 0).into());
        let mut own = match called {
            Some(called) if port_kind == PortKind::Main => called,
            Some(called) => SocketAddr::new(called.ip(), listening.port()),
            None => listening,
        };
        own.set_ip(if own.ip().is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { own.ip().to_canonical() });
        let advertised = options.advertise.as_deref().map(|host| crate::node::options::with_port(host, listening.port()));
        let name = options.node_id.as_deref().or(advertised.as_deref()).unwrap_or(standalone_name).into();
        Self { port_kind, standalone: (name, advertised.unwrap_or_else(|| own.to_string())) }
    }

    /// This node with its `own` card, and the living owners that answer `request` with one, in the order of their ids. Waits for
    /// the nodes whose last answer is older than `age_max` of their address.
    pub fn members(
        &self,
        own: Card,
        keyspace: &Keyspace,
        cards: &Cards,
        request: Request<'_>,
        age_max: impl Fn(&str) -> Duration,
    ) -> Vec<Member> {
        let Some((view, client)) = keyspace.published.view().zip(keyspace.rpc_client()) else {
            let (name, address) = self.standalone.clone();
            return vec![Member { id: id_of(&name), address, card: own, is_me: true, is_owner: true, peer: None }];
        };
        let found = cards.of(&live_owners(keyspace, &view), &client, request, age_max);
        let member = |Node { entry, peer, .. }: &Node| {
            let is_me = *peer == view.me;
            let card = if is_me { &own } else { found.get(&entry.address)? }.clone();
            let (id, address) = (id_of(entry.id.as_str()), entry.address.clone());
            Some(Member { id, address, card, is_me, is_owner: stays_owner(&view, *peer), peer: Some(*peer) })
        };
        view.nodes.iter().filter_map(member).collect()
    }

    /// The nodes with slots in the order of their ids, and this node in any case. Waits for the nodes whose card is older than `age_max`.
    pub(super) fn masters(&self, own: Card, keyspace: &Keyspace, cards: &Cards, age_max: Duration) -> Vec<Master> {
        let (mut masters, mut guest) = (Vec::new(), None);
        for member in self.members(own, keyspace, cards, Request::ClusterCard, |_| age_max) {
            let Some((host, port)) = member.endpoint(self.port_kind).or_else(|| member.is_me.then(Default::default)) else {
                continue;
            };
            let master = Master { host, port, slots: Vec::new(), member };
            if master.member.is_owner { masters.push(master) } else { guest = Some(master) }
        }
        // Clients give up on a cluster with a gap in its slots.
        if masters.is_empty() {
            masters.extend(guest.take());
        }
        match keyspace.published.view().filter(|_| Placement::current() == Placement::Slots) {
            Some(view) => divide_by_owners(&mut masters, &view),
            None => divide_evenly(&mut masters),
        }
        masters.extend(guest);
        masters
    }
}

fn divide_evenly(masters: &mut [Master]) {
    let count = masters.len();
    let border = |index: usize| (index * usize::from(SLOTS_COUNT) / count) as u16;
    masters.iter_mut().enumerate().for_each(|(index, master)| master.slots.push(border(index)..border(index + 1)));
}

/// Gives each bucket's slots to its first owner, or to the node that stands in for that one.
fn divide_by_owners(masters: &mut [Master], view: &View) {
    let indexes: HashMap<_, _> = masters.iter().enumerate().map(|(index, master)| (master.member.peer, index)).collect();
    let width = (u32::from(SLOTS_COUNT) / view.ring.buckets()) as u16;
    for bucket in 0..view.ring.buckets() {
        // A pin may allow none of these nodes. Any node can answer with that error.
        let index = view.ranking(bucket).find_map(|peer| indexes.get(&Some(peer)).copied()).unwrap_or(0);
        let Some(Master { slots, .. }) = masters.get_mut(index) else { return };
        let start = bucket as u16 * width;
        match slots.last_mut().filter(|last| last.end == start) {
            Some(last) => last.end += width,
            None => slots.push(start..start + width),
        }
    }
}

/// The same name gives the same id on every node.
pub(super) fn id_of(name: &str) -> String {
    blake3::hash(name.as_bytes()).to_hex()[..40].into()
}

/// A leaving node loses its slots at once, so that clients have moved on when it ends.
fn stays_owner(view: &View, peer: PeerId) -> bool {
    view.index_of(peer).is_some() && view.target.as_ref().is_none_or(|target| target.has(peer))
}

/// The addresses of the other owners, but for those that gossip has lost. Links tell nothing here: they are made only for requests.
fn live_owners<'v>(keyspace: &Keyspace, view: &'v View) -> Vec<&'v str> {
    let gossip = keyspace.published.gossip();
    let is_live = |node: &&Node| gossip.as_ref().is_none_or(|gossip| gossip.reach(&node.entry.id) != Reach::Down);
    let owners = view.nodes.iter().filter(|node| node.peer != view.me && stays_owner(view, node.peer));
    owners.filter(is_live).map(|node| node.entry.address.as_str()).collect()
}

impl Cards {
    /// The cards of those nodes that have one. Clients that ask at the same time share one round of questions.
    fn of(
        &self,
        addresses: &[&str],
        client: &RpcClient,
        request: Request<'_>,
        age_max: impl Fn(&str) -> Duration,
    ) -> HashMap<String, Card> {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|address, _| addresses.contains(&address.as_str()));
        let is_stale = |address: &&str| {
            known.get(*address).is_none_or(|known| known.is_closed || known.asked.elapsed() >= age_max(address))
        };
        let stale: Vec<&str> = addresses.iter().copied().filter(is_stale).collect();
        let client = client.with_timeout(TIMEOUT);
        for (address, answer) in stale.iter().zip(at_once(&stale, |address| ask(&client, address, request))) {
            // Slow is not down at once: slots that came and went with the load would upset a client's SCAN.
            let is_closed = matches!(answer, Reply::Closed);
            let (card, misses_count) = match (answer, known.remove(*address)) {
                (Reply::Card(card), _) => (card, 0),
                (Reply::Late, Some(old)) if old.misses_count < MISSES_MAX => (old.card, old.misses_count + 1),
                (Reply::Late | Reply::Closed, _) => (None, 0),
            };
            known.insert((*address).into(), Known { card, asked: Instant::now(), misses_count, is_closed });
        }
        known.iter().filter_map(|(address, known)| Some((address.clone(), known.card.clone()?))).collect()
    }
}

/// An error that comes in time means that nothing listens there.
fn ask(client: &RpcClient, address: &str, request: Request<'_>) -> Reply {
    let began = Instant::now();
    match client.call(address, request) {
        Ok(PeerReply::Text(text)) => Reply::Card(serde_json::from_str(&text).unwrap_or(None)),
        Ok(refusal) if refusal.is_busy() => Reply::Late,
        Err(_) if began.elapsed() >= TIMEOUT => Reply::Late,
        Err(AskError::Away(_)) => Reply::Closed,
        Ok(_) | Err(_) => Reply::Card(None),
    }
}

/// How long an answer is trusted.
pub(in crate::node::redis::server) const CARD_AGE_MAX: Duration = Duration::from_secs(1);
/// Longest wait for another node: ioredis gives `CLUSTER SLOTS` one second.
const TIMEOUT: Duration = Duration::from_millis(400);
/// Questions in a row that a node may miss and keep its slots.
const MISSES_MAX: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of later releases must read these bytes.
    #[test]
    fn a_card_keeps_its_bytes_and_tells_each_kind_of_client_its_port() {
        let text = r#"{"host":null,"announced_port":null,"has_main_port":true,"redis_port":6379,"tls_port":null}"#;
        let card: Card = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&card).unwrap(), text);
        let ports =
            [PortKind::Main, PortKind::Redis, PortKind::Tls].map(|port_kind| card.endpoint("[fd00::1]:11211", port_kind));
        assert_eq!(ports, [Some(("fd00::1".into(), 11211)), Some(("fd00::1".into(), 6379)), None]);
        assert_eq!(Card { host: Some("a b\n".into()), ..card }.endpoint("h:1", PortKind::Main), None);
    }

    #[test]
    fn the_card_of_a_sentinel_keeps_its_bytes() {
        let text = concat!(
            r#"{"host":null,"announced_port":null,"has_main_port":true,"redis_port":null,"tls_port":null,"#,
            r#""sentinel":{"name":"mymaster","port":26379,"ready_since_ms":7}}"#
        );
        let card: Card = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&card).unwrap(), text);
        assert_eq!(card.endpoint("h:1", PortKind::Sentinel), Some(("h".into(), 26379)));
    }
}
