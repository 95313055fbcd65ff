//! The steps of one job: a future of `crate::txn`, with a mailbox in place of the network.
//!
//! ```text
//!   resume(replies) --> the future runs until it asks --> its requests; or it ends --> its result
//! ```
//!
//! Lives here: this adapter. Not here: sending the requests (`txn`), the strategies (`crate::txn`).

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{self, Poll, Waker};

use super::admission::{Form, Job};
use crate::arena::{Body, deferred};
use crate::call::batch::{Batch, Runner};
use crate::call::{Event, Protocol, Random, Registry};
use crate::runtime::context::Context;
use crate::runtime::core::askers::{LongReplies, Terms, Whole};
use crate::runtime::shared::Shared;
use crate::runtime::shared::copies::{self, Copies};
use crate::time::Monotonic;
use crate::txn::{self, Failure, Nodes, Outcome, Request, stream_reads};
use crate::types::blocking::Blocking;

/// The remaining steps of a job.
pub(super) struct Steps {
    future: Pin<Box<dyn Future<Output = Ending>>>,
    mailbox: Rc<RefCell<Mailbox>>,
}

/// The result of a job.
pub(super) enum Ending {
    Done(Outcome),
    /// One coordinator has executed the whole job, and its long reply is the client's.
    InPieces(Arc<Body>),
    Failed(Failure),
    /// A read of streams has found nothing. Its client waits with this command, whose `$` are ids now.
    Reader {
        command: Blocking,
        timeout_ms: Option<u64>,
        nothing: Vec<u8>,
    },
    /// Of the keys of a `WATCH`.
    Versions(Vec<u64>),
    /// No coordinator can execute its scripts now. Nothing was done.
    NotTaken,
}

#[derive(Default)]
struct Mailbox {
    requests: Vec<Request>,
    replies: Option<Vec<Vec<u8>>>,
    /// The events of the commands that the current attempt has run on copies.
    events: Vec<Event>,
    long_replies: LongReplies,
    /// The current step's one request executes the whole job.
    is_whole: bool,
}

/// The core as the lock holder of one job.
struct Holder {
    mailbox: Rc<RefCell<Mailbox>>,
    shared: Arc<Shared>,
    registry: &'static Registry,
    random: Random,
    began: Monotonic,
    answer_bytes_max: usize,
}

impl Steps {
    pub fn new(job: &Job, context: &Context) -> Self {
        let (mailbox, shared, registry) =
            (Rc::<RefCell<Mailbox>>::default(), context.mesh.shared.clone(), context.protocol.registry);
        let batch = match (job.form, job.batch()) {
            (Form::Scripts(_), Some(batch)) => shared.services.scripts.with_texts(registry, batch),
            (_, batch) => batch.cloned().unwrap_or_default(),
        };
        let answer_bytes_max =
            deferred::answer_bytes_max(context.arena.limit_bytes(), context.protocol.item_bytes_max as usize);
        // Each `RandomState` has another seed.
        let random = Random(ahash::RandomState::new().hash_one(context.ns));
        let mut holder = Holder { mailbox: mailbox.clone(), shared, registry, random, began: context.at, answer_bytes_max };
        let (form, protocol, watched) = (job.form, job.protocol(), job.watched.clone());
        let keys = if let Form::Watch = form { job.keys.clone() } else { Vec::new() };
        let future = async move {
            let job = txn::Job { watched: &watched, ..txn::Job::new(registry, &batch, protocol) };
            let result = match form {
                Form::Watch | Form::Unwatch => return Ending::Versions(txn::versions_of(&mut holder, registry, &keys).await),
                Form::Read => return holder.read_streams(Blocking::new(registry, batch.clone())).await,
                Form::Commands | Form::Pop => txn::execute(&mut holder, job).await.map(Some),
                Form::Scripts(reach) => txn::as_whole(&mut holder, job, reach).await.map(|reply| reply.map(Outcome::Answered)),
            };
            result.map_or_else(Ending::Failed, |outcome| outcome.map_or(Ending::NotTaken, Ending::Done))
        };
        Self { future: Box::pin(future), mailbox }
    }

    /// Runs the next step with the replies to the last one's requests. The error is the requests that it has made.
    pub fn resume(&mut self, replies: Vec<Vec<u8>>) -> Result<Ending, Vec<Request>> {
        {
            let mailbox = &mut *self.mailbox.borrow_mut();
            if std::mem::take(&mut mailbox.is_whole)
                && let Some(body) = mailbox.long_replies.take_whole()
            {
                return Ok(Ending::InPieces(body));
            }
            mailbox.replies = Some(replies);
        }
        match self.future.as_mut().poll(&mut task::Context::from_waker(Waker::noop())) {
            Poll::Ready(ending) => Ok(ending),
            Poll::Pending => Err(std::mem::take(&mut self.mailbox.borrow_mut().requests)),
        }
    }

    /// The terms for a request of the current step. `whole` is `Job::whole`.
    pub fn terms(&self, request: &Request, whole: Option<Whole>) -> Option<Terms> {
        let mailbox = self.mailbox.borrow();
        mailbox.long_replies.terms_of_whole(request, whole.filter(|_| mailbox.is_whole))
    }

    pub fn take_events(&self) -> Option<Vec<Event>> {
        Some(std::mem::take(&mut self.mailbox.borrow_mut().events)).filter(|events| !events.is_empty())
    }
}

impl Holder {
    async fn read_streams(&mut self, mut command: Blocking) -> Ending {
        let (registry, now_ms) = (self.registry, self.shared.clock.now().unix_ms);
        match stream_reads::try_first(self, registry, &mut command, now_ms).await {
            Some(Outcome::Waits(timeout_ms, nothing)) => Ending::Reader { command, timeout_ms, nothing },
            outcome => outcome.map_or(Ending::NotTaken, Ending::Done),
        }
    }
}

impl Nodes for Holder {
    async fn ask(&mut self, requests: Vec<Request>) -> Vec<Vec<u8>> {
        {
            let mailbox = &mut *self.mailbox.borrow_mut();
            (mailbox.requests, mailbox.replies) = (requests, None);
        }
        poll_fn(|_| self.mailbox.borrow_mut().replies.take().map_or(Poll::Pending, Poll::Ready)).await
    }

    fn run(&mut self, images: &mut Copies, batch: &Batch, transaction: Option<Protocol>) -> Outcome {
        let (now, events) = (self.shared.clock.now(), &mut self.mailbox.borrow_mut().events);
        self.shared.prepare_request(images, batch, now, self.answer_bytes_max);
        let mut runner = Runner { registry: self.registry, now, random: &mut self.random, events: Some(events) };
        copies::run(&mut runner, images, batch, transaction, |_, _, _, _| None)
    }

    fn begin_attempt(&mut self) -> u64 {
        self.mailbox.borrow_mut().events.clear();
        self.random.number()
    }

    fn discard_replies(&mut self) {
        self.mailbox.borrow().long_replies.clear();
    }

    fn announce_whole(&mut self) {
        self.mailbox.borrow_mut().is_whole = true;
    }

    fn elapsed_ms(&self) -> u64 {
        self.shared.clock.at() - self.began
    }
}
