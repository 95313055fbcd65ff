//! Tells the other owners which items are in use, so that a full cache keeps their replicas.
//!
//! ```text
//!   the first owner's eviction spares a used item  --VERSIONS, used-->  the other owners count the uses
//!                     the item, with its uses      <-----DIFFER------   those that they lack
//!                     the same, if it is in use    <-VERSIONS, used--   another owner has evicted it after a use, or a long stay
//! ```
//!
//! Only the first owner serves reads, so to the others every item looks unread. A report costs some 40 bytes for each item and lap of
//! its eviction queue, however often the item is read; a ring with spare memory sends none. The owners' main queues turn at different
//! speeds, so a replica may go long before the first owner examines its item: hence the report in the other direction.
//!
//! A lap can take hours. So an entry or item that finds its link full, or a lease late, is postponed rather than dropped.
//!
//! Lives here: these reports. Not here: the count of uses (`engine::eviction`), replicas that a node has missed (`handoff`).

use std::collections::VecDeque;

use super::anti_entropy::answer_to;
use super::send::{self, Destination};
use crate::buffer::Buffer;
use crate::cluster::links::{LinkId, Reach};
use crate::cluster::mistakes::planted;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::PeerId;
use crate::cluster::{PeerRequest, Turn};
use crate::command::Value;
use crate::key::Key;
use crate::limits;
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Along, Frame, FrameError, Horizon, Kind, VersionsFlags};
use crate::time::Monotonic;
use crate::version::Version;

/// An entry of a report: that of a `Versions` frame, after one byte for its uses.
struct Entry<'a> {
    key: Key<'a>,
    version: Version,
    /// 0 if the sender has evicted the item.
    uses: u8,
}

impl<'a> Entry<'a> {
    fn write(&self, output: &mut Vec<u8>) {
        output.push(self.uses);
        frame::write_version_of(self.key.bytes, self.version, output);
    }

    fn read(list: &mut &'a [u8], horizon: Horizon) -> Result<Option<Self>, FrameError> {
        let Some(&uses) = list.split_off_first() else { return Ok(None) };
        let (key, version) = frame::read_version_of(list, horizon)?.ok_or(FrameError("a list that is cut"))?;
        Ok(Some(Self { key, version, uses }))
    }
}

/// The reports and restorations of one core.
#[derive(Default)]
pub(in crate::cluster) struct Uses {
    budget: Budget,
    postponed: VecDeque<Postponed>,
    postponed_bytes: usize,
}

/// A message to another owner about an item.
#[derive(Clone, Copy)]
struct Message {
    node: PeerId,
    version: Version,
    content: Content,
}

#[derive(Clone, Copy)]
enum Content {
    /// An entry of a report.
    Uses(u8),
    /// The item itself.
    Item,
}

struct Postponed {
    key: Box<[u8]>,
    message: Message,
    deadline: Monotonic,
}

/// The obstacle to a message will pass: a full link, a link that is being made, or a late lease.
struct NotNow;

/// Allows one restored item for each replica of a client's write. An owner with less memory evicts one used item for each that it
/// gets, and the two nodes would go on for ever.
#[derive(Default)]
struct Budget {
    spent: u64,
}

impl Budget {
    fn spend(&mut self, earned: u64) -> bool {
        self.spent = self.spent.max(earned.saturating_sub(SAVINGS_MAX));
        let has_credit = self.spent < earned;
        self.spent += u64::from(has_credit);
        has_credit
    }
}

/// A report that is being collected for one link.
struct Report {
    link: LinkId,
    list: Vec<u8>,
}

