//! One user: whether it may log in, by which passwords, and its selectors.
//!
//! Lives here: the rules about a user as a whole, and its line. Not here: the rules within a selector (`selector`), names and ids (`table`).

use ring::digest::{SHA256, digest};

use super::commands::{Catalog, CommandId, Need};
use super::selector::{Denial, SYNTAX, Selector};

/// A user without its name. The default is off and may do nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct User {
    pub is_on: bool,
    /// `nopass`: any password will do.
    pub needs_no_password: bool,
    /// `skip-sanitize-payload`. Shown, without effect: `RESTORE` checks every payload.
    skips_sanitizing: bool,
    pub passwords: Vec<Hash>,
    pub root: Selector,
    /// Those in brackets.
    pub selectors: Vec<Selector>,
}

/// SHA-256 of a password.
pub(crate) type Hash = [u8; 32];

/// A rule that cannot be applied.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct WrongRule {
    /// The rule; of one with a password or hash only its first letter.
    pub shown: String,
    pub why: &'static str,
}

/// Verdicts.
impl User {
    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors)
    }

    /// Whether it may send a request of Redis.
    pub fn check(&self, catalog: &Catalog, id: CommandId, words: &[&[u8]]) -> Result<(), Denial> {
        let command = catalog.get(id).ok_or(Denial::Command)?;
        let mut denial = Denial::Command;
        for selector in self.all_selectors() {
            match selector.check(id, command, words) {
                Ok(()) => return Ok(()),
                Err(other) => denial = denial.max(other),
            }
        }
        Err(denial)
    }

    /// Whether it may run a command on one key.
    #[inline]
    pub fn allows(&self, (id, need): (CommandId, Need), key: &[u8]) -> bool {
        let allows = |selector: &Selector| selector.allows_command(id) && selector.allows_key(key, need);
        allows(&self.root) || self.selectors.iter().any(allows)
    }

    pub fn allows_command(&self, id: CommandId) -> bool {
        self.all_selectors().any(|selector| selector.allows_command(id))
    }

    pub fn allows_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.all_selectors().any(|selector| selector.allows_channel(name, is_pattern))
    }

    pub fn allows_all(&self) -> bool {
        self.all_selectors().any(Selector::allows_all)
    }

    /// Whether it has all commands and keys of another one. In doubt, no.
    pub fn covers(&self, other: &Self, catalog: &Catalog) -> bool {
        other.all_selectors().all(|theirs| self.all_selectors().any(|own| own.covers(theirs, catalog)))
    }

    /// Hashes are compared, so the time that it takes tells nothing about the password.
    pub fn accepts(&self, password: &Hash) -> bool {
        self.is_on && (self.needs_no_password || self.passwords.contains(password))
    }
}

/// Rules and their text.
impl User {
    /// `on nopass ~* &* +@all`.
    pub fn unrestricted() -> Self {
        let mut user = Self::default();
        _ = user.apply_all(&[b"on", b"nopass", b"~*", b"&*", b"+@all"], &Catalog::default());
        user
    }

    /// Applies rules in their order. A selector may span several of them.
    ///
    /// # Errors
    /// The first wrong rule. Those before it have been applied.
    pub fn apply_all(&mut self, mut rules: &[&[u8]], catalog: &Catalog) -> Result<(), WrongRule> {
        while let Some(first) = rules.first() {
            let last = if first.starts_with(b"(") { rules.iter().position(|rule| rule.ends_with(b")")) } else { Some(0) };
            let count = last.ok_or_else(|| WrongRule::new(first, UNMATCHED))? + 1;
            let rule = rules[..count].join(&b' ');
            self.apply(&rule, catalog).map_err(|why| WrongRule::new(&rule, why))?;
            rules = &rules[count..];
        }
        Ok(())
    }

