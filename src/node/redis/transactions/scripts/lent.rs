//! The keys of a script on a lone node.
//!
//! ```text
//!   borrow KEYS --> run --a key is missing--> its core lends it --> run on --> give all back
//! ```
//!
//! A long structure is lent itself, so a command costs the same whatever its length, and what a script has written stays even if it is ended.
//!
//! Lives here: these loans, and the script's room. Not here: how keys travel (`lone`).

use std::collections::BTreeMap;

use super::super::lone::{self, Demand, Notes};
use super::super::{Precedence, Transactions, version_in};
use super::{Allowance, COPIES_BYTES_MAX, Copies, Source, Stage, aborted};
use crate::call::batch::{self, Batch};
use crate::call::images::Growth;
use crate::call::scripts::{BUSY, Step};
use crate::call::{Content, Fault, Keys as _, Protocol, Random, flag};
use crate::engine::DISK_SLOW;
use crate::key::KeyName;
use crate::runtime::core::Core;

/// The keys that the cores have lent.
struct Loans<'t> {
    transactions: &'t Transactions,
    /// Each with its core.
    keys: BTreeMap<KeyName, usize>,
    allowance: Allowance,
}

/// Executes a command or a transaction that names these keys, and may reach others. Gives its answer.
pub fn execute(
    transactions: &mut Transactions,
    keys: BTreeMap<KeyName, usize>,
    batch: &Batch,
    watched: &[(KeyName, u64)],
    transaction: Option<Protocol>,
    precedence: Precedence,
) -> Vec<u8> {
    let demand = Demand { has_script: true, ..Demand::of(transactions.registry, batch) };
    let mut copies = Copies::default();
    match lone::borrow(transactions, &keys, &demand, precedence) {
        Ok(images) => copies.add(keys.keys(), images),
        Err(answer) => return answer,
    }
    let is_broken = watched.iter().any(|(name, version)| version_in(&copies.images, name) != *version);
    let (random, mut events) = (Random(transactions.random.number()), Vec::new());
    let mut stage = Stage::new(Loans { transactions, keys, allowance: Allowance::new() }, copies);
    let answer = if is_broken { aborted(transaction) } else { stage.run(batch, transaction, random, &mut events) };
    let Stage { source: Loans { keys, .. }, copies, .. } = stage;
    let mut notes = Notes::default();
    if batch::calls(&batch.bytes).any(|(call, _)| call.is_tracked) {
        notes.tracked.extend(keys.keys().cloned());
    }
    transactions.events.append(&mut events);
    if lone::give_back(transactions, &keys, copies.images, &notes) { answer } else { lone::IN_PART.to_vec() }
}

impl Source for Loans<'_> {
    fn transactions(&self) -> &Transactions {
        self.transactions
    }

    fn bring(&mut self, keys: Vec<KeyName>, copies: &mut Copies) -> Result<(), Fault> {
        self.allowance.check()?;
        let with_core = |key: KeyName| {
            let core = self.transactions.core_of(&key);
            (key, core)
        };
        let keys: BTreeMap<KeyName, usize> = keys.into_iter().map(with_core).collect();
        if lone::needs_busy_core(self.transactions, &keys) {
            return Err(Fault::Line(BUSY));
        }
        let demand = Demand { growth: Growth::default(), writes: false, has_script: true };
        let (images, _) = lone::lend(self.transactions, &keys, &demand, Precedence::Admitted);
        self.allowance.charge_all(&images);
        copies.add(keys.keys(), images);
        self.keys.extend(keys);
        Ok(())
    }

    fn admit(&mut self, step: &Step<'_>, database: u8, copies: &mut Copies) -> Result<(), Fault> {
        let (Some(images), Some(name)) = (copies.images.get_mut(&database), step.first_key()) else { return Ok(()) };
        let bytes: usize = step.words.iter().map(|word| word.len()).sum();
        let grows = step.spec.flags & flag::DENYOOM != 0;
        let packed_bytes = match images.peek(name).map(|stored| stored.value) {
            Some(Content::Large(large)) if grows => Some(large.packed_bytes()),
            _ => None,
        };
        let Some(bounds) = &mut images.bounds else { return Ok(()) };
        bounds.spare_bytes = bounds.spare_bytes.min(COPIES_BYTES_MAX.max(bounds.collection_bytes_max));
        if bounds.is_tight {
            let core = self.transactions.core_of(&KeyName { database, name: name.into() });
            ask_for_room(self.transactions, core, database, (grows && !step.must_go_on).then_some(bytes))?;
        }
        // The copies count only values that are written anew; a structure grows where it lies.
        match packed_bytes {
            Some(packed_bytes) if packed_bytes + bytes > bounds.collection_bytes_max => return Err(Fault::TooLarge),
            Some(_) => bounds.spare_bytes = bounds.spare_bytes.checked_sub(bytes).ok_or(Fault::Full)?,
            None => {}
        }
        Ok(())
    }
}

/// Waits until a core may write, and has room for so many more bytes in a database.
pub(super) fn ask_for_room(transactions: &Transactions, core: usize, database: u8, bytes: Option<usize>) -> Result<(), Fault> {
    if transactions.cores.shared.services.scripts.runs.is_busy(core as u16) {
        return Err(Fault::Line(BUSY));
    }
    let question = move |Core { context, .. }: &mut Core| {
        let engine = &mut context.shard.engine;
        engine.may_write().map_err(|fault| if fault == Fault::Busy { Fault::Line(DISK_SLOW) } else { fault })?;
        bytes.map_or(Ok(()), |bytes| engine.admit(bytes, database, context.now))
    };
    let mut patience = lone::Patience::new();
    loop {
        match transactions.cores.start(core, question).recv().unwrap_or(Err(Fault::Full)) {
            Err(fault) if patience.waits_out(&fault) => {}
            Err(Fault::Busy) => return Err(Fault::Full),
            room => return room,
        }
    }
}
