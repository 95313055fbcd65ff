//! The commands that rules can name, with their categories and the rights that their keys need.
//!
//! ```text
//!   | the registry's, by their numbers | the parser's, by their places | SCRIPT DEBUG, which only Redis has |
//! ```
//!
//! Lives here: this list. Not here: the rows themselves (`call::definition`), who may run what (`selector`).

use std::collections::HashMap;

use arrayvec::ArrayVec;

use crate::call::definition::{Definition, Group};
use crate::call::movable::Movable;
use crate::call::{Registry, Spec, flag};

/// All commands of a node.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    commands: Vec<Command>,
    ids: HashMap<&'static [u8], CommandId, ahash::RandomState>,
    twins: Vec<CommandId>,
    /// The names of the commands that no user may run.
    pub forbidden: Vec<String>,
}

/// A place in the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommandId(pub u16);

/// One command or subcommand.
#[derive(Debug)]
pub(crate) struct Command {
    pub spec: Spec,
    /// A bit for each of [`CATEGORIES`].
    pub categories: u32,
    /// Redis clients can send it.
    pub is_served: bool,
    pub has_subcommands: bool,
    /// Of the first key, of the other keys at fixed places, and of those that only the syntax finds.
    needs: [Need; 3],
}

/// The rights that a command needs on a key. With neither, any pattern that matches will do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Need {
    pub read: bool,
    pub write: bool,
}

/// The Redis commands that requests of memcached and HTTP on a key count as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Twin {
    Get,
    GetEx,
    Set,
    Append,
    IncrBy,
    Del,
    Expire,
    Object,
}

impl Catalog {
    /// The catalog of these commands. One without a definition was added by a program, and needs all rights on its keys.
    pub fn new<'d>(specs: impl Iterator<Item = Spec>, definitions: impl Iterator<Item = &'d Definition>) -> Self {
        let definitions: HashMap<_, _> = definitions.map(|definition| (definition.spec.name, definition)).collect();
        let mut catalog = Self::default();
        for spec in specs {
            catalog.add(spec, definitions.get(spec.name).copied(), spec.flags & flag::INTERNAL == 0);
        }
        // A file that was written for Redis may name it.
        catalog.add(Group::Scripting.define("script|debug", -1, 0).spec, None, false);
        let parents: Vec<_> = catalog.commands.iter().filter_map(|command| command.spec.name.split_once('|')).collect();
        for command in &mut catalog.commands {
            command.has_subcommands = parents.iter().any(|(parent, _)| *parent == command.spec.name);
        }
        catalog.twins = TWINS.iter().map(|(name, _)| catalog.id_of(name)).collect();
        catalog
    }

    /// The catalog on a floor that does not know the parser. Rules may name its commands, which no script can run.
    pub fn of_scripts<'d>(registry: &Registry, definitions: impl Iterator<Item = &'d Definition>) -> Self {
        let lacking = PARSER_ONLY.split_whitespace().filter(|name| registry.find(name).is_none());
        let specs = registry.specs().iter().copied().chain(lacking.map(|name| Group::Connection.define(name, -1, 0).spec));
        Self::new(specs, definitions)
    }

    fn add(&mut self, spec: Spec, definition: Option<&Definition>, is_served: bool) {
        let uses = |index: usize| definition?.key_uses[index].map(|(_, uses)| Need::of(uses));
        let first = uses(0).unwrap_or(Need::BOTH);
        let movable = definition.map(|definition| definition.movable_use).filter(|uses| !uses.is_empty());
        let needs = [first, uses(1).unwrap_or(first), movable.map_or(Need::BOTH, Need::of)];
        self.ids.entry(spec.name.as_bytes()).or_insert(CommandId(self.commands.len() as u16));
        let categories = categories(&spec, definition);
        self.commands.push(Command { spec, categories, is_served, has_subcommands: false, needs });
    }

    /// The command with this name in any case; a subcommand is written `config|get`.
    pub fn find(&self, name: &[u8]) -> Option<CommandId> {
        self.find_joined(&[name])
    }

    fn find_joined(&self, parts: &[&[u8]]) -> Option<CommandId> {
        let mut name = ArrayVec::<u8, NAME_BYTES_MAX>::new();
        parts.iter().try_for_each(|part| name.try_extend_from_slice(part)).ok()?;
        name.make_ascii_lowercase();
        self.ids.get(name.as_slice()).copied()
    }

    /// The command or subcommand of a Redis client's request.
    pub fn of_request(&self, words: &[&[u8]]) -> Option<CommandId> {
        let name = words.first().filter(|name| !name.contains(&b'|'))?;
        let id = self.find(name)?;
        let id = match words.get(1) {
            Some(subcommand) if self.get(id)?.has_subcommands => self.find_joined(&[name, b"|", subcommand])?,
            _ => id,
        };
        self.get(id)?.is_served.then_some(id)
    }

    /// As `find`. A name that the catalog lacks gets an id that only `+@all` allows.
    pub fn id_of(&self, name: &str) -> CommandId {
        self.find(name.as_bytes()).unwrap_or(CommandId(u16::MAX))
    }

    /// The command that a twin stands for, and its need.
    #[inline]
    pub fn twin(&self, twin: Twin) -> (CommandId, Need) {
        (self.twins.get(twin as usize).copied().unwrap_or(CommandId(u16::MAX)), TWINS[twin as usize].1)
    }

    pub fn get(&self, id: CommandId) -> Option<&Command> {
        self.commands.get(usize::from(id.0))
    }

    pub fn name(&self, id: CommandId) -> &'static str {
        self.get(id).map_or("", |command| command.spec.name)
    }

    /// Each name once.
    pub fn iter(&self) -> impl Iterator<Item = (CommandId, &Command)> {
        let all = (0..).map(CommandId).zip(&self.commands);
        all.filter(|(id, command)| self.ids.get(command.spec.name.as_bytes()) == Some(id))
    }
}

