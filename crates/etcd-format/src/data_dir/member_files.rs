//! Determines what etcd 3.6 would find in a data directory: the membership in the database and in raft, and any
//! remaining v2 data.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};

use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_files::{ConfState, MemberFiles};
use serde::Deserialize;

use super::members::StoredMember;
use super::snap_file::Snap;
use super::wal_read::{Members, Record, SegmentName, Segments, V2Origin, WalError, visit_after};

/// The rows of a database that describe the membership.
#[derive(Debug, PartialEq, Eq)]
pub struct MembershipRows {
    /// The bucket `members`.
    pub members: Vec<StoredMember>,
    /// The bucket `members_removed`.
    pub removed: BTreeSet<MemberId>,
    /// The row `confState`.
    pub conf_state: Option<Vec<u8>>,
}

/// `snap`: the raft snapshot that etcd would start from.
pub fn member_files<R, F>(
    segments: &Segments<F>,
    snap: Snap<'_>,
    rows: MembershipRows,
) -> Result<MemberFiles, WalError>
where
    R: Read,
    F: Fn(SegmentName) -> io::Result<(R, u64)>,
{
    let (mut v2_in_log, mut v2_entries, mut changed) = (false, false, false);
    let whole = visit_after(segments, snap.position, |record| {
        if let Record::Entry(it) = record
            && it.at.index > snap.position.index
        {
            v2_in_log |= it.v2 == Some(V2Origin::Client);
            v2_entries |= it.v2.is_some();
            changed |= it.members != Members::Stay;
        }
        Ok(())
    })?;
    // The WAL also contains changes that etcd rejected. The database records the actual result.
    let raft = if changed {
        rows.conf_state
            .and_then(|it| serde_json::from_slice(&it).ok())
    } else {
        Some(snap.raft)
    };
    Ok(MemberFiles {
        member: whole.member,
        database: ConfState::of(rows.members.iter().map(|it| (it.id, it.votes))),
        raft,
        v2_in_snapshot: !snap.v2_store.is_empty() && has_user_data(snap.v2_store),
        v2_in_log,
        removed: Some(rows.removed),
        v2_entries: Some(v2_entries),
    })
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tree {
    root: Node,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    children: Option<BTreeMap<String, Self>>,
}

impl Node {
    /// Returns the children, except hidden nodes, which etcd 3.6 does not see either.
    fn children(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.children
            .iter()
            .flatten()
            .filter(|(name, _)| !name.starts_with('_'))
    }

    fn has_children(&self) -> bool {
        self.children().next().is_some()
    }
}

/// Returns whether the v2 store has user data. A tree that is too deep to parse contains more than members.
fn has_user_data(v2_store: &[u8]) -> bool {
    let Ok(Tree { root }) = serde_json::from_slice(v2_store) else {
        return true;
    };
    root.children().any(|(name, node)| match name.as_str() {
        // Membership data.
        "0" => false,
        // The user and role directories remain after their last entry is deleted.
        "2" => node.children().any(|(_, it)| it.has_children()),
        _ => node.has_children(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_answer_of_an_older_sidecar_is_read() {
        let answer = json!({
            "member": 1, "database": { "voters": [1], "learners": [] }, "raft": null,
            "v2_in_snapshot": false, "v2_in_log": false,
        });
        let files: MemberFiles = serde_json::from_value(answer).unwrap();
        assert_eq!((files.removed, files.v2_entries), (None, None));
    }

    #[test]
    fn v2_data_includes_keys_and_users_but_not_internal_nodes() {
        for (path, counts) in [
            ("0/members/a", false),
            ("1", false),
            ("1/_hidden", false),
            ("1/key", true),
            ("2/users", false),
            ("2/users/root", true),
        ] {
            let leaf = json!({ "Children": null });
            let root = path
                .rsplit('/')
                .fold(leaf, |node, name| json!({ "Children": { name: node } }));
            let tree = json!({ "Root": root }).to_string();
            assert_eq!(has_user_data(tree.as_bytes()), counts, "{path}");
        }
    }
}
