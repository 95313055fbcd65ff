//! Progress on standard error: a bar on a terminal, and otherwise a line now and then.
//!
//! ```text
//!   importing dump.rdb: 41 %, 410 MiB of 1.0 GiB, 12 s left
//! ```
//!
//! A thread draws, so the work only adds to a counter, and a stalled transfer still shows that it is stalled.
//!
//! Lives here: drawing and the estimate. Not here: the final counts (`counts`).

use std::io::{self, IsTerminal, Read, Write};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use crate::node::control::units;
use crate::sync::lock;

/// Clones show the same work.
#[derive(Clone)]
pub(super) struct Progress(Arc<Shared>);

/// The size of a step of the work, if it is known.
#[derive(Clone, Copy)]
pub(super) enum Total {
    Bytes(Option<u64>),
    Keys(Option<u64>),
    /// The step has nothing to count. Its text may change by [`Progress::describe`].
    None,
}

struct Shared {
    done: AtomicU64,
    step: Mutex<Option<Step>>,
    bar: Option<ProgressBar>,
}

struct Step {
    text: String,
    total: Total,
    begun: Instant,
}

/// A reader whose bytes count as progress.
pub(super) struct Counted<R> {
    reader: R,
    progress: Progress,
}

impl Progress {
    pub fn start() -> Self {
        let bar = io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("[{bar:20}] {wide_msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(1000).with_style(style.progress_chars("=> ")).with_finish(ProgressFinish::AndClear)
        });
        let period = if bar.is_some() { BAR_PERIOD } else { LINE_PERIOD };
        let shared = Arc::new(Shared { done: AtomicU64::new(0), step: Mutex::new(None), bar });
        let weak = Arc::downgrade(&shared);
        // Without a thread, the work goes on in silence.
        _ = std::thread::Builder::new().spawn(move || draw(&weak, period));
        Self(shared)
    }

    /// Begins a step, such as `importing dump.rdb`.
    pub fn begin(&self, text: &str, total: Total) {
        *lock(&self.0.step) = Some(Step { text: text.into(), total, begun: Instant::now() });
        self.0.done.store(0, Relaxed);
    }

    /// Changes the text of the present step.
    pub fn describe(&self, text: &str) {
        lock(&self.0.step).iter_mut().for_each(|step| step.text = text.into());
    }

    pub fn advance(&self, count: u64) {
        self.0.done.fetch_add(count, Relaxed);
    }

    pub fn counted<R: Read>(&self, reader: R) -> Counted<R> {
        Counted { reader, progress: self.clone() }
    }

    /// Prints a line that stays, above the bar.
    pub fn tell(&self, line: &str) {
        let print = || _ = writeln!(io::stderr(), "{line}");
        self.0.bar.as_ref().map_or_else(print, |bar| bar.suspend(print));
    }

    /// Clears the bar until the next step. Call it before the report.
    pub fn end(&self) {
        let mut step = lock(&self.0.step);
        *step = None;
        self.0.bar.iter().for_each(ProgressBar::finish_and_clear);
    }
}

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader.read(buffer).inspect(|count| self.progress.advance(*count as u64))
    }
}

fn draw(shared: &Weak<Shared>, period: Duration) {
    loop {
        std::thread::sleep(period);
        let Some(shared) = shared.upgrade() else { return };
        let (step, done) = (lock(&shared.step), shared.done.load(Relaxed));
        let Some(step) = step.as_ref() else { continue };
        let line = step.line(done, step.begun.elapsed());
        match &shared.bar {
            Some(bar) => {
                if bar.is_finished() {
                    bar.reset();
                }
                bar.set_position((1000.0 * step.part(done).unwrap_or(0.0)) as u64);
                bar.set_message(line);
            }
            None => _ = writeln!(io::stderr(), "{line}"),
        }
    }
}

impl Step {
    fn total(&self) -> Option<u64> {
        if let Total::Bytes(total) | Total::Keys(total) = self.total { total } else { None }
    }

    fn part(&self, done: u64) -> Option<f64> {
        self.total().map(|total| (done as f64 / total.max(1) as f64).min(1.0))
    }

    fn line(&self, done: u64, elapsed: Duration) -> String {
        let amount = match self.total {
            Total::Bytes(_) => |count| units::bytes(count as f64),
            Total::Keys(_) => |count| units::counted(count, "key"),
            Total::None => return self.text.clone(),
        };
        let Some((part, total)) = self.part(done).zip(self.total()).filter(|_| done > 0) else {
            return format!("{}: {}", self.text, amount(done));
        };
        let left = units::duration((elapsed.as_secs_f64() * (1.0 - part) / part).ceil() as u64);
        format!("{}: {:.0} %, {} of {}, {left} left", self.text, (100.0 * part).floor(), amount(done), amount(total))
    }
}

const BAR_PERIOD: Duration = Duration::from_millis(200);
const LINE_PERIOD: Duration = Duration::from_secs(5);
