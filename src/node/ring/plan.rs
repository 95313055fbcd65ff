//! From options to this node's place in a ring.
//!
//! ```text
//!   --ringnode a --ringnode b/weight=2 --advertise a  -->  View + PeerSetup, the same on every core
//! ```
//!
//! Lives here: the plan, and options that contradict each other. Not here: the first member table (`joining`), the secret (`secret`).

use std::net::ToSocketAddrs;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use super::joining::{self, JoinedTable};
use super::{founding, members, secret};
use crate::arena::Arena;
use crate::cluster::ClusterOptions;
use crate::cluster::view::{self, Entry, View};
use crate::engine::Replication;
use crate::node::control::rpc::{self, Caller, RpcClient, Security, source};
use crate::node::options::ring::RingOptions;
use crate::node::options::{self, Options};
use crate::node::start::StartError;
use crate::peer::frame;
use crate::peer::handshake::{Identity, key_of};
use crate::placement::NodeId;
use crate::runtime::connection::peer::{KnownAddresses, PeerSetup};
use crate::runtime::tls::Settings;
use crate::runtime::tls::nodes::ClusterTls;
use crate::{key, limits};

/// The settings that every core gets on a node that is in a ring, or may join one.
#[derive(Clone)]
pub struct RingPlan {
    /// The members of the ring; `None` for a node that is alone so far.
    pub view: Option<Arc<View>>,
    /// Its member table; `None` where the ring is an explicit list.
    pub begun: Option<JoinedTable>,
    /// How to speak with them.
    pub setup: Arc<PeerSetup>,
    /// How a core takes part.
    pub options: ClusterOptions,
}

impl RingPlan {
    /// The plan where all cores together may keep this much for other nodes.
    pub fn with_memory(mut self, handoff_bytes: usize) -> Self {
        self.options.handoff_bytes_max = handoff_bytes / usize::from(self.options.cores);
        self
    }

    /// The replication settings of a core's engine.
    pub fn replication(&self, options: &Options) -> Replication {
        let listed = self.view.as_ref().filter(|_| self.begun.is_none()).and_then(|view| view.me_index);
        Replication {
            buckets: options.buckets,
            tombstone_s: options.handoff_window_s.saturating_add(limits::TOMBSTONE_SLACK_S),
            // Where nodes come and go, nobody has a number of its own: by the id, two of them seldom have the same.
            node: listed.map_or_else(|| key::plain_hash(self.setup.identity.id.as_bytes()) as u16, |index| index.0),
        }
    }

    /// As whom this node asks others.
    pub fn caller(&self, arena: &Arc<Arena>) -> Caller {
        let PeerSetup { identity, key, source, .. } = &*self.setup;
        Caller { identity: identity.clone(), key: *key, source: *source, arena: arena.clone(), patience: rpc::PATIENCE }
    }

    /// Whether this node founds a ring, though an earlier one of which it is a member may still call.
    pub(in crate::node) fn expects_call(&self) -> bool {
        self.begun.as_ref().is_some_and(|begun| members::expects_call(&begun.table, 0))
    }

    /// The parameters of the member table's actor; `arena` is the memory that items may use in a ring.
    pub fn begin(&self, options: &Options, arena: (Arc<Arena>, usize)) -> Option<members::MembersConfig> {
        let JoinedTable { me, table, seeds } = self.begun.clone()?;
        let setup = self.setup.clone();
        let caller = self.caller(&arena.0);
        let (replication, data_dir) = (self.replication(options), options.data_dir.clone());
        let (bind, removal_after_ms) = (*options.addresses.first()?, u64::from(options.removal_after_s) * 1000);
        let options = self.options.clone();
        Some(members::MembersConfig {
            me,
            table,
            caller,
            setup,
            options,
            replication,
            arena,
            data_dir,
            seeds,
            bind,
            removal_after_ms,
        })
    }
}

/// The ring that the options describe; `None` for a standalone node. Warns of what may be meant otherwise.
///
/// # Errors
/// It cannot be told which of the nodes this is, the nodes contradict each other, or the secret cannot be read.
pub fn plan(options: &Options) -> Result<Option<RingPlan>, StartError> {
    // `Options` cannot hold `--cluster_tls`. A node starts from a `Config`, and calls `plan_with`.
    plan_with(options, &RingOptions::default(), security(options, ClusterTls::of(&Settings::default()))?, 0)
}

/// Reads the ring's secret. Its file may be a pipe: call this once.
pub(in crate::node) fn security(options: &Options, tls: ClusterTls) -> Result<Security, StartError> {
    Ok(Security { key: secret::of_ring(options, tls)?.map(|secret| key_of(&secret)), tls })
}

