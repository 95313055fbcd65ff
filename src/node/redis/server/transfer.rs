//! `INFO transfer`: the node's limits and the evictions of all members, for `pbcache import` and `pbcache export`.
//! `BGSAVE TRANSFER NUMBER`: the state of the save with that name on all members, which its first use begins.
//!
//! The node asks the other members over its own links. So a tool needs one address, one password and one certificate.
//!
//! Lives here: the facts, as JSON. Not here: their use (`tools::transfer`), the other sections (`info`).

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::call::Answer;
use crate::key::{self, TOGETHER};
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request, at_once};
use crate::node::disk::{Persistence, SaveState};
use crate::node::options::Durability;
use crate::node::redis::Done;
use crate::node::redis::keyspace::Keyspace;
use crate::node::state::NodeState;

/// The answer stands behind this text.
pub(in crate::node) const HEAD: &str = "# Transfer\r\ntransfer:";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::node) struct Facts {
    /// `--max_item_size`.
    pub item_bytes_max: u64,
    /// For each database, the bytes that are hashed in front of a name without a hash tag.
    pub routing_prefixes: Vec<Vec<u8>>,
    /// The ordered database that holds the keys of `--ordered_prefix`.
    pub prefix_database: Option<u8>,
    /// SCAN of database 0 covers only the node's slots, except in a transaction.
    pub has_slots: bool,
    pub allows_scans: bool,
    /// The node has a log or snapshots.
    #[serde(default)]
    pub has_disk: bool,
    /// By node id; `None` for a member that has not answered.
    pub members: BTreeMap<String, Option<Evictions>>,
}

/// The counters of one member.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(in crate::node) struct Evictions {
    /// Differs after a restart.
    pub process: u64,
    pub evicted_count: u64,
    /// Falls when the statistics are reset.
    pub stored_count: u64,
}

pub(in crate::node::redis) fn is_asked(words: &[Vec<u8>]) -> bool {
    matches!(words, [_, section] if section.eq_ignore_ascii_case(b"transfer"))
}

/// The name of the save, in `BGSAVE TRANSFER NUMBER`.
pub(in crate::node::redis) fn save_asked(words: &[Vec<u8>]) -> Option<u64> {
    let [_, word, name] = words else { return None };
    str::from_utf8(name).ok()?.parse().ok().filter(|_| word.eq_ignore_ascii_case(b"transfer"))
}

/// Answers with the state of each member, by its id. May wait for other nodes.
pub(in crate::node::redis) fn save(name: u64, persistence: &Persistence, keyspace: &Keyspace, answer: &mut Answer<'_>) -> Done {
    let own = persistence.save_named(name, &keyspace.cores);
    let states: BTreeMap<&str, SaveState>;
    let view = keyspace.published.view();
    if let Some((view, client)) = view.as_ref().zip(keyspace.rpc_client()) {
        let ask = |address: &str| match client.call(address, Request::Save(name.to_string().as_bytes())) {
            Ok(reply) if reply.is_busy() => SaveState::Running,
            Ok(reply) => reply.json().unwrap_or_default(),
            Err(_) => SaveState::Failed("it does not answer".into()),
        };
        let answers = at_once(&view.nodes, |node| if node.peer == view.me { own.clone() } else { ask(&node.entry.address) });
        states = view.nodes.iter().map(|node| node.entry.id.as_str()).zip(answers).collect();
    } else {
        states = [("", own)].into();
    }
    answer.verbatim(&serde_json::to_string(&states).unwrap_or_default());
    Ok(())
}

impl Facts {
    /// All but the members.
    pub(in crate::node::redis) fn of(node: &NodeState) -> Self {
        let (databases, settings) = (&node.cores.shared.databases, node.persistence.settings());
        let prefix = |number| match databases.place_of(number) {
            place if place == 0 || place >= TOGETHER || key::pins::is_pinned(place) || databases.ordered.has(place) => {
                Vec::new()
            }
            place => vec![0, place],
        };
        Self {
            item_bytes_max: node.options.item_bytes_max as u64,
            routing_prefixes: (0..node.options.databases).map(prefix).collect(),
            prefix_database: databases.ordered.numbers().next().filter(|_| !databases.ordered.prefixes().is_empty()),
            has_slots: databases.is_cluster(),
            allows_scans: !node.options.dump_disabled,
            has_disk: settings.has_log || settings.durability != Durability::None || !settings.save.is_empty(),
            members: BTreeMap::new(),
        }
    }

    /// May wait for other nodes.
    pub(in crate::node::redis) fn answer(mut self, keyspace: &Keyspace, answer: &mut Answer<'_>) -> Done {
        let own = Evictions::of(&keyspace.cores).ok();
        self.members = match keyspace.published.view().zip(keyspace.rpc_client()) {
            None => [(String::new(), own)].into(),
            Some((view, client)) => {
                let answers = at_once(&view.nodes, |node| match node.peer == view.me {
                    true => own,
                    false => match client.call(&node.entry.address, Request::Evictions) {
                        Ok(PeerReply::Text(text)) => serde_json::from_str(&text).ok(),
                        _ => None,
                    },
                });
                view.nodes.iter().map(|node| node.entry.id.as_str().into()).zip(answers).collect()
            }
        };
        answer.verbatim(&format!("{HEAD}{}\r\n", serde_json::to_string(&self).unwrap_or_default()));
        Ok(())
    }
}

impl Evictions {
    /// Asks the cores, because their published figures may be older than the last write.
    pub fn of(cores: &Cores) -> Result<Self, String> {
        static PROCESS: LazyLock<u64> = LazyLock::new(|| getrandom::u64().unwrap_or_else(|_| std::process::id().into()));
        let of_cores = cores.ask(|core| core.context.shard.engine.statistics());
        if of_cores.len() < cores.inboxes.len() {
            return Err("a core does not answer".into());
        }
        Ok(Self {
            process: *PROCESS,
            evicted_count: of_cores.iter().map(|core| core.evicted).sum(),
            stored_count: of_cores.iter().map(|core| core.items_total).sum(),
        })
    }
}
