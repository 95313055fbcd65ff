//! Log lines on their way to standard error, which may not take them.
//!
//! ```text
//!   a core: warn!(..) --> queue, or counted as lost --> thread `pbcache-log` --> standard error: a terminal, a pipe, a disk that is busy
//! ```
//!
//! A writer never waits for the log's reader: a pager that stands still, or a disk in the middle of a sync, would stop a core.
//!
//! Lives here: the logger, its formats, the queue and its thread. Not here: what is worth a line (`log::warn!` or `event!` where it happens).

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use env_logger::fmt::Formatter;
use env_logger::{Builder, Target, WriteStyle};
use log::{Level, LevelFilter, Log, Metadata, Record};
use serde::Serialize;

use super::StartError;
use crate::logging::{EVENTS, SHOWS_EVENTS};
use crate::node::options::Config;
use crate::node::options::monitoring::LogFormat;

/// Lines that wait at most; those beyond are counted and not shown.
const LINES_MAX: usize = 1024;
/// How long the end of the process waits for lines that are not out yet.
const FLUSH_WAIT: Duration = Duration::from_millis(300);
/// Stack of the thread, in bytes.
const STACK_BYTES: usize = 64 << 10;

enum Entry {
    Line(Vec<u8>),
    /// Everything in front of it is out.
    Flushed(Sender<()>),
}

static QUEUE: OnceLock<Sender<Entry>> = OnceLock::new();
static LOST: AtomicU64 = AtomicU64::new(0);
/// Redis' `logfile`.
static FILE: OnceLock<PathBuf> = OnceLock::new();
static DIRECT: OnceLock<Direct> = OnceLock::new();

/// Writes the lines that no filter and no full queue may drop.
struct Direct {
    logger: env_logger::Logger,
    format: LogFormat,
}

/// Where the logger writes to. Until `start` it is standard error itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLines;

impl Write for LogLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else { return io::stderr().write(line) };
        if queue.try_send(Entry::Line(line.to_vec())).is_err() {
            LOST.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Filters as at the start, unless `verbosity` has raised `log::max_level` above that: the filter of an `env_logger` cannot change.
struct Logger {
    of_start: env_logger::Logger,
    /// As `of_start`, but with at least INFO where `RUST_LOG` says nothing else.
    of_events: env_logger::Logger,
    unfiltered: env_logger::Logger,
}

impl Logger {
    fn of(&self, target: &str) -> &env_logger::Logger {
        match target {
            _ if log::max_level() > self.of_start.filter() => &self.unfiltered,
            EVENTS => &self.of_events,
            _ => &self.of_start,
        }
    }
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.of(metadata.target()).enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        self.of(record.target()).log(record);
    }

    fn flush(&self) {}
}

/// Sets the logger of the process, with this level or that of `RUST_LOG`. Does nothing where there is one already.
pub fn install(level: LevelFilter) {
    install_with(level, LogFormat::Text);
}

/// The same with the verbosity and the `--log_format` of these options.
#[doc(hidden)]
pub fn install_for(config: &Config) {
    config.redis.conf.log_file.iter().for_each(|path| _ = FILE.set(path.clone()));
    install_with(super::log_level(config.options.verbosity.into()), config.monitoring.log_format);
}

fn install_with(level: LevelFilter, format: LogFormat) {
    let queued = |level| {
        let mut builder = builder(level, format);
        builder.target(Target::Pipe(Box::new(LogLines)));
        builder
    };
    let mut of_start = queued(level);
    if level <= LevelFilter::Warn {
        // Its warnings are about what this program checks and says itself.
        of_start.filter_module("glommio", LevelFilter::Error);
    }
    let logger = Logger {
        of_start: of_start.parse_default_env().build(),
        of_events: queued(if level < LevelFilter::Warn { level } else { LevelFilter::Info }).parse_default_env().build(),
        unfiltered: queued(LevelFilter::Trace).build(),
    };
    DIRECT.get_or_init(|| Direct { logger: builder(LevelFilter::Trace, format).build(), format });
    let level = logger.of_start.filter();
    if log::set_boxed_logger(Box::new(logger)).is_ok() {
        log::set_max_level(level);
        SHOWS_EVENTS.store(true, Ordering::Relaxed);
        if format == LogFormat::Json {
            log_panics();
        }
    }
}

