//! The course of `--follow`: snapshot, commands, switch; and what is left when it fails.
//!
//! INCR and LPUSH cannot be repeated. So after any doubt about what the node has executed, the tool empties the databases that it has
//! written, and starts again. They were empty at its first write, so no other key is lost.
//!
//! Lives here: the attempts and the last words. Not here: the commands (`stream`), the switch (`switch`).

use std::time::{Duration, Instant};

use super::link::{RECONNECT_TIME, RETRY_PERIOD};
use super::source::Source;
use super::stream::Streams;
use super::switch;
use crate::node::control::units::{self, counted};
use crate::node::tools::transfer::arguments::Import;
use crate::node::tools::transfer::progress::{Progress, Total};
use crate::node::tools::transfer::target::{Hold, Target, following};
use crate::node::tools::transfer::{Stop, requests, say};

/// The end of an attempt, with its sentence.
#[derive(Clone)]
pub(super) enum Failure {
    /// A new snapshot mends it.
    NeedsSnapshot(String),
    Final(String),
}

impl From<Stop> for Failure {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Target(sentence) => Self::NeedsSnapshot(sentence),
            Stop::Source(sentence) | Stop::Refused(sentence) => Self::Final(sentence),
        }
    }
}

pub(super) fn run(import: &Import, mut source: Source, mut target: Target, progress: &Progress) -> Result<(), String> {
    target.needs_empty = true;
    for server in &mut source.servers {
        server.databases()?.into_keys().try_for_each(|database| target.database(database).map(drop))?;
    }
    target.hold_deadlines(Hold::starting_now())?;
    requests::listen();
    let mut restarts_count = 0;
    let sentence = loop {
        match attempt(import, &mut source, &mut target, restarts_count > 0, progress) {
            Ok(report) => {
                progress.end();
                // The writers are paused, so the clients may move while the node saves.
                say(&(target.pipeline.counts.text() + &report));
                let saved = target.save(progress);
                progress.end();
                saved?.inspect(|warning| say(&format!("warning: {warning}")));
                return Ok(());
            }
            Err(Failure::NeedsSnapshot(why)) if restarts_count < RESTARTS_MAX => {
                progress.tell(&format!("{}. Starting again with a new snapshot.", why.split(';').next().unwrap_or_default()));
                restarts_count += 1;
            }
            Err(Failure::NeedsSnapshot(why) | Failure::Final(why)) => break why,
        }
    };
    let counts = &target.pipeline.counts;
    if counts.read + counts.replayed > 0 {
        let deadlines = match target.abandon(progress) {
            Ok(()) => "with their true deadlines",
            Err(_) => "and those with a deadline may never expire",
        };
        progress.tell(&format!(
            "Do not move the clients. The node has the keys that have arrived, {deadlines}. Flush them before you follow again."
        ));
    }
    progress.end();
    Err(sentence)
}

/// Returns the report of the switch.
fn attempt(
    import: &Import,
    source: &mut Source,
    target: &mut Target,
    is_again: bool,
    progress: &Progress,
) -> Result<String, Failure> {
    // The node keeps its keys until the source is known to send new ones.
    let mut streams = Streams::open(source, target, progress)?;
    let start = Instant::now();
    while is_again && let Err(stop) = following::start_again(streams.target, import.may_skip) {
        requests::check_stop()?;
        if start.elapsed() >= RECONNECT_TIME {
            return Err(Failure::Final(stop.into()));
        }
        std::thread::sleep(RETRY_PERIOD);
    }
    streams.store_snapshots()?;
    progress.tell(&format!(
        "The snapshot is stored. No key expires on the node until the switch, or ever if this tool is killed.\n\
         To switch, type `switch` and Enter, or run `kill -USR1 {}`; that pauses the source's writers. Ctrl-C stops without a switch.",
        std::process::id()
    ));
    progress.begin("following", Total::None);
    let mut shown = Instant::now();
    while !requests::take_switch() {
        streams.follow()?;
        if shown.elapsed() >= RETRY_PERIOD {
            let (lag, commands) = (streams.lag(), counted(streams.target.pipeline.counts.replayed, "command"));
            progress.describe(&format!("following {}: lag {}, {commands}", streams.source.name, time(lag)));
            shown = Instant::now();
        }
    }
    switch::run(streams, import)
}

/// `12 ms`, `3 min`.
pub(super) fn time(time: Duration) -> String {
    if time.as_secs() < 10 { format!("{} ms", time.as_millis()) } else { units::duration(time.as_secs()) }
}

/// Each snapshot makes the source fork, so a fault that lasts must end the import.
const RESTARTS_MAX: u32 = 5;
