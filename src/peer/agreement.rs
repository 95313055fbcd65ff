//! Everything that two nodes must agree on.
//!
//! Cluster name, buckets, placement, redundancy and `together` databases must be equal, and the clocks near: `identity` checks them. Abilities may
//! differ: each node makes an offer in the handshake, and both keep to the lesser of the two. The protocol number stands for the layout,
//! kinds and flags of frames (`frame`), and for the routing of keys.
//!
//! ```text
//!   offer:   protocol u16 | oldest protocol u16 | release | features u64 | longest value u32 | tables' bytes u32 | tables | disk | numbers | ..
//!   disk:    has a log u8 | has restored items u8 | kept version u64 | its view u64                  may be absent: all zeros
//!   numbers: 0xdb | count u8 | (number u8, place u8)..         the databases that SWAPDB has exchanged; absent if there are none
//!   tables:  count u16 | (kind u8, name of a type).. | count u16 | (arity i8, name of a command)..       text: bytes u8 | that many
//!
//!   protocol       the lesser of both                features    those that both have
//!   longest value  each side keeps to the other's    commands    sent by the receiver's number, if it has the name and takes the words
//!   types          one kind has one name; a node keeps copies of a kind that it does not know as bytes
//! ```
//!
//! A later release appends to the offer; readers pass over bytes and features that they do not know. A node of protocol 6 makes no
//! offer: `protocol_6` stands for it.
//!
//! Lives here: offers, and the agreement of two. Not here: when they travel (`handshake`), what a core does about a command or a value
//! that another node cannot take (`cluster::mixed_versions`, `cluster::replication::send`).

pub(super) mod identity;
pub mod protocol_6;

pub(crate) use self::identity::SLOTS_MARK;
use super::frame::{FrameError, Reader};
use crate::call::databases::{Databases, Exchanged};
use crate::call::words::with_words;
use crate::call::{Kind, Registry, batch};
use crate::command::Call;
use crate::version::Version;

/// The newest protocol that this release speaks. It rises with every change of released bytes between nodes.
pub const PROTOCOL: u16 = 7;
/// The oldest one.
pub const PROTOCOL_MIN: u16 = 6;
/// Longest offer, in bytes: some 4,000 commands. The built-in ones take 3 KiB.
pub(super) const OFFER_BYTES_MAX: usize = 64 << 10;

/// Begins the numbers in an offer, and tells them from what a later release appends.
const NUMBERS_TAG: u8 = 0xdb;

/// An ability that a node uses only towards nodes that have it too. The number is its bit in an offer, for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// A long reply is sent piece by piece, as its receiver asks for more.
    PulledReplies = 0,
    /// A coordinator holds keys for a command on keys of several nodes.
    HeldKeys = 1,
    /// A coordinator tells other nodes to forget the keys that they have read.
    Readers = 2,
    /// A stand-in tells the node that it stood in for which keys it has written.
    Runs = 3,
    /// Owners remember the writes that an upstream lacks.
    Unsaved = 4,
    /// Tombstones of whole records, and calls that are answered in HTTP or the meta protocol.
    Records = 5,
    /// Pins in the member table.
    Pins = 6,
    /// Links between the threads of ordered databases. Only a node that has such a database offers it.
    Ordered = 7,
    /// The copy of a long string may consist of the bytes that have changed.
    Patches = 8,
    /// An owner tells the nodes whose clients wait for a key when that key changes.
    Wakeups = 9,
    /// Any core serves a pure read, or refuses it for the key's core.
    SharedLinks = 10,
    /// Copies of new writes share a frame and its answer, and so do replies that were not ready at once.
    BatchedCopies = 11,
    /// Items that hold the losers of conflicts, and the frames that bring a loser to its coordinator.
    Losers = 12,
    /// Heartbeats list the nodes that are down, and responses tell a node that it is down itself.
    FailureReports = 13,
    /// The first owner tells the other owners which items are in use.
    Uses = 14,
    /// An owner that returns with an older version of a long collection gets only the changes since.
    Backlog = 15,
    /// Heartbeats carry the wall clock.
    HeartbeatTimes = 16,
    /// The replicas of one transaction or script are merged only when all of them have arrived.
    Units = 17,
    /// A forwarded command names a script by its SHA once the text has crossed the link.
    KnownScripts = 18,
    /// The bytes behind the handshake travel in envelopes (`peer::multiplex`). Only the links of the event loop offer it.
    Multiplexing = 19,
    /// Names of more than 2,048 bytes, and the frames that have room for them.
    LongKeys = 20,
}

