//! Executes a request on the keys of several cores, or of another core, on its client's core: with the engines of those cores locked.
//!
//! ```text
//!   lock the cores of its footprint (`route`) --> execute their pending batches --> run --> unlock
//!
//!   a blocking command finds nothing --> its client is parked before the engines are unlocked
//!   a key is locked for a moment; a batch needs its owner --> the client tries again for a while (`shared::retries`)
//!   a value is cold or long; memory is short; a disk is behind;
//!   a script is slow before its first write --> the transaction thread, which can wait
//! ```
//!
//! Lives here: the obstacles of a request, and `WATCH`. Not here: the locks (`mesh::engine_locks`), the execution
//! (`engine::commands::redis::locked`), the transaction thread (`node::redis::txn`).

use super::blocking;
use super::route::{self, Footprint, Request, Route, Routed, Situation};
use crate::buffer::Buffer;
use crate::call::batch::{self, Batch};
use crate::call::scripts::is_script;
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, Registry};
use crate::command::{Call, Reply, Wait};
use crate::engine::{Engine, EngineSet, LockedRun, Origin, Ran};
use crate::key::{Key, KeyName};
use crate::observe::slow::SlowCall;
use crate::protocol::Framing;
use crate::routing::Reader;
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::Outcome;
use crate::runtime::context::{Context, Executor};
use crate::runtime::mesh::Locks;
use crate::runtime::shared::sequencer_faults::OrderFault;
use crate::runtime::shared::services::Services;
use crate::runtime::shared::waiters::{Client, Waiter};
use crate::runtime::shared::watches::{REFUSED, Seen, Watch, Watches};
use crate::types::blocking::Blocking;

/// The reason why a request was not executed. It has had no effect.
#[derive(Clone, Copy, PartialEq)]
enum Obstacle {
    /// It ends within a few turns of another thread.
    Brief,
    /// Another core's long script has locked an engine. On the thread, the request would get no `BUSY` once that is due.
    LongScript,
    Lasting,
}

/// A request, with the facts that are known before its engines are locked.
struct Plan<'a> {
    request: Request<'a>,
    registry: &'static Registry,
    /// The connection's watch, if the request concerns it.
    watch: Option<Watch>,
    footprint: Footprint,
    writes: bool,
    renames: bool,
    /// The client, if it may be parked.
    waiter: Option<Client>,
}

/// The effect of a request.
enum Effect {
    Executed,
    /// The client is in the table of waiters now.
    Parked {
        wakes_thread: bool,
    },
}

/// Executes a request of a Redis client and answers it, or lets it wait. `None` if it must go to the transaction thread.
pub(in crate::runtime::connection) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    routed: Routed<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Option<Outcome> {
    if !client.replies.is_empty() {
        return None;
    }
    let request = routed.request;
    let mut ran = Ran { reply: std::mem::take(&mut context.mesh.access.reply), ..Ran::default() };
    let waiter = blocking::may_park(client).then(|| Client { core: context.shard.id, ticket: client.next_ticket(requester) });
    let outcome = match attempt(routed, requester, waiter, context, &mut ran) {
        Ok(Effect::Parked { wakes_thread }) => {
            request.calls().for_each(|(call, _)| blocking::note_parked(client, requester, call, framing, context));
            if wakes_thread {
                context.wake_together();
            }
            Some(Outcome::Done)
        }
        Ok(Effect::Executed) => {
            answer(client, requester, (request, &ran.reply), framing, context, output);
            Some(Outcome::Done)
        }
        Err(Obstacle::Brief) => {
            let since = *client.input.starved_since.get_or_insert(context.at);
            if !context.mesh.shared.services.multi_core.retries.must_end(since, context.at) {
                return Some(Outcome::Blocked);
            }
            None
        }
        Err(Obstacle::LongScript) if !context.mesh.shared.services.scripts.runs.has_busy() => return Some(Outcome::Blocked),
        Err(_) => {
            context.mesh.shared.services.multi_core.retries.note_thread_needed(context.at);
            None
        }
    };
    client.input.starved_since = None;
    if ran.reply.capacity() <= REPLY_KEPT_BYTES_MAX {
        ran.reply.clear();
        context.mesh.access.reply = ran.reply;
    }
    outcome
}

