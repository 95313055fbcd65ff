//! Encodes the body of a request, and executes it on a group.
//!
//! ```text
//!   1 EXECUTE   | sized: the meta of `peer::frame::Execute` | value |
//!   2 PLACED    | place 1 | is prefixed 1 | hash 8 | role 1 | sized: (sized name | version 8) .. | an EXECUTE body |
//!   3 VERSIONS  | place 1 | sized name .. |          for WATCH
//!   4 PIECE     see `scan`                           5 CONFIRM     for WAIT: answered when all earlier requests are committed
//! ```
//!
//! Submodules, in reading order: `outcome` encodes the leader's reply, `blocking` tracks the keys that clients wait for,
//! `scan` executes one piece of a walk over keys, `scripts` adds the texts that a leader lacks, and `lending` runs long requests.
//!
//! Lives here: writing, executing and refusing a body. Not here: sending it to the leader (`client`), when its reply may be
//! sent (`consensus::leader`).

mod blocking;
pub(in crate::ordered) mod lending;
mod outcome;
pub(crate) mod scan;
pub(in crate::ordered) mod scripts;

use std::borrow::Cow;

use self::blocking::Awaited;
use self::lending::Way;
pub(in crate::ordered) use self::outcome::Outcome;
use super::Machine;
use crate::buffer::Buffer;
use crate::call::Registry;
use crate::call::batch::{self, reach};
use crate::call::databases::hash_tag::Home;
use crate::call::databases::records::Record;
use crate::call::images::Growth;
use crate::call::scripts::is_script;
use crate::command::{Arithmetic, Call, Command, Delete, Error, Get, Reply, Store, Value, Verb, Wait};
use crate::engine::{Confinement, DISK_FAILED, Engine, Room};
use crate::key::{Key, KeyScratch, database_of};
use crate::ordered::consensus::codec::{Put, sized};
use crate::ordered::consensus::host::Host;
use crate::ordered::consensus::wire::Reign;
use crate::ordered::places::Node;
use crate::peer::frame::{FrameError, Reader, read_execute, write_execute};
use crate::protocol::{self, Framing, Head, resp};
use crate::resp::errors::LONG_KEYS_NOT_SHARED;
use crate::time::{Exptime, Timestamp};

/// Writes the body of a command whose keys are in one group.
pub fn write_command(command: &Command<'_>, framing: &Framing<'_>, output: &mut Vec<u8>) {
    output.push(EXECUTE);
    // A voter of a release before 0.10.6 would ignore an exptime's milliseconds, and its state would then differ from ours.
    let verb = match command.verb {
        Verb::Store(store) => Verb::Store(Store { exptime: store.exptime.rounded_up(), ..store }),
        Verb::Arithmetic(counter) => {
            Verb::Arithmetic(Arithmetic { vivify: counter.vivify.map(Exptime::rounded_up), ..counter })
        }
        verb => verb,
    };
    output
        .put_with_length(|output| write_execute(&Command { verb, ..*command }, framing.head.to_bytes(), framing.words, output));
    command.value.each_slice(|slice| output.extend_from_slice(slice));
}

/// Writes the header before a client's command. The command takes effect only if the `watched` keys still have their versions.
pub(crate) fn write_home<'n>(home: Home, watched: impl Iterator<Item = (&'n [u8], u64)>, output: &mut Vec<u8>) {
    write_role(home, Role::Plain, output);
    output.put_with_length(|output| {
        for (name, version) in watched {
            output.put_sized(name);
            output.put_u64s(&[version]);
        }
    });
}

fn write_role(home: Home, role: Role, output: &mut Vec<u8>) {
    output.extend_from_slice(&[PLACED, home.place, home.is_prefixed.into()]);
    output.put_u64s(&[home.hash]);
    output.push(role as u8);
}

/// Returns the body for the only command of a batch, which an origin sends for a blocked client.
pub(in crate::ordered) fn of_batch(home: Home, role: Role, batch: &batch::Batch) -> Vec<u8> {
    let mut body = Vec::new();
    write_role(Home { is_prefixed: false, ..home }, role, &mut body);
    body.put_sized(&[]);
    write_command(&command_of(batch), &raw(), &mut body);
    body
}

