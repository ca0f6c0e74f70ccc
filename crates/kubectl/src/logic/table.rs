//! Aligned text tables.

use druid_util::lines::Line;

use super::colour::{Colours, Tone};

/// The same column spacing as kubectl.
const GAP: &str = "   ";

#[derive(Clone, Debug)]
pub(crate) struct Cell {
    text: Line,
    tone: Tone,
}

impl Cell {
    pub(crate) fn plain(text: &str) -> Self {
        Self::toned(text, Tone::Plain)
    }

    /// Shows `-` for an unknown value.
    pub(crate) fn known(text: Option<&str>) -> Self {
        Self::plain(text.unwrap_or("-"))
    }

    pub(crate) fn toned(text: &str, tone: Tone) -> Self {
        let text = Line::new(if text.is_empty() { "-" } else { text });
        Self { text, tone }
    }
}

/// Renders the header and a line for each row.
pub(crate) fn lines<const N: usize>(
    header: [&str; N],
    rows: &[[Cell; N]],
    colours: Colours,
) -> Vec<Line> {
    let header = header.map(Cell::plain);
    let all = || std::iter::once(&header).chain(rows);
    let mut widths = [0; N];
    for row in all() {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.text.chars().count());
        }
    }
    all()
        .map(|row| {
            let mut line = Line::default();
            for (cell, width) in row.iter().zip(widths) {
                let missing = width - cell.text.chars().count();
                line.push(&cell.tone.paint(cell.text.clone(), colours));
                line.push(&Line::new(format!("{}{GAP}", " ".repeat(missing))));
            }
            line
        })
        .collect()
}
