//! The connection by which the tool is a replica of one server, on a thread of its own.
//!
//! A server drops a replica that reads too slowly, and forks again. So the thread puts all bytes into a queue on disk as they come,
//! whatever the node does. It acknowledges only the offset that the node has answered, so that WAIT at the source tells the truth.
//! It stays a byte behind that, because FAILOVER promotes the first replica that has the master's exact offset. WAIT still ends: the
//! server sends a GETACK behind the writes.
//! After a cut it asks for the bytes behind the last one that it has, and the reader of the queue notices nothing.
//!
//! Lives here: receiving, acknowledging, reconnecting. Not here: the handshake (`psync`), the meaning of the bytes (`stream`).

use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::{Duration, Instant};

use super::follow::Failure;
use super::psync::{self, Answer, MARK_BYTES, Position, SnapshotEnd};
use super::queue::Queue;
use crate::node::tools::transfer::connection::{Connection, Endpoint, TIMEOUT};
use crate::node::tools::transfer::progress::Progress;
use crate::node::tools::transfer::{requests, spool};

/// Reads the snapshot, and then the commands. A read waits for the server. Dropping the link closes the connection.
pub(super) struct Link(Arc<Shared>);

#[derive(Default)]
struct Shared {
    queue: Queue,
    has_mark: AtomicBool,
    answered_offset: AtomicU64,
    is_dropped: AtomicBool,
    failure: OnceLock<Failure>,
}

struct Receiver {
    shared: Arc<Shared>,
    endpoint: Endpoint,
    /// Behind the last command byte in the queue.
    position: Position,
    reader: Thread,
    progress: Progress,
}

/// The reason for the end of one connection.
enum Cut {
    Broken(String),
    Failed(Failure),
}

impl Link {
    /// `connection` has just announced a snapshot at `position`. The calling thread is unparked when bytes come.
    pub fn start(
        connection: Connection,
        endpoint: &Endpoint,
        position: Position,
        progress: &Progress,
    ) -> Result<Self, Failure> {
        let shared = Arc::new(Shared::default());
        let (endpoint, reader, progress) = (endpoint.clone(), std::thread::current(), progress.clone());
        let mut receiver = Receiver { shared: shared.clone(), endpoint, position, reader, progress };
        let started = std::thread::Builder::new().spawn(move || {
            _ = receiver.shared.clone().failure.set(receiver.run(connection));
            receiver.reader.unpark();
        });
        started.map(|_| Self(shared)).map_err(|error| Failure::Final(format!("a thread cannot be started: {error}")))
    }

    pub fn has_bytes(&self) -> bool {
        !self.0.queue.is_empty()
    }

    /// The bytes between the snapshot and the commands. Known once the snapshot has begun.
    pub fn mark_bytes(&self) -> usize {
        if self.0.has_mark.load(Relaxed) { MARK_BYTES } else { 0 }
    }

    pub fn acknowledge(&self, offset: u64) {
        self.0.answered_offset.store(offset.saturating_sub(1), Relaxed);
    }

    /// The reason why no more bytes will come.
    pub fn failure(&self) -> Option<Failure> {
        self.0.failure.get().cloned()
    }
}

impl Read for Link {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let has_failed = self.0.failure.get().is_some();
            let count = self.0.queue.take(buffer)?;
            if count > 0 || has_failed || requests::check_stop().is_err() {
                return Ok(count);
            }
            std::thread::park_timeout(RETRY_PERIOD);
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Relaxed);
    }
}

impl Receiver {
    fn run(&mut self, mut connection: Connection) -> Failure {
        match self.receive_snapshot(&mut connection) {
            Ok(()) => {}
            Err(Cut::Broken(why)) => return Failure::NeedsSnapshot(format!("{why} during its snapshot")),
            Err(Cut::Failed(failure)) => return failure,
        }
        loop {
            let why = match self.receive_commands(connection) {
                Cut::Broken(why) => why,
                Cut::Failed(failure) => return failure,
            };
            self.progress.tell(&format!("{why}; connecting again"));
            connection = match self.reconnect() {
                Ok(connection) => connection,
                Err(failure) => return failure,
            };
        }
    }

