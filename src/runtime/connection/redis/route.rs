//! Chooses where a Redis client's transaction, script, blocking command or command on several keys runs on a standalone node.
//!
//! ```text
//!   the request --> its footprint --+--> choose --> one core | split | locked engines | the transaction thread
//!   client and node --> situation --+
//! ```
//!
//! A route can still fail when it is tried, for example because a key is locked or memory is short. A split then takes the
//! [`general`] route, and a request on locked engines goes to the thread.
//!
//! Lives here: the facts, and the choice. Not here: the routes themselves (`dispatch`, `txn::split`, `multi_core`,
//! `node::redis::txn`), the choice in a ring (`scripts`, `txn::key_here`).

use super::txn;
use crate::call::batch::{self, reach};
use crate::call::monitor;
use crate::call::scripts::Reach;
use crate::command::Call;
use crate::engine::OWNERS_MAX;
use crate::key::{Key, KeyName, TOGETHER};
use crate::protocol::{Framing, Head};
use crate::routing::ShardId;
use crate::runtime::connection::client::Requester;
use crate::runtime::context::Context;
use crate::runtime::mesh::CoreSet;

/// A request with all facts that decide its route.
pub(in crate::runtime::connection) struct Routed<'a> {
    pub(super) request: Request<'a>,
    pub(super) footprint: Footprint,
    pub(super) situation: Situation,
}

/// A request that may need the engines of several cores.
#[derive(Clone, Copy)]
pub(in crate::runtime::connection) enum Request<'a> {
    Call { call: Call, words: &'a [u8] },
    Exec { batch: &'a [u8], is_resp3: bool, watches: bool },
    Watch { database: u8, words: &'a [u8], is_line: bool },
    Unwatch,
}

/// The place where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// The core of its keys, like any command on one key. Without keys, the client's core.
    OneCore,
    /// Each command of a transaction on the core of its key, at one point of the global order.
    Split,
    /// The client's core, with the engines of the keys' cores locked.
    Locked,
    /// The transaction thread, on copies of the keys.
    Thread,
}

/// The needs of a request. They follow from its own words and keys.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    form: Form,
    /// The cores of its keys, and those that the blocked clients need which its writes may wake.
    pub cores: CoreSet,
    pub keys_count: usize,
    /// A key that routes a transaction to one of these cores.
    pub first_key: Option<KeyName>,
    /// The ids of the databases in which it may access keys that it does not name.
    pub open_databases: Vec<u8>,
    /// A command is about the node or another database, or the keys that it does not name must be tracked.
    needs_thread: bool,
    /// The keys of a command cannot be determined. It returns its error when it runs.
    is_malformed: bool,
    meets_upstream: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Form {
    #[default]
    Command,
    /// A command that may block. Only its client's core can park the client.
    Blocking,
    Transaction {
        commands_count: usize,
    },
    /// `WATCH`, `UNWATCH`, or a transaction after `WATCH`.
    Watching,
}

/// The facts about the client and the node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub own_core: usize,
    /// The client tracks keys or speaks another protocol, or a client monitors. The thread notes the reads of the first, and gives a
    /// monitor the client's own line before those of its script.
    is_observed: bool,
    lockable: Lockable,
}

/// The engines that the client's core can lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lockable {
    None,
    Own,
    All,
}

impl<'a> Routed<'a> {
    pub(in crate::runtime::connection) fn new(
        request: Request<'a>,
        requester: &Requester<'_>,
        framing: &Framing<'_>,
        context: &Context,
    ) -> Self {
        Self { request, footprint: Footprint::of(request, context), situation: Situation::of(requester, framing, context) }
    }

    pub(super) fn route(&self) -> Route {
        choose(&self.footprint, self.situation)
    }
}

fn choose(footprint: &Footprint, situation: Situation) -> Route {
    let Footprint { form, cores, keys_count, .. } = *footprint;
    let is_one_core = match form {
        Form::Command => cores.count() <= 1,
        Form::Blocking => is_only(cores, situation.own_core),
        Form::Transaction { .. } => cores.count() == 1,
        Form::Watching => false,
    };
    let is_divisible = keys_count > 1
        && form == Form::Transaction { commands_count: keys_count }
        && footprint.open_databases.is_empty()
        && !(footprint.meets_upstream || situation.is_observed);
    match () {
        () if footprint.needs_thread || footprint.is_malformed => general(footprint, situation),
        () if is_one_core => Route::OneCore,
        () if is_divisible => Route::Split,
        () => general(footprint, situation),
    }
}

