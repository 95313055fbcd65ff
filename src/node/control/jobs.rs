//! The threads of the jobs that run apart. A node without such jobs has none.
//!
//! Lives here: these threads, and their question to a core. Not here: the runs (`call::jobs::apart`).

use std::thread::JoinHandle;
use std::time::Duration;

use super::Cores;
use crate::call::Registry;
use crate::call::jobs::apart::{NoCopy, Snapshot};
use crate::channel;
use crate::key::Key;
use crate::node::start::StartError;
use crate::routing::Routes;
use crate::runtime::core::Core;

/// The threads of one node.
#[derive(Default)]
pub(in crate::node) struct JobThreads(Vec<JoinHandle<()>>);

impl JobThreads {
    /// # Errors
    /// No thread. Those that have started must be stopped.
    pub fn start(&mut self, cores: &Cores, routes: &Routes, registry: &'static Registry) -> Result<(), StartError> {
        for _ in 0..if cores.shared.services.embedding.jobs.has_apart() { THREADS_COUNT } else { 0 } {
            let (cores, routes) = (cores.clone(), routes.clone());
            let work = move || {
                let jobs = &cores.shared.services.embedding.jobs;
                while let Some(task) = jobs.apart.next() {
                    let (place, name) = (task.place, Box::<[u8]>::from(task.key()));
                    task.run(jobs, registry, || copy(&cores, &routes, place, &name));
                }
            };
            self.0.push(std::thread::Builder::new().name("pbcache-job".into()).spawn(work).map_err(StartError::no_thread)?);
        }
        Ok(())
    }

    /// Waits for the functions that run.
    pub fn stop(&mut self, cores: &Cores) {
        cores.shared.services.embedding.jobs.apart.close();
        self.0.drain(..).for_each(|thread| _ = thread.join());
    }
}

fn copy(cores: &Cores, routes: &Routes, place: u8, name: &[u8]) -> Option<Snapshot> {
    let core = usize::from(routes.core_of(Key::named(name, place)?.hash).0);
    for _ in 0..LENT_TRIES_MAX {
        let name = Box::<[u8]>::from(name);
        let look = move |Core { context, .. }: &mut Core| context.shard.engine.copy_for_job(&name, place, context.now);
        match channel::receive(&cores.start(core, look))? {
            Err(NoCopy::Lent) => std::thread::sleep(LENT_PAUSE),
            copy => return copy.ok(),
        }
    }
    None
}

const THREADS_COUNT: usize = 4;
const LENT_PAUSE: Duration = Duration::from_millis(1);
const LENT_TRIES_MAX: usize = 5000;
