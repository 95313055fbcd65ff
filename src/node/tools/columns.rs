//! Tables for a terminal.
//!
//! Lives here: widths and alignment. Not here: the cells (`operator`, `top`).

/// A line for each row; all rows have the same length. Columns of text are aligned left, the others right.
pub(super) fn align(rows: &[Vec<String>], is_text: impl Fn(usize) -> bool) -> Vec<String> {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let formats: Vec<_> = (0..rows.first().map_or(0, Vec::len)).map(|column| (width(column), is_text(column))).collect();
    let pad = |(cell, &(width, is_text)): (&String, &(usize, bool))| {
        let padding = " ".repeat(width - cell.chars().count());
        if is_text { format!("{cell}{padding}  ") } else { format!("{padding}{cell}  ") }
    };
    rows.iter().map(|row| row.iter().zip(&formats).map(pad).collect::<String>().trim_end().into()).collect()
}
