//! The options that were given, one by one, each with the variable or the line of the file that it came from.
//!
//! ```text
//!   -vv -m 1g -o idle_timeout=5,modern   -->   verbose "1" | verbose "1" | memory_size "1g" | idle_timeout "5" | extended "modern"
//! ```
//!
//! Lives here: words to settings, memcached's `-o`. Not here: lines to words (`file`), the meaning of values (`values`).

#[cfg(feature = "program")]
use clap::{ArgAction, Command};

use super::table::{self, Bounds, Extended, ROWS, Row, Takes};
use super::{Refusal, mistakes};

/// One option with one value.
pub(super) struct Setting {
    /// The name of its row.
    pub name: &'static str,
    /// For a switch, how often it was given; 0 turns it off.
    pub value: String,
    /// `PBCACHE_PORT` or `node.conf, line 3`; `None` on the command line.
    pub origin: Option<String>,
    /// The name under which `-o` has given it.
    pub extended: Option<String>,
}

impl Setting {
    pub fn new(name: &'static str, value: impl ToString) -> Self {
        Self { name, value: value.to_string(), origin: None, extended: None }
    }

    /// A sentence about this setting, behind its origin.
    pub fn refusal(&self, sentence: &str) -> Refusal {
        Refusal::Wrong(self.origin.as_ref().map_or(sentence.into(), |origin| format!("{origin}: {sentence}")))
    }
}

/// The table's parser, in which a switch may also have a value: `--daemon=false`.
#[cfg(feature = "program")]
pub(super) fn parser() -> Command {
    table::parser().mut_args(|argument| match argument.get_action() {
        ArgAction::SetTrue | ArgAction::Count => {
            argument.action(ArgAction::Append).num_args(0..=1).require_equals(true).default_missing_value("yes")
        }
        _ => argument,
    })
}

/// The settings of a command line, whose first word is the program.
#[cfg(feature = "program")]
pub(super) fn parse(parser: &mut Command, words: &[String]) -> Result<Vec<Setting>, Refusal> {
    let words = mistakes::attach_values(words);
    let matches = parser.try_get_matches_from_mut(&words).map_err(|error| mistakes::refusal(&error, &words))?;
    if let Some((short, name, reason)) = table::REFUSED.iter().find(|(_, name, _)| matches.value_source(name).is_some()) {
        return Err(Refusal::Wrong(format!("option -{short} (--{name}) is refused: {reason}.")));
    }
    let mut settings = Vec::new();
    for row in ROWS {
        let values = || matches.get_many::<String>(row.name).into_iter().flatten();
        match row.takes {
            Takes::Nothing | Takes::Count => {
                for value in values() {
                    settings.push(Setting::new(row.name, switch_count(row, Some(value)).map_err(Refusal::Wrong)?));
                }
            }
            Takes::Many(_) if row.name == "extended" => {
                for word in values().flat_map(|value| value.split(',')).filter(|word| !word.is_empty()) {
                    settings.push(extended(word).map_err(Refusal::Wrong)?);
                }
            }
            Takes::One(_) | Takes::Many(_) => {
                settings.extend(values().map(|value| Setting::new(row.name, on_or_off(row, value))))
            }
        }
    }
    Ok(settings)
}

/// The settings of a piece of a command line, from a file or a variable.
#[cfg(feature = "program")]
pub(super) fn parse_words(parser: &mut Command, mut words: Vec<String>) -> Result<Vec<Setting>, String> {
    words.insert(0, "pbcache".into());
    parse(parser, &words).map_err(|refusal| match refusal {
        Refusal::Wrong(sentence) => sentence,
        Refusal::Print(_) => "--help and --version work only on the command line; remove them.".into(),
    })
}

/// The setting that a program gives to its embedded node.
pub(super) fn of_embedded(name: &str, value: &str) -> Result<Setting, String> {
    let name = name.trim_start_matches("--");
    let row = mistakes::row_of(&format!("--{name}"))
        .ok_or_else(|| format!("option --{name} is unknown; `pbcache --help` lists the options."))?;
    match row.takes {
        _ if OF_PROCESS.contains(&row.name) => {
            Err(format!("option --{} belongs to the program pbcache, not to a node inside another one; remove it.", row.name))
        }
        Takes::Nothing | Takes::Count => {
            Ok(Setting::new(row.name, switch_count(row, Some(value).filter(|value| !value.is_empty()))?))
        }
        Takes::One(_) | Takes::Many(_) => Ok(Setting::new(row.name, value)),
    }
}

fn switch_count(row: &Row, value: Option<&str>) -> Result<u8, String> {
    let Some(value) = value else { return Ok(1) };
    boolean(value)
        .map(u8::from)
        .or_else(|| value.parse().ok().filter(|_| row.takes == Takes::Count))
        .ok_or_else(|| format!("option --{} has the value '{value}'; expected yes or no.", row.name))
}

pub(super) fn boolean(value: &str) -> Option<bool> {
    match value.to_ascii_lowercase().as_str() {
        "yes" | "true" | "on" | "1" => Some(true),
        "no" | "false" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// `true`, `no` and their relatives as the word `on` or `off`, if the option has it. YAML turns these words into `true` and `false`.
fn on_or_off<'a>(row: &Row, value: &'a str) -> &'a str {
    let Bounds::Words(words) = row.bounds else { return value };
    boolean(value).map(|is_on| if is_on { "on" } else { "off" }).filter(|word| words.contains(word)).unwrap_or(value)
}

/// One `NAME[=VALUE]` of `-o`: the option that it stands for, or only its name if it has no effect.
fn extended(word: &str) -> Result<Setting, String> {
    let (name, value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
    let value = value.map(|value| super::tls::from_memcached(name, value));
    let within = |row: &Row| match value {
        Some(text) if row.read(text).is_some() => Ok(text),
        Some(text) => Err(format!("option -o {name} has the value '{text}'; expected {}.", row.bounds)),
        None => Err(format!("option -o {name} needs a value; expected {}.", row.bounds)),
    };
    match table::extended(name) {
        Some(Extended::Option(option)) => {
            let value = if option == "flash" { super::flash::of_ext_path(value)? } else { within(table::find(option))? };
            Ok(Setting { extended: Some(name.into()), ..Setting::new(option, value) })
        }
        Some(Extended::InertValue(bounds)) => {
            within(&Row { bounds, ..*table::find("extended") }).map(|_| Setting::new("extended", name))
        }
        Some(Extended::Inert) => Ok(Setting::new("extended", name)),
        Some(Extended::Refused(reason)) => Err(format!("option -o {name} is refused: {reason}.")),
        None => Err(format!("option -o has no setting '{name}'; `memcached --help` lists the settings.")),
    }
}

/// Options that only `main` carries out, or that need the parser of command lines.
const OF_PROCESS: &[&str] = &[
    "config",
    "daemon",
    "log_format",
    "drain_delay",
    "enable_coredumps",
    "extended",
    "left_file",
    "license",
    "lock_memory",
    "pidfile",
    "takeover",
    "user",
    "verbose",
];
