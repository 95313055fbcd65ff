//! Several random elements at once.
//!
//! ```text
//!   count -5   five of them, some perhaps more than once
//!   count  5   five different ones; all of them if there are no more
//! ```
//!
//! Lives here: which ones. Not here: one random element (`keyed`).

use std::collections::HashSet;

use super::keyed::Keyed;
use crate::call::{Fault, Random, parse_integer};
use crate::limits;

/// One in so many elements, or more: all are listed, and some of them taken. Fewer: they are found one by one.
const LISTED_PART: usize = 3;

/// How many elements a client asks for.
///
/// # Errors
/// Where it is no number, or one without its opposite.
pub fn count(word: &[u8]) -> Result<i64, Fault> {
    match parse_integer(word).ok_or(Fault::NO_INTEGER)? {
        i64::MIN => {
            Err(Fault::Line("ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"))
        }
        count => Ok(count),
    }
}

/// Gives random elements.
///
/// # Errors
/// More with repetition than a core gives at once: they are asked for in slices, but not within a transaction.
pub fn of<'a>(elements: &impl Keyed<'a>, count: i64, random: &mut Random) -> Result<Vec<&'a [u8]>, Fault> {
    let all = elements.count();
    let wanted = count.unsigned_abs() as usize;
    if count < 0 {
        return repeated(wanted, all, || elements.pick(random));
    }
    if wanted >= all || wanted > all / LISTED_PART {
        let mut list = Vec::with_capacity(all);
        elements.each(&mut |element| list.push(element));
        return among(list, count, random);
    }
    let (mut list, mut seen) = (Vec::with_capacity(wanted), HashSet::with_hasher(ahash::RandomState::with_seed(0)));
    while list.len() < wanted {
        match elements.pick(random) {
            // The same element lies at the same place.
            Some(element) if seen.insert(element.as_ptr()) => list.push(element),
            Some(_) => {}
            None => break,
        }
    }
    Ok(list)
}

/// As [`of`], from elements that are listed already.
pub(crate) fn among<'a>(mut list: Vec<&'a [u8]>, count: i64, random: &mut Random) -> Result<Vec<&'a [u8]>, Fault> {
    let (all, wanted) = (list.len(), count.unsigned_abs() as usize);
    if count < 0 {
        return repeated(wanted, all, || list.get(random.below(all.max(1))).copied());
    }
    if wanted < all {
        (0..wanted).for_each(|index| list.swap(index, index + random.below(all - index)));
        list.truncate(wanted);
    }
    Ok(list)
}

fn repeated<'a>(wanted: usize, all: usize, mut pick: impl FnMut() -> Option<&'a [u8]>) -> Result<Vec<&'a [u8]>, Fault> {
    if wanted > limits::SAMPLE_COUNT_MAX && all > 0 {
        return Err(Fault::Line("ERR value is out of range"));
    }
    Ok((0..wanted).map_while(|_| pick()).collect())
}
