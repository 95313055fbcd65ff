//! The reader of a stream of commands: an append-only file, or the stream that a Redis sends to its replica.
//!
//! ```text
//!   #TS:1700000000 | *3 $3 SET $1 k $1 v | MULTI | .. | EXEC | *3 $3 SE
//!   a note           a command             given when whole    torn: dropped
//! ```
//!
//! The commands of a transaction are given only when its EXEC has come, and without MULTI and EXEC. Long words and long transactions
//! wait in a spool.
//!
//! Lives here: the framing, and the class of a command. Not here: its effect on a node (`target::replay`).

use std::io::{self, BufRead, BufReader, Read, Write};

use super::connection::write_header;
use super::rdb::Output;
use super::spool::{self, Section, Spool};
use super::{Stop, quoted};
use crate::call::{Spec, flag, parse_integer};
use crate::limits::{RESP_ARGUMENTS_MAX, RESP_KEY_BYTES_MAX};
use crate::types;

pub(super) struct Reader<R> {
    source: R,
    name: String,
    /// Of the next byte of the source.
    read_offset: u64,
    whole_offset: u64,
    command: Command,
    transaction: BufReader<Section<Spool>>,
}

/// The words of one command.
#[derive(Default)]
pub(super) struct Command {
    words: Vec<Word>,
    bytes: Vec<u8>,
    spool: Spool,
    /// It has more words than a node takes. Only the first ones are kept.
    pub is_too_long: bool,
}

#[derive(Clone, Copy)]
struct Word {
    start: u64,
    length: u32,
    is_spooled: bool,
}

/// The class of a command.
#[derive(Clone, Copy)]
pub(super) enum Effect {
    /// It changes no data, as PING, REPLCONF and PUBLISH.
    None,
    Select(u64),
    FlushAll,
    FlushDatabase,
    Swap(u64, u64),
    /// MOVE or COPY to the database whose number is the word `at`. The key there is the word `key_at`.
    Cross {
        at: usize,
        key_at: usize,
        database: u64,
    },
    /// It may change any key of its database.
    Script,
    /// It changes the keys that it names.
    Write(&'static Spec),
    /// A node lacks it, or it is no command of a log.
    Unknown,
}

impl<R: BufRead> Reader<R> {
    /// `name` stands for the source in messages. `offset` is that of its next byte.
    pub fn new(source: R, name: &str, offset: u64) -> Self {
        let transaction = BufReader::new(Section { spool: Spool::default(), range: 0..0 });
        Self { source, name: name.into(), read_offset: offset, whole_offset: offset, command: Command::default(), transaction }
    }

    /// The next command, or `None` at the end of the source.
    pub fn next(&mut self) -> Result<Option<&Command>, Stop> {
        while !self.is_in_transaction() {
            if !self.read()? {
                return Ok(None);
            }
            if !self.command.is("multi") {
                self.whole_offset = self.read_offset;
                return Ok(Some(&self.command));
            }
            if !self.read_transaction()? {
                return Ok(None);
            }
        }
        self.command.read(&mut self.transaction, &mut 0)?;
        if !self.is_in_transaction() {
            self.whole_offset = self.read_offset;
        }
        Ok(Some(&self.command))
    }

    /// The offset behind the last command or transaction that was given whole.
    pub fn offset(&self) -> u64 {
        self.whole_offset
    }

    /// Whether `next` has more commands of a transaction, and so will not wait for the source.
    pub fn is_in_transaction(&self) -> bool {
        !self.transaction.buffer().is_empty() || !self.transaction.get_ref().range.is_empty()
    }

    /// After the end: whether the bytes from `offset` on were a torn command or an open transaction.
    pub fn is_torn(&self) -> bool {
        self.read_offset > self.whole_offset
    }

    pub fn source(&mut self) -> &mut R {
        &mut self.source
    }

