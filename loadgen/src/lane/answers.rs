//! The receiving half of a lane: answers are matched with the requests in flight, judged by the ledger, and counted.

use std::io;
use std::sync::atomic::Ordering;

use super::{Flight, FollowUp, Lane, Wanted};
use crate::doors::collections::Call;
use crate::doors::{Answer, Step, queues};
use crate::pump::Token;
use crate::tally::Tally;
use crate::verify::{Ending, Fault, Ledger};
use crate::work::mix::{Kind, Subject};
use crate::work::values;

impl Lane {
    /// A connection is gone: what was in flight on it stays unanswered. Gives its number if it was closed only to be opened
    /// anew.
    pub fn handle_closed(&mut self, token: Token, error: Option<io::Error>) -> Option<usize> {
        let number = self.by_token[token as usize];
        let connection = &mut self.connections[number];
        if connection.token != Some(token) {
            return None;
        }
        if connection.worn(self.setup.churn) && connection.flights.is_empty() {
            (connection.token, connection.sending, connection.requests) = (None, false, 0);
            return Some(number);
        }
        connection.requests = 0;
        self.last_error = error.map(|error| error.to_string()).or(self.last_error.take());
        self.tally.connections_lost += 1;
        self.tally.unanswered += connection.flights.len() as u64;
        self.interval.errors += connection.flights.len() as u64;
        self.tally.silent_ns += connection.flights.front().map_or(0, |oldest| self.now - oldest.times.sent);
        connection.token = None;
        connection.broken = false;
        connection.sending = false;
        connection.retry_at = self.now;
        connection.outbox.clear();
        connection.inbox.clear();
        for flight in connection.flights.drain(..) {
            // Its latency is at least this. Left out, the worst requests would be in no percentile.
            if self.now >= self.counted_from {
                self.tally.given_up += 1;
                record(&mut self.tally, flight, self.window.is_some(), self.now);
            }
            for _ in 0..flight.keys {
                let Some(wanted) = connection.wanted.pop_front() else { break };
                match flight.kind {
                    Kind::Gets => self.setup.ledger.finish(wanted.index, Ending::Abandoned),
                    Kind::Get | Kind::Hget | Kind::Touch => {}
                    kind => match kind.subject() {
                        Subject::Item | Subject::Field => self.setup.ledger.finish(wanted.index, Ending::Unknown),
                        Subject::Counter => self.setup.ledger.counters.finish(wanted.index, None),
                        Subject::Collection => finish_call(&self.setup.ledger, kind, wanted, None),
                    },
                }
            }
        }
        connection.wanted.clear();
        None
    }

    /// Bytes have come; false if they are not answers and the connection must end.
    #[inline]
    pub fn handle_input(&mut self, number: usize, bytes: &[u8], now: u64) -> bool {
        if self.connections[number].broken {
            return false;
        }
        self.tally.received_bytes += bytes.len() as u64;
        self.touch(number);
        if self.connections[number].inbox.is_empty() {
            let consumed = self.answers(number, bytes, now);
            let Some(consumed) = consumed else { return false };
            self.connections[number].inbox.extend_from_slice(&bytes[consumed..]);
            return true;
        }
        let mut inbox = std::mem::take(&mut self.connections[number].inbox);
        inbox.extend_from_slice(bytes);
        let consumed = self.answers(number, &inbox, now);
        if let Some(consumed) = consumed {
            inbox.drain(..consumed);
            self.connections[number].inbox = inbox;
        }
        consumed.is_some()
    }

