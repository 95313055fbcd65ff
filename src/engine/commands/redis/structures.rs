//! Stores the structures of long collections for commands.
//!
//! Lives here: a structure's way into its record. Not here: its extent (`store::segment`), its changes in the log (`disk`).

use super::{Here, Located};
use crate::call::{Deadline, Fault, Keys as _, Kind, Large};
use crate::command::Typing;
use crate::engine::commands::memcached::TRIES_MAX;
use crate::engine::store::write::Write;
use crate::key::{Key, KeyScratch};
use crate::limits;
use crate::time::Expiry;

impl Here<'_> {
    /// Stores a structure: back into the record that it was taken from, or in a new one. `changes` is the delta from the key's
    /// old value.
    pub(super) fn put_large(
        &mut self,
        (name, key): (&[u8], Key<'_>),
        large: Box<dyn Large>,
        changes: Option<&[u8]>,
        around: (Kind, Deadline, u32),
    ) -> Result<(), Fault> {
        let old = self.locate_again(name);
        self.shown = None;
        let base = changes.and(old).map(|old| self.engine.log.record_of(old.found.location, old.record_bytes).version());
        let bytes_max = self.engine.options.replication.map(|_| limits::changes_bytes_max(large.packed_bytes()));
        self.write_large(key, old, (large, changes), around)?;
        match (base, changes, bytes_max) {
            // The new version equals the base version plus these changes.
            (Some(base), Some(changes), Some(bytes_max)) => self.engine.note_changes(base, changes, bytes_max),
            _ => self.engine.forget_changes(),
        }
        if around.0 == Kind::EXPIRING_HASH
            && let Some((hash, found)) = self.find(&key)
        {
            self.engine.schedule_fields(found.location, hash);
        }
        Ok(())
    }

    #[inline]
    fn write_large(
        &mut self,
        key: Key<'_>,
        old: Option<Located>,
        (large, changes): (Box<dyn Large>, Option<&[u8]>),
        (kind, deadline, client_flags): (Kind, Deadline, u32),
    ) -> Result<(), Fault> {
        let (expiry, typing) = Typing::ending(kind, deadline);
        let bytes_max = self.engine.collection_bytes_max(kind);
        self.engine.has_long |= large.packed_bytes() > bytes_max / 2;
        if let Some(Located { found, record_bytes, .. }) = old.filter(|old| self.engine.log.lacks_large(old.found.location)) {
            self.engine.log.return_large(found.location, large);
            self.note_written(key);
            let record = self.engine.log.record_of(found.location, record_bytes);
            if (record.expiry(), record.typing(), record.client_flags()) == (expiry, typing, client_flags) {
                self.engine.renew_changed(found.location, changes, self.now);
                return Ok(());
            }
            if (record.typing().kind, record.client_flags()) == (kind, client_flags) && changes.is_some() {
                // Only the expiry differs. A new record would make the disk log record the whole structure.
                let location = self.engine.set_deadline(found, expiry, typing, self.now);
                self.engine.renew_changed(location, changes, self.now);
                return Ok(());
            }
            self.engine.note_restamp(found.location, record.version(), None);
            return self.restamp_large(key, (expiry, typing, client_flags));
        }
        let bytes = large.footprint_bytes();
        if bytes > bytes_max && !self.is_returned {
            return Err(Fault::Line(crate::resp::errors::COLLECTION_TOO_LARGE));
        }
        self.engine.charge(bytes, self.now)?;
        self.give(key, large, bytes, |write| {
            (write.expiry, write.typing, write.client_flags) = (expiry, typing, client_flags);
        })
    }

    /// Gives a stored structure a new record, with another expiry, type field or client flags.
    fn restamp_large(&mut self, key: Key<'_>, (expiry, typing, client_flags): (Expiry, Typing, u32)) -> Result<(), Fault> {
        for _ in 0..TRIES_MAX {
            let Some((_, found)) = self.find(&key) else { return Ok(()) };
            let Some(large) = self.engine.log.take_large(found.location) else { return Ok(()) };
            let bytes = large.footprint_bytes();
            self.engine.arena.charge_used(bytes);
            let given = self.give(key, large, bytes, |write| {
                (write.expiry, write.typing, write.client_flags) = (expiry, typing, client_flags);
            });
            match (given, self.refused.take(), self.find(&key)) {
                (Err(_), Some(large), Some((_, found))) => self.engine.log.return_large(found.location, large),
                _ => return Ok(()),
            }
            self.relieve();
        }
        // The content has changed already, so keeping the old expiry is the lesser evil.
        Ok(())
    }

    /// Writes a record for a structure whose memory is charged.
    pub(in crate::engine) fn give(
        &mut self,
        key: Key<'_>,
        large: Box<dyn Large>,
        bytes: usize,
        mut prepare: impl FnMut(&mut Write<'_>),
    ) -> Result<(), Fault> {
        self.engine.given = Some(large);
        let written = self.write(key, |write, _| {
            prepare(write);
            write.set_large(bytes);
        });
        self.refused = self.engine.given.take();
        if self.refused.is_some() {
            self.engine.arena.discharge(bytes);
        }
        written
    }

    /// Implements `Keys::offer`.
    pub(super) fn keep_grown(&mut self, name: &[u8], large: Box<dyn Large>) -> Option<Box<dyn Large>> {
        let mut buffer = KeyScratch::new();
        let Some(key) = self.key(name, &mut buffer) else { return Some(large) };
        let Some((hash, found)) = self.find(&key) else { return Some(large) };
        let record = self.engine.log.record(found.location);
        if record.stub().is_some() {
            return self.engine.offer_for_stub(found, hash, large, self.now);
        }
        let (version, expiry, typing) = (record.version(), record.expiry(), record.typing());
        let (cas_override, bytes) = (record.cas_override(), large.footprint_bytes());
        // If there is no memory, the value keeps its form.
        if !self.engine.charge_for_read(bytes, self.now) {
            return Some(large);
        }
        _ = self.give(key, large, bytes, |write| {
            write.cas_override = cas_override;
            (write.version, write.expiry, write.typing) = (Some(version), expiry, typing);
        });
        self.refused.take()
    }
}
