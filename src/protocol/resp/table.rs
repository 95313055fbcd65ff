//! The commands that the parser handles itself: those that change the conversation, and short ways for some of the registry.
//!
//! ```text
//!   name --find--> row --+-- arity --> errors
//!                        +-- fan: one step, or one per key
//!                        +-- plan --> Verb, answer or question to the node
//! ```
//!
//! A short way only names its command (`call::builtin::basic`); the other commands are defined here and have no row in the registry.
//! A name that is not here is looked up in the registry (`calls`).
//!
//! Lives here: the rows and how they are found. Not here: what their plans do (`commands`).
//! Names, arities, flags and keys are those of Redis 7.0 (`src/commands/*.json`), and of 7.2 where the row says so.

use super::commands::{self as plans, Action, Call, Refusal};
use crate::call::builtin::query::Query;
use crate::call::builtin::{PLAIN, QUIET, basic};
use crate::call::definition::{Definition, Group};
use crate::call::{KeyWords, Spec, flag};

/// One command.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// In lower case; of a subcommand with its command in front: `client|id`.
    pub name: &'static str,
    /// How many words, the name included; of a negative number at least as many as it says.
    pub arity: i8,
    /// The command's flags, as clients see them: the lower bits of [`flag`].
    pub flags: u16,
    /// Which words are keys.
    pub keys: Keys,
    /// Whether it is one command or one per key.
    pub fan: Fan,
    /// Which word may be long, because it is a value; 0 for none.
    pub value: u8,
    /// With more words behind its name, it is the registry's; 0 for any number.
    pub words_max: u8,
    pub(super) plan: Plan,
    /// Heading in the documentation.
    pub group: &'static str,
    /// The release of Redis that has it first.
    pub since: &'static str,
    /// A description in one sentence.
    pub summary: &'static str,
    /// The source of the fields that describe the command.
    pub(crate) definition: &'static Definition,
}

/// Plans the action for a command whose arguments have arrived.
pub(super) type Plan = for<'a> fn(&mut Call<'_, 'a>) -> Result<Action<'a>, Refusal>;

/// Which words are keys: the first, the last (negative from the end), and every how many. 0 for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    /// Word of the first key; the name is word 0.
    pub first: i8,
    /// Word of the last.
    pub last: i8,
    /// From one to the next.
    pub step: i8,
}

/// How a command with several keys is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fan {
    /// As one.
    One,
    /// Key by key; the answers are an array.
    Each,
    /// Key by key; the answers are numbers that are added.
    Sum,
    /// Key by key, each with a value behind; the answer is `OK`.
    AllOk,
}

/// Changes data.
pub const WRITE: u16 = flag::WRITE as u16;
/// Shows data.
pub const READONLY: u16 = flag::READONLY as u16;
/// May need memory.
pub const DENYOOM: u16 = flag::DENYOOM as u16;
/// About the node.
pub const ADMIN: u16 = flag::ADMIN as u16;
/// Not from a script.
pub const NOSCRIPT: u16 = flag::NOSCRIPT as u16;
/// While data is loaded, too.
pub const LOADING: u16 = flag::LOADING as u16;
/// On a stale replica, too.
pub const STALE: u16 = flag::STALE as u16;
/// In constant time.
pub const FAST: u16 = flag::FAST as u16;
/// Before a client has said who it is.
pub const NO_AUTH: u16 = flag::NO_AUTH as u16;
/// While a script is busy, too.
pub const ALLOW_BUSY: u16 = flag::ALLOW_BUSY as u16;
/// About channels.
pub const PUBSUB: u16 = flag::PUBSUB as u16;

/// Flags of a quick command about the connection, which Redis takes even while a script is busy.
const ANYTIME: u32 = QUIET | flag::FAST | flag::ALLOW_BUSY;

impl Row {
    const fn fan(self, fan: Fan) -> Self {
        Self { fan, ..self }
    }

    const fn value(self, value: u8) -> Self {
        Self { value, ..self }
    }

    const fn up_to(self, words_max: u8) -> Self {
        Self { words_max, ..self }
    }

    /// Whether it takes place even within a transaction that is being queued.
    pub fn is_at_once(&self) -> bool {
        ["multi", "exec", "discard", "watch", "quit", "reset"].contains(&self.name)
    }

    /// Whether its arguments are any number of channels or keys that are passed on as they came.
    pub(super) fn takes_names(&self) -> bool {
        self.flags & PUBSUB != 0 || self.name == "watch"
    }

    /// Whether so many words may be.
    pub fn takes(&self, words: u32) -> bool {
        let arity = u32::from(self.arity.unsigned_abs());
        if self.arity < 0 { words >= arity } else { words == arity }
    }

    /// Whether it has subcommands, and is none.
    #[inline]
    pub fn is_container(&self) -> bool {
        // A copy of a row has no place in the table.
        let is_in_table = ROWS.as_ptr_range().contains(&std::ptr::from_ref(self));
        if is_in_table { ARE_CONTAINERS[row_of(self) as usize] } else { subcommands(self).next().is_some() }
    }

