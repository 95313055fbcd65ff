//! The reader of RDB files, and of the payloads of DUMP.
//!
//! ```text
//!   REDIS0014 or VALKEY080 | record, record, .. | ff | CRC-64 of all before, or 0
//!   record    form | key | value        or a byte from 243 on, with a database, a deadline, a note ..
//! ```
//!
//! Versions up to 79 are those of Redis, and from 80 on those of Valkey. From form 22 on, and in record 243, the families differ.
//! Any version is read as far as its forms are known. The reader takes no byte beyond the checksum, so commands may follow.
//!
//! Lives here: the records. Not here: lengths and texts (`input`), values (`value`, `stream`). The numbers are those of Redis' `rdb.h`.

mod input;
#[cfg(feature = "planted_faults")]
pub(crate) mod listing;
pub(super) mod stream;
mod value;

use std::io::BufRead;

use self::input::Input;
pub(super) use self::input::Output;
use self::value::{Buffers, skip_module_data};
pub(super) use self::value::{Kind, Part, TOO_LONG, Text, Value};
use super::Stop;
use super::counts::{Counts, Unit, key_name};
use crate::limits::RESP_KEY_BYTES_MAX;

/// Receives the keys of a file.
pub(super) trait Sink {
    /// Receives each key that a node can hold, also an expired one. The reader skips a value that is left unread.
    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop>;

    /// The reader counts the keys that it reads, and all that it skips itself.
    fn counts(&mut self) -> &mut Counts;

    /// Keys of other databases are neither given nor counted.
    fn wants(&self, _database: u64) -> bool {
        true
    }

    /// The file says, before its first key, that it is the start of an append-only file.
    fn expect_commands(&mut self) -> Result<(), Stop> {
        Ok(())
    }
}

pub(super) struct Key<'a> {
    /// The number at the source.
    pub database: u64,
    pub name: &'a [u8],
    pub deadline_ms: Option<u64>,
    /// Only a backup of pbcache has any but 0.
    pub client_flags: u32,
}

/// The facts about a file that was read to its end.
pub(super) struct Summary {
    pub size: u64,
    /// The database of the commands behind the snapshot. A replica passes its master's stream on, and adds no SELECT.
    pub stream_database: u64,
}

/// Reads one file. `name` stands for it in messages.
pub(super) fn read(source: &mut dyn BufRead, name: &str, sink: &mut dyn Sink) -> Result<Summary, Stop> {
    let input = Input::new(source);
    let mut file =
        File { input, version: 0, database: 0, stream_database: 0, client_flags: 0, key: Vec::new(), is_in_key: false };
    file.read(name, sink).map_err(|stop| match stop {
        Stop::Source(middle) => {
            let place = if file.is_in_key { format!(", in {}", key_name(file.database, &file.key)) } else { String::new() };
            Stop::Source(format!("{name} {middle}{place}; get a new copy from the server"))
        }
        other => other,
    })
}

/// Reads a payload of DUMP up to its last ten bytes, which are its `version` and its checksum, and gives it to the sink as one key.
/// It counts no key as read.
pub(super) fn read_payload(source: &mut dyn BufRead, version: u16, key: &Key<'_>, sink: &mut dyn Sink) -> Result<(), Stop> {
    let mut input = Input::new(source);
    let read = input.byte().and_then(|mut form| {
        if form == KEY_METADATA && version < VALKEY_VERSION_MIN {
            skip_key_metadata(&mut input, sink)?;
            form = input.byte()?;
        }
        match Value::new(&mut input, &mut Buffers::default(), form, version) {
            Some(mut value) => give(key, &mut value, sink),
            None => sink.counts().skip(Unit::Key, &key_name(key.database, key.name), &unknown(form, version)),
        }
    });
    read.map_err(|stop| match stop {
        Stop::Source(middle) => Stop::Source(format!("the dump of {} {middle}", key_name(key.database, key.name))),
        other => other,
    })
}

