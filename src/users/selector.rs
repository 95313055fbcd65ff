//! One set of rights: commands, keys and channels.
//!
//! ```text
//!   %R~cache:* ~tmp:*   &news.*   -@all +@read -keys        rules apply from left to right
//!   keys                channels  commands
//! ```
//!
//! Lives here: these rules, their text, and whether they allow a request. Not here: passwords and several selectors (`user`).

use super::commands::{CATEGORIES, Catalog, Command, CommandId, Need, is_any};
use crate::call::{flag, glob};

/// One set of rights. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Selector {
    keys: Vec<(Pattern, Need)>,
    has_all_keys: bool,
    channels: Vec<Pattern>,
    has_all_channels: bool,
    /// The rules for commands begin with `+@all`.
    starts_allowed: bool,
    /// The later rules, as they are shown: allowed or not, and a name.
    rules: Vec<(bool, String)>,
    /// A bit for each command on which the later rules overturn the first.
    exceptions: Vec<u64>,
}

/// Why a request is refused; a key or channel by its place among the words. Of several selectors the greatest denial is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Denial {
    Command,
    Key(usize),
    Channel(usize),
}

/// A glob.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    text: Box<[u8]>,
    /// It is plain bytes and one `*` behind them.
    is_prefix: bool,
}

/// Verdicts.
impl Selector {
    /// Whether it allows a Redis client's request.
    pub fn check(&self, id: CommandId, command: &Command, words: &[&[u8]]) -> Result<(), Denial> {
        if !self.allows_command(id) && command.spec.flags & flag::NO_AUTH == 0 && !self.allows_argument(command, words) {
            return Err(Denial::Command);
        }
        if let Some(at) = self.forbidden_key(command, words) {
            return Err(Denial::Key(at));
        }
        let (channels, is_pattern) = match command.spec.name {
            _ if self.has_all_channels || command.spec.flags & flag::PUBSUB == 0 => return Ok(()),
            "publish" | "spublish" => (1..2, false),
            "subscribe" | "ssubscribe" => (1..words.len(), false),
            "psubscribe" => (1..words.len(), true),
            _ => return Ok(()),
        };
        let is_forbidden = |at: &usize| words.get(*at).is_some_and(|name| !self.allows_channel(name, is_pattern));
        channels.into_iter().find(is_forbidden).map_or(Ok(()), |at| Err(Denial::Channel(at)))
    }

    #[inline]
    pub fn allows_command(&self, CommandId(id): CommandId) -> bool {
        let bits = self.exceptions.get(usize::from(id / 64)).copied().unwrap_or(0);
        self.starts_allowed != (bits >> (id % 64) & 1 != 0)
    }

    /// Whether a rule such as `+select|0` allows the command with this first argument.
    fn allows_argument(&self, command: &Command, words: &[&[u8]]) -> bool {
        let Some(first) = words.get(1).filter(|_| !command.has_subcommands) else { return false };
        let allowed = self.rules.iter().filter(|(is_allowed, _)| *is_allowed).filter_map(|(_, name)| name.split_once('|'));
        allowed.into_iter().any(|(name, argument)| name == command.spec.name && is_any(first, &[argument]))
    }

    #[inline]
    pub fn allows_key(&self, key: &[u8], need: Need) -> bool {
        self.has_all_keys || self.keys.iter().any(|(pattern, rights)| rights.covers(need) && pattern.matches(key))
    }

    /// The place of the first word that leads to a forbidden key.
    fn forbidden_key(&self, command: &Command, words: &[&[u8]]) -> Option<usize> {
        if self.has_all_keys {
            return None;
        }
        let mut forbidden = None;
        command.each_key(words, |at, need| {
            forbidden = forbidden.or(Some(at).filter(|at| words.get(*at).is_some_and(|key| !self.allows_key(key, need))));
        });
        forbidden.or_else(|| match command.spec.name {
            "sort" | "sort_ro" => sort_pattern(words).filter(|_| !self.reads_prefix(b"")),
            "record|del" => words.get(2).filter(|name| !self.deletes_tag(name)).map(|_| 2),
            "conflict|list" => {
                (!self.reads_prefix(words.get(2).copied().unwrap_or_default())).then_some(words.len().min(3) - 1)
            }
            "client|tracking" => self.forbidden_broadcast(words),
            _ => None,
        })
    }

    /// `CLIENT TRACKING ON BCAST` reports every key with one of its prefixes, or every key.
    fn forbidden_broadcast(&self, words: &[&[u8]]) -> Option<usize> {
        let (mut at, mut broadcast) = (3, None);
        let mut has_prefix = false;
        while let Some(option) = words.get(at) {
            if is_any(option, &["prefix"]) {
                has_prefix = true;
                if words.get(at + 1).is_some_and(|prefix| !self.reads_prefix(prefix)) {
                    return Some(at + 1);
                }
            }
            broadcast = broadcast.or(is_any(option, &["bcast"]).then_some(at));
            at += if is_any(option, &["prefix", "redirect"]) { 2 } else { 1 };
        }
        broadcast.filter(|_| !has_prefix && !self.reads_prefix(b""))
    }

