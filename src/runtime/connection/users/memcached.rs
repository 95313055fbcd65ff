//! Checks the rights of memcached requests. Each request needs the rights of the Redis command with the same effect.
//!
//! ```text
//!   set anything 0 0 10\r\nweb secret\r\n      an unauthenticated client's set is its login, as with memcached's -Y
//!   get a b c                                  three steps: a forbidden key is a miss, because an error would spoil the other replies
//! ```
//!
//! Lives here: these equivalents, and the refusals. Not here: the packets of SASL (`protocol::binary::sasl`).

use super::login::{self, Verdict};
use super::{Passage, Passed, http, redis};
use crate::call::users::Reason;
use crate::call::words::with_words;
use crate::command::{Command, Control, Error, Item, Reply, Store, StoreMode, Value, Verb};
use crate::key::{self, KeyScratch};
use crate::limits::INPUT_SHORT_BYTES;
use crate::protocol::binary::sasl::{self, Sasl};
use crate::protocol::{Credentials, Framing, Head, Session, Step, routed};
use crate::resp::errors::TEXT_UNAUTHENTICATED;
use crate::runtime::connection::parse::Stop;
use crate::runtime::connection::redis::translated::with_buffer;
use crate::users::{Account, Twin, command_of_stats};

/// Executes or rejects the step at the front of the input. The client may turn out to speak HTTP only in this step.
pub(super) fn pass(passage: &mut Passage<'_, '_>, input: &[u8]) -> Passed {
    let before = passage.client.session;
    if let Some(packet) = before.is_binary().then(|| sasl::read(&before, input)).flatten() {
        return pass_sasl(passage, packet);
    }
    let step = passage.client.session.step(input);
    if passage.client.session.is_http() {
        return http::pass(passage, &before, step, input);
    }
    let Step::Body { head, body, tail } = step else { return judge(passage, &before, step, None, input) };
    // Check a large store without its value, before it gets any memory.
    let awaiting = passage.client.session;
    let dropped = passage.client.session.refuse(&input[..head], body + tail);
    judge(passage, &before, dropped, Some((awaiting, Stop::Body { head, body, tail })), input)
}

/// Checks a step against the user's rights. If `step` stands for a large store, `long` is the state to continue with when it is
/// allowed.
fn judge(
    passage: &mut Passage<'_, '_>,
    before: &Session,
    step: Step<'_>,
    long: Option<(Session, Stop)>,
    input: &[u8],
) -> Passed {
    let Some(account) = passage.account() else { return pass_unauthenticated(passage, before, step, input) };
    let (framing, consumed, is_read) = match &step {
        Step::Command { command, framing, consumed } if !allows(passage, account, command, framing) => {
            (framing, *consumed, matches!(command.verb, Verb::Get(_)))
        }
        Step::Control { control, framing, consumed } if !allows_control(passage, account, control) => {
            (framing, *consumed, false)
        }
        _ => {
            let Some((awaiting, stop)) = long else { return passage.take(before, step, input) };
            passage.client.session = awaiting;
            return (0, Some(stop));
        }
    };
    let reply = match framing.head {
        Head::Binary(_) => sasl::refusal(),
        Head::Text(_) if is_read => Reply::NotFound,
        _ => Reply::Error(Error::Line("CLIENT_ERROR this user has no right to this command or key")),
    };
    passage.reply(framing, &reply, consumed)
}

/// Handles the step of a client that has not logged in.
fn pass_unauthenticated(passage: &mut Passage<'_, '_>, before: &Session, step: Step<'_>, input: &[u8]) -> Passed {
    let is_binary = passage.client.session.is_binary();
    let (framing, consumed, line) = match step {
        Step::Incomplete { needed } if needed > INPUT_SHORT_BYTES => return (0, Some(Stop::Close)),
        Step::Incomplete { .. } | Step::Skip { .. } | Step::Reply { close: true, .. } => {
            return passage.take(before, step, input);
        }
        Step::Reply { reply: Reply::Version(_), .. } if is_binary => return passage.take(before, step, input),
        Step::Command { command: Command { verb, value, .. }, framing, consumed } if !is_binary && is_login(&verb) => {
            match value {
                Value::Bytes(token) => {
                    match Credentials::split(token, b' ').map(|credentials| login::log_in(passage, credentials)) {
                        Some(Verdict::Accepted) => return passage.reply(&framing, &Reply::Stored(Item::with_cas(0)), consumed),
                        Some(Verdict::Later) => return passage.wait(before),
                        Some(Verdict::Refused) => (framing, consumed, "CLIENT_ERROR authentication failure"),
                        None => (framing, consumed, "CLIENT_ERROR bad authentication token format"),
                    }
                }
                _ => (framing, consumed, "CLIENT_ERROR auth token too long"),
            }
        }
        Step::Command { framing, consumed, .. }
        | Step::Control { framing, consumed, .. }
        | Step::Reply { framing, consumed, .. } => (framing, consumed, TEXT_UNAUTHENTICATED),
        Step::Body { .. } | Step::Chunked { .. } => return (0, Some(Stop::Close)),
    };
    passage.reply(&framing, &if is_binary { sasl::refusal() } else { Reply::Error(Error::Line(line)) }, consumed)
}

