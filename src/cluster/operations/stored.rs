//! The command of a request under way, in the form in which it travels.
//!
//! Lives here: its bytes. Not here: the request (`operations`), the codec (`peer::frame`).

use std::sync::Arc;

use crate::arena::Body;
use crate::command::{Command, Value};
use crate::peer::frame::{self, Execute, FrameError};
use crate::protocol::Head;

/// A command that outlives its connection's buffer: one vector, used again and again.
#[derive(Clone, Default)]
pub struct StoredCommand {
    /// The command as it travels (`frame::write_execute`), then its value if that is small.
    bytes: Vec<u8>,
    meta_bytes: usize,
    body: Option<Arc<Body>>,
}

impl StoredCommand {
    /// Keeps a command in place of the one before.
    pub fn keep(&mut self, command: &Command<'_>, framing: Head, words: &[u8]) {
        self.clear();
        frame::write_execute(command, framing.to_bytes(), words, &mut self.bytes);
        self.meta_bytes = self.bytes.len();
        match command.value {
            Value::Body(body) => self.body = Some(body.clone()),
            value => value.each_slice(|slice| self.bytes.extend_from_slice(slice)),
        }
    }

    /// Bytes that are kept.
    pub fn bytes_count(&self) -> usize {
        self.bytes.len()
    }

    /// Forgets the command.
    pub fn clear(&mut self) {
        self.bytes.clear();
        (self.meta_bytes, self.body) = (0, None);
    }

    /// The command as it travels, without its value.
    pub fn meta(&self) -> &[u8] {
        &self.bytes[..self.meta_bytes]
    }

    /// Its value.
    pub fn value(&self) -> Value<'_> {
        match &self.body {
            Some(body) => Value::Body(body),
            None => Value::Bytes(&self.bytes[self.meta_bytes..]),
        }
    }

    /// The command again.
    ///
    /// # Errors
    /// None was kept.
    pub fn execute(&self) -> Result<Execute<'_>, FrameError> {
        frame::read_execute(self.meta(), self.value())
    }
}
