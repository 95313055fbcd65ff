//! How a node begins: with the table of its file, of a ring that it joins, or of a ring that it founds.
//!
//! ```text
//!   --data_dir has a table   -->  that one: the others are found by it, without any seed
//!   --join                   -->  the table of the first that answers; until one does, the node does not listen
//!   --join and --ringnode    -->  the same, or the list if none of them answers at once: on all that were given it, the same table
//!   --join, --expect_nodes   -->  as --join, but if all nodes wait, one of them is chosen and founds a ring of its own (`founding`)
//!   neither                  -->  a ring of its own, of one node, which others may join
//! ```
//!
//! A node that was only told to join never founds a ring: a lost seed would make two of one.
//!
//! Lives here: those ways, and what does not fit together. Not here: the table's life afterwards (`members`).

use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::founding::{self, Election, Verdict};
use super::{left_file, members};
use crate::cluster::view::Entry;
use crate::key;
use crate::membership::codec;
use crate::membership::driver::{self, Start};
use crate::membership::file::Saved;
use crate::membership::table::{Record, RingRecord, State, Table, Written};
use crate::node::control::files::is_full;
use crate::node::control::rpc::{self, AskError, PeerReply, Request, RpcClient, Security};
use crate::node::options::ring::RingOptions;
use crate::node::options::{self, Config, Options};
use crate::node::start::{StartError, signals, supervisor};
use crate::peer::refusal::Cause;
use crate::placement::NodeId;
use crate::runtime::os::clock::unix_ms;

/// How often seeds are asked that do not answer, and how often it is said.
const ASK_PAUSE: Duration = Duration::from_millis(500);
const SAY_PAUSE: Duration = Duration::from_secs(10);
/// How often all seeds may show that they are no nodes, before the node gives up: one that ends closes its connections, too.
const NO_NODE_ROUNDS_MAX: u32 = 5;

/// The membership that a node starts with.
#[derive(Clone)]
pub struct JoinedTable {
    /// The node's id.
    pub me: NodeId,
    /// With its own record in it.
    pub table: Table,
    /// Whom it was told to join.
    pub seeds: Vec<String>,
}

/// The table that a node begins with. Waits until one of the seeds answers, where there are only seeds.
///
/// # Errors
/// The file is another node's or another cluster's, a seed is no node of this cluster, or nothing could be a ring.
// The build for unit tests leaves this out, so that the node cannot use it and bypass `--cluster_tls`.
#[cfg(not(test))]
pub fn begin(
    options: &Options,
    me: &NodeId,
    (address, listed): (&str, &[Entry]),
    caller: &rpc::Caller,
) -> Result<JoinedTable, StartError> {
    first_table(options, &RingOptions::default(), me, address, listed, &RpcClient::outside_node(caller.clone()))
}

