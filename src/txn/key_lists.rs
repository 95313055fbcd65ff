//! Divides the commands of a transaction that only repeat themselves for each key, so that no value is copied for them.
//!
//! ```text
//!   MULTI  DEL a b  MGET c d  EXEC   -->   DEL a | DEL b | MGET c | MGET d   -->   their sum | one array
//! ```
//!
//! Lives here: the division, and the joining of the replies. Not here: the execution (`strategies`).

use super::plan::Plan;
use super::{Job, Outcome, replies};
use crate::call::batch::{self, Batch};
use crate::call::words::with_words;
use crate::call::{Answer, Protocol, parse_integer};
use crate::command::Call;
use crate::resp::Element;

/// A transaction whose lists of keys are divided.
pub(super) struct Divided {
    pub batch: Batch,
    /// For each of the client's commands, the number of commands that it has become.
    counts: Vec<usize>,
}

impl Divided {
    /// `None` if the job has no such command, or is executed whole at one coordinator.
    pub(super) fn of(job: &Job<'_>) -> Option<Self> {
        let width_of = |call: Call| match job.registry.spec(call.number)?.name {
            "del" | "unlink" | "exists" | "touch" | "mget" => Some(1),
            "mset" => Some(2),
            _ => None,
        };
        let calls = batch::calls(&job.batch.bytes);
        if job.transaction.is_none()
            || calls.clone().all(|(call, _)| width_of(call).is_none())
            || Plan::of(job).has_one_routing_hash()
        {
            return None;
        }
        let mut divided = Self { batch: Batch::default(), counts: Vec::new() };
        for (call, whole) in calls {
            with_words(whole, call.is_line, |words| {
                let width = width_of(call).filter(|width| words.len() > 1 && (words.len() - 1).is_multiple_of(*width));
                divided.counts.push(width.map_or(1, |width| (words.len() - 1) / width));
                let Some(width) = width else { return divided.batch.push(call, whole) };
                for arguments in words[1..].chunks(width) {
                    let mut framed = Vec::new();
                    words[..1].iter().chain(arguments).for_each(|word| Answer::new(&mut framed, Protocol::Resp2).bulk(word));
                    divided.batch.push(Call { is_line: false, ..call }, &framed);
                }
            });
        }
        Some(divided)
    }

    /// Turns the outcome of `batch` into that of the client's transaction.
    pub(super) fn join(&self, outcome: Outcome) -> Outcome {
        let Outcome::Answered(bytes) = &outcome else { return outcome };
        let Some(answers) = replies::split_array(bytes).filter(|answers| answers.len() == self.counts.iter().sum::<usize>())
        else {
            return outcome;
        };
        let (mut joined, mut rest) = (format!("*{}\r\n", self.counts.len()).into_bytes(), &answers[..]);
        for &count in &self.counts {
            let parts;
            (parts, rest) = rest.split_at(count);
            joined.extend(join(parts));
        }
        Outcome::Answered(joined)
    }
}

/// The reply of one command from those of its parts: the first error, a sum, one array, or `OK`.
fn join(parts: &[Vec<u8>]) -> Vec<u8> {
    match (parts.iter().find(|part| replies::is_error(part)), Element::first(&parts[0])) {
        (Some(error), _) => error.clone(),
        _ if parts.len() == 1 => parts[0].clone(),
        (None, Some(Element::Integer(_))) => {
            let sum: i64 = parts.iter().filter_map(|part| parse_integer(Element::first(part)?.as_number()?)).sum();
            format!(":{sum}\r\n").into_bytes()
        }
        (None, Some(Element::Array(_))) => {
            let values = parts.iter().flat_map(|part| replies::split_array(part).unwrap_or_default());
            std::iter::once(format!("*{}\r\n", parts.len()).into_bytes()).chain(values).flatten().collect()
        }
        (None, _) => parts[0].clone(),
    }
}
