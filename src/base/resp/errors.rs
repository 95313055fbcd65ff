//! Codes of error replies, and the sentences from which they are read.
//!
//! ```text
//!   -ERR the node for this key went away; the command may have been executed
//!    '-- kind: Node                                   '-- detail: Interrupted, and is_uncertain
//! ```
//!
//! An error travels between nodes as text, in every release. The phrases and sentences below are therefore part of the protocol:
//! they decide, for example, whether a write is retried. Callers decide by an [`ErrorCode`], and never look at the text.
//!
//! Lives here: the classification, and sentences that are classified by more than their first word. Not here: refusals of
//! handshakes (`peer::refusal`), the decisions (`txn`, `embed::error` and others).

/// The meaning of an error line. The fields are independent, because a script can send any text.
///
/// The default is the code of a line without a known phrase, and of a reply that is no error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ErrorCode<'a> {
    pub kind: ErrorKind,
    pub detail: Detail,
    /// The coordinator has executed the write, but another owner had no memory for its replica.
    pub is_not_copied: bool,
    /// Kept for the two searches, which run only on demand: a full node answers every write with an error.
    line: &'a [u8],
}

impl<'a> ErrorCode<'a> {
    /// Classifies a line of RESP or of memcached's text protocols, given without its `-` and its line end.
    pub fn of(line: &'a [u8]) -> Self {
        Self { kind: find_kind(line), detail: find_detail(line), is_not_copied: line.starts_with(NOT_COPIED.as_bytes()), line }
    }

    /// Classifies a whole reply in RESP, which need not be an error.
    #[inline]
    pub fn of_reply(reply: &'a [u8]) -> Self {
        match reply {
            [b'-', line @ .., b'\r', b'\n'] | [b'-', line @ ..] => Self::of(line),
            _ => Self::default(),
        }
    }

    /// Whether the line says anywhere that the command may have taken effect, wholly or in part.
    pub fn is_uncertain(&self) -> bool {
        contains_any(self.line, &UNCERTAIN_PHRASES)
    }

    /// Whether the line begins with one of Redis' two general codes, which no memcached client knows.
    pub fn has_general_redis_code(&self) -> bool {
        self.kind == ErrorKind::OutOfMemory || self.line.starts_with(b"ERR ")
    }

    /// Whether the line names a cause that may pass. A retry may succeed, but may also execute the command twice.
    pub fn is_transient(&self) -> bool {
        self.line == OUT_OF_MEMORY.as_bytes() || contains_any(self.line, &TRANSIENT_PHRASES)
    }
}

/// The class of an error, by the start of its line. [`STARTS`] has the phrases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// memcached's protocols: the fault is the server's.
    Server,
    /// memcached's protocols: the fault is the client's.
    Client,
    OutOfMemory,
    WrongType,
    /// No node for the key is reachable.
    ClusterDown,
    TryAgain,
    /// A script or a load occupies the core or the key.
    Busy,
    /// The disk is full, failed or slow.
    Disk,
    NoGroup,
    ExecAbort,
    NoPermission,
    NoJob,
    /// The rest of the line is the job's own text.
    JobFailed,
    /// The upstream did not answer a load in time.
    UpstreamAway,
    /// Too many writes wait for the upstream.
    UpstreamFull,
    /// Any other refusal that concerns an upstream.
    Upstream,
    /// Another node went away, or runs a release that cannot serve the command.
    Node,
    /// The item is larger than `--max_item_size`, in the words of either protocol.
    TooLarge,
    /// As `ClusterDown`, in the words that follow `SERVER_ERROR`.
    TextUnreachable,
    /// As `OutOfMemory`, in the words that follow `SERVER_ERROR`.
    TextOutOfMemory,
    #[default]
    Other,
}

/// The meaning of the end of a line, or of the line as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Detail {
    /// The coordinator went away before it answered.
    Interrupted,
    /// The node has refused the command before it ran. This tells the node's refusal from a script's error of the same kind.
    NotExecuted,
    /// A value or a request is longer than `--max_item_size` allows.
    TooLong,
    /// The condition of a lock request does not hold.
    LockLost,
    /// A memcached client must log in first.
    Unauthenticated,
    #[default]
    None,
}

