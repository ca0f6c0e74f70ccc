//! Relates the data of a stopped member to the backup store, so that a recovery never chooses by revision alone.
//!
//! [`Lineage::Behind`] lets the backup replace the member's data, so it requires evidence that both have one history. The
//! content of the member's last revision decides. The cluster ID decides only if the content cannot be compared.

use druid_backup_core::history::{Fingerprint, History, object_covering};
use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::timeline::{SelectError, Timeline, TimelineId, Timelines};
use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;

use super::Lineage;
use crate::continuity::{self, LocalHistory};

/// Returns the timeline of a member. Its cluster ID distinguishes two writers with the same name.
pub fn own_timeline(
    timelines: &Timelines,
    writer: Option<&str>,
    cluster: Option<ClusterId>,
) -> Result<TimelineId, SelectError> {
    let mut own = timelines.active();
    own.retain(|timeline| is_written_by(timeline, writer, cluster));
    match own[..] {
        [only] => Ok(only.id),
        _ => timelines.default_for(writer),
    }
}

fn is_written_by(timeline: &Timeline, writer: Option<&str>, cluster: Option<ClusterId>) -> bool {
    cluster.is_some_and(|id| timeline.cluster() == Some(&id.to_string()))
        && !timeline.has_other_writer(writer)
}

/// Compares the data with the member's timeline. `read` returns the fingerprint of a revision in a snapshot.
pub fn compare<E>(
    listing: &Listing,
    writer: Option<&str>,
    local: &LocalHistory,
    mut read: impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<Lineage, E> {
    let unknown = |why| Ok(Lineage::Unknown { why });

    let timelines = listing.timelines();
    let listing = match own_timeline(timelines, writer, local.cluster) {
        Ok(own) => listing.on(own),
        Err(error) => return unknown(error.to_string()),
    };
    let timeline = listing.timeline();

    let is_store_ahead = timeline.last().is_some_and(|last| last > local.reached);
    if !is_store_ahead {
        return Ok(Lineage::Current);
    }

    // The comparison for a member start gives up on a store with two writers, but the cluster's own timeline still has
    // its lost writes.
    let is_own_timeline = is_written_by(timeline, writer, local.cluster);
    let has_several_writers = timelines.active().len() > 1;
    let history = if is_own_timeline && has_several_writers {
        compare_last_revision(&listing, local, &mut read)?
    } else {
        continuity::compare(&listing, writer, local, &mut read)?
    };

    // The WAL can have acknowledged writes that the database lacks. A restore would lose them unless the store has them.
    let must_compare_wal = match history {
        // With one writer, this result comes from `continuity::compare`, which includes the WAL.
        History::Same => has_several_writers,
        History::Unknown => true,
        History::Other => false,
    };
    if must_compare_wal && continuity::compare_wal(&listing, local, &mut read)? == History::Other {
        return unknown(format!(
            "the WAL has writes after revision {} that timeline {} lacks",
            local.database, timeline.id
        ));
    }

    let continues_data =
        history == History::Same || (history == History::Unknown && is_own_timeline);
    if continues_data {
        return Ok(Lineage::Behind {
            timeline: timeline.id,
        });
    }

    if let Some(restored) = missed_restore(timelines, timeline.id, writer, local) {
        return unknown(format!(
            "the data predates the restore that started timeline {restored}"
        ));
    }
    if history == History::Unknown {
        return unknown(format!(
            "revision {} cannot be compared with timeline {}",
            local.database, timeline.id
        ));
    }

    // The higher revisions in the store belong to another history.
    Ok(Lineage::Current)
}

/// Compares the last revision of the database with the same revision on the selected timeline.
fn compare_last_revision<E>(
    listing: &Listing,
    local: &LocalHistory,
    mut read: impl FnMut(&Object, Revision) -> Result<Option<Fingerprint>, E>,
) -> Result<History, E> {
    if let Some(fingerprint) = local.fingerprint
        && let Some(snapshot) = object_covering(listing, local.database)
    {
        return Ok(fingerprint.compare(read(snapshot, local.database)?));
    }
    Ok(History::Unknown)
}

/// Returns the timeline, `current` or an ancestor, with which this Etcd has bumped the revision past the member's data. The
/// member has missed that restore, so both sides may have acknowledged writes that the other lacks.
fn missed_restore(
    timelines: &Timelines,
    current: TimelineId,
    writer: Option<&str>,
    local: &LocalHistory,
) -> Option<TimelineId> {
    timelines
        .lineage(current)
        .filter(|timeline| !timeline.has_other_writer(writer))
        .find(|timeline| {
            timeline
                .bumped_to()
                .is_some_and(|bumped| bumped > local.reached)
        })
        .map(|timeline| timeline.id)
}

#[cfg(test)]
mod tests {
    use druid_backup_core::delta::{Change, Event};
    use druid_backup_core::history::LastRevision;
    use druid_backup_core::names::Prefix;
    use druid_backup_core::timeline::{Author, Placement, Reason};
    use jiff::Timestamp;

    use super::*;

    fn revision(number: i64) -> Revision {
        Revision::new(number).unwrap()
    }

    fn deletion(key: &str) -> Option<Fingerprint> {
        let mut events = LastRevision::default();
        let (key, time) = (key.as_bytes(), Timestamp::UNIX_EPOCH);
        events.push(&Event {
            key,
            revision: revision(5),
            change: Change::Delete,
            time,
            is_late: false,
        });
        events.fingerprint()
    }

    /// Compares cluster 7 at revision 5 with a store whose newest timeline starts at `first`.
    fn lineage(reason: Reason, first: i64, cluster: u64, stored: Option<Fingerprint>) -> Lineage {
        let listing = Listing::read(
            &Prefix::default(),
            [("v2/Full-00000000-00000009-10.gz", Some(4096))],
        );
        let author = Author {
            origin: None,
            cluster: ClusterId(cluster).to_string(),
            writer: None,
            now: Timestamp::UNIX_EPOCH,
            salt: 1,
        };
        let placement = Placement::Shared {
            first: revision(first),
        };
        let timeline = listing
            .timelines()
            .start(reason, None, None, placement, &author);
        let local = LocalHistory {
            database: revision(5),
            fingerprint: deletion("own"),
            reached: revision(5),
            pending: None,
            cluster: Some(ClusterId(7)),
        };
        compare(&listing.with_timelines([timeline]), None, &local, |_, _| {
            Ok::<_, ()>(stored)
        })
        .unwrap()
    }

    #[test]
    fn content_decides_before_the_cluster_id() {
        assert!(matches!(
            lineage(Reason::Initial, 1, 8, deletion("own")),
            Lineage::Behind { .. }
        ));
        assert_eq!(
            lineage(Reason::Initial, 1, 7, deletion("other")),
            Lineage::Current
        );
        assert!(matches!(
            lineage(Reason::Initial, 1, 7, None),
            Lineage::Behind { .. }
        ));
        assert!(matches!(
            lineage(Reason::Initial, 1, 8, None),
            Lineage::Unknown { .. }
        ));
    }

    #[test]
    fn member_that_missed_a_restore_does_not_silently_replace_it() {
        assert!(matches!(
            lineage(Reason::PointInTime, 9, 8, None),
            Lineage::Unknown { .. }
        ));
    }
}