/// Does the work of `begin`, under the TLS rule of a node.
pub(super) fn first_table(
    options: &Options,
    ring: &RingOptions,
    me: &NodeId,
    address: &str,
    listed: &[Entry],
    client: &RpcClient,
) -> Result<JoinedTable, StartError> {
    ring.left_file.as_deref().map(left_file::stay_out).transpose()?;
    let saved = match &options.data_dir {
        Some(folder) => members::read_file(folder)?,
        None => None,
    };
    if let Some(saved) = &saved {
        check_file(options, me, saved)?;
    }
    let seeds: Vec<String> = options.joins.clone();
    // The ring that this node has left may have been replaced since, and the name of `--join` leads to the present one.
    let has_left = |table: &Table| table.get(me.as_str()).is_some_and(|own| own.state.is_terminal());
    let own = saved.as_ref().map(|saved| &saved.table).filter(|table| ring.expected_count.is_none() || !has_left(table));
    let joined = match (own, ring.expected_count) {
        // A ring of one that was told to join another one has nothing to lose.
        (Some(own), _) if !is_standalone(own, me) => Some(own.clone()),
        _ if seeds.is_empty() => None,
        (_, None) => Some(adopted(own, me, table_of_seeds(options, address, listed, client)?)?),
        (_, Some(expected_count)) => {
            let asked = ask_or_elect(options, expected_count, own.is_some(), address, client)?;
            asked.map(|asked| adopted(own, me, asked)).transpose()?
        }
    };
    let founds = joined.is_none();
    let table = joined.or_else(|| own.cloned()).map_or_else(|| found(options), Ok)?;
    check_ring(options, &table)?;
    check_double(me, address, &table, client)?;
    if !founds {
        // The last moment at which the ring has not heard of this node.
        check_signals()?;
    }
    if !founds && options.redundancy != 1 && options.redundancy != table.ring().redundancy {
        log::warn!(
            "--redundancy is {}, but the ring's is {}; the ring's value applies",
            options.redundancy,
            table.ring().redundancy
        );
    }
    let start = Start {
        id: me.clone(),
        address: address.into(),
        weight: options.weight.unwrap_or(1),
        zone: options.zone.clone().unwrap_or_default(),
        incarnation: unix_ms().max(saved.as_ref().map_or(0, |saved| saved.incarnation + 1)),
    };
    let (mut table, now_ms) = (table, unix_ms());
    let mut record = driver::start_record(&table, &start, now_ms);
    if founds {
        if record.is_front {
            return Err(StartError("--weight 0 makes a node that owns nothing: it needs a ring to join; give --join.".into()));
        }
        record = Record { state: State::Normal, is_moving: false, weight: record.weight_next, ..record };
    }
    table.merge_record(record, now_ms).map_err(|refusal| StartError(format!("this node fits into no ring: {refusal}.")))?;
    if let Some(folder) = &options.data_dir {
        // Before anybody hears of it: what it is told from here on must not be forgotten.
        save(folder, me, &table, saved.as_ref())?;
    }
    Ok(JoinedTable { me: me.clone(), table, seeds })
}

/// The table of another ring, in place of this node's ring of one.
fn adopted(own: Option<&Table>, me: &NodeId, asked: Table) -> Result<Table, StartError> {
    let Some(own) = own else { return Ok(asked) };
    driver::adopt(own, me, asked)
        .map_err(|refusal| StartError(format!("--data_dir and --join do not fit together: {refusal}.")))
}

/// Waits for the table of the ring that `--join` names. `None` if there is no ring, and this node is chosen to found it.
fn ask_or_elect(
    options: &Options,
    expected_count: usize,
    has_table: bool,
    own: &str,
    client: &RpcClient,
) -> Result<Option<Table>, StartError> {
    // Before the election takes gossip's port: after a takeover, the predecessor may hold that for a moment.
    if let Ok(table) = ask_once(&options.joins, options, own, client) {
        return Ok(Some(table));
    }
    let mut election = Election::new(options, client.caller.key, expected_count, has_table)?;
    let mut said: Option<Instant> = None;
    loop {
        let asked = ask_once(&election.resolve(), options, own, client);
        check_signals()?;
        match asked {
            Ok(table) => return Ok(Some(table)),
            Err(SeedError::Refused(sentence)) => return Err(StartError(sentence)),
            Err(SeedError::NoNode(_) | SeedError::Away(_) | SeedError::Nobody) => {}
        }
        let Verdict::Waits(why) = election.round()? else {
            log::info!("no node of --join has a ring with others, and this one is chosen to begin");
            return Ok(None);
        };
        if said.is_none_or(|said| said.elapsed() >= SAY_PAUSE) {
            log::warn!("no ring answers so far, and this node founds none: {why}");
            said = Some(Instant::now());
        }
    }
}

/// The table of the ring that `--join` names. A node with an explicit list does not wait: it founds the ring if no seed answers.
fn table_of_seeds(options: &Options, address: &str, listed: &[Entry], client: &RpcClient) -> Result<Table, StartError> {
    if listed.is_empty() {
        return ask_seeds(&options.joins, options, address, client);
    }
    match ask_once(&options.joins, options, address, client) {
        Ok(table) => Ok(table),
        Err(SeedError::Refused(sentence)) => Err(StartError(sentence)),
        Err(SeedError::NoNode(_) | SeedError::Away(_) | SeedError::Nobody) => found_listed(options, listed),
    }
}

