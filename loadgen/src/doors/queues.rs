//! Locks and streams, as job queues use them: the bytes of each command, and the bytes that must answer it.
//!
//! ```text
//!                of what                                 right answer                          state n, and then
//!   lock         a lock that is free: SET NX             OK, so the script has deleted it      0 -> 1
//!   unlock       a lock that is taken: EVALSHA           1                                     1 -> 0
//!   xrange       a stream that stands still              all 100 entries, in their order
//!   xreadgroup   a stream of 100 entries with a group    the ten entries from 5 n on           even -> n + 1
//!   xack         the ten entries that were read last     10                                    odd -> n + 1
//!   xadd         a stream that is capped near 1,000      an id above all that came before
//!   xlen         the same stream, now and then           1,000 or somewhat more
//! ```
//!
//! A group that has read its stream is set back to the start. Ids of `xadd` are the server's, so their bytes are not known beforehand.

use super::elements::{STANDING, digits, element};
use super::resp::{head, number_word, word};
use super::syntax::number;
use crate::work::mix::Kind;

/// The command that is due where `kind` is asked for, in this state. `chance` is a random number.
pub fn due(kind: Kind, state: u32, chance: u32) -> Kind {
    match kind {
        Kind::Unlock if state == 0 => Kind::Lock,
        Kind::Xreadgroup if state % 2 == 1 => Kind::Xack,
        Kind::Xadd if chance.is_multiple_of(XLEN_ONCE_IN) => Kind::Xlen,
        _ => kind,
    }
}

/// Appends a command.
pub fn write(kind: Kind, key: &[u8], index: u32, state: u32, output: &mut Vec<u8>) {
    match kind {
        Kind::Lock => {
            head(&[b"SET", key], 4, output);
            element(b't', index, 0, output);
            [&b"NX"[..], b"PX", b"3600000"].iter().for_each(|bytes| word(bytes, output));
        }
        Kind::Unlock => {
            head(&[b"EVALSHA", UNLOCK_SHA1, b"1", key], 1, output);
            element(b't', index, 0, output);
        }
        Kind::Xrange => head(&[b"XRANGE", key, b"-", b"+", b"COUNT", b"100"], 0, output),
        Kind::Xreadgroup => head(&[b"XREADGROUP", b"GROUP", GROUP, b"one", b"COUNT", b"10", b"STREAMS", key, b">"], 0, output),
        Kind::Xack => {
            head(&[b"XACK", key, GROUP], BATCH as usize, output);
            batch(state).for_each(|place| id(place, output));
        }
        Kind::Xlen => head(&[b"XLEN", key], 0, output),
        _ => {
            head(&[b"XADD", key, b"MAXLEN", b"~", b"1000", b"*"], FIELD_WORDS, output);
            fields(index, 0, output);
        }
    }
}

/// Appends what brings a lock or a stream into its first state, and says how many commands that takes.
pub fn prepare(kind: Kind, key: &[u8], index: u32, output: &mut Vec<u8>) -> usize {
    // Without DEL: the ids of a new stream could begin below those that were acknowledged.
    if matches!(kind, Kind::Xadd | Kind::Xlen) {
        (0..CAP).for_each(|_| write(Kind::Xadd, key, index, 0, output));
        return CAP as usize;
    }
    head(&[b"DEL", key], 0, output);
    if matches!(kind, Kind::Lock | Kind::Unlock) {
        head(&[b"SCRIPT", b"LOAD", UNLOCK], 0, output);
        return 2;
    }
    for place in 0..STANDING {
        head(&[b"XADD", key], 1 + FIELD_WORDS, output);
        id(place, output);
        fields(index, place, output);
    }
    if kind == Kind::Xreadgroup {
        head(&[b"XGROUP", b"CREATE", key, GROUP, b"0"], 0, output);
    }
    1 + STANDING as usize + usize::from(kind == Kind::Xreadgroup)
}

/// Appends the command that sets a group back, if it has read its stream; says how many commands that were.
pub fn rewind(kind: Kind, key: &[u8], state: u32, output: &mut Vec<u8>) -> usize {
    let is_due = kind == Kind::Xreadgroup && state == GROUP_STATES;
    if is_due {
        head(&[b"XGROUP", b"SETID", key, GROUP, b"0"], 0, output);
    }
    is_due.into()
}

