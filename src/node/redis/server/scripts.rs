//! `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
//!
//! Lives here: their answers. Not here: the table of scripts (`call::scripts`), the interpreter (`types::script`).

use std::sync::Arc;

use crate::call::query::Script;
use crate::call::scripts::Scripts;
use crate::call::{Answer, Fault, Registry};
use crate::node::redis::{Done, Refusal};
use crate::types::script;

pub(crate) fn answer(
    scripts: &Arc<Scripts>,
    registry: &Registry,
    query: Script,
    words: &[&[u8]],
    answer: &mut Answer<'_>,
) -> Done {
    match query {
        Script::Load => {
            script::check(scripts, words[0]).map_err(refusal)?;
            answer.bulk(&scripts.add(registry, words[0], true).map_err(refusal)?.sha);
        }
        Script::Exists => {
            answer.array(words.len());
            words.iter().for_each(|sha| answer.flag(scripts.find(sha).is_some()));
        }
        Script::Flush => {
            let is_mode = |word: &&[u8]| word.eq_ignore_ascii_case(b"async") || word.eq_ignore_ascii_case(b"sync");
            if words.len() > 1 || !words.iter().all(is_mode) {
                return Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into());
            }
            scripts.flush();
            answer.ok();
        }
        Script::Kill => {
            scripts.runs.kill().map_err(refusal)?;
            answer.ok();
        }
    }
    Ok(())
}

fn refusal(fault: Fault) -> Refusal {
    match fault {
        Fault::Line(line) => line.into(),
        Fault::Text(text) => text,
        _ => crate::call::OUT_OF_MEMORY.into(),
    }
}
