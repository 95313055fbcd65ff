//! Sends a replica to another node: whole, as a delta, or in parts.
//!
//! ```text
//!   a new write of up to 2 KiB        PUTS                 the whole item, batched with others
//!   up to 5 KiB, or no collection     PUT                  the whole item
//!   a changed collection or string    CHANGE v7 -> v8      the delta; LACKS if the receiver has another base
//!   a whole collection                PART, first          asks whether it is wanted; KEPT means no
//!                                     PART, PART, ..       some elements each, a few parts in flight
//!                                     PART with changes    the delta of a write during the transfer, applied there too
//!                                     PART, last           the replica is complete, and is merged like any other
//!   the same, to a node with an       PART, first          KEPT names that version
//!   older version in the backlog      CHANGE, CHANGE, ..   the deltas since
//! ```
//!
//! So a collection in transfer, which may take an eighth of the memory, is never duplicated, and commands go on changing it. A
//! second send of the same replica waits for the transfer in progress. A write does not wait for the transfer of a long collection
//! to a stand-in, only for that node's next response: the owner that it replaces has all earlier writes.
//!
//! A value or element that exceeds the other node's frame limit is not sent: that node gets a tombstone, as for an evicted item.
//! An item that may not be evicted remains to be delivered.
//!
//! Lives here: the sending side. Not here: the choice of the nodes (`replication`, `handoff`), the receiver (`receive`), the
//! elements of a part (`types`).

use std::collections::BTreeSet;

use arrayvec::ArrayVec;

use super::backlog::{Backlog, Cursor, Delta};
use super::commit;
use crate::call;
use crate::cluster::flash::replicas::OwnedDestination;
use crate::cluster::links::{Fit, LinkId, Links, Reach};
use crate::cluster::state::requests::{Moment, NewCopy, Purpose, Request};
use crate::cluster::view::PeerId;
use crate::cluster::{Cluster, PeerRequest, Turn, flash};
use crate::command::{Replica, Value};
use crate::key::{Key, losers, name_if_misrouted};
use crate::peer::agreement::Feature;
use crate::peer::frame::{self, Along, Frame, FrameError, Kind, PART_BYTES, PartFlags, PutDone};
use crate::placement::REDUNDANCY_MAX;
use crate::time::Monotonic;
use crate::version::Version;

/// The destination of a replica, and the metadata that is sent with it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Destination<'a> {
    node: PeerId,
    link: LinkId,
    along: Along<'a>,
    has_base: bool,
    is_replayed: bool,
    uses: u8,
    /// The key's upstream lacks the write.
    is_marked: bool,
}

impl<'a> Destination<'a> {
    /// A destination for a new write, with no known base version.
    pub(in crate::cluster) fn new(node: PeerId, link: LinkId, along: Along<'a>) -> Self {
        Self { node, link, along, has_base: false, is_replayed: false, uses: 0, is_marked: false }
    }

    /// Sets whether the node is believed to have the version before the last command.
    pub(super) fn with_base(self, has_base: bool) -> Self {
        Self { has_base, ..self }
    }

    /// Sets the item's local use count.
    pub(super) fn with_uses(self, uses: u8) -> Self {
        Self { uses, ..self }
    }

    /// Marks the replica as a replay of a missed item rather than a new write. `uses` is the item's local use count.
    pub(in crate::cluster) fn replayed(self, uses: u8) -> Self {
        Self { is_replayed: true, uses, ..self }
    }
}

impl From<&Destination<'_>> for OwnedDestination {
    fn from(to: &Destination<'_>) -> Self {
        let &Destination { node, link, is_replayed, uses, along: Along { exempt, missing, committed_through }, .. } = to;
        Self { node, link, is_replayed, uses, exempt, missing: missing.into(), committed_through }
    }
}

impl<'a> From<&'a OwnedDestination> for Destination<'a> {
    /// The destination has no base version, because other commands have run since.
    fn from(to: &'a OwnedDestination) -> Self {
        let &OwnedDestination { node, link, is_replayed, uses, exempt, ref missing, committed_through } = to;
        Self { is_replayed, uses, ..Self::new(node, link, Along { exempt, missing, committed_through }) }
    }
}

