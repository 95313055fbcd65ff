//! A command line of redis-server, mixed with our own options.
//!
//! ```text
//!   pbcache redis-server redis.conf --save 60 1 --cores 2 --bind 127.0.0.1 -::1 -v
//!                        '-config-' '-directive' '- own -' '---- directive ---' own
//! ```
//!
//! Lives here: which word is whose. Not here: our own words (`settings`), the values of directives (`lines`, `translation`).

use super::{names, words};
use crate::limits::DATABASES_MAX;
use crate::node::options::Refusal;
use crate::node::options::mistakes::last_option;
use crate::node::options::redis::Directive;

#[derive(Default)]
pub(super) struct CommandLine {
    /// The program and our own options.
    pub own: Vec<String>,
    pub directives: Vec<Directive>,
    /// The first word that only redis-server has.
    pub cause: Option<String>,
    /// The file was named without `--config`.
    pub is_file_bare: bool,
    /// The line begins with the server's name or with its file.
    pub is_named: bool,
}

impl CommandLine {
    /// `is_of_redis` tells that the start is known to have Redis' defaults.
    pub fn split(words: &[String], is_of_redis: bool) -> Result<Self, Refusal> {
        let Some((program, rest)) = words.split_first() else { return Ok(Self::default()) };
        let mut line = Self { own: vec![program.clone()], ..Self::default() };
        let mut rest = line.take_start(rest);
        line.is_named = line.cause.is_some() || line.is_file_bare;
        while let [word, behind @ ..] = rest {
            let count = match flag(word, behind, is_of_redis)? {
                Some(Flag { directive, count }) => {
                    line.cause.get_or_insert_with(|| format!("--{}", directive.name));
                    line.directives.push(directive);
                    count
                }
                None => {
                    let count = usize::from(last_option(word).is_some_and(|row| !row.value().is_empty())).min(behind.len());
                    line.own.extend_from_slice(&rest[..=count]);
                    count
                }
            };
            rest = &behind[count..];
        }
        Ok(line)
    }

    /// Takes the server's name, with which a container's command begins, and the file.
    fn take_start<'a>(&mut self, mut rest: &'a [String]) -> &'a [String] {
        let is_bare = |word: &str| !word.starts_with('-');
        if let [word, behind @ ..] = rest
            && let Some(server @ ("redis-server" | "valkey-server")) = word.rsplit('/').next().filter(|_| is_bare(word))
        {
            self.cause = Some(server.into());
            rest = behind;
            if rest == ["-v"] {
                self.own.push("--version".into());
                return &[];
            }
        }
        match rest {
            [word, behind @ ..] if is_bare(word) && (self.cause.is_some() || word.ends_with(".conf")) => {
                self.own.push(format!("--config={word}"));
                self.is_file_bare = true;
                behind
            }
            _ => rest,
        }
    }
}

struct Flag {
    directive: Directive,
    /// How many of the following words it takes.
    count: usize,
}

/// Reads `--name VALUE...`, `--name=VALUE` or `"--name VALUE"`. `None` for a word of our own.
fn flag(word: &str, behind: &[String], is_of_redis: bool) -> Result<Option<Flag>, Refusal> {
    let Some(text) = word.strip_prefix("--") else { return Ok(None) };
    let (name, attached) = text.split_at(text.find(['=', ' ']).unwrap_or(text.len()));
    let Some(name) = names::find(name) else { return Ok(None) };
    let count = if attached.is_empty() { values_count(name, behind) } else { 0 };
    let values = match attached.strip_prefix('=') {
        Some(value) => vec![value.into()],
        None if attached.is_empty() => behind[..count].to_vec(),
        None if names::is_own(name) && name != "daemonize" && !(name == "user" && attached.trim().contains(' ')) => {
            return Ok(None);
        }
        None => words::split(attached).map_err(|sentence| Refusal::Wrong(format!("option --{name}: {sentence}")))?,
    };
    let is_directive = match (name, &values[..]) {
        _ if !names::is_own(name) => true,
        ("user", [_, rule, ..]) => is_of_redis || !rule.starts_with('-'),
        ("daemonize", [value]) if attached.is_empty() => ["yes", "no"].contains(&value.as_str()),
        ("daemonize" | "aclfile" | "log-format", [_]) => is_of_redis,
        ("databases", [value]) if value.parse::<u32>().is_ok_and(|count| count > DATABASES_MAX.into()) => is_of_redis,
        (_, [value]) => is_of_redis && value.is_empty(),
        _ => false,
    };
    Ok(is_directive.then(|| Flag { directive: Directive { name, values, origin: ORIGIN.into() }, count }))
}

/// How many words are the values of a flag. An address or a rule may begin with a dash, as one of our short options does.
fn values_count(name: &str, behind: &[String]) -> usize {
    if !names::takes_many(name) {
        return behind.len().min(1);
    }
    let is_short = |word: &str| word.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    let count = behind.iter().take_while(|word| !word.starts_with("--") && !is_short(word)).count();
    // `--user NAME -v` is ours. Behind a first rule, `-get` is another rule: as an option it would leave the command allowed.
    if name == "user" && count > 1 { behind.iter().take_while(|word| !word.starts_with("--")).count() } else { count }
}

/// The origin of a flag, where a directive of a file has its line.
pub(super) const ORIGIN: &str = "command line";
