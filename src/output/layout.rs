//! Lays out tables, also for a terminal that is too narrow for them. Pure.
//!
//! No cell is cut or broken, since it may be an id or a command to copy.

use unicode_width::UnicodeWidthStr;

const GAP: &str = "  ";

/// Formats lines in as many columns as the first one has.
pub fn aligned(lines: &[Vec<String>]) -> String {
    let widths = widths(lines);
    Vec::from_iter(lines.iter().map(|line| pad_cells(line, &widths))).join("\n")
}

/// Formats a header and its rows for a terminal of `width`. While they are too wide, the `minor` columns are hidden, in that order.
/// The columns that still do not fit go below their row, with their names.
pub fn fit_to_width(mut lines: Vec<Vec<String>>, minor: &[&str], width: Option<usize>) -> String {
    let width = match width {
        Some(width) if !lines.is_empty() => width,
        _ => return aligned(&lines),
    };

    let hidden = hide_minor(&mut lines, minor, width);
    let widths = fitting_widths(&lines, width);

    let mut shown = vec![pad_cells(&lines[0], &widths)];
    for row in &lines[1..] {
        shown.push(pad_cells(row, &widths));

        let rest = lines[0].iter().zip(row).skip(widths.len());
        let named = rest
            .filter(|(_, cell)| !cell.is_empty())
            .map(|(name, cell)| format!("{GAP}{name}: {cell}"));
        shown.extend(pack_into_lines(named, width));
    }
    if !hidden.is_empty() {
        shown.push(format!("(add `| cat` to see {})", hidden.join(", ")));
    }
    shown.join("\n")
}

/// Removes minor columns until the others fit, and returns their names.
fn hide_minor(lines: &mut [Vec<String>], minor: &[&str], width: usize) -> Vec<String> {
    let mut hidden = Vec::new();
    for name in minor {
        if fitting_widths(lines, width).len() == lines[0].len() {
            break;
        }
        let Some(column) = lines[0].iter().position(|heading| heading.eq_ignore_ascii_case(name)) else {
            continue;
        };

        hidden.push(lines[0][column].clone());
        for line in lines.iter_mut().filter(|line| column < line.len()) {
            line.remove(column);
        }
    }
    hidden
}

fn widths(lines: &[Vec<String>]) -> Vec<usize> {
    let columns = lines.first().map_or(0, Vec::len);
    let widest = |column: usize| {
        lines
            .iter()
            .filter_map(|line| line.get(column))
            .map(|cell| cell.width())
            .max()
    };
    (0..columns).map(|column| widest(column).unwrap_or(0)).collect()
}

/// The widths of the leading columns that fit side by side; the first one always does.
fn fitting_widths(lines: &[Vec<String>], width: usize) -> Vec<usize> {
    let mut widths = widths(lines);
    while widths.len() > 1 && widths.iter().sum::<usize>() + GAP.len() * (widths.len() - 1) > width {
        widths.pop();
    }
    widths
}

fn pad_cells(line: &[String], widths: &[usize]) -> String {
    let cells = line
        .iter()
        .zip(widths)
        .map(|(cell, width)| cell.clone() + &" ".repeat(width - cell.width()));
    Vec::from_iter(cells).join(GAP).trim_end().to_owned()
}

/// Puts as many texts on each line as fit.
fn pack_into_lines(texts: impl Iterator<Item = String>, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for text in texts {
        match lines.last_mut() {
            Some(line) if line.width() + text.width() <= width => line.push_str(&text),
            _ => lines.push(text),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes() -> Vec<Vec<String>> {
        let lines = [
            "TIME|COUNT|OPERATION|COLLECTION|TIME BEFORE|NOTE|ROW",
            "2026-12-18 15:25:03–15:25:07+01:00|48211|update|shop.注文|1797607503,11|incident 1|dcjn0krb0hd209bc70n4848",
            "a short row|1",
        ];
        Vec::from(lines.map(|line| Vec::from_iter(line.split('|').map(str::to_owned))))
    }

    #[test]
    fn a_table_fits_every_width_and_loses_only_minor_columns() {
        for width in 40..130 {
            let shown = fit_to_width(changes(), &["time before"], Some(width));
            assert!(shown.lines().all(|line| line.width() <= width), "{width}:\n{shown}");

            for cell in changes().concat() {
                let is_hidden = cell == "1797607503,11" && shown.ends_with("to see TIME BEFORE)");
                assert_ne!(shown.contains(&cell), is_hidden, "{cell}:\n{shown}");
            }
        }
    }

    #[test]
    fn a_pipe_and_a_wide_terminal_get_every_column() {
        for width in [None, Some(130)] {
            assert_eq!(fit_to_width(changes(), &["time before"], width), aligned(&changes()));
        }
    }
}