/// The replicas that are being sent in parts.
#[derive(Default)]
pub(in crate::cluster) struct Parts {
    sending: Vec<Sending>,
    serial: u32,
    /// The requests that waited for replicas that will not arrive.
    failed: Vec<Purpose>,
    /// Nodes whose frame limit was too low for an item that may not be evicted.
    too_small: BTreeSet<PeerId>,
    /// Scratch memory for encoding a part.
    space: Vec<u8>,
}

impl Parts {
    /// Whether no transfer is in progress, and no failure is left to report.
    pub(in crate::cluster) fn is_empty(&self) -> bool {
        self.sending.is_empty() && self.failed.is_empty()
    }

    /// Whether a stand-in is still receiving a collection whose writes were acknowledged.
    pub(in crate::cluster) fn lack_acknowledged(&self) -> bool {
        self.sending.iter().any(|sending| sending.lacks_acknowledged)
    }
}

/// The transfer of one replica in parts.
struct Sending {
    /// Identifies the transfer from its first part on.
    serial: u32,
    node: PeerId,
    link: LinkId,
    key: Box<[u8]>,
    /// The version that the other node has once all parts have arrived.
    version: Version,
    /// The position up to which elements were sent.
    cursor: Vec<u8>,
    stage: Stage,
    /// Parts in flight.
    under_way: u32,
    /// The requests that wait for this transfer.
    waiting: Vec<Purpose>,
    along: AlongAll,
    /// How often the other node may still be offered the backlog.
    offers_count: u8,
    /// The deltas that were sent, if the transfer consists of deltas.
    catch_up: Option<Cursor>,
    /// Writes do not wait for the end of this transfer.
    is_in_background: bool,
    lacks_acknowledged: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Nothing was sent.
    Begins,
    /// The other node was asked whether it wants the replica.
    Asks,
    /// The other node wants it, and parts are being sent.
    Goes,
    /// The last part was sent.
    Ends,
}

/// The merged metadata of all requests that wait for one transfer.
#[derive(Clone, Debug, Default)]
struct AlongAll {
    exempt: bool,
    missing: ArrayVec<u64, REDUNDANCY_MAX>,
    is_tracked: bool,
    is_replayed: bool,
    uses: u8,
}

impl AlongAll {
    fn of_part(&self, is_last: bool, committed_through: Version) -> Along<'_> {
        let committed_through = (self.is_tracked && is_last).then_some(committed_through);
        Along { exempt: self.exempt, missing: &self.missing, committed_through }
    }

    fn add(&mut self, to: &Destination<'_>) {
        self.exempt |= to.along.exempt;
        self.is_tracked |= to.along.committed_through.is_some();
        self.is_replayed |= to.is_replayed;
        self.uses = self.uses.max(to.uses);
        for &missing in to.along.missing {
            if !self.missing.contains(&missing) {
                let _ = self.missing.try_push(missing);
            }
        }
    }
}

/// Sends this core's replica of a key, at once or when its value has been read from flash. Returns its version; `None` if there
/// is no replica.
#[inline]
pub(in crate::cluster) fn send(
    turn: &mut Turn<'_>,
    key: &Key<'_>,
    to: Destination<'_>,
    purpose: impl FnOnce(Version) -> Purpose,
) -> Option<Version> {
    if !(turn.engine.has_stubs() && flash::replicas::must_wait(turn, key, to.is_replayed)) {
        return send_at_once(turn, key, to, purpose);
    }
    let version = turn.engine.header_of(key, turn.now)?.version;
    flash::replicas::postpone(turn, key, OwnedDestination::from(&to), purpose(version));
    Some(version)
}

