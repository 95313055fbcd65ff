//! `--expect_nodes`: nodes without a ring choose the one that founds it. The others then join that one.
//!
//! ```text
//!   each round:  resolve --join --> no address has a ring --> ask all by UDP --> all answer, enough of them, and this node is first --> found
//!
//!   datagram, in gossip's seal:  is an answer u8 | round u64 | index of the asked address u32 | answering node u64 | it has a table u8
//! ```
//!
//! Three rules keep a second ring from being founded:
//!
//! 1. Every address must answer, and only a node that is a member of no ring with others does. Silence never counts: a member that is cut
//!    off, or still loads its disk, is silent too.
//! 2. A node answers only those that see the same addresses, and only if these are as many as it expects. So all choose the same node.
//! 3. An address counts for `REMEMBERED` after the name has lost it: its node may have been chosen a moment ago.
//!
//! Lives here: the addresses, the datagrams and the choice. Not here: asking for a ring, and the first table (`joining`).
//! The expected count follows Consul's `bootstrap_expect`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use crate::key;
use crate::membership::seal::{Kind, SEAL_BYTES, Seal};
use crate::node::options::Options;
use crate::node::start::StartError;
use crate::runtime::os::clock::unix_ms;

/// This node's part in the choice. It holds gossip's port, so it must be dropped before the node starts.
pub(super) struct Election<'a> {
    options: &'a Options,
    key: Option<[u8; 32]>,
    expected_count: usize,
    own: Voter,
    socket: UdpSocket,
    bind: SocketAddr,
    /// The addresses of `--join`, and when each was last seen.
    seen: BTreeMap<SocketAddr, Instant>,
}

/// A node that answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Voter {
    /// Drawn at its start. A node may have several addresses, and finds its own by this.
    token: u64,
    /// It has the table of a ring of one, and perhaps items that only this ring would load.
    has_table: bool,
}

#[derive(Clone, Copy)]
struct Datagram {
    is_answer: bool,
    /// Drawn by the asking node, so that no answer of an earlier round counts.
    round: u64,
    /// Of the asked address, among all in their order.
    index: u32,
    sender: Voter,
}

/// The result of one round.
pub(super) enum Verdict {
    /// This node founds the ring.
    Chosen,
    /// It does not, for this reason.
    Waits(String),
}

impl<'a> Election<'a> {
    pub fn new(
        options: &'a Options,
        key: Option<[u8; 32]>,
        expected_count: usize,
        has_table: bool,
    ) -> Result<Self, StartError> {
        let bind =
            *options.addresses.first().ok_or_else(|| StartError("--expect_nodes needs a TCP port; give --port.".into()))?;
        let socket = UdpSocket::bind(bind)
            .map_err(|error| StartError(format!("--expect_nodes cannot use UDP on {bind}: {error}; free that port.")))?;
        let own = Voter { token: random()?, has_table };
        Ok(Self { options, key, expected_count, own, socket, bind, seen: BTreeMap::new() })
    }

    /// Resolves `--join` anew. Returns the addresses that count in the next round.
    pub fn resolve(&mut self) -> Vec<String> {
        let has_both_families = self.bind.is_ipv6() && self.bind.ip().is_unspecified();
        let places = self.options.joins.iter().flat_map(|name| name.to_socket_addrs().into_iter().flatten());
        let usable: Vec<_> = places.filter(|place| has_both_families || place.is_ipv4() == self.bind.is_ipv4()).collect();
        let now = Instant::now();
        self.seen.extend(usable.into_iter().map(|place| (place, now)));
        self.seen.retain(|_, seen_at| now - *seen_at < REMEMBERED);
        self.seen.keys().map(SocketAddr::to_string).collect()
    }

