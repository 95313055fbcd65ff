//! Members in the order of their scores, and found by themselves.
//!
//! ```text
//!   packed   | score | member | score | member | ..               in order
//!
//!   large    order: a `Sequence` of the same                      pages keep their numbers
//!            index: a `Table` of | hash of a member | page |      8 bytes for each
//! ```
//!
//! So a member is kept once. Its score is found through the index, its rank through its score. Members that move to another page when one is
//! divided get a new entry in the index: some forty of them once in as many additions.
//!
//! Lives here: reading and changing sorted sets in either form. Not here: what commands do with them.

use std::any::Any;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::ops::Range;

use crate::call::{Kind, Large, Random};
use crate::types::collection::changes::{self, Action, Change};
use crate::types::collection::entry::{self, Digits, Entry};
use crate::types::collection::keyed::Keyed;
use crate::types::collection::run::{Layout as _, Links, Run, Scored, second};
use crate::types::collection::sequence::{Position, Sequence};
use crate::types::collection::table::Table;
use crate::types::collection::{Form, Packed, Structure, View, head_bytes};

/// The large form of a sorted set.
#[derive(Default)]
pub struct Ranking {
    pub(super) order: Sequence<Scored>,
    index: Table<Links>,
}

/// A member that was found. Valid until its set changes.
#[derive(Clone, Copy)]
pub struct Member {
    pub score: f64,
    /// `None` in a packed set.
    address: Option<Address>,
}

/// Where a member of a large set lies: its entry in the index, and its offset in that page.
#[derive(Clone, Copy)]
struct Address {
    hash: u32,
    page: u32,
    at: usize,
}

/// A place between two members.
#[derive(Clone, Copy, Debug)]
pub struct Bound<'a> {
    /// Among those with this score; `None` if all have the same.
    pub score: Option<f64>,
    /// Where among them.
    pub edge: Edge<'a>,
}

/// A place among members with the same score.
#[derive(Clone, Copy, Debug)]
pub enum Edge<'a> {
    /// In front of all.
    Start,
    /// In front of this member, or where it would be.
    Before(&'a [u8]),
    /// Behind it.
    Behind(&'a [u8]),
    /// Behind all.
    End,
}

impl Bound<'_> {
    #[inline(always)]
    fn by_least(&self, least: f64) -> Ordering {
        // No score is NaN.
        match self.score {
            Some(score) if least != score => {
                if least < score {
                    Ordering::Less
                } else {
                    Ordering::Greater
                }
            }
            _ => Ordering::Equal,
        }
    }

    /// Whether an element with the same score lies in front of it.
    fn is_behind(&self, element: &[u8]) -> bool {
        let compare = |text: &[u8]| Entry::read(second(element)).text(&mut Digits::default()).cmp(text);
        match self.edge {
            Edge::Start => false,
            Edge::End => true,
            Edge::Before(text) => compare(text) == Ordering::Less,
            Edge::Behind(text) => compare(text) != Ordering::Greater,
        }
    }

    /// How many elements lie in front of it, and their length.
    fn find(&self, run: Run<'_, Scored>) -> (usize, usize) {
        let is_before = |element: &&[u8]| match self.by_least(Scored::least(element)) {
            Ordering::Equal => self.is_behind(element),
            order => order == Ordering::Less,
        };
        run.take_while(is_before).fold((0, 0), |(count, at), element| (count + 1, at + element.len()))
    }
}

/// An entry of the index.
fn link(hash: u32, page: u32) -> [u8; 8] {
    let mut link = [0; 8];
    link[..4].copy_from_slice(&hash.to_le_bytes());
    link[4..].copy_from_slice(&page.to_le_bytes());
    link
}

/// The hash and the page of an entry.
fn read_link(link: &[u8]) -> (u32, u32) {
    let number = |bytes: &[u8]| bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes));
    (number(link), number(&link[4..]))
}

/// Tells the index in which page some elements are now.
fn relink(index: &mut Table<Links>, elements: &[u8], from: u32, to: u32) {
    for element in Run::<Scored>::new(elements) {
        relink_one(index, Scored::hash(element) as u32, from, to);
    }
}