/// Sends a replica whose value is in memory or in the read table.
fn send_at_once(
    turn: &mut Turn<'_>,
    key: &Key<'_>,
    to: Destination<'_>,
    purpose: impl FnOnce(Version) -> Purpose,
) -> Option<Version> {
    let moment = turn.moment();
    let is_marked = turn.engine.marks_copy(key.bytes, turn.now)
        && !crate::cluster::mistakes::planted!(turn.cluster.options, CopiesUnmarked);
    let (replica, changes) = turn.engine.copy_with_changes(key, turn.now)?;
    let (version, purpose) = (replica.version, purpose(replica.version));
    if let Some(name) = name_if_unreadable(&turn.cluster.links, to.node, key.bytes) {
        send_unreadable(turn, (key, version), name, to, purpose);
        return Some(version);
    }
    let large = match replica.value {
        Value::Large(large) if large.goes_in_parts() => large,
        value => match turn.cluster.links.fit(to.node, value.len()) {
            Fit::Fits => {
                return put_or_patch(turn.cluster, &replica, changes, &Destination { is_marked, ..to }, moment, purpose);
            }
            fit => {
                withhold(turn, (key, version), &to, fit, vec![purpose]);
                return Some(version);
            }
        },
    };
    // The delta of one command may have any length, but parts are bounded.
    let changes = changes.filter(|(_, changes)| turn.cluster.links.fit(to.node, changes.len()) == Fit::Fits);
    let bytes = large.packed_bytes();
    note_delta(&mut turn.cluster.backlog, &replica, changes, turn.at);
    let parts = &mut turn.cluster.parts;
    let same = parts.sending.iter_mut().rev().find(|sending| sending.node == to.node && *sending.key == *key.bytes);
    if let Some(sending) = same.filter(|sending| sending.version == version || sending.stage != Stage::Ends) {
        sending.waiting.push(purpose);
        sending.along.add(&to);
        let (base, changes) = changes.unwrap_or_default();
        if sending.version == version || (base == sending.version && sending.catch_up.is_some()) {
            // In a transfer of deltas, this one follows the others from the backlog.
            sending.version = version;
        } else if base == sending.version && sending.stage != Stage::Begins {
            large.follow(&mut sending.cursor, changes);
            (sending.version, sending.under_way) = (version, sending.under_way + 1);
            let request = Request::with_value(sending.link, Kind::Part, Value::Bytes(changes), Purpose::Part(sending.serial));
            turn.cluster.send(request, moment, |output| frame::write_part(bytes, &replica, Along::default(), output));
        } else {
            sending.begin(&mut parts.serial, version);
            let serial = sending.serial;
            advance(turn, serial);
        }
        return Some(version);
    }
    match changes {
        Some((base, changes)) if to.has_base && bytes > CHANGED_BYTES_MIN => {
            let request = Request::with_value(to.link, Kind::Change, Value::Bytes(changes), purpose);
            turn.cluster.send(request, moment, |output| frame::write_change(base, &replica, to.along, output));
        }
        _ if bytes <= PART_BYTES => return put(turn.cluster, &replica, &to, moment, purpose),
        _ => begin(turn, key, to, Whole { version, bytes }, purpose),
    }
    Some(version)
}

/// The name for a `placeholder`, if a node of an older release cannot read the replica of this key. It would reject the replica for
/// ever, so the ring would never settle for its upgrade, or it would show losers as a key.
#[inline]
fn name_if_unreadable<'k>(links: &Links, node: PeerId, key: &'k [u8]) -> Option<&'k [u8]> {
    let misrouted = name_if_misrouted(key).filter(|_| links.agreement(node).is_some_and(|other| other.misroutes_keys()));
    let losers = || losers::subject_of(key).filter(|_| links.agreement(node).is_some_and(|other| !other.has(Feature::Losers)));
    misrouted.or_else(losers).or_else(|| (!links.takes_key(node, key)).then_some(key))
}