/// A node that goes on with the membership of its file starts on a full disk too, as it would have gone on running there.
fn save(folder: &Path, me: &NodeId, table: &Table, saved: Option<&Saved>) -> Result<(), StartError> {
    let Err(error) = members::save(folder, me, table) else { return Ok(()) };
    let sentence = format!("the member table cannot be written to --data_dir {}: {error}.", folder.display());
    let stay = |table: &Table| (table.ring().ring_id, table.get(me.as_str()).map(|own| own.epoch));
    if !is_full(&error) || saved.is_none_or(|saved| stay(&saved.table) != stay(table)) {
        return Err(StartError(sentence));
    }
    log::warn!("{sentence}");
    Ok(())
}

/// The redundancy of the ring that [`first_table`] will find, while a predecessor still runs under this node's id. `None` for a node that will be
/// alone or has a fixed list, and where no seed answers.
pub(in crate::node) fn redundancy_ahead(options: &Options, security: Security) -> Result<Option<usize>, StartError> {
    if options.joins.is_empty() && !options.ringnodes.is_empty() {
        return Ok(None);
    }
    let saved = options.data_dir.as_deref().map(members::read_file).transpose()?.flatten();
    let table = match saved.filter(|saved| !is_standalone(&saved.table, &saved.id)) {
        Some(saved) => Some(saved.table),
        None => ask_once(&options.joins, options, "", &RpcClient::before_start(options, security, rpc::PATIENCE)?).ok(),
    };
    Ok(table.map(|table| table.ring().redundancy.into()))
}

/// The table that [`first_table`] will find, and a client that its members accept whatever this node's databases are.
pub(super) struct Ahead {
    pub table: Table,
    pub client: RpcClient,
}

/// Waits for a seed as [`first_table`] does. `None` for a node that will be alone or has a fixed list, and where `first_table` will
/// refuse the start.
pub(super) fn table_ahead(config: &Config, security: Security) -> Result<Option<Ahead>, StartError> {
    let options = &config.options;
    if options.addresses.is_empty() || (options.joins.is_empty() && !options.ringnodes.is_empty()) {
        return Ok(None);
    }
    config.ring.left_file.as_deref().map(left_file::stay_out).transpose()?;
    let (listed, me, address) = super::plan::own_of(options)?;
    let mut client = RpcClient::before_start(options, security, rpc::PATIENCE)?;
    client.caller.identity.id = me.to_string();
    let saved = options.data_dir.as_deref().map(members::read_file).transpose()?.flatten();
    saved.iter().try_for_each(|saved| check_file(options, &me, saved))?;
    let table = match saved.filter(|saved| !is_standalone(&saved.table, &me)) {
        Some(saved) => Some(saved.table),
        None if options.joins.is_empty() => None,
        None if listed.is_empty() && config.ring.expected_count.is_none() => {
            ask_seeds(&options.joins, options, &address, &client).ok()
        }
        None => ask_once(&options.joins, options, &address, &client).ok(),
    };
    // Ahead of `first_table`, which needs the databases, a node that its ring refuses must change no setting.
    let fits = |table: &Table| check_ring(options, table).is_ok();
    Ok(table.filter(fits).map(|table| Ahead { table, client }))
}

/// Adds the settings of a table to the one in the folder, if that is of the same ring. After an error the other members tell them.
pub(super) fn remember_settings(config: &Config, table: &Table) {
    if let Some(folder) = &config.options.data_dir
        && let Some(mut saved) = members::peek_file(folder)
        && saved.table.merge(table, unix_ms()).is_ok()
    {
        _ = members::save(folder, &saved.id, &saved.table);
    }
}

fn is_standalone(table: &Table, me: &NodeId) -> bool {
    table.records().all(|record| record.id == *me || record.state.is_terminal())
}

/// A ring of its own.
fn found(options: &Options) -> Result<Table, StartError> {
    let (ring_id, name) = (founding::random()?, options.cluster_name.clone());
    Ok(Table::new(RingRecord::new(ring_id, name, options.buckets, options.redundancy)))
}

