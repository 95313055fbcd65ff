//! Every option, declared once: help, man page, completions, `stats settings`, the manual and the errors derive from these rows.
//!
//! ```text
//!   row:  name | memcached's short and long form | value, unit | default | bounds | what it means
//! ```
//!
//! Lives here: the rows and what is derived from them alone. Not here: parsing of values (`values`).

use std::fmt;

#[cfg(feature = "program")]
use clap::{Arg, ArgAction, Command};

use super::units::{duration_ms, number, percent, size};
use super::uses::Use;
use super::{Durability, help};
use crate::limits;
use crate::runtime::mesh::Crossing;

/// How an option takes its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takes {
    /// None: it is there or not; given again, it stays.
    Nothing,
    /// None, and it counts how often it is given.
    Count,
    /// One value; the last one wins.
    One(&'static str),
    /// A value each time it is given, and several separated by commas.
    Many(&'static str),
}

/// Which values an option may have. Errors, help and the manual print it by `Display`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bounds {
    /// Any text.
    Any,
    /// A whole number, both ends included.
    Number(u64, u64),
    /// Bytes with an optional k, m or g behind, both ends included.
    Size(u64, u64),
    /// MB, or bytes with k, m or g behind, up to so many MB; what is beside whole MB is dropped.
    Megabytes(u64),
    /// A number in octal up to this.
    Octal(u32),
    /// A decimal fraction above this.
    Above(u64),
    /// One of these words.
    Words(&'static [&'static str]),
    /// The form of a value, in words. The code that reads the option checks it.
    Form(&'static str),
}

/// One option.
#[derive(Clone, Copy, Debug)]
pub struct Row {
    /// Main name, with underscores; dashes are accepted.
    pub name: &'static str,
    /// memcached's one-letter form.
    pub short: Option<char>,
    /// Other names: memcached's long form, other spellings.
    pub aliases: &'static [&'static str],
    /// Value and its unit.
    pub takes: Takes,
    /// Default as it would be typed, or in words where it depends on the machine; empty for none.
    pub default: &'static str,
    /// Which values are allowed.
    pub bounds: Bounds,
    /// Text that follows the bounds in the help; empty for none.
    pub note: &'static str,
    /// The option's meaning, in a sentence.
    pub doc: &'static str,
    /// Heading in the help.
    pub group: &'static str,
}

const NODE: &str = "Node";
const NETWORK: &str = "Network";
const TLS: &str = "TLS";
const RING: &str = "Ring";
const DISK: &str = "Disk";
const UPSTREAMS: &str = "Upstreams";
const ORDERED: &str = "Ordered databases";
const LIMITS: &str = "Limits";
const PROTOCOL: &str = "Protocol";
const USERS: &str = "Users";
const ADMIN: &str = "Administration";
const PROCESS: &str = "Process";
const MEMCACHED: &str = "For compatibility with memcached";

const fn row(group: &'static str, name: &'static str, takes: Takes, default: &'static str) -> Row {
    Row { name, short: None, aliases: &[], takes, default, bounds: Bounds::Any, note: "", doc: "", group }
}

impl Row {
    const fn short(mut self, short: char) -> Self {
        self.short = Some(short);
        self
    }

    const fn also(mut self, aliases: &'static [&'static str]) -> Self {
        self.aliases = aliases;
        self
    }

    const fn bounds(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    const fn note(mut self, note: &'static str) -> Self {
        self.note = note;
        self
    }

    const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }

    /// The allowed values, as errors and help say them; empty if all are allowed.
    pub fn allowed(&self) -> String {
        let unit = match self.value() {
            "SECONDS" => " seconds (or with ms, s, m, h or d)",
            "MILLISECONDS" => " milliseconds (or with ms, s or m)",
            _ => "",
        };
        format!("{}{unit}{}", self.bounds, self.note)
    }

    /// As [`Bounds::read`], with the forms that the bounds do not know: a duration with a unit, and a share of the memory, which gives 0.
    pub(super) fn read(&self, text: &str) -> Option<u64> {
        // Rounded up, because 0 means "never" for most options.
        match self.unit_ms().and_then(|unit_ms| Some(duration_ms(text)?.div_ceil(unit_ms))) {
            Some(count) => self.bounds.read(&count.to_string()),
            None if self.name == "memory_size" && percent(text).is_some() => Some(0),
            None => self.bounds.read(text),
        }
    }

    /// The unit of an option that is a duration.
    pub(super) fn unit_ms(&self) -> Option<u64> {
        match self.value() {
            "SECONDS" => Some(1000),
            "MILLISECONDS" => Some(1),
            _ => None,
        }
    }

    /// Name of the value; empty if it takes none.
    pub fn value(&self) -> &'static str {
        match self.takes {
            Takes::Nothing | Takes::Count => "",
            Takes::One(value) | Takes::Many(value) => value,
        }
    }
}

