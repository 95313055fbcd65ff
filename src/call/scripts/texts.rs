//! Replaces `EVALSHA` with `EVAL` in requests for a node that may not know the script.
//!
//! Lives here: the scripts that a request holds, and that rewriting. Not here: the node's scripts (`scripts`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Request, Script, Sha, Source, is_script, parse_sha};
use crate::call::batch::Batch;
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, Registry};
use crate::command::Call;

/// The scripts that one request names by their SHA. They stay here even if the node evicts them.
#[derive(Default)]
pub(crate) struct Texts(BTreeMap<Sha, Arc<Script>>);

impl Texts {
    pub(super) fn add(&mut self, script: &Arc<Script>) {
        self.0.entry(script.sha).or_insert_with(|| script.clone());
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The same command with the text in place of its SHA. `None` unless it names one of these scripts.
    pub fn put_into_call(&self, registry: &Registry, call: Call, words: &[u8]) -> Option<(Call, Vec<u8>)> {
        spell(self.script_of(registry, call, words)?, registry, call, words)
    }

    /// The same commands with each text in place of the first use of its SHA. They must go to one node together.
    pub fn put_into_batch<'a>(&self, registry: &Registry, calls: impl Iterator<Item = (Call, &'a [u8])>) -> Batch {
        let (mut batch, mut spelled) = (Batch::default(), BTreeSet::new());
        for (call, words) in calls {
            let script = self.script_of(registry, call, words).filter(|script| spelled.insert(script.id));
            match script.and_then(|script| spell(script, registry, call, words)) {
                Some((call, words)) => batch.push(call, &words),
                None => batch.push(call, words),
            }
        }
        batch
    }

    fn script_of(&self, registry: &Registry, call: Call, words: &[u8]) -> Option<&Script> {
        self.0.get(&parse_sha(named_sha(registry, call, words)?)?).map(Arc::as_ref)
    }
}

/// The SHA in an `EVALSHA` or `EVALSHA_RO`; `None` for any other command.
pub(crate) fn named_sha<'a>(registry: &Registry, call: Call, words: &'a [u8]) -> Option<&'a [u8]> {
    registry.spec(call.number).filter(|spec| is_script(spec))?;
    with_words(words, call.is_line, |words| match Request::of(words).ok()?.source {
        Source::Sha(sha) => Some(sha),
        Source::Text(_) => None,
    })
}

fn spell(script: &Script, registry: &Registry, call: Call, words: &[u8]) -> Option<(Call, Vec<u8>)> {
    with_words(words, call.is_line, |words| {
        let name = if Request::of(words).ok()?.is_read_only { "eval_ro" } else { "eval" };
        let mut framed = Vec::new();
        let mut answer = Answer::new(&mut framed, Protocol::Resp2);
        [name.as_bytes(), &script.text].iter().chain(&words[2..]).for_each(|word| answer.bulk(word));
        Some((Call { number: registry.find(name)?, is_line: false, ..call }, framed))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::batch::calls;
    use crate::call::scripts::Scripts;

    /// Symptom: `NOSCRIPT` for a script that was known when its request came. Cause: its text was looked up only when a leader
    /// asked. Cure: the request holds it.
    #[test]
    fn a_request_keeps_its_script_and_carries_the_text_once() {
        let (scripts, registry, mut batch) = (Scripts::default(), crate::types::built_in(), Batch::default());
        let sha = String::from_utf8(scripts.add(registry, b"return 1", false).unwrap().sha.to_ascii_uppercase()).unwrap();
        let call = Call { number: registry.find("evalsha").unwrap(), ..Call::default() };
        let by_sha = format!("$7\r\nevalsha\r\n$40\r\n{sha}\r\n$1\r\n0\r\n");
        (0..2).for_each(|_| batch.push(call, by_sha.as_bytes()));
        let texts = scripts.named_by(registry, calls(&batch.bytes));
        scripts.flush();
        let sent = texts.put_into_batch(registry, calls(&batch.bytes));
        let sent: Vec<_> = calls(&sent.bytes).map(|(_, words)| String::from_utf8_lossy(words)).collect();
        assert_eq!(sent, ["$4\r\neval\r\n$8\r\nreturn 1\r\n$1\r\n0\r\n", &by_sha]);
        assert!(scripts.named_by(registry, calls(&batch.bytes)).is_empty());
    }
}