    /// Takes the answers at the front of the input; gives the bytes that they took, or `None` after garbage.
    fn answers(&mut self, number: usize, input: &[u8], now: u64) -> Option<usize> {
        let mut at = 0;
        while at < input.len() {
            let Some(flight) = self.connections[number].flights.front().copied() else {
                self.garbled(number, &input[at..], "an answer to nothing that was asked");
                return None;
            };
            match self.setup.door.step(flight.kind, &input[at..]) {
                Step::Incomplete => break,
                Step::Hit { consumed, key, value, cas } => {
                    at += consumed;
                    self.handle_hit(number, key, value, cas, now);
                    let ended = flight.single && self.setup.door.hit_ends() || self.positional_end(number);
                    if ended {
                        self.handle_done(number, flight, Answer::End, now);
                    }
                }
                Step::Skip { consumed } => at += consumed,
                Step::Miss { consumed } => {
                    at += consumed;
                    self.handle_next_miss(number);
                    if self.positional_end(number) {
                        self.handle_done(number, flight, Answer::End, now);
                    }
                }
                Step::Done { answer: Answer::Garbage(line), .. } => {
                    self.garbled(number, line, "not an answer of the protocol");
                    return None;
                }
                Step::Done { consumed, answer } => {
                    at += consumed;
                    self.handle_done(number, flight, answer, now);
                }
            }
        }
        Some(at)
    }

    /// Whether all keys of the oldest request are answered, in a protocol that marks the end in no other way.
    #[inline]
    fn positional_end(&self, number: usize) -> bool {
        let answered = |flight: &Flight| flight.keys == 0;
        self.setup.door.positional() && self.connections[number].flights.front().is_some_and(answered)
    }

    fn handle_next_miss(&mut self, number: usize) {
        let connection = &mut self.connections[number];
        let Some(flight) = connection.flights.front_mut().filter(|flight| flight.keys > 0) else { return };
        flight.keys -= 1;
        let kind = flight.kind;
        if let Some(wanted) = connection.wanted.pop_front() {
            self.miss(kind, wanted);
        }
    }

    #[inline]
    fn handle_hit(&mut self, number: usize, key: &[u8], value: &[u8], cas: u64, now: u64) {
        loop {
            let connection = &mut self.connections[number];
            let Some(flight) = connection.flights.front_mut().filter(|flight| flight.keys > 0) else {
                let words = || format!("wrong key: {} came, which was not asked for", text(key));
                self.tally.fault(Fault::WrongKey, words);
                return;
            };
            flight.keys -= 1;
            let flight_kind = flight.kind;
            let Some(wanted) = connection.wanted.pop_front() else { return };
            self.key.clear();
            self.setup.work.write_key(wanted.index, &mut self.key);
            if self.key != key && !key.is_empty() {
                self.miss(flight_kind, wanted);
                continue;
            }
            if flight_kind == Kind::Gets {
                self.follow_ups.push(FollowUp::Cas(wanted.index, wanted.serial, cas));
            }
            if self.counting || self.window.is_some() {
                self.tally.hits += 1;
                self.interval.hits += 1;
            }
            if self.setup.verify {
                self.judge(wanted, value, now);
            }
            return;
        }
    }

    #[inline]
    fn judge(&mut self, wanted: Wanted, value: &[u8], now: u64) {
        let found = values::read(values::key_hash(&self.key), value);
        let unix = ((self.unix_ns + now) / 1_000_000_000) as u32;
        if let Some(fault) = self.setup.ledger.judge_hit(wanted.index, wanted.expected, found, unix) {
            let key = text(&self.key);
            self.interval.errors += 1;
            self.tally.fault(fault, || match found {
                Ok(label) => format!(
                    "{fault}: {key} has write {} of writer {:08x}; {}",
                    label.serial,
                    label.writer,
                    wanted.expected.words()
                ),
                Err(_) => format!("{fault}: {key} has {} bytes: {}", value.len(), text(&value[..value.len().min(48)])),
            });
        }
    }

    fn miss(&mut self, kind: Kind, wanted: Wanted) {
        if kind == Kind::Gets {
            self.setup.ledger.finish(wanted.index, Ending::Abandoned);
        } else if self.setup.ledger.judge_miss(wanted.index, wanted.expected) {
            self.key.clear();
            self.setup.work.write_key(wanted.index, &mut self.key);
            let key = &self.key;
            self.tally.unexplained_miss(|| format!("{} is missing; {}", text(key), wanted.expected.words()));
        }
        if self.counting || self.window.is_some() {
            self.tally.misses += 1;
            self.interval.misses += 1;
        }
        if self.setup.work.fill_misses && self.follow_ups.len() < FOLLOW_UPS_MAX {
            self.follow_ups.push(FollowUp::Fill(wanted.index));
        }
    }

