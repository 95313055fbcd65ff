//! A measured table as Markdown: the method, then each section with its figures, plots, and reasons for invalid cells.

use std::fmt::Write;

use clap::ValueEnum;

use super::programs::{Program, Programs, Role};
use super::rows::{Cell, Row, Section};
use super::{plan, plots};
use crate::machine::Machine;
use crate::options::{SectionName, TableOptions};
use crate::report::comparison::Figure;
use crate::report::plot::grouped;
use crate::servers::server::quoted;

/// Title, method, machine, versions and command.
pub fn head(options: &TableOptions, programs: &Programs, machine: &Machine) -> String {
    let version = |program: &Program| match program.role {
        Role::Earlier => format!("an earlier pbcache {} (\"{}\")", program.version, program.name),
        _ => format!("{} {}", program.name, program.version),
    };
    let versions = plain(&programs.named().map(version).collect::<Vec<_>>().join(", "));
    let commit = machine.commit.as_ref().map_or(String::new(), |commit| format!(" Run at commit {}.", plain(commit)));
    let trial = match options.shrink {
        1 => String::new(),
        shrink => format!("**A trial: keys, connections and memory are up to {shrink} times smaller than stated.**\n\n"),
    };
    let TableOptions { rounds, duration, .. } = options;
    let Machine { cpus, congestion_control, load_average, .. } = machine;
    let (cpu, kernel, memory_gib) = (plain(&machine.cpu), plain(&machine.kernel), machine.memory_mib.div_ceil(1024));
    let (load, command) = (plan::DEFAULT_LOAD, command(options, programs));
    format!(
        "# Performance\n\n{trial}## Method\n\n\
         The first figure of a row is a cost: **the server's CPU time per request**, or its memory. The other columns are multiples of it,\n\
         so 2.00 under a peer's name means that the peer costs twice as much as pbcache.\n\n\
         loadgen checks every answer. Unless a section says otherwise, each server has one core on the first CPU, and loadgen runs on the second.\n\
         The servers of a row take turns for {rounds} rounds of {duration} s, and a ratio is the median of the rounds' ratios.\n\
         {load} \"In flight\" is the number of requests that each connection has pipelined.\n\n\
         - Machine: {cpu}, {cpus} CPUs, {memory_gib} GiB, Linux {kernel}, TCP with {congestion_control}; load average {load_average} at the start.\n\
         - Programs: {versions}.{commit}\n\n```sh\n{command}\n```\n"
    )
}

/// The command that repeats the run, without the folders of this machine.
fn command(options: &TableOptions, programs: &Programs) -> String {
    let mut line =
        format!("loadgen table --rounds {} --duration {} --warm_up {}", options.rounds, options.duration, options.warm_up);
    if !options.sections.is_empty() {
        let names = options.sections.iter().filter_map(|name| Some(name.to_possible_value()?.get_name().to_owned()));
        let _ = write!(line, " --sections {}", names.collect::<Vec<_>>().join(","));
    }
    if options.cores != TableOptions::CORES {
        let _ = write!(line, " --cores {}", options.cores.iter().map(u16::to_string).collect::<Vec<_>>().join(","));
    }
    if options.shrink > 1 {
        let _ = write!(line, " --shrink {}", options.shrink);
    }
    let word = |text: &str| quoted(&text.replace(char::is_control, " "));
    for program in programs.named() {
        let gap = if matches!(program.role, Role::Pbcache | Role::Earlier) { " \\\n    " } else { " " };
        let _ = write!(line, "{gap}{} {}", program.option, word(program.path.rsplit('/').next().unwrap_or_default()));
        if program.role == Role::Earlier {
            let _ = write!(line, " --earlier_name {}", word(&program.name));
        }
    }
    line
}

/// One section; nothing if it has no rows.
pub fn section(section: &Section) -> String {
    let Some(first) = section.rows.first() else { return String::new() };
    let text = format!("\n## {}\n\n{}\n\n{}", section.title, section.text, costs(section));
    let details = if first.cells[0].setup.layout.is_some() { details(section) } else { String::new() };
    let mut notes = String::new();
    for row in &section.rows {
        for (name, reason) in row.cells.iter().filter_map(|cell| Some((&cell.name, cell.invalid.as_ref()?))) {
            let _ = writeln!(
                notes,
                "- **Invalid:** {}",
                plain(&format!("{}, {} in flight, {name}: {reason}", row.name, row.depth))
            );
        }
    }
    let pictures = plots::pictures(section).into_iter().map(|picture| format!("![{}]({})\n", picture.title, picture.file));
    [text, details, notes, pictures.collect()].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

/// The cost of each row's first cell, and the ratios of the others.
fn costs(section: &Section) -> String {
    let mut columns: Vec<Column<'_>> = Vec::new();
    for row in &section.rows {
        for (index, cell) in row.cells.iter().enumerate() {
            let namesakes_count = row.cells[..index].iter().filter(|other| other.name == cell.name).count();
            if !columns.iter().any(|column| column.first.name == cell.name && column.namesakes_count == namesakes_count) {
                columns.push(Column { first: cell, namesakes_count });
            }
        }
    }
    let mut text = String::from("| load | in flight |");
    text.extend(columns.iter().map(|column| format!(" {} |", plain(heading(column.first)))));
    let _ = writeln!(text, "\n|---|---|{}", "---|".repeat(columns.len()));
    for line in lines(section) {
        let _ = write!(text, "{} {} {} |", load(line), joined(line, cost), line[0].cost.unit());
        for column in &columns[1..] {
            let figure = if section.name == SectionName::Large && column.first.role == Role::Memcached {
                ratio_with_range
            } else {
                ratio
            };
            let _ = write!(text, " {} |", joined(line, |row| column.cell(row).map_or(ABSENT.into(), |cell| figure(row, cell))));
        }
        text.push('\n');
    }
    text
}

/// A column of `costs`.
struct Column<'a> {
    first: &'a Cell,
    /// Columns of the same name to its left: `--earlier_name` may be that of another program.
    namesakes_count: usize,
}