fn relink_one(index: &mut Table<Links>, hash: u32, from: u32, to: u32) {
    index.change_page(hash.into(), |links| {
        if let Some(found) = links.as_chunks_mut().0.iter_mut().find(|other| **other == link(hash, from)) {
            *found = link(hash, to);
        }
    });
}

fn unlink(index: &mut Table<Links>, hash: u32, page: u32) {
    if let Some(place) = index.find(hash.into(), |other| other == link(hash, page)) {
        index.remove(place);
    }
}

/// The element of a member, and its offset.
#[inline]
fn search<'a>(run: Run<'a, Scored>, member: &Packed<'_>) -> Option<(&'a [u8], usize)> {
    let mut rest = run.bytes;
    loop {
        let score_bytes = entry::length(rest)?;
        let other = &rest[score_bytes..];
        if member.leads(other) {
            return Some((&rest[..score_bytes + member.length()], run.bytes.len() - rest.len()));
        }
        rest = &other[entry::length(other)?..];
    }
}

impl Ranking {
    /// The element of a member.
    fn find(&self, member: &Packed<'_>) -> Option<(&[u8], Address)> {
        let hash = member.hash() as u32;
        let mut links = self.index.page(hash.into()).as_chunks::<8>().0.iter().map(|link| read_link(link));
        loop {
            let (_, page) = links.find(|&(other, _)| other == hash)?;
            if let Some((element, at)) = search(self.order.fetch(page), member) {
                return Some((element, Address { hash, page, at }));
            }
        }
    }

    /// The start of the page in which a place lies.
    fn page_of(&self, score: f64, edge: Edge<'_>) -> Position {
        let bound = || Bound { score: Some(score), edge };
        self.order.partition_pages(|least| bound().by_least(least), |element| bound().is_behind(element))
    }

    /// Adds a member, or moves it from its old address.
    fn write(&mut self, score: f64, text: &[u8], old: Option<Address>) {
        let bound = || Bound { score: Some(score), edge: Edge::Before(text) };
        let (mut target, pages_count) = (self.page_of(score, bound().edge), self.order.pages_count());
        // The new page reaches the cache while the member leaves the old one.
        if let Some(page) = self.order.page_at(target) {
            self.order.fetch(page);
        }
        if let Some(old) = old {
            self.cut(old, text);
        }
        if self.order.pages_count() != pages_count {
            target = self.page_of(score, bound().edge);
        }
        let (_, place) =
            self.order.partition_page(target, |least| bound().by_least(least), |element| bound().is_behind(element));
        let (packed, member) = (Packed::score(score), Packed::of(text));
        let [first, second] = member.parts();
        let pieces = [packed.parts()[0], first, second];
        let page = self.order.insert(place, &pieces, &mut |elements, from, to| relink(&mut self.index, elements, from, to));
        match old {
            Some(old) => relink_one(&mut self.index, old.hash, old.page, page),
            None => {
                let hash = member.hash() as u32;
                self.index.insert(hash.into(), &[&link(hash, page)]);
            }
        }
    }

    /// Takes a member out of the order. Its entry in the index stays.
    fn cut(&mut self, address: Address, text: &[u8]) {
        let score = Scored::least(&self.order.page(address.page).bytes[address.at..]);
        let place = self.page_of(score, Edge::Behind(text)).with_offset(address.at);
        if self.order.page_at(place) == Some(address.page) {
            self.order.remove(place, 1, &mut |_, _| {}, &mut |elements, from, to| relink(&mut self.index, elements, from, to));
        }
    }

    /// Takes a member away. False if it is not there.
    fn remove(&mut self, text: &[u8]) -> bool {
        let Some((_, address)) = self.find(&Packed::of(text)) else { return false };
        unlink(&mut self.index, address.hash, address.page);
        self.cut(address, text);
        true
    }

