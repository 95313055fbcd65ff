//! Reads the replies of a node element by element, so that none has to fit into memory.
//!
//! Lives here: the shapes that an export expects, and the sentences for others. Not here: the framing (`connection`).

use crate::limits::ITEM_BYTES_MAX;
use crate::node::tools::transfer::connection::{Connection, Endpoint, Header, is_about_changed_key};
use crate::node::tools::transfer::quoted;
use crate::resp::errors::{ErrorCode, ErrorKind};

pub(in crate::node::tools::transfer) struct Link {
    pub connection: Connection,
    database: u8,
    /// The first failure to send. The next read reports it.
    failure: Option<String>,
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

    pub fn header_or_error(&mut self) -> Result<Header, String> {
        self.failure.clone().map_or(Ok(()), Err)?;
        self.connection.header()
    }

    pub fn header(&mut self) -> Result<Header, String> {
        match self.header_or_error()? {
            Header::Error(text) => Err(self.refusal(&text)),
            header => Ok(header),
        }
    }

    /// `None` if a client has deleted the key or its group meanwhile, or has made a key of another type.
    pub fn header_if_present(&mut self) -> Result<Option<Header>, String> {
        match self.header_or_error()? {
            Header::Error(text) if is_about_changed_key(&text) => Ok(None),
            Header::Error(text) => Err(self.refusal(&text)),
            Header::Null => Ok(None),
            header => Ok(Some(header)),
        }
    }

    pub fn number(&mut self) -> Result<i64, String> {
        if let Header::Integer(number) = self.header()? { Ok(number) } else { Err(self.unexpected()) }
    }

    /// The count of an array's elements.
    pub fn array(&mut self) -> Result<usize, String> {
        if let Header::Array(count) = self.header()? { Ok(count) } else { Err(self.unexpected()) }
    }

    /// A reply that is no array. A number comes in digits, and a null is empty.
    pub fn text(&mut self) -> Result<Vec<u8>, String> {
        match self.header()? {
            Header::Status => Ok(self.connection.status().into()),
            Header::Bulk(size) if size <= 2 * ITEM_BYTES_MAX as u64 => self.connection.bulk(size),
            Header::Integer(number) => Ok(number.to_string().into()),
            Header::Null => Ok(Vec::new()),
            _ => Err(self.unexpected()),
        }
    }

    /// The values of these names in an array of names and values.
    pub fn map<const N: usize>(&mut self, names: [&str; N]) -> Result<[Vec<u8>; N], String> {
        let count = self.array()?;
        self.pick(count, names)
    }

    /// The values of these names in an array whose header, with `count`, was read.
    pub fn pick<const N: usize>(&mut self, count: usize, names: [&str; N]) -> Result<[Vec<u8>; N], String> {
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

    pub fn refusal(&self, error: &str) -> String {
        let remedy = match ErrorCode::of(error.as_bytes()).kind {
            ErrorKind::NoPermission => "give a user that may run all commands on all keys, except the administrative ones",
            ErrorKind::OutOfMemory => "raise its --memory_size",
            _ if error.contains("disabled") => "start it without --disable_dumping",
            _ => "check the node, and try again",
        };
        format!("{} answers {}; {remedy}", self.connection.address(), quoted(error.as_bytes()).replace("\\'", "'"))
    }

    pub fn unexpected(&self) -> String {
        format!("{} sends a reply of an unknown form; use the pbcache program of its release", self.connection.address())
    }
}
