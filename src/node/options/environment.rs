//! Options from the environment: `PBCACHE_MEMORY_SIZE=1g` is `--memory_size=1g`.
//!
//! Other programs set variables with this prefix too, such as Kubernetes for a Service called pbcache. So an unknown name is no error.
//! Its value may be a secret, and is never repeated.
//!
//! Lives here: the names of the variables, and which of them count. Not here: their precedence (`options`), their values (`values`).

use std::collections::BTreeMap;
use std::ffi::OsString;

use clap::Command;

use super::Refusal;
use super::settings::{self, Setting};
use super::table::{ROWS, Row};

/// The variables with the prefix that may be meant as options. The default has none.
#[derive(Default)]
pub(in crate::node) struct Environment(BTreeMap<String, OsString>);

impl Environment {
    pub fn of_process() -> Self {
        let all = std::env::vars_os().filter_map(|(variable, value)| Some((variable.into_string().ok()?, value)));
        Self(all.filter(|(variable, value)| is_candidate(variable, value.to_string_lossy().trim())).collect())
    }

    /// The value for an option, without the line end that a mounted or generated value often has.
    pub fn value(&self, option: &str) -> Result<Option<&str>, Refusal> {
        let variable = variable_of(option);
        let Some(value) = self.0.get(&variable) else { return Ok(None) };
        let text = value.to_str().ok_or_else(|| Refusal::Wrong(format!("{variable} is not valid UTF-8; set it in UTF-8.")))?;
        Ok(Some(text.trim()))
    }

    /// The settings for the options that the command line lacks.
    pub(super) fn settings(&self, parser: &mut Command, command_line: &[Setting]) -> Result<Vec<Setting>, Refusal> {
        let is_open = |name: &str| command_line.iter().all(|given| given.name != name);
        let mut all = Vec::new();
        for row in rows().filter(|row| is_open(row.name)) {
            let Some(value) = self.value(row.name)? else { continue };
            let variable = variable_of(row.name);
            let found = settings::parse_words(parser, vec![format!("--{}={value}", row.name)])
                .map_err(|sentence| Refusal::Wrong(format!("{variable}: {sentence}")))?;
            // `-o` also stands for other options.
            let found = found.into_iter().filter(|setting| is_open(setting.name));
            all.extend(found.map(|setting| Setting { origin: Some(variable.clone()), ..setting }));
        }
        Ok(all)
    }

    /// memcached's file of SASL passwords, for a start with `-S` and no users of its own.
    pub(super) fn sasl_users(&self) -> Option<Setting> {
        let path = self.0.get(SASL_FILE)?.to_str()?;
        Some(Setting { origin: Some(SASL_FILE.into()), ..Setting::new("users_file", path) })
    }

    /// A warning for each variable that is nearly an option's.
    pub(super) fn remarks(&self) -> impl Iterator<Item = String> {
        let unknown = self.0.keys().filter(|variable| rows().all(|row| variable_of(row.name) != **variable));
        unknown.filter_map(|variable| {
            let meant = variable_of(similar_option(variable.get(PREFIX.len()..)?)?.name);
            Some(format!("the variable {} is not an option, and has no effect; did you mean {meant}?", variable.escape_debug()))
        })
    }
}

/// The options that have a variable. `--license` is a command.
fn rows() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().filter(|row| row.name != "license")
}

fn variable_of(option: &str) -> String {
    format!("{PREFIX}{}", option.to_ascii_uppercase())
}

/// Kubernetes and Docker's links set `PBCACHE_PORT=tcp://10.0.0.1:11211` for a service pbcache, and `PBCACHE_ADMIN_PORT` for pbcache-admin.
fn is_candidate(variable: &str, value: &str) -> bool {
    let is_link = variable.ends_with("_PORT") && ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    (variable.to_ascii_uppercase().starts_with(PREFIX) || variable == SASL_FILE) && !value.is_empty() && !is_link
}

/// The option for another spelling, an alias, a name without `_FILE` or `_SIZE`, or a name with one typing error.
///
/// The parser's suggestions are too loose for names that other programs may have set: it takes `bind` for `ringnode`.
fn similar_option(name: &str) -> Option<&'static Row> {
    let letters = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
    // Other images take a password in this way, and an operator must not believe that the node has one.
    let name = letters(name).replace("password", "requirepass");
    let is_spelling = |known: &&str| ["", "file", "size"].iter().any(|end| letters(known) == format!("{name}{end}"));
    let is_mistyped = |row: &&Row| row.name.len() > 3 && is_one_edit_apart(letters(row.name).as_bytes(), name.as_bytes());
    rows().find(|row| is_spelling(&row.name) || row.aliases.iter().any(is_spelling)).or_else(|| rows().find(is_mistyped))
}

/// Whether one letter is added, left out or replaced, or two neighbours are swapped.
pub(super) fn is_one_edit_apart(one: &[u8], other: &[u8]) -> bool {
    let same_count = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    let (one, other) = (&one[same_count..], &other[same_count..]);
    let is_swapped =
        matches!((one, other), ([a, b, rest @ ..], [c, d, other_rest @ ..]) if a == d && b == c && rest == other_rest);
    is_swapped || one.get(1..) == Some(other) || other.get(1..) == Some(one) || one.get(1..) == other.get(1..)
}

const PREFIX: &str = "PBCACHE_";
const SASL_FILE: &str = "MEMCACHED_SASL_PWDB";