    fn remove_range(&mut self, range: Range<usize>) {
        let index = RefCell::new(&mut self.index);
        self.order.remove_range(
            range,
            &mut |element, page| unlink(&mut index.borrow_mut(), Scored::hash(element) as u32, page),
            &mut |elements, from, to| relink(&mut index.borrow_mut(), elements, from, to),
        );
    }
}

impl Ranking {
    /// How many elements lie in front of one, and in front of the place behind it.
    fn ranks_around(&self, element: &[u8]) -> [usize; 2] {
        let mut digits = Digits::default();
        let member = Entry::read(second(element)).text(&mut digits);
        [Edge::Before(member), Edge::Behind(member)].map(|edge| {
            let bound = Bound { score: Some(Scored::least(element)), edge };
            self.order.partition(|least| bound.by_least(least), |element| bound.is_behind(element)).0
        })
    }

    /// Takes over what has changed in another one.
    fn take_change(&mut self, change: &Change<'_>) {
        if change.deed == Action::Cut {
            let (first, last) = change.bytes.split_at(change.entries[0].len() + change.entries[1].len());
            let range = self.ranks_around(first)[0]..self.ranks_around(last)[1];
            if !range.is_empty() {
                self.remove_range(range);
            }
            return;
        }
        let mut digits = Digits::default();
        let member = Entry::read(change.entries[change.entries.len() - 1]).text(&mut digits);
        self.remove(member);
        if change.deed == Action::Write {
            self.write(Entry::read(change.entries[0]).score(), member, None);
        }
    }
}

impl Structure for Ranking {
    const KIND: Kind = Kind::ZSET;
    type Layout = Scored;

    fn count(&self) -> usize {
        self.order.count()
    }

    fn grown(elements: Run<'_, Scored>) -> Self {
        let count = elements.count();
        let mut index = Table::with_room(count, 8 * count);
        let order = Sequence::of(elements, |elements, page| {
            for element in Run::<Scored>::new(elements) {
                let hash = Scored::hash(element) as u32;
                index.insert(hash.into(), &[&link(hash, page)]);
            }
        });
        Self { order, index }
    }
}

impl Large for Ranking {
    fn footprint_bytes(&self) -> usize {
        size_of::<Self>() + self.order.heap_bytes() + self.index.heap_bytes()
    }

    fn packed_bytes(&self) -> usize {
        head_bytes(self.order.count()) + self.order.bytes()
    }

    fn pack(&self, put: &mut dyn FnMut(&[u8])) {
        put(Packed::number(self.order.count() as i64).parts()[0]);
        self.order.each_page(put);
    }

    fn shed(&mut self) -> bool {
        self.order.shed() || self.index.shed()
    }

    fn goes_in_parts(&self) -> bool {
        true
    }

