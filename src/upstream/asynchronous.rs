//! Async functions as an upstream: their futures run on the program's runtime, and the node's thread waits for the result.
//!
//! Lives here: that bridge. Not here: any runtime.

use std::future::Ready;
use std::pin::Pin;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, Weak};

use super::{Accepts, Change, Failure, Loaded, OwnedChange, Upstream, Written};
use crate::sync::lock;

/// A future that [`from_async`] asks the program's runtime to run.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Makes a read-only upstream of an async function, which gets at most `batch_max` keys and returns one answer for each, in their order.
///
/// `spawn` puts a task on the program's runtime. With tokio it is `move |task| drop(handle.spawn(task))`. The function `load` is
/// called inside that task.
///
/// ```
/// use pbcache::upstream::{Loaded, from_async};
///
/// let spawn = |task| drop(std::thread::spawn(|| futures_lite::future::block_on(task)));
/// let echo = from_async(spawn, 100, |keys| async move { Ok(keys.into_iter().map(Loaded::value).collect()) });
/// ```
pub fn from_async<S, L, F>(spawn: S, batch_max: usize, load: L) -> impl Upstream
where
    S: Fn(Task) + Send + Sync + 'static,
    L: Fn(Vec<Vec<u8>>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Loaded>, Failure>> + Send + 'static,
{
    type Write = fn(Vec<OwnedChange>) -> Ready<Answers<Written>>;
    Asynchronous { spawn, batch_max, load: Function::new(load), accepts: Accepts::ALL, write: None::<Function<Write, _>> }
}

/// As [`from_async`], for a rule with `write=through` or `write=behind`.
///
/// The function `write` gets at most `batch_max` changes, and returns one answer for each, in their order, once they are committed.
/// A change may arrive more than once. `accepts` names the parts of a write that the source keeps: the node refuses other writes.
///
/// ```
/// use pbcache::upstream::{Accepts, Loaded, Written, from_async_with_writes};
///
/// let spawn = |task| drop(std::thread::spawn(|| futures_lite::future::block_on(task)));
/// let printer = from_async_with_writes(
///     spawn,
///     100,
///     |keys| async move { Ok(vec![Loaded::Absent; keys.len()]) },
///     Accepts::ALL,
///     |changes| async move {
///         println!("{changes:?}");
///         Ok(vec![Written::Done; changes.len()])
///     },
/// );
/// ```
pub fn from_async_with_writes<S, L, F, W, G>(spawn: S, batch_max: usize, load: L, accepts: Accepts, write: W) -> impl Upstream
where
    S: Fn(Task) + Send + Sync + 'static,
    L: Fn(Vec<Vec<u8>>) -> F + Send + Sync + 'static,
    F: Future<Output = Result<Vec<Loaded>, Failure>> + Send + 'static,
    W: Fn(Vec<OwnedChange>) -> G + Send + Sync + 'static,
    G: Future<Output = Result<Vec<Written>, Failure>> + Send + 'static,
{
    Asynchronous { spawn, batch_max, load: Function::new(load), accepts, write: Some(Function::new(write)) }
}

type Answers<A> = Result<Vec<A>, Failure>;

struct Asynchronous<S, L, W> {
    spawn: S,
    batch_max: usize,
    load: Function<L, Loaded>,
    accepts: Accepts,
    write: Option<Function<W, Written>>,
}

impl<S, L, F, W, G> Upstream for Asynchronous<S, L, W>
where
    S: Fn(Task) + Send + Sync + 'static,
    L: Fn(Vec<Vec<u8>>) -> F + Send + Sync + 'static,
    F: Future<Output = Answers<Loaded>> + Send + 'static,
    W: Fn(Vec<OwnedChange>) -> G + Send + Sync + 'static,
    G: Future<Output = Answers<Written>> + Send + 'static,
{
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        self.load.call(&self.spawn, keys.iter().map(|key| key.to_vec()).collect(), found)
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        let write = self.write.as_ref().ok_or(Failure::ReadOnly)?;
        write.call(&self.spawn, changes.iter().map(OwnedChange::from).collect(), written)
    }

    fn takes_writes(&self) -> bool {
        self.write.is_some()
    }

    fn accepts(&self, _: &[u8]) -> Accepts {
        self.accepts
    }

    fn batch_max(&self) -> usize {
        self.batch_max
    }

    fn interrupt(&self) {
        self.load.interrupt();
        self.write.iter().for_each(Function::interrupt);
    }
}

/// An async function with answers `A`, and the threads that wait for them.
struct Function<C, A> {
    function: Arc<C>,
    /// Weak, so that a task that its runtime drops ends the wait too.
    waiting: Mutex<Vec<Weak<SyncSender<Answers<A>>>>>,
}

impl<C: Send + Sync + 'static, A: Send + 'static> Function<C, A> {
    fn new(function: C) -> Self {
        Self { function: Arc::new(function), waiting: Mutex::default() }
    }

    /// Runs the function in a task, waits for it, and passes each answer on with its index.
    fn call<Q, F>(&self, spawn: &impl Fn(Task), questions: Vec<Q>, take: &mut dyn FnMut(usize, A)) -> Result<(), Failure>
    where
        Q: Send + 'static,
        C: Fn(Vec<Q>) -> F,
        F: Future<Output = Answers<A>> + Send + 'static,
    {
        let (sender, receiver) = sync_channel(1);
        let (sender, function, count) = (Arc::new(sender), self.function.clone(), questions.len());
        {
            let mut waiting = lock(&self.waiting);
            waiting.retain(|sender| sender.strong_count() > 0);
            waiting.push(Arc::downgrade(&sender));
        }
        spawn(Box::pin(async move {
            let answers = function(questions).await;
            _ = sender.try_send(answers);
        }));
        let answers = receiver.recv().map_err(|_| Failure::away("the task panicked, or its runtime has ended"))??;
        // With one answer missing, the others may belong to other keys.
        if answers.len() != count {
            return Err(Failure::Away(format!("the function gave {} answers for {count} keys", answers.len())));
        }
        answers.into_iter().enumerate().for_each(|(index, answer)| take(index, answer));
        Ok(())
    }

    fn interrupt(&self) {
        for sender in lock(&self.waiting).iter().filter_map(Weak::upgrade) {
            _ = sender.try_send(Err(Failure::away("the node stops")));
        }
    }
}
