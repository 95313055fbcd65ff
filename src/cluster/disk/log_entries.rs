//! Encodes and decodes the ring's entries in a log or a snapshot. Of several entries on one subject, the last one counts.
//!
//! ```text
//!   | kind u8 | core that wrote it u16 | ..         a node is named by the hash of its id; numbers are little-endian
//!
//!   1 OWN    kept u64 | its view u64 | present view u64 | has lost items u8
//!   2 PEER   node u64 | incarnation u64 | lost above u64 | unsure above u64 | has lost items u8
//!   3 MARK   node u64 | partition u32 | 0 for clean, else 1 + version u64
//!   4 HINT   node u64 | 0 for delivered, else version u64 | key
//! ```
//!
//! Every later release reads these bytes. It may add kinds, and append to all kinds but HINT.
//!
//! Lives here: the format. Not here: writing and restoring the entries (`hint_log`).

use crate::cluster::handoff::hints::Tail;
use crate::key::PARTITIONS_COUNT;
use crate::limits;
use crate::peer::agreement::Kept;
use crate::peer::frame::{FrameError, Reader};
use crate::version::Version;

/// One log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Note<'a> {
    Own(OwnState),
    Peer { node_hash: u64, state: PeerState },
    Mark { node_hash: u64, partition: u32, version: Option<Version> },
    Hint { node_hash: u64, key: &'a [u8], version: Option<Version> },
}

/// A core's own state in the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct OwnState {
    pub kept: Kept,
    /// The id of the view that all hints and marks were made for.
    pub view: u64,
    /// Items were evicted or purged: other owners may have keys that are absent here.
    pub has_lost: bool,
}

/// A core's state concerning another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct PeerState {
    /// The incarnation of that node which hints and marks refer to; 0 if it is not known.
    pub incarnation: u64,
    pub tail: Tail,
    /// Items of its dirty partitions may have been evicted here.
    pub has_lost: bool,
}

impl<'a> Note<'a> {
    /// Replaces the contents of `output` with this entry.
    pub(in crate::cluster) fn encode(&self, core: u16, output: &mut Vec<u8>) {
        let mut put = |kind: u8, numbers: &[u64], rest: &[&[u8]]| {
            output.clear();
            output.push(kind);
            output.extend_from_slice(&core.to_le_bytes());
            numbers.iter().for_each(|number| output.extend_from_slice(&number.to_le_bytes()));
            rest.iter().for_each(|bytes| output.extend_from_slice(bytes));
        };
        match *self {
            Self::Own(OwnState { kept, view, has_lost }) => {
                put(OWN, &[kept.version.bits(), kept.view, view], &[&[has_lost.into()]])
            }
            Self::Peer { node_hash, state: PeerState { incarnation, tail, has_lost } } => {
                put(PEER, &[node_hash, incarnation, tail.lost_above.bits(), tail.unsure_above.bits()], &[&[has_lost.into()]]);
            }
            Self::Mark { node_hash, partition, version } => {
                let mark = version.map_or(Version::NONE, Version::next);
                put(MARK, &[node_hash], &[&partition.to_le_bytes(), &mark.bits().to_le_bytes()]);
            }
            Self::Hint { node_hash, key, version } => put(HINT, &[node_hash, version.unwrap_or_default().bits()], &[key]),
        }
    }

    /// Decodes an entry, and the index of the core that wrote it.
    ///
    /// # Errors
    /// The bytes are not an entry that this release knows.
    pub(in crate::cluster) fn decode(bytes: &'a [u8]) -> Result<(u16, Self), FrameError> {
        let mut reader = Reader(bytes);
        let (kind, core) = (reader.u8()?, reader.u16()?);
        let version = |reader: &mut Reader<'_>| reader.u64().map(Version::from_bits);
        let note = match kind {
            OWN => {
                let kept = Kept { version: version(&mut reader)?, view: reader.u64()? };
                Self::Own(OwnState { kept, view: reader.u64()?, has_lost: reader.u8()? != 0 })
            }
            PEER => {
                let (node_hash, incarnation) = (reader.u64()?, reader.u64()?);
                let tail = Tail { lost_above: version(&mut reader)?, unsure_above: version(&mut reader)? };
                Self::Peer { node_hash, state: PeerState { incarnation, tail, has_lost: reader.u8()? != 0 } }
            }
            MARK => {
                let (node_hash, partition, mark) = (reader.u64()?, reader.u32()?, version(&mut reader)?);
                Self::Mark { node_hash, partition, version: mark.is_some().then(|| mark.previous()) }
            }
            HINT => {
                let (node_hash, version) = (reader.u64()?, version(&mut reader)?);
                Self::Hint { node_hash, key: reader.0, version: version.is_some().then_some(version) }
            }
            _ => return Err(FrameError("a note of an unknown kind")),
        };
        let is_in_bounds = usize::from(core) < limits::CORES_MAX
            && match note {
                Self::Mark { partition, .. } => partition < PARTITIONS_COUNT,
                Self::Hint { key, .. } => (1..=limits::ITEM_KEY_BYTES_MAX).contains(&key.len()),
                Self::Own(_) | Self::Peer { .. } => true,
            };
        if is_in_bounds { Ok((core, note)) } else { Err(FrameError("a note beyond its bounds")) }
    }
}

const OWN: u8 = 1;
const PEER: u8 = 2;
const MARK: u8 = 3;
const HINT: u8 = 4;
