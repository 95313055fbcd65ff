//! Tells the operator when the flash tier is full, slow or failing, and when that ends.
//!
//! A thread reads the cores' boards once a second, so no core formats or writes a line. Each trouble gets a line at its begin and
//! at its end, and at most one such pair a minute. The sentences of the present troubles are verdicts of the admin page.
//!
//! Lives here: the troubles, their sentences and this thread. Not here: the figures (`statistics`).

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

use super::statistics::FlashFigures;
use crate::logging::event;
use crate::node::start::StartError;
use crate::runtime::shared::Shared;
use crate::sync::lock;

/// The running thread.
pub(in crate::node) struct Watch {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Watch {
    /// `None` without a tier.
    pub fn start(shared: &Arc<Shared>) -> Result<Option<Self>, StartError> {
        if shared.services.storage.flash.get().is_none() {
            return Ok(None);
        }
        let ((stop, stopped), shared) = (bounded(0), shared.clone());
        let run = move || {
            let mut troubles = TROUBLES.each_ref().map(Tracked::new);
            while stopped.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout)
                && let Some(figures) = FlashFigures::published(&shared)
            {
                let sentences = troubles.iter_mut().filter_map(|trouble| trouble.review(&figures)).collect();
                *lock(&shared.services.storage.flash_errors) = sentences;
            }
        };
        let thread = std::thread::Builder::new().name("pbcache-tier".into()).spawn(run).map_err(StartError::no_thread)?;
        Ok(Some(Self { stop, thread }))
    }

    pub fn stop(self) {
        drop(self.stop);
        _ = self.thread.join();
    }
}

/// One kind of trouble. It lasts while `holds`, and for `QUIET_LOOKS` after `count` has risen.
struct Trouble {
    holds: fn(&FlashFigures) -> bool,
    count: fn(&FlashFigures) -> u64,
    sentence: fn(&FlashFigures) -> String,
    end: &'static str,
}

const TROUBLES: [Trouble; 5] = [
    Trouble {
        holds: |figures| figures.get("file_deleted") > 0,
        count: |_| 0,
        sentence: |_| {
            "a file of the flash tier was deleted, so a crash would lose its values; make a backup, and restart the node gracefully"
                .into()
        },
        end: "the flash tier has all its files again",
    },
    Trouble {
        holds: |figures| figures.get("kept_bytes") >= figures.get("kept_limit_bytes").max(1),
        count: |_| 0,
        sentence: |_| {
            "the flash tier is full of values that may not be evicted, so writes fail when memory is full; delete keys, or enlarge --flash"
                .into()
        },
        end: "the flash tier has room again",
    },
    Trouble {
        holds: |figures| figures.get("write_failed") > 0,
        count: |figures| figures.get("write_errors"),
        sentence: |figures| format!("the flash tier cannot write: {}; free or repair its disk", cause(figures)),
        end: "the flash tier has had no write error for a minute",
    },
    Trouble {
        holds: |_| false,
        count: FlashFigures::failed_reads_count,
        sentence: |figures| {
            let cause = if figures.get("read_errors") > 0 { cause(figures) } else { "their checksums are wrong" };
            format!(
                "the flash tier cannot read some values: {cause}; check its disk, and that no other program writes its files"
            )
        },
        end: "the flash tier has had no read error for a minute",
    },
    // Failed writes have their own sentence.
    Trouble {
        holds: |figures| figures.get("oldest_io_us") > SLOW_US && figures.get("write_failed") == 0,
        count: |figures| if figures.get("write_failed") == 0 { figures.get("evictions_disk_slow") } else { 0 },
        sentence: |_| {
            "the disk of the flash tier is too slow, so commands wait and a cache evicts; write less, or use a faster disk"
                .into()
        },
        end: "the disk of the flash tier keeps up again",
    },
];

fn cause(figures: &FlashFigures) -> &str {
    figures.error.as_deref().unwrap_or("unknown error")
}

/// A trouble with its recent past.
struct Tracked {
    trouble: &'static Trouble,
    count: u64,
    /// Looks for which it still lasts because its count has risen.
    lasting_looks: u32,
    /// Looks until its begin may be logged again.
    muted_looks: u32,
    /// The log has its begin, and lacks its end.
    is_logged: bool,
}

impl Tracked {
    fn new(trouble: &'static Trouble) -> Self {
        Self { trouble, count: 0, lasting_looks: 0, muted_looks: 0, is_logged: false }
    }

    /// Logs a change. Returns the sentence while the trouble lasts.
    fn review(&mut self, figures: &FlashFigures) -> Option<String> {
        let Trouble { holds, count, sentence, end } = self.trouble;
        let count = count(figures);
        self.lasting_looks = if count > self.count { QUIET_LOOKS } else { self.lasting_looks.saturating_sub(1) };
        (self.count, self.muted_looks) = (self.count.max(count), self.muted_looks.saturating_sub(1));
        let sentence = (holds(figures) || self.lasting_looks > 0).then(|| sentence(figures));
        match &sentence {
            Some(sentence) if !self.is_logged && self.muted_looks == 0 => {
                log::error!("{sentence}");
                (self.is_logged, self.muted_looks) = (true, QUIET_LOOKS);
            }
            None if std::mem::take(&mut self.is_logged) => event!("{end}"),
            _ => {}
        }
        sentence
    }
}

const LOOK: Duration = Duration::from_secs(1);
/// Looks of one minute.
const QUIET_LOOKS: u32 = 60;
/// A read or write that is older counts as slow, in microseconds.
const SLOW_US: u64 = 1_000_000;
