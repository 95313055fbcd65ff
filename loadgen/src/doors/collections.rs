//! Commands on collections, which RESP alone has: the bytes of each, and the bytes that must answer it.
//!
//! ```text
//!                  of what                                   right answer while it holds n     holds then
//!   lpush          a list                                    n + 1                             n + 1
//!   lpop           the same list                             element n                         n - 1
//!   sadd           a set: its next member, or an older one   1, or 0                           n + 1, or n
//!   zadd           a member of the ranking that moves        1 if n = 0, else 0                1
//!   zrangebyscore  members of the ranking that stand still   all 100, in their order           100
//!   lrange         a list that stands still                  all 100, in their order           100
//! ```
//!
//! The state n gives the exact reply: the client compares bytes and parses nothing. Locks and streams are in `queues`.

use super::elements::{STANDING, element};
use super::queues;
use super::resp::{head, number_word};
use crate::work::keys::KeySpace;
use crate::work::mix::Kind;

/// One command on one collection.
#[derive(Clone, Copy, Debug)]
pub struct Call {
    /// Which command.
    pub kind: Kind,
    /// Which of the collections that this command has.
    pub index: u32,
    /// How many elements are there, of those that the command is about. Of a lock or a group: its state.
    pub held: u32,
    /// Of `sadd`: which member. Of `zadd`: the score.
    pub choice: u32,
}

impl Call {
    /// Appends the key.
    #[inline]
    pub fn write_key(&self, keys: &KeySpace, output: &mut Vec<u8>) {
        match self.kind {
            Kind::Sadd => keys.write_with(b"set:", self.index, output),
            Kind::Lrange => keys.write_with(b"row:", self.index, output),
            Kind::Zadd | Kind::Zrangebyscore => keys.write_with(b"zst:", 0, output),
            Kind::Lock | Kind::Unlock => keys.write_with(b"lck:", self.index, output),
            Kind::Xadd | Kind::Xlen => keys.write_with(b"cap:", self.index, output),
            Kind::Xrange => keys.write_with(b"log:", self.index, output),
            Kind::Xreadgroup | Kind::Xack => keys.write_with(b"grp:", self.index, output),
            _ => keys.write_with(b"lst:", self.index, output),
        }
    }

    /// Appends the command on this key.
    pub fn write(&self, key: &[u8], output: &mut Vec<u8>) {
        match self.kind {
            kind if kind.is_of_queues() => queues::write(kind, key, self.index, self.held, output),
            Kind::Lpop => head(&[b"LPOP", key], 0, output),
            Kind::Lrange => head(&[b"LRANGE", key, b"0", b"99"], 0, output),
            Kind::Zrangebyscore => {
                head(&[b"ZRANGEBYSCORE", key], 2, output);
                number_word(self.index * STANDING, output);
                number_word(self.index * STANDING + STANDING - 1, output);
            }
            Kind::Zadd => {
                head(&[b"ZADD", key], 2, output);
                number_word(SCORE_MOVING_MIN + self.choice % SCORE_MOVING_MIN, output);
                element(b'm', self.index, 0, output);
            }
            Kind::Sadd => {
                head(&[b"SADD", key], 1, output);
                element(b'e', self.index, self.choice, output);
            }
            _ => {
                head(&[b"LPUSH", key], 1, output);
                element(b'e', self.index, self.held + 1, output);
            }
        }
    }

    /// Appends what brings the collection into a known state, and says how many commands that takes.
    /// The collection may hold elements of an earlier run.
    pub fn prepare(&self, key: &[u8], output: &mut Vec<u8>) -> usize {
        match self.kind {
            kind if kind.is_of_queues() => queues::prepare(kind, key, self.index, output),
            Kind::Zadd => {
                head(&[b"ZREM", key], 1, output);
                element(b'm', self.index, 0, output);
                1
            }
            Kind::Zrangebyscore => {
                head(&[b"ZADD", key], 2 * STANDING as usize, output);
                for place in 0..STANDING {
                    number_word(self.index * STANDING + place, output);
                    element(b'e', self.index, place, output);
                }
                1
            }
            Kind::Lrange => {
                head(&[b"DEL", key], 0, output);
                head(&[b"RPUSH", key], STANDING as usize, output);
                (0..STANDING).for_each(|place| element(b'e', self.index, place, output));
                2
            }
            _ => {
                head(&[b"DEL", key], 0, output);
                1
            }
        }
    }

