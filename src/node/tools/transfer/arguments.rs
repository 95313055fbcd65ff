//! The command lines of `pbcache import` and `pbcache export`.
//!
//! A password comes from a file or from the environment, never from a word that `ps` would show.
//!
//! Lives here: options, help, and the reading of passwords and certificates. Not here: any connection (`connection`).

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use super::connection::{Access, Endpoint};
use crate::limits::DATABASES_MAX;
use crate::node::options::{Refusal, with_port};
use crate::node::tools::usage;
use crate::runtime::os::text_file::{Kinds, TextFile};
use crate::runtime::tls::client;

pub(super) struct Import {
    pub sources: Sources,
    /// `None` with `--check`, which writes nothing.
    pub node: Option<Endpoint>,
    pub follows: bool,
    /// `--skip`.
    pub may_skip: bool,
    /// `--allow_eviction`.
    pub may_evict: bool,
    pub databases: DatabaseMap,
}

/// At least one source, and all of one kind.
pub(super) enum Sources {
    /// Files, folders, or `-`.
    Files(Vec<PathBuf>),
    /// Redis or Valkey.
    Redis(Vec<Endpoint>),
    Memcached(Vec<Endpoint>),
}

/// `--database`: the node's number for each database of the source.
#[derive(Clone, Default)]
pub(super) struct DatabaseMap {
    targets: BTreeMap<u64, u64>,
    /// The database that the sources' URLs name. Their others are left out.
    pub only: Option<u64>,
}

pub(super) struct Export {
    pub file: PathBuf,
    pub node: Endpoint,
    /// `--for`.
    pub family: Option<Family>,
    /// `--for pbcache`: the file has Redis' forms, and client flags too.
    pub is_backup: bool,
    /// `--replace`.
    pub replaces: bool,
    /// `--skip`.
    pub may_skip: bool,
}

/// The two families write hashes with expiring fields differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    /// As 7.0, and its streams do not count added and read entries.
    Redis62,
    /// Lacks such hashes, and the active times of consumers.
    Redis70,
    Redis,
    Valkey,
}

pub(in crate::node::tools) fn import_command() -> Command {
    let detail = "SOURCE is an RDB file, an append-only file or folder, - for standard input, or a live server: redis://HOST:PORT, \
                  rediss:// with TLS, valkey://, valkeys://, unix:///PATH, memcached://. /N behind the port takes one database. \
                  Keys of the same names are replaced, except by memcached's items.";
    let summary = "Load the data of Redis, Valkey or memcached into a node or a ring.";
    usage::command("import", "pbcache import SOURCE... --node HOST:PORT [OPTIONS]", summary, detail)
        .arg(Arg::new("SOURCE").num_args(1..).action(ArgAction::Append).required(true).value_hint(ValueHint::AnyPath))
        .arg(node_option())
        .arg(usage::switch(
            "check",
            "Write nothing. Show the data, the parts that cannot be carried, and the options that a node needs.",
        ))
        .arg(usage::switch("skip", "Leave out and count the data that cannot be carried, instead of stopping."))
        .arg(usage::switch("allow_eviction", "Only warn if the node evicts keys, as a full cache may."))
        .arg(usage::switch("follow", "Stay in step with a live Redis or Valkey until the switch."))
        .arg(
            option("database", "N=M", "Store the source's database N in the node's database M.".into())
                .action(ArgAction::Append),
        )
        .args(NODE.options())
        .args(SOURCE.options())
        .after_help("Exit code: 0 if all data has arrived or was left out by --skip or --allow_eviction, 1 if not, 2 for a wrong command line.")
}