/// Returns the only command of a batch. Its arguments name its keys.
fn command_of(batch: &batch::Batch) -> Command<'_> {
    let (call, words) = batch::calls(&batch.bytes).next().unwrap_or_default();
    Command { key: Key::new(b"-"), verb: Verb::Call(call), value: Value::Bytes(words) }
}

fn raw() -> Framing<'static> {
    Framing { head: Head::Resp(resp::Head::raw()), words: b"" }
}

/// Returns the body that requests the versions of keys.
pub(in crate::ordered) fn of_versions(place: u8, names: &[Box<[u8]>]) -> Vec<u8> {
    let mut body = vec![VERSIONS, place];
    names.iter().for_each(|name| body.put_sized(name));
    body
}

/// Returns the body that asks how many nodes besides the leader have all earlier writes.
pub(in crate::ordered) fn of_confirmation() -> Vec<u8> {
    vec![CONFIRM]
}

/// The reason why a command is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::ordered) enum Role {
    Plain,
    /// The client waits if the command finds nothing, and the leader wakes the origin when a key is written.
    FirstTry,
    LaterTry,
    /// A poll, which only reads. The leader wakes the origin as after a try.
    Look,
    /// The command puts back elements that no client received. Even a full node accepts it.
    PutBack,
}

const ROLES: [Role; 5] = [Role::Plain, Role::FirstTry, Role::LaterTry, Role::Look, Role::PutBack];

/// A decoded body that contains a command.
struct Body<'a> {
    /// The bytes before the command.
    head: &'a [u8],
    home: Option<Home>,
    role: Role,
    watched: &'a [u8],
    command: Command<'a>,
    framing: Framing<'a>,
}

impl<'a> Body<'a> {
    fn read(body: &'a [u8]) -> Option<Self> {
        let (mut reader, mut home, mut role, mut watched) = (Reader(body), None, Role::Plain, &[][..]);
        if let Some(([PLACED, place, is_prefixed], rest)) = body.split_first_chunk() {
            reader = Reader(rest);
            home = Some(Home { place: *place, hash: reader.u64().ok()?, is_prefixed: *is_prefixed != 0 });
            (role, watched) = (*ROLES.get(usize::from(reader.u8().ok()?))?, sized(&mut reader).ok()?);
        }
        let head = &body[..body.len() - reader.0.len()];
        let mut reader = Reader(reader.0.strip_prefix(&[EXECUTE])?);
        let execute = read_execute(sized(&mut reader).ok()?, Value::Bytes(reader.0)).ok()?;
        let framing = Framing { head: Head::from_bytes(&execute.framing)?, words: execute.words };
        Some(Self { head, home, role, watched, command: execute.command, framing })
    }

