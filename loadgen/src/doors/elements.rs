//! The elements of collections. Each says which collection it belongs to and at which place, so that an element of another one shows.

use crate::work::ELEMENT_BYTES;

/// Appends an element as a word: a letter, ten digits for the collection, twelve for the place.
#[inline]
pub fn element(letter: u8, index: u32, place: u32, output: &mut Vec<u8>) {
    let mut word = *b"$24\r\n.0000000000:000000000000\r\n";
    word[5] = letter;
    digits(index, &mut word[6..16]);
    digits(place, &mut word[17..29]);
    output.extend_from_slice(&word);
}

/// Overwrites the last zeros by a number.
#[inline]
pub fn digits(mut number: u32, zeros: &mut [u8]) {
    for digit in zeros.iter_mut().rev() {
        if number == 0 {
            break;
        }
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Elements of a list or a stream that stands still, and of the ranking's parts.
pub const STANDING: u32 = 100;
const _: () = assert!(ELEMENT_BYTES == 24, "an element tells its length");
