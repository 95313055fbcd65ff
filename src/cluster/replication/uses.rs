//! Tells the other owners which items are in use, so that a full cache keeps their replicas.
//!
//! ```text
//!   the first owner's eviction spares a used item  --VERSIONS, used-->  the other owners count the uses
//!                     the item, with its uses      <-----DIFFER------   those that they have evicted
//! ```
//!
//! Only the first owner serves reads, so to the others every item looks unread. A report costs some 40 bytes for each item and lap of
//! its eviction queue, however often the item is read; a ring with spare memory sends none.
//!
//! Lives here: these reports. Not here: the count of uses (`engine::eviction`), replicas that a node has missed (`handoff`).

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
use crate::version::Version;

/// An entry of a report: that of a `Versions` frame, after one byte for its uses.
struct Entry<'a> {
    key: Key<'a>,
    version: Version,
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

/// A report that is being collected for one link.
struct Report {
    link: LinkId,
    list: Vec<u8>,
}

/// Reports the items that eviction has spared since the last tick.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    let has_replicas = turn.cluster.view.ring.redundancy() > 1 && !planted!(turn.cluster.options, UsesUnreported);
    let (spared, mut reports) = (turn.engine.take_spared(has_replicas), Vec::<Report>::new());
    for item in spared.iter() {
        let entry = Entry { key: Key::new(item.key), version: item.version, uses: item.uses };
        let owners = turn.owners(turn.bucket_of(entry.key.hash));
        // If a replica reported the uses that it was told of, the owners would keep each other's items for ever.
        let Some((_, others)) = owners.split_first().filter(|(first, _)| **first == turn.me()) else { continue };
        for &node in others {
            let Some(link) = link_for(turn, node, entry.key.hash) else { continue };
            let open = reports.iter().rposition(|report| report.link == link && report.list.len() < frame::VERSIONS_BYTES_MAX);
            let open = open.unwrap_or_else(|| {
                reports.push(Report { link, list: Vec::new() });
                reports.len() - 1
            });
            entry.write(&mut reports[open].list);
        }
    }
    for Report { link, list } in reports {
        let (moment, purpose) = (turn.moment(), Purpose::Uses(turn.cluster.links.link(link).node, list.clone().into()));
        let request = Request::with_value(link, Kind::Versions, Value::Bytes(&list), purpose);
        turn.cluster.send(request.with_flags(VersionsFlags::USED.bits()), moment, |_| {});
    }
}

/// The link to an owner, if it takes reports and has room. Clients' requests come first: the next lap reports the item again.
fn link_for(turn: &mut Turn<'_>, node: PeerId, hash: u64) -> Option<LinkId> {
    let Reach::There(link) = turn.reach(node, hash) else { return None };
    let (links, requests) = (&turn.cluster.links, &turn.cluster.requests);
    let has_room = links.link(link).outstanding < limits::PEER_WINDOW / 2 && requests.bytes() < BYTES_IN_FLIGHT_MAX;
    (has_room && links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Uses))).then_some(link)
}

/// Counts the reported uses, and answers with the items that are absent here.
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
        if turn.engine.header_of(&key, turn.now).is_some() {
            turn.engine.note_uses(&key, uses);
        } else if may_ask && turn.routes.core_of(key.hash) == turn.core && version > turn.engine.fence_of(&key) {
            absent.push(place);
        }
    }
    answer_to(turn, from, &absent, output);
    Ok(())
}

/// Sends a node the reported items that it lacks. An item that may be stale here is not sent: that node may have evicted a newer one.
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
    if !turn.cluster.leases.has_all(turn.at) || turn.cluster.is_changing() || !turn.cluster.view.has(node) {
        return Ok(());
    }
    for place in 0.. {
        let Some(Entry { key, version, uses }) = Entry::read(&mut list, horizon)? else { break };
        // A later version has its own replica on the way.
        let is_due = absent.next_if_eq(&place).is_some()
            && !turn.is_missing(key.hash)
            && turn.engine.header_of(&key, turn.now).is_some_and(|item| item.version == version);
        if is_due && let Some(link) = link_for(turn, node, key.hash) {
            send::send(turn, &key, Destination::new(node, link, Along::default()).with_uses(uses), |_| Purpose::Repair);
        }
    }
    Ok(())
}

/// Whether a `Put` only restores a used item. No node relies on it, so it needs no sync of the log.
pub(super) fn is_restoration(turn: &Turn<'_>, from: PeerRequest, head: &frame::Head) -> bool {
    let sends_reports = |node| turn.cluster.links.agreement(node).is_some_and(|agreement| agreement.has(Feature::Uses));
    head.flags > 0 && !head.is_replayed() && from.node.is_some_and(sends_reports)
}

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
