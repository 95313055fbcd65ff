//! Waits for the values of keys that lie on flash, without making a core wait.
//!
//! ```text
//!   request --its keys are read ahead, and other requests pass--> lend --a value has not come: ask again--> run
//! ```
//!
//! The first wait locks nothing. The second one is for the values that the first cannot foresee or has no room for.
//!
//! Lives here: these two waits. Not here: locking the keys (`local`), the reads (`engine::flash`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{Transactions, engines};
use crate::call::batch::{self, Batch};
use crate::call::images::{Form, Saved, Value};
use crate::call::words::with_words;
use crate::engine::Engine;
use crate::engine::flash::{self, CopyNeed, Fetch};
use crate::key::KeyName;
use crate::limits::STARVED_MS_MAX;
use crate::runtime::shared::requests::{ControlRequest, OwnedControl, OwnedTogether};
use crate::time::Timestamp;

/// A request whose values are being read. Its client sends nothing more until the reply.
pub(super) struct Postponed {
    request: ControlRequest,
    keys: Vec<KeyName>,
    since: Instant,
    asked_at: Instant,
}

/// A locked key, as its core has lent it.
#[derive(Default)]
pub(super) struct Loan {
    pub value: Option<Value>,
    pub saved: Option<Saved>,
    /// The value has stayed on flash, and commands may change its expiry.
    pub is_valueless: bool,
    /// The error of a command that needs the value, if that has not been lent.
    pub failure: Option<&'static str>,
}

impl Loan {
    /// Asks for the value of a locked key. A cold value that is not needed is lent empty.
    pub fn poll(engine: &mut Engine, key: &KeyName, need: CopyNeed, now: Timestamp) -> Self {
        let is_valueless = need == CopyNeed::Expiry && engine.may_lend_expiry(&key.name, key.database);
        let needs_value = need != CopyNeed::Header && !is_valueless;
        let (value, failure) = match engine.poll_loan(&key.name, key.database, needs_value, now) {
            Ok(value) => (value, None),
            Err(Fetch::Waiting) => (None, Some(flash::SLOW)),
            Err(_) => (None, Some(flash::UNREADABLE)),
        };
        Self { value, failure, is_valueless, saved: engine.saved_as(&key.name, key.database) }
    }

    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| match &value.form {
            Form::Packed(bytes) => bytes.len(),
            Form::Large(large) => large.footprint_bytes(),
        })
    }
}

/// Handles a request now, or after its cold values have come.
pub(super) fn admit(transactions: &mut Transactions, request: ControlRequest) {
    let OwnedControl::Together(together) = &request.control else { return };
    let keys = match together {
        _ if transactions.cores.shared.services.storage.flash.get().is_none() => Vec::new(),
        OwnedTogether::Call { batch, may_wait: false } | OwnedTogether::Exec { batch, .. } => {
            let needs = needed_in_copies(transactions, batch).into_iter().flatten();
            needs.filter(|(_, need)| *need == CopyNeed::Value).map(|(key, _)| key).collect()
        }
        OwnedTogether::Carry(carry) => vec![carry.from.clone()],
        // These end the watches of a client that has gone, or change the meaning of a request, so the earlier ones go first.
        OwnedTogether::Unwatch | OwnedTogether::Pause { .. } | OwnedTogether::Swap(..) => {
            let is_affected = |earlier: &mut Postponed| {
                let is_own =
                    (earlier.request.core, earlier.request.ticket.connection) == (request.core, request.ticket.connection);
                is_own || !matches!(together, OwnedTogether::Unwatch)
            };
            let earlier: Vec<Postponed> = transactions.postponed.extract_if(.., is_affected).collect();
            earlier.into_iter().for_each(|earlier| transactions.handle(earlier.request));
            Vec::new()
        }
        _ => Vec::new(),
    };
    if !keys.is_empty() && !transactions.is_ring() && read_ahead(transactions, &keys) {
        transactions.postponed.push(Postponed { request, keys, since: Instant::now(), asked_at: Instant::now() });
    } else {
        transactions.handle(request);
    }
}

