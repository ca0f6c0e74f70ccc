//! Selects the authoritative version of an object in a versioned bucket, such as a bucket with object lock.
//!
//! The oldest version wins, as in etcd-backup-restore. Any writer can add a newer version or a delete marker, but
//! cannot remove the locked original.

use jiff::Timestamp;
use serde::Serialize;

/// Whether a bucket keeps overwritten and deleted objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Versioning {
    Disabled,
    /// druid reads the original version, and deletes versions permanently.
    Enabled,
    /// The bucket has versions, but druid sees only the current objects.
    Unmanaged,
}

/// A version of an object, or a delete marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub key: String,
    pub id: String,
    pub bytes: Option<u64>,
    pub written: Timestamp,
    pub is_marker: bool,
}

impl Version {
    /// Returns whether versioning is or was enabled. An object from before that, or from while versioning was suspended,
    /// has the ID `null`. Without that ID a deletion only adds a marker, but the ID requires additional permissions.
    pub fn proves_versioning(&self) -> bool {
        self.is_marker || !matches!(self.id.as_str(), "" | "null")
    }
}

/// The oldest version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Original {
    pub version: Version,
    pub has_marker: bool,
    /// The IDs of the delete markers that cover nothing once this version is deleted.
    pub obsolete_markers: Vec<String>,
}

/// On equal timestamps the later entry wins, because S3 lists the newest version first.
pub fn originals(mut all: Vec<Version>) -> impl Iterator<Item = Original> {
    all.reverse();
    all.sort_by(|a, b| (&a.key, a.is_marker, a.written).cmp(&(&b.key, b.is_marker, b.written)));
    let mut all = all.into_iter().peekable();
    std::iter::from_fn(move || {
        let version = all.find(|it| !it.is_marker)?;
        let (markers, newer): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| all.next_if(|it| it.key == version.key))
                .partition(|it| it.is_marker);
        Some(Original {
            version,
            has_marker: !markers.is_empty(),
            obsolete_markers: markers
                .into_iter()
                .filter(|_| newer.is_empty())
                .map(|it| it.id)
                .collect(),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_version_wins_and_markers_go_with_the_last_version() {
        let listed = [
            ("a", "marker", 1),
            ("a", "forged", 9),
            ("a", "genuine", 5),
            ("b", "late", 7),
            ("b", "early", 7),
            ("c", "marker", 1),
            ("d", "marker", 8),
            ("d", "null", 3),
        ];
        let listed = listed.map(|(key, id, written)| Version {
            key: key.to_owned(),
            id: id.to_owned(),
            bytes: None,
            written: Timestamp::from_second(written).unwrap(),
            is_marker: id == "marker",
        });
        let found: Vec<_> = originals(listed.into()).collect();
        let found: Vec<_> = found
            .iter()
            .map(|it| {
                (
                    it.version.id.as_str(),
                    it.has_marker,
                    it.obsolete_markers.len(),
                )
            })
            .collect();
        assert_eq!(
            found,
            [("genuine", true, 0), ("early", false, 0), ("null", true, 1)]
        );
    }
}
