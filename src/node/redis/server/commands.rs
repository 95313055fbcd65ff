//! `COMMAND`: what clients are told of the commands, out of the tables that execute them.
//!
//! ```text
//!   row of the registry, or of the parser --> name, arity, flags, first last step, categories, tips, key specifications, subcommands
//! ```
//!
//! Clients of a cluster find the keys of a request by this.
//!
//! Lives here: the answers. Not here: the rows (`call::Registry`, `protocol::resp::table`).

use super::access::{self, Access, Begins, Search};
use super::arguments;
use crate::call::builtin::query::Command;
use crate::call::movable::Movable;
use crate::call::{Answer, KeyWords, Registry, Spec, flag};
use crate::node::redis::{Done, SYNTAX, definitions};
use crate::protocol::resp::table;
use crate::types::glob;
use crate::users;

/// Answers a subcommand of `COMMAND`.
pub(crate) fn answer(registry: &Registry, query: Command, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    match query {
        Command::Count => answer.integer(commands(registry).len() as i64),
        Command::Info => return info(registry, words, answer),
        Command::Docs => docs(registry, words, answer),
        Command::List => return list(registry, words, answer),
        Command::GetKeys | Command::GetKeysAndFlags => return keys(registry, words, query == Command::GetKeysAndFlags, answer),
    }
    Ok(())
}

/// `.. HELP` of any command: its subcommands, and what they do.
pub fn help(registry: &Registry, command: &str, answer: &mut Answer<'_>) {
    let rows = rows(registry);
    let subcommands: Vec<&Spec> =
        rows.iter().filter(|row| row.name.strip_prefix(command).is_some_and(|rest| rest.starts_with('|'))).collect();
    answer.array(1 + 2 * subcommands.len());
    answer.simple(&format!("{} <subcommand> [<argument> ...]. The subcommands are:", command.to_ascii_uppercase()));
    for row in subcommands {
        answer.simple(&row.name[command.len() + 1..].to_ascii_uppercase());
        answer.simple(&format!("    {}", row.summary));
    }
}

/// All rows, subcommands included. Those of the parser are among them.
fn rows(registry: &Registry) -> Vec<Spec> {
    let mut rows: Vec<Spec> = registry.specs().iter().filter(|row| row.flags & flag::INTERNAL == 0).copied().collect();
    rows.extend(table::ROWS.iter().filter(|row| registry.find(row.name).is_none()).map(|row| row.definition.spec));
    rows.sort_unstable_by_key(|row| row.name);
    rows
}

fn commands(registry: &Registry) -> Vec<Spec> {
    rows(registry).into_iter().filter(|row| !row.name.contains('|')).collect()
}

fn find(rows: &[Spec], name: &[u8]) -> Option<Spec> {
    rows.iter().find(|row| row.name.as_bytes().eq_ignore_ascii_case(name)).copied()
}

/// `COMMAND INFO [name ..]`, and `COMMAND` itself.
pub fn info(registry: &Registry, names: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let rows = rows(registry);
    if names.is_empty() {
        let commands: Vec<&Spec> = rows.iter().filter(|row| !row.name.contains('|')).collect();
        answer.array(commands.len());
        commands.into_iter().for_each(|row| put(&rows, row, answer));
        return Ok(());
    }
    answer.array(names.len());
    for name in names {
        match find(&rows, name) {
            Some(row) => put(&rows, &row, answer),
            None => answer.null(),
        }
    }
    Ok(())
}

fn subcommands<'r>(rows: &'r [Spec], row: &Spec) -> Vec<&'r Spec> {
    let is_own = |other: &&Spec| other.name.strip_prefix(row.name).is_some_and(|rest| rest.starts_with('|'));
    rows.iter().filter(is_own).collect()
}

