//! Paths that earlier releases made public, and the items that they lead to today.
//!
//! The modules below mirror the old tree. A module of today takes its share with `old_paths!(its::path)`; a real submodule wins over a mirrored
//! one of the same name. Old paths are left out of the documentation, and out of the build for unit tests, so the library cannot use them.
//!
//! Lives here: re-exports. Not here: the list of promised paths (`tests/released`).

pub mod node {
    pub mod budget {
        pub use crate::node::start::budget::Budget;
    }
    pub mod exchange {
        pub use crate::node::control::exchange::{Answer, BUSY, Caller, NO_NODE, PATIENCE, at_once};
    }
    pub mod host {
        pub use crate::node::start::host::{Finding, Machine, Needs, State, Write, check, hint};
    }
    pub mod log_lines {
        pub use crate::node::start::log_lines::{LogLines, flush, start};
    }
    pub mod names {
        pub use crate::node::control::resolver::start;
    }
    pub mod preflight {
        pub use crate::node::start::preflight::{
            assign_cpus, choose_io, cpus_count, descriptors_max, raise_limits, start_failure,
        };
    }
    pub mod process {
        pub use crate::node::start::process::{Parent, clean_up, clean_up_unstarted, prepare, start_again, write_port_file};
    }
    pub mod signals {
        pub use crate::node::start::signals::{block, raise, wait, wait_at_most};
    }
    pub mod sockets {
        pub use crate::node::control::sockets::{figures, list};
    }
    pub mod words {
        pub use crate::node::control::units::{bytes, duration, grouped, short_time};
    }
}