    /// Returns false at the end of the source.
    fn read_transaction(&mut self) -> Result<bool, Stop> {
        self.transaction.get_mut().spool.clear();
        let start = self.whole_offset;
        loop {
            let is_read = self.read()?;
            self.whole_offset = start;
            let Section { spool, range } = self.transaction.get_mut();
            if !is_read {
                return Ok(false);
            } else if self.command.is("exec") {
                *range = 0..spool.size();
                self.whole_offset = if range.is_empty() { self.read_offset } else { start };
                return Ok(true);
            }
            self.command.write(spool)?;
        }
    }

    /// Reads a command, and the notes before it. Returns false at the end of the source.
    fn read(&mut self) -> Result<bool, Stop> {
        let result = loop {
            match self.source.fill_buf().map(|bytes| bytes.first().copied()) {
                Ok(Some(b'#' | b'\n')) => match self.source.skip_until(b'\n') {
                    Ok(count) => self.read_offset += count as u64,
                    Err(error) => break Err(unreadable(error)),
                },
                Ok(_) => break self.command.read(&mut self.source, &mut self.read_offset),
                Err(error) => break Err(unreadable(error)),
            }
            self.whole_offset = self.read_offset;
        };
        result.map_err(|stop| match stop {
            Stop::Source(middle) => Stop::Source(format!("{} {middle} behind byte {}", self.name, self.whole_offset)),
            other => other,
        })
    }
}

impl Command {
    /// The number of words, with the name.
    pub fn count(&self) -> usize {
        self.words.len()
    }

    /// A word; nothing if it is missing or was spooled. Words of up to 20 bytes never are.
    pub fn word(&self, index: usize) -> &[u8] {
        match self.words.get(index) {
            Some(&Word { start, length, is_spooled: false }) => &self.bytes[start as usize..][..length as usize],
            _ => &[],
        }
    }

    pub fn length(&self, index: usize) -> u64 {
        self.words.get(index).map_or(0, |word| word.length.into())
    }

    pub fn number(&self, index: usize) -> Option<i64> {
        parse_integer(self.word(index))
    }

    /// Whether it has this name, in any case.
    pub fn is(&self, name: &str) -> bool {
        self.has(0, name)
    }

    pub fn has(&self, index: usize, token: &str) -> bool {
        self.word(index).eq_ignore_ascii_case(token.as_bytes())
    }

    /// Reads a word of any length.
    pub fn open(&self, index: usize) -> Box<dyn BufRead + '_> {
        match self.words.get(index) {
            Some(&Word { start, length, is_spooled: true }) => {
                Box::new(BufReader::with_capacity(64 << 10, self.spool.section(start..start + u64::from(length))))
            }
            _ => Box::new(self.word(index)),
        }
    }

    /// Gives a word of any length, in pieces.
    pub fn copy(&self, index: usize, output: Output<'_>) -> Result<(), Stop> {
        if self.words.get(index).is_none_or(|word| !word.is_spooled) {
            return output(self.word(index));
        }
        let mut word = self.open(index);
        loop {
            let piece = word.fill_buf().map_err(spool::failure)?;
            let count = piece.len();
            if count == 0 {
                return Ok(());
            }
            output(piece)?;
            word.consume(count);
        }
    }

    /// The command in a message.
    pub fn subject(&self, database: u64) -> String {
        format!("the command {} {} in database {database}", quoted(self.word(0)), quoted(self.word(1)))
    }

    /// Why a command of `Effect::Unknown` cannot be carried.
    pub fn refusal(&self) -> String {
        match self.is_too_long {
            true => format!("a command has {RESP_ARGUMENTS_MAX} words at most"),
            false => {
                format!("a node cannot replay {}", quoted(&self.word(0)[..self.word(0).len().min(40)].to_ascii_uppercase()))
            }
        }
    }

