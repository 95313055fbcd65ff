//! The sections of a table: their loads, their servers, and the words that describe them. Starts nothing.

mod many_cores;

use clap::ValueEnum;

use super::layout;
use super::programs::Role::{self, Earlier, Echo, Memcached, Pbcache, Redis, Valkey};
use super::programs::{Guard, Program, Programs};
use super::rows::{Cell, Cost, Row, Section, Setup};
use super::secrets::Secrets;
use crate::doors::Protocol;
use crate::options::{SectionName, TableOptions};
use crate::report::plot::{grouped, size};
use crate::work::keys::Distribution;
use crate::work::mix::{Kind, Mix};

/// The chosen sections, not yet measured.
pub fn sections(options: &TableOptions, programs: &Programs, secrets: &Secrets) -> Vec<Section> {
    let plan = Plan { programs, secrets, shrink: options.shrink, cores_counts: &options.cores, cpus: layout::cpus() };
    let section = |&name| {
        let (title, (text, rows)) = match name {
            SectionName::Small => ("Small values", plan.small()),
            SectionName::Protocols => ("Protocols", plan.protocols()),
            SectionName::Commands => ("Redis commands", plan.commands()),
            SectionName::Large => ("Large values", plan.large()),
            SectionName::Keys => ("Many keys", plan.keys()),
            SectionName::Connections => ("Connections", plan.connections()),
            SectionName::Cores => ("Two cores", plan.cores()),
            SectionName::Ring => ("The ring", plan.ring()),
            SectionName::Memory => ("Memory", plan.memory()),
            SectionName::Scripts => ("Scripts and streams", plan.scripts()),
            SectionName::Tls => ("TLS", plan.tls()),
            SectionName::Rights => ("Rights", plan.rights()),
            SectionName::Threads => ("Several cores", plan.threads()),
            SectionName::IoThreads => ("Several cores in RESP", plan.io_threads()),
            SectionName::Latency => ("Latency at a tenth of the load", plan.latency()),
            SectionName::Skew => ("Popular keys on several cores", plan.skew()),
            SectionName::LongGets => ("Long gets on several cores", plan.long_gets()),
            SectionName::Crossing => ("Keys of other cores", plan.crossing()),
        };
        Section { name, title, text, rows }
    };
    let names = SectionName::value_variants().iter();
    names.filter(|name| options.sections.is_empty() || options.sections.contains(name)).map(section).collect()
}

struct Plan<'a> {
    programs: &'a Programs,
    secrets: &'a Secrets,
    shrink: u32,
    cores_counts: &'a [u16],
    cpus: Vec<usize>,
}

/// The text and the rows of a section.
type Contents = (String, Vec<Row>);

/// How a cell differs from others of the same program.
#[derive(Clone, Copy)]
struct Shape {
    protocol: Protocol,
    guard: Guard,
    cores: usize,
    nodes: usize,
    memory_mib: u32,
    options: &'static str,
    /// Before shrinking.
    keys: u32,
    value_bytes: u32,
    stored: Kind,
}

