//! The servers that hold a source's keys, and ordinary commands to them.
//!
//! Lives here: finding them, INFO, and the check that a cluster stays as it was. Not here: CLUSTER NODES (`cluster`), replication (`psync`).

use std::collections::BTreeMap;

use super::cluster::Layout;
use crate::key::slots::slot_of;
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::arguments::DatabaseMap;
use crate::node::tools::transfer::connection::{Connection, Endpoint, Reply};

pub(super) struct Source {
    /// Stands for the source in messages.
    pub name: String,
    /// One server, or the masters of a cluster.
    pub servers: Vec<Server>,
    /// In a cluster, each slot's index in `servers`.
    owners: Option<Vec<Option<usize>>>,
    /// During the switch from a replica: the server to which the clients write.
    master: Option<Server>,
}

pub(super) struct Server {
    pub endpoint: Endpoint,
    /// `None` after an error, which may leave replies unread.
    connection: Option<Connection>,
    selected: u64,
    /// The cluster as this master saw it at the start.
    layout: Option<Layout>,
    pub commands: Commands,
}

/// The newer commands that a server has.
#[derive(Clone, Copy, Default)]
pub(super) struct Commands {
    pub has_pexpiretime: bool,
    pub has_field_expiry: bool,
}

/// The text of INFO.
pub(super) struct Info(String);

impl Source {
    pub fn discover(endpoint: &Endpoint) -> Result<Self, Stop> {
        let mut first = Server::connect(endpoint.clone())?;
        if first.info("cluster")?.field("cluster_enabled") != Some("1") {
            return Ok(Self { name: endpoint.address.clone(), servers: vec![first], owners: None, master: None });
        }
        let layout = first.ask_layout()?;
        let mut servers = Vec::new();
        for master in &layout.masters {
            let address = if master.is_myself { endpoint.address.clone() } else { master.address.clone() };
            let mut server = Server::connect(Endpoint { address, access: endpoint.access.clone() })?;
            let own = server.ask_layout()?;
            if !own.has_slots_of(&layout) {
                return Err(server.moved());
            }
            server.layout = Some(own);
            servers.push(server);
        }
        Ok(Self { name: format!("the cluster of {}", endpoint.address), servers, owners: Some(layout.owners()), master: None })
    }

    pub fn is_cluster(&self) -> bool {
        self.owners.is_some()
    }

    /// The index of the server that has this key; none for a slot without a master.
    pub fn owner_of(&self, key: &[u8]) -> Option<usize> {
        self.owners.as_ref().map_or(Some(0), |owners| owners[usize::from(slot_of(key))])
    }

    pub fn keys_count(&mut self) -> Result<u64, Stop> {
        self.servers.iter_mut().map(|server| Ok(server.databases()?.values().sum::<u64>())).sum()
    }

    pub fn keys_left_out(&mut self, map: &DatabaseMap) -> Result<u64, Stop> {
        let mut count = 0;
        for server in self.servers.iter_mut().filter(|_| map.only.is_some()) {
            count +=
                server.databases()?.iter().filter(|(database, _)| !map.includes(**database)).map(|(_, keys)| keys).sum::<u64>();
        }
        Ok(count)
    }

    /// For each of `servers`, the one that takes the writes, as far as it is known. Their offsets count the same stream.
    pub fn masters(&mut self) -> &mut [Server] {
        self.master.as_mut().map_or(&mut self.servers, std::slice::from_mut)
    }

    /// Connects to the master of a replica. Returns the reason if that cannot be done.
    pub fn find_master(&mut self) -> Result<Option<String>, Stop> {
        self.master = None;
        if self.is_cluster() {
            return Ok(None);
        }
        for _ in 0..CHAIN_MAX {
            let replica = &mut self.masters()[0];
            let (info, Endpoint { address, access }) = (replica.info("replication")?, replica.endpoint.clone());
            let Some((host, port)) = info.field("master_host").zip(info.field("master_port")) else { return Ok(None) };
            if info.field("master_link_status") != Some("up") {
                return Err(Stop::Refused(format!("{address} has lost its master, and may lack writes; follow the master")));
            }
            let place = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
            // From this machine, the same address may lead to another server, which must not be paused.
            let has_history = |master: &mut Server| {
                master.info("replication").is_ok_and(|own| own.field("master_replid") == info.field("master_replid"))
            };
            let mut master = Server::connect(Endpoint { address: place.clone(), access }).ok();
            match master.take_if(has_history) {
                Some(master) => self.master = Some(master),
                None => return Ok(Some(format!("{address} is a replica, and its master cannot be reached at {place}"))),
            }
        }
        Ok(Some(format!("{} is behind more than {CHAIN_MAX} other replicas", self.name)))
    }

