//! `SENTINEL`: a ring as the clients of Redis Sentinel expect it (`--redis_sentinel NAME`).
//!
//! ```text
//!   client --SENTINEL get-master-addr-by-name--> any node --"the master"--> one node --the key's hash--> its owner
//! ```
//!
//! Every node is a sentinel. The master is only the node that these clients connect to: all others take writes as well.
//!
//! Lives here: the replies. Not here: the definitions (`call::builtin::sentinel`), the choice of the master (`election`), the
//! messages about a new one (`events`), logins at the sentinel port (`users::Table`).
//! Forms and field names are those of Redis 7.2, `sentinel.c`.

pub(in crate::node) mod election;
mod events;

use std::sync::Arc;

use self::election::{Election, Roster};
use super::cluster::topology::{self, Member, PortKind, Survey};
use crate::call::Answer;
use crate::call::builtin::query::{Query, Sentinel};
use crate::node::redis::{Done, RedisState, Refusal};
use crate::node::state::NodeState;
use crate::runtime::connection::redis::identity::REDIS_VERSION;

/// The sentinel as one client sees it. Its methods may wait for other nodes, so they belong on a worker.
pub(in crate::node::redis) struct Sight {
    election: Arc<Election>,
    survey: Survey,
}

impl Sight {
    /// For the client with this socket.
    ///
    /// # Errors
    /// The node has no `--redis_sentinel`.
    pub fn of(redis: &RedisState, descriptor: i32) -> Result<Self, Refusal> {
        let election = redis.sentinel.clone().ok_or(DISABLED)?;
        let survey = election.survey(topology::called_by(descriptor));
        Ok(Self { election, survey })
    }

    /// Answers `SENTINEL`, or `ROLE` or `INFO` at the sentinel port. `words` has the command's name and all its arguments.
    pub fn answer(&self, query: Query, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
        match query {
            Query::Sentinel(query) => return self.subcommand(query, words.get(2).copied(), answer),
            Query::Info => answer.verbatim(&self.info()),
            _ => {
                answer.array(2);
                answer.bulk(b"sentinel");
                answer.array(1);
                answer.bulk(self.election.name().as_bytes());
            }
        }
        Ok(())
    }

    /// `name` is the master's name, if the subcommand takes one.
    fn subcommand(&self, query: Sentinel, name: Option<&[u8]>, answer: &mut Answer<'_>) -> Done {
        if query == Sentinel::Refused {
            return Err(UNMANAGED.into());
        }
        let is_known = name.is_none_or(|name| name == self.election.name().as_bytes());
        let (roster, port_kind) = (self.election.roster(&self.survey), self.survey.port_kind);
        let master = roster.master(port_kind).filter(|_| is_known);
        match (query, master) {
            (Sentinel::MyId, _) => answer.bulk(roster.own_id().as_bytes()),
            // Clients go on to their next sentinel after these two replies. After an error, some would give up.
            (Sentinel::Address, None) => answer.null_array(),
            (Sentinel::Masters, None) => answer.array(0),
            _ if !is_known => return Err(UNKNOWN.into()),
            (Sentinel::Replicas, _) => answer.array(0),
            (Sentinel::Sentinels, _) => {
                answer.array(roster.other_sentinels(port_kind).count());
                roster.other_sentinels(port_kind).for_each(|sentinel| put_fields(&sentinel_fields(&sentinel), answer));
            }
            (_, None) => return Err(NOT_READY.into()),
            (Sentinel::Address, Some(master)) => {
                answer.array(2);
                answer.bulk(master.host.as_bytes());
                answer.bulk_integer(master.port.into());
            }
            (Sentinel::CheckQuorum, Some(_)) => match roster.candidates(port_kind).count() {
                1 => return Err(NO_SUCCESSOR.into()),
                count => answer.simple(&format!("OK {count} usable Sentinels. Another node can become the master")),
            },
            (_, Some(master)) => {
                if query == Sentinel::Masters {
                    answer.array(1);
                }
                put_fields(&self.master_fields(&master, &roster), answer);
            }
        }
        Ok(())
    }

