//! Checks a password, for all protocols, and slows down guessing.
//!
//! ```text
//!   wrong 3 times before a login        --> the connection is closed after the third reply
//!   wrong 10 times from one address     --> each further reply is a second late, even a success: else the delay would reveal a failure
//! ```
//!
//! Lives here: the result of a login, and its effects on the connection. Not here: the replies (`redis`, `memcached`, `http`).

use std::sync::atomic::Ordering::Relaxed;

use super::{Passage, protocol_name, users};
use crate::call::users::Reason;
use crate::protocol::Credentials;
use crate::runtime::connection::client::ClientState;
use crate::runtime::os::sys;
use crate::runtime::shared::requests::{ControlRequest, OwnedControl, OwnedQuestion};
use crate::users::guesses::CONNECTION_FAILURES_MAX;

/// The result of a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accepted,
    /// The connection keeps its user.
    Refused,
    /// The login is delayed, and the request must be retried.
    Later,
}

pub(super) fn log_in(passage: &mut Passage<'_, '_>, credentials: Credentials<'_>) -> Verdict {
    let (table, descriptor) = (passage.table, passage.requester.descriptor);
    let account = table.authenticate_for(&passage.client.session.login, credentials.name, credentials.password);
    let is_repeated = account.is_some_and(|account| account.id == passage.client.session.login.user);
    if is_repeated && passage.client.session.is_http() {
        passage.client.session.login.failures = 0;
        return Verdict::Accepted;
    }
    let has_waited = std::mem::take(&mut passage.client.gate.has_waited);
    if !has_waited && !table.is_trivial && users(passage.context).is_suspect(|| sys::peer_ip(descriptor), passage.context.at) {
        delay(passage);
        return Verdict::Later;
    }
    users(passage.context).logins.fetch_add(1, Relaxed);
    passage.client.gate.open_in = 0;
    let is_unauthenticated = passage.account().is_none() || passage.client.session.is_http();
    let login = &mut passage.client.session.login;
    if let Some(account) = account {
        (login.user, login.failures, login.is_spared, login.is_known) = (account.id, 0, false, true);
        return Verdict::Accepted;
    }
    login.failures += u8::from(is_unauthenticated);
    // An unknown name may be a password in the wrong place.
    let name = credentials.name.and_then(|name| table.named(name)).map_or("(unknown)", |account| &account.name);
    passage.note(Reason::Auth, "auth", b"AUTH", name);
    if !table.is_trivial && users(passage.context).note_guess(sys::peer_ip(descriptor), passage.context.at) {
        let protocol = protocol_name(&passage.client.session);
        log::warn!("audit user={name} protocol={protocol} from={} result=refused", passage.address());
    }
    Verdict::Refused
}

/// Suspends the connection until the control plane wakes it with an empty reply.
fn delay(Passage { client, requester, context, .. }: &mut Passage<'_, '_>) {
    if client.replies.is_empty() {
        let control = OwnedControl::Server(OwnedQuestion { name: "auth", words: Vec::new(), is_resp3: false, database: 0 });
        let (core, ticket) = (context.shard.id, client.next_ticket(requester));
        context.ask(ControlRequest::internal(core, ticket, control));
        client.replies.push_waiting(None, None);
        (client.control_pending, client.gate.has_waited) = (true, true);
    }
}

pub(super) fn has_failed_too_often(client: &ClientState) -> bool {
    client.session.login.failures >= CONNECTION_FAILURES_MAX
}