/// Sends a placeholder in place of such a replica. A long key that may not be evicted stays owed to the node instead.
#[cold]
fn send_unreadable(
    turn: &mut Turn<'_>,
    (key, version): (&Key<'_>, Version),
    name: &[u8],
    to: Destination<'_>,
    purpose: Purpose,
) {
    if !turn.cluster.links.takes_key(to.node, key.bytes) && turn.engine.is_precious(key) {
        return withhold(turn, (key, version), &to, Fit::TooLong, vec![purpose]);
    }
    let (nothing, moment) = (placeholder(turn, name), turn.moment());
    put(turn.cluster, &nothing, &Destination { along: Along::default(), ..to }, moment, purpose);
}

/// A tombstone that deletes nothing, which an older release acknowledges in place of a replica that it cannot read.
pub(in crate::cluster) fn placeholder<'k>(turn: &Turn<'_>, name: &'k [u8]) -> Replica<'k> {
    let name = &name[..name.len().min(crate::limits::SHORT_KEY_BYTES_MAX)];
    turn.engine.tombstone(Key::new(name), Version::NONE.next(), turn.now)
}

/// Adds the last command's delta to the backlog, if its collection is long.
#[inline]
fn note_delta(backlog: &mut Backlog, replica: &Replica<'_>, changes: Option<(Version, &[u8])>, at: Monotonic) {
    let is_long =
        matches!(replica.value, Value::Large(large) if large.goes_in_parts() && large.packed_bytes() >= LONG_BYTES_MIN);
    if let Some((base, changes)) = changes.filter(|_| is_long) {
        backlog.add(Delta { key_hash: replica.key.whole_hash(), base, version: replica.version, changes }, at);
    }
}

/// Handles a write that no other node can get now.
#[cold]
pub(super) fn note_unsent(turn: &mut Turn<'_>, key: &Key<'_>) {
    let Some(version) = turn.engine.header_of(key, turn.now).map(|here| here.version) else { return };
    // Only a value in memory has a delta, so no value is read from flash here.
    if turn.engine.changes_to(version).is_some()
        && let Some((replica, changes)) = turn.engine.copy_with_changes(key, turn.now)
    {
        note_delta(&mut turn.cluster.backlog, &replica, changes, turn.at);
    }
}

/// Sends the patches of a long string to a node that can apply them, and any other replica whole. A CHANGE has no room for the
/// mark of an unsaved write.
#[inline]
fn put_or_patch(
    cluster: &mut Cluster,
    replica: &Replica<'_>,
    changes: Option<(Version, &[u8])>,
    to: &Destination<'_>,
    moment: Moment,
    purpose: Purpose,
) -> Option<Version> {
    let Some((base, patches)) = changes.filter(|(_, patches)| {
        let is_shorter_string = replica.typing.kind == call::Kind::STRING && patches.len() < replica.value.len();
        let is_known = cluster.links.agreement(to.node).is_some_and(|agreement| agreement.has(Feature::Patches));
        is_shorter_string && is_known && to.has_base && !to.is_marked
    }) else {
        return put(cluster, replica, to, moment, purpose);
    };
    let request = Request::with_value(to.link, Kind::Change, Value::Bytes(patches), purpose);
    cluster.send(request, moment, |output| frame::write_change(base, replica, to.along, output));
    Some(replica.version)
}

/// Sends a replica whole.
fn put(
    cluster: &mut Cluster,
    replica: &Replica<'_>,
    to: &Destination<'_>,
    moment: Moment,
    purpose: Purpose,
) -> Option<Version> {
    if let Purpose::Copy(attempt, _) = purpose
        && frame::is_small(replica)
        && !to.is_marked
        && cluster.links.takes_batched_copies(to.link)
    {
        cluster.requests.copy(&mut cluster.links, NewCopy { link: to.link, attempt, replica, along: to.along }, moment);
        return Some(replica.version);
    }
    let request = Request::with_value(to.link, Kind::Put, replica.value, purpose);
    let request = request.with_flags(to.uses).replayed_if(to.is_replayed);
    cluster.send(request, moment, |output| frame::write_marked(replica, to.along, to.is_marked, output));
    Some(replica.version)
}

/// Handles a replica that does not fit its node's frames: sends a tombstone instead. If the item may not be evicted, or the frame
/// limit is not known yet, the replica counts as lost and is sent again.
#[cold]
fn withhold(turn: &mut Turn<'_>, (key, version): (&Key<'_>, Version), to: &Destination<'_>, fit: Fit, waiting: Vec<Purpose>) {
    let is_precious = turn.engine.is_precious(key);
    if fit == Fit::TooLong && is_precious {
        turn.cluster.parts.too_small.insert(to.node);
    }
    if fit == Fit::Unknown || is_precious {
        return turn.cluster.parts.failed.extend(waiting);
    }
    let (tombstone, moment) = (tombstone_instead(turn, to.node, key, version), turn.moment());
    for purpose in waiting {
        put(turn.cluster, &tombstone, to, moment, purpose);
    }
}

