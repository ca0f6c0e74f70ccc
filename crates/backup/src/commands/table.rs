//! Renders the inventory of a backup store as text.

mod timelines;

use std::iter;

use druid_backup_core::inventory::{Inventory, Restore, Snapshot, SnapshotKind, State};
use druid_store::input::Naming;
use druid_util::lines::{Line, Lines};
use druid_util::units;
use jiff::{SignedDuration, Timestamp};

const COLUMNS: usize = 10;
const HEADER: [&str; COLUMNS] = [
    "", "KIND", "FROM", "TO", "SIZE", "AGE", "CODEC", "STATE", "TIMELINE", "NAME",
];
const RIGHT_ALIGNED: [&str; 4] = ["FROM", "TO", "SIZE", "AGE"];

/// Renders the snapshot table, the timelines, the warnings and the outcome of a restore.
pub(super) fn text(inventory: &Inventory, naming: &Naming, now: Timestamp) -> Lines {
    let mut out = Lines::default();
    if !inventory.snapshots.is_empty() {
        out = table(&inventory.snapshots, now);
        out.add("");
        if naming.file().is_none() {
            out.append(&timelines::draw(&inventory.timelines));
            out.add("");
        }
    }
    for snapshot in &inventory.snapshots {
        if let Some(damage) = &snapshot.damage {
            out.add(format_args!("corrupt: {}: {damage}", snapshot.key));
        }
    }
    for conflict in &inventory.conflicts {
        out.add(format_args!("conflict: {conflict}"));
    }
    for foreign in &inventory.foreign {
        out.add(format_args!("skipped: {foreign}"));
    }
    if inventory.parts > 0 {
        let parts = units::counted(inventory.parts as u64, "part");
        out.add(format_args!("not shown: {parts} of multipart uploads"));
    }
    for warning in &inventory.warnings {
        out.add(format_args!("warning: {warning}"));
    }
    out.add(restore(&inventory.restore, now));
    out.lines().map(|it| Line::new(naming.apply(it))).collect()
}

/// A store can have 100,000 snapshots, so each row is formatted twice instead of being kept until the widths are known.
fn table(snapshots: &[Snapshot], now: Timestamp) -> Lines {
    let rows = || {
        let body = snapshots.iter().map(|snapshot| row(snapshot, now));
        iter::once(HEADER.map(str::to_owned)).chain(body)
    };

    let mut widths = [0; COLUMNS];
    for row in rows() {
        for (width, cell) in widths.iter_mut().zip(&row) {
            *width = cell.chars().count().max(*width);
        }
    }

    rows().map(|row| align(&row, widths)).collect()
}

fn align(row: &[String; COLUMNS], widths: [usize; COLUMNS]) -> Line {
    let mut line = String::new();
    for ((cell, width), title) in row.iter().zip(widths).zip(HEADER) {
        let padded = if RIGHT_ALIGNED.contains(&title) {
            format!(" {cell:>width$} ")
        } else {
            format!(" {cell:<width$} ")
        };
        line.push_str(&padded);
    }
    Line::new(line)
}

fn row(snapshot: &Snapshot, now: Timestamp) -> [String; COLUMNS] {
    let kind = match (snapshot.kind, snapshot.is_final) {
        (SnapshotKind::Full, false) => "full",
        (SnapshotKind::Full, true) => "full, final",
        (SnapshotKind::Delta, false) => "delta",
        (SnapshotKind::Delta, true) => "delta, final",
    };
    let state = match snapshot.state {
        State::Unread => "not read",
        State::Whole => "intact",
        State::Damaged => "CORRUPT",
    };
    [
        if snapshot.restored { "*" } else { "" }.to_owned(),
        kind.to_owned(),
        snapshot.start.to_string(),
        snapshot.last.to_string(),
        snapshot.bytes.map_or_else(|| "?".to_owned(), units::bytes),
        age(now.duration_since(snapshot.created)),
        Line::new(&snapshot.codec).into(),
        state.to_owned(),
        snapshot.timeline.to_string(),
        Line::new(name(&snapshot.key)).into(),
    ]
}

/// Returns the last component of a key.
fn name(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

/// Formats an age in at most two units, for example `3 d 4 h`.
fn age(age: SignedDuration) -> String {
    let seconds = age.as_secs();
    let (sign, seconds) = (if seconds < 0 { "-" } else { "" }, seconds.unsigned_abs());
    let text = match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min", seconds / 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds % 86_400 / 3600),
    };
    format!("{sign}{text}")
}

fn restore(restore: &Restore, now: Timestamp) -> String {
    match restore {
        Restore::Yes {
            revision,
            written,
            base,
            deltas,
            ..
        } => format!(
            "Restorable up to revision {revision}, written {} ago: {} and {} (*).",
            age(now.duration_since(*written)),
            name(base),
            units::counted(*deltas as u64, "delta"),
        ),
        Restore::Partly { why, .. } => format!("ONLY PARTIALLY RESTORABLE: {why}."),
        Restore::No { why } => format!("NOT RESTORABLE: {why}."),
    }
}

#[cfg(test)]
mod tests {
    use druid_backup_core::inventory::{self, Read};
    use druid_backup_core::listing::Listing;
    use druid_backup_core::names::Prefix;
    use druid_backup_core::restorable::ReadSoFar;

    use super::*;

    #[test]
    fn store_table_shows_the_restore_chain() {
        let listed = [
            ("p/v2/Full-00000000-00000101-1000.gz", Some(14_256_000)),
            ("p/v2/Incr-00000102-00000110-4000.gz", Some(900)),
            ("p/v2/Incr-00000120-00000130-90000.gz", None),
            ("p/v2/else", Some(1)),
        ];
        let listing = Listing::read(&Prefix::parse("p").unwrap(), listed);
        let found = inventory::of(&listing, &ReadSoFar::default(), Read::Nothing);
        let shown = text(
            &found,
            &Naming::default(),
            Timestamp::from_second(100_000).unwrap(),
        );
        let expected = "\
\x20   KIND   FROM   TO      SIZE         AGE  CODEC  STATE     TIMELINE  NAME
 *  full      0  101  13.5 MiB     1 d 3 h  gzip   not read  1         Full-00000000-00000101-1000.gz
 *  delta   102  110     900 B     1 d 2 h  gzip   not read  1         Incr-00000102-00000110-4000.gz
    delta   120  130         ?  2 h 46 min  gzip   not read  1         Incr-00000120-00000130-90000.gz

Timeline 1 (current)
  [########################]  revisions 101 to 110, 1970-01-01T00:16:45Z to 1970-01-01T01:06:40Z

skipped: else is not a snapshot name: expected KIND-START-LAST-TIME
ONLY PARTIALLY RESTORABLE: revisions 111 to 119 are missing before \
p/v2/Incr-00000120-00000130-90000.gz; only revision 110 can be restored: use `druid restore --accept-loss` to \
accept the data loss.
";
        assert_eq!(&*shown, expected);
    }
}
