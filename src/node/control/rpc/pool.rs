//! Keeps connections to other nodes open between requests, so that a request takes one round trip and no handshake.
//!
//! Lives here: the idle connections. Not here: a request itself (`client`).

use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::{AskError, Connection, PeerReply, Request, RpcClient};
use crate::sync::lock;

/// The idle connections of one node, at most one to each other node.
#[derive(Default)]
pub(in crate::node) struct Pool(Mutex<Vec<Idle>>);

struct Idle {
    address: String,
    connection: Connection,
    since: Instant,
}

impl Pool {
    /// As `RpcClient::call`, for a request that may be repeated.
    pub fn call(&self, client: &RpcClient, address: &str, request: Request<'_>) -> Result<PeerReply, AskError> {
        let (mut kept, began) = (self.take(address), Instant::now());
        let was_idle = kept.is_some();
        let mut reply = client.call_over(&mut kept, address, request);
        // The other node may have closed the idle connection just now.
        if reply.is_err() && was_idle && began.elapsed() < client.caller.patience {
            reply = client.call_over(&mut kept, address, request);
        }
        if let Some(connection) = kept {
            let mut idle = lock(&self.0);
            idle.retain(|other| other.address != address);
            idle.push(Idle { address: address.into(), connection, since: Instant::now() });
        }
        reply
    }

    fn take(&self, address: &str) -> Option<Connection> {
        let mut idle = lock(&self.0);
        idle.retain(|other| other.since.elapsed() < IDLE_MAX);
        let index = idle.iter().position(|other| other.address == address)?;
        Some(idle.swap_remove(index).connection)
    }
}

impl std::fmt::Debug for Pool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

/// Firewalls drop idle connections without a word, and a request on such a one would wait for its timeout.
const IDLE_MAX: Duration = Duration::from_secs(60);
