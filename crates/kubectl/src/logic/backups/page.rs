//! The text output of the backups. The summary comes last, so that it stays on the screen after a long list.

use druid_backup_core::catalog::{Catalog, CatalogEntry, CatalogTimeline, Detail};
use druid_backup_core::inventory::SnapshotKind;
use druid_backup_core::point::Range;
use druid_upgrade::etcd::cluster::Answered;
use druid_util::lines::Lines;
use druid_util::quantity::format_bytes;
use jiff::Timestamp;

use super::{BackupSummary, BackupsReport};
use crate::logic::age::{age, age_of};
use crate::logic::colour::{Colours, Tone};
use crate::logic::fields::{add_field, add_unwrapped_field};
use crate::logic::table::{Cell, lines};

impl BackupsReport {
    pub fn text(&self, detail: Detail, now: Timestamp, colours: Colours) -> Lines {
        let mut text = Lines::default();
        if let Answered::Known(catalog) = &self.catalog {
            for timeline in &catalog.timelines {
                add_heading(&mut text, catalog, timeline);
                text.append(&snapshot_table(timeline, detail, now, colours));
                text.add("");
            }
            for name in &catalog.excluded {
                add_field(&mut text, "Excluded", name);
            }
            add_field(&mut text, "Snapshots", &describe_totals(catalog));
        }

        let summary = &self.summary;
        text.append(&summary.text(now));
        if let Some(failure) = &summary.failure {
            add_field(&mut text, "Failing", failure);
        }

        let Self {
            name, namespace, ..
        } = self;
        if summary.is_healthy() {
            let command = format!("kubectl druid restore-plan {name} -n {namespace}");
            add_unwrapped_field(&mut text, "To test", &command);
        } else {
            let command = format!("kubectl druid doctor {name} -n {namespace}");
            add_unwrapped_field(&mut text, "Diagnose", &command);
        }
        text
    }
}

impl BackupSummary {
    pub(crate) fn text(&self, now: Timestamp) -> Lines {
        let mut text = Lines::default();
        if let Some(store) = &self.store {
            add_field(&mut text, "Store", store);
        }

        match &self.restorable {
            Answered::Known(Some(range)) => {
                add_field(&mut text, "Restorable", &describe_times(range));
                add_field(&mut text, "", &self.describe_extent(range, now));
            }
            Answered::Known(None) if self.other_ranges > 0 => {
                add_field(&mut text, "Restorable", "only with --timeline");
            }
            Answered::Known(None) => add_field(&mut text, "Restorable", "nothing"),
            Answered::Unknown(why) => {
                add_field(&mut text, "Restorable", &format!("unknown: {why}"));
                if let Some(last) = &self.last_reported {
                    let reported = match &last.at {
                        Some(at) => {
                            format!("revision {}, {} ago", last.revision, age_of(Some(at), now))
                        }
                        None => format!("revision {}", last.revision),
                    };
                    add_field(&mut text, "Last upload", &reported);
                }
            }
        }

        if let Some(count) = self.undecryptable {
            let missing = format!("no key in the Etcd's Secret decrypts {count} of the snapshots");
            add_field(&mut text, "Missing key", &missing);
        }
        if let Some(blocker) = &self.blocker {
            add_field(&mut text, "Blocker", blocker);
        }
        text
    }

    fn is_healthy(&self) -> bool {
        matches!(self.restorable, Answered::Known(Some(_)))
            && self.blocker.is_none()
            && self.undecryptable.is_none()
            && self.failure.is_none()
    }

    fn describe_extent(&self, range: &Range, now: Timestamp) -> String {
        let extent = format!(
            "{}, until {} ago",
            describe_revisions(range),
            age(Some(range.until), now)
        );
        match self.other_ranges {
            0 => extent,
            1 => format!("{extent}; 1 more range"),
            count => format!("{extent}; {count} more ranges"),
        }
    }
}

