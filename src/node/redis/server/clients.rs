//! The commands of one client about the others: CLIENT LIST, INFO, KILL, UNBLOCK, PAUSE.
//!
//! ```text
//!   id=7 addr=127.0.0.1:5000 laddr=.. fd=9 name=web-1 age=3 idle=0 flags=N db=0 .. cmd=client|list user=default resp=2 lib-name=..
//! ```
//!
//! Only connections that speak RESP are told of and closed: the others are `stats conns`'s.
//!
//! Lives here: the lines, and who is meant. Not here: what a client says of itself (`runtime::connection::redis::identity`).
//! The fields are those of Redis 7.2, `networking.c`; what is not counted here is 0.

use std::cell::OnceCell;

use crate::call::builtin::query;
use crate::call::{Answer, parse_integer};
use crate::node::control::sockets;
use crate::node::redis::{Done, NO_INTEGER, RedisState, Refusal, SYNTAX};
use crate::node::state::NodeState;
use crate::protocol::resp::Told;
use crate::routing::ShardId;
use crate::runtime::connection::Connection;
use crate::runtime::connection::redis::identity::{Said, shown};
use crate::runtime::connection::redis::tracking::redirect_of;
use crate::runtime::connection::redis::{self, monitor};
use crate::runtime::core::Core;
use crate::runtime::shared::requests::{ControlRequest, OwnedTogether, Pause, Tracking};

/// A client as it is now.
struct Client {
    core: usize,
    /// Its place there.
    connection: usize,
    generation: u32,
    descriptor: i32,
    id: u64,
    said: Said,
    user: String,
    told: Told,
    command: Option<&'static str>,
    tracking: Option<Tracking>,
    /// Channels, patterns, and channels of shards.
    listens: [usize; 3],
    is_monitor: bool,
    age_s: u64,
    idle_s: u64,
    input_bytes: usize,
    is_waiting: bool,
    /// The number of the command with which it waits for a key.
    key_waiter: Option<u16>,
    addresses: OnceCell<Addresses>,
}

/// The two ends of a connection.
#[derive(Default)]
struct Addresses {
    remote: String,
    local: String,
}

impl Client {
    /// Three system calls at the first use, so only for clients that are shown or chosen by address.
    fn addresses(&self) -> &Addresses {
        let plain = |address: String| match address.split_once(':') {
            Some(("unix", path)) => format!("{path}:0"),
            Some((_, address)) => address.to_string(),
            None => address,
        };
        self.addresses.get_or_init(|| match sockets::figures(self.descriptor) {
            Some(socket) => Addresses { remote: plain(socket.address), local: plain(socket.listener) },
            None => Addresses::default(),
        })
    }

    /// Whether it listens to channels.
    fn is_listening(&self) -> bool {
        self.listens.iter().any(|count| *count > 0)
    }
}

/// Answers a subcommand of `CLIENT`; true if the connection that asks is to be closed.
pub(crate) fn answer(
    node: &NodeState,
    redis: &RedisState,
    query: query::Client,
    request: &ControlRequest,
    words: &[&[u8]],
    answer: &mut Answer<'_>,
) -> Result<bool, Refusal> {
    let own = request.ticket.descriptor;
    match query {
        query::Client::Info => {
            let index = request.ticket.connection as usize;
            let found =
                node.cores.ask_one(request.core.0.into(), move |core| describe(core, index, core.connections.get(index)?));
            answer.verbatim(&found.flatten().map(|client| line(&client, "client|info")).unwrap_or_default());
        }
        query::Client::List => list(node, redis, own, words, answer)?,
        query::Client::Kill => return kill(node, own, words, answer),
    }
    Ok(false)
}

/// The sockets of some clients, with their addresses and names.
pub(crate) fn names_of(node: &NodeState, is_wanted: impl Fn(i32) -> bool) -> Vec<(i32, String, String)> {
    let wanted = clients(node).into_iter().filter(|client| is_wanted(client.descriptor));
    wanted.map(|client| (client.descriptor, client.addresses().remote.clone(), client.said.name)).collect()
}

/// How many wait for a key, or for the end of `CLIENT PAUSE`.
pub(super) fn blocked(node: &NodeState) -> usize {
    let is_blocked = |(_, client): &(usize, &Connection)| client.is_owed_nothing() && !client.is_watching();
    node.cores.ask(move |core| core.connections.iter().filter(is_blocked).count()).iter().sum()
}

