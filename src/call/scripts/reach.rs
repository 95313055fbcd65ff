//! Which keys a script can reach, as far as its tokens tell.
//!
//! ```text
//!   redis.call('get', KEYS[1])                       closed
//!   local key = KEYS[1]   redis.call('del', key)     closed: the name never gets anything else
//!   for _, key in ipairs(KEYS) do ..                 closed, as is unpack(KEYS)
//!   redis.call('get', KEYS[1] .. ':id')              open
//!   redis.call('scan', 0)                            of the node
//! ```
//!
//! In doubt a script is open. The look is no proof: the interpreter refuses a closed script any key that is not in `KEYS`.
//!
//! Lives here: the look. Not here: the tokens (`tokens`), where a script runs (`runtime`).

use std::collections::HashSet;
use std::ops::Range;

use super::tokens::Token::{self, Mark, Name, Number, Text};
use super::tokens::tokens;
use crate::call::movable::Movable;
use crate::call::{KeyWords, Registry, Spec, flag};

/// The scope that a script may access, from the narrowest to the widest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// Only the keys in `KEYS`.
    Closed,
    /// Any key of its database.
    Open,
    /// Commands of the node too, or other databases.
    Node,
}

impl Reach {
    /// O(length of the text).
    pub(super) fn of(registry: &Registry, text: &[u8]) -> Self {
        let Some(look) = Look::new(registry, text) else { return Self::Open };
        (0..look.tokens.len()).map(|at| look.reach_at(at)).max().unwrap_or(Self::Closed)
    }
}

struct Look<'a> {
    registry: &'a Registry,
    tokens: Vec<Token<'a>>,
    /// For each token the place behind it; for an opening bracket, behind the closing one.
    behind: Vec<usize>,
    /// The names that only ever hold an element of `KEYS`.
    key_names: HashSet<&'a [u8]>,
    /// The other names that are given a value.
    other_names: HashSet<&'a [u8]>,
}

impl<'a> Look<'a> {
    /// `None` where a bracket stays open.
    fn new(registry: &'a Registry, text: &'a [u8]) -> Option<Self> {
        let tokens = tokens(text);
        let (mut behind, mut open): (Vec<_>, Vec<_>) = ((1..=tokens.len()).collect(), Vec::new());
        for (at, token) in tokens.iter().enumerate() {
            match token {
                Mark(b"(" | b"[" | b"{") => open.push(at),
                Mark(b")" | b"]" | b"}") => open.pop().into_iter().for_each(|start| behind[start] = at + 1),
                _ => {}
            }
        }
        if !open.is_empty() {
            return None;
        }
        let mut look = Self { registry, tokens, behind, key_names: HashSet::new(), other_names: HashSet::new() };
        let mut at = 0;
        while at < look.tokens.len() {
            at = look.note_names(at);
        }
        look.key_names.retain(|name| !look.other_names.contains(name));
        Some(look)
    }

    fn from(&self, at: usize) -> &[Token<'a>] {
        self.tokens.get(at..).unwrap_or_default()
    }

    /// Notes the names that get values at this place. Returns where to look next.
    fn note_names(&mut self, at: usize) -> usize {
        let first = match self.from(at) {
            [Mark(b"local" | b"for"), ..] => at + 1,
            [Mark(b"function"), rest @ ..] => {
                let head = rest.iter().take_while(|token| matches!(token, Name(_) | Mark(b"." | b":" | b"(" | b",")));
                let names: Vec<_> = head.filter_map(|token| if let Name(name) = token { Some(*name) } else { None }).collect();
                self.other_names.extend(names);
                return at + 1;
            }
            [Mark(b"." | b":"), Name(_), ..] => return at + 2,
            [Name(name), ..] if self.is_assigned(at + 1) => {
                self.other_names.insert(*name);
                return at + 1;
            }
            _ => return at + 1,
        };
        let (mut names, mut end) = (Vec::new(), first);
        while let [Name(name), rest @ ..] = self.from(end) {
            names.push(*name);
            let goes_on = rest.first() == Some(&Mark(b","));
            end += 1 + usize::from(goes_on);
            if !goes_on {
                break;
            }
        }
        let is_loop =
            matches!(self.from(end), [Mark(b"in"), Name(b"ipairs" | b"pairs"), Mark(b"("), Name(b"KEYS"), Mark(b")"), ..]);
        let has_values = self.tokens[at] == Mark(b"local") && self.from(end).first() == Some(&Mark(b"="));
        let values = if has_values { self.expressions(end + 1) } else { Vec::new() };
        for (index, name) in names.into_iter().enumerate() {
            let is_key = (is_loop && index == 1) || values.get(index).is_some_and(|value| self.is_element(value));
            if is_key { &mut self.key_names } else { &mut self.other_names }.insert(name);
        }
        end
    }

    /// Whether the variable that ends before this place is a target of an assignment.
    fn is_assigned(&self, mut at: usize) -> bool {
        if self.from(at).first() != Some(&Mark(b",")) {
            return self.from(at).first() == Some(&Mark(b"="));
        }
        for _ in 0..TARGET_TOKENS_MAX {
            match self.from(at) {
                [Mark(b"," | b"." | b":"), Name(_), ..] => at += 2,
                [Mark(b","), Mark(b"("), ..] | [Mark(b"[" | b"("), ..] => at = self.behind[at],
                rest => return rest.first() == Some(&Mark(b"=")),
            }
        }
        true
    }