fn attempt(
    Routed { request, footprint, situation }: Routed<'_>,
    requester: &Requester<'_>,
    waiter: Option<Client>,
    context: &mut Context,
    ran: &mut Ran,
) -> Result<Effect, Obstacle> {
    if route::general(&footprint, situation) != Route::Locked {
        return Err(Obstacle::Lasting);
    }
    let reader: Reader = (context.shard.id, requester.id, requester.generation);
    let has_watch = !matches!(request, Request::Call { .. } | Request::Exec { watches: false, .. });
    let watches = &context.mesh.shared.services.multi_core.watches;
    if has_watch && watches.has_ending(reader.0) {
        return Err(Obstacle::Brief);
    }
    let mut plan = Plan::new(request, footprint, context.protocol.registry, has_watch.then(|| watches.take(reader)), waiter);
    let done = plan.add_watch(situation, context).and_then(|()| run(&mut plan, requester.descriptor, context, ran));
    plan.watch.into_iter().for_each(|watch| context.mesh.shared.services.multi_core.watches.put(reader, watch));
    done
}

fn run(plan: &mut Plan<'_>, writer: i32, context: &mut Context, ran: &mut Ran) -> Result<Effect, Obstacle> {
    // The events of this client's earlier commands go first.
    context.tell_changes();
    let Context { mesh, shard, commands, now, protocol, channels, .. } = context;
    let (origin, routes, services) = (Origin { core: shard.id.0, writer, now: *now }, &shard.routes, &mesh.shared.services);
    let (cores, may_execute) = (plan.footprint.cores, !shard.observer.is_on());
    let has_one_core = cores.count() == 1;
    let index_of =
        |name: &[u8], database: u8| if has_one_core { 0 } else { cores.rank(routes.core_of_key(Key::named(name, database))) };
    let work = |locks: &mut Locks<'_>| {
        let mut executor =
            Executor { counters: &mut shard.counters, commands, options: protocol, shared: &mesh.shared, channels, now: *now };
        for (core, engine) in locks.engines() {
            engine.count_uses(*now);
            if engine.is_frozen() {
                return Err(Obstacle::LongScript);
            }
            if !engine.may_be_offered() || (plan.writes && engine.may_write().is_err()) {
                return Err(Obstacle::Lasting);
            }
            if may_execute && mesh.sequencer.is_pending(core) {
                mesh.sequencer.execute_pending(core, engine, &mut executor);
            }
        }
        // A batch takes effect when it is submitted, and may have been executed on other cores.
        let is_free = |core| if plan.writes { mesh.sequencer.admits_write(core) } else { !mesh.sequencer.is_pending(core) };
        if !locks.engines().all(|(core, _)| is_free(core)) {
            return Err(Obstacle::Brief);
        }
        plan.check_keys(locks, &index_of)?;
        let done = plan.execute(locks, &index_of, origin, &services.multi_core.watches, ran);
        let effect = match ran.wait {
            Some(wait) => plan.park(wait, locks, &index_of, origin, services, ran).ok_or(Obstacle::Lasting)?,
            None => done.map(|()| Effect::Executed)?,
        };
        locks.finish(std::mem::take(&mut ran.events));
        Ok(effect)
    };
    mesh.access.with_locks(&mut shard.engine, cores, work).unwrap_or(Err(Obstacle::Lasting))
}

