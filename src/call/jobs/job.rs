//! The interface that the function of a job works with.
//!
//! Lives here: [`Job`], and which commands and keys it may use. Not here: where its writes wait (`draft`), its course (`commands`).

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::time::Duration;

use super::JobValue;
use super::draft::{Draft, Writes};
use crate::call::batch::{Runner, fits_arity, reach};
use crate::call::{Answer, Done, Event, Fault, KeyWords, Keys, Kind, New, Protocol, Put, Random, Registry, Spec, Work, flag};
use crate::command::Call;
use crate::key::Key;
use crate::time::Timestamp;

/// The end of a job's function. After an error nothing is written, and the client hears its text.
pub type JobResult = Result<(), Box<dyn Error + Send + Sync>>;

/// One run of a job: its keys, its arguments and its answer.
///
/// The job sees its own writes. Others see them when the function has returned `Ok`, all at once. It reaches only the keys that its
/// request names.
pub struct Job<'a> {
    request: Request<'a>,
    draft: Draft<'a>,
    registry: &'a Registry,
    now: Timestamp,
    random: Random,
    events: Vec<Event>,
    answer: JobValue,
}

/// Why a step of a job has failed, in the words of the Redis error: `WRONGTYPE ..`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobError(String);

impl fmt::Display for JobError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl Error for JobError {}

/// The words of `JOB RUN` or one of its relatives.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub name: &'a [u8],
    /// At least one.
    pub keys: &'a [&'a [u8]],
    pub arguments: &'a [&'a [u8]],
    pub writes: bool,
}

impl<'a> Request<'a> {
    pub fn on_one(words: &'a [&'a [u8]], writes: bool) -> Self {
        Self { name: words[2], keys: &words[3..4], arguments: &words[4..], writes }
    }

    pub fn on_several(words: &'a [&'a [u8]], writes: bool) -> Result<Self, Fault> {
        let mut count = 0;
        KeyWords::Counted { at: 3, target: 0 }.each(words.len(), |at| words[at], |_| count += 1)?;
        let (keys, arguments) = words[4..].split_at(count);
        let record_of = |name: &[u8]| Key::named(name, 0).map(|key| key.hash);
        match keys.iter().all(|name| record_of(name) == record_of(keys[0])) {
            true if count > KEYS_MAX => Err(Fault::Line("ERR a job may name 256 keys; keep more items in a hash")),
            true => Ok(Self { name: words[2], keys, arguments, writes }),
            false => Err(Fault::Line("CROSSSLOT the keys of a job must belong to one record; give them a common {tag}")),
        }
    }
}

/// The result of a function that has succeeded.
pub(super) struct Outcome {
    pub writes: Writes,
    pub events: Vec<Event>,
    pub answer: JobValue,
}

impl<'a> Job<'a> {
    pub(super) fn new(request: Request<'a>, keys: &'a mut dyn Keys, registry: &'a Registry, now: Timestamp, seed: u64) -> Self {
        let draft = Draft::new(keys, registry, now.unix_ms);
        Self { request, draft, registry, now, random: Random(seed), events: Vec::new(), answer: JobValue::Nil }
    }

    pub(super) fn finish(self) -> Outcome {
        Outcome { writes: self.draft.into_writes(), events: self.events, answer: self.answer }
    }

