//! A replica's handshake with Redis or Valkey.
//!
//! ```text
//!   REPLCONF ..; PSYNC ? -1         -->  +FULLRESYNC id offset | $length, or $EOF:mark | snapshot | the mark | commands ..
//!   REPLCONF ..; PSYNC id offset+1  -->  +CONTINUE id | commands ..
//! ```
//!
//! Lives here: the requests and their answers. Not here: the bytes behind them (`link`, `rdb`).

use crate::node::tools::transfer::connection::{Connection, Endpoint};
use crate::node::tools::transfer::{Stop, quoted, requests};

/// A place in a server's history of writes.
#[derive(Clone)]
pub(super) struct Position {
    pub id: String,
    /// Bytes of the stream up to here.
    pub offset: u64,
}

pub(super) enum Answer {
    Snapshot(Position),
    /// The stream goes on, after a failover under a new id.
    Continue(Option<String>),
    /// The server is loading, or is a replica without its master.
    NotNow(String),
    Refused(String),
}

#[derive(Clone, Copy)]
pub(super) enum SnapshotEnd {
    AfterBytes(u64),
    /// These bytes follow the snapshot, and nothing more until the first acknowledgement.
    AtMark([u8; MARK_BYTES]),
}

/// Asks for a snapshot alone, so that the server keeps no commands for the tool.
pub(super) fn ask_for_snapshot(endpoint: &Endpoint) -> Result<Connection, Stop> {
    let mut connection = introduce(endpoint).map_err(Stop::Source)?;
    connection.ask(&[b"REPLCONF", b"rdb-only", b"1"]).and_then(|_| request(&mut connection, None)).map_err(Stop::Source)?;
    Ok(connection)
}

/// Asks for the commands behind a position, or for a snapshot and the commands behind that.
pub(super) fn ask_for_stream(endpoint: &Endpoint, behind: Option<&Position>) -> Result<Connection, String> {
    let mut connection = introduce(endpoint)?;
    request(&mut connection, behind)?;
    Ok(connection)
}

/// A server that does not know an option refuses it, and goes on.
fn introduce(endpoint: &Endpoint) -> Result<Connection, String> {
    let mut connection = Connection::log_in(endpoint)?;
    connection.ask(&[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"])?;
    // To a replica without a version, Valkey 9 sends an older format, which has no hashes with expiring fields.
    connection.ask(&[b"REPLCONF", b"version", b"9.0.0"])?;
    Ok(connection)
}

fn request(connection: &mut Connection, behind: Option<&Position>) -> Result<(), String> {
    match behind {
        Some(Position { id, offset }) => connection.send(&[b"PSYNC", id.as_bytes(), (offset + 1).to_string().as_bytes()])?,
        None => connection.send(&[b"PSYNC", b"?", b"-1"])?,
    }
    std::io::Write::flush(connection).map_err(|error| connection.broken(&error))
}

pub(super) fn answer(connection: &mut Connection) -> Result<Answer, String> {
    let line = next_line(connection)?;
    let text = String::from_utf8_lossy(&line).replace(char::is_control, "?");
    let error = || text.trim_start_matches('-').split(", with args").next().unwrap_or_default().to_string();
    Ok(match text.split(' ').collect::<Vec<_>>()[..] {
        ["+FULLRESYNC", id, offset] => match offset.parse::<i64>() {
            Ok(offset @ 0..) => Answer::Snapshot(Position { id: id.into(), offset: offset as u64 }),
            _ => Answer::Refused(error()),
        },
        ["+CONTINUE"] => Answer::Continue(None),
        ["+CONTINUE", id] => Answer::Continue(Some(id.into())),
        ["-LOADING" | "-NOMASTERLINK" | "-BUSY", ..] => Answer::NotNow(error()),
        _ => Answer::Refused(error()),
    })
}

/// The sentence for `Answer::NotNow`.
pub(super) fn not_now(address: &str, why: &str) -> String {
    format!("{address} has no data to give ({why}); try again later")
}

/// Reads the line before the snapshot.
pub(super) fn snapshot_end(connection: &mut Connection) -> Result<SnapshotEnd, String> {
    let line = next_line(connection)?;
    let end = match line.strip_prefix(b"$EOF:") {
        Some(mark) => mark.try_into().ok().map(SnapshotEnd::AtMark),
        None => line.strip_prefix(b"$").and_then(|text| str::from_utf8(text).ok()?.parse().ok()).map(SnapshotEnd::AfterBytes),
    };
    end.ok_or_else(|| format!("{} sends {} in place of its snapshot; see its log", connection.address(), quoted(&line)))
}

/// While a server prepares a snapshot, it sends an empty line each second.
fn next_line(connection: &mut Connection) -> Result<Vec<u8>, String> {
    loop {
        requests::check_stop()?;
        match connection.line()? {
            [] => {}
            line => return Ok(line.into()),
        }
    }
}

pub(super) const MARK_BYTES: usize = 40;
