//! The event loop (`Pump`): drives a core turn by turn, on an io_uring of its own or on epoll.
//!
//! ```text
//!   turn:  completions -> receive (parse, execute, encode into the turn's output) -> mesh, inbox, blocked connections, upkeep
//!          -> the log -> wake-ups for other cores -> one send per connection with output -> enter (submits, waits)
//! ```
//!
//! The submodules follow the life of a socket. `accept` and `dial` open it, `receive` and `burst` read it, `send` writes it,
//! `blocked` retries it, `moves` hands it to another core, and `close` ends it. `idle` waits between turns, `visits` works for the cores that wait, `scheduling` sets the
//! thread's policy, and `drain` shuts the core down. `disk` and `flash` submit file I/O, and `tls` handles encrypted sockets. Only
//! `driver`, and the doorbell in `idle`, differ between io_uring and epoll. `streams` runs the loop among other tasks.
//!
//! A new kind of I/O gets an `Op` for its [`Mark`], a method of `Driver`, an arm in `handle_completion`, and a file.
//!
//! Lives here: the event loop's state, and the order of a turn. Not here: the meaning of the bytes (`core`, `connection`), the
//! system calls (`os::uring`, `os::epoll`).

mod accept;
mod blocked;
mod burst;
mod close;
mod dial;
mod disk;
mod drain;
mod driver;
mod flash;
mod idle;
mod moves;
mod receive;
mod scheduling;
mod send;
pub(crate) mod streams;
mod tls;
mod visits;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use socket2::SockAddr;

pub(crate) use self::accept::NodeListeners;
use self::close::Lingering;
use self::disk::Transfers;
use self::drain::Drain;
use self::driver::Driver;
use self::scheduling::Scheduling;
pub(crate) use self::visits::Sleepers;
use crate::buffer::Buffer;
use crate::limits;
use crate::routing::ShardId;
use crate::runtime::core::Core;
use crate::runtime::io::backlog::Backlog;
use crate::runtime::io::listener::Listener;
use crate::runtime::mesh::catch_up::WaitSignal;
use crate::runtime::os::doorbell::Doorbell;
use crate::runtime::os::uring::{Completion, Mark, Op};
use crate::runtime::shared::backend::Backend;
use crate::runtime::shared::services::ServiceId;
use crate::runtime::shared::steering::Steering;
use crate::runtime::tls::Layer;
use crate::runtime::tls::records::Records;
use crate::time::Monotonic;

/// A turn sends its output early when it reaches this many bytes, so that many connections with long replies do not make it
/// grow. Smaller values (32 KiB) were tried for the CPU cache and gained nothing: the client wakes earlier and batches less.
const OUTPUT_FLUSH_BYTES: usize = 192 << 10;

/// One connection's socket.
struct Socket {
    fd: OwnedFd,
    generation: u32,
    /// A receive is armed.
    receiving: bool,
    /// The receive is being cancelled: to pause, to move, or to change to single receives.
    cancelling: bool,
    /// Receives are armed one by one until this many short ones have completed. A multishot receive brings up to 256 KiB before
    /// it can be stopped, which would have to be buffered for a client that sends faster than it reads, and copied for a long
    /// value.
    singles_count: u8,
    /// The connection is in `Pump::blocked` or `Pump::ring_waiters`.
    blocked: bool,
    /// The connection is in `Pump::closers`.
    closing: bool,
    /// The output is shut down, and further input is discarded.
    lingering: Option<Lingering>,
    moving_to: Option<ShardId>,
    /// The client has chosen a core by its shard port, so load balancing does not move it.
    has_chosen_core: bool,
    /// This core has opened the socket: it is a link to another node, not a client.
    outgoing: bool,
    /// The service against whose connection limit the socket counts, unless it is `outgoing`.
    service: ServiceId,
    /// Range of this turn's output, if any.
    output: Option<(u32, u32)>,
    backlog: Option<Box<Backlog>>,
    /// Second of the last traffic, by `Context::second`.
    active_s: u32,
    /// The client's address; `None` on a unix socket.
    address: Option<SocketAddr>,
    /// The TLS state; `None` for plain text.
    layer: Option<Box<Layer>>,
}

impl Socket {
    fn new(fd: OwnedFd, generation: u32, active_s: u32) -> Self {
        Self {
            fd,
            generation,
            receiving: false,
            cancelling: false,
            singles_count: 0,
            blocked: false,
            closing: false,
            lingering: None,
            moving_to: None,
            has_chosen_core: false,
            outgoing: false,
            service: ServiceId::Clients,
            output: None,
            backlog: None,
            active_s,
            address: None,
            layer: None,
        }
    }

    fn records(&mut self) -> Option<&mut Records> {
        self.layer.as_deref_mut()?.records()
    }

    /// Whether this turn's output for the socket is long enough to block its connection.
    fn has_full_output(&self) -> bool {
        self.output.is_some_and(|(start, end)| (end - start) as usize >= limits::OUTPUT_TURN_BYTES_MAX)
    }
}

