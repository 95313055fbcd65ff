//! Answers with more random elements than one answer may have: made and sent in slices.
//!
//! ```text
//!   SRANDMEMBER s -5000000   -->  *5000000   SRANDMEMBER s -10000   SRANDMEMBER s -10000  ..      each once the client has taken the last
//! ```
//!
//! Elements come with repetition, so that each slice stands for itself. Where the key goes meanwhile, the last slice is repeated: the client was
//! promised as many.
//!
//! Lives here: slices of one answer. Not here: which elements (`types::collection::sample`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use crossbeam_channel::bounded;

use super::RedisState;
use super::txn::ring;
use crate::call::{Registry, parse_integer};
use crate::command::{Call, Command, Reply, Value, Verb};
use crate::key::{Key, KeyName};
use crate::limits::{SAMPLE_COUNT_MAX, STARVED_MS_MAX};
use crate::node::control::{Cores, Response, await_answer};
use crate::node::start::start_thread;
use crate::node::state::NodeState;
use crate::resp::Reader;
use crate::routing::{Routes, ShardId, Ticket};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::requests::{ControlRequest, OwnedQuestion};

old_paths!(node::redis::sample);

/// Lets a thread answer, unless too many do so already.
pub(super) fn start(node: &NodeState, redis: &RedisState, question: &OwnedQuestion, request: &ControlRequest) -> Response {
    let busy = redis.busy.clone();
    if busy.load(Ordering::Acquire) >= super::THREADS_MAX {
        return super::refused("ERR too many long samples are being sent to other clients; ask again");
    }
    busy.fetch_add(1, Ordering::AcqRel);
    let sample = Sample {
        cores: node.cores.clone(),
        registry: redis.registry,
        routes: Routes::new(node.options.cores, node.options.buckets),
        is_alone: redis.keyspace.is_alone(),
        question: question.clone(),
        core: request.core,
        ticket: request.ticket,
    };
    let done = busy.clone();
    let run = move || {
        sample.run();
        done.fetch_sub(1, Ordering::AcqRel);
    };
    match start_thread("pbcache-sample", run) {
        Ok(_) => Response::Later,
        Err(_) => {
            busy.fetch_sub(1, Ordering::AcqRel);
            super::refused("ERR no thread for so long an answer; ask again")
        }
    }
}

struct Sample {
    cores: Cores,
    registry: &'static Registry,
    routes: Routes,
    is_alone: bool,
    question: OwnedQuestion,
    core: ShardId,
    ticket: Ticket,
}

impl Sample {
    fn run(&self) {
        let count = self.question.words.get(2).and_then(|word| parse_integer(word)).unwrap_or(0).unsigned_abs();
        let mut left = count.saturating_sub(SLICE);
        let first = self.slice(count - left);
        let Some((found, slice)) = split(&first).filter(|(found, _)| *found > 0) else {
            return self.end(if first.is_empty() { AWAY.to_vec() } else { first }, false);
        };
        // With values, an element of RESP2 is two parts.
        let parts = found / (count - left);
        let mut last = slice.to_vec();
        let mut bytes = [format!("*{}\r\n", u128::from(count) * u128::from(parts)).as_bytes(), &last].concat();
        while left > 0 {
            let (taken, confirmed) = bounded(1);
            self.cores.send(self.core.0.into(), ToCore::Part { ticket: self.ticket, bytes, taken });
            if confirmed.recv_timeout(READER_WAIT).is_err() {
                // It has gone, or takes nothing any more: it cannot be told what is missing.
                return self.end(Vec::new(), true);
            }
            let wanted = left.min(SLICE);
            let next = self.slice(wanted);
            if let Some((found, slice)) = split(&next)
                && found == wanted * parts
            {
                last = slice.to_vec();
            }
            // One that is repeated may be longer than what is left.
            bytes = elements(&last, (wanted * parts) as usize).to_vec();
            left -= wanted;
        }
        self.end(bytes, false);
    }

