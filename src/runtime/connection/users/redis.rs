//! Checks the rights of a Redis client's requests.
//!
//! Lives here: the decision on a request, and the commands that log in. Not here: finding the arguments
//! (`protocol::resp::preview`).

use super::login::{self, Verdict};
use super::{Passage, Passed, review, users};
use crate::buffer::Buffer;
use crate::call::batch::fits_arity;
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, flag};
use crate::command::{Call, Command, Question, Reply, Value, Verb};
use crate::limits::INPUT_SHORT_BYTES;
use crate::protocol::resp::preview::{self, Preview};
use crate::protocol::{Framing, Head, Step};
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::Outcome;
use crate::runtime::connection::redis;
use crate::runtime::connection::redis::identity::{self, Claim};
use crate::runtime::context::Context;
use crate::users::{Account, CommandId, DEFAULT, Denial, Sender};

/// The result of checking a request's name and arguments.
enum Judgement<'t> {
    Allowed,
    /// A script of a user with limited rights.
    Script(&'t Account),
    /// The command is unknown, or has a wrong number of arguments. The parser reports the error.
    Malformed,
    Denied(CommandId, String),
}

/// Executes or rejects the step at the front of the input.
pub(super) fn pass(passage: &mut Passage<'_, '_>, input: &[u8]) -> Passed {
    let is_unauthenticated = passage.account().is_none();
    let unseen = passage.client.session;
    let judgement = match preview::preview(&mut passage.client.session, input, is_unauthenticated) {
        Preview::Request { words, is_line, count } => with_words(words, is_line, |words| {
            let judgement = judge(passage, words, count);
            redirect(passage, words, &judgement).unwrap_or(judgement)
        }),
        Preview::Nothing => Judgement::Allowed,
        // Only a redirect is in question. The parser takes longer requests than a preview does, such as an `MSET` pair by pair.
        Preview::Step(step) if passage.allows_all() && !matches!(step, Step::Incomplete { needed: ..=INPUT_SHORT_BYTES }) => {
            passage.client.session = unseen;
            Judgement::Allowed
        }
        Preview::Step(step @ Step::Incomplete { .. }) => return passage.take(&{ passage.client.session }, step, input),
        Preview::Step(step) => return refuse(passage, &step),
    };
    let before = passage.client.session;
    let line = match judgement {
        Judgement::Denied(id, line) if passage.table.catalog.name(id) == "exec" && before.is_queueing() => {
            return abort(passage, input, &line);
        }
        Judgement::Denied(id, line) => {
            passage.context.commands.reject(id.0.into());
            line
        }
        _ => match (judgement, passage.client.session.step(input)) {
            (Judgement::Allowed, step) => return passage.take(&before, step, input),
            (Judgement::Script(account), Step::Command { command, framing, consumed }) => {
                let mut words = Vec::new();
                let command = with_sender(command, account, &mut words);
                return passage.take(&before, Step::Command { command, framing, consumed }, input);
            }
            (_, step) if is_error(&step) && !preview::is_between_keys(&passage.client.session) => {
                return refuse(passage, &step);
            }
            _ => (if is_unauthenticated { NO_AUTH } else { "NOPERM this command is not known to the table of users" }).into(),
        },
    };
    passage.client.session.return_to(before.mark());
    let step = preview::deny(&mut passage.client.session, input, &line);
    refuse(passage, &step)
}

/// Returns `MOVED` for an allowed request that a cluster client must send to another node.
fn redirect<'t>(passage: &mut Passage<'t, '_>, words: &[&[u8]], judgement: &Judgement<'t>) -> Option<Judgement<'t>> {
    let Passage { client, requester, context, table, .. } = passage;
    let is_allowed = matches!(judgement, Judgement::Allowed | Judgement::Script(_));
    if client.gate.redirects.is_cleared(context) || !is_allowed || preview::is_muted(&client.session) {
        return None;
    }
    let id = table.catalog.of_request(words)?;
    let line = client.gate.redirects.verdict(&table.catalog.get(id)?.spec, words, requester.descriptor, context.at)?;
    Some(Judgement::Denied(id, line))
}

/// Rejects `EXEC`. As in Redis, this ends the transaction and its watches, because the client will not send `DISCARD`.
fn abort(passage: &mut Passage<'_, '_>, input: &[u8], reason: &str) -> Passed {
    passage.client.session.lose_transaction();
    let (before, line) = (passage.client.session, format!("EXECABORT Transaction discarded because of: {reason}"));
    match passage.client.session.step(input) {
        Step::Reply { framing, consumed, close, .. } => {
            refuse(passage, &Step::Reply { reply: Reply::Text(line.as_bytes()), framing, consumed, close })
        }
        step => passage.take(&before, step, input),
    }
}

