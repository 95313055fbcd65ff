//! Adds the losers of a key to the ring's handling of that key: a command reads and replicates both items.
//!
//! ```text
//!   CONFLICT RESOLVE k --fetch k and its losers, if peers must be read--> execute --> | replica of k | tombstone of its losers |
//! ```
//!
//! The two replicas are a group, in this order. So a failure between them shows a conflict again, and never loses a loser.
//!
//! Lives here: these steps. Not here: the commands (`types::conflict`), groups (`txn::same_tag`).

use super::upgrades::lacks_losers;
use crate::call::losers::are_reached_by;
use crate::cluster::Turn;
use crate::cluster::links::LinkId;
use crate::cluster::mistakes::planted;
use crate::cluster::reply::{with_command, with_plain_key};
use crate::cluster::state::operations::{Attempt, OperationId};
use crate::cluster::state::requests::{Purpose, Request};
use crate::cluster::txn::same_tag::{self, Member};
use crate::cluster::view::PeerId;
use crate::command::{Command, Verb};
use crate::key::{Key, KeyName, KeyScratch, database_of, losers};
use crate::peer::frame::{self, Kind};
use crate::txn::plan::Flow;

/// Whether a command reads or removes the losers of its key.
#[inline]
pub(in crate::cluster) fn reaches_losers(turn: &Turn<'_>, command: &Command<'_>) -> bool {
    matches!(command.verb, Verb::Call(call) if turn.engine.registry().spec(call.number).is_some_and(are_reached_by))
}

/// Asks the peers that are read for a command's key for its losers too, if the command needs them. Returns the number of requests.
pub(in crate::cluster) fn fetch_losers(
    turn: &mut Turn<'_>,
    attempt: Attempt,
    command: &Command<'_>,
    peers: &[(PeerId, LinkId)],
) -> u32 {
    if !reaches_losers(turn, command) {
        return 0;
    }
    with_plain_key(command, |key| {
        let (mut buffer, mut count, moment) = (KeyScratch::new(), 0, turn.moment());
        let Some(key) = Key::stored_name(key.bytes, losers::PLACE, &mut buffer) else { return 0 };
        for &(node, link) in peers {
            if !lacks_losers(turn, node) && turn.cluster.links.takes_key(node, key.bytes) {
                let request = Request::new(link, Kind::Fetch, Purpose::Read(attempt, node));
                turn.cluster.send(request, moment, |output| frame::write_key(&key, output));
                count += 1;
            }
        }
        count
    })
}

/// Replicates both items of a resolution that was executed. Its request ends here; the reply waits for the replicas.
#[cold]
pub(in crate::cluster) fn copy_resolution(turn: &mut Turn<'_>, id: OperationId) {
    let members = with_command(turn, id, |_, execute| {
        with_plain_key(&execute.command, |key| {
            let (database, name) = database_of(key.bytes);
            let losers = KeyName { database: losers::PLACE, name: key.bytes.into() };
            [Member::written(KeyName { database, name: name.into() }, Flow::Gains), Member::written(losers, Flow::Loses)]
        })
    });
    let count = if planted!(turn.cluster.options, ResolutionUncopied) { 1 } else { 2 };
    same_tag::copy(turn, id, TOKEN, members.as_ref().map_or(&[], |members| &members[..count]));
}

/// The token of the group. No lock holder has it.
const TOKEN: u64 = u64::MAX;
