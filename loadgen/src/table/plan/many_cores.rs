//! The sections for servers with several threads. Each has its rows once for every number of `--cores`.

use super::{Contents, DEPTHS, IN_FLIGHT_BYTES_MAX, Plan, ROOMY, Shape, at_depths, only};
use crate::crossing::Crossing;
use crate::doors::Protocol;
use crate::report::plot::size;
use crate::table::layout::Layout;
use crate::table::programs::Role::{self, Earlier, Memcached, Pbcache, Valkey};
use crate::table::rows::{Cell, Row};
use crate::work::keys::Distribution;
use crate::work::mix::Kind;

impl Plan<'_> {
    pub(super) fn threads(&self) -> Contents {
        let text = "The default load from ordinary clients on one port, beside `memcached -t` with as many threads.";
        self.for_each_count(text, |shape| at_depths(&self.wide_row("get and set", &TEXT_ROLES, shape), &DEPTHS))
    }

    pub(super) fn io_threads(&self) -> Contents {
        let text = "The default load in RESP, beside Valkey with as many `io-threads`. Valkey uses them only under enough load:\n\
                    see its busiest thread. Then they poll for work, which counts as CPU time; on shared CPUs they also\n\
                    keep its main thread waiting.";
        self.for_each_count(text, |shape| at_depths(&self.wide_row("GET and SET", &RESP_ROLES, in_resp(shape)), &DEPTHS))
    }

    pub(super) fn latency(&self) -> Contents {
        let text = "An open loop with Poisson arrivals. All servers of a row get a tenth of the rate at which pbcache is saturated with\n\
                    1 in flight. Latency counts from the time at which a request was due, so it includes the client's lateness.";
        self.for_each_count(text, |shape| {
            let mut rows = vec![self.wide_row("get and set", &TEXT_ROLES, shape)];
            rows.extend(self.programs.get(Valkey).map(|_| self.wide_row("GET and SET", &RESP_ROLES, in_resp(shape))));
            rows.into_iter().map(|row| Row { load_share: Some(0.1), ..row }).collect()
        })
    }

    pub(super) fn skew(&self) -> Contents {
        let text = "Rows with one hot key have 48 connections for every 50 of the others. The client has one set of a key\n\
                    in flight at most and sends gets in place of further ones, so popular keys get less than 10 % sets.";
        self.for_each_count(text, |shape| {
            let row = |name, distribution| Row { distribution, ..self.wide_row(name, &TEXT_ROLES, shape) };
            let hot = |name| Row { connections: self.connections_for(48, shape), ..row(name, ONE_KEY) };
            let rows = [
                row("uniform", Distribution::Uniform),
                row("zipf 0.99", Distribution::Zipf { alpha: 0.99 }),
                Row { mix: only(Kind::Get), ..hot("one hot key, gets alone") },
                hot("one hot key, get and set"),
            ];
            rows.iter().flat_map(|row| at_depths(row, &[1, 16])).collect()
        })
    }

    pub(super) fn long_gets(&self) -> Contents {
        let text = format!(
            "Gets alone. Long values have 1,000 keys, and fewer connections where 50 would have more than {} in flight.",
            size(IN_FLIGHT_BYTES_MAX.into())
        );
        self.for_each_count(&text, |shape| {
            let gets = |name: &str, shape| Row { mix: only(Kind::Get), ..self.wide_row(name, &TEXT_ROLES, shape) };
            let mut rows = vec![Row { multi_get: 100, ..gets("get of 100 keys", shape) }];
            for value_bytes in [16 << 10, 64 << 10, 256 << 10, 1 << 20] {
                let shape = Shape { keys: 1000, value_bytes, options: "-c 4096 -I 2m", ..shape };
                let row = gets(&format!("get {}", size(value_bytes.into())), shape);
                rows.extend([1, 4].map(|depth| {
                    let connections = self.connections_for((IN_FLIGHT_BYTES_MAX / value_bytes / depth).min(50), shape);
                    Row { depth, connections, ..row.clone() }
                }));
            }
            rows
        })
    }

    pub(super) fn crossing(&self) -> Contents {
        let text = "One node with `--shard_ports`, whose clients pick keys by core: none, or 7 of 8, belong to another core than the\n\
                    connection's. Threads and CPUs are the same, so the ratio is the cost of crossing alone. memcached has one port.";
        self.for_each_count(text, |shape| {
            if shape.cores == 1 {
                return Vec::new();
            }
            let by_core = |role, name: &str, get, set| {
                let cells = self.wide_cells(&[role], Shape { options: "-c 4096 --shard_ports {shard_ports}", ..shape });
                let name = |cell: &Cell| if role == Pbcache { name.into() } else { format!("{}, {name}", cell.name) };
                Vec::from_iter(cells.into_iter().map(|cell| Cell {
                    name: name(&cell),
                    crossing: Some(Crossing { get, set }),
                    ..cell
                }))
            };
            let both = [by_core(Pbcache, "none cross", 0.0, 0.0), by_core(Pbcache, "7 of 8 cross", 0.875, 0.875)].concat();
            let earlier = by_core(Earlier, "none cross", 0.0, 0.0);
            let of_mix = [by_core(Pbcache, "only sets cross", 0.0, 0.875), self.wide_cells(&[Memcached], shape)].concat();
            let row = |name| Row { cells: [&both[..], &earlier].concat(), ..self.wide_row(name, &[], shape) };
            let mixed = Row { cells: [&both[..], &of_mix, &earlier].concat(), ..row("get and set") };
            let mut rows = at_depths(&mixed, &DEPTHS);
            rows.extend(at_depths(&Row { mix: only(Kind::Get), ..row("gets alone") }, &DEPTHS));
            rows.push(Row { mix: only(Kind::Get), multi_get: 100, ..row("get of 100 keys") });
            rows.push(Row { mix: only(Kind::Set), depth: 100, ..row("sets alone") });
            rows
        })
    }

    /// The rows for each number of cores, and the text with a line on the CPUs of each.
    fn for_each_count(&self, text: &str, rows: impl Fn(Shape) -> Vec<Row>) -> Contents {
        let mut text = format!("{text}\nCPU time is that of all threads, with `-m {}`.\n", ROOMY.memory_mib);
        let mut all = Vec::new();
        for (index, &cores) in self.cores_counts.iter().enumerate() {
            if self.cores_counts[..index].contains(&cores) {
                continue;
            }
            let shape = Shape { cores: cores.into(), options: "-c 4096", ..ROOMY };
            let (connections, layout) = (self.connections_for(50, shape), Layout::new(shape.cores, &self.cpus).words());
            text += &format!("\n- {}: {connections} connections; {layout}.", cores_words(shape));
            all.extend(rows(shape));
        }
        (text, all)
    }

    /// The default load, for servers with the cores of this shape.
    fn wide_row(&self, name: &str, roles: &[Role], shape: Shape) -> Row {
        let row = self.row(&format!("{}, {name}", cores_words(shape)), self.wide_cells(roles, shape));
        Row { connections: self.connections_for(50, shape), ..row }
    }

    fn wide_cells(&self, roles: &[Role], shape: Shape) -> Vec<Cell> {
        let mut cells = self.cells(roles, shape);
        for cell in &mut cells {
            cell.setup.layout = Some(Layout::new(shape.cores, &self.cpus));
            if cell.role == Valkey {
                cell.setup.command += &format!(" --io-threads {}", shape.cores);
            }
        }
        cells
    }

    /// `count` for every eight cores, and also in a trial one for each core.
    fn connections_for(&self, count: u32, shape: Shape) -> u32 {
        let cores = shape.cores as u32;
        (count * cores.div_ceil(8)).div_ceil(self.shrink).max(cores)
    }
}

fn in_resp(shape: Shape) -> Shape {
    Shape { protocol: Protocol::Resp, ..shape }
}

fn cores_words(shape: Shape) -> String {
    if shape.cores == 1 { "1 core".into() } else { format!("{} cores", shape.cores) }
}

const TEXT_ROLES: [Role; 3] = [Pbcache, Memcached, Earlier];
const RESP_ROLES: [Role; 3] = [Pbcache, Valkey, Earlier];
/// A hot spot has one key at least.
const ONE_KEY: Distribution = Distribution::Hotspot { keys: 0.0, requests: 1.0 };