/// The features of every node of this release.
const FEATURES: u64 = {
    use Feature::{
        Backlog, BatchedCopies, FailureReports, HeartbeatTimes, HeldKeys, KnownScripts, LongKeys, Losers, Patches, Pins,
        PulledReplies, Readers, Records, Runs, SharedLinks, Units, Unsaved, Uses, Wakeups,
    };
    1 << PulledReplies as u8
        | 1 << HeldKeys as u8
        | 1 << Readers as u8
        | 1 << Runs as u8
        | 1 << Unsaved as u8
        | 1 << Records as u8
        | 1 << Pins as u8
        | 1 << Patches as u8
        | 1 << Wakeups as u8
        | 1 << SharedLinks as u8
        | 1 << BatchedCopies as u8
        | 1 << Losers as u8
        | 1 << FailureReports as u8
        | 1 << Uses as u8
        | 1 << Backlog as u8
        | 1 << HeartbeatTimes as u8
        | 1 << Units as u8
        | 1 << KnownScripts as u8
        | 1 << LongKeys as u8
};

/// The part of its former life that a node has restored from disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Every write up to this version that the node had confirmed is back.
    pub(crate) version: Version,
    /// The id of the view under which it had them; 0 if its cores differ.
    pub(crate) view: u64,
}

impl Kept {
    /// Of two cores together.
    pub(crate) fn least(self, other: Self) -> Self {
        Self { version: self.version.min(other.version), view: if self.view == other.view { self.view } else { 0 } }
    }
}

/// A node's use of its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Persistence {
    /// `None` if it has started empty.
    pub kept: Option<Kept>,
    pub has_log: bool,
}

impl Persistence {
    fn write(self, output: &mut Vec<u8>) {
        let Kept { version, view } = self.kept.unwrap_or_default();
        output.extend_from_slice(&[self.has_log.into(), self.kept.is_some().into()]);
        output.extend_from_slice(&version.bits().to_le_bytes());
        output.extend_from_slice(&view.to_le_bytes());
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, FrameError> {
        let (has_log, has_restored) = (reader.u8()? == 1, reader.u8()? == 1);
        let kept = Kept { version: Version::from_bits(reader.u64()?), view: reader.u64()? };
        Ok(Self { kept: has_restored.then_some(kept), has_log })
    }
}

/// The capabilities that this node announces to others.
#[derive(Clone, Debug)]
pub struct Offer {
    /// The version of the program.
    pub release: &'static str,
    /// The protocols that it speaks.
    pub protocols: std::ops::RangeInclusive<u16>,
    /// A bit for each [`Feature`].
    pub features: u64,
    /// Longest value of a frame that it takes, in bytes.
    pub value_bytes_max: usize,
    registry: &'static Registry,
    /// Types and commands as they travel: equal tables are told by one comparison.
    tables: Vec<u8>,
    persistence: Persistence,
    exchanged: Vec<Exchanged>,
    /// Its ring has pins. Does not travel.
    has_pins: bool,
}

impl Offer {
    /// Of this release, with these commands and types.
    pub fn new(registry: &'static Registry, value_bytes_max: usize) -> Self {
        let mut tables = Vec::new();
        write_table(registry.types().iter().map(|row| (row.kind.0, row.name)), &mut tables);
        write_table(registry.specs().iter().map(|spec| (spec.arity as u8, spec.name)), &mut tables);
        let (release, protocols) = (env!("CARGO_PKG_VERSION"), PROTOCOL_MIN..=PROTOCOL);
        Self {
            release,
            protocols,
            features: FEATURES,
            value_bytes_max,
            registry,
            tables,
            persistence: Persistence::default(),
            exchanged: Vec::new(),
            has_pins: false,
        }
    }