    #[inline]
    fn handle_done(&mut self, number: usize, flight: Flight, answer: Answer<'_>, now: u64) {
        let connection = &mut self.connections[number];
        let keys_left = connection.flights.pop_front().map_or(0, |flight| flight.keys);
        if flight.kind.reads() {
            for _ in 0..keys_left {
                let Some(wanted) = self.connections[number].wanted.pop_front() else { break };
                if answer == Answer::End {
                    self.miss(flight.kind, wanted);
                } else if flight.kind == Kind::Gets {
                    self.setup.ledger.finish(wanted.index, Ending::Abandoned);
                }
            }
        } else {
            for _ in 0..keys_left {
                let Some(wanted) = self.connections[number].wanted.pop_front() else { break };
                self.finish_write(flight.kind, wanted, answer);
            }
        }
        self.tally.answers += 1;
        if let Answer::Error(words) = answer {
            self.tally.refusals += 1;
            self.interval.errors += 1;
            self.tally.refusal_sample.get_or_insert_with(|| text(words));
        } else {
            self.count(flight, now);
        }
        while let Some(follow_up) = self.follow_ups.pop() {
            self.follow_up(number, follow_up, now);
        }
    }

    fn finish_write(&mut self, kind: Kind, wanted: Wanted, answer: Answer<'_>) {
        let temporary = self.setup.work.temporary();
        let ending = match (kind, answer) {
            (Kind::Touch, _) => return,
            (Kind::Incr | Kind::CounterSet, _) => return self.finish_count(kind, wanted.index, answer),
            (Kind::Xadd | Kind::Xlen, Answer::Whole(found)) => return self.judge_capped(kind, wanted, found),
            (kind, _) if kind.subject() == Subject::Collection => return self.judge_call(kind, wanted, answer),
            (Kind::Delete, Answer::Ok | Answer::NotFound) => Ending::Deleted,
            (_, Answer::Ok) => Ending::Stored { temporary },
            (_, Answer::NotStored | Answer::NotFound) => Ending::Abandoned,
            _ => Ending::Refused,
        };
        self.setup.ledger.finish(wanted.index, ending);
    }

    fn finish_count(&mut self, kind: Kind, index: u32, answer: Answer<'_>) {
        let known = self.setup.ledger.counters.known(index);
        let value = match (kind, answer) {
            (Kind::CounterSet, Answer::Ok) => Some(0),
            (Kind::Incr, Answer::Number(value)) => Some(value),
            _ => None,
        };
        self.setup.ledger.counters.finish(index, value);
        if let (Kind::Incr, Some(before), false) = (kind, known, self.setup.ledger.shared || !self.setup.verify) {
            match answer {
                Answer::Number(value) if value != before + 1 => {
                    self.tally
                        .fault(Fault::Miscounted, || format!("miscounted: counter {index} went from {before} to {value}"));
                }
                Answer::NotFound => self.tally.unexplained_miss(|| format!("counter {index} is missing; it stood at {before}")),
                _ => {}
            }
        }
    }

    /// Compares what a collection answered with the one right answer.
    fn judge_call(&mut self, kind: Kind, wanted: Wanted, answer: Answer<'_>) {
        let (held, _) = wanted.expected.of_collection();
        let call = Call { kind, index: wanted.index, held: held as u32, choice: wanted.serial };
        let Answer::Whole(found) = answer else { return finish_call(&self.setup.ledger, kind, wanted, None) };
        let mut right = !self.setup.verify || self.setup.ledger.shared;
        if !right {
            self.key.clear();
            call.write_key(&self.setup.work.keys, &mut self.key);
            self.right.clear();
            call.answer(&self.key, &mut self.right);
            right = self.right == found;
        }
        finish_call(&self.setup.ledger, kind, wanted, right.then(|| call.held_after()));
        if right {
            return;
        }
        let expected = text(&self.right[..self.right.len().min(48)]);
        self.right.clear();
        Call { held: 0, ..call }.answer(&self.key, &mut self.right);
        let (name, index) = (kind.name(), wanted.index);
        if self.right == found {
            // As after an eviction.
            self.tally.unexplained_miss(|| format!("{name} {index} found nothing, where {held} elements were"));
        } else {
            let found = text(&found[..found.len().min(48)]);
            self.interval.errors += 1;
            self.tally.fault(Fault::Unexpected, || format!("unexpected: {name} {index} had {found}, not {expected}"));
        }
    }

