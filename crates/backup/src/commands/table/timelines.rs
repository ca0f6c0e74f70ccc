//! Draws the timelines of a store, and their restorable ranges on a common time axis.

use druid_backup_core::inventory::{Restore, TimelineSummary};
use druid_backup_core::point::Range;
use druid_util::lines::Lines;

/// The width of the time axis, in characters.
const AXIS_WIDTH: i64 = 24;

pub(super) fn draw(timelines: &[TimelineSummary]) -> Lines {
    let ranges = || timelines.iter().flat_map(|it| &it.ranges);
    let start = ranges().map(|it| it.from.as_second()).min().unwrap_or(0);
    let end = ranges().map(|it| it.until.as_second()).max().unwrap_or(0);
    let column = |second: i64| (second - start) * (AXIS_WIDTH - 1) / (end - start).max(1);
    let mut out = Lines::default();
    for timeline in timelines {
        out.add(heading(timeline));
        for Range {
            first,
            last,
            from,
            until,
        } in &timeline.ranges
        {
            let filled = column(from.as_second())..=column(until.as_second());
            let bar: String = (0..AXIS_WIDTH)
                .map(|it| if filled.contains(&it) { '#' } else { '.' })
                .collect();
            if first == last {
                out.add(format_args!("  [{bar}]  revision {first}, {from}"));
            } else {
                out.add(format_args!(
                    "  [{bar}]  revisions {first} to {last}, {from} to {until}"
                ));
            }
        }
        // For a single timeline, the final verdict gives the same reason.
        if timelines.len() > 1
            && let Restore::Partly { why, .. } | Restore::No { why } = &timeline.restore
        {
            out.add(format_args!("  incomplete: {why}"));
        }
    }
    out
}

fn heading(timeline: &TimelineSummary) -> String {
    let parts = [
        Some(format!("Timeline {} ({})", timeline.id, timeline.state)),
        timeline.reason.map(|it| format!(": {it}")),
        timeline
            .parent
            .map(|it| format!(", forked from timeline {it}")),
        timeline
            .fork_revision
            .map(|it| format!(" at revision {it}")),
        timeline.writer.as_ref().map(|it| format!(", writer {it}")),
        timeline
            .cluster
            .as_ref()
            .map(|it| format!(", cluster {it}")),
    ];
    parts.into_iter().flatten().collect()
}