    /// Passes the command to `with` in the form that this node's engines take: with this node's command numbers, and with a
    /// prefixed key redirected to its ordered database.
    fn with_own<T>(&self, registry: &Registry, with: impl FnOnce(&Command<'_>) -> T) -> Result<T, &'static str> {
        let (mut command, mut buffer) = (self.command, KeyScratch::new());
        if let Some(Home { place, is_prefixed: true, .. }) = self.home {
            let (_, name) = database_of(self.command.key.decode_into(&mut buffer).map_or(&[][..], |key| key.bytes));
            command.key = Key::named(name, place).ok_or(batch::NOT_SHARED)?;
        }
        let (Verb::Call(call), Value::Bytes(words)) = (command.verb, command.value) else { return Ok(with(&command)) };
        let (number, words) = match call.number {
            Call::EXEC => (Call::EXEC, batch::by_name(registry, words)?),
            _ => (batch::number_by_name(registry, call, words).ok_or(batch::NOT_SHARED)?, Cow::Borrowed(words)),
        };
        Ok(with(&Command { verb: Verb::Call(Call { number, ..call }), value: Value::Bytes(&words), ..command }))
    }

    /// Encodes an outcome with the bytes for the client. A reply repeats the key as the client wrote it.
    fn encode(&self, kind: u8, reply: &Reply<'_>, scratch: &mut Buffer) -> Box<[u8]> {
        scratch.put(&[kind]);
        protocol::encode(&self.framing, self.command.key.bytes, reply, scratch);
        let answer = if scratch.bodies.is_empty() { scratch.bytes[..].into() } else { scratch.flatten().into() };
        scratch.clear();
        scratch.bytes.shrink_to(SCRATCH_KEPT_BYTES_MAX);
        answer
    }

    fn refuse(&self, error: Error, scratch: &mut Buffer) -> Box<[u8]> {
        self.encode(outcome::ANSWERED, &Reply::Error(error), scratch)
    }
}

/// The context of a request at the leader, apart from the state machine.
#[derive(Clone, Copy)]
pub(in crate::ordered) struct Setting {
    pub group: u8,
    pub reign: Reign,
    /// The sending node, and the id of its process's run.
    pub origin: (Node, u64),
    /// A host of the group accepts no more data.
    pub is_full: bool,
    pub voters_count: usize,
    /// An earlier attempt was [`Executed::TooSlow`].
    pub was_slow: bool,
}

/// The result of an attempt to execute a request.
pub(in crate::ordered) enum Executed {
    /// Its [`Outcome`].
    Answered(Box<[u8]>),
    /// It has not begun, and must run on another thread.
    Elsewhere(Bounds),
    /// It was aborted, and may have more time on another thread.
    TooSlow,
}

/// The context of a command's execution, apart from its engine.
#[derive(Clone, Copy)]
pub(in crate::ordered) struct Bounds {
    confinement: Option<Confinement>,
    now: Timestamp,
}

/// The result of a command on its engine.
struct Ran {
    answer: Box<[u8]>,
    miss: Option<Miss>,
    /// The bounds, as the command has left them.
    confinement: Option<Confinement>,
    has_written: bool,
}

/// The state that a leader keeps for requests outside the log. It is lost with the engine.
#[derive(Default)]
pub(in crate::ordered) struct Notes {
    awaited: Awaited,
    /// Distinguishes this engine's cursors from another engine's; 0 before the first walk.
    engine_id: u64,
    /// The engine contains writes of an aborted request, which no entry has. It must be rebuilt.
    pub is_spoiled: bool,
}

impl Notes {
    pub fn spoil(&mut self) {
        (self.is_spoiled, self.engine_id) = (true, 0);
    }
}

/// Executes a request at the state machine's time.
pub(in crate::ordered) fn execute(machine: &mut Machine, body: &[u8], setting: Setting, host: &mut Host) -> Executed {
    let data = |data: &[u8]| Executed::Answered(outcome::data(data));
    let executed = match body {
        [VERSIONS, place, names @ ..] => versions(machine, *place, names).ok().map(|versions| data(&versions)),
        [PIECE, search @ ..] => scan::execute(machine, search, host).map(|piece| data(&piece)),
        [CONFIRM, ..] => Some(data(&[(setting.voters_count / 2) as u8])),
        _ => Body::read(body).map(|body| {
            let executed = body.with_own(machine.engine.registry(), |command| lead(machine, &body, command, setting, host));
            executed.unwrap_or_else(|line| Executed::Answered(body.refuse(Error::Line(line), &mut host.scratch)))
        }),
    };
    blocking::wake(machine, setting, host);
    executed.unwrap_or_else(|| Executed::Answered(not_shared()))
}

fn not_shared() -> Box<[u8]> {
    [&[outcome::ANSWERED, b'-'], batch::NOT_SHARED.as_bytes(), b"\r\n"].concat().into()
}

fn versions(machine: &mut Machine, place: u8, names: &[u8]) -> Result<Vec<u8>, FrameError> {
    let (mut reader, mut versions) = (Reader(names), Vec::new());
    while !reader.0.is_empty() {
        versions.put_u64s(&[machine.engine.version_of_name(sized(&mut reader)?, place, machine.now)]);
    }
    Ok(versions)
}

fn lead(machine: &mut Machine, body: &Body<'_>, command: &Command<'_>, setting: Setting, host: &mut Host) -> Executed {
    let room = host.memory.room(setting.is_full || host.is_disk_short);
    if has_changed(machine, body).unwrap_or(true) {
        let aborted = Reply::Wait(Wait { patience_ms: None, null_array: true });
        return Executed::Answered(body.encode(outcome::ANSWERED, &aborted, &mut host.scratch));
    } else if room != Room::Enough && body.role != Role::PutBack && may_grow(machine.engine.registry(), command) {
        let error = if host.is_disk_short { Error::Line(DISK_FAILED) } else { Error::OutOfMemory };
        return Executed::Answered(body.refuse(error, &mut host.scratch));
    }
    machine.engine.peers.missing = host.missing;
    if machine.engine.peers.refuse_name(command.key.bytes) {
        return Executed::Answered(body.refuse(Error::Line(LONG_KEYS_NOT_SHARED), &mut host.scratch));
    }
    let way = Way::of(body, command, machine.engine.registry(), setting, host);
    let confinement = body.home.map(|home| Confinement {
        timeout: way.timeout(home.place),
        ..Confinement::new(home, room, machine.engine.live_bytes() + host.memory.spare_bytes() as u64)
    });
    let bounds = Bounds { confinement, now: machine.now };
    if way == Way::Elsewhere {
        return Executed::Elsewhere(bounds);
    }
    let ran = run_within(&mut machine.engine, body, command, bounds, &mut host.scratch);
    host.scripts_until = host.scripts_until.max(host.at) + 2 * ran.confinement.map_or(0, |done| done.spent_ms);
    if way == Way::Trial && ran.confinement.is_some_and(|done| done.is_out_of_time()) {
        drop_writes(machine, &ran);
        return Executed::TooSlow;
    }
    Executed::Answered(conclude(machine, body, command, ran, setting, host))
}

/// Keeps the writes of an aborted command out of the log. The engine must then be rebuilt.
fn drop_writes(machine: &mut Machine, ran: &Ran) {
    if ran.has_written {
        machine.engine.drain_journal(machine.now, |_| {});
        machine.notes.spoil();
    }
}

/// Returns the outcome of a command that has run.
fn conclude(
    machine: &mut Machine,
    body: &Body<'_>,
    command: &Command<'_>,
    ran: Ran,
    setting: Setting,
    host: &mut Host,
) -> Box<[u8]> {
    let is_too_long = ran.answer.len() > Confinement::ANSWER_BYTES_MAX;
    if is_too_long || ran.confinement.is_some_and(|done| done.is_broken) {
        drop_writes(machine, &ran);
        let is_transaction = matches!(command.verb, Verb::Call(Call { number: Call::EXEC, .. }));
        let is_full = ran.confinement.is_some_and(|done| machine.engine.live_bytes() > done.live_bytes_max);
        return match (is_too_long, is_transaction) {
            (true, _) => body.refuse(Error::Line(TOO_LONG), &mut host.scratch),
            (false, true) if is_full => body.refuse(Error::OutOfMemory, &mut host.scratch),
            (false, true) => body.refuse(Error::Line(BROKEN_OFF), &mut host.scratch),
            (false, false) => outcome::without_messages(ran.answer),
        };
    }
    let (Ran { answer, miss, .. }, now) = (ran, machine.now);
    if body.role != Role::Plain
        && let Some(waits) = blocking::note(machine, (command, body.role), miss, (setting.origin, host.at))
    {
        return waits;
    }
    // The engine deletes the key `R` with its record only if both have the same hash.
    if let Some(record) = Record::deleted_by(command).filter(|_| miss.is_none())
        && let Some(key) = Key::named(record.name, record.place)
    {
        machine.engine.execute(&Command { key, verb: Verb::Delete(Delete::default()), value: Value::EMPTY }, now);
    }
    answer
}

/// The reason why a command had no effect.
#[derive(Clone, Copy)]
enum Miss {
    Waits(Wait),
    Failed(Error),
}

fn run_within(engine: &mut Engine, body: &Body<'_>, command: &Command<'_>, bounds: Bounds, scratch: &mut Buffer) -> Ran {
    let position = engine.journal_position();
    engine.confine(bounds.confinement);
    let reply = match engine.execute(command, bounds.now) {
        Reply::Busy => Reply::Error(Error::OutOfMemory),
        reply => reply,
    };
    let miss = match reply {
        Reply::Wait(wait) => Some(Miss::Waits(wait)),
        Reply::Error(error) => Some(Miss::Failed(error)),
        _ => None,
    };
    let answer = body.encode(outcome::ANSWERED, &reply, scratch);
    let answer = outcome::with_messages(answer, engine.take_events().unwrap_or_default());
    Ran { answer, miss, confinement: engine.confine(None), has_written: engine.journal_position() != position }
}

/// Whether a watched key has another version now.
fn has_changed(machine: &mut Machine, body: &Body<'_>) -> Result<bool, FrameError> {
    let (mut reader, place) = (Reader(body.watched), body.home.map_or(0, |home| home.place));
    while !reader.0.is_empty() {
        if machine.engine.version_of_name(sized(&mut reader)?, place, machine.now) != reader.u64()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a request must wait because it has a script, and scripts have used up their half of the thread's time. Otherwise a
/// pipeline of scripts would stop all heartbeats.
pub(in crate::ordered) fn must_wait(machine: &Machine, body: &[u8], host: &Host) -> bool {
    let registry = machine.engine.registry();
    let has_script = |command: &Command<'_>| scripts_count(registry, command) > 0;
    host.scripts_until > host.at + SCRIPTS_AHEAD_MS
        && Body::read(body).is_some_and(|body| body.with_own(registry, has_script) == Ok(true))
}

/// Returns the outcome of a read on a replica that may lag, or `None` if only the leader can reply. A replica's time stands
/// still, so it would keep returning a key or field that has expired by `host.now`.
pub(in crate::ordered) fn read_stale(machine: &mut Machine, body: &[u8], host: &mut Host) -> Option<Box<[u8]>> {
    let (body, registry, now) = (Body::read(body).filter(|body| body.watched.is_empty())?, machine.engine.registry(), host.now);
    let read = |command: &Command<'_>| {
        let mut is_readable = |key: Option<Key<'_>>| {
            if key.is_some_and(|key| machine.engine.has_fields_due_in(&key, now)) {
                return false;
            }
            let item = key.and_then(|key| machine.engine.copy_of(&key, machine.now));
            // The first reader of an item that is marked stale is told to refill it.
            item.is_none_or(|item| !item.stale && item.typing.deadline(item.expiry).is_none_or(|end| end > now.unix_ms))
        };
        let mut may_read = command.verb.effect().is_read() && is_readable(command.key.decode_into(&mut KeyScratch::new()));
        // Other commands may make room to convert a value, and would then expire items by this node's clock.
        let mut takes_own_time = true;
        for (call, words) in calls_of(command) {
            let spec = registry.spec(call.number)?;
            takes_own_time &= matches!(spec.name, "ttl" | "pttl" | "httl" | "hpttl");
            may_read &= !call.writes && !reach::may_reach(spec) && spec.name != "pfcount";
            let check = |place, name: &[u8]| may_read &= is_readable(Key::stored_name(name, place, &mut KeyScratch::new()));
            batch::each_key(registry, call, words, check).ok()?;
        }
        let (engine, now) = (&mut machine.engine, if takes_own_time { machine.now.max(now) } else { machine.now });
        may_read.then(|| {
            let confinement = body.home.map(|home| Confinement::new(home, Room::Gone, u64::MAX));
            let ran = run_within(engine, &body, command, Bounds { confinement, now }, &mut host.scratch);
            engine.set_time(machine.now);
            ran.confinement.is_none_or(|done| !done.is_broken).then_some(ran.answer)
        })?
    };
    body.with_own(registry, read).ok()?
}

/// Passes the first key of a request to `with`, if there is one.
pub(in crate::ordered) fn with_key(body: &[u8], with: impl FnOnce(&Key<'_>)) {
    let mut buffer = KeyScratch::new();
    Body::read(body).and_then(|body| body.command.key.decode_into(&mut buffer)).inspect(with);
}

/// Whether a request can change nothing, whatever the state.
pub(in crate::ordered) fn is_read(body: &[u8]) -> bool {
    match body {
        [VERSIONS | CONFIRM, ..] => true,
        [PIECE, search @ ..] => scan::is_read(search),
        _ => Body::read(body).is_some_and(|body| body.command.verb.effect() == crate::command::Effect::Pure),
    }
}

/// Returns the outcome of a request that no quorum confirmed in time. `was_sent`: a leader may have executed it.
pub(in crate::ordered) fn give_up(body: &[u8], was_sent: bool, scratch: &mut Buffer) -> Box<[u8]> {
    let error = if was_sent && !is_read(body) { Error::Interrupted } else { Error::Unreachable };
    let command = Command { key: Key::new(b"-"), verb: Verb::Inspect, value: Value::EMPTY };
    let other = || Body { head: &[], home: None, role: Role::Plain, watched: &[], command, framing: raw() };
    Body::read(body).unwrap_or_else(other).encode(outcome::GIVEN_UP, &Reply::Error(error), scratch)
}

/// Returns the Redis commands in a command: itself, those of a transaction, or none.
fn calls_of<'a>(command: &Command<'a>) -> impl Iterator<Item = (Call, &'a [u8])> + use<'a> {
    let (own, queued) = match (command.verb, command.value) {
        (Verb::Call(Call { number: Call::EXEC, .. }), Value::Bytes(words)) => (None, words),
        (Verb::Call(call), Value::Bytes(words)) => (Some((call, words)), &[][..]),
        _ => (None, &[][..]),
    };
    own.into_iter().chain(batch::calls(queued))
}

fn scripts_count(registry: &Registry, command: &Command<'_>) -> usize {
    calls_of(command).filter(|(call, _)| registry.spec(call.number).is_some_and(is_script)).count()
}

fn may_grow(registry: &Registry, command: &Command<'_>) -> bool {
    matches!(command.verb, Verb::Store(_) | Verb::Arithmetic(_) | Verb::Get(Get { vivify: Some(_), .. }))
        || calls_of(command).any(|(call, _)| Growth::is_possible(registry, call))
}

const EXECUTE: u8 = 1;
const PLACED: u8 = 2;
const VERSIONS: u8 = 3;
const PIECE: u8 = 4;
const CONFIRM: u8 = 5;
/// How far `Host::scripts_until` may lie ahead, in milliseconds.
const SCRIPTS_AHEAD_MS: u64 = 50;
/// Memory that is kept for encoding the next reply, in bytes.
const SCRATCH_KEPT_BYTES_MAX: usize = 256 << 10;
const TOO_LONG: &str = "ERR an answer in strict order may have 64 MiB, so this request has changed nothing; ask for less";
const BROKEN_OFF: &str = "EXECABORT Transaction discarded because a script was broken off; its scripts have 100 ms together, and --script_memory each; in a together database they have 3 s";

#[cfg(test)]
mod tests {
    use super::scan::{Goal, Search};
    use super::*;
    use crate::call::Event;

    /// Nodes of different releases exchange bodies, and outcomes are stored in the log.
    #[test]
    fn the_bytes_are_the_released_ones() {
        let (home, mut front) = (Home { place: 2, hash: 7, is_prefixed: true }, Vec::new());
        write_home(home, [(&b"w"[..], 9)].into_iter(), &mut front);
        assert_eq!(front, b"\x02\x02\x01\x07\0\0\0\0\0\0\0\0\x0d\0\0\0\x01\0\0\0w\x09\0\0\0\0\0\0\0");
        assert_eq!(ROLES.map(|role| role as u8), [0, 1, 2, 3, 4]);
        assert_eq!((of_versions(2, &[b"w"[..].into()]), of_confirmation()), (b"\x03\x02\x01\0\0\0w".to_vec(), vec![5]));
        let search = Search { goal: Goal::Remove, place: 2, budget: 10, pattern: b"*".into(), kind: None };
        assert_eq!(search.body(1), b"\x04\x03\x02\x01\0\0\0\0\0\0\0\x0a\0\0\0\x01\0\0\0*\0\0\0\0\0");
        let published = outcome::with_messages(b"\0+OK"[..].into(), vec![Event::message(b"c", b"m", false)]);
        assert_eq!(&*published, b"\x01\x0b\0\0\0\0\x01\0\0\0c\x01\0\0\0m+OK");
        assert_eq!(&*outcome::waits(Wait { patience_ms: Some(5), null_array: true }, b"w"), b"\x02\x05\0\0\0\0\0\0\0\x01w");
        assert_eq!(&*outcome::data(b"d"), b"\x03d");
    }
}