    /// The key of the request; the first, if it names several.
    pub fn key(&self) -> &'a [u8] {
        self.request.keys[0]
    }

    /// All keys of the request. They belong to one record.
    pub fn keys(&self) -> &'a [&'a [u8]] {
        self.request.keys
    }

    /// The arguments of the request.
    pub fn arguments(&self) -> &'a [&'a [u8]] {
        self.request.arguments
    }

    /// One argument as a text.
    ///
    /// # Errors
    /// The request lacks it, or it is no UTF-8.
    pub fn argument(&self, index: usize) -> Result<&'a str, JobError> {
        let text = self.request.arguments.get(index).and_then(|word| std::str::from_utf8(word).ok());
        text.ok_or_else(|| JobError(format!("argument {index} is missing, or is no text")))
    }

    /// The moment of the run in Unix milliseconds. It stands still, so no key expires between two steps.
    pub fn now_ms(&self) -> u64 {
        self.now.unix_ms
    }

    /// A number that looks random. Not for secrets.
    pub fn random(&mut self) -> u64 {
        self.random.number()
    }

    /// Sets the client's answer, which is [`JobValue::Nil`] otherwise.
    pub fn answer(&mut self, answer: impl Into<JobValue>) {
        self.answer = answer.into();
    }

    /// The string of a key.
    ///
    /// # Errors
    /// The request does not name the key, or the key has another type.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, JobError> {
        self.call(&[b"get", key.as_ref()]).map(JobValue::into_bytes)
    }

    /// Gives a key a string. The key keeps its expiry, and a string its memcached flags.
    ///
    /// # Errors
    /// The request does not name the key, or is `JOB READ`.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), JobError> {
        let key = self.permit_write(key.as_ref())?;
        let (deadline, client_flags) =
            self.draft.peek(key).map_or((None, 0), |stored| (self.registry.key_deadline(&stored), stored.client_flags));
        let put = Put { kind: Kind::STRING, value: New::Packed(value.as_ref()), deadline, client_flags };
        self.draft.put(key, put).map_err(|fault| self.error(Call::default(), &fault))?;
        self.work(&mut Vec::new()).event(b'$', "set", key);
        Ok(())
    }

    /// Removes a key of any type. False if it was not there.
    ///
    /// # Errors
    /// As [`Job::put`].
    pub fn remove(&mut self, key: impl AsRef<[u8]>) -> Result<bool, JobError> {
        let key = self.permit_write(key.as_ref())?;
        let was_there = self.draft.remove(key);
        if was_there {
            self.work(&mut Vec::new()).event(b'g', "del", key);
        }
        Ok(was_there)
    }

    /// Lets a key end after this time. False if it is not there.
    ///
    /// # Errors
    /// As [`Job::put`], or the time is too long.
    pub fn expire(&mut self, key: impl AsRef<[u8]>, life: Duration) -> Result<bool, JobError> {
        Ok(self.call(&[b"pexpire", key.as_ref(), life.as_millis().to_string().as_bytes()])? == JobValue::Integer(1))
    }

    /// One field of a hash.
    ///
    /// # Errors
    /// As [`Job::get`].
    pub fn field(&mut self, key: impl AsRef<[u8]>, name: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, JobError> {
        self.call(&[b"hget", key.as_ref(), name.as_ref()]).map(JobValue::into_bytes)
    }

    /// Names and values of all fields of a hash.
    ///
    /// # Errors
    /// As [`Job::get`].
    pub fn fields(&mut self, key: impl AsRef<[u8]>) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, JobError> {
        let mut texts = self.call(&[b"hgetall", key.as_ref()])?.into_list().into_iter().filter_map(JobValue::into_bytes);
        Ok(std::iter::from_fn(|| texts.next().zip(texts.next())).collect())
    }

    /// Writes one field of a hash.
    ///
    /// # Errors
    /// As [`Job::put`], or the key has another type.
    pub fn put_field(
        &mut self,
        key: impl AsRef<[u8]>,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<(), JobError> {
        self.call(&[b"hset", key.as_ref(), name.as_ref(), value.as_ref()]).map(drop)
    }

    /// Removes one field of a hash. False if it was not there.
    ///
    /// # Errors
    /// As [`Job::put_field`].
    pub fn remove_field(&mut self, key: impl AsRef<[u8]>, name: impl AsRef<[u8]>) -> Result<bool, JobError> {
        Ok(self.call(&[b"hdel", key.as_ref(), name.as_ref()])? == JobValue::Integer(1))
    }

    /// Runs a Redis command on keys of the request: `job.call(&[b"ZADD", job.key(), b"7", b"ann"])`. A command that would wait gives
    /// [`JobValue::Nil`].
    ///
    /// # Errors
    /// The error of the command. Scripts, messages and commands about the node are refused.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<JobValue, JobError> {
        let (number, spec) = find(self.registry, words)?;
        let (call, mut places) = (Call { number, ..Call::default() }, Vec::new());
        let named = match fits_arity(spec.arity, words.len()) {
            true => spec.each_key(words.len(), |at| words[at], |at| places.push(at)),
            false => Err(Fault::Arity),
        };
        named.map_err(|fault| self.error(call, &fault))?;
        if places.is_empty() || reach::reads_patterns(spec, words) {
            return Err(refusal(spec.name));
        }
        for at in places {
            if spec.flags & flag::WRITE != 0 {
                self.permit_write(words[at])?;
                self.draft.open(words[at]);
            } else {
                self.permit(words[at])?;
            }
        }
        let mut answer = Vec::new();
        match (spec.run)(&mut self.work(&mut answer), words) {
            Ok(Done::Answered) if answer.starts_with(b"-") => Err(error_of(&answer)),
            Ok(Done::Answered) => Ok(JobValue::read(&answer).unwrap_or_default()),
            Ok(Done::Wait { .. }) => Ok(JobValue::Nil),
            Err(fault) => Err(self.error(call, &fault)),
        }
    }

    fn work<'w>(&'w mut self, answer: &'w mut Vec<u8>) -> Work<'w> {
        let Self { draft, registry, now, random, events, .. } = self;
        Work { keys: draft, answer: Answer::new(answer, Protocol::Resp2), now: *now, random, events: Some(events), registry }
    }

    fn permit<'k>(&self, key: &'k [u8]) -> Result<&'k [u8], JobError> {
        let unnamed =
            || JobError(format!("the request does not name the key '{}'; name it with JOB RUNKEYS", key.escape_ascii()));
        self.request.keys.contains(&key).then_some(key).ok_or_else(unnamed)
    }

    fn permit_write<'k>(&self, key: &'k [u8]) -> Result<&'k [u8], JobError> {
        if self.request.writes { self.permit(key) } else { Err(JobError("JOB READ cannot write; use JOB RUN".into())) }
    }

    fn error(&self, call: Call, fault: &Fault) -> JobError {
        let mut line = Vec::new();
        Runner { registry: self.registry, now: self.now, random: &mut Random(0), events: None }.refuse(call, fault, &mut line);
        error_of(&line)
    }
}