impl Bounds {
    /// A value within the bounds as a number: of the number, bytes, the mode, the index of the word; 0 for what is no number.
    pub fn read(&self, text: &str) -> Option<u64> {
        match *self {
            Bounds::Any | Bounds::Form(_) => Some(0),
            Bounds::Number(least, most) => number(text).filter(|number| (least..=most).contains(number)),
            Bounds::Size(least, most) => size(text).filter(|bytes| (least..=most).contains(bytes)),
            Bounds::Megabytes(most) => {
                let megabytes = number(text).or_else(|| size(text).map(|bytes| bytes >> 20));
                megabytes.filter(|megabytes| *megabytes <= most)
            }
            Bounds::Octal(most) => {
                let is_plain = text.bytes().all(|byte| byte.is_ascii_digit());
                u32::from_str_radix(text, 8).ok().filter(|mode| is_plain && *mode <= most).map(u64::from)
            }
            Bounds::Above(least) => {
                text.parse::<f64>().ok().filter(|value| *value > least as f64 && value.is_finite()).map(|_| 0)
            }
            Bounds::Words(words) => words.iter().position(|word| *word == text).map(|index| index as u64),
        }
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Bounds::Any => Ok(()),
            Bounds::Number(least, most) if least == most => write!(f, "{least}"),
            Bounds::Number(least, most) => write!(f, "{least} to {most}"),
            Bounds::Size(least, most) => {
                write!(f, "a whole number of bytes, or with k, m or g, from {} to {}", Bytes(least), Bytes(most))
            }
            Bounds::Megabytes(most) => write!(f, "a whole number of MB, or with k, m, g or t, at most {}", Bytes(most << 20)),
            Bounds::Octal(most) => write!(f, "000 to {most:o}"),
            Bounds::Above(least) => write!(f, "a number above {least}"),
            Bounds::Words(&[ref start @ .., last]) => write!(f, "{} or {last}", start.join(", ")),
            Bounds::Words(&[]) => Ok(()),
            Bounds::Form(words) => f.write_str(words),
        }
    }
}

/// Bytes in the largest unit that divides them.
struct Bytes(u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            bytes if bytes % (1 << 30) == 0 => write!(f, "{}g", bytes >> 30),
            bytes if bytes % (1 << 20) == 0 => write!(f, "{}m", bytes >> 20),
            bytes if bytes % (1 << 10) == 0 => write!(f, "{}k", bytes >> 10),
            bytes => write!(f, "{bytes}"),
        }
    }
}

impl Row {
    /// Whether the nodes of a ring are given the same value, or tell each other by it: given twice, it must be the same.
    pub fn is_of_ring(&self) -> bool {
        self.group == RING || self.name == "data_dir"
    }
}

/// The row of an option.
///
/// # Panics
/// If there is none: names in the code are those of the table, and a test reads every one.
pub fn find(name: &str) -> &'static Row {
    ROWS.iter().find(|row| row.name == name).unwrap_or_else(|| panic!("no option {name}"))
}

use Bounds::{Above, Form, Megabytes, Number, Octal, Size, Words};
use Takes::{Count, Many, Nothing, One};

