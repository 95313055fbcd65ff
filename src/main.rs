//! The program: options, a node, a signal, an exit code.

use std::io::Write;
use std::process::ExitCode;

use pbcache::node::options::{Options, Refusal};
use pbcache::node::start::{log_lines, preflight, process, signals};
use pbcache::node::tools::{operator, reference, top};
use pbcache::node::{self, Node, StartError, log_level};
use sd_notify::NotifyState;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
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
        Some("man" | "completions") => print_reference(&words[1..]),
        _ => run_node(words),
    }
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
    let options = match Options::parse(words, preflight::cpus_count()) {
        Ok(options) => options,
        Err(Refusal::Print(text)) => {
            say(&text);
            return ExitCode::SUCCESS;
        }
        Err(Refusal::Wrong(sentence)) => {
            eprintln!("pbcache: {sentence}");
            return ExitCode::from(node::NOT_STARTED);
        }
    };
    let served = serve(options);
    log_lines::flush();
    match served {
        Ok(()) => ExitCode::SUCCESS,
        Err(StartError(sentence)) => {
            eprintln!("pbcache: {sentence}");
            // A stop that was asked for during the start is no failure.
            if signals::is_pending() { ExitCode::SUCCESS } else { ExitCode::from(node::NOT_STARTED) }
        }
    }
}

fn serve(options: Options) -> Result<(), StartError> {
    log_lines::install(log_level(options.verbosity.into()));
    let parent = process::prepare(&options)?;
    signals::block();
    log_lines::start();
    if !options.notices.is_empty() {
        log::warn!("accepted without effect: {}", options.notices.join(", "));
    }
    options.remarks.iter().for_each(|remark| log::warn!("{remark}"));
    let kept = options.clone();
    let node = Node::start(options).inspect_err(|_| process::clean_up_unstarted(&kept))?;
    say(&format!("{}\n", node.listening));
    node.tuning_hint.iter().for_each(|hint| log::warn!("{hint}"));
    parent.release(&kept);
    // The nodes of an explicit list do not look for each other unless somebody wants to know.
    let is_listed = !kept.ringnodes.is_empty() && kept.joins.is_empty();
    if !is_listed || std::env::var_os("NOTIFY_SOCKET").is_some() {
        node.when_ready(|| ask_for_time(STILL_S), || tell_supervisor(NotifyState::Ready));
    }
    signals::wait();
    if let Some(seeds) = node.removed_by() {
        node.stop();
        process::clean_up(&kept);
        log_lines::flush();
        return Err(process::start_again(&seeds));
    }
    log::info!("draining");
    tell_supervisor(NotifyState::Stopping);
    ask_for_time(u64::from(kept.drain_delay_s) + STOP_S);
    if kept.drain_delay_s > 0 {
        node.leave();
        signals::wait_at_most(kept.drain_delay_s);
    }
    node.stop();
    process::clean_up(&kept);
    Ok(())
}

/// How much longer than before a supervisor is to wait for a node that gets what it is to own, in seconds: it is told so every 10 s.
const STILL_S: u64 = 60;
/// Longest stop behind `--drain_delay`, in seconds: 10 to hand out, 5 for requests of other nodes, 5 for those of clients, and 10 to spare.
const STOP_S: u64 = 30;

/// Asks systemd to wait so many seconds from now. The library's own state for that ends at 71 minutes.
fn ask_for_time(seconds: u64) {
    tell_supervisor(NotifyState::Custom(&format!("EXTEND_TIMEOUT_USEC={}", seconds * 1_000_000)));
}

/// Tells systemd, where it started this process and waits for it. Where it did not, nothing happens.
fn tell_supervisor(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        log::warn!("cannot notify systemd at NOTIFY_SOCKET: {error}");
    }
}

/// Prints to standard output. A reader that has gone is no reason to end.
fn say(text: &str) {
    let mut output = std::io::stdout();
    let _ = output.write_all(text.as_bytes()).and_then(|()| output.flush());
}