/// The row of a command, or of its subcommand, if a job may call it.
fn find<'r>(registry: &'r Registry, words: &[&[u8]]) -> Result<(u16, &'r Spec), JobError> {
    if let Some(found) = words.first().and_then(|name| registry.find_quick(name)) {
        return Ok(found);
    }
    let word = |at: usize| String::from_utf8_lossy(words.get(at).copied().unwrap_or_default()).to_ascii_lowercase();
    let name = match registry.find(&word(0)) {
        Some(number) if registry.is_container(number) => format!("{}|{}", word(0), word(1)),
        _ => word(0),
    };
    // Redis 7.0 keeps the commands that may wait out of scripts; here they do not wait.
    let is_allowed = |(_, spec): &(u16, &Spec)| {
        spec.flags & (flag::SERVER | flag::PUBSUB | flag::INTERNAL) == 0
            && spec.flags & (flag::NOSCRIPT | flag::BLOCKING) != flag::NOSCRIPT
            && !spec.name.starts_with("record|")
    };
    registry
        .find(&name)
        .and_then(|number| Some((number, registry.spec(number)?)))
        .filter(is_allowed)
        .ok_or_else(|| refusal(&name))
}

fn refusal(name: &str) -> JobError {
    JobError(format!("a job cannot call '{name}'; call commands on the keys of the request"))
}

fn error_of(line: &[u8]) -> JobError {
    JobError(String::from_utf8_lossy(line).trim_start_matches('-').trim_end().into())
}

/// Keys of one request: a job looks each up in a list, and their copies travel together.
const KEYS_MAX: usize = 256;
