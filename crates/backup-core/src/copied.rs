//! Copy manifests: the record of which objects were copied into a backup store.
//!
//! An object that exists only at the destination was either deleted at the source after a copy, or written by the
//! cluster that now uses the destination. Names cannot distinguish the two, so each copy writes
//! `<prefix>/copied/<number>` with one snapshot name or timeline ID per line. etcd-backup-restore ignores that key
//! because it contains neither `v1/` nor `v2/`.
//!
//! A manifest lists all copied objects that still exist, so only the newest matters. Each manifest has its own key
//! because some buckets forbid overwriting. A manifest is written before the objects that it lists, so after an
//! interrupted copy it also lists objects that have not arrived.

use std::collections::BTreeSet;
use std::fmt;

use super::names::{Name, Prefix};
use super::timeline::TimelineId;

/// The sequence number of a manifest, starting at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManifestNumber(u32);

impl ManifestNumber {
    /// Returns `None` if the key does not name a manifest.
    pub fn parse(prefix: &Prefix, key: &str) -> Option<Self> {
        let digits = key.strip_prefix(&prefix.to_list())?;
        let digits = digits.strip_prefix("copied/")?;
        let number = Self(digits.parse().ok()?);
        (number.key(prefix) == key).then_some(number)
    }

    pub fn key(self, prefix: &Prefix) -> String {
        format!("{}copied/{:08}", prefix.to_list(), self.0)
    }

    /// Returns the number of the next manifest.
    #[must_use]
    pub fn after(newest: Option<Self>) -> Self {
        Self(newest.map_or(0, |it| it.0).saturating_add(1))
    }
}

/// The content of a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    pub snapshots: BTreeSet<Name>,
    /// The timelines whose records were copied.
    pub timelines: BTreeSet<TimelineId>,
}

impl Manifest {
    /// Returns the newest snapshot of an unfinished copy, if the store has nothing as recent.
    pub fn missing_end<'a>(&self, mut present: impl Iterator<Item = &'a Name>) -> Option<&Name> {
        let recency = |name: &Name| (name.created(), name.last());
        let newest_planned = self.snapshots.iter().max_by_key(|name| recency(name))?;

        let has_arrived = present.any(|name| recency(name) >= recency(newest_planned));
        if has_arrived {
            None
        } else {
            Some(newest_planned)
        }
    }

    /// Parses a manifest, ignoring invalid lines.
    pub fn parse(text: &str) -> Self {
        Self {
            snapshots: text.lines().filter_map(|it| Name::parse(it).ok()).collect(),
            timelines: text.lines().filter_map(|it| it.parse().ok()).collect(),
        }
    }
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.snapshots
            .iter()
            .try_for_each(|it| writeln!(f, "{it}"))?;
        self.timelines.iter().try_for_each(|it| writeln!(f, "{it}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_is_found_by_key_and_round_trips() {
        for prefix in ["", "a/b"] {
            let prefix = Prefix::parse(prefix).unwrap();
            let first = ManifestNumber::after(None);
            let second = ManifestNumber::after(Some(first));
            let key = second.key(&prefix);
            assert!(key.ends_with("copied/00000002"), "{key}");
            assert_eq!(ManifestNumber::parse(&prefix, &key), Some(second));
            assert!(first < second);
            for other in ["copied/2", "copied/x", "v2/copied/00000002"] {
                let other = format!("{}{other}", prefix.to_list());
                assert_eq!(ManifestNumber::parse(&prefix, &other), None, "{other}");
            }
        }
        let text =
            "Full-00000000-00000050-1000.gz\nIncr-00000051-00000100-2000.gz.final\n2-9f3c01ab\n";
        let names = Manifest::parse(&format!("{text}what?\n"));
        assert_eq!(names.to_string(), text);
        assert_eq!(names.missing_end(names.snapshots.iter()), None);
        assert_eq!(
            names.missing_end(names.snapshots.iter().take(1)),
            names.snapshots.last()
        );
    }
}