    /// Whether all keys with a hash tag may be deleted, wherever in a key it stands: that takes a pattern such as `*{user:*}*`.
    fn deletes_tag(&self, name: &[u8]) -> bool {
        let is_open =
            |text: &[u8]| text.starts_with(b"*") && text.ends_with(b"*") && !text.iter().any(|byte| b"[\\".contains(byte));
        let tag = [b"{", name, b"}"].concat();
        self.keys.iter().any(|(pattern, rights)| rights.write && is_open(&pattern.text) && pattern.matches(&tag))
    }

    /// Whether all keys that begin so may be read.
    fn reads_prefix(&self, prefix: &[u8]) -> bool {
        self.has_all_keys
            || self.keys.iter().any(|(pattern, rights)| rights.read && pattern.is_prefix && pattern.matches(prefix))
    }

    /// A pattern of `PSUBSCRIBE` must be one of the selector's, letter by letter.
    pub fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.has_all_channels || self.channels.iter().any(|own| if is_pattern { *own.text == *name } else { own.matches(name) })
    }

    pub fn allows_all(&self) -> bool {
        self.has_all_keys && self.has_all_channels && self.starts_allowed && self.exceptions.iter().all(|bits| *bits == 0)
    }

    /// Whether it has all commands and keys of another one. In doubt, no.
    pub fn covers(&self, other: &Self, catalog: &Catalog) -> bool {
        let has_key = |(pattern, need): &(Pattern, Need)| self.keys.iter().any(|own| own.0 == *pattern && own.1.covers(*need));
        (self.has_all_keys || (!other.has_all_keys && other.keys.iter().all(has_key)))
            && catalog.iter().all(|(id, _)| self.allows_command(id) >= other.allows_command(id))
    }
}

/// Rules and their text.
impl Selector {
    /// Applies one rule.
    ///
    /// # Errors
    /// The rule is invalid; the message is that of Redis.
    pub fn apply(&mut self, rule: &[u8], catalog: &Catalog) -> Result<(), &'static str> {
        match rule.to_ascii_lowercase().as_slice() {
            name @ (b"allkeys" | b"~*" | b"resetkeys") => (self.keys, self.has_all_keys) = (Vec::new(), name != b"resetkeys"),
            name @ (b"allchannels" | b"&*" | b"resetchannels") => {
                (self.channels, self.has_all_channels) = (Vec::new(), name != b"resetchannels");
            }
            name @ (b"allcommands" | b"+@all" | b"nocommands" | b"-@all") => {
                (self.rules, self.exceptions) = (Vec::new(), Vec::new());
                self.starts_allowed = matches!(name, b"allcommands" | b"+@all");
            }
            [b'~' | b'%', ..] => self.add_keys(rule)?,
            [b'&', ..] if self.has_all_channels => return Err(AFTER_ALL_CHANNELS),
            [b'&', ..] => {
                let pattern = Pattern::new(&rule[1..])?;
                self.channels.extend((!self.channels.contains(&pattern)).then_some(pattern));
            }
            [sign @ (b'+' | b'-'), name @ ..] => {
                self.add_commands(*sign == b'+', std::str::from_utf8(name).map_err(|_| UNKNOWN)?, catalog)?;
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), &'static str> {
        if self.has_all_keys {
            return Err(AFTER_ALL_KEYS);
        }
        let tilde = rule.iter().position(|byte| *byte == b'~').ok_or(SYNTAX)?;
        let rights = match rule[..tilde].to_ascii_uppercase().as_slice() {
            b"" | b"%RW" | b"%WR" => Need::BOTH,
            b"%R" => Need::READ,
            b"%W" => Need::WRITE,
            _ => return Err(SYNTAX),
        };
        let pattern = Pattern::new(&rule[tilde + 1..])?;
        match self.keys.iter_mut().find(|(own, _)| *own == pattern) {
            Some((_, own)) => *own = Need { read: own.read || rights.read, write: own.write || rights.write },
            None => self.keys.push((pattern, rights)),
        }
        // `%RW~*` is shown as `~*`, which must mean the same when it is read again.
        if self.keys.iter().any(|(pattern, rights)| *pattern.text == *b"*" && *rights == Need::BOTH) {
            (self.keys, self.has_all_keys) = (Vec::new(), true);
        }
        Ok(())
    }

