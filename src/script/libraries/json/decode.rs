//! Implements `cjson.decode`. Unlike strict JSON, it accepts any bytes in strings, and numbers such as `+1`, `0x1f`, `inf` and
//! `nan`.
//!
//! Lives here: the conversion of text to values. Not here: the settings (`json`).

use std::ffi::c_int;

use super::{ARRAY_MARK, ESCAPES, Settings, Switch};
use crate::script::stack::{DEPTH_MAX, Item, Stack};
use crate::script::watchdog;

pub(super) fn decode(stack: &Stack, settings: Settings, buffer: &mut Vec<u8>) -> c_int {
    let text = stack.string(1);
    if text.first_chunk::<2>().is_some_and(|front| front.contains(&0)) {
        stack.fail(format_args!("JSON parser does not support UTF-16 or UTF-32"));
    }
    // A zero byte ends the text, as in C.
    let text = &text[..memchr::memchr(0, text).unwrap_or(text.len())];
    let mut decoder = Decoder { stack, settings, text, at: 0, start: 0, buffer };
    let first = decoder.next();
    decoder.value(first, 0);
    decoder.expect(Token::End, "the end");
    1
}

/// A token of JSON. The value of a string, number, boolean or null is pushed when its token is read.
#[derive(Clone, Copy, PartialEq)]
enum Token {
    Mark(u8),
    String,
    Number,
    Boolean,
    Null,
    End,
    Wrong(&'static str),
}

impl Token {
    /// Returns the token's name in error messages.
    fn name(self) -> &'static str {
        match self {
            Self::Mark(b'{') => "T_OBJ_BEGIN",
            Self::Mark(b'}') => "T_OBJ_END",
            Self::Mark(b'[') => "T_ARR_BEGIN",
            Self::Mark(b']') => "T_ARR_END",
            Self::Mark(b':') => "T_COLON",
            Self::Mark(_) => "T_COMMA",
            Self::String => "T_STRING",
            Self::Number => "T_NUMBER",
            Self::Boolean => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::End => "T_END",
            Self::Wrong(reason) => reason,
        }
    }
}

struct Decoder<'d> {
    stack: &'d Stack,
    settings: Settings,
    text: &'d [u8],
    /// Offset of the first unread byte.
    at: usize,
    /// Offset of the last token, or of the error in it.
    start: usize,
    /// A buffer for a string with escapes.
    buffer: &'d mut Vec<u8>,
}

impl Decoder<'_> {
    /// Pushes the value that begins with this token.
    fn value(&mut self, token: Token, depth: usize) {
        let close = match token {
            Token::String | Token::Number | Token::Boolean | Token::Null => return,
            Token::Mark(b'{') => b'}',
            Token::Mark(b'[') => b']',
            _ => self.unexpected(token, "value"),
        };
        let depth = depth + 1;
        if depth > self.settings.decode_depth.min(DEPTH_MAX) || !self.stack.reserve(4) {
            self.stack.fail(format_args!("Found too many nested data structures ({depth}) at character {}", self.at));
        }
        self.stack.push(Item::Table);
        if close == b']' && self.settings.marks_arrays == Switch::On {
            self.stack.push(Item::Table);
            self.stack.push(Item::Boolean(true));
            self.stack.set_named(ARRAY_MARK);
            self.stack.set_metatable(-2);
        }
        let mut token = self.next();
        if token == Token::Mark(close) {
            return;
        }
        for place in 1.. {
            watchdog::spend(self.stack, 4);
            if close == b']' {
                self.value(token, depth);
                self.stack.set_element(place);
            } else {
                self.field(token, depth);
            }
            token = match self.next() {
                Token::Mark(b',') => self.next(),
                Token::Mark(mark) if mark == close => return,
                other => self.unexpected(other, if close == b']' { "comma or array end" } else { "comma or object end" }),
            };
        }
    }

    fn field(&mut self, key: Token, depth: usize) {
        if key != Token::String {
            self.unexpected(key, "object key string");
        }
        self.expect(Token::Mark(b':'), "colon");
        let first = self.next();
        self.value(first, depth);
        self.stack.set_field();
    }

    fn expect(&mut self, wanted: Token, name: &str) {
        let token = self.next();
        if token != wanted {
            self.unexpected(token, name);
        }
    }

    fn unexpected(&self, found: Token, wanted: &str) -> ! {
        self.stack.fail(format_args!("Expected {wanted} but found {} at character {}", found.name(), self.start + 1))
    }

    fn next(&mut self) -> Token {
        self.at += count(&self.text[self.at..], |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        self.start = self.at;
        let (token, item, length) = match &self.text[self.at..] {
            [] => return Token::End,
            [mark @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => {
                self.at += 1;
                return Token::Mark(*mark);
            }
            [b'"', ..] => return self.string(),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean, Item::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean, Item::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, Item::Null, 4),
            rest @ [first, ..] => {
                let takes_invalid = self.settings.decodes_invalid == Switch::On;
                match number(rest) {
                    Some((number, length)) if takes_invalid || is_strict(rest) => (Token::Number, Item::Number(number), length),
                    _ if matches!(first, b'-' | b'0'..=b'9') || (takes_invalid && *first == b'+') => {
                        return Token::Wrong("invalid number");
                    }
                    _ => return Token::Wrong("invalid token"),
                }
            }
        };
        self.at += length;
        self.stack.push(item);
        token
    }

    fn string(&mut self) -> Token {
        self.buffer.clear();
        self.at += 1;
        loop {
            let rest = &self.text[self.at..];
            let (plain, rest) = rest.split_at(memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len()));
            self.at += plain.len();
            if rest.first() == Some(&b'"') && self.buffer.is_empty() {
                self.stack.push(Item::String(plain));
                break;
            }
            self.buffer.extend_from_slice(plain);
            if rest.first() == Some(&b'"') {
                self.stack.push(Item::String(self.buffer));
                break;
            }
            match unescape(rest, self.buffer) {
                Ok(length) => self.at += length,
                Err(reason) => {
                    self.start = self.at;
                    return Token::Wrong(reason);
                }
            }
        }
        self.at += 1;
        Token::String
    }
}