    fn receive_snapshot(&mut self, connection: &mut Connection) -> Result<(), Cut> {
        let mut end = psync::snapshot_end(connection).map_err(Cut::Broken)?;
        self.shared.has_mark.store(matches!(end, SnapshotEnd::AtMark(_)), Relaxed);
        let mut tail = Vec::new();
        while !matches!(end, SnapshotEnd::AfterBytes(0)) {
            fill(connection).map_err(|error| Cut::Broken(connection.broken(&error)))?;
            let mut bytes = connection.buffered();
            match &mut end {
                SnapshotEnd::AfterBytes(left) => {
                    bytes = &bytes[..(bytes.len() as u64).min(*left) as usize];
                    *left -= bytes.len() as u64;
                }
                SnapshotEnd::AtMark(mark) => {
                    tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
                    tail.drain(..tail.len().saturating_sub(MARK_BYTES));
                    if tail == *mark {
                        end = SnapshotEnd::AfterBytes(0);
                    }
                }
            }
            self.keep(bytes)?;
            connection.consume(bytes.len());
        }
        Ok(())
    }

    fn receive_commands(&mut self, mut connection: Connection) -> Cut {
        _ = connection.set_read_timeout(ACKNOWLEDGE_PERIOD_MIN);
        let (mut heard, mut acknowledged, mut acknowledged_offset) = (Instant::now(), Instant::now(), u64::MAX);
        loop {
            let offset = self.shared.answered_offset.load(Relaxed);
            let period = if offset == acknowledged_offset { ACKNOWLEDGE_PERIOD_MAX } else { ACKNOWLEDGE_PERIOD_MIN };
            if acknowledged.elapsed() >= period {
                (acknowledged, acknowledged_offset) = (Instant::now(), offset);
                // The next read shows a broken connection, after the bytes that have still arrived.
                _ = connection.send(&[b"REPLCONF", b"ACK", offset.to_string().as_bytes()]);
                _ = connection.flush();
            }
            match fill(&mut connection) {
                Ok(()) => heard = Instant::now(),
                Err(error) if error.kind() == ErrorKind::WouldBlock && heard.elapsed() < TIMEOUT => {}
                Err(error) => return Cut::Broken(connection.broken(&error)),
            }
            let bytes = connection.buffered();
            if let Err(cut) = self.keep(bytes) {
                return cut;
            }
            self.position.offset += bytes.len() as u64;
            connection.consume(bytes.len());
        }
    }

    fn keep(&self, bytes: &[u8]) -> Result<(), Cut> {
        if self.shared.is_dropped.load(Relaxed) {
            return Err(Cut::Failed(Failure::Final(String::new())));
        }
        if !bytes.is_empty() {
            self.shared.queue.append(bytes).map_err(|error| Cut::Failed(spool::failure(error).into()))?;
            self.reader.unpark();
        }
        Ok(())
    }

    fn reconnect(&mut self) -> Result<Connection, Failure> {
        let (address, start) = (&self.endpoint.address, Instant::now());
        loop {
            let answered = psync::ask_for_stream(&self.endpoint, Some(&self.position))
                .and_then(|mut connection| Ok((psync::answer(&mut connection)?, connection)));
            let why = match answered {
                Ok((Answer::Continue(id), connection)) => {
                    self.position.id = id.unwrap_or_else(|| self.position.id.clone());
                    return Ok(connection);
                }
                Ok((Answer::Snapshot(Position { id, .. }), _)) if id == self.position.id => {
                    let why =
                        format!("{address} no longer has the missed writes, for which its repl-backlog-size is too small");
                    return Err(Failure::NeedsSnapshot(why));
                }
                // A server that has restarted without its data must not empty the node, which may have the only copy.
                Ok((Answer::Snapshot(_), _)) => {
                    return Err(Failure::Final(format!(
                        "{address} may have other data than before, after a restart or a failover; if its data is right, import again"
                    )));
                }
                Ok((Answer::NotNow(why) | Answer::Refused(why), _)) | Err(why) => why,
            };
            if start.elapsed() >= RECONNECT_TIME || self.shared.is_dropped.load(Relaxed) {
                let why = why.split(';').next().unwrap_or_default();
                return Err(Failure::Final(format!("the source has gone away ({why}); import again when {address} is back")));
            }
            std::thread::sleep(RETRY_PERIOD);
        }
    }
}

/// Waits until the connection has bytes in its buffer.
fn fill(connection: &mut Connection) -> io::Result<()> {
    if connection.fill_buf()?.is_empty() { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
}

/// Acknowledgements are so frequent that the server's REPLCONF GETACK needs no answer of its own.
const ACKNOWLEDGE_PERIOD_MIN: Duration = Duration::from_millis(5);
/// A server may miss the first acknowledgement, and sends no command before it has one.
const ACKNOWLEDGE_PERIOD_MAX: Duration = Duration::from_millis(100);
pub(super) const RETRY_PERIOD: Duration = Duration::from_millis(100);
/// Longest time in which a server or the node may be unreachable.
pub(super) const RECONNECT_TIME: Duration = Duration::from_secs(10);
