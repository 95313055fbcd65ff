//! A live Redis or Valkey as the source of an import: a server, a replica, or all masters of a cluster.
//!
//! ```text
//!   once       `psync`: a snapshot, as for a replica      or, where that is forbidden, `scan`: SCAN and DUMP
//!   --follow   `link`: snapshot and commands into a `queue` --> `stream`: to the node --> `switch`: compare, pause, compare
//! ```
//!
//! Lives here: the import that reads once, and `--check`. Not here: the course of `--follow` (`follow`), the servers (`source`).

mod cluster;
mod fingerprint;
mod follow;
mod key_list;
mod link;
mod psync;
mod queue;
mod scan;
mod source;
mod stream;
mod switch;

use self::psync::Answer;
use self::source::{Server, Source};
use super::arguments::Import;
use super::connection::Endpoint;
use super::counts::Counts;
use super::overlap::Overlap;
use super::progress::{Progress, Total};
use super::rdb::{self, Key, Sink, Value};
use super::survey::Survey;
use super::target::Target;
use super::{Stop, requests, say};
use crate::node::control::units::counted;

pub(super) fn run(import: &Import, endpoints: &[Endpoint]) -> Result<(), String> {
    if import.follows && endpoints.len() > 1 {
        return Err("--follow takes one source; name one node of a cluster, or run one import for each server".into());
    }
    let mut sources = endpoints.iter().map(Source::discover).collect::<Result<Vec<_>, _>>()?;
    let progress = Progress::start();
    let others_count = sources.iter_mut().map(|source| source.keys_left_out(&import.databases)).sum::<Result<u64, _>>()?;
    if others_count > 0 {
        progress.tell(&format!("The URL names one database, which leaves out {} in the others.", counted(others_count, "key")));
    }
    let Some(node) = &import.node else {
        let mut survey = Survey::new(import);
        let read = sources.iter_mut().try_for_each(|source| read(source, "checking", &mut Watched::of(&mut survey, &progress)));
        progress.end();
        read?;
        return survey.report(import.may_skip);
    };
    let mut target = Target::connect(node, import)?;
    if import.follows {
        return follow::run(import, sources.remove(0), target, &progress);
    }
    let written = write(import, &mut sources, &mut target, &progress);
    if written.is_err() {
        // The first error is the one to tell.
        _ = target.abandon(&progress);
    }
    progress.end();
    written?;
    say(&target.pipeline.counts.text());
    Ok(())
}

fn write(import: &Import, sources: &mut [Source], target: &mut Target, progress: &Progress) -> Result<(), String> {
    let mut overlap = (sources.len() > 1).then(|| Overlap::new(&import.databases)).transpose()?;
    for source in sources {
        overlap.iter_mut().for_each(|overlap| overlap.begin(&source.name));
        read(source, "importing", &mut Watched { overlap: overlap.as_mut(), ..Watched::of(target, progress) })?;
        target.end_source(progress)?;
    }
    overlap.map(|overlap| overlap.check(&mut target.pipeline.counts)).transpose()?;
    Ok(target.finish(progress)?)
}

fn read(source: &mut Source, verb: &str, sink: &mut Watched<'_>) -> Result<(), Stop> {
    let progress = sink.progress;
    progress.begin(&format!("{verb} {}", source.name), Total::Keys(Some(source.keys_count()?)));
    for server in &mut source.servers {
        read_server(server, sink, progress)?;
    }
    source.check_slots()
}

fn read_server(server: &mut Server, sink: &mut dyn Sink, progress: &Progress) -> Result<(), Stop> {
    let address = server.endpoint.address.clone();
    let mut connection = psync::ask_for_snapshot(&server.endpoint)?;
    let why = match psync::answer(&mut connection) {
        Ok(Answer::Snapshot(_)) => {
            psync::snapshot_end(&mut connection).map_err(Stop::Source)?;
            return rdb::read(&mut connection, &format!("the snapshot of {address}"), sink).map(drop);
        }
        Ok(Answer::NotNow(why)) => return Err(Stop::Source(psync::not_now(&address, &why))),
        Ok(Answer::Continue(_)) => "it sends no snapshot".into(),
        // Some proxies of hosted services close the connection instead of answering.
        Ok(Answer::Refused(why)) | Err(why) => why,
    };
    progress.tell(&format!("{address} refuses PSYNC ({why}), so it is read by SCAN and DUMP; later writes may be missed"));
    scan::read(server, sink)
}

/// A sink whose keys count as progress, and which ends when the user asks for that.
struct Watched<'a> {
    sink: &'a mut dyn Sink,
    progress: &'a Progress,
    /// Set for an import of several sources.
    overlap: Option<&'a mut Overlap>,
}

impl<'a> Watched<'a> {
    fn of(sink: &'a mut dyn Sink, progress: &'a Progress) -> Self {
        Self { sink, progress, overlap: None }
    }
}

impl Sink for Watched<'_> {
    fn wants(&self, database: u64) -> bool {
        self.sink.wants(database)
    }

    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        requests::check_stop()?;
        self.progress.advance(1);
        self.overlap.iter_mut().try_for_each(|overlap| overlap.add_key(key))?;
        self.sink.key(key, value)
    }

    fn counts(&mut self) -> &mut Counts {
        self.sink.counts()
    }
}
