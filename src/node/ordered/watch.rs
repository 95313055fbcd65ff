//! The thread that looks at the groups five times a second, so that probes and scrapes need not, and that logs their troubles.
//!
//! Lives here: this loop, and its log lines. Not here: what the looks mean (`ring::ordered::health`).

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender, bounded};

use crate::logging::event;
use crate::node::control::Cores;
use crate::node::ring::members::RingState;
use crate::node::ring::ordered::overview::TWO_NODES;
use crate::node::ring::ordered::roll::Roll;
use crate::node::ring::ordered::{self, health};
use crate::node::start::StartError;
use crate::ordered::{GroupStatus, Status};

/// The running thread.
pub(in crate::node) struct Watch {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Watch {
    /// `None` without an ordered database.
    pub fn start(cores: &Cores, published: &Arc<RingState>) -> Result<Option<Self>, StartError> {
        if cores.shared.services.ordered.get().is_none() {
            return Ok(None);
        }
        // So the first client finds figures.
        ordered::look(cores, published, FIRST_TIMEOUT);
        let ((stop, stopped), cores, published) = (bounded(0), cores.clone(), published.clone());
        let run = move || {
            let mut logged = Logged::default();
            for number in 0u64.. {
                look(&cores, &published, &mut logged);
                if number.is_multiple_of(LOOKS_A_CALL) && published.health().may_be_first() {
                    let is_first = is_first(&cores, &published);
                    published.health().is_first = is_first;
                }
                if stopped.recv_timeout(LOOK) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("pbcache-groups".into()).spawn(run).map_err(StartError::no_thread)?;
        Ok(Some(Self { stop, thread }))
    }

    pub fn stop(self) {
        drop(self.stop);
        _ = self.thread.join();
    }
}

fn look(cores: &Cores, published: &RingState, logged: &mut Logged) {
    match ordered::look(cores, published, ordered::LOOK_TIMEOUT) {
        Some(status) => {
            let leaderless_count = published.health().leaderless_count();
            logged.review(&status, leaderless_count);
        }
        None => published.health().missed_count += 1,
    }
}

/// Whether no group can serve before more nodes have started. The members are asked: this node may merely lack its links.
fn is_first(cores: &Cores, published: &RingState) -> bool {
    let Ok(roll) = Roll::call(cores, published) else { return false };
    let has_lost_copies = roll.own().count(GroupStatus::is_held) == 0
        && roll.groups().any(|group| roll.own().groups[group].is_hosted && roll.best_copy(group).is_some());
    !roll.silent.is_empty()
        && !roll.groups().any(|group| roll.has_leader(group))
        && (!has_lost_copies || published.health().has_waited_long())
}

/// The conditions that have been logged.
#[derive(Default)]
struct Logged {
    has_two_hosts: bool,
    /// Looks since groups were first said to lack a leader; 0 while none does.
    leaderless_looks: u64,
}

impl Logged {
    fn review(&mut self, status: &Status, leaderless_count: usize) {
        if !std::mem::replace(&mut self.has_two_hosts, status.hosts_count == 2) && self.has_two_hosts {
            log::warn!("{TWO_NODES}");
        }
        if leaderless_count > 0 {
            if self.leaderless_looks.is_multiple_of(LOOKS_A_LINE) {
                log::error!("{}", health::leaderless_text(status.count(|group| !group.serves())));
            }
            self.leaderless_looks += 1;
        } else if status.groups.iter().all(GroupStatus::serves) && std::mem::take(&mut self.leaderless_looks) > 0 {
            event!("all ordered groups have a leader now");
        }
    }
}

/// The pause between two looks.
const LOOK: Duration = Duration::from_millis(200);
/// Longest wait of a start for the first look.
const FIRST_TIMEOUT: Duration = Duration::from_secs(30);
/// Looks between two roll calls of a node that has never seen a leader.
const LOOKS_A_CALL: u64 = 5;
/// Looks between two lines about groups without a leader: five minutes.
const LOOKS_A_LINE: u64 = 1500;
