//! The commands about the node that the control thread answers at once, from figures and tables.
//!
//! Lives here: the commands of a few lines. Not here: the choice between the commands (`dispatch`), walks over keys (`keyspace`).

pub mod access;
mod arguments;
pub mod clients;
pub(in crate::node) mod cluster;
pub mod commands;
pub mod config;
pub(super) mod disk;
pub mod info;
pub(in crate::node) mod scripts;
pub(in crate::node) mod sentinel;
pub(crate) mod slow;
mod traffic;
pub(in crate::node) mod transfer;
pub(super) mod unsupported;

use super::{Done, NO_INTEGER, SYNTAX};
use crate::call::{Answer, parse_integer};
use crate::node::options::Durability;
use crate::node::start::ending::Ending;
use crate::node::state::NodeState;

/// `TIME`.
pub(super) fn time(answer: &mut Answer<'_>) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    answer.array(2);
    answer.bulk(now.as_secs().to_string().as_bytes());
    answer.bulk(now.subsec_micros().to_string().as_bytes());
}

/// `ROLE`: to clients, every node is a master without replicas.
pub(super) fn role(answer: &mut Answer<'_>) {
    answer.array(3);
    answer.bulk(b"master");
    answer.integer(0);
    answer.array(0);
}

/// `WAIT numreplicas timeout`: answered at once, with the copies that a write has when it is acknowledged.
pub(super) fn wait(node: &NodeState, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    parse_integer(words[0]).ok_or(NO_INTEGER)?;
    let timeout_ms = parse_integer(words[1]).ok_or("ERR timeout is not an integer or out of range")?;
    if timeout_ms < 0 {
        return Err("ERR timeout is negative".into());
    }
    answer.integer(info::copies_elsewhere(node) as i64);
    Ok(())
}

/// `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]`: the stop that SIGTERM begins, without its delay. The client gets no answer.
pub(super) fn shutdown(node: &NodeState, words: &[&[u8]]) -> Done {
    let has = |option: &str| words.iter().any(|word| word.eq_ignore_ascii_case(option.as_bytes()));
    let known = ["nosave", "save", "now", "force", "abort"].into_iter().filter(|option| has(option));
    if known.count() != words.len() || (has("save") && has("nosave")) || (has("abort") && words.len() > 1) {
        return Err(SYNTAX.into());
    }
    let settings = node.persistence.settings();
    match () {
        () if has("abort") => return Err("ERR No shutdown in progress.".into()),
        () if !node.options.shutdown_enabled => {
            return Err("ERR SHUTDOWN is disabled on this node; start it with --enable_shutdown, or send it SIGTERM".into());
        }
        () if has("save") && settings.durability == Durability::None && !settings.has_log => {
            return Err("ERR a node without --durability saves nothing when it stops; send SAVE, then SHUTDOWN".into());
        }
        () => node.ring.end(Ending::Shutdown),
    }
    Ok(())
}

/// `DEBUG SLEEP`, for tests of clients.
#[cfg(feature = "debugtime")]
pub(super) fn debug(words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    match words {
        [_, word, seconds] if word.eq_ignore_ascii_case(b"sleep") => {
            let seconds = crate::call::parse_double(seconds).ok_or("ERR value is not a valid float")?;
            std::thread::sleep(std::time::Duration::from_secs_f64(seconds.clamp(0.0, 60.0)));
            answer.ok();
            Ok(())
        }
        _ => Err(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try DEBUG HELP.",
            crate::runtime::connection::redis::identity::shown(words[1])
        )),
    }
}

#[cfg(not(feature = "debugtime"))]
pub(super) fn debug(_: &[&[u8]], _: &mut Answer<'_>) -> Done {
    Err("ERR DEBUG command not allowed. It is for tests, in programs that are built with the feature debugtime.".into())
}