/// Ten fields of a command.
fn put(rows: &[Spec], row: &Spec, answer: &mut Answer<'_>) {
    answer.array(10);
    answer.bulk(row.name.as_bytes());
    answer.integer(row.arity.into());
    let is_movable = matches!(row.keys, KeyWords::Counted { .. });
    let has = |index: usize, name: &str| row.flags & (1 << index) != 0 || (is_movable && name == "movablekeys");
    let mut flags: Vec<&str> =
        flag::NAMES.iter().enumerate().filter(|(index, name)| has(*index, name)).map(|(_, name)| *name).collect();
    flags.extend((row.name == "exec").then_some("skip_slowlog"));
    answer.set(flags.len());
    flags.iter().for_each(|name| answer.simple(name));
    let accesses = access::of(row.name, row.keys);
    let (first, last, step) = match (row.keys, accesses.first()) {
        (KeyWords::Range { first, last, step }, _) => (first.into(), last.into(), step.into()),
        (KeyWords::Counted { target, .. }, _) if target > 0 => (target.into(), target.into(), 1),
        // Of channels, and of what is no command on keys.
        (KeyWords::None, Some(&Access { at, range: Some((last, step)), .. })) => {
            (at, if last < 0 { last } else { at + last }, step)
        }
        _ => (0, 0, 0),
    };
    [first, last, step].into_iter().for_each(|number| answer.integer(number));
    let categories = categories(row);
    answer.set(categories.len());
    categories.iter().for_each(|name| answer.simple(name));
    let tips = access::tips(row.name);
    answer.set(tips.clone().count());
    tips.for_each(|tip| answer.bulk(tip.as_bytes()));
    let searches = access::searches(row);
    answer.set(searches.len());
    searches.iter().for_each(|search| put_search(search, answer));
    let subcommands = subcommands(rows, row);
    // As Redis has it.
    if subcommands.is_empty() {
        answer.set(0)
    } else {
        answer.array(subcommands.len())
    }
    subcommands.into_iter().for_each(|row| put(rows, row, answer));
}

/// The categories of the access lists that Redis has.
fn categories(row: &Spec) -> Vec<String> {
    let bits = users::categories(row, definitions::find(row.name));
    (0..).zip(users::CATEGORIES).filter(|(index, _)| bits >> index & 1 != 0).map(|(_, name)| format!("@{name}")).collect()
}

fn put_search(search: &Search, answer: &mut Answer<'_>) {
    answer.map(3);
    answer.bulk(b"flags");
    answer.set(search.flags.len());
    search.flags.iter().for_each(|name| answer.simple(name));
    answer.bulk(b"begin_search");
    match search.begins {
        Begins::Index(at) => put_part("index", &[("index", at)], answer),
        Begins::Unknown => put_part("unknown", &[], answer),
        Begins::Keyword(keyword, from) => {
            answer.map(2);
            ["type", "keyword", "spec"].iter().for_each(|text| answer.bulk(text.as_bytes()));
            answer.map(2);
            ["keyword", keyword, "startfrom"].iter().for_each(|text| answer.bulk(text.as_bytes()));
            answer.integer(from);
        }
    }
    answer.bulk(b"find_keys");
    put_part(search.finds.0, &search.finds.1, answer);
}

fn put_part(kind: &str, numbers: &[(&str, i64)], answer: &mut Answer<'_>) {
    answer.map(2);
    answer.bulk(b"type");
    answer.bulk(kind.as_bytes());
    answer.bulk(b"spec");
    answer.map(numbers.len());
    for (name, number) in numbers {
        answer.bulk(name.as_bytes());
        answer.integer(*number);
    }
}

/// `COMMAND DOCS [name ..]`: what is not there is left out.
fn docs(registry: &Registry, names: &[&[u8]], answer: &mut Answer<'_>) {
    let rows = rows(registry);
    let wanted: Vec<Spec> = match names {
        [] => rows.iter().filter(|row| !row.name.contains('|')).copied().collect(),
        names => names.iter().filter_map(|name| find(&rows, name)).collect(),
    };
    answer.map(wanted.len());
    wanted.iter().for_each(|row| put_docs(&rows, row, answer));
}