/// Sends the postponed messages, and reports the items that eviction has examined since the last tick.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    let has_replicas = turn.cluster.view.ring.redundancy() > 1 && !planted!(turn.cluster.options, UsesUnreported);
    let (examined, mut reports) = (turn.engine.take_examined(has_replicas), Vec::<Report>::new());
    send_postponed(turn, &mut reports);
    for item in examined.iter() {
        let key = Key::new(item.key);
        let owners = turn.owners(turn.bucket_of(key.hash));
        let receivers = match owners.iter().position(|&owner| owner == turn.me()) {
            Some(0) if item.uses > 0 => &owners[1..],
            Some(1..) if item.uses == 0 => &owners[..1],
            // If a replica reported the uses that it was told of, the owners would keep each other's items for ever.
            _ => &[],
        };
        for &node in receivers {
            if report(turn, node, &Entry { key, version: item.version, uses: item.uses }, &mut reports).is_err() {
                postpone(turn, &key, Message { node, version: item.version, content: Content::Uses(item.uses) });
            }
        }
    }
    for Report { link, list } in reports {
        let (moment, purpose) = (turn.moment(), Purpose::Uses(turn.cluster.links.link(link).node, list.clone().into()));
        let request = Request::with_value(link, Kind::Versions, Value::Bytes(&list), purpose);
        turn.cluster.send(request.with_flags(VersionsFlags::USED.bits()), moment, |_| {});
    }
}

/// Adds an entry to the report for a node.
fn report(turn: &mut Turn<'_>, node: PeerId, entry: &Entry<'_>, reports: &mut Vec<Report>) -> Result<(), NotNow> {
    let link = link_for(turn, node, entry.key.hash)?;
    let Some(link) = link.filter(|_| turn.cluster.links.takes_key(node, entry.key.bytes)) else { return Ok(()) };
    let open = reports.iter().rposition(|report| report.link == link && report.list.len() < frame::VERSIONS_BYTES_MAX);
    let open = open.unwrap_or_else(|| {
        reports.push(Report { link, list: Vec::new() });
        reports.len() - 1
    });
    entry.write(&mut reports[open].list);
    Ok(())
}

/// The link to an owner; `None` if it is down or takes no reports. Clients' requests come first, so the link must have spare room.
fn link_for(turn: &mut Turn<'_>, node: PeerId, hash: u64) -> Result<Option<LinkId>, NotNow> {
    let link = match turn.reach(node, hash) {
        Reach::There(link) => link,
        Reach::Unknown => return Err(NotNow),
        Reach::Away => return Ok(None),
    };
    let (links, requests) = (&turn.cluster.links, &turn.cluster.requests);
    if !links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Uses)) {
        return Ok(None);
    }
    let has_room = links.link(link).outstanding < limits::PEER_WINDOW / 2 && requests.bytes() < BYTES_IN_FLIGHT_MAX;
    has_room.then_some(Some(link)).ok_or(NotNow)
}

/// Keeps a message for a later tick, if the queue has room.
fn postpone(turn: &mut Turn<'_>, key: &Key<'_>, message: Message) {
    let uses = &mut turn.cluster.uses;
    if uses.postponed_bytes < POSTPONED_BYTES_MAX && !planted!(turn.cluster.options, UsesNotPostponed) {
        uses.postponed_bytes += size_of::<Postponed>() + key.bytes.len();
        uses.postponed.push_back(Postponed { key: key.bytes.into(), message, deadline: turn.at + POSTPONED_MS_MAX });
    }
}

/// Sends the postponed messages, up to the first that must wait on.
fn send_postponed(turn: &mut Turn<'_>, reports: &mut Vec<Report>) {
    while let Some(first) = turn.cluster.uses.postponed.pop_front() {
        let (key, Message { node, version, content }) = (Key::new(&first.key), first.message);
        let result = match content {
            _ if turn.at >= first.deadline || turn.cluster.view.node(node).is_none() => Ok(()),
            Content::Uses(uses) => report(turn, node, &Entry { key, version, uses }, reports),
            Content::Item => try_restore(turn, node, &key, version),
        };
        if result.is_err() {
            // An idle core would not renew its leases.
            turn.cluster.active_now(turn.at);
            return turn.cluster.uses.postponed.push_front(first);
        }
        turn.cluster.uses.postponed_bytes -= size_of::<Postponed>() + first.key.len();
    }
}

/// Counts the reported uses, and answers with the items that are absent here. Sends the evicted items that are in use here.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn serve(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let (mut list, horizon, mut absent) = (frame.list()?, turn.horizon(), Vec::new());
    let may_ask = turn.shares_view(&frame.head) && !turn.cluster.handoffs.is_purging();
    for place in 0.. {
        let Some(Entry { key, version, uses }) = Entry::read(&mut list, horizon)? else { break };
        if uses == 0 {
            if let Some(node) = from.node.filter(|_| turn.engine.is_in_use(&key)) {
                restore(turn, node, &key, version);
            }
        } else if turn.engine.header_of(&key, turn.now).is_some() {
            turn.engine.note_uses(&key, uses);
        } else if may_ask && turn.routes.core_of(key.hash) == turn.core && version > turn.engine.fence_of(&key) {
            absent.push(place);
        }
    }
    answer_to(turn, from, &absent, output);
    Ok(())
}

