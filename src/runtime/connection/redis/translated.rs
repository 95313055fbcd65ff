//! Executes an HTTP or meta request as the Redis command that serves it.
//!
//! Lives here: the buffer for the command's arguments, and its dispatch. Not here: translating the arguments and the reply
//! (`protocol::routed`).

use std::cell::Cell;

use super::long_request;
use crate::buffer::Buffer;
use crate::call::{Fault, flag};
use crate::command::{Command, Control, Error, Question, Reply, Value, Verb};
use crate::limits;
use crate::protocol::{Framing, routed};
use crate::runtime::connection::client::{ClientState, Requester};
use crate::runtime::connection::dispatch::{self, Outcome};
use crate::runtime::context::Context;

/// Translates a request to its Redis command, and executes that or sends it on.
pub(in crate::runtime::connection) fn execute(
    client: &mut ClientState,
    requester: &Requester<'_>,
    command: &Command<'_>,
    framing: &Framing<'_>,
    context: &mut Context,
    output: &mut Buffer,
) -> Outcome {
    match long_request::admit_translated(client, command.value.len(), context) {
        Ok(()) => {}
        Err(Fault::Busy) => return Outcome::Blocked,
        Err(_) => {
            client.answer(framing, command.key.bytes, &Reply::Error(Error::OutOfMemory), output);
            return Outcome::Done;
        }
    }
    with_buffer(|buffer| {
        let (command, framing) = match routed::spell(&context.protocol, command, framing, buffer) {
            Ok(spelled) => spelled,
            Err(error) => {
                client.answer(framing, command.key.bytes, &Reply::Error(error), output);
                return Outcome::Done;
            }
        };
        if let (Verb::Call(call), Value::Bytes(words)) = (command.verb, command.value)
            && let Some(spec) = context.protocol.registry.spec(call.number).filter(|spec| spec.flags & flag::SERVER != 0)
        {
            let question = Question { name: spec.name, words, is_line: false, is_resp3: true, database: call.database };
            return dispatch::ask_control(client, requester, &Control::Server(question), &framing, context);
        }
        dispatch::execute(client, requester, &command, &framing, context, output)
    })
}

/// Runs `with` on this thread's reusable buffer, so that short arguments need no allocation.
pub(in crate::runtime::connection) fn with_buffer<T>(with: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    thread_local!(static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) });
    let mut buffer = BUFFER.take();
    let result = with(&mut buffer);
    if buffer.capacity() <= 4 * limits::INLINE_VALUE_BYTES_MAX {
        BUFFER.set(buffer);
    }
    result
}
