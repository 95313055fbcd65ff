//! One row of a feature's statistics. `stats`, INFO and `/metrics` all read the same rows, so their values cannot differ.
//!
//! Lives here: the row, and its line in `stats` and INFO. Not here: the tables (one for each feature), the counters of requests
//! (`metrics`), the output for Prometheus (`node::admin::metrics::families`).

/// A statistic with its present value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Statistic {
    /// Without the prefix of an output. A name that ends in `_us` or `_ms` is shown in seconds by `/metrics`.
    pub name: &'static str,
    /// The name in `/metrics`, without its prefix.
    pub metric: &'static str,
    /// The label that tells this row from others of the same metric.
    pub label: Option<Label>,
    /// The value only rises.
    pub is_counter: bool,
    pub help: &'static str,
    pub value: u64,
}

/// A label of a sample in `/metrics`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Label {
    pub name: &'static str,
    pub value: &'static str,
}

impl Statistic {
    /// The name behind `prefix`, and the value.
    pub fn line(self, prefix: &str) -> (String, String) {
        (format!("{prefix}{}", self.name), self.value.to_string())
    }

    /// Gives the row another name in `/metrics`. Only for rows that were released under two names.
    pub fn exported_as(self, metric: &'static str) -> Self {
        Self { metric, ..self }
    }

    /// Gives the row a label in `/metrics`, so that it can share its metric with other rows.
    pub fn labelled(self, name: &'static str, value: &'static str) -> Self {
        Self { label: Some(Label { name, value }), ..self }
    }
}

pub(crate) fn gauge(name: &'static str, help: &'static str, value: u64) -> Statistic {
    Statistic { name, metric: name, label: None, is_counter: false, help, value }
}

pub(crate) fn counter(name: &'static str, help: &'static str, value: u64) -> Statistic {
    Statistic { is_counter: true, ..gauge(name, help, value) }
}
