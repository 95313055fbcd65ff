//! TLS at the start of a node.
//!
//! Lives here: the order of its steps. Not here: what they do (`runtime::tls`), which addresses there are (`listeners`).

use std::sync::Arc;

use crossbeam_channel::Sender;

use super::{StartError, listeners, signals};
use crate::node::options::Options;
use crate::node::options::tls::TlsOptions;
use crate::runtime::core::ToCore;
use crate::runtime::io::tls_acceptor;
use crate::runtime::shared::Shared;
use crate::runtime::tls::Mode;
use crate::runtime::tls::certificates::Certificates;
use crate::runtime::tls::nodes::ClusterTls;

/// The options of TLS with the files that they name.
pub(in crate::node) struct Prepared {
    options: TlsOptions,
    certificates: Option<Arc<Certificates>>,
}

impl Prepared {
    /// Reads the files, before any other node is called. A predecessor still serves if one of them is wrong.
    pub fn load(options: &TlsOptions) -> Result<Self, StartError> {
        let settings = &options.settings;
        let is_used = settings.mode != Mode::Off || settings.port.is_some() || settings.is_for_admin;
        let certificates = is_used.then(|| Certificates::load(settings)).transpose().map_err(StartError)?;
        Ok(Self { options: options.clone(), certificates })
    }

    /// Sets the key of `--second_secret_file`.
    pub fn with_second_key(mut self, key: Option<[u8; 32]>) -> Self {
        self.options.settings.second_key = key;
        self
    }

    /// The rule for calls to other nodes during the start. After `configure`, the node's threads read it from `Shared`.
    pub fn between_nodes(&self) -> ClusterTls {
        ClusterTls::of(&self.options.settings)
    }

    /// The certificate of the admin listener, if that speaks TLS.
    pub fn of_admin(&self) -> Option<Arc<Certificates>> {
        self.certificates.clone().filter(|_| self.options.settings.is_for_admin)
    }

    /// Tells the cores the rule of each listener, before they listen. Returns the line that tells where the node listens.
    pub fn configure(self, shared: &Shared, options: &Options) -> String {
        let announcement = listeners::announcement(options, &self.options, shared.services.sentinel.port());
        let rules = listeners::tls_rules(options, &self.options, shared.services.sentinel.port());
        if let Some(certificates) =
            self.certificates.as_ref().filter(|_| !shared.services.embedding.is_embedded).map(Arc::downgrade)
        {
            // A failure is logged.
            signals::on_hangup(move || drop(certificates.upgrade().map(|certificates| certificates.refresh())));
        }
        shared.services.tls.configure(self.options.settings, self.certificates, rules, options.cores);
        announcement
    }
}

/// Starts the threads for handshakes.
pub(in crate::node) fn start(shared: &Arc<Shared>, inboxes: &[Sender<ToCore>]) -> Result<(), StartError> {
    tls_acceptor::start(shared, inboxes).map_err(StartError::no_thread)
}