/// A phrase with which the lines of one kind begin.
struct Start {
    phrase: &'static str,
    kind: ErrorKind,
}

fn find_kind(line: &[u8]) -> ErrorKind {
    STARTS.iter().find(|start| line.starts_with(start.phrase.as_bytes())).map_or(ErrorKind::Other, |start| start.kind)
}

fn find_detail(line: &[u8]) -> Detail {
    let is = |sentence: &str| line == sentence.as_bytes();
    match () {
        () if line.ends_with(MAY_HAVE_BEEN_EXECUTED.as_bytes()) => Detail::Interrupted,
        () if line.ends_with(b"; nothing was done") => Detail::NotExecuted,
        () if is(SCRIPT_BUSY) || is(OUT_OF_MEMORY) || is(UPSTREAM_FULL) || is(UPSTREAM_AWAY) => Detail::NotExecuted,
        () if line.ends_with(b"(max_item_size)") => Detail::TooLong,
        () if line == &LOST_REPLY[1..LOST_REPLY.len() - 2] => Detail::LockLost,
        () if is(TEXT_UNAUTHENTICATED) => Detail::Unauthenticated,
        () => Detail::None,
    }
}

fn contains_any(line: &[u8], phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| memchr::memmem::find(line, phrase.as_bytes()).is_some())
}

/// The first phrase that fits gives the kind. A space at the end counts: `BUSYKEY` is not `BUSY`.
const STARTS: &[Start] = &[
    Start { phrase: "SERVER_ERROR", kind: ErrorKind::Server },
    Start { phrase: "CLIENT_ERROR ", kind: ErrorKind::Client },
    Start { phrase: "OOM ", kind: ErrorKind::OutOfMemory },
    Start { phrase: "WRONGTYPE ", kind: ErrorKind::WrongType },
    Start { phrase: "CLUSTERDOWN ", kind: ErrorKind::ClusterDown },
    Start { phrase: "TRYAGAIN ", kind: ErrorKind::TryAgain },
    Start { phrase: "BUSY ", kind: ErrorKind::Busy },
    Start { phrase: "MISCONF ", kind: ErrorKind::Disk },
    Start { phrase: FLASH_SLOW, kind: ErrorKind::Disk },
    Start { phrase: FLASH_UNREADABLE, kind: ErrorKind::Disk },
    Start { phrase: FLASH_UNWRITABLE, kind: ErrorKind::Disk },
    Start { phrase: "NOGROUP ", kind: ErrorKind::NoGroup },
    Start { phrase: "EXECABORT ", kind: ErrorKind::ExecAbort },
    Start { phrase: "NOPERM ", kind: ErrorKind::NoPermission },
    Start { phrase: "NOJOB ", kind: ErrorKind::NoJob },
    Start { phrase: "JOBFAILED ", kind: ErrorKind::JobFailed },
    Start { phrase: "UPSTREAMAWAY ", kind: ErrorKind::UpstreamAway },
    Start { phrase: UPSTREAM_FULL, kind: ErrorKind::UpstreamFull },
    Start { phrase: "UPSTREAM ", kind: ErrorKind::Upstream },
    Start { phrase: "ERR the node ", kind: ErrorKind::Node },
    Start { phrase: "ERR a node ", kind: ErrorKind::Node },
    Start { phrase: "ERR string exceeds maximum", kind: ErrorKind::TooLarge },
    Start { phrase: "object too large", kind: ErrorKind::TooLarge },
    Start { phrase: "no node for this key", kind: ErrorKind::TextUnreachable },
    Start { phrase: "out of memory", kind: ErrorKind::TextOutOfMemory },
];
const MAY_HAVE_BEEN_EXECUTED: &str = "may have been executed";
const UNCERTAIN_PHRASES: [&str; 3] = [MAY_HAVE_BEEN_EXECUTED, "executed in part", "may or may not"];
const TRANSIENT_PHRASES: [&str; 4] = ["CLUSTERDOWN", "TRYAGAIN", "MISCONF", MAY_HAVE_BEEN_EXECUTED];

