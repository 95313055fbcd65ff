//! `--config FILE`: options in the forms in which people keep them.
//!
//! ```text
//!   memory_size = 1GB      memory-size 1g      --memory_size=1g      a name and its value
//!   -m 1024 -v                                                       a piece of a command line: Debian's memcached.conf
//!   CACHESIZE="1024"       OPTIONS="-l ::1"                          Red Hat's sysconfig/memcached
//! ```
//!
//! Each line becomes words for the parser of the command line, so both know the same names and give the same errors.
//!
//! Lives here: the syntax of lines, line numbers in errors. Not here: encodings (`runtime::os::text_file`), words to settings
//! (`settings`), values (`values`), a redis.conf (`redis_conf`).

use std::path::Path;

use clap::Command;

use super::Refusal;
use super::mistakes;
use super::redis_conf::names;
use super::settings::{Setting, parse_words};
use super::table::{Bounds, Row, Takes};
use crate::runtime::os::text_file::{Kinds, TextFile};

/// A configuration file that has been read. The default stands for no file.
#[derive(Default)]
pub(super) struct ConfigFile {
    pub settings: Vec<Setting>,
    /// Lines that were accepted without effect, for the log.
    pub notices: Vec<String>,
}

impl ConfigFile {
    /// Reads the file that `config` names.
    pub fn read(config: &Setting, parser: &mut Command) -> Result<Self, Refusal> {
        let path = &config.value;
        let text = read_text(path).map_err(|why| config.refusal(&format!("--config {path} {why}.")))?;
        let mut file = Self::default();
        (1..).zip(text.lines()).try_for_each(|(number, line)| file.add_line(parser, path, number, line))?;
        Ok(file)
    }

    pub fn add_line(&mut self, parser: &mut Command, path: &str, number: usize, line: &str) -> Result<(), Refusal> {
        let origin = format!("{path}, line {number}");
        match parse_line(parser, line.trim()).map_err(|sentence| Refusal::Wrong(format!("{origin}: {sentence}")))? {
            Line::Ignored(name) => self.notices.push(format!("{name} ({path}:{number})")),
            Line::Settings(found) => {
                self.settings.extend(found.into_iter().map(|setting| Setting { origin: Some(origin.clone()), ..setting }));
            }
        }
        Ok(())
    }
}

/// The text of a file with plain line ends, or the end of a sentence about the file.
pub(super) fn read_exact(path: &str) -> Result<String, String> {
    let bytes = TextFile::read(Path::new(path), Kinds::Regular, FILE_BYTES_MAX)?.text()?;
    // Lossy, because a comment may be in any encoding.
    let text = String::from_utf8_lossy(&bytes);
    if text.contains(|letter: char| letter.is_control() && !letter.is_whitespace()) {
        return Err("holds binary data or control characters; name a text file with one option on each line".into());
    }
    Ok(text.into_owned())
}

/// The text of a file, with plain spaces and quotes.
fn read_text(path: &str) -> Result<String, String> {
    // Lines that were copied from a web page or a word processor bring its typography along.
    let plain = |letter| match letter {
        '\u{200b}' => None,
        '\r' => Some('\n'),
        '\u{a0}' => Some(' '),
        '“' | '”' => Some('"'),
        '‘' | '’' => Some('\''),
        _ => Some(letter),
    };
    Ok(read_exact(path)?.chars().filter_map(plain).collect())
}

