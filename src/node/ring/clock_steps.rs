//! Follows a step of the system's clock only if most members have made it too.
//!
//! ```text
//!   the system's clock jumps --> `Clock` holds the step back --> each second: "what is your system's time?" --> most agree: follow
//! ```
//!
//! Versions and expiry come from the wall clock. A member that followed a wrong clock for a moment would expire items early, and
//! give versions that the others refuse until their own clocks have caught up.
//!
//! Lives here: the vote, and the log's lines. Not here: noticing and holding a step (`runtime::os::clock`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::members::RingState;
use crate::cluster::view::{Node, View};
use crate::logging::event;
use crate::node::control::rpc::{AskError, BUSY, PeerReply, Request, RpcClient, at_once};
use crate::node::start::{StartError, start_thread};
use crate::runtime::os::clock;
use crate::runtime::shared::Shared;

/// Has a node hold back steps from now on, if it is in a ring. The thread ends with the node.
pub(in crate::node) fn watch(shared: &Arc<Shared>, published: &Arc<RingState>) {
    let Some(client) = published.rpc_client().filter(|_| published.view().is_some()).cloned() else { return };
    let (node, published) = (shared.clone(), published.clone());
    let run = move || {
        let mut is_logged = false;
        while !node.leaving.load(Ordering::Acquire) {
            std::thread::sleep(LOOK_PAUSE);
            let step_s = node.clock.held_step_ms() as f64 / 1000.0;
            if step_s == 0.0 {
                is_logged = false;
            } else if published.view().is_none_or(|view| most_agree(&client, &view)) {
                node.clock.follow_step();
                event!("the clock has jumped by {step_s:+.1} s, like that of most members");
            } else if !std::mem::replace(&mut is_logged, true) {
                log::warn!(
                    "the system's clock has jumped by {step_s:+.1} s, unlike that of most members, so this node keeps the ring's time; \
                    correct the clock before the node restarts"
                );
            }
        }
    };
    match start_thread("pbcache-clock", run) {
        Ok(_) => shared.clock.hold_steps(),
        Err(StartError(why)) => log::error!("this node will follow every step of the system's clock: {why}"),
    }
}

fn most_agree(client: &RpcClient, view: &View) -> bool {
    let others: Vec<Node> = view.nodes.iter().filter(|node| node.peer != view.me).cloned().collect();
    let agreeing_count = at_once(&others, |member| agrees(client, member)).into_iter().filter(|agrees| *agrees).count();
    2 * (agreeing_count + 1) > view.nodes.len()
}

/// Whether a member's system clock is nearer to ours than to the time that this node keeps.
fn agrees(client: &RpcClient, member: &Node) -> bool {
    let ask = |client: &RpcClient| client.call(&member.entry.address, Request::SystemClock);
    let reply = match ask(client) {
        // The member has followed the step already, or the time of this node was wrong before it.
        Err(AskError::Handshake(..)) => ask(&client.by_system_clock()),
        reply => reply,
    };
    match reply {
        Ok(PeerReply::Text(text)) => {
            text.parse::<u64>().is_ok_and(|theirs| theirs.abs_diff(clock::system_ms()) < theirs.abs_diff(clock::unix_ms()))
        }
        // An older release follows every step, so a ring of such nodes needs this one to do the same.
        Ok(PeerReply::Refused(why)) => why != BUSY,
        Ok(PeerReply::Table(_)) | Err(_) => false,
    }
}

const LOOK_PAUSE: Duration = Duration::from_secs(1);