/// Whether an item that may not be evicted was too long for a node, since the last call.
pub(in crate::cluster) fn take_too_small(turn: &mut Turn<'_>, node: PeerId) -> bool {
    turn.cluster.parts.too_small.remove(&node)
}

/// The tombstone that a node gets instead of a replica that is too long for it, so that it does not answer with an older value.
pub(in crate::cluster) fn tombstone_instead<'k>(
    turn: &mut Turn<'_>,
    node: PeerId,
    key: &Key<'k>,
    version: Version,
) -> Replica<'k> {
    turn.cluster.links.count_too_long(node);
    if turn.owners(turn.bucket_of(key.hash)).first() != Some(&node) {
        return turn.engine.tombstone(*key, version.previous(), turn.now);
    }
    // The key is a miss at its coordinator, where a delete would replicate nothing. A replica left here could then reappear.
    turn.engine.delete_as_of(key, version, turn.now);
    turn.engine.tombstone(*key, version, turn.now)
}

/// Whether a replica is too long for one frame, and is sent in parts.
pub(in crate::cluster) fn is_apart(replica: &Replica<'_>) -> bool {
    matches!(replica.value, Value::Large(large) if large.goes_in_parts() && large.packed_bytes() > PART_BYTES)
}

/// Sends the local replica of a key, in parts, to a node that has fetched it.
pub(in crate::cluster) fn send_to_asker(turn: &mut Turn<'_>, from: PeerRequest, key: &Key<'_>) {
    let Some(node) = from.node else { return };
    if let Reach::There(link) = turn.reach(node, key.hash) {
        // The requester repeats its fetch, and does not wait for this request.
        send(turn, key, Destination::new(node, link, Along::default()), |_| Purpose::Repair);
    }
}

/// The collection with which a transfer begins.
#[derive(Clone, Copy)]
struct Whole {
    version: Version,
    bytes: usize,
}

fn begin(turn: &mut Turn<'_>, key: &Key<'_>, to: Destination<'_>, Whole { version, bytes }: Whole, purpose: Purpose) {
    let is_known = turn.cluster.links.agreement(to.node).is_some_and(|agreement| agreement.has(Feature::Backlog));
    let has_backlog = is_known && bytes >= LONG_BYTES_MIN && !turn.cluster.backlog.is_empty();
    // After a failed transfer, writes wait again: otherwise they would be acknowledged for ever beside a stand-in that is full.
    let is_in_background = bytes >= LONG_BYTES_MIN && !turn.keeps(to.node, key.hash) && turn.cluster.fewest_replicas != Some(0);
    let parts = &mut turn.cluster.parts;
    let mut sending = Sending {
        serial: 0,
        node: to.node,
        link: to.link,
        key: key.bytes.into(),
        version,
        cursor: Vec::new(),
        stage: Stage::Begins,
        under_way: 0,
        waiting: vec![purpose],
        along: AlongAll::default(),
        offers_count: if has_backlog { OFFERS_MAX } else { 0 },
        catch_up: None,
        is_in_background,
        lacks_acknowledged: false,
    };
    sending.along.add(&to);
    sending.begin(&mut parts.serial, version);
    let serial = sending.serial;
    parts.sending.push(sending);
    advance(turn, serial);
}

impl Sending {
    /// Starts the transfer from the beginning. Responses to earlier parts are ignored from now on.
    fn begin(&mut self, serial: &mut u32, version: Version) {
        *serial = serial.wrapping_add(1);
        (self.serial, self.version, self.stage, self.under_way) = (*serial, version, Stage::Begins, 0);
        self.cursor.clear();
        self.catch_up = None;
    }

