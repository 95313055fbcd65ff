//! Returns cold values to memory: after their second use, for the purge of expired fields, and from the replica of another node.
//!
//! A long collection lies on flash in its packed form, and returns as a structure.
//!
//! Lives here: the exchange of a stub for its value. Not here: counting the uses (`access`), the copy that stays (`backing`).

use super::access::Fetch;
use super::ask::Urgency;
use super::reads::Sequel;
use super::stub::Address;
use crate::call::{Large, New};
use crate::command::{Replica, Value};
use crate::engine::Engine;
use crate::engine::commands::memcached::{Found, Refusal};
use crate::engine::store::write::{Source, Write};
use crate::key::KeyScratch;
use crate::limits;
use crate::time::Timestamp;

/// A cold item that is to return to memory.
#[derive(Clone, Copy)]
pub(super) struct Promotion {
    /// The hash of its key in the index.
    pub hash: u64,
    pub address: Address,
    /// The bytes at that address were read, have matched their checksum, and are not about to be outdated.
    pub is_copy_sound: bool,
}

impl Engine {
    /// Returns a value of the read table to memory, unless its key was written meanwhile. `None` if it stays cold.
    pub(super) fn promote_value(&mut self, hash: u64, address: Address, now: Timestamp) -> Option<()> {
        let read = self.flash.as_ref()?.reads.get(address)?;
        let (value, is_copy_sound) = (read.value()?.to_vec(), !read.is_supplied);
        self.bring_back(Promotion { hash, address, is_copy_sound }, &value, now)
    }

    /// Begins the read of a cold hash that has expired fields, if the read table has room.
    pub(in crate::engine) fn read_for_purge(&mut self, found: Found, hash: u64) {
        let (Some(stub), Some(flash)) = (self.log.record(found.location).stub(), self.flash.as_deref_mut()) else { return };
        if flash.reads.get(stub.address).is_some() || flash.reads.has_room(Urgency::Background) {
            let read = flash.reads.begin(stub, flash.writes.buffered(&stub), Urgency::Background, self.now);
            if !matches!(read.sequel, Some(Sequel::Move(_))) {
                read.sequel = Some(Sequel::Purge(hash));
            }
        }
    }

    /// Returns such a hash to memory when its read has ended, and purges it.
    pub(super) fn purge_value(&mut self, hash: u64, address: Address, now: Timestamp) -> Option<()> {
        let found = self.find_address(hash, address)?;
        let Some(value) = self.flash.as_ref()?.reads.get(address)?.value().map(<[u8]>::to_vec) else {
            if !self.has_timed_out(address) && self.give_up(found, hash) == Fetch::Unreadable {
                self.postpone_purge(hash, now);
            }
            return None;
        };
        self.bring_back(Promotion { hash, address, is_copy_sound: false }, &value, now)?;
        self.purge_fields(hash, usize::MAX, now);
        Some(())
    }

    /// Works like `promote_value`, with the bytes of the value.
    pub(super) fn bring_back(&mut self, promotion: Promotion, value: &[u8], now: Timestamp) -> Option<()> {
        let kind = self.log.record(self.find_address(promotion.hash, promotion.address)?.location).typing().kind;
        let is_long = value.len() > limits::READ_PACKED_BYTES_MAX;
        match if is_long { self.registry.value(kind, value) } else { New::Packed(value) } {
            New::Large(large) => self.promote_structure(promotion, large, now).is_none().then_some(()),
            _ => self.exchange_stub(promotion, Source::New(Value::Bytes(value)), now),
        }
    }

    /// Takes the structure that a command has built from a cold value. Gives it back if the value stays cold, as at its first use.
    pub(in crate::engine) fn offer_for_stub(
        &mut self,
        found: Found,
        hash: u64,
        large: Box<dyn Large>,
        now: Timestamp,
    ) -> Option<Box<dyn Large>> {
        let address = self.log.record(found.location).stub().map(|stub| stub.address);
        let Some(read) = address.and_then(|address| self.flash.as_mut()?.reads.get_mut(address)) else { return Some(large) };
        if !std::mem::replace(&mut read.was_grown, true) {
            return Some(large);
        }
        let promotion = Promotion { hash, address: read.stub.address, is_copy_sound: !read.is_supplied };
        self.promote_structure(promotion, large, now)
    }

    /// Gives the structure back if it finds no memory.
    fn promote_structure(&mut self, promotion: Promotion, large: Box<dyn Large>, now: Timestamp) -> Option<Box<dyn Large>> {
        let bytes = large.footprint_bytes();
        if !self.charge_for_read(bytes, now) {
            return Some(large);
        }
        self.given = Some(large);
        self.exchange_stub(promotion, Source::Large(bytes), now);
        self.given.take().inspect(|_| self.arena.discharge(bytes))
    }

    /// Charges the memory of a structure that no client has asked for. Only a flash tier frees memory for it, because spills lose nothing.
    pub(in crate::engine) fn charge_for_read(&mut self, bytes: usize, now: Timestamp) -> bool {
        if !self.has_flash() {
            return self.arena.charge(bytes);
        }
        let refused_count = self.statistics.out_of_memory;
        let is_charged = self.charge(bytes, now).is_ok();
        self.statistics.out_of_memory = refused_count;
        is_charged
    }

    fn exchange_stub(&mut self, promotion: Promotion, source: Source<'_>, now: Timestamp) -> Option<()> {
        let Promotion { hash, address, is_copy_sound } = promotion;
        let refused_count = self.statistics.out_of_memory;
        for _ in 0..TRIES_MAX {
            let found = self.find_address(hash, address)?;
            let record = self.log.record(found.location);
            let version = record.version();
            let backing = record.stub().filter(|stub| is_copy_sound && self.flash.iter().all(|flash| flash.may_back(stub)));
            if backing.is_none() {
                // The log gets the value again, because its place on flash is given up.
                self.may_write().ok()?;
            }
            let key = KeyScratch::of(record.key());
            let replica = Replica { value: Value::EMPTY, ..self.replica_at(found.location) };
            let written = self.write_again(&Write::new(&key, hash, Some(found), source).like(&replica), now);
            // No client was refused.
            self.statistics.out_of_memory = refused_count;
            let target = match written {
                Ok(target) => target,
                Err(Refusal::Again) => continue,
                Err(_) => break,
            };
            let flash = self.flash.as_deref_mut()?;
            flash.statistics.promoted_count += 1;
            backing.into_iter().for_each(|stub| flash.add_backing(hash, version, stub));
            self.replace_record(found, target);
            if backing.is_none() {
                self.note_new_form(target, hash);
            }
            return Some(());
        }
        None
    }
}

/// A promotion frees memory once or twice, and otherwise leaves the value cold.
const TRIES_MAX: usize = 3;
