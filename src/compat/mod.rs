//! Paths that earlier releases made public, and the items that they lead to today.
//!
//! The modules below mirror the old tree. A module of today takes its share with `old_paths!(its::path)`; a real submodule wins over a mirrored
//! one of the same name. Old paths are documented only with the feature `internals`. The build for unit tests leaves them out, so the library
//! cannot use them. An old path needs the same cargo features as its item, and no others.
//!
//! Lives here: re-exports. Not here: the list of promised paths (`tests/repository/released.rs`).

mod flags;
mod signatures;

pub mod call {
    pub mod server {
        pub use crate::call::builtin::*;
    }
}
pub mod cluster {
    pub use crate::cluster::EncodedReply as Answer;
    #[cfg(feature = "planted_faults")]
    pub mod cross_core {
        pub use crate::cluster::coordinator::cross_core::*;
    }
    pub mod handoff {
        pub mod hints {
            pub use crate::cluster::handoff::hints::Backlog as Target;
        }
    }
    pub mod handshake {
        pub use crate::peer::handshake::{
            Accepting, Connecting, Identity, Local, MAGIC, NONCE_BYTES, PROTOCOL, Progress, key_of,
        };
    }
    pub mod hints {
        pub use crate::cluster::handoff::hints::{Account, Backlog as Target, End, HINT_BYTES, Hint, Hints};
    }
    pub mod links {
        pub use crate::cluster::links::LinkState as State;
    }
    pub mod members {
        pub use crate::cluster::view::{Entry, Node, View};
    }
    #[cfg(feature = "planted_faults")]
    pub mod near {
        pub use crate::cluster::near_cache::subscriber::*;
    }
    pub mod view {
        pub use crate::cluster::view::TargetLayout as Target;
    }
    pub mod wire {
        pub use crate::compat::flags::{FLAG_CLEAN, FLAG_SYNCED};
        pub use crate::peer::frame::{
            Along, BATCH_COUNT_MAX, Execute, FRAMING_BYTES, Frame, FrameError as Garbled, HEAD_BYTES, Head, Kind, OpenBatch,
            Put, PutDone, Stamp, VALUE_BYTES_SLACK, element_bytes, read_element, read_execute, read_key, read_lacking,
            read_replica, read_version, write, write_execute, write_key, write_lacking, write_replica, write_reply,
            write_version,
        };
    }
}
pub mod engine {
    pub use crate::engine::Invalidated as Change;
}
pub mod latency {
    pub use crate::latency::Protocol as Door;
}
pub mod limits {
    pub use crate::limits::{
        MESH_BYTES_PER_CORE as LINKS_BYTES_PER_CORE, QUEUE_BYTES_MAX as LINK_BYTES_MAX, QUEUE_BYTES_MIN as LINK_BYTES_MIN,
    };
}
pub mod node {
    pub mod admin {
        #[cfg(feature = "admin")]
        pub mod actions {
            pub use crate::node::admin::api::actions::*;
            pub use crate::node::control::ControlHandle as Ways;
        }
        #[cfg(feature = "admin")]
        pub mod clients {
            pub use crate::node::admin::api::clients::*;
        }
        #[cfg(feature = "admin")]
        pub mod events {
            pub use crate::node::admin::api::events::*;
        }
        #[cfg(feature = "admin")]
        pub mod exporter {
            pub use crate::node::admin::metrics::exporter::*;
        }
        pub mod facts {
            pub use crate::node::statistics::*;
        }
        #[cfg(feature = "admin")]
        pub mod families {
            pub use crate::node::admin::metrics::families::*;
        }
        #[cfg(feature = "admin")]
        pub mod items {
            pub use crate::node::admin::api::items::*;
        }
        #[cfg(feature = "admin")]
        pub mod metrics {
            pub use crate::node::control::figures::resident_bytes;
        }
        #[cfg(feature = "admin")]
        pub mod others {
            pub use crate::node::admin::api::peers::*;
        }
        pub mod overview {
            pub use crate::node::statistics::overview::*;
        }
        pub mod peer_questions {
            pub use crate::node::rpc_server::*;
        }
        #[cfg(feature = "admin")]
        pub mod places {
            pub use crate::node::admin::permits::{Permit as Place, Permits as Places};
        }
    }
    pub mod budget {
        pub use crate::node::start::budget::Budget;
    }
    pub mod channels {
        pub use crate::node::redis::pubsub::{heard, start};
    }
    pub mod control {
        pub use crate::node::control_thread::Control;
        pub mod exchange {
            pub use crate::node::control::rpc::*;
        }
    }
    pub mod exchange {
        pub use crate::node::control::rpc::{BUSY, Caller, NO_NODE, PATIENCE, PeerReply as Answer, at_once};
    }
    pub mod gossip {
        pub use crate::node::ring::gossip::{GossipConfig as Begin, Handle, Notice, Seen};
    }
    pub mod host {
        pub use crate::node::start::host::{Finding, Machine, Needs, State, Write, check, hint};
    }
    pub mod joining {
        #[cfg(not(test))]
        pub use crate::node::ring::joining::begin;
        pub use crate::node::ring::joining::{JoinedTable as Begun, own_address};
    }
    #[cfg(feature = "program")]
    pub mod log_lines {
        pub use crate::node::start::log_lines::{LogLines, flush, start};
    }
    pub mod members {
        pub use crate::node::ring::members::{
            FILE_NAME, LogLine, Members, MembersConfig as Begin, OnStatus, RingState as Published, read_file, save,
        };
    }
    pub mod memcached_compat {
        pub use crate::node::memcached::tuning::{CLASS_MAX, Crawl, crawl, number, tune, words};
    }
    pub mod names {
        pub use crate::node::control::resolver::start;
    }
    #[cfg(feature = "program")]
    pub mod operator {
        pub use crate::node::tools::operator::{Done, run};
    }
    pub mod options {
        pub use crate::node::options::IoChoice as EngineChoice;
    }
    pub mod orders {
        pub use crate::node::ring::orders::Outcome;
    }
    pub mod preflight {
        pub use crate::node::start::preflight::{
            assign_cpus, choose_io as choose_engine, choose_io, cpus_count, descriptors_max, raise_limits, start_failure,
        };
    }
    pub mod preview {
        pub use crate::node::ring::preview::{NodeMoves, Owners, Preview, of};
    }
    pub mod process {
        pub use crate::node::start::process::{Parent, clean_up, clean_up_unstarted, prepare, start_again, write_port_file};
    }
    pub mod redis {
        pub use crate::node::redis::RedisState as Door;
        pub mod access {
            pub use crate::node::redis::server::access::{Access, of, tips};
        }
        pub mod channels {
            pub use crate::node::redis::pubsub::*;
        }
        pub mod clients {
            pub use crate::compat::signatures::{
                clients_answer as answer, clients_names as names, clients_tracking as tracking, clients_unblock as unblock,
                clients_waiting as waiting,
            };
            pub use crate::node::redis::server::clients::pause;
        }
        pub mod commands {
            pub use crate::compat::signatures::commands_answer as answer;
            pub use crate::node::redis::server::commands::{help, info};
        }
        pub mod config {
            pub use crate::compat::signatures::{config_answer as answer, config_policy as policy};
            pub use crate::node::redis::server::config::Parameters;
        }
        pub mod info {
            pub use crate::compat::signatures::{copies_elsewhere, info, memory};
            pub use crate::node::redis::server::info::Pace;
        }
        pub mod keyspace {
            pub use crate::compat::signatures::is_about_keys;
            pub use crate::node::redis::keyspace::Matches as Found;
        }
        pub mod sample {
            pub use crate::compat::signatures::may_be_long;
        }
        pub mod slow {
            pub use crate::compat::signatures::{slow_answer as answer, slow_commands as commands};
        }
        pub mod transactions {
            pub use crate::node::redis::txn::*;
        }
    }
    pub mod secret {
        pub use crate::node::ring::secret::{read, read_file};
    }
    pub mod signals {
        pub use crate::node::start::signals::{block, raise, wait, wait_at_most};
    }
    pub mod sockets {
        pub use crate::node::control::sockets::{figures, list};
    }
    pub mod stats {
        pub use crate::node::control::figures::{CoreFigures, Lines, ProcessFigures, since, totals};
        pub use crate::node::control::sockets::SocketFigures;
        pub use crate::node::memcached::stats::{
            ConnFigures, cachedump_line, connections, conns, general, items, metadump_line, mgdump_line, prefixes, settings,
            shards, slabs, uri_encode,
        };
    }
    pub mod status {
        pub use crate::node::ring::status::{ChangeNow, NodeNow, Status};
    }
    pub mod survey {
        pub use crate::node::ring::survey::{Blocker, Last, NodeFigures, Owed, PATIENCE, Survey, Transfer, own};
    }
    #[cfg(feature = "admin")]
    pub mod telling {
        pub use crate::node::rpc_server::start;
    }
    pub mod together {
        pub use crate::node::redis::txn::{GONE, start};
        pub mod ring {
            pub use crate::node::redis::txn::ring::{CrossNode, REFUSED, have_one_owner, keep, send, take};
        }
    }
    #[cfg(feature = "program")]
    pub mod top {
        pub use crate::node::tools::top::run;
    }
    pub mod tracking {
        pub use crate::node::redis::tracking::KEYS_MAX;
    }
    pub mod tune {
        pub use crate::node::memcached::tuning::{CLASS_MAX, Crawl, crawl, number, tune, words};
    }
    pub mod waits {
        pub use crate::node::ring::settle_waiters::Waits;
    }
    pub mod watch {
        pub use crate::node::control::figures::WatchFigures;
        pub use crate::node::memcached::watch::{Refused, Watching, kinds};
    }
    pub mod words {
        pub use crate::node::control::units::{bytes, duration, grouped, short_time};
    }
}
pub mod observe {
    pub use crate::observe::ItemBefore as Glance;
    pub mod events {
        pub use crate::observe::events::Lookup as Found;
    }
}
pub mod peer {
    pub mod frame {
        pub use crate::compat::flags::{
            FLAG_APART, FLAG_AUTHORITATIVE, FLAG_CLEAN, FLAG_DROPPED, FLAG_FOLLOWS, FLAG_GAVE_ALL, FLAG_MORE, FLAG_OVERTAKEN,
            FLAG_PASSED_ON, FLAG_REPEATED, FLAG_SETTLED, FLAG_SYNCED, FLAG_WHOLE, PART_FIRST, PART_LAST,
        };
    }
}
pub mod protocol {
    pub use crate::protocol::Protocols as Doors;
}
pub mod ring {
    pub use crate::placement::{
        Assignment, LOG_FRACTION_BITS, LOG2, Layout, MEMBERS_MAX, Member, Move, Moves, NAME_BYTES_MAX, NodeId, NodeIndex,
        Owners, OwnersCache, PARTITIONS_COUNT, REDUNDANCY_MAX, Ranking, Ring, RingError, ViewId, WEIGHT_MAX, moved,
    };
}
pub mod runtime {
    pub use crate::runtime::IoBackend as Engine;
    pub mod backlog {
        pub use crate::runtime::io::backlog::*;
    }
    pub mod board {
        pub use crate::runtime::core::stats::Publisher;
        pub use crate::runtime::shared::stats::*;
    }
    pub mod bridge {
        pub use crate::runtime::core::cluster::*;
    }
    pub mod client {
        pub use crate::runtime::connection::redis::identity::*;
    }
    pub mod clock {
        pub use crate::runtime::os::clock::*;
    }
    pub mod context {
        pub use crate::runtime::mesh::{CorePeer, Mesh as Links};
        pub use crate::runtime::shared::{AWAKE, CoreState, Shared, WAITING};
    }
    pub mod core {
        pub use crate::runtime::core::CoreDeps as Parts;
    }
    pub mod link {
        pub use crate::runtime::mesh::queue::{Consumer, Producer, RECORD_HEAD_BYTES, queue};
    }
    pub mod listener {
        pub use crate::runtime::io::listener::*;
        pub use crate::runtime::shared::services::FULL;
    }
    pub mod listening {
        pub use crate::runtime::connection::redis::pubsub::*;
    }
    pub mod message {
        pub use crate::runtime::mesh::record::{ReplyBytes, Request};
    }
    pub mod nodes {
        pub use crate::runtime::core::cluster::{Bridge as Nodes, Resolve};
    }
    pub mod park {
        pub use crate::runtime::os::doorbell::*;
    }
    pub mod peer {
        pub use crate::peer::frame::value_bytes_max;
        pub use crate::runtime::connection::peer::{Peer, PeerSetup};
    }
    pub mod peer_socket {
        pub use crate::runtime::connection::peer::*;
    }
    pub mod pump {
        pub use crate::runtime::io::event_loop::*;
    }
    pub mod receiving {
        pub use crate::runtime::connection::large_value::*;
    }
    pub mod replies {
        pub use crate::runtime::connection::replies::*;
        pub use crate::runtime::context::Sent;
    }
    pub mod ring {
        pub use crate::limits::RECEIVE_BUFFER_BYTES as BUFFER_BYTES;
        pub use crate::runtime::os::uring::{BUFFER_GROUP, Buffers, Completion, Kind, Mark, Uring as Ring};
    }
    pub mod service {
        pub use crate::runtime::shared::services::*;
    }
    pub mod streams {
        pub use crate::runtime::io::event_loop::streams::*;
    }
    pub mod sys {
        pub use crate::runtime::os::sys::ring_doorbell as ring;
        pub use crate::runtime::os::sys::*;
    }
    pub mod tracking {
        pub use crate::runtime::connection::redis::tracking::*;
        pub use crate::runtime::shared::requests::Tracking;
    }
    pub mod transaction {
        pub use crate::runtime::connection::redis::txn::*;
    }
    pub mod uring {
        pub use crate::runtime::os::uring::*;
    }
}
pub mod shard {
    pub use crate::routing::Ticket;
    pub mod handoff {
        pub use crate::cluster::handoff::{Handoff, TICK_MS};
    }
    pub mod peers {
        pub use crate::cluster::links::{Link, LinkId, LinkState as State, Node, Reach};
    }
    pub mod ringed {
        pub use crate::cluster::{Ack, ClusterOptions as RingOptions, Figures, Mistake, Origin, PeerRequest};
    }
    #[cfg(feature = "planted_faults")]
    pub mod simulated_loads {
        pub use crate::shard::upstream::simulated::*;
    }
}
pub mod storage {
    pub use crate::disk::*;
}
pub mod time {
    pub use crate::time::Timestamp as Instant;
}
pub mod types {
    pub mod collection {
        pub mod changes {
            pub use crate::types::collection::changes::Action as Deed;
        }
        pub mod sequence {
            pub use crate::types::collection::sequence::Position as Place;
        }
        pub mod table {
            pub use crate::types::collection::table::Address as Place;
        }
        pub mod words {
            pub use crate::types::collection::arguments::{Several, bounds, count, patience_ms, range};
        }
    }
    pub mod holding {
        pub use crate::txn::*;
    }
    pub mod kit {
        pub use crate::types::type_laws::{Bench, Met, Words, check, check_footprint, large_forms};
    }
    pub mod passing {
        pub use crate::types::transfer::{SPECS, read, write};
    }
    pub mod several {
        pub use crate::txn::optimistic::*;
    }
}
