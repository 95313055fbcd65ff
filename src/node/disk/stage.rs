//! Blocking work on the cores' threads, before they serve and after their drain.
//!
//! Each step runs on all cores at once, and the next one begins when all have finished. The cores go on when the stage is dropped.
//!
//! Lives here: handing out steps and collecting their results. Not here: the steps (`recovery`, `keeper`).

use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};

use crate::node::start::supervisor;
use crate::runtime::core::Core;

/// Cores that wait for steps.
#[derive(Default)]
pub struct Stage {
    cores: Vec<Sender<Step>>,
}

type Step = Box<dyn FnOnce(&mut Core) + Send>;

impl Stage {
    /// Adds the next core, which takes part by calling the returned function.
    pub fn add_core(&mut self) -> impl FnOnce(&mut Core) + Send + use<> {
        let (sender, steps) = unbounded::<Step>();
        self.cores.push(sender);
        move |core| steps.into_iter().for_each(|step| step(core))
    }

    /// Runs a step. Returns the results in the order of the cores, or the first error.
    pub fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Core) -> Result<T, String> + Clone + Send + 'static,
    ) -> Result<Vec<T>, String> {
        self.run_watched(step, &mut || ())
    }

    /// The same, and calls `watch` each second.
    pub fn run_watched<T: Send + 'static>(
        &self,
        step: impl FnOnce(&mut Core) -> Result<T, String> + Clone + Send + 'static,
        watch: &mut dyn FnMut(),
    ) -> Result<Vec<T>, String> {
        let start = |steps: &Sender<Step>| {
            let ((sender, result), step) = (bounded(1), step.clone());
            _ = steps.send(Box::new(move |core| drop(sender.send(step(core)))));
            result
        };
        let started: Vec<_> = self.cores.iter().map(start).collect();
        // Also after an error: no core may still write when the folder is unlocked.
        let results: Vec<_> = started.iter().map(|result| wait(result, watch)).collect();
        results.into_iter().collect()
    }
}

fn wait<T>(result: &Receiver<Result<T, String>>, watch: &mut dyn FnMut()) -> Result<T, String> {
    loop {
        match result.recv_timeout(Duration::from_secs(1)) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Disconnected) => return Err("a core has ended early; the log tells why.".into()),
            Err(RecvTimeoutError::Timeout) => {
                supervisor::ask_for_time(EXTENSION_S);
                watch();
            }
        }
    }
}

/// How much longer systemd is asked to wait while a step runs.
const EXTENSION_S: u64 = 60;
