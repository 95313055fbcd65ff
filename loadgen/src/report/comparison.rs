//! The figures of `compare`: a sample for each load, server and round, and their medians and ratios.

use std::collections::BTreeMap;

use serde::Serialize;

use super::Context;

/// Several servers, the same work.
#[derive(Serialize)]
pub struct Comparison {
    /// How and where.
    pub context: Context,
    /// The servers' command lines.
    pub commands: Vec<String>,
    /// The parameter that the rows differ in, if it is one.
    pub over: Option<String>,
    /// One load each.
    pub rows: Vec<ComparisonRow>,
    /// Faults of all servers.
    pub faults: BTreeMap<String, u64>,
}

/// One load of a comparison.
#[derive(Serialize)]
pub struct ComparisonRow {
    /// The load in words.
    pub name: String,
    /// The parameter's value.
    pub x: f64,
    /// One per server.
    pub columns: Vec<Column>,
}

/// The samples of one server in one row.
#[derive(Serialize)]
pub struct Column {
    /// The server's name.
    pub name: String,
    /// One per round.
    pub samples: Vec<Sample>,
    /// Why the samples are not to be compared: the server did not do the work.
    pub invalid: Option<String>,
}

/// A figure of a sample.
pub type Figure = fn(&Sample) -> f64;

/// The measurements of one server in one round.
#[derive(Clone, Debug, Serialize)]
pub struct Sample {
    /// Requests per second of wall time.
    pub rate: f64,
    /// CPU time of the server per request, in microseconds.
    pub server_cpu_us: f64,
    /// CPU time of the server by wall time, 1 is one CPU.
    pub server_busy: f64,
    /// CPU time of the client per request, in microseconds.
    pub client_cpu_us: f64,
    /// CPU time of the client by wall time.
    pub client_busy: f64,
    /// Requests per turn of the client.
    pub batch: f64,
    /// Median latency, in microseconds.
    pub p50_us: f64,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: f64,
    /// Found keys among keys asked for.
    pub hit_ratio: Option<f64>,
    /// Resident memory of the server, in bytes.
    pub resident_bytes: u64,
    /// Growth of the resident memory since before any key was stored, per item that the server says it holds.
    pub bytes_per_item: Option<f64>,
    /// Share of the requests that were refused.
    pub refused: f64,
    /// Share of the requests that got no answer.
    pub unanswered: f64,
    /// Times that a thread of the server gave up its CPU to wait, per request.
    pub sleeps: f64,
    /// Entries that the server submitted to its io_urings, per request; `None` if it has no io_uring.
    pub submissions: Option<f64>,
    /// The busiest thread's share of the server's CPU time.
    pub busiest_share: f64,
    /// Open loop: 99th percentile of the time by which the client sent late, in microseconds. It is a part of the latency.
    pub late_p99_us: Option<f64>,
}

impl Column {
    /// Lowest, median and highest of a figure.
    pub fn spread(&self, figure: Figure) -> (f64, f64, f64) {
        spread(self.samples.iter().map(figure).collect())
    }

    /// Median of the rounds' ratios to another server. A machine that changes its speed between rounds moves the medians of two
    /// servers apart, but hardly a ratio within one round. Not a number where one of them is invalid.
    pub fn ratio(&self, other: &Self, figure: Figure) -> f64 {
        if self.invalid.is_some() || other.invalid.is_some() {
            return f64::NAN;
        }
        let pairs = self.samples.iter().zip(&other.samples);
        spread(pairs.map(|(own, others)| figure(own) / figure(others)).collect()).1
    }
}

/// Lowest, median and highest.
pub fn spread(mut values: Vec<f64>) -> (f64, f64, f64) {
    values.retain(|value| !value.is_nan());
    values.sort_by(f64::total_cmp);
    match values[..] {
        [] => (f64::NAN, f64::NAN, f64::NAN),
        [first, ..] => (first, values[values.len() / 2], values[values.len() - 1]),
    }
}