    fn change(&mut self, changes: &[u8], is_part: bool) -> bool {
        let is_element = |change: &Change<'_>, index: usize| {
            let is_score = change.entries.get(index).is_some_and(|score| !matches!(Entry::read(score), Entry::Text(_)));
            is_score && change.is_text(index + 1)
        };
        let is_right = |change: &Change<'_>| match change.deed {
            Action::Write => change.entries.len() == 2 && is_element(change, 0),
            Action::Erase => change.entries.len() == 1 && change.is_text(0),
            Action::Cut => change.entries.len() == 4 && is_element(change, 0) && is_element(change, 2),
            Action::Insert | Action::Replace | Action::Remove => false,
        };
        let Some(changes) = changes::all(changes, is_right) else { return false };
        changes.for_each(|change| self.take_change(&change));
        is_part || self.order.count() > 0
    }

    fn show_part(&self, cursor: &mut Vec<u8>, bytes: usize, part: &mut Vec<u8>) -> bool {
        // Behind the last element that was shown, wherever that is now.
        let last = std::mem::take(cursor);
        let first = if last.is_empty() { 0 } else { self.ranks_around(&last)[1] };
        self.order.each(first, &mut |element| {
            changes::write(part, Action::Write, 2, &[element]);
            let goes_on = part.len() < bytes;
            if !goes_on {
                cursor.extend_from_slice(element);
            }
            goes_on
        });
        !cursor.is_empty()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

impl<'a> Keyed<'a> for View<'a, Ranking> {
    fn count(&self) -> usize {
        match self {
            Self::Small(_, count) => *count,
            Self::Large(ranking) => ranking.order.count(),
        }
    }

    fn find(&self, member: &Packed<'_>) -> Option<&'a [u8]> {
        match *self {
            Self::Small(run, _) => Some(search(run, member)?.0),
            Self::Large(ranking) => Some(ranking.find(member)?.0),
        }
    }

    fn each(&self, visit: &mut dyn FnMut(&'a [u8])) {
        self.each_from(0, &mut |element| {
            visit(element);
            true
        });
    }

    fn pick(&self, random: &mut Random) -> Option<&'a [u8]> {
        let index = random.below(self.count().max(1));
        match *self {
            Self::Small(mut run, _) => run.nth(index),
            Self::Large(ranking) => ranking.order.at(ranking.order.seek(index)?),
        }
    }

    fn scan(&self, cursor: u64, count: usize, visit: &mut dyn FnMut(&'a [u8])) -> u64 {
        match *self {
            Self::Small(run, _) => {
                run.for_each(visit);
                0
            }
            // By hash, for a member whose score changes stays where it is.
            Self::Large(ranking) => ranking.index.scan(cursor, count, |link| {
                let (hash, page) = read_link(link);
                ranking.order.page(page).filter(|element| Scored::hash(element) as u32 == hash).for_each(&mut *visit);
            }),
        }
    }
}

/// Reading members in order.
pub trait Ranked<'a> {
    /// Finds a member.
    fn member(&self, member: &[u8]) -> Option<Member>;
    /// The score of a member.
    fn score(&self, member: &[u8]) -> Option<f64> {
        Some(self.member(member)?.score)
    }
    /// How many elements lie in front of a place.
    fn rank(&self, bound: &Bound<'_>) -> usize;
    /// Shows elements from this rank on, for as long as `visit` says so.
    fn each_from(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool);
    /// The same in the other direction.
    fn each_back(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool);
}

impl<'a> Ranked<'a> for View<'a, Ranking> {
    fn member(&self, member: &[u8]) -> Option<Member> {
        let member = Packed::of(member);
        let (element, address) = match *self {
            Self::Small(run, _) => (search(run, &member)?.0, None),
            Self::Large(ranking) => ranking.find(&member).map(|(element, address)| (element, Some(address)))?,
        };
        Some(Member { score: Scored::least(element), address })
    }

    fn rank(&self, bound: &Bound<'_>) -> usize {
        match *self {
            Self::Small(run, _) => bound.find(run).0,
            Self::Large(ranking) => {
                ranking.order.partition(|least| bound.by_least(least), |element| bound.is_behind(element)).0
            }
        }
    }

    fn each_from(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        match *self {
            Self::Small(run, _) => _ = run.skip(first).all(visit),
            Self::Large(ranking) => ranking.order.each(first, visit),
        }
    }

    fn each_back(&self, first: usize, visit: &mut dyn FnMut(&'a [u8]) -> bool) {
        match *self {
            Self::Small(run, count) => _ = run.backwards().skip(count - 1 - first).all(visit),
            Self::Large(ranking) => ranking.order.each_back(first, visit),
        }
    }
}

/// Changing a sorted set.
pub trait RankedEdit {
    /// Gives a member a score in the place of the one that it has, if it has one.
    fn write(&mut self, score: f64, member: &[u8], old: Option<Member>);
    /// Takes a member away. False if it is not there.
    fn erase(&mut self, member: &[u8]) -> bool;
    /// Takes the elements with these ranks away.
    fn remove_range(&mut self, range: Range<usize>);
}

impl RankedEdit for Form<Ranking> {
    fn write(&mut self, score: f64, member: &[u8], old: Option<Member>) {
        let (score_packed, packed) = (Packed::score(score), Packed::of(member));
        let [first, second] = packed.parts();
        // The set may have changed its form when it was opened.
        let address = old.and_then(|old| old.address).filter(|_| matches!(self, Self::Large(..)));
        if old.is_some() && address.is_none() {
            self.erase(member);
        }
        self.settle_for(member.len());
        match self {
            Self::Small(page) => {
                let bound = Bound { score: Some(score), edge: Edge::Before(member) };
                let (_, at) = bound.find(Run::new(page.bytes()));
                page.splice(at, 0, &[score_packed.parts()[0], first, second]);
                page.count += 1;
            }
            Self::Large(ranking, changes) => {
                if address.is_some() {
                    changes.add(Action::Erase, 1, &[first, second]);
                }
                changes.add(Action::Write, 2, &[score_packed.parts()[0], first, second]);
                ranking.write(score, member, address);
            }
        }
    }

    fn erase(&mut self, member: &[u8]) -> bool {
        let packed = Packed::of(member);
        match self {
            Self::Small(page) => {
                let Some((element, at)) = search(Run::new(page.bytes()), &packed) else { return false };
                page.splice(at, element.len(), &[]);
                page.count -= 1;
            }
            Self::Large(ranking, changes) => {
                if !ranking.remove(member) {
                    return false;
                }
                changes.add(Action::Erase, 1, &packed.parts());
            }
        }
        true
    }

    fn remove_range(&mut self, range: Range<usize>) {
        match self {
            Self::Small(page) => {
                let run = Run::<Scored>::new(page.bytes());
                let start = run.offset(range.start);
                let end = start + Run::<Scored>::new(&run.bytes[start..]).offset(range.len());
                page.splice(start, end - start, &[]);
                page.count -= range.len() as u32;
            }
            Self::Large(ranking, changes) => {
                let element = |rank: usize| ranking.order.seek(rank).and_then(|place| ranking.order.at(place));
                if let (false, Some(first), Some(last)) =
                    (range.is_empty(), element(range.start), element(range.end.saturating_sub(1)))
                {
                    changes.add(Action::Cut, 4, &[first, last]);
                }
                ranking.remove_range(range);
            }
        }
    }
}

/// Whether these are elements of a sorted set: in their order, with members that are texts.
pub fn is_in_order(before: &mut Option<(f64, Vec<u8>)>, element: &[u8]) -> bool {
    let Some(_) = entry::check(element).filter(|_| !matches!(Entry::read(element), Entry::Text(_))) else { return false };
    let member = second(element);
    if entry::check(member).is_none() || matches!(Entry::read(member), Entry::Fraction(_)) {
        return false;
    }
    let score = Scored::least(element);
    let text = Entry::read(member).text(&mut Digits::default()).to_vec();
    let is_behind = before.as_ref().is_none_or(|(other, others)| (*other, others) < (score, &text));
    *before = Some((score, text));
    is_behind
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::types::collection::changes::Changes;

    /// Scores drift, so that pages are divided at one end and joined at the other; many are equal.
    #[test]
    #[cfg_attr(miri, ignore = "30,000 changes take hours there")]
    fn members_that_move_stay_in_order_and_in_the_index() {
        let (mut form, mut random) = (Form::Large(Box::<Ranking>::default(), Changes::untold()), Random(5));
        let mut model = BTreeMap::new();
        for step in 0..30_000 {
            let number = random.below(1 + step.min(1500));
            let name = format!("{number:0width$}", width = [1, 12, 24, 24, 90, 90, 200, 700][number % 8]).into_bytes();
            let old = form.view().member(&name);
            assert_eq!(old.map(|old| old.score), model.remove(&name), "{step}");
            if random.below(8) == 0 {
                assert_eq!(form.erase(&name), old.is_some());
            } else {
                let score = (step / 30 + random.below(60)) as f64 / 2.0 - 100.0;
                form.write(score, &name, old);
                model.insert(name, score);
            }
            if let (0, Form::Large(ranking, _)) = (step % 500, &form) {
                ranking.index.verify();
                assert_eq!([ranking.order.count(), ranking.index.count()], [model.len(); 2]);
                let mut before = None;
                form.view().each(&mut |element| assert!(is_in_order(&mut before, element), "{step}"));
            }
        }
    }
}