/// The event loop of one core: its sockets, and the driver that moves their bytes.
pub struct Pump {
    core: Core,
    driver: Driver,
    doorbell: Rc<Doorbell>,
    doorbell_value: Box<u64>,
    wait_signal: WaitSignal,
    listeners: Arc<[Listener]>,
    /// `None` if the cores of this node do not accept for each other.
    node_listeners: Option<NodeListeners>,
    sockets: Vec<Option<Socket>>,
    /// Completions of the last `enter`.
    completions: Vec<Completion>,
    /// The other vector of completions: one is filled while one is handled.
    spare: Vec<Completion>,
    /// Output of this turn.
    output: Buffer,
    /// Input of a burst that belongs to no body. Empty until the first burst.
    scratch: Vec<u8>,
    /// The decrypted content of the TLS records that were received last.
    content: Vec<u8>,
    /// The number of sockets with a TLS layer.
    layers_count: usize,
    /// Another node or a tool has connected as a peer, and may still be connected.
    has_callers: bool,
    /// Bytes that this turn's bursts have read.
    burst_bytes: usize,
    /// Connections with a range of `output`, in order.
    senders: Vec<u32>,
    /// Connections that are blocked, and are retried in each turn.
    blocked: Vec<u32>,
    /// Connections that wait for room in the ring's table of requests, in the order of their arrival.
    ring_waiters: VecDeque<u32>,
    /// When the connections that may wait for the disk were last retried.
    retried_all_at: Monotonic,
    /// Connections whose long reply waits for its next piece from another node.
    starved: Vec<u32>,
    /// When there last was such a connection.
    starved_at: Monotonic,
    /// Listeners whose accept has failed for lack of descriptors or memory. The next sweep arms them again.
    resting: Vec<usize>,
    /// Connections to be closed when their output is sent.
    closers: Vec<u32>,
    /// Backlogs of closed connections whose last send has not ended.
    dying_sends: Vec<(Mark, Box<Backlog>)>,
    /// Descriptors of closed connections that a queued submission may name. No new socket may get their numbers before the next
    /// `enter`.
    dying_fds: Vec<OwnedFd>,
    /// Addresses of links that are being connected: the kernel reads them until it is done.
    connecting: Vec<(Mark, Box<SockAddr>)>,
    /// Ticks since the last traffic.
    idle_ticks: u32,
    /// A tick is armed.
    ticking: bool,
    /// This turn has used a queue to or from another core.
    has_messaged: bool,
    idle_timeout_s: u32,
    /// Accepts that are armed.
    accepting: u32,
    drain: Option<Drain>,
    swept_s: u32,
    transfers: Transfers,
    steering: Steering,
    scheduling: Scheduling,
    /// `None` if the cores of this node do not visit each other.
    sleepers: Option<Sleepers>,
}

impl Pump {
    /// Creates the event loop for `listeners`, on io_uring. Must be called on the thread that will run it.
    ///
    /// # Errors
    /// When the io_uring or the doorbell cannot be created.
    pub fn new(core: Core, listeners: Vec<Listener>, idle_timeout_s: u32) -> io::Result<Self> {
        Self::on(Backend::Uring, core, listeners, idle_timeout_s)
    }

    /// As `new`, on epoll if the `backend` uses that. It then needs no glommio executor.
    pub(in crate::runtime) fn on(
        backend: Backend,
        mut core: Core,
        listeners: Vec<Listener>,
        idle_timeout_s: u32,
    ) -> io::Result<Self> {
        core.context.shard.engine.defer_long_answers();
        let doorbell = Doorbell::new()?;
        core.shared().services.event_loops.keep_doorbell(&doorbell);
        let state = core.context.mesh.own_state();
        let driver =
            if backend.is_on_epoll() { Driver::on_epoll(&doorbell, state) } else { Driver::on_uring(&doorbell, state) }?;
        core.shared().services.event_loops.backend.get_or_init(|| backend);
        let mut pump = Self {
            scheduling: Scheduling::new(core.shared(), core.id()),
            wait_signal: core.context.mesh.wait_signal(),
            core,
            driver,
            doorbell,
            doorbell_value: Box::new(0),
            listeners: Arc::default(),
            node_listeners: None,
            sockets: Vec::new(),
            completions: Vec::with_capacity(1024),
            spare: Vec::with_capacity(1024),
            output: Buffer::with_capacity(4 * limits::OUTPUT_TURN_BYTES_MAX),
            scratch: Vec::new(),
            content: Vec::new(),
            layers_count: 0,
            has_callers: false,
            burst_bytes: 0,
            senders: Vec::new(),
            blocked: Vec::new(),
            ring_waiters: VecDeque::new(),
            retried_all_at: Monotonic::LONG_AGO,
            starved: Vec::new(),
            starved_at: Monotonic::LONG_AGO,
            resting: Vec::new(),
            closers: Vec::new(),
            dying_sends: Vec::new(),
            dying_fds: Vec::new(),
            connecting: Vec::new(),
            idle_ticks: 0,
            ticking: false,
            has_messaged: false,
            idle_timeout_s,
            accepting: 0,
            drain: None,
            swept_s: 0,
            transfers: Transfers::default(),
            steering: Steering::default(),
            sleepers: None,
        };
        pump.listen(listeners);
        pump.arm_doorbell();
        pump.driver.enter(0, None)?;
        Ok(pump)
    }

