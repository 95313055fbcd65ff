//! The lines of a redis.conf and of the files that it includes. A line may also hold one of our own options.
//!
//! Lives here: telling such a file from ours, `include`, the number of values. Not here: quotes (`words`), our own lines (`file`).

use std::path::{Path, PathBuf};

use clap::Command;

use super::{names, words};
use crate::call::glob;
use crate::node::options::Refusal;
use crate::node::options::file::{self, ConfigFile, NAME_BYTES_MAX};
use crate::node::options::redis::Directive;
use crate::node::options::settings::Setting;

/// The lines that have been read so far.
pub(super) struct Lines<'a> {
    parser: &'a mut Command,
    pub own: ConfigFile,
    pub directives: Vec<Directive>,
    /// Redis changes its working directory at `dir`, so later includes are relative to that.
    folder: PathBuf,
    files_count: usize,
}

impl<'a> Lines<'a> {
    pub fn new(parser: &'a mut Command) -> Self {
        Self { parser, own: ConfigFile::default(), directives: Vec::new(), folder: PathBuf::new(), files_count: 0 }
    }

    pub fn read_config(&mut self, config: &Setting) -> Result<(), Refusal> {
        let path = &config.value;
        self.read(path, &file::read_exact(path).map_err(|why| config.refusal(&format!("--config {path} {why}.")))?)
    }

    fn read(&mut self, path: &str, text: &str) -> Result<(), Refusal> {
        for (number, line) in (1..).zip(text.lines()) {
            let origin = format!("{path}, line {number}");
            let wrong = |sentence: &str| Refusal::Wrong(format!("{origin}: {sentence}"));
            match Kind::of(line) {
                Kind::Comment => {}
                Kind::Own => self.own.add_line(self.parser, path, number, line)?,
                Kind::Unknown(word) => return Err(wrong(&unknown(word))),
                Kind::Directive(name) => {
                    let values = words::split(line).map_err(wrong)?.into_iter().skip(1).collect();
                    self.add(Directive { name, values, origin })?;
                }
            }
        }
        Ok(())
    }

    /// Adds a directive of a file or of the command line.
    pub fn add(&mut self, mut directive: Directive) -> Result<(), Refusal> {
        match (directive.name, &directive.values[..]) {
            ("user", [] | [_]) => {
                return Err(directive.refusal("it needs a name and rules; for the user of the process, write `user = NAME`"));
            }
            // A Compose file's list passes the quotes on.
            ("save", [value]) if ["\"\"", "''"].contains(&value.as_str()) => directive.values.clear(),
            (name, [value]) if names::takes_many(name) => {
                directive.values = value.split_whitespace().map(String::from).collect()
            }
            (name, _) if names::takes_many(name) => {}
            ("include", [_]) => return self.include(&directive),
            ("dir", [folder]) => self.folder.push(folder),
            (_, [_]) => {}
            (_, []) => return Err(directive.refusal("it needs a value")),
            _ => {
                return Err(directive.refusal("it takes one value; quote a value with spaces, and give a comment its own line"));
            }
        }
        self.directives.push(directive);
        Ok(())
    }

    fn include(&mut self, directive: &Directive) -> Result<(), Refusal> {
        for path in expand(&self.folder, &directive.value()).map_err(|why| directive.refusal(&why))? {
            self.files_count += 1;
            if self.files_count > INCLUDES_MAX {
                return Err(directive.refusal(&format!("more than {INCLUDES_MAX} files are included; let none include itself")));
            }
            let path = path.to_string_lossy();
            self.read(&path, &file::read_exact(&path).map_err(|why| directive.refusal(&format!("{path} {why}")))?)?;
        }
        Ok(())
    }
}

/// The line that makes a file a redis.conf. A file that was named without `--config` is one also if no line is ours alone.
pub(super) fn cause(config: &Setting, is_bare: bool) -> Option<String> {
    let text = file::read_exact(&config.value).ok()?;
    let is_only_of_redis = |line: &str| match Kind::of(line) {
        Kind::Directive("user") => line.split_whitespace().nth(2).is_some_and(|rule| rule != "#"),
        // memcached's files have it too.
        Kind::Directive("logfile") => false,
        Kind::Directive(name) => !names::is_own(name),
        _ => false,
    };
    match text.lines().position(is_only_of_redis) {
        Some(index) => Some(format!("{}, line {}", config.value, index + 1)),
        None => (is_bare && !text.lines().any(|line| matches!(Kind::of(line), Kind::Own))).then(|| config.value.clone()),
    }
}

enum Kind<'a> {
    Comment,
    Directive(&'static str),
    /// It has the form of a directive.
    Unknown(&'a str),
    Own,
}

impl<'a> Kind<'a> {
    fn of(line: &'a str) -> Self {
        let mut words = line.split_ascii_whitespace();
        let Some(first) = words.next().filter(|first| !first.starts_with('#')) else { return Self::Comment };
        let is_name = first.starts_with(char::is_alphabetic)
            && first.len() <= NAME_BYTES_MAX
            && first.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
        match names::find(first) {
            _ if names::is_own(first) && words.next().is_none_or(|second| second.starts_with('=')) => Self::Own,
            Some(name) => Self::Directive(name),
            None if is_name && !names::is_own(first) && !line.contains(" =") => Self::Unknown(first),
            None => Self::Own,
        }
    }
}

fn unknown(word: &str) -> String {
    match names::similar(word) {
        Some(name) => format!("the directive '{word}' is unknown; did you mean {name}?"),
        None => {
            format!("'{word}' is neither a directive of Redis 8.8 or Valkey 9.1 nor an option of `pbcache --help`; remove it.")
        }
    }
}

/// The files of an `include`, in the order of their names. A pattern may match none, as in Redis.
fn expand(base: &Path, pattern: &str) -> Result<Vec<PathBuf>, String> {
    let has_wildcard = |text: &str| text.contains(['*', '?', '[']);
    let (folder, name) = pattern.split_at(pattern.rfind('/').map_or(0, |slash| slash + 1));
    if has_wildcard(folder) {
        return Err("only the file's name may have wildcards; write one line for each folder".into());
    }
    if !has_wildcard(name) {
        return Ok(vec![base.join(pattern)]);
    }
    let folder = base.join(folder);
    let files = std::fs::read_dir(folder.join(".")).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let mut files: Vec<std::ffi::OsString> = match files {
        Ok(files) => files,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(format!("{} cannot be read: {error}; check its permissions", folder.display())),
    };
    let is_matched = |file: &[u8]| file.starts_with(b".") == name.starts_with('.') && glob::matches(name.as_bytes(), file);
    files.retain(|file| is_matched(file.as_encoded_bytes()));
    files.sort();
    Ok(files.into_iter().map(|file| folder.join(file)).collect())
}

/// Files that one start includes at most. This also bounds the depth of the recursion.
const INCLUDES_MAX: usize = 100;
