//! The shape of a table: a section has rows, a row is one load, and a cell is one server under that load.
//!
//! Every figure is a cost, and every ratio is taken round by round against the first cell of the row.

use serde::Serialize;

use super::layout::Layout;
use super::programs::{Guard, Role};
use crate::crossing::Crossing;
use crate::doors::Protocol;
use crate::options::SectionName;
use crate::report::comparison::{Figure, Sample, spread};
use crate::work::keys::Distribution;
use crate::work::mix::{Kind, Mix};

/// Rows that share a table. A row need not have a cell in every column.
#[derive(Serialize)]
pub struct Section {
    pub name: SectionName,
    pub title: &'static str,
    /// The load, in words.
    pub text: String,
    pub rows: Vec<Row>,
}

/// One load. Neighbouring rows of the same name share a line of the page.
#[derive(Clone, Serialize)]
pub struct Row {
    pub name: String,
    pub connections: u32,
    /// Requests in flight per connection.
    pub depth: u32,
    #[serde(skip)]
    pub mix: Mix,
    pub multi_get: u16,
    pub distribution: Distribution,
    /// Open loop: the rate of all cells, as a share of the first cell's rate in a closed loop.
    pub load_share: Option<f64>,
    pub cost: Cost,
    pub cells: Vec<Cell>,
}

/// The figure that a row compares.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cost {
    /// CPU time per request.
    RequestNs,
    /// Resident memory of a full server per item that it holds.
    ItemBytes,
    /// Resident memory.
    ProcessMib,
}

/// One server in one row.
#[derive(Clone, Serialize)]
pub struct Cell {
    /// The heading of its column.
    pub name: String,
    #[serde(skip)]
    pub role: Role,
    /// Its column is turned over: it tells how far the first cell is above this one.
    #[serde(skip)]
    pub is_floor: bool,
    pub setup: Setup,
    pub protocol: Protocol,
    /// The client uses the ports of the cores, and picks keys by core.
    pub crossing: Option<Crossing>,
    /// One per round.
    pub samples: Vec<Sample>,
    /// Why the cell has no figure.
    pub invalid: Option<String>,
}

/// Servers and their contents. Cells with equal setups, in one row or in successive rows, share the processes.
#[derive(Clone, PartialEq, Serialize)]
pub struct Setup {
    pub command: String,
    pub guard: Guard,
    pub cores: usize,
    /// Without one, the client has one thread on the second CPU, and the servers take the other CPUs first.
    pub layout: Option<Layout>,
    /// More than one form a ring.
    pub nodes: usize,
    pub keys: u32,
    pub value_bytes: u32,
    /// The command whose items, fields or collections are stored first.
    #[serde(skip)]
    pub stored: Kind,
}

impl Row {
    pub fn uses(&self, setup: &Setup) -> bool {
        self.cells.iter().any(|cell| cell.setup == *setup)
    }

    /// The median cost of a cell; not a number if it is invalid.
    pub fn median(&self, cell: &Cell) -> f64 {
        spread(self.costs(cell).collect()).1
    }

    /// Least, median and greatest of a cell's costs over those of the first cell; not numbers if either is invalid.
    pub fn ratios(&self, cell: &Cell) -> (f64, f64, f64) {
        spread(self.costs(cell).zip(self.costs(&self.cells[0])).map(|(own, first)| own / first).collect())
    }

    fn costs(&self, cell: &Cell) -> impl Iterator<Item = f64> {
        cell.samples.iter().filter(|_| cell.invalid.is_none()).map(|sample| match self.cost {
            Cost::RequestNs => sample.server_cpu_us * 1e3,
            Cost::ItemBytes => sample.resident_bytes as f64 / sample.hit_ratio.unwrap_or(f64::NAN) / f64::from(cell.setup.keys),
            Cost::ProcessMib => sample.resident_bytes as f64 / f64::from(1 << 20),
        })
    }
}

impl Cell {
    /// The median of a figure; not a number if the cell is invalid or lacks the figure.
    pub fn median(&self, figure: Figure) -> f64 {
        spread(self.samples.iter().filter(|_| self.invalid.is_none()).map(figure).collect()).1
    }
}

impl Cost {
    pub fn unit(self) -> &'static str {
        match self {
            Cost::RequestNs => "ns",
            Cost::ItemBytes => "B",
            Cost::ProcessMib => "MiB",
        }
    }
}
