//! The writes that this core has coordinated in the place of an absent node, until that node has heard of them.
//!
//! ```text
//!   value of a VERSIONS with the flag 64:  | key bytes u16 | key | last u64 | first u64 | base u64 | CAS u64 | deleted u8 |  again and again
//!   value of the answer, a DIFFER:         | key bytes u16 | key | last u64 |     for each run that has lost, if its loser is wanted
//! ```
//!
//! Lives here: their store, their bytes, and when they are sent. Not here: the verdict of their receiver (`conflicts`).

use std::collections::{BTreeMap, VecDeque};

use crate::cluster::Turn;
use crate::cluster::links::{LinkId, LinkState};
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::PeerId;
use crate::command::Value;
use crate::key::Key;
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, FrameError, Horizon, Kind, Reader};
use crate::version::Version;

/// The writes of one key by one core, while another core was absent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Run {
    /// The version that the first write has replaced, if any.
    pub base: Version,
    pub first: Version,
    pub last: Written,
}

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Written {
    pub version: Version,
    pub cas: u64,
    pub is_deleted: bool,
}

/// The runs that other cores have not heard of.
#[derive(Default)]
pub(super) struct Runs {
    /// By link.
    queues: BTreeMap<u32, Queue>,
    bytes: usize,
}

#[derive(Default)]
struct Queue {
    runs: BTreeMap<Box<[u8]>, Run>,
    /// Runs that no further write joins, because another node's version has replaced their last one. They are sent first.
    sealed: VecDeque<(Box<[u8]>, Run)>,
    /// The routing hash of one of its keys.
    hash: u64,
    /// Runs that were sent, and stay until they are answered.
    list: Vec<u8>,
    /// The keys of these runs, each with its last version.
    listed: Vec<(Box<[u8]>, Version)>,
    is_under_way: bool,
}

impl Run {
    fn write(&self, key: &[u8], output: &mut Vec<u8>) {
        frame::write_version_of(key, self.last.version, output);
        [self.first.bits(), self.base.bits(), self.last.cas].iter().for_each(|number| output.extend(number.to_le_bytes()));
        output.push(self.last.is_deleted.into());
    }

    /// Takes the next run out of a list; `None` at the end.
    pub fn read<'a>(list: &mut &'a [u8], horizon: Horizon) -> Result<Option<(Key<'a>, Self)>, FrameError> {
        let Some((key, version)) = frame::read_version_of(list, horizon)? else { return Ok(None) };
        let mut reader = Reader(list);
        let (first, base) = (Version::from_bits(reader.u64()?), Version::from_bits(reader.u64()?));
        let last = Written { version, cas: reader.u64()?, is_deleted: reader.u8()? != 0 };
        *list = reader.0;
        Ok(Some((key, Self { base, first, last })))
    }
}

impl Runs {
    pub fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Notes a write for the core at the other end of a link. False if there is no room.
    pub fn add(&mut self, link: LinkId, key: &Key<'_>, (base, last): (Version, Written), bytes_max: usize) -> bool {
        if let Some(run) = self.queues.get_mut(&link.0).and_then(|queue| queue.runs.get_mut(key.bytes)) {
            run.last = last;
            return true;
        }
        if self.bytes + bytes_of(key.bytes) > bytes_max {
            return false;
        }
        self.bytes += bytes_of(key.bytes);
        let queue = self.queues.entry(link.0).or_default();
        queue.hash = key.hash;
        queue.runs.insert(key.bytes.into(), Run { base, first: last.version, last });
        true
    }

    /// Whether a run of this key may end with its present item, and has no answer yet.
    pub fn has(&self, key: &[u8]) -> bool {
        self.queues.values().any(|queue| queue.runs.contains_key(key) || queue.listed.iter().any(|(other, _)| **other == *key))
    }

    /// Ends the runs of a key whose last write has this version, so that their verdict is about that write. Returns their number.
    pub fn seal(&mut self, key: &[u8], version: Version) -> usize {
        let mut count = 0;
        for queue in self.queues.values_mut() {
            if queue.runs.get(key).is_some_and(|run| run.last.version == version) {
                queue.sealed.extend(queue.runs.remove_entry(key));
                count += 1;
            }
            count += queue.listed.iter().filter(|(other, last)| *last == version && **other == *key).count();
        }
        count
    }

    /// Moves the unsent runs of a link to the links that `link_of` gives for their routing hashes.
    pub fn sort(&mut self, first: LinkId, link_of: impl Fn(u64) -> LinkId) {
        let Some(queue) = self.queues.get_mut(&first.0) else { return };
        let (runs, sealed) = (std::mem::take(&mut queue.runs), std::mem::take(&mut queue.sealed));
        for (key, run) in sealed {
            self.queue_of(&key, &link_of).sealed.push_back((key, run));
        }
        for (key, run) in runs {
            self.queue_of(&key, &link_of).runs.insert(key, run);
        }
    }

