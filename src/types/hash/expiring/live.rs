//! Reads a hash with deadlines as it is at one moment.
//!
//! Lives here: skipping expired fields in either form. Not here: the choice between the two kinds of hashes (`hash::view`).

use super::{LargeHash, Triples, elements_of, is_live};
use crate::arena::deferred::Source;
use crate::call::{Answer, Content, Fault, Protocol, Random};
use crate::types::collection::keyed::Keyed;
use crate::types::collection::run::Run;
use crate::types::collection::snapshot::Show;
use crate::types::collection::{Packed, sample};

/// The fields that have not expired at `now_ms`.
#[derive(Clone, Copy)]
pub(in crate::types) struct Live<'a> {
    pub(super) elements: Elements<'a>,
    pub(super) now_ms: u64,
}

/// All stored fields.
#[derive(Clone, Copy)]
pub(super) enum Elements<'a> {
    Small(Run<'a, Triples>),
    Large(&'a LargeHash),
}

impl<'a> Live<'a> {
    pub fn of(content: &Content<'a>, now_ms: u64) -> Result<Self, Fault> {
        let elements = match *content {
            Content::Packed(packed) => Elements::Small(elements_of(packed)),
            Content::Large(large) => Elements::Large(large.as_any().downcast_ref().ok_or(Fault::WrongType)?),
        };
        Ok(Self { elements, now_ms })
    }

    /// The source of an answer with all fields, if that is too long to be written at once. A field that expires while the client
    /// reads is still in it, since the count has been sent.
    pub fn long_answer(self, protocol: Protocol, show: impl Show) -> Option<Box<dyn Source>> {
        let (Elements::Large(hash), now_ms) = (self.elements, self.now_ms) else { return None };
        Some(hash.table().snapshot()?.answer(protocol, move |answer: &mut Answer<'_>, element: &[u8]| {
            if is_live(element, now_ms) {
                show(answer, element);
            }
        }))
    }

    /// Random fields, as `sample::of` gives them, with at most one walk over the hash.
    pub fn sample(self, count: i64, random: &mut Random) -> Result<Vec<&'a [u8]>, Fault> {
        match self.elements {
            Elements::Large(hash) if 2 * self.count() >= hash.table().count() => sample::of(&self, count, random),
            _ => sample::among(self.list(), count, random),
        }
    }

    fn list(self) -> Vec<&'a [u8]> {
        let mut list = Vec::new();
        self.each(&mut |element| list.push(element));
        list
    }

    fn only_live(self, visit: &mut dyn FnMut(&'a [u8])) -> impl FnMut(&'a [u8]) {
        move |element| {
            if is_live(element, self.now_ms) {
                visit(element);
            }
        }
    }
}

impl<'a> Keyed<'a> for Live<'a> {
    fn count(&self) -> usize {
        match self.elements {
            Elements::Small(run) => run.filter(|element| is_live(element, self.now_ms)).count(),
            Elements::Large(hash) => hash.live_count(self.now_ms),
        }
    }

    fn find(&self, field: &Packed<'_>) -> Option<&'a [u8]> {
        let stored = match self.elements {
            Elements::Small(mut run) => run.find(|element| field.leads(element)),
            Elements::Large(hash) => {
                hash.table().find(field.hash(), |element| field.leads(element)).map(|address| hash.table().at(address))
            }
        };
        stored.filter(|element| is_live(element, self.now_ms))
    }

    fn each(&self, visit: &mut dyn FnMut(&'a [u8])) {
        match self.elements {
            Elements::Small(run) => run.for_each(self.only_live(visit)),
            Elements::Large(hash) => hash.table().each(self.only_live(visit)),
        }
    }

    /// Walks over a large hash only in the short time in which nearly all of its fields have expired and are still stored.
    fn pick(&self, random: &mut Random) -> Option<&'a [u8]> {
        if let Elements::Large(hash) = self.elements {
            let mut picks = (0..PICKS_MAX).map_while(|_| hash.table().pick(random)).map(|address| hash.table().at(address));
            if let Some(element) = picks.find(|element| is_live(element, self.now_ms)) {
                return Some(element);
            }
        }
        let list = self.list();
        list.get(random.below(list.len().max(1))).copied()
    }

    fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64 {
        match self.elements {
            Elements::Small(_) => {
                self.each(visit);
                0
            }
            Elements::Large(hash) => hash.table().scan(cursor, count, self.only_live(visit)),
        }
    }
}

/// Stored fields that are tried for a random live one.
const PICKS_MAX: usize = 64;
