//! The commands of all servers of a source on their way to the node, and the lag.
//!
//! Lives here: the loop, a master's flush in a cluster, the notes for the switch. Not here: the changes to a command (`target::replay`).

use std::io::{BufReader, Read};
use std::time::{Duration, Instant};

use super::Watched;
use super::follow::Failure;
use super::key_list::KeyList;
use super::link::{Link, RETRY_PERIOD};
use super::psync::{self, Answer, MARK_BYTES};
use super::scan::BATCH_KEYS_MAX;
use super::source::Source;
use crate::limits::RESP_KEY_BYTES_MAX;
use crate::node::tools::transfer::commands::{Command, Effect, Reader};
use crate::node::tools::transfer::cursor::Cursor;
use crate::node::tools::transfer::progress::{Progress, Total};
use crate::node::tools::transfer::target::{Purpose, Replay, Target, following};
use crate::node::tools::transfer::{Stop, rdb, requests};

pub(super) struct Streams<'a> {
    pub source: &'a mut Source,
    pub target: &'a mut Target,
    pub progress: &'a Progress,
    /// One for each server of the source.
    streams: Vec<Stream>,
    /// During the switch: the keys that commands have written.
    pub written: Option<KeyList>,
    /// During the switch: the last command that the source's own expiry cannot have sent.
    pub last_write: Instant,
    measured: Instant,
    guarded: Instant,
}

struct Stream {
    reader: Reader<BufReader<Link>>,
    replay: Replay,
    /// The offset that the server has reported last, while the node has not reached it.
    goal: Option<Goal>,
    /// The time that the node took to reach the last goal.
    lag: Duration,
}

struct Goal {
    offset: u64,
    reported: Instant,
}

impl<'a> Streams<'a> {
    /// Returns when all servers have announced their snapshots. Writes nothing to the node.
    pub fn open(source: &'a mut Source, target: &'a mut Target, progress: &'a Progress) -> Result<Self, Failure> {
        progress.begin(&format!("waiting for the snapshot of {}", source.name), Total::None);
        source.check_slots()?;
        let connections = source.servers.iter().map(|server| psync::ask_for_stream(&server.endpoint, None));
        let connections = connections.collect::<Result<Vec<_>, _>>().map_err(Failure::Final)?;
        let mut streams = Vec::new();
        for (server, mut connection) in source.servers.iter().zip(connections) {
            let address = &server.endpoint.address;
            let position = match psync::answer(&mut connection).map_err(Failure::Final)? {
                Answer::Snapshot(position) => position,
                Answer::NotNow(why) => return Err(Failure::Final(psync::not_now(address, &why))),
                Answer::Refused(why) => {
                    let remedy = "allow that command, or stop the writers and import without --follow";
                    return Err(Failure::Final(format!("{address} refuses PSYNC ({why}); {remedy}")));
                }
                Answer::Continue(_) => return Err(Failure::Final(psync::not_now(address, "no snapshot"))),
            };
            let offset = position.offset;
            let input = BufReader::with_capacity(BUFFER_BYTES, Link::start(connection, &server.endpoint, position, progress)?);
            let reader = Reader::new(input, &format!("the stream of {address}"), offset);
            streams.push(Stream { reader, replay: Replay::default(), goal: None, lag: Duration::ZERO });
        }
        let now = Instant::now();
        Ok(Self { source, target, progress, streams, written: None, last_write: now, measured: now, guarded: now })
    }

    pub fn store_snapshots(&mut self) -> Result<(), Failure> {
        self.progress.begin(&format!("importing {}", self.source.name), Total::Keys(self.source.keys_count().ok()));
        for (stream, server) in self.streams.iter_mut().zip(&self.source.servers) {
            let (input, name) = (stream.reader.source(), format!("the snapshot of {}", server.endpoint.address));
            let read = rdb::read(input, &name, &mut Watched::of(self.target, self.progress)).and_then(|summary| {
                stream.replay.database = summary.stream_database;
                let mark = &mut [0; MARK_BYTES][..input.get_ref().mark_bytes()];
                input.read_exact(mark).map_err(|_| Stop::Source(format!("{name} lacks its end; import again")))
            });
            read.map_err(|stop| stream.explain(stop))?;
        }
        Ok(self.target.pipeline.drain()?)
    }

    /// Applies the commands that have arrived, or waits a moment for some.
    pub fn follow(&mut self) -> Result<(), Failure> {
        if !self.streams.iter_mut().any(Stream::has_commands) {
            std::thread::park_timeout(RETRY_PERIOD);
        }
        self.step()
    }

    /// Applies the commands that have arrived, until the node keeps up.
    pub fn keep_up(&mut self) -> Result<(), Failure> {
        loop {
            let before = self.target.pipeline.counts.replayed;
            self.step()?;
            if self.target.pipeline.counts.replayed - before < STEP_COMMANDS as u64 / 2 {
                return Ok(());
            }
        }
    }

    /// Returns when the node has answered all writes that the source had executed at the call.
    pub fn catch_up(&mut self) -> Result<(), Failure> {
        let offsets = self.source.masters().iter_mut().map(|server| server.offset()).collect::<Result<Vec<_>, _>>()?;
        while self.streams.iter().zip(&offsets).any(|(stream, offset)| stream.reader.offset() < *offset) {
            self.follow()?;
        }
        Ok(())
    }

