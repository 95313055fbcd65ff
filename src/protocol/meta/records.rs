//! The flag `G`: a meta command on a record, or on one of its items.
//!
//! ```text
//!   mg R v Gname      HGET          mg R v G      HGETALL: one value of `VALUE name 0 bytes` blocks and `END`, as `get` answers
//!   ms R 5 Gname      HSET          md R G        RECORD DEL
//!   md R Gname        HDEL
//! ```
//!
//! An item has no expiry, CAS or client flags, so the flags for those are refused. With `b`, names of items are base64 too.
//!
//! Lives here: from such a line to a row, and from its answer to a reply. Not here: its words (`routed`), other flags (`meta`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Flags, Head, LINE_END, Letters, Name, Tokens};
use crate::buffer::Buffer;
use crate::command::{Item, Reply, Value, Verb};
use crate::key::{Key, KeyScratch};
use crate::limits::{ANSWER_COPIED_BYTES_MAX, KEY_BYTES_MAX};
use crate::protocol::Session;
use crate::protocol::routed::{self, Arguments, Outcome};
use crate::resp::errors::{ErrorCode, ErrorKind};
use crate::resp::{Element, Reader};
use crate::time::Exptime;

/// The verb of a line with the flag `G`.
///
/// # Errors
/// The line of a refusal.
#[cold]
pub(super) fn verb(session: &Session, name: Name, flags: &Flags, words: &[u8]) -> Result<Verb, &'static str> {
    let item = item_of(words);
    // Many clients send `F0` and `T0` with every store.
    let is_plain =
        flags.client_flags == 0 && flags.touch.is_none_or(|exptime| name == Name::Store && exptime == Exptime::NEVER);
    if flags.letters.0 & !ALLOWED.0 != 0 || !is_plain {
        return Err("CLIENT_ERROR invalid flag with G: items of a record have no expiry, CAS or client flags");
    }
    if item.len() > KEY_BYTES_MAX || (flags.has(b'b') && !item.is_empty() && Key::from_base64(item).is_none()) {
        return Err("CLIENT_ERROR bad name behind G");
    }
    let row = match (name, item.is_empty(), flags.mode) {
        (Name::Get, false, _) => "hget",
        (Name::Get, true, _) => "hgetall",
        (Name::Store, false, 0 | b'S') => "hset",
        (Name::Store, false, b'E') => "hsetnx",
        (Name::Store, false, _) => return Err("CLIENT_ERROR invalid mode for ms M token"),
        (Name::Store, true, _) => return Err("CLIENT_ERROR a record is written item by item; put a name behind G"),
        (Name::Delete, false, _) => "hdel",
        (Name::Delete, true, _) => "record|del",
        (Name::Arithmetic | Name::Inspect, ..) => return Err(super::BAD_FLAG),
    };
    routed::verb(session.options.registry, row).ok_or("CLIENT_ERROR invalid flag")
}

/// The token of `G`.
fn item_of(words: &[u8]) -> &[u8] {
    Tokens { words }.find_map(|word| word.strip_prefix(b"G")).unwrap_or_default()
}

/// The arguments of a line with these flags.
pub(in crate::protocol) fn arguments<'a>(head: Head, words: &[u8], decoded: &'a mut KeyScratch) -> Arguments<'a> {
    let (item, mut bytes) = (item_of(words), [0; KEY_BYTES_MAX]);
    let count = STANDARD.decode_slice(item, &mut bytes).ok().filter(|_| head.encoded);
    let is_named = !item.is_empty() && decoded.append(count.map_or(item, |count| &bytes[..count])).is_some();
    Arguments { name: is_named.then_some(&**decoded), has_value: head.name == Name::Store, translated: Vec::new() }
}