/// The route that can take a request of any form: [`Route::Locked`] or [`Route::Thread`].
pub(super) fn general(footprint: &Footprint, situation: Situation) -> Route {
    let Footprint { cores, keys_count, .. } = *footprint;
    let are_lockable = match situation.lockable {
        Lockable::None => false,
        Lockable::Own => cores.is_empty() || is_only(cores, situation.own_core),
        Lockable::All => cores.count() <= OWNERS_MAX,
    };
    let may_wait = footprint.needs_thread || footprint.meets_upstream || keys_count > KEYS_MAX;
    if are_lockable && !(may_wait || situation.is_observed) { Route::Locked } else { Route::Thread }
}

/// Returns one key of these commands, if the route of their transaction is [`Route::OneCore`].
pub(super) fn key_of<'a>(context: &Context, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Option<KeyName> {
    let footprint = Footprint::of_calls(Form::Transaction { commands_count: 0 }, calls, context);
    let situation = Situation { own_core: context.shard.id.0.into(), is_observed: false, lockable: Lockable::None };
    (choose(&footprint, situation) == Route::OneCore).then_some(footprint.first_key)?
}

fn is_only(cores: CoreSet, core: usize) -> bool {
    cores == CoreSet::only(core)
}

impl Footprint {
    /// Covers the commands of a request. The keys of a watch are added by `add_key`.
    fn of(request: Request<'_>, context: &Context) -> Self {
        let form = match request {
            Request::Call { call, .. } if call.may_wait => Form::Blocking,
            Request::Call { .. } => Form::Command,
            Request::Exec { watches: false, .. } => Form::Transaction { commands_count: 0 },
            Request::Exec { .. } | Request::Watch { .. } | Request::Unwatch => Form::Watching,
        };
        Self::of_calls(form, request.calls(), context)
    }

    fn of_calls<'a>(form: Form, calls: impl Iterator<Item = (Call, &'a [u8])>, context: &Context) -> Self {
        let mut footprint = Self { form, ..Self::default() };
        calls.for_each(|(call, words)| footprint.add_call(call, words, context));
        footprint
    }

    fn add_call(&mut self, call: Call, words: &[u8], context: &Context) {
        if let Form::Transaction { commands_count } = &mut self.form {
            *commands_count += 1;
        }
        let (registry, scripts) = (context.protocol.registry, &context.mesh.shared.services.scripts);
        // A blocking command only takes from its first key, or waits there.
        let mut may_wake = !call.may_wait;
        let found = batch::each_key(registry, call, words, |database, name| {
            let key = self.add_key(name, database, context);
            if std::mem::replace(&mut may_wake, true) && call.writes {
                key.into_iter().for_each(|key| self.add_woken(key.hash, context));
            }
        });
        self.is_malformed |= found.is_err();
        self.needs_thread |= txn::needs_thread(context, call, words);
        match reach::of_call(registry, scripts, call, words).unwrap_or(Reach::Closed) {
            Reach::Closed => {}
            Reach::Open if !call.is_tracked => self.add_database(call.database, context),
            Reach::Open | Reach::Node => self.needs_thread = true,
        }
    }

    /// Returns the key, if its name is valid.
    pub fn add_key<'n>(&mut self, name: &'n [u8], database: u8, context: &Context) -> Option<Key<'n>> {
        let key = Key::named(name, database);
        let core = context.shard.routes.core_of_key(key);
        self.cores.insert(core);
        // The index line loads while the engines are locked.
        key.filter(Key::is_found_undecoded).and_then(|key| context.mesh.access.prefetch_line(ShardId(core as u16), &key));
        self.meets_upstream |= key.is_some_and(|key| context.shard.engine.key_has_upstream(&key));
        self.keys_count += 1;
        if matches!(self.form, Form::Transaction { .. }) && self.first_key.is_none() {
            self.first_key = Some(KeyName { database, name: name.into() });
        }
        key
    }

    /// Adds the cores that the waiters of a written key need.
    #[inline]
    fn add_woken(&mut self, routing_hash: u64, context: &Context) {
        let services = &context.mesh.shared.services;
        if services.blocked.sources.may_contain(routing_hash) {
            self.cores =
                self.cores.union(services.blocked.waiters().other_keys.cores_reached(routing_hash, &context.shard.routes));
        }
    }

    fn add_database(&mut self, database: u8, context: &Context) {
        self.open_databases.push(database);
        // A script loads no key that it has not declared, but its reply waits for the upstreams of its writes.
        self.meets_upstream |= database == 0 && context.shard.engine.has_writing_upstreams();
        // Any name routes to the core of a database that has only one.
        self.add_key(b"-", database, context);
        if database < TOGETHER {
            self.cores = CoreSet::all(context.shard.routes.cores_count().into());
        }
    }
}