    /// The age of the oldest write that the node may lack.
    pub fn lag(&self) -> Duration {
        let of = |stream: &Stream| stream.goal.as_ref().map_or(stream.lag, |goal| goal.reported.elapsed().max(stream.lag));
        self.streams.iter().map(of).max().unwrap_or_default()
    }

    fn step(&mut self) -> Result<(), Failure> {
        requests::check_stop()?;
        self.measure();
        for index in 0..self.streams.len() {
            self.apply(index).map_err(|stop| self.streams[index].explain(stop))?;
        }
        self.target.pipeline.drain()?;
        for stream in &mut self.streams {
            let offset = stream.reader.offset();
            stream.link().acknowledge(offset);
            if let Some(goal) = stream.goal.take_if(|goal| goal.offset <= offset) {
                stream.lag = goal.reported.elapsed();
            }
            // A source that has gone for good leaves all its writes on the node.
            match stream.link().failure() {
                Some(Failure::Final(_)) if stream.has_commands() => {}
                Some(failure) => return Err(failure),
                None => {}
            }
        }
        self.guard()
    }

    fn apply(&mut self, index: usize) -> Result<(), Stop> {
        let stream = &mut self.streams[index];
        let mut count = 0;
        while stream.reader.is_in_transaction() || (count < STEP_COMMANDS && stream.has_commands()) {
            count += 1;
            let command = stream.reader.next()?.ok_or_else(|| Stop::Source("the stream has ended".into()))?;
            if let Some(written) = &mut self.written {
                note(command, stream.replay.database, written)?;
                let is_expiry = ["del", "unlink", "hdel"].iter().any(|name| command.is(name));
                if !is_expiry && stream.replay.is_wanted(command.effect(), self.target) {
                    self.last_write = Instant::now();
                }
            }
            if self.source.is_cluster() && (command.is("flushall") || command.is("flushdb")) {
                let databases = match command.is("flushall") {
                    true => self.target.used_databases(),
                    false => self.target.database(stream.replay.database)?.into_iter().collect(),
                };
                databases.into_iter().try_for_each(|database| flush_slots(self.source, index, self.target, database))?;
            } else if command.is("restore-asking") {
                return Err(self.source.servers[index].moved());
            } else {
                stream.replay.apply(command, self.target)?;
            }
        }
        Ok(())
    }

    /// Asks the servers for their offsets now and then. The link judges whether a server has gone.
    fn measure(&mut self) {
        if self.measured.elapsed() < MEASURE_PERIOD {
            return;
        }
        for (stream, server) in self.streams.iter_mut().zip(&mut self.source.servers).filter(|pair| pair.0.goal.is_none()) {
            stream.goal = server.offset().ok().map(|offset| Goal { offset, reported: Instant::now() });
        }
        self.measured = Instant::now();
    }

    fn guard(&mut self) -> Result<(), Failure> {
        if self.guarded.elapsed() >= GUARD_PERIOD {
            following::verify(self.target)?;
            if let Err(stop @ Stop::Refused(_)) = self.source.check_slots() {
                return Err(stop.into());
            }
            self.guarded = Instant::now();
        }
        Ok(())
    }
}

impl Stream {
    fn link(&mut self) -> &Link {
        self.reader.source().get_ref()
    }

    fn has_commands(&mut self) -> bool {
        !self.reader.source().buffer().is_empty() || self.link().has_bytes()
    }

    /// A reader sees only that its bytes end. The link or the user knows why.
    fn explain(&mut self, stop: Stop) -> Failure {
        match stop {
            Stop::Source(_) => requests::check_stop().err().map(Failure::from).or_else(|| self.link().failure()),
            _ => None,
        }
        .unwrap_or_else(|| stop.into())
    }
}

/// Lists the keys that a command may change.
fn note(command: &Command, database: u64, written: &mut KeyList) -> Result<(), Stop> {
    match command.effect() {
        // Most commands have their key there.
        Effect::Unknown if command.length(1) <= RESP_KEY_BYTES_MAX as u64 => written.add(database, command.word(1))?,
        Effect::Swap(..) | Effect::Script => written.is_everything = true,
        _ => {}
    }
    command.each_name(database, |database, name| written.add(database, name))
}

/// Deletes the keys of one master of a cluster.
fn flush_slots(source: &Source, master: usize, target: &mut Target, database: u8) -> Result<(), Stop> {
    let mut cursor = Cursor::default();
    while let Some(keys) = cursor.next(BATCH_KEYS_MAX, |words| following::ask_ring(target, database, words))? {
        for key in keys.iter().filter(|key| source.owner_of(key) == Some(master)) {
            target.pipeline.send(Purpose::Own, database, key, &[b"DEL", key])?;
        }
    }
    Ok(())
}

const BUFFER_BYTES: usize = 64 << 10;
/// Most commands of one server between two acknowledgements, unless they are one transaction.
const STEP_COMMANDS: usize = 4096;
const MEASURE_PERIOD: Duration = Duration::from_millis(250);
const GUARD_PERIOD: Duration = Duration::from_secs(1);