/// As [`plan`], with the result of [`security`], and the digest of the pinned and ordered databases.
pub(in crate::node) fn plan_with(
    options: &Options,
    ring: &RingOptions,
    security: Security,
    databases: u16,
) -> Result<Option<RingPlan>, StartError> {
    // With a seed, the list is what the table begins with.
    if options.ringnodes.is_empty() || !options.joins.is_empty() {
        return if options.addresses.is_empty() && options.joins.is_empty() {
            Ok(None)
        } else {
            changing(options, ring, databases, security).map(Some)
        };
    }
    let key = security.key;
    if key.is_none() {
        log::warn!(
            "this ring has no secret: any process at the address of a --ringnode can pose as that node; --cluster_secret_file keeps \
             others out"
        );
    }
    let (entries, me) = entries(options)?;
    warn_of_few(entries.len(), options.redundancy);
    if entries.len() == 1 {
        return Ok(None);
    }
    let view = View::new(&entries, &me, options.buckets, usize::from(options.redundancy))
        .map_err(|error| StartError(format!("the ring cannot be formed: {error}.")))?;
    let identity = identity((options, databases), &me, view.id().0, options.redundancy)?;
    let setup = PeerSetup {
        identity,
        key,
        known: Arc::new(KnownAddresses::of(view.nodes.iter().map(|node| node.entry.address.as_str()))),
        source: source(options),
        value_bytes_max: frame::value_bytes_max(options.item_bytes_max),
        trusts_loopback: false,
    };
    let (view, setup) = (Some(Arc::new(view)), Arc::new(setup));
    Ok(Some(RingPlan { view, begun: None, setup, options: cluster_options(options) }))
}

/// The plan of a node whose ring may change: by its member table.
fn changing(options: &Options, ring: &RingOptions, databases: u16, security: Security) -> Result<RingPlan, StartError> {
    let Security { key, tls } = security;
    let (listed, me, address) = own_of(options)?;
    let identity = identity((options, databases), &me, 0, 0)?;
    let arena = Arena::new(CALLER_BYTES, CALLER_BYTES, 1)
        .map_err(|error| StartError(format!("memory for the member table cannot be had: {error}.")))?;
    let caller = Caller { identity: identity.clone(), key, source: source(options), arena, patience: rpc::PATIENCE };
    let begun = joining::first_table(options, ring, &me, &address, &listed, &RpcClient::new(caller, tls))?;
    let plan = view::Plan::of_table(&begun.table, &me);
    let refused = |error| StartError(format!("the ring cannot be formed: {error}."));
    let has_company = begun.table.records().any(|record| record.id != me && !record.state.is_terminal());
    // A node without a view stores every key, also those that a pin keeps for nodes that have gone.
    let is_shut_out = begun
        .table
        .pins()
        .live()
        .filter_map(|pin| pin.now.as_ref())
        .any(|rule| rule.is_only && !plan.serving.iter().any(|member| rule.holders.include(member)));
    let view = (has_company || is_shut_out).then(|| View::of_table(&begun.table, &me)).transpose().map_err(refused)?;
    let known = KnownAddresses::of(plan.entries.iter().map(|entry| entry.address.as_str()));
    let setup = PeerSetup {
        identity,
        key,
        known: Arc::new(known),
        source: source(options),
        value_bytes_max: frame::value_bytes_max(options.item_bytes_max).max(limits::MEMBER_TABLE_BYTES_MAX),
        trusts_loopback: true,
    };
    let (view, setup) = (view.map(Arc::new), Arc::new(setup));
    Ok(RingPlan { view, begun: Some(begun), setup, options: cluster_options(options) })
}

/// The nodes of the list, if there is one; who this node is, and its address.
pub(super) fn own_of(options: &Options) -> Result<(Vec<Entry>, NodeId, String), StartError> {
    if options.ringnodes.is_empty() {
        let address = joining::own_address(options)?;
        let id = options.node_id.as_deref().unwrap_or(&address);
        let me = NodeId::new(id).map_err(|error| StartError(format!("{id} cannot be the id of a node: {error}.")))?;
        return Ok((Vec::new(), me, address));
    }
    let (entries, me) = entries(options)?;
    let own = entries.iter().find(|entry| entry.id == me).map(|own| own.address.clone());
    Ok((entries, me, own.unwrap_or_default()))
}

/// The id that this node will have; empty for a node without a TCP port or `--node_id`.
pub(in crate::node) fn own_id(options: &Options) -> Result<String, StartError> {
    if options.addresses.is_empty() {
        return Ok(options.node_id.clone().unwrap_or_default());
    }
    own_of(options).map(|(_, me, _)| me.as_str().into())
}

/// Memory for the answers of other nodes' control planes, in bytes; resident while one is read.
const CALLER_BYTES: usize = 4 * limits::MEMBER_TABLE_BYTES_MAX;

