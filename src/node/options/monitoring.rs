//! The options through which a platform watches a node: `--probe_port` and `--log_format`.
//!
//! Lives here: their values. Not here: names and bounds (`table`), their effect (`admin::probes`, `start::log_lines`).

use super::mistakes::{Mistake, conflict};
use super::values::Values;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["probe_port", "log_format"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MonitoringOptions {
    pub probe_port: Option<u16>,
    pub log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    /// One object a line.
    Json,
}

impl MonitoringOptions {
    pub(super) fn checked(values: &Values<'_>, options: &super::Options) -> Result<Self, Mistake> {
        let probe_port = Some(values.number("probe_port") as u16).filter(|port| *port != 0);
        // Listeners share their ports (SO_REUSEPORT), so the kernel would deal connections between both instead of refusing.
        let is_taken = |port: &u16| {
            options.addresses.iter().any(|address| address.port() == *port)
                || options.is_shard_port(*port)
                || ["redis_port", "tls_port"].iter().any(|name| values.number(name) == u64::from(*port))
                || (options.admin.port_given && options.admin.address.port() == *port)
        };
        if let Some(port) = probe_port.filter(is_taken) {
            return conflict(
                &["probe_port"],
                format!("option --probe_port {port} is another port of this node; choose a free one."),
            );
        }
        Ok(Self { probe_port, log_format: [LogFormat::Text, LogFormat::Json][values.number("log_format") as usize] })
    }

    /// The options with their values, for `stats settings`.
    pub(super) fn settings(&self) -> [(&'static str, String); 2] {
        let format = if self.log_format == LogFormat::Json { "json" } else { "text" };
        [("probe_port", self.probe_port.unwrap_or(0).to_string()), ("log_format", format.into())]
    }
}
