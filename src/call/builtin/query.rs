//! Enumerates the Redis commands that the node answers instead of a core.
//!
//! The definition of such a command names its variant. `node::redis` matches on it, so a variant without a reply does not compile.
//!
//! Lives here: the variants. Not here: the definitions (`builtin`), the replies (`node::redis`).

/// A command that is answered outside the engine.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Query {
    /// Any command that the client's connection answers (`runtime::connection::redis::identity`).
    Connection,
    /// Any command that the pub/sub thread answers.
    Channels,
    /// The subcommand `HELP` of any command.
    Help,
    /// `COMMAND` without a subcommand.
    Commands,
    /// A request for more random elements than one reply holds.
    Sample,
    /// A login, in any protocol, from a suspect address. The node wakes its connection after a delay.
    LoginDelay,
    /// `READONLY`, `READWRITE` and `ASKING`.
    ReadMode,
    Absent(Absent),
    Acl(super::users::Acl),
    Cluster(Cluster),
    Command(Command),
    Config(Config),
    Client(Client),
    Slow(Slow),
    Memory(Memory),
    Keyspace(Keyspace),
    Order(Order),
    Script(Script),
    Sentinel(Sentinel),
    BgRewriteAof,
    BgSave,
    ConflictList,
    Debug,
    FlushAll,
    FunctionFlush,
    FunctionList,
    Info,
    JobHome,
    JobNames,
    LastSave,
    Lolwut,
    Role,
    Save,
    Shutdown,
    Time,
    Wait,
    WaitAof,
}

/// A command about a feature that a node lacks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Absent {
    FunctionDump,
    FunctionStats,
    /// The command is accepted, and has no effect.
    Ignored,
    ModuleList,
    ReplicaOf,
    /// The command is refused with this error.
    Refused(&'static str),
}

/// A subcommand of `CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cluster {
    /// Any subcommand that changes a cluster.
    Change,
    CountKeys,
    FailureReports,
    GetKeys,
    Info,
    KeySlot,
    Links,
    MyId,
    MyShardId,
    Nodes,
    Replicas,
    Shards,
    Slots,
}

/// A subcommand of `SENTINEL`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Sentinel {
    Address,
    CheckQuorum,
    Master,
    Masters,
    MyId,
    /// Any subcommand that manages sentinels, or that they send to each other.
    Refused,
    Replicas,
    Sentinels,
}

/// A subcommand of `COMMAND`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Command {
    Count,
    Docs,
    GetKeys,
    GetKeysAndFlags,
    Info,
    List,
}

/// A subcommand of `SCRIPT`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Script {
    Debug,
    Exists,
    Flush,
    Kill,
    Load,
    Show,
}

/// A subcommand of `CONFIG`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Config {
    Get,
    ResetStat,
    Rewrite,
    Set,
}

/// A subcommand of `CLIENT` that looks at the connections of the cores.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Client {
    Info,
    Kill,
    List,
}

/// A subcommand of `SLOWLOG` or `LATENCY`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Slow {
    LatencyDoctor,
    LatencyGraph,
    LatencyHistogram,
    LatencyHistory,
    LatencyLatest,
    LatencyReset,
    SlowlogGet,
    SlowlogLen,
    SlowlogReset,
}

/// A subcommand of `MEMORY` about the whole node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Memory {
    Doctor,
    MallocStats,
    Purge,
    Stats,
}

/// A command on all keys of a database.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Keyspace {
    DbSize,
    FlushDb,
    Keys,
    RandomKey,
    Scan,
}

/// A command that the transaction thread executes; `COPY` only if it names a database.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Order {
    Pause,
    Unblock,
    Unpause,
    Move,
    SwapDb,
    Copy,
}