/// Whether these first bytes are those of an RDB file, as far as they go.
pub(super) fn begins(bytes: &[u8]) -> bool {
    !bytes.is_empty() && [&b"REDIS"[..], b"VALKEY"].iter().any(|magic| bytes.starts_with(magic) || magic.starts_with(bytes))
}

struct File<'s> {
    input: Input<'s>,
    version: u16,
    database: u64,
    stream_database: u64,
    /// Those of the next key.
    client_flags: u32,
    key: Vec<u8>,
    is_in_key: bool,
}

impl File<'_> {
    fn read(&mut self, name: &str, sink: &mut dyn Sink) -> Result<Summary, Stop> {
        let magic = self.input.array::<9>()?;
        let digits = magic.strip_prefix(b"REDIS").or_else(|| magic.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        self.version = version.ok_or_else(|| Stop::Source("has no RDB header at byte 0".into()))?;
        let (mut deadline_ms, mut buffers) = (None, Buffers::default());
        loop {
            match self.input.byte()? {
                END => return self.end(),
                DATABASE => self.database = self.input.length()?,
                DEADLINE_S => deadline_ms = Some(u64::from(u32::from_le_bytes(self.input.array()?)) * 1000),
                DEADLINE_MS => deadline_ms = Some(self.input.time()?.max(1) as u64),
                record @ KEY_METADATA.. if record != OLD_FUNCTIONS => self.read_record(record, sink)?,
                form => {
                    let offset = self.input.offset() - 1;
                    let is_named = if form < RECORD_MIN { self.read_name() } else { Ok(()) };
                    let Some(mut value) = Value::new(&mut self.input, &mut buffers, form, self.version) else {
                        let is_key = form < RECORD_MIN && is_named.is_ok();
                        let place = if is_key { format!(", in {}", key_name(self.database, &self.key)) } else { String::new() };
                        return Err(Stop::Refused(format!(
                            "{name} has {} at byte {offset}{place}; it is damaged or from a newer server, so remove that data there, and save again",
                            unknown(form, self.version)
                        )));
                    };
                    is_named?;
                    self.is_in_key = true;
                    sink.counts().read += u64::from(sink.wants(self.database));
                    let (deadline_ms, client_flags) = (deadline_ms.take(), std::mem::take(&mut self.client_flags));
                    give(&Key { database: self.database, name: &self.key, deadline_ms, client_flags }, &mut value, sink)?;
                    self.is_in_key = false;
                }
            }
        }
    }

    /// Of a name that is too long for a node, one byte too many is kept.
    fn read_name(&mut self) -> Result<(), Stop> {
        self.key.clear();
        let head = self.input.text_head()?;
        self.input.copy_body(head, &mut |piece| {
            self.key.extend_from_slice(&piece[..piece.len().min(RESP_KEY_BYTES_MAX + 1 - self.key.len())]);
            Ok(())
        })
    }

    fn read_record(&mut self, record: u8, sink: &mut dyn Sink) -> Result<(), Stop> {
        match record {
            SIZES => self.input.skip_lengths(2),
            SLOT_SIZES => self.input.skip_lengths(3),
            IDLE_TIME => self.input.skip_lengths(1),
            FREQUENCY => self.input.byte().map(drop),
            NOTE => {
                self.read_name()?;
                let is_about_log = matches!(&self.key[..], b"aof-base" | b"aof-preamble");
                let is_about_stream = self.key == b"repl-stream-db";
                let is_about_flags = self.key == CLIENT_FLAGS_NOTE;
                self.read_name()?;
                if is_about_flags {
                    let flags = crate::call::parse_integer(&self.key).and_then(|flags| u32::try_from(flags).ok());
                    let damage = || Stop::Source(format!("has damaged client flags before byte {}", self.input.offset()));
                    self.client_flags = flags.ok_or_else(damage)?;
                }
                if is_about_stream {
                    self.stream_database = crate::call::parse_integer(&self.key).unwrap_or(0).max(0) as u64;
                }
                if is_about_log && self.key == b"1" { sink.expect_commands() } else { Ok(()) }
            }
            FUNCTIONS => {
                self.read_name()?;
                let first_line = self.key.split(|byte| *byte == b'\n').next().unwrap_or_default();
                let subject = format!("the library {}", super::quoted(first_line));
                sink.counts().skip(Unit::Record, &subject, "a node has no functions")
            }
            MODULE_DATA => {
                let module = value::module_name(self.input.length()?);
                sink.counts().warn(&format!("the data that the module {module} keeps outside of keys is left out"));
                skip_module_data(&mut self.input)
            }
            _ if self.version < VALKEY_VERSION_MIN => skip_key_metadata(&mut self.input, sink),
            _ => Err(Stop::Source(format!("was saved while slots were moving to its server (byte {})", self.input.offset()))),
        }
    }

    fn end(&mut self) -> Result<Summary, Stop> {
        let expected = self.input.checksum();
        let found = if self.version < CHECKSUM_VERSION_MIN { 0 } else { u64::from_le_bytes(self.input.array()?) };
        let size = self.input.offset();
        if found != 0 && found != expected {
            return Err(Stop::Source(format!("is damaged: its checksum at byte {} is wrong", size - 8)));
        }
        Ok(Summary { size, stream_database: self.stream_database })
    }
}

