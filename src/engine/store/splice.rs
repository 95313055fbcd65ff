//! Changes a range of bytes in a packed value, in place if possible.
//!
//! ```text
//!   | 2 | name | Ann | sex | f |    `Bob` instead of `Ann`         in place, like every change that fits the record
//!                                   `| 7 |` behind, `3` in front   else copied to a new record:  | 3 | name | Ann | sex | f | 7 |
//! ```
//!
//! Lives here: writing such changes. Not here: which bytes change (`types::collection`), writing whole values (`put`).

use std::ops::Range;

use super::item::{self, Record, Room, Shape, Stamp, TypeField};
use super::segment::Location;
use super::write::{Source, Write};
use crate::call::{Kind, Splice, copy_pieces};
use crate::command::Value;
use crate::engine::Engine;
use crate::engine::commands::memcached::Refusal;
use crate::engine::commands::redis::Located;
use crate::engine::eviction::reclaim::Need;
use crate::engine::replication::deltas::patches::Base;
use crate::limits::{self, PATCHED_BYTES_MIN};
use crate::time::Timestamp;

impl Engine {
    /// Overwrites some bytes of a string, within its length. Returns false, and changes nothing, if it must be rewritten whole.
    #[inline]
    pub(in crate::engine) fn overwrite_string(&mut self, old: &Located, at: usize, bytes: &[u8], now: Timestamp) -> bool {
        let location = old.found.location;
        let record = self.log.record_of(location, old.record_bytes);
        let length = if old.is_extended { self.log.value(record).len() } else { old.value_bytes };
        if record.typing().kind != Kind::STRING || has_meta_marks(record) || at.saturating_add(bytes.len()) > length {
            return false;
        }
        if old.is_extended || length >= PATCHED_BYTES_MIN {
            return self.overwrite_long(old, at, bytes, now);
        }
        copy_pieces(&[bytes], &mut self.log.front_mut(location, old.record_bytes)[old.value_offset + at..]);
        self.renew(location, now);
        true
    }

    /// Overwrites some bytes of a long string, whose changes are logged and replicated as patches.
    #[inline(never)]
    fn overwrite_long(&mut self, old: &Located, at: usize, bytes: &[u8], now: Timestamp) -> bool {
        let location = old.found.location;
        let is_announced = self.announce_patch(location, old.hash, at, Value::Bytes(bytes), false);
        let mut is_done = self.log.overwrite(location, at, bytes);
        if is_done {
            self.renew(location, now);
        } else if is_announced {
            // A reader holds the value, perhaps the disk log. Copy it, but log only the patch: if the copy were logged whole, the
            // log would hold the copy at the next change.
            let record = self.log.record(location);
            let (key, version, mut new) = (record.key().to_vec(), record.version(), self.log.value(record).to_vec());
            new[at..][..bytes.len()].copy_from_slice(bytes);
            let base = Base { key: &key, hash: old.hash, version };
            is_done = matches!(self.rewrite(base, Source::New(Value::Bytes(&new)), None, now), Ok(true));
        }
        self.end_patch(is_done);
        is_done
    }

    /// Changes some bytes of an existing value. Returns false, and changes nothing, if it must be rewritten whole. After a
    /// refusal, other items may have been evicted.
    #[inline]
    pub(in crate::engine) fn splice(
        &mut self,
        key: &[u8],
        old: &Located,
        splice: &Splice<'_>,
        now: Timestamp,
    ) -> Result<bool, Refusal> {
        let record = self.log.record_of(old.found.location, old.record_bytes);
        if old.is_extended || (old.value_bytes >= PATCHED_BYTES_MIN && record.typing().kind == Kind::STRING) {
            return self.splice_long((key, old.hash), old.found, splice, now);
        }
        let Some(value_bytes) = splice.length_behind(old.value_bytes) else { return Ok(false) };
        if has_meta_marks(record) || limits::item_total_bytes(key.len(), value_bytes) > self.options.item_bytes_max as usize {
            return Ok(false);
        }
        if value_bytes == old.value_bytes && splice.front_bytes == 0 && splice.front.is_empty() {
            let record = self.log.front_mut(old.found.location, old.record_bytes);
            copy_pieces(&splice.pieces, &mut record[old.value_offset + splice.at..]);
        } else if record.record_bytes_with(value_bytes) == old.record_bytes {
            self.splice_in_place(old, splice, value_bytes);
        } else {
            return self.splice_anew(key, *old, splice, value_bytes, now);
        }
        self.renew(old.found.location, now);
        self.statistics.items_total += 1;
        Ok(true)
    }