/// All options in the order of the help.
pub const ROWS: &[Row] = &[
    row(NODE, "config", One("FILE"), "")
        .doc("Read options from a file of `name = value` lines, from a memcached.conf, or from a redis.conf, which also chooses Redis' defaults. The command line and the environment override the file."),
    row(NODE, "use", One("PURPOSE"), "")
        .bounds(Words(Use::NAMES))
        .doc("Choose safe defaults, standalone and in a ring. `cache` evicts. `sessions` evicts nothing, and logs to disk. `queue` puts the databases of Redis clients on Raft. Any other option overrides them. Give all nodes the same."),
    row(NODE, "cores", One("COUNT"), "all CPUs")
        .short('t')
        .also(&["threads"])
        .bounds(Number(1, limits::CORES_MAX as u64))
        .doc("Threads that serve requests, each with its own part of the keys. The default respects a container's CPU quota."),
    row(NODE, "memory_size", One("MB"), "100")
        .short('m')
        .also(&["memory_limit"])
        .bounds(Megabytes(1 << 24))
        .note(", or 1% to 100%")
        .doc("Memory for items, indexes and buffers of the whole node. 1g, 1GB, 1Gi and 1GiB are the same. 75% is that share of the container's memory limit, or else of the machine's memory. The node raises a smaller value to 8m, and to 1m per core."),
    row(NODE, "io", One("NAME"), "auto")
        .also(&["engine"])
        .bounds(Words(&["auto", "io_uring", "epoll", "pump", "streams"]))
        .doc("I/O backend. `auto` takes `io_uring`, which needs Linux 6.1, and `epoll` where that is refused. `pump` is another name for `io_uring`, and `streams` for `epoll`."),
    row(NODE, "crossing", One("NAME"), "borrow")
        .bounds(Words(&Crossing::NAMES))
        .doc("How a core serves a key of another core. `hop` always sends that core a message; `read` answers gets directly from that core's memory; `borrow` also executes short commands on that core's items while it is in the kernel."),
    row(NETWORK, "port", One("PORT"), "11211")
        .short('p')
        .bounds(Number(0, 65535))
        .note(", 0 for any free port")
        .doc("TCP port for all protocols."),
    row(NETWORK, "redis_port", One("PORT"), "")
        .bounds(Number(1, 65535))
        .note(", different from the node's other ports")
        .doc("Additional TCP port that speaks only the Redis protocol."),
    row(NETWORK, "ip", Many("ADDRESS[:PORT]"), "0.0.0.0")
        .short('l')
        .also(&["listen", "interface"])
        .bounds(Form("an IPv4 or IPv6 address, with an optional port: 10.0.0.1, 10.0.0.1:11212, [::1]:11212"))
        .doc("Addresses to listen on."),
    row(NETWORK, "incoming_ip", Many("CIDR"), "loopback and private ranges")
        .bounds(Form("a network such as 10.0.0.0/8 or fd00::/8, or an address"))
        .doc("Networks that may connect. The node closes other connections without reading from them."),
    row(NETWORK, "trust_private_networks", Nothing, "")
        .doc("With Redis' defaults, serve private networks without a password, as a container needs it. A `protected-mode` that is given overrides this option."),
    row(NETWORK, "unix_socket", One("PATH"), "")
        .short('s')
        .doc("Listen on this unix socket. Turns TCP off unless --port, --ip or --shard_ports is given."),
    row(NETWORK, "unix_mask", One("OCTAL"), "700").short('a').bounds(Octal(0o777)).doc("Permissions of the unix socket."),
    row(NETWORK, "shard_ports", One("BASE"), "")
        .bounds(Number(1, 65535))
        .note(", with room for all cores")
        .doc("Give core i the additional port BASE + i, so that clients can reach a key's core directly. `stats shards` shows the map."),
    row(NETWORK, "listen_backlog", One("COUNT"), "1024")
        .short('b')
        .bounds(Number(1, i32::MAX as u64))
        .doc("Connections that may wait to be accepted, per core."),
    row(TLS, "tls", One("MODE"), "off")
        .bounds(Words(&["off", "auto", "only"]))
        .doc("TLS on the client ports. `auto` serves clients with and without TLS on the same port. Needs --tls_cert."),
    row(TLS, "tls_port", One("PORT"), "0")
        .bounds(Number(0, 65535))
        .note(", 0 for none")
        .doc("Additional TCP port that requires TLS and serves all protocols."),
    row(TLS, "tls_cert", One("FILE"), "")
        .also(&["tls_cert_file"])
        .bounds(Form("the path of a PEM file"))
        .doc("The node's certificate, followed by its chain. The node reloads it, the key and the CA certificates every minute and at SIGHUP."),
    row(TLS, "tls_key", One("FILE"), "the file of --tls_cert")
        .also(&["tls_key_file"])
        .bounds(Form("the path of a PEM file"))
        .doc("The certificate's private key, without a passphrase."),
    row(TLS, "tls_ca", One("FILE"), "")
        .also(&["tls_ca_cert_file"])
        .bounds(Form("the path of a PEM file"))
        .doc("CA certificates against which the node verifies client certificates."),
    row(TLS, "tls_clients", One("RULE"), "must with --tls_ca and without -Z, else no")
        .also(&["tls_auth_clients"])
        .bounds(Words(&["no", "ask", "must", "optional", "yes"]))
        .doc("Whether clients must present a certificate. `ask` also admits clients without one. `optional` and `yes` are Redis's words for `ask` and `must`."),
    row(TLS, "tls_min", One("VERSION"), "1.2")
        .also(&["tls_protocols"])
        .bounds(Form("1.2, 1.3, or a list such as 'TLSv1.2 TLSv1.3'"))
        .doc("Oldest version of TLS that clients may use."),
    row(TLS, "tls_users", Nothing, "").doc("Log each client in with the common name (CN) of its certificate as the user name."),
    row(TLS, "admin_tls", Nothing, "").doc("Serve the admin listener over HTTPS. Clients on loopback may still use plain HTTP."),
    row(TLS, "cluster_tls", Nothing, "")
        .doc("Encrypt all TCP connections between this node and others. Needs --cluster_secret_file, and no certificate."),
    row(RING, "buckets", One("COUNT"), "10000000")
        .bounds(Number(1, u32::MAX as u64))
        .doc("Number of hash buckets that the ring divides among its nodes. Must be the same on all nodes. With --placement slots it is a power of two up to 16384, and 4096 by default."),
    row(RING, "placement", One("RULE"), "hash")
        .bounds(Words(&["hash", "slots"]))
        .doc("How keys are mapped to buckets. With `slots`, owners follow the slots of Redis Cluster, so that cluster clients reach them directly, and --redis_cluster is on by default. Must be the same on all nodes, and cannot change while they hold items."),
    row(RING, "redundancy", One("REPLICAS"), "1")
        .also(&["redudancy"])
        .bounds(Number(1, 16))
        .doc("Replication factor: the number of nodes that hold a replica of each item. Must be the same on all nodes."),
    row(RING, "ringnode", Many("HOST[:PORT]"), "")
        .bounds(Form("HOST, HOST:PORT or [IPv6]:PORT, optionally followed by that node's /weight=N, /zone=NAME and /id=ID"))
        .doc("Member of a fixed ring. Give all nodes the same list; it may include this node. With --join, the list names only the first members, and the ring can change."),
    row(RING, "join", Many("HOST[:PORT]"), "")
        .bounds(Form("HOST, HOST:PORT or [IPv6]:PORT"))
        .doc("Join the ring of this running node. Several addresses are tried in turn."),
    row(RING, "expect_nodes", One("COUNT"), "")
        .bounds(Number(1, 1024))
        .doc("Found a ring if --join leads to at least this many nodes, and all of them wait for one. Give all nodes the same name with all their addresses, or the same list. No effect once the ring exists."),
    row(RING, "left_file", One("PATH"), "")
        .doc("After `pbcache ring leave`, create this file and wait for SIGTERM instead of ending. The node does not join while the file exists."),
    row(RING, "failure_timeout", One("MILLISECONDS"), "500")
        .bounds(Number(limits::PEER_SILENCE_MS_MAX, crate::cluster::links::FAILURE_TIMEOUT_MS_MAX))
        .doc("Silence after which another node counts as down. Raise it where CPUs are throttled; requests for a dead node's keys wait as long."),
    row(RING, "minority", One("MODE"), "refuse")
        .bounds(Words(&["refuse", "serve"]))
        .doc("Whether nodes without a majority refuse commands that build on a kept value (`keep`, -M). With `serve`, a network split can lose acknowledged writes. Give all nodes the same."),
    row(RING, "removal_after", One("SECONDS"), "900")
        .bounds(Number(0, 30 * 24 * 3600))
        .note(", 0 for never")
        .doc("Remove a node from the ring after it has been unreachable this long. Needs --redundancy 2 or more, at least three nodes, and more than half of them up. Proxy nodes (--front) are removed after this time too."),
    row(RING, "front", Nothing, "").doc("Run as a proxy node, which forwards requests to the ring and stores no items, like --weight 0. Needs --join."),
    row(RING, "advertise", One("HOST:PORT"), "")
        .bounds(Form("HOST, HOST:PORT or [IPv6]:PORT"))
        .doc("Address at which other nodes reach this node. Needed if --ip does not give it."),
    row(RING, "node_id", One("ID"), "the advertised address")
        .bounds(Form("1 to 255 printable ASCII characters without spaces, commas and slashes"))
        .doc("Permanent name of this node. With the same name, a node owns the same keys at a new address."),
    row(RING, "weight", One("SHARE"), "1")
        .bounds(Number(0, 65_535))
        .doc("Relative share of the keys. With one replica, a node of weight 2 holds twice as many as a node of weight 1."),
    row(RING, "zone", One("NAME"), "")
        .bounds(Form("at most 255 printable ASCII characters without spaces, commas and slashes"))
        .doc("Failure zone of this node, such as a rack. The replicas of an item go to different zones where possible."),
    row(RING, "ack", One("WHEN"), "live")
        .bounds(Words(&["live", "one"]))
        .doc("When to acknowledge a write. `live` waits for all reachable replicas of the key, `one` only for the first."),
    row(RING, "handoff_memory", One("PERCENT"), "10")
        .bounds(Number(0, 50))
        .doc("Part of --memory_size for hints, which record the writes that an unreachable node has missed."),
    row(RING, "handoff_window", One("SECONDS"), "3600")
        .bounds(Number(1, 7 * 24 * 3600))
        .doc("How long to keep each hint for an unreachable node. After that, a node without a disk gets the key's whole partition when it returns."),
    // At 10,000 the clients' p99 rose up to twofold during handoff (`benches/catch_up.py`).
    row(RING, "handoff_rate", One("ITEMS"), "5000")
        .bounds(Number(0, 10_000_000))
        .note(", 0 for no limit")
        .doc("Items per second that each core sends to a returning or joining node."),
    row(RING, "conflicts", Many("MODE"), "count")
        .bounds(Form("count, reload or keep, for all databases or for one below --databases: 4=reload"))
        .doc("How to resolve a key that both sides of a network split have written. `count` keeps the later write; `reload` deletes the key, so that the next reader loads it from its source; `keep` also stores the earlier write, until a client resolves the conflict."),
    row(RING, "note", One("TEXT"), "")
        .bounds(Form("a line of at most 256 bytes"))
        .doc("Text that JOB HOME shows for the keys of this node, such as the URL of the program that embeds the node."),
    row(RING, "cluster_name", One("NAME"), "pbcache")
        .bounds(Form("1 to 255 printable ASCII characters without spaces, commas and slashes"))
        .doc("Name of the ring. The node refuses nodes with another name."),
    row(RING, "cluster_secret_file", One("FILE"), "")
        .doc("File with the secret that the nodes of a ring share. Needed for --join between machines."),
    row(RING, "second_secret_file", One("FILE"), "")
        .doc("File with a secret that this node accepts from others too, but does not send. For changing the secret node by node."),
    row(DISK, "data_dir", One("DIR"), "")
        .doc("Folder for the log, the snapshots and the member table. A restarted node finds its ring through that table."),
    row(DISK, "durability", One("MODE"), "none")
        .bounds(Words(Durability::NAMES))
        .doc("Which data survives a crash. `snapshot` keeps the last snapshot, `everysec` all but the last second, `always` every acknowledged write. Needs --data_dir."),
    row(DISK, "disk_size", One("MB"), "2.25 times --memory_size")
        .bounds(Megabytes(1 << 26))
        .note(", at least 1.5 times --memory_size and 8m per core")
        .doc("Maximum size of the log; it does not grow with `cache_memlimit` or `maxmemory`. Snapshots need additional space."),
    row(DISK, "snapshot_every", One("SECONDS"), "3600 with --durability snapshot, else 0")
        .bounds(Number(0, 365 * 24 * 3600))
        .note(", 0 for no schedule")
        .doc("Write a snapshot this long after the last one, if an item has changed."),
    row(DISK, "on_disk_error", One("ACTION"), "refuse")
        .bounds(Words(&["refuse", "serve"]))
        .doc("How the node reacts when it cannot write its log. `refuse` fails writes and serves reads; `serve` turns the log off and serves from memory."),
    row(DISK, "adopt", Nothing, "")
        .doc("Load a --data_dir that another node or cluster wrote, such as a backup, and make it this node's."),
    row(DISK, "allow_loss", Nothing, "")
        .doc("Start even if non-evictable data on disk is damaged or missing. The node keeps the damaged files aside. Give this option for one start only."),
    row(DISK, "ignore_redis_files", Nothing, "")
        .doc("Start although a dump.rdb or an append-only file of Redis lies in --data_dir or in Redis' `dir`. The node neither loads nor changes these files; `pbcache import` loads them."),
    row(DISK, "import_redis_files", Nothing, "")
        .doc("At the first start of a standalone node with Redis' defaults, import the files that Redis has left in `dir`, before any client can connect. They stay unchanged. --ignore_redis_files overrides this option."),
    row(DISK, "flash", Many("PATH:SIZE"), "")
        .bounds(Form("a file and its size, such as /mnt/ssd/pbcache:100g; with --data_dir, the size alone"))
        .doc("Keep cold values in this file, so that the node holds more than fits in memory. Keys stay in memory. Give one file for each device."),
    row(DISK, "flash_write_mb", One("MB"), "0")
        .bounds(Number(0, 1 << 20))
        .note(", 0 for no limit")
        .doc("Beyond this many MB a second, a cache evicts the values that were never read instead of writing them to --flash. This limits wear."),
    row(DISK, "flash_compression", One("METHOD"), "none")
        .bounds(Words(&["none", "lz4"]))
        .doc("Compress the values that go to --flash. Files with compressed values open with any setting."),
    // A stub takes 14 bytes, and a read a whole block, so values below the default gain little.
    row(DISK, "flash_value_min", One("BYTES"), "256")
        .bounds(Number(0, 1 << 30))
        .doc("Shorter values stay in memory instead of going to --flash."),
    row(DISK, "memory_file", One("FILE"), "")
        .short('e')
        .bounds(Form("the path of a file"))
        .doc("Warm restart. Write the items to this file at a graceful stop, and load them at the next start. After a crash the cache is empty."),
    row(DISK, "takeover", One("PATH"), "")
        .bounds(Form("the path of a unix socket"))
        .doc("Restart without refusing a connection. A new process with the same path takes the listening sockets from the running one, which then stops."),
    row(UPSTREAMS, "upstream", Many("PREFIX=URL"), "")
        .bounds(Form("a prefix, optionally settings such as /ttl=60 and /write=through, then = and an http, https, file or s3 URL"))
        .doc("Load missing keys with this prefix from a web service, a folder or an S3 bucket. The longest prefix wins."),
    row(UPSTREAMS, "upstream_ca", One("FILE"), "")
        .doc("PEM file with the CA certificates for https and S3 upstreams. They replace the system's CA certificates."),
    row(UPSTREAMS, "upstream_credentials", One("FILE"), "")
        .doc("File with access keys for S3 upstreams, in the format of AWS's credentials file, and with headers and certificates for web services. Without it, the node uses AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."),
    row(UPSTREAMS, "upstream_proxy", Nothing, "")
        .doc("Reach upstreams through the proxy that ALL_PROXY, HTTPS_PROXY or HTTP_PROXY names, except for the hosts in NO_PROXY."),
    row(ORDERED, "ordered_prefix", Many("PREFIX"), "")
        .bounds(Form("the beginning of keys: lock:"))
        .doc("Keys of database 0 with this prefix belong to the first ordered database, in all protocols."),
    row(ORDERED, "ordered_memory", One("MB"), "64")
        .bounds(Megabytes(4096))
        .doc("Memory for the items of ordered databases, in addition to --memory_size. When 80 % of it is in use, the node refuses writes that add data."),
    row(ORDERED, "ordered_copies", One("COUNT"), "3")
        .bounds(Words(&["1", "3", "5"]))
        .doc("Number of replicas of each ordered key. A quorum, more than half of them, must be reachable."),
    row(ORDERED, "ordered_reads", One("MODE"), "strict")
        .bounds(Words(&["strict", "any"]))
        .doc("With `any`, a node answers reads from its own replica, which may be stale."),
    row(ORDERED, "ordered_ack", One("MODE"), "majority")
        .bounds(Words(&["majority", "leader"]))
        .doc("When to acknowledge an ordered write. `majority` waits for a quorum. `leader` does not, so the write is lost if the leader fails before a quorum has it."),
    row(LIMITS, "max_item_size", One("BYTES"), "1m")
        .short('I')
        .bounds(Size(1 << 10, limits::ITEM_BYTES_MAX as u64))
        .note(", at most half of --memory_size")
        .doc("Maximum size of an item, including key and header."),
    row(LIMITS, "collection_memory", One("PERCENT"), "an eighth")
        .bounds(Number(1, 100))
        .doc("Part of --memory_size that one hash, list, set, sorted set or stream may take. It may always take --max_item_size."),
    row(LIMITS, "conn_limit", One("COUNT"), "1024")
        .short('c')
        .bounds(Number(1, 1_000_000))
        .doc("Maximum number of client connections. Further clients get an error and are disconnected."),
    row(LIMITS, "idle_timeout", One("SECONDS"), "0")
        .bounds(Number(0, i32::MAX as u64))
        .note(", 0 for never")
        .doc("Close connections that have been idle this long. Blocked, subscribed and watching clients stay connected."),
    row(LIMITS, "script_seconds", One("SECONDS"), "60")
        .bounds(Number(0, 86_400))
        .note(", 0 for never")
        .doc("Stop a Lua script that has run this long. Its earlier writes remain."),
    row(LIMITS, "script_memory", One("MB"), "64")
        .bounds(Megabytes(4096))
        .doc("Memory that Lua may use on each core, in addition to --memory_size. The node stops a script that needs more."),
    row(LIMITS, "disable_evictions", Nothing, "")
        .short('M')
        .doc("Refuse writes when memory is full, instead of evicting items."),
    row(PROTOCOL, "protocol", One("NAME"), "auto")
        .short('B')
        .bounds(Words(&["auto", "ascii", "binary"]))
        .doc("Protocols to accept. `auto` recognises all of them by their first bytes; the others allow one memcached protocol."),
    row(PROTOCOL, "http", One("MODE"), "on")
        .bounds(Words(&["on", "readonly", "off"]))
        .doc("HTTP access to items on the client port. Needs --protocol auto."),
    row(PROTOCOL, "http_miss", One("STATUS"), "204")
        .bounds(Words(&["204", "404"]))
        .doc("HTTP status for reading a missing key."),
    row(PROTOCOL, "http_max_age", One("SWITCH"), "off")
        .bounds(Words(&["off", "on"]))
        .doc("Send an item's remaining lifetime as `Cache-Control: max-age`, so that HTTP caches may keep it."),
    row(PROTOCOL, "http_host", Many("NAME"), "")
        .bounds(Form("a host name without a port, such as cache.example.org"))
        .doc("Additional name to accept in the HTTP Host header. The node always accepts IP addresses, the names in --advertise and --ringnode, names without a dot, and private suffixes such as .internal."),
    row(PROTOCOL, "databases", One("COUNT"), "16")
        .bounds(Number(1, limits::DATABASES_MAX as u64))
        .doc("Number of Redis databases. memcached and HTTP clients use database 0."),
    row(PROTOCOL, "database", Many("N=FLAGS"), "")
        .bounds(Form("a number below --databases with together, keep, ordered, pinned or prefix=TEXT: 1=together,keep"))
        .doc("Set up database N. `together` puts all its keys on one core; `keep` turns eviction off. `ordered` makes it strongly consistent, through Raft. `pinned` lets `pbcache ring pin` place it (databases 1 to 10), and `prefix=TEXT` routes memcached and HTTP keys with that prefix to a pinned database. With `0=together`, memcached and HTTP clients have their own keys beside database 0."),
    row(PROTOCOL, "redis_cluster", One("MODE"), "off")
        .bounds(Words(&["off", "even"]))
        .doc("With `even`, Redis cluster clients see the nodes as masters with equal shares of the slots, or with --placement slots with the slots that they own. Any node still answers for every key."),
    row(PROTOCOL, "redis_events", One("SCOPE"), "node")
        .bounds(Words(&["node", "ring"]))
        .doc("Which subscribers get a node's keyspace events: its own, or those of the whole ring. With `ring`, CONFIG SET notify-keyspace-events reaches all nodes too. Give all nodes the same value."),
    row(PROTOCOL, "redis_sentinel", One("NAME"), "")
        .bounds(Form("up to 255 letters, digits and signs, without spaces or commas: mymaster"))
        .doc("Answer clients of Redis Sentinel that ask for the master of this name. They are sent to one ready node, and to another when it fails."),
    row(PROTOCOL, "redis_sentinel_port", One("PORT"), "")
        .bounds(Number(1, 65535))
        .note(", different from the node's other ports")
        .doc("Additional TCP port at which the node calls itself a sentinel, usually 26379. It needs --redis_sentinel."),
    row(PROTOCOL, "redis_config", Many("NAME=VALUE"), "")
        .bounds(Form("a setting of CONFIG SET: notify-keyspace-events=KEA"))
        .doc("Start with this Redis setting. Passwords are refused."),
    row(PROTOCOL, "disable_cross_node", Nothing, "")
        .doc("Refuse Redis commands whose keys are on different nodes. A node failure can leave such a command half done."),
    row(PROTOCOL, "disable_cas", Nothing, "").short('C').doc("Show every CAS value as 0."),
    row(PROTOCOL, "disable_flush_all", Nothing, "").short('F').doc("Refuse `flush_all`, FLUSHDB and FLUSHALL."),
    row(PROTOCOL, "disable_dumping", Nothing, "").short('X').doc("Refuse commands that list keys, such as `stats cachedump`, `lru_crawler metadump`, KEYS and SCAN."),
    row(PROTOCOL, "disable_watch", Nothing, "").short('W').doc("Refuse memcached's `watch` and Redis' MONITOR."),
    row(PROTOCOL, "enable_shutdown", Nothing, "").short('A').doc("Let clients stop the node with the `shutdown` command."),
    row(USERS, "users_file", One("FILE"), "").short('Y').also(&["auth_file", "aclfile"])
        .doc("File of users for all protocols: lines of NAME:PASSWORD, or of `user NAME RULE...` as in a Redis ACL file. The node reloads it at SIGHUP."),
    row(USERS, "requirepass_file", One("FILE"), "")
        .doc("File with the password of the user `default`, which clients of all protocols then need. The node reloads it at SIGHUP."),
    row(USERS, "enable_sasl", Nothing, "").short('S')
        .doc("Refuse to start without --users_file or --requirepass_file. With either, binary memcached clients log in by SASL PLAIN."),
    row(ADMIN, "admin_ip", One("ADDRESS"), "127.0.0.1")
        .bounds(Form("an IPv4 or IPv6 address"))
        .doc("Address of the admin listener: page, JSON API, metrics and health checks. Any address but loopback needs --admin_token_file."),
    row(ADMIN, "admin_port", One("PORT"), "11280")
        .bounds(Number(0, 65535))
        .note(", 0 for none")
        .doc("Port of the admin listener. If the default port is unavailable, the node runs without the listener."),
    row(ADMIN, "admin_token_file", One("FILE"), "")
        .doc("File with the token for admin actions and for viewing keys and values. Statistics never need the token."),
    row(ADMIN, "admin_keys", Nothing, "").doc("Show keys and values on the admin listener without the token."),
    row(ADMIN, "probe_port", One("PORT"), "0")
        .bounds(Number(0, 65535))
        .note(", 0 for none")
        .doc("Serve only /healthz, /readyz and /metrics on this port of --ip, without a token and for any Host."),
    row(ADMIN, "metrics_compat", One("SWITCH"), "on")
        .bounds(Words(&["on", "off"]))
        .doc("Also export metrics under memcached_exporter's names, for existing dashboards and alerts."),
    row(ADMIN, "slow_ms", One("MILLISECONDS"), "10")
        .bounds(Number(0, 60_000))
        .note(", 0 for never")
        .doc("Record requests that take at least this long in the slow log."),
    row(ADMIN, "drain_delay", One("SECONDS"), "0")
        .bounds(Number(0, 3600))
        .doc("After SIGTERM, keep serving this long while reporting not ready, so that load balancers can take the node out of rotation."),
    row(PROCESS, "pidfile", One("PATH"), "").short('P').doc("Write the process id to this file."),
    row(PROCESS, "daemon", Nothing, "").short('d').also(&["daemonize"]).doc("Run in the background."),
    row(PROCESS, "user", One("NAME"), "").short('u').doc("Switch to this user when started as root. A number stands for that user id and group id."),
    row(PROCESS, "lock_memory", Nothing, "").short('k').doc("Keep all memory out of swap."),
    row(PROCESS, "enable_coredumps", Nothing, "").short('r').doc("Allow core files of any size."),
    row(PROCESS, "disable_tuning_hint", Nothing, "").doc("Do not log the hint about kernel settings at the start."),
    row(PROCESS, "verbose", Count, "")
        .short('v')
        .doc("Log more than warnings, start, stop and changes of members. Give it two or three times for debugging."),
    row(PROCESS, "log_format", One("FORMAT"), "text")
        .bounds(Words(&["text", "json"]))
        .doc("Format of the log on standard error. `json` writes one object on each line."),
    row(PROCESS, "license", Nothing, "").short('i').doc("Print the licence and exit."),
    row(MEMCACHED, "enable_ssl", Nothing, "").short('Z').doc("The same as --tls only. `notls:`, `btls:` or `mtls:` before an --ip overrides this for that address."),
    row(MEMCACHED, "udp_port", One("PORT"), "0")
        .short('U')
        .bounds(Number(0, 65535))
        .doc("No effect: UDP is not supported. Refused with --port 0, which would leave only UDP."),
    row(MEMCACHED, "max_reqs_per_event", One("COUNT"), "20")
        .short('R')
        .bounds(Number(1, 1_000_000))
        .doc("No effect: work per connection is limited in bytes."),
    row(MEMCACHED, "delimiter", One("CHARACTER"), ":")
        .short('D')
        .bounds(Form("one character"))
        .doc("Character that ends a key's prefix in `stats detail`. Giving it turns these statistics on."),
    row(MEMCACHED, "slab_min_size", One("BYTES"), "48")
        .short('n')
        .bounds(Number(1, 1 << 20))
        .doc("No effect: there are no slabs."),
    row(MEMCACHED, "slab_growth_factor", One("FACTOR"), "1.25")
        .short('f')
        .bounds(Above(1))
        .doc("No effect: there are no slabs."),
    row(MEMCACHED, "enable_largepages", Nothing, "").short('L').doc("No effect: huge pages are always requested."),
    row(MEMCACHED, "napi_ids", One("COUNT"), "").short('N').bounds(Number(0, 1 << 16)).doc("No effect."),
    row(MEMCACHED, "extended", Many("NAME[=VALUE],..."), "")
        .short('o')
        .bounds(Form("the settings of memcached's -o"))
        .doc("memcached's -o settings. `idle_timeout`, `ssl_*`, `ext_path` and `ext_item_size` work, tuning settings have no effect, and `proxy_*` is refused."),
];

