//! Access control: checks each request of a client against the rights of its user. The code calls this check the *gate*.
//!
//! ```text
//!   parse --+-- the user may do everything, and the user table is unchanged: one comparison --> the usual loops
//!           +-- else --> run: plain requests that are allowed, in batches; any other request by itself
//!                               +-- redis       checked as a whole, before the parser's first step
//!                               +-- memcached   checked step by step; `set` and SASL log in
//!                               +-- http        each request names its user
//! ```
//!
//! The gate denies by default: a step proceeds only if the code for its protocol allows it. Nothing is parsed ahead of a decision,
//! so a request after `AUTH` has the new rights. A client that `redis::redirects` examines takes the same loop, whatever its rights.
//!
//! Lives here: this loop. Not here: passwords (`login`), applying a new user table to a connection (`review`), timeouts for clients
//! that do not log in (`unauthenticated`), the current table (`shared::users`), the rules (`crate::users`).

mod http;
mod login;
mod memcached;
mod redis;
mod review;
mod unauthenticated;

use std::cell::Cell;
use std::sync::Arc;

pub(super) use self::redis::answer;
pub(in crate::runtime) use self::review::{dismiss, is_dismissed, review_all};
pub(in crate::runtime) use self::unauthenticated::overdue_logins;
use super::client::{ClientState, Requester};
use super::dispatch::Outcome;
use super::fast_path;
use super::parse::{self, Planned, Stop};
use super::redis::redirects::Redirects;
use crate::buffer::Buffer;
use crate::call::users::{Reason, Refusal, Within};
use crate::command::Reply;
use crate::protocol::fast_path::Request;
use crate::protocol::{Framing, Head, Session, Step};
use crate::runtime::context::Context;
use crate::runtime::os::sys;
use crate::runtime::shared::users::Users;
use crate::users::{Account, Table, Twin};

/// The access control state of one connection. The client's login is in its session, which moves with it to another core.
#[derive(Default)]
pub(super) struct Gate {
    /// The epoch of the user table under which the client may do everything; 0 for none.
    open_in: u32,
    pub redirects: Redirects,
    /// The user table against which the client was last checked, unless the gate is open.
    table: Option<Arc<Table>>,
    /// The client is the embedding program, and may do everything under any table.
    pub is_trusted: bool,
    /// The login at the front of the input has already been delayed.
    has_waited: bool,
    /// The turn of the client's last refusal, and the number of its refusals in that turn.
    noted: Cell<(u64, u32)>,
}

/// One request at the gate, with everything that is needed to answer it.
struct Passage<'p, 'r> {
    client: &'p mut ClientState,
    requester: &'p mut Requester<'r>,
    context: &'p mut Context,
    output: &'p mut Buffer,
    table: &'p Table,
}

/// The bytes of input consumed, and the reason to stop parsing after them, if any.
type Passed = (usize, Option<Stop>);

impl Gate {
    /// Whether the client's requests need no check.
    #[inline]
    pub fn is_open(&self, context: &Context) -> bool {
        self.open_in == users(context).epoch() && self.redirects.is_cleared(context)
    }
}

#[inline]
fn users(context: &Context) -> &Users {
    &context.mesh.shared.services.users
}

/// The error that a rejected node or tool gets before it is closed.
pub(crate) const NO_SECRET: &[u8] =
    b"-NOAUTH this node asks for passwords, so nodes and tools need a secret; give it and them --cluster_secret_file\r\n";

/// Whether nodes and operators' tools are rejected. Without a secret they cannot authenticate, and could read and write every item.
pub(super) fn refuses_nodes(context: &Context) -> bool {
    let needs_secret = context.mesh.shared.services.refusals.needs_node_secret.load(std::sync::atomic::Ordering::Relaxed);
    context.peer_setup.as_ref().is_some_and(|setup| setup.key.is_none()) && (needs_secret || !users(context).table().is_open())
}