    /// Judges the id of a new entry, or the length of its stream.
    fn judge_capped(&mut self, kind: Kind, wanted: Wanted, found: &[u8]) {
        let (ledger, index, cap) = (&self.setup.ledger, wanted.index, u64::from(queues::CAP));
        let (id, length) = (queues::id_of(found), queues::length_of(found));
        let is_right = if kind == Kind::Xadd {
            ledger.collections.newest_ids[index as usize].fetch_max(id.unwrap_or(0), Ordering::AcqRel);
            id.is_some_and(|id| id > wanted.expected.of_collection().0)
        } else {
            length.is_some_and(|length| (cap..2 * cap).contains(&length))
        };
        let is_accepted = is_right || !self.setup.verify || ledger.shared;
        finish_call(ledger, kind, wanted, is_accepted.then_some(queues::CAP));
        if is_accepted {
            return;
        }
        let (name, found) = (kind.name(), text(&found[..found.len().min(48)]));
        if kind == Kind::Xlen && length.is_some_and(|length| length < cap) {
            // As after an eviction.
            return self.tally.unexplained_miss(|| format!("{name} {index} had {found}, where {cap} entries were"));
        }
        let right = if kind == Kind::Xadd { "an id above those before" } else { "a length near the cap" };
        self.interval.errors += 1;
        self.tally.fault(Fault::Unexpected, || format!("unexpected: {name} {index} had {found}, not {right}"));
    }

    #[inline]
    fn count(&mut self, flight: Flight, now: u64) {
        let counts = match self.window {
            None => self.counting,
            Some((begin, end)) => (begin..end).contains(&flight.times.intended),
        };
        if !counts {
            return;
        }
        record(&mut self.tally, flight, self.window.is_some(), now);
        self.last_answer = now;
        self.interval.requests += 1;
        self.interval.latency.saturating_record(now - flight.times.intended);
    }

    /// These bytes end a connection.
    pub fn garbled(&mut self, number: usize, bytes: &[u8], what: &str) {
        self.connections[number].broken = true;
        let target = &self.setup.targets[self.connections[number].target];
        self.last_error = Some(format!("{what}: {}", text(&bytes[..bytes.len().min(80)])));
        let words = || format!("garbled: from {target}, {what}: {}", text(&bytes[..bytes.len().min(80)]));
        self.tally.fault(Fault::Garbled, words);
    }
}

/// Notes the latency of a request that ends now.
#[inline]
fn record(tally: &mut Tally, flight: Flight, open_loop: bool, now: u64) {
    let command = tally.command(flight.kind, open_loop);
    command.latency.record(now - flight.times.intended);
    if let Some(service) = &mut command.service {
        service.record(now - flight.times.sent);
    }
}

/// Ends a command on a collection that holds so many elements now, `None`: not known.
fn finish_call(ledger: &Ledger, kind: Kind, wanted: Wanted, held: Option<u32>) {
    let (collections, (_, alone)) = (ledger.collections.of(kind), wanted.expected.of_collection());
    // A read of a stable collection has not locked it. It locks it now if the collection must be rebuilt.
    if alone || held.is_none() && collections.begin(wanted.index).is_some() {
        collections.finish(wanted.index, held.map(u64::from));
    }
}

/// Bytes as text, with what cannot be printed escaped.
fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

/// Stores that may follow one answer: as many as a get has keys.
const FOLLOW_UPS_MAX: usize = 1024;
