//! Mistakes in options: forgiven where the meaning is plain, else one sentence with the likely remedy.
//!
//! Lives here: sentences for wrong words and values. Not here: relations of options (`options`), line numbers (`file`).

#[cfg(feature = "program")]
use clap::error::{ContextKind, ContextValue, ErrorKind};

#[cfg(feature = "program")]
use super::redis_conf::names;
use super::table::{self, ROWS, Row, Takes};
use super::{Refusal, help, settings};

/// A wrong value or a conflict, with enough about its cause to find its variable, or its line in a file.
pub(super) struct Mistake {
    pub sentence: String,
    /// The options that take part, the likeliest culprit first.
    pub options: Vec<&'static str>,
    /// The wrong one among the values of a repeated option.
    pub value: Option<String>,
}

pub(super) fn wrong(name: &str, value: &str) -> Mistake {
    let row = table::find(name);
    let sentence = format!("option --{name} has the value '{value}'; expected {}.", row.allowed());
    Mistake { sentence, options: vec![row.name], value: Some(value.into()) }
}

pub(super) fn conflict<T>(options: &[&'static str], sentence: String) -> Result<T, Mistake> {
    Err(Mistake { sentence, options: options.into(), value: None })
}

pub(super) fn check_bounds(name: &str, value: &str) -> Result<(), Mistake> {
    table::find(name).read(value).map(drop).ok_or_else(|| wrong(name, value))
}

/// Adds the program's name where an embedding program gave options only, and reads `help` and `version` as those options.
pub(super) fn forgive(mut words: Vec<String>) -> Vec<String> {
    if words.first().is_some_and(|word| word.starts_with("--") || word.split(' ').next().and_then(row_of).is_some()) {
        words.insert(0, "pbcache".into());
    }
    if let Some(word) = words.get_mut(1).filter(|word| matches!(word.as_str(), "help" | "version")) {
        word.insert_str(0, "--");
    }
    words
}

/// Takes a final `>> FILE 2>&1` away. Some files of options have it for a shell, systemd passes it on, and memcached ignores it.
pub(super) fn take_redirection(words: &mut Vec<String>) -> Option<String> {
    let end = words.len() - usize::from(words.last()? == "2>&1");
    let [.., before, arrow, _] = &words[..end] else { return None };
    let is_value = last_option(before).is_some_and(|row| !row.value().is_empty()) || before == "--requirepass";
    (arrow == ">>" && !is_value).then(|| words.split_off(end - 2).join(" "))
}

/// Reads `"-m 64"` and `"--port 1"` as an option with its value: Helm charts for memcached give both in one word. Values stay as they are.
pub(super) fn attach_values(words: &[String]) -> Vec<String> {
    let mut is_value_next = false;
    let attach = |word: &String| {
        if std::mem::take(&mut is_value_next) {
            return word.clone();
        }
        is_value_next = last_option(word).is_some_and(|row| !row.value().is_empty());
        match word.trim_end().split_once(char::is_whitespace) {
            Some((option, value)) if last_option(option).is_some() => format!("{option}={}", value.trim_start()),
            _ => word.clone(),
        }
    };
    words.iter().map(attach).collect()
}

/// The option with which a word ends, if the word holds no value: `--port`, `-p`, `-vp`.
pub(super) fn last_option(word: &str) -> Option<&'static Row> {
    if word.starts_with("--") {
        return row_of(word);
    }
    let mut rows = word.strip_prefix('-')?.chars().map(|letter| ROWS.iter().find(|row| row.short == Some(letter)));
    let last = rows.next_back()?;
    last.filter(|_| rows.all(|row| row.is_some_and(|row| row.value().is_empty())))
}

/// clap's error about these words, as one sentence.
#[cfg(feature = "program")]
pub(super) fn refusal(error: &clap::Error, words: &[String]) -> Refusal {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.split_whitespace().next().unwrap_or_default(),
        _ => "",
    };
    let argument = context(ContextKind::InvalidArg).trim_end_matches("...");
    Refusal::Wrong(match error.kind() {
        // clap reports `-h` and `--help` alike.
        ErrorKind::DisplayHelp if !words.iter().any(|word| word == "--help") => return Refusal::Print(help::short()),
        // The help of `settings::parser` would show a value behind each switch.
        ErrorKind::DisplayHelp => return Refusal::Print(table::parser().render_help().to_string()),
        ErrorKind::DisplayVersion => return Refusal::Print(error.to_string()),
        ErrorKind::UnknownArgument if argument.starts_with('-') => {
            let of_redis = argument.strip_prefix("--").and_then(names::similar).filter(|name| !names::is_own(name));
            match of_redis.or(row_of(context(ContextKind::SuggestedArg)).map(|row| row.name)) {
                Some(name) => format!("option {argument} is unknown; did you mean --{name}?"),
                None => format!("option {argument} is unknown; `pbcache --help` lists the options."),
            }
        }
        ErrorKind::UnknownArgument => stray(argument, words),
        ErrorKind::InvalidValue | ErrorKind::TooFewValues => format!("option {argument} needs a value."),
        ErrorKind::TooManyValues => format!("option {argument} takes no value."),
        _ => format!("the command line cannot be read: {}.", error.kind()),
    })
}

/// The sentence for a word that is neither an option nor a value. Most often it is the second half of a value.
fn stray(word: &str, words: &[String]) -> String {
    let mut before = words.array_windows().filter(|[_, next]| *next == word).filter_map(|[option, _]| row_of(option));
    if let Some(switch) = before.find(|row| row.value().is_empty() && settings::boolean(word).is_some()) {
        return format!("'{word}' is not an option; did you mean --{}={word}?", switch.name);
    }
    let mut places = words.windows(3).filter(|three| three[2] == word);
    match places.find_map(|three| Some((row_of(&three[0])?, &three[1]))) {
        Some((Row { name, takes: Takes::One(_), .. }, value)) => {
            format!("option --{name} is followed by two words, '{value}' and '{word}'; give one value, without a space.")
        }
        Some((Row { name, takes: Takes::Many(_), .. }, value)) => {
            format!(
                "option --{name} is followed by two words, '{value}' and '{word}'; separate values by a comma, without a space."
            )
        }
        _ if word.ends_with(".conf") => format!("'{word}' is not an option; did you mean --config {word}?"),
        _ => format!("'{word}' is not an option; `pbcache --help` lists the options."),
    }
}

/// The option that a word names, in any of its spellings.
pub(super) fn row_of(word: &str) -> Option<&'static Row> {
    let name = word.strip_prefix("--").unwrap_or_default().replace('-', "_");
    let is_short = |short: char| word.chars().eq(['-', short]);
    ROWS.iter().find(|row| row.name == name || row.aliases.contains(&name.as_str()) || row.short.is_some_and(is_short))
}