    /// Starts the transfer again, because the other node has an older version. It gets the deltas since, if they were offered.
    fn begin_from(&mut self, serial: &mut u32, kept: Version) {
        let was_offered = self.stage == Stage::Asks && self.offers_count > 0;
        self.begin(serial, self.version);
        if was_offered {
            (self.offers_count, self.catch_up, self.stage) = (self.offers_count - 1, Some(Cursor::at(kept)), Stage::Goes);
        }
    }

    /// Takes the writes that need not wait for the end of the transfer.
    fn release_writes(&mut self) -> Vec<Purpose> {
        let is_released = |purpose: &mut Purpose| self.is_in_background && matches!(purpose, Purpose::Copy(..));
        let released: Vec<Purpose> = self.waiting.extract_if(.., is_released).collect();
        self.lacks_acknowledged |= !released.is_empty();
        released
    }

    /// The number of parts that may be in flight.
    fn window(&self) -> u32 {
        match self.stage {
            Stage::Begins | Stage::Asks => 1,
            Stage::Goes => PARTS_UNDER_WAY_MAX,
            Stage::Ends => 0,
        }
    }
}

/// Sends the next parts of a replica, as many as its window allows.
fn advance(turn: &mut Turn<'_>, serial: u32) {
    let (moment, committed_through) = (turn.moment(), commit::committed_through(turn));
    let Some(place) = turn.cluster.parts.sending.iter().position(|sending| sending.serial == serial) else { return };
    loop {
        let Cluster { parts, requests, links, .. } = &mut *turn.cluster;
        let sending = &mut parts.sending[place];
        parts.space.clear();
        if sending.under_way >= sending.window() {
            return parts.space.shrink_to(2 * PART_BYTES);
        }
        let replica = turn.engine.header_of(&Key::new(&sending.key), turn.now);
        let Some((replica, large)) = replica.and_then(|replica| match replica.value {
            Value::Large(large) if replica.version == sending.version => Some((replica, large)),
            _ => None,
        }) else {
            // The item is gone, or was replaced by a version that is sent separately.
            parts.failed.extend(parts.sending.swap_remove(place).waiting);
            return;
        };
        if let Some(cursor) = sending.catch_up {
            send_deltas(turn.cluster, place, replica, cursor, committed_through, moment);
            continue;
        }
        let is_first = sending.stage == Stage::Begins;
        // The first part only asks whether the replica is wanted: its head carries most of its information.
        let bytes = if is_first { 0 } else { PART_BYTES };
        let is_last = !large.show_part(&mut sending.cursor, bytes, &mut parts.space) && !is_first;
        let fit = links.fit(sending.node, parts.space.len());
        if fit != Fit::Fits {
            let Sending { node, link, key, version, waiting, .. } = abandon(turn.cluster, place);
            return withhold(turn, (&Key::new(&key), version), &Destination::new(node, link, Along::default()), fit, waiting);
        }
        sending.stage = match sending.stage {
            _ if is_last => Stage::Ends,
            Stage::Begins => Stage::Asks,
            stage => stage,
        };
        let along = sending.along.of_part(is_last, committed_through);
        let first = PartFlags::FIRST | PartFlags::HAS_BACKLOG.when(sending.offers_count > 0);
        let flags = first.when(is_first) | PartFlags::LAST.with_uses(sending.along.uses).when(is_last);
        let request = Request::with_value(sending.link, Kind::Part, Value::Bytes(&parts.space), Purpose::Part(sending.serial));
        let request = request.with_flags(flags.bits()).replayed_if(sending.along.is_replayed);
        requests.send(links, request, moment, |output| frame::write_part(large.packed_bytes(), &replica, along, output));
        sending.under_way += 1;
    }
}

