//! Runs a long request on another thread, with its group's engine, so that the ordered thread goes on sending heartbeats.
//!
//! ```text
//!   a script of a `together` database takes 100 ms --> rolled back --> its origin sends it again --+
//!   a transaction has more than 1,000 scripts -----------------------------------------------------+--> the engine is lent
//! ```
//!
//! Queue libraries drain, clean and list a whole backlog in one script. In other ordered databases a script keeps its short limit,
//! because it would hold up the locks of unrelated tags.
//!
//! Lives here: which requests are long, and their execution. Not here: the group meanwhile (`consensus::lending`).

use super::{Body, Bounds, Ran, Role, Setting, blocking, conclude, run_within, scripts_count};
use crate::buffer::Buffer;
use crate::call::Registry;
use crate::call::scripts::Timeout;
use crate::command::Command;
use crate::engine::{Confinement, Engine};
use crate::key::TOGETHER;
use crate::ordered::consensus::host::Host;
use crate::ordered::state_machine::Machine;

/// A request with the engine on which it runs.
pub(in crate::ordered) struct LongRequest {
    pub engine: Engine,
    pub body: Box<[u8]>,
    bounds: Bounds,
    ran: Option<Ran>,
}

/// Where a request runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Here,
    /// Here, and elsewhere if it turns out to be slow.
    Trial,
    Elsewhere,
}

impl Way {
    pub fn of(body: &Body<'_>, command: &Command<'_>, registry: &Registry, setting: Setting, host: &Host) -> Self {
        let Some(home) = body.home.filter(|_| host.has_jobs() && body.role == Role::Plain) else { return Self::Here };
        match () {
            () if setting.was_slow || scripts_count(registry, command) > SCRIPTS_COUNT_MAX => Self::Elsewhere,
            () if home.place >= TOGETHER => Self::Trial,
            () => Self::Here,
        }
    }

    /// The time for the scripts of a request to the database with this id.
    pub fn timeout(self, place: u8) -> Timeout {
        match self {
            Self::Elsewhere if place >= TOGETHER => Timeout { ms: LONG_SCRIPTS_MS_MAX, is_trial: false },
            way => Timeout { is_trial: way == Self::Trial, ..Confinement::TIMEOUT },
        }
    }
}

impl LongRequest {
    pub fn new(engine: Engine, body: &[u8], bounds: Bounds) -> Self {
        Self { engine, body: body.into(), bounds, ran: None }
    }

    /// Executes the request. Any thread may do that.
    pub fn run(&mut self) {
        let Self { engine, body, bounds, ran } = self;
        *ran = Body::read(body).and_then(|body| {
            body.with_own(engine.registry(), |command| run_within(engine, &body, command, *bounds, &mut Buffer::default())).ok()
        });
    }

    /// Gives the engine back to its state machine. Returns the request's body and its outcome.
    pub fn end(self, machine: &mut Machine, setting: Setting, host: &mut Host) -> Ended {
        let Self { engine, body: bytes, ran, .. } = self;
        machine.engine = engine;
        let answer = Body::read(&bytes).zip(ran).and_then(|(body, ran)| {
            body.with_own(machine.engine.registry(), |command| conclude(machine, &body, command, ran, setting, host)).ok()
        });
        blocking::wake(machine, setting, host);
        Ended { answer: answer.unwrap_or_else(super::not_shared), body: bytes }
    }
}

/// A long request after its execution.
pub(in crate::ordered) struct Ended {
    pub body: Box<[u8]>,
    pub answer: Box<[u8]>,
}

/// The time for the scripts of a long request, in milliseconds. The group's other requests time out after 5 s, which must also
/// cover a rollback.
const LONG_SCRIPTS_MS_MAX: u64 = 3000;
/// The most scripts of a transaction on the ordered thread. A script that ends quickly reads no clock, so its time is not counted.
const SCRIPTS_COUNT_MAX: usize = 1000;