    fn add_commands(&mut self, is_allowed: bool, name: &str, catalog: &Catalog) -> Result<(), &'static str> {
        let is_named = |other: &str| other.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'));
        let category = match name.strip_prefix('@') {
            Some(category) => 1 << CATEGORIES.iter().position(|known| *known == category).ok_or(UNKNOWN)?,
            None if catalog.find(name.as_bytes()).is_some() => 0,
            None if is_allowed => check_argument_rule(name, catalog).map(|()| 0)?,
            None => return Err(UNKNOWN),
        };
        self.rules.retain(|(_, earlier)| !is_named(earlier));
        for (CommandId(id), command) in catalog.iter() {
            if command.categories & category != 0 || is_named(command.spec.name) {
                let (index, bit) = (usize::from(id / 64), 1 << (id % 64));
                self.exceptions.resize(self.exceptions.len().max(index + 1), 0);
                self.exceptions[index] =
                    self.exceptions[index] & !bit | if is_allowed == self.starts_allowed { 0 } else { bit };
                if !command.has_subcommands {
                    self.rules.retain(|(_, earlier)| earlier.split_once('|').is_none_or(|(name, _)| name != command.spec.name));
                }
            }
        }
        self.rules.push((is_allowed, name.into()));
        Ok(())
    }

    /// The rules for keys.
    pub fn keys_text(&self) -> Vec<u8> {
        let rule = |(pattern, rights): &(Pattern, Need)| match *rights {
            Need::READ => [b"%R~", &*pattern.text].concat(),
            Need::WRITE => [b"%W~", &*pattern.text].concat(),
            _ => [b"~", &*pattern.text].concat(),
        };
        if self.has_all_keys { b"~*".into() } else { self.keys.iter().map(rule).collect::<Vec<_>>().join(&b' ') }
    }

    /// The rules for channels.
    pub fn channels_text(&self) -> Vec<u8> {
        let rules: Vec<_> = self.channels.iter().map(|pattern| [b"&", &*pattern.text].concat()).collect();
        if self.has_all_channels { b"&*".into() } else { rules.join(&b' ') }
    }

    /// The rules for commands.
    pub fn commands_text(&self) -> Vec<u8> {
        let all = [(self.starts_allowed, "@all".to_string())];
        let rule = |(is_allowed, name): &(bool, String)| format!("{}{name}", if *is_allowed { '+' } else { '-' });
        all.iter().chain(&self.rules).map(rule).collect::<Vec<_>>().join(" ").into()
    }

    /// Rules that make this selector of a new one.
    pub fn text(&self) -> Vec<u8> {
        let reset = if self.has_all_channels { Vec::new() } else { b"resetchannels".into() };
        let parts = [self.keys_text(), reset, self.channels_text(), self.commands_text()];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(&b' ')
    }
}

impl Denial {
    /// The error of a Redis client that has sent these words.
    pub fn line(self, user: &str, command: &str, words: &[&[u8]]) -> String {
        match self {
            Self::Key(at) if command.starts_with("sort") && sort_pattern(words) == Some(at) => {
                let option = String::from_utf8_lossy(words[at - 1]).to_ascii_uppercase();
                format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
            }
            _ => format!("NOPERM {}", self.sentence(user, command, None)),
        }
    }

    /// The sentence of Redis. It names the key or channel only if the request's words are given.
    pub fn sentence(self, user: &str, command: &str, words: Option<&[&[u8]]>) -> String {
        let (kind, at) = match self {
            Self::Command => return format!("User {user} has no permissions to run the '{command}' command"),
            Self::Key(at) => ("key", at),
            Self::Channel(at) => ("channel", at),
        };
        match words.and_then(|words| words.get(at)) {
            Some(name) => format!("User {user} has no permissions to access the '{}' {kind}", String::from_utf8_lossy(name)),
            None => format!("No permissions to access a {kind}"),
        }
    }
}

impl Pattern {
    fn new(text: &[u8]) -> Result<Self, &'static str> {
        if has_spaces(text) {
            return Err(SYNTAX);
        }
        let is_prefix = text.strip_suffix(b"*").is_some_and(|prefix| !prefix.iter().any(|byte| b"*?[\\".contains(byte)));
        Ok(Self { text: text.into(), is_prefix })
    }

    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        if self.is_prefix { name.starts_with(&self.text[..self.text.len() - 1]) } else { glob::matches(&self.text, name) }
    }
}

/// Checks the name of a rule such as `+select|0`.
fn check_argument_rule(name: &str, catalog: &Catalog) -> Result<(), &'static str> {
    let (command, argument) = name.rsplit_once('|').ok_or(UNKNOWN)?;
    let command = catalog.find(command.as_bytes()).and_then(|id| catalog.get(id)).ok_or(UNKNOWN)?;
    match () {
        () if command.spec.name.contains('|') => Err("Allowing first-arg of a subcommand is not supported"),
        () if argument.is_empty() || has_spaces(argument.as_bytes()) || argument.ends_with(')') => Err(SYNTAX),
        () if command.has_subcommands => Err(UNKNOWN),
        () => Ok(()),
    }
}

/// The place of the first pattern by which `SORT` reads other keys.
fn sort_pattern(words: &[&[u8]]) -> Option<usize> {
    (3..words.len()).find(|&at| is_any(words[at - 1], &["by", "get"]) && words[at].contains(&b'*'))
}

/// Whether a word could not stand in a line of the file.
pub(super) fn has_spaces(word: &[u8]) -> bool {
    word.iter().any(|byte| matches!(byte, b' ' | b'\t'..=b'\r' | 0))
}

pub(super) const SYNTAX: &str = "Syntax error";
pub(super) const UNKNOWN: &str = "Unknown command or category name in ACL";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. \
    Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any \
    effect. Try 'resetchannels' to start with an empty list of channels";