impl Plan<'_> {
    fn small(&self) -> Contents {
        let row = self.row("get and set", self.cells(&[Pbcache, Memcached, Earlier, Echo], USUAL));
        let mut rows = at_depths(&row, &DEPTHS);
        rows.push(Row { name: "get of 100 keys".into(), mix: only(Kind::Get), multi_get: 100, ..row });
        let text =
            "The echo is a bare io_uring server that moves the same bytes and does nothing else: the cost of the kernel's TCP.";
        (text.into(), rows)
    }

    fn protocols(&self) -> Contents {
        use Protocol::{Binary, Http, Meta, Resp, Text};
        let protocols = [("text", Text), ("binary", Binary), ("meta", Meta), ("RESP", Resp), ("HTTP", Http)];
        let shapes = protocols.map(|(name, protocol)| (name, Shape { protocol, ..USUAL }));
        ("One node, asked in each of its protocols.".into(), self.against_itself(&[Pbcache], &shapes, &DEPTHS))
    }

    fn commands(&self) -> Contents {
        let cells = |shape| self.cells(&[Pbcache, Valkey, Redis, Earlier], Shape { protocol: Protocol::Resp, ..shape });
        let mut rows = at_depths(&self.row("GET and SET", cells(USUAL)), &DEPTHS);
        for kind in [Kind::Get, Kind::Set, Kind::Incr, Kind::Hset, Kind::Lpush, Kind::Zadd] {
            let shape = match kind {
                Kind::Get | Kind::Set | Kind::Incr => USUAL,
                // The lists grow all the time.
                Kind::Lpush => Shape { stored: kind, ..ROOMY },
                _ => Shape { stored: kind, ..USUAL },
            };
            rows.extend(at_depths(&Row { mix: only(kind), ..self.row(&kind.name().to_uppercase(), cells(shape)) }, &DEPTHS));
        }
        ("The default load in RESP, then each command alone. Elements of collections have 24 bytes.".into(), rows)
    }

    fn large(&self) -> Contents {
        let mut rows = Vec::new();
        for value_bytes in [1 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20] {
            let cells =
                self.cells(&[Pbcache, Memcached, Earlier], Shape { keys: 1000, value_bytes, options: "-I 2m", ..ROOMY });
            for kind in [Kind::Get, Kind::Set] {
                let row = self.row(&format!("{} {}", kind.name(), size(value_bytes.into())), cells.clone());
                rows.extend([1, 4, 16].map(|depth| {
                    let connections = row.connections.min(IN_FLIGHT_BYTES_MAX / value_bytes / depth);
                    Row { depth, connections, mix: only(kind), ..row.clone() }
                }));
            }
        }
        let text = format!(
            "1,000 keys, `-m {}`, and fewer connections where more than {} would be in flight.\n\
             In brackets, the least and the greatest ratio of the rounds.",
            ROOMY.memory_mib,
            size(IN_FLIGHT_BYTES_MAX.into())
        );
        (text, rows)
    }

    fn keys(&self) -> Contents {
        let shapes = [("100,000 keys", ROOMY), ("10 million keys", Shape { keys: 10_000_000, ..ROOMY })];
        let text = format!("With `-m {}`. Ten million items fit in no cache of the CPU.", ROOMY.memory_mib);
        (text, self.against_itself(&[Pbcache, Earlier], &shapes, &DEPTHS))
    }

    fn connections(&self) -> Contents {
        let cells = self.cells(&[Pbcache, Memcached, Valkey, Earlier, Echo], Shape { options: "-c 2048", ..USUAL });
        let row = |count: u32| Row {
            connections: count.div_ceil(self.shrink),
            ..self.row(&format!("{} connections", grouped(count.into())), cells.clone())
        };
        ("All connections are busy.".into(), [10, 100, 1000].map(row).into())
    }

    fn cores(&self) -> Contents {
        let shapes = [("one core", USUAL), ("two cores", Shape { cores: 2, ..USUAL })];
        let text = "CPU time of both cores together. Half of the requests arrive at the core that does not own their key.\n\
                    On a machine with two CPUs, the second core shares its CPU with the client.";
        (text.into(), self.against_itself(&[Pbcache, Earlier], &shapes, &DEPTHS))
    }

    fn ring(&self) -> Contents {
        let ring = |options| Shape { nodes: 3, options, ..USUAL };
        let shapes = [("lone node", USUAL), ("one copy", ring("--redundancy 1")), ("two copies", ring("--redundancy 2"))];
        let text = "CPU time of three nodes together. All clients talk to one node, so two of three requests pass through two processes.\n\
                    The nodes share the CPUs that the client does not use.";
        (text.into(), self.against_itself(&[Pbcache, Earlier], &shapes, &[1, 16]))
    }

    fn memory(&self) -> Contents {
        let row = |name: String, cost, shape| {
            let cells = self.cells(&[Pbcache, Memcached, Earlier], shape);
            Row { cost, depth: 16, mix: only(Kind::Get), ..self.row(&name, cells) }
        };
        let full = [10, 32, 100].map(|value_bytes| {
            let memory_mib = (100 / self.shrink).max(MEMORY_MIB_MIN);
            let shape = Shape { memory_mib, keys: memory_mib * OVERFILL_KEYS_PER_MIB * self.shrink, value_bytes, ..USUAL };
            row(format!("per item, values of {value_bytes} B"), Cost::ItemBytes, shape)
        });
        let nearly_empty = [100, 1024].map(|memory_mib| {
            row(format!("process with 100,000 items, -m {memory_mib}"), Cost::ProcessMib, Shape { memory_mib, ..USUAL })
        });
        let text = "Resident memory of the whole process. For the figures per item, a server with `-m 100` is given 3 million keys, and its hit\n\
                    ratio tells how many it holds. A ratio of 1.3 means that pbcache holds 1.3 times as many items in the same memory.";
        (text.into(), full.into_iter().chain(nearly_empty).collect())
    }

    fn scripts(&self) -> Contents {
        let mut rows = Vec::new();
        for (name, kind) in [
            ("EVALSHA that frees a lock", Kind::Unlock),
            ("XADD with a cap", Kind::Xadd),
            ("XRANGE of 100", Kind::Xrange),
            ("XREADGROUP and XACK of 10", Kind::Xreadgroup),
        ] {
            let cells = self.cells(&[Pbcache, Valkey, Redis], Shape { protocol: Protocol::Resp, stored: kind, ..USUAL });
            let row = Row { mix: only(kind), ..self.row(name, cells) };
            // An answer has 10 KB, and a round must outlast those in flight.
            let connections = if kind == Kind::Xrange { row.connections.min(10) } else { row.connections };
            rows.extend(at_depths(&Row { connections, ..row }, &DEPTHS));
        }
        let text = "The script reads, compares and deletes a lock that was taken before the round. An entry has three fields.\n\
                    XADD has `MAXLEN ~ 1000`, on 100 full streams. XRANGE has 10 connections. XREADGROUP and XACK count as a request each,\n\
                    on 10,000 streams of 100 entries; XGROUP SETID, one request in 21, sets a group back.";
        (text.into(), rows)
    }

    fn tls(&self) -> Contents {
        let lines = |name: &str, peer: Option<&Program>, shape: Shape| {
            let (Some(pbcache), guarded) = (self.programs.get(Pbcache), Shape { guard: Guard::Tls, ..shape }) else {
                return Vec::new();
            };
            let mut cells = vec![
                Cell { name: "pbcache with TLS".into(), ..self.cell(pbcache, guarded) },
                Cell { name: "TLS ÷ plain".into(), is_floor: true, ..self.cell(pbcache, shape) },
            ];
            cells.extend(peer.map(|peer| Cell { name: "peer with TLS".into(), ..self.cell(peer, guarded) }));
            let name = peer.map_or(name.into(), |peer| format!("{name}, beside {}", peer.name));
            let depths: &[u32] = match peer.map(|peer| peer.role) {
                _ if shape.value_bytes == USUAL.value_bytes => &DEPTHS,
                // With TLS, memcached 1.6.18 leaves a get unanswered that is pipelined behind a long set.
                Some(Memcached) => &[1],
                _ => &[1, 16],
            };
            at_depths(&self.row(&name, cells), depths)
        };
        let usual = |peer: Option<&Program>| match peer.map(|peer| peer.role) {
            Some(Valkey | Redis) => ("GET and SET", Shape { protocol: Protocol::Resp, ..USUAL }),
            _ => ("get and set", USUAL),
        };
        let mut peers: Vec<_> =
            [Memcached, Valkey, Redis].map(|role| self.programs.get(role)).into_iter().filter(Option::is_some).collect();
        peers.resize(peers.len().max(1), None);
        let mut rows: Vec<Row> = peers.iter().flat_map(|&peer| lines(usual(peer).0, peer, usual(peer).1)).collect();
        let last = peers[peers.len() - 1];
        rows.extend(lines("values of 16 KiB", last, Shape { keys: 1000, value_bytes: 16 << 10, ..usual(last).1 }));
        let text = "The default load over TLS, in the peer's protocol: `memcached -Z`, or `--tls-port`. Handshakes are not counted.\n\
                    The client asks for TLS 1.3 with AES-128-GCM first. Values of 16 KiB have 1,000 keys.";
        (text.into(), rows)
    }

    fn rights(&self) -> Contents {
        let lines = |(name, protocol)| {
            let mut cells = self.cells(&[Pbcache, Earlier], Shape { protocol, ..USUAL });
            let guarded = self.cells(&[Pbcache], Shape { protocol, guard: Guard::Rights, ..USUAL });
            cells.extend(guarded.into_iter().map(|cell| Cell { name: "with rights on one prefix".into(), ..cell }));
            at_depths(&self.row(name, cells), &DEPTHS)
        };
        let text = "An open node, and one whose clients have logged in as a user with `~key:* +@read +@write`.";
        (text.into(), [("get and set", Protocol::Text), ("GET and SET", Protocol::Resp)].into_iter().flat_map(lines).collect())
    }

    /// Rows in which each program is compared with itself in other shapes.
    fn against_itself(&self, roles: &[Role], shapes: &[(&str, Shape)], depths: &[u32]) -> Vec<Row> {
        let rows = |program: &Program| {
            let cells = shapes.iter().map(|&(name, shape)| Cell { name: name.into(), ..self.cell(program, shape) });
            at_depths(&self.row(&program.name, cells.collect()), depths)
        };
        roles.iter().filter_map(|role| self.programs.get(*role)).flat_map(rows).collect()
    }

    /// The default load.
    fn row(&self, name: &str, cells: Vec<Cell>) -> Row {
        let (connections, mix) = (50u32.div_ceil(self.shrink), Mix::new(&[(Kind::Get, 0.9), (Kind::Set, 0.1)]));
        Row {
            name: name.into(),
            connections,
            depth: 1,
            mix,
            multi_get: 1,
            distribution: Distribution::Uniform,
            load_share: None,
            cost: Cost::RequestNs,
            cells,
        }
    }

    /// A cell for each of these programs that is there.
    fn cells(&self, roles: &[Role], shape: Shape) -> Vec<Cell> {
        roles.iter().filter_map(|role| self.programs.get(*role)).map(|program| self.cell(program, shape)).collect()
    }

    fn cell(&self, program: &Program, shape: Shape) -> Cell {
        let Shape { protocol, guard, cores, nodes, memory_mib, options, keys, value_bytes, stored } = shape;
        let protocol = match program.role {
            Valkey | Redis => Protocol::Resp,
            Echo => Protocol::Raw,
            _ => protocol,
        };
        let command = program.command(format!("-t {cores} -m {memory_mib} {options}").trim_end(), guard, self.secrets);
        let setup = Setup { command, guard, cores, layout: None, nodes, keys: keys / self.shrink, value_bytes, stored };
        Cell {
            name: program.name.clone(),
            role: program.role,
            is_floor: program.role == Echo,
            setup,
            protocol,
            crossing: None,
            samples: Vec::new(),
            invalid: None,
        }
    }
}