    fn queue_of(&mut self, key: &[u8], link_of: impl Fn(u64) -> LinkId) -> &mut Queue {
        let hash = Key::new(key).hash;
        let queue = self.queues.entry(link_of(hash).0).or_default();
        queue.hash = hash;
        queue
    }

    fn remove(&mut self, link: LinkId) {
        let Queue { runs, sealed, .. } = self.queues.remove(&link.0).unwrap_or_default();
        self.bytes -= runs.keys().chain(sealed.iter().map(|(key, _)| key)).map(|key| bytes_of(key)).sum::<usize>();
    }
}

/// Sends runs to the cores that are back.
pub(super) fn tick(turn: &mut Turn<'_>) {
    let mut next = 0;
    while let Some((&number, _)) = turn.cluster.splits.runs.queues.range(next..).next() {
        send(turn, LinkId(number));
        next = number + 1;
    }
}

/// The list for a link was answered, or has not arrived.
pub(in crate::cluster) fn on_runs_answer(turn: &mut Turn<'_>, link: LinkId, has_arrived: bool) {
    let Some(queue) = turn.cluster.splits.runs.queues.get_mut(&link.0) else { return };
    queue.is_under_way = false;
    if has_arrived {
        queue.list.clear();
        queue.listed.drain(..).for_each(|(key, version)| turn.cluster.splits.replaced.end_run(&key, version));
        send(turn, link);
    }
}

fn send(turn: &mut Turn<'_>, link: LinkId) {
    let Some(queue) = turn.cluster.splits.runs.queues.get(&link.0).filter(|queue| !queue.is_under_way) else { return };
    let (node, hash) = (turn.cluster.links.link(link).node, queue.hash);
    if (queue.runs.is_empty() && queue.sealed.is_empty() && queue.list.is_empty()) || !turn.cluster.view.has(node) {
        return turn.cluster.splits.runs.remove(link);
    }
    let Some(target) = open_link(turn, node, hash) else { return };
    if !turn.cluster.links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Runs)) {
        return turn.cluster.splits.runs.remove(link);
    }
    let (moment, Runs { queues, bytes }) = (turn.moment(), &mut turn.cluster.splits.runs);
    let Some(queue) = queues.get_mut(&link.0) else { return };
    while queue.list.len() < LIST_BYTES
        && let Some((key, run)) = queue.sealed.pop_front().or_else(|| queue.runs.pop_first())
    {
        *bytes -= bytes_of(&key);
        if turn.cluster.links.takes_key(node, &key) {
            run.write(&key, &mut queue.list);
            queue.listed.push((key, run.last.version));
        }
    }
    queue.is_under_way = true;
    let list = queue.list.clone();
    let request = Request::with_value(target, Kind::Versions, Value::Bytes(&list), Purpose::Runs(link));
    turn.cluster.send(request.with_flags(RUNS), moment, |_| {});
}

/// The link for a hash, if it is up and has room. One that is down is tried again.
pub(super) fn open_link(turn: &mut Turn<'_>, node: PeerId, hash: u64) -> Option<LinkId> {
    let link = turn.reach(node, hash).link()?;
    let links = &turn.cluster.links;
    (links.link(link).state == LinkState::Up && turn.cluster.requests.has_room(links, link)).then_some(link)
}

fn bytes_of(key: &[u8]) -> usize {
    RUN_BYTES + key.len()
}

/// The flag of a `Versions` that has runs.
pub(super) const RUNS: u8 = 0x40;
/// Memory of a run beside its key: entry, share of the tree, allocation.
const RUN_BYTES: usize = 100;
/// A list ends with the run that takes it to so many bytes.
const LIST_BYTES: usize = limits::INLINE_VALUE_BYTES_MAX - limits::SHORT_KEY_BYTES_MAX - 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;

    #[test]
    fn a_run_keeps_its_bytes_and_a_cut_one_is_refused() {
        let last = Written { version: Version::from_bits(3), cas: 4, is_deleted: true };
        let (run, mut list) = (Run { base: Version::from_bits(1), first: Version::from_bits(2), last }, Vec::new());
        run.write(b"k", &mut list);
        assert_eq!(list, b"\x01\0k\x03\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x01");
        assert_eq!(RUNS, 64);
        let horizon = Horizon::at(Timestamp { unix_ms: 1 << 40 });
        let (key, read) = Run::read(&mut &list[..], horizon).unwrap().unwrap();
        assert_eq!((key.bytes, read), (&b"k"[..], run));
        (1..list.len()).for_each(|end| assert!(Run::read(&mut &list[..end], horizon).is_err(), "cut at {end}"));
    }
}
