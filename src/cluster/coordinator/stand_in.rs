//! Makes a stand-in leave its waiting requests to a key's owner that has returned.
//!
//! The owner executes writes as soon as it has read the stand-in's replica. A write that the stand-in executed after that would
//! build on the same version, and one of the two would be lost.
//!
//! Lives here: this decision. Not here: the notice of a return (`Turn::on_contact`), the new route (`coordinator`).

use crate::cluster::Turn;
use crate::cluster::mistakes::planted;
use crate::cluster::state::operations::OperationId;

/// The next step of a request that this core has begun to coordinate.
pub(super) enum Next {
    Coordinate,
    /// It was withdrawn, with the later requests on its key, which must not overtake it.
    Route,
    /// A later request has been executed here, and must end first.
    Wait,
}

/// Decides on a request whose key may have moved to another coordinator, and withdraws it if it can be routed again.
pub(super) fn decide(turn: &mut Turn<'_>, id: OperationId, has_moved: bool) -> Next {
    if !has_moved || planted!(turn.cluster.options, StandInFinishes) {
        return Next::Coordinate;
    }
    if turn.cluster.operations.withdraw_from(id) { Next::Route } else { Next::Wait }
}