    /// Of a node that has restored items at its start, or keeps a log.
    #[must_use]
    pub fn with_disk(self, kept: Option<Kept>, has_log: bool) -> Self {
        Self { persistence: Persistence { kept, has_log }, ..self }
    }

    /// Of a node with these numbers of databases.
    pub(crate) fn with_numbers(self, databases: &Databases) -> Self {
        Self { exchanged: databases.exchanged(), ..self }
    }

    /// Of a node whose ring has pins, or has none.
    pub(crate) fn with_pins(self, has_pins: bool) -> Self {
        Self { has_pins, ..self }
    }

    /// Of a node that has ordered databases, or has none.
    pub(crate) fn with_ordered(self, has_ordered: bool) -> Self {
        Self { features: self.features | u64::from(has_ordered) << Feature::Ordered as u8, ..self }
    }

    /// Of a connection that takes envelopes, or takes none.
    pub(crate) fn with_multiplexing(self, is_on: bool) -> Self {
        Self { features: self.features | u64::from(is_on) << Feature::Multiplexing as u8, ..self }
    }

    /// Refuses a link to a node that would compute other owners. Questions to a control plane name no core, and pass.
    pub(super) fn admit(&self, agreement: Agreement, peer: &identity::Identity) -> Result<Agreement, String> {
        if self.has_pins && !agreement.has(Feature::Pins) && peer.target_core != u16::MAX {
            return Err(format!(
                "the ring has pins, which {} (pbcache {}) does not know; upgrade it.",
                peer.id, agreement.release
            ));
        }
        Ok(agreement)
    }

    pub(super) fn write(&self, output: &mut Vec<u8>) {
        output.extend_from_slice(&self.protocols.end().to_le_bytes());
        output.extend_from_slice(&self.protocols.start().to_le_bytes());
        write_text(self.release, output);
        output.extend_from_slice(&self.features.to_le_bytes());
        output.extend_from_slice(&u32::try_from(self.value_bytes_max).unwrap_or(u32::MAX).to_le_bytes());
        output.extend_from_slice(&(self.tables.len() as u32).to_le_bytes());
        output.extend_from_slice(&self.tables);
        if self.persistence != Persistence::default() || !self.exchanged.is_empty() {
            self.persistence.write(output);
        }
        if !self.exchanged.is_empty() {
            output.extend_from_slice(&[NUMBERS_TAG, self.exchanged.len() as u8]);
            output.extend(self.exchanged.iter().flat_map(|exchanged| [exchanged.number, exchanged.place]));
        }
    }

