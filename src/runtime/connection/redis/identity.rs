//! Stores a Redis client's identity, and answers the commands about it: its name, its library, and its protocol version.
//!
//! ```text
//!   HELLO 3 SETNAME web-1    CLIENT SETINFO LIB-NAME redis-py    -->  Identity   moves with the connection to another core
//! ```
//!
//! Every client sends some of these commands when it connects. Its own core answers them, without a request to another thread.
//!
//! Lives here: the commands that need only the connection. Not here: those about other connections (`node::redis`).
//! The texts of replies and errors are those of Redis 7.0, `networking.c`, and of 7.2 for `CLIENT SETINFO` and `NO-TOUCH`.

use super::tracking;
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, parse_integer};
use crate::command::Question;
use crate::protocol::{Credentials, Session};
use crate::runtime::shared::requests::Tracking;
use crate::time::Timestamp;
use crate::users::DEFAULT;

/// The Redis version that the node reports. Some clients use it to decide whether a command exists.
pub const REDIS_VERSION: &str = "7.2.4";

/// The command that resets a connection to its initial state.
pub const RESET: &str = "reset";

/// The identity of a client.
#[derive(Debug, Default)]
pub struct Identity {
    /// The client id, which is never reused.
    pub id: u64,
    /// When the client connected.
    pub since: Timestamp,
    /// The attributes that the client has set, if any.
    pub said: Option<Box<Said>>,
    /// The client's `CLIENT TRACKING` options.
    pub tracking: Option<Box<Tracking>>,
    /// Another client redirects its invalidations to this one, so this one stays on its core.
    pub is_target: bool,
}

/// The attributes that a client sets about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Said {
    /// `CLIENT SETNAME`; empty for none.
    pub name: String,
    /// `CLIENT SETINFO LIB-NAME`.
    pub library: String,
    /// `CLIENT SETINFO LIB-VER`.
    pub library_version: String,
    /// `CLIENT NO-EVICT`.
    pub no_evict: bool,
    /// `CLIENT NO-TOUCH`.
    pub no_touch: bool,
}

impl Identity {
    /// Creates the identity of a client that has just connected.
    pub fn new(id: u64, since: Timestamp) -> Self {
        Self { id, since, ..Self::default() }
    }

    fn said(&mut self) -> &mut Said {
        self.said.get_or_insert_default()
    }
}

/// The error reply to a rejected command.
enum Refusal {
    Line(&'static str),
    Text(String),
}

impl From<&'static str> for Refusal {
    fn from(line: &'static str) -> Self {
        Self::Line(line)
    }
}

