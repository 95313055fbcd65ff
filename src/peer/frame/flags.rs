//! The flags in the head of a frame. The meaning of a bit depends on the kind of the frame, so each kind has a type of its own.
//!
//! ```text
//!              1          2              4      8        16        32         64         128
//!   EXECUTE    time for the transfer ..         follows  repeated  passed on  abridged
//!   REPLY                                                                                more
//!   REFUSED                                                                   overtaken
//!   DONE       lease      log failed     clean  settled  gave all  whole      dropped
//!   FOUND      lease      authoritative  clean  settled  gave all  whole      dropped    apart
//!   PUT        count of uses ..
//!   PUTS       new
//!   PART       first      last           count of uses ..
//!   PUT_DONE   full       disk
//!   PUTS_DONE  full       disk
//!   BEGIN      shared     cache
//!   VERSIONS   keeps all                                 used
//! ```
//!
//! A released bit keeps its meaning, and readers ignore bits that they do not know.
//!
//! Lives here: the bits. Not here: the head (`frame`), the decisions that follow from a flag (`cluster`).

use std::ops::{BitOr, BitOrAssign};

use super::Head;

/// Declares a set of flags for each `struct`.
macro_rules! flags {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$flag_doc:meta])* $flag:ident = $bit:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct $name(pub(super) u8);

        impl $name {
            /// No flag.
            pub const NONE: Self = Self(0);
            $($(#[$flag_doc])* pub const $flag: Self = Self($bit);)*

            /// The flags of a head. The caller knows its kind.
            pub const fn of(head: &Head) -> Self {
                Self(head.flags)
            }

            /// The byte for a head.
            pub const fn bits(self) -> u8 {
                self.0
            }

            /// Whether all of `flags` are set.
            pub const fn contains(self, flags: Self) -> bool {
                self.0 & flags.0 == flags.0
            }

            /// Whether a head has all of these flags.
            #[inline]
            pub const fn is_in(self, head: &Head) -> bool {
                Self::of(head).contains(self)
            }

            /// These flags if the condition holds, else none.
            pub const fn when(self, condition: bool) -> Self {
                if condition { self } else { Self::NONE }
            }
        }

        impl BitOr for $name {
            type Output = Self;

            fn bitor(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }
        }

        impl BitOrAssign for $name {
            fn bitor_assign(&mut self, other: Self) {
                self.0 |= other.0;
            }
        }
    )*};
}

flags! {
    /// Flags of an `Execute`.
    struct ExecuteFlags {
        /// Earlier commands of its key were under way over the same link. If one of them was refused, this one must be refused too.
        FOLLOWS = 8,
        /// A node that has gone away may have executed the command. The meta begins with the greatest version known at the first
        /// attempt: newer versions may have been written after that execution.
        REPEATED = 16,
        /// The sender forwards the command for another node. The meta begins with the hash of that node's id, after the version if
        /// there is one.
        PASSED_ON = 32,
        /// The value names scripts by their SHA: see `cluster::known_scripts`. Sent only with `Feature::KnownScripts`.
        ABRIDGED = 64,
    }

    /// Flags of a `Reply`.
    struct ReplyFlags {
        /// The reply continues in another frame.
        MORE = 128,
    }

    /// Flags of a `Refused`.
    struct RefusedFlags {
        /// The reply to a read was lost, and later writes over the same link may have been executed.
        OVERTAKEN = 64,
    }

    /// The report of the sending core in every `Done` and `Found`.
    struct ReportFlags {
        /// The sender grants a lease: it has announced every key that it holds for the receiver, and will not stand in for the
        /// receiver for a while.
        LEASE = 1,
        /// The sender holds nothing for the receiver.
        CLEAN = 4,
        /// The sender has ended all requests that it began under an earlier view.
        SETTLED = 8,
        /// The sender has transferred its share of the items that a change of the ring gives to the receiver.
        GAVE_ALL = 16,
        /// The sender has received all items that it is to own.
        WHOLE = 32,
        /// The sender has dropped all items that it does not own.
        DROPPED = 64,
    }

    /// Flags of a `Done`, beside its [`ReportFlags`].
    struct DoneFlags {
        /// The sender's log takes no writes, and other nodes have replicas of its keys. Releases before 0.10.16 neither set nor read it.
        LOG_FAILED = 2,
        /// The heartbeat has listed the sender as down, but another node treats it as up. Releases before 0.10.17 neither set nor read it.
        UP_ELSEWHERE = 128,
    }

    /// Flags of a `Found`, beside its [`ReportFlags`].
    struct FoundFlags {
        /// No node has a newer version of the key.
        AUTHORITATIVE = 2,
        /// The value is too long for this frame, and comes in parts.
        APART = 128,
    }

    /// Flags of a `Puts`.
    struct PutsFlags {
        /// The copies are of new writes, and the answer tells what became of each. Sent only with `Feature::BatchedCopies`.
        NEW = 1,
    }

    /// Flags of a `Part`. See also [`part_uses`].
    struct PartFlags {
        /// A copy begins with this part.
        FIRST = 1,
        /// This part completes the copy.
        LAST = 2,
        /// With `FIRST`: the sender may have the changes since an older version, so a receiver with one answers `Kept`. Sent only with
        /// `Feature::Backlog`.
        HAS_BACKLOG = 4,
    }

    /// Flags of a `PutDone` or a `PutsDone`.
    struct PutDoneFlags {
        /// With `Busy`: the sender is full and may not evict, so waiting does not help. Nodes of protocol 6 neither set nor read it.
        FULL = 1,
        /// With a refused copy: the sender's log takes no writes. Releases before 0.7.0 neither set nor read it.
        DISK = 2,
    }

    /// Flags of a `Begin`.
    struct BeginFlags {
        /// Only items that the sender owns too are purged. Sent only to a node whose offer says that it has restored items.
        SHARED = 1,
        /// The fences say nothing about keys that may not be evicted. Those have a `Begin` of their own.
        CACHE = 2,
    }

    /// Flags of a `Versions`.
    struct VersionsFlags {
        /// The sender has never evicted an item.
        KEEPS_ALL = 1,
        /// The list has the items that the sender's eviction has examined, with their uses. Sent only with `Feature::Uses`.
        USED = 16,
    }
}

impl PartFlags {
    /// Adds how often the item was used on the sending node.
    pub(crate) const fn with_uses(self, uses: u8) -> Self {
        Self(self.0 | uses << PART_USES_SHIFT)
    }
}

/// How often the item of a `Part` with these flags was used on the sending node.
pub fn part_uses(flags: u8) -> u8 {
    flags >> PART_USES_SHIFT
}

impl ExecuteFlags {
    /// Adds time for a long value to arrive, at most `TRANSFER_MS_MAX`. It is rounded down. Releases before 0.10 give none.
    pub(crate) const fn with_transfer(self, transfer_ms: u64) -> Self {
        Self(self.0 | ((transfer_ms / TRANSFER_UNIT_MS) as u8 & TRANSFER_MASK))
    }

    /// The milliseconds by which the command may arrive later than its life allows.
    pub(super) const fn transfer_ms(self) -> u64 {
        (self.0 & TRANSFER_MASK) as u64 * TRANSFER_UNIT_MS
    }
}

pub(crate) const TRANSFER_UNIT_MS: u64 = 512;
pub(crate) const TRANSFER_MS_MAX: u64 = TRANSFER_MASK as u64 * TRANSFER_UNIT_MS;
const TRANSFER_MASK: u8 = 7;
const PART_USES_SHIFT: u32 = 2;