/// Counts an executed request, and sends its reply.
fn answer(
    client: &mut ClientState,
    requester: &Requester<'_>,
    (request, reply): (Request<'_>, &[u8]),
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) {
    let (reply, registry) = (Reply::Encoded(reply), context.protocol.registry);
    match request {
        Request::Call { call, words } => {
            let has_failed = super::count_error(&reply, framing, &mut context.commands);
            context.commands.count(call.number.into(), has_failed);
            context.note_long(requester.descriptor, || with_words(words, call.is_line, SlowCall::kept));
        }
        Request::Exec { batch, .. } => {
            super::count(&reply, framing, context);
            context.note_long(requester.descriptor, || SlowCall::of_transaction(batch::names(registry, batch)));
        }
        Request::Watch { .. } | Request::Unwatch => super::count(&reply, framing, context),
    }
    client.answer(framing, b"", &reply, output);
}

impl<'a> Plan<'a> {
    fn new(
        request: Request<'a>,
        footprint: Footprint,
        registry: &'static Registry,
        watch: Option<Watch>,
        waiter: Option<Client>,
    ) -> Self {
        let (mut writes, mut renames) = (false, false);
        for (call, _) in request.calls() {
            let name = registry.spec(call.number).map_or("", |spec| spec.name);
            writes |= call.writes;
            renames |= name.starts_with("rename");
        }
        Self { request, registry, watch, footprint, writes, renames, waiter }
    }

    /// Adds the keys of the connection's watch to the footprint. Fails if they change the route.
    fn add_watch(&mut self, situation: Situation, context: &Context) -> Result<(), Obstacle> {
        let Self { request, watch, footprint, .. } = self;
        each_watched_key(*request, watch.as_ref(), |name, database| _ = footprint.add_key(name, database, context));
        if footprint.cores.is_empty() {
            footprint.cores.insert(situation.own_core);
        }
        let is_refused =
            watch.as_ref().is_some_and(|watch| watch.is_refused || route::general(footprint, situation) != Route::Locked);
        if is_refused { Err(Obstacle::Lasting) } else { Ok(()) }
    }

    fn is_script(&self) -> bool {
        matches!(self.request, Request::Call { call, .. } if self.registry.spec(call.number).is_some_and(is_script))
    }

    /// Visits the name and database id of each key that the request names, or that its connection watches.
    fn each_key(&self, mut visit: impl FnMut(&[u8], u8)) {
        for (call, words) in self.request.calls() {
            // A command whose keys cannot be determined returns its error when it runs.
            _ = batch::each_key(self.registry, call, words, |database, name| visit(name, database));
        }
        each_watched_key(self.request, self.watch.as_ref(), visit);
    }

    /// Fails if a key is locked, lies on flash, or would keep the owners waiting for long.
    fn check_keys(&self, locks: &mut Locks<'_>, index_of: &dyn Fn(&[u8], u8) -> usize) -> Result<(), Obstacle> {
        let (mut has_locks, mut has_stubs) = (false, false);
        for (_, engine) in locks.engines() {
            if self.footprint.open_databases.iter().any(|&database| engine.has_loans_in(database)) {
                return Err(Obstacle::Brief);
            }
            // A script starts again on the thread if it meets a cold value before its first write, and reads later ones at once.
            let may_meet_cold = self.footprint.open_databases.iter().any(|&database| engine.has_stubs_in(database));
            if may_meet_cold && (!self.is_script() || engine.is_flash_slow()) {
                return Err(Obstacle::Lasting);
            }
            (has_locks, has_stubs) = (has_locks | engine.has_locked_keys(), has_stubs | engine.has_stubs());
        }
        // The thread syncs the target of a RENAME before it deletes the source, which is in another log.
        if self.renames && self.footprint.cores.count() > 1 && locks.first().has_journal() {
            return Err(Obstacle::Lasting);
        }
        let (mut is_locked, mut is_cold) = (false, false);
        if has_locks || has_stubs {
            self.each_key(|name, database| {
                let engine: &mut Engine = locks.get(index_of(name, database));
                is_locked |= has_locks && Key::named(name, database).is_some_and(|key| engine.is_key_locked(key.whole_hash()));
                is_cold |= has_stubs && engine.is_name_cold(name, database);
            });
        }
        let mut size_of = |name: &[u8], database: u8| locks.get(index_of(name, database)).bytes_of_name(name, database);
        let is_alone = matches!(self.request, Request::Call { .. });
        let bytes: usize =
            self.request.calls().map(|(call, words)| bytes_read(self.registry, call, words, is_alone, &mut size_of)).sum();
        match () {
            () if is_cold || bytes > READ_BYTES_MAX => Err(Obstacle::Lasting),
            () if is_locked => Err(Obstacle::Brief),
            () => Ok(()),
        }
    }

    fn execute(
        &mut self,
        locks: &mut Locks<'_>,
        index_of: &dyn Fn(&[u8], u8) -> usize,
        origin: Origin,
        watches: &Watches,
        ran: &mut Ran,
    ) -> Result<(), Obstacle> {
        match self.request {
            Request::Call { call, words } => {
                LockedRun::new(locks, index_of, origin).call(call, words, ran).then_some(()).ok_or(Obstacle::Lasting)?;
            }
            Request::Exec { is_resp3, .. } if self.is_watch_broken(locks, index_of, origin) => {
                Answer::new(&mut ran.reply, if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 }).null_array();
            }
            Request::Exec { batch, .. } => {
                LockedRun::new(locks, index_of, origin).transact(batch, ran).then_some(()).ok_or(Obstacle::Lasting)?;
            }
            Request::Unwatch => ran.reply.extend_from_slice(OK),
            Request::Watch { .. } => {
                let mut keys = Vec::new();
                self.each_key(|name, database| keys.push(KeyName { database, name: name.into() }));
                let watch = self.watch.get_or_insert_default();
                let is_admitted = watches.admit(watch, &mut keys);
                for key in keys.into_iter().filter(|_| is_admitted) {
                    let seen = Seen::begin(locks.get(index_of(&key.name, key.database)), &key, origin.now);
                    watch.keys.insert(key, seen);
                }
                ran.reply.extend_from_slice(if is_admitted { OK } else { REFUSED });
                return Ok(());
            }
        }
        let counted =
            self.watch.take().into_iter().flat_map(|watch| watch.keys).filter(|(_, seen)| seen.writes_count.is_some());
        counted.for_each(|(key, _)| locks.get(index_of(&key.name, key.database)).stop_watching(key.hash()));
        Ok(())
    }

    /// Makes the client of a command that has found nothing a waiter. `None` if only the thread can.
    fn park(
        &self,
        wait: Wait,
        locks: &mut Locks<'_>,
        index_of: &dyn Fn(&[u8], u8) -> usize,
        origin: Origin,
        services: &Services,
        ran: &mut Ran,
    ) -> Option<Effect> {
        let (client, (call, words)) = (self.waiter?, self.request.calls().next()?);
        let (mut batch, mut nothing) = (Batch::default(), Vec::new());
        batch.push(call, words);
        batch::put_timeout(call, wait.null_array, &mut nothing);
        let mut command = Some(Blocking::new(self.registry, batch)).filter(|command| !command.is_foreign())?;
        let mut waiters = services.blocked.current_waiters()?;
        let mut run = |command: Batch| {
            let mut engines = LockedRun::new(locks, index_of, origin);
            batch::calls(&command.bytes).for_each(|(call, words)| _ = engines.call(call, words, ran));
            std::mem::take(&mut ran.reply)
        };
        command.resolve_ends(|_, look| run(look)).ok()?;
        if command.without_wait().is_some_and(|read| run(read) != nothing) {
            return None;
        }
        let waiter = Waiter::new(client, command, wait.patience_ms, nothing);
        let wakes_thread = waiters.shorten_sleep(&waiter);
        waiter.keys.iter().for_each(|key| locks.get(index_of(&key.name, key.database)).start_awaiting(key.hash()));
        waiters.insert(waiter, |_| {});
        services.blocked.count_waiters(&waiters);
        Some(Effect::Parked { wakes_thread })
    }

    fn is_watch_broken(&self, locks: &mut Locks<'_>, index_of: &dyn Fn(&[u8], u8) -> usize, origin: Origin) -> bool {
        let has_changed = |(key, seen): (&KeyName, &Seen)| {
            let engine = locks.get(index_of(&key.name, key.database));
            engine.version_of_name(&key.name, key.database, origin.now) != seen.version || seen.was_created(engine, key.hash())
        };
        self.watch.iter().flat_map(|watch| &watch.keys).any(has_changed) && !OrderFault::BlindWatch.is_planted()
    }
}