/// The ring of a list of nodes: the same table on all that were given the list, older than all that they write.
fn found_listed(options: &Options, listed: &[Entry]) -> Result<Table, StartError> {
    let mut ids: Vec<&str> = listed.iter().map(|entry| entry.id.as_str()).collect();
    ids.sort_unstable();
    let ring_id = key::plain_hash(format!("{} {}", options.cluster_name, ids.join(" ")).as_bytes());
    let mut table = found(options)?;
    table = Table::new(RingRecord { ring_id, ..table.ring().clone() });
    for entry in listed {
        let weight = entry.weight.max(1);
        let record = Record {
            id: entry.id.clone(),
            epoch: 1,
            state: State::Normal,
            is_moving: false,
            is_front: entry.weight == 0,
            written: Written::default(),
            asked: Written::default(),
            weight,
            weight_next: weight,
            zone: entry.zone.clone(),
            zone_next: entry.zone.clone(),
            address: entry.address.clone(),
            incarnation: 0,
        };
        table.put(record, unix_ms()).map_err(|refusal| StartError(format!("--ringnode {}: {refusal}.", entry.id)))?;
    }
    Ok(table)
}

/// Why no seed has given its table.
enum SeedError {
    /// A node has said why it does not, or this one is not to join it: a sentence.
    Refused(String),
    /// The listener there does not appear to be a node: a sentence.
    NoNode(String),
    /// It cannot be reached.
    Away(String),
    /// There is no other node among the seeds.
    Nobody,
}

/// The table of the first seed that answers. Waits for one.
fn ask_seeds(seeds: &[String], options: &Options, own: &str, client: &RpcClient) -> Result<Table, StartError> {
    let (mut said, mut no_node_rounds): (Option<Instant>, u32) = (None, 0);
    loop {
        let asked = ask_once(seeds, options, own, client);
        check_signals()?;
        let trouble = match asked {
            Ok(table) => return Ok(table),
            Err(SeedError::Refused(sentence)) => return Err(StartError(sentence)),
            Err(SeedError::Nobody) => {
                return Err(StartError(format!("--join names only this node itself ({own}); name another one.")));
            }
            Err(SeedError::NoNode(sentence)) if no_node_rounds + 1 >= NO_NODE_ROUNDS_MAX => return Err(StartError(sentence)),
            Err(SeedError::NoNode(sentence)) => {
                no_node_rounds += 1;
                sentence
            }
            Err(SeedError::Away(trouble)) => {
                no_node_rounds = 0;
                trouble
            }
        };
        if said.is_none_or(|said| said.elapsed() >= SAY_PAUSE) {
            log::warn!("no node of --join answers so far ({trouble}); this node does not listen until one answers");
            supervisor::ask_for_time(3 * SAY_PAUSE.as_secs());
            said = Some(Instant::now());
        }
        thread::sleep(ASK_PAUSE);
    }
}

/// Signals are blocked during the start, and nobody waits for them yet.
fn check_signals() -> Result<(), StartError> {
    if signals::is_pending() {
        Err(StartError("a signal has ended this node before it joined its ring.".into()))
    } else {
        Ok(())
    }
}

/// Asks each seed once. What is worth waiting for counts before what is not.
fn ask_once(seeds: &[String], options: &Options, own: &str, client: &RpcClient) -> Result<Table, SeedError> {
    let mut worst = SeedError::Nobody;
    for seed in seeds.iter().take_while(|_| !signals::is_pending()).filter(|seed| *seed != own && !is_own(seed, options)) {
        let error = match client.call(seed, Request::CompareTables(b"")) {
            Ok(PeerReply::Table(bytes)) => match codec::decode(&bytes, unix_ms()) {
                Ok(table) => return Ok(table),
                Err(refusal) => SeedError::Refused(format!("--join {seed}: its member table is refused: {refusal}.")),
            },
            Ok(reply) if reply.is_busy() => SeedError::Away(format!("{seed} is busy")),
            Ok(PeerReply::Refused(why)) => SeedError::Refused(format!("--join {seed} refuses: {why}.")),
            Ok(PeerReply::Text(_)) => SeedError::Away(format!("{seed} answers something else")),
            Err(AskError::Handshake(_, why)) => SeedError::Refused(format!("--join: {why}")),
            Err(error @ AskError::NoNode) => SeedError::NoNode(format!("--join {}; name a node of the ring.", error.at(seed))),
            Err(error @ AskError::Away(_)) => SeedError::Away(error.at(seed)),
        };
        worst = match (worst, error) {
            (SeedError::Nobody, error) | (SeedError::Refused(_) | SeedError::NoNode(_), error @ SeedError::Away(_)) => error,
            (worst, _) => worst,
        };
    }
    Err(worst)
}

