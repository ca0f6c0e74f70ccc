//! Looks up the objects with which an export compares a deleted object: see [`Relative`].

use std::io;

use druid_backup_core::changes::Lifecycle;
use druid_etcd_format::Revision;
use druid_objects::{ObjectKey, Prefixes, Relative, Shortfall, first_helm_record};

use crate::restore::keyspace::Keyspace;

/// Returns `None` for an existing object, and for one whose deletion fits its relatives.
pub(super) fn judge(
    keyspace: &Keyspace,
    prefixes: &Prefixes,
    object: &ObjectKey<'_>,
    key: &[u8],
    lifecycle: Lifecycle,
) -> io::Result<Option<Shortfall>> {
    if lifecycle.exists() {
        return Ok(None);
    }
    let deleted = lifecycle.revision;

    if let Some(first_key) = first_helm_record(object, key)
        && let Some(first) = find(keyspace, &first_key)?
        && let Some(shortfall) = first.judge_helm_record(deleted)
    {
        return Ok(Some(shortfall));
    }

    for parent_key in prefixes.parent_keys(object) {
        if let Some(parent) = find(keyspace, parent_key.as_bytes())?
            && let Some(shortfall) = parent.judge_content(deleted)
        {
            return Ok(Some(shortfall));
        }
    }
    Ok(None)
}

fn find(keyspace: &Keyspace, key: &[u8]) -> io::Result<Option<Relative>> {
    let Some(state) = keyspace.state(key)? else {
        return Ok(None);
    };
    let mut buffer = Vec::new();
    let record = keyspace.kept_version(&state, &mut buffer)?;

    Ok(record.and_then(|record| {
        Some(Relative {
            lifecycle: state.lifecycle,
            created: Revision::new(record.create_revision)?,
        })
    }))
}
