//! Relates the data of a stopped member to the backup store, so that a recovery never chooses by revision alone.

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
    own.retain(|it| is_written_by(it, writer, cluster));
    match own[..] {
        [only] => Ok(only.id),
        _ => timelines.default_for(writer),
    }
}

fn is_written_by(timeline: &Timeline, writer: Option<&str>, cluster: Option<ClusterId>) -> bool {
    cluster.is_some_and(|it| timeline.cluster() == Some(&it.to_string()))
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
    if timeline.last() <= Some(local.reached) {
        return Ok(Lineage::Current);
    }
    let is_own = is_written_by(timeline, writer, local.cluster);
    // A member start gives up on a store with two writers, but the cluster's own timeline still has its lost writes.
    let history = if is_own && timelines.active().len() > 1 {
        match local
            .fingerprint
            .zip(object_covering(&listing, local.database))
        {
            Some((own, object)) => own.compare(read(object, local.database)?),
            None => History::Unknown,
        }
    } else {
        continuity::compare(&listing, writer, local, &mut read)?
    };
    let has_compared_wal = history == History::Same && timelines.active().len() <= 1;
    if history != History::Other
        && !has_compared_wal
        && continuity::compare_wal(&listing, local, &mut read)? == History::Other
    {
        return unknown(format!(
            "the WAL has writes after revision {} that timeline {} lacks",
            local.database, timeline.id
        ));
    }
    let replaced_data =
        |it: &&Timeline| it.bumped_to() > Some(local.reached) && !it.has_other_writer(writer);
    match (history, timelines.lineage(timeline.id).find(replaced_data)) {
        (History::Same, _) => Ok(Lineage::Behind {
            timeline: timeline.id,
        }),
        (History::Unknown, _) if is_own => Ok(Lineage::Behind {
            timeline: timeline.id,
        }),
        // Both sides may have acknowledged writes that the other lacks.
        (_, Some(later)) => unknown(format!(
            "the data predates the restore that started timeline {}",
            later.id
        )),
        (History::Unknown, None) => unknown(format!(
            "revision {} cannot be compared with timeline {}",
            local.database, timeline.id
        )),
        (History::Other, None) => Ok(Lineage::Current),
    }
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
