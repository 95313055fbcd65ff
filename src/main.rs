//! The program: options, a node, a signal, an exit code.
//!
//! Unsafe lives here: the promise that the process has just begun.

use std::io::Write;
use std::process::ExitCode;

use pbcache::node::options::{Config, Refusal};
use pbcache::node::start::{budget, log_lines, preflight, process, signals, supervisor};
use pbcache::node::tools::{backup, health, operator, reference, standby, top, transfer};
use pbcache::node::{self, Node, StartError};

fn main() -> ExitCode {
    let words = command_line();
    let arguments = words.iter().skip(2).cloned();
    match words.get(1).map(String::as_str) {
        Some("ring") => {
            let done = operator::run(arguments);
            match done.is_answer {
                true => say(&format!("{}\n", done.text.trim_end())),
                false => eprintln!("{}", done.text.trim_end()),
            }
            ExitCode::from(done.code)
        }
        Some("top") => ExitCode::from(top::run(arguments)),
        Some("health") => ExitCode::from(health::run(arguments)),
        Some("backup") => ExitCode::from(backup::run(arguments)),
        Some("check") => ExitCode::from(backup::check(arguments)),
        Some("import") => ExitCode::from(transfer::import(arguments)),
        Some("export") => ExitCode::from(transfer::export(arguments)),
        Some("man" | "completions") => print_reference(&words[1..]),
        _ => run_node(words),
    }
}

/// A container's arguments follow the image's entry point, and often begin with a program's name of their own. That name is left out.
fn command_line() -> Vec<String> {
    let mut words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let path = words.get(1).filter(|word| !word.starts_with('-'));
    if matches!(path.and_then(|path| path.rsplit('/').next()), Some("memcached" | "pbcache")) {
        words.remove(1);
    }
    words
}

fn print_reference(words: &[String]) -> ExitCode {
    let usage = "usage: pbcache man, or pbcache completions bash|zsh|fish\n";
    let text = match words {
        [.., last] if last == "--help" || last == "-h" => Some(usage.into()),
        [command] if command == "man" => Some(reference::man_page()),
        [command, shell] if command == "completions" => reference::completions(shell),
        _ => None,
    };
    let Some(text) = text else {
        eprint!("{usage}");
        return ExitCode::from(node::NOT_STARTED);
    };
    say(&text);
    ExitCode::SUCCESS
}

fn run_node(words: Vec<String>) -> ExitCode {
    // SAFETY: no thread has been started, and no file opened.
    if !unsafe { standby::wait() } {
        return ExitCode::SUCCESS;
    }
    let config = match Config::parse_with_environment(words, preflight::cpus_count()) {
        Ok(config) => config,
        Err(Refusal::Print(text)) => {
            say(&text);
            return ExitCode::SUCCESS;
        }
        Err(Refusal::Wrong(sentence)) => {
            eprintln!("pbcache: {sentence}");
            return ExitCode::from(node::NOT_STARTED);
        }
    };
    let served = serve(&config);
    log_lines::flush();
    match served {
        Ok(code) => code,
        Err(StartError(sentence)) => {
            log_lines::report_failure(&config.with_variables(&sentence));
            // A stop that was asked for during the start is no failure.
            if signals::is_pending() { ExitCode::SUCCESS } else { ExitCode::from(node::NOT_STARTED) }
        }
    }
}

fn serve(config: &Config) -> Result<ExitCode, StartError> {
    let options = &config.options;
    log_lines::install_for(config);
    let parent = process::prepare_config(config)?;
    signals::block();
    log_lines::start();
    if !options.notices.is_empty() {
        log::warn!("accepted without effect: {}", options.notices.join(", "));
    }
    options.remarks.iter().for_each(|remark| log::warn!("{remark}"));
    budget::warn_of_excess(config);
    let node = Node::start_in_program(config).inspect_err(|_| process::clean_up_unstarted(options))?;
    process::claim_pidfile(config);
    say(&format!("{}\n", node.listening));
    node.tuning_hint.iter().for_each(|hint| log::warn!("{hint}"));
    parent.release(options);
    // The nodes of an explicit list do not look for each other unless somebody wants to know.
    let is_listed = !options.ringnodes.is_empty() && options.joins.is_empty();
    if !is_listed || std::env::var_os("NOTIFY_SOCKET").is_some() {
        node.when_ready(|| supervisor::ask_for_time(STILL_S), supervisor::ready);
    }
    signals::wait();
    node.leave();
    if node.is_taken_over() {
        // Clients wait for the successor, and the unix socket and the file with the process id are now the successor's.
        let code = stop(node);
        if code == ExitCode::SUCCESS {
            standby::begin();
        }
        return Ok(code);
    }
    if let Some(seeds) = node.removed_by() {
        node.stop();
        process::clean_up(options);
        log_lines::flush();
        return Err(process::start_again(&seeds));
    }
    log::info!("draining");
    supervisor::stopping();
    supervisor::ask_for_time(u64::from(options.drain_delay_s) + STOP_S);
    if options.drain_delay_s > 0 {
        signals::wait_at_most(options.drain_delay_s);
    }
    let code = stop(node);
    process::clean_up(options);
    Ok(code)
}

/// Fails if the items have not reached the disk.
fn stop(node: Node) -> ExitCode {
    node.try_stop().inspect_err(|sentence| log::error!("{sentence}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// How much longer than before a supervisor is to wait for a node that gets what it is to own, in seconds: it is told so every 10 s.
const STILL_S: u64 = 60;
/// Longest stop behind `--drain_delay`, in seconds: 10 to hand out, 5 for requests of other nodes, 5 for those of clients, and 10 to spare.
const STOP_S: u64 = 30;

/// Prints to standard output. A reader that has gone is no reason to end.
fn say(text: &str) {
    let mut output = std::io::stdout();
    let _ = output.write_all(text.as_bytes()).and_then(|()| output.flush());
}
