//! Brings the loser of a conflict to the coordinator of its key, with `--conflicts keep`.
//!
//! ```text
//!   the judge's write has lost:     judge ------------------------------------------> coordinator --> store
//!   the stand-in's write has lost:  judge --answer to its runs: "send v"--> stand-in --> judge --> coordinator --> store
//!
//!   VERSIONS with the flag 32:   meta | key bytes u16 | key | version u64 |     value: the loser, or nothing if it is gone
//!   the answer is an empty DIFFER
//! ```
//!
//! The judge is nearly always the coordinator. Only one node adds to the losers of a key, so no two additions overwrite each other.
//!
//! Lives here: these steps and frames. Not here: the queue (`losers`), the item and its bounds (`store`).

use super::losers::{Passing, has_room, keep, note_loss, push};
use super::report::Loss;
use super::runs::open_link;
use super::upgrades::lacks_losers;
use super::waiting::WaitingLoser;
use super::{records, store};
use crate::buffer::Buffer;
use crate::call::losers::{self, Sibling};
use crate::cluster::links::{Fit, LinkId};
use crate::cluster::reply::reject::refuse;
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::view::PeerId;
use crate::cluster::{PeerRequest, Turn, coordinator};
use crate::command::Value;
use crate::key::Key;
use crate::peer::frame::{self, Frame, FrameError, Kind};
use crate::version::Version;

/// Queues the writes of this core that the answer to its runs asks for.
pub(in crate::cluster) fn on_verdicts(turn: &mut Turn<'_>, link: LinkId, answer: &Frame<'_>) {
    let mut wanted = answer.list().ok().filter(|_| answer.head.kind == Kind::Differ).unwrap_or_default();
    while let Ok(Some((key, version))) = frame::read_version_of(&mut wanted, turn.horizon()) {
        if turn.routes.core_of(key.hash) == turn.core {
            hand_over(turn, turn.cluster.links.link(link).node, &key, version);
        }
    }
}

fn hand_over(turn: &mut Turn<'_>, judge: PeerId, key: &Key<'_>, version: Version) {
    let bytes_max = turn.engine.item_bytes_max() as usize;
    let is_here = turn.engine.header_of(key, turn.now).is_some_and(|here| here.version == version);
    let here = is_here.then(|| losers::encode(&turn.engine.copy_of(key, turn.now)?, bytes_max)).flatten();
    // The lookup may have found that the item's record is deleted.
    records::tick(turn);
    let loser = here.or_else(|| turn.cluster.splits.replaced.find(turn.engine, key.bytes, version..=version)?.1);
    let loser = loser.filter(|_| has_room(turn)).unwrap_or_default();
    push(turn, key.bytes, version, loser, Some(judge));
}

/// Passes some losers on, and gives up on those that stand-ins have not sent.
pub(in crate::cluster) fn tick(turn: &mut Turn<'_>) {
    if turn.cluster.splits.losers.is_empty() {
        return;
    }
    let (at, losers) = (turn.at, &mut turn.cluster.splits.losers);
    let waiting = losers.queue.range(losers.next..).filter(|(_, passing)| !passing.is_under_way);
    let serials: Vec<u64> = waiting.map(|(&serial, _)| serial).take(PASSED_PER_TICK_MAX).collect();
    losers.next = serials.get(PASSED_PER_TICK_MAX - 1).map_or(0, |last| last + 1);
    if at >= losers.swept_at + TIMEOUT_MS / 10 {
        losers.swept_at = at;
        let late: Vec<_> = losers.wanted.extract_if(|_, since| at >= *since + TIMEOUT_MS).collect();
        late.iter().for_each(|((key, _), _)| note_loss(turn, key, Loss::Gone));
    }
    if !serials.is_empty() {
        // Leases are asked for while something waits for them.
        turn.cluster.active_now(at);
    }
    let mut reads_left = READS_PER_TICK_MAX;
    for serial in serials {
        let passing = turn.cluster.splits.losers.remove(serial).and_then(|passing| recall(turn, passing, &mut reads_left));
        if let Some(passing) = passing.and_then(|passing| pass(turn, serial, passing)) {
            turn.cluster.splits.losers.insert(serial, passing);
        }
    }
    coordinator::advance_woken(turn);
}

