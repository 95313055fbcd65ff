//! Encodes a lock holder's request: commands for a key's coordinator, and a `Claim`, which is the operation on the key's lock.
//!
//! ```text
//!   request   Call::EXEC with `may_wait` | value: the commands | words: | kind 1 B | token 8 B | number 8 B |
//!   reply     :VERSION  *N answers          the version that the key had before the commands; for `Keep`, after them
//!             *N answers                    from a node of peer protocol 6, which ignores the words and locks nothing
//!             -LOST                         the claim's condition is false; nothing was executed
//! ```
//!
//! The number of a blocking pop's `Finish` or `Group` is the time at which its client was last seen, in Unix milliseconds. It is 0 for
//! other commands, and older releases ignore it.
//!
//! The last decimal digit of a lock's lifetime is its `Intent`. Older releases send only multiples of ten, and take the digit as time.
//!
//! Lives here: this wire format, which all releases share. Not here: parsing replies (`replies`), granting locks
//! (`cluster::txn::locks`).

use crate::call::Registry;
use crate::call::batch::{self, Batch};
use crate::command::{Call, Verb};
use crate::key::KeyName;
use crate::time::Timestamp;
use crate::txn::optimistic::Question;

/// A command for the coordinator of a key.
#[derive(Clone, Debug)]
pub struct Request {
    /// The key that routes the request.
    pub key: KeyName,
    /// The command's verb.
    pub call: Call,
    /// The command's value.
    pub value: Vec<u8>,
    /// The `words` field of the request's framing: the encoded claim, or empty.
    pub words: Vec<u8>,
}

impl Request {
    pub(super) fn claiming(key: &KeyName, token: u64, claim: Claim, commands: Batch) -> Self {
        let writes = batch::calls(&commands.bytes).any(|(call, _)| call.writes);
        let call = Call { number: Call::EXEC, may_wait: true, writes, database: key.database, ..Call::default() };
        Self { key: key.clone(), call, value: commands.bytes, words: claim.to_words(token).into() }
    }

    /// Has the coordinator reject this pop if one of its keys is created after a time. Other claims need their number, and stay as they are.
    pub(crate) fn set_client_seen(&mut self, time: Timestamp) {
        if let Some((_, Claim::Finish | Claim::Group)) = Claim::from_words(&self.words) {
            self.words[NUMBER_AT..].copy_from_slice(&time.unix_ms.to_le_bytes());
        }
    }

    /// Whether it is a lock holder's request, whose reply has an answer for each command.
    pub(crate) fn has_claim(&self) -> bool {
        Claim::is_in(&Verb::Call(self.call))
    }

    /// Whether it asks for the lock of its key.
    pub(crate) fn takes_lock(&self) -> bool {
        matches!(Claim::from_words(&self.words), Some((_, Claim::Hold { .. } | Claim::TryHold { .. })))
    }

    /// A request without a claim.
    pub(crate) fn asking(question: &Question, registry: &Registry) -> Self {
        let (call, value) = question.call(registry);
        Self { key: question.key.clone(), call, value, words: Vec::new() }
    }
}

/// The operation that a request performs on the lock of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// Wait for other holders, make room for the write that follows, and lock the key.
    Hold { life_ms: u32, room_bytes: u32 },
    /// As `Hold`, but fail if another holder has the lock. A holder may send these in any order. Older releases always fail.
    TryHold { life_ms: u32, room_bytes: u32 },
    /// Execute if the key still has this version, and release the lock.
    FinishIf { version: u64 },
    /// Wait for other holders, execute, and release the lock.
    Finish,
    /// Execute commands on several keys of one routing hash, if all of them are unlocked and up to date.
    Group,
    /// Execute commands on several keys of one routing hash, if the sender has locked all of them, and release the locks.
    HeldGroup,
    /// Execute commands that may access any key of one routing hash, if all such keys are unlocked and up to date.
    OpenGroup,
    /// Wait for other holders, execute if the key has this version or the version is [`ANY_VERSION`], and lock the key for
    /// [`KEPT_MS`].
    Keep { version: u64 },
    /// Wait for holders, lock nothing, and reply with a number for the rank of an MSET (`cluster::txn::mset_ranks`).
    Propose,
}