/// Writes the answer of the command.
#[cold]
pub(super) fn encode(head: Head, words: &[u8], key: &[u8], reply: &Reply<'_>, output: &mut Buffer) {
    let head = Head { is_record: false, ..head };
    // The call travels with the decoded key.
    let mut text = [0; KEY_BYTES_MAX];
    let key = STANDARD.encode_slice(key, &mut text).ok().filter(|_| head.encoded).map_or(key, |count| &text[..count]);
    match Outcome::of(reply) {
        Outcome::Whole(bytes) => encode_whole(head, words, key, bytes, output),
        Outcome::Deferred(body) if body.len() > ANSWER_COPIED_BYTES_MAX && item_of(words).is_empty() => {
            put_error(TOO_LONG.as_bytes(), output);
        }
        Outcome::Deferred(body) => encode_whole(head, words, key, &routed::collect(body), output),
        // The gate has the words of this protocol.
        Outcome::Refused(line) if ErrorCode::of(line).kind == ErrorKind::Client => {
            super::encode(head, words, key, reply, output)
        }
        Outcome::Refused(line) => put_error(line.strip_prefix(b"ERR ").unwrap_or(line), output),
        Outcome::Failed(error) => super::encode(head, words, key, &Reply::Error(error), output),
    }
}

fn encode_whole(head: Head, words: &[u8], key: &[u8], bytes: &[u8], output: &mut Buffer) {
    let mut blocks = Buffer::default();
    let hit = |value| Reply::Item(Item { value: Value::Bytes(value), ..Item::with_cas(0) });
    let adds = || Tokens { words }.any(|word| word.starts_with(b"ME"));
    let mut reader = Reader::new(bytes);
    let first = reader.element();
    let number = first.and_then(Element::as_number);
    let reply = match (head.name, first, first.and_then(Element::as_text)) {
        (Name::Get, Some(Element::Null | Element::NullBulk | Element::NullArray | Element::Map(0)), _) => Reply::NotFound,
        (Name::Get, _, Some(value)) => hit(value),
        (Name::Get, Some(Element::Map(_)), _) => match put_blocks(reader, head.encoded, &mut blocks) {
            Ok(()) => hit(&blocks.bytes),
            Err(line) => return put_error(line.as_bytes(), output),
        },
        (Name::Store, ..) if number == Some(b"0") && adds() => Reply::NotStored,
        (Name::Store, ..) if number.is_some() => Reply::Stored(Item::with_cas(0)),
        (Name::Delete, ..) if number == Some(b"0") => Reply::NotFound,
        (Name::Delete, _, text) if number.or(text).is_some() => Reply::Deleted,
        _ => Reply::Error(routed::MALFORMED),
    };
    super::encode(head, words, key, &reply, output);
}

/// Writes names and values as `get` answers keys.
fn put_blocks(mut pairs: Reader<'_>, is_encoded: bool, output: &mut Buffer) -> Result<(), &'static str> {
    while let Some(name) = pairs.element().and_then(Element::as_text)
        && let Some(value) = pairs.element().and_then(Element::as_text)
    {
        output.put(b"VALUE ");
        match is_encoded {
            true if !name.is_empty() => output.put(STANDARD.encode(name).as_bytes()),
            false if !name.is_empty() && name.iter().all(|&byte| byte > b' ') => output.put(name),
            _ => return Err("the name of an item is empty, or has a space or a control character; use the flag b, or HTTP"),
        }
        output.put(b" 0 ");
        output.put_number(value.len() as u64);
        [LINE_END, value, LINE_END].iter().for_each(|bytes| output.put(bytes));
    }
    output.put(b"END\r\n");
    Ok(())
}

fn put_error(line: &[u8], output: &mut Buffer) {
    [b"SERVER_ERROR ", line, LINE_END].iter().for_each(|bytes| output.put(bytes));
}

/// The flags that may stand beside `G`.
const ALLOWED: Letters = Letters::all(b"GbfkqsvFLMOPT");
const TOO_LONG: &str = "the record is longer than 1 MB; read it item by item, or over HTTP";