/// As what this node calls itself to others.
fn identity((options, databases): (&Options, u16), me: &NodeId, view: u64, redundancy: u8) -> Result<Identity, StartError> {
    let mark = if key::slots::Placement::current().is_hash() { 0 } else { crate::peer::agreement::SLOTS_MARK };
    let digest = u128::from(databases ^ mark) << limits::DATABASES_MAX;
    Ok(Identity {
        cluster: options.cluster_name.clone(),
        id: me.as_str().into(),
        incarnation: founding::random()? | 1,
        view,
        buckets: options.buckets,
        redundancy,
        together: options
            .properties
            .iter()
            .filter(|(_, how)| how.is_together)
            .fold(digest, |all, (number, _)| all | 1 << number),
        cores: options.cores,
        unix_ms: 0,
        target_core: 0,
    })
}

/// How a core takes part in a ring; its memory for that comes later.
fn cluster_options(options: &Options) -> ClusterOptions {
    ClusterOptions {
        ack: options.ack,
        handoff_bytes_max: 0,
        handoff_window_ms: u64::from(options.handoff_window_s) * 1000,
        handoff_rate: options.handoff_rate,
        unowned_kept_ms: limits::UNOWNED_KEPT_MS,
        repair_ms: limits::REPAIR_MS,
        cores: options.cores,
        mistake: None,
    }
}

/// A ring may be told of more copies than it has nodes: it may grow, and all nodes must be told the same.
fn warn_of_few(nodes: usize, redundancy: u8) {
    if usize::from(redundancy) > nodes {
        log::warn!(
            "--redundancy is {redundancy}, more than the ring has nodes ({nodes}): each item has one replica on every node"
        );
    }
}

/// All nodes, and which of them is this one.
fn entries(options: &Options) -> Result<(Vec<Entry>, NodeId), StartError> {
    let own_port = options.addresses.first().map_or(options.port, SocketAddr::port);
    let mine = match &options.advertise {
        Some(advertise) => options::with_port(advertise, own_port),
        None => own_address(options)?,
    };
    let id = |text: &str| NodeId::new(text).map_err(|error| StartError(format!("{text} cannot be the id of a node: {error}.")));
    let mut entries = Vec::new();
    let mut me = None;
    for node in &options.ringnodes {
        let is_me = node.address == mine || (options.node_id.is_some() && node.id == options.node_id);
        let configured = node.id.clone().unwrap_or_else(|| node.address.clone());
        let mut entry =
            Entry { id: id(&configured)?, address: node.address.clone(), weight: node.weight, zone: node.zone.clone() };
        if is_me {
            if let Some(own) = &options.node_id
                && node.id.as_ref().is_some_and(|listed| listed != own)
            {
                return Err(contradiction("id", &configured, "--node_id", own));
            }
            if options.weight.is_some_and(|weight| node.weight != 1 && weight != node.weight) {
                return Err(contradiction("weight", &node.weight.to_string(), "--weight", "another one"));
            }
            entry.id = id(options.node_id.as_deref().unwrap_or(&configured))?;
            entry.weight = options.weight.unwrap_or(node.weight);
            entry.zone = options.zone.clone().unwrap_or(node.zone.clone());
            me = Some(entry.id.clone());
        }
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    let me = match me {
        Some(me) => me,
        None => {
            let count = entries.len();
            log::warn!("this node, {mine}, is not among the {count} of --ringnode, so it adds itself to the ring");
            let own = id(options.node_id.as_deref().unwrap_or(&mine))?;
            let (weight, zone) = (options.weight.unwrap_or(1), options.zone.clone().unwrap_or_default());
            entries.push(Entry { id: own.clone(), address: mine, weight, zone });
            own
        }
    };
    Ok((entries, me))
}

fn contradiction(what: &str, listed: &str, option: &str, own: &str) -> StartError {
    StartError(format!("--ringnode gives this node the {what} {listed}, {option} {own}; let them agree."))
}

/// Where others reach this node, where --advertise does not say: the one address that it listens on, or the one entry of the ring
/// that is an address of this machine with its port.
fn own_address(options: &Options) -> Result<String, StartError> {
    let Some(listening) = options.addresses.first() else {
        return Err(StartError("a node of a ring needs a TCP port; give --port or --ip.".into()));
    };
    if options.addresses.len() == 1 && !listening.ip().is_unspecified() {
        let named = options.ringnodes.iter().find(|node| node.address == listening.to_string());
        return Ok(named.map_or(listening.to_string(), |node| node.address.clone()));
    }
    let is_local = |ip: IpAddr| !ip.is_unspecified() && UdpSocket::bind((ip, 0)).is_ok();
    let is_this = |address: &str| {
        let Ok(mut addresses) = address.to_socket_addrs() else { return false };
        addresses.any(|found| options.addresses.iter().any(|own| own.port() == found.port()) && is_local(found.ip()))
    };
    let mut own = options.ringnodes.iter().filter(|node| is_this(&node.address));
    match (own.next(), own.next()) {
        (Some(node), None) => Ok(node.address.clone()),
        _ => Err(StartError(
            "this node cannot tell which --ringnode it is; give --advertise HOST:PORT, as the others reach it.".into(),
        )),
    }
}