    /// Whether a Sentinel watches a master. A user may lack the right to one of the two questions.
    pub fn has_sentinels(&mut self) -> Result<bool, Stop> {
        for server in self.masters() {
            let subscribed = server.ask(&[b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"])?;
            let is_watched = match subscribed.elements() {
                [_, count] => count.integer() > Some(0),
                _ => server.text(&[b"CLIENT", b"LIST", b"TYPE", b"pubsub"]).is_ok_and(|list| list.contains(" name=sentinel-")),
            };
            if is_watched {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails with `Stop::Refused` if keys may have changed their master since the start.
    pub fn check_slots(&mut self) -> Result<(), Stop> {
        for server in self.servers.iter_mut().filter(|server| server.layout.is_some()) {
            let now = server.ask_layout()?;
            if !server.layout.as_ref().is_some_and(|before| before.has_slots_of(&now) && before.own_epoch == now.own_epoch) {
                return Err(server.moved());
            }
        }
        Ok(())
    }
}

impl Server {
    fn connect(endpoint: Endpoint) -> Result<Self, Stop> {
        let mut server = Self { endpoint, connection: None, selected: 0, layout: None, commands: Commands::default() };
        let mut has = |words: &[&[u8]]| {
            let reply = server.ask(words)?;
            Ok::<_, Stop>(!matches!(reply, Reply::Error(why) if why.contains("unknown command")))
        };
        let commands = Commands {
            has_pexpiretime: has(&[b"PEXPIRETIME", b""])?,
            has_field_expiry: has(&[b"HPEXPIRETIME", b"", b"FIELDS", b"1", b""])?,
        };
        Ok(Self { commands, ..server })
    }

    /// Lends the connection, with this database selected. `work` must read all replies unless it fails.
    pub fn with<T>(&mut self, database: u64, work: impl FnOnce(&mut Connection) -> Result<T, Stop>) -> Result<T, Stop> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                self.selected = 0;
                Connection::log_in(&self.endpoint).map_err(Stop::Source)?
            }
        };
        if self.selected != database {
            if let Reply::Error(why) = connection.ask(&[b"SELECT", database.to_string().as_bytes()]).map_err(Stop::Source)? {
                return Err(self.refusal(&format!("SELECT {database}"), &why));
            }
            self.selected = database;
        }
        let result = work(&mut connection)?;
        self.connection = Some(connection);
        Ok(result)
    }

    /// Runs a command that may be repeated, since a server may have closed an idle connection.
    pub fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, Stop> {
        let was_connected = self.connection.is_some();
        let mut ask = || self.with(self.selected, |connection| connection.ask(words).map_err(Stop::Source));
        ask().or_else(|stop| if was_connected { ask() } else { Err(stop) })
    }

    /// Whether the server has a database with this number.
    pub fn has_database(&mut self, database: u64) -> Result<bool, Stop> {
        let is_selected = self.ask(&[b"SELECT", database.to_string().as_bytes()])?.text().is_some();
        if is_selected {
            self.selected = database;
        }
        Ok(is_selected)
    }

    pub fn info(&mut self, section: &str) -> Result<Info, Stop> {
        self.text(&[b"INFO", section.as_bytes()]).map(Info)
    }

    /// The offset in the replication stream behind the last write.
    pub fn offset(&mut self) -> Result<u64, Stop> {
        let offset = self.info("replication")?.field("master_repl_offset").and_then(|text| text.parse().ok());
        offset.ok_or_else(|| self.refusal("INFO", "no master_repl_offset"))
    }

    /// The databases that have keys, and how many.
    pub fn databases(&mut self) -> Result<BTreeMap<u64, u64>, Stop> {
        let parse = |line: &str| {
            let (database, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            database.parse().ok().zip(rest.split(',').next()?.parse().ok())
        };
        Ok(self.info("keyspace")?.0.lines().filter_map(parse).collect())
    }

    fn ask_layout(&mut self) -> Result<Layout, Stop> {
        let text = self.text(&[b"CLUSTER", b"NODES"])?;
        let layout = Layout::parse(&text, self.endpoint.access.tls.is_some());
        let layout = layout.ok_or_else(|| self.refusal("CLUSTER NODES", "no master with slots"))?;
        if layout.is_moving { Err(self.moved()) } else { Ok(layout) }
    }

    fn text(&mut self, words: &[&[u8]]) -> Result<String, Stop> {
        match self.ask(words)? {
            Reply::Error(why) => Err(self.refusal(&words[0].escape_ascii().to_string(), &why)),
            reply => Ok(String::from_utf8_lossy(reply.text().unwrap_or_default()).into()),
        }
    }

    pub fn moved(&self) -> Stop {
        Stop::Refused(format!(
            "{} reports a slot migration or a failover, so keys may be missed; import again when the cluster is stable",
            self.endpoint.address
        ))
    }

    fn refusal(&self, command: &str, why: &str) -> Stop {
        Stop::Source(refusal(&self.endpoint.address, command, why))
    }
}

impl Info {
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

/// The sentence for an error reply.
pub(super) fn refusal(address: &str, command: &str, why: &str) -> String {
    format!("{address} answers {command} with \"{why}\"; check the server, and the rights of the user")
}

/// Most servers from a replica to its master.
const CHAIN_MAX: usize = 8;
