//! Decides whether a core of a ring drives a request itself, or leaves it to the transaction thread.
//!
//! | cause | the thread gets a request if |
//! |---|---|
//! | the node | a client monitors; it must be refused under `--disable_cross_node` |
//! | the commands | one is about the node or another database; it tracks keys; it is an embedding program's, and may block |
//! | the keys | one has an upstream |
//! | the work | it copies values between nodes; its script runs here, command by command; it is long |
//!
//! Lives here: this choice, and the facts of a job. Not here: running it (`txn`, `holder`).

use std::sync::Arc;

use super::ForWaiter;
use crate::call::batch::{self, Batch, reach};
use crate::call::scripts::Reach;
use crate::call::{Protocol, monitor};
use crate::key::{Key, KeyName};
use crate::runtime::connection::redis::txn::needs_thread;
use crate::runtime::context::Context;
use crate::runtime::core::askers::Whole;
use crate::runtime::shared::copies::{CrossNode, have_one_owner};
use crate::runtime::shared::requests::{ControlRequest, OwnedControl, OwnedTogether};
use crate::txn::{self, plan};
use crate::types::blocking::{Blocking, is_pop};

/// A request that its client's core drives.
pub(super) struct Job {
    pub request: ControlRequest,
    pub form: Form,
    /// The keys that it names.
    pub keys: Vec<KeyName>,
    /// The keys that must still have these versions.
    pub watched: Vec<(KeyName, u64)>,
    /// The whole hashes of the keys that it may lock.
    pub locked_hashes: Vec<u64>,
    /// It runs beside other jobs on its keys, because their one coordinator will probably execute it without locks.
    pub is_optimistic: bool,
    /// The whole hashes of the keys for which clients of this node may be blocked. Those go first.
    pub awaited_hashes: Vec<u64>,
    /// It is an attempt of a client that is blocked already.
    pub waiter: Option<ForWaiter>,
    pub is_cross_node: bool,
    pub cross_node: Arc<CrossNode>,
    pub began_ns: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Form {
    /// A command or a transaction without scripts.
    Commands,
    /// A blocking pop.
    Pop,
    /// `XREAD` or `XREADGROUP`.
    Read,
    Scripts(Reach),
    Watch,
    Unwatch,
}

impl Job {
    /// The error is a request for the thread.
    pub fn admit(request: ControlRequest, context: &Context) -> Result<Self, Box<ControlRequest>> {
        let Some(cross_node) = context.mesh.shared.services.multi_core.cross_node.get().filter(|_| !monitor::is_on()).cloned()
        else {
            return Err(Box::new(request));
        };
        let ((keys, watched, locked_hashes, awaited_hashes, waiter), began_ns) = (Default::default(), context.ns);
        let form = Form::Commands;
        let mut job = Self {
            request,
            form,
            keys,
            watched,
            locked_hashes,
            awaited_hashes,
            waiter,
            is_optimistic: false,
            is_cross_node: false,
            cross_node,
            began_ns,
        };
        match job.examine(context) {
            Some(()) => Ok(job),
            None => Err(Box::new(job.request)),
        }
    }

    /// Fills in the facts. `None` if the thread is needed.
    fn examine(&mut self, context: &Context) -> Option<()> {
        let OwnedControl::Together(together) = &self.request.control else { return None };
        if self.ends_watch() || matches!(together, OwnedTogether::Watch { .. }) {
            self.watched = self.read_watch(context)?;
        }
        match together {
            OwnedTogether::Unwatch => self.form = Form::Unwatch,
            OwnedTogether::Watch { keys } => {
                self.keys =
                    keys.iter().map(|(database, name)| KeyName { database: *database, name: name[..].into() }).collect();
                self.form = Form::Watch;
            }
            OwnedTogether::Call { batch, .. } | OwnedTogether::Exec { batch, .. } if batch.bytes.len() <= BYTES_MAX => {
                self.keys = plan::flows(context.protocol.registry, &batch.bytes).into_keys().collect();
                self.form = self.form_of(batch, context)?;
                self.examine_keys(context)?;
            }
            _ => return None,
        }
        (self.keys.len() + self.watched.len() <= KEYS_MAX).then_some(())
    }

    /// The watched keys of the client. `None` if a `WATCH` was refused, began before the node had joined, or may be ending.
    fn read_watch(&self, context: &Context) -> Option<Vec<(KeyName, u64)>> {
        let (watches, ControlRequest { core, ticket, .. }) = (&context.mesh.shared.services.multi_core.watches, &self.request);
        let reader = (!watches.has_ending(*core)).then_some((*core, ticket.connection, ticket.generation))?;
        let watch = watches.take(reader);
        let is_plain =
            !watch.is_refused && watch.keys.len() <= KEYS_MAX && watch.keys.values().all(|seen| seen.writes_count.is_none());
        let versions = is_plain.then(|| watch.keys.iter().map(|(key, seen)| (key.clone(), seen.version)).collect());
        if watch.is_refused || !watch.keys.is_empty() {
            watches.put(reader, watch);
        }
        versions
    }

