//! Progress reports, and observers that abort a restore.

use std::cell::{Cell, RefCell};
use std::io;

use druid_backup_core::timeline::Reason;

use super::super::fork;
use super::super::progress::{Observer, Progress};
use super::forks::{backed_up, identity, to};
use super::*;

/// The activity, the total and the processed bytes of each stage.
#[derive(Default)]
struct Stages(RefCell<Vec<(&'static str, Option<u64>, u64)>>);

impl Observer for Stages {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        let mut stages = self.0.borrow_mut();
        match (progress, stages.last_mut()) {
            (Progress::Stage(activity, total), _) => stages.push((activity, total, 0)),
            (Progress::Bytes(more), Some((_, _, done))) => *done += more,
            _ => {}
        }
        Ok(())
    }
}

impl Stages {
    /// Returns the stages that ended within 5% of their total, so that their remaining time was correct.
    fn completed(self) -> Vec<&'static str> {
        let stages = self.0.into_inner().into_iter();
        stages
            .filter(|(_, total, done)| total.is_some_and(|it| it.abs_diff(*done) <= it / 20))
            .map(|(activity, ..)| activity)
            .collect()
    }
}

const STAGES: [&str; 9] = [
    "downloading the full snapshot",
    "verifying the full snapshot",
    "scanning the full snapshot",
    "scanning delta snapshots",
    "writing the database",
    "applying delta snapshots",
    "uploading the full snapshot",
    "verifying the database",
    "verifying the upload",
];

fn large_backup() -> Fixture {
    let value = "v".repeat(3000);
    let history = History((0..600).map(|key| put(&key.to_string(), &value)).collect());
    let fixture = Fixture::new();
    fixture.put(
        "Full-00000000-00000400-100.gz",
        &gz(&history.full(400, &[])),
    );
    fixture
        .delta(&history, 401, 500, 200)
        .delta(&history, 501, 600, 300);
    fixture
}

#[test]
fn every_stage_of_a_restore_reaches_its_total() {
    let (fixture, stages) = (large_backup(), Stages::default());
    fixture.source(&fixture.listing(), Target::Latest, |source| {
        let fork = to(source.location, Reason::Recovery);
        fork::stage(&source, &identity(), &fork, &fixture.data_dir(), &stages).unwrap();
    });
    assert_eq!(stages.completed(), STAGES);
}

#[test]
fn every_stage_of_a_compaction_reaches_its_total() {
    let (fixture, stages) = (large_backup(), Stages::default());
    fixture.source(&fixture.listing(), Target::Latest, |source| {
        compact(&source, None, druid_common::clock::now(), &stages).unwrap();
    });
    assert_eq!(stages.completed(), STAGES);
}

/// Fails once, after this many events.
struct FailAfter(Cell<i64>);

impl Observer for FailAfter {
    fn observe(&self, _: Progress<'_>) -> io::Result<()> {
        match self.0.replace(self.0.get() - 1) {
            0 => Err(io::Error::other("aborted")),
            _ => Ok(()),
        }
    }
}

/// With accepted data loss, a restore that blamed a snapshot would succeed with older data.
#[test]
fn abort_at_any_event_fails_the_restore_and_blames_no_snapshot() {
    let (fixture, file) = (backed_up(), tempfile::tempfile().unwrap());
    for events in 0.. {
        let observer = FailAfter(Cell::new(events));
        let result = fixture.source(&fixture.listing(), Target::Latest, |source| {
            let source = RestoreSource {
                loss: Loss::Accepted,
                ..source
            };
            database::replay(
                &source,
                &Plan::without_members().compacted(None),
                &file,
                source.spool,
                &observer,
            )
        });
        if observer.0.get() == 0 {
            assert_eq!(result.unwrap().report.revision, revision(20));
            assert!(events > 10, "{events}");
            return;
        }
        assert!(
            matches!(result, Err(RestoreError::Disk { .. })),
            "event {events}: {result:?}"
        );
    }
}