    /// How many elements are there after `prepare`.
    pub fn prepared(kind: Kind) -> u32 {
        if stands(kind) { STANDING } else { 0 }
    }

    /// Appends the one right answer.
    pub fn answer(&self, key: &[u8], output: &mut Vec<u8>) {
        let number = match self.kind {
            kind if kind.is_of_queues() => return queues::answer(kind, key, self.index, self.held, output),
            Kind::Lpop if self.held == 0 => return output.extend_from_slice(b"$-1\r\n"),
            Kind::Lpop => return element(b'e', self.index, self.held, output),
            Kind::Lrange | Kind::Zrangebyscore => {
                head(&[], self.held as usize, output);
                return (0..self.held).for_each(|place| element(b'e', self.index, place, output));
            }
            Kind::Lpush => self.held + 1,
            Kind::Sadd => u32::from(self.choice >= self.held),
            _ => u32::from(self.held == 0),
        };
        output.push(b':');
        super::syntax::decimal(number as u64, output);
        output.extend_from_slice(b"\r\n");
    }

    /// How many elements are there afterwards.
    pub fn held_after(&self) -> u32 {
        match self.kind {
            Kind::Lpush => self.held + 1,
            Kind::Lpop => self.held.saturating_sub(1),
            Kind::Sadd => self.held.max(self.choice + 1),
            Kind::Zadd => 1,
            kind => queues::state_after(kind, self.held),
        }
    }
}

/// Whether a command may be in flight beside others on its collection: none of them changes what the ledger knows.
#[inline]
pub fn stands(kind: Kind) -> bool {
    matches!(kind, Kind::Lrange | Kind::Zrangebyscore | Kind::Xrange | Kind::Xadd)
}

/// Members of a set at most.
pub const SET_MEMBERS_MAX: u32 = 32;
/// Scores of members that move lie above this one, and are as many; those of the others lie below.
const SCORE_MOVING_MIN: u32 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(write: impl Fn(&mut Vec<u8>)) -> String {
        let mut output = Vec::new();
        write(&mut output);
        String::from_utf8(output).expect("text").replace("\r\n", " ")
    }

    #[test]
    fn commands_and_their_answers_fit() {
        let keys = KeySpace { count: 1000, size: 14 };
        let check = |kind, held, choice, command: &str, answer: &str, after: u32| {
            let call = Call { kind, index: 7, held, choice };
            let mut key = Vec::new();
            call.write_key(&keys, &mut key);
            assert_eq!(bytes(|output| call.write(&key, output)), command);
            assert_eq!((bytes(|output| call.answer(&key, output)).as_str(), call.held_after()), (answer, after), "{call:?}");
        };
        let (first, second) = ("$24 e0000000007:000000000001 ", "$24 e0000000007:000000000002 ");
        check(Kind::Lpush, 1, 0, &format!("*3 $5 LPUSH $14 lst:0000000007 {second}"), ":2 ", 2);
        check(Kind::Lpop, 2, 0, "*2 $4 LPOP $14 lst:0000000007 ", second, 1);
        check(Kind::Lpop, 0, 0, "*2 $4 LPOP $14 lst:0000000007 ", "$-1 ", 0);
        check(Kind::Sadd, 2, 2, &format!("*3 $4 SADD $14 set:0000000007 {second}"), ":1 ", 3);
        check(Kind::Sadd, 2, 1, &format!("*3 $4 SADD $14 set:0000000007 {first}"), ":0 ", 2);
        let moving = "*4 $4 ZADD $14 zst:0000000000 $10 1000000005 $24 m0000000007:000000000000 ";
        check(Kind::Zadd, 0, 5, moving, ":1 ", 1);
        check(Kind::Zadd, 1, 5, moving, ":0 ", 1);
        check(Kind::Zrangebyscore, 0, 0, "*4 $13 ZRANGEBYSCORE $14 zst:0000000000 $3 700 $3 799 ", "*0 ", 0);
        let whole = Call { kind: Kind::Lrange, index: 7, held: STANDING, choice: 0 };
        let elements = bytes(|output| whole.answer(b"", output));
        assert!(elements.starts_with("*100 $24 e0000000007:000000000000 $24 ") && elements.ends_with(":000000000099 "));
    }
}