fn put_docs(rows: &[Spec], row: &Spec, answer: &mut Answer<'_>) {
    let subcommands = subcommands(rows, row);
    answer.bulk(row.name.as_bytes());
    let arguments = arguments::of(row);
    answer.map(3 + usize::from(!arguments.is_empty()) + usize::from(!subcommands.is_empty()));
    for (name, text) in [("summary", row.summary), ("since", row.since), ("group", row.group)] {
        answer.bulk(name.as_bytes());
        answer.bulk(text.as_bytes());
    }
    if !arguments.is_empty() {
        arguments::put(&arguments, answer);
    }
    if !subcommands.is_empty() {
        answer.bulk(b"subcommands");
        answer.map(subcommands.len());
        subcommands.into_iter().for_each(|row| put_docs(rows, row, answer));
    }
}

/// `COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]`.
fn list(registry: &Registry, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let rows = rows(registry);
    let names: Vec<&str> = match words {
        [] => rows.iter().map(|row| row.name).collect(),
        [by, what, value] if by.eq_ignore_ascii_case(b"filterby") => {
            let category = format!("@{}", String::from_utf8_lossy(value).to_ascii_lowercase());
            let is_wanted = |row: &&Spec| match what.to_ascii_lowercase().as_slice() {
                b"aclcat" => categories(row).contains(&category),
                b"pattern" => glob::matches(&value.to_ascii_lowercase(), row.name.as_bytes()),
                _ => false,
            };
            if !["module", "aclcat", "pattern"].iter().any(|own| what.eq_ignore_ascii_case(own.as_bytes())) {
                return Err(SYNTAX.into());
            }
            rows.iter().filter(is_wanted).map(|row| row.name).collect()
        }
        _ => return Err(SYNTAX.into()),
    };
    answer.array(names.len());
    names.iter().for_each(|name| answer.bulk(name.as_bytes()));
    Ok(())
}

