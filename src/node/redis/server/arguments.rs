//! The arguments of commands for `COMMAND DOCS`, from which redis-cli makes its hints and its help.
//!
//! ```text
//!   key [NX|XX] (score member)...        a value in lower case, a TOKEN in capitals, [optional], (grouped), one|other, repeated...
//! ```
//!
//! Lives here: the tree of a command's syntax. Not here: the syntax itself (`call::definition`), parsing requests (`types`).
//! The fields are those of redis.io, *Redis command arguments*.

use super::access;
use crate::call::{Answer, Spec};
use crate::node::redis::definitions;

/// One argument, or a group of them.
pub(super) struct Argument {
    name: &'static str,
    kind: Kind,
    is_optional: bool,
    is_repeated: bool,
}

enum Kind {
    Token,
    Value,
    /// With its index among the key specifications of `COMMAND INFO`.
    Key(usize),
    Block(Vec<Argument>),
    OneOf(Vec<Argument>),
}

impl Argument {
    fn new(name: &'static str, kind: Kind) -> Self {
        Self { name, kind, is_optional: false, is_repeated: false }
    }

    /// A group, named after its first part; of one part, that part.
    fn group(mut parts: Vec<Self>, kind: fn(Vec<Self>) -> Kind) -> Self {
        if parts.len() == 1 { parts.remove(0) } else { Self::new(parts.first().map_or("", |first| first.name), kind(parts)) }
    }

    fn type_name(&self) -> &'static str {
        match self.kind {
            Kind::Token => "pure-token",
            Kind::Key(_) => "key",
            Kind::Block(_) => "block",
            Kind::OneOf(_) => "oneof",
            Kind::Value => TYPES
                .iter()
                .find(|(_, names)| names.split(' ').any(|name| name == self.name))
                .map_or("string", |(kind, _)| kind),
        }
    }

    /// The fewest words that a request has for it.
    #[cfg(test)]
    pub fn words_min(&self) -> usize {
        match &self.kind {
            _ if self.is_optional => 0,
            Kind::Block(parts) => parts.iter().map(Self::words_min).sum(),
            Kind::OneOf(parts) => parts.iter().map(Self::words_min).min().unwrap_or(0),
            _ => 1,
        }
    }
}

/// The arguments of a command; none of one that a program has added.
pub(super) fn of(row: &Spec) -> Vec<Argument> {
    let key_index_max = access::searches(row).len().saturating_sub(1);
    let rest = definitions::find(row.name).map_or("", |definition| definition.syntax);
    Parser { rest, keys_count: 0, key_index_max }.sequence()
}

/// Writes the entry `arguments` of a map.
pub(super) fn put(arguments: &[Argument], answer: &mut Answer<'_>) {
    answer.bulk(b"arguments");
    answer.array(arguments.len());
    for argument in arguments {
        let flags = [argument.is_optional.then_some("optional"), argument.is_repeated.then_some("multiple")];
        let flags: Vec<&str> = flags.into_iter().flatten().collect();
        answer.map(2 + usize::from(!flags.is_empty()) + usize::from(!matches!(argument.kind, Kind::Value)));
        for text in ["name", &argument.name.to_ascii_lowercase(), "type", argument.type_name()] {
            answer.bulk(text.as_bytes());
        }
        if !flags.is_empty() {
            answer.bulk(b"flags");
            answer.set(flags.len());
            flags.iter().for_each(|flag| answer.simple(flag));
        }
        match &argument.kind {
            Kind::Value => {}
            Kind::Token => ["token", argument.name].iter().for_each(|text| answer.bulk(text.as_bytes())),
            Kind::Key(index) => {
                answer.bulk(b"key_spec_index");
                answer.integer(*index as i64);
            }
            Kind::Block(parts) | Kind::OneOf(parts) => put(parts, answer),
        }
    }
}

/// Reads the syntax of a command.
struct Parser {
    rest: &'static str,
    keys_count: usize,
    key_index_max: usize,
}

impl Parser {
    fn sequence(&mut self) -> Vec<Argument> {
        std::iter::from_fn(|| self.argument()).collect()
    }

    fn argument(&mut self) -> Option<Argument> {
        self.take(" ");
        let is_optional = self.take("[");
        let mut argument = if is_optional || self.take("(") { self.choices() } else { self.word()? };
        argument.is_optional |= is_optional;
        argument.is_repeated |= self.take("...");
        Some(argument)
    }

    /// Reads up to and with the closing bracket.
    fn choices(&mut self) -> Argument {
        let mut choices = Vec::new();
        while choices.is_empty() || self.take("|") {
            choices.push(Argument::group(self.sequence(), Kind::Block));
        }
        self.rest = self.rest.strip_prefix([']', ')']).unwrap_or(self.rest);
        Argument::group(choices, Kind::OneOf)
    }

    fn word(&mut self) -> Option<Argument> {
        let name = self.rest.split([' ', '.', '|', ']', ')']).next().filter(|name| !name.is_empty())?;
        self.take(name);
        let kind = match name {
            "key" | "key1" | "key2" | "source" | "destination" => Kind::Key(self.keys_count.min(self.key_index_max)),
            _ if name.starts_with(char::is_uppercase) => Kind::Token,
            _ => Kind::Value,
        };
        self.keys_count += usize::from(matches!(kind, Kind::Key(_)));
        Some(Argument::new(name, kind))
    }

    fn take(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }
}

/// Types of values other than strings, and the names of the values that have them.
const TYPES: &[(&str, &str)] = &[
    ("integer", "bit count cursor db decrement end id increment index length limit milliseconds numfields numkeys numlocal"),
    ("integer", "numreplicas offset other-db protover rank seconds start stop"),
    ("double", "amount score timeout weight"),
    ("unix-time", "unix-time-seconds unix-time-milliseconds"),
    ("pattern", "pattern"),
];
