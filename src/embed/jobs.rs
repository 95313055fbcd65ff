//! Jobs as a program adds and calls them, and the home of a key.
//!
//! Lives here: the words of these commands, and [`Home`]. Not here: the jobs themselves (`call::jobs`).

use super::{Error, Reply};
use crate::call::jobs::NamedJob;
use crate::node::options::Config;

/// The node that coordinates a key, and so runs its jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Home {
    /// Its id in the ring.
    pub node: String,
    /// Where it listens: `HOST:PORT`. Empty for a standalone node that listens nowhere.
    pub address: String,
    /// Its option `note`. `None` if it has none, or could not be asked.
    pub note: Option<String>,
}

/// The answer to `JOB HOME`.
pub(super) fn home(reply: Reply) -> Result<Home, Error> {
    let Some([_, node, _, address, _, note]) = reply.as_array() else { return Err(Error::garbled()) };
    let text = |reply: &Reply| reply.as_str().map(String::from);
    let (node, address) = text(node).zip(text(address)).ok_or_else(Error::garbled)?;
    Ok(Home { node, address, note: text(note) })
}

pub(super) fn add(config: &mut Config, job: NamedJob) -> Result<(), String> {
    config.jobs.jobs.push(job);
    NamedJob::check(&config.jobs.jobs)
}

/// The words of `JOB RUN`, or of `JOB RUNKEYS` for any other number of keys.
pub(super) fn words(
    name: &str,
    keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    arguments: impl IntoIterator<Item = impl AsRef<[u8]>>,
) -> Vec<Vec<u8>> {
    let keys: Vec<Vec<u8>> = keys.into_iter().map(|key| key.as_ref().into()).collect();
    let front: Vec<Vec<u8>> = match keys.len() {
        1 => vec!["JOB".into(), "RUN".into(), name.into()],
        count => vec!["JOB".into(), "RUNKEYS".into(), name.into(), count.to_string().into()],
    };
    front.into_iter().chain(keys).chain(arguments.into_iter().map(|argument| argument.as_ref().into())).collect()
}