    /// The agreement with a node that has sent these bytes; none are those of protocol 6. The ids are for the sentence.
    ///
    /// # Errors
    /// A sentence why the two cannot live in one ring.
    pub(super) fn agree(&self, offered: &[u8], (own_id, peer_id): (&str, &str)) -> Result<Agreement, String> {
        let peer = match offered {
            [] => PeerOffer::of_protocol_6(),
            _ => PeerOffer::read(offered, &self.tables).map_err(|garbled| {
                format!("the handshake of {peer_id} cannot be read ({}); check which release it runs.", garbled.0)
            })?,
        };
        let protocol = peer.protocol.min(*self.protocols.end());
        if protocol < peer.protocol_min.max(*self.protocols.start()) {
            return Err(format!(
                "{peer_id} runs pbcache {} and {own_id} runs {}, which have no peer protocol in common; upgrade by way of a \
                 release between them.",
                peer.release, self.release
            ));
        }
        // An older release tells no numbers, so the node that has exchanged none is the one that refuses.
        if let Some(exchanged) = peer.exchanged.first().filter(|_| peer.exchanged != self.exchanged) {
            return Err(format!("{}.", exchanged.refusal(peer_id)));
        }
        for &(name, kind) in &peer.types {
            if let Some(own) = self.registry.type_of(Kind(kind)).filter(|own| own.name != name) {
                return Err(format!(
                    "values of kind {kind} are of the type {} at {own_id} and of the type {name} at {peer_id}; give each type a \
                     kind of its own.",
                    own.name
                ));
            }
        }
        Ok(Agreement {
            protocol,
            release: peer.release.into(),
            features: self.features & peer.features,
            value_bytes_max: peer.value_bytes_max,
            persistence: peer.persistence,
            registry: self.registry,
            rows: peer.commands.map(|commands| rows_of(self.registry, &commands)),
        })
    }
}

/// The offer of another node.
struct PeerOffer<'a> {
    protocol: u16,
    protocol_min: u16,
    release: &'a str,
    features: u64,
    value_bytes_max: Option<usize>,
    persistence: Persistence,
    exchanged: Vec<Exchanged>,
    types: Vec<(&'a str, u8)>,
    /// `None` where its tables are those of this node.
    commands: Option<Vec<(&'a str, i8)>>,
}

impl<'a> PeerOffer<'a> {
    fn of_protocol_6() -> Self {
        let (release, commands) = (protocol_6::RELEASE, Some(protocol_6::COMMANDS.to_vec()));
        Self {
            protocol: 6,
            protocol_min: 6,
            release,
            features: 0,
            value_bytes_max: None,
            persistence: Persistence::default(),
            exchanged: Vec::new(),
            types: Vec::new(),
            commands,
        }
    }

    fn read(bytes: &'a [u8], own_tables: &[u8]) -> Result<Self, FrameError> {
        let mut reader = Reader(bytes);
        let (protocol, protocol_min, release) = (reader.u16()?, reader.u16()?, read_text(&mut reader)?);
        let (features, value_bytes_max, tables_bytes) = (reader.u64()?, Some(reader.u32()? as usize), reader.u32()?);
        let mut tables = Reader(reader.take(tables_bytes as usize)?);
        let persistence = Persistence::read(&mut reader).unwrap_or_default();
        let exchanged = read_numbers(&mut reader).unwrap_or_default();
        let mut offer = Self {
            protocol,
            protocol_min,
            release,
            features,
            value_bytes_max,
            persistence,
            exchanged,
            types: Vec::new(),
            commands: None,
        };
        if tables.0 != own_tables {
            offer.types = read_table(&mut tables, |kind| kind)?;
            offer.commands = Some(read_table(&mut tables, |arity| arity as i8)?);
        }
        Ok(offer)
    }
}

/// The terms that this node has negotiated with one incarnation of another node.
#[derive(Debug)]
pub struct Agreement {
    protocol: u16,
    release: Box<str>,
    features: u64,
    value_bytes_max: Option<usize>,
    persistence: Persistence,
    registry: &'static Registry,
    /// The other node's row of each of our commands, by our number. `None` where the tables are equal.
    rows: Option<Box<[Option<Row>]>>,
}

/// A command in the table of another node.
#[derive(Clone, Copy, Debug)]
struct Row {
    number: u16,
    arity: i8,
}

impl Agreement {
    /// The protocol that both speak.
    pub fn protocol(&self) -> u16 {
        self.protocol
    }

    /// The release of the other node.
    pub fn release(&self) -> &str {
        &self.release
    }

    /// The other node's use of its disk.
    pub(crate) fn persistence(&self) -> Persistence {
        self.persistence
    }

    /// Whether both have a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.features >> feature as u8 & 1 == 1
    }

    /// Whether the other node routes the keys of `key::name_if_misrouted` to another core than this one does.
    pub(crate) fn misroutes_keys(&self) -> bool {
        self.protocol == 6
    }

    /// Whether both have a command of this name, such as `hset` or `object|encoding`.
    pub fn has_command(&self, name: &str) -> bool {
        self.registry.find(name).is_some_and(|number| self.rows.as_ref().is_none_or(|rows| rows[usize::from(number)].is_some()))
    }

    /// Longest value of a frame that the other node takes, in bytes. Protocol 6 does not tell.
    pub fn value_bytes_max(&self) -> Option<usize> {
        self.value_bytes_max
    }

    /// Whether every command has the same number and arity on both nodes.
    #[inline]
    pub(crate) fn has_equal_tables(&self) -> bool {
        self.rows.is_none()
    }

    /// The other node's number of a call. `None` if that node lacks the command, or does not take so many words with it; of a transaction,
    /// if that holds for any of its commands.
    pub(crate) fn number_of(&self, call: Call, words: &[u8]) -> Option<u16> {
        let Some(rows) = &self.rows else { return Some(call.number) };
        let number_of = |call: Call, words: &[u8]| {
            let row = (*rows.get(usize::from(call.number))?)?;
            with_words(words, call.is_line, |words| batch::fits_arity(row.arity, words.len())).then_some(row.number)
        };
        match call.number {
            Call::EXEC => batch::calls(words).all(|(call, words)| number_of(call, words).is_some()).then_some(Call::EXEC),
            _ => number_of(call, words),
        }
    }
}

/// Where another node has each command of a registry.
fn rows_of(registry: &Registry, commands: &[(&str, i8)]) -> Box<[Option<Row>]> {
    let mut rows = vec![None; registry.specs().len()];
    for (number, &(name, arity)) in (0..Call::EXEC).zip(commands) {
        if let Some(own) = registry.find(name) {
            rows[usize::from(own)] = Some(Row { number, arity });
        }
    }
    rows.into()
}

/// `None` if the offer has none.
fn read_numbers(reader: &mut Reader<'_>) -> Option<Vec<Exchanged>> {
    let &[NUMBERS_TAG, count] = reader.take(2).ok()? else { return None };
    let pairs = reader.take(2 * usize::from(count)).ok()?;
    Some(pairs.chunks(2).map(|pair| Exchanged { number: pair[0], place: pair[1] }).collect())
}

fn write_table<'a>(rows: impl ExactSizeIterator<Item = (u8, &'a str)>, output: &mut Vec<u8>) {
    output.extend_from_slice(&(rows.len() as u16).to_le_bytes());
    for (byte, name) in rows {
        output.push(byte);
        write_text(name, output);
    }
}