fn give(key: &Key<'_>, value: &mut Value<'_, '_>, sink: &mut dyn Sink) -> Result<(), Stop> {
    let reason = match value.kind() {
        Kind::Module => Some(format!("a node has no values of the module type {}", value.skip_module()?)),
        Kind::Array => Some("a node has no arrays".into()),
        _ if key.name.len() > RESP_KEY_BYTES_MAX => Some(format!("a key's name has {RESP_KEY_BYTES_MAX} bytes at most")),
        _ => None,
    };
    match reason {
        _ if !sink.wants(key.database) => {}
        // Old servers have left such keys. RESTORE refuses them, and `rdb.c` drops them.
        _ if value.is_empty() => {
            sink.counts().expired += 1;
            sink.counts().warn("collections without elements are dropped, as Redis drops them, and count as expired");
        }
        Some(reason) => sink.counts().skip(Unit::Key, &key_name(key.database, key.name), &reason)?,
        None => sink.key(key, value)?,
    }
    value.skip()
}

fn skip_key_metadata(input: &mut Input<'_>, sink: &mut dyn Sink) -> Result<(), Stop> {
    sink.counts().warn("the metadata that modules have attached to keys is left out");
    (0..input.length()?).try_for_each(|_| input.array::<4>().and_then(|_| skip_module_data(input)))
}

fn unknown(form: u8, version: u16) -> String {
    format!("the unknown form {form} of RDB version {version}")
}

pub(super) const VALKEY_VERSION_MIN: u16 = 80;
/// The name of the note with the next key's client flags (`export::backup`).
pub(super) const CLIENT_FLAGS_NOTE: &[u8] = b"pbcache-flags";
const CHECKSUM_VERSION_MIN: u16 = 5;

/// Bytes from here on begin a record without a key.
const RECORD_MIN: u8 = 240;
/// In Valkey's files: a move of slots.
const KEY_METADATA: u8 = 243;
const SLOT_SIZES: u8 = 244;
const FUNCTIONS: u8 = 245;
/// Written only by release candidates of Redis 7.0.
const OLD_FUNCTIONS: u8 = 246;
const MODULE_DATA: u8 = 247;
const IDLE_TIME: u8 = 248;
const FREQUENCY: u8 = 249;
pub(super) const NOTE: u8 = 250;
const SIZES: u8 = 251;
const DEADLINE_MS: u8 = 252;
const DEADLINE_S: u8 = 253;
const DATABASE: u8 = 254;
const END: u8 = 255;
