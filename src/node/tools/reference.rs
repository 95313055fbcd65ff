//! `pbcache man` and `pbcache completions SHELL`, made from the option table and the parsers of the subcommands.
//!
//! Lives here: the layout of the man page, hints for completing values. Not here: the descriptions (`options::table`, `operator`, `top`).

use clap::builder::{PossibleValuesParser, StyledStr};
use clap::{Arg, Command, ValueHint};
use clap_complete::Shell;
use roff::{Inline, Roff, bold, italic, roman};

use super::{backup, health, operator, top, transfer};
use crate::node::options::help;
use crate::node::options::table::{self, Bounds, ROWS, Row};

/// The man page pbcache(1), in roff.
pub fn man_page() -> String {
    let mut page = Roff::new();
    page.control("TH", ["PBCACHE", "1", "\"\"", concat!("pbcache ", env!("CARGO_PKG_VERSION"))]);
    // A hyphenated option cannot be searched for or copied.
    page.control("nh", []).control("ad", ["l"]);
    page.control("SH", ["NAME"]).text([roman("pbcache - in-memory cache for memcached, Redis and HTTP clients")]);
    page.control("SH", ["SYNOPSIS"]);
    verbatim(&mut page, help::USAGE.lines().map(str::trim));
    page.control("SH", ["DESCRIPTION"]).text(prose(DESCRIPTION)).control("SH", ["OPTIONS"]);
    for group in ROWS.chunk_by(|one, next| one.group == next.group) {
        page.control("SS", [group[0].group]);
        group.iter().for_each(|row| option(&mut page, &table::argument(row)));
    }
    subcommand(&mut page, operator::command());
    subcommand(&mut page, top::command());
    subcommand(&mut page, health::command());
    subcommand(&mut page, backup::command());
    subcommand(&mut page, backup::check_command());
    subcommand(&mut page, transfer::import_command());
    subcommand(&mut page, transfer::export_command());
    page.control("SH", ["EXAMPLES"]);
    verbatim(&mut page, help::EXAMPLES.lines().filter_map(|line| line.strip_prefix("  ")));
    for (heading, text) in LAST_SECTIONS {
        page.control("SH", [heading]).text(prose(text));
    }
    page.render()
}

fn subcommand(page: &mut Roff, mut command: Command) {
    page.control("SH", [format!("PBCACHE {}", command.get_name().to_uppercase()).as_str()]);
    page.text(prose(&plain(command.get_before_help())));
    for order in command.get_subcommands_mut() {
        let usage = order.render_usage().to_string();
        page.control("TP", []).text([bold(usage.trim_start_matches("Usage: "))]).text(prose(&plain(order.get_before_help())));
    }
    command.get_arguments().for_each(|argument| option(page, argument));
    page.control("PP", []).text(prose(&plain(command.get_after_help())));
}

fn option(page: &mut Roff, argument: &Arg) {
    let Some(long) = argument.get_long() else { return };
    let short = argument.get_short().map_or(String::new(), |short| format!("-{short}, "));
    let mut names = vec![bold(format!("{short}--{long}"))];
    names.extend(argument.get_value_names().into_iter().flatten().flat_map(|value| [roman(" "), italic(value.as_str())]));
    let default =
        argument.get_default_values().first().map_or(String::new(), |value| format!(" [default: {}]", value.display()));
    page.control("TP", []).text(names).text(prose(&(plain(argument.get_help()) + &default)));
}

fn verbatim<'a>(page: &mut Roff, lines: impl Iterator<Item = &'a str>) {
    page.control("nf", []);
    lines.for_each(|line| _ = page.text([roman(line)]));
    page.control("fi", []);
}

/// A text of `--help` without its line breaks.
fn plain(text: Option<&StyledStr>) -> String {
    text.map_or(String::new(), |text| text.to_string().replace('\n', " "))
}

/// Words between backticks become bold.
fn prose(text: &str) -> Vec<Inline> {
    text.split('`').enumerate().map(|(index, part)| if index % 2 == 0 { roman(part) } else { bold(part) }).collect()
}