fn judge<'t>(passage: &Passage<'t, '_>, words: &[&[u8]], count: usize) -> Judgement<'t> {
    if passage.allows_all() {
        return Judgement::Allowed;
    }
    let catalog = &passage.table.catalog;
    let found = catalog.of_request(words).and_then(|id| Some((id, catalog.get(id)?)));
    let Some((id, command)) = found.filter(|(_, command)| fits_arity(command.spec.arity, count)) else {
        return Judgement::Malformed;
    };
    let Some(account) = passage.account() else {
        return if command.spec.flags & flag::NO_AUTH != 0 {
            Judgement::Allowed
        } else {
            Judgement::Denied(id, NO_AUTH.into())
        };
    };
    match account.user.check(catalog, id, words) {
        Ok(()) if command.is_script() => Judgement::Script(account),
        Ok(()) => Judgement::Allowed,
        Err(denial) => {
            let object = match denial {
                Denial::Command => command.spec.name.as_bytes(),
                Denial::Key(at) | Denial::Channel(at) => words[at],
            };
            passage.note(denial.into(), command.spec.name, object, &account.name);
            Judgement::Denied(id, denial.line(&account.name, command.spec.name, words))
        }
    }
}

/// Whether the client's user may run a command. Records a refusal.
pub(super) fn allows(passage: &Passage<'_, '_>, words: &[&[u8]]) -> bool {
    matches!(judge(passage, words, words.len()), Judgement::Allowed)
}

fn is_error(step: &Step<'_>) -> bool {
    matches!(step, Step::Reply { reply, framing: Framing { head: Head::Resp(head), .. }, .. } if head.error_of(reply).is_some())
}

fn refuse(passage: &mut Passage<'_, '_>, step: &Step<'_>) -> Passed {
    if let Step::Reply { reply, framing, .. } = step {
        redis::count(reply, framing, passage.context);
    }
    passage.refuse(step)
}

/// Appends an argument that identifies the sender to a script's command. The new arguments are stored in `framed`.
fn with_sender<'a>(command: Command<'a>, account: &Account, framed: &'a mut Vec<u8>) -> Command<'a> {
    let (Verb::Call(call), Value::Bytes(sent)) = (command.verb, command.value) else { return command };
    let mut answer = Answer::new(framed, Protocol::Resp2);
    with_words(sent, call.is_line, |words| words.iter().for_each(|word| answer.bulk(word)));
    answer.bulk(&Sender::word(account));
    Command { verb: Verb::Call(Call { is_line: false, ..call }), value: Value::Bytes(framed), ..command }
}

/// Does the gate's part of `AUTH`, `HELLO`, `RESET` and `ACL WHOAMI`, for every Redis client. `None` if the caller must still
/// answer the command.
pub(in crate::runtime::connection) fn answer(
    client: &mut ClientState,
    requester: &mut Requester<'_>,
    question: &Question<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    if !["auth", "hello", identity::RESET, "acl|whoami"].contains(&question.name) {
        return None;
    }
    let table = users(context).table();
    if !review::review(client, requester.identity, &table) {
        return Some(Outcome::Blocked);
    }
    let passage = &mut Passage { client, requester, context, output, table: &table };
    if question.name == identity::RESET {
        let login = &mut passage.client.session.login;
        (login.user, passage.client.gate.open_in) = (table.without_password(login), 0);
        return None;
    }
    let mut bytes = Vec::new();
    let mut answer = Answer::new(&mut bytes, Protocol::Resp2);
    let needs_password = table.named(DEFAULT.as_bytes()).is_none_or(|account| !account.user.needs_no_password);
    with_words(question.words, question.is_line, |words| {
        match (Claim::of(question.name, words), passage.account()) {
            (_, Some(account)) if question.name == "acl|whoami" => answer.bulk(account.name.as_bytes()),
            (Claim::Password(_), _) if !needs_password => answer.error(identity::NO_PASSWORD),
            (Claim::Password(credentials) | Claim::User(credentials), _) => match login::log_in(passage, credentials) {
                Verdict::Accepted if question.name == "auth" => answer.ok(),
                Verdict::Accepted => return None,
                Verdict::Refused => answer.error(identity::WRONG_PASSWORD),
                Verdict::Later => {}
            },
            (Claim::Nobody, None) => answer.error(HELLO_NO_AUTH),
            (Claim::Nobody | Claim::Other, _) => return None,
        }
        Some(())
    })?;
    if bytes.is_empty() {
        return Some(Outcome::Blocked);
    }
    redis::count(&Reply::Encoded(&bytes), framing, passage.context);
    passage.reply(framing, &Reply::Text(&bytes), 0);
    Some(Outcome::Done)
}

const NO_AUTH: &str = "NOAUTH Authentication required.";
const HELLO_NO_AUTH: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> \
    <pass> option can be used to authenticate the client and select the RESP protocol version at the same time";