    /// The expressions of the list that starts here, up to the first one that holds a function.
    fn expressions(&self, mut at: usize) -> Vec<Range<usize>> {
        let (mut found, mut start, mut has_operand) = (Vec::new(), at, false);
        loop {
            has_operand = match (self.from(at).first(), has_operand) {
                (Some(Mark(b"function")), false) => return found,
                (Some(Mark(b"(" | b"{") | Text(_)), _) | (Some(Mark(b"[")), true) => true,
                (Some(Name(_) | Number | Mark(b"nil" | b"true" | b"false" | b"...")), false) => true,
                (Some(Mark(b"not" | b"#" | b"-")), false) => false,
                (Some(Mark(mark)), true) if OPERATORS.split(' ').any(|operator| operator.as_bytes() == *mark) => false,
                (Some(Mark(b",")), true) => {
                    found.push(std::mem::replace(&mut start, at + 1)..at);
                    false
                }
                _ => {
                    found.extend(has_operand.then_some(start..at));
                    return found;
                }
            };
            at = self.behind[at];
        }
    }

    /// `KEYS[..]`.
    fn is_element(&self, expression: &Range<usize>) -> bool {
        matches!(self.from(expression.start), [Name(b"KEYS"), Mark(b"["), ..])
            && self.behind[expression.start + 1] == expression.end
    }

    fn is_key(&self, expression: &Range<usize>) -> bool {
        match self.tokens[expression.clone()] {
            [Name(name)] => self.key_names.contains(name),
            [Name(b"unpack"), Mark(b"("), Name(b"KEYS"), Mark(b")" | b","), ..] => {
                self.behind[expression.start + 1] == expression.end
            }
            _ => self.is_element(expression),
        }
    }

    /// The reach that the token at this index implies for the whole script.
    fn reach_at(&self, at: usize) -> Reach {
        let is_harmless = match (&self.tokens[..at], self.from(at)) {
            ([.., Mark(b"(" | b"{")] | [.., Name(_), Mark(b",")], [Text(name), ..]) if self.is_passed_as_command(at, name) => {
                return Reach::Node;
            }
            ([.., Mark(b"." | b":")], _) => true,
            (_, [Name(b"redis" | b"server"), Mark(b"."), Name(b"call" | b"pcall"), Mark(b"("), ..]) => {
                return self.reach_of_call(at + 3);
            }
            (_, [Name(b"redis" | b"server"), Mark(b"."), Name(name), ..]) => !name.ends_with(b"call"),
            (_, [Name(b"redis" | b"server" | b"_G" | b"loadstring"), ..]) => false,
            (_, [Name(b"KEYS"), Mark(b"["), ..]) => !self.is_assigned(self.behind[at + 1]),
            ([.., Mark(b"#")], [Name(b"KEYS"), ..]) => true,
            ([.., Name(name @ (b"unpack" | b"ipairs" | b"pairs" | b"getn")), Mark(b"(")], [Name(b"KEYS"), ..]) => {
                !self.other_names.contains(name)
            }
            (_, [Name(b"KEYS"), ..]) => false,
            _ => true,
        };
        if is_harmless { Reach::Closed } else { Reach::Open }
    }

    /// Whether a text names a command of the node where a function such as `rcall` or `pcall(redis.call, ..)` may take it for one.
    fn is_passed_as_command(&self, at: usize, name: &[u8]) -> bool {
        let is_first =
            self.tokens[at - 1] != Mark(b",") || matches!(self.tokens[at - 2], Name(name) if name.ends_with(b"call"));
        is_first && (name.eq_ignore_ascii_case(b"select") || self.find(&[name]).is_some_and(is_of_node))
    }

    /// The reach of the `redis.call` whose bracket opens here.
    fn reach_of_call(&self, bracket: usize) -> Reach {
        let words = self.expressions(bracket + 1);
        let literal = |index: usize| match self.tokens[words.get(index)?.clone()] {
            [Text(text)] if !text.contains(&b'\\') => Some(text),
            _ => None,
        };
        let Some(name) = literal(0) else { return Reach::Node };
        let is_container = |spec: &Spec| self.registry.find(spec.name).is_some_and(|number| self.registry.is_container(number));
        let spec = match self.find(&[name]) {
            Some(spec) if is_container(spec) => match literal(1) {
                Some(subcommand) => self.find(&[name, b"|", subcommand]),
                None => return Reach::Node,
            },
            spec => spec,
        };
        match spec {
            None => Reach::Closed,
            Some(spec) if is_of_node(spec) => Reach::Node,
            Some(spec)
                if words.last().is_some_and(|last| last.end + 1 == self.behind[bracket])
                    && self.has_only_keys(spec, &words) =>
            {
                Reach::Closed
            }
            Some(_) => Reach::Open,
        }
    }