pub(in crate::node::tools) fn export_command() -> Command {
    let detail = "The file is not of one instant, so pause the writers first.";
    let summary = "Write the keys of a node or a ring into an RDB file that Redis and Valkey load.";
    let family = "The server that is to load the file. Hashes with expiring fields need this choice, and so may streams for an older Redis. \
                  With pbcache it is a backup for `pbcache import`, and keeps client flags.";
    usage::command("export", "pbcache export FILE --node HOST:PORT [OPTIONS]", summary, detail)
        .arg(Arg::new("FILE").required(true).value_hint(ValueHint::FilePath))
        .arg(node_option())
        .arg(option("for", "SERVER", family.into()).value_parser(["redis", "valkey", "redis-7.0", "redis-6.2", "pbcache"]))
        .arg(usage::switch("replace", "Replace FILE if it exists."))
        .arg(usage::switch("skip", "Leave out and count the data that cannot be carried, instead of stopping."))
        .args(NODE.options())
        .after_help("Exit code: 0 if the file is complete, 1 if not, 2 for a wrong command line.")
}

impl Import {
    pub fn parse(words: impl Iterator<Item = String>) -> Result<Self, Refusal> {
        Self::of(&matches(import_command(), words)?).map_err(Refusal::Wrong)
    }

    fn of(given: &ArgMatches) -> Result<Self, String> {
        let all = |name| given.get_many::<String>(name).into_iter().flatten().map(String::as_str);
        let words: Vec<&str> = all("SOURCE").collect();
        let sources = Sources::of(&words, given)?;
        let (checks, follows) = (given.get_flag("check"), given.get_flag("follow"));
        if follows && !matches!(sources, Sources::Redis(_)) {
            return Err("--follow needs a live Redis or Valkey; give redis://HOST:PORT as the source".into());
        }
        if follows && checks {
            return Err("--check writes nothing, so it cannot follow; leave out one of them".into());
        }
        if follows && given.get_flag("allow_eviction") {
            return Err("the switch of --follow needs all keys on the node; leave out --allow_eviction".into());
        }
        let node = if checks { None } else { Some(node(given)?) };
        Ok(Self {
            sources,
            node,
            follows,
            may_skip: given.get_flag("skip"),
            may_evict: given.get_flag("allow_eviction"),
            databases: DatabaseMap::of(all("database"), &words)?,
        })
    }
}

impl Sources {
    fn of(words: &[&str], given: &ArgMatches) -> Result<Self, String> {
        if !words.iter().any(|word| word.contains("://")) {
            return Ok(Self::Files(words.iter().map(PathBuf::from).collect()));
        }
        let is_memcached = |word: &&str| word.starts_with("memcached://");
        if !words.iter().all(|word| word.contains("://") && is_memcached(word) == is_memcached(&words[0])) {
            return Err(
                "the sources are of different kinds; import files, Redis servers and memcached servers separately".into()
            );
        }
        // A password may come through a pipe, which can be read only once.
        let has_tls = words.iter().any(|word| word.starts_with("rediss://") || word.starts_with("valkeys://"));
        let access = SOURCE.access(given, has_tls)?;
        let servers = words.iter().map(|url| server(url, access.clone())).collect::<Result<_, _>>()?;
        Ok(if is_memcached(&words[0]) { Self::Memcached(servers) } else { Self::Redis(servers) })
    }
}

/// The number at the end of `redis://HOST/N`, and the URL without it.
fn split_database(url: &str) -> (&str, Option<u64>) {
    let is_of_redis = url.contains("://") && (url.starts_with("redis") || url.starts_with("valkey"));
    let split = url.rsplit_once('/').filter(|(rest, _)| is_of_redis && !rest.ends_with('/'));
    split.and_then(|(rest, number)| Some((rest, Some(number.parse().ok()?)))).unwrap_or((url, None))
}

fn only_database(sources: &[&str]) -> Result<Option<u64>, String> {
    let mut numbers = sources.iter().map(|url| split_database(url).1);
    let first = numbers.next().flatten();
    if numbers.all(|number| number == first) {
        Ok(first)
    } else {
        Err("the sources name different databases; import each by itself".into())
    }
}