/// Sends or stores a loser. Returns it if it must stay in the queue.
fn pass(turn: &mut Turn<'_>, serial: u64, mut passing: Passing) -> Option<Passing> {
    let WaitingLoser::Memory(loser) = &mut passing.loser else { return Some(passing) };
    let (key, is_late) = (Key::new(&passing.key), turn.at >= passing.since + TIMEOUT_MS);
    let judge = passing.judge.filter(|&judge| !is_late && turn.cluster.view.has(judge) && !lacks_losers(turn, judge));
    let Some(node) = judge.or_else(|| coordinator_of(turn, key.hash).filter(|_| !is_late)) else {
        let is_done = loser.is_empty() || store::add(turn, &key, loser, passing.since);
        return (!is_done).then_some(passing);
    };
    let links = &mut turn.cluster.links;
    let fit = if links.takes_key(node, key.bytes) { links.fit(node, loser.len()) } else { Fit::TooLong };
    match (fit, open_link(turn, node, key.hash)) {
        (Fit::TooLong, _) if judge.is_some() => loser.clear(),
        (Fit::TooLong, _) => {
            note_loss(turn, key.bytes, Loss::TooLarge);
            return None;
        }
        (Fit::Fits, Some(link)) if !turn.cluster.requests.is_full() => {
            let request = Request::with_value(link, Kind::Versions, Value::Bytes(loser), Purpose::Loser(serial));
            let moment = turn.moment();
            turn.cluster
                .send(request.with_flags(LOSER), moment, |meta| frame::write_version_of(key.bytes, passing.version, meta));
            passing.is_under_way = true;
        }
        _ => {}
    }
    Some(passing)
}

/// Returns a loser from flash to memory if the queue has room. Its timeouts begin then.
fn recall(turn: &mut Turn<'_>, passing: Passing, reads_left: &mut usize) -> Option<Passing> {
    let is_crowded = turn.cluster.splits.losers.value_bytes > turn.engine.losers_bytes_max() / 2;
    if matches!(passing.loser, WaitingLoser::Memory(_)) || is_crowded || *reads_left == 0 {
        return Some(passing);
    }
    *reads_left -= 1;
    let loser = passing.loser.read(turn.engine);
    if loser.is_none() && passing.judge.is_none() {
        note_loss(turn, &passing.key, Loss::Unreadable);
        return None;
    }
    Some(Passing { loser: WaitingLoser::Memory(loser.unwrap_or_default()), since: turn.at, ..passing })
}

/// The first node that ranks before this one, is not away, and keeps losers.
fn coordinator_of(turn: &Turn<'_>, hash: u64) -> Option<PeerId> {
    let (view, links) = (&turn.cluster.view, &turn.cluster.links);
    let mut before = view.ranking(turn.bucket_of(hash)).take_while(|&node| node != view.me);
    before.find(|&node| !links.is_away(node, hash, turn.buckets()) && !lacks_losers(turn, node))
}

/// The frame of a loser was answered, or has not arrived.
pub(in crate::cluster) fn on_loser_answer(turn: &mut Turn<'_>, serial: u64, has_arrived: bool) {
    let losers = &mut turn.cluster.splits.losers;
    match losers.queue.get_mut(&serial) {
        Some(passing) if !has_arrived => passing.is_under_way = false,
        _ => _ = losers.remove(serial),
    }
}

/// Whether a `Versions` has a loser.
pub(in crate::cluster) fn has_loser(frame: &Frame<'_>) -> bool {
    frame.head.flags & LOSER != 0
}

/// Takes a loser from another node. Without room it is refused, and comes again.
pub(in crate::cluster) fn serve(
    turn: &mut Turn<'_>,
    from: PeerRequest,
    frame: &Frame<'_>,
    output: &mut Buffer,
) -> Result<(), FrameError> {
    let (key, version) = frame::read_version_of(&mut { frame.meta }, turn.horizon())?.ok_or(GARBLED)?;
    if turn.routes.core_of(key.hash) != turn.core || !has_room(turn) {
        refuse(turn, from, output);
        return Ok(());
    }
    let loser = frame.value.to_vec();
    let mut rest = &loser[..];
    if !loser.is_empty()
        && (Sibling::read(&mut rest).is_none_or(|sibling| sibling.version != version.bits()) || !rest.is_empty())
    {
        return Err(GARBLED);
    }
    let was_wanted = turn.cluster.splits.losers.wanted.remove(&(key.bytes.into(), version)).is_some();
    if was_wanted || !loser.is_empty() {
        keep(turn, key.bytes, version, Some(loser).filter(|loser| !loser.is_empty()));
    }
    frame::write(output, (Kind::Differ, 0, 0, from.id), turn.stamp(), Value::EMPTY, |_| {});
    Ok(())
}

/// The flag of a `Versions` that has a loser.
const LOSER: u8 = 0x20;
const GARBLED: FrameError = FrameError("a loser of a conflict that is none");
/// Allows 25,600 losers a second: more than a hint replay delivers by default.
const PASSED_PER_TICK_MAX: usize = 256;
/// The core waits for each read of flash.
const READS_PER_TICK_MAX: usize = 32;
/// Time for which a judge waits for a loser, in milliseconds. A loser that no other node has taken by then is stored where it is.
const TIMEOUT_MS: u64 = 60_000;
