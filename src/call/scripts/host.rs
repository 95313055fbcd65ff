//! The services that a script needs from its host.
//!
//! ```text
//!   redis.call --+-- a command on keys     --> Host::forward, else Host::execute --> Keys
//!                +-- a command of the node --> Host::ask
//! ```
//!
//! Lives here: the contract. Not here: the hosts (`engine::commands::redis`, `node::redis::txn`).

use std::sync::Arc;

use super::Scripts;
use crate::call::{Answer, Done, Fault, Keys, Spec};

/// The surroundings of a script: see [`Keys::host`].
///
/// A method that fails with [`Fault::Busy`] ends the script at once, whatever `pcall` says, and the script's command fails with that fault
/// too. Every other fault is an error of one command within the script.
pub trait Host {
    /// The scripts of the node.
    fn scripts(&self) -> &Arc<Scripts>;

    /// The core that the script holds up; `None` on other threads.
    fn core(&self) -> Option<u16> {
        None
    }

    /// The cores whose engines the script has locked.
    fn locked_cores(&self) -> Vec<u16> {
        Vec::new()
    }

    /// Whether the script can start again on a thread that holds up no core. If it takes long before its first write, it then fails with
    /// [`Fault::Busy`].
    fn may_restart(&self) -> bool {
        false
    }

    /// Lets the locked cores serve their clients for a moment. Called every few milliseconds of a long script.
    fn pause(&mut self) {}

    /// Has a command on keys executed elsewhere, and writes its answer, which may be an error. False leaves it to `execute`.
    ///
    /// # Errors
    /// Why the command may not run.
    fn forward(&mut self, _step: &Step<'_>, _answer: &mut Answer<'_>) -> Result<bool, Fault> {
        Ok(false)
    }

    /// Calls `run` with the keys of one command. `run` takes its answer back when it fails, so it may be called again.
    ///
    /// # Errors
    /// Those of `run`, or why the command may not run.
    fn execute(&mut self, step: &Step<'_>, run: &mut dyn FnMut(&mut dyn Keys) -> Result<Done, Fault>) -> Result<Done, Fault>;

    /// Writes what the node answers to a command that is about no key, such as `SCAN`.
    ///
    /// # Errors
    /// The command cannot be asked from here.
    fn ask(&mut self, step: &Step<'_>, _answer: &mut Answer<'_>) -> Result<(), Fault> {
        Err(step.refusal_as_computed())
    }

    /// The time that the script has, if the host takes back the writes of a script that is broken off.
    fn timeout(&self) -> Option<Timeout> {
        None
    }

    /// The script is over, after so much of that time.
    fn note_end(&mut self, _spent_ms: u64, _is_broken_off: bool) {}

    /// Refuses a script that declares that it may add data, where memory is full.
    ///
    /// # Errors
    /// [`Fault::Full`].
    fn admit(&mut self) -> Result<(), Fault> {
        Ok(())
    }
}

/// A limit on the time of scripts, and its consequence.
#[derive(Clone, Copy)]
pub struct Timeout {
    pub ms: u64,
    /// A script that exceeds it runs again with more time. It then ends with [`Fault::Busy`], and is not counted.
    pub is_trial: bool,
}

/// One command of a script. Its arity is checked.
pub struct Step<'a> {
    /// Its number in the registry.
    pub number: u16,
    /// Its row.
    pub spec: &'a Spec,
    /// Its words, the name first.
    pub words: &'a [&'a [u8]],
    /// The number of the database, if the script has called `SELECT`.
    pub selected: Option<u8>,
    /// An earlier command of the script has written.
    pub has_written: bool,
    /// The memory was checked before the script, transaction or command began.
    pub is_admitted: bool,
}

impl<'a> Step<'a> {
    /// A command outside a script, whose request has been admitted.
    pub(crate) fn admitted(number: u16, spec: &'a Spec, words: &'a [&'a [u8]]) -> Self {
        Self { number, spec, words, selected: None, has_written: false, is_admitted: true }
    }

    /// Whether a full memory should not stop the script halfway.
    pub(crate) fn must_go_on(&self) -> bool {
        self.has_written || self.is_admitted
    }

    /// Visits the keys that it names. Where those cannot be told, the command says so when it runs.
    pub(crate) fn each_key(&self, mut visit: impl FnMut(&'a [u8])) {
        _ = self.spec.each_key(self.words.len(), |at| self.words[at], |at| visit(self.words[at]));
    }

    pub(crate) fn first_key(&self) -> Option<&'a [u8]> {
        let mut first = None;
        self.each_key(|name| first = first.or(Some(name)));
        first
    }

    /// The error of a command of the node that the look at the script's text has missed.
    pub(crate) fn refusal_as_computed(&self) -> Fault {
        Fault::Text(format!("ERR a script can call '{}' only by its literal name", self.spec.name))
    }

    /// Whether it reads keys that it does not name.
    pub(crate) fn reads_patterns(&self) -> bool {
        crate::call::batch::reach::reads_patterns(self.spec, self.words)
    }
}