    pub fn effect(&self) -> Effect {
        let mut buffer = [0; NAME_BYTES_MAX];
        let database = |at| self.number(at).and_then(|number| u64::try_from(number).ok());
        let cross = |at, key_at| database(at).map(|database| Effect::Cross { at, key_at, database });
        let effect = match self.lower_name(&mut buffer) {
            _ if self.is_too_long => None,
            "ping" | "replconf" | "publish" | "spublish" | "multi" | "exec" => Some(Effect::None),
            "function" if self.has(1, "flush") || self.has(1, "delete") => Some(Effect::None),
            "select" => database(1).map(Effect::Select),
            "flushall" => Some(Effect::FlushAll),
            "flushdb" => Some(Effect::FlushDatabase),
            "swapdb" => database(1).zip(database(2)).map(|(one, other)| Effect::Swap(one, other)),
            "move" => cross(2, 1),
            "copy" if self.has(3, "db") => cross(4, 2),
            "copy" if self.has(4, "db") => cross(5, 2),
            "eval" | "evalsha" => Some(Effect::Script),
            "script" if self.has(1, "load") => Some(Effect::Script),
            "script" => Some(Effect::None),
            // The log has it when the cached estimate of a HyperLogLog has changed.
            "pfcount" => find("pfcount").map(Effect::Write),
            "restore-asking" => find("restore").map(Effect::Write),
            "xadd" if self.is_repeated_entry() => Some(Effect::None),
            "xgroup" => find(&format!("xgroup|{}", self.word(1).to_ascii_lowercase().escape_ascii())).map(Effect::Write),
            name => find(name)
                .filter(|spec| spec.flags & (flag::WRITE | flag::SERVER | flag::INTERNAL) == flag::WRITE)
                .map(Effect::Write),
        };
        effect.unwrap_or(Effect::Unknown)
    }

    /// Whether an XADD is one that its server has recognised as a producer's repetition, and so has not executed. Redis 8.8 logs it as
    /// it came, with `*` in place of an id. A node that has forgotten the first one by then would add the entry twice.
    fn is_repeated_entry(&self) -> bool {
        let (mut at, mut is_idempotent) = (2, false);
        loop {
            let is_among = |tokens: &[&str]| tokens.iter().any(|token| self.has(at, token));
            is_idempotent |= is_among(&["idmp", "idmpauto"]);
            at += match () {
                () if is_among(&["nomkstream", "keepref", "delref", "acked"]) => 1,
                () if is_among(&["maxlen", "minid"]) => 2 + usize::from(matches!(self.word(at + 1), b"=" | b"~")),
                () if is_among(&["limit", "idmpauto"]) => 2,
                () if is_among(&["idmp"]) => 3,
                () => return is_idempotent && self.word(at) == b"*",
            };
        }
    }