/// Reads `SCHEME://[USER@]HOST[:PORT][/N]` or `unix://PATH`. No error repeats the URL, which may hold a password.
fn server(url: &str, mut access: Access) -> Result<Endpoint, String> {
    let (port, rest) = match split_database(url).0.split_once("://") {
        Some(("unix", path)) if path.starts_with('/') => return Ok(Endpoint { address: path.into(), access }),
        Some(("redis" | "rediss" | "valkey" | "valkeys", rest)) => (6379, rest),
        Some(("memcached", rest)) => (11211, rest),
        _ => {
            return Err(
                "a source has an unknown scheme; use redis://, rediss://, valkey://, valkeys://, memcached:// or unix:///PATH"
                    .into(),
            );
        }
    };
    let (user, host) = rest.rsplit_once('@').map_or((None, rest), |(user, host)| (Some(user), host));
    if user.is_some_and(|user| user.contains(':')) {
        return Err(format!("other users can see a password in a URL; give {}", SOURCE.password_remedy));
    }
    let host = host.trim_end_matches('/');
    if host.is_empty() || host.contains(['/', '?']) {
        return Err("a source's URL is not understood; write it as redis://HOST:PORT, with /N for one database".into());
    }
    access.user = user.map(String::from).or(access.user);
    Ok(Endpoint { address: with_port(host, port), access })
}

impl DatabaseMap {
    fn of<'a>(words: impl Iterator<Item = &'a str>, sources: &[&str]) -> Result<Self, String> {
        let mut map = BTreeMap::new();
        for word in words.flat_map(|word| word.split(',')) {
            let pair = word.split_once('=').and_then(|(source, target)| source.parse().ok().zip(target.parse().ok()));
            let (source, target) = pair.filter(|(_, target)| *target < u64::from(DATABASES_MAX)).ok_or_else(|| {
                format!(
                    "'{}' is not valid for --database; give two numbers as in 0=1, the second below {DATABASES_MAX}",
                    word.escape_debug()
                )
            })?;
            if map.insert(source, target).is_some() {
                return Err(format!("--database names the source's database {source} twice; keep one"));
            }
        }
        Ok(Self { targets: map, only: only_database(sources)? })
    }

    pub fn includes(&self, source: u64) -> bool {
        self.only.is_none_or(|only| only == source)
    }

    pub fn target_of(&self, source: u64) -> u64 {
        self.targets.get(&source).copied().unwrap_or(source)
    }
}

impl Export {
    pub fn parse(words: impl Iterator<Item = String>) -> Result<Self, Refusal> {
        let given = matches(export_command(), words)?;
        Ok(Self {
            file: text(&given, "FILE").unwrap_or_default().into(),
            node: node(&given).map_err(Refusal::Wrong)?,
            family: text(&given, "for").map(|name| match name {
                "valkey" => Family::Valkey,
                "redis-6.2" => Family::Redis62,
                "redis-7.0" => Family::Redis70,
                _ => Family::Redis,
            }),
            is_backup: text(&given, "for") == Some("pbcache"),
            replaces: given.get_flag("replace"),
            may_skip: given.get_flag("skip"),
        })
    }
}

/// One end of a transfer. Both ends have the same options, those of the source behind a prefix.
struct Side {
    prefix: &'static str,
    noun: &'static str,
    variable: &'static str,
    password_remedy: &'static str,
}

const NODE: Side =
    Side { prefix: "", noun: "node", variable: "PBCACHE_PASSWORD", password_remedy: "--password_file or PBCACHE_PASSWORD" };
const SOURCE: Side = Side {
    prefix: "source_",
    noun: "source",
    variable: "PBCACHE_SOURCE_PASSWORD",
    password_remedy: "--source_password_file or PBCACHE_SOURCE_PASSWORD",
};

