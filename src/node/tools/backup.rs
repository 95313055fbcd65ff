//! The command lines of `pbcache backup` and `pbcache check`.
//!
//! Lives here: arguments, output, exit codes. Not here: the copy (`disk::backup`), the check (`check`).

use std::io::Write;
use std::path::PathBuf;

use clap::{Arg, ArgMatches, Command, ValueHint, value_parser};

use super::usage;
use crate::node::control::units;
use crate::node::disk::backup;
use crate::node::options::Refusal;

/// Runs `pbcache backup` with the words behind it. Returns the exit code.
pub fn run(arguments: impl Iterator<Item = String>) -> u8 {
    execute(command(), arguments, |given| {
        let target = path(given, "DIR");
        let bytes =
            backup::copy(&path(given, "data_dir"), &target).map_err(|sentence| format!("pbcache backup: {sentence}"))?;
        Ok(format!("copied {} to {}", units::bytes(bytes as f64), target.display()))
    })
}

/// Runs `pbcache check` with the words behind it. Returns the exit code.
pub fn check(arguments: impl Iterator<Item = String>) -> u8 {
    execute(check_command(), arguments, |given| super::check::run(&path(given, "DIR")))
}

pub(super) fn command() -> Command {
    let detail = "DIR must be new or empty. The backup has every write that was acknowledged before the command began. To restore, start a \
                  node with a copy of DIR as its --data_dir; a node with another name also needs --adopt. For one \
                  file with a whole ring, use `pbcache export FILE --for pbcache`.";
    usage::command(
        "backup",
        "pbcache backup DIR [--data_dir DIR]",
        "Back up the items of a running node on this machine.",
        detail,
    )
    .arg(folder("DIR").required(true))
    .arg(
        folder("data_dir").long("data_dir").alias("data-dir").default_value("/var/lib/pbcache").help("The node's data folder."),
    )
    .after_help("Exit code: 0 if the backup is complete, 1 if not, 2 for a wrong command line.")
}

pub(super) fn check_command() -> Command {
    let detail = "The command reads a backup or the --data_dir of a stopped node, and changes nothing.";
    usage::command("check", "pbcache check DIR", "Verify a data folder.", detail)
        .arg(folder("DIR").required(true))
        .after_help("Exit code: 0 if the folder is intact, 1 if not, 2 for a wrong command line.")
}

fn folder(name: &'static str) -> Arg {
    Arg::new(name).value_name("DIR").value_parser(value_parser!(PathBuf)).value_hint(ValueHint::DirPath)
}

fn path(given: &ArgMatches, name: &str) -> PathBuf {
    given.get_one(name).cloned().unwrap_or_default()
}

fn execute(command: Command, arguments: impl Iterator<Item = String>, work: fn(&ArgMatches) -> Result<String, String>) -> u8 {
    let name = format!("pbcache {}", command.get_name());
    let (code, text) = match command.no_binary_name(true).try_get_matches_from(arguments) {
        Ok(given) => work(&given).map_or_else(|text| (1, text), |text| (0, text)),
        Err(error) => match usage::refusal(&error, &format!("see `{name} --help`.")) {
            Refusal::Print(help) => (0, help),
            Refusal::Wrong(sentence) => (2, format!("{name}: {sentence}")),
        },
    };
    let output: &mut dyn Write = if code == 0 { &mut std::io::stdout() } else { &mut std::io::stderr() };
    // A reader that has gone changes no result.
    _ = writeln!(output, "{}", text.trim_end());
    code
}