    /// Whether every word that the command takes for a key comes from `KEYS`.
    fn has_only_keys(&self, spec: &Spec, words: &[Range<usize>]) -> bool {
        let (first, last, step) = match spec.keys {
            // `SORT` reads the keys that its patterns make.
            _ if Movable::of(spec.flags).is_some() || spec.name.starts_with("sort") => return false,
            KeyWords::None => return true,
            KeyWords::Counted { .. } => return false,
            KeyWords::Range { first, last, step } => (usize::from(first), last, usize::from(step)),
        };
        // A call or `...` at the end gives any number of words.
        let end = words.len() - 1;
        let is_spread =
            matches!(self.tokens[words[end].end - 1], Mark(b")" | b"}" | b"...")) || self.ends_in_text_call(&words[end]);
        let last = match usize::try_from(last) {
            Ok(last) => last,
            Err(_) if is_spread => usize::MAX,
            Err(_) => words.len().saturating_sub(usize::from(last.unsigned_abs())),
        };
        let are_keys = (first..=last.min(end)).step_by(step).all(|index| self.is_key(&words[index]));
        are_keys && (!is_spread || last < end || self.is_key(&words[end]))
    }

    /// `name "text"` is a call.
    fn ends_in_text_call(&self, expression: &Range<usize>) -> bool {
        matches!(self.tokens[expression.clone()], [.., Name(_) | Text(_) | Mark(b")" | b"]" | b"}"), Text(_)])
    }

    fn find(&self, pieces: &[&[u8]]) -> Option<&'a Spec> {
        let name = String::from_utf8(pieces.concat().to_ascii_lowercase()).ok()?;
        self.registry.spec(self.registry.find(&name)?)
    }
}

/// Whether only the node can answer a command that scripts may call. `TIME` is the script's own.
fn is_of_node(spec: &Spec) -> bool {
    spec.flags & (flag::SERVER | flag::NOSCRIPT) == flag::SERVER && spec.name != "time"
}

const OPERATORS: &str = ". : .. + - * / % ^ == ~= < <= > >= and or";
/// Steps from one target of an assignment to its `=`; a longer list of names counts as one.
const TARGET_TOKENS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::Reach::{self, Closed, Node, Open};

    #[test]
    fn a_script_is_closed_only_if_all_of_its_keys_come_from_keys() {
        for (expected, text) in [
            (Closed, "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"DEL\", KEYS[1]) end"),
            (Closed, "local now, key = tonumber(ARGV[1]), KEYS[1] return redis.call('zadd', key, now, unpack(ARGV))"),
            (Closed, "for i, key in ipairs(KEYS) do redis.pcall('set', key, ARGV[i] .. 'x') end"),
            (Closed, "for i = 1, #KEYS do redis.call('incr', KEYS[i]) end return redis.call('del', unpack(KEYS))"),
            (Closed, "redis.call('mset', KEYS[1], 'a', KEYS[2], 'b') redis.call('publish', 'news', redis.call('time')[1])"),
            (Closed, "-- redis.call('get', 'a')\n--[==[ ]] redis.call('keys', '*') ]==] return 'redis.call(\\'get\\', 1)'"),
            (Closed, "return redis.call('object', 'encoding', KEYS[1]), redis.call('hget', KEYS[1], 'info')"),
            (Open, "return redis.call('get', 'a')"),
            (Open, "return server.call('get', 'a')"),
            (Open, "return redis.call('get', KEYS[1] .. ':id')"),
            (Open, "local key = KEYS[1] .. ':id' return redis.call('get', key)"),
            (Open, "local key = KEYS[1] key, x = 'a', 1 return redis.call('get', key)"),
            (Open, "local key = KEYS[1] local function f(key) return redis.call('get', key) end"),
            (Open, "for key in pairs(KEYS) do redis.call('get', key) end"),
            (Open, "KEYS[1] = 'a' return redis.call('get', KEYS[1])"),
            (Open, "table.insert(KEYS, 'a') return redis.call('del', unpack(KEYS))"),
            (Open, "return redis.call('del', KEYS[1], unpack(ARGV))"),
            (Open, "return redis.call('mset', KEYS[1], unpack(ARGV))"),
            (Open, "return redis.call('rename', KEYS[1], ARGV[1])"),
            (Open, "local rcall = redis.call return rcall('get', KEYS[1])"),
            (Open, "return redis['call']('get', 'a')"),
            (Open, "return redis.call('zunionstore', KEYS[1], 1, 'a')"),
            (Node, "return redis.call('KEYS', ARGV[1])"),
            (Node, "local rcall = redis.call return rcall('scan', 0)"),
            (Node, "return pcall(redis.call, 'dbsize')"),
            (Node, "redis.call('select', 1)"),
            (Node, "return redis.call(unpack(ARGV))"),
        ] {
            assert_eq!(Reach::of(crate::types::built_in(), text.as_bytes()), expected, "{text}");
            // No piece of a script is too odd to be looked at.
            for end in 0..text.len() {
                _ = [&text[..end], &text[end..]].map(|piece| Reach::of(crate::types::built_in(), piece.as_bytes()));
            }
        }
    }
}
