//! Renders a report as text. Each section names the moment that its figures describe.

use druid_backup_core::usage::{Breakdown, Figures, Groups, Moment, Row};
use druid_util::lines::{Line, Lines};
use druid_util::units::{bytes, counted, grouped};

use super::report::Report;

const BAR_WIDTH: u64 = 10;
/// Longer than the key of a Kubernetes object usually is. The JSON output has complete names.
const MAX_NAME_CHARACTERS: usize = 400;
/// Prefixes are shown unless Kubernetes objects make up this share of a section.
const KUBERNETES_PERCENT: u64 = 95;

struct Column {
    heading: &'static str,
    cell: fn(&Figures) -> String,
}

const fn column(heading: &'static str, cell: fn(&Figures) -> String) -> Column {
    Column { heading, cell }
}

const SIZE: Column = column("SIZE", |it| bytes(it.snapshot.bytes()));
const LIVE: Column = column("LIVE", |it| bytes(it.snapshot.live_bytes));
const HISTORY: Column = column("HISTORY", |it| bytes(it.snapshot.history_bytes));
const KEYS: Column = column("KEYS", |it| grouped(it.snapshot.keys));
const REVISIONS: Column = column("REVISIONS", |it| grouped(it.snapshot.revisions));
const PUTS: Column = column("PUTS", |it| grouped(it.snapshot.lifetime_puts));
const WRITTEN: Column = column("WRITTEN", |it| bytes(it.period.written_bytes));
const WRITES: Column = column("WRITES", |it| grouped(it.period.writes));
const GROWTH: Column = column("GROWTH", |it| signed_bytes(it.period.growth_bytes));
const LIVE_AT_END: Column = column("LIVE", |it| bytes(it.end.live_bytes));
const KEYS_AT_END: Column = column("KEYS", |it| grouped(it.end.keys));

struct Layout {
    /// The quantity that the bars show.
    weight: fn(&Figures) -> u64,
    columns: &'static [Column],
}

const STORED_GROUPS: Layout = Layout {
    weight: |it| it.snapshot.bytes(),
    columns: &[SIZE, LIVE, HISTORY, KEYS, REVISIONS],
};
const HISTORY_KEYS: Layout = Layout {
    weight: |it| it.snapshot.history_bytes,
    columns: &[HISTORY, REVISIONS],
};
const UPDATED_KEYS: Layout = Layout {
    weight: |it| it.snapshot.lifetime_puts,
    columns: &[PUTS, LIVE],
};
const WRITTEN_GROUPS: Layout = Layout {
    weight: |it| it.period.weight(),
    columns: &[WRITTEN, WRITES, GROWTH, LIVE_AT_END, KEYS_AT_END],
};
const WRITTEN_KEYS: Layout = Layout {
    weight: |it| it.period.written_bytes,
    columns: &[WRITTEN, WRITES],
};
const LARGEST_KEYS: Layout = Layout {
    weight: |it| it.end.live_bytes,
    columns: &[LIVE_AT_END],
};

pub(super) fn text(report: &Report) -> Lines {
    let mut text = Lines::default();
    add_notes(&mut text, report);
    add_snapshot(&mut text, report);
    add_period(&mut text, report);
    add_live_data(&mut text, report);
    add_remedies(&mut text, report);
    text
}

fn add_notes(text: &mut Lines, report: &Report) {
    // Faults are printed to stderr.
    for note in report.notes.iter().filter(|note| !note.detail.is_fault()) {
        text.add(format_args!("note: {}", note.message));
    }

    let Breakdown {
        prefix, selected, ..
    } = &report.breakdown;
    if !prefix.0.is_empty() {
        let keys = counted(selected.end.keys, "live key");
        text.add(format_args!(
            "note: the tables cover the prefix {prefix} ({keys}), and the totals cover all keys"
        ));
    }

    if !text.is_empty() {
        text.add("");
    }
}

fn add_snapshot(text: &mut Lines, report: &Report) {
    let snapshot = &report.snapshot;
    let file = &snapshot.file;
    let subject = if snapshot.rebuilt {
        "Rebuilt database"
    } else {
        "Database"
    };
    text.add(format_args!(
        "{subject} at {}, from {}",
        moment(snapshot.moment),
        snapshot.name
    ));
    text.add(format_args!(
        "  {}, of which {} in use",
        bytes(file.db_size),
        bytes(file.db_size_in_use)
    ));

    // The database may have filled up since its last full snapshot.
    let written = report.breakdown.total.period.written_bytes;
    if written > 0 && report.period.start.revision >= snapshot.moment.revision {
        text.add(format_args!(
            "  Another {} were written after this snapshot; see \"Writes\" below",
            bytes(written)
        ));
    }

    text.add("");
    for (size, part) in [
        (file.live_bytes, "live data"),
        (file.history_bytes, "history"),
        (
            file.overhead_bytes,
            "overhead: partly filled pages and metadata",
        ),
        (file.free_bytes, "free pages"),
    ] {
        text.add(format_args!(
            "  {} {:>10}  {part}",
            bar(size, file.db_size),
            bytes(size)
        ));
    }

    let breakdown = &report.breakdown;
    add_groups(text, breakdown, &STORED_GROUPS, |groups| &groups.largest);
    add_table(
        text,
        "KEYS WITH THE MOST HISTORY",
        &HISTORY_KEYS,
        &breakdown.most_history_keys,
    );

    // The writes of the period are more recent evidence of a loop.
    if breakdown.most_written_keys.is_empty() {
        add_table(
            text,
            "MOST WRITTEN KEYS SINCE THEIR CREATION",
            &UPDATED_KEYS,
            &breakdown.most_updated_keys,
        );
    }
}