/// Sends the next deltas of a transfer from the backlog. If that lacks them, the transfer begins again with the whole replica.
fn send_deltas(
    cluster: &mut Cluster,
    place: usize,
    replica: Replica<'_>,
    mut cursor: Cursor,
    committed_through: Version,
    moment: Moment,
) {
    let Cluster { parts, requests, links, backlog, .. } = cluster;
    let sending = &mut parts.sending[place];
    let (base, is_read) = (cursor.version, backlog.read(replica.key.whole_hash(), &mut cursor, PART_BYTES, &mut parts.space));
    if !is_read || cursor.version > sending.version || links.fit(sending.node, parts.space.len()) != Fit::Fits {
        sending.offers_count = 0;
        sending.begin(&mut parts.serial, sending.version);
        return;
    }
    let is_last = cursor.version == sending.version;
    (sending.catch_up, sending.stage) = (Some(cursor), if is_last { Stage::Ends } else { Stage::Goes });
    let request = Request::with_value(sending.link, Kind::Change, Value::Bytes(&parts.space), Purpose::Part(sending.serial));
    let (replica, along) = (Replica { version: cursor.version, ..replica }, sending.along.of_part(is_last, committed_through));
    let request = request.replayed_if(is_last && sending.along.is_replayed);
    requests.send(links, request, moment, |output| frame::write_change(base, &replica, along, output));
    sending.under_way += 1;
}

/// Handles the response to a part. Returns the requests whose wait it ends.
///
/// # Errors
/// The frame is malformed.
pub(in crate::cluster) fn on_answer(turn: &mut Turn<'_>, serial: u32, frame: &Frame<'_>) -> Result<Vec<Purpose>, FrameError> {
    let done = PutDone::of(frame, turn.horizon())?;
    let parts = &mut turn.cluster.parts;
    let Some(place) = parts.sending.iter().position(|sending| sending.serial == serial) else { return Ok(Vec::new()) };
    let sending = &mut parts.sending[place];
    sending.under_way -= 1;
    match done {
        PutDone::Taken if sending.stage != Stage::Ends => sending.stage = Stage::Goes,
        PutDone::Taken if sending.under_way > 0 => {}
        PutDone::Kept(kept) if kept < sending.version => sending.begin_from(&mut parts.serial, kept),
        // Another node has changed the base meanwhile.
        PutDone::Lacks if sending.catch_up.is_some() => sending.begin(&mut parts.serial, sending.version),
        PutDone::Busy | PutDone::Lacks => return Ok(abandon(turn.cluster, place).waiting),
        PutDone::Taken | PutDone::Kept(_) => return Ok(parts.sending.swap_remove(place).waiting),
    }
    let (serial, released) = (sending.serial, if done == PutDone::Taken { sending.release_writes() } else { Vec::new() });
    advance(turn, serial);
    Ok(released)
}

/// Removes a transfer that has failed.
fn abandon(cluster: &mut Cluster, place: usize) -> Sending {
    let sending = cluster.parts.sending.swap_remove(place);
    if sending.lacks_acknowledged {
        cluster.fewest_replicas = Some(0);
    }
    sending
}

/// Handles a part that was lost with its link. Returns the requests that waited for the replica.
pub(in crate::cluster) fn on_lost(turn: &mut Turn<'_>, serial: u32) -> Vec<Purpose> {
    let place = turn.cluster.parts.sending.iter().position(|sending| sending.serial == serial);
    place.map_or(Vec::new(), |place| abandon(turn.cluster, place).waiting)
}

/// Takes the requests that waited for replicas that will not arrive.
pub(in crate::cluster) fn take_failed(turn: &mut Turn<'_>) -> Vec<Purpose> {
    std::mem::take(&mut turn.cluster.parts.failed)
}

/// Collections up to this many bytes are sent whole with each change, so that a node need not unpack one for a small delta.
const CHANGED_BYTES_MIN: usize = 5 << 10;
/// Most parts of one replica in flight: 112 KiB. Enough for a round trip on a fast network, and too little to delay other
/// requests.
const PARTS_UNDER_WAY_MAX: u32 = 8;
/// From this many bytes on, a collection's transfer would hold up its writes: 40 ms at 200 Mbit/s, and nine round trips.
const LONG_BYTES_MIN: usize = 1 << 20;
/// Most attempts to send only deltas. One fails if another node sends the same deltas meanwhile.
const OFFERS_MAX: u8 = 3;
