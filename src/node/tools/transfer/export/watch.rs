//! Notices when a ring has not shown all its keys.
//!
//! SCAN passes over a node that is away, and a stand-in answers that its keys are absent. Neither is an error, so a reader of all keys begins
//! on a settled ring, and checks that the owners of keys and the links of its node have not changed since.
//!
//! Lives here: both checks. Not here: when to make them (`source`), the meaning of settled (`ring::settling`).

use crate::node::tools::transfer::memcached::client::Client;

/// The state of a ring as one node sees it.
#[derive(PartialEq, Eq)]
pub(super) struct Watch {
    view: Option<String>,
    links_lost: Option<String>,
}

impl Watch {
    pub fn begin(client: &mut Client) -> Result<Self, String> {
        let handoff = client.stats(SETTLED_WAIT)?;
        if handoff.get("settled").is_none_or(|answer| answer != "yes") {
            let reason = handoff.get("waits_for").map_or("its nodes are down or still move keys", String::as_str);
            return Err(format!("the ring of {} is not settled ({reason}); {REMEDY}", client.address));
        }
        Ok(Self { view: client.stats("ring")?.remove("view"), links_lost: links_lost(client)? })
    }

    /// Asks only the node's own cores.
    pub fn check_links(&self, client: &mut Client) -> Result<(), String> {
        if self.view.is_none() || links_lost(client)? == self.links_lost {
            return Ok(());
        }
        Err(format!("{} has lost a link to another node meanwhile; {REMEDY}", client.address))
    }

    pub fn check_ring(&self, client: &mut Client) -> Result<(), String> {
        self.check_links(client)?;
        if Self::begin(client)? == *self {
            return Ok(());
        }
        Err(format!("the ring of {} has changed meanwhile; {REMEDY}", client.address))
    }
}

/// How many links the node has lost since its start. A link that was never up is not among them, so a node that is away is an error.
fn links_lost(client: &mut Client) -> Result<Option<String>, String> {
    let mut peers = client.stats("peers")?;
    let away = peers.iter().find_map(|(name, count)| name.strip_suffix(":links_away").filter(|_| count != "0"));
    match away.and_then(|index| peers.get(&format!("{index}:id"))) {
        Some(id) => Err(format!("{} cannot reach the node {id}; {REMEDY}", client.address)),
        None => Ok(peers.remove("links_lost")),
    }
}

const SETTLED_WAIT: &str = "handoff wait 3";
const REMEDY: &str = "try again when `pbcache ring wait settled` succeeds";
