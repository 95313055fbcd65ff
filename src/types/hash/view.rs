//! Reads a hash, whether or not it has deadlines.
//!
//! Lives here: the choice between the two stored kinds. Not here: their forms (`collection`, `expiring`).

use super::Fields;
use super::expiring::Live;
use crate::arena::deferred::Source;
use crate::call::{Answer, Content, Fault, Kind, New, Protocol, Random, Stored, Work};
use crate::limits::READ_PACKED_BYTES_MAX;
use crate::types::collection::keyed::Keyed;
use crate::types::collection::snapshot::Show;
use crate::types::collection::{Packed, View, sample};

/// The fields of a hash at one moment. Each element begins with a field and its value.
pub(in crate::types) enum Hash<'a> {
    Plain(View<'a, Fields>),
    Expiring(Live<'a>),
}

impl<'a> Hash<'a> {
    #[inline(always)]
    pub fn of(stored: &Stored<'a>, now_ms: u64) -> Result<Self, Fault> {
        match stored.kind {
            Kind::HASH => View::of(&stored.value).map(Self::Plain),
            Kind::EXPIRING_HASH => Live::of(&stored.value, now_ms).map(Self::Expiring),
            _ => Err(Fault::WrongType),
        }
    }

    /// Answers with all fields. If they are long, gives their source instead, for `Work::finish`.
    pub(super) fn answer_all(self, answer: &mut Answer<'_>, show: impl Show + Copy) -> Option<Box<dyn Source>> {
        self.long_answer(answer.protocol(), show).or_else(|| {
            self.each(&mut |element| show(answer, element));
            None
        })
    }

    /// The source of an answer with all fields, if that is too long to be written at once.
    pub fn long_answer(&self, protocol: Protocol, show: impl Show) -> Option<Box<dyn Source>> {
        match self {
            Self::Plain(View::Large(table)) => Some(table.snapshot()?.answer(protocol, show)),
            Self::Plain(_) => None,
            Self::Expiring(hash) => hash.long_answer(protocol, show),
        }
    }

    pub(super) fn sample(&self, count: i64, random: &mut Random) -> Result<Vec<&'a [u8]>, Fault> {
        match self {
            Self::Plain(hash) => sample::of(hash, count, random),
            Self::Expiring(hash) => hash.sample(count, random),
        }
    }
}

impl<'a> Keyed<'a> for Hash<'a> {
    #[inline]
    fn count(&self) -> usize {
        match self {
            Self::Plain(hash) => hash.count(),
            Self::Expiring(hash) => hash.count(),
        }
    }

    #[inline(always)]
    fn find(&self, field: &Packed<'_>) -> Option<&'a [u8]> {
        match self {
            Self::Plain(hash) => hash.find(field),
            Self::Expiring(hash) => hash.find(field),
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&'a [u8])) {
        match self {
            Self::Plain(hash) => hash.each(visit),
            Self::Expiring(hash) => hash.each(visit),
        }
    }

    fn pick(&self, random: &mut Random) -> Option<&'a [u8]> {
        match self {
            Self::Plain(hash) => hash.pick(random),
            Self::Expiring(hash) => hash.pick(random),
        }
    }

    fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64 {
        match self {
            Self::Plain(hash) => hash.scan(cursor, count, visit),
            Self::Expiring(hash) => hash.scan(cursor, count, visit),
        }
    }
}

/// Reads a hash, with the answer at hand. A long packed form grows first, as in `collection::read`.
pub(super) fn see<R>(
    work: &mut Work<'_>,
    key: &[u8],
    see: impl FnOnce(Option<Hash<'_>>, &mut Answer<'_>) -> R,
) -> Result<R, Fault> {
    let Work { keys, answer, now, registry, .. } = work;
    let Some(stored) = keys.get(key) else { return Ok(see(None, answer)) };
    let hash = Hash::of(&stored, now.unix_ms)?;
    let Stored { kind, deadline, client_flags, version, .. } = stored;
    let grown = match stored.value {
        Content::Packed(packed) if packed.len() > READ_PACKED_BYTES_MAX => registry.value(stored.kind, packed),
        _ => return Ok(see(Some(hash), answer)),
    };
    if let New::Large(large) = grown
        && let Some(large) = keys.offer(key, large)
    {
        let stored = Stored { kind, value: Content::Large(&*large), deadline, client_flags, version };
        return Ok(see(Some(Hash::of(&stored, now.unix_ms)?), answer));
    }
    let stored = keys.get(key);
    Ok(see(stored.as_ref().map(|stored| Hash::of(stored, now.unix_ms)).transpose()?, answer))
}
