//! The fallback I/O backend, on stock glommio streams instead of our own io_uring: for kernels before 6.1, and as a benchmark
//! baseline.
//!
//! ```text
//!   one task per listener:    accept -> check -> this core, or hand over
//!   one task per connection:  read -> Core::receive -> write -> (wait for replies from elsewhere) -> read
//!   one task per core:        doorbell -> mesh queues, inbox, adopted connections -> wakes the connection tasks
//! ```
//!
//! It uses the same `Core`, `Connection` and `Shard` as `event_loop`. It is slower by design, with two system calls per request
//! and a task per connection. A connection reads more only when its last input is answered, and it stays on its first core.
//!
//! Lives here: those tasks. Not here: the meaning of the bytes (`core`, `connection`).
//! Unsafe lives here: glommio's types take ownership of raw descriptors.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, IntoRawFd, RawFd};
use std::rc::Rc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::task::{Poll, Waker};
use std::time::Duration;

use glommio::net::{TcpListener, TcpStream};
use glommio::timer::sleep;

use super::listener::{self, Admission, Listener};
use super::tls_stream::{Channel, Content};
use crate::arena::deferred::{Deferred, Progress};
use crate::buffer::Buffer;
use crate::limits;
use crate::observe::events::{CloseReason, What};
use crate::routing::ShardId;
use crate::runtime::connection::{Connection, Flow, users};
use crate::runtime::core::{Core, disk, upstream_loads};
use crate::runtime::mesh::record::Handover;
use crate::runtime::os::doorbell::Doorbell;
use crate::runtime::os::sys;
use crate::runtime::shared::CoreState;
use crate::runtime::shared::backend::Backend;
use crate::runtime::shared::services::ServiceId;
use crate::runtime::tls::{self, HANDSHAKE_S_MAX, Layer, Mode, Opening, Rule};
use crate::time::Monotonic;

/// Bytes read at once.
const READ_BYTES: usize = 16 << 10;
/// Wait before a blocked connection is retried.
const RETRY: Duration = Duration::from_millis(1);
/// Wait for more requests while a write stalls. A socket that stays empty for this long is checked again in a second.
const READ_AHEAD_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two slices of the disk's background work, in which the sockets are served.
const DISK_PAUSE: Duration = Duration::from_micros(20);
/// Wait after a failed accept, most often for lack of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(10);
/// How long a draining core lets its clients read their replies, in pauses of `ACCEPT_RETRY`.
const DRAIN_TRIES_MAX: u32 = 500;

/// One core that serves through stock glommio streams, on any kernel that glommio supports.
pub struct Streams {
    core: RefCell<Core>,
    doorbell: Rc<Doorbell>,
    /// Connections that wait for any event on their core.
    sleepers: RefCell<Vec<Waker>>,
    /// Connections that wait for a key or a message: each is woken for its own output only.
    key_waiters: RefCell<HashMap<u32, Waker>>,
    idle_timeout_s: u32,
    /// The task of each open connection.
    tasks: RefCell<HashMap<u32, glommio::task::JoinHandle<()>>>,
    open: Cell<usize>,
    /// Until when a draining core waits for a client's next request; `Monotonic::LONG_AGO` before the drain.
    requests_end: Cell<Monotonic>,
    /// The listeners are shut down or passed to a successor.
    deaf: Cell<bool>,
    /// How soon the disk needs the next turn, if it does.
    disk_tick: Cell<Option<Duration>>,
    /// When unauthenticated connections were last checked, by `Context::second`.
    swept_s: Cell<u32>,
}

/// The state of a connection after a write.
struct Written {
    /// No further reply will come before the next read.
    drained: bool,
    /// The connection waits for the control plane.
    control: bool,
    /// The core is draining, and owes the connection no reply.
    watches_to_the_end: bool,
}