/// How many want to be told of keys.
pub(crate) fn tracking(node: &NodeState) -> usize {
    let count = |core: &mut Core| core.connections.iter().filter(|(_, client)| client.identity.tracking.is_some()).count();
    node.cores.ask(count).iter().sum()
}

/// All clients in the order of their numbers.
fn clients(node: &NodeState) -> Vec<Client> {
    let mut all: Vec<Client> = node.cores.ask(of_core).into_iter().flatten().collect();
    all.sort_unstable_by_key(|client| client.id);
    all
}

fn of_core(core: &mut Core) -> Vec<Client> {
    core.connections.iter().filter_map(|(index, connection)| describe(core, index, connection)).collect()
}

/// `None` for a connection of another protocol.
fn describe(core: &Core, index: usize, connection: &Connection) -> Option<Client> {
    let (now, number) = (core.context.now, usize::from(core.id().0));
    let seconds = |since: crate::time::Timestamp| now.unix_ms.saturating_sub(since.unix_ms) / 1000;
    Some(Client {
        core: number,
        connection: index,
        generation: connection.generation,
        descriptor: connection.descriptor,
        id: connection.identity.id,
        said: connection.identity.said.as_deref().cloned().unwrap_or_default(),
        told: connection.told()?,
        user: core.shared().services.users.name_of(connection.user()),
        command: connection.command_name(),
        tracking: connection.identity.tracking.as_deref().cloned(),
        listens: redis::listens(connection),
        is_monitor: monitor::is_monitor(connection),
        age_s: seconds(connection.identity.since),
        idle_s: seconds(connection.last_command()),
        input_bytes: connection.input_bytes(),
        is_waiting: connection.waits_for_control(),
        key_waiter: crate::runtime::connection::redis::blocking::queued_command(connection),
        addresses: OnceCell::new(),
    })
}

fn line(client: &Client, command: &str) -> String {
    let Client { descriptor, id, said, user, told, age_s, idle_s, input_bytes, tracking, .. } = client;
    let Addresses { remote, local } = client.addresses();
    let [sub, psub, ssub] = client.listens;
    let multi = told.queued.map_or(-1, i64::from);
    let mut flags = String::new();
    flags.extend(client.is_monitor.then_some('O'));
    flags.extend(client.is_listening().then_some('P'));
    flags.extend(told.queued.map(|_| 'x'));
    if let Some(tracking) = tracking {
        flags.push('t');
        flags.extend(tracking.is_broken.then_some('R'));
        flags.extend(tracking.is_broadcast.then_some('B'));
    }
    flags.extend(client.key_waiter.map(|_| 'b'));
    flags.extend(said.no_evict.then_some('e'));
    flags.extend(said.no_touch.then_some('T'));
    let flags = if flags.is_empty() { "N".into() } else { flags };
    format!(
        "id={id} addr={remote} laddr={local} fd={descriptor} name={} age={age_s} idle={idle_s} flags={flags} db={} sub={sub} psub={psub} ssub={ssub} \
         multi={multi} qbuf={input_bytes} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 tot-mem={input_bytes} events=r \
         cmd={command} user={user} redir={} resp={} lib-name={} lib-ver={}\n",
        said.name,
        told.database,
        redirect_of(tracking.as_ref()),
        if told.is_resp3 { 3 } else { 2 },
        said.library,
        said.library_version,
    )
}

/// `CLIENT LIST [TYPE type] [ID id ..]`.
fn list(node: &NodeState, redis: &RedisState, own: i32, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let mut all = clients(node);
    match words {
        [] => {}
        [option, kind] if option.eq_ignore_ascii_case(b"type") => {
            let is_meant = is_of(kind)?;
            all.retain(is_meant);
        }
        [option, ids @ ..] if option.eq_ignore_ascii_case(b"id") && !ids.is_empty() => {
            let numbers = ids.iter().map(|id| parse_integer(id).filter(|id| *id > 0).ok_or("ERR Invalid client ID"));
            let numbers: Vec<i64> = numbers.collect::<Result<_, _>>()?;
            all.retain(|client| numbers.contains(&(client.id as i64)));
        }
        _ => return Err(SYNTAX.into()),
    }
    // Behind a command that waits, later ones of its pipeline may have been parsed already.
    let command = |client: &Client| match client.key_waiter.and_then(|number| redis.registry.spec(number)) {
        _ if client.descriptor == own => "client|list",
        Some(spec) => spec.name,
        None => client.command.unwrap_or("NULL"),
    };
    answer.verbatim(&all.iter().map(|client| line(client, command(client))).collect::<String>());
    Ok(())
}

