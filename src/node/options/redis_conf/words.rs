//! The words of a directive, with Redis' quoting.
//!
//! ```text
//!   requirepass "a \"b\" \x21"   -->   requirepass | a "b" !          'it\'s'   -->   it's          a#b   -->   a#b
//! ```
//!
//! Unlike in a shell, `#` begins no comment within a line, and a backslash outside quotes is a letter.
//!
//! Lives here: that syntax. Not here: lines (`lines`), the meaning of words (`translation`).

/// Splits a line. The error is a sentence that repeats nothing of it: it may hold a password.
pub(in crate::node) fn split(line: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.as_bytes().trim_ascii_start();
    while !rest.is_empty() {
        let end = rest.iter().position(|byte| byte.is_ascii_whitespace() || b"\"'".contains(byte)).unwrap_or(rest.len());
        let mut word = rest[..end].to_vec();
        rest = match &rest[end..] {
            [quote @ (b'"' | b'\''), quoted @ ..] => unquote(*quote, quoted, &mut word).ok_or(UNBALANCED)?,
            behind => behind,
        };
        if rest.first().is_some_and(|byte| !byte.is_ascii_whitespace()) {
            return Err(UNBALANCED);
        }
        let word = String::from_utf8(word).ok().filter(|word| !word.contains(char::REPLACEMENT_CHARACTER));
        words.push(word.ok_or("a value is not valid UTF-8; save the file as UTF-8, and give a binary password as its hash.")?);
        rest = rest.trim_ascii_start();
    }
    Ok(words)
}

/// Appends the text up to the closing quote to `word`, and returns the bytes behind that quote.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, count) = match (quote, rest) {
            (_, []) => return None,
            (_, [first, behind @ ..]) if *first == quote => return Some(behind),
            (b'"', [b'\\', b'x', high, low, ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (u8::from_str_radix(str::from_utf8(&rest[2..4]).ok()?, 16).ok()?, 4)
            }
            (b'"', [b'\\', letter, ..]) => (unescape(*letter), 2),
            (b'\'', [b'\\', b'\'', ..]) => (b'\'', 2),
            (_, [byte, ..]) => (*byte, 1),
        };
        word.push(byte);
        rest = &rest[count..];
    }
}

fn unescape(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        _ => letter,
    }
}

const UNBALANCED: &str = "the quotes are not balanced; close each one at the end of its word.";
