//! Sends requests to the control planes of other nodes, over connections that are separate from the cores' links.
//!
//! ```text
//!   Request --> RpcClient::call, or call_all --> another node's rpc_server or ring::members --> PeerReply | AskError
//! ```
//!
//! Lives here: the caller's identity, replies and errors, parallel calls. Not here: the requests and their bytes (`request`),
//! connections and TLS (`client`), the server side (`rpc_server`, `ring::members`).

mod client;
mod pool;
mod request;

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;

pub(in crate::node) use self::client::Security;
pub(crate) use self::client::{Connection, RpcClient};
pub(in crate::node) use self::pool::Pool;
pub(crate) use self::request::Request;
use crate::arena::Arena;
use crate::cluster::view::View;
use crate::node::options::Options;
use crate::peer::handshake::{Identity, key_of};
use crate::peer::refusal::Cause;

/// Timeout for a request to another node's control plane.
pub const PATIENCE: Duration = Duration::from_secs(2);
/// Maximum number of nodes that are called in parallel.
const ASKED_AT_ONCE: usize = 8;
/// The error message for a server that does not answer like a node.
pub const NO_NODE: &str = "what answers there is no node of a ring, or not of this version";
/// The refusal of an overloaded node. Callers of every release recognise it by this text.
pub const BUSY: &str = "it is busy; ask again";

/// The caller's identity, and the other inputs of a handshake.
#[derive(Clone)]
pub struct Caller {
    /// The identity that the caller presents in the handshake.
    pub identity: Identity,
    /// The key derived from the ring's secret.
    pub key: Option<[u8; 32]>,
    /// The source address of connections; `None` lets the system choose.
    pub source: Option<IpAddr>,
    /// Memory for large replies.
    pub arena: Arc<Arena>,
    /// Timeout for connecting, and for each part of a reply.
    pub patience: Duration,
}

// The build for unit tests leaves this out, so that the node cannot use it and bypass `--cluster_tls`.
#[cfg(not(test))]
impl Caller {
    /// Sends a request to the node at an address. A name is resolved at each call, and all its addresses are tried. The call
    /// upgrades to TLS only if that node asks for it.
    ///
    /// # Errors
    /// The node could not be called: a message with the reason.
    pub fn ask(&self, address: &str, verb: crate::peer::frame::MemberVerb, bytes: &[u8]) -> Result<PeerReply, String> {
        let request = request::Encoded { verb, bytes: bytes.into() };
        RpcClient::outside_node(self.clone()).exchange(&mut None, address, &request).map_err(|error| error.at(address))
    }
}

/// Another node's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerReply {
    /// The member table of the called node.
    Table(Vec<u8>),
    /// The node refuses the request, with this message.
    Refused(String),
    /// A text, such as the output for an operator.
    Text(String),
}

impl PeerReply {
    /// Whether the node has refused only for now.
    pub(in crate::node) fn is_busy(&self) -> bool {
        matches!(self, Self::Refused(why) if why == BUSY)
    }

    /// `None` for a refusal or a table.
    pub(in crate::node) fn text(self) -> Option<String> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// The text, parsed as JSON; `None` also if it is malformed.
    pub(in crate::node) fn json<T: DeserializeOwned>(self) -> Option<T> {
        serde_json::from_str(&self.text()?).ok()
    }
}

/// Why a call to a node has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::node) enum AskError {
    /// The node is unreachable, or does not reply. A retry may succeed.
    Away(String),
    /// The server at that address does not answer like a node.
    NoNode,
    /// One side has refused the handshake with this message. A retry does not help.
    Handshake(Cause, String),
}

impl AskError {
    /// The reason, as a message for people.
    pub fn reason(&self) -> &str {
        match self {
            Self::Away(why) | Self::Handshake(_, why) => why,
            Self::NoNode => NO_NODE,
        }
    }

    /// The reason, prefixed with the called address.
    pub fn at(&self, address: &str) -> String {
        format!("{address}: {}", self.reason())
    }
}

impl From<String> for AskError {
    fn from(why: String) -> Self {
        Self::Away(why)
    }
}

/// Calls `ask` for each element of `list`, several in parallel. Returns the results in the order of the list.
pub fn at_once<T: Sync, A: Send + Default>(list: &[T], ask: impl Fn(&T) -> A + Sync) -> Vec<A> {
    let answers = Mutex::new(list.iter().map(|_| A::default()).collect::<Vec<A>>());
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some((index, each)) =
            Some(next.fetch_add(1, Ordering::Relaxed)).and_then(|index| Some((index, list.get(index)?)))
        {
            let answer = ask(each);
            answers.lock().unwrap_or_else(PoisonError::into_inner)[index] = answer;
        }
    };
    std::thread::scope(|scope| {
        // If no thread can be started, this one does all the work.
        let helpers = list.len().min(ASKED_AT_ONCE).saturating_sub(1);
        for _ in 0..helpers {
            let _ = std::thread::Builder::new().name("pbcache-ask".into()).spawn_scoped(scope, work);
        }
        work();
    });
    answers.into_inner().unwrap_or_else(PoisonError::into_inner)
}

/// The addresses of all nodes of a view except this one.
pub(in crate::node) fn other_addresses(view: &View) -> impl Iterator<Item = &String> {
    view.nodes.iter().filter(|node| node.peer != view.me).map(|node| &node.entry.address)
}

/// The source address for calls to other nodes. It is the listening address, so that they find this node in their member tables.
pub(in crate::node) fn source(options: &Options) -> Option<IpAddr> {
    match options.addresses[..] {
        [address] if !address.ip().is_unspecified() => Some(address.ip()),
        _ => None,
    }
}

/// Creates a caller that is not a node, with an operator's identity.
pub(in crate::node) fn visitor(cluster: String, secret: Option<&[u8]>, timeout: Duration) -> Result<Caller, String> {
    let identity = Identity {
        cluster,
        id: format!("operator-{}", std::process::id()),
        incarnation: 1,
        view: 0,
        buckets: 0,
        redundancy: 0,
        together: 0,
        cores: 1,
        unix_ms: 0,
        target_core: 0,
    };
    let arena = Arena::new(8 << 20, 8 << 20, 1).map_err(|error| format!("no memory: {error}"))?;
    Ok(Caller { identity, key: secret.map(key_of), source: None, arena, patience: timeout })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_come_in_the_order_of_the_questions() {
        let list: Vec<u64> = (0..50).collect();
        assert_eq!(at_once(&list, |number| number * 2), list.iter().map(|number| number * 2).collect::<Vec<_>>());
        assert!(at_once(&Vec::<u64>::new(), |_| 0).is_empty());
    }
}
