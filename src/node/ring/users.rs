//! Finds the nodes whose users differ from this node's. Each node reads its own file, and may have missed an `ACL SETUSER`.
//!
//! Lives here: the comparison, for `ring status`. Not here: the user tables (`node::users`).

use super::survey::{NodeFigures, PATIENCE};
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request, RpcClient};
use crate::users::Draft;

/// The reply to [`Request::UsersDigest`].
pub(in crate::node) fn digest(cores: &Cores) -> String {
    cores.shared.services.users.table().draft().digest()
}

/// The ids of the nodes whose users differ. `others` holds ids with addresses; only the nodes that have just sent their
/// statistics (`answered`) are asked.
pub(super) fn differing(
    cores: &Cores,
    client: &RpcClient,
    others: &[(String, String)],
    answered: &[NodeFigures],
) -> Vec<String> {
    // A ring without a secret has no passwords.
    let asked: Vec<_> =
        others.iter().filter(|(id, _)| client.caller.key.is_some() && answered.iter().any(|node| node.id == *id)).collect();
    let own = digest(cores);
    let replies = client.with_timeout(PATIENCE).call_all(asked.iter().map(|(_, address)| address), Request::UsersDigest);
    let differ = replies.into_iter().map(|reply| match reply {
        Ok(PeerReply::Text(digest)) => digest != own,
        // A node that does not know this request requires no passwords.
        Ok(refusal) => !refusal.is_busy() && Draft::open().digest() != own,
        Err(_) => false,
    });
    asked.into_iter().zip(differ).filter(|(_, differs)| *differs).map(|((id, _), _)| id.clone()).collect()
}
