//! The I/O backend on which the cores of a node run.
//!
//! Lives here: its names. Not here: the choice (`node::start::preflight`), the backends themselves (`io`).

/// The successor of the public `IoBackend`, which cannot get another variant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Backend {
    /// The event loop on its own io_uring, in a glommio executor.
    #[default]
    Uring,
    /// The same event loop on epoll, without glommio.
    Epoll,
    /// As `Epoll`, under the name that `--io streams` has in statistics.
    Streams,
}

impl Backend {
    /// The word of `--io`, as statistics show it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Uring => "pump",
            Self::Epoll => "epoll",
            Self::Streams => "streams",
        }
    }

    pub fn is_on_epoll(self) -> bool {
        self != Self::Uring
    }

    /// The kernel's interface.
    pub fn interface(self) -> &'static str {
        if self.is_on_epoll() { "epoll" } else { "io_uring" }
    }
}