/// Sends a node the reported items that it lacks.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn on_answer(
    turn: &mut Turn<'_>,
    node: PeerId,
    mut list: &[u8],
    frame: &Frame<'_>,
) -> Result<(), FrameError> {
    let (mut absent, horizon) = (frame::differing(frame, list.len())?.into_iter().peekable(), turn.horizon());
    for place in 0.. {
        let Some(Entry { key, version, .. }) = Entry::read(&mut list, horizon)? else { break };
        if absent.next_if_eq(&place).is_some() {
            restore(turn, node, &key, version);
        }
    }
    Ok(())
}

/// Sends an owner a version that it lacks, now or later.
fn restore(turn: &mut Turn<'_>, node: PeerId, key: &Key<'_>, version: Version) {
    if try_restore(turn, node, key, version).is_err() {
        postpone(turn, key, Message { node, version, content: Content::Item });
    }
}

/// Sends an owner a version that it lacks. A later version has its own replica on the way; and an item that may be stale here stays
/// here, because that owner may have evicted a newer one.
fn try_restore(turn: &mut Turn<'_>, node: PeerId, key: &Key<'_>, version: Version) -> Result<(), NotNow> {
    let is_due = !turn.cluster.is_changing()
        && !turn.is_missing(key.hash)
        && turn.owns(node, key.hash)
        && turn.engine.header_of(key, turn.now).is_some_and(|item| item.version == version);
    if is_due && let Some(link) = link_for(turn, node, key.hash)? {
        turn.cluster.leases.has_all(turn.at).then_some(()).ok_or(NotNow)?;
        if turn.cluster.uses.budget.spend(turn.cluster.figures.copies_sent) {
            let to = Destination::new(node, link, Along::default()).with_uses(turn.engine.uses(key).max(1));
            send::send(turn, key, to, |_| Purpose::Repair);
        }
    }
    Ok(())
}

/// Whether a `Put` only restores a used item. No node relies on it, so it needs no sync of the log.
pub(super) fn is_restoration(turn: &Turn<'_>, from: PeerRequest, head: &frame::Head) -> bool {
    let sends_reports = |node| turn.cluster.links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Uses));
    head.flags > 0 && !head.is_replayed() && from.node.is_some_and(sends_reports)
}

/// Most items that are restored without a further write: a few lists of eviction.
const SAVINGS_MAX: u64 = 16 << 10;
/// The size of a full queue of postponed messages: some 4,000 with keys of 24 bytes.
const POSTPONED_BYTES_MAX: usize = 256 << 10;
/// The time after which a postponed message is dropped, in milliseconds. By then a peer that gives no lease is declared down.
const POSTPONED_MS_MAX: u64 = 5000;
/// Bytes in flight from which this core sends no reports and no items for them.
const BYTES_IN_FLIGHT_MAX: usize = limits::PEER_OUTSTANDING_BYTES_MAX / 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;

    /// Nodes of other releases send and read these bytes.
    #[test]
    fn a_report_keeps_its_bytes() {
        let (mut bytes, horizon) = (Vec::new(), Horizon::at(Timestamp { unix_ms: 1 }));
        Entry { key: Key::new(b"k"), version: Version::from_bits(7), uses: 3 }.write(&mut bytes);
        assert_eq!(bytes, b"\x03\x01\0k\x07\0\0\0\0\0\0\0");
        assert_eq!(VersionsFlags::USED.bits(), 16);
        let entry = Entry::read(&mut &bytes[..], horizon).unwrap().unwrap();
        assert_eq!((entry.key.bytes, entry.version.bits(), entry.uses), (&b"k"[..], 7, 3));
        assert!((1..bytes.len()).all(|end| Entry::read(&mut &bytes[..end], horizon).is_err()));
    }
}