/// The meaning of one of memcached's `-o` settings here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extended {
    /// The same as this option, value included.
    Option(&'static str),
    /// Accepted; nothing here corresponds to it, nor to a value of it.
    Inert,
    /// Accepted; nothing here corresponds to it. It needs a value within the bounds.
    InertValue(Bounds),
    /// Refused, with the reason.
    Refused(&'static str),
}

/// Looks an `-o` setting up; `None` for one that memcached does not have either.
pub fn extended(name: &str) -> Option<Extended> {
    if let Some(&(_, meaning)) = EXTENDED.iter().find(|(known, _)| *known == name) {
        return Some(meaning);
    }
    EXTENDED_REFUSED.iter().find(|(prefix, _)| name.starts_with(prefix)).map(|&(_, reason)| Extended::Refused(reason))
}

use Extended::{Inert, InertValue};

const U32: Bounds = Number(0, u32::MAX as u64);
const PERCENT: Bounds = Number(1, 80);
const POSITIVE: Bounds = Above(0);

/// The settings of memcached 1.6 that say what to do with connections, slabs, LRU lists and threads, those of older releases with them: a
/// start line outlives a release.
const EXTENDED: &[(&str, Extended)] = &[
    ("idle_timeout", Extended::Option("idle_timeout")),
    ("ssl_chain_cert", Extended::Option("tls_cert")),
    ("ssl_key", Extended::Option("tls_key")),
    ("ssl_ca_cert", Extended::Option("tls_ca")),
    ("ssl_verify_mode", Extended::Option("tls_clients")),
    ("ssl_min_version", Extended::Option("tls_min")),
    ("ext_path", Extended::Option("flash")),
    ("ext_item_size", Extended::Option("flash_value_min")),
    ("ext_item_age", InertValue(U32)),
    ("ext_low_ttl", InertValue(U32)),
    ("ext_page_size", InertValue(U32)),
    ("ext_wbuf_size", InertValue(U32)),
    ("ext_threads", InertValue(U32)),
    ("ext_io_depth", InertValue(U32)),
    ("ext_recache_rate", InertValue(U32)),
    ("ext_compact_under", InertValue(U32)),
    ("ext_drop_under", InertValue(U32)),
    ("ext_max_sleep", InertValue(U32)),
    ("ext_max_frag", InertValue(Form("a fraction"))),
    ("ext_drop_unread", Inert),
    ("ssl_keyformat", Inert),
    ("ssl_ciphers", Inert),
    ("ssl_wbuf_size", InertValue(U32)),
    ("ssl_session_cache", Inert),
    ("ssl_kernel_tls", Inert),
    ("maxconns_fast", Inert),
    ("no_maxconns_fast", Inert),
    ("hashpower", InertValue(Number(12, 32))),
    ("no_hashexpand", Inert),
    ("hash_algorithm", InertValue(Words(&["jenkins", "murmur3", "xxh3"]))),
    ("tail_repair_time", InertValue(U32)),
    ("lru_crawler", Inert),
    ("no_lru_crawler", Inert),
    ("lru_crawler_sleep", InertValue(Number(0, 1_000_000))),
    ("lru_crawler_tocrawl", InertValue(U32)),
    ("lru_maintainer", Inert),
    ("no_lru_maintainer", Inert),
    ("hot_lru_pct", InertValue(PERCENT)),
    ("warm_lru_pct", InertValue(PERCENT)),
    ("hot_max_factor", InertValue(POSITIVE)),
    ("warm_max_factor", InertValue(POSITIVE)),
    ("temporary_ttl", InertValue(U32)),
    ("slab_reassign", Inert),
    ("no_slab_reassign", Inert),
    ("slab_automove", Inert),
    ("no_slab_automove", Inert),
    ("slab_automove_ratio", InertValue(POSITIVE)),
    ("slab_automove_window", InertValue(U32)),
    ("slab_automove_freeratio", InertValue(POSITIVE)),
    ("slab_chunk_max", InertValue(U32)),
    ("slab_sizes", InertValue(Form("sizes separated by dashes"))),
    ("track_sizes", Inert),
    ("modern", Inert),
    ("no_modern", Inert),
    ("inline_ascii_resp", Inert),
    ("no_inline_ascii_resp", Inert),
    ("no_chunked_items", Inert),
    ("drop_privileges", Inert),
    ("no_drop_privileges", Inert),
    ("relaxed_privileges", Inert),
    ("resp_obj_mem_limit", Inert),
    ("read_buf_mem_limit", InertValue(U32)),
    ("watcher_logbuf_size", InertValue(U32)),
    ("worker_logbuf_size", InertValue(U32)),
    ("sock_cookie_id", InertValue(U32)),
];

/// Families of settings that mean something that pbcache does not do yet.
const EXTENDED_REFUSED: &[(&str, &str)] = &[("proxy_", "there is no proxy; any node of a ring answers for every key")];

/// memcached options that mean something that pbcache does not do yet: refused, so that nobody relies on them.
pub const REFUSED: &[(char, &str, &str)] = &[];

/// The parser that the rows describe.
#[cfg(feature = "program")]
pub fn parser() -> Command {
    let version = Arg::new("version").long("version").short('V').action(ArgAction::Version);
    let help = Arg::new("help").long("help").short('h').action(ArgAction::HelpShort);
    let mut command = Command::new("pbcache")
        .version(env!("CARGO_PKG_VERSION"))
        .about(help::ABOUT)
        .override_usage(help::USAGE)
        .after_help(help::EXAMPLES)
        .next_line_help(true)
        .disable_version_flag(true)
        .disable_help_flag(true)
        .next_help_heading(PROCESS);
    for row in ROWS {
        command = command.arg(argument(row));
    }
    for &(short, name, _) in REFUSED {
        let argument = Arg::new(name).long(name).alias(name.replace('_', "-")).short(short).hide(true);
        command = command.arg(argument.num_args(0..=1).action(ArgAction::Append));
    }
    command
        .arg(help.help("Print this help and exit. -h prints a short version."))
        .arg(version.help("Print the version and exit."))
}

#[cfg(feature = "program")]
pub(in crate::node) fn argument(row: &Row) -> Arg {
    let mut argument = Arg::new(row.name).long(row.name).help(help::wrap(&help::of(row))).help_heading(row.group);
    argument = match row.takes {
        Nothing => argument.action(ArgAction::SetTrue).overrides_with(row.name),
        Count => argument.action(ArgAction::Count),
        One(value) | Many(value) => argument.action(ArgAction::Append).value_name(value).allow_hyphen_values(true),
    };
    if let Some(short) = row.short {
        argument = argument.short(short);
    }
    for name in row.aliases {
        argument = argument.alias(*name);
    }
    let names = std::iter::once(&row.name).chain(row.aliases);
    argument.aliases(names.filter(|name| name.contains('_')).map(|name| name.replace('_', "-")))
}

/// The options for `docs/options.md`: a table for each group.
pub fn markdown() -> String {
    let mut text = String::new();
    for group in ROWS.chunk_by(|one, next| one.group == next.group) {
        text += &format!("## {}\n\n| option | default | meaning | allowed |\n|---|---|---|---|\n", group[0].group);
        for row in group {
            let long = format!("--{} {}", row.name, row.value());
            let short = row.short.map_or(String::new(), |short| format!(", `-{short}`"));
            let aliases: String = row.aliases.iter().map(|alias| format!(", `--{alias}`")).collect();
            let repeatable = if matches!(row.takes, Many(_)) { " Repeatable." } else { "" };
            let (default, allowed) = (row.default, row.allowed());
            text += &format!("| `{}`{short}{aliases} | {default} | {}{repeatable} | {allowed} |\n", long.trim_end(), row.doc);
        }
        text.push('\n');
    }
    text
}