/// Handles the postponed requests whose values have come.
pub(super) fn retry(transactions: &mut Transactions) {
    for postponed in std::mem::take(&mut transactions.postponed) {
        // On a slow disk the questions become rarer, so that they leave the thread to other requests.
        if postponed.asked_at.elapsed() < (postponed.since.elapsed() / 2).clamp(PAUSE, PAUSE_MAX) {
            transactions.postponed.push(postponed);
        } else if !read_ahead(transactions, &postponed.keys) {
            transactions.handle(postponed.request);
        } else if postponed.since.elapsed() < TIMEOUT {
            transactions.postponed.push(Postponed { asked_at: Instant::now(), ..postponed });
        } else {
            transactions.refuse(&postponed.request, flash::SLOW);
        }
    }
}

/// Returns whether a read of these keys is under way.
fn read_ahead(transactions: &Transactions, keys: &[KeyName]) -> bool {
    let are_read = engines::look(transactions, keys, |engine, name, database, _| engine.read_name_ahead(name, database));
    let cores = keys.iter().zip(are_read).filter(|(_, is_read)| *is_read).map(|(key, _)| transactions.core_of(key));
    wake(transactions, cores)
}

/// Lets cores submit the reads that a visit has begun. Returns whether there were any.
fn wake(transactions: &Transactions, cores: impl Iterator<Item = usize>) -> bool {
    let cores: BTreeSet<usize> = cores.collect();
    cores.iter().for_each(|&core| engines::wake(transactions, core));
    !cores.is_empty()
}

/// Asks again for the values that have not come, until none has come for `TIMEOUT`, or their copies exceed the bound of a reply. A
/// question brings at most the read buffers of the cores. `loans` are those of `keys`, in their order.
pub(super) fn complete(
    transactions: &Transactions,
    keys: &BTreeMap<KeyName, usize>,
    loans: &mut [Loan],
    moment: Option<Timestamp>,
) {
    let (mut progress_at, mut count_before, mut read_bytes) = (Instant::now(), usize::MAX, 0);
    loop {
        let mut waiting: Vec<_> = keys.iter().zip(&mut *loans).filter(|(_, loan)| loan.failure == Some(flash::SLOW)).collect();
        if read_bytes > transactions.answer_bytes_max {
            return waiting.into_iter().for_each(|(_, loan)| loan.failure = Some(TOO_MUCH));
        }
        if std::mem::replace(&mut count_before, waiting.len()) > waiting.len() {
            progress_at = Instant::now();
        }
        if progress_at.elapsed() >= TIMEOUT || !wake(transactions, waiting.iter().map(|((_, core), _)| **core)) {
            return;
        }
        std::thread::sleep(PAUSE);
        let subjects = waiting.iter().map(|((key, core), _)| (**core, (*key).clone()));
        let polled = engines::ask(transactions, subjects, move |engine, key, now| {
            Some(Loan::poll(engine, &key, CopyNeed::Value, moment.unwrap_or(now)))
        });
        for ((_, loan), polled) in waiting.iter_mut().zip(polled) {
            **loan = polled.unwrap_or(Loan { failure: Some(flash::UNREADABLE), ..Loan::default() });
            read_bytes += loan.bytes();
        }
    }
}

/// The needs of a batch's commands, by key. `None` on a node without flash, which lends all values.
pub(super) fn needed_in_copies(transactions: &Transactions, batch: &Batch) -> Option<BTreeMap<KeyName, CopyNeed>> {
    transactions.cores.shared.services.storage.flash.get()?;
    let (registry, mut needs) = (transactions.registry, BTreeMap::new());
    for (call, words) in batch::calls(&batch.bytes) {
        let need = registry.spec(call.number).map(|spec| with_words(words, call.is_line, |words| CopyNeed::of(spec, words)));
        if let Some(need) = need.filter(|need| *need != CopyNeed::Header) {
            _ = batch::each_key(registry, call, words, |database, name| {
                let most = needs.entry(KeyName { database, name: name.into() }).or_insert(need);
                *most = need.max(*most);
            });
        }
    }
    Some(needs)
}

const TOO_MUCH: &str =
    "OOM this request reads more values from --flash than the memory allows; name fewer keys, or give them one hash tag";
/// The time between two questions for a value: about that of a read.
pub(super) const PAUSE: Duration = Duration::from_micros(100);
/// The longest such time. The read table holds a value for longer.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The timeout of a read. It equals that of a command on one core.
const TIMEOUT: Duration = Duration::from_millis(STARVED_MS_MAX);
