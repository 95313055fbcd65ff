//! The pictures of a table. An invalid cell has no point.

use super::programs::Role;
use super::rows::{Row, Section};
use crate::options::SectionName;
use crate::report::plot::{Plot, grouped, size};
use crate::work::mix::Kind;

/// A plot for a file beside the page.
pub struct Picture {
    pub file: String,
    pub title: String,
    pub svg: String,
}

/// The pictures of a section; most have none.
pub fn pictures(section: &Section) -> Vec<Picture> {
    let first_line = section.rows.chunk_by(|one, next| one.name == next.name).next().unwrap_or_default();
    let over_depth = |name, title| Vec::from_iter(rates(name, title, first_line, "requests in flight", |row| row.depth));
    match section.name {
        SectionName::Small => over_depth("small", "get and set, text protocol"),
        SectionName::Commands => over_depth("commands", "GET and SET, RESP"),
        SectionName::Large => [Kind::Get, Kind::Set].into_iter().filter_map(|kind| over_size(&section.rows, kind)).collect(),
        SectionName::Connections => {
            Vec::from_iter(rates("connections", "get and set, 1 in flight", &section.rows, "connections", |row| {
                row.connections
            }))
        }
        _ => Vec::new(),
    }
}

/// Requests per CPU second, a line for each server.
fn rates(name: &str, title: &str, rows: &[Row], x_label: &str, x: fn(&Row) -> u32) -> Option<Picture> {
    let cells = &rows.first()?.cells;
    let line = |index: usize| rows.iter().map(|row| (x(row).into(), 1e9 / row.median(&row.cells[index]))).collect();
    let plot = Plot {
        title,
        x_label,
        y_label: "requests per CPU second",
        x_log: true,
        x_ticks: rows.iter().map(|row| x(row).into()).collect(),
        y_log: false,
        series: cells.iter().enumerate().map(|(index, cell)| (cell.name.clone(), line(index))).collect(),
        references: cells.iter().filter(|cell| cell.role == Role::Echo).count(),
        x_words: grouped,
    };
    Some(picture(name, &plot))
}

/// memcached's cost over pbcache's, a line for each depth.
fn over_size(rows: &[Row], kind: Kind) -> Option<Picture> {
    let mut rows: Vec<&Row> = rows.iter().filter(|row| row.mix.share(kind) > 0.0).collect();
    let memcached = rows.first()?.cells.iter().position(|cell| cell.role == Role::Memcached)?;
    rows.sort_by_key(|row| row.depth);
    let point = |row: &&Row| (f64::from(row.cells[0].setup.value_bytes), row.ratios(&row.cells[memcached]).1);
    let line = |rows: &[&Row]| (format!("{} in flight", rows[0].depth), rows.iter().map(point).collect::<Vec<_>>());
    let mut series: Vec<_> = rows.chunk_by(|one, next| one.depth == next.depth).map(line).collect();
    let x_ticks: Vec<f64> = series[0].1.iter().map(|point| point.0).collect();
    series.push(("equal".into(), x_ticks.iter().map(|bytes| (*bytes, 1.0)).collect()));
    let title = &format!("{}: above 1, pbcache is ahead", kind.name());
    let (x_label, y_label) = ("size of a value", "memcached ÷ pbcache");
    let plot = Plot { title, x_label, y_label, x_log: true, x_ticks, y_log: false, series, references: 1, x_words: size };
    Some(picture(&format!("large-{}", kind.name()), &plot))
}

fn picture(name: &str, plot: &Plot<'_>) -> Picture {
    Picture { file: format!("performance-{name}.svg"), title: plot.title.into(), svg: plot.small_svg() }
}