/// The completion script for `bash`, `zsh` or `fish`; `None` for any other name.
pub fn completions(shell: &str) -> Option<String> {
    let shell: Shell = SHELLS.iter().find(|name| **name == shell)?.parse().ok()?;
    let mut command = Command::new("pbcache")
        .version(env!("CARGO_PKG_VERSION"))
        .args(ROWS.iter().map(completed).map(without_colon))
        .disable_help_subcommand(true)
        .subcommands([
            backup::command(),
            backup::check_command(),
            health::command(),
            operator::command().mut_args(without_colon),
            top::command(),
            transfer::import_command().mut_args(without_colon),
            transfer::export_command().mut_args(without_colon),
            Command::new("man").about("Print the man page."),
            Command::new("completions").about("Print shell completions.").arg(Arg::new("SHELL").value_parser(SHELLS)),
        ]);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "pbcache", &mut script);
    // The generated condition for fish is false behind an option that still lacks its value, so no value would be offered.
    let names: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
    let condition = format!("-n \"not __fish_seen_subcommand_from {}\"", names.join(" "));
    Some(String::from_utf8_lossy(&script).replace("-n \"__fish_pbcache_needs_command\"", &condition))
}

/// `HOST[:PORT]` becomes `HOST`: zsh would run the text behind the colon as a command.
fn without_colon(argument: Arg) -> Arg {
    match argument.get_value_names().and_then(|names| names.first()?.split(['[', ':']).next()).map(String::from) {
        Some(name) => argument.value_name(name),
        None => argument,
    }
}

/// An option for a shell's menu: its first sentence, and the kind of its value.
fn completed(row: &Row) -> Arg {
    let argument = table::argument(row).help(row.doc.split(". ").next().unwrap_or_default().trim_end_matches('.'));
    match (row.bounds, row.value()) {
        (_, "") => argument,
        (Bounds::Words(words), _) => argument.value_parser(PossibleValuesParser::new(words)),
        (_, "FILE" | "PATH") => argument.value_hint(ValueHint::FilePath),
        (_, "DIR") => argument.value_hint(ValueHint::DirPath),
        _ => argument.value_hint(ValueHint::Other),
    }
}

const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

const DESCRIPTION: &str = "`pbcache` keeps items in memory and serves all its protocols on one port. Each core serves its own part of the \
    keys. Several nodes form a ring that replicates the items, and in which any node answers for every key. Option names may be \
    written with dashes, and memcached's names work too. A switch also takes `=true` or `=false`. \
    `--help` and `--version` print their text and exit.";

const LAST_SECTIONS: [(&str, &str); 5] = [
    (
        "ENVIRONMENT",
        "Each option is also a variable, with its main name in capitals: `PBCACHE_MEMORY_SIZE=4g`, `PBCACHE_CLUSTER_TLS=true`, \
         `PBCACHE_CONFIG=node.conf`. Lists have commas, and an empty variable counts as unset. The command line overrides the \
         environment, and both override the configuration file. `pbcache ring` reads `PBCACHE_CLUSTER_NAME` and \
         `PBCACHE_CLUSTER_SECRET_FILE`.",
    ),
    (
        "CONFIGURATION FILE",
        "The file of `--config` has one option on each line: `memory_size = 1GB`, `memory_size 1GB` or `-m 1024`. Switches take `yes` or \
         `no`. Quotes and `#` comments work as in a shell. The lines `-d` and `logfile` of a memcached.conf are skipped. The service of \
         the Debian package reads `/etc/pbcache/pbcache.conf`.",
    ),
    (
        "SIGNALS",
        "SIGTERM, SIGINT and SIGUSR1 stop a node after it has finished its open requests. It stays a member of its ring.",
    ),
    ("EXIT STATUS", "0 after a requested stop, 1 if the items could not be saved at the stop, 2 if the node could not start."),
    ("SEE ALSO", "`pbtune`(1), and the manual in /usr/share/doc/pbcache/docs or in docs/ of the source."),
];
