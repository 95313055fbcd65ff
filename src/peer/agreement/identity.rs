//! A node's identity, and the settings that must be equal on all nodes of a ring.
//!
//! ```text
//!   protocol u16 | nonce | cluster | id | incarnation u64 | view u64 | clock u64 | buckets u32 | cores u16 | target core u16
//!                | redundancy u8 | together u128                                                     text: bytes u16 | that many
//! ```
//!
//! Nodes of protocol 6 refuse any other layout, so a new setting goes into the offer.
//!
//! Lives here: the identity, its bytes, and one sentence for each mismatch. Not here: abilities that may differ (`agreement`), the secret
//! (`handshake`).

use crate::limits::{CORES_MAX, DATABASES_MAX, PEER_CLOCK_SKEW_MS_MAX};
use crate::peer::frame::{FrameError, Reader};
use crate::peer::refusal::DOUBLE_ID;

/// The identity that a node announces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Nodes of other clusters are refused.
    pub cluster: String,
    /// Its id.
    pub id: String,
    /// Drawn at its start: another one means that it has lost its memory.
    pub incarnation: u64,
    /// Digest of its member table.
    pub view: u64,
    /// Buckets of its ring; 0 for an operator, who has none.
    pub buckets: u32,
    /// Copies of every item, where an explicit list of nodes says so; 0 where the member table does.
    pub redundancy: u8,
    /// Databases whose keys lie together, a bit for each number: their keys have other names. Above them, 16 bits that stand for
    /// the pinned and ordered databases, their prefixes, `--ordered_copies` and `--placement`: so every release refuses a node that differs in these.
    pub together: u128,
    /// Its cores.
    pub cores: u16,
    /// Its clock.
    pub unix_ms: u64,
    /// The core that is connected to, of the accepting side.
    pub target_core: u16,
}

/// Whether two nodes belong together, or the sentence why not.
pub(in crate::peer) fn check(local: &Identity, peer: &Identity) -> Result<(), String> {
    let (a, b) = (&local.id, &peer.id);
    if local.cluster != peer.cluster {
        return Err(format!(
            "{a} belongs to the cluster {}, {b} to {}; check --cluster_name and the addresses of --join or --ringnode.",
            local.cluster, peer.cluster
        ));
    }
    if a == b && local.incarnation != peer.incarnation {
        return Err(format!("{DOUBLE_ID} {a}; give one of them another --node_id or --advertise."));
    }
    if (local.together ^ peer.together) >> DATABASES_MAX == SLOTS_MARK.into() && local.buckets != 0 && peer.buckets != 0 {
        return Err(format!("{a} and {b} differ in --placement; give both the same."));
    }
    if local.buckets != peer.buckets && local.buckets != 0 && peer.buckets != 0 {
        return Err(format!("{a} has --buckets {}, {b} has {}; they must be equal.", local.buckets, peer.buckets));
    }
    let has_list = |identity: &Identity| identity.redundancy != 0;
    if has_list(local) != has_list(peer) && local.buckets != 0 && peer.buckets != 0 {
        let (list, table) = if has_list(local) { (a, b) } else { (b, a) };
        return Err(format!(
            "{list} has an explicit list of nodes (--ringnode), {table} joins rings (--join); use the same option on both."
        ));
    }
    if has_list(local) && has_list(peer) && local.redundancy != peer.redundancy {
        return Err(format!("{a} has --redundancy {}, {b} has {}; they must be equal.", local.redundancy, peer.redundancy));
    }
    if local.together != peer.together && local.buckets != 0 && peer.buckets != 0 {
        let differs = (local.together ^ peer.together).trailing_zeros();
        if differs >= DATABASES_MAX.into() {
            return Err(format!(
                "{a} and {b} differ in pinned databases or their prefixes, or in ordered ones; give both the same --database, \
                 --ordered_prefix and --ordered_copies."
            ));
        }
        let (with, without) = if local.together >> differs & 1 == 1 { (a, b) } else { (b, a) };
        return Err(format!(
            "{with} has --database {differs}=together, {without} has not; give both the same --database options."
        ));
    }
    let skew_ms = local.unix_ms.abs_diff(peer.unix_ms);
    if skew_ms > PEER_CLOCK_SKEW_MS_MAX {
        return Err(format!(
            "the clocks of {a} and {b} differ by {} s; synchronize them to within {} s.",
            skew_ms / 1000,
            PEER_CLOCK_SKEW_MS_MAX / 1000
        ));
    }
    Ok(())
}