impl Claim {
    /// Whether a command is a lock holder's request. A client's own transaction never has `may_wait`.
    #[inline]
    pub(crate) fn is_in(verb: &Verb) -> bool {
        matches!(verb, Verb::Call(Call { number: Call::EXEC, may_wait: true, .. }))
    }

    /// Decodes the token and the claim from the `words` of a request.
    pub(crate) fn from_words(words: &[u8]) -> Option<(u64, Self)> {
        let (kind, rest) = words.split_first()?;
        let (token, number) = rest.split_first_chunk()?;
        let number = u64::from_le_bytes(number.try_into().ok()?);
        let claim = match kind {
            b'h' => Self::Hold { life_ms: number as u32, room_bytes: (number >> 32) as u32 },
            b't' => Self::TryHold { life_ms: number as u32, room_bytes: (number >> 32) as u32 },
            b'i' => Self::FinishIf { version: number },
            b'f' => Self::Finish,
            b'g' => Self::Group,
            b'G' => Self::HeldGroup,
            b'o' => Self::OpenGroup,
            b'k' => Self::Keep { version: number },
            b'p' => Self::Propose,
            _ => return None,
        };
        Some((u64::from_le_bytes(*token), claim))
    }

    /// Decodes the time of `Request::set_client_seen`.
    pub(crate) fn client_seen(words: &[u8]) -> Option<Timestamp> {
        let (_, Self::Finish | Self::Group) = Self::from_words(words)? else { return None };
        let unix_ms = u64::from_le_bytes(*words.last_chunk()?);
        (unix_ms > 0).then_some(Timestamp { unix_ms })
    }

    pub(crate) fn to_words(self, token: u64) -> [u8; 17] {
        let (kind, number) = match self {
            Self::Hold { life_ms, room_bytes } => (b'h', u64::from(room_bytes) << 32 | u64::from(life_ms)),
            Self::TryHold { life_ms, room_bytes } => (b't', u64::from(room_bytes) << 32 | u64::from(life_ms)),
            Self::FinishIf { version } => (b'i', version),
            Self::Finish => (b'f', 0),
            Self::Group => (b'g', 0),
            Self::HeldGroup => (b'G', 0),
            Self::OpenGroup => (b'o', 0),
            Self::Keep { version } => (b'k', version),
            Self::Propose => (b'p', 0),
        };
        let mut words = [kind; 17];
        words[1..NUMBER_AT].copy_from_slice(&token.to_le_bytes());
        words[NUMBER_AT..].copy_from_slice(&number.to_le_bytes());
        words
    }

    /// Whether the request waits while another holder has locked its key. Other requests are rejected instead, because their
    /// senders hold locks on greater keys.
    pub(crate) fn waits(self) -> bool {
        matches!(self, Self::Hold { .. } | Self::Finish | Self::Group | Self::OpenGroup | Self::Keep { .. } | Self::Propose)
    }

    /// The intent of a request that asks for a lock; none for any other request.
    #[inline]
    pub(crate) fn intent_of(verb: &Verb, words: &[u8]) -> Intent {
        match Self::is_in(verb).then(|| Self::from_words(words)).flatten() {
            Some((_, Self::Hold { life_ms, .. } | Self::TryHold { life_ms, .. })) => Intent::from_digit(life_ms % INTENT_BASE),
            _ => Intent::default(),
        }
    }

    /// Whether a node that ignores claims may execute the commands.
    pub(crate) fn may_be_ignored(self) -> bool {
        matches!(self, Self::Hold { .. } | Self::Finish)
    }
}

/// The needs of the write that follows a lock. A disk that cannot meet them fails the lock, while the holder has written no other key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Intent {
    pub needs_value: bool,
    pub log_use: LogUse,
}

/// The demand of a write on the log, from the least to the most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LogUse {
    /// No write is certain.
    #[default]
    None,
    /// A full log may take it.
    Removes,
    Adds,
}