impl Column<'_> {
    fn cell<'a>(&self, row: &'a Row) -> Option<&'a Cell> {
        row.cells.iter().filter(|cell| cell.name == self.first.name).nth(self.namesakes_count)
    }
}

/// Rates, latencies and counts: a line for each load and server.
fn details(section: &Section) -> String {
    let is_open = section.rows.iter().any(|row| row.load_share.is_some());
    let shown: Vec<&Detail> = DETAILS.iter().chain(is_open.then_some(&LATENESS)).collect();
    let mut text = String::from(
        "Medians of the rounds. Sleeps and io_uring submissions are per request.\n\n| load | in flight | server |",
    );
    text.extend(shown.iter().map(|detail| format!(" {} |", detail.heading)));
    let _ = writeln!(text, "\n|---|---|---|{}", "---|".repeat(shown.len()));
    for line in lines(section) {
        for (index, cell) in line[0].cells.iter().enumerate() {
            let _ = write!(text, "{} {} |", load(line), plain(&cell.name));
            text.extend(shown.iter().map(|detail| format!(" {} |", joined(line, |row| detail.of(&row.cells[index])))));
            text.push('\n');
        }
    }
    text
}

/// A column of `details`.
struct Detail {
    heading: &'static str,
    figure: Figure,
    /// Behind the point.
    digits: usize,
}

impl Detail {
    fn of(&self, cell: &Cell) -> String {
        match cell.median(self.figure) {
            _ if cell.invalid.is_some() => INVALID.into(),
            median if !median.is_finite() => ABSENT.into(),
            median if self.digits == 0 => grouped(median.round()),
            median => format!("{median:.*}", self.digits),
        }
    }
}

/// The rows that share a line of the page.
fn lines(section: &Section) -> impl Iterator<Item = &[Row]> {
    section.rows.chunk_by(|one, next| one.name == next.name)
}

/// The first two columns of a line.
fn load(line: &[Row]) -> String {
    format!("| {} | {} |", plain(&line[0].name), joined(line, |row| row.depth.to_string()))
}

fn joined(line: &[Row], part: impl Fn(&Row) -> String) -> String {
    line.iter().map(part).collect::<Vec<_>>().join(" / ")
}

/// A row as one line for the terminal.
pub fn summary(row: &Row) -> String {
    let part = |(index, cell): (usize, &Cell)| match &cell.invalid {
        Some(reason) => format!("{} INVALID ({reason})", cell.name),
        None if index == 0 => format!("{} {}", cost(row), row.cost.unit()),
        None => format!("{} {}", heading(cell), ratio(row, cell)),
    };
    row.cells.iter().enumerate().map(part).collect::<Vec<_>>().join(", ")
}

/// The echo is the floor, so its column is turned over: it tells how far pbcache is above.
fn heading(cell: &Cell) -> &str {
    if cell.role == Role::Echo { "pbcache ÷ echo" } else { &cell.name }
}

fn ratio(row: &Row, cell: &Cell) -> String {
    match row.ratios(cell).1 {
        median if !median.is_finite() => INVALID.into(),
        median if cell.is_floor => format!("{:.2}", median.recip()),
        median => format!("{median:.2}"),
    }
}

fn ratio_with_range(row: &Row, cell: &Cell) -> String {
    with_range(row.ratios(cell))
}

/// The `spread` of some ratios.
pub fn with_range((least, median, greatest): (f64, f64, f64)) -> String {
    if median.is_finite() { format!("{median:.2} ({least:.2}–{greatest:.2})") } else { INVALID.into() }
}

/// The cost of the first cell, to three digits.
fn cost(row: &Row) -> String {
    three_digits(row.median(&row.cells[0]))
}

pub fn three_digits(cost: f64) -> String {
    match cost {
        cost if !cost.is_finite() => INVALID.into(),
        cost @ ..100.0 => format!("{cost:.1}"),
        cost => {
            let step = 10f64.powf(cost.log10().floor() - 2.0);
            grouped((cost / step).round() * step)
        }
    }
}

/// Text that Markdown cannot mistake for markup.
pub fn plain(text: &str) -> String {
    let mut plain = String::new();
    for character in text.chars() {
        if "\\`*_[]<>|&~$".contains(character) {
            plain.push('\\');
        }
        plain.push(if character.is_control() { ' ' } else { character });
    }
    plain
}

const INVALID: &str = "invalid";
const ABSENT: &str = "–";
const DETAILS: [Detail; 6] = [
    Detail { heading: "requests/s", figure: |sample| sample.rate, digits: 0 },
    Detail { heading: "p50, µs", figure: |sample| sample.p50_us, digits: 0 },
    Detail { heading: "p99, µs", figure: |sample| sample.p99_us, digits: 0 },
    Detail { heading: "sleeps", figure: |sample| sample.sleeps, digits: 3 },
    Detail { heading: "submissions", figure: |sample| sample.submissions.unwrap_or(f64::NAN), digits: 3 },
    Detail { heading: "busiest thread, %", figure: |sample| sample.busiest_share * 100.0, digits: 0 },
];
const LATENESS: Detail =
    Detail { heading: "client late, p99, µs", figure: |sample| sample.late_p99_us.unwrap_or(f64::NAN), digits: 0 };