/// Whether a seed is this node under another name.
fn is_own(seed: &str, options: &Options) -> bool {
    let Ok(mut places) = seed.to_socket_addrs() else { return false };
    let listens = |place: SocketAddr| {
        let ip = place.ip().to_canonical();
        let is_local = || UdpSocket::bind((ip, 0)).is_ok();
        options
            .addresses
            .iter()
            .any(|own| own.port() == place.port() && (own.ip() == ip || (own.ip().is_unspecified() && is_local())))
    };
    places.all(listens)
}

fn check_file(options: &Options, me: &NodeId, saved: &Saved) -> Result<(), StartError> {
    if saved.id != *me {
        return Err(StartError(format!(
            "--data_dir is that of the node {}, and this is {me}; give --node_id {}, --adopt to take over its data, or another folder.",
            saved.id, saved.id
        )));
    }
    let name = &saved.table.ring().name;
    if *name != options.cluster_name {
        return Err(StartError(format!(
            "--data_dir is of the cluster {name}, --cluster_name is {}; let them agree, or give another folder.",
            options.cluster_name
        )));
    }
    Ok(())
}

/// Two processes with one id would take each other's place without end.
fn check_double(me: &NodeId, address: &str, table: &Table, client: &RpcClient) -> Result<(), StartError> {
    let Some(before) = table.get(me.as_str()).filter(|before| before.address != address) else { return Ok(()) };
    match client.call(&before.address, Request::CompareTables(b"")) {
        Err(AskError::Handshake(Cause::DoubleId, _)) => Err(StartError(format!(
            "the node {me} is running at {}; give this one another --node_id or --data_dir, or end that one.",
            before.address
        ))),
        _ => Ok(()),
    }
}

fn check_ring(options: &Options, table: &Table) -> Result<(), StartError> {
    let ring = table.ring();
    if ring.name != options.cluster_name {
        return Err(StartError(format!("the ring is the cluster {}; give --cluster_name {}.", ring.name, ring.name)));
    }
    if ring.buckets != options.buckets {
        return Err(StartError(format!(
            "the ring has --buckets {}, this node {}; they must be equal, and so must --placement.",
            ring.buckets, options.buckets
        )));
    }
    Ok(())
}

/// Where others reach this node: `--advertise`, the address that it listens on, or the one from which it reaches others.
pub fn own_address(options: &Options) -> Result<String, StartError> {
    let listening = options
        .addresses
        .first()
        .ok_or_else(|| StartError("a node of a ring needs a TCP port; give --port or --ip.".into()))?;
    if let Some(advertise) = &options.advertise {
        return Ok(options::with_port(advertise, listening.port()));
    }
    if !listening.ip().is_unspecified() {
        return Ok(listening.to_string());
    }
    let target = options.joins.first().map_or(ELSEWHERE, String::as_str);
    let from = |target: &str| {
        let socket = UdpSocket::bind(SocketAddr::new(listening.ip(), 0)).ok()?;
        // Connecting a UDP socket sends nothing: the system only chooses the way.
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
    };
    let ip = from(target).unwrap_or(std::net::Ipv4Addr::LOCALHOST.into());
    Ok(SocketAddr::new(ip.to_canonical(), listening.port()).to_string())
}

/// An address of RFC 5737: nobody has it, and the way to it is the way to everywhere.
const ELSEWHERE: &str = "192.0.2.1:9";
