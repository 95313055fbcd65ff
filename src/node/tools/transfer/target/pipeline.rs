//! Commands on their way to the node, and the meaning of their replies.
//!
//! ```text
//!   filling: written while ..      flying: .. the node executes it      when the first is full, the second's replies are read
//! ```
//!
//! Each command leaves a ticket with its key, so that an error can name the key. Tickets and keys are in two reused buffers.
//!
//! Lives here: batches, SELECT, idle connections, counting replies. Not here: which commands carry a key (`target`, `pieces`) or a log (`replay`).

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::{Connection, Endpoint, Reply, write_header, write_word};
use crate::node::tools::transfer::counts::{Counts, Unit, key_name};
use crate::node::tools::transfer::rdb::{Output, Text};
use crate::resp::errors::{ErrorCode, ErrorKind};

pub(in crate::node::tools::transfer) struct Pipeline {
    pub(super) endpoint: Endpoint,
    connection: Connection,
    /// When the node last had a request, at the earliest.
    used: Instant,
    selected: u8,
    /// The databases that this connection has selected with success.
    selectable: BTreeSet<u8>,
    filling: Batch,
    flying: Batch,
    /// Words that the last command still lacks.
    words_left: usize,
    pub counts: Counts,
    /// The first error for a piece of the present key.
    pub(super) piece_refusal: Option<String>,
    /// Refused commands of a log are neither counted nor fatal, because the caller compares and mends their keys.
    pub ignores_refusals: bool,
}

/// The meaning of a command's reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::node::tools::transfer) enum Purpose {
    /// The key is stored or skipped.
    Key,
    /// An error spoils the key that is being built.
    Piece,
    /// The command of a log is replayed or skipped.
    Command,
    /// Any error ends the import.
    Own,
}

#[derive(Default)]
struct Batch {
    tickets: Vec<Ticket>,
    answered_count: usize,
    keys: Vec<u8>,
    sent_bytes: u64,
}

struct Ticket {
    purpose: Purpose,
    database: u8,
    key: Range<usize>,
}

impl Pipeline {
    pub(super) fn new(endpoint: &Endpoint, connection: Connection, counts: Counts) -> Self {
        let (filling, flying, selectable) = Default::default();
        let endpoint = endpoint.clone();
        Self {
            endpoint,
            connection,
            used: Instant::now(),
            selected: 0,
            selectable,
            filling,
            flying,
            words_left: 0,
            counts,
            piece_refusal: None,
            ignores_refusals: false,
        }
    }

    /// Sends a whole command. `key` names it in errors.
    pub fn send(&mut self, purpose: Purpose, database: u8, key: &[u8], words: &[&[u8]]) -> Result<(), Stop> {
        self.begin(purpose, database, key, words.len())?;
        words.iter().try_for_each(|word| self.word(word))
    }

    /// Begins a command whose words follow.
    pub(super) fn begin(&mut self, purpose: Purpose, database: u8, key: &[u8], words_count: usize) -> Result<(), Stop> {
        self.select(database)?;
        if self.filling.tickets.len() >= BATCH_COMMANDS || self.filling.sent_bytes >= BATCH_BYTES {
            self.turn()?;
        }
        let start = self.filling.keys.len();
        self.filling.keys.extend_from_slice(key);
        self.filling.tickets.push(Ticket { purpose, database, key: start..start + key.len() });
        self.words_left = words_count;
        write_header(&mut self.connection, b'*', words_count as u64).map_err(|error| self.broken(&error))
    }

    pub(super) fn word(&mut self, word: &[u8]) -> Result<(), Stop> {
        self.words_left -= 1;
        self.filling.sent_bytes += word.len() as u64;
        write_word(&mut self.connection, word).map_err(|error| self.broken(&error))
    }

    pub(super) fn number(&mut self, number: u64) -> Result<(), Stop> {
        self.word(itoa::Buffer::new().format(number).as_bytes())
    }

    pub(super) fn text(&mut self, text: Text<'_>) -> Result<(), Stop> {
        self.streamed(text.length(), |output| text.copy(output))
    }