pub(in crate::peer) fn write(identity: &Identity, nonce: &[u8], output: &mut Vec<u8>) {
    output.extend_from_slice(&IDENTITY_PROTOCOL.to_le_bytes());
    output.extend_from_slice(nonce);
    for text in [&identity.cluster, &identity.id] {
        output.extend_from_slice(&(text.len() as u16).to_le_bytes());
        output.extend_from_slice(text.as_bytes());
    }
    output.extend_from_slice(&identity.incarnation.to_le_bytes());
    output.extend_from_slice(&identity.view.to_le_bytes());
    output.extend_from_slice(&identity.unix_ms.to_le_bytes());
    output.extend_from_slice(&identity.buckets.to_le_bytes());
    output.extend_from_slice(&identity.cores.to_le_bytes());
    output.extend_from_slice(&identity.target_core.to_le_bytes());
    output.push(identity.redundancy);
    output.extend_from_slice(&identity.together.to_le_bytes());
}

/// The front of an identity, which is the same in every protocol so far.
pub(in crate::peer) struct Opening<'a> {
    pub protocol: u16,
    pub nonce: &'a [u8],
    cluster: &'a str,
    pub id: &'a str,
}

pub(in crate::peer) fn read_opening<'a>(reader: &mut Reader<'a>) -> Result<Opening<'a>, FrameError> {
    let (protocol, nonce) = (reader.u16()?, reader.take(NONCE_BYTES)?);
    let mut text = || {
        let bytes = usize::from(reader.u16()?);
        let text = std::str::from_utf8(reader.take(bytes)?).map_err(|_| FrameError("a name that is no text"))?;
        let printable = text.bytes().all(|byte| byte.is_ascii_graphic()) && text.len() <= 255;
        if printable { Ok(text) } else { Err(FrameError("a name that cannot be shown")) }
    };
    Ok(Opening { protocol, nonce, cluster: text()?, id: text()? })
}

/// An identity, and the bytes behind it.
pub(in crate::peer) fn read(payload: &[u8]) -> Result<(Identity, &[u8]), FrameError> {
    let mut reader = Reader(payload);
    let opening = read_opening(&mut reader)?;
    if opening.protocol != IDENTITY_PROTOCOL {
        return Err(FrameError("another version"));
    }
    let (cluster, id) = (opening.cluster.into(), opening.id.into());
    let (incarnation, view, unix_ms) = (reader.u64()?, reader.u64()?, reader.u64()?);
    let (buckets, cores, target_core) = (reader.u32()?, reader.u16()?, reader.u16()?);
    let redundancy = reader.u8()?;
    let together = u128::from(reader.u64()?) | u128::from(reader.u64()?) << 64;
    // Every core keeps a link for each of them.
    if !(1..=CORES_MAX).contains(&usize::from(cores)) {
        return Err(FrameError("a number of cores that no node has"));
    }
    Ok((Identity { cluster, id, incarnation, view, buckets, redundancy, together, cores, unix_ms, target_core }, reader.0))
}

/// Flips these of the 16 highest bits of `Identity::together` on a node with `--placement slots`.
pub(crate) const SLOTS_MARK: u16 = 0x510f;

/// Bytes of a nonce.
pub const NONCE_BYTES: usize = 16;

/// The protocol that every identity names: that of its layout.
const IDENTITY_PROTOCOL: u16 = 6;