fn read_table<'a, T>(reader: &mut Reader<'a>, meaning: fn(u8) -> T) -> Result<Vec<(&'a str, T)>, FrameError> {
    let count = reader.u16()?;
    let read_row = |_| reader.u8().and_then(|byte| Ok((read_text(reader)?, meaning(byte))));
    (0..count).map(read_row).collect()
}

/// A text too long for its length travels as an empty one, which is the name of nothing.
fn write_text(text: &str, output: &mut Vec<u8>) {
    let length = u8::try_from(text.len()).unwrap_or(0);
    output.push(length);
    output.extend_from_slice(&text.as_bytes()[..usize::from(length)]);
}

fn read_text<'a>(reader: &mut Reader<'a>) -> Result<&'a str, FrameError> {
    let length = usize::from(reader.u8()?);
    let text = std::str::from_utf8(reader.take(length)?).ok();
    text.filter(|text| !text.contains(char::is_control)).ok_or(FrameError("a name that cannot be shown"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(swap: Option<(u8, u8)>) -> Offer {
        let databases = Databases::new();
        swap.inspect(|&(one, other)| databases.swap(one, other));
        Offer::new(Registry::none(), 1 << 20).with_numbers(&databases)
    }

    fn bytes(offer: &Offer) -> Vec<u8> {
        let mut bytes = Vec::new();
        offer.write(&mut bytes);
        bytes
    }

    /// Symptom: a node that had once exchanged two databases was started in a ring, and a key was there through one node and absent through
    /// another. Cause: the handshake did not compare numbers. Cure: the offer tells the exchanged ones.
    #[test]
    fn nodes_must_know_their_databases_by_the_same_numbers() {
        let agree = |own, peer| offer(own).agree(&bytes(&offer(peer)), ("a", "b")).map(drop);
        assert_eq!([agree(None, None), agree(Some((0, 1)), Some((1, 0)))], [Ok(()), Ok(())]);
        for own in [None, Some((0, 2))] {
            assert!(
                agree(own, Some((0, 1))).is_err_and(|why| why.starts_with("b has exchanged") && why.contains("SWAPDB 0 1"))
            );
        }
    }

    #[test]
    fn numbers_and_patches_keep_their_bytes() {
        let appended = [&[0; 18][..], &[0xdb, 2, 1, 5, 5, 1]].concat();
        assert_eq!(bytes(&offer(Some((1, 5)))), [bytes(&offer(None)), appended].concat());
        assert_eq!((Feature::Patches as u8, offer(None).features >> 8 & 1), (8, 1));
        assert_eq!((Feature::Wakeups as u8, offer(None).features >> 9 & 1), (9, 1));
    }
}