/// `COMMAND GETKEYS name argument ..`, and with what becomes of each.
fn keys(registry: &Registry, words: &[&[u8]], with_flags: bool, answer: &mut Answer<'_>) -> Done {
    let rows = rows(registry);
    let found = find(&rows, words[0]).ok_or("ERR Invalid command specified")?;
    let subcommand = || find(&rows, &[words[0], b"|", words.get(1)?].concat());
    let row =
        if subcommands(&rows, &found).is_empty() { found } else { subcommand().ok_or("ERR Invalid command specified")? };
    let accesses: Vec<Access> = access::of(row.name, row.keys).into_iter().filter(Access::is_of_keys).collect();
    let movable = Movable::of(row.flags);
    if accesses.is_empty() && movable.is_none() {
        return Err("ERR The command has no key arguments".into());
    }
    let (count, arity) = (words.len() as i64, i64::from(row.arity));
    if (arity >= 0 && count != arity) || count < -arity {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let mut found = Vec::new();
    for access in &accesses {
        let places = access.places(words).ok_or(INVALID)?;
        found.extend(places.into_iter().map(|place| (place, flags_of(row.name, access, words))));
    }
    if let Some(movable) = movable {
        let places = movable.places(words.len(), &mut |at| words[at]).map_err(|_| INVALID)?;
        found.extend(places.map(|place| (place, access::movable_flags(&row))));
        if found.is_empty() && movable != Movable::Script {
            return Err(INVALID.into());
        }
    }
    answer.array(found.len());
    for (place, flags) in found {
        if with_flags {
            answer.array(2);
        }
        answer.bulk(words[place]);
        if with_flags {
            answer.set(flags.len());
            flags.iter().for_each(|name| answer.simple(name));
        }
    }
    Ok(())
}

const INVALID: &str = "ERR Invalid arguments specified for command";

/// The flags for the use of the keys in this particular request.
fn flags_of(name: &str, access: &Access, words: &[&[u8]]) -> Vec<&'static str> {
    let has = |options: &[&str]| words.iter().any(|word| options.iter().any(|own| word.eq_ignore_ascii_case(own.as_bytes())));
    match name {
        "set" if !has(&["get"]) => vec![if has(&["ifeq", "ifne", "ifdeq", "ifdne"]) { "RW" } else { "OW" }, "update"],
        "delex" if words.len() == 2 => vec!["RM", "delete"],
        "bitfield" if !has(&["set", "incrby"]) => vec!["RO", "access"],
        _ => access.flags.iter().copied().filter(|flag| *flag != "variable_flags").collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::builtin::query::{Absent, Cluster, Query, Sentinel};

    /// Every command that is served, by its group, with its subcommands in brackets.
    fn table() -> String {
        let mut rows = rows(crate::types::built_in());
        rows.retain(|row| {
            !matches!(
                definitions::query_of(row.name),
                Some(Query::Absent(Absent::Refused(_)) | Query::Cluster(Cluster::Change) | Query::Sentinel(Sentinel::Refused))
            )
        });
        let mut lines = String::from("| | commands |\n|---|---|\n");
        for (group, title) in GROUPS {
            let own = rows.iter().filter(|row| row.group == group && !row.name.contains('|'));
            let command = |row: &Spec| {
                let short = |row: &&Spec| row.name.split_once('|').map_or("", |(_, short)| short).to_ascii_uppercase();
                let names: Vec<String> = subcommands(&rows, row).iter().map(short).collect();
                let name = row.name.to_ascii_uppercase();
                if names.is_empty() { name } else { format!("{name} ({})", names.join(" ")) }
            };
            lines += &format!("| {title} | {} |\n", own.map(command).collect::<Vec<_>>().join(" "));
        }
        assert!(rows.iter().all(|row| GROUPS.iter().any(|(group, _)| row.group == *group)), "a group without a line");
        lines
    }

    const GROUPS: [(&str, &str); 16] = [
        ("string", "strings"),
        ("bitmap", "bits"),
        ("hyperloglog", "HyperLogLog"),
        ("hash", "hashes"),
        ("list", "lists"),
        ("set", "sets"),
        ("sorted-set", "sorted sets"),
        ("geo", "geo"),
        ("stream", "streams"),
        ("generic", "keys"),
        ("pubsub", "channels"),
        ("transactions", "transactions"),
        ("scripting", "scripts"),
        ("cluster", "cluster"),
        ("connection", "connection"),
        ("server", "server"),
    ];

    #[test]
    fn the_manual_names_every_command() {
        // Read at run time, so that an edit of the page compiles nothing.
        let manual = std::fs::read_to_string("docs/redis.md").unwrap();
        let (_, rest) = manual.split_once("<!-- commands of RESP -->\n").unwrap();
        let (section, _) = rest.split_once("\n\n").unwrap();
        assert!(section.trim() == table().trim(), "the table of commands in docs/redis.md is to be:\n{}", table());
    }

    /// Symptom: redis-cli showed no hints. Cause: COMMAND DOCS told no arguments. Cure: each row has its syntax, held against the arities here.
    #[test]
    fn every_command_documents_the_arguments_that_it_needs() {
        let rows = rows(crate::types::built_in());
        let is_wrong = |row: &&Spec| {
            let words =
                row.name.split('|').count() + arguments::of(row).iter().map(arguments::Argument::words_min).sum::<usize>();
            subcommands(&rows, row).is_empty() && words != usize::from(row.arity.unsigned_abs())
        };
        assert_eq!(rows.iter().filter(is_wrong).map(|row| row.name).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn every_command_has_a_sentence() {
        for row in rows(crate::types::built_in()) {
            assert!(!row.summary.is_empty() && !row.since.is_empty(), "{}", row.name);
        }
    }
}
