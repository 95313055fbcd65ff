//! The requests that one node's control plane sends to another's, and their bytes.
//!
//! ```text
//!   MEMBERS frame:  verb | bytes          verb Keys:  a known name, perhaps with a body behind it | anything else: a key scan in JSON
//! ```
//!
//! Later requests share the verb `Keys` with the key scan, and begin with a name that is not JSON. So a release that does not know a
//! request refuses it as a malformed scan. Nodes of all releases read these bytes: a request that changes needs a new name.
//!
//! Lives here: verbs and names. Not here: the bodies (each feature), the connection (`rpc`), the answers (`rpc_server`, `ring::members`).

use std::borrow::Cow;

use crate::peer::frame::MemberVerb;

/// A request to another node's control plane. Bodies are borrowed, and not checked here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request<'a> {
    /// Merges the sender's member table, unless the body is empty, and returns the receiver's.
    CompareTables(&'a [u8]),
    /// An order in the words of `pbcache ring`.
    Order(&'a [u8]),
    /// The node's report for the admin page, in JSON.
    Report,
    /// Version, size and times of the node's replica of this key, in JSON.
    ReplicaInfo(&'a [u8]),
    /// A batch of published messages (`redis::pubsub`).
    Publish(&'a [u8]),
    /// Counts of the sender's subscribers (`redis::pubsub::announcer`). Release 0.10.21 and earlier refuse it.
    Subscribers(&'a [u8]),
    /// The ring's `notify-keyspace-events` (`config::events`). Release 0.10.21 and earlier refuse it.
    EventClasses(&'a [u8]),
    /// Syncs the log of every core, for `WAITAOF`.
    SyncLog,
    /// The node's host and ports for Redis cluster clients, in JSON.
    ClusterCard,
    /// The node's host, ports and readiness for Sentinel clients, in JSON. Release 0.8 and earlier refuse it.
    SentinelCard,
    /// The node's `--note`.
    Note,
    /// Adds the script with this text.
    LoadScript(&'a [u8]),
    /// Removes all scripts.
    FlushScripts,
    /// The digest of the node's users.
    UsersDigest,
    /// The digest of the node's upstreams.
    UpstreamsDigest,
    /// The marks of the folders that the node writes to. Release 0.6 and earlier refuse it.
    FolderMarks,
    /// The node's count of evictions, in JSON (`redis::server::transfer`). Release 0.8 and earlier refuse it.
    Evictions,
    /// Begins the save with this name, and returns its state in JSON (`redis::server::transfer`). Release 0.10.25 and earlier refuse it.
    Save(&'a [u8]),
    /// The time of the node's system, in Unix milliseconds (`ring::clock_steps`). Release 0.10.15 and earlier refuse it.
    SystemClock,
    /// Replaces or removes users, one for each line (`users::spread`).
    ChangeUsers(&'a [u8]),
    /// One step of a key scan: a `redis::keyspace::Look` in JSON.
    ScanKeys(&'a [u8]),
}

/// A request as its frame carries it.
pub(crate) struct Encoded<'a> {
    pub verb: MemberVerb,
    pub bytes: Cow<'a, [u8]>,
}

impl<'a> Request<'a> {
    /// Copies a body only to put a name in front of it.
    pub fn encode(self) -> Encoded<'a> {
        let plain = |verb, bytes: &'a [u8]| Encoded { verb, bytes: bytes.into() };
        let named = |name: &[u8], body: &[u8]| Encoded { verb: MemberVerb::Keys, bytes: [name, body].concat().into() };
        match self {
            Self::CompareTables(table) => plain(MemberVerb::Compare, table),
            Self::Order(words) => plain(MemberVerb::Order, words),
            Self::Report => plain(MemberVerb::Facts, b""),
            Self::ReplicaInfo(key) => plain(MemberVerb::Copy, key),
            Self::Publish(batch) => plain(MemberVerb::Messages, batch),
            Self::Subscribers(batch) => named(SUBSCRIBERS, batch),
            Self::EventClasses(line) => named(EVENT_CLASSES, line),
            Self::SyncLog => plain(MemberVerb::Keys, SYNC_LOG),
            Self::ClusterCard => plain(MemberVerb::Keys, CLUSTER_CARD),
            Self::SentinelCard => plain(MemberVerb::Keys, SENTINEL_CARD),
            Self::Note => plain(MemberVerb::Keys, NOTE),
            Self::LoadScript(text) => named(LOAD_SCRIPT, text),
            Self::FlushScripts => plain(MemberVerb::Keys, FLUSH_SCRIPTS),
            Self::UsersDigest => plain(MemberVerb::Keys, USERS_DIGEST),
            Self::UpstreamsDigest => plain(MemberVerb::Keys, UPSTREAMS_DIGEST),
            Self::FolderMarks => plain(MemberVerb::Keys, FOLDER_MARKS),
            Self::Evictions => plain(MemberVerb::Keys, EVICTIONS),
            Self::Save(name) => named(SAVE, name),
            Self::SystemClock => plain(MemberVerb::Keys, SYSTEM_CLOCK),
            Self::ChangeUsers(lines) => named(CHANGE_USERS, lines),
            Self::ScanKeys(look) => plain(MemberVerb::Keys, look),
        }
    }

    /// `None` for an unknown verb.
    pub fn decode(verb: u8, bytes: &'a [u8]) -> Option<Self> {
        Some(match MemberVerb::of(verb)? {
            MemberVerb::Compare => Self::CompareTables(bytes),
            MemberVerb::Order => Self::Order(bytes),
            MemberVerb::Facts => Self::Report,
            MemberVerb::Copy => Self::ReplicaInfo(bytes),
            MemberVerb::Messages => Self::Publish(bytes),
            MemberVerb::Keys => match bytes {
                SYNC_LOG => Self::SyncLog,
                CLUSTER_CARD => Self::ClusterCard,
                SENTINEL_CARD => Self::SentinelCard,
                NOTE => Self::Note,
                _ if bytes.starts_with(LOAD_SCRIPT) => Self::LoadScript(&bytes[LOAD_SCRIPT.len()..]),
                FLUSH_SCRIPTS => Self::FlushScripts,
                USERS_DIGEST => Self::UsersDigest,
                UPSTREAMS_DIGEST => Self::UpstreamsDigest,
                FOLDER_MARKS => Self::FolderMarks,
                EVICTIONS => Self::Evictions,
                _ if bytes.starts_with(SAVE) => Self::Save(&bytes[SAVE.len()..]),
                SYSTEM_CLOCK => Self::SystemClock,
                _ if bytes.starts_with(CHANGE_USERS) => Self::ChangeUsers(&bytes[CHANGE_USERS.len()..]),
                _ if bytes.starts_with(SUBSCRIBERS) => Self::Subscribers(&bytes[SUBSCRIBERS.len()..]),
                _ if bytes.starts_with(EVENT_CLASSES) => Self::EventClasses(&bytes[EVENT_CLASSES.len()..]),
                _ => Self::ScanKeys(bytes),
            },
        })
    }
}

const SYNC_LOG: &[u8] = b"sync";
const CLUSTER_CARD: &[u8] = b"redis cluster card";
const SENTINEL_CARD: &[u8] = b"redis sentinel card";
const NOTE: &[u8] = b"note";
const LOAD_SCRIPT: &[u8] = b"script load ";
const FLUSH_SCRIPTS: &[u8] = b"script flush";
const USERS_DIGEST: &[u8] = b"digest of users 1";
const UPSTREAMS_DIGEST: &[u8] = b"digest of upstreams 1";
const FOLDER_MARKS: &[u8] = b"marks of folders 1";
const EVICTIONS: &[u8] = b"evictions 1";
const SAVE: &[u8] = b"save 1\n";
const SYSTEM_CLOCK: &[u8] = b"system clock 1";
const CHANGE_USERS: &[u8] = b"users 1\n";
const SUBSCRIBERS: &[u8] = b"subscribers 1\n";
const EVENT_CLASSES: &[u8] = b"event classes 1\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(request: Request<'_>, verb: u8, bytes: &[u8]) {
        let encoded = request.encode();
        assert_eq!(encoded.verb as u8, verb);
        assert_eq!(&*encoded.bytes, bytes);
        assert_eq!(Request::decode(verb, bytes), Some(request));
    }

    /// Nodes of other releases send and read these bytes.
    #[test]
    fn every_request_keeps_its_bytes() {
        check(Request::CompareTables(b""), 0, b"");
        check(Request::SystemClock, 19, b"system clock 1");
        check(Request::CompareTables(b"table"), 0, b"table");
        check(Request::Order(b"is --here"), 1, b"is --here");
        check(Request::Report, 16, b"");
        check(Request::ReplicaInfo(b"note"), 17, b"note");
        check(Request::Publish(b"batch"), 18, b"batch");
        check(Request::Subscribers(b"batch"), 19, b"subscribers 1\nbatch");
        check(Request::EventClasses(b"17 xE"), 19, b"event classes 1\n17 xE");
        check(Request::SyncLog, 19, b"sync");
        check(Request::ClusterCard, 19, b"redis cluster card");
        check(Request::SentinelCard, 19, b"redis sentinel card");
        check(Request::Note, 19, b"note");
        check(Request::LoadScript(b"return 1"), 19, b"script load return 1");
        check(Request::LoadScript(b""), 19, b"script load ");
        check(Request::FlushScripts, 19, b"script flush");
        check(Request::UsersDigest, 19, b"digest of users 1");
        check(Request::UpstreamsDigest, 19, b"digest of upstreams 1");
        check(Request::FolderMarks, 19, b"marks of folders 1");
        check(Request::Evictions, 19, b"evictions 1");
        check(Request::Save(b"7"), 19, b"save 1\n7");
        check(Request::ChangeUsers(b"gone bob\n"), 19, b"users 1\ngone bob\n");
        check(Request::ScanKeys(br#"{"core":0}"#), 19, br#"{"core":0}"#);
    }

    #[test]
    fn an_unknown_name_is_a_scan_and_an_unknown_verb_is_nothing() {
        for name in ["", "sync ", "notes", "script load", "script flush async", "digest of users 2", "users 1", "users 2\n"] {
            assert_eq!(Request::decode(19, name.as_bytes()), Some(Request::ScanKeys(name.as_bytes())));
        }
        assert_eq!(Request::decode(16, b"ignored"), Some(Request::Report));
        assert_eq!(Request::decode(2, b""), None);
        assert_eq!(Request::decode(20, b"sync"), None);
    }
}
