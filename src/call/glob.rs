//! Patterns of `KEYS`, of the `MATCH` of cursors, of `PSUBSCRIBE` and `CONFIG GET`.
//!
//! ```text
//!   *  any bytes    ?  one byte    [ab] [a-c] [^a]  one of, or none of    \x  x itself
//! ```
//!
//! Only the last `*` is ever tried again, so a match takes at most pattern times text steps.
//!
//! Lives here: whether a text matches. Not here: what is done with it. The rules are those of Redis' `stringmatchlen`.

/// Whether a text matches a pattern.
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    let (mut at, mut rest) = (0, text);
    // Behind the last star, and what it has not swallowed.
    let mut star: Option<(usize, &[u8])> = None;
    loop {
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            if at == pattern.len() {
                return true;
            }
            star = Some((at, rest));
            continue;
        }
        let step = match rest {
            [] if at == pattern.len() => return true,
            [] => return false,
            [byte, ..] if at < pattern.len() => one(&pattern[at..], *byte),
            _ => None,
        };
        match (step, &mut star) {
            (Some(length), _) => (at, rest) = (at + length, &rest[1..]),
            (None, Some((behind, swallowed))) => {
                *swallowed = &swallowed[1..];
                (at, rest) = (*behind, swallowed);
            }
            (None, None) => return false,
        }
    }
}

/// The length of the first part of a pattern, if a byte matches it.
fn one(pattern: &[u8], byte: u8) -> Option<usize> {
    match pattern {
        [b'?', ..] => Some(1),
        [b'[', rest @ ..] => {
            let (is_in, length) = class(rest, byte);
            is_in.then_some(1 + length)
        }
        [b'\\', escaped, ..] => (*escaped == byte).then_some(2),
        [own, ..] => (*own == byte).then_some(1),
        [] => None,
    }
}

/// Whether a byte is in a class, and the length of the class behind its bracket. One that is not closed ends with the pattern.
fn class(pattern: &[u8], byte: u8) -> (bool, usize) {
    let is_not = pattern.first() == Some(&b'^');
    let (mut at, mut found) = (usize::from(is_not), false);
    loop {
        at += match &pattern[at..] {
            [] => break,
            [b'\\', escaped, ..] => {
                found |= *escaped == byte;
                2
            }
            [b']', ..] => {
                at += 1;
                break;
            }
            [first, b'-', last, ..] => {
                found |= (*first.min(last)..=*first.max(last)).contains(&byte);
                3
            }
            [own, ..] => {
                found |= *own == byte;
                1
            }
        };
    }
    (found != is_not, at)
}

#[cfg(test)]
mod tests {
    use super::matches;

    /// Answers of `KEYS` of redis-server 7.0.15 with the text as the only key.
    #[test]
    fn patterns_match_what_redis_matches() {
        for (pattern, text, expected) in [
            ("", "a", false),
            ("*", "", true),
            ("*a*b*", "xaxxb", true),
            ("*a*b", "abab", true),
            ("*ab", "aab", true),
            ("a?c", "abc", true),
            ("a?", "a", false),
            ("[a-c]x", "bx", true),
            ("[c-a]x", "bx", true),
            ("[^a]x", "ax", false),
            ("[^a]x", "bx", true),
            ("[ab", "b", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("[\\]]", "]", true),
            ("[]", "a", false),
            ("a", "aa", false),
        ] {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_long_time() {
        assert!(!matches(&b"*a".repeat(500), &b"a".repeat(499)));
        assert!(!matches(format!("{}b", "a*".repeat(200)).as_bytes(), &b"a".repeat(20_000)));
    }
}
