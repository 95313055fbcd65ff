//! Times out unauthenticated connections: clients that have not logged in, and callers that have not finished the
//! handshake between nodes.
//!
//! A sweep counts their time once a second, and received bytes do not reset it. The count is in the session, so it moves with the
//! connection to another core.
//!
//! Lives here: which connections are unauthenticated, and their timeouts. Not here: their memory (`input`), their number
//! (`shared::services`), closing (`io::event_loop`).

use std::time::Duration;

use slab::Slab;

use super::users;
use crate::runtime::connection::Connection;
use crate::runtime::connection::Conversation;
use crate::runtime::connection::client::ClientState;
use crate::runtime::context::Context;
use crate::runtime::os::clock::hastened;
use crate::users::{Login, Table, UserId};

/// Whether a client may do nothing but log in, and has never done so.
pub(super) fn is_unauthenticated(client: &ClientState, table: &Table) -> bool {
    let login = &client.session.login;
    login.user == UserId::NOBODY
        && !login.is_known
        && !client.gate.is_trusted
        && table.without_password(login) == UserId::NOBODY
}

/// Adds one second to each unauthenticated connection of a core, and returns those that must be closed. Call it once a second. A
/// core without passwords and without callers examines no connection.
pub(in crate::runtime) fn overdue_logins(
    connections: &mut Slab<Connection>,
    context: &Context,
    may_have_callers: bool,
) -> Vec<u32> {
    let (table, mut overdue) = (users(context).table(), Vec::new());
    if !may_have_callers && table.without_password(&Login::default()) != UserId::NOBODY {
        return overdue;
    }
    for (id, connection) in connections {
        let (login, timeout) = match &mut connection.conversation {
            Conversation::Client(client) if !is_unauthenticated(client, &table) => continue,
            // The replies to a login fit into any socket buffer. These unsent ones would take memory from items.
            Conversation::Client(client) if connection.unsent => (&mut client.session.login, Duration::from_secs(1)),
            Conversation::Client(client) => (&mut client.session.login, hastened(LOGIN_TIMEOUT)),
            Conversation::Node(node) if node.peer.is_unproven() => (&mut node.session.login, PROOF_TIMEOUT),
            Conversation::Node(_) => continue,
        };
        login.stranger_s = login.stranger_s.saturating_add(1);
        overdue.extend((Duration::from_secs(login.stranger_s.into()) > timeout).then_some(id as u32));
    }
    overdue
}

/// The time that a client has to log in: enough for a person to paste a password.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time that a caller has for the handshake between nodes.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);
