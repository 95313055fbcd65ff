//! The words of a request, where they lie.
//!
//! ```text
//!   $3\r\nSET\r\n $1\r\nk\r\n $5\r\nhello\r\n        framed: each behind its length
//!   SET k "hello"\r\n                                a line: at spaces, quotes around those with spaces
//! ```
//!
//! Both were found to be whole and right where they came in. What comes from another node is read with the same care all the same.
//!
//! Lives here: taking words apart. Not here: what is wrong with a request (`protocol::resp`).

use arrayvec::ArrayVec;

/// A word of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Word {
    /// There is none.
    End,
    /// Where it starts and ends, and where the rest of the line starts.
    Found(usize, usize, usize),
    /// A quote that is not closed, or not followed by a space.
    Unbalanced,
    /// A backslash between quotes: its bytes stand nowhere in the line.
    Escape,
}

/// The first word of a line.
pub fn word(line: &[u8]) -> Word {
    let Some(start) = line.iter().position(|byte| !is_space(*byte)) else { return Word::End };
    let mut at = start;
    while let Some(&byte) = line.get(at).filter(|byte| !is_space(**byte)) {
        if matches!(byte, b'"' | b'\'') {
            // Within a word the bytes in front of the quote would belong to it, too.
            if at != start {
                return Word::Escape;
            }
            let Some(end) = line[at + 1..].iter().position(|&other| other == byte).map(|end| at + 1 + end) else {
                return Word::Unbalanced;
            };
            if line[at + 1..end].contains(&b'\\') {
                return Word::Escape;
            }
            return match line.get(end + 1) {
                Some(behind) if !is_space(*behind) => Word::Unbalanced,
                _ => Word::Found(at + 1, end, end + 1),
            };
        }
        at += 1;
    }
    Word::Found(start, at, at)
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r' | 0)
}

/// The next word of these bytes, and what is behind it. `None` at their end, and where they are none.
#[inline]
pub fn split_first(bytes: &[u8], is_line: bool) -> Option<(&[u8], &[u8])> {
    if is_line {
        let Word::Found(start, end, behind) = word(bytes) else { return None };
        return Some((&bytes[start..end], &bytes[behind..]));
    }
    let (mark, mut rest) = bytes.split_first()?;
    let mut length = 0usize;
    while let Some((digit @ b'0'..=b'9', behind)) = rest.split_first() {
        length = length.checked_mul(10)?.checked_add(usize::from(digit - b'0'))?;
        rest = behind;
    }
    let rest = rest.get(2..).filter(|_| *mark == b'$')?;
    Some((rest.get(..length)?, rest.get(length + 2..)?))
}

/// The word after a command's name.
#[inline]
pub(crate) fn first_argument(bytes: &[u8], is_line: bool) -> Option<&[u8]> {
    let (_, arguments) = split_first(bytes, is_line)?;
    split_first(arguments, is_line).map(|(word, _)| word)
}

/// The framed word that begins at `at`, and where the next one does. `None` where it has more than 9999 bytes, is wrong, or not all there.
#[inline(always)]
pub fn short_word(bytes: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let rest = bytes.get(at..)?;
    let digit = |byte: u8| usize::from(byte - b'0');
    // The shortest word has six bytes.
    let (length, start) = match *rest.first_chunk::<6>()? {
        [b'$', a @ b'0'..=b'9', b'\r', ..] => (digit(a), 4),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', ..] => (10 * digit(a) + digit(b), 5),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', _] => (100 * digit(a) + 10 * digit(b) + digit(c), 6),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', d @ b'0'..=b'9', b'\r'] => {
            (1000 * digit(a) + 100 * digit(b) + 10 * digit(c) + digit(d), 7)
        }
        _ => return None,
    };
    let end = start + length + 2;
    Some((&rest.get(start..end)?[..length], at + end))
}

/// Calls `with` with all words. Few of them need no allocation.
#[inline(always)]
pub fn with_words<'a, T>(bytes: &'a [u8], is_line: bool, with: impl FnOnce(&[&'a [u8]]) -> T) -> T {
    let (mut few, mut at) = (Few::new(), 0);
    while !is_line
        && let Some((word, next)) = short_word(bytes, at)
        && few.try_push(word).is_ok()
    {
        at = next;
    }
    let many = if at < bytes.len() { add_words(&mut few, &bytes[at..], is_line) } else { None };
    with(many.as_deref().unwrap_or(&few))
}

/// Adds words of any form to `few`. If they do not fit, gives all words instead.
#[inline(never)]
fn add_words<'a>(few: &mut Few<'a>, bytes: &'a [u8], is_line: bool) -> Option<Vec<&'a [u8]>> {
    let splits = std::iter::successors(split_first(bytes, is_line), |(_, rest)| split_first(rest, is_line));
    let mut words = splits.map(|(word, _)| word);
    few.extend(words.by_ref().take(few.remaining_capacity()));
    let next = words.next()?;
    Some(few.iter().copied().chain([next]).chain(words).collect())
}

type Few<'a> = ArrayVec<&'a [u8], WORDS_FEW>;

/// As many words take no allocation.
const WORDS_FEW: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_few_and_many() {
        for count in [0, 1, 31, 32, 33, 100] {
            let expected: Vec<String> = (0..count).map(|number| format!("word {number}")).collect();
            let framed: String = expected.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
            let line: String = expected.iter().map(|word| format!("\"{word}\" ")).collect();
            for (text, is_line) in [(framed, false), (line, true)] {
                with_words(text.as_bytes(), is_line, |words| {
                    assert!(words.iter().copied().eq(expected.iter().map(String::as_bytes)), "{text}");
                });
            }
        }
    }

    #[test]
    fn a_short_word_is_whole_and_has_up_to_four_digits_without_zeros_in_front() {
        for length in [0, 9, 10, 99, 100, 999, 1000, 9999, 10_000] {
            let word = "w".repeat(length);
            let text = format!("..${length}\r\n{word}\r\n").into_bytes();
            assert_eq!(short_word(&text, 2), (length <= 9999).then_some((word.as_bytes(), text.len())));
            assert_eq!(short_word(&text[..text.len() - 1], 2), None);
        }
        for text in ["$01\r\na\r\n", "$-1\r\na\r\n", "$\r\nabc\r\n", "$1 \r\na\r\n", "*1\r\na\r\n"] {
            assert_eq!(short_word(text.as_bytes(), 0), None, "{text}");
        }
    }

    #[test]
    fn what_is_cut_or_wrong_ends_the_words() {
        for text in ["$5\r\nhel", "$5", "$", "x1\r\na\r\n", "$99999999999999999999999\r\na\r\n", "$1\r\na"] {
            with_words(text.as_bytes(), false, |words| assert!(words.is_empty(), "{text}"));
        }
    }
}