fn at_depths(row: &Row, depths: &[u32]) -> Vec<Row> {
    depths.iter().map(|&depth| Row { depth, ..row.clone() }).collect()
}

fn only(kind: Kind) -> Mix {
    Mix::new(&[(kind, 1.0)])
}

/// `USUAL` and `Plan::row`, in words.
pub const DEFAULT_LOAD: &str = "The default load is 50 connections on loopback, 100,000 keys of 16 bytes chosen uniformly, values of 100 bytes,\n\
                                and 90 % gets, with `-m 1024`.";
const USUAL: Shape = Shape {
    protocol: Protocol::Text,
    guard: Guard::None,
    cores: 1,
    nodes: 1,
    memory_mib: 1024,
    options: "",
    keys: 100_000,
    value_bytes: 100,
    stored: Kind::Set,
};
const ROOMY: Shape = Shape { memory_mib: 4096, ..USUAL };
const DEPTHS: [u32; 3] = [1, 16, 100];
/// With more, a short round would end before its first requests are answered.
const IN_FLIGHT_BYTES_MAX: u32 = 64 << 20;
/// Leaves 35 bytes for an item, of which the key and the smallest value take 26.
const OVERFILL_KEYS_PER_MIB: u32 = 30_000;
/// pbcache takes no less.
const MEMORY_MIB_MIN: u32 = 8;
