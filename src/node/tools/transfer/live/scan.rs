//! Keys by SCAN and DUMP: from a server that forbids PSYNC, and for the switch.
//!
//! Lives here: these commands, and the size of their batches. Not here: the payloads (`rdb`).

use std::collections::BTreeSet;
use std::io::{BufReader, Read, Write};

use super::source::{Commands, Server, refusal};
use crate::limits::DATABASES_MAX;
use crate::node::tools::transfer::Stop;
use crate::node::tools::transfer::connection::{Connection, Header, Reply};
use crate::node::tools::transfer::counts::{Unit, key_name};
use crate::node::tools::transfer::cursor::Cursor;
use crate::node::tools::transfer::rdb::{self, Key, Sink};
use crate::node::tools::transfer::spool::{self, Spool};
use crate::runtime::os::clock::unix_ms;
use crate::types::keys::dump::TAIL_BYTES;

/// The number of keys whose values are requested at once. The server buffers all their replies, so long values get short batches.
pub(super) struct BatchSize(usize);

impl BatchSize {
    pub fn new() -> Self {
        Self(16)
    }

    pub fn keys_count(&self) -> usize {
        self.0
    }

    pub fn learn(&mut self, keys_count: usize, bytes: u64) {
        let fitting = BATCH_BYTES * keys_count as u64 / bytes.max(1);
        self.0 = (fitting as usize).clamp(1, BATCH_KEYS_MAX.min(2 * self.0));
    }
}

/// The next keys of a database of the source, or `None` at its end.
pub(super) fn next_keys(
    cursor: &mut Cursor,
    server: &mut Server,
    database: u64,
    count: usize,
) -> Result<Option<Vec<Vec<u8>>>, Stop> {
    cursor.next(count, |words| {
        server.with(database, |connection| match connection.ask(words).map_err(Stop::Source)? {
            Reply::Error(why) => Err(Stop::Source(refusal(connection.address(), "SCAN", &why))),
            page => Ok(page),
        })
    })
}

/// Gives all keys of a server to the sink.
pub(super) fn read(server: &mut Server, sink: &mut dyn Sink) -> Result<(), Stop> {
    for _ in server.ask(&[b"FUNCTION", b"LIST"])?.elements() {
        sink.counts().skip(Unit::Record, "a library of functions", "a node has no functions")?;
    }
    // A node of a ring does not list a database whose few keys lie on other nodes.
    let mut databases: BTreeSet<u64> = server.databases()?.into_keys().chain([0]).collect();
    for database in 1..u64::from(DATABASES_MAX) {
        if !server.has_database(database)? {
            break;
        }
        databases.insert(database);
    }
    databases.retain(|database| sink.wants(*database));
    let mut size = BatchSize::new();
    for database in databases {
        let mut cursor = Cursor::default();
        while let Some(keys) = next_keys(&mut cursor, server, database, size.keys_count())? {
            if !keys.is_empty() {
                size.learn(keys.len(), copy(server, database, &keys, sink)?);
            }
        }
    }
    Ok(())
}

/// Gives these keys to the sink, and returns the bytes of their dumps. A key that has gone counts as expired.
pub(super) fn copy(server: &mut Server, database: u64, names: &[Vec<u8>], sink: &mut dyn Sink) -> Result<u64, Stop> {
    let commands = server.commands;
    server.with(database, |connection| {
        for name in names {
            connection.send(&[b"DUMP", name]).and_then(|()| ask_deadline(connection, commands, name)).map_err(Stop::Source)?;
        }
        let (mut payload, mut bytes, asked_ms) = (Spool::default(), 0, unix_ms());
        for name in names {
            payload.clear();
            let failed = |why| Stop::Source(format!("{why} at {}; import again", key_name(database, name)));
            match connection.header().map_err(failed)? {
                Header::Bulk(length) => {
                    let keep = |piece: &[u8]| payload.write_all(piece).map_err(|error| spool::failure(error).into());
                    connection.copy_bulk(length, keep).map_err(failed)?;
                }
                Header::Null => {}
                Header::Error(why) => return Err(failed(format!("the source answers DUMP with \"{why}\""))),
                _ => return Err(failed("the source's reply to DUMP has an unknown form".into())),
            }
            bytes += payload.size();
            sink.counts().read += 1;
            match (
                read_deadline(connection, commands, asked_ms).map_err(failed)?,
                payload.size().checked_sub(TAIL_BYTES as u64),
            ) {
                (Some(deadline_ms), Some(end)) => {
                    let mut version = [0; 2];
                    payload.section(end..payload.size()).read_exact(&mut version).map_err(spool::failure)?;
                    let mut body = BufReader::new(payload.section(0..end));
                    rdb::read_payload(
                        &mut body,
                        u16::from_le_bytes(version),
                        &Key { database, name, deadline_ms, client_flags: 0 },
                        sink,
                    )?;
                }
                _ => sink.counts().expired += 1,
            }
        }
        Ok(bytes)
    })
}

pub(super) fn ask_deadline(connection: &mut Connection, commands: Commands, name: &[u8]) -> Result<(), String> {
    connection.send(&[if commands.has_pexpiretime { b"PEXPIRETIME" } else { b"PTTL" }, name])
}

/// The reply to `ask_deadline`: `None` if there is no such key.
pub(super) fn read_deadline(
    connection: &mut Connection,
    commands: Commands,
    asked_ms: u64,
) -> Result<Option<Option<u64>>, String> {
    match connection.reply()? {
        Reply::Integer(ms @ 0..) => Ok(Some(Some(ms as u64 + if commands.has_pexpiretime { 0 } else { asked_ms }))),
        Reply::Integer(-1) => Ok(Some(None)),
        Reply::Integer(_) => Ok(None),
        Reply::Error(why) => Err(format!("{} refuses to tell a deadline ({why})", connection.address())),
        _ => Err(format!("{} tells a deadline in an unknown form", connection.address())),
    }
}

const BATCH_BYTES: u64 = 4 << 20;
pub(super) const BATCH_KEYS_MAX: usize = 1000;
