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

use std::collections::BTreeSet;

use super::{Body, calls_of, write_command};
use crate::call::batch::Batch;
use crate::call::scripts::{Request, Source, is_script};
use crate::call::words::with_words;
use crate::command::{Call, Command, Value, Verb};
use crate::engine::Engine;

/// Whether a body of this node names a script by a SHA whose text this node has.
pub(in crate::ordered) fn can_add_texts(body: &[u8], engine: &Engine) -> bool {
    Body::read(body).is_some_and(|body| shas_of(&body.command, engine).any(|sha| is_known(sha, engine)))
}

/// Whether a body of any node names a script by a SHA that this node does not know.
pub(in crate::ordered) fn lacks_text(body: &[u8], engine: &Engine) -> bool {
    let has_unknown = |command: &Command<'_>| shas_of(command, engine).any(|sha| !is_known(sha, engine));
    Body::read(body).is_some_and(|body| body.with_own(engine.registry(), has_unknown) == Ok(true))
}

/// Returns a body of this node with `EVAL` in place of the first `EVALSHA` of each script that it knows.
pub(in crate::ordered) fn with_texts(bytes: &[u8], engine: &Engine) -> Option<Vec<u8>> {
    let Body { head, command, framing, .. } = Body::read(bytes)?;
    let with_text = |call: Call, words: &[u8]| engine.scripts().with_text(engine.registry(), call, words);
    let (call, words) = match (command.verb, command.value) {
        (Verb::Call(exec @ Call { number: Call::EXEC, .. }), _) => {
            let (mut batch, mut shas) = (Batch::default(), BTreeSet::new());
            for (call, words) in calls_of(&command) {
                match sha_of(call, words, engine).filter(|sha| shas.insert(*sha)).and_then(|_| with_text(call, words)) {
                    Some((call, words)) => batch.push(call, &words),
                    None => batch.push(call, words),
                }
            }
            (exec, batch.bytes)
        }
        (Verb::Call(call), Value::Bytes(words)) => with_text(call, words)?,
        _ => return None,
    };
    let mut body = head.to_vec();
    write_command(&Command { verb: Verb::Call(call), value: Value::Bytes(&words), ..command }, &framing, &mut body);
    Some(body)
}

fn shas_of<'a>(command: &Command<'a>, engine: &Engine) -> impl Iterator<Item = &'a [u8]> {
    calls_of(command).filter_map(|(call, words)| sha_of(call, words, engine))
}

fn sha_of<'a>(call: Call, words: &'a [u8], engine: &Engine) -> Option<&'a [u8]> {
    engine.registry().spec(call.number).filter(|spec| is_script(spec))?;
    with_words(words, call.is_line, |words| match Request::of(words).ok()?.source {
        Source::Sha(sha) => Some(sha),
        Source::Text(_) => None,
    })
}

fn is_known(sha: &[u8], engine: &Engine) -> bool {
    engine.scripts().with(engine.registry(), Source::Sha(sha), |_| ()).is_ok()
}
