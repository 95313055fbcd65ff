//! Defines the Redis commands that have both an entry in the registry and a fast path through the parser.
//!
//! ```text
//!   GET k          --> protocol::resp::table --> Verb::Get, as for memcached
//!   MULTI, GET k   --> types::string         --> a handler, like any other
//! ```
//!
//! `protocol` and `types` do not import each other, so both take these definitions from here.
//!
//! Lives here: the definitions. Not here: the handlers (`types`, `builtin`), the parser's plans (`protocol::resp`).

use super::query::Query;
use crate::call::definition::{Definition, Group};
use crate::call::flag::{ALLOW_BUSY, DENYOOM, FAST, LOADING, NOSCRIPT, READONLY, STALE, WRITE};

pub const GET: Definition =
    Group::String.define("get", 2, READONLY | FAST).key(1, "RO access").syntax("key").doc("1.0.0", "Shows a value.");

pub const SET: Definition = Group::String
    .define("set", -3, WRITE | DENYOOM)
    .key(1, "RW access update variable_flags")
    .syntax(
        "key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] \
        [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]",
    )
    .doc("1.0.0", "Sets a value, and when it ends; on a condition, if one is named.");

pub const SETNX: Definition = Group::String
    .define("setnx", 3, WRITE | DENYOOM | FAST)
    .key(1, "OW insert")
    .syntax("key value")
    .doc("1.0.0", "Sets a value that is not there.");

pub const MGET: Definition = Group::String
    .define("mget", -2, READONLY | FAST)
    .keys(1, -1, "RO access")
    .tips("request_policy:multi_shard")
    .syntax("key...")
    .doc("1.0.0", "Shows several values.");

pub const MSET: Definition = Group::String
    .define("mset", -3, WRITE | DENYOOM)
    .pairs("OW update")
    .tips("request_policy:multi_shard response_policy:all_succeeded")
    .syntax("(key value)...")
    .doc("1.0.1", "Sets several values.");

pub const APPEND: Definition = Group::String
    .define("append", 3, WRITE | DENYOOM | FAST)
    .key(1, "RW insert")
    .syntax("key value")
    .doc("2.0.0", "Adds to the end of a value, which is made if it is not there.");

pub const STRLEN: Definition =
    Group::String.define("strlen", 2, READONLY | FAST).key(1, "RO").syntax("key").doc("2.2.0", "Shows the length of a value.");

pub const DEL: Definition = Group::Generic
    .define("del", -2, WRITE)
    .keys(1, -1, "RM delete")
    .tips("request_policy:multi_shard response_policy:agg_sum")
    .syntax("key...")
    .doc("1.0.0", "Removes keys.");

pub const UNLINK: Definition = Group::Generic
    .define("unlink", -2, WRITE | FAST)
    .keys(1, -1, "RM delete")
    .tips("request_policy:multi_shard response_policy:agg_sum")
    .syntax("key...")
    .doc("4.0.0", "Removes keys; here the same as DEL.");

pub const EXISTS: Definition = Group::Generic
    .define("exists", -2, READONLY | FAST)
    .keys(1, -1, "RO")
    .tips("request_policy:multi_shard response_policy:agg_sum")
    .syntax("key...")
    .doc("1.0.0", "Counts the keys that are there, each as often as it is named.");

pub const TOUCH: Definition = Group::Generic
    .define("touch", -2, READONLY | FAST)
    .keys(1, -1, "RO")
    .tips("request_policy:multi_shard response_policy:agg_sum")
    .syntax("key...")
    .doc("3.2.1", "Counts the keys that are there, as a use of them.");

pub const PING: Definition = Group::Connection
    .define("ping", -1, FAST)
    .tips("request_policy:all_shards response_policy:all_succeeded")
    .syntax("[message]")
    .doc("1.0.0", "Answers PONG, or the message.");

pub const ECHO: Definition =
    Group::Connection.define("echo", 2, LOADING | STALE | FAST).syntax("message").doc("1.0.0", "Answers the message.");

pub const UNWATCH: Definition = Group::Transactions
    .define("unwatch", 1, NOSCRIPT | LOADING | STALE | FAST | ALLOW_BUSY)
    .doc("2.2.0", "Watches no keys any more.");

pub const CLIENT: Definition = Group::Connection.container("client").doc("2.4.0", "About connections.");

pub const FLUSHALL: Definition = Group::Server
    .query("flushall", -1, WRITE, Query::FlushAll)
    .categories("keyspace dangerous")
    .tips("request_policy:all_shards response_policy:all_succeeded")
    .syntax("[ASYNC|SYNC]")
    .doc("1.0.0", "Removes everything.");
