//! The state of the ring that all threads of the control plane share.
//!
//! Lives here: the present view, and the ways to the actor, to other nodes and to the host program. Not here: who changes the view (`members`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crossbeam_channel::{Receiver, Sender};

use super::questions::{Asker, ORDER_WAIT, OnAnswer};
use crate::cluster::view::View;
use crate::node::control::Cores;
use crate::node::control::rpc::{Caller, RpcClient};
use crate::node::options::ring::RingOptions;
use crate::node::ring::gossip::Handle;
use crate::node::ring::ordered::health::{Finding, Health};
use crate::node::ring::orders::Words;
use crate::node::ring::refusals::Refusals;
use crate::node::ring::status::Status;
use crate::node::start::ending::{Ending, Endings};
use crate::runtime::shared::Shared;

/// The current state of the ring, for the code that answers requests about it.
#[derive(Default)]
pub struct RingState {
    pub(in crate::node) options: RingOptions,
    /// `--minority`, or the table's value in its place.
    pub(in crate::node) serves_in_minority: AtomicBool,
    /// The table has `maxmemory-policy`.
    has_ring_policy: Mutex<bool>,
    /// For the walks over keys.
    pub(in crate::node) connections: crate::node::control::rpc::Pool,
    view: Mutex<Option<Arc<View>>>,
    gossip: Mutex<Option<Arc<Handle>>>,
    /// The way to the actor, where the ring has a table.
    pub(super) questions: Mutex<Option<Sender<Asker>>>,
    /// The members of the ring that has removed this node, if one has. Empty for a node that starts anew to wait at its `--left_file`.
    pub(super) removed_by: Mutex<Option<Vec<String>>>,
    /// `None` where the node can have no ring.
    refusals: Option<Arc<Refusals>>,
    /// The node has kept keys or unsaved writes, as of the last look for members that are gone.
    pub(super) keeps_data: AtomicBool,
    /// The ring has removed this node, which has yet to end.
    pub(in crate::node) is_removed: AtomicBool,
    endings: Endings,
    health: Mutex<Health>,
    /// Each thread that obeys an order about the ordered groups or the settings holds one reference.
    pub(in crate::node::ring) groups_orders: Arc<()>,
}

/// Told the status when it is known; `None` if it cannot be told now.
pub type OnStatus = Box<dyn FnOnce(Option<&Status>) + Send>;

impl RingState {
    /// Before anything has changed.
    pub fn new(view: Option<Arc<View>>) -> Self {
        Self { view: Mutex::new(view), ..Self::default() }
    }

    /// Has the status told, later. Gives it back where the ring is an explicit list, or none.
    ///
    /// # Errors
    /// There is no table.
    pub fn ask_status(&self, tell: OnStatus) -> Result<(), OnStatus> {
        let questions = self.questions.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(questions) = &*questions else { return Err(tell) };
        match questions.send(Asker::Client(tell)) {
            Err(crossbeam_channel::SendError(Asker::Client(tell))) => Err(tell),
            _ => Ok(()),
        }
    }

    /// Whether the table has a `maxmemory-policy`. Hold the lock while you change the node's policy.
    pub(in crate::node) fn has_ring_policy(&self) -> MutexGuard<'_, bool> {
        self.has_ring_policy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the actor an order of `pbcache ring`. Without an actor, `on_answer` is dropped.
    pub(in crate::node) fn order(&self, words: &str, on_answer: OnAnswer) {
        if let Some(questions) = &*self.questions.lock().unwrap_or_else(PoisonError::into_inner) {
            _ = questions.send(Asker::Operator(Words::parse(words), on_answer));
        }
    }

    /// Gives the actor an order, and waits for the answer. `None` without an actor.
    pub(in crate::node) fn order_and_wait(&self, words: &str) -> Option<Result<String, String>> {
        self.ask_and_wait(|on_answer| Asker::Operator(Words::parse(words), on_answer))
    }

    /// Has the actor merge the bytes of a table, and waits until they are in effect.
    pub(in crate::node::ring) fn merge_table(&self, bytes: Vec<u8>) -> Result<(), String> {
        self.ask_and_wait(|on_answer| Asker::Table(bytes, on_answer)).unwrap_or(Err("this node is stopping".into())).map(drop)
    }