impl Side {
    fn options(&self) -> [Arg; 6] {
        let Self { prefix, noun, variable, .. } = self;
        let own = |name: &str, value, help| option(&format!("{prefix}{name}"), value, help);
        let file = |name, help| own(name, "FILE", help).value_hint(ValueHint::FilePath);
        [
            own("user", "NAME", format!("User at the {noun}.")),
            file(
                "password_file",
                format!("File with the password for the {noun} in its first line. Without it, {variable} is read."),
            ),
            named(&format!("{prefix}tls"), format!("Connect to the {noun} with TLS. The next three options imply it."))
                .action(ArgAction::SetTrue),
            file("tls_ca", format!("Authorities that sign the {noun}'s certificate, in place of the machine's.")),
            file("tls_cert", format!("Client certificate for the {noun}.")),
            file("tls_key", format!("Private key of --{prefix}tls_cert, if that file lacks it.")),
        ]
    }

    fn access(&self, given: &ArgMatches, has_tls: bool) -> Result<Access, String> {
        let prefix = self.prefix;
        let own = |name: &str| text(given, &format!("{prefix}{name}"));
        let [authorities, certificate, key] = ["tls_ca", "tls_cert", "tls_key"].map(|name| own(name).map(Path::new));
        if key.is_some() && certificate.is_none() {
            return Err(format!("--{prefix}tls_key needs its certificate; give --{prefix}tls_cert"));
        }
        let has_tls = has_tls || given.get_flag(&format!("{prefix}tls")) || authorities.or(certificate).is_some();
        let password = match own("password_file") {
            Some(path) => Some(password(Path::new(path)).map_err(|why| format!("--{prefix}password_file {path} {why}"))?),
            None => std::env::var_os(self.variable).map(OsStringExt::into_vec).filter(|password| !password.is_empty()),
        };
        Ok(Access {
            user: own("user").map(String::from),
            password,
            tls: has_tls.then(|| client::config(&client::Files { authorities, certificate, key })).transpose()?,
            password_remedy: self.password_remedy,
        })
    }
}

fn password(path: &Path) -> Result<Vec<u8>, String> {
    let text = TextFile::read(path, Kinds::AlsoPipes, PASSWORD_FILE_BYTES_MAX)?.text()?;
    let line = text.split(|byte| *byte == b'\n').next().filter(|line| !line.is_empty());
    line.map(Vec::from).ok_or_else(|| "has an empty first line; put the password there".into())
}

fn node(given: &ArgMatches) -> Result<Endpoint, String> {
    let address = text(given, "node").ok_or("the node is missing; give --node HOST:PORT")?;
    let address = match address.strip_prefix("unix://").unwrap_or(address) {
        url if url.contains("://") || (url.contains('@') && !url.contains('/')) => {
            return Err("--node takes HOST:PORT or a unix socket, not a URL; give TLS and the password by their options".into());
        }
        path if path.contains('/') => path.into(),
        host => with_port(host, 11211),
    };
    Ok(Endpoint { address, access: NODE.access(given, false)? })
}

fn node_option() -> Arg {
    option("node", "HOST:PORT", "The node, or any node of the ring. The path of its unix socket works too.".into())
}

fn option(name: &str, value: &'static str, help: String) -> Arg {
    named(name, help).value_name(value)
}

/// A name may also be written with dashes, as those of a node's options.
fn named(name: &str, help: String) -> Arg {
    let dashed = name.contains('_').then(|| name.replace('_', "-"));
    Arg::new(name.to_string()).long(name.to_string()).aliases(dashed).help(help)
}

fn text<'a>(given: &'a ArgMatches, name: &str) -> Option<&'a str> {
    given.get_one::<String>(name).map(String::as_str)
}

fn matches(command: Command, words: impl Iterator<Item = String>) -> Result<ArgMatches, Refusal> {
    let hint = format!("see `pbcache {} --help`.", command.get_name());
    command.no_binary_name(true).try_get_matches_from(words).map_err(|error| usage::refusal(&error, &hint))
}

const PASSWORD_FILE_BYTES_MAX: usize = 64 << 10;