enum Line {
    Settings(Vec<Setting>),
    /// `-d` and `logfile`: Debian's memcached.conf has both, and its systemd unit skips both.
    Ignored(&'static str),
}

fn parse_line(parser: &mut Command, line: &str) -> Result<Line, String> {
    let words = if line.starts_with(';') { Vec::new() } else { split(line)? };
    let is_option = |word: &String| word.starts_with('-');
    let settings = match &words[..] {
        [] => Vec::new(),
        [word] if word == "[pbcache]" => Vec::new(),
        [word] if word == "-d" => return Ok(Line::Ignored("-d")),
        [first, rest @ ..] if is_option(first) && (!first.starts_with("--") || rest.iter().any(is_option)) => {
            parse_words(parser, words)?
        }
        _ => match name_and_values(line)? {
            (name, _) if name == "logfile" => return Ok(Line::Ignored("logfile")),
            (name, values) => parse_named(parser, &name, &values)?,
        },
    };
    for setting in &settings {
        if ["config", "license"].contains(&setting.name) {
            return Err(format!("option --{} works only on the command line; remove it.", setting.name));
        }
        mistakes::check_bounds(setting.name, &setting.value).map_err(|mistake| mistake.sentence)?;
    }
    Ok(Line::Settings(settings))
}

/// Words as a shell splits them, without the comment. Nothing is expanded.
fn split(text: &str) -> Result<Vec<String>, String> {
    let words = shlex::split(text).ok_or("the line ends inside quotes or with a backslash; keep each option on one line.")?;
    if words.iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER)) {
        return Err("the line is not valid UTF-8; save the file as UTF-8.".into());
    }
    Ok(words)
}

/// The name is spelled as in the table. A colon separates only if it touches the name: `ip ::1` is an address.
fn name_and_values(line: &str) -> Result<(String, Vec<String>), String> {
    let line = line.strip_prefix("--").unwrap_or(line);
    let (name, rest) = line.split_at(line.find([' ', '\t', '=', ':']).unwrap_or(line.len()));
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        return Err("the line does not begin with an option; write `name = value`, or put # before a comment.".into());
    }
    let values = rest.strip_prefix(':').or_else(|| rest.trim_start().strip_prefix('=')).unwrap_or(rest);
    let words = split(values)?;
    // A template whose variable was not set must not turn a switch on.
    if values != rest && words.is_empty() && !name.eq_ignore_ascii_case("options") {
        return Err(format!("option --{name} needs a value."));
    }
    Ok((name.to_ascii_lowercase().replace('-', "_"), words))
}

fn parse_named(parser: &mut Command, name: &str, values: &[String]) -> Result<Vec<Setting>, String> {
    let option = match name {
        "options" => return parse_words(parser, split(&values.join(" "))?),
        "cachesize" => "--memory_size".into(),
        "maxconn" => "--conn_limit".into(),
        _ if names::find(name).is_some() && !names::is_own(name) => {
            let name = name.replace('_', "-");
            return Err(format!("'{name}' is a directive of Redis; write it as in a redis.conf: `{name} VALUE`."));
        }
        _ => format!("--{name}"),
    };
    match mistakes::row_of(&option) {
        Some(row) if !values.is_empty() => parse_words(parser, vec![format!("{option}={}", one_value(row, values)?)]),
        // A switch needs no value. The parser has the sentences for an unknown name and a missing value.
        _ => parse_words(parser, vec![option]),
    }
}

/// The words behind a name as the one value that the command line would have.
fn one_value(row: &Row, values: &[String]) -> Result<String, String> {
    let has_unit = matches!(row.bounds, Bounds::Size(..) | Bounds::Megabytes(_)) || row.unit_ms().is_some();
    match (row.takes, row.bounds, values) {
        (Takes::Many(_), ..) => Ok(values.join(",")),
        (Takes::Nothing | Takes::Count, ..) => Ok(values.join(" ")),
        (_, Bounds::Words(_), [value]) => Ok(value.to_ascii_lowercase()),
        (_, _, [_, unit]) if has_unit && (unit == "%" || unit.chars().all(char::is_alphabetic)) => Ok(values.concat()),
        (_, _, [value]) => Ok(value.clone()),
        _ => Err(format!(
            "option --{} takes one value; put quotes around a value with spaces, and # before a comment.",
            row.name
        )),
    }
}

/// Twice a redis.conf with all its comments.
const FILE_BYTES_MAX: usize = 256 << 10;
/// A longer word is no mistyped option, and is not repeated in an error.
pub(super) const NAME_BYTES_MAX: usize = 64;