/// Which clients are of a type: those of a node are none of them.
fn is_of(kind: &[u8]) -> Result<fn(&Client) -> bool, Refusal> {
    match kind.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(|client| !client.is_listening()),
        b"pubsub" => Ok(Client::is_listening),
        b"master" | b"replica" | b"slave" => Ok(|_| false),
        _ => Err(format!("ERR Unknown client type '{}'", shown(kind))),
    }
}

/// `CLIENT KILL address`, or with options that must all hold.
fn kill(node: &NodeState, own: i32, words: &[&[u8]], answer: &mut Answer<'_>) -> Result<bool, Refusal> {
    let mut all = clients(node);
    let (is_old, mut skips_own) = (words.len() == 1, words.len() > 1);
    if let [address] = words {
        all.retain(|client| client.addresses().remote.as_bytes() == *address);
        if all.is_empty() {
            return Err("ERR No such client".into());
        }
    }
    for option in if is_old { &[] } else { words }.chunks(2) {
        let &[option, value] = option else { return Err(SYNTAX.into()) };
        match option.to_ascii_lowercase().as_slice() {
            b"id" => {
                let id = parse_integer(value).filter(|id| *id > 0).ok_or("ERR client-id should be greater than 0")?;
                all.retain(|client| client.id == id as u64);
            }
            b"addr" => all.retain(|client| client.addresses().remote.as_bytes() == value),
            b"laddr" => all.retain(|client| client.addresses().local.as_bytes() == value),
            b"user" if node.users().users().table().named(value).is_none() => {
                return Err(format!("ERR No such user '{}'", shown(value)));
            }
            b"user" => all.retain(|client| client.user.as_bytes() == value),
            b"type" => {
                let is_meant = is_of(value)?;
                all.retain(is_meant);
            }
            b"maxage" => {
                let age_s = parse_integer(value).ok_or("ERR maxage is not an integer or out of range")?;
                let age_s =
                    u64::try_from(age_s).ok().filter(|age_s| *age_s > 0).ok_or("ERR maxage should be greater than 0")?;
                all.retain(|client| client.age_s >= age_s);
            }
            b"skipme" if value.eq_ignore_ascii_case(b"yes") => skips_own = true,
            b"skipme" if value.eq_ignore_ascii_case(b"no") => skips_own = false,
            _ => return Err(SYNTAX.into()),
        }
    }
    all.retain(|client| !(skips_own && client.descriptor == own));
    for client in all.iter().filter(|client| client.descriptor != own) {
        let (connection, id) = (client.connection, client.id);
        // It may have gone meanwhile, and its index be another's.
        node.cores.ask_one(client.core, move |core| {
            if core.connections.get(connection).is_some_and(|connection| connection.identity.id == id) {
                core.dismiss(connection as u32);
            }
        });
    }
    if is_old {
        answer.ok()
    } else {
        answer.integer(all.len() as i64)
    }
    Ok(all.iter().any(|client| client.descriptor == own))
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`.
pub fn pause(words: &[&[u8]]) -> Result<OwnedTogether, Refusal> {
    if words.len() > 2 {
        return Err("ERR unknown subcommand or wrong number of arguments for 'PAUSE'. Try CLIENT HELP.".into());
    }
    let pause = match words.get(1).map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some(b"all") => Pause::All,
        Some(b"write") => Pause::Writes,
        _ => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
    };
    let patience_ms = parse_integer(words[0]).ok_or("ERR timeout is not an integer or out of range")?;
    let patience_ms = u64::try_from(patience_ms).map_err(|_| "ERR timeout is negative")?;
    Ok(OwnedTogether::Pause { pause, patience_ms })
}

/// `CLIENT UNBLOCK id [TIMEOUT|ERROR]`: the order to the thread where clients wait; `None` if that one does not.
pub(crate) fn unblock(node: &NodeState, words: &[&[u8]]) -> Result<Option<OwnedTogether>, Refusal> {
    let id = parse_integer(words[0]).ok_or(NO_INTEGER)?;
    let is_error = match words.get(1).map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some(b"timeout") => false,
        Some(b"error") => true,
        _ => return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into()),
    };
    let waiting = clients(node).into_iter().find(|client| client.id as i64 == id && client.is_waiting);
    Ok(waiting.map(|Client { core, connection, generation, .. }| {
        let client = (ShardId(core as u16), connection as u32, generation);
        OwnedTogether::Unblock { client, is_error }
    }))
}