    /// Applies a splice whose result needs a record of another length.
    #[inline(never)]
    fn splice_anew(
        &mut self,
        key: &[u8],
        old: Located,
        splice: &Splice<'_>,
        value_bytes: usize,
        now: Timestamp,
    ) -> Result<bool, Refusal> {
        let record = self.log.record_of(old.found.location, old.record_bytes);
        let mut write = Write::new(key, old.hash, Some(old.found), Source::New(Value::EMPTY));
        (write.client_flags, write.expiry, write.typing) = (record.client_flags(), record.expiry(), record.typing());
        let type_field = TypeField::new(write.typing, key.len());
        let shape =
            Shape { key_bytes: key.len(), value_bytes, client_flags: write.client_flags, type_field, ..Shape::default() };
        // Put the spare capacity at the end where the value grows.
        let room = if 2 * splice.at < old.value_bytes { Room::InFront } else { Room::Behind };
        let shape = self.with_room(shape, write.typing.kind, room);
        if shape.record_bytes() > self.log.record_bytes_max() {
            return Ok(false);
        }
        let group = self.log.group_of(write.expiry, now.seconds());
        let need = Need { queue: self.queue_for(&write), group, record_bytes: shape.record_bytes(), pages: 0, more_bytes: 0 };
        if !self.has_room(&need) {
            self.make_room(&need, now)?;
            return Err(Refusal::Again);
        }
        let version = self.version_of(&write, now);
        let target = self.place_for(&write, &need, version);
        let record = self.log.room_mut(target, need.record_bytes);
        shape.write(record, key, Stamp { version, expiry: write.expiry, ..Stamp::default() });
        self.splice_over(&old, splice, target, &shape);
        self.link(&write, target);
        Ok(true)
    }

    /// Adds spare capacity to the shape of a collection, if that is worth it.
    #[inline]
    pub(super) fn with_room(&self, exact: Shape, kind: Kind, room: Room) -> Shape {
        if kind == Kind::STRING || exact.record_bytes() < item::ROOMY_BYTES_MIN {
            return exact;
        }
        let roomy = Shape { type_field: exact.type_field.with_room(room), ..exact };
        if roomy.record_bytes() <= self.log.record_bytes_max() { roomy } else { exact }
    }

    /// Writes the changed value to a new record.
    #[inline]
    fn splice_over(&mut self, old: &Located, splice: &Splice<'_>, target: Location, shape: &Shape) {
        let Located { found, value_offset: start, value_bytes: old_bytes, .. } = *old;
        let (front_end, middle_bytes) = (shape.value_offset() + splice.front.len(), splice.at - splice.front_bytes);
        let record = self.log.room_mut(target, shape.record_bytes());
        copy_pieces(&[splice.front], &mut record[shape.value_offset()..]);
        copy_pieces(&splice.pieces, &mut record[front_end + middle_bytes..]);
        let (rest_at, behind) = (splice.at + splice.removed, front_end + middle_bytes + splice.added());
        self.log.copy(found.location, start + splice.front_bytes, target, front_end, middle_bytes);
        self.log.copy(found.location, start + rest_at, target, behind, old_bytes - rest_at);
    }

