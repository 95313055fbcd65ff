//! Keeps a group going while its leader's engine executes a long request on another thread.
//!
//! An empty engine stands in, and the group counts as loading: it takes no snapshot and drops all requests. Raft goes on, so the
//! earlier replies leave. If the term ends meanwhile, the group is loaded from its log, and the result is dropped.
//!
//! Lives here: the loan and its end. Not here: which requests are long (`state_machine::request::lending`), the thread (`jobs`).

use super::group::Group;
use super::host::Host;
use super::jobs::Garbage;
use super::leader::Execution;
use super::loading::Loading;
use super::wire::{Message, Request};
use crate::ordered::state_machine::request::Bounds;
use crate::ordered::state_machine::request::lending::{Ended, LongRequest};

/// The loan of an engine.
pub(in crate::ordered) struct Loan {
    job_id: u64,
    execution: Execution,
    /// The request, without its body.
    request: Request<'static>,
    /// See `Machine::live_bytes`.
    pub live_bytes: usize,
}

impl Group {
    pub(super) fn lend(&mut self, request: &Request<'_>, execution: Execution, bounds: Bounds, host: &mut Host) {
        let live_bytes = self.machine.live_bytes();
        let engine = self.machine.lend_engine(host.new_machine(self.number).engine);
        let job_id = host.jobs.execute(self.number, LongRequest::new(engine, request.body, bounds));
        let request = Request { body: &[], ..*request };
        self.loading = Some(Box::new(Loading::Lent(Loan { job_id, execution, request, live_bytes })));
    }

    pub fn loan(&self) -> Option<&Loan> {
        if let Loading::Lent(loan) = self.loading.as_deref()? { Some(loan) } else { None }
    }

    /// Takes the result of a job. Without one, its thread could not start, and the engine is gone.
    pub fn handle_executed(&mut self, job_id: u64, long: Option<Box<LongRequest>>, host: &mut Host) {
        let Some(&Loan { execution, request, .. }) = self.loan().filter(|loan| loan.job_id == job_id) else {
            let structures = long.map(|mut long| long.engine.take_structures()).unwrap_or_default();
            return host.jobs.discard(Garbage { structures, ..Garbage::default() });
        };
        self.loading = None;
        host.peers.send_to_all(self.number, &Message::Again);
        if let Some((long, leading)) = long.zip(self.leading.as_mut()) {
            let Ended { body, answer } = long.end(&mut self.machine, execution.setting, host);
            leading.end_execution(&Request { body: &body, ..request }, execution, answer, &mut self.machine, host);
        } else {
            self.machine.notes.spoil();
        }
        self.roll_back_if_spoiled(host);
    }
}
