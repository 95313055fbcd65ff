//! The whole performance page in one run: pbcache beside its peers, row by row, in the alternating rounds of `compare`.
//!
//! ```text
//!   programs (who is there) -> plan (sections, rows, cells), layout (CPUs) -> stage (servers and rounds)
//!                           -> page (Markdown), plots (SVG)
//! ```
//!
//! Lives here: the order of the work, progress, files and the exit code.

mod layout;
mod page;
mod plan;
mod plots;
mod programs;
mod rows;
mod secrets;
pub mod setups;
mod stage;

use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::interrupt;
use crate::options::TableOptions;
use crate::report::{Context, files};
use crate::run::UNJUDGED;
use programs::Programs;
use rows::{Row, Section};
use secrets::Secrets;
use stage::Stage;

/// Measures, and writes the files anew after each section; gives the exit code.
pub fn table(options: &TableOptions) -> Result<u8, String> {
    let programs = Programs::find(options)?;
    let context = Context::new(options);
    let (head, path) = (page::head(options, &programs, &context.machine), options.out.join("table.md"));
    std::fs::create_dir_all(&options.out)
        .map_err(|error| format!("--out {} cannot be made: {error}", options.out.display()))?;
    files::check(&[("--out", &path)])?;
    interrupt::catch();
    let is_interrupted = || interrupt::CAUGHT.load(Ordering::Relaxed);
    let secrets = Secrets::make()?;
    let planned = plan::sections(options, &programs, &secrets);
    let mut progress = Progress::new(&planned, options);
    let mut stage = Stage::new(options, &secrets);
    let mut sections = Vec::new();
    for mut section in planned {
        for mut row in std::mem::take(&mut section.rows) {
            eprint!("{} {}: {}, {} in flight: ", progress.next_row(), section.title, row.name, row.depth);
            stage.measure(&mut row);
            if is_interrupted() {
                eprintln!();
                break;
            }
            eprintln!("{}", page::summary(&row));
            section.rows.push(row);
        }
        for picture in plots::pictures(&section) {
            files::write(&options.out.join(picture.file), &picture.svg)?;
        }
        sections.push(section);
        files::write(&path, &(head.clone() + &sections.iter().map(page::section).collect::<String>()))?;
        let json = serde_json::json!({ "context": context, "sections": sections });
        files::write(&options.out.join("table.json"), &format!("{json}\n"))?;
        if is_interrupted() {
            return Err(format!("interrupted; the finished rows are in {}", path.display()));
        }
    }
    let rows = sections.iter().flat_map(|section| &section.rows);
    let invalid_count = rows.filter(|row| row.cells.iter().any(|cell| cell.invalid.is_some())).count();
    let elapsed = minutes(progress.start.elapsed().as_secs_f64());
    println!("{}: {} rows in {elapsed}, {invalid_count} with invalid figures", path.display(), progress.begun_count);
    Ok(match (stage.faults_count, invalid_count) {
        (1.., _) => 1,
        (0, 1..) => UNJUDGED,
        (0, 0) => 0,
    })
}

/// Time left: an estimate for each row, corrected by the time that the rows so far have taken.
struct Progress {
    start: Instant,
    estimates_s: Vec<f64>,
    begun_count: usize,
}

impl Progress {
    fn new(sections: &[Section], options: &TableOptions) -> Self {
        let cell_s = options.duration + f64::from(options.rounds) * (options.warm_up + options.duration);
        let mut previous: Option<&Row> = None;
        let mut estimates_s = Vec::new();
        for row in sections.iter().flat_map(|section| &section.rows) {
            let new = row.cells.iter().map(|cell| &cell.setup).filter(|setup| !previous.is_some_and(|row| row.uses(setup)));
            let storing = new.map(|setup| f64::from(setup.keys) * (STORE_KEY_S + f64::from(setup.value_bytes) * STORE_BYTE_S));
            estimates_s.push(row.cells.len() as f64 * cell_s + storing.sum::<f64>());
            previous = Some(row);
        }
        Self::of(estimates_s)
    }

    fn of(estimates_s: Vec<f64>) -> Self {
        Self { start: Instant::now(), estimates_s, begun_count: 0 }
    }

    fn next_row(&mut self) -> String {
        let (done, left) = self.estimates_s.split_at(self.begun_count);
        let slowness = if done.is_empty() { 1.0 } else { self.start.elapsed().as_secs_f64() / done.iter().sum::<f64>() };
        self.begun_count += 1;
        format!("[{}/{}, {} left]", self.begun_count, self.estimates_s.len(), minutes(left.iter().sum::<f64>() * slowness))
    }
}

fn minutes(seconds: f64) -> String {
    format!("{}:{:02}", seconds as u64 / 60, seconds as u64 % 60)
}

/// Rough time to store a key, and each byte of its value, in seconds.
const STORE_KEY_S: f64 = 1.5e-6;
const STORE_BYTE_S: f64 = 3e-9;