fn builder(level: LevelFilter, format: LogFormat) -> Builder {
    let mut builder = Builder::new();
    let has_colours = io::stderr().is_terminal() && FILE.get().is_none();
    builder.filter_level(level).write_style(if has_colours { WriteStyle::Always } else { WriteStyle::Never });
    // It would log the URLs and requests of upstreams, with their secrets.
    builder.filter_module("ureq", LevelFilter::Off);
    if format == LogFormat::Json {
        builder.format(write_json);
    }
    builder
}

/// A line of `--log_format json`.
#[derive(Serialize)]
struct JsonLine<'a> {
    time: String,
    level: &'a str,
    release: &'a str,
    target: &'a str,
    message: &'a fmt::Arguments<'a>,
}

fn write_json(output: &mut Formatter, record: &Record<'_>) -> io::Result<()> {
    let line = JsonLine {
        time: output.timestamp_millis().to_string(),
        level: record.level().as_str(),
        release: env!("CARGO_PKG_VERSION"),
        target: record.target(),
        message: record.args(),
    };
    serde_json::to_writer(&mut *output, &line)?;
    writeln!(output)
}

/// Makes a panic one line of the log. The process may abort right after it, so the line does not wait in the queue.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        flush();
        let backtrace = Some(Backtrace::capture()).filter(|backtrace| backtrace.status() == BacktraceStatus::Captured);
        let backtrace = backtrace.map_or(String::new(), |backtrace| format!("\n{backtrace}"));
        write_directly(Level::Error, format_args!("thread '{}' {panic}{backtrace}", thread::current().name().unwrap_or("")));
    }));
}

/// Tells why the program ends without a node: as a command's error, or as a line of the log where a program reads that.
#[doc(hidden)]
pub fn report_failure(sentence: &str) {
    copy_to_file(format!("pbcache: {sentence}\n").as_bytes());
    match DIRECT.get() {
        Some(Direct { format: LogFormat::Json, .. }) => write_directly(Level::Error, format_args!("{sentence}")),
        _ => _ = writeln!(io::stderr(), "pbcache: {sentence}"),
    }
}

fn write_directly(level: Level, message: fmt::Arguments<'_>) {
    match DIRECT.get() {
        Some(direct) => direct.logger.log(&Record::builder().level(level).target("pbcache").args(message).build()),
        None => _ = writeln!(io::stderr(), "pbcache: {message}"),
    }
}

/// Starts the thread: after the process has gone to the background, which would leave it behind. Without a thread, lines are written where
/// they arise.
pub fn start() {
    let (sender, receiver) = bounded(LINES_MAX);
    let thread = thread::Builder::new().name("pbcache-log".into()).stack_size(STACK_BYTES);
    if thread.spawn(move || write_all(&receiver)).is_ok() {
        let _ = QUEUE.set(sender);
    }
}

/// Waits, but not for long, until the lines so far are out.
pub fn flush() {
    let Some(queue) = QUEUE.get() else { return };
    let (sender, flushed) = bounded(1);
    if queue.send_timeout(Entry::Flushed(sender), FLUSH_WAIT).is_ok() {
        let _ = flushed.recv_timeout(FLUSH_WAIT);
    }
}

/// Refuses a `logfile` that cannot be written, as Redis does: a daemon's lines would be lost.
pub(super) fn check_file(path: &Path) -> Result<(), StartError> {
    open(path).map(drop).map_err(|error| {
        StartError(format!("logfile {} cannot be written: {error}; choose another, or give --logfile \"\".", path.display()))
    })
}

/// Opens the `logfile` for each line, so that it can be rotated without a signal.
fn copy_to_file(line: &[u8]) {
    _ = FILE.get().map(|path| open(path)?.write_all(line));
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

fn write_all(receiver: &Receiver<Entry>) {
    let mut error = io::stderr();
    for entry in receiver {
        let _ = match entry {
            Entry::Line(line) => {
                copy_to_file(&line);
                error.write_all(&line)
            }
            Entry::Flushed(sender) => sender.send(()).map_err(io::Error::other),
        };
        let lost = LOST.swap(0, Ordering::Relaxed);
        if lost > 0 {
            write_directly(
                Level::Warn,
                format_args!("{lost} log lines were lost, because standard error did not take them in time"),
            );
        }
    }
}
