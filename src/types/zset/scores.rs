//! Members with their scores, while a command on several sorted sets collects them.
//!
//! ```text
//!   members  | entry | entry | entry |        one buffer, encoded as in a collection
//!   places   | start, score | start, score | ..        16 B a member; only these are filtered and sorted
//! ```
//!
//! Lives here: the buffer. Not here: which members are collected (`algebra`).

use std::cmp::Ordering;
use std::collections::HashMap;

use crate::types::collection::entry;

/// Members, as entries, with their scores.
#[derive(Default)]
pub(super) struct Scores {
    members: Vec<u8>,
    places: Vec<(usize, f64)>,
    /// For `merge`: from the hash of a member, or the next free number, to its index in `places`.
    known: HashMap<u32, u32, ahash::RandomState>,
}

impl Scores {
    pub fn count(&self) -> usize {
        self.places.len()
    }

    pub fn clear(&mut self) {
        self.members.clear();
        self.places.clear();
        self.known.clear();
    }

    /// Adds a member that is not there.
    pub fn push(&mut self, member: &[u8], score: f64) {
        self.places.push((self.members.len(), score));
        self.members.extend_from_slice(member);
    }

    /// Adds a member, or combines the score of an earlier `merge` with this one.
    pub fn merge(&mut self, member: &[u8], score: f64, combine: impl FnOnce(f64, f64) -> f64) {
        let mut hash = self.known.hasher().hash_one(member) as u32;
        while let Some(&index) = self.known.get(&hash) {
            let (start, before) = &mut self.places[index as usize];
            if member_at(&self.members, *start) == member {
                *before = combine(*before, score);
                return;
            }
            hash = hash.wrapping_add(1);
        }
        self.known.insert(hash, self.places.len() as u32);
        self.push(member, score);
    }

    /// Keeps the members for which `stays` holds; it may change their scores.
    pub fn retain(&mut self, mut stays: impl FnMut(&[u8], &mut f64) -> bool) {
        self.places.retain_mut(|(start, score)| stays(member_at(&self.members, *start), score));
    }

    /// The same in the order of a sorted set. No score is NaN.
    pub fn sorted(self) -> Self {
        let Self { members, mut places, .. } = self;
        places.sort_unstable_by(|&(start, score), &(other_start, other)| {
            let by_member = || entry::compare(member_at(&members, start), member_at(&members, other_start));
            score.partial_cmp(&other).unwrap_or(Ordering::Equal).then_with(by_member)
        });
        Self { members, places, known: HashMap::default() }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], f64)> {
        self.places.iter().map(|&(start, score)| (member_at(&self.members, start), score))
    }
}

fn member_at(members: &[u8], start: usize) -> &[u8] {
    let rest = &members[start..];
    &rest[..entry::length(rest).unwrap_or(0)]
}
