//! The scheduled comparison of the members' data, which the leader's sidecar runs.
//!
//! A false alarm would make the user replace a healthy member. A difference therefore counts only between healthy
//! members of one version, with comparable hashes from all of them, and only if a second reading repeats it.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::cluster::{ClusterState, Hashes};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::quorum::is_majority;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::LeaseAnnotation;

/// The members, grouped by equal data.
pub type Groups = BTreeSet<BTreeSet<MemberId>>;

/// A conclusive comparison. It stays in the Lease of a former leader, so the operator uses the newest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub at: Timestamp,
    pub groups: Groups,
}

impl Comparison {
    /// Returns the majority with equal data. Empty if there is none.
    pub fn majority(&self) -> BTreeSet<MemberId> {
        let compared = self.groups.iter().flatten().count();
        let mut groups = self.groups.iter();
        let majority = groups.find(|group| is_majority(group.len(), compared));
        majority.cloned().unwrap_or_default()
    }

    /// Returns the members that differ from the majority. Empty if there is no majority.
    pub fn minority(&self) -> BTreeSet<MemberId> {
        let majority = self.majority();
        if majority.is_empty() {
            return BTreeSet::new();
        }
        let compared = self.groups.iter().flatten().copied();
        compared.filter(|id| !majority.contains(id)).collect()
    }
}

impl LeaseAnnotation for Comparison {
    const NAME: &'static str = "druid.gardener.cloud/hash-comparison";
}

/// One reading of a cluster whose members are healthy and run the same version.
#[derive(Clone, Debug)]
pub struct Reading {
    pub cluster: ClusterState,
    pub hashes: Hashes,
}

impl Reading {
    /// Returns the only group, if this reading suffices to show that the members have the same data.
    pub fn agreement(&self) -> Option<Groups> {
        let covers_all = matches!(self.hashes, Hashes::Equal { revision } if revision >= self.cluster.revision());
        self.by_hash().filter(|_| covers_all)
    }

    /// Concludes from this reading and an earlier one. Returns `None` if they are inconclusive.
    pub fn conclusion(&self, earlier: &Self) -> Option<Groups> {
        let is_repeated = |it: &Groups| it.len() > 1 && earlier.by_hash().as_ref() == Some(it);
        self.agreement()
            .or_else(|| self.by_hash().filter(is_repeated))
            .or_else(|| self.by_revision(earlier))
    }

    fn by_hash(&self) -> Option<Groups> {
        let hashes = self
            .cluster
            .answers()
            .map(|(name, status)| match &self.hashes {
                Hashes::Equal { .. } => Some((status.id, None)),
                Hashes::Different { hashes, .. } => Some((status.id, Some(hashes.get(name)?))),
                Hashes::Unknown(_) => None,
            });
        hashes.collect::<Option<_>>().map(group)
    }

    /// A member that has lost writes cannot hash the latest revision of an idle cluster. It shows by staying at another
    /// revision although it has applied the same raft entries.
    fn by_revision(&self, earlier: &Self) -> Option<Groups> {
        let committed = earlier.cluster.committed();
        let has_caught_up = self
            .cluster
            .answers()
            .all(|(_, it)| it.raft_applied_index >= committed);
        let groups = group(self.revisions());
        (has_caught_up && groups.len() > 1 && self.revisions() == earlier.revisions())
            .then_some(groups)
    }

    fn revisions(&self) -> BTreeMap<MemberId, i64> {
        self.cluster
            .answers()
            .map(|(_, it)| (it.id, it.revision))
            .collect()
    }
}

fn group<T: Ord>(values: BTreeMap<MemberId, T>) -> Groups {
    let mut groups: BTreeMap<T, BTreeSet<MemberId>> = BTreeMap::new();
    for (member, value) in values {
        groups.entry(value).or_default().insert(member);
    }
    groups.into_values().collect()
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::version::Version;
    use serde_json::json;

    use super::*;

    /// Members `a` and `b` are at revision 9 and raft index 20. The arguments describe member `c`.
    fn reading(revision: i64, applied: u64, hashes: Hashes) -> Reading {
        let status = |id: u64, revision: i64, applied: u64| {
            json!({ "status": {
                "id": id, "version": Version::new(3, 5, 27), "leader": 1, "term": 2, "raft_index": 20,
                "raft_applied_index": applied, "revision": revision, "db_size": 1, "db_size_in_use": 1,
                "learner": false, "ready": { "Ok": null }, "errors": [],
            } })
        };
        let members = json!({ "a": status(1, 9, 20), "b": status(2, 9, 20), "c": status(3, revision, applied) });
        let cluster =
            json!({ "members": members, "membership": { "known": [] }, "alarms": { "known": [] } });
        Reading {
            cluster: serde_json::from_value(cluster).unwrap(),
            hashes,
        }
    }

    #[test]
    fn only_a_repeated_difference_of_comparable_members_counts() {
        let different = |hashes: &[u32]| {
            let hashes = ["a", "b", "c"]
                .map(Into::into)
                .into_iter()
                .zip(hashes.iter().copied())
                .collect();
            reading(
                9,
                20,
                Hashes::Different {
                    revision: 9,
                    hashes,
                },
            )
        };
        let equal = |revision| reading(revision, 20, Hashes::Equal { revision });
        let unknown =
            |revision, applied| reading(revision, applied, Hashes::Unknown(String::new()));
        for (earlier, later, expected) in [
            (
                different(&[1, 1, 2]),
                different(&[4, 4, 3]),
                json!([[1, 2], [3]]),
            ),
            (different(&[1, 1, 2]), equal(9), json!([[1, 2, 3]])),
            (different(&[1, 1, 2]), different(&[1, 2, 1]), json!(null)),
            (different(&[1, 2]), different(&[1, 2]), json!(null)),
            (unknown(9, 20), different(&[1, 1, 2]), json!(null)),
            (unknown(8, 19), unknown(8, 19), json!(null)),
            (unknown(7, 18), unknown(8, 20), json!(null)),
            (unknown(8, 20), unknown(8, 20), json!([[1, 2], [3]])),
            (equal(8), equal(8), json!([[1, 2], [3]])),
        ] {
            assert_eq!(
                json!(later.conclusion(&earlier)),
                expected,
                "{earlier:?} {later:?}"
            );
        }
    }
}