impl Situation {
    fn of(requester: &Requester<'_>, framing: &Framing<'_>, context: &Context) -> Self {
        let lockable = match () {
            () if context.shard.cluster.is_some() || !context.shard.engine.may_be_offered() => Lockable::None,
            () if context.mesh.access.borrows() && context.mesh.shared.services.event_loops.are_running() => Lockable::All,
            () => Lockable::Own,
        };
        let is_observed = !matches!(framing.head, Head::Resp(_)) || requester.identity.tracking.is_some() || monitor::is_on();
        Self { own_core: context.shard.id.0.into(), is_observed, lockable }
    }
}

impl<'a> Request<'a> {
    pub(super) fn calls(self) -> impl Iterator<Item = (Call, &'a [u8])> {
        let (single, batch) = match self {
            Self::Call { call, words } => (Some((call, words)), &[][..]),
            Self::Exec { batch, .. } => (None, batch),
            Self::Watch { .. } | Self::Unwatch => (None, &[][..]),
        };
        single.into_iter().chain(batch::calls(batch))
    }
}

/// The most keys of a request on locked engines: about a millisecond.
const KEYS_MAX: usize = 2048;

#[cfg(test)]
mod tests {
    use super::Route::{Locked, OneCore, Split, Thread};
    use super::*;

    const USUAL: Situation = Situation { own_core: 0, is_observed: false, lockable: Lockable::All };
    /// The columns of the table.
    const SITUATIONS: [Situation; 4] = [
        USUAL,
        Situation { is_observed: true, ..USUAL },
        Situation { lockable: Lockable::Own, ..USUAL },
        Situation { lockable: Lockable::None, ..USUAL },
    ];

    /// A request with one key for each element, on that core.
    fn on(form: Form, keys: impl IntoIterator<Item = usize>) -> Footprint {
        let mut footprint = Footprint { form, ..Footprint::default() };
        for core in keys {
            footprint.cores.insert(core);
            footprint.keys_count += 1;
        }
        footprint
    }

    fn command(keys: impl IntoIterator<Item = usize>) -> Footprint {
        on(Form::Command, keys)
    }

    fn multi(commands_count: usize, keys: impl IntoIterator<Item = usize>) -> Footprint {
        on(Form::Transaction { commands_count }, keys)
    }

    #[test]
    fn each_request_takes_the_route_of_its_row() {
        let (one_core, own_engine, several) =
            ([OneCore; 4], [Locked, Thread, Locked, Thread], [Locked, Thread, Thread, Thread]);
        let many_keys = |count| (0..count).map(|key| key % 2);
        let table = [
            ("a script without keys", command([]), one_core),
            ("keys of another core", command([1, 1]), one_core),
            ("keys of two cores", command([0, 1]), several),
            ("the most keys", command(many_keys(KEYS_MAX)), several),
            ("a key too many", command(many_keys(KEYS_MAX + 1)), [Thread; 4]),
            ("the most cores", command(0..OWNERS_MAX), several),
            ("a core too many", command(0..=OWNERS_MAX), [Thread; 4]),
            ("a script that builds names", Footprint { open_databases: vec![0], ..command(0..4) }, several),
            ("the same in a database on one core", Footprint { open_databases: vec![TOGETHER], ..command([2]) }, one_core),
            ("a script about the node", Footprint { needs_thread: true, ..command([0]) }, [Thread; 4]),
            ("an upstream on one core", Footprint { meets_upstream: true, ..command([1]) }, one_core),
            ("an upstream and two cores", Footprint { meets_upstream: true, ..command([0, 1]) }, [Thread; 4]),
            ("a pop on the own core", on(Form::Blocking, [0, 0]), one_core),
            ("a pop on another core", on(Form::Blocking, [1]), several),
            ("an empty transaction", multi(0, []), own_engine),
            ("a transaction on one core", multi(2, [3, 3]), one_core),
            ("the same with a malformed command", Footprint { is_malformed: true, ..multi(2, [3, 3]) }, several),
            ("one key for each command", multi(3, [0, 1, 1]), [Split, Thread, Split, Split]),
            ("the same with an upstream", Footprint { meets_upstream: true, ..multi(2, [0, 1]) }, [Thread; 4]),
            ("the same with a script", Footprint { open_databases: vec![0], ..multi(2, [0, 1]) }, several),
            ("a command with two keys", multi(2, [0, 1, 1]), several),
            ("a watch on the own core", on(Form::Watching, [0]), own_engine),
            ("a watch on another core", on(Form::Watching, [1]), several),
        ];
        for (name, footprint, routes) in table {
            assert_eq!(SITUATIONS.map(|situation| choose(&footprint, situation)), routes, "{name}");
        }
    }
}