    fn form_of(&self, batch: &Batch, context: &Context) -> Option<Form> {
        let (registry, scripts) = (context.protocol.registry, &context.mesh.shared.services.scripts);
        if batch::calls(&batch.bytes).any(|(call, words)| call.is_tracked || needs_thread(context, call, words)) {
            return None;
        }
        let job = txn::Job { watched: &self.watched, ..txn::Job::new(registry, batch, self.protocol()) };
        match reach::of_batch(registry, scripts, batch) {
            None if self.may_wait() && is_pop(registry, batch) => Some(Form::Pop),
            None if self.may_wait() && !Blocking::new(registry, batch.clone()).is_move() => {
                Blocking::new(registry, batch.clone()).with_request(context.now.unix_ms, |_, _| Form::Read)
            }
            None => (self.keys.len() < 2 || !job.copies_values()).then_some(Form::Commands),
            Some(Reach::Closed) => Some(Form::Scripts(Reach::Closed)),
            Some(Reach::Open) => txn::together_key(job).map(|_| Form::Scripts(Reach::Open)),
            Some(Reach::Node) => None,
        }
    }

    fn examine_keys(&mut self, context: &Context) -> Option<()> {
        let (engine, services) = (&context.shard.engine, &context.mesh.shared.services);
        let all = || self.keys.iter().chain(self.watched.iter().map(|(key, _)| key));
        let mut hashes = Vec::new();
        for key in all() {
            let key = Key::named(&key.name, key.database).filter(|key| !engine.key_has_upstream(key))?;
            hashes.push(key.whole_hash());
        }
        let is_awaited = |hash: &u64| engine.awaits(*hash) || services.blocked.named_keys.may_contain(*hash);
        // A plain read of streams takes nothing from other clients.
        if !matches!(self.form, Form::Read)
            || self.batch().is_some_and(|batch| batch::calls(&batch.bytes).any(|(call, _)| call.writes))
        {
            self.awaited_hashes = hashes.iter().copied().filter(is_awaited).collect();
        }
        let is_cross_node = !have_one_owner(&context.shard.cluster.as_ref()?.view, all());
        // The coordinator executes a job on one key, one that may reach any, and reads of streams without a lock.
        if hashes.len() > 1 && !matches!(self.form, Form::Scripts(Reach::Open) | Form::Read) {
            self.locked_hashes = hashes;
        }
        self.is_optimistic =
            self.watched.is_empty() && self.keys.array_windows().all(|[one, next]| one.routing_hash() == next.routing_hash());
        self.is_cross_node = is_cross_node;
        (!(is_cross_node && self.cross_node.is_disabled)).then_some(())
    }

    /// The whole hashes of the keys on which no other job of this core may start while it runs.
    pub fn exclusive_hashes(&self) -> &[u64] {
        if self.is_optimistic { &[] } else { &self.locked_hashes }
    }

    pub fn batch(&self) -> Option<&Batch> {
        match &self.request.control {
            OwnedControl::Together(OwnedTogether::Call { batch, .. } | OwnedTogether::Exec { batch, .. }) => Some(batch),
            _ => None,
        }
    }

    pub fn into_batch(self) -> Batch {
        match self.request.control {
            OwnedControl::Together(OwnedTogether::Call { batch, .. } | OwnedTogether::Exec { batch, .. }) => batch,
            _ => Batch::default(),
        }
    }

    /// The protocol of the array of replies, if it is a transaction.
    pub fn protocol(&self) -> Option<Protocol> {
        let OwnedControl::Together(OwnedTogether::Exec { is_resp3, .. }) = self.request.control else { return None };
        Some(if is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 })
    }

    /// Its kind, if a long reply may go to its client in pieces. A blocking command keeps its reply, to undo it if the client has gone.
    pub fn whole(&self) -> Option<Whole> {
        let kind = if self.protocol().is_some() { Whole::Transaction } else { Whole::Command };
        (matches!(self.form, Form::Commands | Form::Scripts(_)) && !self.may_wait()).then_some(kind)
    }

    pub fn may_wait(&self) -> bool {
        matches!(self.request.control, OwnedControl::Together(OwnedTogether::Call { may_wait: true, .. }))
    }

    pub fn ends_watch(&self) -> bool {
        matches!(
            self.request.control,
            OwnedControl::Together(OwnedTogether::Exec { watches: true, .. } | OwnedTogether::Unwatch)
        )
    }
}

/// With these bounds, the requests of all running jobs of a core take a few dozen MB at most.
const BYTES_MAX: usize = 64 << 10;
const KEYS_MAX: usize = 128;