    /// The name in lower case; nothing if no command could have it.
    pub fn lower_name<'b>(&self, buffer: &'b mut [u8; NAME_BYTES_MAX]) -> &'b str {
        let Some(name) = buffer.get_mut(..self.word(0).len()) else { return "" };
        name.copy_from_slice(self.word(0));
        name.make_ascii_lowercase();
        str::from_utf8(name).unwrap_or_default()
    }

    /// Gives the database and the name of each key that it names, and that a node can hold.
    pub fn each_name(&self, selected: u64, mut found: impl FnMut(u64, &[u8]) -> Result<(), Stop>) -> Result<(), Stop> {
        let mut keys = Vec::new();
        match self.effect() {
            Effect::Write(spec) => self.each_key(spec, |index| keys.push((selected, index))),
            Effect::Cross { key_at, database, .. } => keys.extend([(selected, 1), (database, key_at)]),
            _ => {}
        }
        for (database, index) in keys.into_iter().filter(|(_, index)| self.length(*index) <= RESP_KEY_BYTES_MAX as u64) {
            let mut name = Vec::new();
            self.open(index).read_to_end(&mut name).map_err(spool::failure)?;
            found(database, &name)?;
        }
        Ok(())
    }

    /// Gives the places of the keys of an `Effect::Write`.
    pub fn each_key(&self, spec: &Spec, found: impl FnMut(usize)) {
        // The node will refuse a command whose keys cannot be found.
        _ = spec.each_key(self.count(), |index| self.word(index), found);
    }

    /// Reads one command. Returns false if the source ends first. `Stop::Source` has the middle of a sentence.
    pub fn read(&mut self, source: &mut impl BufRead, offset: &mut u64) -> Result<bool, Stop> {
        self.words.clear();
        self.bytes.clear();
        self.spool.clear();
        let Some(count) = read_header(source, b'*', offset)? else { return Ok(false) };
        self.is_too_long = count > RESP_ARGUMENTS_MAX as u32;
        for index in 0..count {
            let Some(length) = read_header(source, b'$', offset)? else { return Ok(false) };
            let is_spooled = length > SHORT_WORD_BYTES && self.bytes.len() + length as usize > MEMORY_BYTES;
            let is_kept = !self.is_too_long || index < 2;
            if is_kept {
                let start = if is_spooled { self.spool.size() } else { self.bytes.len() as u64 };
                self.words.push(Word { start, length, is_spooled });
            }
            let mut left = length as usize;
            while left > 0 {
                let buffer = source.fill_buf().map_err(unreadable)?;
                let piece = &buffer[..left.min(buffer.len())];
                match piece.len() {
                    0 => return Ok(false),
                    _ if !is_kept => {}
                    _ if is_spooled => self.spool.write_all(piece).map_err(spool::failure)?,
                    _ => self.bytes.extend_from_slice(piece),
                }
                let count = piece.len();
                source.consume(count);
                (left, *offset) = (left - count, *offset + count as u64);
            }
            for expected in *b"\r\n" {
                match read_byte(source, offset)? {
                    None => return Ok(false),
                    Some(byte) if byte == expected => {}
                    Some(_) => return Err(damaged()),
                }
            }
        }
        if count == 0 { Err(damaged()) } else { Ok(true) }
    }

    fn write(&self, spool: &mut Spool) -> Result<(), Stop> {
        // Empty words stand for those that were not kept, so that the command is too long when it is read again.
        let count = if self.is_too_long { RESP_ARGUMENTS_MAX as usize + 1 } else { self.count() };
        write_header(spool, b'*', count as u64).map_err(spool::failure)?;
        (0..count).try_for_each(|index| {
            write_header(spool, b'$', self.length(index)).map_err(spool::failure)?;
            self.copy(index, &mut |piece| spool.write_all(piece).map_err(spool::failure))?;
            spool.write_all(b"\r\n").map_err(spool::failure)
        })
    }
}

fn find(name: &str) -> Option<&'static Spec> {
    let registry = types::built_in();
    registry.spec(registry.find(name)?)
}

/// Reads `*3` or `$5` with its line end. `None` if the source ends first.
fn read_header(source: &mut impl BufRead, mark: u8, offset: &mut u64) -> Result<Option<u32>, Stop> {
    let (mut number, mut last) = (0u32, None);
    for _ in 0..HEADER_BYTES_MAX {
        let Some(byte) = read_byte(source, offset)? else { return Ok(None) };
        match (last.replace(byte), byte) {
            (None, _) if byte == mark => {}
            (Some(b'*' | b'$' | b'0'..=b'9'), b'0'..=b'9') => {
                number = number.checked_mul(10).and_then(|tens| tens.checked_add((byte - b'0').into())).ok_or_else(damaged)?;
            }
            (Some(b'0'..=b'9'), b'\r') => {}
            (Some(b'\r'), b'\n') => return Ok(Some(number)),
            _ => break,
        }
    }
    Err(damaged())
}

fn read_byte(source: &mut impl BufRead, offset: &mut u64) -> Result<Option<u8>, Stop> {
    let byte = source.fill_buf().map_err(unreadable)?.first().copied();
    source.consume(byte.is_some().into());
    *offset += u64::from(byte.is_some());
    Ok(byte)
}

fn damaged() -> Stop {
    Stop::Source("has a damaged command".into())
}

fn unreadable(error: io::Error) -> Stop {
    Stop::Source(format!("cannot be read ({error})"))
}

/// Most bytes of a command's long words that stay in memory.
const MEMORY_BYTES: usize = 4 << 20;
/// Numbers and tokens are no longer.
const SHORT_WORD_BYTES: u32 = 20;
pub(super) const NAME_BYTES_MAX: usize = 32;
const HEADER_BYTES_MAX: usize = 13;