/// Decodes the escape at the start of `text` into `output`, and returns the escape's length.
fn unescape(text: &[u8], output: &mut Vec<u8>) -> Result<usize, &'static str> {
    if text.is_empty() {
        return Err("unexpected end of string");
    }
    if text.get(1) != Some(&b'u') {
        let (_, byte) = ESCAPES.iter().find(|(letter, _)| text.get(1) == Some(letter)).ok_or("invalid escape code")?;
        output.push(*byte);
        return Ok(2);
    }
    let units = text.as_chunks::<6>().0.iter().map_while(|escape| {
        let digits = escape.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)? as u16))
    });
    let letter = char::decode_utf16(units).next().and_then(Result::ok).ok_or("invalid unicode escape code")?;
    output.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
    Ok(6 * letter.len_utf16())
}

/// Parses the number at the start of `text`. Returns the number and its length.
fn number(text: &[u8]) -> Option<(f64, usize)> {
    let sign = |at: usize| usize::from(matches!(text.get(at), Some(b'+' | b'-')));
    let digits = |at: usize| count(&text[at..], |byte| byte.is_ascii_digit());
    let mut end = sign(0);
    let begins = |word: &&[u8]| text[end..].get(..word.len()).is_some_and(|front| front.eq_ignore_ascii_case(word));
    if let Some(word) = [&b"infinity"[..], b"inf", b"nan"].into_iter().find(begins) {
        end += word.len();
    } else if begins(&&b"0x"[..]) && text.get(end + 2).is_some_and(u8::is_ascii_hexdigit) {
        let digits = text[end + 2..].iter().map_while(|digit| char::from(*digit).to_digit(16));
        let (size, end) = digits.fold((0.0, end + 2), |(size, end), digit| (size * 16.0 + f64::from(digit), end + 1));
        return Some((if text[0] == b'-' { -size } else { size }, end));
    } else if text[0] != b'.' {
        end += digits(end);
        if text.get(end) == Some(&b'.') {
            end += 1 + digits(end + 1);
        }
        if matches!(text.get(end), Some(b'e' | b'E')) {
            let exponent = end + 1 + sign(end + 1);
            end = if digits(exponent) > 0 { exponent + digits(exponent) } else { end };
        }
    }
    Some((std::str::from_utf8(&text[..end]).ok()?.parse().ok()?, end))
}

/// Whether a number begins as JSON allows.
fn is_strict(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => false,
        rest => matches!(rest.first(), Some(b'0'..=b'9' | b'.')),
    }
}

fn count(text: &[u8], belongs: impl Fn(u8) -> bool) -> usize {
    text.iter().take_while(|byte| belongs(**byte)).count()
}