    /// Asks all addresses, and answers other nodes for the time of one round.
    pub fn round(&self) -> Result<Verdict, StartError> {
        let (places, expected_count): (Vec<_>, _) = (self.seen.keys().copied().collect(), self.expected_count);
        if places.len() < expected_count {
            std::thread::sleep(ROUND);
            return Ok(Verdict::Waits(format!("--join has {} of {expected_count} addresses", places.len())));
        }
        // The digest stands where gossip has the ring's id, so the datagrams of a node with other addresses do not open.
        let digest = key::plain_hash(format!("{} {}", self.options.cluster_name, listed(places.iter())).as_bytes());
        let (seal, round) = (Seal::new(self.key, &self.options.cluster_name, digest), random()?);
        for (index, &place) in (0..).zip(&places) {
            self.send(&seal, Datagram { is_answer: false, round, index, sender: self.own }, place);
        }
        let (end, mut voters) = (Instant::now() + ROUND, BTreeMap::new());
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            match self.receive(&seal, left) {
                Some((question, source)) if !question.is_answer => {
                    self.send(&seal, Datagram { is_answer: true, sender: self.own, ..question }, source);
                }
                Some((answer, _)) if answer.round == round => {
                    voters.extend(places.get(answer.index as usize).map(|&place| (place, answer.sender)));
                }
                _ => {}
            }
        }
        Ok(self.judge(&places, &voters))
    }

    fn judge(&self, places: &[SocketAddr], voters: &BTreeMap<SocketAddr, Voter>) -> Verdict {
        let silent = listed(places.iter().filter(|place| !voters.contains_key(place)));
        let nodes_count = voters.values().map(|voter| voter.token).collect::<BTreeSet<_>>().len();
        match voters.iter().min_by_key(|(place, voter)| (!voter.has_table, **place)) {
            Some((place, first)) if silent.is_empty() && nodes_count >= self.expected_count => match *first == self.own {
                true => Verdict::Chosen,
                false => Verdict::Waits(format!("the node at {place} is to found it")),
            },
            _ if silent.is_empty() => Verdict::Waits(format!("--join leads to {nodes_count} of {} nodes", self.expected_count)),
            _ => Verdict::Waits(format!(
                "no answer by UDP from {silent}, where a node must wait with the same secret and the same addresses"
            )),
        }
    }

    /// A datagram that cannot be sent is lost, as on the network.
    fn send(&self, seal: &Seal, datagram: Datagram, target: SocketAddr) {
        _ = self.socket.send_to(&seal.close(Kind::Digest, &datagram.encode(), unix_ms()), target);
    }

    /// The next datagram and its source; `None` after the timeout, and for a stranger's.
    fn receive(&self, seal: &Seal, timeout: Duration) -> Option<(Datagram, SocketAddr)> {
        let mut bytes = [0; SEAL_BYTES + DATAGRAM_BYTES];
        self.socket.set_read_timeout(Some(timeout)).ok()?;
        let (count, source) = self.socket.recv_from(&mut bytes).ok()?;
        let (ip, incoming) = (source.ip().to_canonical(), &self.options.incoming);
        let is_allowed = incoming.is_empty() || incoming.iter().any(|network| network.contains(&ip));
        // Without a secret, anybody can seal a datagram.
        let is_trusted = self.key.is_some() || ip.is_loopback() || self.seen.keys().any(|place| place.ip() == ip);
        let (_, body) = seal.open(&bytes[..count], unix_ms()).ok().filter(|_| is_allowed && is_trusted)?;
        Some((Datagram::decode(body)?, source))
    }
}

impl Datagram {
    fn encode(self) -> Vec<u8> {
        let Self { is_answer, round, index, sender: Voter { token, has_table } } = self;
        [&[is_answer.into()][..], &round.to_le_bytes(), &index.to_le_bytes(), &token.to_le_bytes(), &[has_table.into()]]
            .concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (is_answer, rest) = bytes.split_first()?;
        let (round, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (token, rest) = rest.split_first_chunk()?;
        let sender = Voter { token: u64::from_le_bytes(*token), has_table: *rest.first()? == 1 };
        Some(Self { is_answer: *is_answer == 1, round: u64::from_le_bytes(*round), index: u32::from_le_bytes(*index), sender })
    }
}

fn listed<'p>(places: impl Iterator<Item = &'p SocketAddr>) -> String {
    places.map(SocketAddr::to_string).collect::<Vec<_>>().join(", ")
}

/// A number that no other node draws.
pub(super) fn random() -> Result<u64, StartError> {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).map_err(|error| StartError(format!("the system gives no random numbers: {error}.")))?;
    Ok(u64::from_le_bytes(bytes))
}

const DATAGRAM_BYTES: usize = 1 + 8 + 4 + 8 + 1;
/// How long a node waits for answers, and gives them, before it looks for a ring again.
const ROUND: Duration = Duration::from_millis(500);
/// Many times the start of a chosen node. A founding waits as long after an address has changed.
const REMEMBERED: Duration = Duration::from_secs(15);