impl Streams {
    /// Wraps a core, and creates its doorbell.
    ///
    /// # Errors
    /// When the doorbell cannot be created.
    pub fn new(mut core: Core, idle_timeout_s: u32) -> io::Result<Rc<Self>> {
        core.context.shard.engine.defer_long_answers();
        let doorbell = Doorbell::new()?;
        core.shared().services.keep_doorbell(&doorbell);
        core.shared().services.backend.get_or_init(|| Backend::Streams);
        // Without an io_uring of our own, other threads write to the eventfd that glommio reads.
        core.context.mesh.own_state().doorbell.store(doorbell.signal_fd() as u32 + 1, Release);
        Ok(Rc::new(Self {
            core: RefCell::new(core),
            doorbell,
            sleepers: RefCell::default(),
            key_waiters: RefCell::default(),
            idle_timeout_s,
            tasks: RefCell::default(),
            open: Cell::new(0),
            requests_end: Cell::new(Monotonic::LONG_AGO),
            deaf: Cell::new(false),
            disk_tick: Cell::new(None),
            swept_s: Cell::new(0),
        }))
    }

    /// Serves until the control plane has asked for a drain and all connections are closed.
    pub async fn run(self: Rc<Self>, listeners: Vec<Listener>) {
        let helpers = self.doorbell.clone().start();
        let listeners: Vec<_> = listeners.into_iter().map(Rc::new).collect();
        let accepting: Vec<_> = listeners
            .iter()
            .map(|listener| {
                let (streams, listener) = (self.clone(), listener.clone());
                glommio::spawn_local(async move { streams.accept(listener).await })
            })
            .collect();
        while !self.core.borrow().draining {
            self.wait().await;
            self.turn();
            glommio::executor().yield_if_needed().await;
        }
        // The order is that of `event_loop::drain`.
        self.stop_listening(listeners, accepting).await;
        let shared = self.core.borrow().shared().clone();
        shared.listening.fetch_sub(1, AcqRel);
        for _ in 0..DRAIN_TRIES_MAX {
            self.turn();
            self.end_idle();
            // Connections of other cores may need this core for their replies.
            if self.open.get() == 0 && shared.listening.load(Acquire) == 0 && shared.services.open() == 0 {
                break;
            }
            self.wake_sleepers();
            self.key_waiters.take().into_values().for_each(Waker::wake);
            sleep(ACCEPT_RETRY).await;
        }
        let tasks = self.tasks.take();
        for (_, task) in tasks {
            task.cancel();
            task.await;
        }
        helpers.end().await;
    }