/// The error of a command that finds no room. Clients match these words of Redis.
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The error of a Redis command that its coordinator has executed, and another owner has no memory for.
pub(crate) const NOT_COPIED: &str =
    "OOM another owner of this key is full, so the command was executed but has too few copies; free memory on that node";
/// The error of a value that is longer than `--max_item_size` allows.
pub(crate) const TOO_LARGE: &str = "ERR string exceeds maximum allowed size (max_item_size)";
/// The error of a collection that would exceed `--collection_memory`. Older nodes know it by its start and its end.
pub(crate) const COLLECTION_TOO_LARGE: &str = "ERR string exceeds maximum allowed size of one collection; raise --collection_memory or --memory_size, not the size of items (max_item_size)";
/// The error of a command whose coordinator went away before it answered.
pub(crate) const INTERRUPTED: &str = "ERR the node for this key went away; the command may have been executed";
/// The answer to a command that the node of its key lacks, or has with other arguments. Nothing was executed.
pub(crate) const NOT_SHARED: &str =
    "ERR the node that has this key does not know this command, or not with these arguments; run the same release on all nodes";
/// The error of a command that the node of its key could run, but not answer in the client's protocol.
pub(crate) const NOT_ROUTED: &str =
    "ERR the node that has this key runs an older release; upgrade all nodes, or send the command as a Redis client";
/// The error of `RECORD DEL` in a ring in which some node lacks it.
pub(crate) const RECORD_DEL_NOT_SHARED: &str =
    "ERR a node of this ring runs a release without RECORD DEL; upgrade all nodes before you delete a record";
/// The error of a command on a long key in a ring in which some node could not read it.
pub(crate) const LONG_KEYS_NOT_SHARED: &str =
    "ERR a key has 2048 bytes at most while a node of this ring runs an older release; upgrade all nodes";
/// The error of a job that has stored only some of its keys.
pub(crate) const JOB_IN_PART: &str = "ERR a key could not be stored, so the job was executed in part; raise --memory_size";
/// The answer to a request for a busy core. Clients match these words of Redis.
pub(crate) const SCRIPT_BUSY: &str = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
/// The error of a command whose value is on a disk that fails, and may not be evicted.
pub(crate) const FLASH_UNREADABLE: &str =
    "ERR the value cannot be read from the --flash file; try again, or set or delete the key";
/// The error of a command that has waited too long for the disk.
pub(crate) const FLASH_SLOW: &str = "ERR the disk of --flash does not answer in time; try again";
/// The error of a write that lacks memory because no value can be written to the disk.
pub(crate) const FLASH_UNWRITABLE: &str =
    "ERR memory is full, and the disk of --flash fails or does not answer; check that disk";
/// The error of a command whose key could not be loaded.
pub(crate) const UPSTREAM_AWAY: &str = "UPSTREAMAWAY the upstream of this key gave no answer in time; try again later";
/// The answer to a write while unsaved writes fill their share of the memory.
pub(crate) const UPSTREAM_FULL: &str = "UPSTREAM lacks too many earlier writes; try again later";
/// The answer to a write through that the upstream has not confirmed.
pub(crate) const UPSTREAM_UNCONFIRMED: &str = "UPSTREAM did not confirm the write, and may or may not have it; try again";
/// The whole reply to a claim whose condition does not hold.
pub(crate) const LOST_REPLY: &[u8] = b"-LOST\r\n";
/// A command on several keys has lost to other writers at every attempt.
pub(crate) const CONTENDED_REPLY: &[u8] = b"-TRYAGAIN other clients write these keys all the time; nothing was done\r\n";
/// A command on several keys has written some, and lost another.
pub(crate) const OVERTAKEN_REPLY: &[u8] = b"-ERR another client or node came between; the command was executed in part\r\n";
/// A command on several keys has found no memory for one of them.
pub(crate) const STORED_IN_PART_REPLY: &[u8] =
    b"-ERR a key could not be stored, so the command was executed in part; raise --memory_size\r\n";
