//! The keys, the requests on them, and what their replies mean to the checker.
//!
//! All values are numbers, and no two writes have the same one. Two keys of one tag are always written together, so they count as one.
//!
//! Lives here: bytes in both directions. Not here: sockets and clocks (`clients`).

use std::io::{self, BufRead};

use support::linearizable::{Item, Op};

/// Compare-and-set, in a form that an inline command can carry.
const SWAP: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end redis.call('set', KEYS[1], ARGV[2]) return 1";
const KEYS_PER_SORT: u8 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sort {
    Register,
    /// It is never overwritten, so it shows each increment that is lost or repeated.
    Counter,
    Pair,
    /// For memcached clients, by `--ordered_prefix`.
    Prefixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub Sort, pub u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verb {
    Get,
    Set,
    /// Only if the key is absent.
    Add,
    Delete,
    Increment,
    /// By a script, by WATCH or by `cas`.
    Swap,
}

impl Sort {
    pub const ALL: [Self; 4] = [Self::Register, Self::Counter, Self::Pair, Self::Prefixed];

    pub fn verbs(self) -> &'static [Verb] {
        match self {
            Self::Register => &[Verb::Get, Verb::Set, Verb::Add, Verb::Delete, Verb::Increment, Verb::Swap],
            Self::Counter => &[Verb::Get, Verb::Increment],
            Self::Pair => &[Verb::Get, Verb::Set, Verb::Increment, Verb::Swap],
            Self::Prefixed => &[Verb::Get, Verb::Set, Verb::Add, Verb::Delete, Verb::Swap],
        }
    }

    pub fn keys(self) -> impl Iterator<Item = Key> {
        (0..KEYS_PER_SORT).map(move |number| Key(self, number))
    }
}

impl Key {
    pub fn name(self) -> String {
        format!("{}{}", ["register", "counter", "pair", "o:"][self.0 as usize], self.1)
    }
}

/// A client's last read of a key.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub value: i64,
    /// Of memcached's `gets`.
    pub token: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub key: Key,
    pub verb: Verb,
    /// The value that the request writes.
    pub value: i64,
    /// The state that a swap expects.
    pub seen: Seen,
}

/// A reply of either protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Nil,
    Word(String),
    /// With memcached's token, or 0.
    Number(i64, u64),
    List(Vec<Reply>),
    Error(String),
}

impl Request {
    /// Each has one reply.
    pub fn commands(&self) -> Vec<String> {
        let (key, value, Seen { value: from, token }) = (self.key.name(), self.value, self.seen);
        let store = |name: &str, token: &str| format!("{name} {key} 0 0 {}{token}\r\n{value}", value.to_string().len());
        let both = |name: &str, rest: &str| {
            vec!["MULTI".into(), format!("{name} {{{key}}}a {rest}"), format!("{name} {{{key}}}b {rest}"), "EXEC".into()]
        };
        vec![match (self.key.0, self.verb) {
            (Sort::Prefixed, Verb::Get) => format!("gets {key}"),
            (Sort::Prefixed, Verb::Set) => store("set", ""),
            (Sort::Prefixed, Verb::Add) => store("add", ""),
            (Sort::Prefixed, Verb::Swap) => store("cas", &format!(" {token}")),
            (Sort::Prefixed, _) => format!("delete {key}"),
            (Sort::Pair, Verb::Get) => return both("GET", ""),
            (Sort::Pair, Verb::Increment) => return both("INCR", ""),
            (Sort::Pair, Verb::Set) => return both("SET", &value.to_string()),
            (Sort::Pair, _) => {
                return [vec![format!("WATCH {{{key}}}a"), format!("GET {{{key}}}b")], both("SET", &value.to_string())]
                    .concat();
            }
            (_, Verb::Get) => format!("GET {key}"),
            (_, Verb::Set) => format!("SET {key} {value}"),
            (_, Verb::Add) => format!("SET {key} {value} NX"),
            (_, Verb::Delete) => format!("DEL {key}"),
            (_, Verb::Increment) => format!("INCR {key}"),
            (_, Verb::Swap) => format!("EVAL \"{SWAP}\" 1 {key} {from} {value}"),
        }]
    }