    /// Its name without that of the command that it belongs to.
    pub fn short_name(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, short)| short)
    }
}

/// The rows that are no subcommands.
pub fn commands() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().filter(|row| !row.name.contains('|'))
}

/// The subcommands of a command.
pub fn subcommands(row: &Row) -> impl Iterator<Item = &'static Row> {
    let name = row.name;
    ROWS.iter().filter(move |other| other.name.strip_prefix(name).is_some_and(|rest| rest.starts_with('|')))
}

/// The row of a command; names are the same in any case. A few comparisons of two words; most of what is not there is told by its first
/// letter and its length.
#[inline(always)]
pub fn find(name: &[u8]) -> Option<&'static Row> {
    if LENGTHS[usize::from(*name.first()? & 31)] >> name.len().min(31) & 1 == 0 {
        return None;
    }
    search(name)
}

fn search(name: &[u8]) -> Option<&'static Row> {
    let code = code_of(name)?;
    CODES.binary_search(&code).ok().map(|index| &ROWS[index])
}

/// The row of a subcommand.
pub fn find_in(row: &Row, subcommand: &[u8]) -> Option<&'static Row> {
    subcommands(row).find(|other| other.short_name().as_bytes().eq_ignore_ascii_case(subcommand))
}

/// The place of a row in the table, by which heads and errors tell of it.
#[inline]
pub(super) fn row_of(row: &Row) -> u32 {
    let offset = (std::ptr::from_ref(row) as usize).wrapping_sub(ROWS.as_ptr() as usize);
    (offset / size_of::<Row>()) as u32
}

/// The same of a command by its name.
pub(super) const fn place_of(name: &str) -> u32 {
    let (mut at, Some(code)) = (0, code_of(name.as_bytes())) else { panic!("a name longer than any") };
    while CODES[at] != code {
        at += 1;
    }
    at as u32
}

/// The name as a number that sorts as the name does. `None` if it is longer than any.
const fn code_of(name: &[u8]) -> Option<u128> {
    if name.len() > size_of::<u128>() {
        return None;
    }
    let (mut code, mut at) = (0u128, 0);
    while at < name.len() {
        code = code << 8 | name[at].to_ascii_lowercase() as u128;
        at += 1;
    }
    Some(code << (8 * (size_of::<u128>() - name.len()) % 128))
}

const CODES: [u128; ROWS.len()] = {
    let mut codes = [0; ROWS.len()];
    let mut at = 0;
    while at < ROWS.len() {
        codes[at] = match code_of(ROWS[at].name.as_bytes()) {
            Some(code) => code,
            None => panic!("a name longer than 16 letters"),
        };
        assert!(at == 0 || codes[at - 1] < codes[at], "rows stand in the order of their names");
        at += 1;
    }
    codes
};

/// By the place of a row. Its subcommands begin with its name and `|`.
const ARE_CONTAINERS: [bool; ROWS.len()] = {
    let (mut flags, mut pair) = ([false; ROWS.len()], 0);
    while pair < ROWS.len() * ROWS.len() {
        let (at, other) = (pair / ROWS.len(), pair % ROWS.len());
        let (name, other) = (ROWS[at].name.as_bytes(), ROWS[other].name.as_bytes());
        if let Some((front, [b'|', ..])) = other.split_at_checked(name.len()) {
            flags[at] |= matches!(code_of(front), Some(code) if code == CODES[at]);
        }
        pair += 1;
    }
    flags
};

/// By the first letter, which lengths the names that begin with it have.
const LENGTHS: [u32; 32] = {
    let (mut lengths, mut at) = ([0; 32], 0);
    while at < ROWS.len() {
        let name = ROWS[at].name.as_bytes();
        lengths[(name[0] & 31) as usize] |= 1 << name.len();
        at += 1;
    }
    lengths
};

const fn row(plan: Plan, definition: &'static Definition) -> Row {
    let Spec { name, arity, flags, keys, group, since, summary, .. } = definition.spec;
    let keys = match keys {
        KeyWords::Range { first, last, step } => Keys { first: first as i8, last, step: step as i8 },
        _ => Keys { first: 0, last: 0, step: 0 },
    };
    Row {
        name,
        arity,
        flags: flags as u16,
        keys,
        fan: Fan::One,
        value: 0,
        words_max: 0,
        plan,
        group,
        since,
        summary,
        definition,
    }
}