    fn listen(&mut self, listeners: Vec<Listener>) {
        self.listeners = listeners.into();
        (0..self.listeners.len()).for_each(|index| self.arm_accept(index));
    }

    /// Runs until the control plane has asked for a drain and all connections are closed.
    ///
    /// # Errors
    /// A broken io_uring or epoll.
    pub async fn run(mut self) -> io::Result<()> {
        self.serve().await.map(drop)
    }

    /// Runs the event loop until the drain has ended. Returns the core, with no disk job in flight in the io_uring.
    pub(in crate::runtime) async fn serve(&mut self) -> io::Result<&mut Core> {
        let has_executor = self.driver.uring().is_some();
        while !self.finished() {
            let busy = self.turn();
            self.wait(busy)?;
            if has_executor {
                glommio::executor().yield_if_needed().await;
            }
        }
        self.end()?;
        Ok(&mut self.core)
    }

    fn end(&mut self) -> io::Result<()> {
        self.core.context.shard.engine.close_gate();
        self.finish_transfers()
    }

    /// Runs one turn, on the completions of the last `enter`. Returns whether there is more to do at once.
    fn turn(&mut self) -> bool {
        self.core.begin_turn();
        self.scheduling.review(self.core.context.ns);
        self.burst_bytes = 0;
        let mut completions = std::mem::replace(&mut self.completions, std::mem::take(&mut self.spare));
        // The sequencer's batches come first, or the requests that have just arrived would have to queue behind them.
        let mut any = self.core.attend_sequencer();
        for batch in completions.chunks(limits::BATCH_COMMANDS_MAX) {
            self.foresee(batch);
            for &completion in batch {
                any |= !matches!(completion.mark.op(), Op::Tick | Op::DiskTick);
                self.handle_completion(completion);
                if self.output.bytes.len() >= OUTPUT_FLUSH_BYTES {
                    self.send_early();
                }
            }
        }
        let completions_count = completions.len();
        completions.clear();
        self.spare = completions;
        any |= self.core.pull();
        if self.core.pull_inbox() {
            any = true;
            self.close_dismissed();
        }
        any |= self.core.pull_disk();
        any |= self.core.attend_flash();
        any |= self.core.attend_lane();
        self.take_over_arrivals();
        let more_replies = self.retry_blocked();
        any |= more_replies;
        any |= self.core.retry_replies();
        any |= self.core.attend_loads();
        any |= self.core.attend_saves();
        self.attend_nodes();
        self.flush_connections();
        let more_pieces = self.attend_long_answers();
        // A core whose engine others borrow keeps its tick, for the engine's upkeep and its figures.
        if self.core.take_visited() || self.core.has_changed() {
            self.idle_ticks = 0;
        }
        let more_upkeep = self.core.upkeep();
        self.core.context.tell_news();
        if self.core.context.second() != self.swept_s {
            self.sweep();
        }
        let more_records = self.core.has_disk() && self.attend_disk();
        let more_flash = self.core.flash.is_some() && self.submit_flash();
        if any {
            self.idle_ticks = 0;
            self.core.context.end_turn();
        }
        self.core.context.mesh.catch_up(completions_count);
        self.has_messaged = self.core.context.mesh.has_unpublished();
        if let Some(uring) = self.driver.uring() {
            uring.publish_buffers();
        }
        self.wake_others();
        let has_served = self.push_sends_serving();
        // An early send may have collected completions, which would not end a wait.
        has_served
            || more_upkeep
            || more_pieces
            || more_replies
            || more_records
            || more_flash
            || self.may_resume_ring_waiters()
            || !self.completions.is_empty()
            || !self.dying_fds.is_empty()
    }

    fn handle_completion(&mut self, completion: Completion) {
        let (mark, result) = (completion.mark, completion.result);
        match mark.op() {
            Op::Receive => self.handle_receive(completion),
            Op::Accept => self.handle_accept(completion),
            Op::Backlog => self.handle_backlog(mark, result),
            Op::Doorbell => self.arm_doorbell(),
            Op::Connect => self.handle_connect(mark, result),
            Op::Disk => self.handle_disk(mark, result),
            Op::Flash => self.handle_flash(mark, result),
            Op::DiskTick => self.handle_disk_tick(),
            Op::Tick => {
                self.ticking = false;
                self.idle_ticks += 1;
            }
            Op::Send | Op::Wake | Op::Cancel => {}
        }
    }

    fn insert_socket(&mut self, id: u32, socket: Socket) {
        let index = id as usize;
        if self.sockets.len() <= index {
            self.sockets.resize_with(index + 1, || None);
        }
        self.sockets[index] = Some(socket);
    }

    /// Removes the socket of a connection that closes or leaves this core.
    fn take_socket(&mut self, id: u32) -> Option<Socket> {
        self.driver.forget(id);
        self.sockets[id as usize].take()
    }
}
