//! Words between nodes: how two of them begin to talk, and the frames that they exchange.
//!
//! ```text
//!   handshake:  who are you?  -->  frames, in both directions:  stream (bytes to frames)  -->  frame (typed, with checked numbers)
//!   agreement:  what can both do?
//!   multiplex:  envelopes around those bytes, so that the connections to one node share sends
//! ```
//!
//! Sans-io and without items: bytes alone. What a core does with them, with its items beside it, is in `cluster`.
//!
//! Lives here: the language of nodes. Not here: decisions about a request (`cluster`), sockets (`runtime::connection::peer`).

pub mod agreement;
pub mod frame;
pub mod handshake;
pub(crate) mod multiplex;
pub(crate) mod near_cache;
pub(crate) mod refusal;
pub(crate) mod relay;
pub mod stream;
