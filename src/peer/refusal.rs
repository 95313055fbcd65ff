//! Why a handshake was refused.
//!
//! Every release sends a refusal as a sentence without a code. The phrases below are therefore a part of the protocol: sentences are built from
//! them, and the rest of a sentence may be reworded, but for its final full stop, by which release 0.1.0 knows a refusal.
//!
//! Lives here: the phrases, and their decoding. Not here: the checks (`handshake`, `agreement`).

pub(super) const DOUBLE_ID: &str = "two nodes have the id";
pub(super) const WRONG_SECRET: &str = "does not know the secret";
pub(super) const UNKNOWN_ADDRESS: &str = "from the address of a --ringnode";
/// The number of the refusing node's protocol follows.
pub(super) const GARBLED: &str = "what came is no handshake of protocol ";
/// The caller's own sentence for the `-DENIED` line of protected mode, which comes before any handshake.
pub(super) const PROTECTED: &str = "the server there is in protected mode, and serves only its loopback; give the nodes a password \
    and a --cluster_secret_file, or `protected-mode no`.";

/// The reason for a refusal, as far as a caller acts on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Both sides have the same id.
    DoubleId,
    /// The secrets differ, or only one side has one.
    WrongSecret,
    /// The ring has no secret, and the caller's address is not a member's.
    UnknownAddress,
    /// The bytes are no handshake: probably another kind of server.
    Garbled,
    /// Clusters, options, clocks or releases do not fit together.
    Mismatch,
}

impl Cause {
    pub fn decode(sentence: &str) -> Self {
        let phrases = [
            (DOUBLE_ID, Self::DoubleId),
            (WRONG_SECRET, Self::WrongSecret),
            (UNKNOWN_ADDRESS, Self::UnknownAddress),
            (GARBLED, Self::Garbled),
            (PROTECTED, Self::Garbled),
        ];
        phrases.into_iter().find(|(phrase, _)| sentence.contains(phrase)).map_or(Self::Mismatch, |(_, cause)| cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_release_0_1_0_are_understood() {
        let sent = [
            ("two nodes have the id a; give one of them another --node_id or --advertise.", Cause::DoubleId),
            ("a does not know the secret of this cluster; give all nodes the same --cluster_secret_file.", Cause::WrongSecret),
            ("a does not call b from the address of a --ringnode; list it on all nodes", Cause::UnknownAddress),
            ("what came is no handshake of protocol 6;", Cause::Garbled),
            ("a has --buckets 5, b has 6; they must be equal.", Cause::Mismatch),
        ];
        for (sentence, cause) in sent {
            assert_eq!(Cause::decode(sentence), cause, "{sentence}");
        }
    }
}
