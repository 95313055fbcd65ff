//! Long, unfinished requests on a core that buffers too many of them.
//!
//! Lives here: which request is refused, and the words in each protocol. Not here: the count of buffered input (`connection`).

use std::cell::Cell;

use super::super::context::Context;
use super::Connection;
use crate::buffer::Buffer;
use crate::limits;
use crate::protocol::http::GivenUp;

thread_local! {
    /// The unparsed requests among this core's `Context::held_bytes`. Not a field there: users may build a `Context` field by field.
    static INPUT_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// A connection's counted input has changed its length.
pub(super) fn count_input(old_bytes: usize, new_bytes: usize) {
    INPUT_BYTES.set((INPUT_BYTES.get() + new_bytes).saturating_sub(old_bytes));
}

/// Whether this core holds more unparsed requests than it may.
pub(super) fn is_crowded() -> bool {
    INPUT_BYTES.get() > limits::HELD_BYTES_MAX
}

/// A request that is long and not complete, on a core that holds too much already: it ends here, as on memcached.
#[inline]
pub(super) fn refuse_long_request(connection: &mut Connection, context: &Context, output: &mut Buffer) {
    connection.count_held(context);
    if !is_crowded() {
        return;
    }
    // A head that is long and not whole carries no value: it is not waited for while others are.
    let is_head =
        connection.session.is_http() && connection.receiving.is_none() && !connection.session.awaits_value(&connection.input);
    let short_bytes = if is_head { limits::LINE_BYTES_MAX } else { limits::INPUT_SHORT_BYTES };
    if connection.held > short_bytes {
        if connection.session.is_http() && connection.replies.is_empty() {
            connection.session.give_up(GivenUp::Crowded, output);
            connection.lingers = true;
            // Others wait for this room, not for the end of this connection.
            (connection.receiving, connection.input) = (None, Vec::new());
            connection.count_held(context);
        } else if connection.session.is_resp() {
            let has_turn = connection.replies.is_empty() && !connection.replies.are_gathering();
            output.put(if has_turn { RESP_REFUSED } else { b"" });
        } else if !connection.session.is_binary() && connection.replies.is_empty() {
            output.put(b"SERVER_ERROR out of memory reading request\r\n");
        }
        connection.closing = true;
    }
}

const RESP_REFUSED: &[u8] =
    b"-ERR out of memory reading request: a core buffers at most 8 MB of unfinished requests; send shorter commands\r\n";