/// A command on several keys has reached no node for one of them.
pub(crate) const KEYS_UNREACHABLE_REPLY: &[u8] =
    b"-CLUSTERDOWN no node for one of these keys could be reached; nothing was done\r\n";
/// The coordinator of one key of a command went away before it answered.
pub(crate) const KEYS_INTERRUPTED_REPLY: &[u8] =
    b"-ERR the node for one of these keys went away; the command may have been executed, or a part of it\r\n";
/// The coordinator of a stream went away during `XREADGROUP`.
pub(crate) const READ_INTERRUPTED_REPLY: &[u8] =
    b"-ERR the node for one of these keys went away; the command may have been executed, so read the pending entries\r\n";

// The lines of memcached's text and meta protocols. Embedded clients classify the part behind `SERVER_ERROR`.
pub(crate) const TEXT_TOO_LARGE: &str = "SERVER_ERROR object too large for cache";
pub(crate) const TEXT_OUT_OF_MEMORY: &str = "SERVER_ERROR out of memory storing object";
pub(crate) const TEXT_OUT_OF_MEMORY_REPLY: &[u8] = b"SERVER_ERROR out of memory\r\n";
pub(crate) const TEXT_UNREACHABLE: &str = "SERVER_ERROR no node for this key could be reached";
pub(crate) const TEXT_INTERRUPTED: &str = "SERVER_ERROR the node for this key went away; the command may have been executed";
pub(crate) const TEXT_UNAUTHENTICATED: &str = "CLIENT_ERROR unauthenticated";

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines that released nodes send, each behind its code. Add rows, but never reword one: those nodes still send it.
    const RELEASED: &str = "\
OutOfMemory NotExecuted transient | OOM command not allowed when used memory > 'maxmemory'.
OutOfMemory not_copied | OOM another owner of this key is full, so the command was executed but has too few copies; free memory on that node
OutOfMemory | OOM this answer is longer than the memory allows now; ask for less at a time
TooLarge TooLong | ERR string exceeds maximum allowed size (max_item_size)
TooLarge TooLong | ERR string exceeds maximum allowed size of one collection; raise --collection_memory or --memory_size, not the size of items (max_item_size)
Other | ERR a value longer than max_item_size cannot be copied between nodes, so nothing was done; give the keys a common {tag}
Node Interrupted uncertain transient | ERR the node for this key went away; the command may have been executed
Node uncertain transient | ERR the node for one of these keys went away; the command may have been executed, or a part of it
Node uncertain transient | ERR the node for one of these keys went away; the command may have been executed, so read the pending entries
Node | ERR the node that has this key does not know this command, or not with these arguments; run the same release on all nodes
Node | ERR the node that has this key runs an older release; upgrade all nodes, or send the command as a Redis client
Node | ERR a node of this ring runs a release without RECORD DEL; upgrade all nodes before you delete a record
Other uncertain | ERR another client or node came between; the command was executed in part
Other uncertain | ERR a key could not be stored, so the command was executed in part; raise --memory_size
Other uncertain | ERR a key could not be stored, so the job was executed in part; raise --memory_size
ClusterDown transient | CLUSTERDOWN no node for this key could be reached
ClusterDown NotExecuted transient | CLUSTERDOWN no node for one of these keys could be reached; nothing was done
TryAgain NotExecuted transient | TRYAGAIN other clients write these keys all the time; nothing was done
TryAgain transient | TRYAGAIN the key was written while the job ran, so the job wrote nothing; send it again
Disk transient | MISCONF the disk of --data_dir does not keep up with the writes; try again
Disk | ERR the disk of --flash does not answer in time; try again
Disk | ERR the value cannot be read from the --flash file; try again, or set or delete the key
Disk | ERR memory is full, and the disk of --flash fails or does not answer; check that disk
Busy NotExecuted | BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.
Other | BUSYKEY Target key name already exists.
WrongType | WRONGTYPE Operation against a key holding the wrong kind of value
NoGroup | NOGROUP No such consumer group 'g' for key name 'k'
ExecAbort | EXECABORT Transaction discarded because of previous errors.
NoPermission | NOPERM No permissions to access a key
NoJob | NOJOB the node of this key has no job 'j'; add it on all nodes that own keys
JobFailed | JOBFAILED the answer of the job is too long, so it wrote nothing; answer in parts
UpstreamAway NotExecuted | UPSTREAMAWAY the upstream of this key gave no answer in time; try again later
UpstreamFull NotExecuted | UPSTREAM lacks too many earlier writes; try again later
Upstream uncertain | UPSTREAM did not confirm the write, and may or may not have it; try again
Other LockLost | LOST
Client Unauthenticated | CLIENT_ERROR unauthenticated
Server | SERVER_ERROR out of memory
TextOutOfMemory | out of memory
TextOutOfMemory | out of memory storing object
TooLarge | object too large for cache
TextUnreachable | no node for this key could be reached
Other Interrupted uncertain transient | the node for this key went away; the command may have been executed";

    /// A code as `RELEASED` spells it.
    fn spell(code: ErrorCode<'_>) -> String {
        let words = [
            Some(format!("{:?}", code.kind)),
            (code.detail != Detail::None).then(|| format!("{:?}", code.detail)),
            code.is_not_copied.then(|| "not_copied".into()),
            code.is_uncertain().then(|| "uncertain".into()),
            code.is_transient().then(|| "transient".into()),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_lines_of_released_nodes_keep_their_codes() {
        for row in RELEASED.lines() {
            let (expected, line) = row.split_once(" | ").unwrap();
            let code = ErrorCode::of(line.as_bytes());
            assert_eq!(spell(code), expected, "{line}");
            assert_eq!(ErrorCode::of_reply(format!("-{line}\r\n").as_bytes()), code, "{line}");
        }
    }

    /// Older nodes classify our lines too. Before a sentence gets a new row, check that they give it the code of the old one.
    #[test]
    fn the_sentences_of_this_release_are_pinned() {
        let resp = [
            NOT_COPIED,
            TOO_LARGE,
            COLLECTION_TOO_LARGE,
            INTERRUPTED,
            NOT_SHARED,
            NOT_ROUTED,
            RECORD_DEL_NOT_SHARED,
            JOB_IN_PART,
        ];
        let outages = [OUT_OF_MEMORY, SCRIPT_BUSY, UPSTREAM_AWAY, UPSTREAM_FULL, UPSTREAM_UNCONFIRMED];
        let replies = [
            LOST_REPLY,
            TEXT_OUT_OF_MEMORY_REPLY,
            CONTENDED_REPLY,
            OVERTAKEN_REPLY,
            STORED_IN_PART_REPLY,
            KEYS_UNREACHABLE_REPLY,
            KEYS_INTERRUPTED_REPLY,
            READ_INTERRUPTED_REPLY,
        ];
        let replies = replies.map(|reply| str::from_utf8(reply).unwrap().trim_start_matches('-').trim_end());
        let text = [TEXT_TOO_LARGE, TEXT_OUT_OF_MEMORY, TEXT_UNREACHABLE, TEXT_INTERRUPTED];
        let text = text.map(|line| line.strip_prefix("SERVER_ERROR ").unwrap());
        for sentence in [&resp[..], &outages, &replies, &text, &[TEXT_UNAUTHENTICATED]].concat() {
            assert!(RELEASED.lines().any(|row| row.ends_with(&format!(" | {sentence}"))), "{sentence}");
        }
    }

    #[test]
    fn a_scripts_word_that_only_begins_like_a_code_has_no_kind() {
        for line in ["OOM", "OOMPH no", "UPSTREAMS are fine"] {
            assert_eq!(ErrorCode::of(line.as_bytes()).kind, ErrorKind::Other, "{line}");
        }
    }

    #[test]
    fn a_reply_that_is_no_error_has_the_default_code() {
        for reply in ["", "+OOM no\r\n", "$22\r\nmay have been executed\r\n", "*1\r\n-ERR too long (max_item_size)\r\n"] {
            assert_eq!(ErrorCode::of_reply(reply.as_bytes()), ErrorCode::default(), "{reply:?}");
        }
    }
}