/// Visits the keys that a `WATCH` names; for any other request, those that are watched already.
fn each_watched_key(request: Request<'_>, watch: Option<&Watch>, mut visit: impl FnMut(&[u8], u8)) {
    if let Request::Watch { database, words, is_line } = request {
        return with_words(words, is_line, |words| words.iter().skip(1).for_each(|name| visit(name, database)));
    }
    watch.iter().flat_map(|watch| watch.keys.keys()).for_each(|key| visit(&key.name, key.database));
}

/// Estimates the bytes that a command on several keys reads, if it reads keys whole. `size_of` takes a name and a database id.
fn bytes_read(
    registry: &Registry,
    call: Call,
    words: &[u8],
    is_alone: bool,
    size_of: &mut dyn FnMut(&[u8], u8) -> usize,
) -> usize {
    let Some(name) = registry.spec(call.number).filter(|_| call.has_more_keys).map(|spec| spec.name) else { return 0 };
    let is = |stem: &str| name.strip_prefix(['s', 'z']).is_some_and(|rest| rest.starts_with(stem));
    if !(["union", "inter", "diff", "ort"].into_iter().any(is) || READING_WHOLE_KEYS.contains(&name)) {
        return 0;
    }
    let mut sizes = Vec::new();
    _ = batch::each_key(registry, call, words, |database, key| sizes.push(size_of(key, database)));
    // A lone `COPY` without `REPLACE` reads nothing if its target exists.
    if is_alone && name == "copy" && sizes.last() > Some(&0) && with_words(words, call.is_line, |words| words.len() == 3) {
        return 0;
    }
    let sources = sizes.get(usize::from(name.ends_with("store"))..).unwrap_or_default();
    // An intersection looks the elements of its shortest key up in the others, and a difference those of its first.
    let walked = if is("inter") { sources.iter().min() } else { sources.first().filter(|_| is("diff")) };
    walked.map_or_else(|| sources.iter().sum(), |bytes| bytes * sources.len())
}

const READING_WHOLE_KEYS: [&str; 8] = ["bitop", "copy", "lcs", "mget", "pfcount", "pfmerge", "rename", "renamenx"];
const OK: &[u8] = b"+OK\r\n";
/// The most bytes that the commands of a request read of whole keys: about a millisecond.
const READ_BYTES_MAX: usize = 256 << 10;
/// The longest buffer that is kept for the next reply, in bytes.
const REPLY_KEPT_BYTES_MAX: usize = 64 << 10;