impl Intent {
    /// Puts the intent into a lifetime, which is a multiple of `INTENT_BASE`.
    pub(super) fn within(self, life_ms: u32) -> u32 {
        life_ms + 2 * self.log_use as u32 + u32::from(self.needs_value)
    }

    fn from_digit(digit: u32) -> Self {
        let log_use = match digit / 2 {
            1 => LogUse::Removes,
            2 => LogUse::Adds,
            _ => LogUse::None,
        };
        Self { needs_value: digit % 2 == 1, log_use }
    }
}

/// The offset of the number in the words of a request.
const NUMBER_AT: usize = 9;
/// A lock's lifetime without its `Intent` is a multiple of this, in milliseconds.
pub(super) const INTENT_BASE: u32 = 10;
/// The version in a claim that matches every version of the key.
pub(crate) const ANY_VERSION: u64 = u64::MAX;
/// Lifetime of a script's lock, in milliseconds. It exceeds that of a dead node's ordinary lock, which the script may have to
/// wait for, and is below `limits::PEER_OPERATION_MS_MAX`.
pub(crate) const KEPT_MS: u64 = 3600;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_a_pop_keeps_its_bytes() {
        let (key, time) = (KeyName { database: 0, name: b"k"[..].into() }, Timestamp { unix_ms: 265 });
        let released: [(Claim, &[u8], _); 3] = [
            (Claim::Finish, b"f\x07\0\0\0\0\0\0\0\x09\x01\0\0\0\0\0\0", Some(time)),
            (Claim::Group, b"g\x07\0\0\0\0\0\0\0\x09\x01\0\0\0\0\0\0", Some(time)),
            (Claim::FinishIf { version: 3 }, b"i\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0", None),
        ];
        for (claim, words, seen) in released {
            let mut request = Request::claiming(&key, 7, claim, Batch::default());
            assert_eq!(Claim::client_seen(&request.words), None);
            request.set_client_seen(time);
            assert_eq!(request.words, words);
            assert_eq!((Claim::from_words(words), Claim::client_seen(words)), (Some((7, claim)), seen));
        }
    }

    #[test]
    fn the_digits_of_intents_stay_as_released() {
        let key = KeyName { database: 0, name: b"k"[..].into() };
        let released = [LogUse::None, LogUse::Removes, LogUse::Adds]
            .map(|log_use| [false, true].map(|needs_value| Intent { needs_value, log_use }));
        for (intent, life_ms) in released.into_iter().flatten().zip(2020..) {
            assert_eq!(intent.within(2020), life_ms);
            for claim in [Claim::Hold { life_ms, room_bytes: 3 }, Claim::TryHold { life_ms, room_bytes: 3 }] {
                let request = Request::claiming(&key, 7, claim, Batch::default());
                assert_eq!(Claim::intent_of(&Verb::Call(request.call), &request.words), intent);
            }
        }
    }

    #[test]
    fn the_bytes_of_claims_stay_as_released() {
        let released: [(Claim, &[u8]); 9] = [
            (Claim::TryHold { life_ms: 1, room_bytes: 2 }, b"t\x07\0\0\0\0\0\0\0\x01\0\0\0\x02\0\0\0"),
            (Claim::Hold { life_ms: 1, room_bytes: 2 }, b"h\x07\0\0\0\0\0\0\0\x01\0\0\0\x02\0\0\0"),
            (Claim::FinishIf { version: 3 }, b"i\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0"),
            (Claim::Finish, b"f\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
            (Claim::Group, b"g\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
            (Claim::HeldGroup, b"G\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
            (Claim::OpenGroup, b"o\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
            (Claim::Keep { version: 4 }, b"k\x07\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0"),
            (Claim::Propose, b"p\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"),
        ];
        for (claim, words) in released {
            assert_eq!(claim.to_words(7), words);
            assert_eq!(Claim::from_words(words), Some((7, claim)));
            assert!((0..words.len()).all(|end| Claim::from_words(&words[..end]).is_none()));
        }
    }
}