fn is_login(verb: &Verb) -> bool {
    matches!(verb, Verb::Store(Store { mode: StoreMode::Set, compare: None, .. }))
}

fn pass_sasl(passage: &mut Passage<'_, '_>, packet: Sasl<'_>) -> Passed {
    let (credentials, framing, consumed): (_, Framing<'_>, _) = match packet {
        Sasl::Incomplete(needed) => return (0, Some(Stop::Incomplete(needed))),
        Sasl::Whole { credentials, framing, consumed } => (credentials, framing, consumed),
    };
    let reply = match credentials.map(|credentials| login::log_in(passage, credentials)) {
        None => sasl::MECHANISMS,
        Some(Verdict::Accepted) => sasl::ACCEPTED,
        Some(Verdict::Refused) => sasl::refusal(),
        Some(Verdict::Later) => return (0, Some(Stop::Blocked)),
    };
    passage.reply(&framing, &reply, consumed)
}

/// Whether a user may run a memcached or HTTP command. Records a refusal.
pub(super) fn allows(passage: &Passage<'_, '_>, account: &Account, command: &Command<'_>, framing: &Framing<'_>) -> bool {
    if account.allows_all {
        return true;
    }
    let twin = match command.verb {
        Verb::Get(get) if get.touch.or(get.vivify).or(get.recache).is_some() => Twin::GetEx,
        Verb::Get(_) => Twin::Get,
        Verb::Store(Store { mode: StoreMode::Append | StoreMode::Prepend, .. }) => Twin::Append,
        Verb::Store(_) => Twin::Set,
        Verb::Arithmetic(_) => Twin::IncrBy,
        Verb::Delete(_) => Twin::Del,
        Verb::Touch(_) => Twin::Expire,
        Verb::Inspect => Twin::Object,
        Verb::Call(_) => return allows_call(passage, command, framing),
    };
    let (catalog, mut buffer) = (&passage.table.catalog, KeyScratch::new());
    let Some(name) = command.key.decode_into(&mut buffer).map(|key| key::unescaped(key.bytes)) else { return false };
    let (id, need) = catalog.twin(twin);
    let is_allowed = account.user.allows((id, need), name);
    match () {
        () if is_allowed => {}
        () if account.user.allows_command(id) => passage.note(Reason::Key, catalog.name(id), name, &account.name),
        () => passage.note(Reason::Command, catalog.name(id), catalog.name(id).as_bytes(), &account.name),
    }
    is_allowed
}

/// Whether a user may run a request that a Redis command serves. It needs the rights of that command.
fn allows_call(passage: &Passage<'_, '_>, command: &Command<'_>, framing: &Framing<'_>) -> bool {
    with_buffer(|buffer| {
        let bare = Command { value: Value::EMPTY, ..*command };
        let spelled = routed::spell(&passage.context.protocol, &bare, framing, buffer);
        let Ok((Command { value: Value::Bytes(words), .. }, _)) = spelled else { return false };
        with_words(words, false, |words| redis::allows(passage, words))
    })
}

/// Whether a user may send a request to the control plane. Records a refusal.
fn allows_control(passage: &Passage<'_, '_>, account: &Account, control: &Control<'_>) -> bool {
    let command = match *control {
        Control::FlushAll { .. } => "flushall",
        // A group that is not in the table is answered with `ERROR`.
        Control::Stats { group } => command_of_stats(group).unwrap_or("info"),
        Control::LruCrawler { words } if matches!(first_words(words), [b"metadump" | b"mgdump", _]) => "keys",
        Control::LruCrawler { .. } | Control::Verbosity { .. } | Control::CacheMemlimit { .. } | Control::Tune { .. } => {
            "config|set"
        }
        Control::Watch { .. } => "monitor",
        Control::Shutdown { .. } => "shutdown",
        Control::DebugTime { .. } => "debug",
        Control::Together(_) | Control::Server(_) | Control::Channels(_) => return false,
    };
    let is_allowed = account.user.allows_command(passage.table.catalog.id_of(command));
    if !is_allowed {
        passage.note(Reason::Command, command, command.as_bytes(), &account.name);
    }
    is_allowed
}

fn first_words(line: &[u8]) -> [&[u8]; 2] {
    let mut words = line.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
    [(); 2].map(|()| words.next().unwrap_or_default())
}
