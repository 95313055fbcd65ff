//! Reads the replies of a node element by element, so that none has to fit into memory.
//!
//! Lives here: the shapes that an export expects, and the sentences for others. Not here: the framing (`connection`).

use std::io::{BufRead, ErrorKind, Read};

use crate::limits::ITEM_BYTES_MAX;
use crate::node::tools::transfer::connection::{Connection, Endpoint, Header};
use crate::node::tools::transfer::quoted;

pub(in crate::node::tools::transfer) struct Link {
    pub connection: Connection,
    database: u8,
    /// The first failure to send. The next read reports it.
    failure: Option<String>,
}

/// The beginning of a reply.
pub(in crate::node::tools::transfer) enum Head {
    Status(Vec<u8>),
    Error(String),
    Number(i64),
    Null,
    /// This many bytes follow.
    Text(u64),
    /// This many replies follow.
    Array(u64),
}

impl Link {
    pub fn log_in(node: &Endpoint) -> Result<Self, String> {
        Ok(Self { connection: Connection::log_in(node)?, database: 0, failure: None })
    }

    /// No reply may be outstanding.
    pub fn select(&mut self, database: u8) -> Result<(), String> {
        if std::mem::replace(&mut self.database, database) != database {
            self.send(&[b"SELECT", database.to_string().as_bytes()]);
            self.text()?;
        }
        Ok(())
    }

    pub fn send(&mut self, words: &[&[u8]]) {
        if self.failure.is_none() {
            self.failure = self.connection.send(words).err();
        }
    }

    pub fn head_or_error(&mut self) -> Result<Head, String> {
        self.failure.clone().map_or(Ok(()), Err)?;
        Ok(match self.connection.header()? {
            Header::Status(text) => Head::Status(text.into()),
            Header::Error(text) => Head::Error(String::from_utf8_lossy(text).into()),
            Header::Integer(number) => Head::Number(number),
            Header::Null => Head::Null,
            Header::Bulk(size) => Head::Text(size),
            Header::Array(count) => Head::Array(count as u64),
        })
    }

    pub fn head(&mut self) -> Result<Head, String> {
        match self.head_or_error()? {
            Head::Error(text) => Err(self.refusal(&text)),
            head => Ok(head),
        }
    }

    /// `None` if a client has deleted the key or its group meanwhile, or has made a key of another type.
    pub fn head_if_present(&mut self) -> Result<Option<Head>, String> {
        match self.head_or_error()? {
            Head::Error(text) if ["WRONGTYPE", "NOGROUP", "ERR no such key"].iter().any(|code| text.starts_with(code)) => {
                Ok(None)
            }
            Head::Error(text) => Err(self.refusal(&text)),
            Head::Null => Ok(None),
            head => Ok(Some(head)),
        }
    }

    pub fn number(&mut self) -> Result<i64, String> {
        if let Head::Number(number) = self.head()? { Ok(number) } else { Err(self.unexpected()) }
    }

    /// The count of an array's elements.
    pub fn array(&mut self) -> Result<u64, String> {
        if let Head::Array(count) = self.head()? { Ok(count) } else { Err(self.unexpected()) }
    }

    /// A reply that is no array. A number comes in digits, and a null is empty.
    pub fn text(&mut self) -> Result<Vec<u8>, String> {
        match self.head()? {
            Head::Status(text) => Ok(text),
            Head::Text(size) if size <= 2 * ITEM_BYTES_MAX as u64 => self.bytes(size),
            Head::Number(number) => Ok(number.to_string().into()),
            Head::Null => Ok(Vec::new()),
            _ => Err(self.unexpected()),
        }
    }

    /// The values of these names in an array of names and values.
    pub fn map<const N: usize>(&mut self, names: [&str; N]) -> Result<[Vec<u8>; N], String> {
        let count = self.array()?;
        self.pick(count, names)
    }

    /// The same behind the array's head.
    pub fn pick<const N: usize>(&mut self, count: u64, names: [&str; N]) -> Result<[Vec<u8>; N], String> {
        let mut values = names.map(|_| Vec::new());
        for _ in 0..count / 2 {
            let name = self.text()?;
            match names.iter().position(|wanted| wanted.as_bytes() == name) {
                Some(index) => values[index] = self.text()?,
                None => _ = self.connection.skip_reply()?,
            }
        }
        Ok(values)
    }

    /// The bytes behind `Head::Text`.
    pub fn bytes(&mut self, size: u64) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::with_capacity(size as usize);
        self.connection.copy_bulk(size, &mut bytes).map(|()| bytes)
    }

    /// The same, piece by piece.
    pub fn copy(&mut self, size: u64, take: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
        copy_value(&mut self.connection, size, take)
    }

    pub fn refusal(&self, error: &str) -> String {
        let remedy = match error.split(' ').next() {
            Some("NOPERM") => "give a user that may run all commands on all keys, except the administrative ones",
            Some("OOM") => "raise its --memory_size",
            _ if error.contains("disabled") => "start it without --disable_dumping",
            _ => "check the node, and try again",
        };
        format!("{} answers {}; {remedy}", self.connection.address(), quoted(error.as_bytes()).replace("\\'", "'"))
    }

    pub fn unexpected(&self) -> String {
        format!("{} sends a reply of an unknown form; use the pbcache program of its release", self.connection.address())
    }
}

/// Gives `take` the next `size` bytes, and reads the line end that both protocols have behind a value.
pub(in crate::node::tools::transfer) fn copy_value(
    connection: &mut Connection,
    mut size: u64,
    mut take: impl FnMut(&[u8]) -> Result<(), String>,
) -> Result<(), String> {
    while size > 0 {
        let piece = match connection.fill_buf() {
            Ok([]) => return Err(connection.broken(&ErrorKind::UnexpectedEof.into())),
            Ok(bytes) => &bytes[..bytes.len().min(size as usize)],
            Err(error) => return Err(connection.broken(&error)),
        };
        let count = piece.len();
        take(piece)?;
        connection.consume(count);
        size -= count as u64;
    }
    connection.read_exact(&mut [0; 2]).map_err(|error| connection.broken(&error))
}