fn add_period(text: &mut Lines, report: &Report) {
    let is_single_file = report.timeline.is_none();
    if is_single_file {
        return;
    }

    let period = report.period;
    text.add("");
    if period.start.revision >= period.end.revision {
        text.add(format_args!(
            "The period after {} has no backed-up writes. --since selects an earlier start.",
            moment(period.start)
        ));
        return;
    }

    let breakdown = &report.breakdown;
    let written = breakdown.total.period;
    text.add(format_args!(
        "Writes after {}, up to {}",
        moment(period.start),
        moment(period.end)
    ));
    text.add(format_args!(
        "  {}{} in {}; growth of the live data: {}",
        if period.complete {
            ""
        } else {
            "INCOMPLETE: at least "
        },
        bytes(written.written_bytes),
        counted(written.writes, "write"),
        signed_bytes(written.growth_bytes),
    ));

    add_groups(text, breakdown, &WRITTEN_GROUPS, |groups| {
        &groups.most_written
    });
    add_table(
        text,
        "MOST WRITTEN KEYS",
        &WRITTEN_KEYS,
        &breakdown.most_written_keys,
    );
}

fn add_live_data(text: &mut Lines, report: &Report) {
    let live = report.breakdown.total.end;
    text.add("");
    text.add(format_args!("Live data at {}", moment(report.period.end)));
    text.add(format_args!(
        "  {} in {}",
        bytes(live.live_bytes),
        counted(live.keys, "key")
    ));

    add_table(
        text,
        "LARGEST KEYS",
        &LARGEST_KEYS,
        &report.breakdown.largest_keys,
    );
}

fn add_remedies(text: &mut Lines, report: &Report) {
    let reclaimable = report.reclaimable_bytes;
    let snapshot = report.snapshot.moment.revision;
    let end = report.period.end.revision;
    let describe = |size, what| {
        if report.snapshot.rebuilt {
            format!("an unknown amount of {what} at revision {snapshot}")
        } else {
            format!("{} of {what} at revision {snapshot}", bytes(size))
        }
    };

    text.add("");
    text.add("What reclaims space");
    text.add(format_args!(
        "  Compaction       {}",
        describe(reclaimable.compaction, "history")
    ));
    if reclaimable.compaction_after_snapshot > 0 {
        let superseded = bytes(reclaimable.compaction_after_snapshot);
        text.add(format_args!("                   {superseded} more by revision {end}, unless etcd has compacted since"));
    }
    text.add(format_args!(
        "  Defragmentation  {}, and what a compaction frees",
        describe(reclaimable.defragmentation, "free pages")
    ));
    text.add(format_args!(
        "  Deletion         up to {} of live data at revision {end}, after a compaction",
        bytes(reclaimable.deletion)
    ));

    text.add("");
    if end > snapshot {
        text.add("  Deltas record no compactions or free pages. Take a full snapshot to measure the current file.");
    }
    text.add("  To shrink the file, run `kubectl druid compact ETCD --defrag`, or `etcdctl compaction` and `etcdctl defrag`.");
}

/// Adds the tables by resource and namespace for Kubernetes objects, and by prefix for other data.
fn add_groups(
    text: &mut Lines,
    breakdown: &Breakdown,
    layout: &Layout,
    rows: fn(&Groups) -> &[Row],
) {
    for (heading, groups) in [
        ("RESOURCE", &breakdown.resources),
        ("NAMESPACE", &breakdown.namespaces),
    ] {
        add_table(text, heading, layout, rows(groups));
        if groups.approximate {
            text.add("  APPROXIMATE: there are too many groups to rank all; narrow the report with --prefix");
        }
    }

    let objects = (layout.weight)(&breakdown.kubernetes_objects);
    let selected = (layout.weight)(&breakdown.selected);
    if objects * 100 < selected * KUBERNETES_PERCENT {
        add_table(
            text,
            "PREFIX (expand with --prefix)",
            layout,
            rows(&breakdown.prefixes),
        );
    }
}

/// The name comes last, so that a long key shifts no column. The bars are relative to the first row.
fn add_table(text: &mut Lines, heading: &str, layout: &Layout, rows: &[Row]) {
    let Some(first) = rows.first() else {
        return;
    };
    let full_bar = (layout.weight)(&first.figures);

    let headings = align(
        layout
            .columns
            .iter()
            .map(|column| column.heading.to_owned()),
    );
    text.add("");
    text.add(format_args!("  {} {headings}  {heading}", bar(0, full_bar)));

    for row in rows {
        let bar = bar((layout.weight)(&row.figures), full_bar);
        let cells = align(
            layout
                .columns
                .iter()
                .map(|column| (column.cell)(&row.figures)),
        );
        let name = row.name.to_string();
        text.push(&Line::with_keys(format_args!(
            "  {bar} {cells}  {name:.MAX_NAME_CHARACTERS$}"
        )));
    }
}

fn align(cells: impl Iterator<Item = String>) -> String {
    let padded: Vec<String> = cells.map(|cell| format!("{cell:>10}")).collect();
    padded.join(" ")
}

fn bar(part: u64, whole: u64) -> String {
    let rounded = part.saturating_mul(BAR_WIDTH).saturating_add(whole / 2) / whole.max(1);
    (0..BAR_WIDTH)
        .map(|cell| if cell < rounded { '█' } else { ' ' })
        .collect()
}

fn signed_bytes(change: i64) -> String {
    let sign = match change {
        ..0 => "-",
        0 => "",
        1.. => "+",
    };
    format!("{sign}{}", bytes(change.unsigned_abs()))
}

fn moment(Moment { revision, time }: Moment) -> String {
    match time {
        Some(time) => format!("revision {revision} ({time:.0})"),
        None => format!("revision {revision}"),
    }
}
