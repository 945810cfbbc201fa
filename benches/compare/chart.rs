//! Draws the ratios of a comparison as an SVG bar chart with a logarithmic axis.

use super::table::{Line, THROUGHPUT};

const COLUMN_WIDTH: usize = 470;
const LINE_HEIGHT: usize = 18;
const TOP: usize = 64;
/// The axis spans ratios from 1/4 to 4. Longer bars are cut off, but their labels are exact.
const DOUBLINGS: f64 = 2.0;

/// Returns the horizontal position of a ratio within its column.
fn position(ratio: f64) -> f64 {
    330.0 + 44.0 * ratio.max(0.0).log2().clamp(-DOUBLINGS, DOUBLINGS)
}

/// Draws every measure except throughput, so that lower is better for every bar.
pub fn svg(lines: &[Line]) -> String {
    let lines: Vec<_> = lines.iter().filter(|line| line.measure != THROUGHPUT).collect();
    let rows = lines.len().div_ceil(2).max(1);
    let (width, height) = (2 * COLUMN_WIDTH, TOP + rows * LINE_HEIGHT + 8);
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' \
        font-family='sans-serif' font-size='11' fill='#1f2328'>\n\
        <rect width='100%' height='100%' fill='#fff'/>\n\
        <text x='10' y='24' font-size='14'>Time and resource usage relative to etcd. \
        Lower is better. Black lines show the quartiles.</text>\n"
    );
    for (column, lines) in lines.chunks(rows).enumerate() {
        svg += &format!("<g transform='translate({} {TOP})'>\n", column * COLUMN_WIDTH);
        for tick in [0.25, 0.5, 1.0, 2.0, 4.0] {
            let (x, length) = (position(tick), rows * LINE_HEIGHT);
            svg += &format!(
                "<path d='M{x} 0v{length}' stroke='#d0d7de'/>\
                <text x='{x}' y='-6' text-anchor='middle'>{tick}×</text>\n"
            );
        }
        for (row, line) in lines.iter().enumerate() {
            let is_first = row == 0 || lines[row - 1].workload != line.workload;
            svg += &bar(line, row * LINE_HEIGHT + LINE_HEIGHT / 2, is_first);
        }
        svg += "</g>\n";
    }
    svg + "</svg>\n"
}

fn bar(line: &Line, y: usize, has_name: bool) -> String {
    let (measure, ratio, origin) = (line.measure, line.ratios[1], position(1.0));
    let name = if has_name { line.workload } else { "" };
    let [min, end, max] = line.ratios.map(position);
    let color = if line.etcd_wins() { "#e8833a" } else { "#5a9bd8" };
    format!(
        "<g transform='translate(0 {y})'><text x='10' y='4'>{name}</text>\
        <text x='234' y='4' text-anchor='end'>{measure}</text>\
        <path d='M{origin} 0H{end:.0}' stroke='{color}' stroke-width='12'/>\
        <path d='M{min:.0} 0H{max:.0}' stroke='#1f2328'/>\
        <text x='426' y='4'>{ratio:.2}</text></g>\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::table::lines;

    #[test]
    fn draws_wins_to_the_left_and_losses_to_the_right() {
        let sample = |p50, p99| vec![(THROUGHPUT, 1.0), ("p50", p50), ("p99", p99)];
        let chart = svg(&lines("put", &[[sample(1.0, 20.0), sample(2.0, 2.0)]]));
        assert!(chart.contains("M330 0H286' stroke='#5a9bd8'"), "{chart}");
        assert!(chart.contains("M330 0H418' stroke='#e8833a'") && chart.contains(">10.00<"));
        assert!(!chart.contains(THROUGHPUT));
    }
}
