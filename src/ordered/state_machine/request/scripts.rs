//! Lets a request name its scripts by SHA, although the leader may not know them. A script of BullMQ has up to 40 KB.
//!
//! ```text
//!   origin --EVALSHA, "I have the text"--> leader --knows it--> executes
//!      '<---------------NeedsTexts--------------'
//!      '---EVAL, in the same place of the order-->  knows it from now on
//! ```
//!
//! Lives here: the SHAs in a body, and its form with texts. Not here: when that form is sent (`client`), the node's scripts
//! (`call::scripts`).

use super::{Body, calls_of, write_command};
use crate::call::scripts::{Source, Texts, named_sha};
use crate::command::{Call, Command, Value, Verb};
use crate::engine::Engine;

/// The scripts of this node that one of its bodies names by their SHA.
pub(in crate::ordered) fn texts_of(body: &[u8], engine: &Engine) -> Texts {
    Body::read(body).map(|body| engine.scripts().named_by(engine.registry(), calls_of(&body.command))).unwrap_or_default()
}

/// Whether a body of any node names a script by a SHA that this node does not know.
pub(in crate::ordered) fn lacks_text(body: &[u8], engine: &Engine) -> bool {
    let registry = engine.registry();
    let is_unknown = |sha: &[u8]| engine.scripts().with(registry, Source::Sha(sha), |_| ()).is_err();
    let has_unknown =
        |command: &Command<'_>| calls_of(command).any(|(call, words)| named_sha(registry, call, words).is_some_and(is_unknown));
    Body::read(body).is_some_and(|body| body.with_own(registry, has_unknown) == Ok(true))
}

/// Returns a body of this node with `EVAL` in place of the first `EVALSHA` of each of these scripts.
pub(in crate::ordered) fn with_texts(bytes: &[u8], texts: &Texts, engine: &Engine) -> Option<Vec<u8>> {
    let Body { head, command, framing, .. } = Body::read(bytes)?;
    let (call, words) = match (command.verb, command.value) {
        (Verb::Call(exec @ Call { number: Call::EXEC, .. }), _) => {
            (exec, texts.put_into_batch(engine.registry(), calls_of(&command)).bytes)
        }
        (Verb::Call(call), Value::Bytes(words)) => texts.put_into_call(engine.registry(), call, words)?,
        _ => return None,
    };
    let mut body = head.to_vec();
    write_command(&Command { verb: Verb::Call(call), value: Value::Bytes(&words), ..command }, &framing, &mut body);
    Some(body)
}