    fn apply(&mut self, rule: &[u8], catalog: &Catalog) -> Result<(), &'static str> {
        match rule.to_ascii_lowercase().as_slice() {
            b"" => {}
            name @ (b"on" | b"off") => self.is_on = name == b"on",
            name @ (b"nopass" | b"resetpass") => (self.passwords, self.needs_no_password) = (Vec::new(), name == b"nopass"),
            name @ (b"sanitize-payload" | b"skip-sanitize-payload") => self.skips_sanitizing = name.starts_with(b"skip"),
            b"clearselectors" => self.selectors.clear(),
            b"reset" => *self = Self::default(),
            [b'>', ..] => self.add_password(hash(&rule[1..])),
            [b'#', ..] => self.add_password(parse_hash(&rule[1..])?),
            [b'<', ..] => self.remove_password(hash(&rule[1..]))?,
            [b'!', ..] => self.remove_password(parse_hash(&rule[1..])?)?,
            [b'(', .., b')'] => {
                let mut selector = Selector::default();
                let mut rules = rule[1..rule.len() - 1].split(u8::is_ascii_whitespace).filter(|rule| !rule.is_empty());
                // Such a rule would end the selector where its line is read again.
                rules.try_for_each(|rule| if rule.ends_with(b")") { Err(SYNTAX) } else { selector.apply(rule, catalog) })?;
                self.selectors.push(selector);
            }
            _ => self.root.apply(rule, catalog)?,
        }
        Ok(())
    }

    /// Takes a command from all selectors.
    pub fn forbid(&mut self, command: &str, catalog: &Catalog) {
        let rule = format!("-{command}");
        std::iter::once(&mut self.root)
            .chain(&mut self.selectors)
            .for_each(|selector| _ = selector.apply(rule.as_bytes(), catalog));
    }

    /// Makes this the only password; with an empty one, none is needed.
    pub fn set_password(&mut self, password: &[u8]) {
        self.needs_no_password = password.is_empty();
        self.passwords = if password.is_empty() { Vec::new() } else { vec![hash(password)] };
    }

    fn add_password(&mut self, password: Hash) {
        self.passwords.extend((!self.passwords.contains(&password)).then_some(password));
        self.needs_no_password = false;
    }

    fn remove_password(&mut self, password: Hash) -> Result<(), &'static str> {
        let index = self.passwords.iter().position(|own| *own == password);
        self.passwords.remove(index.ok_or("The password you are trying to remove from the user does not exist")?);
        Ok(())
    }

    pub fn flags(&self) -> Vec<&'static str> {
        let sanitizing = if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        let flags = [Some(if self.is_on { "on" } else { "off" }), self.needs_no_password.then_some("nopass"), Some(sanitizing)];
        flags.into_iter().flatten().collect()
    }

    /// The rules of its selectors.
    pub fn rights_text(&self) -> Vec<u8> {
        let others = self.selectors.iter().map(|selector| [&b" ("[..], &selector.text(), b")"].concat());
        std::iter::once(self.root.text()).chain(others).flatten().collect()
    }

    /// Its line in the file and in `ACL LIST`: with hashes, never with passwords.
    pub fn line(&self, name: &str) -> Vec<u8> {
        let hashes: String = self.passwords.iter().map(|password| format!("#{} ", hex(password))).collect();
        [format!("user {name} {} {hashes}", self.flags().join(" ")).into_bytes(), self.rights_text()].concat()
    }
}

impl WrongRule {
    fn new(rule: &[u8], why: &'static str) -> Self {
        let hide = |word: &[u8]| match word {
            [mark @ (b'>' | b'<' | b'#' | b'!'), ..] | [b'(', mark @ (b'>' | b'<' | b'#' | b'!'), ..] => {
                format!("{}...", char::from(*mark))
            }
            _ => String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)]).replace(['\r', '\n'], " "),
        };
        let count = if rule.starts_with(b"(") { SHOWN_WORDS_MAX } else { 1 };
        Self { shown: rule.splitn(count, |byte| *byte == b' ').map(hide).collect::<Vec<_>>().join(" "), why }
    }

    /// The error of `ACL SETUSER`.
    pub fn line(&self) -> String {
        match self.why {
            UNMATCHED => format!("ERR Unmatched parenthesis in acl selector starting at '{}'.", self.shown),
            why => format!("ERR Error in ACL SETUSER modifier '{}': {why}", self.shown),
        }
    }
}

pub(super) fn hash(password: &[u8]) -> Hash {
    let mut hash = Hash::default();
    hash.copy_from_slice(digest(&SHA256, password).as_ref());
    hash
}

fn parse_hash(digits: &[u8]) -> Result<Hash, &'static str> {
    let value = |digit: u8| b"0123456789abcdef".iter().position(|known| *known == digit).map(|value| value as u8);
    let bytes: Option<Vec<u8>> = digits.chunks(2).map(|pair| Some(value(pair[0])? << 4 | value(*pair.get(1)?)?)).collect();
    bytes
        .and_then(|bytes| bytes.try_into().ok())
        .ok_or("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")
}

/// Bytes in lower-case hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

const UNMATCHED: &str = "Unmatched parenthesis";
const SHOWN_BYTES_MAX: usize = 128;
const SHOWN_WORDS_MAX: usize = 16;