    fn end(&self, bytes: Vec<u8>, close: bool) {
        self.cores.send(self.core.0.into(), ToCore::Answer { ticket: self.ticket, bytes, close });
    }

    /// The answer to the same command with so many elements; nothing where its node is away.
    fn slice(&self, count: u64) -> Vec<u8> {
        let OwnedQuestion { name, ref words, is_resp3, database } = self.question;
        let mut framed = Vec::new();
        let count = format!("-{count}");
        for (at, word) in words.iter().enumerate() {
            let word = if at == 2 { count.as_bytes() } else { word };
            framed.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            framed.extend_from_slice(word);
            framed.extend_from_slice(b"\r\n");
        }
        let call = Call { number: self.registry.find(name).unwrap_or(u16::MAX - 1), is_resp3, database, ..Call::default() };
        let name = KeyName { database, name: words[1].as_slice().into() };
        let core = usize::from(self.routes.core_of(name.routing_hash()).0);
        if !self.is_alone {
            return await_answer(&ring::send(&self.cores, core, &name, call, framed)).unwrap_or_default();
        }
        let question = move |core: &mut Core| {
            let (key, now) = (Key::named(&name.name, name.database)?, core.context.now);
            let command = Command { key, verb: Verb::Call(call), value: Value::Bytes(&framed) };
            match core.context.shard.engine.execute(&command, now) {
                Reply::Encoded(bytes) => Some(bytes.to_vec()),
                Reply::Item(long_answer) => Some(long_answer.value.to_vec()),
                Reply::Error(crate::command::Error::Line(line)) => Some(format!("-{line}\r\n").into_bytes()),
                Reply::Error(_) => Some(WRONG_TYPE.to_vec()),
                _ => None,
            }
        };
        // Busy while a command on several cores has the key, or its value is being read from flash.
        for _ in 0..TRIES_MAX {
            match self.cores.ask_one(core, question.clone()) {
                Some(None) => std::thread::sleep(BUSY_PAUSE),
                answer => return answer.flatten().unwrap_or_default(),
            }
        }
        BUSY.to_vec()
    }
}

/// How many parts an array has, and their bytes.
fn split(answer: &[u8]) -> Option<(u64, &[u8])> {
    let mut reader = Reader::new(answer);
    Some((reader.array()? as u64, reader.rest()))
}

/// The first so many parts of these: texts, doubles, or pairs of them.
fn elements(parts: &[u8], count: usize) -> &[u8] {
    let mut reader = Reader::new(parts);
    let length = std::iter::from_fn(|| reader.value()).take(count).map(<[u8]>::len).sum();
    &parts[..length]
}

/// Elements of one slice.
const SLICE: u64 = 10_000;
const _: () = assert!(SLICE < SAMPLE_COUNT_MAX as u64);
/// A busy key is asked for again after this pause, for as long as any command may wait.
const BUSY_PAUSE: Duration = Duration::from_millis(1);
const TRIES_MAX: u64 = STARVED_MS_MAX;
const BUSY: &[u8] = b"-TRYAGAIN the key is locked, or its value is on a slow disk; ask again\r\n";
/// Longest wait for a client to take a slice.
const READER_WAIT: Duration = Duration::from_secs(60);
const AWAY: &[u8] = b"-CLUSTERDOWN no node for this key could be reached\r\n";
const WRONG_TYPE: &[u8] = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_cut_between_its_elements() {
        let answer = b"*3\r\n$1\r\na\r\n$3\r\n\r\nb\r\n*2\r\n$1\r\nc\r\n,1.5\r\n";
        let (count, parts) = split(answer).unwrap();
        let cut: Vec<usize> = (0..5).map(|count| elements(parts, count).len()).collect();
        assert_eq!((count, cut), (3, vec![0, 7, 16, parts.len(), parts.len()]));
        assert_eq!((split(b"-ERR x\r\n"), split(b"*-1\r\n"), split(b"")), (None, None, None));
    }
}