/// The credentials that a client presents with `AUTH` or `HELLO`.
pub(crate) enum Claim<'a> {
    /// `AUTH password`: the user `default`.
    Password(Credentials<'a>),
    User(Credentials<'a>),
    /// `HELLO` without `AUTH`.
    Nobody,
    /// Another command, or one that will be rejected for its arguments.
    Other,
}

impl<'a> Claim<'a> {
    pub fn of(command: &str, words: &[&'a [u8]]) -> Self {
        match (command, words) {
            ("auth", [_, password]) => Self::Password(Credentials { name: Some(DEFAULT.as_bytes()), password }),
            ("auth", [_, name, password]) => Self::User(Credentials { name: Some(name), password }),
            ("hello", _) => {
                Greeting::read(words).map_or(Self::Other, |hello| hello.credentials.map_or(Self::Nobody, Self::User))
            }
            _ => Self::Other,
        }
    }
}

/// Answers a command that needs only the connection, as a node without passwords does. For any other command, it does nothing and
/// returns false.
pub fn answer(identity: &mut Identity, session: &mut Session, question: &Question<'_>, output: &mut Vec<u8>) -> bool {
    let refusal = with_words(question.words, question.is_line, |words| match Claim::of(question.name, words) {
        Claim::Password(_) => Some(NO_PASSWORD),
        Claim::User(credentials) if credentials.name != Some(DEFAULT.as_bytes()) => Some(WRONG_PASSWORD),
        _ => None,
    });
    refusal.inspect(|line| Answer::new(output, Protocol::Resp2).error(line)).is_some()
        || answer_admitted(identity, session, question, output)
}

/// Answers like `answer`, for a client whose credentials were already accepted.
pub(crate) fn answer_admitted(
    identity: &mut Identity,
    session: &mut Session,
    question: &Question<'_>,
    output: &mut Vec<u8>,
) -> bool {
    let protocol = if question.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
    with_words(question.words, question.is_line, |words| {
        let mut answer = Answer::new(output, protocol);
        let done = match question.name {
            "hello" => match greet(identity, words, question.is_resp3) {
                Ok(resp3) => {
                    session.speak(resp3);
                    let mode = if session.login.is_at_sentinel_port { "sentinel" } else { session.options().numbers.mode() };
                    put_greeting(identity.id, resp3, mode, output);
                    return true;
                }
                Err(refusal) => Err(refusal),
            },
            "auth" => {
                answer.ok();
                Ok(())
            }
            RESET => {
                let said = identity.said();
                (said.name, said.no_evict, said.no_touch) = (String::new(), false, false);
                answer.simple("RESET");
                Ok(())
            }
            "client|id" => {
                answer.integer(identity.id as i64);
                Ok(())
            }
            "client|getname" => {
                match identity.said.as_deref().map(|said| said.name.as_str()).filter(|name| !name.is_empty()) {
                    Some(name) => answer.bulk(name.as_bytes()),
                    None => answer.null(),
                }
                Ok(())
            }
            "client|getredir" => {
                answer.integer(tracking::redirect_of(identity.tracking.as_deref()));
                Ok(())
            }
            "client|trackinginfo" => {
                tracking::put_info(identity.tracking.as_deref(), session.tracks(), &mut answer);
                Ok(())
            }
            "client|caching" => {
                let tracks = identity.tracking.as_ref().map(|_| session.tracks());
                tracking::mark(words[2], tracks).map_err(Refusal::Line).map(|tracks| {
                    session.track(tracks);
                    answer.ok();
                })
            }
            "client|setname" | "client|setinfo" | "client|no-evict" | "client|no-touch" => {
                say(identity, question.name, &words[2..]).map(|()| answer.ok())
            }
            _ => return false,
        };
        match done {
            Ok(()) => {}
            Err(Refusal::Line(line)) => answer.error(line),
            Err(Refusal::Text(text)) => answer.error(&text),
        }
        true
    })
}

/// `HELLO [version [AUTH user password] [SETNAME name]]`.
#[derive(Default)]
struct Greeting<'a> {
    is_resp3: Option<bool>,
    credentials: Option<Credentials<'a>>,
    name: Option<String>,
}

impl<'a> Greeting<'a> {
    fn read(words: &[&'a [u8]]) -> Result<Self, Refusal> {
        let Some(version) = words.get(1) else { return Ok(Self::default()) };
        let is_resp3 = match parse_integer(version) {
            Some(2) => false,
            Some(3) => true,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
        };
        let (mut rest, mut greeting) = (&words[2..], Self { is_resp3: Some(is_resp3), ..Self::default() });
        while let [option, behind @ ..] = rest {
            rest = match behind {
                [user, password, behind @ ..] if option.eq_ignore_ascii_case(b"auth") => {
                    greeting.credentials = Some(Credentials { name: Some(user), password });
                    behind
                }
                [text, behind @ ..] if option.eq_ignore_ascii_case(b"setname") => {
                    greeting.name = Some(plain(text).ok_or(NAME_REFUSED)?);
                    behind
                }
                _ => return Err(Refusal::Text(format!("ERR Syntax error in HELLO option '{}'", shown(option)))),
            };
        }
        Ok(greeting)
    }
}

/// Applies `HELLO`, and returns whether the client speaks RESP3 from now on. An error changes nothing.
fn greet(identity: &mut Identity, words: &[&[u8]], is_resp3: bool) -> Result<bool, Refusal> {
    let greeting = Greeting::read(words)?;
    if let Some(name) = greeting.name {
        identity.said().name = name;
    }
    Ok(greeting.is_resp3.unwrap_or(is_resp3))
}

fn put_greeting(id: u64, resp3: bool, mode: &str, output: &mut Vec<u8>) {
    let mut answer = Answer::new(output, if resp3 { Protocol::Resp3 } else { Protocol::Resp2 });
    answer.map(7);
    for (name, text) in [("server", "redis"), ("version", REDIS_VERSION)] {
        answer.bulk(name.as_bytes());
        answer.bulk(text.as_bytes());
    }
    for (name, number) in [("proto", if resp3 { 3 } else { 2 }), ("id", id as i64)] {
        answer.bulk(name.as_bytes());
        answer.integer(number);
    }
    for (name, text) in [("mode", mode), ("role", "master")] {
        answer.bulk(name.as_bytes());
        answer.bulk(text.as_bytes());
    }
    answer.bulk(b"modules");
    answer.array(0);
}

/// Applies a command by which a client sets one of its attributes.
fn say(identity: &mut Identity, command: &str, words: &[&[u8]]) -> Result<(), Refusal> {
    let is = |word: &[u8], option: &str| word.eq_ignore_ascii_case(option.as_bytes());
    let switch = |word: &[u8]| match word {
        word if is(word, "on") => Ok(true),
        word if is(word, "off") => Ok(false),
        _ => Err(Refusal::Line("ERR syntax error")),
    };
    match (command, words) {
        ("client|setname", [name]) => identity.said().name = plain(name).ok_or(NAME_REFUSED)?,
        ("client|setinfo", [option, text]) => {
            let is_name = is(option, "lib-name");
            if !is_name && !is(option, "lib-ver") {
                return Err(Refusal::Text(format!("ERR Unrecognized option '{}'", shown(option))));
            }
            let refusal = || {
                let option = if is_name { "lib-name" } else { "lib-ver" };
                Refusal::Text(format!("ERR {option} cannot contain spaces, newlines or special characters."))
            };
            let text = plain(text).ok_or_else(refusal)?;
            let said = identity.said();
            *(if is_name { &mut said.library } else { &mut said.library_version }) = text;
        }
        ("client|no-evict", [word]) => identity.said().no_evict = switch(word)?,
        ("client|no-touch", [word]) => identity.said().no_touch = switch(word)?,
        _ => return Err("ERR syntax error".into()),
    }
    Ok(())
}

/// Returns the text if it may appear in `CLIENT LIST`.
fn plain(text: &[u8]) -> Option<String> {
    let is_plain = text.len() <= NAME_BYTES_MAX && text.iter().all(|byte| (b'!'..=b'~').contains(byte));
    is_plain.then(|| String::from_utf8_lossy(text).into_owned())
}

/// Formats an argument for an error message: truncated, and on one line.
pub fn shown(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)]);
    text.chars().map(|letter| if letter == '\r' || letter == '\n' { ' ' } else { letter }).collect()
}

pub(crate) const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?";
pub(crate) const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NAME_REFUSED: &str = "ERR Client names cannot contain spaces, newlines or special characters.";
/// The longest name of a connection. Redis has no such limit.
const NAME_BYTES_MAX: usize = 1 << 10;
const SHOWN_BYTES_MAX: usize = 128;
