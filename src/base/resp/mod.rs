//! The reader of replies in RESP2 and RESP3.
//!
//! ```text
//!   *2\r\n $1\r\nx\r\n %1\r\n +a\r\n :1\r\n    -->    Array(2)  Bulk(x)  Map(1)  Status(a)  Integer(1)
//! ```
//!
//! The reader yields an aggregate as its header, followed by its elements. So it borrows everything, needs no stack at any depth,
//! and can read a reply that arrives in pieces.
//!
//! Lives here: the framing of replies. Not here: writing them (`call::answer`), requests (`protocol::resp`),
//! the meaning of errors (`errors`).
//! The format is that of redis.io, *Redis serialization protocol specification*, without the types that no command here writes:
//! attributes, bulk errors and streamed values.

pub(crate) mod errors;

/// A position in the bytes of one or more replies.
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The bytes that are not read yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Reads one element. Returns `None`, and keeps its position, if the element is incomplete or malformed.
    // Inlined, this match merges with the caller's match on the element. `redis.call` reads every reply through it.
    #[inline(always)]
    pub fn element(&mut self) -> Option<Element<'a>> {
        let (mark, mut rest) = self.rest.split_first()?;
        let line = take_line(&mut rest)?;
        let element = match mark {
            b'+' => Element::Status(line),
            b'-' => Element::Error(line),
            b':' => Element::Integer(line),
            b'$' if is_negative(line) => Element::NullBulk,
            b'$' => Element::Bulk(take_string(&mut rest, parse_count(line)?)?),
            b'*' if is_negative(line) => Element::NullArray,
            b'*' => Element::Array(parse_count(line)?),
            b'_' => Element::Null,
            b'#' => Element::Boolean(line == b"t"),
            b',' => Element::Double(line),
            b'(' => Element::BigNumber(line),
            b'=' => Element::Verbatim(take_string(&mut rest, parse_count(line).filter(|length| *length >= FORMAT_BYTES)?)?),
            b'%' => Element::Map(parse_count(line)?),
            b'~' => Element::Set(parse_count(line)?),
            b'>' => Element::Push(parse_count(line)?),
            _ => return None,
        };
        self.rest = rest;
        Some(element)
    }

    /// Reads the header of an array, and returns its count. Any other element is consumed too, and gives `None`.
    pub fn array(&mut self) -> Option<usize> {
        if let Element::Array(count) = self.element()? { Some(count) } else { None }
    }

    /// Reads one value with all that is nested in it, and returns its bytes. Fails as [`Self::element`] does.
    pub fn value(&mut self) -> Option<&'a [u8]> {
        let mut ahead = Self::new(self.rest);
        let mut elements_left = 1usize;
        while elements_left > 0 {
            let nested_count = match ahead.element()? {
                Element::Array(count) | Element::Set(count) | Element::Push(count) => count,
                Element::Map(pairs) => pairs.checked_mul(2)?,
                _ => 0,
            };
            elements_left = (elements_left - 1).checked_add(nested_count)?;
        }
        self.rest.split_off(..self.rest.len() - ahead.rest.len())
    }

    /// Reads one value of RESP2 as a tree: `array` builds its arrays, and `leaf` converts all other elements. Returns `None` if
    /// `leaf` does, or if the value is incomplete, malformed or deeper than `TREE_DEPTH_MAX`.
    pub fn tree<T>(&mut self, leaf: fn(Element<'_>) -> Option<T>, array: fn(Vec<T>) -> T) -> Option<T> {
        self.subtree(leaf, array, TREE_DEPTH_MAX)
    }

    fn subtree<T>(&mut self, leaf: fn(Element<'_>) -> Option<T>, array: fn(Vec<T>) -> T, depth_left: usize) -> Option<T> {
        match self.element()? {
            Element::Array(count) => {
                (0..count).map(|_| self.subtree(leaf, array, depth_left.checked_sub(1)?)).collect::<Option<_>>().map(array)
            }
            element => leaf(element),
        }
    }
}

/// One element of a reply.
///
/// Numbers stay as they are printed: callers need different types, and JSON needs the digits. A count is the sender's claim,
/// so a caller must not allocate by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element<'a> {
    /// `+OK`.
    Status(&'a [u8]),
    /// `-ERR no`, without the `-`.
    Error(&'a [u8]),
    /// `:1`.
    Integer(&'a [u8]),
    /// `$1 x`.
    Bulk(&'a [u8]),
    /// `$-1`, or another negative length.
    NullBulk,
    /// `*2`: this many values follow.
    Array(usize),
    /// `*-1`, or another negative count.
    NullArray,
    /// `_`. This variant and those below it exist only in RESP3.
    Null,
    /// `#t`.
    Boolean(bool),
    /// `,1.5`, also `inf` and `nan`.
    Double(&'a [u8]),
    /// `(1`.
    BigNumber(&'a [u8]),
    /// `=5 txt:x`, with the format in front of the text.
    Verbatim(&'a [u8]),
    /// `%2`: this many pairs of values follow.
    Map(usize),
    /// `~2`: this many values follow.
    Set(usize),
    /// `>2`: this many values follow.
    Push(usize),
}

impl<'a> Element<'a> {
    /// The first element of a reply.
    pub fn first(reply: &'a [u8]) -> Option<Self> {
        Reader::new(reply).element()
    }

    /// The bytes of a bulk string.
    pub fn as_bulk(self) -> Option<&'a [u8]> {
        if let Self::Bulk(bytes) = self { Some(bytes) } else { None }
    }

    /// The text of a status, a bulk string or a verbatim string.
    pub fn as_text(self) -> Option<&'a [u8]> {
        match self {
            Self::Status(text) | Self::Bulk(text) => Some(text),
            Self::Verbatim(text) => text.get(FORMAT_BYTES..),
            _ => None,
        }
    }

    /// The printed form of a number of any type.
    pub fn as_number(self) -> Option<&'a [u8]> {
        if let Self::Integer(digits) | Self::Double(digits) | Self::BigNumber(digits) = self { Some(digits) } else { None }
    }

    /// Whether this is a null of either version.
    pub fn is_null(self) -> bool {
        matches!(self, Self::Null | Self::NullBulk | Self::NullArray)
    }
}

/// Takes a line and its line end from the front of `bytes`, and returns the line.
#[inline(always)]
fn take_line<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    // Most lines have one or two digits, so `memchr` would cost more than it saves.
    let length = bytes.windows(2).position(|pair| pair == LINE_END)?;
    let line = &bytes[..length];
    *bytes = &bytes[length + LINE_END.len()..];
    Some(line)
}

/// Takes `length` bytes and a line end from the front of `bytes`, and returns the former.
#[inline(always)]
fn take_string<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (string, rest) = bytes.split_at_checked(length)?;
    *bytes = rest.strip_prefix(LINE_END)?;
    Some(string)
}

#[inline(always)]
fn parse_count(digits: &[u8]) -> Option<usize> {
    if digits.is_empty() {
        return None;
    }
    digits.iter().try_fold(0usize, |count, byte| {
        let digit = Some(byte.wrapping_sub(b'0')).filter(|digit| *digit < 10)?;
        count.checked_mul(10)?.checked_add(digit.into())
    })
}

#[inline(always)]
fn is_negative(line: &[u8]) -> bool {
    matches!(line, [b'-', b'1'..=b'9', digits @ ..] if digits.iter().all(u8::is_ascii_digit))
}

/// Most levels of arrays in a reply that becomes a tree. A script can nest them at will, and a tree is built and dropped by recursion.
const TREE_DEPTH_MAX: usize = 128;
/// Length of the format in front of a verbatim string, as in `txt:`.
const FORMAT_BYTES: usize = 4;
const LINE_END: &[u8; 2] = b"\r\n";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Random;

    const SAMPLES: &[(&[u8], Element<'_>)] = &[
        (b"*17\r\n", Element::Array(17)),
        (b"+OK\r\n", Element::Status(b"OK")),
        (b"+\r\n", Element::Status(b"")),
        (b"-ERR a\rb\nc\r\n", Element::Error(b"ERR a\rb\nc")),
        (b":-5\r\n", Element::Integer(b"-5")),
        (b":18446744073709551615\r\n", Element::Integer(b"18446744073709551615")),
        (b"$0\r\n\r\n", Element::Bulk(b"")),
        (b"$4\r\n\r\n:1\r\n", Element::Bulk(b"\r\n:1")),
        (b"$-1\r\n", Element::NullBulk),
        (b"$-2\r\n", Element::NullBulk),
        (b"*-1\r\n", Element::NullArray),
        (b"*0\r\n", Element::Array(0)),
        (b"_\r\n", Element::Null),
        (b"=5\r\ntxt:x\r\n", Element::Verbatim(b"txt:x")),
        (b"%1\r\n", Element::Map(1)),
        (b"#t\r\n", Element::Boolean(true)),
        (b"~1\r\n", Element::Set(1)),
        (b"#f\r\n", Element::Boolean(false)),
        (b">1\r\n", Element::Push(1)),
        (b",inf\r\n", Element::Double(b"inf")),
        (b"(123\r\n", Element::BigNumber(b"123")),
        (b"=4\r\ntxt:\r\n", Element::Verbatim(b"txt:")),
    ];

    /// All samples, which together are one value.
    fn reply() -> Vec<u8> {
        SAMPLES.iter().flat_map(|(bytes, _)| *bytes).copied().collect()
    }

    #[test]
    fn an_element_is_read_whole_or_not_at_all() {
        for (bytes, element) in SAMPLES {
            let input = [bytes, &b"+next"[..]].concat();
            for end in 0..=input.len() {
                let mut reader = Reader::new(&input[..end]);
                let is_whole = end >= bytes.len();
                assert_eq!(reader.element(), is_whole.then_some(*element), "{}", input[..end].escape_ascii());
                assert_eq!(reader.rest(), &input[if is_whole { bytes.len() } else { 0 }..end]);
            }
        }
    }

    #[test]
    fn a_value_is_read_whole_or_not_at_all() {
        let reply = reply();
        let input = [&reply[..], b":1\r\n"].concat();
        for end in 0..=input.len() {
            let mut reader = Reader::new(&input[..end]);
            let value = reader.value();
            assert_eq!(value, (end >= reply.len()).then_some(&reply[..]), "cut at {end}");
            assert_eq!([value.unwrap_or_default(), reader.rest()].concat(), input[..end]);
        }
    }

    #[test]
    fn malformed_elements_are_refused() {
        let headers = ["", "?1", "$", "$x", "$+1", "$-", "$-0", "$-1x", "%-1", "~-1", "* 1", "*18446744073709551616"];
        let strings = ["$1\r\nab", "=3\r\ntxt", "$18446744073709551615\r\nx"];
        for text in headers.iter().chain(&strings) {
            assert_eq!(Element::first(format!("{text}\r\n:1\r\n").as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn no_count_overflows_and_no_depth_needs_a_stack() {
        assert_eq!(Reader::new(b"%18446744073709551615\r\n").value(), None);
        assert_eq!(Reader::new(b"*18446744073709551615\r\n*2\r\n").value(), None);
        let deep = "*1\r\n".repeat(1_000_000) + "_\r\n";
        assert_eq!(Reader::new(deep.as_bytes()).value().map(<[u8]>::len), Some(deep.len()));
    }

    #[test]
    fn a_tree_is_whole_and_of_bounded_depth() {
        let count_bulks = |reply: &str| {
            Reader::new(reply.as_bytes()).tree(|leaf| leaf.as_bulk().map(|_| 1), |counts: Vec<u32>| counts.iter().sum())
        };
        let nested = |depth| "*1\r\n".repeat(depth) + "$0\r\n\r\n";
        assert_eq!(count_bulks(&format!("*3\r\n{}*0\r\n{}", nested(0), nested(2))), Some(2));
        assert_eq!(count_bulks(&nested(TREE_DEPTH_MAX)), Some(1));
        for reply in [&nested(TREE_DEPTH_MAX + 1), "*18446744073709551615\r\n$0\r\n\r\n", "*1\r\n:1\r\n"] {
            assert_eq!(count_bulks(reply), None, "{reply:?}");
        }
    }

    #[test]
    fn a_verbatim_text_comes_without_its_format() {
        assert_eq!(Element::Verbatim(b"txt:x").as_text(), Some(&b"x"[..]));
    }

    #[test]
    fn garbage_is_consumed_only_in_whole_elements() {
        let seed = std::env::var("SEED").map_or(1, |text| text.parse().unwrap());
        println!("SEED={seed}");
        let mut random = Random(seed);
        for _ in 0..20_000 {
            let mut input = reply();
            for _ in 0..=random.below(8) {
                let at = random.below(input.len() as u64) as usize;
                input[at] = if random.one_in(4) { random.next() as u8 } else { random.pick(b"\r\n$*%~>=-0129") };
            }
            let input = &input[random.below(input.len() as u64) as usize..];
            let mut reader = Reader::new(input);
            let value = reader.value().unwrap_or_default();
            assert_eq!([value, reader.rest()].concat(), input);
            let mut before = reader.rest();
            while let Some(element) = reader.element() {
                let consumed = before.strip_suffix(reader.rest()).unwrap();
                assert!(consumed.ends_with(LINE_END));
                assert_eq!(Element::first(consumed), Some(element));
                before = reader.rest();
            }
            assert_eq!(reader.rest(), before);
        }
    }
}