    /// Sends a word whose bytes `copy` gives.
    pub(super) fn streamed(&mut self, length: u64, copy: impl FnOnce(Output<'_>) -> Result<(), Stop>) -> Result<(), Stop> {
        write_header(&mut self.connection, b'$', length).map_err(|error| self.broken(&error))?;
        copy(&mut |piece| self.connection.write_all(piece).map_err(|error| self.broken(&error)))?;
        self.words_left -= 1;
        self.filling.sent_bytes += length;
        self.connection.write_all(b"\r\n").map_err(|error| self.broken(&error))
    }

    /// The node's `--idle_timeout` may close the connection while the tool awaits a snapshot or checks a file. With no request open,
    /// a new connection loses nothing, and `Members::verify` notices a restart.
    fn revive(&mut self) -> Result<(), Stop> {
        if !self.filling.tickets.is_empty() || !self.flying.tickets.is_empty() {
            return Ok(());
        }
        let idle_time = std::mem::replace(&mut self.used, Instant::now()).elapsed();
        if idle_time < IDLE_TIME {
            return Ok(());
        }
        let Err(why) = self.connection.ask(&[b"PING"]) else { return Ok(()) };
        self.connection = Connection::log_in(&self.endpoint).map_err(|_| self.lost(&why))?;
        if self.selected != 0 {
            let reply = self.connection.ask(&[b"SELECT", self.selected.to_string().as_bytes()]);
            self.judge(reply, &format!("SELECT in database {}", self.selected))?;
        }
        Ok(())
    }

    fn select(&mut self, database: u8) -> Result<(), Stop> {
        self.revive()?;
        if std::mem::replace(&mut self.selected, database) == database {
            return Ok(());
        }
        let mut digits = itoa::Buffer::new();
        let words = [b"SELECT", digits.format(database).as_bytes()];
        if self.selectable.contains(&database) {
            return self.send(Purpose::Own, database, b"", &words);
        }
        // If the node refused a pipelined SELECT, the commands behind it would write to the wrong database. So the first one waits.
        self.ask(database, &words)?;
        self.selectable.insert(database);
        Ok(())
    }

    /// Waits until the node has answered all commands.
    pub fn drain(&mut self) -> Result<(), Stop> {
        self.turn()?;
        self.turn()
    }

    /// The connection, with no open request and with this database selected.
    pub fn idle(&mut self, database: u8) -> Result<&mut Connection, Stop> {
        self.select(database)?;
        self.drain()?;
        Ok(&mut self.connection)
    }

    pub(super) fn selected(&self) -> u8 {
        self.selected
    }

    /// Runs a command after all others, and returns its reply unless that is an error.
    pub fn ask(&mut self, database: u8, words: &[&[u8]]) -> Result<Reply, Stop> {
        self.ask_ring(database, false, words)
    }

    /// As [`Self::ask`], for a question about all keys of the ring.
    pub(super) fn ask_ring(&mut self, database: u8, has_slots: bool, words: &[&[u8]]) -> Result<Reply, Stop> {
        let reply = self.idle(database)?.ask_ring(has_slots && database == 0, words);
        self.judge(reply, &format!("{} in database {database}", words[0].escape_ascii()))
    }

    /// Reads the reply to a command that was sent through [`Self::idle`].
    pub(super) fn reply(&mut self, subject: &str) -> Result<Reply, Stop> {
        let reply = self.connection.reply();
        self.judge(reply, subject)
    }

    fn judge(&self, reply: Result<Reply, String>, subject: &str) -> Result<Reply, Stop> {
        match reply.map_err(Stop::Target)? {
            Reply::Error(reply) => Err(self.failure(subject, &reply)),
            reply => Ok(reply),
        }
    }

    /// After a failure: lets the node finish, forgets the open requests, and connects again.
    pub(super) fn reconnect(&mut self) -> Result<(), Stop> {
        if self.words_left == 0 {
            while self.drain().is_err_and(|stop| matches!(stop, Stop::Refused(_))) {}
        }
        _ = self.connection.set_read_timeout(Duration::from_secs(5));
        self.connection.close();
        self.connection = Connection::log_in(&self.endpoint).map_err(Stop::Target)?;
        (self.filling, self.flying, self.selected, self.selectable, self.words_left) = Default::default();
        Ok(())
    }

    fn turn(&mut self) -> Result<(), Stop> {
        self.connection.flush().map_err(|error| self.broken(&error))?;
        while self.flying.answered_count < self.flying.tickets.len() {
            let error = self.connection.skip_reply().map_err(|why| self.lost(&why))?;
            self.flying.answered_count += 1;
            match (error, self.flying.tickets[self.flying.answered_count - 1].purpose) {
                (None, Purpose::Key) => self.counts.stored += 1,
                (None, Purpose::Command) => self.counts.replayed += 1,
                (None, _) => {}
                (Some(reply), _) => self.refused(reply)?,
            }
        }
        self.flying.tickets.clear();
        self.flying.keys.clear();
        (self.flying.answered_count, self.flying.sent_bytes) = (0, 0);
        std::mem::swap(&mut self.filling, &mut self.flying);
        Ok(())
    }

    /// Judges the error for the last ticket that was answered.
    fn refused(&mut self, reply: String) -> Result<(), Stop> {
        let ticket = &self.flying.tickets[self.flying.answered_count - 1];
        let (code, key) = (ErrorCode::of(reply.as_bytes()), self.flying.subject(ticket));
        let is_about_data =
            matches!(code.kind, ErrorKind::Other | ErrorKind::TooLarge | ErrorKind::WrongType | ErrorKind::NoGroup)
                && !(code.is_uncertain() || code.is_transient() || code.is_not_copied);
        match ticket.purpose {
            purpose if purpose == Purpose::Own || !is_about_data => return Err(self.failure(&key, &reply)),
            Purpose::Piece => _ = self.piece_refusal.get_or_insert_with(|| reason(&reply)),
            Purpose::Command if self.ignores_refusals => {}
            Purpose::Command => self.counts.skip(Unit::Command, &format!("a command on {key}"), &reason(&reply))?,
            _ => self.counts.skip(Unit::Key, &key, &reason(&reply))?,
        }
        Ok(())
    }

    fn failure(&self, subject: &str, reply: &str) -> Stop {
        let code = ErrorCode::of(reply.as_bytes());
        let sentence = |remedy| format!("{} answers \"{reply}\" for {subject}; {remedy}", self.connection.address());
        match code.kind {
            _ if code.kind == ErrorKind::OutOfMemory || code.is_not_copied => {
                Stop::Refused(sentence("raise its --memory_size (--ordered_memory for ordered keys), and import again"))
            }
            ErrorKind::NoPermission => Stop::Refused(sentence("give a user that may read and write all keys")),
            ErrorKind::Other | ErrorKind::TooLarge if !code.is_uncertain() && !code.is_transient() => {
                Stop::Refused(sentence("check the node's options"))
            }
            _ => Stop::Target(sentence("import again when the node is well")),
        }
    }

    fn broken(&self, error: &io::Error) -> Stop {
        self.lost(&self.connection.broken(error))
    }

    /// Names the first key whose reply is missing.
    fn lost(&self, why: &str) -> Stop {
        let first = [&self.flying, &self.filling]
            .into_iter()
            .find_map(|batch| Some(batch.subject(batch.tickets.get(batch.answered_count)?)));
        let place = first.map_or(String::new(), |key| format!(" at {key}"));
        Stop::Target(format!("{why}{place}; import again when the node is back"))
    }
}

impl Batch {
    fn subject(&self, ticket: &Ticket) -> String {
        key_name(ticket.database.into(), &self.keys[ticket.key.clone()])
    }
}

/// The reason for a skip, from the node's error.
fn reason(reply: &str) -> String {
    format!("the node answers \"{reply:.200}\"")
}

/// A batch is short enough that other clients of its cores hardly wait, and long enough to hide a round trip in a LAN.
const BATCH_COMMANDS: usize = 1024;
const BATCH_BYTES: u64 = 128 << 10;
/// Half of the shortest `--idle_timeout`.
const IDLE_TIME: Duration = Duration::from_millis(500);