    /// Changes a value in place, in a record that keeps its length.
    ///
    /// ```text
    ///   | front | middle |removed| rest |            room behind: the front stays where it is
    ///   | front  | middle | pieces | rest |          room in front: the rest does
    /// ```
    #[inline]
    fn splice_in_place(&mut self, old: &Located, splice: &Splice<'_>, value_bytes: usize) {
        let Located { found, record_bytes, value_offset: start, value_bytes: old_bytes, .. } = *old;
        let record = self.log.front_mut(found.location, record_bytes);
        let is_in_front = Record::new(record).room() == Room::InFront;
        item::set_value_bytes(record, value_bytes);
        let new_start = if is_in_front { start + old_bytes - value_bytes } else { start };
        let middle = start + splice.front_bytes..start + splice.at;
        let rest = start + splice.at + splice.removed..start + old_bytes;
        let new_middle = new_start + splice.front.len();
        let pieces_at = new_middle + middle.len();
        let new_rest = pieces_at + splice.added();
        // Move first the part that moves away from the other, so that neither overwrites the other.
        if new_middle > middle.start {
            move_within(record, rest, new_rest);
            move_within(record, middle, new_middle);
        } else {
            move_within(record, middle, new_middle);
            move_within(record, rest, new_rest);
        }
        copy_pieces(&[splice.front], &mut record[new_start..]);
        copy_pieces(&splice.pieces, &mut record[pieces_at..]);
    }
}

/// Moves bytes within a record, unless they are at the target already.
#[inline]
fn move_within(record: &mut [u8], range: Range<usize>, to: usize) {
    if range.start != to && !range.is_empty() {
        record.copy_within(range, to);
    }
}

/// Whether a record has a field that only memcached's meta commands set. A new value clears such fields, so it is written whole.
#[inline]
pub(in crate::engine) fn has_meta_marks(record: Record<'_>) -> bool {
    record.stale() || record.token_sent() || record.cas_override().is_some()
}

#[cfg(test)]
mod tests {
    use crate::arena::Arena;
    use crate::call::Random;
    use crate::command::{Call, Command, Reply, Value, Verb};
    use crate::engine::{Engine, Options};
    use crate::key::Key;
    use crate::time::Timestamp;
    use crate::types;
    use crate::types::type_laws::Bench;

    /// An argument of one of three lengths, so that elements keep or change their length, and collections become large.
    fn word(random: &mut Random) -> Vec<u8> {
        let number = random.below(40);
        [format!("{number}"), format!("word {number:03}"), format!("{number:0>150}x")][random.below(3)].clone().into_bytes()
    }

    /// An engine with `bytes` of memory that serves all commands.
    fn engine(bytes: usize) -> Engine {
        let options = Options { item_bytes_max: 1 << 20, core: 0, cores: 1, eviction_disabled: false, replication: None };
        let mut engine = Engine::with_secret(options, Arena::new(bytes, bytes, 1).unwrap(), [1, 2]);
        engine.serve(types::built_in());
        engine
    }