/// Executes or rejects requests from `at` on, and advances `at` past them. `None` when the gate has opened.
#[inline(never)]
pub(super) fn run(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    input: &[u8],
    at: &mut usize,
    context: &mut Context,
    output: &mut Buffer,
    output_start: usize,
) -> Option<Stop> {
    if client.gate.is_trusted {
        client.gate.open_in = users(context).epoch();
        client.gate.redirects.is_examined(false, context);
        return None;
    }
    let kept = client.gate.table.take().filter(|table| table.epoch == users(context).epoch());
    let table = kept.unwrap_or_else(|| users(context).table());
    if !review::review(client, requester.identity, &table) {
        return Some(Stop::Close);
    }
    let stop = Passage { client, requester, context, output, table: &table }.run(input, at, output_start);
    client.input.set_unauthenticated(unauthenticated::is_unauthenticated(client, &table), context);
    client.gate.table = (client.gate.open_in != table.epoch).then_some(table);
    stop
}

impl<'p> Passage<'p, '_> {
    fn run(&mut self, input: &[u8], at: &mut usize, output_start: usize) -> Option<Stop> {
        loop {
            if login::has_failed_too_often(self.client) {
                return Some(Stop::Close);
            }
            if self.table.epoch != self.client.session.login.epoch || self.client.unfinished.is_some() {
                return None;
            }
            let is_examined = self.is_examined(&input[*at..]);
            let is_settled = (self.table.is_trivial && !is_examined) || self.client.session.settle(&input[*at..]);
            if !is_examined && (self.table.is_trivial || (self.allows_all() && keeps_login(&self.client.session))) {
                self.client.gate.open_in = self.table.epoch;
                return None;
            }
            let output_end = output_start + self.context.output_bytes_max();
            if self.client.control_pending
                || (!is_examined && matches!(self.run_plain(input, at, output_end), Outcome::Blocked))
            {
                return Some(Stop::Blocked);
            }
            let rest = &input[*at..];
            if !is_settled || (rest.is_empty() && !self.client.session.is_http()) {
                return Some(Stop::Incomplete(rest.len() + 1));
            }
            if self.output.total_bytes() >= output_end || self.client.replies.are_enough() {
                return Some(Stop::Blocked);
            }
            let (consumed, stop) = match self.client.session.is_resp() {
                true => redis::pass(self, rest),
                false => memcached::pass(self, rest),
            };
            *at += consumed;
            if stop.is_some() {
                return stop;
            }
        }
    }

    /// Whether the request at the front of the input may have to be redirected. Cluster clients frame their requests.
    fn is_examined(&mut self, input: &[u8]) -> bool {
        let session = &self.client.session;
        let may_follow = session.is_resp() || (session.is_fresh() && matches!(input.first(), None | Some(b'*')));
        self.client.gate.redirects.is_examined(may_follow, self.context)
    }

    /// Whether the client's user may do everything.
    fn allows_all(&self) -> bool {
        self.account().is_some_and(|own| own.allows_all)
    }

    /// Runs the fast path for plain gets and sets, up to the first one that is not allowed.
    fn run_plain(&mut self, input: &[u8], at: &mut usize, output_end: usize) -> Outcome {
        let Some(account) = self.account().filter(|_| parse::takes_shortcuts(self.client, self.context)) else {
            return Outcome::Done;
        };
        let [get, set] = [Twin::Get, Twin::Set].map(|twin| self.table.catalog.twin(twin));
        let is_allowed = |request: &Request<'_>| match request.framing.head {
            Head::Resp(head) if head.is_of_array() => !head.begins_array(),
            head if head.part().is_some() => false,
            _ => account.user.allows(if request.set.is_some() { set } else { get }, request.name),
        };
        fast_path::run_allowed(self.client, self.requester, (input, at), self.context, (self.output, output_end), is_allowed)
    }

    /// The client's user; `None` if the client is unauthenticated.
    fn account(&self) -> Option<&'p Account> {
        self.table.get(self.client.session.login.user)
    }

    /// Executes an allowed step, which the session has parsed at the front of `input` from the state `before`.
    fn take(&mut self, before: &Session, step: Step<'_>, input: &[u8]) -> Passed {
        let (consumed, stop) = match step {
            Step::Command { consumed, .. } | Step::Control { consumed, .. } => (consumed, None),
            Step::Reply { consumed, close, .. } => (consumed, close.then_some(Stop::Close)),
            Step::Skip { consumed } => return (consumed, None),
            _ => return (0, Stop::before(&step)),
        };
        (self.client.last_command, self.client.http.midway) = (self.context.now, false);
        let planned = Planned { before: before.mark(), offset_before: 0, step };
        let is_unusual = parse::is_unusual(self.client, self.context);
        match parse::take_planned(self.client, self.requester, (&planned, input), is_unusual, self.context, self.output) {
            Outcome::Done => (consumed, stop),
            Outcome::Blocked => self.wait(before),
        }
    }

    /// Leaves the request for a later turn.
    fn wait(&mut self, before: &Session) -> Passed {
        self.client.session.return_to(before.mark());
        (0, Some(Stop::Blocked))
    }

    /// Writes a reply instead of executing the request. No observer sees such a request, because it may contain a password.
    fn reply(&mut self, framing: &Framing<'_>, reply: &Reply<'_>, consumed: usize) -> Passed {
        (self.client.last_command, self.client.http.midway) = (self.context.now, false);
        self.client.answer(framing, b"", reply, self.output);
        (consumed, None)
    }

    /// Writes the reply of a step that a protocol has built for a refusal.
    fn refuse(&mut self, step: &Step<'_>) -> Passed {
        let Step::Reply { reply, framing, consumed, close } = step else { return (0, Some(Stop::Close)) };
        (self.reply(framing, reply, *consumed).0, close.then_some(Stop::Close))
    }

    /// Counts a refusal, and records it for `ACL LOG`.
    fn note(&self, reason: Reason, command: &str, object: &[u8], user: &str) {
        let Self { client, context, .. } = self;
        users(context).refusals(reason).fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (turn_ns, count) = client.gate.noted.get();
        let count = if turn_ns == context.ns { count.saturating_add(1) } else { 1 };
        client.gate.noted.set((context.ns, count));
        if count > NOTES_PER_TURN_MAX {
            return;
        }
        let is_queued = client.session.told().is_some_and(|told| told.queued.is_some());
        let within = if is_queued { Within::Transaction } else { Within::Request };
        let refusal = Refusal { reason, within, object: object.into(), user: user.into() };
        let description = self.describe(command);
        users(context).journal().add(refusal, description, context.now.unix_ms);
    }

    /// Describes the client in the format of `CLIENT LIST`. Libraries parse all these numbers, so the uncounted ones appear as 0.
    fn describe(&self, command: &str) -> String {
        let (identity, session) = (&self.requester.identity, &self.client.session);
        let (told, age_s) =
            (session.told().unwrap_or_default(), self.context.now.unix_ms.saturating_sub(identity.since.unix_ms) / 1000);
        format!(
            "id={} addr={} name={} age={age_s} idle=0 db={} sub=0 psub=0 ssub=0 multi={} qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 obl=0 \
             oll=0 omem=0 tot-mem=0 cmd={command} user={} protocol={}",
            identity.id,
            self.address(),
            identity.said.as_deref().map_or("", |said| &said.name),
            told.database,
            told.queued.map_or(-1, i64::from),
            self.account().map_or("", |account| &account.name),
            protocol_name(session),
        )
    }

    fn address(&self) -> String {
        sys::peer_ip(self.requester.descriptor).map_or("unix".into(), |address| address.to_string())
    }
}

/// Whether the login can change only through a command that the usual loops pass to [`answer`].
fn keeps_login(session: &Session) -> bool {
    !(session.is_fresh() || session.is_http() || session.is_binary())
}

fn protocol_name(session: &Session) -> &'static str {
    match () {
        () if session.is_resp() => "resp",
        () if session.is_http() => "http",
        () if session.is_binary() => "binary",
        () => "text",
    }
}

/// The most `ACL LOG` entries of a client in one turn. Each takes a lock and a system call, and one `get` may name half a million
/// forbidden keys.
const NOTES_PER_TURN_MAX: u32 = 128;
