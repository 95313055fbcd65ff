//! Tools that all threads of the control plane use: questions to the cores, replies to clients.
//!
//! A question is a closure that a core runs between two turns, so it reads the core's state without a lock.
//!
//! Lives here: [`Cores`], the memory budget, the handle of the control thread. Not here: that thread (`control_thread`), questions to other
//! nodes (`rpc`).

pub mod figures;
pub(super) mod files;
pub(super) mod jobs;
pub mod resolver;
pub(crate) mod rpc;
pub mod sockets;
pub mod units;
pub(super) mod upstream_stats;
pub(super) mod upstream_writes;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};

use self::figures::Lines;
use crate::arena::Arena;
use crate::buffer::Buffer;
use crate::channel;
use crate::command::{Error, Reply};
use crate::protocol::{self, Framing, Head};
use crate::routing::{ShardId, Ticket};
use crate::runtime::core::{Core, ToCore};
use crate::runtime::shared::Shared;
use crate::runtime::shared::requests::{ChannelRequest, OwnedControl};

old_paths!(node::control);

/// Longest wait for a core's answer: a core that is silent for so long has ended.
const ANSWER_WAIT: Duration = Duration::from_secs(10);
const ANSWER_LOOK: Duration = Duration::from_millis(100);

/// The control plane's ways to the cores.
#[derive(Clone)]
pub struct Cores {
    /// One inbox per core.
    pub inboxes: Vec<Sender<ToCore>>,
    /// Doorbells and gauges.
    pub shared: Arc<Shared>,
}

impl Cores {
    /// Sends a message to one core and wakes it.
    pub fn send(&self, core: usize, message: ToCore) {
        // A closed inbox means that the core has ended; then nobody waits for the message either.
        let _ = self.inboxes[core].send(message);
        self.shared.cores[core].ring_doorbell();
    }

    /// Runs `question` on every core and returns the answers in the order of the cores.
    pub fn ask<T: Send + 'static>(&self, question: impl Fn(&mut Core) -> T + Send + Clone + 'static) -> Vec<T> {
        let answers = self.ask_boxed(&mut || boxed(question.clone()));
        answers.into_iter().map(unboxed).collect()
    }

    /// Not generic, because a channel for each type of answer would add 16 KiB to the program.
    fn ask_boxed(&self, question: &mut dyn FnMut() -> BoxedQuestion) -> Vec<BoxedAnswer> {
        let answers: Vec<_> = (0..self.inboxes.len()).map(|core| self.start(core, question())).collect();
        answers.iter().filter_map(await_answer).collect()
    }

    /// Runs `order` on every core. False if one of them did not say that it has.
    pub fn tell_all(&self, order: impl Fn(&mut Core) + Send + Clone + 'static) -> bool {
        self.ask(order).len() == self.inboxes.len()
    }

    /// Tells the thread of channels something. It has a way there through any core.
    pub fn tell_channels(&self, request: ChannelRequest) {
        let order = move |core: &mut Core| core.context.tell_channels(Ticket::NOBODY, request);
        self.send(0, ToCore::Run(Box::new(order)));
    }

    /// Makes the pub/sub thread look at the view, as it does after each request, so that new members learn this node's subscribers.
    pub(in crate::node) fn wake_channels(&self) {
        // This request names no client, so it has no other effect.
        self.tell_channels(ChannelRequest::Untrack);
    }

    /// Runs `question` on one core.
    pub fn ask_one<T: Send + 'static>(&self, core: usize, question: impl FnOnce(&mut Core) -> T + Send + 'static) -> Option<T> {
        await_answer(&self.start(core, boxed(question))).map(unboxed)
    }

    /// Runs `question` on one core; the answer comes later.
    pub fn start<T: Send + 'static>(&self, core: usize, question: impl FnOnce(&mut Core) -> T + Send + 'static) -> Receiver<T> {
        let (sender, receiver) = bounded(1);
        let task = move |core: &mut Core| {
            let answer = question(core);
            core.publish_shown();
            _ = sender.send(answer);
        };
        self.send(core, ToCore::Run(Box::new(task)));
        receiver
    }
}

type BoxedQuestion = Box<dyn FnOnce(&mut Core) -> BoxedAnswer + Send>;
/// An answer of any type.
pub(in crate::node) type BoxedAnswer = Box<dyn Any + Send>;

fn boxed<T: Send + 'static>(question: impl FnOnce(&mut Core) -> T + Send + 'static) -> BoxedQuestion {
    Box::new(|core| Box::new(question(core)))
}

/// # Panics
/// The answer was not made from a `T`.
pub(in crate::node) fn unboxed<T: 'static>(answer: BoxedAnswer) -> T {
    *answer.downcast().expect("an answer has the type of its question")
}

/// The answer, once it comes; `None` if it does not in `ANSWER_WAIT`. Waited for in pieces: where the whole process stands still for
/// longer than that, it is one piece.
pub(in crate::node) fn await_answer<T>(answer: &Receiver<T>) -> Option<T> {
    for _ in 0..ANSWER_WAIT.as_millis() / ANSWER_LOOK.as_millis() {
        match channel::receive_within(answer, ANSWER_LOOK) {
            Ok(answer) => return Some(answer),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
    None
}

/// The node's memory budget.
#[derive(Clone)]
pub struct Memory {
    /// The arena that items and indexes lease from.
    pub arena: Arc<Arena>,
    /// The memory that is set aside for the connections, in bytes.
    pub reserve_bytes: usize,
}

impl Memory {
    /// `--memory_size`, or what `cache_memlimit` made of it, in bytes.
    pub fn limit_bytes(&self) -> usize {
        self.arena.limit_bytes() + self.beside_bytes()
    }

    /// The part that is not for items. It grows when others join a standalone node.
    pub(super) fn beside_bytes(&self) -> usize {
        self.reserve_bytes + self.arena.ceded_bytes()
    }
}

/// A request of another thread to the control thread.
pub struct Action {
    /// The request, as a client would send it.
    pub control: OwnedControl,
    /// Told when it is done, or why not. With the answer, if it is a question of a Redis client.
    pub done: Sender<Result<Vec<u8>, String>>,
}

/// How a thread reaches the rest of the node.
#[derive(Clone)]
pub struct ControlHandle {
    /// To the cores.
    pub cores: Cores,
    /// To the control thread.
    pub actions: Sender<Action>,
}

/// The response to a request.
pub(super) enum Response {
    Reply(Reply<'static>),
    Stats(Lines),
    Text(Vec<u8>),
    /// The answer comes from elsewhere.
    Later,
    /// Nothing, and the connection is closed.
    Close,
}

impl Response {
    /// A line of text.
    pub fn line(line: &str) -> Self {
        Self::Text(format!("{line}\r\n").into_bytes())
    }

    /// An error, which each protocol frames in its own way.
    pub fn error(line: &'static str) -> Self {
        Self::Reply(Reply::Error(Error::Line(line)))
    }
}

/// Answers a client.
pub(super) fn reply_to(cores: &Cores, core: ShardId, ticket: Ticket, framing: Head, reply: &Reply<'_>, close: bool) {
    let mut buffer = Buffer::default();
    protocol::encode(&Framing { head: framing, words: b"" }, b"", reply, &mut buffer);
    cores.send(core.0 as usize, ToCore::Answer { ticket, bytes: buffer.flatten(), close });
}