    /// The reply to a command at the time `unix_ms`.
    fn ask(engine: &mut Engine, words: &[&[u8]], unix_ms: u64) -> Vec<u8> {
        let frame = |word: &&[u8]| [format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat();
        let framed: Vec<u8> = words.iter().flat_map(frame).collect();
        let number = types::built_in().find(&String::from_utf8_lossy(words[0]).to_ascii_lowercase()).unwrap();
        let call = Call { number, writes: true, is_resp3: true, ..Call::default() };
        let command = Command { key: Key::new(words[1]), verb: Verb::Call(call), value: Value::Bytes(&framed) };
        loop {
            match engine.execute(&command, Timestamp { unix_ms }) {
                Reply::Busy => {}
                Reply::Encoded(answer) => return answer.to_vec(),
                reply => panic!("{reply:?}"),
            }
            engine.tick(Timestamp { unix_ms }, 64);
        }
    }

    const START_MS: u64 = 1_700_000_000_000;

    #[test]
    #[cfg_attr(not(miri), ignore = "slow")]
    fn elements_written_where_they_lie_are_those_of_values_written_as_a_whole() {
        let mut engine = engine(16 << 20);
        let (mut whole, mut random) = (Bench::new(types::built_in()), Random(7));
        let names = ["HSET", "HSET", "SADD", "LPUSH", "RPUSH", "LPOP", "RPOP", "HDEL", "SREM", "HGETALL", "SMEMBERS", "LRANGE"];
        for step in 0..if cfg!(miri) { 300 } else { 20_000 } {
            let name = names[random.below(names.len())];
            let is_list = name.contains("POP") || name.contains("PUSH") || name == "LRANGE";
            let kind = if is_list { b'l' } else { name.as_bytes()[0] };
            let mut words = vec![name.as_bytes().to_vec(), vec![kind, b'0' + random.below(3) as u8]];
            let more = match name {
                "HSET" => 2,
                "LPOP" | "RPOP" | "HGETALL" | "SMEMBERS" | "LRANGE" => 0,
                _ => 1,
            };
            words.extend((0..more).map(|_| word(&mut random)));
            if name == "LRANGE" {
                words.extend([b"0".to_vec(), b"-1".to_vec()]);
            }
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            // Large collections have the same order too: both sides hash with the seed of this process.
            assert_eq!(ask(&mut engine, &words, START_MS), whole.run(&words).unwrap(), "{step} {name}");
        }
        engine.verify();
    }

    #[test]
    #[cfg_attr(not(miri), ignore = "slow")]
    fn collections_that_grow_shrink_and_are_evicted_leave_the_log_whole() {
        let (mut engine, mut random) = (engine(1 << 20), Random(3));
        for step in 0..if cfg!(miri) { 300 } else { 40_000 } {
            let names = [&b"LPUSH"[..], b"RPUSH", b"SADD", b"LPUSH", b"SADD", b"RPUSH", b"LPOP", b"RPOP", b"SPOP", b"DEL"];
            let name = names[random.below(if step % 5 == 0 { 10 } else { 8 })];
            let (is_set, adds) = (name[0] == b'S', !name.ends_with(b"POP") && name != b"DEL");
            let key = format!("{}{}", if is_set { 's' } else { 'l' }, random.below(2000));
            let element = word(&mut random);
            let words = [name, key.as_bytes(), &element];
            ask(&mut engine, &words[..if adds { 3 } else { 2 }], START_MS + step / 50);
            if step % 16 == 0 {
                engine.tick(Timestamp { unix_ms: START_MS + step / 50 }, 64);
            }
            if step % 4000 == 0 {
                engine.verify();
            }
        }
        engine.verify();
        assert!(cfg!(miri) || engine.statistics().evicted > 0);
    }

    /// Symptom: lists of 50 elements took 20 times their bytes. Cause: each push left a dead record, which stayed until memory
    /// was full. Cure: spare capacity in records, reuse of holes, and compaction before memory is full.
    #[test]
    #[ignore = "slow"]
    fn collections_filled_one_by_one_leave_little_behind() {
        let mut engine = engine(64 << 20);
        let mut now_ms = START_MS;
        for group in 0..50 {
            for element in 0..40 {
                for key in 0..50 {
                    let [key, element] = [format!("{group}:{key}"), format!("element number {element}")];
                    ask(&mut engine, &[b"RPUSH", key.as_bytes(), element.as_bytes()], now_ms);
                    engine.tick(Timestamp { unix_ms: now_ms }, 64);
                }
                now_ms += 1;
            }
        }
        let statistics = engine.statistics();
        let (items, segments) = (statistics.item_bytes, statistics.segment_bytes);
        assert!(segments < items * 3 / 2, "{segments} bytes for {items}");
        engine.verify();
    }
}