    /// The operation that the request may have performed if it got an error, or no reply.
    pub fn unanswered(&self) -> Op {
        match (self.key.0, self.verb) {
            (_, Verb::Get) => Op::Get(None),
            (_, Verb::Set) | (Sort::Pair, Verb::Swap) => Op::Set(Item::lasting(self.value)),
            (_, Verb::Add) => self.swap(None, true),
            (_, Verb::Delete) => Op::Delete(true),
            (_, Verb::Increment) => Op::Increment(0),
            (_, Verb::Swap) => self.swap(Some(self.seen.value), true),
        }
    }

    /// The operation that the request performed, according to replies without an error.
    ///
    /// # Panics
    /// They are no replies to this request, or show half of a transaction.
    pub fn answered(&self, replies: &[Reply]) -> Op {
        let last = match &replies[replies.len() - 1] {
            Reply::List(both) => {
                assert!(both.len() == 2 && both[0] == both[1], "{self:?} sees half of a transaction: {replies:?}");
                &both[0]
            }
            other => other,
        };
        let value = |reply: &Reply| match reply {
            Reply::Nil => None,
            Reply::Number(value, _) => Some(*value),
            _ => panic!("{self:?} gets no value: {replies:?}"),
        };
        let is_done = || match last {
            Reply::Word(word) if ["OK", "STORED", "DELETED"].contains(&word.as_str()) => true,
            Reply::Word(word) if ["NOT_STORED", "EXISTS", "NOT_FOUND"].contains(&word.as_str()) => false,
            other => value(other).is_some_and(|count| count > 0),
        };
        match (self.key.0, self.verb) {
            (_, Verb::Get) => Op::Get(value(last)),
            (_, Verb::Set) if is_done() => self.unanswered(),
            (_, Verb::Set) => panic!("{self:?} gets {replies:?}"),
            (_, Verb::Add) => self.swap(None, is_done()),
            (_, Verb::Delete) => Op::Delete(is_done()),
            (_, Verb::Increment) => Op::Increment(value(last).unwrap_or_else(|| panic!("{self:?} gets {replies:?}"))),
            (Sort::Pair, Verb::Swap) if is_done() => self.swap(value(&replies[1]), true),
            // EXEC may fail although the value is the same.
            (Sort::Pair, Verb::Swap) => Op::Get(value(&replies[1])),
            (_, Verb::Swap) => self.swap(Some(self.seen.value), is_done()),
        }
    }

    fn swap(&self, from: Option<i64>, is_done: bool) -> Op {
        Op::Swap { from, to: Some(Item::lasting(self.value)), is_done }
    }
}

impl Reply {
    /// # Panics
    /// A value is no number.
    pub fn read(input: &mut impl BufRead) -> io::Result<Self> {
        let line = read_line(input)?;
        let number = |text: &str| text.parse::<i64>().unwrap_or_else(|_| panic!("{text:?} in the reply {line:?} is no number"));
        Ok(match line.split_at(1) {
            ("$" | "*", "-1") | ("E", "ND") => Self::Nil,
            ("+", word) => Self::Word(word.into()),
            (":", text) => Self::Number(number(text), 0),
            ("$", _) => Self::Number(number(&read_line(input)?), 0),
            ("*", count) => Self::List((0..number(count)).map(|_| Self::read(input)).collect::<io::Result<_>>()?),
            ("V", _) => {
                let token = line.rsplit(' ').next().and_then(|token| token.parse().ok()).expect("a token");
                let value = number(&read_line(input)?);
                assert_eq!(read_line(input)?, "END");
                Self::Number(value, token)
            }
            (first, _) if first == "-" || line.contains("ERROR") => Self::Error(line.clone()),
            _ => Self::Word(line.clone()),
        })
    }

    /// Its own, or that of a command of a transaction.
    pub fn error(&self) -> Option<&str> {
        match self {
            Self::Error(text) => Some(text),
            Self::List(replies) => replies.iter().find_map(Self::error),
            _ => None,
        }
    }
}

fn read_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    line.strip_suffix("\r\n").map(String::from).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
