//! The public `Streams`: the event loop on epoll, as one task among others of a program's glommio executor.
//!
//! Lives here: this adapter, which never blocks the executor's thread. Not here: `--io streams`, whose cores have their threads to
//! themselves and wait in epoll (`runtime::start_core`).

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use super::Pump;
use crate::runtime::core::Core;
use crate::runtime::io::listener::Listener;
use crate::runtime::shared::backend::Backend;

/// One core that shares a glommio executor with other tasks, on any kernel that glommio supports.
pub struct Streams {
    /// `None` once it runs.
    pump: Cell<Option<Pump>>,
}

impl Streams {
    /// Wraps a core, and creates its doorbell.
    ///
    /// # Errors
    /// When the doorbell or epoll cannot be created.
    pub fn new(core: Core, idle_timeout_s: u32) -> io::Result<Rc<Self>> {
        let pump = Pump::on(Backend::Streams, core, Vec::new(), idle_timeout_s)?;
        Ok(Rc::new(Self { pump: Cell::new(Some(pump)) }))
    }

    /// Serves until the control plane has asked for a drain and all connections are closed. A second call returns at once.
    pub async fn run(self: Rc<Self>, listeners: Vec<Listener>) {
        let Some(mut pump) = self.pump.take() else { return };
        pump.listen(listeners);
        if let Err(error) = pump.serve_among_tasks().await {
            log::error!("a core ended with an error: {error}");
        }
    }
}

impl Pump {
    /// As `serve`, but an idle core sleeps in the executor, which cannot watch epoll's descriptor.
    async fn serve_among_tasks(&mut self) -> io::Result<()> {
        while !self.finished() {
            let is_busy = self.turn();
            self.wait(true)?;
            if is_busy || !self.completions.is_empty() {
                glommio::executor().yield_if_needed().await;
            } else {
                glommio::timer::sleep(IDLE_PAUSE).await;
            }
        }
        self.end()
    }
}

/// The time between two turns of an idle core, and so the delay of its next request.
const IDLE_PAUSE: Duration = Duration::from_millis(1);
