//! The flags of frames as plain bytes, as release 0.1.0 named them.
//!
//! Lives here: these constants. Not here: their meaning (`peer::frame`).

use crate::peer::frame::{ExecuteFlags, FoundFlags, PartFlags, RefusedFlags, ReplyFlags, ReportFlags};

/// Now [`ExecuteFlags::FOLLOWS`].
pub const FLAG_FOLLOWS: u8 = ExecuteFlags::FOLLOWS.bits();
/// Now [`ExecuteFlags::REPEATED`].
pub const FLAG_REPEATED: u8 = ExecuteFlags::REPEATED.bits();
/// Now [`ExecuteFlags::PASSED_ON`].
pub const FLAG_PASSED_ON: u8 = ExecuteFlags::PASSED_ON.bits();
/// Now [`ReplyFlags::MORE`].
pub const FLAG_MORE: u8 = ReplyFlags::MORE.bits();
/// Now [`RefusedFlags::OVERTAKEN`].
pub const FLAG_OVERTAKEN: u8 = RefusedFlags::OVERTAKEN.bits();
/// Now [`ReportFlags::LEASE`].
pub const FLAG_SYNCED: u8 = ReportFlags::LEASE.bits();
/// Now [`ReportFlags::CLEAN`].
pub const FLAG_CLEAN: u8 = ReportFlags::CLEAN.bits();
/// Now [`ReportFlags::SETTLED`].
pub const FLAG_SETTLED: u8 = ReportFlags::SETTLED.bits();
/// Now [`ReportFlags::GAVE_ALL`].
pub const FLAG_GAVE_ALL: u8 = ReportFlags::GAVE_ALL.bits();
/// Now [`ReportFlags::WHOLE`].
pub const FLAG_WHOLE: u8 = ReportFlags::WHOLE.bits();
/// Now [`ReportFlags::DROPPED`].
pub const FLAG_DROPPED: u8 = ReportFlags::DROPPED.bits();
/// Now [`FoundFlags::AUTHORITATIVE`].
pub const FLAG_AUTHORITATIVE: u8 = FoundFlags::AUTHORITATIVE.bits();
/// Now [`FoundFlags::APART`].
pub const FLAG_APART: u8 = FoundFlags::APART.bits();
/// Now [`PartFlags::FIRST`].
pub const PART_FIRST: u8 = PartFlags::FIRST.bits();
/// Now [`PartFlags::LAST`].
pub const PART_LAST: u8 = PartFlags::LAST.bits();