    pub(in crate::runtime) fn core(&self) -> RefMut<'_, Core> {
        self.core.borrow_mut()
    }

    /// Waits until the next turn is due.
    async fn wait(&self) {
        if self.core.borrow().has_parked() || self.core.borrow().has_lane_retries() || self.core.borrow().has_unsent_replies() {
            return sleep(RETRY).await;
        }
        self.core.borrow().context.mesh.prepare_to_wait();
        let load_tick = self.core.borrow().context.shard.engine.has_load_deadlines().then_some(upstream_loads::TICK);
        let (has_inbound, tick) = (self.core.borrow().has_inbound(), self.disk_tick.get().or(load_tick));
        let tick = tick.or(self.core.borrow().is_saving().then_some(disk::TICK));
        match tick {
            _ if has_inbound => {}
            Some(tick) => futures_lite::future::or(self.doorbell.wait(), sleep(tick)).await,
            None => self.doorbell.wait().await,
        }
        self.core.borrow().context.mesh.own_state().awake();
    }

    async fn stop_listening(&self, listeners: Vec<Rc<Listener>>, accepting: Vec<glommio::Task<()>>) {
        let are_passed_on = self.core.borrow().shared().services.are_listeners_passed_on();
        let own = if are_passed_on { &[] } else { &listeners[..] };
        self.deaf.set(are_passed_on);
        own.iter().for_each(|listener| listener.ignore_newcomers());
        sleep(Duration::from_millis(limits::DRAIN_LISTEN_MS)).await;
        self.deaf.set(true);
        own.iter().for_each(|listener| listener.shut_down());
        for task in accepting {
            if are_passed_on { _ = task.cancel().await } else { task.await }
        }
    }

    /// Logs the changes, starts the I/O of the flash tier, and makes sure that the core's task runs again in time.
    fn attend_disk(&self, core: &mut Core) {
        if !core.has_disk() && core.flash.is_none() {
            return;
        }
        let has_more = core.log_turn_outside_lock();
        while let Some(job) = core.poll_job() {
            core.delegate(job);
        }
        while let Some(ask) = core.context.shard.engine.poll_flash() {
            core.delegate_flash(ask);
        }
        let has_work = core.has_disk_work() || core.context.shard.engine.has_flash_work();
        let tick = if has_more { Some(DISK_PAUSE) } else { has_work.then_some(disk::TICK) };
        if self.disk_tick.replace(tick) != tick || core.has_news_of_disk() || core.has_news_of_flash() {
            self.doorbell.wake();
        }
    }

    /// Handles the messages of other cores and of the control plane.
    fn turn(self: &Rc<Self>) {
        let adopted = {
            let mut core = self.core.borrow_mut();
            core.begin_turn();
            let any = core.pull()
                | core.pull_inbox()
                | core.pull_disk()
                | core.attend_flash()
                | core.attend_lane()
                | core.retry_replies()
                | core.attend_loads()
                | core.attend_saves()
                | self.sweep(&mut core);
            core.claim_seats();
            core.to_flush.drain(..).filter_map(|id| self.key_waiters.borrow_mut().remove(&id)).for_each(Waker::wake);
            if core.draining && self.requests_end.get() == Monotonic::LONG_AGO {
                self.requests_end.set(core.context.at + limits::DRAIN_LISTEN_MS);
            }
            core.upkeep();
            core.context.tell_news();
            self.attend_disk(&mut core);
            publish(&mut core);
            let adopted = std::mem::take(&mut core.adopted);
            drop(core);
            if any {
                self.wake_sleepers();
            }
            adopted
        };
        adopted.into_iter().for_each(|handover| self.take_over(handover));
    }

    /// Closes the connections that have not logged in within their time, once a second. Returns whether there were any.
    fn sweep(&self, core: &mut Core) -> bool {
        let second = core.context.second();
        let overdue = if self.swept_s.replace(second) == second {
            Vec::new()
        } else {
            users::overdue_strangers(&mut core.connections, &core.context, false)
        };
        core.context.shard.counters.idle_kicks += overdue.len() as u64;
        overdue.iter().for_each(|&id| core.dismiss(id));
        !overdue.is_empty()
    }

    /// Ends the input of idle connections, whose tasks wait in a read, once the drain takes no more requests.
    fn end_idle(&self) {
        let core = self.core.borrow();
        if core.context.at >= self.requests_end.get() {
            let idle = core.connections.iter().filter(|(_, connection)| connection.is_drained() && !connection.is_blocked());
            idle.for_each(|(_, connection)| sys::end_input(connection.descriptor));
        }
    }

    fn wake_sleepers(&self) {
        self.sleepers.take().into_iter().for_each(Waker::wake);
    }

    async fn accept(self: Rc<Self>, listener: Rc<Listener>) {
        let Ok(fd) = listener.fd.try_clone() else { return };
        // SAFETY: a descriptor of our own, given to the listener for good. It need not be TCP: accept works on any.
        let acceptor = unsafe { TcpListener::from_raw_fd(fd.into_raw_fd()) };
        while !(self.deaf.get() && self.core.borrow().shared().services.are_listeners_passed_on()) {
            let Ok(accepted) = acceptor.shared_accept().await else {
                if self.deaf.get() {
                    return;
                }
                self.core.borrow_mut().context.shard.counters.accept_errors += 1;
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            let stream = accepted.bind_to_executor();
            // The descriptor is duplicated, because glommio's stream gives up its own only by closing it.
            let Ok(fd) = descriptor_of(&stream).try_clone_to_owned() else { continue };
            drop(stream);
            let (home, address) = {
                let core = &mut *self.core.borrow_mut();
                let address = match listener::check(&fd, &core.context.mesh.shared.services, listener.is_redis) {
                    Admission::Denied => {
                        core.context.shard.counters.strangers_refused += 1;
                        continue;
                    }
                    Admission::Full => {
                        core.context.shard.counters.rejected_connections += 1;
                        continue;
                    }
                    Admission::Admitted(address, _) => address,
                };
                core.context.shard.counters.total_connections += 1;
                core.note_connection(What::Opened(address), fd.as_raw_fd());
                (if listener.balanced && !core.draining { core.better_home() } else { None }, address)
            };
            let session = listener.session_for(self.core.borrow().context.protocol, &self.core.borrow().shared().services);
            self.core.borrow().shared().services.tls.accepted(fd.as_raw_fd(), &listener.name);
            let (input, service) = (Vec::new(), ServiceId::Clients);
            self.place_connection(Handover { fd, session, input, peer: None, identity: None, address, service }, home);
        }
    }

    fn place_connection(self: &Rc<Self>, handover: Handover, home: Option<ShardId>) {
        let refused = {
            let core = &mut *self.core.borrow_mut();
            let target = home.unwrap_or(core.id());
            let refused = match home {
                Some(home) => core.context.mesh.hand_over(home, Box::new(handover)).err(),
                None => Some(Box::new(handover)),
            };
            let target = if refused.is_some() { core.id() } else { target };
            core.shared().cores[target.0 as usize].connections.fetch_add(1, Relaxed);
            publish(core);
            refused
        };
        if let Some(handover) = refused {
            self.take_over(*handover);
        }
    }

    fn take_over(self: &Rc<Self>, handover: Handover) {
        let (id, draining, at) = {
            let core = &mut *self.core.borrow_mut();
            let id = core.open(Some(handover.session), handover.input, None);
            core.connections[id as usize].descriptor = handover.fd.as_raw_fd();
            (id, core.draining, core.context.at)
        };
        if draining {
            self.requests_end.set(at + limits::DRAIN_LISTEN_MS);
        }
        let layer = self.core.borrow().shared().services.tls.check_out(handover.fd.as_raw_fd());
        let (rule, records) = match layer {
            None => (None, None),
            Some(Layer::Undecided(rule)) => (Some(rule), None),
            Some(Layer::Sealed(records)) => (None, Some(records)),
        };
        // SAFETY: a descriptor of our own, given to the stream for good.
        let mut stream = Channel::new(unsafe { TcpStream::from_raw_fd(handover.fd.into_raw_fd()) }, records);
        self.open.set(self.open.get() + 1);
        let streams = self.clone();
        let task = glommio::spawn_local(async move {
            let reason = match streams.decide((id, handover.address), rule, &mut stream).await {
                ControlFlow::Continue(()) => streams.converse(id, &mut stream).await,
                ControlFlow::Break(Some(reason)) => reason,
                ControlFlow::Break(None) => return,
            };
            if reason != CloseReason::Error {
                end_records(&mut stream);
            }
            sys::hang_up(stream.as_raw_fd());
            drop(stream);
            streams.close(id, handover.address, reason);
        });
        self.tasks.borrow_mut().insert(id, task.detach());
    }

    /// Waits for the first bytes if they decide about TLS. Breaks with the reason to close, or with `None` if the connection
    /// has left for its handshake.
    async fn decide(
        &self,
        (id, address): (u32, Option<SocketAddr>),
        rule: Option<Rule>,
        stream: &mut Channel,
    ) -> ControlFlow<Option<CloseReason>> {
        let Some(rule) = rule else { return ControlFlow::Continue(()) };
        let idle_timeout_s = self.core.borrow().shared().services.idle_timeout_s(self.idle_timeout_s);
        let patience_s = if rule.mode == Mode::Only { HANDSHAKE_S_MAX } else { idle_timeout_s };
        let _ = stream.set_read_timeout((patience_s > 0).then(|| Duration::from_secs(patience_s.into())));
        let mut first = vec![0; READ_BYTES];
        match stream.read(&mut first).await {
            Ok(count @ 1..) => first.truncate(count),
            end => return ControlFlow::Break(Some(reason_of(&end))),
        }
        let core = &mut *self.core.borrow_mut();
        match rule.opening(&first, core.context.peer_setup.is_some(), &core.shared().services.tls.counts) {
            Opening::Plain => {
                stream.put_back(&first);
                return ControlFlow::Continue(());
            }
            Opening::Refused(answer) => _ = tls::send_now(descriptor_of(stream), answer),
            Opening::Hello => {
                if let Ok(fd) = descriptor_of(stream).try_clone_to_owned()
                    && let Some((session, ..)) = core.close(id).map(Connection::into_parts)
                {
                    let (input, service) = (first.to_vec(), ServiceId::Clients);
                    let handover = Handover { fd, session, input, peer: None, identity: None, address, service };
                    core.shared().services.tls.shake_hands(handover, rule, core.id());
                    self.forget_task(id);
                    return ControlFlow::Break(None);
                }
            }
        }
        ControlFlow::Break(Some(CloseReason::Error))
    }

    fn close(&self, id: u32, address: Option<SocketAddr>, reason: CloseReason) {
        let mut core = self.core.borrow_mut();
        if let Some(connection) = core.close(id) {
            core.note_connection(What::Closed(address, reason), connection.descriptor);
        }
        let shared = core.shared();
        shared.cores[core.id().0 as usize].connections.fetch_sub(1, Relaxed);
        shared.services.leave(ServiceId::Clients);
        self.forget_task(id);
    }

    fn forget_task(&self, id: u32) {
        self.open.set(self.open.get() - 1);
        self.tasks.borrow_mut().remove(&id);
    }

    async fn converse(self: &Rc<Self>, id: u32, stream: &mut Channel) -> CloseReason {
        let mut input = vec![0; READ_BYTES];
        let mut output = Buffer::default();
        let (mut length, mut reason) = (0, CloseReason::Normal);
        loop {
            let mut flow = self.step(id, &input[..length], &mut output);
            loop {
                if self.core.borrow().is_dismissed(id) {
                    return CloseReason::Normal;
                }
                let has_output = output.total_bytes() > 0;
                self.core.borrow_mut().connections[id as usize].unsent = has_output;
                let stalls = self.read_ahead(id, stream.as_raw_fd(), stream.content());
                if futures_lite::future::or(write(stream, &mut output), stalls).await.is_err() {
                    return CloseReason::Error;
                }
                let Written { drained, control, watches_to_the_end } = self.note_written(id, &mut flow);
                // A message that arrived during the write woke no task, so another step looks for it.
                if drained && flow != Flow::Blocked && !(has_output && self.gets_pushes(id)) {
                    break;
                }
                if watches_to_the_end {
                    return CloseReason::Shutdown;
                }
                length = 0;
                if has_output && self.core.borrow().connections[id as usize].held.is_some() {
                    // A sync that ended during the write woke no task.
                } else if self.core.borrow().connections[id as usize].is_parked() {
                    length = self.read_while_waiting(id, stream, &mut input).await;
                } else if flow == Flow::Blocked && !control && drained {
                    sleep(RETRY).await;
                } else if !has_output || control {
                    // A reply that arrived during the write woke no task, so a write is followed by another step first.
                    self.news().await;
                }
                flow = self.step(id, &input[..length], &mut output);
            }
            let (draining, at) = {
                let core = self.core.borrow();
                (core.draining, core.context.at)
            };
            if flow == Flow::Closing {
                self.linger(id, stream, &mut input).await;
                return reason;
            }
            if draining && at >= self.requests_end.get() {
                return CloseReason::Shutdown;
            }
            if draining {
                let _ = stream.set_read_timeout(Some(Duration::from_millis(limits::DRAIN_LISTEN_MS)));
            }
            if !draining && self.gets_pushes(id) {
                length = self.read_while_waiting(id, stream, &mut input).await;
                continue;
            }
            length = match self.read(id, stream, &mut input).await {
                Err(_) if draining => return CloseReason::Shutdown,
                Ok(length) if length > 0 => length,
                end => {
                    reason = reason_of(&end);
                    self.core.borrow_mut().connections[id as usize].end_of_input();
                    0
                }
            };
        }
    }

    /// Notes that the socket has taken all output of a connection. Requests that were read meanwhile block its `flow`.
    fn note_written(&self, id: u32, flow: &mut Flow) -> Written {
        let core = &mut *self.core.borrow_mut();
        core.confirm_parts(|part| part == id);
        let connection = &mut core.connections[id as usize];
        connection.unsent = false;
        connection.handle_progress();
        if *flow == Flow::Read && connection.is_blocked() {
            *flow = Flow::Blocked;
        }
        Written {
            drained: connection.is_drained() || connection.awaits_rest_of_command(),
            control: connection.waits_for_control(),
            watches_to_the_end: core.draining && connection.is_owed_nothing(),
        }
    }

    /// Reads the requests of a client while a write to it stalls (`connection::pipeline`). Never returns.
    async fn read_ahead(&self, id: u32, descriptor: RawFd, content: Rc<RefCell<Content>>) -> io::Result<()> {
        // SAFETY: the stream outlives the write beside which this runs.
        let (socket, mut input) = (unsafe { BorrowedFd::borrow_raw(descriptor) }, Vec::new());
        loop {
            sleep(Duration::from_secs(1)).await;
            let mut takes_input = {
                let core = &mut *self.core.borrow_mut();
                core.connections[id as usize].handle_stall(&core.context)
            };
            let mut has_waited = false;
            while takes_input {
                input.resize(READ_BYTES, 0);
                let read = content.borrow_mut().read_now(socket, &mut input);
                match read {
                    Ok(count @ 1..) => {
                        let core = &mut *self.core.borrow_mut();
                        core.begin_turn();
                        core.context.shard.counters.bytes_read += count as u64;
                        core.connections[id as usize].buffer(&input[..count], &core.context);
                        (takes_input, has_waited) = (core.connections[id as usize].takes_input(), false);
                    }
                    _ if has_waited => break,
                    _ => has_waited = true,
                }
                if has_waited { sleep(READ_AHEAD_PAUSE).await } else { glommio::executor().yield_if_needed().await }
            }
        }
    }

    /// Whether a client may get unsolicited output: pub/sub messages, or invalidations of keys.
    fn gets_pushes(&self, id: u32) -> bool {
        let connection = &self.core.borrow().connections[id as usize];
        crate::runtime::connection::redis::awaits_pushes(connection) && !connection.is_closing()
    }

    /// Reads from a client that waits for a key or for pushes, without the idle timeout. Returns 0 when the core has output for
    /// the client, or the client has disconnected.
    async fn read_while_waiting(&self, id: u32, stream: &mut Channel, input: &mut [u8]) -> usize {
        let mut is_registered = false;
        let news = poll_fn(|task| {
            if std::mem::replace(&mut is_registered, true) {
                return Poll::Ready(None);
            }
            self.key_waiters.borrow_mut().insert(id, task.waker().clone());
            Poll::Pending
        });
        let timeout = stream.read_timeout();
        let _ = stream.set_read_timeout(None);
        let length = futures_lite::future::or(async { Some(stream.read(input).await.unwrap_or(0)) }, news).await;
        let _ = stream.set_read_timeout(timeout);
        self.key_waiters.borrow_mut().remove(&id);
        if length == Some(0) {
            self.core.borrow_mut().connections[id as usize].end_of_input();
        }
        length.unwrap_or(0)
    }

    /// Reads with the idle timeout. An HTTP client is checked once a second, and gets a reply if its request has timed out.
    async fn read(&self, id: u32, stream: &mut Channel, input: &mut [u8]) -> io::Result<usize> {
        let idle_timeout_s = self.core.borrow().shared().services.idle_timeout_s(self.idle_timeout_s);
        if !self.core.borrow().draining {
            let _ = stream.set_read_timeout((idle_timeout_s > 0).then(|| Duration::from_secs(idle_timeout_s.into())));
        }
        let mut waited_s = 0;
        while self.core.borrow().connections[id as usize].is_http() && !self.core.borrow().draining {
            let mut output = Buffer::default();
            {
                let core = &mut *self.core.borrow_mut();
                core.begin_turn();
                let second = core.context.second();
                let connection = &mut core.connections[id as usize];
                if connection.is_overdue(second) {
                    connection.time_out(&mut core.context.shard.counters, &mut output);
                }
            }
            let is_idle = idle_timeout_s > 0 && waited_s >= idle_timeout_s;
            if is_idle || self.core.borrow().connections[id as usize].is_closing() {
                write(stream, &mut output).await?;
                return Err(io::ErrorKind::TimedOut.into());
            }
            let _ = stream.set_read_timeout(Some(Duration::from_secs(1)));
            match stream.read(input).await {
                Err(error) if error.kind() == io::ErrorKind::TimedOut => waited_s += 1,
                end => return end,
            }
        }
        stream.read(input).await
    }

    /// Shuts down the output of a refused HTTP client, and discards its further input (see `event_loop::close`).
    async fn linger(&self, id: u32, stream: &mut Channel, input: &mut [u8]) {
        let lingers = self.core.borrow().connections[id as usize].lingers() && !self.core.borrow().draining;
        if !lingers {
            return;
        }
        end_records(stream);
        sys::end_output(stream.as_raw_fd());
        let _ = stream.set_read_timeout(Some(Duration::from_secs(limits::HTTP_LINGER_S_MAX.into())));
        let at = || self.core.borrow().shared().clock.at();
        let (end, mut left) = (at() + u64::from(limits::HTTP_LINGER_S_MAX) * 1000, limits::HTTP_LINGER_BYTES_MAX);
        while let Ok(count) = stream.read(input).await
            && count > 0
            && left > count
            && at() < end
        {
            left -= count;
        }
    }

    fn step(&self, id: u32, bytes: &[u8], output: &mut Buffer) -> Flow {
        let core = &mut *self.core.borrow_mut();
        core.begin_turn();
        core.flush(id, output);
        let flow = core.receive(id, bytes, output);
        if core.has_news_of_loads() {
            self.doorbell.wake();
        }
        core.upkeep();
        core.context.tell_news();
        self.attend_disk(core);
        if core.has_letters() || core.is_saving() || core.has_news_of_sequencer() {
            self.doorbell.wake();
        }
        core.context.end_turn();
        let counters = &mut core.context.shard.counters;
        counters.bytes_read += bytes.len() as u64;
        counters.bytes_written += output.total_bytes() as u64;
        publish(core);
        flow
    }

    /// Waits for the next event on this core.
    async fn news(&self) {
        let mut registered = false;
        poll_fn(|task| {
            if std::mem::replace(&mut registered, true) {
                return Poll::Ready(());
            }
            self.sleepers.borrow_mut().push(task.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

/// Publishes this core's shard and queues, and wakes the other cores that need it.
fn publish(core: &mut Core) {
    core.publish_shard();
    core.context.mesh.publish(CoreState::write_doorbell);
    if core.context.shard.engine.take_wakeup() || core.context.arena.wanted_bytes() > 0 {
        core.context.mesh.nudge(CoreState::write_doorbell);
    }
}

/// The reason to close a connection whose read has returned no bytes.
fn reason_of(end: &io::Result<usize>) -> CloseReason {
    match end {
        Ok(_) => CloseReason::Normal,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => CloseReason::IdleTimeout,
        Err(_) => CloseReason::Error,
    }
}

fn descriptor_of(stream: &TcpStream) -> BorrowedFd<'_> {
    // SAFETY: the stream owns the descriptor and lives across the borrow.
    unsafe { BorrowedFd::borrow_raw(stream.as_raw_fd()) }
}

/// Sends a TLS client the closing alert, which confirms that it has all replies.
fn end_records(stream: &mut Channel) {
    if let Some(alert) = stream.end() {
        tls::send_now(descriptor_of(stream), &alert);
    }
}

async fn write_deferred(stream: &mut Channel, mut deferred: Deferred) -> io::Result<()> {
    let (mut piece, mut progress) = (Vec::new(), Progress::More);
    while progress == Progress::More {
        piece.clear();
        progress = deferred.write(&mut piece);
        let reviews = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                deferred.review();
            }
        };
        futures_lite::future::or(stream.write_all(&piece), reviews).await?;
        glommio::executor().yield_if_needed().await;
    }
    if progress == Progress::Done { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
}

async fn write(stream: &mut Channel, output: &mut Buffer) -> io::Result<()> {
    let mut from = 0;
    for inset in &output.bodies {
        stream.write_all(&output.bytes[from..inset.offset]).await?;
        from = inset.offset;
        if let Some(deferred) = inset.body.take_deferred() {
            write_deferred(stream, deferred).await?;
        }
        for slice in inset.slices() {
            stream.write_all(slice).await?;
        }
    }
    stream.write_all(&output.bytes[from..]).await?;
    output.clear();
    Ok(())
}