    fn ask_and_wait(&self, asker: impl FnOnce(OnAnswer) -> Asker) -> Option<Result<String, String>> {
        let questions = self.questions.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let (sender, answer) = crossbeam_channel::bounded(1);
        _ = questions.send(asker(Box::new(move |answer| drop(sender.send(answer)))));
        Some(answer.recv_timeout(ORDER_WAIT).unwrap_or_else(|_| Err("the ring does not answer; try again".into())))
    }

    /// Whether the members stand in a table that can change, rather than in a list of `--ringnode`.
    pub(in crate::node) fn has_table(&self) -> bool {
        self.questions.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Whether so many owners may have all replicas of a key that is no mere cache. Removed, they would return empty.
    pub(in crate::node) fn may_lose_data(&self, down_count: usize) -> bool {
        self.keeps_data.load(Ordering::Relaxed) && self.view().is_some_and(|view| down_count >= view.ring.redundancy())
    }

    /// The view; `None` on a standalone node.
    pub fn view(&self) -> Option<Arc<View>> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Gossip, where there is any.
    pub fn gossip(&self) -> Option<Arc<Handle>> {
        self.gossip.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Where the nodes are that have removed this one, if they have: it ends, to begin anew and join them.
    pub fn removed_by(&self) -> Option<Vec<String>> {
        self.removed_by.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The same for a node that can ask other nodes.
    pub(in crate::node) fn with_caller(self, caller: Option<Caller>, cores: &Cores) -> Self {
        let client = caller.map(|caller| RpcClient::of_node(caller, &cores.shared));
        Self { refusals: client.map(|client| Arc::new(Refusals::new(cores.clone(), client))), ..self }
    }

    /// The same for a node that was started with these options.
    pub(in crate::node) fn with_options(self, options: &RingOptions) -> Self {
        Self { options: options.clone(), serves_in_minority: options.serves_in_minority.into(), ..self }
    }

    /// The options, under the table's settings.
    pub(in crate::node) fn present_options(&self) -> RingOptions {
        RingOptions { serves_in_minority: self.serves_in_minority.load(Ordering::Relaxed), ..self.options.clone() }
    }

    /// This node's client for requests to others; `None` where it can have no ring.
    pub(in crate::node) fn rpc_client(&self) -> Option<&RpcClient> {
        self.refusals.as_ref().map(|refusals| &refusals.client)
    }

    /// A sentence for each member with which the handshake is refused, if that makes this node unready. Blocks for a moment, the first time for up to 3 s.
    pub(in crate::node) fn check_refusals(&self) -> Vec<String> {
        self.view().zip(self.refusals.as_ref()).map_or_else(Vec::new, |(view, refusals)| refusals.check(&view))
    }

    /// The same as far as it is known, without blocking.
    pub(in crate::node) fn known_refusals(&self) -> Vec<String> {
        self.view().zip(self.refusals.as_ref()).map_or_else(Vec::new, |(view, refusals)| refusals.known(&view))
    }

    /// Locks the health of the ordered groups. Nobody holds the lock while waiting.
    pub(in crate::node) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The problems of the ordered groups; empty without an ordered database.
    pub(in crate::node) fn groups_findings(&self, shared: &Shared) -> Vec<Finding> {
        shared.services.ordered.get().map_or_else(Vec::new, |_| self.health().findings())
    }

    /// Why this node is not ready for their sake, a sentence each.
    pub(in crate::node) fn groups_hindrances(&self, shared: &Shared) -> Vec<String> {
        self.groups_findings(shared).into_iter().filter(|finding| finding.hinders).map(|finding| finding.text).collect()
    }

    /// Asks the host program to stop this node.
    pub(in crate::node) fn end(&self, ending: Ending) {
        self.endings.tell(ending);
    }

    /// Where the host program hears of that.
    pub(in crate::node) fn endings(&self) -> Receiver<Ending> {
        self.endings.take()
    }

    pub(super) fn set(&self, view: &Arc<View>) {
        *self.view.lock().unwrap_or_else(PoisonError::into_inner) = Some(view.clone());
    }

    pub(super) fn set_gossip(&self, gossip: Arc<Handle>) {
        *self.gossip.lock().unwrap_or_else(PoisonError::into_inner) = Some(gossip);
    }
}
