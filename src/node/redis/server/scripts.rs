//! `SCRIPT LOAD`, `EXISTS`, `SHOW`, `FLUSH`, `KILL` and `DEBUG`.
//!
//! In a ring, `LOAD` and `FLUSH` are told to the other nodes before the client hears the answer. A node that misses a script
//! answers `NOSCRIPT`, which clients mend by sending the text.
//!
//! Lives here: these answers. Not here: the receiving node (`rpc_server`), the table (`call::scripts`), the interpreter (`script`).

use crate::call::builtin::query::Script;
use crate::call::scripts::{NO_SCRIPT, sha_of};
use crate::call::{Answer, Fault, OUT_OF_MEMORY};
use crate::node::control::rpc::{self, Request};
use crate::node::redis::keyspace::Keyspace;
use crate::node::redis::{Done, Refusal};
use crate::script;

pub(crate) fn answer(keyspace: &Keyspace, query: Script, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let scripts = &keyspace.cores.shared.services.scripts;
    match query {
        Script::Load => {
            let (text, sha) = (words[0], sha_of(words[0]));
            script::check(scripts, text).map_err(refusal)?;
            scripts.add(keyspace.registry, text, true).map_err(refusal)?;
            // Also a known script: the client may have got `NOSCRIPT` from another node, which has restarted.
            tell_others(keyspace, Request::LoadScript(text));
            answer.bulk(&sha);
        }
        Script::Exists => {
            answer.array(words.len());
            words.iter().for_each(|sha| answer.flag(scripts.find(sha).is_some()));
        }
        Script::Show => answer.bulk(&scripts.find(words[0]).ok_or_else(|| refusal(NO_SCRIPT))?.text),
        Script::Debug if words[0].eq_ignore_ascii_case(b"no") => answer.ok(),
        Script::Debug => return Err("ERR there is no debugger for scripts; use redis.log, or MONITOR".into()),
        Script::Flush => {
            let is_mode = |word: &&[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
            if words.len() > 1 || !words.iter().all(is_mode) {
                return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
            }
            scripts.flush();
            tell_others(keyspace, Request::FlushScripts);
            answer.ok();
        }
        Script::Kill => {
            scripts.runs.kill()?;
            answer.ok();
        }
    }
    Ok(())
}

fn tell_others(keyspace: &Keyspace, request: Request<'_>) {
    let Some((view, client)) = keyspace.published.view().zip(keyspace.rpc_client()) else { return };
    client.call_all(rpc::other_addresses(&view), request);
}

fn refusal(fault: Fault) -> Refusal {
    match fault {
        Fault::Line(line) => line.into(),
        Fault::Text(text) => text,
        _ => OUT_OF_MEMORY.into(),
    }
}