impl Command {
    /// Calls `found` with the place and the need of each key. A count of keys that is wrong is left to the command, which then fails.
    pub fn each_key(&self, words: &[&[u8]], mut found: impl FnMut(usize, Need)) {
        let [mut need, others, movable] = self.needs;
        let has = |from: usize, options: &[&str]| words.iter().skip(from).any(|word| is_any(word, options));
        match self.spec.name {
            "set" => need.read = has(3, &["get"]),
            "bitfield" => need.write = has(2, &["set", "incrby"]),
            _ => {}
        }
        let mut word = |at: usize| words.get(at).copied().unwrap_or_default();
        _ = self.spec.keys.each(words.len(), word, |at| found(at, std::mem::replace(&mut need, others)));
        if let Some(Ok(places)) = Movable::of(self.spec.flags).map(|keys| keys.places(words.len(), &mut word)) {
            places.for_each(|at| found(at, movable));
        }
    }

    /// Whether it runs a script.
    pub fn is_script(&self) -> bool {
        Movable::of(self.spec.flags) == Some(Movable::Script)
    }
}

impl Need {
    pub const READ: Self = Self { read: true, write: false };
    pub const WRITE: Self = Self { read: false, write: true };
    pub const BOTH: Self = Self { read: true, write: true };
    const ANY: Self = Self { read: false, write: false };

    /// From the flags of a key specification: `RW access delete`.
    fn of(uses: &str) -> Self {
        let has = |flags: &[&str]| uses.split(' ').any(|flag| flags.contains(&flag));
        Self { read: has(&["access"]), write: has(&["insert", "update", "delete"]) }
    }

    /// Whether these rights include the other ones.
    #[inline]
    pub fn covers(self, other: Self) -> bool {
        self.read >= other.read && self.write >= other.write
    }
}

/// The categories of a command: a bit for each of [`CATEGORIES`].
pub(crate) fn categories(spec: &Spec, definition: Option<&Definition>) -> u32 {
    let is_container = spec.arity == -2 && spec.flags & !flag::SERVER == 0;
    let of_group = match spec.group {
        _ if is_container => "",
        "generic" => "keyspace",
        "sorted-set" => "sortedset",
        "transactions" => "transaction",
        // A command about channels says so by its flag.
        "pubsub" => "",
        group => group,
    };
    let own = definition.and_then(|definition| definition.categories).unwrap_or(of_group);
    let by_flag = [
        (flag::WRITE, "write"),
        (if spec.group == "scripting" { 0 } else { flag::READONLY }, "read"),
        (flag::ADMIN, "admin"),
        (flag::ADMIN, "dangerous"),
        (flag::PUBSUB, "pubsub"),
        (flag::BLOCKING, "blocking"),
    ];
    let flagged = by_flag.into_iter().filter(|(bit, _)| spec.flags & bit != 0).map(|(_, name)| name);
    let pace = if spec.flags & flag::FAST != 0 { "fast" } else { "slow" };
    let names = own.split_whitespace().chain(flagged).chain([pace]);
    names.filter_map(|name| CATEGORIES.iter().position(|known| *known == name)).fold(0, |bits, index| bits | 1 << index)
}

/// Whether a word is one of these options, in any case.
pub(super) fn is_any(word: &[u8], options: &[&str]) -> bool {
    options.iter().any(|option| word.eq_ignore_ascii_case(option.as_bytes()))
}

/// In the order of Redis.
#[rustfmt::skip]
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream", "pubsub", "admin",
    "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
];

/// In the order of [`Twin`].
const TWINS: [(&str, Need); 8] = [
    ("get", Need::READ),
    ("getex", Need::BOTH),
    ("set", Need::WRITE),
    ("append", Need::WRITE),
    ("incrby", Need::BOTH),
    ("del", Need::WRITE),
    ("expire", Need::WRITE),
    ("object|encoding", Need::ANY),
];

/// The commands that only `protocol::resp::table` defines.
const PARSER_ONLY: &str = "auth client|reply discard exec multi psubscribe punsubscribe quit reset select ssubscribe subscribe sunsubscribe \
    unsubscribe watch";
/// Longest name of a command with its subcommand.
const NAME_BYTES_MAX: usize = 65;
