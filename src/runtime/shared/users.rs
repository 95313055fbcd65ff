//! Holds the user table of a running node, which all its threads share.
//!
//! ```text
//!   node::users --change--> table, epoch + 1 <--compare the epoch, once for a batch of requests-- each connection's gate
//! ```
//!
//! A connection takes the lock when it opens, logs in, or sees a new epoch. Its requests take no lock unless they are rejected.
//!
//! Lives here: the current table, and the counters of all cores. Not here: the rules (`crate::users`), checking a connection's
//! requests (`connection::users`).

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::call::users::{Reason, Refusal};
use crate::protocol::Session;
use crate::time::Monotonic;
use crate::users::guesses::{Guesses, Network};
use crate::users::journal::Journal;
use crate::users::{DEFAULT, Table, UserId};

/// The users of a node.
#[derive(Debug, Default)]
pub(crate) struct Users {
    epoch: Epoch,
    table: Mutex<Arc<Table>>,
    /// Held while the next table is built, which may take long.
    changing: Mutex<()>,
    /// The files that the table is read from.
    pub files: OnceLock<Files>,
    guesses: Mutex<Guesses>,
    journal: Mutex<Journal>,
    /// Passwords that were checked. An HTTP client that repeats its password counts once.
    pub logins: AtomicU64,
    /// The number of refusals for each [`Reason`].
    refusals: [AtomicU64; Reason::ALL.len()],
    /// The second from which the next wrong password gets a line in the log.
    next_audit_s: AtomicU32,
}

/// The values that every core reads for each batch, on a cache line of their own.
#[derive(Debug)]
#[repr(align(128))]
struct Epoch {
    number: AtomicU32,
    /// No address is suspect from this millisecond on.
    suspects_until_ms: AtomicU64,
}

/// `--users_file` and `--requirepass_file`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Files {
    pub users: Option<PathBuf>,
    pub requirepass: Option<PathBuf>,
    /// `users` is Redis' `aclfile`: if it does not name `default`, that user stays as it is.
    pub keeps_default: bool,
}

impl Default for Epoch {
    fn default() -> Self {
        Self { number: AtomicU32::new(1), suspects_until_ms: AtomicU64::new(0) }
    }
}

impl Users {
    /// The epoch of the current table.
    #[inline]
    pub fn epoch(&self) -> u32 {
        self.epoch.number.load(Acquire)
    }

    pub fn table(&self) -> Arc<Table> {
        locked(&self.table).clone()
    }

    /// Whether a client needs no password.
    pub(crate) fn is_open(&self) -> bool {
        self.table().named(crate::users::DEFAULT.as_bytes()).is_some_and(|account| account.user.needs_no_password)
    }

    /// Replaces the table with the one that `next` builds from it.
    ///
    /// # Errors
    /// The error of `next`. The table is then unchanged.
    pub fn change<E>(&self, next: impl FnOnce(&Table) -> Result<Table, E>) -> Result<(), E> {
        let (_changing, old) = (locked(&self.changing), self.table());
        let new = Arc::new(next(&old)?);
        let mut table = locked(&self.table);
        self.epoch.number.store(new.epoch, Release);
        *table = new;
        Ok(())
    }

    /// Logs a new connection in as the user that its certificate names. Returns false if there is no such user, or the user is
    /// disabled.
    pub fn certify(&self, session: &mut Session, name: &str) -> bool {
        let table = self.table();
        let Some(account) = table.named(name.as_bytes()).filter(|account| account.user.is_on) else { return false };
        (session.login.user, session.login.certified, session.login.epoch) = (account.id, account.id, table.epoch);
        true
    }

    /// The name that lists show for a connection's user. A connection that has not logged in counts as `default`, as in Redis.
    pub fn name_of(&self, user: UserId) -> String {
        self.table().get(user).map_or(DEFAULT, |account| &account.name).into()
    }

    /// Whether a client's address has sent too many wrong passwords. Calls `address` only while some address is suspect.
    pub fn is_suspect(&self, address: impl FnOnce() -> Option<IpAddr>, now: Monotonic) -> bool {
        now.ms() < self.epoch.suspects_until_ms.load(Relaxed) && locked(&self.guesses).is_suspect(network_of(address()), now)
    }

    /// Records a wrong password. Returns true if it is to be logged, which happens at most once a second.
    pub fn note_guess(&self, address: Option<IpAddr>, now: Monotonic) -> bool {
        if let Some(until) = locked(&self.guesses).fail(network_of(address), now) {
            self.epoch.suspects_until_ms.fetch_max(until.ms(), Relaxed);
        }
        let second = (now.ms() / 1000) as u32;
        self.next_audit_s.fetch_max(second + 1, Relaxed) <= second
    }

    pub fn journal(&self) -> MutexGuard<'_, Journal> {
        locked(&self.journal)
    }

    /// Counts and records a command that was refused to a script. Only the user travels with a script, so the client's other fields
    /// are empty.
    pub fn note_scripted(&self, refusal: Refusal, unix_ms: u64) {
        self.refusals(refusal.reason).fetch_add(1, Relaxed);
        let client = format!(
            "id=0 addr= name= age=0 idle=0 db=0 sub=0 psub=0 ssub=0 multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 obl=0 oll=0 omem=0 \
             tot-mem=0 cmd=eval user={} protocol=resp",
            refusal.user
        );
        self.journal().add(refusal, client, unix_ms);
    }

    /// The count of refusals for a reason, since the start.
    pub fn refusals(&self, reason: Reason) -> &AtomicU64 {
        &self.refusals[reason as usize]
    }
}

/// The network under which an address's guesses count. One IPv6 client has a whole /64. All clients of the unix socket count as
/// one.
fn network_of(address: Option<IpAddr>) -> Network {
    match address {
        Some(IpAddr::V6(address)) => address.to_bits() >> 64 << 64,
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped().to_bits(),
        None => Network::MAX,
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