    fn master_fields(&self, master: &Instance<'_>, roster: &Roster) -> Fields {
        let mut fields = master.fields(self.election.name(), "master");
        fields.extend([
            ("info-refresh", "0".into()),
            ("role-reported", "master".into()),
            ("role-reported-time", "0".into()),
            ("config-epoch", "0".into()),
            ("num-slaves", "0".into()),
            ("num-other-sentinels", roster.other_sentinels(self.survey.port_kind).count().to_string()),
            ("quorum", "1".into()),
            ("failover-timeout", "0".into()),
            ("parallel-syncs", "1".into()),
        ]);
        fields
    }

    fn info(&self) -> String {
        let (roster, port_kind) = (self.election.roster(&self.survey), self.survey.port_kind);
        let (name, count) = (self.election.name(), 1 + roster.other_sentinels(port_kind).count());
        let master = roster.master(port_kind).map(|Instance { host, port, .. }| {
            format!("master0:name={name},status=ok,address={host}:{port},slaves=0,sentinels={count}\r\n")
        });
        format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nserver_name:pbcache\r\nrun_id:{}\r\n\r\n\
             # Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n{}",
            roster.own_id(),
            u8::from(master.is_some()),
            master.unwrap_or_default()
        )
    }
}

/// Whether the client with this socket has connected to `--redis_sentinel_port`.
pub(in crate::node::redis) fn is_own_port(node: &NodeState, descriptor: i32) -> bool {
    let shared = &node.cores.shared;
    shared.services.sentinel.port().is_some()
        && PortKind::of(&node.options, shared, topology::called_by(descriptor)) == PortKind::Sentinel
}

/// A node at the address where one kind of client finds it.
struct Instance<'r> {
    member: &'r Member,
    host: String,
    port: u16,
}

type Fields = Vec<(&'static str, String)>;

impl<'r> Instance<'r> {
    fn at(member: &'r Member, port_kind: PortKind) -> Option<Self> {
        member.endpoint(port_kind).map(|(host, port)| Self { member, host, port })
    }

    /// The fields that masters and sentinels share. Typed clients need the times too, though a listed node has just answered.
    fn fields(&self, name: &str, flags: &str) -> Fields {
        vec![
            ("name", name.into()),
            ("ip", self.host.clone()),
            ("port", self.port.to_string()),
            ("runid", self.member.id.clone()),
            ("flags", flags.into()),
            ("link-pending-commands", "0".into()),
            ("link-refcount", "1".into()),
            ("last-ping-sent", "0".into()),
            ("last-ok-ping-reply", "0".into()),
            ("last-ping-reply", "0".into()),
            ("down-after-milliseconds", election::DOWN_AFTER.as_millis().to_string()),
        ]
    }
}

fn sentinel_fields(sentinel: &Instance<'_>) -> Fields {
    let mut fields = sentinel.fields(&sentinel.member.id, "sentinel");
    fields.extend([("last-hello-message", "0".into()), ("voted-leader", "?".into()), ("voted-leader-epoch", "0".into())]);
    fields
}

fn put_fields(fields: &Fields, answer: &mut Answer<'_>) {
    answer.map(fields.len());
    for (name, value) in fields {
        answer.bulk(name.as_bytes());
        answer.bulk(value.as_bytes());
    }
}

const DISABLED: &str = "ERR this node is not a sentinel; start it with --redis_sentinel NAME";
/// Clients compare these words.
const UNKNOWN: &str = "ERR No such master with that name";
const NOT_READY: &str = "ERR no node is ready to be the master; /readyz on the admin port has the reasons";
const NO_SUCCESSOR: &str = "NOQUORUM 1 usable Sentinels. No other node is ready to become the master";
const UNMANAGED: &str =
    "ERR a ring chooses its master by itself; stop or drain that node for a failover, and change the ring with `pbcache ring`";