/// Appends the one right answer. `xadd` and `xlen` have none.
pub fn answer(kind: Kind, key: &[u8], index: u32, state: u32, output: &mut Vec<u8>) {
    match kind {
        Kind::Lock => output.extend_from_slice(b"+OK\r\n"),
        Kind::Unlock => output.extend_from_slice(if state == 0 { b":0\r\n" } else { b":1\r\n" }),
        Kind::Xack => output.extend_from_slice(if state == 0 { b":0\r\n" } else { b":10\r\n" }),
        Kind::Xreadgroup => {
            head(&[], 1, output);
            head(&[key], 1, output);
            entries(index, batch(state), output);
        }
        _ => entries(index, 0..state, output),
    }
}

/// The state after a command.
pub fn state_after(kind: Kind, state: u32) -> u32 {
    match kind {
        Kind::Lock => 1,
        Kind::Unlock => 0,
        Kind::Xreadgroup | Kind::Xack => state % GROUP_STATES + 1,
        _ => state,
    }
}

/// The id that answers `xadd` as one number, in the order of ids: 20 bits of sequence below the milliseconds.
pub fn id_of(answer: &[u8]) -> Option<u64> {
    let text = answer.strip_prefix(b"$")?.split(|byte| *byte == b'\n').nth(1)?.strip_suffix(b"\r")?;
    let dash = memchr::memchr(b'-', text)?;
    let (milliseconds, sequence) = (number(&text[..dash])?, number(&text[dash + 1..])?);
    (milliseconds < 1 << 43 && sequence < 1 << 20).then_some(milliseconds << 20 | sequence)
}

/// The length that answers `xlen`.
pub fn length_of(answer: &[u8]) -> Option<u64> {
    number(answer.strip_prefix(b":")?.strip_suffix(b"\r\n")?)
}

/// The places of the entries that a group reads or acknowledges in this state.
fn batch(state: u32) -> std::ops::Range<u32> {
    let first = state % GROUP_STATES / 2 * BATCH;
    first..first + BATCH
}

fn entries(index: u32, places: std::ops::Range<u32>, output: &mut Vec<u8>) {
    head(&[], places.len(), output);
    for place in places {
        output.extend_from_slice(b"*2\r\n");
        id(place, output);
        head(&[], FIELD_WORDS, output);
        fields(index, place, output);
    }
}

fn id(place: u32, output: &mut Vec<u8>) {
    let mut id = *b"$15\r\n1700000000000-0\r\n";
    digits(place, &mut id[8..18]);
    output.extend_from_slice(&id);
}

fn fields(index: u32, place: u32, output: &mut Vec<u8>) {
    word(b"job", output);
    element(b'e', index, place, output);
    word(b"queue", output);
    number_word(index, output);
    word(b"place", output);
    number_word(place, output);
}

/// Entries that a capped stream keeps at least. `~` leaves it to the server how many more; twice as many are a fault.
pub const CAP: u32 = 1000;
/// Entries that a group reads at once.
pub const BATCH: u32 = 10;
const GROUP_STATES: u32 = 2 * STANDING / BATCH;
const GROUP: &[u8] = b"workers";
/// Three fields and their values.
const FIELD_WORDS: usize = 6;
const XLEN_ONCE_IN: u32 = 256;
const UNLOCK: &[u8] = b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
const UNLOCK_SHA1: &[u8] = b"e9f69f2beb755be68b5e456ee2ce9aadfbc4ebf4";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_keep_their_order() {
        let ids = ["$3\r\n9-0\r\n", "$4\r\n9-10\r\n", "$4\r\n10-2\r\n"].map(|answer| id_of(answer.as_bytes()).expect("an id"));
        assert!(ids.is_sorted_by(|one, next| one < next), "{ids:?}");
        for answer in ["$-1\r\n", ":5\r\n", "$1\r\n9\r\n", "$3\r\n9-x\r\n", "$22\r\n18446744073709551615-0\r\n"] {
            assert_eq!(id_of(answer.as_bytes()), None, "{answer}");
        }
    }
}
