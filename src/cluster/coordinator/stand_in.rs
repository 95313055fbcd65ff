//! Makes a stand-in leave its waiting requests to a key's owner that has returned.
//!
//! The owner executes writes as soon as it has read the stand-in's replica. A write that the stand-in executed after that would
//! build on the same version, and one of the two would be lost.
//!
//! Lives here: the withdrawal. Not here: the notice of a return (`Turn::on_contact`), the new route (`coordinator`).

use crate::cluster::Turn;
use crate::cluster::mistakes::planted;
use crate::cluster::state::operations::OperationId;

/// Stops coordinating a request, and the later ones on its key, which must not overtake it. False if one of them has been executed.
pub(super) fn withdraw(turn: &mut Turn<'_>, id: OperationId) -> bool {
    !planted!(turn.cluster.options, StandInFinishes) && turn.cluster.operations.withdraw_from(id)
}