/// The parser's commands, in the order of the names.
#[rustfmt::skip]
pub static ROWS: &[Row] = &[
    row(plans::append, &basic::APPEND).value(2),
    row(plans::auth, &Group::Connection.define("auth", -2, ANYTIME | flag::NO_AUTH).asks(Query::LoginDelay)
        .syntax("[username] password").doc("1.0.0", "Says who the client is.")),
    row(plans::container, &basic::CLIENT),
    row(plans::client_reply, &Group::Connection.define("client|reply", 3, QUIET)
        .syntax("(ON|OFF|SKIP)").doc("3.2.0", "Says whether answers are wanted.")),
    row(plans::delete, &basic::DEL).fan(Fan::Sum),
    row(plans::discard, &Group::Transactions.define("discard", 1, ANYTIME)
        .doc("2.0.0", "Forgets the transaction that is queued.")),
    row(plans::echo, &basic::ECHO),
    row(plans::exec, &Group::Transactions.define("exec", 1, QUIET)
        .doc("1.2.0", "Executes the transaction that is queued.")),
    row(plans::exists, &basic::EXISTS).fan(Fan::Sum),
    row(plans::flush, &basic::FLUSHALL),
    row(plans::get, &basic::GET),
    row(plans::mget, &basic::MGET).fan(Fan::Each),
    row(plans::set, &basic::MSET).fan(Fan::AllOk),
    row(plans::multi, &Group::Transactions.define("multi", 1, ANYTIME)
        .doc("1.2.0", "Queues what follows, until EXEC.")),
    row(plans::ping, &basic::PING),
    row(plans::psubscribe, &Group::Pubsub.define("psubscribe", -2, QUIET | flag::PUBSUB)
        .syntax("pattern...").doc("2.0.0", "Listens to all channels with these patterns.")),
    row(plans::punsubscribe, &Group::Pubsub.define("punsubscribe", -1, QUIET | flag::PUBSUB)
        .syntax("[pattern]...").doc("2.0.0", "Listens to these patterns no more, or to none.")),
    row(plans::quit, &Group::Connection.define("quit", -1, ANYTIME | flag::NO_AUTH)
        .doc("1.0.0", "Closes the connection.")),
    row(plans::reset, &Group::Connection.define("reset", 1, ANYTIME | flag::NO_AUTH)
        .doc("6.2.0", "Makes the connection as new.")),
    row(plans::select, &Group::Connection.define("select", 2, PLAIN | flag::FAST)
        .syntax("db").doc("1.0.0", "Chooses a database.")),
    row(plans::set, &basic::SET).value(2).up_to(2),
    row(plans::setnx, &basic::SETNX).value(2),
    row(plans::ssubscribe, &Group::Pubsub.define("ssubscribe", -2, QUIET | flag::PUBSUB).channels(1, -1)
        .syntax("channel...").doc("7.0.0", "Listens to channels of a shard.")),
    row(plans::strlen, &basic::STRLEN),
    row(plans::subscribe, &Group::Pubsub.define("subscribe", -2, QUIET | flag::PUBSUB)
        .syntax("channel...").doc("2.0.0", "Listens to channels.")),
    row(plans::sunsubscribe, &Group::Pubsub.define("sunsubscribe", -1, QUIET | flag::PUBSUB).channels(1, -1)
        .syntax("[channel]...").doc("7.0.0", "Listens to these channels of a shard no more, or to none.")),
    row(plans::touch, &basic::TOUCH).fan(Fan::Sum),
    row(plans::delete, &basic::UNLINK).fan(Fan::Sum),
    row(plans::unsubscribe, &Group::Pubsub.define("unsubscribe", -1, QUIET | flag::PUBSUB)
        .syntax("[channel]...").doc("2.0.0", "Listens to these channels no more, or to none.")),
    row(plans::unwatch, &basic::UNWATCH),
    row(plans::watch, &Group::Transactions.define("watch", -2, ANYTIME).keys(1, -1, "RO")
        .syntax("key...").doc("2.2.0", "EXEC does nothing if one of these keys has changed.")),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_found_by_its_name_in_any_case_and_nothing_else_is() {
        for row in commands() {
            let upper = row.name.to_ascii_uppercase();
            let mixed: String =
                row.name.char_indices().map(|(at, c)| if at == 0 { c.to_ascii_uppercase() } else { c }).collect();
            for name in [row.name, upper.as_str(), mixed.as_str()] {
                assert_eq!(find(name.as_bytes()).map(|found| found.name), Some(row.name));
            }
            assert!(find(format!("{}x", row.name).as_bytes()).is_none());
            assert!(row.summary.ends_with('.') && !row.since.is_empty());
        }
        for name in ["", "g", "ge", "gets", "GET ", "averyveryverylongname", "client|id"] {
            assert!(find(name.as_bytes()).is_none_or(|row| row.name == "client|id"), "{name}");
        }
    }

    #[test]
    fn a_command_key_by_key_has_a_key_or_a_pair_at_least() {
        for row in ROWS.iter().filter(|row| row.fan != Fan::One) {
            assert_eq!((row.arity < 0, row.keys.first, row.keys.last), (true, 1, -1), "{}", row.name);
            assert_eq!(row.arity, if row.fan == Fan::AllOk { -3 } else { -2 }, "{}", row.name);
        }
    }
}
