//! Commands behind `MULTI` that the connection executes itself, once the commands on keys have succeeded.
//!
//! Lives here: which these are, and their step. Not here: their execution (`runtime::connection::postponed`).

use super::answer::Form;
use super::{Conversation, Head, Stage, framing};
use crate::call::Spec;
use crate::command::{Control, Question};
use crate::protocol::{Session, State, Step};

/// Whether a command of the registry is such a one. Those that change how later commands are answered or tracked are not: they would come too late.
pub(super) fn is_postponed(spec: &Spec) -> bool {
    let is_about_others = ["client|tracking", "client|caching"].contains(&spec.name);
    !is_about_others && ["client|", "pubsub|", "cluster|"].iter().any(|family| spec.name.starts_with(family))
}

/// The step of such a command: a question, while the transaction stays open.
#[cold]
pub(super) fn step<'a>(
    session: &mut Session,
    conversation: Conversation,
    name: &'static str,
    (words, is_line): (&'a [u8], bool),
    quiet: bool,
    consumed: usize,
) -> Step<'a> {
    let (is_resp3, database) = (conversation.resp3, conversation.database);
    session.state = State::Resp(Conversation { stage: Stage::Start, ..conversation });
    let control = Control::Server(Question { name, words, is_line, is_resp3, database });
    Step::Control { control, framing: framing(Head::new(Form::Raw, is_resp3, quiet), b""), consumed }
}