fn add_heading(text: &mut Lines, catalog: &Catalog, timeline: &CatalogTimeline) {
    let mut parts = vec![timeline.id.to_string()];
    if catalog.current_timeline == Some(timeline.id) {
        parts.push("current".to_owned());
    }
    parts.extend(timeline.reason.map(|reason| reason.to_string()));
    if let Some((parent, revision)) = timeline.parent.zip(timeline.fork_revision) {
        parts.push(format!(
            "forked from timeline {parent} at revision {revision}"
        ));
    }
    add_field(text, "Timeline", &parts.join(", "));

    // A range of one revision would only repeat the row of its full snapshot.
    for range in timeline
        .ranges
        .iter()
        .filter(|range| range.first < range.last)
    {
        add_field(text, "Range", &describe_times(range));
        add_field(text, "", &describe_revisions(range));
    }
}

fn snapshot_table(
    timeline: &CatalogTimeline,
    detail: Detail,
    now: Timestamp,
    colours: Colours,
) -> Lines {
    let entries = timeline.snapshots.iter();
    let table = match detail {
        Detail::Summary => {
            let rows: Vec<_> = entries.map(|entry| cells(timeline, entry, now)).collect();
            lines(
                ["KIND", "REVISIONS", "TAKEN", "AGE", "SIZE"],
                &rows,
                colours,
            )
        }
        Detail::EachSnapshot => {
            let rows: Vec<_> = entries
                .map(|entry| {
                    let [kind, revisions, taken, age, size] = cells(timeline, entry, now);
                    [kind, revisions, taken, age, size, Cell::plain(&entry.key)]
                })
                .collect();
            lines(
                ["KIND", "REVISIONS", "TAKEN", "AGE", "SIZE", "KEY"],
                &rows,
                colours,
            )
        }
    };
    table.into_iter().collect()
}

fn cells(timeline: &CatalogTimeline, entry: &CatalogEntry, now: Timestamp) -> [Cell; 5] {
    let revisions = if entry.first == entry.last {
        entry.last.to_string()
    } else {
        format!("{}-{}", entry.first, entry.last)
    };

    [
        kind_cell(timeline, entry),
        Cell::plain(&revisions),
        Cell::plain(&entry.taken_at.to_string()),
        Cell::plain(&age(Some(entry.taken_at), now)),
        Cell::known(entry.size.map(format_bytes).as_deref()),
    ]
}

fn kind_cell(timeline: &CatalogTimeline, entry: &CatalogEntry) -> Cell {
    let kind = match (entry.kind, entry.count) {
        (SnapshotKind::Full, _) => "full".to_owned(),
        (SnapshotKind::Delta, 1) => "delta".to_owned(),
        (SnapshotKind::Delta, count) => format!("{count} deltas"),
    };

    if entry.defect.is_some() {
        Cell::toned(&format!("{kind} (unreadable)"), Tone::Bad)
    } else if timeline.ranges.iter().any(|range| is_part_of(entry, range)) {
        Cell::plain(&kind)
    } else {
        Cell::toned(&format!("{kind} (no chain)"), Tone::Held)
    }
}

/// A delta that ends at the first revision of a range precedes the base of that range.
fn is_part_of(entry: &CatalogEntry, range: &Range) -> bool {
    let first = match entry.kind {
        SnapshotKind::Full => range.first,
        SnapshotKind::Delta => range.first.next(),
    };
    (first..=range.last).contains(&entry.last)
}

/// The sums saturate, because the response of a sidecar is untrusted.
fn describe_totals(catalog: &Catalog) -> String {
    let entries = || {
        catalog
            .timelines
            .iter()
            .flat_map(|timeline| &timeline.snapshots)
    };
    let count = |kind| {
        let counts = entries()
            .filter(|entry| entry.kind == kind)
            .map(|entry| entry.count);
        counts.fold(0, usize::saturating_add)
    };
    let size = entries().try_fold(0_u64, |sum, entry| Some(sum.saturating_add(entry.size?)));

    format!(
        "{} full, {} delta, {}",
        count(SnapshotKind::Full),
        count(SnapshotKind::Delta),
        size.map_or_else(|| "size unknown".to_owned(), format_bytes)
    )
}

/// Prints the exact times, because a rounded time could be outside the range when a user passes it to `--to-time`.
fn describe_times(range: &Range) -> String {
    format!("from {} to {}", range.from, range.until)
}

fn describe_revisions(range: &Range) -> String {
    if range.first == range.last {
        format!("revision {}", range.last)
    } else {
        format!("revisions {} to {}", range.first, range.last)
    }
}
